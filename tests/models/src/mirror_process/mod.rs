//! The guard, the node and the mirror process of a primary, under node crashes, link failures and lease expiry
//! (R46). The volume is attached at the start, and has one peer.
//!
//! The node's requests, the mirror process's reports, commits and the node's copy of the registry are all
//! delayed independently. A proposal stays in flight, also after its node has died, until the volume's revision
//! moves. Writes and revisions need no bound: the model keeps only whether the peer lacks an acknowledged
//! write, and whether the node has seen the latest revision.
//!
//! It leaves out disk failures, generations, and reopening a volume whose I/O has ended ([`crate::mirror`] has
//! those), and the timing of leases and of `Resume` ([`crate::isolation`]).

mod step;

use stateright::{Model, Property};

pub use self::step::Step;

pub const NO_LOST_WRITE: &str = "every good replica has every acknowledged write";
pub const NO_SECOND_OWNER: &str = "no request is admitted after a takeover";
pub const NO_IO_ERROR: &str = "the group's owner fails no I/O";
pub const NO_NEEDLESS_RESYNC: &str = "a node crash outdates no healthy peer";

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The mirror process changes a mode only at a node's request.
    pub only_a_node_decides: bool,
    /// The mirror process holds requests by the guard's lease file. Otherwise a running node holds them.
    pub reads_the_lease_file: bool,
    /// A guard that self-fences kills the mirror process.
    pub guard_kills_the_mirror: bool,
    /// The node sends `Resume` only once the mirror process has confirmed that a revoked group's I/O fails,
    /// because the lease file releases every volume at once.
    pub resume_awaits_demotion: bool,
    /// Accepting a node drops the unread requests of the previous one.
    pub old_requests_are_dropped: bool,
    /// Adoption follows a linearizable read of the registry.
    pub adoption_reads_the_latest: bool,
    /// Adoption demotes a volume whose group the server no longer owns.
    pub adoption_checks_ownership: bool,
    /// Adoption keeps the epoch if the peer is good, required and connected.
    pub adoption_keeps_the_epoch: bool,
    /// Adoption takes a new epoch if the peer is not good.
    pub adoption_checks_the_peer: bool,
    /// A node that has kept the epoch promotes again, instead of failing I/O, when a dead node's `Open` commits.
    pub late_open_promotes_again: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        only_a_node_decides: true,
        reads_the_lease_file: true,
        guard_kills_the_mirror: true,
        resume_awaits_demotion: true,
        old_requests_are_dropped: true,
        adoption_reads_the_latest: true,
        adoption_checks_ownership: true,
        adoption_keeps_the_epoch: true,
        adoption_checks_the_peer: true,
        late_open_promotes_again: true,
    };
}

/// Bounds on the state space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Crashes of the node alone.
    pub crashes: u8,
    /// Broken streams and peer timeouts.
    pub cuts: u8,
    pub expiries: u8,
    /// The machine may be paused until after a takeover, and the guard may be the last to wake.
    pub late_guard: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct MirrorProcess {
    pub rules: Rules,
    pub bounds: Bounds,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Registry {
    owns_group: bool,
    /// The volume's epoch.
    epoch: u8,
    peer_is_good: bool,
}

impl Registry {
    const FIRST: Self = Self { owns_group: true, epoch: 1, peer_is_good: true };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Proposal {
    Open,
    Outdate,
    UpToDate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    Absent,
    Syncing,
    Required,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stream {
    Down,
    /// Nothing is sent before a node has set a mode.
    Handshaking,
    Connected,
}

/// The state that the mirror process reports to its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Status {
    epoch: u8,
    mode: Mode,
    stream: Stream,
}

impl Status {
    fn is_in_sync(self) -> bool {
        self.mode == Mode::Required && self.stream == Stream::Connected
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Request {
    SetPeer(Mode),
    StoreEpoch(u8),
    FailIo,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Device {
    Attached,
    Failing,
    /// The guard has killed the mirror process.
    Gone,
}

/// A write that is admitted and on the local disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Write {
    Local,
    Replicated,
}

/// Only a serving guard's lease file has an expiry in the future.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Guard {
    Serving,
    /// The lease has expired, and the guard has not run since.
    Late,
    Isolated,
    /// It has self-fenced, and waits for a new node's lease.
    Fenced,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Starting,
    /// With the epoch that it proposed last.
    Promoting(Option<u8>),
    Open(u8),
    Demoted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Node {
    phase: Phase,
    /// Its copy of the registry, once it has read it.
    applied: Option<Registry>,
    /// The volume's revision has moved since, so its proposals are refused (R25).
    is_behind: bool,
    /// The last report, once it is connected.
    reported: Option<Status>,
    /// It has proposed `UpToDate`, and has not seen a newer revision (R26).
    claimed: bool,
    /// A request that the mirror process has not read. The node awaits each reply.
    request: Option<Request>,
    /// With an injected bug: it never learns that it lost the group before the adoption.
    ignores_ownership: bool,
}

impl Node {
    const NEW: Self = Self {
        phase: Phase::Starting,
        applied: None,
        is_behind: false,
        reported: None,
        claimed: false,
        request: None,
        ignores_ownership: false,
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct World {
    registry: Registry,
    /// For each [`Proposal`], whether one that names the volume's current revision is in flight.
    proposals: [bool; 3],
    has_lease: bool,
    guard: Guard,
    node: Option<Node>,

    device: Device,
    status: Status,
    /// A dead node's unread request.
    old_request: Option<Request>,
    /// The hold that a node sets, which counts only without [`Rules::reads_the_lease_file`].
    held_by_node: bool,
    write: Option<Write>,

    /// The peer lacks an acknowledged write, which is in the dirty map.
    peer_lacks_write: bool,
    /// The peer has opened the volume, and refuses the old epoch (R31).
    peer_is_primary: bool,

    crashes: u8,
    cuts: u8,
    expiries: u8,
}

impl MirrorProcess {
    /// Whether the mirror process would admit a client's request.
    fn admits(&self, world: &World) -> bool {
        let held =
            if self.rules.reads_the_lease_file { world.guard != Guard::Serving } else { world.held_by_node };
        world.device == Device::Attached && !held
    }

    /// The epoch in which a running node has the volume open, if a write is about to complete on both replicas.
    fn serves_in_sync(&self, world: &World) -> Option<u8> {
        let Phase::Open(epoch) = world.node?.phase else { return None };
        let in_sync = world.registry.peer_is_good && world.status.is_in_sync();
        (self.admits(world) && in_sync && world.write == Some(Write::Replicated)).then_some(epoch)
    }
}

impl Model for MirrorProcess {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        let status = Status { epoch: 1, mode: Mode::Required, stream: Stream::Connected };
        let node = Node {
            phase: Phase::Open(1),
            applied: Some(Registry::FIRST),
            reported: Some(status),
            ..Node::NEW
        };
        vec![World {
            registry: Registry::FIRST,
            proposals: [false; 3],
            has_lease: true,
            guard: Guard::Serving,
            node: Some(node),
            device: Device::Attached,
            status,
            old_request: None,
            held_by_node: false,
            write: None,
            peer_lacks_write: false,
            peer_is_primary: false,
            crashes: 0,
            cuts: 0,
            expiries: 0,
        }]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        self.possible(world, steps);
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = *before;
        self.perform(&mut world, step)?;
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_LOST_WRITE, |_, world: &World| {
                !(world.registry.peer_is_good && world.peer_lacks_write)
            }),
            Property::always(NO_SECOND_OWNER, |model: &Self, world: &World| {
                world.registry.owns_group || !model.admits(world)
            }),
            Property::always(NO_IO_ERROR, |_, world: &World| {
                !(world.registry.owns_group && world.device == Device::Failing)
            }),
            Property::always(NO_NEEDLESS_RESYNC, |_, world: &World| {
                world.registry.peer_is_good || world.cuts > 0 || !world.registry.owns_group
            }),
            Property::sometimes("writes complete without a node", |model: &Self, world: &World| {
                world.node.is_none() && model.admits(world) && world.write == Some(Write::Replicated)
            }),
            Property::sometimes("a new node keeps the epoch", |model: &Self, world: &World| {
                world.crashes > 0 && model.serves_in_sync(world) == Some(1)
            }),
            Property::sometimes("a new node promotes again", |model: &Self, world: &World| {
                model.serves_in_sync(world).is_some_and(|epoch| epoch > 1)
            }),
            Property::sometimes("I/O continues after an isolation", |model: &Self, world: &World| {
                world.expiries > 0 && model.serves_in_sync(world).is_some()
            }),
            Property::sometimes("the server resumes without the group", |_, world: &World| {
                world.guard == Guard::Serving && world.device == Device::Failing
            }),
        ]
    }
}
