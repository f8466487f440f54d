//! Data areas are copied to other devices while the volume is closed, and a copy may be incomplete (R50).
//!
//! A start and a resync are one step each. The model leaves out writes, because the dirty maps track those, and forces.

use stateright::{Model, Property};

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// A changed replica does not start without its up-to-date peer.
    pub waits_for_peer: bool,
    /// Nor does it start if that peer is unchanged.
    pub gives_way: bool,
    /// An unchanged primary resyncs all of a changed secondary.
    pub resyncs_changed_peer: bool,
    /// A changed primary does not.
    pub spares_peer: bool,
}

impl Rules {
    pub const ALL: Self =
        Self { waits_for_peer: true, gives_way: true, resyncs_changed_peer: true, spares_peer: true };
}

#[derive(Clone, Copy, Debug)]
pub struct Copies(pub Rules);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    /// In its metadata.
    is_changed: bool,
    /// In the registry.
    is_outdated: bool,
    /// Nobody knows this.
    is_incomplete: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    replicas: [Replica; 2],
    primary: Option<usize>,
    has_passed_over_unchanged: bool,
    has_destroyed_data: bool,
    has_left_doubt: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Step {
    Copy { side: usize, is_complete: bool },
    Start { side: usize, meets_peer: bool },
    PeerReturns,
    Stop,
}

impl Copies {
    fn meet(self, world: &mut World, side: usize) {
        let (own, peer) = (world.replicas[side], &mut world.replicas[1 - side]);
        let may_overwrite = if own.is_changed { !self.0.spares_peer } else { self.0.resyncs_changed_peer };
        if peer.is_changed && may_overwrite {
            world.has_destroyed_data |= own.is_incomplete && !peer.is_incomplete;
            (peer.is_changed, peer.is_incomplete) = (own.is_changed, own.is_incomplete);
        }
        peer.is_outdated = false;
        world.has_left_doubt |= !own.is_changed && peer.is_changed;
    }
}

impl Model for Copies {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, _: &World, steps: &mut Vec<Step>) {
        steps.extend([Step::PeerReturns, Step::Stop]);
        for (side, flag) in [(0, false), (0, true), (1, false), (1, true)] {
            steps.extend([Step::Copy { side, is_complete: flag }, Step::Start { side, meets_peer: flag }]);
        }
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        if before.has_passed_over_unchanged || before.has_destroyed_data || before.has_left_doubt {
            return None; // so that the first violation is the one that is reported
        }
        let (mut world, rules) = (before.clone(), self.0);
        match (step, before.primary) {
            (Step::Copy { side, is_complete }, None) => {
                world.replicas[side].is_changed = true;
                world.replicas[side].is_incomplete |= !is_complete;
            }
            (Step::Start { side, meets_peer }, None) => {
                let (own, peer) = (before.replicas[side], before.replicas[1 - side]);
                let is_in_doubt = own.is_changed && !peer.is_outdated;
                let must_yield =
                    if meets_peer { rules.gives_way && !peer.is_changed } else { rules.waits_for_peer };
                if own.is_outdated || is_in_doubt && must_yield {
                    return None;
                }
                world.primary = Some(side);
                world.has_passed_over_unchanged |= own.is_incomplete && !peer.is_outdated && !peer.is_changed;
                world.replicas[1 - side].is_outdated |= !meets_peer;
                if meets_peer {
                    self.meet(&mut world, side);
                }
            }
            (Step::PeerReturns, Some(side)) => self.meet(&mut world, side),
            (Step::Stop, Some(_)) => world.primary = None,
            _ => return None,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("an unchanged replica is preferred", |_, world: &World| {
                !world.has_passed_over_unchanged
            }),
            Property::always("no complete replica is destroyed", |_, world: &World| {
                !world.has_destroyed_data
            }),
            Property::always("an unchanged primary ends the doubt", |_, world: &World| !world.has_left_doubt),
            Property::sometimes("it runs with two changed devices", |_, world: &World| {
                world.primary.is_some() && world.replicas.iter().all(|replica| replica.is_changed)
            }),
        ]
    }
}
