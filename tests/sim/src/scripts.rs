//! Fault scripts, each of which targets one safety rule: a script waits for the worst moment and then injects
//! its faults. Random single faults occur between scripts.
//!
//! A script may read the simulation's global state, but does only what could happen to real machines.

pub(super) mod detect;
pub(super) mod isolation;
mod leases;
pub(super) mod leftovers;
pub(super) mod one_way;
mod operations;
mod partial_hangs;
mod quorum_checks;
pub(super) mod stores;
pub(super) mod times;

use std::collections::BTreeSet;

use tasuki_core::{
    config::TieBreak,
    ids::{GroupName, RaftId},
    membership::tie_break::{Mode, Record},
    registry::{
        Command,
        state::{AfterStop, ClusterMode, Target},
    },
};

use super::{
    driver::Driver,
    faults::{self, log_fault, machine, name, networks, operate, pair, tell, wires},
    members,
    network::{GOOD, Quality, between},
    profile::Profile,
    rng::SeededRng,
    world::State,
};

/// Starts a script; returns the milliseconds until the next may start.
type Script = fn(&mut Driver, &mut SeededRng) -> u64;

fn of(profile: Profile) -> &'static [Script] {
    match profile {
        Profile::Mixed => &[],
        Profile::Deposed => &[deposed],
        Profile::Unanswered => &[leases::unanswered],
        Profile::Clocks => &[leases::drift, leases::jump],
        Profile::Judged => &[returns_while_declared_dead],
        Profile::Restarts => &[restart],
        Profile::Farewells => &[farewell],
        Profile::Behind => &[partial_hangs::behind, partial_hangs::hangs, partial_hangs::black_hole],
        Profile::Late => &[late_report],
        Profile::Moves => &[moves],
        Profile::Claims => &[claim_while_it_returns],
        Profile::Record => &[record_lost],
        Profile::Members => &[leave_and_return, stores::store_lost, members::change],
        Profile::Forgets => &[stores::forgets],
        Profile::Restored => &[stores::restored],
        Profile::Fences => &[cold_start],
        Profile::Pulls => &[pull],
        Profile::OneWay => &[one_way::cut],
        Profile::Retimed => &[times::change],
        Profile::Leftovers => &[leftovers::lease_expires],
        Profile::Agents => &[leftovers::among_faults, leftovers::among_faults, leftovers::guard_restarts],
        Profile::RideThrough => &[
            isolation::switches_away,
            isolation::stores_stall,
            isolation::owner_away,
            isolation::declared_dead,
            isolation::nobody_may_take,
        ],
        Profile::Isolation => {
            &[isolation::revoked, isolation::unpinned, isolation::slow_successor, isolation::any_fault]
        }
        Profile::Operations => &[operations::while_owner_fails],
        Profile::Routine => &[operations::in_place, operations::in_place, operations::drill_passes],
        Profile::QuorumChecks => &[quorum_checks::leader_cut_off, quorum_checks::leader_replaced],
        Profile::DetectChanges => &[detect::while_cut_off, detect::while_cut_off, detect::among_faults],
        Profile::Watchdogs => &[detect::while_guard_fails, detect::while_guard_fails, detect::among_faults],
    }
}

/// Runs the scripts of a profile in sequence.
pub fn begin(driver: &mut Driver, mut dice: SeededRng, until: u64, profile: Profile) {
    if driver.now() >= until {
        return;
    }
    let others = profile.has_others();
    let pause = match dice.pick(of(profile)).copied() {
        Some(script) if !others || dice.permille(800) => script(driver, &mut dice),
        _ => {
            faults::one(driver, &mut dice);
            dice.between(100, 1500)
        }
    };
    driver.later(pause, move |driver| begin(driver, dice, until, profile));
}

/// Polls a condition every millisecond, up to a limit, and runs an action once when it holds.
fn when(
    driver: &mut Driver,
    millis: u64,
    so: impl Fn(&Driver) -> bool + 'static,
    then: impl FnOnce(&mut Driver) + 'static,
) {
    if so(driver) {
        then(driver);
    } else if let Some(left) = millis.checked_sub(1) {
        driver.later(1, move |driver| when(driver, left, so, then));
    }
}

/// The machine that considers itself the leader.
fn leader(driver: &Driver) -> Option<usize> {
    let leads = |at: &usize| {
        let node = driver.node(*at)?;
        node.context().leading.borrow().as_ref().map(|leading| leading.term)
    };
    (0..driver.hosts.len()).filter(|at| leads(at).is_some()).max_by_key(|at| leads(at))
}

fn other(driver: &Driver, dice: &mut SeededRng, than: usize) -> usize {
    let count = driver.hosts.len();
    let step = usize::try_from(dice.between(1, (count as u64 - 1).max(1))).unwrap_or(1);
    (than + step) % count
}

fn alone(at: usize, driver: &Driver) -> Vec<(usize, usize)> {
    between(&BTreeSet::from([at]), driver.hosts.len())
}

/// Changes links until further notice.
fn set(driver: &mut Driver, pairs: &[(usize, usize)], change: impl Fn(&mut Quality)) {
    let nets = networks(driver);
    let mut state = driver.world.state();
    for (from, to) in pairs {
        for net in &nets {
            state.network.set(*from, *to, net, &change);
        }
    }
}

fn heal(driver: &mut Driver, pairs: &[(usize, usize)]) {
    set(driver, pairs, |quality| *quality = GOOD);
}

/// Whether the registry shows the server as up with an incarnation later than `before`.
fn has_restarted(driver: &Driver, at: usize, before: u64) -> bool {
    let name = &driver.world.state().machines[at].name.clone();
    driver.newest.presence(name).is_some_and(|presence| presence.up && presence.incarnation.0 > before)
}

fn incarnation(driver: &Driver, at: usize) -> u64 {
    driver.world.state().machines[at].incarnation
}

fn leased(driver: &Driver, at: usize) -> bool {
    driver.world.state().machines[at].lease().is_some()
}

/// Transfers leadership, as a leaving server does.
fn hand_over(driver: &Driver, from: usize, to: usize) {
    let to = driver.world.state().machines[to].raft_id;
    let (Some(node), Some(host)) = (driver.node(from), &driver.hosts[from]) else { return };
    host.spawn(async move {
        let raft = node.context().raft.borrow().clone();
        if let Some(raft) = raft {
            let _ = raft.transfer_leadership(to).await; // it may not lead any more
        }
    });
}

fn power_cycle(driver: &mut Driver, at: usize, back: u64) {
    log_fault(driver, &format!("{} loses its power for {back} ms", name(driver, at)));
    if driver.world.state().machines[at].power {
        driver.power_off(at, 0, Some(back));
    }
}

/// R3: a new leader is cut off before it holds a lease whose expiry would stop it. It considers the others
/// dead, and then learns of the next leader.
fn deposed(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(old) = leader(driver) else { return 200 };
    let at = other(driver, dice, old);
    let before = incarnation(driver, at);
    let links = alone(at, driver);
    let (cut, back) = (dice.between(1050, 3500), dice.between(200, 500));
    power_cycle(driver, at, back);
    set(driver, &links, |quality| quality.mute = true);
    let mended = links.clone();
    when(
        driver,
        3500,
        move |driver| has_restarted(driver, at, before),
        move |driver| {
            log_fault(driver, &format!("leadership goes to {}", name(driver, at)));
            // Its first round takes longer than a heartbeat interval, so it briefly leads without a lease.
            set(driver, &links, |quality| quality.delay = (30, 40));
            hand_over(driver, leader(driver).unwrap_or(old), at);
            when(
                driver,
                800,
                move |driver| leader(driver) == Some(at) && !leased(driver, at),
                move |driver| {
                    log_fault(driver, &format!("{} is cut off for {cut} ms", name(driver, at)));
                    set(driver, &links, |quality| *quality = Quality { cut: true, ..GOOD });
                },
            );
        },
    );
    driver.later(1200 + cut, move |driver| heal(driver, &mended));
    3500 + cut + dice.between(500, 1500)
}

/// R4: a freshly started server is silent for a whole takeover wait, and reappears while slow disks delay the
/// commit that declares it dead.
fn returns_while_declared_dead(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(old) = leader(driver) else { return 200 };
    let at = other(driver, dice, old);
    let before = incarnation(driver, at);
    let links = alone(at, driver);
    let wait = u64::try_from(driver.config.settings.timing.takeover_wait().as_millis()).unwrap_or(1000);
    let (slow, sync) = (wait - dice.between(20, 150), dice.between(150, 800));
    let heard = wait + dice.between(0, 120);
    let back = dice.between(200, 500);
    power_cycle(driver, at, back);
    set(driver, &links, |quality| quality.mute = true);
    when(
        driver,
        2500,
        move |driver| has_restarted(driver, at, before),
        move |driver| {
            driver.later(slow, move |driver| {
                log_fault(driver, &format!("every sync takes {sync} ms"));
                driver.paces.iter().for_each(|pace| pace.set_sync(sync));
            });
            driver.later(heard, move |driver| {
                log_fault(driver, &format!("{} is heard again", name(driver, at)));
                heal(driver, &links);
            });
            driver.later(heard + 1500, |driver| driver.paces.iter().for_each(|pace| pace.set_sync(0)));
        },
    );
    5500 + dice.between(0, 1500)
}

/// R5: a server reboots before its absence is detected, and its calls are delayed while its datagrams pass.
fn restart(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let runs = |driver: &Driver, at: usize| !driver.world.state().machines[at].running.is_empty();
    let owners: Vec<usize> = (0..driver.hosts.len()).filter(|at| runs(driver, *at)).collect();
    let at = dice.pick(&owners).copied().unwrap_or_else(|| machine(driver, dice));
    let links = alone(at, driver);
    let (others, inward): (Vec<_>, Vec<_>) = links.iter().partition(|(from, _)| *from == at);
    let least = dice.between(150, 500);
    let most = least + dice.between(0, 900);
    log_fault(driver, &format!("calls of {} take {least} to {most} ms more", name(driver, at)));
    set(driver, &others, move |quality| quality.stuck = (least, most));
    let back = dice.between(20, 400);
    power_cycle(driver, at, back);
    // Once it runs a group again, it is the last to learn of ownership changes.
    let late = move |driver: &mut Driver| set(driver, &inward, |quality| quality.stuck = (300, 500));
    when(driver, 1500, move |driver| runs(driver, at), late);
    driver.later(3500, move |driver| heal(driver, &links));
    4000 + dice.between(0, 1500)
}

/// R7: a server leaves while one of its resources does not stop, and replies to it are delayed.
fn farewell(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let at = machine(driver, dice);
    let runs = {
        let mut state = driver.world.state();
        state.machines[at].fail_stops = 20;
        state.machines[at].running.len()
    };
    if runs == 0 {
        driver.world.state().machines[at].fail_stops = 0;
        return 50;
    }
    let pairs: Vec<_> = alone(at, driver).into_iter().filter(|(_, to)| *to == at).collect();
    let most = dice.between(30, 250);
    log_fault(
        driver,
        &format!("{} leaves, what runs there does not stop, answers take {most} ms", name(driver, at)),
    );
    wires(driver, pairs, 6000, move |quality| quality.delay = (most / 2, most));
    let server = driver.world.state().machines[at].name.clone();
    let by = other(driver, dice, at);
    tell(driver, by, Command::ServerLeave { server, after: AfterStop::Nothing });
    driver.later(7000, move |driver| {
        driver.world.state().machines[at].fail_stops = 0;
        faults::restart_guards(driver);
        start_all_groups(driver);
    });
    8500 + dice.between(0, 1000)
}

/// Requests that all groups run again.
fn start_all_groups(driver: &mut Driver) {
    let registry = driver.newest.clone();
    let Some(at) = (0..driver.hosts.len()).find(|at| driver.node(*at).is_some()) else { return };
    if registry.cluster_mode() != ClusterMode::Running {
        tell(driver, at, Command::SetMode { mode: ClusterMode::Running });
    }
    for (group, entry) in &registry.groups {
        let failed = entry.report.as_ref().is_some_and(|report| report.value.failed.is_some());
        if failed {
            tell(driver, at, Command::ResetFailures { group: group.clone() });
        }
        if failed || entry.target.value != Target::Online {
            tell(driver, at, Command::StartGroup { group: group.clone(), on: None });
        }
    }
}

/// R13: an owner's report is delayed for so long that the owner times out, repeats it, and owns the group
/// again when the original arrives.
fn late_report(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(leads) = leader(driver) else { return 200 };
    let registry = driver.newest.clone();
    let owned: Vec<(GroupName, usize)> = (registry.groups.iter())
        .filter_map(|(group, entry)| {
            let owner = driver.world.state().number(entry.ownership.value.owner.as_ref()?)?;
            (owner != leads).then(|| (group.clone(), owner))
        })
        .collect();
    let Some((group, owner)) = dice.pick(&owned).cloned() else {
        // Move leadership to a server that runs nothing.
        let at = other(driver, dice, leads);
        hand_over(driver, leads, at);
        return 600;
    };
    let late = dice.between(6300, 7300);
    log_fault(
        driver,
        &format!("calls of {} to {} are stuck for {late} ms", name(driver, owner), name(driver, leads)),
    );
    let link = [(owner, leads)];
    set(driver, &link, move |quality| quality.stuck = (late, late));
    driver.later(450, move |driver| heal(driver, &link));
    let there = driver.world.state().machines[leads].name.clone();
    let home = driver.world.state().machines[owner].name.clone();
    let moved = Command::MoveGroup { group: group.clone(), to: Some(there), force: true };
    driver.later(20, move |driver| tell(driver, leads, moved));
    let moved = Command::MoveGroup { group, to: Some(home), force: true };
    driver.later(5800, move |driver| tell(driver, leads, moved));
    late + 1500 + dice.between(0, 1000)
}

/// R12, R13: operators move groups back and forth while calls are delayed.
fn moves(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let (one, to) = pair(driver, dice);
    let most = dice.between(10, 400);
    wires(driver, vec![(one, to), (to, one)], 1500, move |quality| quality.delay = (0, most));
    operate(driver, dice);
    dice.between(50, 500)
}

/// R16: one of two servers is isolated for its whole claim delay. While it asks the tie-break, which the
/// leader cannot reach, it hears the leader again.
fn claim_while_it_returns(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(leads) = leader(driver) else { return 200 };
    let links = alone(leads, driver);
    let (cut, delay) = (dice.between(330, 620), dice.between(80, 390));
    log_fault(
        driver,
        &format!("cables are cut for {cut} ms, votes take {delay} ms, {leads} does not reach them"),
    );
    {
        let mut state = driver.world.state();
        state.votes.unreachable.insert(leads, true);
        state.votes.delay = delay;
    }
    wires(driver, links, cut, |quality| quality.cut = true);
    driver.later(2500, move |driver| {
        let mut state = driver.world.state();
        state.votes.unreachable.remove(&leads);
        state.votes.delay = 2;
    });
    3500 + dice.between(0, 1500)
}

/// R17, R24: after one of two servers has continued alone, the record disappears or is replaced by another
/// cluster's.
fn record_lost(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let all = driver.hosts.len();
    let (first, cut) = (machine(driver, dice), dice.between(1300, 2000));
    let (away, gone) = (dice.between(1500, 4000), dice.permille(500));
    log_fault(driver, &format!("cables are cut for {} ms, and {first} does not reach the votes", cut + away));
    driver.world.state().votes.unreachable.insert(first, true);
    wires(driver, between(&BTreeSet::from([0]), all), cut + away, |quality| quality.cut = true);
    driver.later(cut, move |driver| {
        let mut state = driver.world.state();
        state.votes.unreachable.remove(&first);
        let before = if gone { state.votes.record.take() } else { mistake(&mut state) };
        state.say(if gone { "FAULT the record is gone" } else { "FAULT another cluster's record is there" });
        drop(state);
        // An operator notices the mistake and restores the record.
        driver.later(away + 2500, move |driver| {
            driver.world.state().votes.record = before;
        });
    });
    cut + away + 5000 + dice.between(0, 1500)
}

/// Another cluster's record, in which the same stores are a pair that may claim.
fn mistake(state: &mut State) -> Option<Record> {
    let before = state.votes.mistake();
    let ids: Vec<RaftId> = state.machines.iter().map(|machine| machine.raft_id).collect();
    if let (Some(record), [a, b]) = (&mut state.votes.record, &ids[..]) {
        record.mode = Mode::Pair(*a, *b);
        record.number = record.number.saturating_sub(1);
    }
    before
}

/// R15, R20, R22: a server is cut off while it leaves, and then returns.
fn leave_and_return(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let at = machine(driver, dice);
    let by = other(driver, dice, at);
    let server = driver.world.state().machines[at].name.clone();
    tell(driver, by, Command::ServerLeave { server, after: AfterStop::Nothing });
    let (begins, lasts, all) = (dice.between(0, 900), dice.between(300, 3000), driver.hosts.len());
    if dice.permille(700) {
        driver.later(begins, move |driver| {
            log_fault(driver, &format!("{at} is cut off for {lasts} ms"));
            wires(driver, between(&BTreeSet::from([at]), all), lasts, |quality| quality.cut = true);
        });
    }
    let back = dice.between(1500, 4500);
    driver.later(back, faults::restart_guards);
    // Cut it off again on its return, while it is being promoted to voter.
    let (begins, lasts) = (back + dice.between(50, 900), dice.between(300, 2500));
    if dice.permille(700) {
        driver.later(begins, move |driver| {
            log_fault(driver, &format!("{at} is cut off for {lasts} ms"));
            wires(driver, between(&BTreeSet::from([at]), all), lasts, |quality| quality.cut = true);
        });
    }
    begins + lasts + dice.between(500, 2500)
}

/// R19: one of two servers is fenced; the other continues and loses power; the first boots alone.
fn cold_start(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let (first, second) = pair(driver, dice);
    let all = driver.hosts.len();
    let on = dice.between(2500, 4000);
    if dice.permille(500) {
        power_cycle(driver, first, on);
    } else {
        let cut = dice.between(600, 2500);
        log_fault(driver, &format!("cables are cut for {cut} ms"));
        wires(driver, between(&BTreeSet::from([0]), all), cut, |quality| quality.cut = true);
    }
    let (off, downtime) = (on - dice.between(0, 800), dice.between(2500, 5000));
    driver.later(off, move |driver| power_cycle(driver, second, downtime));
    off + downtime + dice.between(2500, 4500)
}

/// Milliseconds from the repair of a link until the gateway answers: a switch learns the cluster's own addresses first.
/// A server that reached the gateway before its peer would win the unsafe ping tie-break too.
pub(super) const GATEWAY_DELAY: u64 = 1500;

/// Only faults that the unsafe ping tie-break can distinguish: a machine dies, or its own link is unplugged,
/// which also cuts it off from the gateway.
fn pull(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let at = machine(driver, dice);
    if dice.permille(400) {
        let back = dice.between(1500, 4000);
        power_cycle(driver, at, back);
        return back + 5000;
    }
    if dice.permille(300) {
        log_fault(driver, &format!("the node of {} is killed", name(driver, at)));
        driver.kill_node(at);
        return dice.between(1500, 3000);
    }
    let millis = dice.between(300, 3500);
    log_fault(driver, &format!("the cable of {} is pulled for {millis} ms", name(driver, at)));
    driver.world.state().machines[at].no_echo = true;
    let pairs = alone(at, driver);
    wires(driver, pairs, millis, |quality| quality.cut = true);
    driver.later(millis + GATEWAY_DELAY, move |driver| driver.world.state().machines[at].no_echo = false);
    millis + 4500 + dice.between(0, 1500)
}

/// Whether a profile suits the cluster. A long loss of the majority would leave two servers without a
/// tie-break stuck.
#[must_use]
pub fn fits(profile: Profile, servers: usize, tie_break: &TieBreak) -> bool {
    let record = matches!(tie_break, TieBreak::Witness { .. } | TieBreak::VotingFiles);
    match profile {
        Profile::Claims | Profile::Record => servers == 2 && record,
        Profile::Fences => servers == 2 && *tie_break == TieBreak::Fence,
        Profile::Pulls => servers == 2 && matches!(tie_break, TieBreak::UnsafePing { .. }),
        Profile::Deposed
        | Profile::Unanswered
        | Profile::Clocks
        | Profile::Judged
        | Profile::Late
        | Profile::OneWay
        | Profile::QuorumChecks
        | Profile::DetectChanges
        | Profile::Watchdogs
        | Profile::Leftovers
        | Profile::Retimed => servers > 2,
        Profile::Members | Profile::RideThrough => servers > 2 || record,
        Profile::Forgets => servers == 3,
        Profile::Restored => servers == 2 && record,
        _ => !matches!(tie_break, TieBreak::UnsafePing { .. }),
    }
}
