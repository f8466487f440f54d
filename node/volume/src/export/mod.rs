//! NBD exports: any NBD client can reach a volume over a Unix socket, or over TCP with TLS.
//!
//! | module | purpose |
//! |---|---|
//! | [`wire`] | protocol constants and headers |
//! | [`negotiate`] | the handshake: export name, structured replies, TLS |
//! | [`transmit`] | commands and their replies, in any order |
//! | [`server`] | listening, connections, clean shutdown |
//! | [`coherence`] | keeps an export and the device's page cache from disagreeing |
//! | `submit` | one request to a volume, as a call |
//!
//! Everything runs as tasks of the runtime that starts it, so on the volume's I/O thread a request never
//! changes threads. Allocation maps (`base:allocation`) are omitted on purpose: a volume does not know what
//! its file system has freed.

pub mod coherence;
pub mod negotiate;
pub mod server;
pub(crate) mod submit;
pub mod transmit;
pub mod wire;

pub use server::{Export, ExportSpec};

// Former names.
#[doc(hidden)]
pub use self::ExportSpec as Offer;
