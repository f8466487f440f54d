//! Maintenance, restarts, renames and drills: in a healthy cluster, where each has one correct result, and while the
//! group's owner fails.

use tasuki_core::ids::GroupName;

use super::{
    super::{
        drill::{self, DrillOutcome},
        driver::Driver,
        fact::FactKind,
        faults::{log_fault, name, wires},
        machine::Freeze,
        operations::{self, owner, pick_group},
        rng::SeededRng,
        run::unsettled,
    },
    alone, leased, power_cycle,
    stores::is_whole,
};

/// Milliseconds in which a healthy cluster completes a command.
const COMPLETES: u64 = 1000;

/// The owner of a group fails shortly before or after one or two operations on that group.
pub fn while_owner_fails(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(group) = pick_group(driver, dice) else { return 300 };
    let Some(at) = owner(driver, &group) else { return 300 };
    let original = driver.newest.original_name(&group).clone();
    for _ in 0..dice.between(1, 2) {
        let (original, mut own) = (original.clone(), dice.fork());
        driver.later(dice.between(0, 600), move |driver| {
            let group = driver.newest.current_name(&original).clone();
            operations::on(driver, &mut own, group);
        });
    }
    let (kind, millis) = (dice.below(6), dice.between(100, 2500));
    driver.later(dice.between(0, 600), move |driver| match kind {
        0 | 1 => {
            log_fault(driver, &format!("{} is cut off for {millis} ms", name(driver, at)));
            wires(driver, alone(at, driver), millis, |quality| quality.cut = true);
        }
        2 => {
            log_fault(driver, &format!("the node of {} is killed", name(driver, at)));
            driver.kill_node(at);
        }
        3 => driver.freeze(at, Freeze::Machine, millis),
        4 => power_cycle(driver, at, millis),
        _ => {
            log_fault(driver, &format!("{} applies the log {} ms late", name(driver, at), millis / 4));
            driver.paces[at].set_sync(millis / 4);
            driver.later(millis, move |driver| driver.paces[at].set_sync(0));
        }
    });
    600 + millis + dice.between(0, 1500)
}

/// A group of a cluster in which everything runs and no operation is in progress.
fn healthy_group(driver: &mut Driver, dice: &mut SeededRng) -> Option<GroupName> {
    let is_idle = driver.newest.drill.is_none();
    let has_leases = (0..driver.hosts.len()).all(|at| leased(driver, at));
    let is_healthy = is_idle && has_leases && is_whole(driver) && unsettled(driver).is_none();
    pick_group(driver, dice).filter(|_| is_healthy)
}

fn fail(driver: &Driver, why: String) {
    driver.world.state().happened(0, FactKind::Settled(Err(why)));
}

/// A restart starts the group's resource once, a rename starts nothing, and a maintenance starts only what was stopped
/// by hand. The group stays on its server, and no failure is counted.
pub fn in_place(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(group) = healthy_group(driver, dice) else { return 100 };
    let (home, starts) = (owner(driver, &group), driver.world.state().starts);
    let original = driver.newest.original_name(&group).clone();
    let failures = |driver: &Driver, original: &GroupName| {
        driver.newest.group_created_as(original).map(|entry| entry.failures.value.clone())
    };
    let counted = failures(driver, &original);
    let (what, lasts, expected) = match dice.below(3) {
        0 => ("maintenance", operations::maintain(driver, dice, group), 0..=1),
        1 => {
            operations::restart(driver, dice, group);
            ("restart", 0, 1..=1)
        }
        _ => {
            operations::rename(driver, dice, group);
            ("rename", 0, 0..=0)
        }
    };
    driver.later(lasts + COMPLETES, move |driver| {
        let starts = driver.world.state().starts - starts;
        let group = driver.newest.current_name(&original).clone();
        let is_online = driver.world.state().machines.iter().any(|machine| machine.runs(&original));
        let wrong = if !expected.contains(&starts) {
            format!("{starts} resources were started")
        } else if !is_online || owner(driver, &group) != home {
            "it does not run where it did".to_owned()
        } else if driver.newest.in_maintenance(&group) || driver.newest.member_restart(&group).is_some() {
            "the registry still has the request".to_owned()
        } else if failures(driver, &original) != counted {
            "its failure counters have changed".to_owned()
        } else {
            return;
        };
        fail(driver, format!("after a {what} of {group}, {wrong}"));
    });
    lasts + COMPLETES + dice.between(1, 500)
}

/// A drill that its plan allows passes, and leaves every group where it was.
pub fn drill_passes(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(group) = healthy_group(driver, dice) else { return 100 };
    let owners =
        |driver: &Driver| -> Vec<_> { driver.newest.groups.keys().map(|it| owner(driver, it)).collect() };
    let before = owners(driver);
    drill::begin(driver, dice, group.clone(), move |driver, outcome| match outcome {
        DrillOutcome::NotBegun => {}
        DrillOutcome::Ended(None) if owners(driver) == before => {}
        DrillOutcome::Ended(None) => fail(driver, format!("a drill of {group} has left a group elsewhere")),
        DrillOutcome::Ended(Some(problem)) => fail(driver, format!("a drill of {group} failed: {problem}")),
        DrillOutcome::Abandoned => fail(driver, format!("a drill of {group} lost its command's node")),
    });
    100
}
