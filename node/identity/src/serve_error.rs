//! The error of a listener. It is defined here because the network layer raises it and the witness reports it, and
//! neither of their crates depends on the other.

use std::io;

use tasuki_system::sanitise::chain;

/// Why the node cannot listen.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The address is in use.
    #[error("TSK-1680: {0} is in use by another program; stop it, or choose another port in [cluster]")]
    InUse(String),
    /// The operating system refused.
    #[error("TSK-1681: cannot listen on {place}: {source}")]
    Listen {
        /// The address or socket path.
        place: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The server failed.
    #[error("TSK-1682: serving gRPC failed: {}", chain(.0))]
    Serve(#[from] tonic::transport::Error),
}
