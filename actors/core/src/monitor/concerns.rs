//! Resolves a monitor's recovery target to the resources on one server.

use crate::{
    config::{MonitorConfig, MonitorKind, RecoveryTarget},
    ids::{GroupName, ResourceName, ServerName},
    registry::State,
};

/// The units of `server` that the monitor recovers, each with the affected resources. Empty if the server
/// owns none, so a failed ping on a passive server moves nothing. Also excludes units that are being
/// released, and monitors without a recovery action.
#[must_use]
pub fn concerns(
    state: &State,
    monitor: &MonitorConfig,
    server: &ServerName,
) -> Vec<(GroupName, Vec<ResourceName>)> {
    if is_report_only(monitor) {
        return Vec::new();
    }
    concerned(state, monitor, server)
}

/// Like [`concerns`], but also for monitors without a recovery action.
pub(super) fn concerned(
    state: &State,
    monitor: &MonitorConfig,
    server: &ServerName,
) -> Vec<(GroupName, Vec<ResourceName>)> {
    let owned = state.groups.iter().filter(|(_, group)| {
        let ownership = &group.ownership.value;
        ownership.owner.as_ref() == Some(server) && ownership.release.is_none()
    });
    let concerned = owned.map(|(name, _)| (name.clone(), recovery_targets(state, monitor, name)));
    concerned.filter(|(_, resources)| !resources.is_empty()).collect()
}

/// Whether the monitor only reports. That never holds for a `pid` monitor, since a program's exit always
/// affects its unit, nor for an external one, which other servers must cross-check even if only a `multi`
/// monitor uses it.
fn is_report_only(monitor: &MonitorConfig) -> bool {
    monitor.recovery.is_nothing() && monitor.kind != MonitorKind::Pid && !monitor.kind.is_outside()
}

/// Whether the monitor's recovery target includes a resource of a unit, on any server.
pub(super) fn recovers(state: &State, monitor: &MonitorConfig, unit: &GroupName) -> bool {
    !recovery_targets(state, monitor, unit).is_empty()
}

fn recovery_targets(state: &State, monitor: &MonitorConfig, unit: &GroupName) -> Vec<ResourceName> {
    let config = state.groups.get(unit).and_then(|group| group.config.as_ref());
    let resources = config.into_iter().flat_map(|config| config.value.resources.keys());
    let only = |resource: &&ResourceName| match &monitor.recovery.target {
        RecoveryTarget::Resource(only) => *resource == only,
        RecoveryTarget::Group(only) => unit == only,
        RecoveryTarget::Cluster => true,
    };
    resources.filter(only).cloned().collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        config::{
            ExecConfig, FinalAction, GroupConfig, MonitorTiming, RecoveryConfig, ResourceConfig, ResourceKind,
        },
        ids::Revision,
        reason::Reason,
        registry::{
            Item,
            state::{Failures, GroupEntry, Ownership, StartEvent, Target, Vacate},
        },
        time::WallTime,
    };

    fn item<T>(value: T) -> Item<T> {
        Item { value, created: Revision(1), modified: Revision(1), at: WallTime(0) }
    }

    /// `web` (ip, db) and `db#1` (db) on kiki, `mail` (post) on lala, `old` (db) leaving kiki.
    fn state() -> State {
        let mut state = State::default();
        for (name, owner, resources, leaves) in [
            ("web", "kiki", &["db", "ip"][..], false),
            ("db#1", "kiki", &["db"][..], false),
            ("mail", "lala", &["post"][..], false),
            ("old", "kiki", &["db"][..], true),
        ] {
            let resource = || ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(Vec::new())));
            let resources = resources.iter().map(|name| ((*name).into(), resource())).collect();
            let vacate = Vacate { to: None, reason: Reason::StillWanted, event: StartEvent::Start };
            let ownership = Ownership {
                owner: Some(owner.into()),
                release: leaves.then_some(vacate),
                ..Ownership::default()
            };
            let entry = GroupEntry {
                config: Some(item(GroupConfig { resources, ..GroupConfig::default() }).into()),
                target: item(Target::Online),
                ownership: item(ownership),
                report: None,
                failures: item(Failures::default()),
                facts: Default::default(),
            };
            state.groups.insert(name.into(), entry);
        }
        state
    }

    /// The resources that a monitor with this target affects on a server: `group: resources; …`.
    fn concerned(target: RecoveryTarget, server: &str) -> String {
        concerned_by(MonitorKind::Pid, 0, target, server)
    }

    fn concerned_by(kind: MonitorKind, failovers: u32, target: RecoveryTarget, server: &str) -> String {
        let monitor = MonitorConfig {
            comment: String::new(),
            kind,
            interval: Duration::from_secs(5),
            timeout: Duration::from_secs(60),
            retries: 0,
            start_delay: Duration::ZERO,
            timing: MonitorTiming::Always,
            target: None,
            nice: 0,
            servers: Vec::new(),
            recovery: RecoveryConfig { target, restarts: 0, failovers, last: FinalAction::None },
        };
        let units = concerns(&state(), &monitor, &server.into()).into_iter().map(|(group, resources)| {
            let resources: String = resources.iter().map(|resource| format!(" {resource}")).collect();
            format!("{group}:{resources}")
        });
        units.collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn only_the_target_resource_is_recovered_in_place() {
        assert_eq!(concerned(RecoveryTarget::Resource("db".into()), "kiki"), "db#1: db; web: db");
        assert_eq!(concerned(RecoveryTarget::Resource("other".into()), "kiki"), "");
    }

    #[test]
    fn a_group_is_recovered_whole_and_only_by_its_owner() {
        assert_eq!(concerned(RecoveryTarget::Group("web".into()), "kiki"), "web: db ip");
        assert_eq!(concerned(RecoveryTarget::Group("web".into()), "lala"), "");
        assert_eq!(concerned(RecoveryTarget::Group("old".into()), "kiki"), "");
    }

    #[test]
    fn the_cluster_is_every_unit_on_the_server_that_found_it() {
        assert_eq!(concerned(RecoveryTarget::Cluster, "kiki"), "db#1: db; web: db ip");
        assert_eq!(concerned(RecoveryTarget::Cluster, "lala"), "mail: post");
        assert_eq!(concerned(RecoveryTarget::Cluster, "mimi"), "");
    }

    #[test]
    fn a_display_only_monitor_has_no_recovery_target() {
        let probe = || MonitorKind::Exec { command: vec!["look".into()], user: None, directory: None };
        assert_eq!(concerned_by(probe(), 1, RecoveryTarget::Group("web".into()), "kiki"), "web: db ip");
        assert_eq!(concerned_by(probe(), 0, RecoveryTarget::Group("web".into()), "kiki"), "");
    }
}
