//! gRPC helpers shared by several tests.

pub mod errors;
pub mod files;
pub mod raw;
