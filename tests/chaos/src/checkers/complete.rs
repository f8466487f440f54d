//! The run was carried out and observed to its end. Otherwise the other checkers have judged only a part of it.

use super::{Checker, Finding};
use crate::history::{Event, HARNESS, History};

pub const CHECKER: Checker = Checker { name: "complete", check, exceptions: &[] };

fn check(history: &History) -> Vec<Finding> {
    let failures = history.entries.iter().filter_map(|entry| match &entry.event {
        Event::Output { machine, source, text, .. } if machine == HARNESS => {
            Some(Finding::new("harness-failed", entry.at, "", format!("{source} failed: {text}")))
        }
        _ => None,
    });
    failures.collect()
}
