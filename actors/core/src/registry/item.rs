//! Registry objects with their revisions, and the entries of the history.

use serde::{Deserialize, Serialize};

use super::Key;
use crate::{
    ids::{Revision, ServerName},
    time::WallTime,
    wording::{Worded, Wording, display_stable, sentence},
};

/// A value and its last change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item<T> {
    pub value: T,
    /// The revision that created it.
    pub created: Revision,
    /// The revision that last changed it, which a decision cites (R12).
    pub modified: Revision,
    pub at: WallTime,
}

/// Who proposed a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Author {
    /// The placement or membership decision of the leader on this server.
    Leader(ServerName),
    /// A server about itself or about a group that it owns.
    Server(ServerName),
    /// A person, by the name in their certificate or local account.
    Operator(String),
}

display_stable!(Author);

impl Worded for Author {
    fn worded(&self, wording: Wording) -> String {
        match self {
            Self::Leader(server) => sentence!(wording, "leader {server}", server),
            Self::Server(server) => sentence!(wording, "server {server}", server),
            Self::Operator(name) => sentence!(wording, "operator {name}", name),
        }
    }
}

/// One accepted change, as `registry history` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub revision: Revision,
    pub author: Author,
    /// By the proposer's clock.
    pub at: WallTime,
    /// The command's `Display` text.
    pub what: String,
    /// Why, when it came from a decision.
    pub reason: Option<String>,
    pub keys: Vec<Key>,
}
