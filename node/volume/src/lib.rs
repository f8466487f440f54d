//! The I/O side of a mirrored volume: the data path of primary and secondary, the NBD export, and the block
//! device. This crate knows nothing of the cluster: the caller supplies epochs, generations and the peers'
//! modes.
//!
//! | module | purpose |
//! |---|---|
//! | [`block`] | the block I/O interface of a volume |
//! | [`path`] | the data path: local and remote writes, the receiver, resync and verification |
//! | [`export`] | NBD on a Unix socket, and over TCP with TLS |
//! | [`device`] | ublk, the kernel's NBD client, or a loop device over a FUSE file |

pub mod block;
pub mod device;
pub mod export;
pub mod path;
mod request_table;
