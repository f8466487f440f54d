//! Applies changes of a group's ownership: assignment, release request and release (R13).

use super::Change;
use crate::{
    config::FinalAction,
    ids::{Epoch, GroupName, ResourceName, ServerName},
    planted::{self, Planted},
    reason::Reason,
    registry::{
        Proposal, Refusal,
        command::Charge,
        state::{AfterStop, GroupAssignment, ServerMode, StartEvent, Vacate},
    },
};

impl Change<'_> {
    pub(super) fn assign(
        &mut self,
        group: &GroupName,
        server: &ServerName,
        epoch: Epoch,
        event: StartEvent,
        proposal: &Proposal,
    ) -> Result<(), Refusal> {
        let ownership = &self.group(group)?.ownership.value;
        // R13: a new owner only after the old one has released the group or provably ended.
        if let Some(owner) = ownership.owner.as_ref().or(self.state.retained_on(group)) {
            return Err(Refusal::StillOwned { group: group.clone(), owner: owner.clone() });
        }
        if epoch != ownership.epoch.next() {
            return Err(Refusal::OtherEpoch { group: group.clone(), named: epoch, current: ownership.epoch });
        }
        self.check_may_run(group, server)?;
        let assigned = GroupAssignment {
            reason: proposal.reason.clone().unwrap_or(Reason::StillWanted),
            event,
            at: proposal.at,
        };
        let exempt = self.may_be_exempt(group, server);
        self.change_ownership(group, |o| {
            o.epoch = epoch;
            o.exempt = exempt;
            o.owner = Some(server.clone());
            o.assigned = Some(assigned);
            o.release = None;
            o.vacated = None;
        });
        Ok(())
    }

    pub(super) fn release(
        &mut self,
        group: &GroupName,
        epoch: Epoch,
        to: Option<&ServerName>,
        event: StartEvent,
        charge: Option<&Charge>,
        reason: Option<&Reason>,
    ) -> Result<(), Refusal> {
        let owner = self.owner_at(group, epoch)?;
        if self.group(group)?.ownership.value.release.is_some() {
            return Err(Refusal::Busy(group.clone()));
        }
        // The destination cannot take it, so the stop would be pointless.
        if let Some(to) = to.filter(|to| self.state.standby(to).is_some()) {
            return Err(Refusal::OnStandby(to.clone()));
        }
        if let Some(charge) = charge {
            self.change_failures(group, |f| match charge {
                Charge::Resource(resource) => f.of_mut(resource, &owner).failovers += 1,
                Charge::Monitor(monitor) => f.of_monitor_mut(monitor, &owner).failovers += 1,
            });
        }
        let reason = reason.cloned().unwrap_or(Reason::StillWanted);
        let release = Vacate { to: to.cloned(), reason, event };
        self.change_ownership(group, |o| o.release = Some(release));
        if planted::is(Planted::WishIsRelease) {
            return self.released(group, epoch, &owner);
        }
        Ok(())
    }

    pub(super) fn released(
        &mut self,
        group: &GroupName,
        epoch: Epoch,
        server: &ServerName,
    ) -> Result<(), Refusal> {
        self.check_owner(group, server, epoch)?;
        self.note_released(group);
        self.clear_held(group);
        self.change_ownership(group, |o| {
            o.previous = o.owner.take();
            (o.assigned, o.exempt) = (None, false);
            o.vacated = o.release.take();
        });
        Ok(())
    }

    /// The server has provably ended: its groups become unowned.
    pub(super) fn vacate_all_of(&mut self, server: &ServerName, reason: &Reason) {
        let groups: Vec<GroupName> = self.state.owned_by(server).map(|(name, _)| name.clone()).collect();
        groups.iter().for_each(|group| self.vacate(group, reason));
    }

    /// Takes a group from an owner that can no longer act on it, unless it is exempt (R44).
    pub(super) fn vacate(&mut self, group: &GroupName, reason: &Reason) {
        self.note_lost(group);
        if self.group(group).is_ok_and(|entry| !entry.ownership.value.exempt) {
            self.clear_held(group);
        }
        self.change_ownership(group, |o| {
            o.previous = o.owner.take();
            o.assigned = None;
            o.exempt &= !planted::is(Planted::ExemptFailsOver);
            // A move in progress keeps its destination.
            o.vacated = Some(o.release.take().unwrap_or_else(|| Vacate {
                to: None,
                reason: reason.clone(),
                event: StartEvent::Failover,
            }));
        });
    }

    /// The final action, which is the last escalation step.
    pub(super) fn final_action(
        &mut self,
        group: &GroupName,
        epoch: Epoch,
        resource: &ResourceName,
        action: FinalAction,
    ) -> Result<(), Refusal> {
        let owner = self.owner_at(group, epoch)?;
        self.change_failures(group, |f| {
            f.of_mut(resource, &owner); // shown, even when nothing was counted
        });
        let after = match action {
            FinalAction::None => None,
            FinalAction::Stop => Some(AfterStop::Nothing),
            FinalAction::StopAndReboot => Some(AfterStop::Reboot),
            FinalAction::Reset => Some(AfterStop::Reset),
            FinalAction::StopAndPowerOff => Some(AfterStop::PowerOff),
        };
        if let Some(after) = after {
            self.change_presence(&owner, |p| p.mode = ServerMode::Leaving(after));
        }
        Ok(())
    }
}
