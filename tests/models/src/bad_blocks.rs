//! One block of a volume becomes unreadable, on either replica and at any time (R57).
//!
//! A write, a repair and a resync are one step each: the range lock and the activity log make them atomic, as the model
//! in `mirror` shows. A replica counts as up to date while the block is not dirty.

use stateright::{Model, Property};

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// A repair reads from the peer only if the dirty map does not name the block.
    pub checks_dirty_map: bool,
    /// A resync marks a block that it cannot read as lost on the target.
    pub marks_lost: bool,
    /// That mark survives a restart.
    pub stores_mark: bool,
}

impl Rules {
    pub const ALL: Self = Self { checks_dirty_map: true, marks_lost: true, stores_mark: true };
}

#[derive(Clone, Copy, Debug)]
pub struct BadBlock(pub Rules);

const WRITES: u8 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    content: u8,
    is_unreadable: bool,
    is_lost: bool,
}

impl Replica {
    fn with(content: u8) -> Self {
        Self { content, ..Self::default() }
    }

    fn read(self) -> Option<u8> {
        (!self.is_unreadable && !self.is_lost).then_some(self.content)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    /// The primary comes first.
    replicas: [Replica; 2],
    written: u8,
    is_dirty: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Step {
    Write { reaches_peer: bool },
    Decay(usize),
    Repair,
    Resync,
    Restart,
    Failover,
}

impl Model for BadBlock {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, _: &World, steps: &mut Vec<Step>) {
        steps.extend([true, false].map(|reaches_peer| Step::Write { reaches_peer }));
        steps.extend([
            Step::Decay(0),
            Step::Decay(1),
            Step::Repair,
            Step::Resync,
            Step::Restart,
            Step::Failover,
        ]);
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let (mut world, rules, [own, peer]) = (before.clone(), self.0, before.replicas);
        match step {
            Step::Write { reaches_peer } if world.written < WRITES => {
                world.written += 1;
                let new = Replica::with(world.written);
                world.replicas = [new, if reaches_peer { new } else { peer }];
                world.is_dirty |= !reaches_peer;
            }
            Step::Decay(side) => world.replicas[side].is_unreadable = true,
            Step::Repair => {
                let theirs = peer.read().filter(|_| !(world.is_dirty && rules.checks_dirty_map));
                world.replicas = [Replica::with(own.read().or(theirs)?); 2];
            }
            Step::Resync if world.is_dirty => {
                world.replicas[1] =
                    own.read().map_or(Replica { is_lost: rules.marks_lost, ..peer }, Replica::with);
                world.is_dirty = false;
            }
            Step::Restart => world.replicas.iter_mut().for_each(|it| it.is_lost &= rules.stores_mark),
            Step::Failover if !world.is_dirty => world.replicas.reverse(),
            _ => return None,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a read fails or has the last write", |_, world: &World| {
                world.replicas[0].read().is_none_or(|content| content == world.written)
            }),
            Property::sometimes("a resync ends without the block", |_, world: &World| {
                !world.is_dirty && world.replicas[1].is_lost
            }),
        ]
    }
}
