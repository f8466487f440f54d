//! The configuration of fencing devices.

use std::{collections::BTreeMap, fmt, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{ids::ServerName, registry::Level, time::millis};

/// One fencing device (`[[fence]]`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceConfig {
    pub comment: String,
    pub kind: FenceKind,
    /// Each server's name at this device, such as a plug or a domain; by default the server's own name.
    pub ports: BTreeMap<ServerName, String>,
    /// The timeout for one attempt.
    #[serde(with = "millis")]
    pub timeout: Duration,
    /// Attempts after the first.
    pub retries: u32,
    /// The fencing delay for the side with the lower weight, so that two servers do not fence each other.
    #[serde(with = "millis")]
    pub delay: Duration,
}

/// The kinds of fencing device. [Secrets](is_secret) are masked wherever one is displayed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum FenceKind {
    /// A ClusterLabs fence agent, which reads `key=value` lines from standard input.
    Agent {
        /// Its program: a name such as `fence_ipmilan`, or a path.
        program: PathBuf,
        /// Its parameters, besides `action` and the port. May hold secrets.
        parameters: BTreeMap<String, String>,
        /// It cuts the target's I/O instead of its power. Needs level 14.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        fabric: bool,
    },
    /// A script called with `off NAME`, `on NAME` or `status NAME`. `off` and `on` exit with 0 on success;
    /// `status` exits with 0 for on and 2 for off.
    Script { program: PathBuf },
    /// SCSI-3 persistent reservations: the target's key is removed from the disks.
    Reservation {
        /// The shared disks.
        devices: Vec<PathBuf>,
    },
    /// The target's own watchdog. Confirms only that its timeout has passed, and only for a server whose
    /// guard reported an armed watchdog: see `membership::reset`.
    Watchdog,
}

/// The placeholder for a masked secret.
pub const HIDDEN: &str = "***";

/// Whether a parameter of this name holds a secret.
#[must_use]
pub fn is_secret(name: &str) -> bool {
    let name = name.to_lowercase();
    let is_innocent = ["_script", "proxy_bypass", "max_tokens"].iter().any(|end| name.ends_with(end));
    let markers =
        ["pass", "_pwd", "secret", "token", "community", "credential", "private_key", "api_key", "apikey"];
    markers.iter().any(|marker| name.contains(marker)) && !is_innocent
}

impl FenceConfig {
    /// A copy with its secrets masked.
    #[must_use]
    pub fn hidden(&self) -> Self {
        Self { kind: self.kind.hidden(), ..self.clone() }
    }

    /// A server's name at this device.
    #[must_use]
    pub fn port_of<'a>(&'a self, server: &'a ServerName) -> &'a str {
        self.ports.get(server).map_or(server.as_str(), String::as_str)
    }
}

impl fmt::Debug for FenceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.hidden() {
            Self::Agent { program, parameters, fabric } => f
                .debug_struct("Agent")
                .field("program", &program)
                .field("parameters", &parameters)
                .field("fabric", &fabric)
                .finish(),
            Self::Script { program } => f.debug_struct("Script").field("program", &program).finish(),
            Self::Reservation { devices } => {
                f.debug_struct("Reservation").field("devices", &devices).finish()
            }
            Self::Watchdog => f.write_str("Watchdog"),
        }
    }
}

impl FenceKind {
    /// A copy with its secrets masked.
    #[must_use]
    pub fn hidden(&self) -> Self {
        let mut shown = self.clone();
        if let Self::Agent { parameters, .. } = &mut shown {
            for (_, value) in parameters.iter_mut().filter(|(name, _)| is_secret(name)) {
                HIDDEN.clone_into(value);
            }
        }
        shown
    }

    /// Whether a confirmed `off` proves that the target neither runs nor writes, as a two-node tie-break
    /// requires (R19). A reservation or a fabric agent protects only disks.
    #[must_use]
    pub fn proves_off(&self) -> bool {
        matches!(self, Self::Agent { fabric: false, .. } | Self::Script { .. })
    }

    /// The feature level that the registry needs to store it.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            Self::Agent { fabric: true, .. } => Level::MAINTENANCE,
            Self::Agent { program: _, parameters: _, fabric: false }
            | Self::Script { program: _ }
            | Self::Reservation { devices: _ }
            | Self::Watchdog => Level::BASE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_wherever_a_device_is_shown() {
        let parameters = [("ip", "10.0.0.9"), ("passwd", "hunter2"), ("Password", "hunter2")];
        let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let kind = FenceKind::Agent {
            program: "fence_ipmilan".into(),
            parameters: parameters.into(),
            fabric: false,
        };
        let shown = format!("{kind:?}");
        assert!(shown.contains("10.0.0.9") && !shown.contains("hunter2"), "{shown}");
    }

    #[test]
    fn names_of_secrets() {
        for name in ["passwd", "password", "PASSWORD", "login_pass", "secret_key", "token", "community"] {
            assert!(is_secret(name), "{name}");
        }
        for name in ["ip", "username", "plug", "passwd_script", "ssl"] {
            assert!(!is_secret(name), "{name}");
        }
    }
}
