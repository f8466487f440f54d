//! Applies the beginning and the end of a group's maintenance, and restarts.

use super::{Change, operators::check_no_dependants};
use crate::{
    config::DependencyTarget,
    group::order::GroupOrder,
    ids::{GroupName, ResourceName, Revision},
    placement::dependency::{stopped_by, stopped_by_restart},
    reason::Reason,
    registry::{
        Author, Key, Refusal,
        maintenance::{Maintenance, MemberRestart},
        state::{StartEvent, Vacate},
    },
    time::WallTime,
};

impl Change<'_> {
    pub(super) fn begin_maintenance(
        &mut self,
        group: &GroupName,
        until: Option<WallTime>,
    ) -> Result<(), Refusal> {
        // A move under way would end with the group stopped.
        if self.group(group)?.ownership.value.release.is_some() && !self.state.in_maintenance(group) {
            return Err(Refusal::Busy(group.clone()));
        }
        let key = Key::Maintenance(group.clone());
        let item = self.updated_item(Maintenance { until }, key, |s| s.maintenance.get(group));
        self.state.maintenance.insert(group.clone(), item);
        Ok(())
    }

    pub(super) fn end_maintenance(&mut self, group: &GroupName) -> Result<(), Refusal> {
        self.group(group)?;
        if self.state.maintenance.remove(group).is_none() {
            return Err(Refusal::NotInMaintenance(group.clone()));
        }
        self.touch(Key::Maintenance(group.clone()));
        Ok(())
    }

    pub(super) fn check_not_in_maintenance(&self, group: &GroupName) -> Result<(), Refusal> {
        if self.state.in_maintenance(group) { Err(Refusal::InMaintenance(group.clone())) } else { Ok(()) }
    }

    /// A whole group is released with its own server as the destination, so that its dependants stop before it and
    /// return after it, as in a move. A member is restarted by the owner, within the epoch.
    pub(super) fn restart(
        &mut self,
        group: &GroupName,
        member: Option<&ResourceName>,
        force: bool,
        author: &Author,
    ) -> Result<(), Refusal> {
        let ownership = &self.group(group)?.ownership.value;
        let (Some(owner), epoch) = (ownership.owner.clone(), ownership.epoch) else {
            return Err(Refusal::NotRunning(group.clone()));
        };
        if ownership.release.is_some() || member.is_some() && self.state.member_restart(group).is_some() {
            return Err(Refusal::Busy(group.clone()));
        }
        self.check_not_in_maintenance(group)?;
        self.check_cluster_running()?;
        let stopped = match member {
            Some(member) => self.stopped_by_member(group, member),
            None => {
                self.check_may_run(group, &owner)?;
                stopped_by_restart(self.state, group)
            }
        };
        let stopped = stopped.ok_or_else(|| Refusal::CannotRestart(group.clone()))?;
        if !force {
            check_no_dependants(group, stopped)?;
        }
        if let Some(resource) = member.cloned() {
            let key = Key::Restart(group.clone());
            let item = self.updated_item(MemberRestart { epoch, resource }, key, |s| s.restarts.get(group));
            self.state.restarts.insert(group.clone(), item);
        } else {
            let reason = Reason::OperatorRestarted { by: author.to_string() };
            let release = Vacate { to: Some(owner), reason, event: StartEvent::Start };
            self.change_ownership(group, |o| o.release = Some(release));
        }
        Ok(())
    }

    /// The other groups whose stop dependency the restart of a member may take away; `None` if it is no member.
    pub(super) fn stopped_by_member(
        &self,
        group: &GroupName,
        member: &ResourceName,
    ) -> Option<Vec<GroupName>> {
        let config_of = |name: &GroupName| self.state.groups.get(name)?.config.as_ref().map(|c| &c.value);
        let config = config_of(group).filter(|config| config.resources.contains_key(member))?;
        let restarted = GroupOrder::of(config).with_dependents(std::slice::from_ref(member));
        let mut stopped = stopped_by(self.state, group);
        stopped.retain(|dependent| {
            let mut needs = config_of(dependent).into_iter().flat_map(|config| &config.stop);
            needs.any(|need| match &need.on {
                DependencyTarget::Resource(resource) => restarted.contains(resource),
                DependencyTarget::Type(_) => true,
            })
        });
        Some(stopped)
    }

    /// A late duplicate leaves a newer request alone.
    pub(super) fn member_restarted(&mut self, group: &GroupName, request: Revision) {
        if self.state.restarts.get(group).is_some_and(|item| item.modified == request) {
            self.state.restarts.remove(group);
            self.touch(Key::Restart(group.clone()));
        }
    }

    /// Drops the maintenance and the restart of a group that is deleted.
    pub(super) fn forget_requests(&mut self, group: &GroupName) {
        if self.state.maintenance.remove(group).is_some() {
            self.touch(Key::Maintenance(group.clone()));
        }
        if self.state.restarts.remove(group).is_some() {
            self.touch(Key::Restart(group.clone()));
        }
    }
}
