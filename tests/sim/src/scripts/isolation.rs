//! Servers that lose their lease and return (R43 to R45).

use std::time::Duration;

use tasuki_core::{
    config::{ClusterConfig, ExecConfig, ResourceConfig, ResourceKind},
    ids::GroupName,
    registry::Command,
};

use super::{
    super::{
        configuration,
        driver::Driver,
        fact::FactKind,
        fake,
        faults::{self, log_fault, name, tell, wires},
        isolation::{BACK, FRONT, STACK},
        machine::Freeze,
        members, operations,
        rng::SeededRng,
    },
    alone, heal, leader, leases,
    one_way::unserved,
    other, set,
    stores::is_whole,
};

/// The group with one permitted server.
const PINNED: &str = "solo";
const DELAY: Duration = Duration::from_secs(3);
/// Milliseconds from the end of a disturbance until everything runs again.
const RESUMES: u64 = 1000;
const POLL_MS: u64 = 20;

/// Lets `data` wait for its server, as a group with a disk does, and adds an exempt group.
pub fn configure(config: &mut ClusterConfig) {
    for (name, group) in &mut config.groups {
        group.failover_delay = (name.as_str() == "data").then_some(DELAY);
    }
    config.groups.extend([configuration::group(PINNED, vec![fake::name(0)])]);
}

/// Adds a group in which a frozen resource depends on one that an isolation stops.
pub fn add_stack(config: &mut ClusterConfig) {
    let Some(mut group) = config.groups.get(&GroupName::from("web")).cloned() else { return };
    let program = |config: ExecConfig| ResourceConfig::of(ResourceKind::Exec(config));
    let command = || vec!["run".to_owned()];
    let back =
        program(ExecConfig { only_configures: true, stop: Some(command()), ..ExecConfig::of(command()) });
    let front = ResourceConfig { depends_on: Some(vec![BACK.into()]), ..program(ExecConfig::of(command())) };
    group.resources = [(BACK.into(), back), (FRONT.into(), front)].into();
    config.groups.insert(STACK.into(), group);
}

/// R45: the owner of a group in maintenance is cut off for longer than any failover delay. The group resumes.
pub fn nobody_may_take(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let group = named(driver, "web");
    let Some(at) = operations::owner(driver, &group).filter(|_| is_whole(driver)) else { return 300 };
    let epoch = |driver: &Driver, group: &GroupName| driver.newest.groups[group].ownership.value.epoch;
    let (millis, before) = (dice.between(5000, 7000), epoch(driver, &group));
    tell(driver, at, Command::BeginMaintenance { group: group.clone(), until: None });
    driver.later(500, move |driver| {
        log_fault(driver, &format!("{} is cut off for {millis} ms", name(driver, at)));
        wires(driver, alone(at, driver), millis, |quality| quality.cut = true);
    });
    driver.later(500 + millis + RESUMES, move |driver| {
        if epoch(driver, &group) != before || !driver.world.state().machines[at].runs(&"web".into()) {
            let why = format!("{group} was in maintenance, and has not resumed");
            driver.world.state().happened(at, FactKind::Settled(Err(why)));
        }
        tell(driver, at, Command::EndMaintenance { group });
    });
    500 + millis + RESUMES + dice.between(1000, 2000)
}

/// The current name of a group.
fn named(driver: &Driver, original: &str) -> GroupName {
    driver.newest.current_name(&original.into()).clone()
}

/// Checks that everything runs soon after a disturbance of `millis`, and that nothing was started for it.
fn must_survive(driver: &mut Driver, dice: &mut SeededRng, millis: u64) -> u64 {
    let before = driver.world.state().starts;
    driver.later(millis + RESUMES, move |driver| {
        let (down, starts) = (unserved(driver), driver.world.state().starts - before);
        if !down.is_empty() || starts > 0 {
            let why = format!(
                "after a disturbance of {millis} ms, {starts} resources were started and {down:?} do not run"
            );
            driver.world.state().happened(0, FactKind::Settled(Err(why)));
        }
    });
    millis + RESUMES + dice.between(1000, 2000)
}

/// No server reaches any other, or the tie-break.
pub fn switches_away(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    if !is_whole(driver) {
        return 300;
    }
    let millis = dice.between(200, 6000);
    log_fault(driver, &format!("all switches are away for {millis} ms"));
    let links = (0..driver.hosts.len()).flat_map(|at| alone(at, driver)).collect();
    wires(driver, links, millis, |quality| quality.cut = true);
    driver.world.state().votes.unreachable.extend((0..driver.hosts.len()).map(|at| (at, true)));
    driver.later(millis, |driver| driver.world.state().votes.unreachable.clear());
    must_survive(driver, dice, millis)
}

/// R4, R11: all stores stall, or one. No lease may expire.
pub fn stores_stall(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    if !is_whole(driver) {
        return 300;
    }
    let (millis, one) = (dice.between(600, 5000), dice.permille(400).then(|| faults::machine(driver, dice)));
    let which = one.map_or("every server".to_owned(), |at| name(driver, at));
    log_fault(driver, &format!("a sync takes {millis} ms on {which}"));
    let stalled = driver.paces.iter().enumerate().filter(|(at, _)| one.is_none_or(|one| one == *at));
    stalled.for_each(|(_, pace)| pace.set_sync(millis));
    driver.later(500, |driver| driver.paces.iter().for_each(|pace| pace.set_sync(0)));
    watch_serving(driver, None, (millis + 500) / POLL_MS);
    must_survive(driver, dice, millis + 500)
}

/// Checks that a group keeps running, or all of them.
fn watch_serving(driver: &mut Driver, only: Option<&'static str>, polls: u64) {
    let mut down = unserved(driver);
    down.retain(|group| only.is_none_or(|only| group.as_str() == only));
    if !down.is_empty() {
        driver
            .world
            .state()
            .happened(0, FactKind::Settled(Err(format!("{down:?} should have kept running"))));
    } else if polls > 0 {
        driver.later(POLL_MS, move |driver| watch_serving(driver, only, polls - 1));
    }
}

/// A server is cut off, paused or without a node for less than its groups' failover delay.
pub fn owner_away(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let owner = |group: &str| {
        let state = driver.world.state();
        state.machines.iter().position(|machine| machine.running.keys().any(|(of, _)| of.as_str() == group))
    };
    let Some(at) = owner("data").filter(|_| is_whole(driver)) else { return 300 };
    if owner("web") == Some(at) {
        let to = driver.world.state().machines[other(driver, dice, at)].name.clone();
        tell(driver, at, Command::MoveGroup { group: "data".into(), to: Some(to), force: true });
        return 1500;
    }
    let millis = dice.between(200, 2500);
    log_fault(driver, &format!("{} is away for {millis} ms", name(driver, at)));
    match dice.below(4) {
        0 => wires(driver, alone(at, driver), millis, |quality| quality.cut = true),
        1 => driver.freeze(at, Freeze::Machine, millis),
        2 => driver.freeze(at, Freeze::Clock, millis),
        _ => restart_slowly(driver, at, millis),
    }
    must_survive(driver, dice, millis)
}

fn restart_slowly(driver: &mut Driver, at: usize, millis: u64) {
    driver.world.state().machines[at].slow_start = Some(millis);
    driver.kill_node(at);
}

/// R43: a new node inherits an isolation, in which its server may lose one group or be declared dead.
pub fn slow_successor(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(leads) = leader(driver) else { return 200 };
    let (at, millis) = (leases::owner(driver, dice, leads).unwrap_or(leads), dice.between(500, 6000));
    log_fault(driver, &format!("the node of {} takes {millis} ms to restart", name(driver, at)));
    restart_slowly(driver, at, millis);
    millis + dice.between(500, 2500)
}

/// R44: the server of the exempt group is declared dead, and returns. That group never stops.
pub fn declared_dead(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    if !is_whole(driver) {
        return 300;
    }
    let millis = dice.between(7000, 9000);
    log_fault(driver, &format!("{} is cut off for {millis} ms", name(driver, 0)));
    wires(driver, alone(0, driver), millis, |quality| quality.cut = true);
    watch_serving(driver, Some(PINNED), (millis + 2000) / POLL_MS);
    millis + 3000
}

/// R45: an owner returns after one of its groups was revoked, and gets its grants before that entry of the log.
pub fn revoked(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(leads) = leader(driver) else { return 200 };
    let at = leases::owner(driver, dice, leads).unwrap_or_else(|| other(driver, dice, leads));
    let server = driver.world.state().machines[at].name.clone();
    for group in ["web", "data"] {
        tell(
            driver,
            leads,
            Command::MoveGroup { group: named(driver, group), to: Some(server.clone()), force: true },
        );
    }
    let (cut, late) = (dice.between(1300, 2800), dice.between(0, 900));
    driver.later(1000, move |driver| {
        log_fault(driver, &format!("{server} is cut off for {cut} ms, and then its syncs take {late} ms"));
        let links = alone(at, driver);
        set(driver, &links, |quality| quality.cut = true);
        driver.paces[at].set_sync(late);
        driver.later(cut, move |driver| heal(driver, &links));
        driver.later(cut + late, move |driver| driver.paces[at].set_sync(0));
    });
    1000 + cut + late + dice.between(1000, 2500)
}

/// R44: an exempt group is given more servers at about the time when its own is cut off.
pub fn unpinned(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let (cut, after) = (dice.between(2000, 6000), dice.between(0, 1500));
    let by = other(driver, dice, 0);
    driver.later(200, move |driver| {
        log_fault(driver, &format!("{} is cut off for {cut} ms", name(driver, 0)));
        wires(driver, alone(0, driver), cut, |quality| quality.cut = true);
    });
    driver.later(after, move |driver| permit(driver, by, usize::MAX));
    // It is exempt again from its next start.
    driver.later(cut + 1500, move |driver| permit(driver, by, 1));
    driver.later(cut + 1600, move |driver| {
        tell(driver, by, Command::StopGroup { group: named(driver, PINNED), force: true })
    });
    driver.later(cut + 2200, move |driver| {
        tell(driver, by, Command::StartGroup { group: named(driver, PINNED), on: None })
    });
    cut + 3000
}

fn permit(driver: &mut Driver, by: usize, servers: usize) {
    let Some(mut config) = driver.newest.config() else { return };
    let all = config.servers_by_number().into_iter().filter(|(_, server)| server.role.runs_groups());
    let permitted = all.map(|(name, _)| name.clone()).take(servers).collect();
    if let Some(group) = config.groups.get_mut(&named(driver, PINNED)) {
        group.servers = permitted;
    }
    members::decide_through(driver, by, Command::SetConfig { config });
}

pub fn any_fault(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    faults::one(driver, dice);
    dice.between(100, 2000)
}
