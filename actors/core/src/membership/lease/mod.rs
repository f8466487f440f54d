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
//! A *round* is one exchange in which a quorum confirms to the leader that it still leads.
//!
//! The holder counts `left` from the moment at which it sent its request, which is before the grantor computed `left`.
//! So `r + left` is never after `c + lease`: the lease expires on the holder no later than on the grantor, however long
//! the network delays the messages.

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
    /// False if the node's hang detection has found that its group actors do not respond. The leader then refuses the
    /// renewal (R8).
    pub healthy: bool,
}

/// The leader's renewal of a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub incarnation: Incarnation,
    /// The request that this answers.
    pub seq: u64,
    /// How long the lease lasts, counted from when the holder sent that request.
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
