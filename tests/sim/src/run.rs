//! One simulation run, determined by its seed.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use tasuki_actors::handle::RegistryError;
use tasuki_core::{
    config::TieBreak,
    ids::{Epoch, Revision, ServerName},
    registry::{
        Author, Command, Key, Level, State as Registry,
        state::{ClusterMode, GroupState, Target},
    },
    time::WallTime,
};

use super::{
    client::{self, Kind, Op, Outcome},
    configuration,
    driver::Driver,
    fact::FactKind,
    faults, members,
    profile::Profile,
    rng::SeededRng,
    scripts::{GATEWAY_DELAY, one_way, stores},
};
use crate::invariants::Violation;

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Determines the whole run.
    pub seed: u64,
    /// The cluster size; chosen by the seed if `None`.
    pub servers: Option<usize>,
    /// The tie-break, for two servers.
    pub tie_break: TieBreak,
    /// A name from [`super::profile`], or `any` to let the seed choose.
    pub profile: String,
    /// The duration of fault injection in milliseconds.
    pub faults: u64,
    /// The adaptive `detect` starts at its minimum, also in the profiles that would fix it at one second.
    pub automatic: bool,
    /// `detect` is fixed at one second.
    pub fixed: bool,
    /// Guards kill everything at lease expiry: they have no freezer, and groups have `on_quorum_loss = "stop"`.
    pub stops: bool,
    /// One group has a failover delay, and one is exempt. The profiles of isolation imply it.
    pub delays: bool,
    /// Prints every line of the trace.
    pub aloud: bool,
    /// A disabled rule: see `tasuki_core::planted` and [`OUTSIDE`].
    pub planted: Option<String>,
}

/// Rules that are disabled in the simulated environment rather than in the nodes.
pub const OUTSIDE: [&str; 3] = ["R10", "R23", "R38"];

#[derive(Clone, Debug)]
pub struct Report {
    pub violation: Option<Violation>,
    /// A hash of the whole trace.
    pub hash: u64,
    /// Lines of the trace.
    pub lines: u64,
    /// Simulated milliseconds.
    pub millis: u64,
    /// Revisions of the registry.
    pub revisions: u64,
    /// The last lines of the trace.
    pub tail: Vec<String>,
}

/// The liveness bound: milliseconds from the end of the faults until everything that can run does.
const BOUND: u64 = 40_000;
/// The timeout for forming the cluster.
const FORMING: u64 = 30_000;

/// Panics of any task in this process.
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// From here on a panic of any task is a violation.
pub fn watch_panics() {
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        PANICS.lock().unwrap_or_else(PoisonError::into_inner).push(info.to_string());
        before(info);
    }));
}

/// Runs one seed.
#[must_use]
pub fn run(options: &Options) -> Report {
    let mut dice = SeededRng::new(options.seed);
    let servers = options.servers.unwrap_or(if dice.permille(700) { 3 } else { 5 });
    let profile = Profile::named(&options.profile, options.seed, servers, &options.tie_break);
    let profile = profile.unwrap_or(Profile::Mixed);
    let config = configuration::of(options, servers, profile);
    let stops = configuration::stops(options, profile);
    let mut driver = Driver::new(options.seed, config, options.aloud);
    // From level 12 on, a leader without a quorum declares nobody dead, which would hide a breach of R3.
    if profile == Profile::Deposed && stops {
        driver.level = Level::INCARNATIONS;
    }
    for pace in &driver.paces {
        pace.set_lies(options.planted.as_deref() == Some("R23"));
    }
    {
        let mut state = driver.world.state();
        state.votes.fences = options.tie_break == TieBreak::Fence;
        state.guards_isolate = !stops;
        state.slow_guards = options.planted.as_deref() == Some("R10");
        state.blind_guards = options.planted.as_deref() == Some("R38");
    }
    run_scenario(&mut driver, &mut dice, options, profile);
    let state = driver.world.state();
    Report {
        violation: driver.violation.clone(),
        hash: state.trace.hash(),
        lines: state.trace.lines(),
        millis: state.now / 1_000_000,
        revisions: driver.newest.revision.0,
        tail: state.trace.tail(),
    }
}

fn run_scenario(driver: &mut Driver, dice: &mut SeededRng, options: &Options, profile: Profile) {
    driver.world.state().say(&format!("a run of the profile {profile:?}"));
    if !form(driver) {
        fail(driver, "the cluster does not form");
        return;
    }
    let until = driver.now() + options.faults * 1_000_000;
    clients(driver, dice.fork(), until);
    let first = dice.between(1, 1500);
    let chance = dice.fork();
    if profile == Profile::Mixed {
        driver.later(first, move |driver| faults::begin(driver, chance, until));
    } else {
        deciders(driver, dice.fork(), until);
        driver.later(first, move |driver| super::scripts::begin(driver, chance, until, profile));
    }
    while driver.now() < until {
        if !driver.step() || panicked(driver) {
            return;
        }
    }
    heal(driver);
    let mut missing = String::new();
    let settled = driver.until(BOUND, |driver| {
        if driver.now() / 1_000_000 % 50 != 0 {
            return false;
        }
        match unsettled(driver) {
            Some(what) => {
                missing = what;
                false
            }
            None => true,
        }
    });
    if panicked(driver) || driver.violation.is_some() {
        return;
    }
    let outcome = if settled { Ok(()) } else { Err(format!("{BOUND} ms after the faults: {missing}")) };
    driver.world.state().happened(0, FactKind::Settled(outcome));
    last_read(driver);
    for _ in 0..1000 {
        if !driver.step() || panicked(driver) {
            return;
        }
    }
}

fn fail(driver: &mut Driver, why: &str) {
    driver.world.state().happened(0, FactKind::Settled(Err(why.into())));
    driver.step();
}

fn panicked(driver: &mut Driver) -> bool {
    let panics = std::mem::take(&mut *PANICS.lock().unwrap_or_else(PoisonError::into_inner));
    for panic in &panics {
        driver.world.state().happened(0, FactKind::Panicked(panic.clone()));
    }
    if !panics.is_empty() {
        driver.step();
    }
    !panics.is_empty()
}

/// Bootstraps the cluster and joins the other servers in order.
pub(super) fn form(driver: &mut Driver) -> bool {
    let servers = driver.hosts.len();
    driver.world.state().machines[0].joined = true;
    driver.boot(0);
    if !driver.until(FORMING, |driver| driver.newest.lineage.is_some()) {
        return false;
    }
    if !driver.until(FORMING, |driver| driver.world.state().starts > 0) {
        return false;
    }
    // A group with another home would wait for it during the whole `startup_wait`.
    let first = driver.world.state().machines[0].name.clone();
    for (group, config) in driver.config.groups.clone() {
        if config.servers.first() != Some(&first) {
            faults::tell(driver, 0, Command::StartGroup { group, on: Some(first.clone()) });
        }
    }
    let owned = |driver: &Driver| driver.newest.groups.values().all(|it| it.ownership.value.owner.is_some());
    if !driver.until(FORMING, |driver| owned(driver) && one_way::unserved(driver).is_empty()) {
        return false;
    }
    let before = began(driver);
    for at in 1..servers {
        let server = driver.world.state().machines[at].name.clone();
        if !joins(driver, &server) {
            return false;
        }
        driver.world.state().machines[at].joined = true;
        driver.boot(at);
    }
    let whole = driver.until(FORMING, |driver| unsettled(driver).is_none());
    if whole && began(driver) != before {
        fail(driver, "what ran on the first server was stopped while others joined");
    }
    whole
}

/// The first machine's incarnation and each group's epoch, which stay constant unless something is stopped
/// there.
fn began(driver: &Driver) -> (u64, Vec<Epoch>) {
    let groups = driver.newest.groups.values().map(|entry| entry.ownership.value.epoch).collect();
    (driver.world.state().machines[0].incarnation, groups)
}

fn joins(driver: &mut Driver, server: &ServerName) -> bool {
    let (id, digest) = (server.to_string(), "digest".to_owned());
    let expires = WallTime(u64::MAX);
    let issue = Command::IssueToken { id: id.clone(), digest: digest.clone(), server: None, expires };
    faults::tell(driver, 0, issue);
    let token = id.clone();
    if !driver.until(FORMING, move |driver| driver.newest.tokens.contains_key(&token)) {
        return false;
    }
    faults::tell(driver, 0, Command::Join { token: id, digest, server: server.clone() });
    let server = server.clone();
    driver.until(FORMING, move |driver| driver.newest.presence(&server).is_some())
}

/// Repairs all faults and requests that everything runs.
fn heal(driver: &mut Driver) {
    driver.forget_deeds();
    (driver.quiet, driver.idle) = (None, false);
    {
        let mut state = driver.world.state();
        state.say("HEALED: no faults from here on");
        state.network.heal();
        state.votes.unreachable.clear();
        (state.votes.delay, state.votes.unclear, state.votes.torn) = (2, 0, 0);
        for machine in &mut state.machines {
            machine.rate = 0;
            (machine.fail_starts, machine.fail_stops) = (0, 0);
            machine.agent_pace = 40;
            machine.whole_budget = false;
            machine.obstacles.clear();
        }
        state.happened(0, FactKind::Healed);
    }
    driver.later(GATEWAY_DELAY, |driver| {
        driver.world.state().machines.iter_mut().for_each(|machine| machine.no_echo = false);
    });
    for at in 0..driver.hosts.len() {
        driver.thaw(at);
        driver.paces[at].set_sync(0);
        driver.paces[at].set_full(false);
        let (joined, restored) = {
            let machine = &driver.world.state().machines[at];
            (machine.joined, machine.restored)
        };
        if restored {
            stores::give_up_copy(driver, at);
        } else if joined {
            driver.boot(at);
        } else {
            stores::join_anew(driver, at);
        }
    }
    restore_cluster(driver);
}

/// Repeats, because a server may still be leaving, or the one asked may not answer.
fn restore_cluster(driver: &mut Driver) {
    members::all_in(driver);
    faults::restart_guards(driver);
    let registry = driver.newest.clone();
    let asked = (0..driver.hosts.len()).find(|at| driver.node(*at).is_some());
    if let Some(at) = asked {
        if registry.cluster_mode() != ClusterMode::Running {
            faults::tell(driver, at, Command::SetMode { mode: ClusterMode::Running });
        }
        for (name, entry) in &registry.groups {
            // The leader must end one that has a time limit.
            if registry.maintenance_of(name).is_some_and(|maintenance| maintenance.until.is_none()) {
                faults::tell(driver, at, Command::EndMaintenance { group: name.clone() });
            }
            let failed = entry.report.as_ref().is_some_and(|report| report.value.failed.is_some());
            if failed {
                faults::tell(driver, at, Command::ResetFailures { group: name.clone() });
            }
            if entry.target.value != Target::Online || failed {
                faults::tell(driver, at, Command::StartGroup { group: name.clone(), on: None });
            }
        }
    }
    driver.later(2000, restore_cluster);
}

/// Describes something that should be running and is not.
pub(super) fn unsettled(driver: &mut Driver) -> Option<String> {
    let registry = driver.newest.clone();
    if registry.revision.0 == 0 {
        return Some("there is no registry".into());
    }
    for at in 0..driver.hosts.len() {
        let name = driver.world.state().machines[at].name.clone();
        if !registry.presence(&name).is_some_and(|presence| presence.up) {
            return Some(format!("{name} is not up"));
        }
        if driver.world.state().machines[at].is_silenced() {
            return Some(format!("a drill keeps {name} silent"));
        }
        let Some(node) = driver.node(at) else { return Some(format!("{name} has no node")) };
        if node.state().revision != registry.revision {
            return Some(format!("{name} is behind"));
        }
    }
    let state = driver.world.state();
    for (group, entry) in &registry.groups {
        let ownership = &entry.ownership.value;
        let Some(owner) = &ownership.owner else { return Some(format!("nobody owns {group}")) };
        let report = entry.report.as_ref().map(|report| &report.value);
        let online = report.is_some_and(|report| {
            report.epoch == ownership.epoch && report.state == GroupState::Online && report.server == *owner
        });
        if !online {
            return Some(format!("{group} is not online on {owner}"));
        }
        if registry.in_maintenance(group) || registry.member_restart(group).is_some() {
            return Some(format!("the maintenance or restart of {group} has not ended"));
        }
        for machine in &state.machines {
            let runs = machine.runs(registry.original_name(group));
            if runs != (machine.name == *owner) {
                let (where_, verb) = (&machine.name, if runs { "runs" } else { "does not run" });
                return Some(format!("{group} is owned by {owner}, and {verb} on {where_}"));
            }
        }
    }
    None
}

/// Runs clients on every server until the faults end.
fn clients(driver: &mut Driver, mut dice: SeededRng, until: u64) {
    if driver.now() >= until {
        return;
    }
    let at = usize::try_from(dice.below(driver.hosts.len() as u64)).unwrap_or(0);
    let kind = if dice.permille(500) { Kind::Write } else { Kind::Read };
    operation(driver, at, kind, None);
    let pause = dice.between(20, 700);
    driver.later(pause, move |driver| clients(driver, dice, until));
}

/// A final read on every server, which must see every acknowledged write.
fn last_read(driver: &mut Driver) {
    for at in 0..driver.hosts.len() {
        operation(driver, at, Kind::Read, None);
    }
}

/// Clients that read from one server and later submit a conditional write to another.
fn deciders(driver: &mut Driver, mut dice: SeededRng, until: u64) {
    if driver.now() >= until {
        return;
    }
    let count = driver.hosts.len() as u64;
    let mut one = || usize::try_from(dice.below(count)).unwrap_or(0);
    let (from, to) = (one(), one());
    let (think, pause) = (dice.between(1, 400), dice.between(50, 900));
    let registry = driver.node(from).map(|node| node.state());
    let keys: Vec<Key> = registry.iter().flat_map(|state| hot(state)).collect();
    if let (Some(registry), Some(key)) = (registry, dice.pick(&keys).cloned()) {
        let named = (key.clone(), registry.revision_of(&key).0);
        driver.later(think, move |driver| operation(driver, to, Kind::Write, Some(named)));
    }
    driver.later(pause, move |driver| deciders(driver, dice, until));
}

/// Frequently changing keys.
fn hot(state: &Registry) -> Vec<Key> {
    let groups =
        state.groups.keys().flat_map(|group| [Key::Ownership(group.clone()), Key::Report(group.clone())]);
    groups.chain(state.servers.keys().map(|server| Key::Presence(server.clone()))).collect()
}

fn operation(driver: &mut Driver, at: usize, kind: Kind, named: Option<(Key, u64)>) {
    let Some(node) = driver.node(at).filter(|_| driver.quiet != Some(at) && !driver.idle) else { return };
    let world = driver.world.clone();
    let id = next_operation();
    if let Some(host) = &driver.hosts[at] {
        world.state().happened(at, FactKind::Client(Op { id, kind, named: named.clone(), outcome: None }));
        host.spawn(async move {
            let outcome = match kind {
                Kind::Write => {
                    let (key, digest) = (client::key(id), String::new());
                    let command =
                        Command::IssueToken { id: key, digest, server: None, expires: WallTime(u64::MAX) };
                    let author = Author::Operator("client".into());
                    let read = named.iter().map(|(key, at)| (key.clone(), Revision(*at))).collect();
                    match node.propose(author, command, None, read).await {
                        Ok(accepted) => Outcome::Written(accepted.revision.0),
                        Err(error @ (RegistryError::Refused(_) | RegistryError::NoQuorum(_))) => {
                            Outcome::NotDone(error.to_string())
                        }
                        Err(error) => Outcome::Unclear(error.to_string()),
                    }
                }
                Kind::Read => match node.read().await {
                    Ok(state) => {
                        let values = state.tokens.keys().filter_map(|key| client::of_key(key)).collect();
                        Outcome::Read(state.revision.0, values)
                    }
                    Err(error) => Outcome::NotDone(error.to_string()),
                },
            };
            world.state().happened(at, FactKind::Client(Op { id, kind, named, outcome: Some(outcome) }));
        });
    }
}

fn next_operation() -> u64 {
    static NEXT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(1);
    NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed)
}

/// The tie-breaks by their command-line names.
#[must_use]
pub fn tie_breaks() -> BTreeMap<&'static str, TieBreak> {
    BTreeMap::from([
        ("none", TieBreak::None),
        ("files", TieBreak::VotingFiles),
        ("witness", TieBreak::Witness { witness: "wit".into() }),
        ("fence", TieBreak::Fence),
        ("ping", TieBreak::UnsafePing { addresses: vec![[127, 9, 2, 254].into()] }),
    ])
}
