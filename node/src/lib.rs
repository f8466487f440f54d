//! The `tasuki` program: guard, node and command line.
//!
//! | module | purpose |
//! |---|---|
//! | [`app`] | the application service layer: one method per operation |
//! | [`edge`] | adapters to the outside: gRPC, calls between servers, the operating system |
//! | [`client`] | the gRPC client, which mirrors the methods of [`app`] |
//! | [`cli`] | the command line |
//! | [`identity`] | this server's certificates and keys |
//! | [`backups`] | creating, retaining and reading backups of the cluster registry |
//! | [`local_registry`] | this server's record of its own components, with a copy of the profile |
//! | [`profile`] | the bootstrap configuration that a server needs before it reaches the registry |
//! | [`recover`] | forced recovery on one server after the others are permanently lost |
//! | [`lab`] | a test cluster on one machine |
//! | [`stand_in`] | shims for the Pacemaker commands that OCF agents call |
//! | [`witness`] | a process that votes, or stores the tie-break record, for several clusters |
//! | [`wiring`] | assembles the node from its parts |

pub mod app;
pub mod backups;
pub mod cli;
pub mod client;
pub mod config_builder;
pub mod edge;
pub mod identity;
pub mod lab;
mod level;
pub mod local_registry;
pub mod profile;
pub mod recover;
mod renewal;
pub mod stand_in;
mod threads;
pub mod wiring;
pub mod witness;
