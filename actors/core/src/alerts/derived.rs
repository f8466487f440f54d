//! Derives alerts from registry changes and from one server's events.
//!
//! Every server derives the first sort itself when it applies the change, and ids and texts must be the same
//! everywhere. A new kind, case or wording therefore needs a new feature level.

use super::kinds::{self, AlertReporter, Kind, Source};
use crate::{
    ids::{Revision, ServerName},
    incidents::local::Gap,
    membership::{fencing::is_guarded, readiness},
    postgresql::health::Health,
    reason::Reason,
    registry::{
        Author, Change, Key, Level, State,
        alerts::{ActiveCondition, Alert, Severity},
        fencing::FencingState,
        leftovers,
        state::{GroupState, MonitorState, StartEvent, Target},
    },
    time::WallTime,
};

/// The longest alert text, in characters.
const MAX_TEXT_CHARS: usize = 500;

struct Finding {
    kind: &'static str,
    server: ServerName,
    object: String,
    /// `Ok` raises the alert with this text; `Err` resolves it.
    text: Result<String, String>,
}

/// The alerts for a change that was just applied, without ids. A resolution is included only if its alert is
/// active.
#[must_use]
pub fn noted(state: &State, change: &Change) -> Vec<Alert> {
    let mut found = Vec::new();
    for key in &change.keys {
        collect_findings(state, change, key, &mut found);
    }
    // A final failure raises one alert, not two.
    if found.iter().any(|finding| finding.kind == "group-failed" && finding.text.is_ok()) {
        found.retain(|finding| finding.kind != "resource-failed");
    }
    let alert = |finding: Finding| {
        let kind = kinds::kind(finding.kind)?;
        let over = finding.text.is_err();
        let lasting =
            ActiveCondition { kind: kind.word.to_owned(), object: finding.object.clone(), found_by: None };
        if over && !state.alerts.lasting.contains(&lasting) {
            return None;
        }
        let text = finding.text.unwrap_or_else(|over| over);
        Some(build_alert(kind, change.at, finding.server, finding.object, &text, over))
    };
    found.into_iter().filter_map(alert).collect()
}

fn collect_findings(state: &State, change: &Change, key: &Key, found: &mut Vec<Finding>) {
    let is_now = |modified: Revision| modified == change.revision;
    // From this level on, planned work raises nothing, and nothing is resolved while it is down.
    let has_incidents = state.level() >= Level::INCIDENTS;
    let mut emit = |kind, server: &ServerName, object: String, text| {
        found.push(Finding { kind, server: server.clone(), object, text });
    };
    match key {
        Key::Presence(server) => {
            let entry = state.servers.get(server).and_then(|entry| entry.presence.as_ref());
            let Some(presence) = entry.filter(|entry| is_now(entry.modified)).map(|entry| &entry.value)
            else {
                return;
            };
            let object = format!("server/{server}");
            let left = match leftovers::describe(&presence.leftovers) {
                left if left.is_empty() => Err(format!("{server} has stopped its leftover resources")),
                left => Ok(format!("{server} could not stop {left}")),
            };
            emit("leftover", server, object.clone(), left);
            // R36: a server with a fencing device stays up until it is fenced.
            let is_unfenced =
                state.level() >= Level::AWAITED && presence.revoked.is_some() && is_guarded(state, server);
            match &presence.down_because {
                None if is_unfenced && state.incidents.is_away(server) => {
                    emit("server-lost", server, object, Ok(format!("{server} is lost, and not fenced yet")));
                }
                _ if presence.up => emit("server-lost", server, object, Err(format!("{server} is back"))),
                None | Some(Reason::SaidSo) => {}
                Some(_) if has_incidents && !state.incidents.is_away(server) => {}
                Some(why) => emit("server-lost", server, object, Ok(format!("{server} is lost: {why}"))),
            }
        }
        Key::Ownership(group) => {
            let Some(entry) = state.groups.get(group).filter(|entry| is_now(entry.ownership.modified)) else {
                return;
            };
            let ownership = &entry.ownership.value;
            if let (Some(owner), Some(assigned)) = (&ownership.owner, &ownership.assigned)
                && assigned.event == StartEvent::Failover
                && (!has_incidents
                    || assigned.at == change.at
                        && ownership.release.is_none()
                        && state.incidents.has_failed(group))
            {
                let text = format!("{group} fails over to {owner}: {}", assigned.reason);
                emit("group-failover", owner, format!("group/{group}"), Ok(text));
            }
            if let (None, Some(previous)) = (&ownership.owner, &ownership.previous)
                && has_incidents
                && entry.target.value == Target::Offline
            {
                emit("group-failed", previous, format!("group/{group}"), Err(format!("{group} is offline")));
            }
        }
        Key::Report(group) => {
            let report = state.groups.get(group).and_then(|entry| entry.report.as_ref());
            let Some(report) = report.filter(|report| is_now(report.modified)).map(|report| &report.value)
            else {
                return;
            };
            let text = match report.state {
                GroupState::Error => {
                    let failed = report.failed.as_ref().map(|failed| &failed.resource);
                    let detail = failed.and_then(|name| Some((name, report.resources.get(name)?)));
                    let why = detail.map(|(name, resource)| format!(": {name} {}", resource.detail));
                    Ok(format!("{group} has failed on {}{}", report.server, why.unwrap_or_default()))
                }
                GroupState::Online => Err(format!("{group} is online again on {}", report.server)),
                GroupState::Offline if has_incidents => return,
                GroupState::Offline => Err(format!("{group} is offline")),
                GroupState::OnlinePending | GroupState::OfflinePending | GroupState::Unknown => return,
            };
            emit("group-failed", &report.server, format!("group/{group}"), text);
        }
        // The text comes from the failure itself.
        Key::Failures(group) => {
            if let (Some(reason), Author::Server(server)) = (&change.reason, &change.author) {
                let text = format!("{}: {reason}", change.what);
                emit("resource-failed", server, format!("group/{group}"), Ok(text));
            }
        }
        Key::MonitorReports(monitor) => {
            let Some(entry) = state.monitors.get(monitor) else { return };
            // A mirrored disk has alerts of its own.
            let degrades = state.level() >= Level::MAINTENANCE && !entry.config.value.kind.is_of_mirror();
            let reports = entry.reports.iter();
            for (server, report) in reports.filter(|(_, report)| is_now(report.modified)) {
                let detail = &report.value.detail;
                let text = match report.value.state {
                    MonitorState::Error => Ok(format!("{monitor} finds on {server}: {detail}")),
                    MonitorState::Normal => {
                        Err(format!("{monitor} finds nothing wrong on {server} any more"))
                    }
                    MonitorState::Unused => Err(format!("{monitor} does not look on {server} any more")),
                    MonitorState::Caution if degrades => {
                        Err(format!("monitor {monitor} no longer reports a failure on {server}"))
                    }
                    MonitorState::Caution | MonitorState::Unknown => continue,
                };
                let object = format!("monitor/{monitor}/{server}");
                emit("monitor-error", server, object.clone(), text);
                let text = match report.value.state {
                    MonitorState::Caution if degrades => {
                        Ok(format!("monitor {monitor} is degraded on {server}: {detail}"))
                    }
                    _ => Err(format!("monitor {monitor} is no longer degraded on {server}")),
                };
                emit("monitor-degraded", server, object, text);
            }
        }
        Key::Fencing(server) => {
            let fencing = state.servers.get(server).and_then(|entry| entry.fencing.as_ref());
            let Some(fencing) = fencing.filter(|fencing| is_now(fencing.modified)) else { return };
            let text = match &fencing.value.state {
                FencingState::Failed => Ok(format!(
                    "{server} could not be fenced, and what it ran waits: {}",
                    fencing
                        .value
                        .tries
                        .last()
                        .and_then(|tried| tried.error.as_deref())
                        .unwrap_or("no device")
                )),
                FencingState::Confirmed { .. } => Err(format!("{server} is fenced")),
                FencingState::Lifted => Err(format!("{server} is let in again")),
                FencingState::Requested => return,
            };
            emit("fence-failed", server, format!("server/{server}"), text);
        }
        Key::Note(name) if name == readiness::ATTRIBUTE && state.level() >= Level::VERDICTS => {
            for server in state.servers.keys().filter(|server| state.presence(server).is_some_and(|it| it.up))
            {
                let text =
                    state.blocked_ports_text(server).ok_or_else(|| format!("{server} has no blocked port"));
                emit("port-blocked", server, format!("server/{server}"), text);
            }
        }
        Key::Note(name) if state.level() >= Level::POSTGRESQL => {
            let Some(resource) = state.database_of(name) else { return };
            let Some(record) = state.records(resource).next() else { return };
            let (primary, object) = (&record.primary, format!("database/{resource}"));
            if *name == Health::name(resource) {
                let text = match state.database_health(resource).and_then(|health| health.obstacle) {
                    Some(obstacle) => Ok(format!("{resource} does not commit on {primary}: {obstacle}")),
                    None => Err(format!("{resource} commits again on {primary}")),
                };
                emit("commits-wait", primary, object, text);
            } else if *name == record.name(resource) && record.is_confirmed() {
                let text = match record.standbys.is_empty() {
                    true => Ok(format!("{resource} has no synchronous standby, so it cannot fail over")),
                    false => Err(format!("{resource} has a synchronous standby again")),
                };
                emit("no-standby", primary, object, text);
            }
        }
        Key::Volume(volume) => {
            let Some(item) = state.volumes.get(volume).filter(|item| is_now(item.modified)) else { return };
            let group = state.groups.get(&item.value.group).and_then(|entry| entry.config.as_ref());
            for server in group.iter().flat_map(|config| &config.value.servers) {
                let text = if item.value.good.contains(server) {
                    Err(format!("the copy of {volume} on {server} is up to date again"))
                } else {
                    Ok(format!("the copy of {volume} on {server} is not up to date"))
                };
                emit("copy-behind", server, format!("volume/{volume}/{server}"), text);
            }
            if let Some(server) = &item.value.opened_by {
                let text = if item.value.differences().is_empty() {
                    Err(format!("the replicas of {volume} no longer differ"))
                } else {
                    Ok(format!("the replicas of {volume} differ: one of them has corrupt data"))
                };
                emit("replicas-differ", server, format!("volume/{volume}"), text);
            }
        }
        _ => {}
    }
}

/// The alert for a reported gap that was a loss of the quorum.
pub(crate) fn of_gap(state: &State, at: WallTime, server: &ServerName, gap: &Gap) -> Option<Alert> {
    state
        .incidents
        .quorum_loss_of(server)
        .filter(|incident| incident.servers[server].gap == Some(gap.since))?;
    let text = format!("{server} had no quorum from {} to {}", gap.since, gap.until);
    Some(build_alert(kinds::kind("quorum-lost")?, at, server.clone(), "cluster".to_owned(), &text, false))
}

/// The alert for an event on this server, and the peer that must be up for it to be meaningful, if any.
#[must_use]
pub fn of_event(
    at: WallTime,
    me: &ServerName,
    event: &str,
    object: &str,
    text: &str,
) -> Option<(Alert, Option<ServerName>)> {
    let (kind, over) = kinds::of_event(event)?;
    let other = match kind.source {
        Source::Server { by: AlertReporter::EachOfAnother, .. } => {
            object.split('/').nth(1).map(ServerName::from)
        }
        Source::Server { .. } | Source::Registry { .. } => None,
    };
    Some((build_alert(kind, at, me.clone(), object.to_owned(), text, over), other))
}

fn build_alert(
    kind: &Kind,
    at: WallTime,
    server: ServerName,
    object: String,
    text: &str,
    over: bool,
) -> Alert {
    let (code, text) = split_error_code(text).unwrap_or((kind.code, text));
    Alert {
        id: 0,
        at,
        server,
        severity: kind.severity,
        kind: kind.word.to_owned(),
        object,
        code: code.to_owned(),
        text: text.chars().take(MAX_TEXT_CHARS).collect(),
        over,
        seen: None,
    }
}

/// Splits a leading error code off a text such as `TSK-1808: …`.
fn split_error_code(text: &str) -> Option<(&str, &str)> {
    let (code, rest) = text.split_once(": ")?;
    let digits = code.strip_prefix("TSK-")?;
    (digits.len() == 4 && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some((code, rest))
}

impl Alert {
    /// The condition that it raises or resolves; `None` for a one-off alert.
    #[must_use]
    pub fn lasting(&self) -> Option<ActiveCondition> {
        let found_by = match kinds::kind(&self.kind)?.source {
            Source::Server { ends: Some(_), by: AlertReporter::Leader } => None,
            Source::Server { ends: Some(_), .. } => Some(self.server.clone()),
            Source::Server { ends: None, .. } | Source::Registry { lasts: false } => return None,
            Source::Registry { lasts: true } => None,
        };
        Some(ActiveCondition { kind: self.kind.clone(), object: self.object.clone(), found_by })
    }

    /// Whether both report the same occurrence.
    #[must_use]
    pub fn is_same_as(&self, other: &Self) -> bool {
        let identity = |alert: &Self| (alert.at, alert.over);
        identity(self) == identity(other)
            && (&self.server, &self.kind, &self.object, &self.text)
                == (&other.server, &other.kind, &other.object, &other.text)
    }

    /// Whether it raises a warning or an error.
    #[must_use]
    pub fn is_bad_news(&self) -> bool {
        !self.over && self.severity >= Severity::Warning
    }
}
