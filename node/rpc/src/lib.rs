//! The gRPC API `tasuki.v1` for operators and programs. One macro generates both sides of each call.

pub mod client;
pub mod server;
