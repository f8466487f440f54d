//! Summarises the cluster's health for monitoring systems, as a level with reasons.

use std::collections::BTreeMap;

use serde::Serialize;
use tasuki_core::{
    ids::GroupName,
    internal::verdict::is_web_manager,
    registry::state::{GroupState, MonitorState, Target},
    verdict::{EvidenceKind, Verdict},
};

use super::{
    monitors::MonitorOnServer,
    status::{
        ClusterReport, ClusterStatus, GroupStatus, MemberKind, ModeName, ServerState, ServerStatus,
        ServiceStatus, count_verdicts,
    },
    wording::{say, term},
};

/// The values are the exit codes of a Nagios-style check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthLevel {
    /// Every service works, with full redundancy.
    Ok = 0,
    /// Every service works or is about to, but redundancy is reduced.
    Warning = 1,
    /// A service is down, something runs where it should not, or the state is unknown.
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

/// The health without verdicts, in which each group counts as a service.
#[must_use]
pub fn health(status: &ClusterStatus) -> Health {
    health_with(status, &[])
}

#[must_use]
pub fn health_with(status: &ClusterStatus, services: &[ServiceStatus]) -> Health {
    report_health(&ClusterReport::new(status.clone(), services.to_vec()))
}

#[must_use]
pub fn report_health(report: &ClusterReport) -> Health {
    let ClusterReport { status, services, .. } = report;
    let mut found = Vec::new();
    if !status.confirmed {
        found.push((HealthLevel::Critical, status.survival.no_quorum()));
    }
    found.extend(service_problems(status, services));
    found.extend(
        status.servers.iter().filter(|server| server.name != status.seen_from).filter_map(server_problem),
    );
    found.extend(open_ended(status).map(|why| (HealthLevel::Warning, why)));
    match status.mode {
        ModeName::Running => {}
        ModeName::Suspended => found.push((HealthLevel::Warning, say!("the cluster is suspended"))),
        ModeName::Stopping => found.push((HealthLevel::Warning, say!("the cluster is shutting down"))),
    }
    let bad = status
        .monitors
        .iter()
        .filter(|monitor| matches!(monitor.state, MonitorState::Caution | MonitorState::Error));
    found.extend(bad.map(|monitor| {
        let (name, state) = (&monitor.name, term(monitor.state));
        let text = match monitor.servers.iter().find(|on| on.state == monitor.state && !on.detail.is_empty())
        {
            Some(MonitorOnServer { server, detail, .. }) => {
                say!("monitor {monitor} is {state}" => "monitor {monitor} is {state} on {server}: {detail}",
                    monitor = name,
                    state,
                    server,
                    detail
                )
            }
            None => say!("monitor {monitor} is {state}", monitor = name, state),
        };
        (HealthLevel::Warning, text)
    }));
    // A busy forecast is no fault.
    let warnings =
        status.warnings.iter().filter(|warning| !warning.starts_with(super::status::OUTDATED_FORECAST));
    found.extend(warnings.map(|warning| {
        let is_critical = super::drift::is_critical(warning)
            || [super::postgresql::OBSTRUCTED, super::postgresql::SLOT_LOST, super::status::LEFTOVER]
                .iter()
                .any(|code| warning.starts_with(code));
        let level = if is_critical { HealthLevel::Critical } else { HealthLevel::Warning };
        (level, warning.clone())
    }));
    // Two servers without a tie-break never survive a loss, so do not warn about that.
    let is_built_to = status.survival.voters_up < status.survival.voters
        || status.servers.len() > 2
        || services.iter().any(|service| service.kind == EvidenceKind::NoSpareVote);
    if status.confirmed && is_built_to && !status.survival.survives {
        found.push((HealthLevel::Warning, say!("the cluster cannot lose one more server")));
    }
    found.sort_by_key(|(level, _)| std::cmp::Reverse(*level));
    let Some((level, _)) = found.first() else {
        return Health::only(HealthLevel::Ok, healthy_summary(status, services));
    };
    Health { level: *level, because: found.iter().map(|(_, why)| why.clone()).collect() }
}

/// Every standby and maintenance that no timer ends, because it is easily forgotten.
fn open_ended(status: &ClusterStatus) -> impl Iterator<Item = String> {
    let servers = status.servers.iter().filter(|server| server.standby && server.standby_until.is_none());
    let groups = status.groups.iter().filter(|group| group.maintenance && group.maintenance_until.is_none());
    let servers = servers.map(|server| say!("{server} is on standby without an end", server = server.name));
    servers.chain(groups.map(|group| say!("{group} is in maintenance without an end", group = group.name)))
}

fn healthy_summary(status: &ClusterStatus, services: &[ServiceStatus]) -> String {
    let counted =
        |count: usize, one: &str, many: &str| format!("{count} {}", if count == 1 { one } else { many });
    let servers = status.servers.iter().filter(|server| server.kind == MemberKind::Server).count();
    let mut members = counted(servers, "server", "servers");
    if status.servers.len() > servers {
        members =
            format!("{members} and {}", counted(status.servers.len() - servers, "witness", "witnesses"));
    }
    if !services.is_empty() {
        return format!("cluster {}: {members} up; services: {}", status.cluster, count_verdicts(services));
    }
    let online = status.groups.iter().filter(|group| group.state == GroupState::Online).count();
    format!("cluster {}: {members} up, {} online", status.cluster, counted(online, "group", "groups"))
}

/// What a service's verdict means to a monitoring system.
#[must_use]
pub fn level_of(service: &ServiceStatus) -> HealthLevel {
    match (service.verdict, service.kind) {
        (Verdict::Serving | Verdict::Stopped, _)
        | (_, EvidenceKind::AwaitsCheck | EvidenceKind::Maintenance) => HealthLevel::Ok,
        (_, EvidenceKind::Changing) => HealthLevel::Warning,
        (Verdict::Down, _) | (_, EvidenceKind::Unreachable | EvidenceKind::NoQuorum) => HealthLevel::Critical,
        (Verdict::Degraded | Verdict::Unknown, _) => HealthLevel::Warning,
    }
}

/// Each group that is not online, at the level of its service, and each verdict that no other finding explains.
fn service_problems(status: &ClusterStatus, services: &[ServiceStatus]) -> Vec<(HealthLevel, String)> {
    let mut groups: BTreeMap<&GroupName, _> =
        status.groups.iter().filter_map(|group| Some((&group.name, group_problem(group)?))).collect();
    for group in services.iter().flat_map(|service| &service.groups) {
        groups.entry(group).and_modify(|(level, _)| *level = HealthLevel::Warning);
    }
    let mut verdicts = Vec::new();
    for service in services.iter().filter(|service| level_of(service) > HealthLevel::Ok) {
        let verdict = (&service.group, (level_of(service), service.sentence()));
        match (groups.get_mut(&service.group), service.kind) {
            (_, EvidenceKind::InstancesMissing) => verdicts.push(verdict),
            (Some((level, _)), _) => *level = level_of(service).max(*level),
            // These have a line about the monitor, the database or the quorum.
            (
                None,
                EvidenceKind::CheckWarns
                | EvidenceKind::CommitsWait
                | EvidenceKind::NoSpareVote
                | EvidenceKind::NoQuorum,
            ) => {}
            (None, _) => verdicts.push(verdict),
        }
    }
    verdicts.extend(groups);
    verdicts.sort_by_key(|(group, _)| is_web_manager(group.as_str()));
    verdicts.into_iter().map(|(_, problem)| problem).collect()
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
    let (group, state) = (&group_problem.name, term(group_problem.shown_state()));
    let problem = match &group_problem.server {
        Some(server) => say!("{group} is {state} on {server}", group, state, server),
        None => say!("{group} is {state}", group, state),
    };
    let why = group_problem.reason.as_ref().map_or_else(String::new, |reason| format!(" ({reason})"));
    Some((level, problem + &why))
}

fn server_problem(server_problem: &ServerStatus) -> Option<(HealthLevel, String)> {
    let server = &server_problem.name;
    let problem = match server_problem.state {
        ServerState::NotJoined => say!("{server} has not joined", server),
        ServerState::Down => say!("{server} is down", server),
        ServerState::Leaving => say!("{server} is leaving", server),
        ServerState::NotHeard => say!("{server} does not answer", server),
        ServerState::Up if server_problem.silent => say!("{server} is silent", server),
        ServerState::Up if server_problem.caution => {
            say!("{server} has lost heartbeats on some networks", server)
        }
        ServerState::Up | ServerState::Heard | ServerState::Joined => return None,
    };
    Some((HealthLevel::Warning, problem))
}

// Former names.
#[doc(hidden)]
pub use self::HealthLevel as Level;
