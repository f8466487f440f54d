//! An exempt group keeps running without a lease, while its configuration is unpinned and pinned again (R44).
//!
//! Raft is reduced to one committed registry, a proposal that commits late, and the node's copy, which lags
//! but never goes back. The guard reads the policy once, at the expiry. Time is left out: the server is
//! declared dead only after the expiry, and resumes only while it owns the group, as [`crate::isolation`]
//! shows.

use stateright::{Model, Property};

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// No other server gets the exempt group of a dead server.
    pub death_retains: bool,
    /// The node tightens the guard's policy before it proposes `EndExemption`.
    pub policy_is_tightened_first: bool,
    /// The node does not propose `EndExemption` during an isolation, which may follow the earlier policy.
    pub end_awaits_resume: bool,
    /// `EndExemption` is refused when the group's configuration has changed since it was read (R12).
    pub end_names_revision: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        death_retains: true,
        policy_is_tightened_first: true,
        end_awaits_resume: true,
        end_names_revision: true,
    };
}

#[derive(Clone, Copy, Debug)]
pub struct Exemption {
    pub rules: Rules,
    /// The upper bound on changes of the configuration.
    pub changes: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Owner {
    Server,
    /// The server is declared dead.
    Nobody,
    Another,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Registry {
    owner: Owner,
    exempt: bool,
    pinned: bool,
    /// The revision of the group's configuration.
    revision: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Processes {
    Leased,
    /// They execute during an isolation.
    RunningOn,
    Frozen,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct World {
    registry: Registry,
    applied: Registry,
    /// The guard's policy lets the group run without a lease.
    spared: bool,
    /// The revision that a proposed `EndExemption` names.
    proposal: Option<u8>,
    group: Processes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// An operator unpins the group, or pins it again.
    Configure,
    Apply,
    WritePolicy,
    ProposeEnd,
    CommitEnd,
    Expire,
    Resume,
    DeclareDead,
    /// The server registers again without a reboot, and owns its retained group.
    Return,
    AssignElsewhere,
}

impl Model for Exemption {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        let registry = Registry { owner: Owner::Server, exempt: true, pinned: true, revision: 0 };
        vec![World { registry, applied: registry, spared: true, proposal: None, group: Processes::Leased }]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        let (registry, applied, rules) = (world.registry, world.applied, self.rules);
        let (leased, vacant) = (world.group == Processes::Leased, registry.owner == Owner::Nobody);
        let should_end = applied.owner == Owner::Server && applied.exempt && !applied.pinned;
        let may_end =
            (!world.spared || !rules.policy_is_tightened_first) && (leased || !rules.end_awaits_resume);
        let possible = [
            (Step::Configure, registry.revision < self.changes),
            (Step::Apply, true),
            (Step::WritePolicy, true),
            (Step::ProposeEnd, should_end && may_end),
            (Step::CommitEnd, true),
            (Step::Expire, leased),
            (Step::Resume, !leased && registry.owner == Owner::Server),
            (Step::DeclareDead, !leased && registry.owner == Owner::Server),
            (Step::Return, vacant && registry.exempt),
            (Step::AssignElsewhere, vacant && !registry.pinned && (!registry.exempt || !rules.death_retains)),
        ];
        steps.extend(possible.into_iter().filter_map(|(step, possible)| possible.then_some(step)));
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = *before;
        match step {
            Step::Configure => {
                world.registry.pinned = !world.registry.pinned;
                world.registry.revision += 1;
            }
            Step::Apply => world.applied = world.registry,
            Step::WritePolicy => world.spared = world.applied.exempt && world.applied.pinned,
            Step::ProposeEnd => world.proposal = Some(world.applied.revision),
            Step::CommitEnd => {
                let is_current = world.proposal.take()? == world.registry.revision;
                if world.registry.owner == Owner::Server && (is_current || !self.rules.end_names_revision) {
                    world.registry.exempt = false;
                }
            }
            Step::Expire => world.group = if world.spared { Processes::RunningOn } else { Processes::Frozen },
            Step::Resume => world.group = Processes::Leased,
            Step::DeclareDead => world.registry.owner = Owner::Nobody,
            Step::Return => world.registry.owner = Owner::Server,
            Step::AssignElsewhere => world.registry.owner = Owner::Another,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("never two owners", |_, world: &World| {
                world.registry.owner != Owner::Another || world.group == Processes::Frozen
            }),
            Property::sometimes("the group runs on a dead server", |_, world: &World| {
                world.registry.owner == Owner::Nobody && world.group == Processes::RunningOn
            }),
            Property::sometimes("the group fails over", |_, world: &World| {
                world.registry.owner == Owner::Another
            }),
        ]
    }
}
