//! Leaders that fail while leases come from quorum checks instead of Raft's rounds (R2a, R11). Those need an idle
//! log, which the clients of the other profiles seldom leave.

use std::time::Duration;

use super::{
    super::{
        driver::Driver,
        faults::{log_fault, name, wires},
        machine::Freeze,
        rng::SeededRng,
    },
    alone, leader,
};

/// `share` percent of the current `detect`, in milliseconds.
fn percent(driver: &Driver, share: u64) -> u64 {
    let detect = driver.newest.timing().map_or(Duration::from_secs(1), |timing| timing.detect);
    u64::try_from(detect.as_millis()).unwrap_or(1000) * share / 100
}

/// Clients pause until the leader uses quorum checks; then `fault` hits the leader for the given milliseconds.
fn when_idle(
    driver: &mut Driver,
    dice: &mut SeededRng,
    fault: impl FnOnce(&mut Driver, usize, u64) + 'static,
) -> u64 {
    let (idle, lasts) = (percent(driver, dice.between(80, 250)), percent(driver, dice.between(200, 300)));
    driver.idle = true;
    driver.later(idle, move |driver| {
        if let Some(leads) = leader(driver) {
            fault(driver, leads, lasts);
        }
    });
    driver.later(idle + lasts, |driver| driver.idle = false);
    idle + lasts + dice.between(1000, 2000)
}

/// R2a: the next leader must count the old leases from the last quorum check, not from Raft's last round.
pub fn leader_cut_off(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    when_idle(driver, dice, |driver, leads, lasts| {
        log_fault(
            driver,
            &format!("{} leads an idle cluster and is cut off for {lasts} ms", name(driver, leads)),
        );
        wires(driver, alone(leads, driver), lasts, |quality| quality.cut = true);
    })
}

/// R11: the leader's node stalls for an election, but not for a lease. Afterwards its datagrams pass and no call
/// does, so Raft does not tell it of the new term, and its quorum checks still reach every voter.
pub fn leader_replaced(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let stalls = percent(driver, dice.between(40, 62));
    when_idle(driver, dice, move |driver, leads, lasts| {
        log_fault(
            driver,
            &format!("{} stalls, and none of its calls pass for {lasts} ms", name(driver, leads)),
        );
        wires(driver, alone(leads, driver), lasts, |quality| quality.no_calls = true);
        driver.freeze(leads, Freeze::Node, stalls);
    })
}
