//! Stores that are lost, forget acknowledged writes, or are rolled back (R17, R23).

use std::collections::BTreeSet;

use tasuki_actors::handle::RegistryError;
use tasuki_core::{
    ids::{Lineage, RaftId},
    membership::tie_break::Mode,
    registry::{Author, Command},
    time::WallTime,
};

use super::{
    super::{
        driver::Driver,
        faults::{log_fault, machine, name, pair, tell},
        members,
        network::between,
        rng::SeededRng,
    },
    alone, heal, leader, other, power_cycle, set, when,
};

/// Whether every store is a voter, so that the others have whatever one loses.
pub fn is_whole(driver: &Driver) -> bool {
    let Some(node) = leader(driver).and_then(|at| driver.node(at)) else { return false };
    let raft = node.context().raft.borrow().clone();
    let Some(own) = raft.and_then(|raft| raft.own_log(Lineage::new("sim"))) else { return false };
    let state = driver.world.state();
    let all = state.machines.iter().all(|machine| machine.power && machine.joined);
    let ids: BTreeSet<RaftId> = state.machines.iter().map(|machine| machine.raft_id).collect();
    let sole = matches!(&state.votes.record, Some(record) if matches!(record.mode, Mode::Sole(_)));
    drop(state);
    let runs = (0..driver.hosts.len()).all(|at| driver.node(at).is_some());
    all && runs && !sole && own.configs == [ids]
}

/// R23: a server loses power and its store, and rejoins with a new one.
pub fn store_lost(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let at = machine(driver, dice);
    if !is_whole(driver) {
        return 300;
    }
    log_fault(driver, &format!("{} loses its power and its store", name(driver, at)));
    driver.power_off(at, 0, None);
    driver.lose_store(at);
    driver.later(dice.between(500, 4000), move |driver| join_anew(driver, at));
    9000
}

/// How long an operator waits for a join: two proposals, each with its own timeout.
const JOINING: u64 = 11_000_000_000;

/// Retries the join of a server that lost its store until it succeeds. One join at a time: a second would
/// invalidate the first one's store.
pub fn join_anew(driver: &mut Driver, at: usize) {
    let (joined, server, now) = {
        let state = driver.world.state();
        (state.machines[at].joined, state.machines[at].name.clone(), state.now)
    };
    if joined {
        if driver.hosts[at].is_none() {
            // It may have been powered on meanwhile, with nothing for its guard to start.
            driver.power_off(at, usize::MAX, None);
        }
        driver.boot(at);
        return;
    }
    driver.later(700, move |driver| join_anew(driver, at));
    if !members::is_configured(driver, at) {
        return members::configure(driver, at);
    }
    if driver.world.state().machines[at].joining > now {
        return;
    }
    let id = format!("anew-{now}");
    let Some(by) = (0..driver.hosts.len()).find(|by| *by != at && driver.node(*by).is_some()) else { return };
    let (Some(node), Some(host)) = (driver.node(by), &driver.hosts[by]) else { return };
    {
        let mut state = driver.world.state();
        state.say(&format!("operator: {server} joins anew"));
        state.machines[at].joining = now + JOINING;
    }
    let world = driver.world.clone();
    host.spawn(async move {
        let author = || Author::Operator("sim".into());
        let digest = String::from("digest");
        let issue = Command::IssueToken {
            id: id.clone(),
            digest: digest.clone(),
            server: None,
            expires: WallTime(u64::MAX),
        };
        let join = Command::Join { token: id, digest, server };
        if node.propose(author(), issue, None, Vec::new()).await.is_err() {
            world.state().machines[at].joining = 0;
            return;
        }
        let accepted = node.propose(author(), join, None, Vec::new()).await;
        let mut state = world.state();
        let machine = &mut state.machines[at];
        if matches!(accepted, Ok(_) | Err(RegistryError::Refused(_) | RegistryError::NoQuorum(_))) {
            machine.joining = 0;
        }
        if let Ok(accepted) = accepted
            && let Some(raft_id) = accepted.raft_id
            && !machine.joined
        {
            (machine.raft_id, machine.joined) = (raft_id, true);
            state.say(&format!("operator: it is store {raft_id}"));
        }
    });
}

/// R23: entries that a follower acknowledged are durable. The third server is cut off. Then the follower
/// loses power while its disk is slow, the leader is cut off, and the third returns. Those two must still
/// have every committed entry.
pub fn forgets(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(leads) = leader(driver).filter(|_| is_whole(driver)) else { return 300 };
    let follows = other(driver, dice, leads);
    let Some(third) = (0..driver.hosts.len()).find(|at| *at != leads && *at != follows) else { return 300 };
    let (sync, behind, back) = (dice.between(500, 1000), dice.between(500, 1500), dice.between(20, 120));
    let soon = dice.between(30, sync / 2);
    log_fault(driver, &format!("{third} is cut off, and a sync takes {sync} ms on {follows}"));
    let links = alone(third, driver);
    set(driver, &links, |quality| quality.cut = true);
    driver.later(behind, move |driver| {
        driver.paces[follows].set_sync(sync);
        let id = format!("forget-{}", driver.now());
        let expires = WallTime(u64::MAX);
        tell(driver, leads, Command::IssueToken { id, digest: String::new(), server: None, expires });
        driver.later(soon, move |driver| {
            power_cycle(driver, follows, back);
            driver.paces[follows].set_sync(0);
            log_fault(driver, &format!("{leads} is cut off instead"));
            heal(driver, &links);
            let links = alone(leads, driver);
            set(driver, &links, |quality| quality.cut = true);
            driver.later(2500, move |driver| heal(driver, &links));
        });
    });
    behind + soon + 5000 + dice.between(0, 1000)
}

/// R17, R23: a machine is restored from a backup older than the record's last change and starts alone, while
/// the other cannot reach the record. An operator notices and joins it again.
pub fn restored(driver: &mut Driver, dice: &mut SeededRng) -> u64 {
    let Some(before) = pair_number(driver).filter(|_| is_whole(driver)) else { return 300 };
    let (at, by) = pair(driver, dice);
    let all = driver.hosts.len();
    let links = between(&BTreeSet::from([at]), all);
    let copy = driver.world.state().machines[at].disk.copied();
    let cut = dice.between(2000, 3500);
    log_fault(
        driver,
        &format!("{at} is copied; then cables are cut for {cut} ms, and {at} does not reach the votes"),
    );
    driver.world.state().votes.unreachable.insert(at, true);
    set(driver, &links, |quality| quality.cut = true);
    let mended = links.clone();
    driver.later(cut, move |driver| {
        heal(driver, &mended);
        driver.world.state().votes.unreachable.remove(&at);
    });
    let alone = dice.between(2500, 5000);
    driver.later(cut, move |driver| {
        let newer = move |driver: &Driver| {
            pair_number(driver).is_some_and(|number| number > before) && is_whole(driver)
        };
        when(driver, 8000, newer, move |driver| {
            log_fault(driver, &format!("{at} is put back to its copy, and {by} does not reach the votes"));
            set(driver, &links, |quality| quality.cut = true);
            driver.power_off(at, 0, Some(200));
            {
                let mut state = driver.world.state();
                state.votes.unreachable.insert(by, true);
                (state.machines[at].disk, state.machines[at].restored) = (copy, true);
            }
            driver.later(alone, move |driver| {
                log_fault(driver, &format!("somebody has seen that {at} was put back"));
                give_up_copy(driver, at);
                driver.world.state().votes.unreachable.remove(&by);
                heal(driver, &links);
            });
        });
    });
    cut + 8000 + alone + 6000 + dice.between(0, 1000)
}

/// Joins a restored machine again, with an empty store.
pub fn give_up_copy(driver: &mut Driver, at: usize) {
    driver.power_off(at, 0, None);
    driver.lose_store(at);
    driver.world.state().machines[at].restored = false;
    driver.later(700, move |driver| join_anew(driver, at));
}

/// The record's number, while it allows both servers to claim.
fn pair_number(driver: &Driver) -> Option<u64> {
    let state = driver.world.state();
    let record = state.votes.record.as_ref().filter(|record| matches!(record.mode, Mode::Pair(..)));
    record.map(|record| record.number)
}
