//! Derives alerts from registry changes and from one server's events.
//!
//! The alerts of changes are [drafted and committed](crate::incidents) with the incidents, so a new kind or case
//! needs no feature level.

pub(crate) mod overdue;

use std::sync::Arc;

use super::{
    kinds::{self, AlertReporter, Kind, Source},
    obsolete,
    planned::PlannedWork,
    progress,
};
use crate::{
    events::{ChangeEvent, Event, kinds as event},
    ids::{GroupName, Revision, ServerName},
    incidents::{frozen, local::Gap},
    internal::{logical_slots::Slot, non_critical::is_non_critical},
    membership::{fencing::is_guarded, readiness::BLOCKED_PORTS},
    postgresql::health::{Health, Obstacle},
    reason::Reason,
    registry::{
        Author, Change, Command, Key, Level, State,
        alerts::{ALERTS_LIMIT, ActiveCondition, Alert, Alerts, Severity},
        drift::{Drift, DriftFinding},
        fencing::FencingState,
        leftovers,
        state::{GroupReport, GroupState, MonitorState, ResourceState, StartEvent, Target},
    },
    time::WallTime,
};

/// The longest alert text, in characters.
pub(crate) const MAX_TEXT_CHARS: usize = 500;
/// How many recent alerts are searched for a duplicate. Retries come soon.
const DEDUP_WINDOW: usize = 50;

struct Finding {
    kind: &'static str,
    server: ServerName,
    object: String,
    /// `Ok` raises the alert; `Err` resolves it.
    event: Result<Event, Event>,
}

impl Finding {
    fn new(kind: &'static str, server: &ServerName, object: String, event: Result<Event, Event>) -> Self {
        Self { kind, server: server.clone(), object, event }
    }

    fn into_alert(self, at: WallTime) -> Option<(Alert, Event)> {
        let (kind, over) = (kinds::kind(self.kind)?, self.event.is_err());
        let mut event = self.event.unwrap_or_else(|over| over);
        let alert = build_alert(kind, at, self.server, self.object, &event.stored(), over);
        event.edit_outside_text(&|text| *text = shorten(text));
        Some((alert, event))
    }
}

/// The alerts for a change that was just applied, without ids. A resolution is included only if its alert is
/// active.
#[must_use]
pub fn noted(state: &State, change: &Change) -> Vec<Alert> {
    let rules = if state.level() < Level::COMMITTED_INCIDENTS { frozen::of_change } else { of_change };
    rules(state, change).into_iter().map(|(alert, _)| alert).collect()
}

/// Records the alerts of a change that was just applied.
pub(crate) fn follow(state: &mut State, change: &Change, command: &Command) {
    progress::follow(state);
    let mut derived = of_change(state, change);
    if let Command::ReportGap { server, gap } = command {
        derived.extend(of_gap(state, change.at, server, gap));
    }
    for (alert, event) in derived {
        record(state, alert, event);
    }
    if change.keys.iter().any(obsolete::may_follow) {
        let ended = state.alerts.lasting.iter().filter_map(|condition| {
            let event = obsolete::reason(state, condition)?;
            Some((resolution(state, condition, change.at, &event)?, event))
        });
        for (alert, event) in ended.collect::<Vec<_>>() {
            record(state, alert, event);
        }
    }
    let mut incidents = std::mem::take(&mut state.incidents);
    incidents.attach(state, change.at);
    state.incidents = incidents;
}

fn record(state: &mut State, alert: Alert, event: Event) {
    if !state.incidents.has_alert_like(state, &alert)
        && let Some(id) = state.alerts.record_alert(alert)
    {
        state.incidents.events.record_alert(id, event);
    }
}

/// Records an alert that a server has reported, unless planned work explains it. A single event cannot be raised later,
/// so it is kept for information.
pub(crate) fn record_reported(state: &mut State, mut alert: Alert, now: WallTime) {
    if state.level() >= Level::COMMITTED_INCIDENTS && (PlannedWork { state, now }).explains(&alert) {
        if alert.lasting().is_some() {
            return;
        }
        alert.severity = Severity::Info;
    }
    state.alerts.record_alert(alert);
}

/// The alert that has raised an active condition, unless the bounded log has dropped it.
pub(super) fn raised<'a>(state: &'a State, condition: &ActiveCondition) -> Option<&'a Alert> {
    let mut kept = state.alerts.kept.iter().rev().map(|alert| &**alert);
    kept.find(|alert| alert.kind == condition.kind && alert.lasting().as_ref() == Some(condition))
}

/// The alert that resolves an active condition.
pub(super) fn resolution(
    state: &State,
    condition: &ActiveCondition,
    at: WallTime,
    event: &Event,
) -> Option<Alert> {
    let raised = raised(state, condition);
    let server =
        condition.found_by.as_ref().or(raised.map(|it| &it.server)).or(state.servers.keys().next())?;
    let kind = kinds::kind(&condition.kind)?;
    Some(build_alert(kind, at, server.clone(), condition.object.clone(), &event.stored(), true))
}

/// Like [`noted`], with the event of each alert.
fn of_change(state: &State, change: &Change) -> Vec<(Alert, Event)> {
    let is_now = |modified: Revision| modified == change.revision;
    let mut found = Vec::new();
    for key in &change.keys {
        found.extend(findings_of(state, key, &is_now));
        found.extend(failure_of(state, change, key));
    }
    // A final failure raises one alert, not two.
    if found.iter().any(|finding| finding.kind == "group-failed" && finding.event.is_ok()) {
        found.retain(|finding| finding.kind != "resource-failed");
    }
    let work = PlannedWork { state, now: change.at };
    let is_news = |alert: &Alert| match alert.lasting() {
        Some(condition) if alert.over => state.alerts.lasting.contains(&condition),
        Some(condition) => !work.explains(alert) && obsolete::reason(state, &condition).is_none(),
        None => true,
    };
    let alerts = found.into_iter().filter_map(|finding| finding.into_alert(change.at));
    alerts.filter(|(alert, _)| is_news(alert)).collect()
}

/// The single event that a change of this key reports: a failover, or the failure of a resource.
fn failure_of(state: &State, change: &Change, key: &Key) -> Option<Finding> {
    match key {
        Key::Ownership(group) => {
            let ownership = &state.groups.get(group)?.ownership;
            let (owner, assigned) = (ownership.value.owner.as_ref()?, ownership.value.assigned.as_ref()?);
            let fails_over = ownership.modified == change.revision
                && assigned.event == StartEvent::Failover
                && assigned.at == change.at
                && ownership.value.release.is_none()
                && state.incidents.has_failed(group);
            fails_over.then(|| {
                let event = event::group_fails_over(group, owner, assigned.reason.event());
                Finding::new("group-failover", owner, format!("group/{group}"), Ok(event))
            })
        }
        // The text comes from the failure itself.
        Key::Failures(group) => {
            let Author::Server(server) = &change.author else { return None };
            let stored =
                || ChangeEvent::new(Event::text(&change.what), change.reason.as_ref().map(Event::text));
            let failure = state.events().recorded(change.revision).cloned().unwrap_or_else(stored);
            let event = event::failure_was_counted(failure.event, failure.reason?);
            Some(Finding::new("resource-failed", server, format!("group/{group}"), Ok(event)))
        }
        _ => None,
    }
}

/// The conditions that the value of a key raises or resolves. `is_now` selects the values by their revision.
fn findings_of(state: &State, key: &Key, is_now: &dyn Fn(Revision) -> bool) -> Vec<Finding> {
    let mut found = Vec::new();
    collect_findings(state, key, is_now, &mut found);
    found
}

/// `Ok` if a non-critical member has failed, and `Err` if none has. `None` while one is being retried, so that the
/// retries neither resolve the alert nor raise it again.
fn non_critical_members(
    state: &State,
    group: &GroupName,
    report: &GroupReport,
) -> Option<Result<Event, Event>> {
    let find = |states: [ResourceState; 2]| {
        let mut members = report.resources.iter();
        members.find(|(name, it)| states.contains(&it.state) && is_non_critical(state, name))
    };
    if let Some((name, it)) = find([ResourceState::OnlineFailure, ResourceState::OfflineFailure]) {
        return Some(Ok(event::member_has_failed(name, group, &report.server, &it.detail)));
    }
    let is_retried = find([ResourceState::OnlinePending, ResourceState::OfflinePending]).is_some();
    (!is_retried).then(|| Err(event::members_have_recovered(group)))
}

/// A planned shutdown raises nothing, and nothing is resolved while its server is down.
fn collect_findings(state: &State, key: &Key, is_now: &dyn Fn(Revision) -> bool, found: &mut Vec<Finding>) {
    let mut emit =
        |kind, server: &ServerName, object, event| found.push(Finding::new(kind, server, object, event));
    match key {
        Key::Presence(server) => {
            let entry = state.servers.get(server).and_then(|entry| entry.presence.as_ref());
            let Some(presence) = entry.filter(|entry| is_now(entry.modified)).map(|entry| &entry.value)
            else {
                return;
            };
            let object = format!("server/{server}");
            let left = match leftovers::describe(&presence.leftovers) {
                left if left.is_empty() => Err(event::leftovers_are_gone(server)),
                left => Ok(event::leftovers_remain(server, left)),
            };
            emit("leftover", server, object.clone(), left);
            // R36: a server with a fencing device stays up until it is fenced.
            let is_unfenced = presence.revoked.is_some() && is_guarded(state, server);
            match &presence.down_because {
                None if is_unfenced && state.incidents.is_away(server) => {
                    emit("server-lost", server, object, Ok(event::server_is_not_fenced(server)));
                }
                _ if presence.up => emit("server-lost", server, object, Err(event::server_is_back(server))),
                None | Some(Reason::SaidSo) => {}
                Some(_) if !state.incidents.is_away(server) => {}
                Some(why) => {
                    emit("server-lost", server, object, Ok(event::server_is_lost(server, why.event())))
                }
            }
        }
        Key::Ownership(group) => {
            let Some(entry) = state.groups.get(group).filter(|entry| is_now(entry.ownership.modified)) else {
                return;
            };
            let ownership = &entry.ownership.value;
            if let (None, Some(previous)) = (&ownership.owner, &ownership.previous)
                && entry.target.value == Target::Offline
            {
                emit("group-failed", previous, format!("group/{group}"), Err(event::group_is_offline(group)));
            }
        }
        Key::Report(group) => {
            let report = state.groups.get(group).and_then(|entry| entry.report.as_ref());
            let Some(report) = report.filter(|report| is_now(report.modified)).map(|report| &report.value)
            else {
                return;
            };
            let event = match report.state {
                GroupState::Error => {
                    let failed = report.failed.as_ref().map(|failed| &failed.resource);
                    let detail = failed.and_then(|name| Some((name, report.resources.get(name)?)));
                    Ok(match detail {
                        Some((name, it)) => {
                            event::group_has_failed_with(group, &report.server, name, &it.detail)
                        }
                        None => event::group_has_failed(group, &report.server),
                    })
                }
                GroupState::Online => Err(event::group_is_online(group, &report.server)),
                GroupState::Offline
                | GroupState::OnlinePending
                | GroupState::OfflinePending
                | GroupState::Unknown => return,
            };
            if let Some(event) = non_critical_members(state, group, report) {
                emit("member-down", &report.server, format!("group/{group}"), event);
            }
            emit("group-failed", &report.server, format!("group/{group}"), event);
        }
        Key::MonitorReports(monitor) => {
            let Some(entry) = state.monitors.get(monitor) else { return };
            // A mirrored disk has alerts of its own.
            let degrades = !entry.config.value.kind.is_of_mirror();
            let reports = entry.reports.iter();
            for (server, report) in reports.filter(|(_, report)| is_now(report.modified)) {
                let detail = &report.value.detail;
                let event = match report.value.state {
                    MonitorState::Error => Ok(event::monitor_fails(monitor, server, detail)),
                    MonitorState::Normal => Err(event::monitor_has_recovered(monitor, server)),
                    MonitorState::Unused => Err(event::monitor_is_inactive(monitor, server)),
                    MonitorState::Caution if degrades => Err(event::monitor_only_warns(monitor, server)),
                    MonitorState::Caution | MonitorState::Unknown => continue,
                };
                let object = format!("monitor/{monitor}/{server}");
                emit("monitor-error", server, object.clone(), event);
                let event = match report.value.state {
                    MonitorState::Caution if degrades => {
                        Ok(event::monitor_is_degraded(monitor, server, detail))
                    }
                    _ => Err(event::monitor_is_not_degraded(monitor, server)),
                };
                emit("monitor-degraded", server, object, event);
            }
        }
        Key::Fencing(server) => {
            let fencing = state.servers.get(server).and_then(|entry| entry.fencing.as_ref());
            let Some(fencing) = fencing.filter(|fencing| is_now(fencing.modified)) else { return };
            let event = match &fencing.value.state {
                FencingState::Failed => Ok(event::fencing_blocks_failover(
                    server,
                    fencing
                        .value
                        .tries
                        .last()
                        .and_then(|tried| tried.error.as_deref())
                        .unwrap_or("no device"),
                )),
                FencingState::Confirmed { .. } => Err(event::server_is_fenced(server)),
                FencingState::Lifted => Err(event::server_is_unfenced(server)),
                FencingState::Requested => return,
            };
            emit("fence-failed", server, format!("server/{server}"), event);
        }
        Key::Note(name) if name == BLOCKED_PORTS.name() => {
            for server in state.servers.keys().filter(|server| state.presence(server).is_some_and(|it| it.up))
            {
                let event = state.blocked_ports_event(server).ok_or_else(|| event::ports_are_open(server));
                emit("port-blocked", server, format!("server/{server}"), event);
            }
        }
        Key::Note(name) if let Some((resource, slot)) = Slot::named_by(name) => {
            let Some(database) = state.database(resource) else { return };
            let event = match state.notes.get(name).is_some_and(|it| Slot::decode(&it.value).state.is_lost) {
                true => Ok(event::slot_is_lost(resource, slot)),
                false => Err(event::slot_loss_is_accepted(resource, slot)),
            };
            emit("slot-lost", &database.record.primary, format!("database/{resource}/{slot}"), event);
        }
        Key::Note(name) => {
            let Some(resource) = state.database_of(name) else { return };
            let Some(record) = state.records(resource).next() else { return };
            let (primary, object) = (&record.primary, format!("database/{resource}"));
            if *name == Health::name(resource) {
                let event = match state.database_health(resource).and_then(|health| health.obstacle) {
                    Some(Obstacle::Connections) => Ok(event::connections_are_used_up(resource, primary)),
                    Some(obstacle) => Ok(event::commits_wait(resource, primary, obstacle)),
                    None => Err(event::commits_succeed(resource, primary)),
                };
                emit("commits-wait", primary, object, event);
            } else if *name == record.name(resource) && record.is_confirmed() {
                let event = match record.standbys.is_empty() {
                    true => Ok(event::standby_is_missing(resource)),
                    false => Err(event::standby_is_back(resource)),
                };
                emit("no-standby", primary, object, event);
            }
        }
        Key::Volume(volume) => {
            let Some(item) = state.volumes.get(volume).filter(|item| is_now(item.modified)) else { return };
            let group = state.groups.get(&item.value.group).and_then(|entry| entry.config.as_ref());
            for server in group.iter().flat_map(|config| &config.value.servers) {
                let event = if item.value.good.contains(server) {
                    Err(event::replica_is_up_to_date(volume, server))
                } else {
                    Ok(event::replica_is_outdated(volume, server))
                };
                emit("copy-behind", server, format!("volume/{volume}/{server}"), event);
            }
            if let Some(server) = &item.value.opened_by {
                let event = if item.value.differences().is_empty() {
                    Err(event::replicas_agree(volume))
                } else {
                    Ok(event::replicas_differ(volume))
                };
                emit("replicas-differ", server, format!("volume/{volume}"), event);
            }
        }
        _ => {}
    }
}

/// The alert for a reported gap that was a loss of the quorum.
fn of_gap(state: &State, at: WallTime, server: &ServerName, gap: &Gap) -> Option<(Alert, Event)> {
    state
        .incidents
        .quorum_loss_of(server)
        .filter(|incident| incident.servers[server].gap == Some(gap.since))?;
    let (kind, event) = (kinds::kind("quorum-lost")?, event::quorum_was_lost(server, gap.since, gap.until));
    Some((build_alert(kind, at, server.clone(), "cluster".to_owned(), &event.stored(), false), event))
}

/// The events that raise and resolve the alert about a drift.
pub(super) fn drift_kind(drift: Drift) -> (&'static str, &'static str) {
    match drift {
        Drift::Stray => kinds::STRAY,
        Drift::PossibleStray => kinds::POSSIBLE_STRAY,
        Drift::Unconfined => kinds::UNCONFINED,
        Drift::NoProcess => kinds::NO_PROCESS,
    }
}

/// The alert that raises or resolves one finding of a server's report.
pub(crate) fn drift_alert(found: DriftFinding<'_>, at: WallTime, is_resolved: bool) -> Option<Alert> {
    let (raises, resolves) = drift_kind(found.drift);
    let (event, text) = match is_resolved {
        true => (resolves, format!("no longer reported: {found}")),
        false => (raises, found.to_string()),
    };
    let object = format!("resource/{}/{}", found.group, found.resource);
    of_event(at, found.server, event, &object, &text).map(|(alert, _)| alert)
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
        text: shorten(text),
        over,
        seen: None,
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

/// Splits a leading error code off a text such as `TSK-1808: …`.
fn split_error_code(text: &str) -> Option<(&str, &str)> {
    let (code, rest) = text.split_once(": ")?;
    let digits = code.strip_prefix("TSK-")?;
    (digits.len() == 4 && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some((code, rest))
}

impl Alerts {
    /// A lasting condition is recorded once when it begins, and once when it is resolved. Returns the id of a new alert.
    pub(crate) fn record_alert(&mut self, mut alert: Alert) -> Option<u64> {
        if let Some(lasting) = alert.lasting() {
            let changed =
                if alert.over { self.lasting.remove(&lasting) } else { self.lasting.insert(lasting) };
            if !changed {
                return None;
            }
        } else if self.kept.iter().rev().take(DEDUP_WINDOW).any(|known| alert.is_same_as(known)) {
            return None; // a retry after a lost reply
        }
        self.last += 1;
        (alert.id, alert.seen) = (self.last, None);
        if self.kept.len() >= ALERTS_LIMIT {
            self.kept.pop_front();
        }
        self.kept.push_back(Arc::new(alert));
        Some(self.last)
    }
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
