//! The gRPC API `tasuki.v1` for operators and programs. [`server`] authenticates callers and translates their
//! calls to the service layer (`tasuki-app`); [`client`] offers the same operations remotely. One macro
//! generates both sides of each call.
//!
//! The wire types are in `tasuki-proto`, and the listeners in `tasuki-net`.

pub mod client;
#[doc(hidden)] // which also keeps it out of `.ci/rust-api`
pub mod internal;
pub mod server;
mod wire;
