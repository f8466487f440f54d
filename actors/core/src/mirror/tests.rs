//! Property tests of the mirror. Under any faults:
//!
//! - a block read after a promotion holds the last acknowledged write, or a later unacknowledged one;
//! - flushed data survives a power loss on all servers;
//! - no two replicas are writable in one epoch;
//! - once faults end, all replicas become good and equal again.
//!
//! The state machine, handshake, dirty maps, activity log and the registry's `apply` are real. Disks,
//! streams, processes and the client are simulated.
//!
//! | file | purpose |
//! |---|---|
//! | `world`, `registry`, `process`, `orders` | the servers, their shared registry, their state machines and actions |
//! | `disk`, `path`, `requests`, `streams`, `frames` | the data path, one small step at a time |
//! | `promise` | the acknowledged writes that every good replica must hold |
//! | `moves` | every possible next step, as data |
//! | `walk`, `windows`, `settings`, `rest`, `shrink` | random walks with faults at critical moments |
//! | `rules` | mutation tests: the walks must notice each disabled rule |
//! | `story`, `stories/*.txt` | a scripted scenario for each rule and path, run with and without the rule |
//! | `exhaustive` | every interleaving of a minimal model, to a fixed depth |
//! | `placed` | placement after a power loss on all servers (R40) |
//! | `states`, `table` | the table of transitions in `docs/disks/mirror-states.md` |

#![allow(clippy::unwrap_used, clippy::panic, clippy::cast_possible_truncation, clippy::disallowed_methods)]

mod brief;
mod disk;
mod exhaustive;
mod frames;
mod moves;
mod orders;
mod path;
mod placed;
mod process;
mod promise;
mod random;
mod registry;
mod requests;
mod rest;
mod rules;
mod settings;
mod shrink;
mod states;
mod story;
mod streams;
mod table;
mod walk;
mod windows;
mod world;

use self::{rest::NO_REST, settings::Gap, walk::Walk, world::Counts};
use super::mutant::{self, MirrorMutant};

/// The index of a replica.
pub type Side = usize;

/// The seeds of one run; `MIRROR_SEEDS=from..to` overrides them.
fn seeds(count: u64) -> std::ops::Range<u64> {
    let named = std::env::var("MIRROR_SEEDS").ok();
    let range = named.as_deref().and_then(|text| text.split_once(".."));
    let range = range.and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range.unwrap_or(0..count)
}

fn walks(sides: usize, count: u64) {
    mutant::inject(None);
    let mut all = Counts::default();
    let mut walked = 0;
    for seed in seeds(count) {
        let mut walk = Walk::new(seed, sides, None);
        match walk.walk() {
            Ok(counts) => all.add(&counts),
            Err(why) => panic!("{}", walk.told(seed, &why)),
        }
        walked += 1;
    }
    println!("{walked} walks with {sides} copies: {all:?}");
    assert!(all.opened > walked && all.outdated > walked / 4 && all.back > walked, "{all:?}");
}

#[test]
fn with_two_replicas_a_read_is_never_older_than_an_acked_write() {
    walks(2, 300);
}

#[test]
fn with_three_replicas_a_read_is_never_older_than_an_acked_write() {
    walks(3, 150);
}

impl Counts {
    fn add(&mut self, more: &Self) {
        self.writes += more.writes;
        self.flushes += more.flushes;
        self.reads += more.reads;
        self.opened += more.opened;
        self.outdated += more.outdated;
        self.back += more.back;
        self.resyncs += more.resyncs;
        self.full += more.full;
        self.diskless += more.diskless;
        self.diverged += more.diverged;
        self.crashes += more.crashes;
        self.frozen += more.frozen;
        self.unclear += more.unclear;
    }
}

/// The number of walks until one detects the disabled rule; `None` if none does within the limit.
fn noticed(lapse: Option<MirrorMutant>, gap: Option<Gap>, sides: usize, count: u64) -> Option<(u64, String)> {
    mutant::inject(lapse);
    let found = (0..count).find_map(|seed| {
        let why = Walk::new(seed, sides, gap).walk().err()?;
        let counts = !why.contains(NO_REST) || lapse == Some(MirrorMutant::NoneGood);
        counts.then_some((seed, why))
    });
    mutant::inject(None);
    found
}
