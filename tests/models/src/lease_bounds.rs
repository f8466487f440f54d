//! How long a leader waits for a server while the cluster's timing changes (R9, `registry/lease_bounds.rs`).
//!
//! One server holds a lease. It may act until the lease expires plus the stop time (guard budget and the
//! watchdog's share) of any settings that it learns during that lease. Raft is reduced to one committed
//! registry, a leader that can be replaced at any moment by one without memory, and the previous leader,
//! which still grants from its last round. There is no clock drift. The model in [`crate::votes`] covers what
//! is left out here.

use stateright::{Model, Property};

/// A time or a duration, in ticks.
type Time = u8;

/// The times of one setting of `detect`, or a bound on several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Times {
    pub lease: Time,
    /// From the lease's end until nothing runs.
    pub stop: Time,
}

/// A long lease; a short lease, with which a watchdog adds more; and a short lease without a watchdog.
const SETTINGS: [Times; 3] =
    [Times { lease: 3, stop: 0 }, Times { lease: 1, stop: 2 }, Times { lease: 1, stop: 0 }];

impl Times {
    fn total(self) -> Time {
        self.lease + self.stop
    }
}

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The bound covers all earlier settings, not only the previous one.
    pub covers_all_settings: bool,
    /// The bound is the maximum of each component, not the setting with the longest sum.
    pub per_component: bool,
    /// The bound also lengthens the wait after the lease's end.
    pub bounds_the_stop: bool,
    /// A leader waits for a whole bound before it proposes the expiry.
    pub expiry_waits: bool,
    /// An expiry has no effect once the times have changed again.
    pub expiry_names_the_change: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        covers_all_settings: true,
        per_component: true,
        bounds_the_stop: true,
        expiry_waits: true,
        expiry_names_the_change: true,
    };
}

#[derive(Clone, Copy, Debug)]
pub struct LeaseBounds {
    pub rules: Rules,
    /// Upper bounds on ticks, timing changes and elections.
    pub time: Time,
    pub changes: u8,
    pub elections: u8,
}

/// The registry, the leader's table and the holder's guard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    now: Time,
    /// Counts the changes of the times, and so stamps the bound.
    changes: u8,
    elections: u8,
    configured: Times,
    bound: Option<Times>,
    /// When the leader first saw the bound's stamp.
    seen: Time,
    /// The leader's table: the lease may last until then.
    until: Time,
    /// The latest lease end that the previous leader can still grant.
    stale_grant: Time,
    /// The changes that the previous leader had in its log: its grants count once the holder has applied them (R4).
    stale_barrier: u8,
    /// The changes that the holder has applied.
    applied: u8,
    /// A proposed expiry, with the stamp that it names.
    expiry: Option<u8>,
    expired: bool,
    /// The timing that the holder's guard uses.
    guard_times: Times,
    lease_end: Time,
    /// The guard has let the watchdog run until then.
    acts_until: Time,
    declared_dead: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Tick,
    /// An operator changes the times.
    Set(Times),
    /// The holder applies the present times.
    Learn,
    /// The leader grants; the holder has to apply the log first (R4).
    Grant,
    Elect,
    /// The previous leader grants, from a round before the election.
    StaleGrant,
    ProposeExpiry,
    CommitExpiry,
    DeclareDead,
}

impl LeaseBounds {
    fn max(&self, one: Times, other: Times) -> Times {
        if self.rules.per_component {
            Times { lease: one.lease.max(other.lease), stop: one.stop.max(other.stop) }
        } else if one.total() >= other.total() {
            one
        } else {
            other
        }
    }

    fn waited(&self, world: &World) -> Times {
        self.max(world.bound.unwrap_or_default(), world.configured)
    }
}

impl World {
    fn hold(&mut self, end: Time) {
        self.lease_end = self.lease_end.max(end);
        // The guard kills the node at the lease's end, so it learns nothing later.
        if self.now < self.lease_end {
            self.acts_until = self.acts_until.max(self.lease_end + self.guard_times.stop);
        }
    }
}

impl Model for LeaseBounds {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        SETTINGS.map(|times| World { configured: times, guard_times: times, ..World::default() }).into()
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        let waited = self.waited(world);
        let stop = if self.rules.bounds_the_stop { waited.stop } else { world.configured.stop };
        let outlived = !self.rules.expiry_waits || world.now >= world.seen + waited.total();
        let possible = [
            (Step::Tick, world.now < self.time),
            (Step::Learn, true),
            (Step::Grant, !world.declared_dead),
            (Step::Elect, world.elections < self.elections),
            (Step::StaleGrant, world.applied >= world.stale_barrier),
            (Step::ProposeExpiry, world.bound.is_some() && outlived),
            (Step::CommitExpiry, world.expiry.is_some()),
            (Step::DeclareDead, world.now >= world.until + stop),
        ];
        steps.extend(possible.into_iter().filter_map(|(step, possible)| possible.then_some(step)));
        if world.changes < self.changes {
            steps.extend(SETTINGS.into_iter().filter(|times| *times != world.configured).map(Step::Set));
        }
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = *before;
        match step {
            Step::Tick => world.now += 1,
            Step::Set(times) => {
                let all = self.rules.covers_all_settings;
                world.bound = Some(if all { self.waited(before) } else { before.configured });
                (world.configured, world.changes, world.seen) = (times, world.changes + 1, world.now);
            }
            Step::Learn => {
                (world.guard_times, world.applied) = (world.configured, world.changes);
                world.hold(0);
            }
            Step::Grant => {
                (world.guard_times, world.applied) = (world.configured, world.changes);
                world.until = world.until.max(world.now + world.configured.lease);
                world.hold(world.now + world.configured.lease);
            }
            Step::Elect if world.declared_dead => return None,
            Step::Elect => {
                world.elections += 1;
                world.stale_grant = world.now + world.configured.lease;
                world.stale_barrier = world.changes;
                (world.until, world.seen) = (world.now + self.waited(before).lease, world.now);
            }
            Step::StaleGrant => world.hold(world.stale_grant),
            Step::ProposeExpiry => world.expiry = Some(world.changes),
            Step::CommitExpiry => {
                if world.expiry.take() == Some(world.changes) || !self.rules.expiry_names_the_change {
                    (world.bound, world.expired) = (None, true);
                }
            }
            Step::DeclareDead => world.declared_dead = true,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("never two owners", |_, world: &World| {
                !world.declared_dead || world.now >= world.acts_until
            }),
            Property::sometimes(
                "a server is declared dead after its bound has expired",
                |_, world: &World| world.declared_dead && world.expired && world.lease_end > 0,
            ),
        ]
    }
}
