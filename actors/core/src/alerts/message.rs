//! Builds the next notification for a channel: mail, webhook or program.

use std::{collections::BTreeMap, fmt::Write as _, path::Path, sync::Arc, time::Duration};

use serde::Serialize;

use super::kinds;
use crate::{
    config::{
        ClusterSettings, MailNotice, MailTls, NotifyChannel, NotifyFilter, ProgramNotice, TypedConfig, Value,
        WebhookNotice,
    },
    ids::ServerName,
    monitor::{ProbeRequest, Program},
    registry::{
        State,
        alerts::{Alert, Severity},
    },
    time::WallTime,
};

/// The most alerts in one message.
const MAX_ALERTS_PER_MESSAGE: usize = 50;
/// The delivery timeout of each channel.
const DELIVERY_TIMEOUTS: [(NotifyChannel, Duration); 3] = [
    (NotifyChannel::Mail, Duration::from_secs(60)),
    (NotifyChannel::Webhook, Duration::from_secs(30)),
    (NotifyChannel::Programs, Duration::from_secs(30)),
];

/// One notification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Message {
    pub cluster: String,
    /// A one-line summary.
    pub text: String,
    /// Oldest first.
    pub alerts: Vec<Arc<Alert>>,
}

impl NotifyFilter {
    /// Whether the alert passes this filter.
    #[must_use]
    pub fn has(&self, alert: &Alert) -> bool {
        if self.level.is_none() && self.kinds.is_empty() {
            return kinds::kind(&alert.kind).is_some_and(|kind| kind.is_told);
        }
        self.kinds.contains(&alert.kind) || self.level.is_some_and(|level| alert.severity >= level)
    }
}

/// The alerts that a channel has not delivered yet. Programs get one alert at a time.
#[must_use]
pub fn next(state: &State, channel: NotifyChannel) -> Option<Message> {
    let settings = &state.settings.as_ref()?.value;
    let (wanted, last_delivered) = (settings.notify.wanted(channel)?, *state.alerts.told.get(&channel)?);
    let new = state.alerts.kept.iter().filter(|alert| alert.id > last_delivered && wanted.has(alert));
    let most = if channel == NotifyChannel::Programs { 1 } else { MAX_ALERTS_PER_MESSAGE };
    let alerts: Vec<Arc<Alert>> = new.take(most).cloned().collect();
    (!alerts.is_empty()).then(|| Message::of(&settings.name, alerts))
}

impl Message {
    pub(super) fn of(cluster: &str, alerts: Vec<Arc<Alert>>) -> Self {
        // The summary names the most severe alert.
        let first = alerts.iter().rev().max_by_key(|alert| (!alert.over, alert.severity));
        let mut text = first.map_or_else(String::new, |alert| alert.text.clone());
        if alerts.len() > 1 {
            write!(text, " (and {} more)", alerts.len() - 1).unwrap_or_default();
        }
        Self { cluster: cluster.to_owned(), text, alerts }
    }

    /// A test notification.
    #[must_use]
    pub fn trial(cluster: &str, server: &ServerName, at: WallTime) -> Self {
        let text = format!("this is a test: {server} can send you alerts");
        let alert = Alert {
            id: 0,
            at,
            server: server.clone(),
            severity: Severity::Info,
            kind: "trial".to_owned(),
            object: format!("server/{server}"),
            code: String::new(),
            text,
            over: false,
            seen: None,
        };
        Self::of(cluster, vec![Arc::new(alert)])
    }

    /// The id of its last alert.
    #[must_use]
    pub fn to(&self) -> u64 {
        self.alerts.last().map_or(0, |alert| alert.id)
    }

    /// The requests that deliver it; none if the channel is not configured. `json` is the webhook's body.
    #[must_use]
    pub fn orders(
        &self,
        settings: &ClusterSettings,
        channel: NotifyChannel,
        json: &str,
    ) -> Vec<ProbeRequest> {
        let notify = &settings.notify;
        match channel {
            NotifyChannel::Mail => notify.mail.iter().map(|mail| self.mail_request(mail)).collect(),
            NotifyChannel::Webhook => {
                notify.webhook.iter().map(|webhook| webhook_request(webhook, json)).collect()
            }
            NotifyChannel::Programs => {
                notify.programs.iter().flat_map(|programs| self.program_requests(programs)).collect()
            }
        }
    }

    fn mail_request(&self, mail_request: &MailNotice) -> ProbeRequest {
        let first = self.alerts.first();
        let mut values = vec![
            text_value("address", &mail_request.server),
            flag_value("tls", mail_request.tls != MailTls::Never),
            flag_value("starttls", mail_request.tls == MailTls::Starttls),
            text_value("from", &mail_request.from),
            text_value("to", &mail_request.to.join(" ")),
            text_value("subject", &format!("[{}] {}", self.cluster, self.text)),
            text_value("text", &self.mail_body()),
            // A resent mail has the same date and id, so duplicates can be recognised.
            text_value("date", &self.alerts.last().map_or_else(String::new, |alert| alert.at.to_string())),
            text_value("id", &format!("{}.{}", self.to(), first.map_or(0, |alert| alert.at.0))),
        ];
        let usual = match mail_request.tls {
            MailTls::Starttls => 587,
            MailTls::Always => 465,
            MailTls::Never => 25,
        };
        values.push(("port", Value::Integer(mail_request.port.unwrap_or(usual).into())));
        values.extend(
            mail_request
                .ca
                .as_deref()
                .filter(|_| mail_request.tls != MailTls::Never)
                .map(|ca| path_value("ca", ca)),
        );
        values.extend(mail_request.user.as_deref().map(|user| text_value("user", user)));
        values.extend(mail_request.password_file.as_deref().map(|file| path_value("password_file", file)));
        delivery_request(NotifyChannel::Mail, "mail", values, None)
    }

    fn program_requests(&self, program_requests: &ProgramNotice) -> Vec<ProbeRequest> {
        let no_recipient = [String::new()];
        let recipients = if program_requests.recipients.is_empty() {
            &no_recipient[..]
        } else {
            &program_requests.recipients
        };
        let mut requests = Vec::new();
        for alert in &self.alerts {
            for program in &program_requests.run {
                requests.extend(recipients.iter().map(|recipient| {
                    let program = Program {
                        command: vec![program.display().to_string()],
                        user: program_requests.user.clone(),
                        environment: environment(&self.cluster, alert, recipient),
                        ..Program::default()
                    };
                    delivery_request(NotifyChannel::Programs, "exec", Vec::new(), Some(program))
                }));
            }
        }
        requests
    }

    /// The body of the mail.
    fn mail_body(&self) -> String {
        let mut lines = String::new();
        for alert in &self.alerts {
            let level = if alert.over { "over" } else { alert.severity.word() };
            let page = if alert.code.is_empty() { String::new() } else { format!(" ({})", alert.code) };
            writeln!(lines, "{}  {level}: {}{page}", alert.at, alert.text).unwrap_or_default();
        }
        write!(
            lines,
            "\nCurrent state of cluster {}: `tasuki cluster status`. All alerts: `tasuki alert list`. \
             Error codes: docs/errors.\n",
            self.cluster
        )
        .unwrap_or_default();
        lines
    }
}

fn webhook_request(webhook: &WebhookNotice, json: &str) -> ProbeRequest {
    let mut values = vec![text_value("body", json), text_value("status", "200-299")];
    values.extend(webhook.url.as_deref().map(|url| text_value("url", url)));
    // Read like a password file: only the node needs access to it.
    values.extend(webhook.url_file.as_deref().map(|file| path_value("password_file", file)));
    values.extend(webhook.ca.as_deref().map(|ca| path_value("ca", ca)));
    delivery_request(NotifyChannel::Webhook, "post", values, None)
}

fn text_value(name: &'static str, value: &str) -> (&'static str, Value) {
    (name, Value::String(value.to_owned()))
}

fn path_value(name: &'static str, value: &Path) -> (&'static str, Value) {
    text_value(name, &value.display().to_string())
}

fn flag_value(name: &'static str, value: bool) -> (&'static str, Value) {
    (name, Value::Boolean(value))
}

fn delivery_request(
    channel: NotifyChannel,
    name: &str,
    values: Vec<(&str, Value)>,
    program: Option<Program>,
) -> ProbeRequest {
    let values = values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let what = TypedConfig { name: name.into(), values, per_server: BTreeMap::new() };
    let limit =
        DELIVERY_TIMEOUTS.iter().find(|(of, _)| *of == channel).map_or(Duration::ZERO, |(_, limit)| *limit);
    ProbeRequest { what, program, limit, for_lease: false }
}

/// The environment of an alert program: Tasuki's variables, and those of Pacemaker's alert agents.
fn environment(cluster: &str, alert: &Alert, recipient: &str) -> BTreeMap<String, String> {
    let mut parts = alert.object.splitn(2, '/');
    let (kind, name) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let level = if alert.over { "over" } else { alert.severity.word() };
    let (id, at, seconds) = (alert.id.to_string(), alert.at.to_string(), alert.at.0 / 1000);
    let (epoch, micros) = (seconds.to_string(), format!("{:06}", alert.at.0 % 1000 * 1000));
    let code = if alert.over { "0" } else { "1" };
    let mut known = vec![
        ("TASUKI_ALERT_ID", id.as_str()),
        ("TASUKI_ALERT_TIME", &at),
        ("TASUKI_ALERT_CLUSTER", cluster),
        ("TASUKI_ALERT_SERVER", alert.server.as_str()),
        ("TASUKI_ALERT_LEVEL", level),
        ("TASUKI_ALERT_KIND", &alert.kind),
        ("TASUKI_ALERT_OBJECT", &alert.object),
        ("TASUKI_ALERT_CODE", &alert.code),
        ("TASUKI_ALERT_TEXT", &alert.text),
        ("TASUKI_ALERT_RECIPIENT", recipient),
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
