//! Tasuki's gRPC types, generated from `proto/tasuki/v1`, and their codecs.
//!
//! These types stop at the edge: `core` and the actors never see them.

mod call;
pub mod codec;
#[doc(hidden)] // which also keeps it out of `.ci/rust-api`
pub mod internal;

pub use self::call::{Call, Watch};

/// Version 1 of the protocol.
#[allow(missing_docs, clippy::all, clippy::pedantic, rust_2018_idioms)]
pub mod v1 {
    tonic::include_proto!("tasuki.v1");
    include!(concat!(env!("OUT_DIR"), "/calls.rs"));
}

/// The descriptors of every service, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/tasuki_descriptor.bin"));
