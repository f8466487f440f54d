//! A program writes to two volumes of a group in turn, and the secondary must keep one moment of both (R51).
//!
//! A write and its acknowledgement are one step. The model leaves out the registry, flushes and a change of the primary.

use stateright::{Model, Property};

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// When one volume goes on without the peer, the other stops sending.
    pub fall_behind_together: bool,
    /// A resync ends only when the other volume has nothing left to copy.
    pub end_together: bool,
}

impl Rules {
    pub const ALL: Self = Self { fall_behind_together: true, end_together: true };
}

#[derive(Clone, Copy, Debug)]
pub struct ConsistencyGroup(pub Rules);

const WRITES: u8 = 6;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    InSync,
    Behind,
    Copying,
    Copied,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    /// Write `n` goes to volume `n % 2`.
    written: u8,
    phases: [Phase; 2],
    /// The last write that the primary and the secondary have of each volume.
    primary: [u8; 2],
    secondary: [u8; 2],
    has_resynced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Write,
    Lose(usize),
    MarkInconsistent(usize),
    Copy(usize),
    MarkConsistent(usize),
}

impl Model for ConsistencyGroup {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, _: &World, steps: &mut Vec<Step>) {
        steps.push(Step::Write);
        steps.extend((0..2).flat_map(|at| {
            [Step::Lose(at), Step::MarkInconsistent(at), Step::Copy(at), Step::MarkConsistent(at)]
        }));
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let (mut world, rules, phases) = (before.clone(), self.0, before.phases);
        match step {
            Step::Write if world.written < WRITES => {
                world.written += 1;
                let at = usize::from(world.written % 2);
                world.primary[at] = world.written;
                if matches!(phases[at], Phase::InSync | Phase::Copied) {
                    world.secondary[at] = world.written;
                }
            }
            Step::Lose(at) if phases[at] == Phase::Copied => world.phases[at] = Phase::Copying,
            Step::Lose(at) if phases[at] == Phase::InSync => {
                world.phases[at] = Phase::Behind;
                if rules.fall_behind_together && phases[1 - at] == Phase::InSync {
                    world.phases[1 - at] = Phase::Behind;
                }
            }
            Step::MarkInconsistent(at) if phases[at] == Phase::Behind => world.phases[at] = Phase::Copying,
            Step::Copy(at) if phases[at] == Phase::Copying => {
                (world.phases[at], world.secondary[at]) = (Phase::Copied, world.primary[at]);
            }
            Step::MarkConsistent(at) if phases[at] == Phase::Copied => {
                let is_allowed =
                    matches!(phases[1 - at], Phase::Copied | Phase::InSync) || !rules.end_together;
                (world.phases[at], world.has_resynced) = (is_allowed.then_some(Phase::InSync)?, true);
            }
            _ => return None,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("one moment", |_, world: &World| {
                let is_marked =
                    world.phases.iter().any(|phase| matches!(phase, Phase::Copying | Phase::Copied));
                is_marked || world.secondary[0].abs_diff(world.secondary[1]) <= 1
            }),
            Property::sometimes("both are in sync again", |_, world: &World| {
                world.has_resynced && world.phases == [Phase::InSync; 2]
            }),
        ]
    }
}
