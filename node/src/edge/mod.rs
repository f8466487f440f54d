//! Adapters to the outside world: gRPC, the web manager, peers and the operating system. They translate, and
//! make no decisions.

pub mod grpc;
pub mod names;
pub mod peer;
mod places;
mod servers_only;
pub mod system;
pub mod web;
