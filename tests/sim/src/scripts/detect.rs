//! An operator changes `detect` during faults. An isolated server keeps its old timing, so every leader must
//! wait according to that, whatever the current settings are (R9).

use std::time::Duration;

use tasuki_core::{membership::reset::with_watchdog, registry::Command, timing::Timing};

use super::{
    super::{
        driver::Driver,
        faults::{self, log_fault, name, wires},
        members,
        rng::SeededRng,
    },
    alone, leader, leased, leases, leftovers,
    stores::is_whole,
    when,
};

/// The longest `detect`, in milliseconds.
pub const LONG: u64 = 6_000;
/// The `detect` of the other profiles.
pub const USUAL: u64 = 1_000;
const SHORT: [u64; 4] = [500, 700, USUAL, 1_500];
const ALL: [u64; 5] = [500, USUAL, 2_000, 4_000, LONG];
/// Adds seconds to a takeover at a short `detect`, and little at the long one.
pub const WATCHDOG: Duration = Duration::from_secs(5);

/// The timing for a `detect` in milliseconds; a zero `watchdog` means none.
pub fn timing(detect: u64, watchdog: Duration) -> Timing {
    with_watchdog(&Timing::from_detect(Duration::from_millis(detect)), watchdog)
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Pushes a `detect` through another server than `avoided`.
fn push(driver: &mut Driver, avoided: usize, detect: u64) {
    let Some(mut config) = driver.newest.config() else { return };
    log_fault(driver, &format!("`detect` is set to {detect} ms"));
    config.settings.timing = timing(detect, config.settings.timing.watchdog);
    members::decide(driver, avoided, Command::SetConfig { config });
}

/// Pushes up to `most` values in a row, then sometimes restarts the other servers' nodes, which makes them
/// forget the earlier settings.
fn push_several(driver: &mut Driver, dice: &mut SeededRng, avoided: usize, values: &[u64], most: u64) {
    let mut after = 0;
    for _ in 0..dice.between(most.div_ceil(2), most) {
        let detect = dice.pick(values).copied().unwrap_or(USUAL);
        after += dice.between(40, 400);
        driver.later(after, move |driver| push(driver, avoided, detect));
    }
    let all = dice.permille(600);
    for at in (0..driver.hosts.len()).filter(|at| *at != avoided) {
        if all || dice.permille(300) {
            driver.later(after + dice.between(30, 300), move |driver| {
                log_fault(driver, &format!("the node of {} is killed", name(driver, at)));
                driver.kill_node(at);
            });
        }
    }
}

/// A server of a healthy cluster that runs a group and holds a lease; usually not the leader.
fn victim(driver: &mut Driver, dice: &mut SeededRng) -> Option<usize> {
    let leads = leader(driver).filter(|_| is_whole(driver))?;
    let runs = !driver.world.state().machines[leads].running.is_empty();
    let at = if runs && dice.permille(200) { leads } else { leases::owner(driver, dice, leads)? };
    let frozen = driver.world.state().machines[at].frozen.is_some();
    (leased(driver, at) && !frozen).then_some(at)
}

fn cut_off(driver: &mut Driver, at: usize, lasts: u64) {
    log_fault(driver, &format!("{} is cut off for {lasts} ms", name(driver, at)));
    wires(driver, alone(at, driver), lasts, |quality| quality.cut = true);
}

/// A server with a long lease is cut off, and `detect` is lowered several times.
pub fn while_cut_off(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    if driver.newest.timing().is_none_or(|timing| millis(timing.detect) != LONG) {
        push(driver, driver.hosts.len(), LONG);
        return dice.between(300, 1500);
    }
    let Some(at) = victim(driver, dice) else { return 600 };
    let lasts = dice.between(LONG, LONG * 3 / 2);
    cut_off(driver, at, lasts);
    push_several(driver, dice, at, &SHORT, 4);
    lasts + dice.between(500, 2000)
}

/// A server is cut off and its guard crashes, so only the watchdog ends its resources. `detect` changes before the
/// cut, after it, or both. The guard crashes at once, or after the last pet that its lease allows.
/// Sometimes the guard survives and a process cannot be killed, which needs the watchdog just as much.
pub fn while_guard_fails(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(at) = victim(driver, dice) else { return 600 };
    let mut cut = 0;
    if dice.permille(400) {
        push(driver, driver.hosts.len(), dice.pick(&ALL).copied().unwrap_or(USUAL));
        cut = dice.between(5, 400);
    }
    let (mut dice, lasts) = (dice.fork(), millis(timing(LONG, WATCHDOG).takeover_wait()) + 1500);
    driver.later(cut, move |driver| {
        cut_off(driver, at, lasts);
        if dice.permille(800) {
            push_several(driver, &mut dice, at, &ALL, 2);
        }
        if dice.permille(300) {
            leftovers::obstruct(driver, &mut dice, at, lasts);
            return;
        }
        let at_once = dice.permille(400);
        let due = move |driver: &Driver| {
            let state = driver.world.state();
            let machine = &state.machines[at];
            machine.lease().is_some_and(|end| at_once || millis(end.since(machine.now())) < 10)
        };
        when(driver, LONG, due, move |driver| {
            log_fault(driver, &format!("the guard of {} is killed and stays down", name(driver, at)));
            driver.crash_guard(at);
        });
    });
    cut + lasts + 1500
}

/// `detect` changes in the middle of the ordinary faults.
pub fn among_faults(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    for _ in 0..dice.between(1, 3) {
        let mut own = dice.fork();
        driver.later(dice.between(0, 1000), move |driver| faults::one(driver, &mut own));
    }
    let avoided = faults::machine(driver, dice);
    push_several(driver, dice, avoided, &ALL, 3);
    dice.between(2000, 4000)
}
