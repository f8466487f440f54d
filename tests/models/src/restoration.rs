//! A node restores a missing address while its guard removes it, for an isolation or a returned lease (R49).
//!
//! Each step is one system call of either process. The node may be arbitrarily slow between two of its own.

use stateright::{Model, Property};

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// The guard holds the lock while it stops everything for a node that returns its lease.
    pub release_takes_lock: bool,
    /// Under the lock, the node reads the guard's lease.
    pub needs_lease: bool,
    /// Under the lock, the node reads the address's record.
    pub needs_record: bool,
}

impl Rules {
    pub const ALL: Self = Self { release_takes_lock: true, needs_lease: true, needs_record: true };
}

#[derive(Clone, Copy, Debug)]
pub struct Restoration(pub Rules);

/// The guard's system calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Call {
    Lock,
    VoidLease,
    RemoveAddress,
    RemoveRecord,
    RenewLease,
    Unlock,
}

/// A node returns its lease (R7).
const RELEASE: &[Call] =
    &[Call::Lock, Call::RemoveAddress, Call::RemoveRecord, Call::VoidLease, Call::Unlock];
/// An isolation, after which the address waits for a dependency (R48).
const ISOLATION: &[Call] =
    &[Call::VoidLease, Call::Lock, Call::RemoveAddress, Call::RenewLease, Call::RemoveRecord, Call::Unlock];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Node {
    Idle,
    /// It has the shared lock.
    Locked,
    /// A start has written the record, or the watcher has read it.
    Permitted,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    is_release: bool,
    /// The guard's calls that are left.
    calls: &'static [Call],
    guard_has_lock: bool,
    node: Node,
    has_lease: bool,
    has_record: bool,
    has_address: bool,
    was_refused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Guard,
    Lock,
    /// The watcher has found the address missing.
    Restore,
    /// A start that was requested before the lease was returned.
    Start,
    Add,
}

impl Model for Restoration {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        let world = |is_release, calls| World {
            is_release,
            calls,
            guard_has_lock: false,
            node: Node::Idle,
            has_lease: true,
            has_record: true,
            has_address: true,
            was_refused: false,
        };
        vec![world(true, RELEASE), world(false, ISOLATION)]
    }

    fn actions(&self, _: &World, steps: &mut Vec<Step>) {
        steps.extend([Step::Guard, Step::Lock, Step::Restore, Step::Start, Step::Add]);
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let (mut world, rules) = (before.clone(), self.0);
        let has_lease = world.has_lease || !rules.needs_lease;
        match (step, world.node) {
            (Step::Guard, _) => {
                let (call, rest) = world.calls.split_first()?;
                world.calls = rest;
                match call {
                    Call::Lock if world.is_release && !rules.release_takes_lock => {}
                    Call::Lock if world.node != Node::Idle => return None,
                    Call::Lock | Call::Unlock => world.guard_has_lock = *call == Call::Lock,
                    Call::VoidLease | Call::RenewLease => world.has_lease = *call == Call::RenewLease,
                    Call::RemoveAddress => world.has_address = false,
                    Call::RemoveRecord => world.has_record = false,
                }
            }
            (Step::Lock, Node::Idle) if !world.guard_has_lock => world.node = Node::Locked,
            (Step::Restore, Node::Locked) if has_lease && (world.has_record || !rules.needs_record) => {
                world.node = Node::Permitted;
            }
            (Step::Start, Node::Locked) if has_lease => {
                (world.node, world.has_record) = (Node::Permitted, true)
            }
            (Step::Restore | Step::Start, Node::Locked) => {
                (world.node, world.was_refused) = (Node::Idle, true)
            }
            (Step::Add, Node::Permitted) => (world.node, world.has_address) = (Node::Idle, true),
            _ => return None,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            // The guard removes only what has a record, and only while it has a lease to end.
            Property::always("never two owners", |_, world: &World| {
                !world.calls.is_empty() || !world.has_address || world.has_lease && world.has_record
            }),
            Property::sometimes("the node is refused", |_, world: &World| world.was_refused),
            Property::sometimes("the address starts again", |_, world: &World| {
                world.calls.is_empty() && world.has_address
            }),
        ]
    }
}
