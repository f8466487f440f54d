//! Lists, renews and revokes the certificates of clients and the keys of members. Every call is checked
//! against the called server's copy of the registry.

mod unlisted;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tasuki_actors::handle::Accepted;
use tasuki_core::{
    ids::{Fingerprint, ServerName},
    registry::{
        Command, Level, State,
        access::{IssuedCertificate, RevocationScope, Role as Holds},
    },
    time::WallTime,
};
use tasuki_identity::key_sent;

pub use self::unlisted::UnlistedClients;
use super::{App, AppError, Caller, Role, fences::confirmation_required, wall_now};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CertificateStatus {
    /// Valid, and listed in the registry.
    Good,
    /// Valid but not listed. The answering node has seen it since it started.
    Unlisted,
    Ended,
    Revoked,
}

/// A certificate or a password, as the front ends show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The holder.
    pub name: String,
    /// Viewer, operator or admin; for members, server or witness. Empty if unknown.
    pub role: String,
    pub standing: CertificateStatus,
    /// The issuer, if known.
    pub by: String,
    pub since: Option<WallTime>,
    /// The expiry time. Members renew before it.
    pub until: Option<WallTime>,
    /// The time of revocation.
    pub revoked: Option<WallTime>,
    /// The digest of its key; `None` for a member that has not reported it.
    pub fingerprint: Option<Fingerprint>,
    /// The entry is a web manager password, not a certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub password: bool,
}

impl App {
    /// Records a call with a valid certificate.
    pub fn has_called(&self, key: Fingerprint, name: &str, role: Holds) {
        if !self.applied().lists(&key) {
            self.unlisted.record(key, name, role);
        }
    }

    /// Every certificate that is known.
    ///
    /// # Errors
    /// Not allowed, no quorum.
    pub async fn access_list(&self, by: &Caller) -> Result<Vec<Certificate>, AppError> {
        by.must_be(Role::Viewer)?;
        Ok(list_certificates(&*self.read().await?, self.unlisted.snapshot(), wall_now()))
    }

    /// Registers a certificate that was issued on this server.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn access_note(
        &self,
        by: &Caller,
        fingerprint: Fingerprint,
        name: String,
        role: String,
        until: WallTime,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Admin)?;
        let role = Holds::parse(&role).ok_or_else(|| AppError::Invalid(format!("`{role}` is not a role")))?;
        self.propose(
            by,
            Command::IssueCertificate { key: normalise_fingerprint(fingerprint)?, name, role, until },
        )
        .await
    }

    /// Revokes client certificates: one by key, all of one holder, or all unlisted ones. The local socket
    /// needs no certificate, so this cannot lock every operator out.
    ///
    /// # Errors
    /// Not confirmed, not allowed, a member's key, an unknown name, no quorum.
    pub async fn access_revoke(
        &self,
        by: &Caller,
        fingerprint: Option<Fingerprint>,
        name: Option<String>,
        unlisted: bool,
        acknowledged: bool,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Admin)?;
        let which = match (fingerprint, name, unlisted) {
            (Some(key), None, false) => RevocationScope::One(normalise_fingerprint(key)?),
            (None, Some(name), false) => RevocationScope::Of(name),
            (None, None, true) => RevocationScope::Unlisted,
            _ => {
                let what = "specify exactly one of: a name, a fingerprint, or the unlisted certificates";
                return Err(AppError::Invalid(what.to_owned()));
            }
        };
        let state = self.node.read().await?;
        if state.level() < Level::ACCESS {
            return Err(state.not_yet(Level::ACCESS).into());
        }
        let all = list_certificates(&state, self.unlisted.snapshot(), wall_now());
        if let RevocationScope::Of(name) = &which
            && state.servers.contains_key(&ServerName::new(name.as_str()))
            && !all.iter().any(|one| one.name == *name && !is_member(one))
        {
            return Err(tasuki_core::registry::Refusal::KeyOfMember(ServerName::new(name.as_str())).into());
        }
        if !acknowledged {
            return Err(confirmation_required(describe_revocation(&which, &all)));
        }
        self.propose(by, Command::Revoke { which }).await
    }
}

/// A renewed client certificate.
pub struct RenewedCertificate {
    /// PEM, followed by the certificate authority's certificate.
    pub certificate: String,
    /// The certificate authorities that authenticate servers, PEM.
    pub authorities: String,
    pub until: WallTime,
}

impl App {
    /// Issues a new certificate for the same key, with the same validity period as the previous one.
    ///
    /// # Errors
    /// When the caller has no listed certificate with this key.
    pub async fn access_renew(&self, by: &Caller, public_key: &[u8]) -> Result<RenewedCertificate, AppError> {
        by.must_be(Role::Viewer)?;
        let (key, now) = (key_sent(public_key), wall_now());
        let state = self.node.read().await?;
        let issued = state.access.as_ref().and_then(|access| access.value.issued.get(&key));
        let mine = issued.filter(|issued| issued.name == by.name && state.admits(&issued.name, &key));
        let Some(IssuedCertificate { name, role, since, until, .. }) = mine.cloned() else {
            return Err(AppError::Invalid(format!(
                "{} has no listed certificate with this key; `tasuki cluster certificate NAME` on a server issues one",
                by.name
            )));
        };
        let identity = self.authority.identity();
        let identity = identity.ok_or_else(|| AppError::Failed("this server has no keys".to_owned()))?;
        let until = WallTime(now.0.saturating_add(until.0.saturating_sub(since.0)) / 1000 * 1000);
        let (certificate, authorities) = identity.renew_operator(&name, role, until, public_key)?;
        self.propose(by, Command::IssueCertificate { key, name, role, until }).await?;
        Ok(RenewedCertificate { certificate, authorities, until })
    }
}

/// Normalises a fingerprint, which may have colons and upper-case digits.
fn normalise_fingerprint(fingerprint: Fingerprint) -> Result<Fingerprint, AppError> {
    let digits: String = fingerprint.as_str().chars().filter(|one| *one != ':').collect();
    if digits.len() == 64 && digits.bytes().all(|one| one.is_ascii_hexdigit()) {
        return Ok(Fingerprint::new(digits.to_lowercase()));
    }
    Err(AppError::Invalid(format!("{fingerprint:?} is not a fingerprint: expected 64 hexadecimal digits")))
}

fn is_member(one: &Certificate) -> bool {
    matches!(one.role.as_str(), "server" | "witness")
}

/// Describes the effect of a revocation, for the confirmation.
fn describe_revocation(which: &RevocationScope, all: &[Certificate]) -> String {
    let is_meant = |one: &&Certificate| match which {
        RevocationScope::One(key) => one.fingerprint.as_ref() == Some(key),
        RevocationScope::Of(name) => one.name == *name,
        RevocationScope::Unlisted => one.standing == CertificateStatus::Unlisted,
    };
    let good =
        |one: &&Certificate| matches!(one.standing, CertificateStatus::Good | CertificateStatus::Unlisted);
    let affected = all.iter().filter(is_meant).filter(good).filter(|one| !is_member(one));
    let what = |one: &Certificate| if one.password { ", including the password" } else { "" };
    let affected: Vec<String> =
        affected.map(|one| format!("{} ({}{})", one.name, one.role, what(one))).collect();
    match affected.is_empty() {
        true => format!("{which} will be revoked; this server knows of no match"),
        false => format!("{which} will be revoked: {}", affected.join(", ")),
    }
}

/// Members first, then people by name.
fn list_certificates(
    state: &State,
    seen: BTreeMap<Fingerprint, (String, Holds)>,
    now: WallTime,
) -> Vec<Certificate> {
    let access = state.access.as_ref().map(|item| item.value.clone()).unwrap_or_default();
    let members = state.servers.iter().filter(|(_, entry)| entry.presence.is_some());
    let mut all: Vec<Certificate> = members
        .map(|(name, entry)| Certificate {
            name: name.to_string(),
            role: if entry.config.value.role.runs_groups() { "server" } else { "witness" }.to_owned(),
            standing: CertificateStatus::Good,
            by: String::new(),
            since: access.certified.get(name).map(|certified| certified.since),
            until: access.certified.get(name).map(|certified| certified.until),
            revoked: None,
            fingerprint: access.members.get(name).cloned(),
            password: false,
        })
        .collect();
    let mut users = Vec::new();
    for (key, one) in &access.issued {
        let revoked = access.revoked.get(key).map(|revoked| revoked.at);
        users.push(Certificate {
            name: one.name.clone(),
            role: one.role.to_string(),
            standing: match revoked {
                Some(_) => CertificateStatus::Revoked,
                None if one.until < now => CertificateStatus::Ended,
                None => CertificateStatus::Good,
            },
            by: one.by.to_string(),
            since: Some(one.since),
            until: Some(one.until),
            revoked,
            fingerprint: Some(key.clone()),
            password: false,
        });
    }
    users.extend(access.passwords.iter().map(|(name, one)| Certificate {
        name: name.clone(),
        role: one.role.to_string(),
        standing: CertificateStatus::Good,
        by: one.by.to_string(),
        since: Some(one.since),
        until: None,
        revoked: None,
        fingerprint: None,
        password: true,
    }));
    let unlisted = |name: String, role: String, standing, revoked, key: &Fingerprint| Certificate {
        name,
        role,
        standing,
        by: String::new(),
        since: None,
        until: None,
        revoked,
        fingerprint: Some(key.clone()),
        password: false,
    };
    for (key, revoked) in access.revoked.iter().filter(|(key, _)| !access.issued.contains_key(*key)) {
        let (name, role) = match seen.get(key) {
            Some((name, role)) => (name.clone(), role.to_string()),
            None => (revoked.whose.clone().unwrap_or_default(), String::new()),
        };
        users.push(unlisted(name, role, CertificateStatus::Revoked, Some(revoked.at), key));
    }
    for (key, (name, role)) in seen.iter().filter(|(key, _)| !state.lists(key)) {
        let standing =
            if state.admits(name, key) { CertificateStatus::Unlisted } else { CertificateStatus::Revoked };
        users.push(unlisted(name.clone(), role.to_string(), standing, None, key));
    }
    users.sort_by(|a, b| (&a.name, a.since).cmp(&(&b.name, b.since)));
    all.extend(users);
    all
}

// Former names.
#[doc(hidden)]
pub use self::{CertificateStatus as Standing, RenewedCertificate as Renewed, UnlistedClients as Unlisted};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_fingerprint_is_read_as_people_write_it() {
        let digits = "0a".repeat(32);
        let with_colons = vec!["0A"; 32].join(":");
        assert_eq!(normalise_fingerprint(Fingerprint::new(with_colons)).unwrap().as_str(), digits);
        for wrong in ["", "mei", &digits[1..]] {
            assert!(
                matches!(normalise_fingerprint(Fingerprint::new(wrong)), Err(AppError::Invalid(_))),
                "{wrong}"
            );
        }
    }
}
