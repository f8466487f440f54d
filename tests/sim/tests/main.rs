//! Tests of in-process clusters with the real actors and Raft, one file per subject. They use tokio's paused
//! time, so waiting costs nothing. `cargo test -p tasuki-sim --test twins failover` runs one file.

#![allow(clippy::unwrap_used)]

mod claims;
mod comes_back;
mod engine;
mod failover;
mod far_away;
mod fencing;
mod knob;
mod mirror;
mod outside;
mod sizes;
mod supervision_tree;
mod two_servers;
mod voting_files;
mod witness;
