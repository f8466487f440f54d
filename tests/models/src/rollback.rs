//! One replica's data area, metadata or both are restored from a snapshot while the mirror is down (R50).
//!
//! A write reaches both replicas in one step, and every start overwrites the secondary, which is the worst case. The model
//! leaves out the registry and the checkpoint, which only refuse more, and assumes that a renewal samples a block that the
//! latest write has changed.

use stateright::{Model, Property};

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    pub checks_samples: bool,
    /// How far the counters may differ without a rollback.
    pub tolerance: u8,
    /// How often a round raises both counters.
    pub increments: u8,
}

impl Rules {
    pub const ALL: Self = Self { checks_samples: true, tolerance: 1, increments: 3 };
}

#[derive(Clone, Copy, Debug)]
pub struct Restores(pub Rules);

const WRITES: u8 = 2;
const MAX_COUNTER: u8 = 8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    /// The last write in the data area.
    data: u8,
    /// In the metadata: the last write that is sampled, and the write counter.
    sampled: u8,
    counter: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    replicas: [Replica; 2],
    primary: Option<usize>,
    /// The round in progress: the last write before it, and its stores so far.
    round: (u8, u8),
    /// The last write that a whole round has followed.
    settled: u8,
    /// Of replica 0. The roles are symmetric.
    snapshot: Option<Replica>,
    is_restored: bool,
    has_alarmed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Step {
    Start(usize),
    Write,
    StoreCounter,
    Crash,
    Snapshot,
    Restore { data: bool, metadata: bool },
}

impl Model for Restores {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, _: &World, steps: &mut Vec<Step>) {
        steps.extend([
            Step::Start(0),
            Step::Start(1),
            Step::Write,
            Step::StoreCounter,
            Step::Crash,
            Step::Snapshot,
        ]);
        steps.extend(
            [(true, false), (false, true), (true, true)]
                .map(|(data, metadata)| Step::Restore { data, metadata }),
        );
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let (mut world, rules, replicas) = (before.clone(), self.0, before.replicas);
        match (step, before.primary) {
            (Step::Start(side), None) => {
                let (own, peer) = (replicas[side], replicas[1 - side]);
                let is_refuted = rules.checks_samples && own.data < own.sampled;
                let is_apart = own.counter.abs_diff(peer.counter) > rules.tolerance;
                world.has_alarmed |= is_refuted || is_apart;
                if !(is_refuted || is_apart && own.counter < peer.counter) {
                    world.primary = Some(side);
                    world.replicas[1 - side] =
                        Replica { counter: if is_apart { own.counter } else { peer.counter }, ..own };
                }
            }
            (Step::Write, Some(side)) if replicas[side].data < WRITES => {
                world.replicas.iter_mut().for_each(|it| it.data += 1)
            }
            (Step::StoreCounter, Some(side)) if replicas[side].counter < MAX_COUNTER => {
                let (write, stores) = if world.round.1 == 0 { (replicas[side].data, 0) } else { world.round };
                // The secondary first.
                let replica = &mut world.replicas[if stores % 2 == 0 { 1 - side } else { side }];
                (replica.counter, replica.sampled) = (replica.counter.max(replicas[side].counter + 1), write);
                world.round = (write, stores + 1);
                if stores + 1 == 2 * rules.increments {
                    (world.round, world.settled) = ((0, 0), world.settled.max(write));
                }
            }
            (Step::Crash, Some(_)) => (world.primary, world.round) = (None, (0, 0)),
            (Step::Snapshot, _) if !world.is_restored => world.snapshot = Some(replicas[0]),
            (Step::Restore { data, metadata }, None) => {
                let (old, now) = (world.snapshot.take()?, replicas[0]);
                world.replicas[0] = Replica {
                    data: if data { old.data } else { now.data },
                    ..if metadata { old } else { now }
                };
                world.is_restored = true;
            }
            _ => return None,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the source has every settled write", |_, world: &World| {
                world.primary.is_none_or(|side| world.replicas[side].data >= world.settled)
            }),
            Property::always("only a restore raises an alarm", |_, world: &World| {
                world.is_restored || !world.has_alarmed
            }),
            Property::sometimes("it runs again after an alarm", |_, world: &World| {
                world.has_alarmed && world.primary.is_some()
            }),
        ]
    }
}
