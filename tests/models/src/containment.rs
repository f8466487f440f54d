//! A resource acts outside its cgroup, and the guard must end that at lease expiry without the node (R47).
//!
//! The node may stop taking steps at any time. The model leaves out what R47 only reports: a resource without a `stop`
//! command, and an instance that starts by hand while another is still in the cgroup, after the node's last search.

use stateright::{Model, Property};

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// The node records the `stop` command before it runs `start`.
    pub records_stop_first: bool,
    /// The guard searches for escaped descendants itself.
    pub guard_searches: bool,
    /// The node records an instance that it cannot move into the cgroup.
    pub records_instances: bool,
    /// The guard runs `stop` for a resource whose cgroup is empty.
    pub stops_if_empty: bool,
    /// A `stop` that fails makes the resource a leftover.
    pub failed_stop_is_leftover: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        records_stop_first: true,
        guard_searches: true,
        records_instances: true,
        stops_if_empty: true,
        failed_stop_is_leftover: true,
    };
}

#[derive(Clone, Copy, Debug)]
pub struct Containment(pub Rules);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Guard {
    #[default]
    Leased,
    HasFrozen,
    HasKilled,
    Done,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    guard: Guard,
    has_stop_record: bool,
    has_started: bool,
    /// The cgroup has a process. It executes only while the guard has its lease.
    is_populated: bool,
    has_setting: bool,
    has_escaped_descendant: bool,
    /// An instance that is no descendant, and whether the node has recorded it.
    foreign_instance: Option<bool>,
    is_leftover: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    RecordStop,
    StartDaemon,
    ApplySetting,
    /// A descendant leaves the cgroup.
    Escape,
    /// The process in the cgroup exits.
    Exit,
    /// An operator starts the daemon again after it has exited.
    RestartByHand,
    /// The node's search moves everything into the cgroup.
    Adopt,
    /// The node's search finds an instance that it cannot move, beside one that it has restarted.
    FailToAdopt,
    Freeze,
    Kill,
    Stop {
        fails: bool,
    },
}

impl Model for Containment {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        match world.guard {
            Guard::Leased => steps.extend([
                Step::RecordStop,
                Step::StartDaemon,
                Step::ApplySetting,
                Step::Escape,
                Step::Exit,
                Step::RestartByHand,
                Step::Adopt,
                Step::FailToAdopt,
                Step::Freeze,
            ]),
            Guard::HasFrozen => steps.push(Step::Kill),
            Guard::HasKilled => steps.extend([true, false].map(|fails| Step::Stop { fails })),
            Guard::Done => {}
        }
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let (mut world, rules) = (before.clone(), self.0);
        let may_start = !world.has_started && (world.has_stop_record || !rules.records_stop_first);
        match step {
            Step::RecordStop => world.has_stop_record = true,
            Step::StartDaemon if may_start => (world.has_started, world.is_populated) = (true, true),
            Step::ApplySetting if may_start => (world.has_started, world.has_setting) = (true, true),
            Step::Escape if world.is_populated => world.has_escaped_descendant = true,
            Step::Exit => world.is_populated = false,
            Step::RestartByHand if world.has_started && !world.is_populated && !world.has_setting => {
                world.foreign_instance = Some(false);
            }
            Step::Adopt => {
                let descendant = std::mem::take(&mut world.has_escaped_descendant);
                world.is_populated |= world.foreign_instance.take().is_some() || descendant;
            }
            Step::FailToAdopt if world.foreign_instance.is_some() => {
                (world.is_populated, world.foreign_instance) = (true, Some(rules.records_instances));
            }
            Step::Freeze => world.guard = Guard::HasFrozen,
            Step::Kill => {
                world.has_escaped_descendant &= !rules.guard_searches;
                world.foreign_instance.take_if(|is_recorded| *is_recorded);
                world.guard = Guard::HasKilled;
            }
            Step::Stop { fails } => {
                let applies = world.has_setting || !world.is_populated && rules.stops_if_empty;
                match (world.has_stop_record && applies, fails) {
                    (true, true) => world.is_leftover = rules.failed_stop_is_leftover,
                    (true, false) => (world.has_setting, world.foreign_instance) = (false, None),
                    (false, _) => {}
                }
                world.guard = Guard::Done;
            }
            _ => return None,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            // The server reports a leftover, and its watchdog resets it (R42).
            Property::always("never two owners", |_, world: &World| {
                let acts =
                    world.has_setting || world.has_escaped_descendant || world.foreign_instance.is_some();
                world.guard != Guard::Done || !acts || world.is_leftover
            }),
            Property::sometimes("a daemon is only frozen", |_, world: &World| {
                world.guard == Guard::Done && world.is_populated
            }),
            Property::sometimes("a leftover", |_, world: &World| world.is_leftover),
        ]
    }
}
