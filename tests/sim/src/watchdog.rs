//! A guard that crashes, and the watchdog that resets its machine (R9, R10).
//!
//! Every machine has a watchdog when the cluster is configured with one. The guard pets it by the real rule,
//! using the last timing that its node sent, which may be older than the cluster's.

use std::time::Duration;

use tasuki_core::time::Timestamp;
use tasuki_system::guard::decide::{WatchdogRule, watchdog_cost};

use super::{driver::Driver, fact::FactKind, world::State};

/// An armed watchdog.
#[derive(Clone, Copy, Debug)]
pub struct Watchdog {
    /// The machine is reset this long after the last pet.
    pub timeout: Duration,
    /// By the machine's clock.
    pub petted: Timestamp,
}

impl State {
    /// The guard pets the watchdog if it may. Returns whether the watchdog has expired.
    pub fn watchdog_expires(&mut self, at: usize) -> bool {
        let machine = &mut self.machines[at];
        let (now, runs) = (machine.now(), machine.needs_lease());
        if machine.guard.is_none() && !machine.guard_crashed {
            machine.watchdog = None; // a guard that ends in order disarms it
        }
        let (Some(watchdog), Some(timing)) = (&mut machine.watchdog, &machine.timing) else { return false };
        let (timeout, budget) = (watchdog.timeout, timing.guard_budget);
        if now >= watchdog.petted + timeout {
            return true;
        }
        let rule = WatchdogRule { timeout, budget, cost: watchdog_cost(timeout, timing.lease, budget) };
        if machine.guard.as_ref().is_some_and(|guard| rule.may_pet(now, guard.decider.lease_end(), runs)) {
            watchdog.petted = now;
        }
        false
    }
}

impl Driver {
    /// The guard of a machine is killed, and its node dies with it. Resources keep running.
    pub fn crash_guard(&mut self, at: usize) {
        self.drop_node(at, "its guard has crashed");
        let mut state = self.world.state();
        if state.machines[at].guard.take().is_some() {
            state.machines[at].guard_crashed = true;
            state.happened(at, FactKind::GuardCrashed);
        }
    }
}
