//! A server's groups are frozen at lease expiry and resume later, while the leader takes them one by one
//! (R43, R45).
//!
//! The guard and the node are separate actors, with an ordered queue of any delay from the node to the guard.
//! Raft is reduced to one committed registry, a proposal that commits late, and the node's copy, which lags.
//! Isolation takes no time, and there is no clock drift. The guard is late only on a paused machine, where no
//! group executes; the node may still wake before the guard. Every time is the number of ticks left, so time
//! needs no bound. The node may be replaced once, under a lease; its successor inherits the guard's policy.

use stateright::{Model, Property};

/// The group without a failover delay.
const FAST: usize = 0;
/// The group that waits for [`DELAY`], and is taken when the server is declared dead.
const SLOW: usize = 1;
/// In ticks.
const DELAY: u8 = 1;

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// A renewal alone leaves the groups frozen.
    pub only_resume_thaws: bool,
    /// The guard accepts a `Resume` only before the end of the lease that it names.
    pub resume_expires: bool,
    /// The node reads the end of its lease before it reads the registry for a `Resume`.
    pub lease_is_read_first: bool,
    /// The guard isolates before it honours a renewal that it reads after the expiry.
    pub late_renewal_isolates: bool,
    /// The guard kills a frozen group that the server owns again in a later epoch.
    pub resume_compares_epochs: bool,
    /// The node starts nothing while the guard holds the lock.
    pub lock_blocks_starts: bool,
    /// A start checks the ownership again once it has the lock.
    pub start_rereads_registry: bool,
    /// The leader grants nothing while its revocation is in flight (R4).
    pub revocation_withholds: bool,
    /// A grant counts only once the holder has applied the last revocation (R4).
    pub barrier_covers_revocation: bool,
    /// A successor also abandons the groups that only its predecessor's policy names.
    pub successor_reads_policy: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        only_resume_thaws: true,
        resume_expires: true,
        lease_is_read_first: true,
        late_renewal_isolates: true,
        resume_compares_epochs: true,
        lock_blocks_starts: true,
        start_rereads_registry: true,
        revocation_withholds: true,
        barrier_covers_revocation: true,
        successor_reads_policy: true,
    };
}

#[derive(Clone, Copy, Debug)]
pub struct Isolation {
    pub rules: Rules,
    /// In ticks.
    pub lease: u8,
    /// The upper bound on messages that the guard has not read.
    pub queue: usize,
}

/// The epoch in which the server owns each group; zero once the group is taken.
type Epochs = [u8; 2];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Registry {
    epochs: Epochs,
    up: bool,
    /// The revision of the server's presence.
    revision: u8,
}

/// A group's processes, with the epoch in which they were started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Processes {
    Stopped,
    Running(u8),
    Frozen(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Message {
    Renew { until: u8 },
    Resume { until: u8, policy: Epochs },
}

/// The first of the node's two reads for a `Resume`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum FirstRead {
    Lease(u8),
    Registry(Epochs),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Proposal {
    Revocation,
    Death,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Node {
    First,
    /// A successor that the registry does not know yet.
    Starting,
    Successor,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    registry: Registry,
    /// The leader's table: the server is declared dead then, and loses the fast group [`DELAY`] earlier.
    death: u8,
    proposal: Option<Proposal>,
    /// A grant that does not count yet: the end of its lease, and its barrier.
    grant: Option<(u8, u8)>,
    was_reassigned: bool,

    node: Node,
    applied: Registry,
    node_lease: u8,
    first_read: Option<FirstRead>,
    /// The epoch in which the node has decided to start the fast group.
    starting: Option<u8>,
    queue: Vec<Message>,

    guard_lease: u8,
    /// The guard holds the lock.
    isolated: bool,
    /// The lease has expired, and the guard has not run since.
    paused: bool,
    has_resumed: bool,
    groups: [Processes; 2],
    /// The slow group's mirrored disk serves I/O whenever the guard has a lease, until the node abandons it (R46).
    has_disk: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Tick,
    Grant,
    /// A new leader takes the server to hold a full lease (R2). The old leader's proposal is void (R3).
    Elect,
    Revoke,
    DeclareDead,
    Commit,
    /// The fast group returns to the server in a new epoch, after it has run elsewhere.
    AssignAgain,
    /// The node dies under a lease, and the guard starts another.
    Restart,
    /// The registry accepts the successor, which voids every proposal about its predecessor (R5).
    Register,
    Apply,
    /// The node counts the grant, and renews the guard's lease.
    Accept,
    PrepareResume,
    SendResume,
    DecideStart,
    Start,
    /// The guard notices the expiry.
    Wake,
    /// The guard reads the next message.
    Read,
}

impl World {
    fn tick(&mut self) {
        let pass = |left: &mut u8| *left = left.saturating_sub(1);
        pass(&mut self.death);
        pass(&mut self.node_lease);
        pass(&mut self.guard_lease);
        if let Some(FirstRead::Lease(until)) = &mut self.first_read {
            pass(until);
        }
        for message in &mut self.queue {
            let (Message::Renew { until } | Message::Resume { until, .. }) = message;
            pass(until);
        }
        self.grant = self.grant.filter(|(until, _)| *until > 1).map(|(until, barrier)| (until - 1, barrier));
        self.paused = self.guard_lease == 0 && !self.isolated;
    }

    fn wake(&mut self) {
        self.paused = false;
        if self.guard_lease == 0 {
            self.isolated = true;
            for group in &mut self.groups {
                if let Processes::Running(epoch) = *group {
                    *group = Processes::Frozen(epoch);
                }
            }
        }
    }

    /// Thaws the groups for which `keeps` holds, given their number and epoch, and kills the others.
    fn resume(&mut self, keeps: impl Fn(usize, u8) -> bool) {
        (self.isolated, self.has_resumed) = (false, true);
        for (number, group) in self.groups.iter_mut().enumerate() {
            if let Processes::Frozen(epoch) = *group {
                *group = if keeps(number, epoch) { Processes::Running(epoch) } else { Processes::Stopped };
            }
        }
    }

    fn read(&mut self, rules: Rules) {
        match self.queue.remove(0) {
            Message::Renew { until } => {
                if rules.late_renewal_isolates {
                    self.wake();
                }
                self.guard_lease = self.guard_lease.max(until);
                self.wake();
                if self.isolated && until > 0 && !rules.only_resume_thaws {
                    self.resume(|_, _| true);
                }
            }
            Message::Resume { until, policy } => {
                self.wake();
                if self.isolated && (until > 0 || !rules.resume_expires) {
                    self.resume(|group, epoch| {
                        if rules.resume_compares_epochs { policy[group] == epoch } else { policy[group] > 0 }
                    });
                }
            }
        }
    }

    /// The epoch in which a group executes on the server.
    fn executes(&self, group: usize) -> Option<u8> {
        match self.groups[group] {
            Processes::Running(epoch) if !self.paused => Some(epoch),
            _ => None,
        }
    }
}

impl Model for Isolation {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        let registry = Registry { epochs: [1, 1], up: true, revision: 0 };
        let world = |fast| World {
            registry,
            death: self.lease + DELAY,
            proposal: None,
            grant: None,
            was_reassigned: false,
            node: Node::First,
            applied: registry,
            node_lease: self.lease,
            first_read: None,
            starting: None,
            queue: Vec::new(),
            guard_lease: self.lease,
            isolated: false,
            paused: false,
            has_resumed: false,
            groups: [fast, Processes::Running(1)],
            has_disk: true,
        };
        vec![world(Processes::Running(1)), world(Processes::Stopped)]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        let (up, owns_fast) = (world.registry.up, world.registry.epochs[FAST] > 0);
        let decides = up && world.proposal.is_none();
        let unwithheld = world.proposal == Some(Proposal::Revocation) && !self.rules.revocation_withholds;
        let counts = world.grant.is_some_and(|(_, barrier)| world.applied.revision >= barrier);
        let has_room = world.queue.len() < self.queue;
        let is_wanted = world.groups[FAST] == Processes::Stopped && world.applied.epochs[FAST] > 0;
        let possible = [
            (Step::Tick, true),
            (Step::Grant, (decides || unwithheld) && world.node != Node::Starting),
            (Step::Elect, up),
            (Step::Revoke, decides && owns_fast && world.death <= DELAY),
            (Step::DeclareDead, decides && world.death == 0),
            (Step::Commit, true),
            (Step::AssignAgain, up && !owns_fast && !world.was_reassigned),
            (Step::Restart, world.node == Node::First && world.guard_lease > 0 && !world.isolated),
            (Step::Register, world.node == Node::Starting),
            (Step::Apply, true),
            (Step::Accept, counts && has_room),
            (Step::PrepareResume, world.isolated && world.node_lease > 0),
            (Step::SendResume, has_room),
            (Step::DecideStart, is_wanted && world.node_lease > 0),
            (Step::Start, !world.isolated || !self.rules.lock_blocks_starts),
            (Step::Wake, world.paused),
            (Step::Read, !world.queue.is_empty()),
        ];
        steps.extend(possible.into_iter().filter_map(|(step, possible)| possible.then_some(step)));
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let (mut world, rules) = (before.clone(), self.rules);
        match step {
            Step::Tick => world.tick(),
            Step::Grant => {
                let barrier = if rules.barrier_covers_revocation { world.registry.revision } else { 0 };
                (world.death, world.grant) = (self.lease + DELAY, Some((self.lease, barrier)));
            }
            Step::Elect => (world.death, world.proposal) = (self.lease + DELAY, None),
            Step::Revoke => world.proposal = Some(Proposal::Revocation),
            Step::DeclareDead => world.proposal = Some(Proposal::Death),
            Step::Commit => {
                match world.proposal.take()? {
                    Proposal::Revocation => world.registry.epochs[FAST] = 0,
                    Proposal::Death => (world.registry.epochs, world.registry.up) = ([0, 0], false),
                }
                world.registry.revision += 1;
            }
            Step::AssignAgain => (world.registry.epochs[FAST], world.was_reassigned) = (2, true),
            Step::Restart => {
                (world.node, world.node_lease) = (Node::Starting, 0);
                (world.grant, world.first_read, world.starting) = (None, None, None);
            }
            Step::Register => {
                (world.node, world.proposal, world.registry.up) = (Node::Successor, None, true);
                world.registry.revision += 1;
            }
            Step::Apply => world.applied = world.registry,
            Step::Accept => {
                let (until, _) = world.grant.take()?;
                world.node_lease = world.node_lease.max(until);
                world.queue.push(Message::Renew { until });
            }
            Step::PrepareResume if rules.lease_is_read_first => {
                world.first_read = Some(FirstRead::Lease(world.node_lease));
            }
            Step::PrepareResume => world.first_read = Some(FirstRead::Registry(world.applied.epochs)),
            Step::SendResume => {
                let resume = match world.first_read.take()? {
                    FirstRead::Lease(until) => Message::Resume { until, policy: world.applied.epochs },
                    FirstRead::Registry(policy) => Message::Resume { until: world.node_lease, policy },
                };
                let knows_disk = world.node == Node::First || rules.successor_reads_policy;
                world.has_disk &= !(knows_disk && matches!(resume, Message::Resume { policy: [_, 0], .. }));
                world.queue.push(resume);
            }
            Step::DecideStart => world.starting = Some(world.applied.epochs[FAST]),
            Step::Start => {
                let epoch = world.starting.take()?;
                if world.applied.epochs[FAST] == epoch || !rules.start_rereads_registry {
                    world.groups[FAST] = Processes::Running(epoch);
                }
            }
            Step::Wake => world.wake(),
            Step::Read => world.read(rules),
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("never two owners", |_, world: &World| {
                let owned = world.registry.epochs;
                let is_owner = |group| world.executes(group).is_none_or(|epoch| epoch == owned[group]);
                let disk_serves = world.has_disk && !world.isolated && !world.paused;
                is_owner(FAST) && is_owner(SLOW) && (!disk_serves || owned[SLOW] > 0)
            }),
            Property::sometimes("the server goes on after it was declared dead", |_, world: &World| {
                world.has_resumed && !world.isolated && world.registry.epochs[SLOW] == 0
            }),
            Property::sometimes("a group resumes", |_, world: &World| {
                world.has_resumed && world.executes(SLOW).is_some()
            }),
            Property::sometimes("one group moves and the other resumes", |_, world: &World| {
                world.has_resumed && world.executes(SLOW).is_some() && world.registry.epochs[FAST] == 0
            }),
        ]
    }
}
