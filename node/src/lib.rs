//! The `tasuki` program: it wires the crates below `node/` together and runs their roles.
//!
//! | module | purpose |
//! |---|---|
//! | [`wiring`] | builds and runs a node |
//! | [`ports`] | implements the actors' ports on this machine: clock, guard, probes, fencing, votes, volumes |
//! | [`mirror_process`] | serves the mirrored disks, and outlives a node |
//! | [`witness`] | runs a witness for one or more clusters |
//! | [`config_builder`] | serves the configuration builder without a cluster |
//! | [`exit_log`] | keeps false errors out of the log of a clean exit |

mod compat;
pub mod config_builder;
mod drill;
pub mod exit_log;
mod level;
pub mod mirror_process;
pub mod ports;
mod readiness;
mod renewal;
mod threads;
pub mod wiring;
pub mod witness;

#[doc(hidden)]
pub use self::compat::*;
