//! PostgreSQL's replicas, the record of who has every commit, and promotions that may fail halfway (R54).
//!
//! A WAL is a list of commits, each named by its timeline. One restored snapshot may shorten a stopped replica. The
//! model leaves out leases, so a promotion begins only without a primary; forced promotions; and the gap between a
//! setting and its enforcement. Commits wait for at least one standby.

use stateright::{Model, Property};

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// A standby is recorded only once commits wait for it and it has caught up.
    pub records_after_catch_up: bool,
    /// Commits stop waiting for a standby only once it is no longer recorded.
    pub releases_after_record: bool,
    /// A candidate must contain the recorded position.
    pub checks_position: bool,
    /// A candidate first fetches the WAL of a running replica that is ahead.
    pub catches_up: bool,
    /// Each promotion reserves a timeline in the record.
    pub reserves_timeline: bool,
    /// The record that begins a promotion keeps every holder.
    pub keeps_holders: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        records_after_catch_up: true,
        releases_after_record: true,
        checks_position: true,
        catches_up: true,
        reserves_timeline: true,
        keeps_holders: true,
    };
}

#[derive(Clone, Copy, Debug)]
pub struct Replication(pub Rules);

const SERVERS: usize = 3;
const COMMITS: u8 = 2;
const PROMOTIONS: u8 = 2;
const CRASHES: u8 = 3;

/// The timeline and the number of each commit. PostgreSQL can compare only the timelines.
type Wal = Vec<(u8, u8)>;
type Servers = [bool; SERVERS];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    wal: [Wal; SERVERS],
    is_up: Servers,
    follows: Servers,
    primary: Option<usize>,
    /// The primary's promotion has not finished, so it acknowledges nothing.
    is_promoting: bool,
    awaited: Servers,
    timeline: u8,
    // The record.
    holders: Servers,
    position: Wal,
    reserved: u8,
    // What no server knows.
    acknowledged: Wal,
    /// The replica that was rolled back, until it has caught up.
    restored: Option<usize>,
    was_restored: bool,
    /// It was promoted while it contained the recorded position, and no replica with the later commits ran.
    is_loss_excused: bool,
    commits: u8,
    promotions: u8,
    crashes: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Write,
    Acknowledge,
    RecordPosition,
    FinishPromotion,
    Stream(usize),
    Await(usize),
    Record(usize),
    Unrecord(usize),
    Release(usize),
    Crash(usize),
    Boot(usize),
    Restore(usize),
    Promote(usize),
    Rejoin(usize),
}

fn contains(wal: &Wal, part: &Wal) -> bool {
    wal.len() >= part.len() && wal.iter().zip(part).all(|(own, other)| own.0 == other.0)
}

impl Replication {
    fn lead(&self, world: &mut World, primary: usize, step: Step) -> Option<()> {
        let (rules, wal) = (self.0, world.wal[primary].clone());
        let has_all = |world: &World, at: usize| world.follows[at] && world.wal[at].len() == wal.len();
        match step {
            Step::Write if world.commits < COMMITS => {
                world.commits += 1;
                world.wal[primary].push((world.timeline, world.commits));
            }
            Step::Rejoin(at) if at != primary && world.is_up[at] && !world.follows[at] => {
                let shared =
                    world.wal[at].iter().zip(&wal).take_while(|(own, other)| own.0 == other.0).count();
                if shared < world.wal[at].len() {
                    // A rewound replica is consistent only at the primary's present position.
                    world.wal[at] = wal;
                }
                world.follows[at] = true;
            }
            Step::Stream(at) if world.follows[at] => {
                let length = world.wal[at].len();
                world.wal[at].extend(wal.get(length..)?);
                world.restored.take_if(|restored| *restored == at);
            }
            Step::FinishPromotion if world.is_promoting => {
                world.holders = std::array::from_fn(|at| world.holders[at] && world.is_up[at]);
                (world.awaited, world.is_promoting) = (world.holders, false);
                world.awaited[primary] = false;
            }
            _ if world.is_promoting => return None,
            Step::Acknowledge
                if world.awaited.contains(&true)
                    && (0..SERVERS).all(|at| !world.awaited[at] || has_all(world, at)) =>
            {
                world.acknowledged = if wal.len() >= world.acknowledged.len() { wal } else { return None };
            }
            Step::RecordPosition => world.position = world.acknowledged.clone(),
            Step::Await(at) if world.follows[at] => world.awaited[at] = true,
            Step::Record(at)
                if world.awaited[at] && (has_all(world, at) || !rules.records_after_catch_up) =>
            {
                world.holders[at] = true;
            }
            Step::Unrecord(at) if at != primary => world.holders[at] = false,
            Step::Release(at) if !world.holders[at] || !rules.releases_after_record => {
                world.awaited[at] = false
            }
            _ => return None,
        }
        Some(())
    }

    fn is_eligible(&self, world: &World, at: usize) -> bool {
        world.holders[at] && (contains(&world.wal[at], &world.position) || !self.0.checks_position)
    }

    fn promote(&self, world: &mut World, at: usize) {
        let running = (0..SERVERS).filter(|other| world.is_up[*other]).map(|other| &world.wal[other]);
        let has_witness = running.clone().any(|wal| wal.starts_with(&world.acknowledged));
        // A replica on another branch may be further ahead, and cannot be told from the right one.
        let is_ambiguous =
            running.clone().any(|a| running.clone().any(|b| !contains(a, b) && !contains(b, a)));
        let ahead = running
            .filter(|wal| contains(wal, &world.wal[at]))
            .max_by_key(|wal| (wal.last().copied(), wal.len()));
        let ahead = ahead.filter(|_| self.0.catches_up).cloned();
        world.is_loss_excused |= world.restored == Some(at)
            && contains(&world.wal[at], &world.position)
            && (!has_witness || is_ambiguous);
        world.wal[at] = ahead.unwrap_or_else(|| world.wal[at].clone());
        world.restored.take_if(|restored| *restored == at);
        let own = world.wal[at].last().map_or(1, |commit| commit.0);
        world.timeline = 1 + if self.0.reserves_timeline { world.reserved } else { own };
        world.reserved = world.reserved.max(world.timeline);
        if !self.0.keeps_holders {
            world.holders = std::array::from_fn(|other| other == at);
        }
        (world.primary, world.is_promoting, world.awaited) = (Some(at), true, [false; SERVERS]);
        world.promotions += 1;
    }
}

impl Model for Replication {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World {
            wal: Default::default(),
            is_up: [true; SERVERS],
            follows: [false, true, true],
            primary: Some(0),
            is_promoting: false,
            awaited: [false, true, true],
            timeline: 1,
            holders: [true; SERVERS],
            position: Wal::new(),
            reserved: 1,
            acknowledged: Wal::new(),
            restored: None,
            was_restored: false,
            is_loss_excused: false,
            commits: 0,
            promotions: 0,
            crashes: 0,
        }]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        if world.is_loss_excused {
            return;
        }
        steps.extend([Step::Write, Step::Acknowledge, Step::RecordPosition, Step::FinishPromotion]);
        let of_primary =
            [Step::Stream, Step::Await, Step::Record, Step::Unrecord, Step::Release, Step::Rejoin];
        for step in of_primary.into_iter().chain([Step::Crash, Step::Boot, Step::Restore, Step::Promote]) {
            steps.extend((0..SERVERS).map(step));
        }
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = before.clone();
        match step {
            Step::Crash(at) if world.is_up[at] && world.crashes < CRASHES => {
                (world.is_up[at], world.follows[at], world.crashes) = (false, false, world.crashes + 1);
                if world.primary.take_if(|primary| *primary == at).is_some() {
                    (world.follows, world.awaited, world.is_promoting) =
                        ([false; SERVERS], [false; SERVERS], false);
                }
            }
            Step::Boot(at) => world.is_up[at] = true,
            Step::Restore(at) if !world.is_up[at] && !world.was_restored => {
                world.wal[at].pop()?;
                (world.restored, world.was_restored) = (Some(at), true);
            }
            Step::Promote(at)
                if world.primary.is_none() && world.is_up[at] && world.promotions < PROMOTIONS =>
            {
                self.is_eligible(&world, at).then(|| self.promote(&mut world, at))?;
            }
            _ => self.lead(&mut world, before.primary?, step)?,
        }
        (world != *before).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no acknowledged commit is lost", |_, world: &World| {
                world.is_loss_excused
                    || world.primary.is_none_or(|at| world.wal[at].starts_with(&world.acknowledged))
            }),
            Property::always(
                "a promotion that fails leaves the former primary eligible",
                |_, world: &World| !(world.is_promoting && world.promotions == 1) || world.holders[0],
            ),
            Property::always("a standby follows only its own history", |_, world: &World| {
                let is_prefix =
                    |at: usize| world.primary.is_some_and(|it| world.wal[it].starts_with(&world.wal[at]));
                (0..SERVERS).all(|at| !world.follows[at] || is_prefix(at))
            }),
            Property::sometimes("the second primary has acknowledged a commit", |_, world: &World| {
                world.promotions == PROMOTIONS && world.acknowledged.last().is_some_and(|commit| commit.0 > 2)
            }),
        ]
    }
}
