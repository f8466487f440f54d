//! The configuration of alert notifications: `[notify.mail]`, `[notify.webhook]` and `[notify.programs]`.

use std::{collections::BTreeSet, fmt, path::PathBuf};

use serde::{Deserialize, Serialize};

use crate::registry::alerts::Severity;

/// A notification channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "Outlet")]
pub enum NotifyChannel {
    Mail,
    Webhook,
    /// Programs run on the leader.
    Programs,
}

impl NotifyChannel {
    pub const ALL: [Self; 3] = [Self::Mail, Self::Webhook, Self::Programs];

    /// As in the configuration.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Mail => "mail",
            Self::Webhook => "webhook",
            Self::Programs => "programs",
        }
    }
}

impl fmt::Display for NotifyChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

/// Selects the alerts to send. If empty, the default kinds are sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Wanted")]
pub struct NotifyFilter {
    /// All alerts of at least this severity.
    pub level: Option<Severity>,
    /// All of these kinds.
    pub kinds: BTreeSet<String>,
}

/// The `[notify]` section. Needs feature level 8 unless it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notify {
    /// `[notify.mail]`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mail: Option<MailNotice>,
    /// `[notify.webhook]`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<WebhookNotice>,
    /// `[notify.programs]`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub programs: Option<ProgramNotice>,
}

/// The encryption of SMTP connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MailTls {
    /// Upgrade a plain connection with `STARTTLS`.
    #[default]
    Starttls,
    /// Implicit TLS.
    Always,
    /// Plain text.
    Never,
}

/// Notification by mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailNotice {
    /// The mail server.
    pub server: String,
    /// By default the standard port for the TLS mode.
    pub port: Option<u16>,
    pub tls: MailTls,
    /// CA certificates to use in place of the system's.
    pub ca: Option<PathBuf>,
    pub from: String,
    pub to: Vec<String>,
    /// The SMTP login.
    pub user: Option<String>,
    /// The file with the password, on every server.
    pub password_file: Option<PathBuf>,
    pub wanted: NotifyFilter,
}

/// Notification by HTTP request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookNotice {
    pub url: Option<String>,
    /// A file on every server that holds the URL, if that is secret.
    pub url_file: Option<PathBuf>,
    /// CA certificates to use in place of the system's.
    pub ca: Option<PathBuf>,
    pub wanted: NotifyFilter,
}

/// Notification by running programs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramNotice {
    /// Absolute paths, present on every server.
    pub run: Vec<PathBuf>,
    /// Each program runs once per recipient, or once if there are none.
    pub recipients: Vec<String>,
    /// By default Tasuki's own user.
    pub user: Option<String>,
    pub wanted: NotifyFilter,
}

impl Notify {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.mail.is_none() && self.webhook.is_none() && self.programs.is_none()
    }

    /// A channel's alert filter; `None` if the channel is not configured.
    #[must_use]
    pub fn wanted(&self, channel: NotifyChannel) -> Option<&NotifyFilter> {
        match channel {
            NotifyChannel::Mail => self.mail.as_ref().map(|mail| &mail.wanted),
            NotifyChannel::Webhook => self.webhook.as_ref().map(|webhook| &webhook.wanted),
            NotifyChannel::Programs => self.programs.as_ref().map(|programs| &programs.wanted),
        }
    }
}
