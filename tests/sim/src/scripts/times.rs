//! An operator changes `detect` in a running cluster. No resource may stop and no node may exit.

use std::time::Duration;

use tasuki_core::{registry::Command, timing::Timing};

use super::{
    super::{driver::Driver, fact::FactKind, faults::log_fault, members, rng::SeededRng},
    one_way::unserved,
    stores::is_whole,
};

/// The values, in milliseconds. The cluster starts with the longest, from which the invariants take their
/// bounds.
pub const DETECTS: [u64; 4] = [10_000, 3_000, 1_000, 300];
/// The polling interval.
const POLL_MS: u64 = 20;

/// Changes `detect` once, and checks that nothing stops.
pub fn change(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(mut config) = driver.newest.config().filter(|_| is_whole(driver)) else { return 300 };
    if !unserved(driver).is_empty() {
        return 300;
    }
    let present = config.settings.timing.detect;
    let others: Vec<u64> =
        DETECTS.into_iter().filter(|detect| Duration::from_millis(*detect) != present).collect();
    let detect = Duration::from_millis(dice.pick(&others).copied().unwrap_or(1_000));
    log_fault(driver, &format!("`detect` is {detect:?} from now on, and was {present:?}"));
    config.settings.timing = Timing::from_detect(detect);
    members::decide(driver, driver.hosts.len(), Command::SetConfig { config });
    // Sometimes the next change begins before this one is complete.
    let lasts = if dice.permille(300) { dice.between(500, 8_000) } else { dice.between(40_000, 60_000) };
    watch(driver, incarnations(driver), lasts / POLL_MS);
    lasts
}

fn incarnations(driver: &Driver) -> Vec<u64> {
    driver.world.state().machines.iter().map(|machine| machine.incarnation).collect()
}

fn watch(driver: &mut Driver, nodes: Vec<u64>, polls: u64) {
    let stopped = unserved(driver);
    let ended = incarnations(driver) != nodes;
    if ended || !stopped.is_empty() {
        let why =
            format!("`detect` was changed, and {}", if ended { "a node ended" } else { "a group stopped" });
        driver.world.state().happened(0, FactKind::Settled(Err(why)));
    } else if polls > 0 {
        driver.later(POLL_MS, move |driver| watch(driver, nodes, polls - 1));
    }
}
