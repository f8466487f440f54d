//! Durable storage: the registry's Raft log and snapshots, the decision journal, voting files and volume
//! metadata.
//!
//! | module | contents |
//! |---|---|
//! | [`registry`] | the Raft log, the vote and the snapshots; opened with [`registry::open`] |
//! | [`journal`] | the latest decisions with their inputs, for `explain` and replay |
//! | [`json`] | the JSON codecs of the registry's large types, compiled once |
//! | [`votes`] | voting files on shared storage: disk heartbeats, and the two-node tie-break record |
//! | [`volume`] | one replica of a mirrored volume: its data area and management area |
//! | [`memory`] | an in-memory log, for tests and simulations |
//! | [`any_log`] | one type over both logs, for Raft |
//! | [`raft_types`] | the types that Raft is instantiated with |
//! | [`error`] | errors of the registry store |
//!
//! Votes and entries are durable before they are acknowledged (R23). A store that has lost data refuses to
//! open.
#![deny(unsafe_code)]

pub mod any_log;
pub mod error;
#[doc(hidden)] // which also keeps it out of `.ci/rust-api`
pub mod internal;
pub mod journal;
pub mod json;
pub mod memory;
pub mod raft_types;
pub mod registry;
pub mod volume;
pub mod votes;

pub use any_log::OpenStore;
pub use error::StoreError;
pub use memory::MemoryDisk;
pub use registry::{Flush, OpenOptions, RegistryStore, open};
