//! Tests in virtual machines (`tests/vm`), one file per subject.

#![allow(clippy::unwrap_used)]

#[path = "vm_common/pair.rs"]
mod pair;

mod vm_clock;
mod vm_limits;
mod vm_mirror;
mod vm_nfs;
mod vm_pair;
mod vm_paths;
mod vm_power;
mod vm_ublk;
mod vm_watchdog;
