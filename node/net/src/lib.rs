//! The network layer: listeners with mutual TLS, calls and heartbeats between servers, mirror streams and DNS.
//! It knows nothing of operations; those are in `tasuki-app` and `tasuki-rpc`.

pub mod connection_limits;
pub mod listen;
pub mod names;
pub mod peer;
pub mod servers_only;

// Former names.
#[doc(hidden)]
pub use self::connection_limits as places;
