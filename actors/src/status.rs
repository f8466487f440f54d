//! Status, event and error types that the actors share with the rest of the node.

use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::{Incarnation, Lineage, RaftId, Revision, ServerName, Term},
    registry::{Change, Refusal},
    time::{Timestamp, WallTime},
};

/// Why a registry request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RegistryError {
    /// The command was refused; nothing changed.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// There is no leader that a quorum follows, or it cannot be reached.
    #[error("no quorum: {0}")]
    NoQuorum(String),
    /// The command may or may not be applied later. Read before retrying (R13).
    #[error("the outcome is unknown: {0}")]
    Unclear(String),
}

/// An accepted command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    pub revision: Revision,
    /// The Raft id assigned by a join.
    pub raft_id: Option<RaftId>,
}

/// Raft, as this server sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftStatus {
    /// The presumed leader. An isolated leader still names itself here.
    pub leader: Option<ServerName>,
    pub term: Term,
    pub voters: Vec<ServerName>,
    pub learners: Vec<ServerName>,
    /// Index of the last entry in this server's log.
    pub last_log: u64,
    /// Index of the last applied entry.
    pub applied: u64,
}

/// The last result of reading the tie-break record from this server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieBreakReading {
    /// The record's store: a witness, or voting files.
    pub place: String,
    /// `None` if there is no record or no answer.
    pub record: Option<String>,
    /// Why the tie-break is unavailable.
    pub problem: Option<String>,
}

/// A node's own status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub server: ServerName,
    /// The cluster ID.
    pub lineage: Option<Lineage>,
    /// Zero until the node has registered.
    pub incarnation: Incarnation,
    /// Lease expiry (boot clock).
    pub lease_end: Option<Timestamp>,
    /// Now (boot clock).
    pub now: Timestamp,
    pub raft: RaftStatus,
    /// `None` unless the tie-break uses a record.
    #[serde(default)]
    pub tie_break: Option<TieBreakReading>,
}

/// An event, for logs and subscribers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// By this server's wall clock.
    pub at: WallTime,
    /// By this server's boot clock, for measuring intervals.
    pub boot: Timestamp,
    /// The reporting server.
    pub server: ServerName,
    /// A server, group, resource or path, as `kind/name`.
    pub object: String,
    /// A stable identifier: `lease-granted`, `group-online`, …
    pub kind: String,
    pub text: String,
    /// The registry revision, when it is a change of the registry.
    pub revision: Option<Revision>,
}

impl Event {
    /// The event for a registry change.
    #[must_use]
    pub fn of(change: &Change, server: &ServerName, boot: Timestamp) -> Self {
        let text = match &change.reason {
            Some(reason) => format!("{}: {reason}", change.what),
            None => change.what.clone(),
        };
        Self {
            at: change.at,
            boot,
            server: server.clone(),
            object: change.keys.first().map(ToString::to_string).unwrap_or_default(),
            kind: "registry".into(),
            text,
            revision: Some(change.revision),
        }
    }
}
