//! The service that a monitor with `timing = "always"` checks. Such a monitor fails whenever that service is stopped.

use std::net::IpAddr;

use crate::{
    config::{GroupConfig, MonitorConfig, MonitorKind, MonitorTiming, ResourceKind},
    ids::{GroupName, ServerName},
    registry::{
        Item, State,
        state::{GroupEntry, GroupReport, GroupState},
    },
    verdict::services::{Watched, tests_service},
};

/// The types of monitors whose result does not depend on any service.
const SERVER_CHECKS: [&str; 2] = ["nic", "user_space"];

/// Whether the service that a monitor checks from `server` is online. `true` for any other monitor.
#[must_use]
pub fn is_service_online(state: &State, monitor: &MonitorConfig, server: &ServerName) -> bool {
    group_of(state, monitor, server).is_none_or(|(_, group)| online_report(group).is_some())
}

/// The owner's report, if the group is online.
pub(super) fn online_report(group: &GroupEntry) -> Option<&Item<GroupReport>> {
    let (ownership, report) = (&group.ownership.value, group.report.as_ref()?);
    let is_current = ownership.owner.is_some() && report.value.epoch == ownership.epoch;
    (is_current && report.value.state == GroupState::Online).then_some(report)
}

pub(super) fn group_of<'a>(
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
