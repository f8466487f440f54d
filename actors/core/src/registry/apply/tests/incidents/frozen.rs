//! Pins what the rules in `incidents/frozen/` derive. Every story is also played at the levels at which those rules
//! differ, and `frozen.txt` has a digest of its commands and one of the results.
//!
//! `UPDATE=1` adds the line of a new or edited story. It never changes a line: a different result for the same commands
//! means that this version would disagree with an older one.

#![allow(clippy::disallowed_methods, reason = "the test reads and extends a file")]

use std::{fs::OpenOptions, io::Write as _};

use super::*;
use crate::{incidents::Incidents, registry::alerts::Alerts};

const LEVELS: [u32; 10] = [14, 15, 19, 20, 21, 22, 23, 24, 26, 30];
/// The long stories only repeat themselves.
const MAX_STEPS: usize = 100;
const DIGESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/registry/apply/tests/incidents/frozen.txt");

/// The incidents and alerts of a story at each of [`LEVELS`]. They are checked when it is dropped.
#[derive(Default)]
pub(super) struct OlderLevels {
    records: [(Incidents, Alerts); LEVELS.len()],
    steps: usize,
    commands: u64,
    results: u64,
}

/// FNV-1a, which unlike the standard library's hash is the same in every version.
fn add_to(digest: &mut u64, value: &impl serde::Serialize) {
    for byte in serde_json::to_vec(value).unwrap() {
        *digest = (*digest ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
}

impl OlderLevels {
    /// Applies a proposal to `state` as it would be at each level.
    pub(super) fn follow(&mut self, state: &State, proposal: &Proposal) {
        self.steps += 1;
        if self.steps > MAX_STEPS {
            return;
        }
        add_to(&mut self.commands, &(proposal, state.config(), state.revision));
        for (level, records) in LEVELS.into_iter().zip(&mut self.records) {
            let (incidents, alerts) = std::mem::take(records);
            let mut older = State { incidents, alerts, ..state.clone() };
            older.level.as_mut().unwrap().value = Level(level);
            apply(&mut older, proposal);
            add_to(&mut self.results, &older.events().alerts().collect::<Vec<_>>());
            let older = older.without_events();
            *records = (older.incidents, older.alerts);
            add_to(&mut self.results, records);
        }
    }
}

impl Drop for OlderLevels {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        let (commands, known) =
            (format!("{:016x}", self.commands), std::fs::read_to_string(DIGESTS).unwrap());
        let line = format!("{commands} {:016x}", self.results);
        let pinned = known.lines().find(|line| line.starts_with(&commands));
        if pinned.is_none() && std::env::var_os("UPDATE").is_some() {
            let mut file = OpenOptions::new().append(true).open(DIGESTS).unwrap();
            return file.write_all(format!("{line}\n").as_bytes()).unwrap();
        }
        assert!(pinned.is_some(), "this story is new; run it with UPDATE=1 to add it to frozen.txt");
        assert_eq!(pinned, Some(line.as_str()), "the frozen rules have changed");
    }
}
