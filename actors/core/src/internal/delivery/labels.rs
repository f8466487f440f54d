//! The labels by which Alertmanager routes a notification.
//!
//! Alertmanager identifies an alert by all its labels, so every message with one key must have the same ones, whichever
//! server sends it and whatever has happened since the first.
//!
//! | message about | its labels come from |
//! |---|---|
//! | an incident | its first message. They are appended to the key, which the registry keeps for the later ones |
//! | a lost quorum | its key, which is all that the leader shares with the server that had no quorum |
//! | another alert | the parts that its resolution repeats |
//!
//! Below [`Level::REHEARSALS`] there are none, because a leader of an older version would resolve an alert without them.

use std::collections::BTreeMap;

use crate::{
    alerts::notification::Notification,
    config::{HttpFormat, Receiver, WEB_GROUP},
    ids::{GroupName, ServerName},
    incidents::{Cause, Incident},
    internal::json::to_json,
    registry::{Level, alerts::Alert},
};

pub type Labels = BTreeMap<String, String>;

/// Separates a key from the labels, which are JSON. No name contains it.
const SEPARATOR: char = '\t';

/// The key of an incident's first message to `receiver`.
pub(crate) fn append_to_key(key: String, incident: &Incident, receiver: &Receiver, level: Level) -> String {
    if level < Level::REHEARSALS || receiver.format() != Some(HttpFormat::Alertmanager) {
        return key;
    }
    format!("{key}{SEPARATOR}{}", to_json(&of_incident(incident)))
}

/// The label `key`, and those that name the notification's subject.
#[must_use]
pub fn of_notification(notification: &Notification, level: Level) -> Labels {
    let (key, stored) = notification.key.split_once(SEPARATOR).unwrap_or((&notification.key, ""));
    let mut labels = match (notification.incident, &notification.alerts[..]) {
        _ if !stored.is_empty() => serde_json::from_str(stored).unwrap_or_default(),
        _ if level < Level::REHEARSALS => Labels::new(),
        (Some(_), _) => of_lost_quorum(key, &notification.cluster).unwrap_or_default(),
        (None, [alert]) => of_alert(alert),
        (None, _) => Labels::new(),
    };
    labels.insert("key".to_owned(), key.to_owned());
    labels
}

fn of_incident(incident: &Incident) -> Labels {
    let server = match &incident.cause {
        Cause::ServerLost { server }
        | Cause::ResourceFailed { server, .. }
        | Cause::CheckFailed { server, .. }
        | Cause::RuleUnmet { server, .. } => Some(server.as_str()),
        Cause::QuorumLost | Cause::Many => None,
    };
    let mut affected: Vec<&str> =
        incident.groups.iter().map(GroupName::as_str).filter(|group| *group != WEB_GROUP).collect();
    affected.sort_unstable();
    let group = incident.cause.group().map_or_else(|| affected.join(","), ToString::to_string);
    present([("kind", Some(incident.cause.word())), ("server", server), ("group", Some(&group))])
}

/// `None` for any other incident, which was announced without labels and keeps that identity.
fn of_lost_quorum(key: &str, cluster: &str) -> Option<Labels> {
    let kind = Cause::QuorumLost.word();
    let (server, _since) = key.strip_prefix(&format!("tasuki/{cluster}/{kind}/"))?.split_once('/')?;
    Some(present([("kind", Some(kind)), ("server", Some(server))]))
}

fn of_alert(alert: &Alert) -> Labels {
    // Another leader may resolve a condition than the one that has raised it.
    let reporter = alert.lasting().map_or_else(|| Some(alert.server.clone()), |active| active.found_by);
    let reporter = reporter.as_ref().map(ServerName::as_str);
    let (group, server) = match alert.object.split('/').collect::<Vec<_>>()[..] {
        ["group" | "resource", group, ..] => (Some(group), reporter),
        ["server", server, ..] | ["monitor" | "volume", _, server] => (None, Some(server)),
        _ => (None, reporter),
    };
    let (kind, object) = (Some(alert.kind.as_str()), Some(alert.object.as_str()));
    present([("kind", kind), ("object", object), ("group", group), ("server", server)])
}

fn present<const N: usize>(labels: [(&str, Option<&str>); N]) -> Labels {
    let owned = |(name, value): (&str, Option<&str>)| {
        Some((name.to_owned(), value.filter(|value| !value.is_empty())?.to_owned()))
    };
    labels.into_iter().filter_map(owned).collect()
}
