//! A volume mirrored on two servers, with its registry entry, under crashes, link failures, promotions and a
//! frozen old primary. It has one or two extents, whose values are write numbers.

mod step;

use stateright::{Model, Property};

pub use self::step::Step;

/// A replica's index, 0 or 1, which is also its server's.
pub type Side = usize;
/// The maximum number of extents.
pub const EXTENTS: usize = 2;

/// The content of an extent during its resync: partly old, partly new.
pub const TORN: u8 = 7;

/// The safety rules. [`Rules::ALL`] enables all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// R25: an entry that names an older revision of the volume is refused.
    pub r25_names_the_revision: bool,
    /// R25: "Outdated" only removes in-sync replicas, and never the last one.
    pub r25_never_empty: bool,
    /// R26: from the proposal of "UpToDate" on, the primary acts as if it were committed.
    pub r26_acts_as_if_committed: bool,
    /// R26: after a proposal it waits for the outcome.
    pub r26_waits_for_the_outcome: bool,
    /// R27: the loss of the local disk is committed before the next acknowledgement.
    pub r27_own_disk_committed: bool,
    /// R27: the side that has the data records what the other lacks.
    pub r27_recorded_by_the_peer: bool,
    /// R28: opening without the peer first commits that the peer is outdated.
    pub r28_peer_out_first: bool,
    /// R29: an extent is in the activity log before the write is sent to either replica.
    pub r29_log_first: bool,
    /// R30: a resync copies what either side's maps and logs name.
    pub r30_union: bool,
    /// R30: a resync's target is marked out of sync before the first block.
    pub r30_target_out: bool,
    /// R31: a receiver refuses frames of an older epoch.
    pub r31_older_frames: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        r25_names_the_revision: true,
        r25_never_empty: true,
        r26_acts_as_if_committed: true,
        r26_waits_for_the_outcome: true,
        r27_own_disk_committed: true,
        r27_recorded_by_the_peer: true,
        r28_peer_out_first: true,
        r29_log_first: true,
        r30_union: true,
        r30_target_out: true,
        r31_older_frames: true,
    };
}

/// Bounds on the state space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// One or two.
    pub extents: usize,
    pub writes: u8,
    pub crashes: u8,
    pub cuts: u8,
    pub promotions: u8,
    /// Disks that fail under a primary.
    pub disks: u8,
    /// An old primary may be frozen, and resume after another was promoted.
    pub thaw: bool,
}

/// One replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Copy {
    pub up: bool,
    /// Its disk works.
    pub disk: bool,
    /// What each extent holds: the number of a write.
    pub holds: [u8; EXTENTS],
    /// Extents in its activity log, one bit each.
    pub log: u8,
    /// Extents in its dirty map.
    pub dirty: u8,
    /// It believes that it is the primary.
    pub active: bool,
    /// Writes are suspended.
    pub held: bool,
    /// The epoch it knows.
    pub epoch: u8,
}

/// A write in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Flight {
    pub number: u8,
    pub extent: usize,
    pub from: Side,
    pub local: bool,
    pub remote: bool,
}

/// A proposed entry that is not yet committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Proposal {
    /// The replicas that it lists as in sync.
    pub good: u8,
    pub epoch: u8,
    pub revision: u8,
}

/// A safety violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SafetyViolation {
    Nothing,
    LostWrite,
    ResurrectedWrite,
    SilentDivergence,
}

/// The model's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct World {
    pub copies: [Copy; 2],
    /// Whether the replication link is up.
    pub link: bool,
    pub connected: bool,
    pub resync: bool,
    /// Registry: epoch, owner, in-sync replicas, revision.
    pub epoch: u8,
    pub owner: u8,
    pub good: u8,
    pub revision: u8,
    pub flight: Option<Flight>,
    /// A frame that a frozen old primary had begun to send when another one was promoted.
    pub stale: Option<Flight>,
    pub proposals: [Option<Proposal>; 2],
    /// The last acknowledged write of each extent.
    pub acknowledged: [u8; EXTENTS],
    /// Writes to each extent that a read did not see, and that must not reappear; one bit each.
    pub dead: [u8; EXTENTS],
    /// Writes to each extent that were never acknowledged, because their side crashed.
    pub pending: [u8; EXTENTS],
    pub next: u8,
    pub crashes: u8,
    pub cuts: u8,
    pub promotions: u8,
    pub disks: u8,
    pub broken: SafetyViolation,
    /// A write was acknowledged with only one in-sync replica.
    pub alone: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Mirror {
    pub rules: Rules,
    pub bounds: Bounds,
}

impl Model for Mirror {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        let copy = Copy {
            up: true,
            disk: true,
            holds: [0; EXTENTS],
            log: 0,
            dirty: 0,
            active: false,
            held: false,
            epoch: 1,
        };
        vec![World {
            copies: [Copy { active: true, ..copy }, copy],
            link: true,
            connected: true,
            resync: false,
            epoch: 1,
            owner: 0,
            good: 3,
            revision: 0,
            flight: None,
            stale: None,
            proposals: [None; 2],
            acknowledged: [0; EXTENTS],
            dead: [0; EXTENTS],
            pending: [0; EXTENTS],
            next: 1,
            crashes: 0,
            cuts: 0,
            promotions: 0,
            disks: 0,
            broken: SafetyViolation::Nothing,
            alone: false,
        }]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        if world.broken == SafetyViolation::Nothing {
            self.possible(world, steps);
        }
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = *before;
        self.perform(&mut world, step)?;
        world.compare();
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no answered write is lost", |_, world: &World| {
                world.broken != SafetyViolation::LostWrite
            }),
            Property::always("no write comes back after a read without it", |_, world: &World| {
                world.broken != SafetyViolation::ResurrectedWrite
            }),
            Property::always("good copies that are in step are equal", |_, world: &World| {
                world.broken != SafetyViolation::SilentDivergence
            }),
            Property::sometimes("alone, and both good again", |_, world: &World| {
                world.alone && world.good == 3
            }),
        ]
    }
}

impl World {
    /// Two idle, in-sync replicas must be equal.
    fn compare(&mut self) {
        let [one, other] = &self.copies;
        let works = |copy: &Copy| copy.up && copy.disk;
        let in_step = self.connected
            && !self.resync
            && self.good == 3
            && self.flight.is_none()
            && works(one)
            && works(other);
        if in_step && self.broken == SafetyViolation::Nothing && one.holds != other.holds {
            self.broken = SafetyViolation::SilentDivergence;
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::SafetyViolation as Broken;
