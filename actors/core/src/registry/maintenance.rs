//! Groups in maintenance, and restarts of single members that operators have requested. Both need level 14.

pub use super::state::maintenance::{Maintenance, MemberRestart};
use super::{
    Item, State,
    state::{ClusterMode, GroupEntry},
};
use crate::{
    config::{MonitorConfig, RecoveryTarget},
    ids::{GroupName, ResourceName, ServerName},
};

impl State {
    /// Whether a group is in maintenance. A timed maintenance lasts until the leader has committed its end.
    #[must_use]
    pub fn in_maintenance(&self, group: &GroupName) -> bool {
        self.maintenance_of(group).is_some()
    }

    /// Whether a group is in maintenance, or the whole cluster is suspended.
    #[must_use]
    pub fn is_unmanaged(&self, group: &GroupName) -> bool {
        self.cluster_mode() == ClusterMode::Suspended || self.in_maintenance(group)
    }

    /// A group's maintenance. A promoted instance shares that of the group with its role: both are one process.
    #[must_use]
    pub fn maintenance_of(&self, group: &GroupName) -> Option<&Maintenance> {
        if self.maintenance.is_empty() {
            return None;
        }
        let of_role = || {
            let instance = self.groups.get(group)?.config.as_ref()?.value.instance.as_ref()?;
            let server = instance.bound.as_ref()?;
            self.maintenance.iter().find_map(|(name, item)| {
                promotes_on(self.groups.get(name)?, &instance.resource, server).then_some(item)
            })
        };
        self.maintenance.get(group).or_else(of_role).map(|item| &item.value)
    }

    /// Whether a monitor is paused on `server`, because the cluster is suspended or because what it watches or
    /// recovers is in maintenance.
    #[must_use]
    pub fn pauses_monitor(&self, monitor: &MonitorConfig, server: &ServerName) -> bool {
        let concerns = |name: &GroupName| {
            let Some(entry) = self.groups.get(name) else { return false };
            let Some(config) = entry.config.as_ref().map(|config| &config.value) else { return false };
            // The other instances of a resource stay monitored.
            let applies_here = config.instance.is_none() || last_server(entry) == Some(server);
            let has = |resource: &ResourceName| {
                applies_here && config.resources.contains_key(resource)
                    || promotes_on(entry, resource, server)
            };
            monitor.target.as_ref().is_some_and(has)
                || match &monitor.recovery.target {
                    RecoveryTarget::Resource(resource) => has(resource),
                    RecoveryTarget::Group(group) => group == name,
                    RecoveryTarget::Cluster => false,
                }
        };
        self.cluster_mode() == ClusterMode::Suspended || self.maintenance.keys().any(concerns)
    }

    /// The restart of a member that the group's owner has not finished.
    #[must_use]
    pub fn member_restart(&self, group: &GroupName) -> Option<&Item<MemberRestart>> {
        let request = self.restarts.get(group)?;
        let ownership = &self.groups.get(group)?.ownership.value;
        let is_current = ownership.epoch == request.value.epoch
            && ownership.owner.is_some()
            && ownership.release.is_none();
        is_current.then_some(request)
    }
}

fn last_server(entry: &GroupEntry) -> Option<&ServerName> {
    let ownership = &entry.ownership.value;
    ownership.owner.as_ref().or(ownership.previous.as_ref())
}

/// Whether a group promotes the instance of `resource` on `server`, or did so last.
fn promotes_on(entry: &GroupEntry, resource: &ResourceName, server: &ServerName) -> bool {
    let mut members = entry.config.iter().flat_map(|config| config.value.resources.values());
    last_server(entry) == Some(server)
        && members.any(|member| member.kind.promotes() == Some(resource.as_str()))
}
