//! Summarises the cluster's health for monitoring systems, as a level with reasons.

use serde::Serialize;
use tasuki_core::registry::state::{GroupState, MonitorState, Target};

use super::status::{ClusterStatus, GroupStatus, ModeName, ServerState, ServerStatus};

/// The values are the exit codes of a Nagios-style check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthLevel {
    /// Everything that should run is running, with full redundancy.
    Ok = 0,
    /// Everything that should run is running or about to, but redundancy is reduced.
    Warning = 1,
    /// Something that should run is not running, something runs where it should not, or the state is unknown.
    Critical = 2,
}

/// The level, and every reason for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Health {
    /// The worst finding.
    pub level: HealthLevel,
    /// The findings, worst first; a summary if there are none.
    pub because: Vec<String>,
}

impl Health {
    #[must_use]
    pub fn only(level: HealthLevel, why: String) -> Self {
        Self { level, because: vec![why] }
    }
}

#[must_use]
pub fn health(status: &ClusterStatus) -> Health {
    let mut found = Vec::new();
    if !status.confirmed {
        let answer = status.survival.sentence(false);
        found.push((HealthLevel::Critical, answer.trim_start_matches("no: ").to_owned()));
    }
    found.extend(status.groups.iter().filter_map(group_problem));
    found.extend(
        status.servers.iter().filter(|server| server.name != status.seen_from).filter_map(server_problem),
    );
    found.extend(open_ended(status).map(|why| (HealthLevel::Warning, why)));
    match status.mode {
        ModeName::Running => {}
        ModeName::Suspended => found.push((HealthLevel::Warning, "the cluster is suspended".to_owned())),
        ModeName::Stopping => found.push((HealthLevel::Warning, "the cluster is shutting down".to_owned())),
    }
    let bad = status
        .monitors
        .iter()
        .filter(|monitor| matches!(monitor.state, MonitorState::Caution | MonitorState::Error));
    found.extend(
        bad.map(|monitor| (HealthLevel::Warning, format!("monitor {} is {}", monitor.name, monitor.state))),
    );
    // The stranded groups play no part here.
    let warnings =
        status.warnings.iter().filter(|warning| !warning.starts_with(super::status::OUTDATED_FORECAST));
    found.extend(warnings.map(|warning| {
        let is_critical = super::drift::is_critical(warning)
            || [super::postgresql::OBSTRUCTED, super::status::LEFTOVER]
                .iter()
                .any(|code| warning.starts_with(code));
        let level = if is_critical { HealthLevel::Critical } else { HealthLevel::Warning };
        (level, warning.clone())
    }));
    // Two servers without a tie-break never survive a loss, so do not warn about that.
    let less = status.survival.voters_up < status.survival.voters;
    if status.confirmed && less && !status.survival.survives {
        found.push((HealthLevel::Warning, "the cluster cannot lose one more server".to_owned()));
    }
    found.sort_by_key(|(level, _)| std::cmp::Reverse(*level));
    let Some((level, _)) = found.first() else {
        return Health::only(HealthLevel::Ok, healthy_summary(status));
    };
    Health { level: *level, because: found.iter().map(|(_, why)| why.clone()).collect() }
}

/// Every standby and maintenance that no timer ends, because it is easily forgotten.
fn open_ended(status: &ClusterStatus) -> impl Iterator<Item = String> {
    let servers = status.servers.iter().filter(|server| server.standby && server.standby_until.is_none());
    let groups = status.groups.iter().filter(|group| group.maintenance && group.maintenance_until.is_none());
    let servers = servers.map(|server| format!("{} is on standby without an end", server.name));
    servers.chain(groups.map(|group| format!("{} is in maintenance without an end", group.name)))
}

fn healthy_summary(status: &ClusterStatus) -> String {
    let online = status.groups.iter().filter(|group| group.state == GroupState::Online).count();
    let counted = |count: usize, what: &str| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
    format!(
        "cluster {}: {} up, {} online",
        status.cluster,
        counted(status.servers.len(), "server"),
        counted(online, "group")
    )
}

fn group_problem(group_problem: &GroupStatus) -> Option<(HealthLevel, String)> {
    if group_problem.target == Target::Offline {
        return None;
    }
    let level = match group_problem.state {
        GroupState::Online => return None,
        GroupState::Unknown if group_problem.waits_for_server => HealthLevel::Critical,
        GroupState::OnlinePending | GroupState::OfflinePending | GroupState::Unknown => HealthLevel::Warning,
        GroupState::Offline | GroupState::Error => HealthLevel::Critical,
    };
    let on = group_problem.server.as_ref().map_or_else(String::new, |server| format!(" on {server}"));
    let why = group_problem.reason.as_ref().map_or_else(String::new, |reason| format!(" ({reason})"));
    Some((level, format!("{} is {}{on}{why}", group_problem.name, group_problem.state)))
}

fn server_problem(server_problem: &ServerStatus) -> Option<(HealthLevel, String)> {
    let how = match server_problem.state {
        ServerState::NotJoined => "has not joined",
        ServerState::Down => "is down",
        ServerState::Leaving => "is leaving",
        ServerState::NotHeard => "does not answer",
        ServerState::Up if server_problem.silent => "is silent",
        ServerState::Up if server_problem.caution => "has lost heartbeats on some networks",
        ServerState::Up | ServerState::Heard | ServerState::Joined => return None,
    };
    Some((HealthLevel::Warning, format!("{} {how}", server_problem.name)))
}

// Former names.
#[doc(hidden)]
pub use self::HealthLevel as Level;
