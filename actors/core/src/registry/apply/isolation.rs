//! Applies the commands of level 12: revoked groups (R45), announced pauses, and exempt groups (R44).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::Change;
use crate::{
    config::QuorumLoss,
    group::isolation::is_pinned,
    ids::{Epoch, GroupName, Incarnation, ServerName},
    membership::fencing::is_guarded,
    reason::Reason,
    registry::{
        Key, Level, Refusal,
        state::{GroupAssignment, StartEvent, Target},
    },
    time::WallTime,
};

impl Change<'_> {
    /// Always changes the presence, which voids every copy of this proposal that is still in flight. A group that
    /// has changed hands since the decision is left alone.
    pub(super) fn revoke_groups(
        &mut self,
        server: &ServerName,
        incarnation: Incarnation,
        groups: &BTreeMap<GroupName, Epoch>,
        reason: Option<&Reason>,
    ) -> Result<(), Refusal> {
        self.check_not_ended(server, incarnation)?;
        let revision = self.state.revision.next();
        self.change_presence(server, |p| p.revoked = Some(revision));
        if is_guarded(self.state, server) {
            return Ok(()); // R36: it has been given a fencing device since the decision
        }
        self.state.claims.remove_all_of(server, self.state.retired_epoch);
        let is_lost = self.state.level() >= Level::AWAITED;
        for (group, epoch) in groups {
            let is_exempt = self.group(group).is_ok_and(|entry| entry.ownership.value.exempt);
            if self.check_owner(group, server, *epoch).is_ok() && (is_lost || !is_exempt) {
                self.vacate(group, &Reason::ServerGone { server: server.clone() });
            }
        }
        if is_lost && self.is_up(server) {
            self.mark_awaited(
                server,
                reason.cloned().unwrap_or(Reason::LeaseRanOut { silent: Duration::ZERO }),
            );
        }
        Ok(())
    }

    pub(super) fn server_pause(
        &mut self,
        server: &ServerName,
        until: Option<WallTime>,
    ) -> Result<(), Refusal> {
        if !self.presence(server)?.up {
            return Err(Refusal::ServerDown(server.clone()));
        }
        self.change_presence(server, |p| p.paused_until = until);
        Ok(())
    }

    pub(super) fn rode_through(
        &mut self,
        server: &ServerName,
        incarnation: Incarnation,
    ) -> Result<(), Refusal> {
        self.check_incarnation(server, incarnation)?;
        self.change_presence(server, |p| p.revoked = None);
        Ok(())
    }

    pub(super) fn may_be_exempt(&self, group: &GroupName, server: &ServerName) -> bool {
        let config = self.state.groups.get(group).and_then(|entry| entry.config.as_ref());
        self.state.level() >= Level::ISOLATION
            && config.is_some_and(|config| is_pinned(&config.value, server))
    }

    pub(super) fn end_exemption(&mut self, group: &GroupName, epoch: Epoch) -> Result<(), Refusal> {
        self.owner_at(group, epoch)?;
        self.change_ownership(group, |o| o.exempt = false);
        Ok(())
    }

    /// Nothing runs on this server any more, so its exempt groups are free.
    pub(super) fn end_exemptions_of(&mut self, server: &ServerName) {
        for group in self.retained_by(server) {
            self.clear_held(&group);
            self.change_ownership(&group, |o| (o.exempt, o.release) = (false, None));
        }
    }

    /// The server is back without a reboot. It owns its exempt groups again, in their old epochs, and so adopts
    /// or stops what still runs.
    pub(super) fn restore_exempt(&mut self, server: &ServerName) {
        let reason = Reason::ServerStarted { server: server.clone() };
        let assigned = GroupAssignment { reason, event: StartEvent::Start, at: self.at };
        for group in self.retained_by(server) {
            let Some(entry) = self.state.groups.get_mut(&group) else { continue };
            let is_wanted = entry.target.value == Target::Online;
            if entry.report.take().is_some() {
                self.touch(Key::Report(group.clone()));
            }
            self.change_ownership(&group, |o| {
                (o.owner, o.assigned) = (Some(server.clone()), Some(assigned.clone()));
                o.release = o.release.take().or(o.vacated.take()).filter(|_| !is_wanted);
            });
        }
    }

    fn retained_by(&self, server: &ServerName) -> Vec<GroupName> {
        self.state
            .groups
            .keys()
            .filter(|group| self.state.retained_on(group) == Some(server))
            .cloned()
            .collect()
    }

    /// The cluster has reached level 12. Earlier levels store the default `on_quorum_loss` as `stop`, so only the
    /// operator's file tells the two apart: if it asks for `stop` nowhere, the groups take the new default. So do those
    /// of a configuration from before files were stored. An empty text stands for a file that was too long to keep.
    pub(super) fn begin_isolation(&mut self) {
        let asks_for_stop = |text: &str| {
            let values = text.split("on_quorum_loss").skip(1).filter_map(|rest| rest.lines().next());
            text.is_empty() || values.into_iter().any(|value| value.contains("stop"))
        };
        let last = self.state.versions.back_mut();
        if let Some(last) = last.filter(|last| !last.text.as_deref().is_some_and(asks_for_stop)) {
            let groups = &mut Arc::make_mut(last).config.groups;
            let stopping = groups.values_mut().filter(|group| group.on_quorum_loss == QuorumLoss::Stop);
            stopping.for_each(|group| group.on_quorum_loss = QuorumLoss::Isolate);
            groups.clone().iter().for_each(|(name, group)| self.set_unit(name, group));
        }
        let pinned = self.state.groups.iter().filter(|(name, entry)| {
            entry.ownership.value.owner.as_ref().is_some_and(|owner| self.may_be_exempt(name, owner))
        });
        for group in pinned.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.change_ownership(&group, |o| o.exempt = true);
        }
    }
}
