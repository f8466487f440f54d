//! Applies join tokens, joins and removals of servers.

use super::Change;
use crate::{
    config::ClusterConfig,
    ids::{Incarnation, RaftId, Revision, ServerName},
    internal::removal::group_that_may_run,
    reason::Reason,
    registry::{
        Author, Key, Level, Refusal,
        admission::{JoinCredentials, JoinOutcome},
        command::TokenRefusal,
        state::{GrantedRaftId, Presence, ServerMode, Token},
    },
    time::WallTime,
};

/// How long an expired token is kept, so that a late join learns why it is refused.
const EXPIRED_TOKEN_RETENTION_MS: u64 = 7 * 24 * 3600 * 1000;
/// Bounds the keys of one change, if an earlier version has collected many tokens.
const MAX_REMOVED_TOKENS: usize = 100;

impl Change<'_> {
    pub(super) fn issue_token(
        &mut self,
        id: &str,
        digest: &str,
        server: Option<&ServerName>,
        expires: WallTime,
    ) -> Result<(), Refusal> {
        if let Some(server) = server
            && !self.state.servers.contains_key(server)
        {
            return Err(Refusal::NoSuchServer(server.clone()));
        }
        // Reusing an id would make a used token valid again.
        if self.state.tokens.contains_key(id) {
            return Err(Refusal::Token(TokenRefusal::Used));
        }
        if self.state.level() >= Level::TOKEN_CLEANUP {
            self.remove_old_tokens();
        }
        let token =
            Token { digest: digest.to_owned(), server: server.cloned(), expires, used_by: None, gave: None };
        let item = self.new_item(token, Key::Token(id.to_owned()));
        self.state.tokens.insert(id.to_owned(), item);
        Ok(())
    }

    /// An expired token admits no server, whether it was used or not. A replay of its command issues it expired again.
    fn remove_old_tokens(&mut self) {
        let limit = WallTime(self.at.0.saturating_sub(EXPIRED_TOKEN_RETENTION_MS));
        let old = self.state.tokens.iter().filter(|(_, token)| token.value.expires < limit);
        for id in old.map(|(id, _)| id.clone()).take(MAX_REMOVED_TOKENS).collect::<Vec<_>>() {
            self.state.tokens.remove(&id);
            self.touch(Key::Token(id));
        }
    }

    pub(super) fn join(&mut self, credentials: &JoinCredentials<'_>, author: &Author) -> Result<(), Refusal> {
        let JoinCredentials { token, server, by, .. } = *credentials;
        // Checked before the token, so that every version gives the same reply.
        if !self.state.servers.contains_key(server) {
            return Err(Refusal::NoSuchServer(server.clone()));
        }
        let entry = match self.state.lets_in(credentials, self.at) {
            // Versions below level 7 accept these.
            Err(Refusal::StillUp(_) | Refusal::Token(TokenRefusal::OpenForWitness))
                if self.state.level() < Level::ACCESS =>
            {
                JoinOutcome::Anew
            }
            entry => entry?,
        };
        if entry == JoinOutcome::Anew {
            by.map_or(Ok(()), |by| self.check_not_revoked(server, &by.key))?;
        }
        self.touch(Key::Token(token.to_owned()));
        if let JoinOutcome::Again(raft_id) = entry {
            self.raft_id = Some(raft_id);
            return Ok(());
        }
        let raft_id = self.admit(server);
        if let Some(known) = self.state.tokens.get(token).map(|token| token.value.clone()) {
            let granted = by.map(|by| GrantedRaftId { to: by.clone(), raft_id });
            let used = Token { used_by: Some(server.clone()), gave: granted, ..known };
            let item = self.updated_item(used, Key::Token(token.to_owned()), |s| s.tokens.get(token));
            self.state.tokens.insert(token.to_owned(), item);
        }
        self.replace_key(server, by.map(|by| &by.key), author);
        Ok(())
    }

    /// Removes a server that is down: retires its Raft id and replaces the configuration, atomically.
    pub(super) fn remove_server(
        &mut self,
        server: &ServerName,
        config: &ClusterConfig,
        text: Option<&str>,
        author: &Author,
    ) -> Result<(), Refusal> {
        let entry = self.state.servers.get(server).ok_or_else(|| Refusal::NoSuchServer(server.clone()))?;
        if entry.presence.as_ref().is_some_and(|presence| presence.value.up) {
            return Err(Refusal::StillUp(server.clone()));
        }
        if let Some(group) = group_that_may_run(self.state, server) {
            return Err(Refusal::StillOwned { group, owner: server.clone() });
        }
        self.check_config(config, Some(server))?;
        self.vacate_all_of(server, &Reason::ServerGone { server: server.clone() });
        self.end_exemptions_of(server);
        self.touch(Key::Presence(server.clone()));
        if let Some(entry) = self.state.servers.get_mut(server) {
            (entry.presence, entry.fencing) = (None, None);
        }
        self.clear_attributes_of(server, true);
        self.replace_key(server, None, author);
        self.set_config(config, text, author);
        Ok(())
    }

    /// Assigns a Raft id. A server that rejoins after losing its store gets a new one (R23); its old
    /// incarnation keeps its groups until it is declared dead.
    pub(super) fn admit(&mut self, server: &ServerName) -> RaftId {
        self.state.last_raft_id = self.state.last_raft_id.next();
        let raft_id = self.state.last_raft_id;
        let before = self.state.presence(server).cloned();
        let presence = before.map_or(
            Presence {
                raft_id,
                incarnation: Incarnation(0),
                started: Revision(0),
                boot: None,
                up: false,
                mode: ServerMode::Active,
                down_because: None,
                watchdog: None,
                speaks: None,
                paused_until: None,
                revoked: None,
                after_loss: false,
                leftovers: Default::default(),
            },
            |before| Presence { raft_id, speaks: None, ..before },
        );
        let key = Key::Presence(server.clone());
        let item = self.updated_item(presence, key, |s| s.servers.get(server)?.presence.as_ref());
        if let Some(entry) = self.state.servers.get_mut(server) {
            entry.presence = Some(item);
        }
        self.raft_id = Some(raft_id);
        raft_id
    }
}
