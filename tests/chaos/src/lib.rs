//! Runs real services under Tasuki, overlaps failures with an administrator's work, and judges the outcome from
//! outside. `CONTRIBUTING.md` explains how to run and extend it.
//!
//! A seed gives a [`plan`]. A [`run`] installs one of the [`workloads`] and performs the plan's [`actions`], while
//! clients and samplers write a [`history`]. The [`checkers`] read that afterwards, and give a [`verdict`].

pub mod actions;
mod bystanders;
pub mod checkers;
mod clients;
pub mod cluster;
mod disk;
pub mod history;
pub mod known;
pub mod layout;
mod machine;
mod outlet;
pub mod plan;
mod receiver;
pub mod run;
mod samplers;
pub mod shrink;
mod subscriber;
mod timeline;
pub mod verdict;
pub mod workloads;
