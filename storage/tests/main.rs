//! The storage tests: one binary, with one file per subject.

#![allow(clippy::unwrap_used)]

mod common;
mod crash;
mod full_disk;
mod journal;
mod raft_full_disk;
mod reopen;
mod suite;
mod volume_area;
mod volume_crash;
mod volume_management;
mod volume_power_loss;
mod voting_device;
