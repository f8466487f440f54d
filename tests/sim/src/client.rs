//! The operations and outcomes of simulated registry clients, which run on every server.

use std::fmt;

use tasuki_core::registry::Key;

/// A client operation in the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    pub id: u64,
    pub kind: Kind,
    /// A write's precondition: the key and revision that it read. The write is refused if the key has
    /// changed.
    pub named: Option<(Key, u64)>,
    /// `None` while the operation is in progress.
    pub outcome: Option<Outcome>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Writes a unique value: the operation's id.
    Write,
    /// A linearizable read of the whole registry.
    Read,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A write was accepted as this revision.
    Written(u64),
    /// The registry's revision and the values in it.
    Read(u64, Vec<u64>),
    /// It was not applied and never will be.
    NotDone(String),
    /// The outcome is indeterminate.
    Unclear(String),
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Kind::Write => "write",
            Kind::Read => "read",
        };
        match &self.outcome {
            None => write!(f, "client: {kind} {} begins", self.id),
            Some(Outcome::Read(revision, values)) => {
                write!(f, "client: {kind} {} found revision {revision}, {} values", self.id, values.len())
            }
            Some(outcome) => write!(f, "client: {kind} {}: {outcome:?}", self.id),
        }
    }
}

/// The key that a write creates.
#[must_use]
pub fn key(id: u64) -> String {
    format!("value-{id}")
}

/// The id of the write that created a key.
#[must_use]
pub fn of_key(key: &str) -> Option<u64> {
    key.strip_prefix("value-")?.parse().ok()
}
