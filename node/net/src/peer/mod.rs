//! Calls and heartbeats between servers: the implementations of the ports `PeerTransport` and `LinkSocket`.
//!
//! ```text
//!            calls (gRPC, mTLS)                          heartbeats (UDP, HMAC)
//!   transport.rs ── hedged over every LAN path      link_socket.rs ── one socket for each network
//!        │                                               │
//!   server.rs ───── checks caller and cluster ID    datagram.rs ───── HMAC, replay protection
//!        │                                          out_of_band/ ──── serial lines, disks: evidence only
//!        └──────────────┬── cuts.rs: simulated link cuts ┘
//! ```

mod cuts;
mod datagram;
mod heartbeats;
mod link_socket;
mod mirror_stream;
mod out_of_band;
mod path;
mod server;
mod snapshot;
mod transport;

pub use self::{
    cuts::{CUTS_VARIABLE, Cuts},
    heartbeats::HeartbeatPaths,
    link_socket::{LinkCounts, UdpLinks},
    mirror_stream::{
        Acceptor, FrameSink, FrameSource, IncomingStream, MirrorDialer, MirrorListener, StreamSettings,
    },
    server::{PeerHandler, PeerService, peer_service},
    transport::{GrpcPeers, PeerSettings},
};

/// The largest message of a unary call, in bytes. Raft batches stay far below it.
const MESSAGE_LIMIT: usize = 32 << 20;

// Former names.
#[doc(hidden)]
pub use self::{IncomingStream as Arrived, MirrorListener as MirrorDoor};

#[cfg(test)]
mod tests;
