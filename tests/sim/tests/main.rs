//! Tests of in-process clusters with the real actors and Raft, one file per subject. They use tokio's paused
//! time, so waiting costs nothing. `cargo test -p tasuki-sim --test clusters failover` runs one file.

#![allow(clippy::unwrap_used)]

mod adaptive_detect;
mod address_handover;
mod claims;
mod engine;
mod failover;
mod fencing;
mod incidents;
mod independence;
mod latency;
mod maintenance;
mod mirror;
mod prerequisites;
mod recovery;
mod shutdown;
mod sizes;
mod supervision_tree;
mod two_servers;
mod voting_files;
mod witness;
