//! A guard runs at real-time priority, so it must sleep: it never asks for a tick that is not in the future, and it
//! backs off while a stop keeps failing. Source: R42.

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::time::Timestamp;

use super::Invariant;
use crate::{fact::Fact, world::State};

const SECOND: Duration = Duration::from_secs(1);
/// Timer wakeups in a second, once a stop is overdue by a second. Each stuck resource needs two at most.
const MOST_WAKEUPS: u64 = 20;

#[derive(Default)]
pub struct GuardSleeps {
    /// By machine: when the present second began, and the guard's wakeups until then.
    windows: BTreeMap<usize, (Timestamp, u64)>,
}

impl Invariant for GuardSleeps {
    fn name(&self) -> &'static str {
        "the guard sleeps"
    }

    fn rules(&self) -> &'static str {
        "R42"
    }

    fn look(&mut self, _: &Fact, _: &State) -> Result<(), String> {
        Ok(())
    }

    fn tick(&mut self, world: &State) -> Result<(), String> {
        for (at, machine) in world.machines.iter().enumerate() {
            let Some(guard) = &machine.guard else { continue };
            let (name, now) = (&machine.name, machine.now());
            if let Some((since, Some(tick))) = guard.sleep
                && tick <= since
            {
                return Err(format!(
                    "the guard of {name} asks for a tick {:?} in the past",
                    since.since(tick)
                ));
            }
            let overdue = !machine.cleaner.cleanup.is_done() && now >= machine.cleaner.deadline + SECOND;
            let window = self.windows.entry(at).or_default();
            if !overdue || now >= window.0 + SECOND {
                *window = (now, guard.wakeups);
            } else if guard.wakeups > window.1 + MOST_WAKEUPS {
                let within = now.since(window.0);
                return Err(format!("the guard of {name} retries {MOST_WAKEUPS} times within {within:?}"));
            }
        }
        Ok(())
    }
}
