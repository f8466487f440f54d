//! Isolation on a simulated machine (R43, R44). A frozen resource leaves `running`, so to the invariants it has
//! stopped, and a thaw is a start.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tasuki_core::{
    config::AtLeaseEnd,
    group::{
        isolation::{IsolationPolicy, IsolationStatus, Resumption},
        resume::ResumeOrder,
    },
};
use tokio::sync::watch;

use super::{
    fact::{FactKind, ResourceKey, StopCause},
    machine::{MachineState, Run},
    world::State,
};

/// The part of a machine that its guard and its node share for isolation.
#[derive(Default)]
pub struct Isolation {
    /// The node's policy, which lasts until the next boot.
    pub policy: Option<IsolationPolicy>,
    /// The guard's reports to the present node.
    pub status: watch::Sender<IsolationStatus>,
    /// The policy by which the guard isolates. Nothing starts meanwhile.
    pub in_force: Option<IsolationPolicy>,
    pub frozen: BTreeMap<ResourceKey, Run>,
    /// The node's order for the next resume.
    pub(crate) order: ResumeOrder,
    /// The resources that ran when the last isolation began.
    pub(crate) ran: BTreeSet<ResourceKey>,
    stopped: BTreeSet<ResourceKey>,
}

/// A group whose resource [`FRONT`] depends on [`BACK`]. That is a setting without a process, so a freeze leaves it in
/// effect (R47).
pub(crate) const STACK: &str = "stack";
pub(crate) const BACK: &str = "back";
pub(crate) const FRONT: &str = "front";

impl MachineState {
    /// Whether a resource may run here without a lease.
    #[must_use]
    pub fn is_exempt(&self, which: &ResourceKey) -> bool {
        let policy = self.isolation.in_force.as_ref().or(self.isolation.policy.as_ref());
        policy.is_some_and(|policy| policy.is_exempt(which))
    }
}

impl State {
    /// Freezes or kills what the policy in force does not exempt.
    pub(super) fn isolate(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let Some(policy) = machine.isolation.in_force.clone() else { return };
        machine.isolation.ran =
            machine.running.keys().chain(machine.isolation.frozen.keys()).cloned().collect();
        for which in machine.running.keys().cloned().collect::<Vec<_>>() {
            let (machine, action) = (&mut self.machines[at], policy.action(&which));
            let is_unaffected =
                action == AtLeaseEnd::RunOn || action == AtLeaseEnd::Freeze && which.1.as_str() == BACK;
            let Some(run) = (!is_unaffected).then(|| machine.running.remove(&which)).flatten() else {
                continue;
            };
            if action == AtLeaseEnd::Freeze {
                machine.isolation.frozen.insert(which.clone(), run);
            } else {
                machine.isolation.stopped.insert(which.clone());
                run.kill();
            }
            self.happened(
                at,
                FactKind::Stopped { which, cause: StopCause::Guard(format!("isolated: {action:?}")) },
            );
        }
    }

    /// Thaws the groups that the latest policy names in the same epoch, kills the others, and tells the node.
    pub(super) fn resume(&mut self, at: usize, isolated_for: Duration) {
        let isolation = &mut self.machines[at].isolation;
        let (Some(before), Some(policy)) = (isolation.in_force.take(), isolation.policy.clone()) else {
            return;
        };
        let mut stopped = std::mem::take(&mut isolation.stopped);
        let order = std::mem::take(&mut isolation.order);
        for (which, run) in std::mem::take(&mut isolation.frozen) {
            if !before.still_owns(&which.0, &policy) {
                stopped.insert(which);
                run.kill();
            } else if order.waits(&which, |need| before.action(need) == AtLeaseEnd::Stop) {
                stopped.insert(which.clone());
                self.machines[at].isolation.frozen.insert(which, run);
            } else {
                if which.1.as_str() == FRONT {
                    self.happened(
                        at,
                        FactKind::Settled(Err(format!("{FRONT} was thawed without {BACK} (R48)"))),
                    );
                }
                self.thaw(at, which, run);
            }
        }
        let resumed = Arc::new(Resumption { at: self.machines[at].now(), isolated_for, stopped });
        self.machines[at]
            .isolation
            .status
            .send_modify(|status| (status.isolated, status.resumed) = (None, Some(resumed)));
    }

    pub(super) fn thaw(&mut self, at: usize, which: ResourceKey, run: Run) {
        let (epoch, leased) = (run.epoch, self.machines[at].lease().is_some());
        self.machines[at].running.insert(which.clone(), run);
        self.happened(at, FactKind::Started { which, epoch, leased });
    }

    /// The guard stops everything instead.
    pub(super) fn end_isolation(&mut self, at: usize) {
        let isolation = &mut self.machines[at].isolation;
        (isolation.in_force, isolation.frozen, isolation.stopped) = (None, BTreeMap::new(), BTreeSet::new());
    }
}
