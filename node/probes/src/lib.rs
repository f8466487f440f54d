//! Probes: the health checks that monitors and resources run on things outside the node. This crate knows
//! nothing of the cluster.
//!
//! The node renews leases, so it runs no probe itself. Two helper processes (this same executable) do: one
//! without privileges, and one with the node's. Each starts on first use and is replaced if it exits or
//! hangs, which only delays checks.
//!
//! A probe classifies each error by its type or protocol code, as one of the variants of `ProbeError`. Only
//! `Failed` starts recovery, so it is for what a restart or a failover may cure.
//!
//! | module | purpose |
//! |---|---|
//! | [`table`] | the probe types: **a new one needs a file, and a line there** |
//! | [`ip`], [`exec`], [`http`], [`disk`], [`process`] … | one type each |
//! | [`dialogue`] | connections and dialogues with network services |
//! | [`client`] | third-party client programs |
//! | [`sockets`] | name resolution, and cheap short-lived TCP connections |
//! | [`tls`] | TLS and the verification of certificates |
//! | [`pool`] | the node's side: starts, calls and replaces helpers |
//! | [`password`] | reads passwords and other secrets for the unprivileged helper |
//! | [`mail`], [`post`], [`receiver`] | not health checks: the delivery of notifications, and its rehearsal |
//! | [`addresses`] | which address of a receiver a delivery uses |
//! | [`helper`] | the helper's side |
//! | [`slots`] | limits work that may hang in uninterruptible I/O |
//! | [`current_step`] | the current step of a probe, for its timeout message |

mod addresses;
mod client;
mod current_step;
mod database;
mod dialogue;
mod disk;
mod dns;
mod exec;
mod floating_ip;
mod ftp;
pub mod helper;
mod http;
mod imap4;
mod ip;
mod ldap;
mod mail;
mod multi;
mod mysql;
mod nfs;
mod nic;
mod oracle;
mod password;
pub mod pool;
mod pop3;
mod post;
mod postgresql;
mod process;
mod receiver;
mod rights;
mod samba;
pub mod slots;
mod smtp;
mod sockets;
pub mod table;
mod tcp;
mod tls;
mod wire;

pub use helper::{HELPER_COMMAND, run_helper};
pub use http::retry_after;
pub use nic::NIC;
pub use pool::ProbePool;
pub use post::template::{check_template, check_template_with_secret};
pub use rights::Rights;
pub use slots::BlockingSlots;
pub use table::{Fault, PROBE_TYPES, ProbeType, probe_in_process, probe_type};
pub use tls::crypto_provider;

// Former names.
#[doc(hidden)]
pub use self::{
    BlockingSlots as Places, PROBE_TYPES as LOOKS, ProbePool as Looks, ProbeType as Look, pool as keeper,
    probe_in_process as look_here, probe_type as look, run_helper as play, slots as places,
};
