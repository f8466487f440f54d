//! One direction of one protocol is blocked at a server, on one network or all, as by a firewall rule or a
//! faulty NIC. Every group that should run must do so again within the usual time, and the server must rejoin
//! by itself.

use std::collections::BTreeSet;

use tasuki_core::{
    ids::{GroupName, NetworkName},
    registry::state::Target,
};

use super::{
    super::{
        driver::Driver,
        fact::FactKind,
        faults::{log_fault, machine, name, networks},
        network::{GOOD, Quality},
        rng::SeededRng,
    },
    stores::is_whole,
};

/// The longest permitted outage in milliseconds, with a `detect` of one second: about the failover time after
/// losing the leader, doubled to allow for a second election.
const USUAL: u64 = 5_000;
/// The polling interval.
const POLL_MS: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Blocked {
    Datagrams,
    Calls,
    Everything,
}

/// Blocks one direction of one protocol, and checks the outage.
pub fn cut(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    if !is_whole(driver) || !unserved(driver).is_empty() {
        return 200;
    }
    let at = machine(driver, dice);
    let blocked = [Blocked::Datagrams, Blocked::Calls, Blocked::Everything];
    let blocked = dice.pick(&blocked).copied().unwrap_or(Blocked::Everything);
    let (inward, lasts) = (dice.permille(500), dice.between(6_000, 12_000));
    let all = networks(driver);
    let one = dice.pick(&all).cloned().filter(|_| dice.permille(300));
    let nets: Vec<NetworkName> = one.map_or(all, |one| vec![one]);
    let direction = if inward { "into" } else { "out of" };
    log_fault(
        driver,
        &format!("{blocked:?} do not get {direction} {} on {nets:?} for {lasts} ms", name(driver, at)),
    );
    let others = (0..driver.hosts.len()).filter(|other| *other != at);
    let wires: Vec<_> = others.map(|other| if inward { (other, at) } else { (at, other) }).collect();
    set(driver, &wires, &nets, |quality| match blocked {
        Blocked::Datagrams => quality.no_datagrams = true,
        Blocked::Calls => quality.no_calls = true,
        Blocked::Everything => quality.cut = true,
    });
    let end = driver.now() + lasts * 1_000_000;
    watch(driver, end, BTreeSet::new(), 0);
    driver.later(lasts, move |driver| set(driver, &wires, &nets, |quality| *quality = GOOD));
    lasts + dice.between(3_000, 6_000)
}

fn set(
    driver: &Driver,
    wires: &[(usize, usize)],
    nets: &[NetworkName],
    change: impl Fn(&mut Quality) + Copy,
) {
    let mut state = driver.world.state();
    for (from, to) in wires {
        nets.iter().for_each(|net| state.network.set(*from, *to, net, change));
    }
}

/// The groups that should run and do not, by their original names.
pub fn unserved(driver: &Driver) -> BTreeSet<GroupName> {
    let state = driver.world.state();
    let runs = |group: &GroupName| state.machines.iter().any(|machine| machine.runs(group));
    let wanted = driver.newest.groups.iter().filter(|(_, entry)| entry.target.value == Target::Online);
    wanted
        .map(|(group, _)| driver.newest.original_name(group))
        .filter(|group| !runs(group))
        .cloned()
        .collect()
}

/// The groups in `down` have been down for `polls` consecutive polls.
fn watch(driver: &mut Driver, end: u64, down: BTreeSet<GroupName>, polls: u64) {
    let now = unserved(driver);
    let still: BTreeSet<GroupName> = down.intersection(&now).cloned().collect();
    let (down, polls) = if still.is_empty() { (now, 0) } else { (still, polls + 1) };
    if polls * POLL_MS >= USUAL {
        let why = format!("{down:?} ran nowhere for {USUAL} ms while one direction was cut");
        driver.world.state().happened(0, FactKind::Settled(Err(why)));
    } else if driver.now() < end {
        driver.later(POLL_MS, move |driver| watch(driver, end, down, polls));
    }
}
