//! Leases: a server runs groups only while it holds one, and no takeover happens before it has provably
//! expired (safety rules R1 to R8).
//!
//! ```text
//!  holder (every server)                         grantor (the Raft leader)
//!    | -- Request{seq} ------ at r (its clock) -->  |  last quorum round sent at c
//!    | <-- Grant{left = lease - (now - c)} -------- |  remembers until = c + lease
//!  lease expires at r + left                       declares it dead at until + guard budget + margin
//! ```
//!
//! The request precedes the grant, so the lease expires on the holder first, however the network delays the
//! messages: `r + left` is never after `c + lease`.

mod barriers;
pub mod bounds;
mod delays;
mod grantor;
mod holder;
pub mod leader_contacts;
pub mod quorum_check;
pub mod takeover;

pub use grantor::{Grantor, GrantorAction, GrantorEvent};
pub use holder::{Holder, HolderAction, HolderEvent};
use serde::{Deserialize, Serialize};

pub use crate::timing::BEATS_A_ROUND;
use crate::{ids::Incarnation, time::millis};

/// A request to renew a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub incarnation: Incarnation,
    /// A sequence number, which the grant echoes.
    pub seq: u64,
    /// The last log entry that the server has applied and acted on (R8).
    pub applied: u64,
    /// The health of the synchronisation service, according to its second monitor (R8).
    pub healthy: bool,
}

/// The leader's renewal of a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub incarnation: Incarnation,
    /// The request that this answers.
    pub seq: u64,
    /// How long the lease lasts, counted from the sending of that request.
    #[serde(with = "millis")]
    pub left: std::time::Duration,
    /// The grant takes effect once the holder has applied this log entry (R4).
    pub barrier: u64,
}

// Former names.
#[doc(hidden)]
pub use self::{leader_contacts as answers, quorum_check as roll};

#[cfg(test)]
mod tests;
