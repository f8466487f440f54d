//! Remembers on which servers a resource's last start has failed. Failure counts expire, but such a server stays
//! [unready](crate::internal::rehearsal) until a start succeeds there, or an operator resets the group.

use std::collections::{BTreeMap, BTreeSet};

use super::Change;
use crate::{
    ids::{GroupName, ResourceName, ServerName},
    internal::rehearsal::FAILED_STARTS,
    registry::{
        Level,
        state::{GroupReport, ResourceState},
    },
    time::WallTime,
};

impl Change<'_> {
    pub(super) fn remember_failed_start(
        &mut self,
        group: &GroupName,
        resource: &ResourceName,
        server: &ServerName,
    ) {
        let config = self.state.groups.get(group).and_then(|entry| entry.config.as_ref());
        let Some(member) = config.and_then(|config| config.value.resources.get(resource)) else { return };
        // A healthy replica refuses its promotion while another one is ahead of it.
        if !member.kind.promotes().is_some_and(|promoted| self.state.is_postgresql(promoted)) {
            let at = self.at;
            self.change_failed_starts(server, |failed| {
                failed.insert(resource.clone(), at);
            });
        }
    }

    /// Forgets the failed starts of the resources that now run on the reporting server.
    pub(super) fn forget_recovered_starts(&mut self, report: &GroupReport) {
        let runs = |resource: &ResourceName| {
            let state = report.resources.get(resource).map(|it| it.state);
            matches!(state, Some(ResourceState::Online | ResourceState::Intermediate))
        };
        self.change_failed_starts(&report.server, |failed| failed.retain(|resource, _| !runs(resource)));
    }

    /// Forgets the failed starts of a group's resources on all its servers.
    pub(super) fn forget_failed_starts_of(&mut self, group: &GroupName) {
        let Some(config) = self.state.groups.get(group).and_then(|entry| entry.config.clone()) else {
            return;
        };
        for server in &config.value.servers {
            self.change_failed_starts(server, |failed| {
                failed.retain(|resource, _| !config.value.resources.contains_key(resource));
            });
        }
    }

    /// A resource that is added later under the name of a removed one must not inherit its failures.
    pub(super) fn forget_failed_starts_of_removed(&mut self) {
        if !self.state.notes.contains_key(FAILED_STARTS.name()) {
            return;
        }
        let configs = self.state.groups.values().filter_map(|entry| entry.config.as_ref());
        let configured: BTreeSet<ResourceName> =
            configs.flat_map(|config| config.value.resources.keys().cloned()).collect();
        for server in Vec::from_iter(self.state.servers.keys().cloned()) {
            self.change_failed_starts(&server, |failed| {
                failed.retain(|resource, _| configured.contains(resource))
            });
        }
    }

    fn change_failed_starts(
        &mut self,
        server: &ServerName,
        change: impl FnOnce(&mut BTreeMap<ResourceName, WallTime>),
    ) {
        let before = FAILED_STARTS.get(self.state, Some(server)).unwrap_or_default();
        let mut failed = before.clone();
        change(&mut failed);
        if failed != before && self.state.level() >= Level::REHEARSALS {
            let text = (!failed.is_empty()).then(|| FAILED_STARTS.encode(&failed));
            // Only a server that has joined can have reported a start.
            let _cannot_be_refused =
                self.set_attribute(FAILED_STARTS.name(), Some(server), text.as_ref(), false);
        }
    }
}
