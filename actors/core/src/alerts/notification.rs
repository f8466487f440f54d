//! The content of a notification. Its JSON is a webhook's body, and the variables of a template.

use std::{fmt::Write as _, net::SocketAddr, sync::Arc};

use serde::{Deserialize, Serialize};

use super::message::{Message, summary};
use crate::{
    config::{WEB_GROUP, web_address},
    events::EventLog,
    ids::ServerName,
    incidents::{Cause, Incident, describe, span},
    registry::{
        State,
        alerts::{Alert, Severity},
    },
    time::WallTime,
};

/// The kind of the alerts about a lost quorum.
pub(super) const QUORUM_LOST: &str = "quorum-lost";
const WEB_PORT: u16 = 29003;

/// One message to one receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    pub cluster: String,
    /// A summary that says whether the services run.
    pub text: String,
    /// Oldest first, and never empty.
    pub alerts: Vec<Arc<Alert>>,
    /// The summary on one line, after the cluster's name.
    pub subject: String,
    /// The body, in plain text.
    pub details: String,
    pub link: Option<String>,
    pub status: NotificationStatus,
    /// No earlier message has announced it.
    pub first: bool,
    pub severity: Severity,
    /// The severity of the previous message with this key, if it was another.
    pub earlier_severity: Option<Severity>,
    /// Shared by all messages about one matter.
    pub key: String,
    /// The same if this message is sent again.
    pub id: String,
    /// Zero for the incident of a server without quorum.
    pub incident: Option<u64>,
    /// The sender.
    pub server: ServerName,
    /// When the matter began.
    pub since: WallTime,
    /// When the message was composed.
    pub at: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NotificationStatus {
    /// Something has begun, or has changed, and a resolution will follow.
    Open,
    Reminder,
    Resolved,
    /// A one-off alert, or several alerts.
    Event,
    Test,
}

impl NotificationStatus {
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Reminder => "reminder",
            Self::Resolved => "resolved",
            Self::Event => "event",
            Self::Test => "test",
        }
    }
}

/// What a message about an incident takes from the messages before it.
#[derive(Clone, Debug)]
pub(super) struct Thread {
    pub(super) key: String,
    /// When the last one was sent, and with which severity; `None` unless the receiver knows the incident as open.
    pub(super) last: Option<(WallTime, Severity)>,
}

impl Notification {
    /// Alerts that belong to no incident. `web` is the web manager's URL.
    pub(super) fn of_alerts(
        message: Message,
        events: &EventLog,
        me: &ServerName,
        now: WallTime,
        web: Option<&str>,
    ) -> Self {
        let id = format!("{}.{}", message.to(), message.alerts.first().map_or(0, |alert| alert.at.0));
        let Message { cluster, text, alerts } = message;
        let condition = match &alerts[..] {
            [alert] => alert.lasting().map(|condition| (condition, alert.over)),
            _ => None,
        };
        let (status, matter) = match condition {
            Some((condition, over)) => {
                let by = condition.found_by.map_or_else(String::new, |server| format!("/{server}"));
                let status = if over { NotificationStatus::Resolved } else { NotificationStatus::Open };
                (status, format!("{}/{}{by}", condition.kind, condition.object))
            }
            None => (NotificationStatus::Event, format!("alert/{id}")),
        };
        let link = web.map(|web| format!("{web}/alerts"));
        let details = format!(
            "{}\nCurrent state of cluster {cluster}: `tasuki cluster status`. All alerts: {}. Error codes: docs/errors.\n",
            lines(&alerts, events),
            link.as_ref().map_or_else(|| "`tasuki alert list`".to_owned(), |link| format!("<{link}>")),
        );
        let summary = summary(&alerts, |alert| events.of_alert(alert).english());
        Self {
            subject: one_line(&format!("[{cluster}] {summary}")),
            key: format!("tasuki/{cluster}/{matter}"),
            first: status != NotificationStatus::Resolved,
            severity: alerts.iter().map(|alert| alert.severity).max().unwrap_or(Severity::Info),
            since: alerts.first().map_or(now, |alert| alert.at),
            earlier_severity: None,
            incident: None,
            server: me.clone(),
            at: now,
            cluster,
            text,
            alerts,
            details,
            link,
            status,
            id,
        }
    }

    /// A message about an incident, with those of its alerts that the receiver does not have yet.
    pub(super) fn of_incident(
        (state, me, now): (&State, &ServerName, WallTime),
        incident: &Incident,
        status: NotificationStatus,
        thread: Thread,
        alerts: Vec<Arc<Alert>>,
    ) -> Self {
        let (id, text) = (incident.id, describe(state, incident, now));
        // The web manager's address moves to the servers that have the quorum.
        let link = web_url(state).filter(|_| id != 0).map(|web| format!("{web}/incidents/{id}"));
        let mut details =
            format!("Cause: {} ({})\nSince: {}\n", one_line(&text.cause), incident.code(), incident.since);
        if !text.did.is_empty() {
            writeln!(details, "Done: {}", text.did.join("; ")).unwrap_or_default();
        }
        let more = match &link {
            Some(link) => link.clone(),
            None if id == 0 => format!("run `tasuki cluster status` on {me}"),
            None => format!("run `tasuki incident show {id}`"),
        };
        writeln!(details, "Next: {}\nMore: {more}", text.next).unwrap_or_default();
        if !alerts.is_empty() {
            write!(details, "\n{}", lines(&alerts, state.events())).unwrap_or_default();
        }
        let mut notification = Self::of_thread((state, me, now), text.headline, details, status, thread);
        notification.severity = incident.severity();
        notification.earlier_severity =
            notification.earlier_severity.filter(|earlier| *earlier != incident.severity());
        write!(notification.id, ".{}", incident.reopened).unwrap_or_default();
        (notification.link, notification.incident, notification.since) = (link, Some(id), incident.since);
        let kind = if incident.cause == Cause::QuorumLost { QUORUM_LOST } else { "incident" };
        notification.alerts =
            if alerts.is_empty() { notification.as_alerts(kind, incident.code()) } else { alerts };
        notification
    }

    /// A server has a lease again, after it announced that it had no quorum.
    pub(super) fn of_regained_quorum(
        (state, me, now): (&State, &ServerName, WallTime),
        (since, until): (WallTime, WallTime),
        thread: Thread,
    ) -> Self {
        let length = span(std::time::Duration::from_millis(until.0.saturating_sub(since.0)));
        let down = state.incidents.open().map(|incident| incident.down).sum::<u32>();
        let services = if down == 0 { "no service is down" } else { "services are still down" };
        let text = format!("{me} has quorum again after {length}: {services}");
        let details = format!("Since: {since}\nUntil: {until}\nMore: run `tasuki incident list`\n");
        let mut notification =
            Self::of_thread((state, me, now), text, details, NotificationStatus::Resolved, thread);
        (notification.since, notification.earlier_severity) = (since, None);
        notification.alerts = notification.as_alerts(QUORUM_LOST, "TSK-1914");
        notification
    }

    fn of_thread(
        (state, me, now): (&State, &ServerName, WallTime),
        text: String,
        details: String,
        status: NotificationStatus,
        Thread { key, last }: Thread,
    ) -> Self {
        let cluster = cluster_name(state).to_owned();
        let suffix = match status {
            NotificationStatus::Reminder | NotificationStatus::Resolved => format!(" ({})", status.word()),
            _ => String::new(),
        };
        Self {
            subject: one_line(&format!("[{cluster}] {text}{suffix}")),
            id: format!("{key}.{}.{}", status.word(), last.map_or(0, |(at, _)| at.0)),
            first: last.is_none(),
            severity: Severity::Error,
            earlier_severity: last.map(|(_, severity)| severity),
            incident: Some(0),
            alerts: Vec::new(),
            link: None,
            server: me.clone(),
            since: now,
            at: now,
            cluster,
            text,
            details,
            status,
            key,
        }
    }

    /// The message itself as an alert, for receivers that read only alerts.
    fn as_alerts(&self, kind: &str, code: &str) -> Vec<Arc<Alert>> {
        vec![Arc::new(Alert {
            id: 0,
            at: self.at,
            server: self.server.clone(),
            severity: self.severity,
            kind: kind.to_owned(),
            object: format!("incident/{}", self.incident.unwrap_or_default()),
            code: code.to_owned(),
            text: self.text.clone(),
            over: self.status == NotificationStatus::Resolved,
            seen: None,
        })]
    }

    /// The message of `tasuki alert test`.
    #[must_use]
    pub fn trial(cluster: &str, me: &ServerName, now: WallTime) -> Self {
        let notification =
            Self::of_alerts(Message::trial(cluster, me, now), &EventLog::default(), me, now, None);
        Self { status: NotificationStatus::Test, ..notification }
    }

    /// One notification of each shape, with `text` wherever a program's output may occur.
    #[must_use]
    pub fn examples(text: &str) -> Vec<Self> {
        let trial = Self::trial("example", &"kiki".into(), WallTime(1_800_000_000_000));
        let alert = |over| {
            let example =
                |alert: &Arc<Alert>| Arc::new(Alert { text: text.to_owned(), over, ..Alert::clone(alert) });
            trial.alerts.iter().map(example).collect::<Vec<_>>()
        };
        let open = Self {
            text: text.to_owned(),
            subject: one_line(text),
            details: text.to_owned(),
            alerts: alert(false),
            link: Some("https://192.0.2.1:29003/incidents/7".to_owned()),
            status: NotificationStatus::Open,
            severity: Severity::Error,
            incident: Some(7),
            ..trial.clone()
        };
        let alerts = [alert(false), alert(true)].concat();
        let resolved = Self { status: NotificationStatus::Resolved, first: false, alerts, ..open.clone() };
        vec![open, resolved, trial]
    }
}

pub(super) fn cluster_name(state: &State) -> &str {
    state.settings.as_ref().map_or("", |settings| settings.value.name.as_str())
}

/// The web manager's URL, if the configuration determines one.
pub(super) fn web_url(state: &State) -> Option<String> {
    let configured = state.settings.as_ref()?.value.notify.web_url.clone();
    configured.or_else(|| {
        let group = state.groups.get(&WEB_GROUP.into())?.config.as_ref()?;
        Some(format!("https://{}", SocketAddr::new(web_address(WEB_GROUP, &group.value)?, WEB_PORT)))
    })
}

/// A program's output cannot add lines that look like Tasuki's, or reverse the words around it.
fn one_line(text: &str) -> String {
    crate::internal::bidi::escaped(text).replace(char::is_control, " ")
}

fn lines(alerts: &[Arc<Alert>], events: &EventLog) -> String {
    let mut lines = String::new();
    for alert in alerts {
        let level = if alert.over { "over" } else { alert.severity.word() };
        let page = if alert.code.is_empty() { String::new() } else { format!(" ({})", alert.code) };
        let text = one_line(&events.of_alert(alert).english());
        writeln!(lines, "{}  {level}: {text}{page}", alert.at).unwrap_or_default();
    }
    lines
}
