//! The servers of a scenario: the registry, a lifecycle for each ownership, and the running resources.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use tasuki_core::{
    config::{ClusterConfig, FinalAction},
    group::lifecycle::{Action, CheckedState, Event, Lifecycle},
    ids::*,
    internal::{added_commands::AddedCommand, non_critical::policies_of},
    monitor::concerns,
    placement::plan::{Decision, Input, decide_with_withheld},
    reason::Reason,
    registry::{
        Author, Command, Item, Key, Proposal, Reply, State, apply, level,
        state::{FailureKind, GroupReport, ResourceReport, ResourceState, ServerMode, StartEvent},
    },
    time::{Timestamp, WallTime},
};

use crate::golden_placement::impact::assessed;

/// A resource on a server, in whichever group.
type Spot = (ServerName, ResourceName);

struct Life {
    epoch: Epoch,
    life: Lifecycle,
    releasing: bool,
}

struct Operation {
    server: ServerName,
    group: GroupName,
    resource: ResourceName,
    start: bool,
}

pub struct World {
    state: State,
    now: Timestamp,
    powered: BTreeSet<ServerName>,
    lives: BTreeMap<(ServerName, GroupName), Life>,
    operations: VecDeque<Operation>,
    running: BTreeSet<(ServerName, GroupName, ResourceName)>,
    /// Resources that fail to start, and that fail to stop.
    no_start: BTreeSet<Spot>,
    no_stop: BTreeSet<Spot>,
    /// Resources that fail only their next stop.
    once: BTreeSet<Spot>,
    /// Resources whose configuration lets them start nowhere.
    misconfigured: BTreeSet<ResourceName>,
    /// Resources whose link is down.
    link_down: BTreeSet<Spot>,
    log: Vec<String>,
}

impl World {
    pub fn new(config: &ClusterConfig) -> Self {
        let mut world = Self {
            state: State::default(),
            now: Timestamp(1_000_000_000_000),
            powered: BTreeSet::new(),
            lives: BTreeMap::new(),
            operations: VecDeque::new(),
            running: BTreeSet::new(),
            no_start: BTreeSet::new(),
            no_stop: BTreeSet::new(),
            once: BTreeSet::new(),
            misconfigured: BTreeSet::new(),
            link_down: BTreeSet::new(),
            log: Vec::new(),
        };
        let servers: Vec<ServerName> = config.servers.keys().cloned().collect();
        let lineage = Lineage::new("golden");
        world.operator(Command::Initialise {
            lineage,
            config: config.clone(),
            founder: servers[0].clone(),
            text: None,
        });
        for (server, id) in servers.iter().zip(0..).skip(1) {
            let (id, digest) = (id.to_string(), "d".to_owned());
            let expires = WallTime(u64::MAX);
            world.operator(Command::IssueToken {
                id: id.clone(),
                digest: digest.clone(),
                server: None,
                expires,
            });
            world.operator(Command::Join { token: id, digest, server: server.clone() });
        }
        let (created, at) = (world.state.revision, wall(world.now));
        world.state.level = Some(Item { value: level::KNOWN, created, modified: created, at });
        world
    }

    /// Runs one script line until the cluster settles; returns the output.
    pub fn play(&mut self, line: &str) -> Vec<String> {
        let tokens: Vec<&str> = line.split_whitespace().collect();
        let spot = |resource: &str, server: &str| (ServerName::from(server), ResourceName::from(resource));
        match tokens[..] {
            ["the", "cluster", "starts"] => {
                let servers: Vec<ServerName> = self.state.servers.keys().cloned().collect();
                servers.iter().for_each(|server| self.boot(server));
            }
            [server, "boots"] => self.boot(&server.into()),
            [server, "loses", "power"] => self.lose_power(&server.into()),
            [resource, "does", "not", "start", "on", server] => {
                self.no_start.insert(spot(resource, server));
            }
            [resource, "does", "not", "stop", "on", server] => {
                self.no_stop.insert(spot(resource, server));
            }
            [resource, "does", "not", "stop", "on", server, "once"] => {
                self.no_stop.insert(spot(resource, server));
                self.once.insert(spot(resource, server));
            }
            [resource, "is", "misconfigured"] => drop(self.misconfigured.insert(resource.into())),
            [resource, "is", "configured", "well"] => drop(self.misconfigured.remove(&resource.into())),
            [resource, "can", "start", "on", server] => {
                self.no_start.remove(&spot(resource, server));
            }
            [resource, "can", "stop", "on", server] => {
                self.no_stop.remove(&spot(resource, server));
            }
            ["the", "operator", verb @ ("stops" | "starts"), member, "of", group] => {
                let (group, member) = (group.into(), member.into());
                self.operator(match verb {
                    "stops" => AddedCommand::StopMember { group, member, force: false }.into(),
                    _ => AddedCommand::StartMember { group, member }.into(),
                });
            }
            [resource, "ends", "on", server] => self.end(&resource.into(), &server.into()),
            [resource, "is", "checked", "intermediate", "on", server] => {
                self.everywhere(server, || {
                    Event::Checked(resource.into(), CheckedState::Intermediate, "mounting".into())
                });
            }
            [monitor, "finds", "it", "bad", "on", server] => self.found(&monitor.into(), &server.into()),
            [monitor, "is", "well", "on", server] => {
                let monitor = MonitorName::from(monitor);
                self.everywhere(server, || Event::Mended { monitor: monitor.clone() });
            }
            [seconds, "seconds", "pass"] => self.pass(seconds.parse().unwrap()),
            [resource, "loses", "its", "cable", "on", server] => self.cut(&spot(resource, server)),
            [resource, "has", "its", "cable", "on", server] => self.plug(&spot(resource, server)),
            ["the", "operator", "starts", group] => {
                self.operator(Command::StartGroup { group: group.into(), on: None });
            }
            ["the", "operator", "moves", group, "to", server] => {
                let to = Some(server.into());
                self.operator(Command::MoveGroup { group: group.into(), to, force: false });
            }
            ["the", "operator", "resets", group] => {
                self.operator(Command::ResetFailures { group: group.into() });
                let group = GroupName::from(group);
                let on: Vec<_> = self.lives.keys().filter(|(_, g)| *g == group).cloned().collect();
                on.iter().for_each(|(server, group)| self.event(server, group, Event::Reset));
            }
            ["assess", ref command @ ..] => return assessed(&self.state, command),
            ["show"] => self.show(),
            _ => panic!("what happens at {line:?}?"),
        }
        self.settle();
        std::mem::take(&mut self.log)
    }

    fn log_line(&mut self, text: String) {
        self.log.push(text);
    }

    // --- events -------------------------------------------------------------------------------

    fn boot(&mut self, server: &ServerName) {
        self.powered.insert(server.clone());
        let incarnation = self.state.presence(server).unwrap().incarnation.next();
        let boot = BootId::new(format!("{server}-{incarnation}"));
        self.propose(
            Author::Server(server.clone()),
            Command::ServerStarted { server: server.clone(), incarnation, boot },
        );
    }

    /// Nothing runs there any more; the leader notices once the lease has ended.
    fn lose_power(&mut self, server: &ServerName) {
        self.power_off(server);
        let incarnation = self.state.presence(server).unwrap().incarnation;
        let reason = Reason::LeaseRanOut { silent: Duration::from_secs(4) };
        let command = Command::ServerGone { server: server.clone(), incarnation };
        self.propose_because(Author::Leader(server.clone()), command, Some(reason), Vec::new());
    }

    fn power_off(&mut self, server: &ServerName) {
        self.powered.remove(server);
        self.lives.retain(|(on, _), _| on != server);
        self.operations.retain(|operation| operation.server != *server);
        self.running.retain(|(on, ..)| on != server);
    }

    fn end(&mut self, resource: &ResourceName, server: &ServerName) {
        let which = self.running.iter().find(|(on, _, r)| on == server && r == resource).cloned();
        let which = which.expect("only what runs can end");
        self.running.remove(&which);
        self.event(server, &which.1, Event::Ended(resource.clone(), "killed".into()));
    }

    fn cut(&mut self, spot: &Spot) {
        self.link_down.insert(spot.clone());
        self.reprobe(spot);
        self.everywhere(spot.0.as_str(), || Event::Missing(spot.1.clone(), Some("no cable".into())));
    }

    /// Restores a link; resources that waited for it continue.
    fn plug(&mut self, spot: &Spot) {
        self.link_down.remove(spot);
        self.reprobe(spot);
        self.everywhere(spot.0.as_str(), || Event::Missing(spot.1.clone(), None));
        let pending = |life: &Life| {
            let mut resources = life.life.resources();
            resources.any(|(name, state, _)| *name == spot.1 && state == ResourceState::OnlinePending)
        };
        let waits = self.lives.iter().find(|((on, _), life)| *on == spot.0 && pending(life));
        if let Some((server, group)) = waits.map(|(key, _)| key.clone()) {
            self.operations.push_back(Operation { server, group, resource: spot.1.clone(), start: true });
        }
    }

    /// A server that was asked keeps probing.
    fn reprobe(&mut self, (server, resource): &Spot) {
        let what =
            self.link_down.contains(&(server.clone(), resource.clone())).then(|| "no cable".to_owned());
        let asked = self.state.lacking.iter().filter(|(group, report)| {
            let owner = self.state.groups[*group].ownership.value.owner.as_ref();
            owner != Some(server) && report.value.servers.contains_key(server)
        });
        let asked: Vec<_> = asked.map(|(group, report)| (group.clone(), report.value.epoch)).collect();
        for (group, epoch) in asked {
            let (resource, server, what) = (resource.clone(), server.clone(), what.clone());
            let by = Author::Server(server.clone());
            self.propose(by, Command::Lacks { group, epoch, resource, server, what });
        }
    }

    /// The other servers report whether they lack the same prerequisite.
    fn probe_prerequisites(&mut self) -> bool {
        let current =
            self.state.lacking.iter().filter(|(group, report)| {
                self.state.groups[*group].ownership.value.epoch == report.value.epoch
            });
        let mut asked = Vec::new();
        for (group, report) in current {
            let config = &self.state.groups[group].config.as_ref().unwrap().value;
            for server in config.servers.iter().filter(|server| self.powered.contains(*server)) {
                if !report.value.servers.contains_key(server) {
                    asked.push((group.clone(), report.value.clone(), server.clone()));
                }
            }
        }
        let Some((group, report, server)) = asked.into_iter().next() else { return false };
        let (epoch, resource) = (report.epoch, report.resource);
        let is_link_down = self.link_down.contains(&(server.clone(), resource.clone()));
        let what = is_link_down.then(|| "no cable".to_owned());
        self.log_line(format!(
            "{server}: {resource} would have {}",
            if is_link_down { "no cable" } else { "its cable" }
        ));
        self.propose(Author::Server(server.clone()), Command::Lacks { group, epoch, resource, server, what });
        true
    }

    /// Runs pending retries.
    fn wait(&mut self) -> bool {
        let Some(due) = self.lives.values().filter_map(|life| life.life.due()).min() else { return false };
        self.now = self.now.max(due);
        let lives: Vec<_> = self.lives.keys().cloned().collect();
        lives.iter().for_each(|(server, group)| self.event(server, group, Event::Tick));
        true
    }

    fn found(&mut self, monitor: &MonitorName, server: &ServerName) {
        let config = self.state.monitors[monitor].config.value.clone();
        for (group, resources) in concerns(&self.state, &config, server) {
            let (why, restarts) = ("exit code 1".to_owned(), config.recovery.restarts);
            self.event(
                server,
                &group,
                Event::Found { monitor: monitor.clone(), resources, why, restarts, stands: false },
            );
        }
    }

    fn pass(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        let lives: Vec<_> = self.lives.keys().cloned().collect();
        lives.iter().for_each(|(server, group)| self.event(server, group, Event::Tick));
    }

    fn everywhere(&mut self, server: &str, event: impl Fn() -> Event) {
        let lives: Vec<_> = self.lives.keys().filter(|(on, _)| on.as_str() == server).cloned().collect();
        lives.iter().for_each(|(server, group)| self.event(server, group, event()));
    }

    // --- consequences -------------------------------------------------------------------------

    fn settle(&mut self) {
        for _ in 0..500 {
            if !(self.lead()
                || self.obey()
                || self.operate()
                || self.leave()
                || self.probe_prerequisites()
                || self.wait())
            {
                return;
            }
        }
        panic!("it never settles: {:#?}", self.log);
    }

    /// One round of the leader; returns whether anything changed.
    fn lead(&mut self) -> bool {
        let fit: BTreeSet<ServerName> = self.powered.clone();
        let input = Input { state: &self.state, fit: &fit, since_start: Duration::from_secs(60) };
        let (decisions, withheld) = decide_with_withheld(&input);
        if decisions.is_empty() {
            for one in withheld {
                let text = format!("leader: {one}");
                if !self.log.contains(&text) {
                    self.log_line(text);
                }
            }
        }
        for Decision { command, reason, read } in &decisions {
            self.log_decision(command, reason);
            let leader = Author::Leader("leader".into());
            let reply = self.propose_because(leader, command.clone(), Some(reason.clone()), read.clone());
            assert!(matches!(reply, Reply::Applied { .. }), "{command}: {reply:?}");
            if let Command::Finally { action: FinalAction::Reset, group, .. } = command {
                let owner = self.state.groups[group].ownership.value.owner.clone().unwrap();
                self.log_line(format!("{owner} is reset, with all that ran"));
                self.lose_power(&owner);
            }
        }
        !decisions.is_empty()
    }

    fn log_decision(&mut self, command: &Command, reason: &Reason) {
        let owner = |group| self.state.groups[group].ownership.value.owner.clone().unwrap();
        let text = match command {
            Command::Release { group, to, .. } => {
                let to = to.as_ref().map_or("nowhere yet".to_owned(), |to| format!("for {to}"));
                format!("leader: {group} leaves {} {to}", owner(group))
            }
            Command::Assign { group, server, event: StartEvent::Start, .. } => {
                format!("leader: {group} starts on {server}")
            }
            Command::Assign { group, server, event: StartEvent::Failover, .. } => {
                format!("leader: {group} fails over to {server}")
            }
            Command::Finally { group, resource, action, .. } => {
                let action = match action {
                    FinalAction::None => "nothing",
                    FinalAction::Stop => "stop",
                    FinalAction::StopAndReboot => "stop and reboot",
                    FinalAction::StopAndPowerOff => "stop and power off",
                    FinalAction::Reset => "reset",
                };
                format!("leader: final action for {resource} on {}: {action}", owner(group))
            }
            other => format!("leader: {other}"),
        };
        self.log_line(format!("{text}, because {reason}"));
    }

    /// The owners apply the registry: each ownership has a lifecycle, which is notified of its release.
    fn obey(&mut self) -> bool {
        let owned: BTreeMap<(ServerName, GroupName), Epoch> = self
            .state
            .groups
            .iter()
            .filter_map(|(name, entry)| {
                let ownership = &entry.ownership.value;
                let owner = ownership.owner.clone()?;
                self.powered.contains(&owner).then(|| ((owner, name.clone()), ownership.epoch))
            })
            .collect();
        let before = self.lives.len();
        self.lives.retain(|key, life| owned.get(key) == Some(&life.epoch));
        let mut changed = self.lives.len() != before;
        for ((server, group), epoch) in owned {
            let key = (server.clone(), group.clone());
            if !self.lives.contains_key(&key) {
                changed = true;
                let entry = &self.state.groups[&group];
                let config = entry.config.as_ref().unwrap().value.clone();
                let failures = &entry.failures.value;
                let life = Lifecycle::new(config, &server, failures, self.now);
                let mut life = life.remembering(failures, &server, wall(self.now), self.now);
                life.on_policies(policies_of(&self.state, &group), self.now);
                self.lives.insert(key.clone(), Life { epoch, life, releasing: false });
                let here = self.running.iter().filter(|(on, g, _)| *on == server && *g == group);
                let running = here.map(|(.., resource)| resource.clone()).collect();
                self.event(&server, &group, Event::Begin { running });
            }
            let policies = policies_of(&self.state, &group);
            for action in self.lives.get_mut(&key).unwrap().life.on_policies(policies, self.now) {
                changed = true;
                self.perform(&server, &group, epoch, action);
            }
            let release = self.state.groups[&group].ownership.value.release.is_some();
            if release && !self.lives[&key].releasing {
                changed = true;
                self.lives.get_mut(&key).unwrap().releasing = true;
                self.event(&server, &group, Event::Release);
            }
        }
        changed
    }

    /// The oldest operation ends.
    fn operate(&mut self) -> bool {
        let Some(Operation { server, group, resource, start }) = self.operations.pop_front() else {
            return false;
        };
        let spot = (server.clone(), resource.clone());
        if start && self.link_down.contains(&spot) {
            self.log_line(format!("{server}: start {resource} waits"));
            self.event(&server, &group, Event::Missing(resource, Some("no cable".into())));
            return true;
        }
        if start && self.misconfigured.contains(&resource) {
            self.log_line(format!("{server}: start {resource} is refused"));
            self.event(&server, &group, Event::Misconfigured(resource, "exit code 6".into()));
            return true;
        }
        let fails = if start { &self.no_start } else { &self.no_stop }.contains(&spot);
        if !start && self.once.remove(&spot) {
            self.no_stop.remove(&spot);
        }
        let verb = if start { "start" } else { "stop" };
        self.log_line(format!("{server}: {verb} {resource}{}", if fails { " fails" } else { "" }));
        let key = (server.clone(), group.clone(), resource.clone());
        let event = match (start, fails) {
            (true, true) => Event::StartFailed(resource, "exit code 1".into()),
            (false, true) => Event::StopFailed(resource, "exit code 1".into()),
            (true, false) => {
                self.running.insert(key);
                Event::Started(resource)
            }
            (false, false) => {
                self.running.remove(&key);
                Event::Stopped(resource)
            }
        };
        self.event(&server, &group, event);
        true
    }

    /// A leaving server stops after its groups, and takes down any resource that failed to stop.
    fn leave(&mut self) -> bool {
        let leaving = self.powered.iter().find(|server| {
            let presence = self.state.presence(server).unwrap();
            let failed = |life: &Life| life.life.failed().is_some_and(|f| f.kind == FailureKind::Stop);
            let mut lives = self.lives.iter().filter(|((on, _), _)| on == *server);
            presence.mode != ServerMode::Active && lives.all(|(_, life)| failed(life))
        });
        let Some(server) = leaving.cloned() else { return false };
        let ServerMode::Leaving(after) = self.state.presence(&server).unwrap().mode else { return false };
        self.log_line(format!("{server} has stopped, then: {after:?}"));
        self.power_off(&server);
        let incarnation = self.state.presence(&server).unwrap().incarnation;
        self.propose(Author::Server(server.clone()), Command::ServerStopped { server, incarnation });
        true
    }

    fn event(&mut self, server: &ServerName, group: &GroupName, event: Event) {
        let key = (server.clone(), group.clone());
        let Some(life) = self.lives.get_mut(&key) else { return };
        let (epoch, actions) = (life.epoch, life.life.on(event, self.now));
        for action in actions {
            self.perform(server, group, epoch, action);
        }
    }

    fn perform(&mut self, server: &ServerName, group: &GroupName, epoch: Epoch, action: Action) {
        let (by, here, which) = (Author::Server(server.clone()), server.clone(), group.clone());
        let operation = |resource, start| Operation { server: here, group: which, resource, start };
        let (server, group) = (server.clone(), group.clone());
        let command = match action {
            Action::Start(resource) => return self.operations.push_back(operation(resource, true)),
            Action::Stop(resource) => {
                self.operations
                    .retain(|o| (&o.server, &o.group, &o.resource) != (&server, &group, &resource));
                return self.operations.push_back(operation(resource, false));
            }
            Action::Reload(_) => return, // no agent here takes anything while it runs
            Action::Report => Command::Report { report: self.report(&server, &group), group },
            Action::CountRetry(resource, kind) => {
                Command::CountRetry { group, epoch, resource, server, kind }
            }
            Action::CountRestart { monitor, resource } => {
                self.log_line(format!("{server}: {monitor} has {resource} restarted"));
                Command::CountRestart { group, epoch, monitor, resource, server }
            }
            Action::Steady { resource, monitors } => {
                let names: String = monitors.iter().map(|monitor| format!(" and {monitor}")).collect();
                self.log_line(format!("{server}: the counters of {resource}{names} start again"));
                Command::Steady { group, epoch, resource, monitors }
            }
            Action::ClimbAnew(resource) => {
                self.log_line(format!("{server}: {resource} is tried again on every server"));
                Command::ClimbAnew { group, epoch, resource }
            }
            Action::Lacks(resource, what) => Command::Lacks { group, epoch, resource, server, what },
            Action::Released => {
                let left = self.running.iter().find(|(on, g, _)| *on == server && *g == group);
                assert_eq!(left, None, "released while it runs");
                Command::Released { group, epoch, server }
            }
        };
        self.propose(by, command);
    }

    fn report(&self, server: &ServerName, group: &GroupName) -> GroupReport {
        let Life { epoch, life, .. } = &self.lives[&(server.clone(), group.clone())];
        let resources = life.resources().map(|(name, state, detail)| {
            let report = ResourceReport { state, detail: detail.to_owned(), since: wall(self.now) };
            (name.clone(), report)
        });
        GroupReport {
            epoch: *epoch,
            server: server.clone(),
            state: life.state(),
            resources: resources.collect(),
            failed: life.failed().cloned(),
        }
    }

    // --- the registry -------------------------------------------------------------------------

    fn operator(&mut self, command: Command) {
        self.propose(Author::Operator("golden".into()), command);
    }

    fn propose(&mut self, author: Author, command: Command) {
        let text = command.to_string();
        let reply = self.propose_because(author, command, None, Vec::new());
        assert!(matches!(reply, Reply::Applied { .. }), "{text}: {reply:?}");
    }

    fn propose_because(
        &mut self,
        author: Author,
        command: Command,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
    ) -> Reply {
        let (lineage, at) = (self.state.lineage.clone(), wall(self.now));
        apply(&mut self.state, &Proposal { id: None, author, at, lineage, read, reason, command })
    }

    /// Prints the status: every group, its resources and the counters.
    fn show(&mut self) {
        let mut lines = Vec::new();
        for (name, entry) in &self.state.groups {
            let owner = entry.ownership.value.owner.as_ref();
            let Some((owner, report)) = owner.zip(entry.report.as_ref()) else {
                lines.push(format!("{name}: nowhere"));
                continue;
            };
            let report = &report.value;
            let failed = report.failed.as_ref().map(|failed| {
                let by = failed.monitor.as_ref().map_or(String::new(), |monitor| format!(" by {monitor}"));
                format!(", {} failed ({:?}{by})", failed.resource, failed.kind)
            });
            lines.push(format!("{name}: {:?} on {owner}{}", report.state, failed.unwrap_or_default()));
            for (resource, report) in &report.resources {
                let detail =
                    if report.detail.is_empty() { String::new() } else { format!(" ({})", report.detail) };
                lines.push(format!("{resource}: {:?}{detail}", report.state));
            }
        }
        for entry in self.state.groups.values() {
            let failures = &entry.failures.value;
            let resources = failures.counts.iter().map(|(name, by)| (name.to_string(), by));
            let monitors = failures.monitors.iter().map(|(name, by)| (name.to_string(), by));
            for (name, by) in resources.chain(monitors) {
                for (server, count) in by {
                    lines.push(format!(
                        "counted for {name} on {server}: {} here, {} handed on",
                        count.retries, count.failovers
                    ));
                }
            }
        }
        self.log.extend(lines);
    }
}

fn wall(now: Timestamp) -> WallTime {
    WallTime(now.0 / 1_000_000)
}
