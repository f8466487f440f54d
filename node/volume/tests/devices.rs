//! Block devices served on this machine. Needs root.

#![allow(clippy::unwrap_used)]

#[path = "support/memory.rs"]
mod memory;
#[path = "support/served.rs"]
mod served;

mod device_killed;
mod device_loop;
mod device_name_space;
