//! What a step can do. Each action is a function that declares its [`Impact`], causes its fault, waits, and undoes it.
//! Steps overlap, so any command may fail or be refused; only undoing must succeed.

mod by_hand;
mod configuration;
mod disks;
mod fencing;
mod groups;
mod mirror;
mod network;
mod postgresql;
mod power;
mod processes;
mod recovery;
mod sabotage;
mod servers;

use std::{
    thread,
    time::{Duration, Instant},
};

pub(crate) use self::power::SHUTDOWNS;
use crate::{
    cluster::Cluster,
    history::{Event, History, Impact, presences, reports},
    layout::{Layout, Part, Service},
    machine::Machine,
    plan::{Role, Step},
};

const FAMILIES: [&[Action]; 13] = [
    power::ACTIONS,
    network::ACTIONS,
    processes::ACTIONS,
    disks::ACTIONS,
    groups::ACTIONS,
    servers::ACTIONS,
    configuration::ACTIONS,
    mirror::ACTIONS,
    postgresql::ACTIONS,
    by_hand::ACTIONS,
    recovery::ACTIONS,
    sabotage::ACTIONS,
    fencing::ACTIONS,
];
/// Longer than any other step, which may keep the quorum away.
const UNDO_LIMIT: Duration = Duration::from_secs(75);
/// A request that timed out during a network outage may still be delivered for this long after it.
const RETRANSMISSION: Duration = Duration::from_secs(3);
const ANY_MACHINE: &[Role] = &[Role::Owner, Role::Owner, Role::Standby, Role::Third, Role::Leader];
const ANY_SERVER: &[Role] = &[Role::Owner, Role::Owner, Role::Standby, Role::Leader];

#[derive(Debug)]
pub struct Action {
    pub name: &'static str,
    pub kind: Kind,
    pub variants: &'static [&'static str],
    /// The machines that it may hit. A role that is listed twice is drawn twice as often.
    pub roles: &'static [Role],
    /// Whether it waits for its step's `seconds`.
    pub lasts: bool,
    pub applies: fn(&Layout, &Service) -> bool,
    run: fn(&Context<'_>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Failure,
    /// A failure that destroys one server's data. It has a round to itself, so that a good copy is left.
    LossOfData,
    /// Damage that only a failover would reveal. It has a round to itself, so that none follows.
    Sabotage,
    /// An administrator's work.
    Operation,
}

impl Action {
    const fn new(name: &'static str, kind: Kind, run: fn(&Context<'_>)) -> Self {
        Self { name, kind, variants: &[], roles: &[Role::Owner], lasts: true, applies: |_, _| true, run }
    }

    const fn variants(self, variants: &'static [&'static str]) -> Self {
        Self { variants, ..self }
    }

    const fn on(self, roles: &'static [Role]) -> Self {
        Self { roles, ..self }
    }

    const fn at_once(self) -> Self {
        Self { lasts: false, ..self }
    }

    const fn only(self, applies: fn(&Layout, &Service) -> bool) -> Self {
        Self { applies, ..self }
    }
}

pub fn all() -> impl Iterator<Item = &'static Action> {
    FAMILIES.into_iter().flatten()
}

pub fn find(name: &str) -> Result<&'static Action, String> {
    let names = || all().map(|action| action.name).collect::<Vec<_>>().join(", ");
    let found = all().find(|action| action.name == name);
    found.ok_or_else(|| format!("there is no action `{name}`; there are {}", names()))
}

/// Performs a step of a checked plan, now.
pub(crate) fn perform(cluster: &Cluster, index: usize, step: &Step) {
    let (Ok(action), Some(service)) = (find(&step.action), cluster.layout.service(&step.group)) else {
        return;
    };
    let machine = cluster.machine(&resolve(step.on, service, &cluster.history.read()));
    cluster.history.record(Event::StepBegan { step: index, machine: machine.name().to_owned() });
    (action.run)(&Context { cluster, index, step, how: &step.how, service, group: &service.group, machine });
    cluster.history.record(Event::StepEnded { step: index });
}

/// The name of the machine that has a role now.
fn resolve(role: Role, service: &Service, history: &History) -> String {
    let mut sightings = presences(&history.entries).rev().flat_map(|(_, sightings)| sightings);
    let holder = sightings.find(|seen| seen.part == Part::Address(service.address));
    let owner = holder.map_or(&service.servers[0], |seen| &seen.server);
    let mut others = service.servers.iter().chain(&history.layout.servers).filter(|server| *server != owner);
    let leader = reports(&history.entries)
        .rev()
        .find(|(_, report)| report.confirmed)
        .map(|(_, report)| &report.leader);
    let found = match role {
        Role::Owner => None,
        Role::Standby => others.next(),
        Role::Third => history.layout.witness.as_ref().or(others.next_back()),
        Role::Leader => leader.filter(|leader| history.layout.servers.contains(leader)),
    };
    found.unwrap_or(owner).clone()
}

/// One step in progress.
struct Context<'a> {
    cluster: &'a Cluster,
    index: usize,
    step: &'a Step,
    how: &'a str,
    service: &'a Service,
    group: &'a str,
    /// The machine that the step's role named when it began.
    machine: &'a Machine,
}

impl Context<'_> {
    fn impact(&self, impact: Impact) {
        self.cluster.history.record(Event::Impact { step: self.index, impact });
    }

    fn on_machine(&self, impact: fn(String) -> Impact) {
        self.impact(impact(self.machine.name().to_owned()));
    }

    fn on_every_server(&self, impact: fn(String) -> Impact) {
        self.cluster.layout.servers.iter().for_each(|server| self.impact(impact(server.clone())));
    }

    fn on_group(&self, impact: fn(String) -> Impact) {
        self.impact(impact(self.group.to_owned()));
    }

    fn on_every_group(&self, impact: fn(String) -> Impact) {
        self.cluster.layout.services.iter().for_each(|service| self.impact(impact(service.group.clone())));
    }

    /// Waits for as long as the step lasts.
    fn hold(&self) {
        thread::sleep(Duration::from_secs(self.step.seconds.into()));
    }

    /// Runs a script on the step's machine, and returns whether it succeeded.
    fn here(&self, script: &str) -> bool {
        self.cluster.sh(self.machine, script).succeeded()
    }

    /// Runs a script where an administrator would: on a running server, and preferably not on the step's machine.
    fn admin(&self, script: &str) -> bool {
        let running = self.cluster.servers().filter(|server| server.is_running());
        let server = running.min_by_key(|server| server.name() == self.machine.name());
        server.is_some_and(|server| self.cluster.sh(server, script).succeeded())
    }

    /// Repeats a script on each server in turn until it succeeds, for [`UNDO_LIMIT`] at most.
    fn insist(&self, script: &str) {
        let began = Instant::now();
        for server in self.cluster.layout.servers.iter().cycle().map(|name| self.cluster.machine(name)) {
            if server.is_running() && self.cluster.sh(server, script).succeeded()
                || began.elapsed() > UNDO_LIMIT
            {
                return;
            }
            thread::sleep(Duration::from_secs(1));
        }
    }

    /// Runs a command, waits, and undoes it. A command that failed may still have taken effect.
    fn for_a_while(&self, command: &str, undo: &str) {
        let is_confirmed = self.admin(&format!("tasuki {command}"));
        self.hold();
        let undo = format!("tasuki --idempotent {undo}");
        self.insist(&undo);
        if !is_confirmed {
            thread::sleep(RETRANSMISSION);
            self.insist(&undo);
        }
    }
}
