//! Applies changes to credentials (see [`crate::registry::access`]).

use super::Change;
use crate::{
    ids::{Fingerprint, RaftId, ServerName},
    registry::{
        Author, Key, Refusal,
        access::{Access, IssuedCertificate, Revocation, RevocationScope},
        member_certificates::MemberCertificate,
    },
    time::WallTime,
};

/// How long an expired certificate stays listed, in milliseconds: the next issuer's clock may be wrong.
const EXPIRED_RETENTION_MS: u64 = 90 * 24 * 3600 * 1000;

/// The revocation record for a member's former key.
fn former_key_revocation(server: &ServerName, at: WallTime, by: &Author) -> Revocation {
    Revocation { whose: Some(format!("server {server}")), at, by: by.clone() }
}

impl Change<'_> {
    fn access(&self) -> Access {
        self.state.access.as_ref().map(|item| item.value.clone()).unwrap_or_default()
    }

    pub(super) fn change_access(&mut self, change: impl FnOnce(&mut Access)) {
        let before = self.access();
        let mut access = before.clone();
        change(&mut access);
        if access != before {
            self.state.access = Some(self.updated_item(access, Key::Access, |s| s.access.as_ref()));
        }
    }

    /// Registers a member's key. Only the store with the current Raft id may do so, and only with one key.
    pub(super) fn register_key(
        &mut self,
        server: &ServerName,
        raft_id: RaftId,
        key: &Fingerprint,
    ) -> Result<(), Refusal> {
        let presence = self.presence(server)?;
        let access = self.access();
        let has_another = access.members.get(server).is_some_and(|shown| shown != key);
        if presence.raft_id != raft_id || has_another || access.revoked.contains_key(key) {
            return Err(Refusal::OtherKey(server.clone()));
        }
        self.change_access(|access| drop(access.members.insert(server.clone(), key.clone())));
        Ok(())
    }

    /// A revoked key is never accepted again.
    pub(super) fn check_not_revoked(&self, server: &ServerName, key: &Fingerprint) -> Result<(), Refusal> {
        match self.access().revoked.contains_key(key) {
            true => Err(Refusal::OtherKey(server.clone())),
            false => Ok(()),
        }
    }

    /// Replaces or removes a server's key, and revokes the previous one.
    pub(super) fn replace_key(&mut self, server: &ServerName, key: Option<&Fingerprint>, author: &Author) {
        let at = self.at;
        self.change_access(|access| {
            // The new machine may lack the rotated keys that the old one had.
            if let Some(keys) = &mut access.keys {
                keys.taken.remove(server);
                keys.shown.remove(server);
            }
            let next = access.certified.remove(server).map(|certified| certified.key);
            let before = match key {
                Some(key) => access.members.insert(server.clone(), key.clone()),
                None => access.members.remove(server),
            };
            for before in [before, next].into_iter().flatten().filter(|before| Some(before) != key) {
                access.revoked.insert(before, former_key_revocation(server, at, author));
            }
        });
    }

    /// Records a member's current or next certificate.
    pub(super) fn certify(
        &mut self,
        server: &ServerName,
        key: &Fingerprint,
        until: WallTime,
    ) -> Result<(), Refusal> {
        self.presence(server)?;
        self.check_not_revoked(server, key)?;
        let certified = MemberCertificate { key: key.clone(), since: self.at, until };
        self.change_access(|access| drop(access.certified.insert(server.clone(), certified)));
        Ok(())
    }

    /// The member now uses only this key.
    pub(super) fn commit_key(
        &mut self,
        server: &ServerName,
        key: &Fingerprint,
        author: &Author,
    ) -> Result<(), Refusal> {
        self.presence(server)?;
        self.check_not_revoked(server, key)?;
        if !self.state.has_next_key(server, key) {
            return Err(Refusal::OtherKey(server.clone()));
        }
        let at = self.at;
        self.change_access(|access| {
            let before = access.members.insert(server.clone(), key.clone());
            if let Some(before) = before.filter(|before| before != key) {
                access.revoked.insert(before, former_key_revocation(server, at, author));
            }
        });
        Ok(())
    }

    pub(super) fn issue_certificate(&mut self, key: &Fingerprint, issued: IssuedCertificate) {
        let at = self.at;
        self.change_access(|access| {
            access.issued.retain(|_, one| one.until >= WallTime(at.0.saturating_sub(EXPIRED_RETENTION_MS)));
            access.issued.insert(key.clone(), issued);
        });
    }

    pub(super) fn revoke(&mut self, which: &RevocationScope, author: &Author) -> Result<(), Refusal> {
        let access = self.access();
        if let RevocationScope::One(key) = which
            && let Some(server) = access.member_with(key)
        {
            return Err(Refusal::KeyOfMember(server.clone()));
        }
        let at = self.at;
        self.change_access(|access| {
            let Access { issued, revoked, only_listed, only_listed_of, passwords, .. } = access;
            let mut revoke = |key: &Fingerprint, whose: Option<String>| {
                revoked.entry(key.clone()).or_insert(Revocation { whose, at, by: author.clone() });
            };
            match which {
                RevocationScope::One(key) => revoke(key, issued.get(key).map(|one| one.name.clone())),
                RevocationScope::Of(name) => {
                    let theirs = issued.iter().filter(|(_, one)| one.name == *name);
                    theirs.for_each(|(key, one)| revoke(key, Some(one.name.clone())));
                    only_listed_of.insert(name.clone());
                    passwords.remove(name);
                }
                RevocationScope::Unlisted => *only_listed = true,
            }
        });
        Ok(())
    }
}
