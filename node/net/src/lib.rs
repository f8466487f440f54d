//! The network layer: listeners with mutual TLS and connection limits, calls and heartbeats between servers,
//! mirror streams, and the cluster's names over DNS and multicast DNS.
//!
//! Operators' operations are not defined here, but in `tasuki-app` and `tasuki-rpc`.

pub mod connection_limits;
pub mod listen;
pub mod names;
pub mod peer;
pub mod servers_only;

// Former names.
#[doc(hidden)]
pub use self::connection_limits as places;
