//! Applies an operator's stop and start of a non-critical member.

use std::collections::BTreeSet;

use super::{Change, operators::check_no_dependants};
use crate::{
    ids::{GroupName, ResourceName},
    internal::non_critical::{STOPPED_MEMBERS, is_non_critical, stopped_members},
    registry::Refusal,
};

impl Change<'_> {
    pub(super) fn stop_member(
        &mut self,
        group: &GroupName,
        member: &ResourceName,
        force: bool,
    ) -> Result<(), Refusal> {
        self.group(group)?;
        self.check_not_in_maintenance(group)?;
        self.check_cluster_running()?;
        // The caller has checked this, so a push has overtaken the request.
        let dependents =
            self.stopped_by_member(group, member).filter(|_| is_non_critical(self.state, member));
        let dependents = dependents.ok_or_else(|| Refusal::Busy(group.clone()))?;
        if !force {
            check_no_dependants(group, dependents)?;
        }
        let mut stopped = stopped_members(self.state);
        stopped.insert(member.clone());
        self.store_stopped_members(&stopped)
    }

    pub(super) fn start_member(&mut self, group: &GroupName, member: &ResourceName) -> Result<(), Refusal> {
        self.group(group)?;
        self.check_not_in_maintenance(group)?;
        self.check_cluster_running()?;
        let mut stopped = stopped_members(self.state);
        stopped.remove(member);
        self.store_stopped_members(&stopped)
    }

    /// A stop ends when a push removes the member, or makes it critical.
    pub(super) fn forget_stops_of_critical_members(&mut self) {
        let mut stopped = stopped_members(self.state);
        stopped.retain(|member| is_non_critical(self.state, member));
        let _cannot_be_refused = self.store_stopped_members(&stopped);
    }

    fn store_stopped_members(&mut self, stopped: &BTreeSet<ResourceName>) -> Result<(), Refusal> {
        if *stopped == stopped_members(self.state) {
            return Ok(());
        }
        self.set_entry(&STOPPED_MEMBERS, None, Some(stopped).filter(|stopped| !stopped.is_empty()))
    }
}
