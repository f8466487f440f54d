//! Validates a join request. This runs before the join is proposed, so that a refused one never reaches the
//! log, and again in `apply`, because the state may have changed.

use std::cmp::Ordering;

use super::{Refusal, State, command::TokenRefusal, state::Joiner};
use crate::{
    ids::{RaftId, ServerName},
    time::WallTime,
};

/// A request to join.
#[derive(Clone, Copy, Debug)]
pub struct JoinCredentials<'a> {
    /// The token's public part.
    pub token: &'a str,
    /// SHA-256 of the secret that was presented.
    pub digest: &'a str,
    /// The server that it joins as.
    pub server: &'a ServerName,
    /// Its identity, if it can retry.
    pub by: Option<&'a Joiner>,
}

/// The result of a valid request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinOutcome {
    /// It gets a new Raft id.
    Anew,
    /// A retry after a lost reply: it already has this Raft id.
    Again(RaftId),
}

impl State {
    /// Validates a join request at time `at`. A caller without a valid token learns nothing about the
    /// servers.
    ///
    /// # Errors
    /// Why the request is refused.
    pub fn lets_in(&self, credentials: &JoinCredentials<'_>, at: WallTime) -> Result<JoinOutcome, Refusal> {
        let JoinCredentials { token, digest, server, by } = *credentials;
        let refused = |why| Err(Refusal::Token(why));
        let known = self.tokens.get(token).map(|token| &token.value);
        let Some(known) = known.filter(|known| known.digest == digest) else {
            return refused(TokenRefusal::Unknown);
        };
        let granted = known.gave.as_ref().filter(|_| known.used_by.as_ref() == Some(server));
        let before = granted.and_then(|granted| {
            Some((granted, by.filter(|by| by.began.is_some() && by.key == granted.to.key)?))
        });
        if known.used_by.is_some() && before.is_none() {
            return refused(TokenRefusal::Used);
        }
        if at > known.expires {
            return refused(TokenRefusal::Expired);
        }
        if known.server.as_ref().is_some_and(|only| only != server) {
            return refused(TokenRefusal::OtherServer);
        }
        if !self.servers.contains_key(server) {
            return Err(Refusal::NoSuchServer(server.clone()));
        }
        let presence = self.presence(server);
        if presence.is_some_and(|presence| presence.up) {
            return Err(Refusal::StillUp(server.clone()));
        }
        let witnesses = !self.servers.get(server).is_some_and(|entry| entry.config.value.role.runs_groups());
        if witnesses && presence.is_some() && known.server.is_none() && before.is_none() {
            return refused(TokenRefusal::OpenForWitness);
        }
        let Some((granted, by)) = before else { return Ok(JoinOutcome::Anew) };
        match by.began.cmp(&granted.to.began) {
            // The store with its earlier Raft id may have run, and then been lost.
            Ordering::Greater => Ok(JoinOutcome::Anew),
            Ordering::Equal if presence.is_some_and(|presence| presence.raft_id == granted.raft_id) => {
                Ok(JoinOutcome::Again(granted.raft_id))
            }
            Ordering::Equal | Ordering::Less => refused(TokenRefusal::Used),
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{JoinCredentials as Knock, JoinOutcome as Entry};
