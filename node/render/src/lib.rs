//! Tables and text for people, rendered from the same service-layer values that `--json` prints. The command
//! line and the web manager share this crate.

pub mod attributes;
pub mod clocks;
pub mod forecast;
pub mod incidents;
#[doc(hidden)] // which also keeps it out of `.ci/rust-api`
pub mod internal;
pub mod mirror;
pub mod resources;
pub mod spans;
pub mod stored_text;
pub mod table;
pub mod times;

use std::time::Duration;

use tasuki_app::{
    explain::Explanation,
    health::{Health, HealthLevel, level_of},
    monitors::{MonitorOnServer, MonitorStatus},
    status::{
        ClusterReport, ClusterStatus, FileSystemUsage, GroupStatus, MemberKind, ModeName, PathStatus,
        ServerState, ServerStatus, ServiceStatus, count_verdicts,
    },
    wording::say,
};
use tasuki_core::{
    config::{AtLeaseEnd, HeartbeatPath},
    events::{EventLog, fill},
    membership::view::PathState,
    registry::{
        Change,
        state::{GroupState, MonitorState, ResourceState, Target},
    },
    time::WallTime,
    verdict::Verdict,
};

use self::internal::time_zone::{time_in_seconds, time_text};

use crate::table::{Cell, Style, table};

/// The warning on output from a server without quorum.
pub const STALE_WARNING: &str =
    "No quorum: this is the last state that this server applied, and it may be stale.";

/// The cluster's state in a few words.
#[must_use]
pub fn cluster_mode(status: &ClusterStatus) -> (&'static str, Style) {
    match status.mode {
        ModeName::Stopping => ("shutting down", Style::Warn),
        _ if !status.confirmed => ("no quorum", Style::Bad),
        ModeName::Running => ("running", Style::Good),
        ModeName::Suspended => ("suspended: groups keep running, unmanaged", Style::Warn),
    }
}

/// Renders the cluster overview. `now` is the client's wall clock.
#[must_use]
pub fn cluster(status: &ClusterStatus, now: WallTime, color: bool) -> String {
    cluster_with(status, &[], now, color)
}

/// Like [`cluster`], with the verdict on each service.
#[must_use]
pub fn cluster_with(
    status: &ClusterStatus,
    verdicts: &[ServiceStatus],
    now: WallTime,
    color: bool,
) -> String {
    cluster_report(&ClusterReport::new(status.clone(), verdicts.to_vec()), now, color)
}

/// Like [`cluster`], with all that the report adds to the status.
#[must_use]
pub fn cluster_report(report: &ClusterReport, now: WallTime, color: bool) -> String {
    let status = &report.status;
    let (mode, style) = cluster_mode(status);
    let leader = match &status.leader {
        Some(leader) => format!("led by {leader} (term {})", status.term),
        None => Style::Bad.paint("no leader", color),
    };
    let mut text = String::new();
    if !status.confirmed {
        text.push_str(&Style::Bad.paint(STALE_WARNING, color));
        text.push('\n');
    }
    text.push_str(&format!(
        "Cluster {}: {}, {leader}, revision {}, as {} sees it\n",
        Style::Bold.paint(&status.cluster, color),
        style.paint(mode, color),
        status.revision,
        status.seen_from
    ));
    let survival = status.survival.sentence(status.confirmed);
    let style = if status.survival.keeps_all() { Style::Good } else { Style::Warn };
    text.push_str(&format!("Can the cluster lose one more server? {}\n", style.paint(&survival, color)));
    text.push_str(&services(&report.services, now, color));
    text.push_str(&file_systems(&report.file_systems, color));
    text.push('\n');
    text.push_str(&servers(&status.servers, &status.seen_from, color));
    for warning in stored_text::warnings(&status.warnings) {
        text.push_str(&format!("{}\n", Style::Warn.paint(&warning, color)));
    }
    if !status.groups.is_empty() {
        text.push('\n');
        text.push_str(&groups(&status.groups, now, color));
    }
    if !status.monitors.is_empty() {
        text.push('\n');
        text.push_str(&monitors(&status.monitors, color));
    }
    text
}

/// Counts the verdicts, and gives the evidence for each service that neither serves nor is stopped.
fn services(services: &[ServiceStatus], now: WallTime, color: bool) -> String {
    if services.is_empty() {
        return String::new();
    }
    let mut text = format!("Services: {}\n", count_verdicts(services));
    for service in services.iter().filter(|it| !matches!(it.verdict, Verdict::Serving | Verdict::Stopped)) {
        let style = if level_of(service) == HealthLevel::Critical { Style::Bad } else { Style::Warn };
        let sentence = style.paint(&service.sentence().replace(char::is_control, " "), color);
        match now.0.saturating_sub(service.since.0) / 1000 {
            0 => text.push_str(&format!("  {sentence}\n")),
            seconds => text.push_str(&format!("  {sentence} (for {})\n", format_duration(seconds))),
        }
    }
    text
}

/// How full the fullest disks are.
fn file_systems(all: &[FileSystemUsage], color: bool) -> String {
    const MAX_NAMED: usize = 8;
    let mut all = Vec::from_iter(all);
    all.sort_by_key(|usage| std::cmp::Reverse(usage.used_percent));
    let named = all.iter().take(MAX_NAMED).map(|usage| {
        let text = format!("{} {} % full", usage.resource, usage.used_percent);
        if usage.is_nearly_full() { Style::Warn.paint(&text, color) } else { text }
    });
    let rest = (all.len() > MAX_NAMED).then(|| format!("and {} more", all.len() - MAX_NAMED));
    let parts: Vec<String> = named.chain(rest).collect();
    if parts.is_empty() { String::new() } else { format!("Disks: {}\n", parts.join(", ")) }
}

/// Renders one row per server, with a column per network. `here` is the responding server.
#[must_use]
pub fn servers(servers: &[ServerStatus], here: &tasuki_core::ids::ServerName, color: bool) -> String {
    let mut networks: Vec<&str> =
        servers.iter().flat_map(|server| &server.paths).map(|path| path.network.as_str()).collect();
    networks.sort_unstable();
    networks.dedup();
    let mut heading = vec!["SERVER", "STATE", "ROLE"];
    heading.extend(&networks);
    heading.extend(["GROUPS", "NOTE"]);
    let rows: Vec<Vec<Cell>> = servers
        .iter()
        .map(|server| {
            let (state, style) = server_state(server);
            let role = match (server.leader, server.voter, server.state) {
                _ if server.kind == MemberKind::Register => "tie-break",
                _ if server.kind == MemberKind::Voter && server.voter => "witness, voter",
                _ if server.kind == MemberKind::Voter => "witness",
                (true, ..) => "leader",
                (_, true, _) => "voter",
                (_, _, ServerState::NotJoined) => "",
                _ => "learner",
            };
            let mut row = vec![server.name.as_str().into(), Cell::new(state, style), role.into()];
            for network in &networks {
                let path = server.paths.iter().find(|path| path.network.as_str() == *network);
                row.push(match path {
                    Some(path) => path_cell(path),
                    None if server.name == *here => Cell::new("(here)", Style::Dim),
                    None => Cell::new("-", Style::Dim),
                });
            }
            let groups: Vec<&str> = server.groups.iter().map(|group| group.as_str()).collect();
            row.push(groups.join(" ").into());
            row.push(note(server).into());
            row
        })
        .collect();
    table(&heading, &rows, color)
}

pub fn server_state(server: &ServerStatus) -> (&'static str, Style) {
    match server.state {
        ServerState::NotJoined => ("not joined", Style::Dim),
        ServerState::Up if server.silent => ("unreachable", Style::Bad),
        ServerState::Up if server.caution => ("up, Caution", Style::Warn),
        ServerState::Up if server.standby => ("up, standby", Style::Warn),
        ServerState::Up => ("up", Style::Good),
        ServerState::Leaving => ("leaving", Style::Warn),
        ServerState::Down => ("down", Style::Bad),
        ServerState::Heard => ("heard", Style::Good),
        ServerState::NotHeard => ("not heard", Style::Bad),
        ServerState::Joined => ("joined", Style::Dim),
    }
}

pub fn note(server: &ServerStatus) -> String {
    let because = server.because.as_ref();
    let because = because.filter(|_| matches!(server.state, ServerState::Down | ServerState::NotHeard));
    let health = match (because, server.lease_left_ms) {
        (Some(because), _) => Some(stored_text::reason(because).into_owned()),
        (None, Some(0)) => Some(say!("no lease")),
        (None, _) => out_of_band_note(server),
    };
    let standby = server.standby.then(|| match server.standby_until {
        Some(until) => say!("on standby until {until}", until = time_text(until)),
        None => say!("on standby"),
    });
    let pause = server.paused_until.map(|until| say!("pause announced until {until}", until));
    health.into_iter().chain(standby).chain(pause).collect::<Vec<_>>().join("; ")
}

/// A note for a server that is alive but unreachable on every network, so it gets no lease from here (R21).
fn out_of_band_note(server: &ServerStatus) -> Option<String> {
    let heard =
        server.paths.iter().filter(|path| matches!(path.state, PathState::Normal | PathState::Caution));
    let heard: Vec<_> = heard.map(|path| &path.network).collect();
    let out_of_band_only =
        !heard.is_empty() && heard.iter().all(|path| HeartbeatPath::is_evidence_only(path));
    let names: Vec<&str> = heard.iter().map(|path| path.as_str()).collect();
    out_of_band_only.then(|| say!("heard only on {paths}", paths = names.join(", ")))
}

#[allow(clippy::cast_precision_loss, reason = "microseconds of a round trip, shown with two digits")]
fn path_cell(path: &PathStatus) -> Cell {
    let mut text = match path.state {
        // "Error" would suggest a fault of the server; the path is only silent.
        PathState::Error => "silent".to_owned(),
        state => state.to_string(),
    };
    if matches!(path.state, PathState::Normal | PathState::Caution) {
        text.push_str(&format!(" {:.2}ms", path.latency_us as f64 / 1000.0));
    }
    if path.loss_percent > 0 && path.state != PathState::Error {
        text.push_str(&format!(" {}% lost", path.loss_percent));
    }
    // The duration is shown only for unhealthy paths, to save width.
    if matches!(path.state, PathState::Caution | PathState::Error) {
        text.push_str(&format!(" for {}", format_duration(path.state_for_ms / 1000)));
    }
    let style = match path.state {
        PathState::Normal => Style::Good,
        PathState::Caution => Style::Warn,
        PathState::Error => Style::Bad,
        PathState::Unused | PathState::Unknown => Style::Dim,
    };
    Cell::new(text, style)
}

/// Renders one row per group.
#[must_use]
pub fn groups(groups: &[GroupStatus], now: WallTime, color: bool) -> String {
    let rows: Vec<Vec<Cell>> = groups
        .iter()
        .map(|group| {
            let wanted = match group.target {
                Target::Online => "online",
                Target::Offline => "offline",
            };
            vec![
                group.name.as_str().into(),
                group_cell(group.shown_state()),
                group.server.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string).into(),
                since(group.since, now).into(),
                wanted.into(),
                group.next.as_ref().map_or_else(String::new, ToString::to_string).into(),
                with_failures(group_because(group), group, now).into(),
            ]
        })
        .collect();
    table(&["GROUP", "STATE", "SERVER", "SINCE", "DESIRED", "NEXT", "REASON"], &rows, color)
}

/// The reason for a group's placement. It is in the past tense, unless the group is still being released.
pub fn group_because(group: &GroupStatus) -> String {
    let reason = group.reason.as_deref().unwrap_or_default();
    let reason = if group.releasing {
        stored_text::reason(reason)
    } else {
        stored_text::reword_reason(reason, group.server.is_some())
    };
    let maintenance = group.maintenance.then(|| match group.maintenance_until {
        Some(until) => say!("in maintenance until {until}", until = time_text(until)),
        None => say!("in maintenance"),
    });
    let restart = group.restarting.as_ref().map(|member| say!("restarting {member}", member));
    let reason = Some(reason.into_owned()).filter(|reason| !reason.is_empty());
    let notes = [maintenance, restart, silent_server_note(group), reason];
    notes.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// Why a group has not left a server that is silent or down.
fn silent_server_note(group: &GroupStatus) -> Option<String> {
    if let Some(server) = &group.retained_on {
        return Some(say!("may still be running on {server}", server));
    }
    let server = group.server.as_ref().filter(|_| group.waits_for_server)?;
    Some(match group.failover_delay_ms.filter(|ms| *ms > 0).map(Duration::from_millis) {
        Some(delay) => say!(
            "waiting for {server}, which is silent (failover delay {delay})",
            server,
            delay = format!("{delay:?}")
        ),
        None => say!("waiting for {server}, which is silent", server),
    })
}

/// The cluster's health, with its findings reworded. `for_json` selects the fixed wording of `check --json`.
#[must_use]
pub fn health(status: &ClusterStatus, for_json: bool) -> Health {
    health_with(status, &[], for_json)
}

/// Like [`health`], with the verdict on each service.
#[must_use]
pub fn health_with(status: &ClusterStatus, services: &[ServiceStatus], for_json: bool) -> Health {
    report_health(&ClusterReport::new(status.clone(), services.to_vec()), for_json)
}

/// Like [`health`], with all that the report adds to the status.
#[must_use]
pub fn report_health(report: &ClusterReport, for_json: bool) -> Health {
    let mut report = report.clone();
    let status = &mut report.status;
    status.warnings = stored_text::warnings(&status.warnings);
    for group in &mut status.groups {
        let Some(reason) = group.reason.as_deref() else { continue };
        let reworded = match (for_json, group.releasing) {
            (false, _) => group_because(group),
            (true, true) => continue,
            (true, false) => stored_text::reword_reason_for_json(reason, group.server.is_some()).into_owned(),
        };
        group.reason = Some(reworded);
    }
    tasuki_app::health::report_health(&report)
}

/// Appends the failure count of the last 24 hours: a group that runs now may have crashed all night.
fn with_failures(because: String, group: &GroupStatus, now: WallTime) -> String {
    const DAY_MS: u64 = 24 * 60 * 60 * 1000;
    let recent_failures = group.failed_at.iter().filter(|at| now.0.saturating_sub(at.0) < DAY_MS).count();
    if recent_failures == 0 {
        return because;
    }
    let failed = format!("failed {} in 24 h", stored_text::times(&recent_failures.to_string()));
    if because.is_empty() { failed } else { format!("{because}; {failed}") }
}

/// Renders one group with its resources.
#[must_use]
pub fn group(group: &GroupStatus, now: WallTime, color: bool) -> String {
    let mut text = groups(std::slice::from_ref(group), now, color);
    let rows: Vec<Vec<Cell>> = group
        .resources
        .iter()
        .map(|resource| {
            vec![
                resource.name.as_str().into(),
                resource.kind.as_str().into(),
                resource_cell(resource.state),
                resource.since.map_or_else(String::new, |at| since(at, now)).into(),
                resource.detail.as_str().into(),
            ]
        })
        .collect();
    text.push('\n');
    text.push_str(&table(&["RESOURCE", "TYPE", "STATE", "SINCE", "DETAIL"], &rows, color));
    // A group that is frozen whole and fails over at once is the common case, which only `explain` describes.
    let is_frozen = group.resources.iter().all(|resource| resource.at_lease_end == Some(AtLeaseEnd::Freeze));
    let sentences = group.lease_expiry_sentences();
    let is_common = is_frozen && group.failover_delay_ms == Some(0);
    if !is_common && !sentences.is_empty() {
        text.push_str(&format!("\n{}\n", Style::Dim.paint(&sentences.join("\n"), color)));
    }
    if !group.monitors.is_empty() {
        text.push('\n');
        text.push_str(&monitors(&group.monitors, color));
    }
    text
}

/// Renders a summary row per monitor, followed by a row for each server that differs or has details.
#[must_use]
pub fn monitors(monitors: &[MonitorStatus], color: bool) -> String {
    let counter = |count: u32| if count == 0 { String::new() } else { count.to_string() };
    let mut rows: Vec<Vec<Cell>> = Vec::new();
    for monitor in monitors {
        let total = |of: fn(&MonitorOnServer) -> u32| counter(monitor.servers.iter().map(of).sum());
        rows.push(vec![
            monitor.name.as_str().into(),
            monitor.kind.as_str().into(),
            monitor_cell(monitor.state, monitor.suspended),
            monitor.watches.as_ref().map_or_else(String::new, ToString::to_string).into(),
            monitor.mends.as_str().into(),
            total(|on| on.restarts).into(),
            total(|on| on.failovers).into(),
            monitor.aside().map_or_else(Cell::default, |aside| Cell::new(aside, Style::Warn)),
        ]);
        let differs = |on: &&MonitorOnServer| {
            on.state != monitor.state || !on.detail.is_empty() || on.restarts + on.failovers > 0
        };
        for on in monitor.servers.iter().filter(differs) {
            rows.push(vec![
                format!("  {}", on.server).into(),
                Cell::default(),
                monitor_cell(on.state, monitor.suspended),
                Cell::default(),
                Cell::default(),
                counter(on.restarts).into(),
                counter(on.failovers).into(),
                on.detail.as_str().into(),
            ]);
        }
    }
    let heading = ["MONITOR", "TYPE", "STATE", "TARGET", "RECOVERS", "RESTARTS", "FAILOVERS", "DETAIL"];
    table(&heading, &rows, color)
}

/// A monitor's state as tables and pages show it.
#[must_use]
pub fn monitor_word(state: MonitorState, suspended: bool) -> String {
    match state {
        MonitorState::Unused if suspended => "Paused".to_owned(),
        MonitorState::Unused => "Inactive".to_owned(),
        other => other.to_string(),
    }
}

fn monitor_cell(state: MonitorState, suspended: bool) -> Cell {
    let style = match state {
        MonitorState::Normal => Style::Good,
        MonitorState::Caution => Style::Warn,
        MonitorState::Error => Style::Bad,
        MonitorState::Unused | MonitorState::Unknown => Style::Dim,
    };
    Cell::new(monitor_word(state, suspended), style)
}

fn group_cell(state: GroupState) -> Cell {
    match state {
        GroupState::Online => Cell::new("Online", Style::Good),
        GroupState::Offline => Cell::new("Offline", Style::Dim),
        GroupState::OnlinePending => Cell::new("Online Pending", Style::Warn),
        GroupState::OfflinePending => Cell::new("Offline Pending", Style::Warn),
        GroupState::Error => Cell::new("Error", Style::Bad),
        GroupState::Unknown => Cell::new("Unknown", Style::Warn),
    }
}

fn resource_cell(state: ResourceState) -> Cell {
    match state {
        ResourceState::Online => Cell::new("Online", Style::Good),
        ResourceState::Intermediate => Cell::new("Intermediate", Style::Warn),
        ResourceState::Offline => Cell::new("Offline", Style::Dim),
        ResourceState::OnlinePending => Cell::new("Online Pending", Style::Warn),
        ResourceState::OfflinePending => Cell::new("Offline Pending", Style::Warn),
        ResourceState::OnlineFailure => Cell::new("Online Failure", Style::Bad),
        ResourceState::OfflineFailure => Cell::new("Offline Failure", Style::Bad),
        ResourceState::Unknown => Cell::new("Unknown", Style::Warn),
    }
}

/// Formats a time, and how long ago it was.
#[must_use]
pub fn since(at: WallTime, now: WallTime) -> String {
    format!("{} ({})", time_in_seconds(at), format_duration(now.0.saturating_sub(at.0) / 1000))
}

fn format_duration(seconds: u64) -> String {
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m {}s", seconds % 60),
        (0, ..) => format!("{hours}h {minutes}m"),
        _ => format!("{days}d {hours}h"),
    }
}

/// Like [`explanation_with`], without events.
#[must_use]
pub fn explanation(explanation: &Explanation, now: WallTime, color: bool) -> String {
    explanation_with(explanation, &EventLog::default(), now, color)
}

/// Renders the output of `tasuki explain`.
#[must_use]
pub fn explanation_with(explanation: &Explanation, events: &EventLog, now: WallTime, color: bool) -> String {
    let mut text = groups(std::slice::from_ref(&explanation.group), now, color);
    let heading = |title: &str| format!("\n{}\n", Style::Bold.paint(title, color));
    text.push_str(&heading("Reasons"));
    for sentence in &explanation.because {
        text.push_str(&format!("  {}\n", stored_text::explained(sentence)));
    }
    if !explanation.not_there.is_empty() {
        text.push_str(&heading("Other servers"));
    }
    for not in &explanation.not_there {
        let (label, style) =
            if not.available { ("could take it", Style::Good) } else { ("cannot take it", Style::Warn) };
        text.push_str(&format!("  {}: {}\n", not.server, style.paint(label, color)));
        for sentence in &not.because {
            text.push_str(&format!("    {}\n", stored_text::explained(sentence)));
        }
    }
    if !explanation.failures.is_empty() {
        text.push_str(&heading("Failures"));
    }
    for failure in &explanation.failures {
        text.push_str(&format!("  {failure}\n"));
    }
    let mut recent_changes = explanation.history.clone();
    recent_changes.retain(|change| !events.of_change(change).is_transitional());
    if !recent_changes.is_empty() {
        text.push_str(&heading("Recent changes"));
    }
    for line in changes_with(&recent_changes, events, color) {
        text.push_str(&format!("  {line}\n"));
    }
    text
}

/// Like [`changes_with`], without events.
#[must_use]
pub fn changes(all: &[Change], color: bool) -> Vec<String> {
    changes_with(all, &EventLog::default(), color)
}

/// Renders one line per change.
#[must_use]
pub fn changes_with(all: &[Change], events: &EventLog, color: bool) -> Vec<String> {
    let line = |change: &Change| {
        let why = change.reason.as_ref().map_or_else(String::new, |reason| format!(": {reason}"));
        let line = format!("{:>6}  {}  {}{why}", change.revision, time_text(change.at), change.what);
        format!("{line}  {}", Style::Dim.paint(&format!("({})", change.author), color))
    };
    stored_text::changes_in(&fill, all, events).iter().map(line).collect()
}

// Former names.
#[doc(hidden)]
pub use self::{STALE_WARNING as OLD, stored_text as words};
