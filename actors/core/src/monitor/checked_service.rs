//! The service that a monitor with `timing = "always"` checks. Such a monitor fails whenever that service is stopped.
//!
//! The configuration only says which group a monitor recovers. An `exec` or `disk` monitor may check that group's service,
//! or the server below it. Its results tell which: a monitor that passes while the group is stopped checks the server.

use std::{net::IpAddr, time::Duration};

use super::{MULTI, startup_grace};
use crate::{
    config::{GroupConfig, MonitorConfig, MonitorKind, MonitorTiming, RecoveryTarget, ResourceKind},
    group::order::GroupOrder,
    ids::{GroupName, ResourceName, ServerName},
    internal::non_critical::is_non_critical,
    registry::{
        Item, State,
        state::{GroupEntry, GroupReport, GroupState},
    },
};

/// The types of monitors whose result does not depend on any service.
const SERVER_CHECKS: [&str; 2] = ["nic", "user_space"];
/// The types of monitors that may check either a service or the server.
const GENERAL_CHECKS: [&str; 3] = ["exec", "disk", MULTI];

/// The state of the service that a monitor checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceState {
    Online,
    /// It is starting or stopping, so it may or may not answer.
    Changing,
    /// A member of its group has failed. The other members may still run.
    Failed,
    /// No server runs it.
    Stopped,
}

/// The state of the service that a monitor checks from `server`. `Online` for any other monitor.
#[must_use]
pub fn service_state(state: &State, monitor: &MonitorConfig, server: &ServerName) -> ServiceState {
    let Some((_, group)) = group_of(state, monitor, server) else { return ServiceState::Online };
    match group.current_report().map(|report| report.value.state) {
        _ if group.ownership.value.owner.is_none() => ServiceState::Stopped,
        Some(GroupState::Online) => ServiceState::Online,
        Some(GroupState::Error) => ServiceState::Failed,
        _ => ServiceState::Changing,
    }
}

/// The longest time that the service may need to answer, once its group is online.
#[must_use]
pub fn service_grace(state: &State, monitor: &MonitorConfig, server: &ServerName) -> Duration {
    let group = group_of(state, monitor, server).and_then(|(_, group)| group.config.as_ref());
    let Some(config) = group.map(|config| &config.value) else { return Duration::ZERO };
    let order = GroupOrder::of(config);
    config.resources.keys().map(|resource| startup_grace(config, &order, resource)).max().unwrap_or_default()
}

/// The members on `server` whose start restarts the service. A non-critical member counts only for its own monitors,
/// because it may restart again and again while the service runs.
#[must_use]
pub fn service_members(
    state: &State,
    monitor: &MonitorConfig,
    server: &ServerName,
) -> Vec<(GroupName, ResourceName)> {
    let Some((name, group)) = group_of(state, monitor, server) else { return Vec::new() };
    let is_watched = |member: &ResourceName| Watched::by(monitor) == Some(Watched::Resource(member));
    let members = group.config.iter().flat_map(|config| config.value.resources.keys());
    members
        .filter(|member| is_watched(member) || !is_non_critical(state, member))
        .map(|member| (name.clone(), member.clone()))
        .collect()
}

/// The owner's report, if the group is online.
pub(crate) fn online_report(group: &GroupEntry) -> Option<&Item<GroupReport>> {
    group.current_report().filter(|report| report.value.state == GroupState::Online)
}

/// The group whose service a monitor may be checking from `server`.
pub(crate) fn group_of<'a>(
    state: &'a State,
    monitor: &MonitorConfig,
    server: &ServerName,
) -> Option<(&'a GroupName, &'a GroupEntry)> {
    let find = |fits: &dyn Fn(&GroupConfig) -> bool| {
        state.groups.iter().find(|(_, entry)| entry.config.as_ref().is_some_and(|config| fits(&config.value)))
    };
    match &monitor.kind {
        _ if monitor.timing != MonitorTiming::Always => None,
        MonitorKind::Ip { addresses } | MonitorKind::IpAny { addresses } if !addresses.is_empty() => {
            find(&|group| addresses.iter().all(|address| has_address(group, *address)))
        }
        kind if SERVER_CHECKS.contains(&kind.type_name()) || !tests_service(monitor) => None,
        _ => match Watched::by(monitor)? {
            Watched::Group(group) => state.groups.get_key_value(group),
            Watched::Resource(resource) => match state.instance_at(resource, server) {
                Some(instance) => state.groups.get_key_value(instance),
                None => find(&|group| group.resources.contains_key(resource)),
            },
        },
    }
}

fn has_address(group: &GroupConfig, address: IpAddr) -> bool {
    group
        .resources
        .values()
        .any(|it| matches!(&it.kind, ResourceKind::FloatingIp(ip) if ip.address == address))
}

/// The subject of a monitor. The frozen rules of incidents use this and [`tests_service`], so neither may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Watched<'a> {
    Resource(&'a ResourceName),
    Group(&'a GroupName),
}

impl<'a> Watched<'a> {
    /// `None` for a monitor of the whole server.
    pub(crate) fn by(monitor: &'a MonitorConfig) -> Option<Self> {
        match (&monitor.target, &monitor.recovery.target) {
            (Some(resource), _) | (None, RecoveryTarget::Resource(resource)) => {
                Some(Self::Resource(resource))
            }
            (None, RecoveryTarget::Group(group)) => Some(Self::Group(group)),
            (None, RecoveryTarget::Cluster) => None,
        }
    }
}

/// Whether a monitor's result says something about its service. A start proves as much as a `pid` monitor does.
pub(crate) fn tests_service(monitor: &MonitorConfig) -> bool {
    !(monitor.kind == MonitorKind::Pid || monitor.kind.is_of_mirror() || monitor.kind.is_outside())
}

/// What one monitor on one server has learnt about its dependence on the service.
#[derive(Clone, Debug)]
pub(super) struct Dependence {
    service: ServiceState,
    /// The monitor is taken to fail without the service: its type says so, or it was seen to.
    needs_service: bool,
    /// It has passed since the service was stopped.
    has_passed_without: bool,
    /// The present failure began while the service was not online, which may be its only cause.
    is_failure_expected: bool,
}

impl Dependence {
    pub(super) fn new(monitor: &MonitorConfig) -> Self {
        Self {
            service: ServiceState::Online,
            needs_service: !GENERAL_CHECKS.contains(&monitor.kind.type_name()),
            has_passed_without: false,
            is_failure_expected: false,
        }
    }

    /// Returns the previous state.
    pub(super) fn set_service(&mut self, service: ServiceState) -> ServiceState {
        self.has_passed_without &= self.service != ServiceState::Online;
        std::mem::replace(&mut self.service, service)
    }

    pub(super) fn service(&self) -> ServiceState {
        self.service
    }

    pub(super) fn on_pass(&mut self) {
        self.is_failure_expected = false;
        if self.service == ServiceState::Stopped {
            (self.has_passed_without, self.needs_service) = (true, false);
        }
    }

    /// `is_first`: the previous probe has not failed.
    pub(super) fn on_failure(&mut self, is_first: bool) {
        if is_first || self.service == ServiceState::Online {
            self.is_failure_expected = self.service != ServiceState::Online && !self.has_passed_without;
            self.needs_service |= self.is_failure_expected;
        }
    }

    pub(super) fn needs_service(&self) -> bool {
        self.needs_service
    }

    /// Whether recovery has to wait for the end of the service's start. The group cannot decide that alone: a program
    /// is up there before the registry shows the group online, and only then does the grace period begin.
    pub(super) fn defers_recovery(&self) -> bool {
        self.needs_service && self.service == ServiceState::Changing
    }

    pub(super) fn is_failure_expected(&self) -> bool {
        self.is_failure_expected
    }
}
