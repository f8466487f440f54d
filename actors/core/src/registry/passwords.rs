//! Passwords for the web manager. The registry stores only their hashes.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Author, State, access::Role};
use crate::time::WallTime;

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

impl fmt::Display for PasswordCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set { name, role, .. } => {
                write!(f, "{name} may log in to the web manager with a password, as {role}")
            }
            Self::Withdraw { name } => write!(f, "{name} has no password any more"),
        }
    }
}

impl State {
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
