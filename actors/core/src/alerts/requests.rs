//! The probe requests that deliver a notification. They name the files with secrets, which the prober reads.

use std::{collections::BTreeMap, path::Path, time::Duration};

use serde::{Deserialize, Serialize};

use super::notification::Notification;
use crate::{
    config::{HttpEndpoint, MailNotice, MailTls, PingNotice, ProgramNotice, Receiver, TypedConfig, Value},
    monitor::{ProbeRequest, Program},
    registry::alerts::Alert,
};

const MAIL_TIMEOUT: Duration = Duration::from_secs(60);
/// For an HTTP request, and for a program.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The port of SMTP with implicit TLS.
const SUBMISSIONS_PORT: u16 = 465;

/// The result of a mail or an HTTP request that got an answer. A probe returns it as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The server's final reply.
    pub response: String,
    /// The recipients that may accept it later, each with the server's reply.
    pub deferred: BTreeMap<String, String>,
    /// What failed in a way that a retry would not change.
    pub refused: Vec<String>,
    /// The mail server accepted no recipient.
    pub nobody_accepted: bool,
}

impl Receipt {
    /// All that went wrong, in one text.
    #[must_use]
    pub fn problems(&self) -> Option<String> {
        let deferred = self.deferred.iter().map(|(to, reply)| format!("{to} was deferred: {reply}"));
        let all: Vec<String> = self.refused.iter().cloned().chain(deferred).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }
}

/// A delivery that a retry may complete. A probe returns it as JSON if the receiver has named a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryFailure {
    pub why: String,
    /// The receiver's `Retry-After`, or zero.
    pub retry_after: Duration,
}

impl From<String> for DeliveryFailure {
    fn from(why: String) -> Self {
        Self { why, retry_after: Duration::ZERO }
    }
}

type Values = Vec<(&'static str, Value)>;

impl Receiver {
    /// `json` is the notification, serialised.
    #[must_use]
    pub fn requests(&self, notification: &Notification, json: &str) -> Vec<ProbeRequest> {
        match self {
            Self::Mail(mail) => vec![mail.request(notification, &mail.to)],
            Self::Program(programs) => programs.requests(notification),
            Self::Http(http) => {
                let mut values = http.endpoint.values();
                values.extend([text("format", http.format.word()), text("body", json)]);
                values.extend(http.template.as_deref().map(|template| text("template", template)));
                values.extend(path("routing_key_file", http.routing_key_file.as_deref()));
                vec![request("post", values, TIMEOUT)]
            }
        }
    }
}

impl PingNotice {
    #[must_use]
    pub fn request(&self) -> ProbeRequest {
        request("post", self.endpoint.values(), TIMEOUT)
    }
}

impl HttpEndpoint {
    fn values(&self) -> Values {
        let values = [
            self.url.as_deref().map(|url| text("url", url)),
            self.proxy.as_deref().map(|proxy| text("proxy", proxy)),
            path("url_file", self.url_file.as_deref()),
            path("headers_file", self.headers_file.as_deref()),
            path("ca", self.ca.as_deref()),
        ];
        values.into_iter().flatten().collect()
    }
}

impl MailNotice {
    /// The mail for some of its recipients. Its header names all.
    #[must_use]
    pub fn request(&self, notification: &Notification, recipients: &[String]) -> ProbeRequest {
        let port = self.port.unwrap_or(match self.tls {
            MailTls::Starttls => 587,
            MailTls::Always => SUBMISSIONS_PORT,
            MailTls::Never => 25,
        });
        let date = match (notification.incident, notification.alerts.last()) {
            (None, Some(alert)) => alert.at,
            _ => notification.at,
        };
        let uses_tls = self.tls != MailTls::Never;
        let mut values = vec![
            text("address", &self.server),
            ("port", Value::Integer(port.into())),
            ("tls", Value::Boolean(uses_tls)),
            ("starttls", Value::Boolean(self.tls == MailTls::Starttls && port != SUBMISSIONS_PORT)),
            text("from", &self.from),
            text("to", &self.to.join(" ")),
            text("recipients", &recipients.join(" ")),
            text("subject", &notification.subject),
            text("text", &notification.details),
            ("date", Value::Integer(i64::try_from(date.0).unwrap_or_default())),
            text("id", &notification.id),
            text("thread", &notification.key),
        ];
        values.extend(path("ca", self.ca.as_deref().filter(|_| uses_tls)));
        values.extend(self.user.as_deref().map(|user| text("user", user)));
        values.extend(path("password_file", self.password_file.as_deref()));
        request("mail", values, MAIL_TIMEOUT)
    }
}

impl ProgramNotice {
    fn requests(&self, notification: &Notification) -> Vec<ProbeRequest> {
        let no_recipient = [String::new()];
        let recipients = if self.recipients.is_empty() { &no_recipient[..] } else { &self.recipients };
        let mut requests = Vec::new();
        for alert in &notification.alerts {
            for program in &self.run {
                requests.extend(recipients.iter().map(|recipient| {
                    let program = Program {
                        command: vec![program.display().to_string()],
                        user: self.user.clone(),
                        environment: environment(notification, alert, recipient),
                        ..Program::default()
                    };
                    ProbeRequest::exec(program, TIMEOUT)
                }));
            }
        }
        requests
    }
}

fn text(name: &'static str, value: &str) -> (&'static str, Value) {
    (name, Value::String(value.to_owned()))
}

fn path(name: &'static str, value: Option<&Path>) -> Option<(&'static str, Value)> {
    value.map(|value| text(name, &value.display().to_string()))
}

fn request(probe: &str, values: Values, limit: Duration) -> ProbeRequest {
    let values = values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let what = TypedConfig { name: probe.into(), values, per_server: BTreeMap::new() };
    ProbeRequest { what, program: None, limit, for_lease: false }
}

/// The environment of an alert program: Tasuki's variables, and those of Pacemaker's alert agents.
fn environment(notification: &Notification, alert: &Alert, recipient: &str) -> BTreeMap<String, String> {
    let mut parts = alert.object.splitn(2, '/');
    let (kind, name) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let level = if alert.over { "over" } else { alert.severity.word() };
    let (id, at, seconds) = (alert.id.to_string(), alert.at.to_string(), alert.at.0 / 1000);
    let (epoch, micros) = (seconds.to_string(), format!("{:06}", alert.at.0 % 1000 * 1000));
    let code = if alert.over { "0" } else { "1" };
    let incident = notification.incident.map_or_else(String::new, |id| id.to_string());
    let mut known = vec![
        ("TASUKI_ALERT_ID", id.as_str()),
        ("TASUKI_ALERT_TIME", &at),
        ("TASUKI_ALERT_CLUSTER", &notification.cluster),
        ("TASUKI_ALERT_SERVER", alert.server.as_str()),
        ("TASUKI_ALERT_LEVEL", level),
        ("TASUKI_ALERT_KIND", &alert.kind),
        ("TASUKI_ALERT_OBJECT", &alert.object),
        ("TASUKI_ALERT_CODE", &alert.code),
        ("TASUKI_ALERT_TEXT", &alert.text),
        ("TASUKI_ALERT_RECIPIENT", recipient),
        ("TASUKI_ALERT_STATUS", notification.status.word()),
        ("TASUKI_ALERT_KEY", &notification.key),
        ("TASUKI_ALERT_INCIDENT", &incident),
        ("TASUKI_ALERT_DETAILS", &notification.details),
        ("TASUKI_ALERT_LINK", notification.link.as_deref().unwrap_or_default()),
        ("CRM_alert_recipient", recipient),
        ("CRM_alert_node", alert.server.as_str()),
        ("CRM_alert_node_sequence", &id),
        ("CRM_alert_timestamp", &at),
        ("CRM_alert_timestamp_epoch", &epoch),
        ("CRM_alert_timestamp_usec", &micros),
        ("CRM_alert_version", env!("CARGO_PKG_VERSION")),
        ("CRM_alert_rc", code),
        ("CRM_alert_desc", &alert.text),
    ];
    match alert.kind.as_str() {
        "server-lost" => {
            known.extend([("CRM_alert_kind", "node")]);
            known.retain(|(name, _)| *name != "CRM_alert_desc");
            known.push(("CRM_alert_desc", if alert.over { "member" } else { "lost" }));
        }
        "fence-failed" => known.extend([("CRM_alert_kind", "fencing"), ("CRM_alert_task", "off")]),
        _ if kind == "group" => known.extend([
            ("CRM_alert_kind", "resource"),
            ("CRM_alert_rsc", name),
            ("CRM_alert_task", "monitor"),
            ("CRM_alert_status", "0"),
            ("CRM_alert_target_rc", "0"),
        ]),
        _ => known.extend([
            ("CRM_alert_kind", "attribute"),
            ("CRM_alert_attribute_name", &alert.kind),
            ("CRM_alert_attribute_value", &alert.text),
        ]),
    }
    known.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
