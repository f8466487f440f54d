//! Passwords, login links and log-outs of the web manager. The registry stores only hashes of the secrets.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use super::{Author, State, access::Role};
use crate::{ids::Fingerprint, time::WallTime};

/// The most login links kept; the one that expires first is dropped.
pub const MAX_LOGIN_LINKS: usize = 200;
/// The most log-outs kept for one user. Beyond that, all older sessions of the user end.
const MAX_LOGOUTS: usize = 100;

/// A user's password record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    pub role: Role,
    /// A salted, slow hash that names its algorithm.
    pub digest: String,
    /// When it was set. Sessions that began earlier are invalid.
    pub since: WallTime,
    pub by: Author,
}

/// A change of a password. Needs level 9.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PasswordCommand {
    /// Sets or replaces a password.
    Set {
        name: String,
        role: Role,
        /// The password's hash.
        digest: String,
    },
    /// Removes a password.
    Withdraw { name: String },
}

/// A login link that every server accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginLink {
    pub name: String,
    pub role: Role,
    /// The key of the certificate that requested it.
    pub key: Option<Fingerprint>,
    pub until: WallTime,
    pub used: bool,
}

/// The sessions that were logged out and have not expired yet. A session is identified by its user and its expiry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Logouts(BTreeMap<String, UserLogouts>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct UserLogouts {
    sessions: BTreeSet<WallTime>,
    /// Every session that expires by this time has ended too.
    floor: WallTime,
}

impl Logouts {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn contains(&self, name: &str, until: WallTime) -> bool {
        self.0.get(name).is_some_and(|user| until <= user.floor || user.sessions.contains(&until))
    }

    /// The user and the expiry of each session.
    pub fn sessions(&self) -> impl Iterator<Item = (&str, WallTime)> {
        self.0.iter().flat_map(|(name, user)| user.sessions.iter().map(move |until| (name.as_str(), *until)))
    }

    /// Adds a session, and forgets those that have expired.
    pub fn insert(&mut self, name: &str, until: WallTime, now: WallTime) {
        let new = UserLogouts { sessions: BTreeSet::new(), floor: WallTime(0) };
        self.0.entry(name.to_owned()).or_insert(new).sessions.insert(until);
        self.0.retain(|_, user| {
            user.sessions.retain(|until| *until > now);
            if user.sessions.len() > MAX_LOGOUTS
                && let Some(oldest) = user.sessions.pop_first()
            {
                user.floor = user.floor.max(oldest);
            }
            !user.sessions.is_empty()
        });
    }
}

/// A change to the login links or log-outs. Needs level 15.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionCommand {
    /// Records a login link by the hash of its token.
    IssueLink {
        digest: String,
        link: LoginLink,
    },
    UseLink {
        digest: String,
    },
    LogOut {
        name: String,
        until: WallTime,
    },
}

impl fmt::Display for SessionCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::IssueLink { link, .. } => write!(f, "a login link was issued to {}", link.name),
            Self::UseLink { .. } => f.write_str("a login link was used"),
            Self::LogOut { name, .. } => write!(f, "{name} logged out of the web manager"),
        }
    }
}

impl State {
    /// The login link with this hash, which may be used or expired.
    #[must_use]
    pub fn login_link(&self, digest: &str) -> Option<&LoginLink> {
        self.access.as_ref()?.value.login_links.get(digest)
    }

    /// Whether the user's session with this expiry was logged out.
    #[must_use]
    pub fn has_logged_out(&self, name: &str, until: WallTime) -> bool {
        self.access.as_ref().is_some_and(|access| access.value.logouts.contains(name, until))
    }

    #[must_use]
    pub fn password(&self, name: &str) -> Option<&Password> {
        self.access.as_ref()?.value.passwords.get(name)
    }

    /// Whether any user has a password.
    #[must_use]
    pub fn has_passwords(&self) -> bool {
        self.access.as_ref().is_some_and(|access| !access.value.passwords.is_empty())
    }
}
