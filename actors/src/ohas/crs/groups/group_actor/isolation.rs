//! Keeps an isolation from counting as a failure of the group's resources (R43).
//!
//! While it lasts, the group does nothing: results are discarded and exits are noted. Afterwards the interrupted
//! operations are repeated, and the resources that did not survive start again, in a maintenance too (R48).

use std::{collections::BTreeSet, time::Duration};

use tasuki_core::{
    group::{lifecycle::Event, resume::restored_in_maintenance},
    ids::ResourceName,
    time::Timestamp,
};

use super::{GroupMsg, State};
use crate::{
    context::Context,
    ohas::crs::agents::resource_actor::{Outcome, ResourceNotice},
};

/// What an isolation has done to a group.
pub(super) struct Interruptions {
    /// The end of the last isolation that was noted.
    resumed_at: Option<Timestamp>,
    /// How long the isolations lasted that the group has not made up for yet.
    lasted: Option<Duration>,
    stopped: BTreeSet<ResourceName>,
    /// Those of `stopped` that the guard has reported. An administrator may have ended the others.
    by_guard: BTreeSet<ResourceName>,
    /// The resources whose answers were discarded.
    unanswered: BTreeSet<ResourceName>,
    /// The resources that start again although the group is in maintenance.
    pub(super) restoring: BTreeSet<ResourceName>,
}

impl Interruptions {
    pub(super) fn new(context: &Context) -> Self {
        let resumed_at = context.isolation.borrow().resumed.as_ref().map(|resumed| resumed.at);
        Self {
            resumed_at,
            lasted: None,
            stopped: BTreeSet::new(),
            by_guard: BTreeSet::new(),
            unanswered: BTreeSet::new(),
            restoring: BTreeSet::new(),
        }
    }
}

impl State {
    /// Returns the message if it is to be handled now.
    pub(super) fn unless_interrupted(&mut self, message: GroupMsg) -> Option<GroupMsg> {
        let resumed = self.context.isolation.borrow().resumed.clone();
        let resumed = resumed.filter(|resumed| Some(resumed.at) != self.interruptions.resumed_at);
        let is_isolated = self.context.is_isolated();
        // A message that arrives before the end of an isolation is noticed may still be its result.
        let message = if is_isolated || resumed.is_some() { self.intercept(message) } else { Some(message) };
        if let Some(resumed) = resumed {
            let noted = &mut self.interruptions;
            let own = resumed.stopped.iter().filter(|(group, _)| *group == self.group);
            noted.by_guard.extend(own.map(|(_, resource)| resource.clone()));
            noted.stopped.extend(noted.by_guard.iter().cloned());
            noted.resumed_at = Some(resumed.at);
            noted.lasted = Some(noted.lasted.unwrap_or_default() + resumed.isolated_for);
        }
        let Interruptions { lasted, stopped, unanswered, .. } = &self.interruptions;
        if !is_isolated && (lasted.is_some() || !stopped.is_empty() || !unanswered.is_empty()) {
            self.resume();
        }
        message
    }

    fn intercept(&mut self, message: GroupMsg) -> Option<GroupMsg> {
        match message {
            GroupMsg::Agent(ResourceNotice::Outcome(resource, epoch, outcome))
                if epoch == self.epoch && !matches!(outcome, Outcome::Missing(_)) =>
            {
                let noted = match outcome {
                    Outcome::Ended(_) if self.is_watched(&resource) => &mut self.interruptions.stopped,
                    Outcome::Ended(_) | Outcome::Checked(_) => return None,
                    _ => &mut self.interruptions.unanswered,
                };
                noted.insert(resource);
                None
            }
            // The registry is read afterwards, and a failure that lasts is reported again.
            GroupMsg::Registry | GroupMsg::Tick | GroupMsg::Found { stands: false, .. } => None,
            other => Some(other),
        }
    }

    fn resume(&mut self) {
        let mut stopped = std::mem::take(&mut self.interruptions.stopped);
        let by_guard = std::mem::take(&mut self.interruptions.by_guard);
        let isolated_for = self.interruptions.lasted.take().unwrap_or_default();
        self.pending.values_mut().for_each(|pending| pending.at = pending.at + isolated_for);
        for resource in &std::mem::take(&mut self.interruptions.unanswered) | &stopped {
            if let Some(pending) = self.pending.get(&resource).copied() {
                self.send_request(&resource, pending.ask);
            } else if let Some(runs) = self.probe_results.get_mut(&resource).filter(|_| !self.begun) {
                *runs &= !stopped.contains(&resource);
            }
        }
        if self.is_suspended() && !stopped.is_empty() {
            let mut had_processes = self.context.ports.guard.had_processes(&self.group);
            let is_port =
                |name| self.lifecycle.config().resources.get(name).is_some_and(|it| it.kind.is_health_port());
            for name in stopped.difference(&by_guard).filter(|name| !is_port(*name)) {
                had_processes.iter_mut().filter_map(|all| all.get_mut(name)).for_each(|had| *had = false);
            }
            let mut restored =
                restored_in_maintenance(self.lifecycle.config(), &stopped, had_processes.as_ref());
            restored.retain(|name| self.suspended_exits.iter().all(|(exited, _)| exited != name));
            for name in stopped.difference(&restored) {
                let text =
                    format!("{name} has stopped during an isolation, and starts when the maintenance ends");
                self.emit_event("resource-warning", text);
            }
            let exits =
                stopped.difference(&restored).map(|name| (name.clone(), "the lease expired".to_owned()));
            self.suspended_exits.extend(exits);
            self.interruptions.restoring.clone_from(&restored);
            stopped = restored;
        }
        self.on_event(Event::Resumed { stopped, isolated_for });
        self.reconcile();
    }
}
