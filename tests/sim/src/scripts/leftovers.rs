//! Resources that do not stop when their server's lease expires, and guards that crash (R10, R42).

use std::time::Duration;

use tasuki_core::config::ClusterConfig;

use super::{
    super::{
        cleanup::{ADDRESS, DAEMON, Obstacle, kind_of},
        configuration::program,
        driver::Driver,
        fact::{FactKind, ResourceKey},
        faults::{self, log_fault, name, wires},
        rng::SeededRng,
    },
    alone, leased,
    one_way::unserved,
    stores::is_whole,
    when,
};

/// Milliseconds from the end of a cut until a server with a leftover has rejoined.
const REJOINS: u64 = 6_000;

/// Gives every group two resources with agents. Both groups prefer the same server, so that one guard stops both.
pub fn add_agents(config: &mut ClusterConfig) {
    for (name, group) in &mut config.groups {
        group.resources.extend([ADDRESS, DAEMON].map(|kind| program(name, kind)));
        group.servers.sort();
    }
}

/// Makes a random running resource unstoppable for `lasts` milliseconds.
pub fn obstruct(driver: &mut Driver, dice: &mut SeededRng, at: usize, lasts: u64) -> Option<ResourceKey> {
    let running: Vec<ResourceKey> = driver.world.state().machines[at].running.keys().cloned().collect();
    let which = dice.pick(&running)?.clone();
    let obstacle = match kind_of(&which) {
        ADDRESS if dice.permille(500) => Obstacle::StopFails,
        ADDRESS => Obstacle::StopHangs,
        _ => Obstacle::Unkillable,
    };
    log_fault(
        driver,
        &format!("{}/{} on {}: {obstacle:?} for {lasts} ms", which.0, which.1, name(driver, at)),
    );
    driver.world.state().machines[at].obstacles.insert(which.clone(), obstacle);
    let cured = which.clone();
    driver.later(lasts, move |driver| {
        driver.world.state().machines[at].obstacles.remove(&cured);
    });
    Some(which)
}

fn owner(driver: &Driver, dice: &mut SeededRng) -> Option<usize> {
    let state = driver.world.state();
    let owners: Vec<usize> =
        (0..state.machines.len()).filter(|at| !state.machines[*at].running.is_empty()).collect();
    dice.pick(&owners).copied()
}

/// A lease expires while a resource cannot be stopped. The server must rejoin and report the leftover while that
/// lasts, and every other group must run. When all servers were cut off, it still owns the stuck group.
pub fn lease_expires(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let ready = is_whole(driver) && unserved(driver).is_empty();
    let Some(at) = owner(driver, dice).filter(|at| ready && leased(driver, *at)) else { return 300 };
    let cut = dice.between(1500, 4000);
    let lasts = cut + REJOINS + dice.between(1, 1000);
    let Some((group, _)) = obstruct(driver, dice, at, lasts) else { return 300 };
    let cut_off: Vec<usize> = if dice.permille(500) { vec![at] } else { (0..driver.hosts.len()).collect() };
    log_fault(driver, &format!("{cut_off:?} are cut off for {cut} ms"));
    let links = cut_off.into_iter().flat_map(|one| alone(one, driver)).collect();
    wires(driver, links, cut, |quality| quality.cut = true);
    driver.later(cut + REJOINS, move |driver| {
        let server = driver.world.state().machines[at].name.clone();
        let up = driver.newest.presence(&server).is_some_and(|presence| presence.up);
        let wrong = if !up || !leased(driver, at) {
            format!("{server} has a leftover and has not rejoined")
        } else if !driver.newest.has_leftover(&server, &group) {
            format!("{server} has not reported its leftover of {group}")
        } else if let Some(other) = unserved(driver).into_iter().find(|other| *other != group) {
            format!("{other} runs nowhere while {server} has a leftover of {group}")
        } else {
            return;
        };
        driver.world.state().happened(at, FactKind::Settled(Err(wrong)));
    });
    lasts + dice.between(1000, 4000)
}

/// A resource cannot be stopped in the middle of the ordinary faults.
pub fn among_faults(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(at) = owner(driver, dice) else { return 300 };
    let lasts = dice.between(200, 9000);
    obstruct(driver, dice, at, lasts);
    if dice.permille(500) {
        let cut = dice.between(500, 3000);
        log_fault(driver, &format!("{} is cut off for {cut} ms", name(driver, at)));
        wires(driver, alone(at, driver), cut, |quality| quality.cut = true);
    }
    faults::one(driver, dice);
    dice.between(500, 4000)
}

/// A guard is killed, and init starts the next one within the lease, which it takes over.
pub fn guard_restarts(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let (at, pause) = (faults::machine(driver, dice), dice.between(5, 300));
    let has_time = move |driver: &Driver| {
        let state = driver.world.state();
        let machine = &state.machines[at];
        let left = machine.remembered.map(|end| end.since(machine.now()));
        machine.guard.is_some() && machine.frozen.is_none() && left > Some(Duration::from_millis(2 * pause))
    };
    when(driver, 200, has_time, move |driver| {
        log_fault(
            driver,
            &format!("the guard of {} is killed, and restarted after {pause} ms", name(driver, at)),
        );
        driver.crash_guard(at);
        driver.later(pause, faults::restart_guards);
    });
    500 + dice.between(0, 1500)
}
