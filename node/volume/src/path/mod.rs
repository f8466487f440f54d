//! The data path of one volume on one server: the local and remote legs of a write on a primary, the receiver
//! on a secondary, resync and verification.
//!
//! ```text
//!  export, device ──► handle ──► primary: lock the range, log the region (R29), then both legs
//!                                 │ local disk                  │ session ──► stream ──► receiver
//!                                 ▼                             ▼                          ▼
//!                              copy.rs ◄── journal.rs      Done, Flushed ◄──────────── copy.rs there
//! ```
//!
//! | module | purpose |
//! |---|---|
//! | [`volume`] | the interface for the actors |
//! | [`options`], [`events`] | settings; events and status |
//! | [`frame`], [`stream`] | the replication protocol, and its transport |
//! | [`copy`], [`journal`] | the local disk, and the bookkeeping of writes |
//! | `primary` | requests, writes in flight, flushes, sessions with peers |
//! | `secondary` | admitting primaries, and applying their frames |
//! | `resync` | resync and verification |
//! | `group` | the volumes of one group, whose replicas stay at one moment |
//! | `snapshot` | snapshots of a group's replicas |
//! | `work` | tasks on the volume's thread, and their panics |
//! | `ranges` | range locks for overlapping writes |
//!
//! A primary's path runs on its own thread, and never waits for an actor. A write to a required peer that is
//! unreachable stays unacknowledged until the caller changes that peer's mode.

pub mod copy;
pub mod frame;
mod group;
pub mod journal;
mod lacking;
pub mod options;
mod primary;
mod ranges;
mod resync;
mod secondary;
mod snapshot;
pub mod stream;
pub mod volume;
mod work;

pub use tasuki_core::mirror::events::{
    self, PeerView, Progress, VerifyReport, VolumeCounters, VolumeEvent, VolumeView,
};

pub use self::{
    copy::ReplicaStore,
    group::VolumeGroup,
    options::{IoHold, Limits, Options},
    secondary::StreamAcceptor,
    stream::{Dialer, Duplex, Packet, PacketSink, PacketSource, StreamEnded},
    volume::{PathError, Volume},
};

#[cfg(feature = "planted")]
pub use self::options::Planted;

// Former names.
#[doc(hidden)]
pub use self::{ReplicaStore as Copy, StreamAcceptor as Reception};
