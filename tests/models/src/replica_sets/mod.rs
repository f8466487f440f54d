//! A volume with up to four replicas, whose set an operator changes, under crashes, lost streams and changes of the primary
//! (R52, R62, R63).
//!
//! The volume has one extent, whose content is the number of a write. A client waits until its write is durable. One dirty
//! bit stands for both the activity log and the dirty map, the registry commits at once, and every server knows the current
//! set. [`crate::mirror`] checks the log, the delayed commands and the stale primaries that this leaves out. A push that
//! replaces two of three replicas is refused, and would need a fifth server here.

mod step;

use stateright::{Model, Property};

pub use self::step::Step;

/// The servers that can have a replica.
pub const SERVERS: usize = 4;

/// A set of servers, with one bit for each.
pub type Servers = u8;

/// The rules that a test can disable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// R62: a secondary marks each write as dirty for the other secondaries.
    pub secondaries_mark_writes: bool,
    /// R62: the target of a resync first marks what will be overwritten as dirty for the other replicas.
    pub target_marks_resync: bool,
    /// R62: a checkpoint is confirmed only after both secondaries have flushed it.
    pub confirms_after_flush: bool,
    /// R62: a confirmation leaves the writes after its checkpoint dirty.
    pub keeps_later_writes: bool,
    /// R62: a primary confirms a last checkpoint before it closes the volume.
    pub confirms_at_close: bool,
    /// R52: a server that joins is compared in full.
    pub compares_newcomers: bool,
    /// R52: a replaced server stays until all requested servers are up to date.
    pub keeps_replaced_server: bool,
    /// R63: a completed write is acknowledged only while `min_replicas` replicas are in sync.
    pub holds_below_minimum: bool,
    /// R63: the target of a resync does not count towards that minimum.
    pub counts_only_replicas_in_sync: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        secondaries_mark_writes: true,
        target_marks_resync: true,
        confirms_after_flush: true,
        keeps_later_writes: true,
        confirms_at_close: true,
        compares_newcomers: true,
        keeps_replaced_server: true,
        holds_below_minimum: true,
        counts_only_replicas_in_sync: true,
    };
}

/// How often each event may still happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Budget {
    pub writes: u8,
    /// Power losses and lost streams.
    pub faults: u8,
    /// Planned closings of the volume, after which any up-to-date replica may become primary.
    pub switchovers: u8,
    pub pushes: u8,
}

/// A secondary's session with the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Session {
    None,
    /// It gets the writes, and the extent must still be copied to it.
    Copying,
    /// It gets the writes, and its resync has nothing more to copy.
    Copied,
    InSync,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Replica {
    is_up: bool,
    /// What a read returns, and what a power loss leaves.
    cached: u8,
    durable: u8,
    /// The replicas for which it has marked the extent as dirty.
    dirty: Servers,
    session: Session,
    /// Its content at the last checkpoint of this session.
    checkpoint: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct World {
    replicas: [Replica; SERVERS],
    /// The registry: the servers of the last push, a replaced one that stays meanwhile, the up-to-date replicas, and those
    /// that must be compared in full.
    requested: Servers,
    retiring: Servers,
    good: Servers,
    compare: Servers,
    primary: Option<usize>,
    last_write: u8,
    /// The replicas that the last write has not reached yet. `None` once it is acknowledged or abandoned.
    in_flight: Option<Servers>,
    /// The last write has completed and no longer locks the extent, but its client still waits (R63).
    is_held: bool,
    acknowledged: u8,
    /// What clients could read since the last write began.
    readable: Option<u8>,
    has_read_changed: bool,
    /// The number of up-to-date replicas that planned work must keep. A fault lifts this promise.
    promised_replicas: u32,
    left: Budget,
}

/// The model, which starts with these servers in sync and the first as primary.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaSets {
    pub rules: Rules,
    pub initial: Servers,
    pub budget: Budget,
    pub min_replicas: u32,
}

fn bit(server: usize) -> Servers {
    1 << server
}

fn each(servers: Servers) -> impl Iterator<Item = usize> {
    (0..SERVERS).filter(move |server| servers & bit(*server) != 0)
}

impl World {
    fn members(&self) -> Servers {
        self.requested | self.retiring
    }

    fn primary_bit(&self) -> Servers {
        self.primary.map_or(0, bit)
    }

    fn with_session(&self, is_wanted: impl Fn(Session) -> bool) -> Servers {
        (0..SERVERS).filter(|server| is_wanted(self.replicas[*server].session)).map(bit).sum()
    }

    fn in_sync(&self) -> Servers {
        self.with_session(|session| session == Session::InSync)
    }

    /// The primary, once every other up-to-date replica is in sync with it (R28).
    fn serving(&self) -> Option<usize> {
        self.primary.filter(|primary| self.good == self.in_sync() | bit(*primary))
    }

    fn in_sync_replicas_are_equal(&self) -> bool {
        let Some(primary) = self.primary.filter(|_| self.in_flight.is_none()) else { return true };
        each(self.in_sync()).all(|server| self.replicas[server].cached == self.replicas[primary].cached)
    }

    /// A client may read at any time at which no write is in flight.
    fn read(&mut self) {
        if let Some(primary) = self.serving().filter(|_| self.in_flight.is_none()) {
            let content = self.replicas[primary].cached;
            self.has_read_changed |= self.readable.replace(content).is_some_and(|before| before != content);
        }
    }
}

impl Model for ReplicaSets {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        let replica = |server: usize| Replica {
            is_up: true,
            cached: 0,
            durable: 0,
            dirty: 0,
            session: if server > 0 && self.initial & bit(server) != 0 {
                Session::InSync
            } else {
                Session::None
            },
            checkpoint: None,
        };
        vec![World {
            replicas: std::array::from_fn(replica),
            requested: self.initial,
            retiring: 0,
            good: self.initial,
            compare: 0,
            primary: Some(0),
            last_write: 0,
            in_flight: None,
            is_held: false,
            acknowledged: 0,
            readable: Some(0),
            has_read_changed: false,
            promised_replicas: 0,
            left: self.budget,
        }]
    }

    fn actions(&self, _: &World, steps: &mut Vec<Step>) {
        steps.extend(Step::all());
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = *before;
        world.perform(step, self.rules, self.min_replicas)?;
        world.read();
        Some(world).filter(|world| world != before)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("every up-to-date replica has the acknowledged writes", |_, world: &World| {
                world.good != 0
                    && each(world.good).all(|server| world.replicas[server].durable >= world.acknowledged)
            }),
            Property::always(
                "min_replicas drives have the acknowledged writes",
                |model: &Self, world: &World| {
                    let has_writes = |server: &usize| world.replicas[*server].durable >= world.acknowledged;
                    (0..SERVERS).filter(has_writes).map(bit).sum::<Servers>().count_ones()
                        >= model.min_replicas
                },
            ),
            Property::always("replicas in sync are equal", |_, world: &World| {
                world.in_sync_replicas_are_equal()
            }),
            Property::always("only a write changes what is read", |_, world: &World| !world.has_read_changed),
            Property::always("planned work keeps the up-to-date replicas", |_, world: &World| {
                world.good.count_ones() >= world.promised_replicas
            }),
            Property::sometimes("a new primary has all replicas in sync", |_, world: &World| {
                let is_complete = world.good == world.requested && world.acknowledged > 0;
                is_complete && world.serving().is_some_and(|primary| primary != 0)
            }),
        ]
    }
}
