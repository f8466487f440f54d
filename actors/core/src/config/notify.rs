//! The configuration of notifications: `[notify]` and the sections below it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::PathBuf,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::HIDDEN;
use crate::{
    registry::{Level, alerts::Severity},
    time::millis,
};

/// The default interval of reminders.
pub const REMIND_INTERVAL: Duration = Duration::from_secs(4 * 3600);

/// The paths that hold no token: the root, and those of the APIs of Alertmanager and PagerDuty.
const PUBLIC_PATHS: [&str; 3] = ["/", "/api/v2/alerts", "/v2/enqueue"];

/// A receiver that has a section of its own.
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

    /// The channel of the receiver with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|channel| channel.word() == name)
    }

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

/// The `[notify]` section.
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
    /// `[[notify.receiver]]`, by name. No name is that of a channel in use.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub receivers: BTreeMap<String, Receiver>,
    /// `[notify.ping]`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ping: Option<PingNotice>,
    /// The interval of reminders; zero turns them off, and `None` selects [`REMIND_INTERVAL`].
    #[serde(with = "millis::optional", default, skip_serializing_if = "Option::is_none")]
    pub remind: Option<Duration>,
    /// The base of links, without a final slash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub web_url: Option<String>,
}

/// A destination of notifications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Receiver {
    Mail(MailNotice),
    Http(HttpReceiver),
    Program(ProgramNotice),
}

/// A receiver of HTTP requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpReceiver {
    pub format: HttpFormat,
    pub endpoint: HttpEndpoint,
    /// Replaces the body of [`HttpFormat::Webhook`].
    pub template: Option<String>,
    /// The file with PagerDuty's integration key, or with a template's `secret`, on every server.
    pub routing_key_file: Option<PathBuf>,
    pub wanted: NotifyFilter,
}

/// The service whose request format a receiver expects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HttpFormat {
    /// Tasuki's own JSON.
    #[default]
    Webhook,
    Slack,
    Teams,
    Pagerduty,
    Alertmanager,
    Ntfy,
}

impl HttpFormat {
    pub const ALL: [Self; 6] =
        [Self::Webhook, Self::Slack, Self::Teams, Self::Pagerduty, Self::Alertmanager, Self::Ntfy];

    /// As in the configuration.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::Slack => "slack",
            Self::Teams => "teams",
            Self::Pagerduty => "pagerduty",
            Self::Alertmanager => "alertmanager",
            Self::Ntfy => "ntfy",
        }
    }
}

/// Where and how an HTTP request is sent. The files are on every server, and their content is secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpEndpoint {
    pub url: Option<String>,
    pub url_file: Option<PathBuf>,
    /// CA certificates to use in place of the system's.
    pub ca: Option<PathBuf>,
    /// `http://host:port`
    pub proxy: Option<String>,
    /// One `Name: value` on each line.
    pub headers_file: Option<PathBuf>,
}

/// A periodic request to a dead man's switch, sent while the cluster has quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PingNotice {
    pub endpoint: HttpEndpoint,
    #[serde(with = "millis")]
    pub interval: Duration,
}

impl Receiver {
    #[must_use]
    pub fn wanted(&self) -> &NotifyFilter {
        match self {
            Self::Mail(mail) => &mail.wanted,
            Self::Http(http) => &http.wanted,
            Self::Program(program) => &program.wanted,
        }
    }

    /// `None` for mail and programs.
    #[must_use]
    pub fn format(&self) -> Option<HttpFormat> {
        match self {
            Self::Http(http) => Some(http.format),
            Self::Mail(_) | Self::Program(_) => None,
        }
    }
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
        *self == Self::default()
    }

    /// The feature level that it needs.
    #[must_use]
    pub fn level(&self) -> Level {
        let Self { mail: _, webhook: _, programs: _, receivers, ping, remind, web_url } = self;
        let has_secret = |receiver: &Receiver| matches!(receiver, Receiver::Http(http) if http.template.is_some() && http.routing_key_file.is_some());
        if receivers.values().any(has_secret) {
            Level::PAGING
        } else if !receivers.is_empty() || ping.is_some() || remind.is_some() || web_url.is_some() {
            Level::INCIDENTS
        } else if self.is_empty() {
            Level::BASE
        } else {
            Level::SHARED
        }
    }

    /// Masks the templates, and the paths and queries of URLs. Services take their tokens in any of these.
    pub fn hide_secrets(&mut self) {
        let mut urls = Vec::new();
        for receiver in self.receivers.values_mut() {
            let Receiver::Http(HttpReceiver { endpoint, template, .. }) = receiver else { continue };
            template.iter_mut().for_each(|template| HIDDEN.clone_into(template));
            urls.push(&mut endpoint.url);
        }
        urls.extend(self.webhook.as_mut().map(|webhook| &mut webhook.url));
        urls.extend(self.ping.as_mut().map(|ping| &mut ping.endpoint.url));
        for url in urls.into_iter().flatten() {
            let host = url.find("://").map_or(0, |scheme| scheme + "://".len());
            let path = url[host..].find(['/', '?']).map(|at| host + at);
            if let Some(path) = path.filter(|path| !PUBLIC_PATHS.contains(&&url[*path..])) {
                url.replace_range(path.., &format!("/{HIDDEN}"));
            }
        }
    }

    /// The names of all receivers, the channels first.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let channels = NotifyChannel::ALL.into_iter().filter(|channel| self.wanted(*channel).is_some());
        channels.map(|channel| -> &str { channel.word() }).chain(self.receivers.keys().map(String::as_str))
    }

    /// A receiver by its name, which may be that of a channel.
    #[must_use]
    pub fn receiver(&self, name: &str) -> Option<Receiver> {
        if let Some(receiver) = self.receivers.get(name) {
            return Some(receiver.clone());
        }
        match NotifyChannel::named(name)? {
            NotifyChannel::Mail => self.mail.clone().map(Receiver::Mail),
            NotifyChannel::Programs => self.programs.clone().map(Receiver::Program),
            NotifyChannel::Webhook => {
                self.webhook.clone().map(|WebhookNotice { url, url_file, ca, wanted }| {
                    let endpoint = HttpEndpoint { url, url_file, ca, ..HttpEndpoint::default() };
                    Receiver::Http(HttpReceiver { endpoint, wanted, ..HttpReceiver::default() })
                })
            }
        }
    }

    /// The interval of reminders; `None` if they are off.
    #[must_use]
    pub fn reminder_interval(&self) -> Option<Duration> {
        Some(self.remind.unwrap_or(REMIND_INTERVAL)).filter(|interval| !interval.is_zero())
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
