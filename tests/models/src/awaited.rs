//! A server is marked as down while a group waits for it, and is readmitted in the same incarnation (R45).
//!
//! The group may be taken from a server that is down at any moment, as by the server's removal. A readmission commits
//! after any delay, and the node's copy of the registry lags. [`isolation`](crate::isolation) models the guard.

use stateright::{Model, Property};

/// In ticks.
const LEASE: u8 = 2;
/// No loss is proposed from this revision on.
const REVISIONS: u8 = 6;

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// The leader answers an awaited server with a readmission instead of a grant.
    pub readmits_first: bool,
    /// A grant counts only once the holder has applied the last change of its presence (R4).
    pub has_barrier: bool,
    /// The leader grants nothing while a loss is in flight (R4).
    pub loss_withholds: bool,
}

impl Rules {
    pub const ALL: Self = Self { readmits_first: true, has_barrier: true, loss_withholds: true };
}

#[derive(Clone, Copy, Debug)]
pub struct AwaitedServer(pub Rules);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Registry {
    is_down: bool,
    is_taken: bool,
    revision: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    registry: Registry,
    applied: Registry,
    /// The ticks left of the leader's wait, and of the server's lease.
    wait: u8,
    lease: u8,
    /// The ticks left of a grant in flight, and its barrier.
    grant: Option<(u8, u8)>,
    /// The revisions that the proposals in flight name.
    loss: Option<u8>,
    readmission: Option<u8>,
    runs: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Tick,
    Ask,
    ProposeLoss,
    CommitLoss,
    CommitReadmission,
    Take,
    Apply,
    /// The node counts the grant, and resumes the group if it still owns it.
    Accept,
}

impl Model for AwaitedServer {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World { wait: LEASE, lease: LEASE, runs: true, ..World::default() }]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        let Registry { is_down, is_taken, revision } = world.registry;
        steps.extend([Step::Tick, Step::CommitLoss, Step::CommitReadmission, Step::Apply, Step::Accept]);
        steps.extend((world.loss != Some(revision) || !self.0.loss_withholds).then_some(Step::Ask));
        steps.extend((world.wait == 0 && revision < REVISIONS).then_some(Step::ProposeLoss));
        steps.extend((is_down && !is_taken).then_some(Step::Take));
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let (mut world, revision) = (before.clone(), before.registry.revision);
        let next = Registry { revision: revision + 1, ..before.registry };
        match step {
            Step::Tick => {
                (world.wait, world.lease) = (world.wait.saturating_sub(1), world.lease.saturating_sub(1));
                world.grant =
                    world.grant.filter(|(left, _)| *left > 1).map(|(left, barrier)| (left - 1, barrier));
                world.runs &= world.lease > 0;
            }
            Step::Ask if world.registry.is_down && self.0.readmits_first => {
                (world.wait, world.readmission) = (LEASE, Some(revision));
            }
            Step::Ask => (world.wait, world.grant) = (LEASE, Some((LEASE, revision))),
            Step::ProposeLoss => world.loss = Some(revision),
            Step::CommitLoss => {
                world.loss.take_if(|named| *named == revision)?;
                world.registry = Registry { is_down: true, ..next };
            }
            Step::CommitReadmission => {
                world.readmission.take_if(|named| *named == revision)?;
                world.registry = Registry { is_down: false, ..next };
            }
            Step::Take => world.registry = Registry { is_taken: true, ..next },
            Step::Apply => world.applied = world.registry,
            Step::Accept => {
                let (left, _) = world
                    .grant
                    .take_if(|(_, barrier)| before.applied.revision >= *barrier || !self.0.has_barrier)?;
                world.lease = world.lease.max(left);
                world.runs |= !world.applied.is_taken;
            }
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("never two owners", |_, world: &World| !(world.runs && world.registry.is_taken)),
            Property::sometimes("the group resumes", |_, world: &World| {
                world.runs && world.registry.revision > 1
            }),
        ]
    }
}
