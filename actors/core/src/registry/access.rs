//! Certificate validity and revocation. A certificate from the cluster's authority states its holder's name
//! and role; the registry records, by key fingerprint, whether it is still valid.
//!
//! The local copy of the registry may be stale. A revocation in it is always true, because a revoked key
//! never becomes valid again. A server that it does not know may have joined since.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use super::{
    Author, Command, Level, State,
    keys::KeyRotation,
    member_certificates::MemberCertificate,
    passwords::{LoginLink, Logouts, Password},
};
use crate::{
    ids::{Fingerprint, ServerName},
    time::WallTime,
};

/// A client's role for access control. Each role includes the permissions of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Read.
    Viewer,
    /// Read, and run groups and servers.
    Operator,
    /// Everything.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        })
    }
}

impl Role {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Viewer, Self::Operator, Self::Admin].into_iter().find(|role| role.to_string() == text)
    }
}

/// The registry's record of credentials. Needs level 7.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// The key of each member that has registered one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub members: BTreeMap<ServerName, Fingerprint>,
    /// Client certificates.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub issued: BTreeMap<Fingerprint, IssuedCertificate>,
    /// Revoked keys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub revoked: BTreeMap<Fingerprint, Revocation>,
    /// Names for which only the certificates in `issued` are valid.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub only_listed_of: BTreeSet<String>,
    /// The same for every name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_listed: bool,
    /// The newest certificate of each member. Needs level 9.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub certified: BTreeMap<ServerName, MemberCertificate>,
    /// The latest key rotation, if any. Needs level 8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<KeyRotation>,
    /// Passwords for the web manager, by name. Needs level 9.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub passwords: BTreeMap<String, Password>,
    /// Login links of the web manager, by the hash of their token. Needs level 15.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub login_links: BTreeMap<String, LoginLink>,
    /// Needs level 15.
    #[serde(default, skip_serializing_if = "Logouts::is_empty")]
    pub logouts: Logouts,
}

impl Access {
    /// The member whose current or next key this is.
    #[must_use]
    pub fn member_with(&self, key: &Fingerprint) -> Option<&ServerName> {
        let next = self.certified.iter().map(|(server, certified)| (server, &certified.key));
        self.members.iter().chain(next).find(|(_, theirs)| *theirs == key).map(|(server, _)| server)
    }
}

/// A client certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Issued")]
pub struct IssuedCertificate {
    pub name: String,
    pub role: Role,
    /// When it was issued.
    pub since: WallTime,
    /// Its expiry.
    pub until: WallTime,
    /// The issuer.
    pub by: Author,
}

/// The record of a revocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Revoked")]
pub struct Revocation {
    /// The key's holder, if known.
    pub whose: Option<String>,
    pub at: WallTime,
    pub by: Author,
}

/// The client certificates to revoke.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "Which")]
pub enum RevocationScope {
    /// The one with this key.
    One(Fingerprint),
    /// All that this name has so far, including unlisted ones.
    Of(String),
    /// All unlisted ones, now and in future.
    Unlisted,
}

impl fmt::Display for RevocationScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::One(key) => write!(f, "certificate {key}"),
            Self::Of(name) => write!(f, "every certificate that {name} has"),
            Self::Unlisted => f.write_str("every certificate that is not listed"),
        }
    }
}

/// A calling server's membership, according to the local copy of the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerStatus {
    Member,
    /// Not a member in this copy. It may have joined since.
    Unknown,
    /// Its key is revoked.
    Revoked,
}

impl State {
    /// `None` below level 7.
    fn access(&self) -> Option<&Access> {
        self.access.as_ref().map(|item| &item.value)
    }

    /// Whether a key is revoked.
    #[must_use]
    pub fn has_given_up(&self, key: &Fingerprint) -> bool {
        self.access().is_some_and(|access| access.revoked.contains_key(key))
    }

    /// The membership of a server that calls with this key.
    #[must_use]
    pub fn known(&self, server: &ServerName, key: &Fingerprint) -> CallerStatus {
        let access = self.access();
        if self.has_given_up(key) {
            return CallerStatus::Revoked;
        }
        // A node with an empty registry cannot tell.
        if self.lineage.is_none() {
            return CallerStatus::Member;
        }
        match access.and_then(|access| access.members.get(server)) {
            // Another machine may have replaced it since, or it has changed its key.
            Some(shown) if shown != key && !self.has_next_key(server, key) => CallerStatus::Unknown,
            None if self.presence(server).is_none() => CallerStatus::Unknown,
            _ => CallerStatus::Member,
        }
    }

    /// Whether a client certificate is still valid, according to this copy.
    #[must_use]
    pub fn admits(&self, name: &str, key: &Fingerprint) -> bool {
        self.access().is_none_or(|access| {
            let may_be_unlisted = !access.only_listed && !access.only_listed_of.contains(name);
            !access.revoked.contains_key(key) && (may_be_unlisted || access.issued.contains_key(key))
        })
    }

    /// Whether a listed certificate has expired. A connection can outlive its certificate.
    #[must_use]
    pub fn has_ended(&self, key: &Fingerprint, at: WallTime) -> bool {
        self.access().and_then(|access| access.issued.get(key)).is_some_and(|issued| issued.until < at)
    }

    /// Whether a listed certificate is due for renewal: it is in the last third of its lifetime, or its CA is
    /// being replaced.
    #[must_use]
    pub fn wants_renewal(&self, key: &Fingerprint, at: WallTime) -> bool {
        let Some(access) = self.access() else { return false };
        let issued = access.issued.get(key).filter(|_| !access.revoked.contains_key(key));
        issued.is_some_and(|issued| {
            let (span, left) =
                (issued.until.0.saturating_sub(issued.since.0), issued.until.0.saturating_sub(at.0));
            left < span / 3 || self.is_signed_by_old_ca(issued)
        })
    }

    /// Whether all members trust a newer CA than the one that signed this certificate.
    fn is_signed_by_old_ca(&self, issued: &IssuedCertificate) -> bool {
        let known = self.new_keys().and_then(|keys| keys.known);
        known.is_some_and(|known| issued.since < known)
    }

    /// Whether a key is listed as issued or revoked.
    #[must_use]
    pub fn lists(&self, key: &Fingerprint) -> bool {
        self.access()
            .is_some_and(|access| access.issued.contains_key(key) || access.revoked.contains_key(key))
    }

    /// Whether a member still has to register its key.
    #[must_use]
    pub fn awaits_key(&self, server: &ServerName, key: &Fingerprint) -> bool {
        let is_done =
            |access: &Access| access.members.contains_key(server) || access.revoked.contains_key(key);
        self.level() >= Level::ACCESS && !self.access().is_some_and(is_done)
    }

    /// Whether a member may act for its groups and its clients. A witness may not.
    #[must_use]
    pub fn speaks_for_others(&self, server: &ServerName) -> bool {
        self.servers.get(server).is_none_or(|entry| entry.config.value.role.runs_groups())
    }

    /// Whether a member may propose this command. A witness may only report about itself.
    #[must_use]
    pub fn may_propose(&self, from: &ServerName, command: &Command) -> bool {
        let is_about_itself = match command {
            Command::Announce { server, .. } | Command::ShowKey { server, .. } => server == from,
            _ => false,
        };
        is_about_itself || self.speaks_for_others(from)
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    CallerStatus as Known, IssuedCertificate as Issued, Revocation as Revoked, RevocationScope as Which,
};
