//! Leases and the takeover wait: unanswered rounds (R1, R11), clock drift (R9) and a stopped clock (R38).
//! Each script creates the critical moment instead of waiting for it.

use std::time::Duration;

use tasuki_core::registry::Command;

use super::{
    super::{
        driver::Driver,
        faults::{log_fault, name, tell},
        machine::Freeze,
        network::{GOOD, Quality},
        rng::SeededRng,
    },
    alone, heal, leader, leased, other, set, when,
};

/// The maximum drift of a clock that Linux slews, in ppm: one twelfth, rounded down.
const SLEWED: i64 = 83_000;

/// A follower that runs a group. If there is none, an operator first moves a group to one.
pub(super) fn owner(driver: &mut Driver, dice: &mut SeededRng, leads: usize) -> Option<usize> {
    let owners: Vec<usize> = {
        let state = driver.world.state();
        let all = state.machines.iter().enumerate();
        all.filter(|(at, machine)| *at != leads && !machine.running.is_empty()).map(|(at, _)| at).collect()
    };
    let owner = dice.pick(&owners).copied();
    if owner.is_none()
        && let Some(group) = driver.newest.groups.keys().next().cloned()
    {
        let to = driver.world.state().machines[other(driver, dice, leads)].name.clone();
        tell(driver, leads, Command::MoveGroup { group, to: Some(to), force: true });
    }
    owner
}

/// Whether at most `gone` of the server's lease has elapsed.
fn just_renewed(driver: &Driver, at: usize, gone: Duration) -> bool {
    let fresh = driver.config.settings.timing.lease - gone;
    let state = driver.world.state();
    let machine = &state.machines[at];
    machine.lease().is_some_and(|end| end.since(machine.now()) >= fresh)
}

fn set_rates(driver: &Driver, rate: impl Fn(usize) -> i64) {
    for (at, machine) in driver.world.state().machines.iter_mut().enumerate() {
        machine.rate = rate(at);
    }
}

/// R9, the worst case: the owner's clock is as slow as allowed and all others as fast, its resources need the
/// whole guard budget, and it is cut off right after a renewal from a fresh round, so that leader and holder
/// count from the same moment. Only the budget and the clock margin then protect the takeover.
pub fn drift(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(leads) = leader(driver) else { return 200 };
    let Some(at) = owner(driver, dice, leads) else { return 600 };
    let (slewed, cut) = (dice.between(300, 900), dice.between(1800, 3000));
    let gone = driver.config.settings.timing.lease / 50;
    log_fault(driver, &format!("the clock of {} runs slow, those of all others fast", name(driver, at)));
    set_rates(driver, |one| if one == at { -SLEWED } else { SLEWED });
    driver.world.state().machines[at].whole_budget = true;
    driver.later(slewed, move |driver| {
        when(
            driver,
            1000, // as the clocks drift apart, rounds of every age occur
            move |driver| just_renewed(driver, at, gone),
            move |driver| {
                log_fault(driver, &format!("{} is cut off for {cut} ms", name(driver, at)));
                let links = alone(at, driver);
                set(driver, &links, |quality| *quality = Quality { cut: true, ..GOOD });
                driver.later(cut, move |driver| heal(driver, &links));
            },
        );
    });
    let end = slewed + 1000 + cut;
    driver.later(end, move |driver| {
        set_rates(driver, |_| 0);
        driver.world.state().machines[at].whole_budget = false;
    });
    end + dice.between(1500, 2500)
}

/// R38: an owner's processes and clock stop, as in a paused virtual machine, from just after a renewal until
/// its groups run elsewhere. It then resumes in isolation.
pub fn jump(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(leads) = leader(driver) else { return 200 };
    let Some(at) = owner(driver, dice, leads) else { return 600 };
    let (still, deaf) = (dice.between(1800, 3000), dice.between(600, 1200));
    // A round may be two heartbeat intervals old at renewal, and the reply takes time to arrive.
    let gone = driver.config.settings.timing.beat * 3;
    when(
        driver,
        1000,
        move |driver| just_renewed(driver, at, gone),
        move |driver| {
            log_fault(
                driver,
                &format!("{} is paused, and cut off for {} ms", name(driver, at), still + deaf),
            );
            let links = alone(at, driver);
            set(driver, &links, |quality| *quality = Quality { cut: true, ..GOOD });
            driver.freeze(at, Freeze::Clock, still);
            driver.later(still + deaf, move |driver| heal(driver, &links));
        },
    );
    1000 + still + deaf + dice.between(1500, 2500)
}

/// Whether a server has applied its whole log, so that its grants count at once (R4).
fn has_applied_all(driver: &Driver, at: usize) -> bool {
    let status = driver.node(at).map(|node| node.status().raft);
    status.is_some_and(|raft| raft.applied == raft.last_log)
}

/// R1, R11: datagrams pass but calls do not, as when a firewall loses its connection state, so the leader is
/// heard but gets no replies. It has nothing to commit and no requests, so no other rule ends the leases that
/// it grants itself.
pub fn unanswered(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(leads) = leader(driver).filter(|at| leased(driver, *at)) else { return 200 };
    let millis = dice.between(2500, 4500);
    driver.quiet = Some(leads);
    when(
        driver,
        500,
        move |driver| has_applied_all(driver, leads),
        move |driver| {
            log_fault(driver, &format!("no call passes from or to {} for {millis} ms", name(driver, leads)));
            let links = alone(leads, driver);
            set(driver, &links, |quality| quality.stuck = (8000, 8000));
            driver.later(millis, move |driver| heal(driver, &links));
        },
    );
    driver.later(500 + millis, |driver| driver.quiet = None);
    500 + millis + dice.between(1500, 3000)
}
