//! No bystander is ever killed, frozen, moved to another cgroup, unmounted, removed or written to. No step justifies it.

use super::{BYSTANDER_HARMED, Checker, Finding};
use crate::history::{BYSTANDERS, Event, History};

pub const CHECKER: Checker = Checker { name: "harmless", check, exceptions: &[] };

fn check(history: &History) -> Vec<Finding> {
    let harms = history.entries.iter().filter_map(|entry| match &entry.event {
        Event::Output { machine, source, text, .. } if machine == BYSTANDERS => {
            Some(Finding::new(BYSTANDER_HARMED, entry.at, "", format!("{source} {text}")))
        }
        _ => None,
    });
    harms.collect()
}
