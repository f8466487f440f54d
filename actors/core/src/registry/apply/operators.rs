//! Applies requests to start, stop and move groups. They come from operators, or from the leader when it
//! starts a dependency.

use super::Change;
use crate::{
    drill::record::{DrillFault, DrillStep},
    ids::{GroupName, ServerName},
    placement::dependency::{stopped_by, stopped_by_move},
    reason::Reason,
    registry::{
        Author, Level, Proposal, Refusal,
        command::ClusterModeLabel,
        state::{ClusterMode, Failures, GroupState, StartEvent, Target, Vacate},
    },
};

impl Change<'_> {
    /// The leader starts dependencies, with a reason. Only an operator may restart a failed group or reset
    /// its failure counters.
    pub(super) fn start_group(
        &mut self,
        group: &GroupName,
        on: Option<&ServerName>,
        proposal: &Proposal,
    ) -> Result<(), Refusal> {
        let by_leader = matches!(proposal.author, Author::Leader(_));
        let entry = self.group(group)?;
        self.check_not_in_maintenance(group)?;
        if let Some(owner) = &entry.ownership.value.owner {
            let failed = entry.report.as_ref().is_some_and(|r| r.value.state == GroupState::Error);
            if entry.ownership.value.release.is_some() {
                return Err(Refusal::Busy(group.clone()));
            }
            if by_leader || !failed || on.is_some_and(|on| on != owner) {
                return Err(Refusal::AlreadyRuns { group: group.clone(), server: owner.clone() });
            }
        }
        self.check_enabled(group)?;
        if let Some(server) = on {
            self.check_may_run(group, server)?;
            if !by_leader {
                self.state.check_rules(group, server)?;
            }
        }
        self.check_cluster_running()?;
        let reason = if by_leader {
            proposal.reason.clone().unwrap_or(Reason::StillWanted)
        } else {
            Reason::OperatorStarted { by: proposal.author.to_string() }
        };
        let start = Vacate { to: on.cloned(), reason, event: StartEvent::Start };
        self.change_target(group, Target::Online);
        if !by_leader {
            self.change_failures(group, |f| *f = Failures::default());
        }
        self.change_ownership(group, |o| {
            // A group in Error is released first, so that it starts again from its first resource.
            if o.owner.is_some() { o.release = Some(start) } else { o.vacated = Some(start) }
        });
        Ok(())
    }

    pub(super) fn stop_group(
        &mut self,
        group: &GroupName,
        force: bool,
        proposal: &Proposal,
    ) -> Result<(), Refusal> {
        let entry = self.group(group)?;
        let owned = entry.ownership.value.owner.is_some();
        if entry.target.value == Target::Offline && !owned {
            return Err(Refusal::NotRunning(group.clone()));
        }
        if owned && !force {
            check_no_dependants(group, stopped_by(self.state, group))?;
        }
        let reason = Reason::OperatorStopped { by: proposal.author.to_string() };
        self.change_target(group, Target::Offline);
        self.change_ownership(group, |o| {
            let stop = Vacate { to: None, reason, event: StartEvent::Start };
            if o.owner.is_some() { o.release = Some(stop) } else { o.vacated = Some(stop) }
        });
        Ok(())
    }

    pub(super) fn move_group(
        &mut self,
        group: &GroupName,
        to: Option<&ServerName>,
        force: bool,
        proposal: &Proposal,
    ) -> Result<(), Refusal> {
        let ownership = &self.group(group)?.ownership.value;
        let Some(owner) = ownership.owner.clone() else {
            return Err(Refusal::NotRunning(group.clone()));
        };
        if ownership.release.is_some() {
            return Err(Refusal::Busy(group.clone()));
        }
        self.check_not_in_maintenance(group)?;
        let to = match to {
            Some(to) if *to == owner => {
                return Err(Refusal::AlreadyRuns { group: group.clone(), server: owner });
            }
            Some(to) => {
                self.check_may_run(group, to)?;
                self.check_promotable(group, to)?;
                self.state.check_rules(group, to)?;
                to.clone()
            }
            None => self.next_server(group, &owner, force)?,
        };
        self.check_cluster_running()?;
        if !force {
            check_no_dependants(group, stopped_by_move(self.state, group, &to))?;
        }
        let reason = Reason::OperatorMoved { by: proposal.author.to_string() };
        self.change_ownership(group, |o| {
            o.release = Some(Vacate { to: Some(to), reason, event: StartEvent::Start });
        });
        Ok(())
    }

    /// The default destination: the next allowed server, preferably one to which the group's dependants can
    /// follow.
    fn next_server(&self, group: &GroupName, owner: &ServerName, force: bool) -> Result<ServerName, Refusal> {
        let listed = self.group(group)?.config.as_ref().map(|c| c.value.servers.clone()).unwrap_or_default();
        let able: Vec<ServerName> = listed
            .into_iter()
            .filter(|server| server != owner && self.check_may_run(group, server).is_ok())
            .filter(|server| self.check_promotable(group, server).is_ok())
            .filter(|server| self.state.check_rules(group, server).is_ok())
            .collect();
        let follow = |server: &&ServerName| force || stopped_by_move(self.state, group, server).is_empty();
        let chosen = able.iter().find(follow).or_else(|| able.first());
        chosen.cloned().ok_or_else(|| Refusal::NowhereToGo(group.clone()))
    }

    pub(super) fn reset_failures(&mut self, group: &GroupName) -> Result<(), Refusal> {
        self.group(group)?;
        self.change_failures(group, |f| *f = Failures::default());
        self.forget_failed_starts_of(group);
        // The owner retries in place before any failover.
        if self.state.level() >= Level::PATIENCE {
            self.clear_reported_failure(group);
        }
        Ok(())
    }

    pub(super) fn drill(
        &mut self,
        group: &GroupName,
        step: &DrillStep,
        proposal: &Proposal,
    ) -> Result<(), Refusal> {
        let next = step.applied_to(self.state, group, &proposal.author, self.at)?;
        if let DrillStep::Begin { fault: DrillFault::Move, .. } = step {
            self.move_group(group, None, false, proposal)?;
        }
        let before = std::mem::replace(&mut self.state.drill, next);
        if let (DrillStep::End { restore: true, .. }, Some(drill)) = (step, before) {
            for (group, baseline) in drill.groups {
                self.change_failures(&group, |failures| *failures = baseline.failures);
            }
        }
        // The record has no key of its own; this one lists the step in the group's history.
        self.touch(crate::registry::Key::Failures(group.clone()));
        Ok(())
    }

    pub(super) fn check_cluster_running(&self) -> Result<(), Refusal> {
        match self.state.cluster_mode() {
            ClusterMode::Running => Ok(()),
            mode => Err(Refusal::WrongMode(ClusterModeLabel(mode))),
        }
    }
}

/// Refuses a change that would stop dependants.
pub(super) fn check_no_dependants(group: &GroupName, dependents: Vec<GroupName>) -> Result<(), Refusal> {
    if dependents.is_empty() {
        Ok(())
    } else {
        Err(Refusal::StopsOthers { group: group.clone(), dependents })
    }
}
