//! Tests of the data path and the exports: one binary, with one file per subject.

#![allow(clippy::unwrap_used)]

#[path = "support/memory.rs"]
mod memory;
mod path_common;

mod nbd_clients;
mod nbd_garbage;
mod path_acknowledge;
mod path_bad_blocks;
mod path_beside;
mod path_bound;
mod path_drives;
mod path_full;
mod path_integrity;
mod path_large;
mod path_log_full;
mod path_pair;
mod path_resize;
mod path_rules;
mod path_snapshots;
mod path_stand_down;
mod path_three;
mod path_versions;
mod path_waits;
mod path_walks;
