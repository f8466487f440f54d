//! Join tokens, and the Raft ids that they granted.

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Fingerprint, RaftId, ServerName},
    time::WallTime,
};

/// A one-time join token. The secret itself is never stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// SHA-256 of the secret, in hexadecimal.
    pub digest: String,
    /// If set, only this server may join with the token.
    pub server: Option<ServerName>,
    /// By the leader's clock.
    pub expires: WallTime,
    /// The server that joined with it.
    pub used_by: Option<ServerName>,
    /// The Raft id that it granted, if the joiner gave a key. Needs level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gave: Option<GrantedRaftId>,
}

/// The identity of a joining server. If the reply to its join is lost, the registry recognises the retry by this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joiner {
    pub key: Fingerprint,
    /// When the joiner began this attempt, by its own clock; `None` if it will not retry.
    ///
    /// A joiner that begins again may have lost the store of its earlier attempt, so it needs a new Raft id (R23).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began: Option<WallTime>,
}

/// The Raft id granted to a joiner, kept for its retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Place")]
pub struct GrantedRaftId {
    pub to: Joiner,
    pub raft_id: RaftId,
}
