//! Ends the active alerts whose subject was removed or stopped. Nothing reports on such a subject again, so its page
//! would otherwise stay open for ever.

use super::{derived::drift_kind, planned::passes_somewhere};
use crate::{
    config::Receiver,
    events::{Event, kinds as event},
    ids::{GroupName, ServerName},
    monitor::checked_service,
    registry::{Key, State, alerts::ActiveCondition, fencing::FencingState, state::Target},
};

/// Whether the change of this key can make an alert obsolete.
pub(super) fn may_follow(key: &Key) -> bool {
    matches!(
        key,
        Key::Settings
            | Key::Alerts
            | Key::ServerConfig(_)
            | Key::Presence(_)
            | Key::Fencing(_)
            | Key::GroupConfig(_)
            | Key::Target(_)
            | Key::Definition(_)
            | Key::MonitorConfig(_)
            | Key::Volume(_)
    )
}

/// Why an active alert no longer applies; `None` if it does, or if only a later report can tell.
pub(super) fn reason(state: &State, condition: &ActiveCondition) -> Option<Event> {
    let has_server = |server: &str| state.servers.contains_key(&server.into());
    if let Some(finder) = condition.found_by.as_ref().filter(|finder| !has_server(finder.as_str())) {
        return Some(removed("server", finder.as_str(), None));
    }
    let mut parts = condition.object.splitn(3, '/');
    let (kind, name, part) = (parts.next()?, parts.next()?, parts.next());
    let exists = match kind {
        "server" | "path" if !has_server(name) => return Some(removed("server", name, None)),
        "path" => has_path(state, part?),
        "group" => state.groups.get(&name.into()).is_some_and(|group| group.config.is_some()),
        "resource" => has_drift(state, condition, name, part?),
        "monitor" => state.monitors.get(&name.into()).is_some_and(|monitor| {
            let servers = &monitor.config.value.servers;
            part.is_some_and(|on| has_server(on) && (servers.is_empty() || servers.contains(&on.into())))
        }),
        "database" => state.is_postgresql(name),
        "volume" => has_replica(state, name, part),
        "fence" => state.settings.as_ref()?.value.fences.keys().any(|device| device.as_str() == name),
        "notify" => has_receiver(state, name, part),
        _ => true,
    };
    if !exists {
        return Some(removed(kind, name, part));
    }
    match condition.kind.as_str() {
        "group-failed" => stopped(state, &name.into()).filter(|_| !has_owner(state, &name.into())),
        "member-down" => stopped(state, &name.into()),
        "monitor-error" | "monitor-degraded" => {
            // If it passes elsewhere, the cause may be in this server, which the stop does not repair.
            let monitor = state.monitors.get(&name.into()).filter(|it| !passes_somewhere(state, it))?;
            stopped(state, checked_service::group_of(state, &monitor.config.value, &part?.into())?.0)
        }
        "commits-wait" | "no-standby" => stopped(state, state.promoter(name)?),
        "fence-try-failed" => {
            let is_needed = state.servers.keys().any(|server| needs_fencing(state, server));
            (!is_needed).then(|| event::fencing_is_over(name))
        }
        _ => None,
    }
}

fn removed(kind: &str, name: &str, part: Option<&str>) -> Event {
    let kind = if kind == "notify" { "receiver" } else { kind };
    let part = part.map(|part| format!(" ({part})")).unwrap_or_default();
    event::subject_was_removed(format!("{kind} {name}{part}"))
}

fn stopped(state: &State, group: &GroupName) -> Option<Event> {
    (state.groups.get(group)?.target.value == Target::Offline).then(|| event::group_is_offline(group))
}

fn has_owner(state: &State, group: &GroupName) -> bool {
    state.groups.get(group).is_some_and(|entry| entry.ownership.value.owner.is_some())
}

fn has_path(state: &State, name: &str) -> bool {
    let mut paths = state.settings.iter().flat_map(|settings| &settings.value.heartbeats);
    paths.any(|path| path.name().as_str() == name)
}

/// The server's report decides, because a resource that was removed may still run there.
fn has_drift(state: &State, condition: &ActiveCondition, group: &str, resource: &str) -> bool {
    let report = condition.found_by.as_ref().and_then(|server| state.drift.get(server));
    let drift = report.and_then(|report| report.of(&group.into(), &resource.into()));
    drift.is_some_and(|drift| drift_kind(drift).0 == condition.kind)
}

/// Without a `server`, whether the volume exists.
fn has_replica(state: &State, volume: &str, server: Option<&str>) -> bool {
    let group = state.volumes.get(&volume.into()).and_then(|volume| state.groups.get(&volume.value.group));
    let config = group.and_then(|group| group.config.as_ref());
    config.is_some_and(|config| {
        config.value.resources.contains_key(&volume.into())
            && server.is_none_or(|server| config.value.servers.contains(&server.into()))
    })
}

fn has_receiver(state: &State, name: &str, recipient: Option<&str>) -> bool {
    let Some(notify) = state.settings.as_ref().map(|settings| &settings.value.notify) else { return false };
    match (notify.receiver(name), recipient) {
        (Some(Receiver::Mail(mail)), Some(recipient)) => mail.to.iter().any(|to| to == recipient),
        (Some(_), _) => true,
        (None, _) => name == "ping" && notify.ping.is_some(),
    }
}

/// Whether a server is being fenced, or was fenced and is not back yet.
fn needs_fencing(state: &State, server: &ServerName) -> bool {
    let fencing = state.servers.get(server).and_then(|entry| entry.fencing.as_ref());
    fencing.is_some_and(|fencing| match fencing.value.state {
        FencingState::Requested | FencingState::Failed => true,
        FencingState::Confirmed { .. } => !state.presence(server).is_some_and(|presence| presence.up),
        FencingState::Lifted => false,
    })
}
