//! Carries out a plan on fresh machines, under clients and samplers.

use std::{
    collections::BTreeSet,
    fmt, io,
    sync::{Condvar, Mutex, PoisonError},
    thread::{self, Scope, ScopedJoinHandle},
    time::{Duration, Instant},
};

use tasuki_tests::failure;

use crate::{
    actions, bystanders,
    checkers::{self, Finding, paging, recovers},
    clients,
    cluster::Cluster,
    history::{ALERTMANAGER, Event, HARNESS, History},
    layout::Service,
    outlet,
    plan::{Plan, Step},
    receiver,
    samplers::{alertmanager, presence, reports, stops, usage},
    subscriber, workloads,
};

/// The time that a healed cluster has to recover. After the longest step, a back-off can have reached 40 s.
const RECOVERY_LIMIT: Duration = Duration::from_secs(75);
/// After this time, an operator starts a group with `failover = "manual"` that is still down.
const OPERATOR_DELAY: Duration = Duration::from_secs(12);
/// After this time, which is longer than that back-off, an operator resets a group that a monitor has given up on.
const RESET_DELAY: Duration = Duration::from_secs(45);
/// Neither the history nor a drive signals a change, so waits poll them.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A run that has ended, whatever its history shows.
#[derive(Debug)]
pub struct Run {
    pub history: History,
    /// Each machine's name and its system journal, and the log of a subscriber.
    pub journals: Vec<(String, String)>,
}

#[derive(Debug)]
pub enum Error {
    /// This host lacks something that the workload needs.
    Impossible(String),
    /// The workload could not be installed.
    Failed(String),
}

/// Tells the observers that the run is over.
#[derive(Debug, Default)]
pub struct Stop {
    stopped: Mutex<bool>,
    changed: Condvar,
}

impl Stop {
    /// Sleeps, unless the run ends first. Returns whether it has ended.
    pub fn wait(&self, pause: Duration) -> bool {
        let stopped = self.stopped.lock().unwrap_or_else(PoisonError::into_inner);
        *self
            .changed
            .wait_timeout_while(stopped, pause, |stopped| !*stopped)
            .unwrap_or_else(PoisonError::into_inner)
            .0
    }
}

/// Stops the observers when it is dropped, also by a panic.
struct Observing<'a>(&'a Stop);

impl Drop for Observing<'_> {
    fn drop(&mut self) {
        *self.0.stopped.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.0.changed.notify_all();
    }
}

/// Runs the plan's rounds until the cluster violates safety or does not recover, or `deadline` has passed. `progress`
/// gets a line for each round.
pub fn run(plan: &Plan, deadline: Option<Instant>, progress: &(dyn Fn(&str) + Sync)) -> Result<Run, Error> {
    run_with(plan, |cluster| drive(cluster, plan, deadline, progress))
}

/// Runs one round in which `sabotage` acts instead of the plan's steps, to show that the checkers notice it.
pub fn run_canary(plan: &Plan, sabotage: impl FnOnce(&Cluster) + Send) -> Result<Run, Error> {
    run_with(plan, |cluster| {
        cluster.history.record(Event::RoundBegan(1));
        sabotage(cluster);
        finish_round(cluster);
    })
}

/// Installs the workload, and calls `rounds` in the client's network once the cluster is healthy.
fn run_with(plan: &Plan, rounds: impl FnOnce(&Cluster) + Send) -> Result<Run, Error> {
    let workload = workloads::find(&plan.workload).map_err(Error::Failed)?;
    workload.check_host().map_err(Error::Impossible)?;
    let cluster = &Cluster::boot(workload, plan).map_err(Error::Impossible)?;
    let stop = &Stop::default();
    thread::scope(|scope| {
        let observing = Observing(stop);
        // A proxy checks its application from its start on.
        let mut threads = vec![scope.spawn(|| receiver::run(cluster, stop))];
        if plan.features.iter().any(|feature| feature == ALERTMANAGER) {
            threads.push(scope.spawn(|| alertmanager::run(cluster, stop)));
        }
        workload.install(cluster, &plan.features).map_err(Error::Failed)?;
        cluster.history.record(Event::RoundBegan(0));
        threads.extend(observe(scope, cluster, stop));
        let driver = scope.spawn(|| {
            cluster.enter_client_network()?;
            let driven = failure::catch_panic(|| {
                if finish_round(cluster) {
                    rounds(cluster);
                }
                bystanders::await_all(cluster).map_err(io::Error::other)
            });
            driven.inspect_err(|_| read_all_rows(cluster))
        });
        join(cluster, "a step", driver);
        drop(observing);
        threads.into_iter().for_each(|thread| join(cluster, "an observer", thread));
        Ok(())
    })?;
    let journal = "journalctl --merge --output short-precise --no-hostname";
    let journals = cluster
        .machines
        .iter()
        .map(|machine| (machine.name().to_owned(), machine.sh(journal, RECOVERY_LIMIT).text));
    let log = cluster.layout.publisher.as_ref().map(|_| ("subscriber".to_owned(), subscriber::log(cluster)));
    let journals = journals.chain(log).collect();
    Ok(Run { history: cluster.history.read().clone(), journals })
}

/// Records a thread's failure, so that the history until then is still judged and saved.
fn join(cluster: &Cluster, name: &str, thread: ScopedJoinHandle<'_, io::Result<()>>) {
    if let Err(error) = thread.join().unwrap_or_else(|panic| Err(failure::from_panic(&*panic))) {
        let (machine, source, text) = (HARNESS.to_owned(), name.to_owned(), error.to_string());
        cluster.history.record(Event::Output { machine, source, succeeded: false, text });
    }
}

fn observe<'scope>(
    scope: &'scope Scope<'scope, '_>,
    cluster: &'scope Cluster,
    stop: &'scope Stop,
) -> Vec<ScopedJoinHandle<'scope, io::Result<()>>> {
    let presence = scope.spawn(|| {
        presence::run(cluster, stop);
        Ok(())
    });
    let outlet = scope.spawn(|| {
        outlet::run(cluster, stop);
        Ok(())
    });
    let bystanders = scope.spawn(|| bystanders::run(cluster, stop));
    let reports = cluster.servers().map(|server| scope.spawn(move || reports::run(cluster, server, stop)));
    let clients = cluster
        .layout
        .services
        .iter()
        .map(|service| scope.spawn(move || clients::run(cluster, service, stop)));
    reports.chain(clients).chain([presence, outlet, bystanders]).collect()
}

fn drive(cluster: &Cluster, plan: &Plan, deadline: Option<Instant>, progress: &dyn Fn(&str)) {
    for (number, steps) in (1..).zip(&plan.rounds) {
        if deadline.is_some_and(|deadline| Instant::now() > deadline) {
            break;
        }
        let names: Vec<&str> = steps.iter().map(|step| step.action.as_str()).collect();
        progress(&format!("round {number}: {}", names.join(", ")));
        cluster.history.record(Event::RoundBegan(number));
        perform(cluster, steps);
        if !finish_round(cluster) || checkers::violates_safety(&cluster.history.read()) {
            return;
        }
    }
    compare_replicas(cluster);
    // The last page's resolution may still be on its way. The wait has a limit, after which the checker reports it.
    while paging::awaits_resolution(&cluster.history.read()) {
        thread::sleep(POLL_INTERVAL);
    }
    reports::record_alerts(cluster, true);
}

/// Reads the drives of all replicas of a mirror. A block that the clients are writing differs only for a moment.
fn compare_replicas(cluster: &Cluster) {
    let Some(service) = cluster.layout.mirror().and(cluster.layout.services.first()) else { return };
    let drive = |server: &String| &cluster.machine(server).disks[0].medium;
    let Some((first_server, others)) = service.servers.split_first() else { return };
    for server in others {
        let (one, other) = (drive(first_server), drive(server));
        let (began, mut different) = (Instant::now(), one.differences(other));
        while !different.is_empty() && began.elapsed() < OPERATOR_DELAY {
            // Lets the writes in flight reach both drives.
            thread::sleep(POLL_INTERVAL);
            different = &different & &one.differences(other);
        }
        if let Some(first) = different.first() {
            let count = different.len();
            let error = format!(
                "its replicas on {first_server} and {server} differ in {count} blocks, from block {first} on"
            );
            cluster.history.record(Event::Unreadable { group: service.group.clone(), error });
        }
    }
}

fn perform(cluster: &Cluster, steps: &[Step]) {
    thread::scope(|scope| {
        for (index, step) in steps.iter().enumerate() {
            scope.spawn(move || {
                // The plan fixes when a step begins, whatever the cluster is doing then.
                thread::sleep(Duration::from_secs_f64(step.at));
                actions::perform(cluster, index, step);
            });
        }
    });
}

/// Waits for the cluster to recover, and then reads its data and measures it. Returns whether it has recovered.
fn finish_round(cluster: &Cluster) -> bool {
    cluster.history.record(Event::Healed);
    let mut began = Instant::now();
    let mut unhelped: Vec<_> = cluster.layout.services.iter().collect();
    let mut resets = BTreeSet::new();
    let mut publisher = cluster.layout.publisher.as_ref().and_then(|group| cluster.layout.service(group));
    let recovered = loop {
        let problems = recovers::problems(&cluster.history.read(), cluster.history.now());
        // With a lost slot, the cluster is not healthy until an operator has dealt with the subscriber.
        let is_lost_slot = |it: &Finding| it.kind == "not-healthy" && it.text.contains(subscriber::SLOT_LOST);
        if let Some(service) = publisher.take_if(|_| problems.iter().all(is_lost_slot)) {
            subscriber::record(cluster, service).unwrap_or_else(|error| panic!("the subscriber: {error}"));
            began = Instant::now();
            continue;
        }
        if problems.is_empty() || began.elapsed() > RECOVERY_LIMIT {
            break problems.is_empty();
        }
        let is_down = |group: &str| problems.iter().any(|it| it.kind == "not-served" && it.group == group);
        unhelped.retain(|service| {
            let verb = is_down(&service.group).then(|| operator_command(cluster, service, began.elapsed()));
            let Some(verb) = verb.flatten() else { return true };
            cluster.history.record(Event::StartedByOperator(service.group.clone()));
            let command = format!("tasuki group {verb} {}", service.group);
            cluster.servers().any(|server| cluster.sh(server, &command).succeeded());
            began = Instant::now();
            false
        });
        for command in problems.iter().filter_map(advised_reset) {
            if resets.insert(command.clone()) {
                cluster.servers().any(|server| cluster.sh(server, &command).succeeded());
            }
        }
        thread::sleep(POLL_INTERVAL);
    };
    cluster.history.record(Event::RoundEnded { recovered });
    read_all_rows(cluster);
    usage::record(cluster);
    stops::record(cluster);
    reports::record_alerts(cluster, recovered);
    reports::record_views(cluster);
    if !recovered {
        let diagnosis =
            "tasuki cluster status; tasuki mirror status; tasuki incident list; tasuki history --limit 60";
        cluster.servers().for_each(|server| drop(cluster.sh(server, diagnosis)));
    }
    recovered
}

/// A start that has failed under a fault is a warning until an operator resets its group. The harness does that only
/// once every service is served again, so the reset helps no recovery.
fn advised_reset(problem: &Finding) -> Option<String> {
    let (_, advice) =
        problem.text.split_once("its last start there failed").filter(|_| problem.kind == "not-healthy")?;
    Some(format!("tasuki group reset '{}'", advice.split_once("`tasuki group reset ")?.1.split_once('`')?.0))
}

/// The `tasuki group` command that the manual asks for, when a service has been down for so long.
fn operator_command(cluster: &Cluster, service: &Service, down_for: Duration) -> Option<&'static str> {
    if service.manual_failover {
        return (down_for > OPERATOR_DELAY).then_some("start");
    }
    let now = cluster.history.now();
    (down_for > RESET_DELAY
        && recovers::may_have_reached_final_action(&cluster.history.read(), &service.group, now))
    .then_some("reset")
}

fn read_all_rows(cluster: &Cluster) {
    for service in cluster.layout.services.iter().filter(|service| service.protocol.stores()) {
        if let Err(error) = clients::read_rows(cluster, service) {
            cluster
                .history
                .record(Event::Unreadable { group: service.group.clone(), error: error.to_string() });
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Impossible(why) => write!(f, "skipped, because {why}"),
            Self::Failed(why) => write!(f, "the run could not be carried out: {why}"),
        }
    }
}
