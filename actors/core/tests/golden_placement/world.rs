//! The cluster of a scenario: the registry, a leader that decides, and owners that obey.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tasuki_core::{
    config::ClusterConfig,
    ids::*,
    internal::{
        placement::{Plan, Timers, waits_of},
        replica_sets::record_outvoted,
    },
    leaving::quorum::set_quorum_ends_with,
    placement::{
        dependency::waits_for,
        forecast::{Change, ClusterSnapshot, StepKind, forecast},
        plan::{Decision, Input},
        record::{RecordedDecision, RecordedInput},
        report::report,
        rules, standby, suspension,
    },
    registry::{
        Author, Command, Key, Proposal, Reply, State, apply,
        level::{self, SupportedVersion},
        mirror::VolumeCommand,
        roles::score_name,
        state::{
            AfterStop, ClusterMode, FailedResource, FailureKind, GroupReport, GroupState, MonitorReport,
            MonitorState, Ownership, ResourceReport, ResourceState, ServerMode,
        },
    },
    time::{Timestamp, WallTime},
    wording::{Worded as _, Wording},
};

pub struct World {
    state: State,
    now: u64,
    /// How far the wall clocks have been set ahead of the time that has really passed, in milliseconds.
    stepped: u64,
    timers: Timers,
    incarnations: BTreeMap<ServerName, u64>,
    /// Units whose start takes until the scenario says `online`, and whose stop until `stopped`.
    slow: BTreeSet<GroupName>,
    stuck: BTreeSet<GroupName>,
    /// Where a unit does not start.
    broken: BTreeSet<(GroupName, ServerName)>,
    /// The servers under flap damping.
    damped: BTreeSet<ServerName>,
    log: Vec<String>,
    shown: String,
}

impl World {
    /// A cluster whose servers have joined and are down.
    pub fn new(config: &ClusterConfig) -> Self {
        let mut world = Self {
            state: State::default(),
            now: 1_000_000,
            stepped: 0,
            timers: Timers::default(),
            incarnations: BTreeMap::new(),
            slow: BTreeSet::new(),
            stuck: BTreeSet::new(),
            broken: BTreeSet::new(),
            damped: BTreeSet::new(),
            log: Vec::new(),
            shown: String::new(),
        };
        let mut servers: Vec<ServerName> = config.servers.keys().cloned().collect();
        servers.sort_by_key(|name| config.servers[name].number);
        let founder = servers[0].clone();
        world.must(Command::Initialise {
            lineage: Lineage::new("golden"),
            config: config.clone(),
            founder,
            text: None,
        });
        for server in &servers[1..] {
            let (id, digest) = (server.to_string(), "d".to_owned());
            let expires = WallTime(u64::MAX);
            world.must(Command::IssueToken { id: id.clone(), digest: digest.clone(), server: None, expires });
            world.must(Command::Join { token: id, digest, server: server.clone() });
        }
        world
    }

    /// Runs the events of one line until the cluster settles; returns the output.
    pub fn play(&mut self, events: &str) -> Vec<String> {
        for event in events.split(", ") {
            let tokens: Vec<&str> = event.split_whitespace().collect();
            self.event(&tokens);
        }
        self.settle();
        let shown = self.overview();
        if shown != self.shown {
            self.log.push(format!("= {shown}"));
            self.shown = shown;
        }
        std::mem::take(&mut self.log)
    }

    fn event(&mut self, tokens: &[&str]) {
        match *tokens {
            ["up", server] => self.up(server.into()),
            ["gone", server] => {
                let server = ServerName::from(server);
                let incarnation = self.state.presence(&server).unwrap().incarnation;
                self.must(Command::ServerGone { server, incarnation });
            }
            ["leave", server] => {
                self.operator(Command::ServerLeave { server: server.into(), after: AfterStop::Nothing });
            }
            ["standby", server, ref how @ ..] => {
                self.raise_level();
                let minutes = how.iter().find_map(|token| token.strip_suffix("min")?.parse::<u64>().ok());
                let until = minutes.map(|minutes| WallTime(self.now + minutes * 60_000));
                let force = how.contains(&"force");
                self.operator(Command::ServerStandby { server: server.into(), until, force });
            }
            ["maintenance", unit, "end"] => self.operator(Command::EndMaintenance { group: unit.into() }),
            ["maintenance", unit, ref span @ ..] => {
                self.raise_level();
                let minutes = span.first().map(|span| span.trim_end_matches("min").parse::<u64>().unwrap());
                let until = minutes.map(|minutes| WallTime(self.now + minutes * 60_000));
                self.operator(Command::BeginMaintenance { group: unit.into(), until });
            }
            ["restart", unit, ref how @ ..] => {
                self.raise_level();
                let member = how.iter().find(|word| **word != "force").map(|name| ResourceName::from(*name));
                self.operator(Command::Restart { group: unit.into(), member, force: how.contains(&"force") });
            }
            ["damp", server] => drop(self.damped.insert(server.into())),
            ["undamp", server] => drop(self.damped.remove(&server.into())),
            ["resume", "cluster"] => self.operator(Command::SetMode { mode: ClusterMode::Running }),
            ["resume", server] => self.operator(Command::ServerResume { server: server.into() }),
            ["wait", minutes] => self.now += minutes.trim_end_matches("min").parse::<u64>().unwrap() * 60_000,
            ["clock", "jumps", hours] => {
                let step = hours.trim_end_matches('h').parse::<u64>().unwrap() * 3_600_000;
                (self.now, self.stepped) = (self.now + step, self.stepped + step);
            }
            ["new", "leader"] => self.timers = Timers::default(),
            ["plan", "gone", server] => self.plan(Change::ServerDown { server: server.into() }),
            ["plan", "up", server] => self.plan(Change::ServerUp { server: server.into() }),
            ["stop", "cluster"] => {
                self.operator(Command::SetMode { mode: ClusterMode::Stopping(AfterStop::Nothing) });
            }
            ["start", unit] => self.operator(Command::StartGroup { group: unit.into(), on: None }),
            ["start", unit, "on", server] => {
                self.operator(Command::StartGroup { group: unit.into(), on: Some(server.into()) });
            }
            ["stop", unit] => self.operator(Command::StopGroup { group: unit.into(), force: false }),
            ["force", "stop", unit] => self.operator(Command::StopGroup { group: unit.into(), force: true }),
            ["move", unit, server] => self.move_to(unit, server, false),
            ["force", "move", unit, server] => self.move_to(unit, server, true),
            ["enable", unit] => self.enable(unit, true),
            ["disable", unit] => self.enable(unit, false),
            ["unplugged", unit] => {
                let ownership = &self.state.groups[&unit.into()].ownership.value;
                let (epoch, server) = (ownership.epoch, ownership.owner.clone().unwrap());
                let (resource, what) = (unit.split('#').next().unwrap().into(), Some("its link".to_owned()));
                self.must(Command::Lacks { group: unit.into(), epoch, resource, server, what });
            }
            ["slow", unit] => drop(self.slow.insert(unit.into())),
            ["stuck", unit] => drop(self.stuck.insert(unit.into())),
            ["broken", unit, "on", server] => drop(self.broken.insert((unit.into(), server.into()))),
            ["mended", unit, "on", server] => drop(self.broken.remove(&(unit.into(), server.into()))),
            ["check", monitor, server, result] => {
                let state = match result {
                    "normal" => MonitorState::Normal,
                    "caution" => MonitorState::Caution,
                    "error" => MonitorState::Error,
                    "unknown" => MonitorState::Unknown,
                    other => panic!("no result {other:?}"),
                };
                let report = MonitorReport { state, detail: String::new() };
                self.must(Command::MonitorReport { monitor: monitor.into(), server: server.into(), report });
            }
            ["pause", monitor] => {
                self.raise_level();
                self.operator(Command::MonitorSuspend { monitor: monitor.into(), until: None });
            }
            ["online", unit] => {
                let each = self.in_service(&unit.into());
                self.report(&unit.into(), GroupState::Online, each, None);
            }
            ["intermediate", unit] => {
                self.report(&unit.into(), GroupState::Online, ResourceState::Intermediate, None);
            }
            ["restarts", unit] => {
                self.report(&unit.into(), GroupState::OnlinePending, ResourceState::OnlinePending, None);
            }
            ["fails", unit] => {
                let failed = Some(FailureKind::Ended);
                self.report(&unit.into(), GroupState::Error, ResourceState::OnlineFailure, failed);
            }
            ["form", volume, "for", unit, "good", ref good @ ..] => {
                let group = GroupName::from(unit);
                let ownership = self.ownership(&group);
                let (server, group_epoch) = (ownership.owner.unwrap(), ownership.epoch);
                let good = good.iter().map(|name| ServerName::from(*name)).collect();
                self.volume(volume, VolumeCommand::Form { group, server, group_epoch, size: 4096, good });
            }
            ["open", volume] => {
                let facts = self.state.volumes[&volume.into()].value.clone();
                let ownership = self.ownership(&facts.group);
                let (server, group_epoch) = (ownership.owner.unwrap(), ownership.epoch);
                let (epoch, without) = (facts.epoch.next(), BTreeSet::new());
                self.volume(volume, VolumeCommand::Open { server, group_epoch, epoch, without });
            }
            ["outdate", volume, copy] => {
                let (server, epoch) = self.opened(volume);
                let copies = BTreeSet::from([copy.into()]);
                self.volume(volume, VolumeCommand::Outdate { server, epoch, copies });
            }
            ["synced", volume, copy] => {
                let (server, epoch) = self.opened(volume);
                self.volume(volume, VolumeCommand::UpToDate { server, epoch, copy: copy.into() });
            }
            ["verify", volume, result @ ("differs" | "equal")] => {
                self.raise_level();
                let (server, epoch) = self.opened(volume);
                let different = if result == "differs" { vec![(0, 4096)] } else { Vec::new() };
                self.volume(volume, VolumeCommand::Verified { server, epoch, different, complete: true });
            }
            ["outvote", volume, server] => {
                let outvoted = BTreeSet::from([server.into()]);
                self.operator(record_outvoted(&self.state, &volume.into(), outvoted, true).unwrap());
            }
            ["close", volume] => {
                let (server, epoch) = self.opened(volume);
                self.volume(volume, VolumeCommand::Close { server, epoch });
            }
            ["force", "copy", volume, server] => {
                let command = VolumeCommand::Force { server: server.into() };
                self.operator(Command::Volume { volume: volume.into(), command });
            }
            ["score", resource, server, score] => {
                let (name, server) = (score_name(resource), Some(server.into()));
                let value = (score != "none").then(|| score.to_owned());
                self.must(Command::Note { name, server, value, until_reboot: true });
            }
            ["set", server, name, value] => {
                let value = (value != "none").then(|| value.to_owned());
                self.must(Command::Note {
                    name: name.into(),
                    server: Some(server.into()),
                    value,
                    until_reboot: true,
                });
            }
            ["configure", server, name, value] => {
                let mut config = self.state.config().unwrap();
                config.servers.get_mut(&server.into()).unwrap().attributes.insert(name.into(), value.into());
                self.must(Command::SetConfig { config });
            }
            ["suspend", "cluster"] => self.operator(Command::SetMode { mode: ClusterMode::Suspended }),
            ["quorum", "ends", "with", member] => {
                self.raise_level();
                self.must(set_quorum_ends_with(Some(&member.into())));
            }
            ["quorum", "stays"] => self.must(set_quorum_ends_with(None)),
            ["assess", ref command @ ..] => self.log.extend(super::impact::assessed(&self.state, command)),
            ["explain", unit] => self.explain(&unit.into()),
            ["stopped", unit] => {
                let unit = GroupName::from(unit);
                let ownership = self.ownership(&unit);
                assert!(self.stuck.remove(&unit), "{unit} stops by itself");
                self.stop(&unit, &ownership);
            }
            _ => panic!("what is {tokens:?}?"),
        }
    }

    /// Submits a volume command from its owner, based on the current state.
    fn volume(&mut self, name: &str, command: VolumeCommand) {
        let key = Key::Volume(name.into());
        let read = vec![(key.clone(), self.state.revision_of(&key))];
        let command = Command::Volume { volume: name.into(), command };
        let reply = self.propose(Author::Server("kiki".into()), None, read, command);
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }

    fn opened(&self, name: &str) -> (ServerName, Epoch) {
        let facts = &self.state.volumes[&name.into()].value;
        (facts.owner.clone().unwrap(), facts.epoch)
    }

    /// Prints the explanation of a group's placement.
    fn explain(&mut self, unit: &GroupName) {
        let up = |name: &&ServerName| self.state.presence(name).is_some_and(|presence| presence.up);
        let fit: BTreeSet<ServerName> = self.state.servers.keys().filter(up).cloned().collect();
        let input = Input { state: &self.state, fit: &fit, since_start: Duration::from_secs(3600) };
        let explanation = report(&input, unit).unwrap();
        self.log.push(format!("explain {unit}: {}", explanation.place));
        self.log.extend(explanation.servers.iter().map(|(server, how)| format!("explain {server}: {how}")));
        let waits = waits_of(&input, unit, WallTime(self.now));
        self.log.extend(waits.iter().map(|wait| format!("explain: {}", wait.worded(Wording::Stable))));
    }

    /// Prints the assignments, releases and waits of a forecast.
    fn plan(&mut self, change: Change) {
        let up = |name: &&ServerName| self.state.presence(name).is_some_and(|presence| presence.up);
        let fit = self.state.servers.keys().filter(up).cloned().collect();
        let snapshot =
            ClusterSnapshot { state: self.state.clone(), fit, at: WallTime(self.now), ..Default::default() };
        for step in forecast(&snapshot, &[change], "root").unwrap().steps {
            if matches!(
                step.what,
                StepKind::Assign { .. } | StepKind::Release { .. } | StepKind::Asked { .. }
            ) {
                self.log.push(format!("plan: {}", step.what));
            }
        }
    }

    /// Raises the cluster to the newest feature level.
    fn raise_level(&mut self) {
        if self.state.level() == level::KNOWN {
            return;
        }
        let servers: Vec<ServerName> = self.state.servers.keys().cloned().collect();
        for server in servers {
            let incarnation = self.state.presence(&server).unwrap().incarnation;
            self.must(Command::Announce { server, incarnation, speaks: SupportedVersion::here("1") });
        }
        self.must(Command::RaiseLevel { level: level::KNOWN });
    }

    fn up(&mut self, server: ServerName) {
        let count = self.incarnations.entry(server.clone()).or_default();
        *count += 1;
        let (incarnation, boot) = (Incarnation(*count), BootId::new(format!("{server}-{count}")));
        self.must(Command::ServerStarted { server, incarnation, boot });
    }

    fn move_to(&mut self, unit: &str, server: &str, force: bool) {
        self.operator(Command::MoveGroup { group: unit.into(), to: Some(server.into()), force });
    }

    fn enable(&mut self, name: &str, enabled: bool) {
        let mut config = self.state.config().unwrap();
        if let Some(group) = config.groups.get_mut(&name.into()) {
            group.enabled = enabled;
        } else {
            config.resources.get_mut(&name.into()).unwrap().enabled = enabled;
        }
        self.must(Command::SetConfig { config });
    }

    // --- settling ---

    fn settle(&mut self) {
        for _ in 0..200 {
            let decided = self.decide();
            let obeyed = self.obey();
            if !decided && !obeyed {
                return;
            }
        }
        panic!("it does not come to rest:\n{}", self.log.join("\n"));
    }

    /// One round of the leader. A decision that another one of the round overtook is refused (R12)
    /// and comes again if it is still right.
    fn decide(&mut self) -> bool {
        let up = |name: &&ServerName| self.state.presence(name).is_some_and(|presence| presence.up);
        let fit: BTreeSet<ServerName> = self.state.servers.keys().filter(up).cloned().collect();
        let input = Input { state: &self.state, fit: &fit, since_start: Duration::from_secs(1 << 30) };
        let now = Timestamp((self.now - self.stepped) * 1_000_000);
        let Plan { mut decisions, elapsed, .. } =
            self.timers.plan(&input, &self.damped, now, WallTime(self.now));
        let damped = self.damped.clone();
        let mut recorded =
            RecordedInput { damped, ..RecordedInput::of(&self.state, &fit, input.since_start) };
        elapsed.record_in(&mut recorded.state);
        let decided: Vec<RecordedDecision> = decisions.iter().cloned().map(RecordedDecision::from).collect();
        assert_eq!(recorded.decide(), decided, "a replay gives the same decisions");
        decisions.extend(standby::over(&self.state, WallTime(self.now)));
        decisions.extend(suspension::over(&self.state, WallTime(self.now)));
        decisions.extend(rules::confirmations(&self.state, WallTime(self.now)));
        let mut applied = decisions.is_empty();
        for decision in &decisions {
            let description = self.describe(decision);
            let (reason, read) = (Some(decision.reason.clone()), decision.read.clone());
            let reply = self.propose(Author::Leader("kiki".into()), reason, read, decision.command.clone());
            if matches!(reply, Reply::Applied { .. }) {
                applied = true;
                self.log.push(format!("leader: {description}, because {}", decision.reason));
            }
        }
        assert!(applied, "nothing of this can be applied: {decisions:#?}");
        !decisions.is_empty()
    }

    fn describe(&self, decision: &Decision) -> String {
        match &decision.command {
            Command::Assign { group, server, .. } => format!("{group} starts on {server}"),
            Command::Release { group, to, .. } => {
                let owner = self.ownership(group).owner.unwrap();
                let to = to.as_ref().map(|to| format!(" for {to}")).unwrap_or_default();
                format!("{group} leaves {owner}{to}")
            }
            Command::StartGroup { group, on } => {
                let on = on.as_ref().map(|on| format!(" on {on}")).unwrap_or_default();
                format!("{group} is wanted{on}")
            }
            Command::FillPools { members } => {
                let mut by_pool: BTreeMap<&PoolName, Vec<&str>> = BTreeMap::new();
                for (server, pool) in members {
                    by_pool.entry(pool).or_default().push(server.as_str());
                }
                let lists: Vec<String> = by_pool
                    .iter()
                    .map(|(pool, servers)| format!("{pool} has {}", servers.join(" ")))
                    .collect();
                if lists.is_empty() { "no pool has a server".to_owned() } else { lists.join(", ") }
            }
            other => other.to_string(),
        }
    }

    /// One round of the owners; whether anything was to be done.
    fn obey(&mut self) -> bool {
        let units: Vec<GroupName> = self.state.groups.keys().cloned().collect();
        let mut busy = false;
        for unit in units {
            let Some(entry) = self.state.groups.get(&unit) else { continue };
            let ownership = entry.ownership.value.clone();
            let Some(owner) = ownership.owner.clone() else { continue };
            if ownership.release.is_some() {
                let may = waits_for(&self.state, &unit).is_empty() && !self.stuck.contains(&unit);
                if may {
                    self.stop(&unit, &ownership);
                    busy = true;
                }
                continue;
            }
            let reported = entry.report.as_ref().is_some_and(|report| report.value.epoch == ownership.epoch);
            if reported {
                continue;
            }
            busy = true;
            let (state, each, failed) = if self.broken.contains(&(unit.clone(), owner)) {
                (GroupState::Error, ResourceState::OnlineFailure, Some(FailureKind::Start))
            } else if self.slow.contains(&unit) {
                (GroupState::OnlinePending, ResourceState::OnlinePending, None)
            } else {
                (GroupState::Online, self.in_service(&unit), None)
            };
            self.report(&unit, state, each, failed);
        }
        busy | self.go_down()
    }

    /// The state after a start: an address away from its home server is not in full service.
    fn in_service(&self, unit: &GroupName) -> ResourceState {
        let entry = &self.state.groups[unit];
        let config = entry.config.as_ref().map(|config| &config.value);
        let mut resources = config.into_iter().flat_map(|config| config.resources.values());
        let short = |server: &ServerName| {
            resources.any(|one| one.kind.extras().is_some_and(|of| of.short_of(server).is_some()))
        };
        match entry.ownership.value.owner.as_ref().is_some_and(short) {
            true => ResourceState::Intermediate,
            false => ResourceState::Online,
        }
    }

    fn stop(&mut self, unit: &GroupName, ownership: &Ownership) {
        let server = ownership.owner.clone().unwrap();
        self.log.push(format!("{server}: {unit} has stopped"));
        self.must(Command::Released { group: unit.clone(), epoch: ownership.epoch, server });
    }

    /// A server that leaves, or stops with the cluster, is down once it runs nothing.
    fn go_down(&mut self) -> bool {
        let servers: Vec<ServerName> = self.state.servers.keys().cloned().collect();
        let mut busy = false;
        for server in servers {
            let presence = self.state.presence(&server).unwrap();
            let leaves =
                presence.mode != ServerMode::Active || self.state.stops_with_cluster(&server).is_some();
            if presence.up && leaves && self.state.owned_by(&server).next().is_none() {
                let incarnation = presence.incarnation;
                self.log.push(format!("{server}: has stopped"));
                self.must(Command::ServerStopped { server, incarnation });
                busy = true;
            }
        }
        busy
    }

    fn report(
        &mut self,
        unit: &GroupName,
        state: GroupState,
        each: ResourceState,
        failed: Option<FailureKind>,
    ) {
        let entry = &self.state.groups[unit];
        let ownership = entry.ownership.value.clone();
        let server = ownership.owner.unwrap_or_else(|| panic!("nobody runs {unit}"));
        let names: Vec<ResourceName> =
            entry.config.iter().flat_map(|config| config.value.resources.keys().cloned()).collect();
        self.log.push(format!("{server}: {unit} {}", state_text(each)));
        let resource_report =
            ResourceReport { state: each, detail: String::new(), since: WallTime(self.now) };
        let resource = names[0].clone();
        let report = GroupReport {
            epoch: ownership.epoch,
            server,
            state,
            resources: names.into_iter().map(|name| (name, resource_report.clone())).collect(),
            failed: failed.map(|kind| FailedResource { resource, kind, monitor: None }),
        };
        self.must(Command::Report { group: unit.clone(), report });
    }

    // --- the registry -------------------------------------------------------------------------

    fn propose(
        &mut self,
        author: Author,
        reason: Option<tasuki_core::reason::Reason>,
        read: Vec<(tasuki_core::registry::Key, Revision)>,
        command: Command,
    ) -> Reply {
        self.now += 1000;
        let first = matches!(command, Command::Initialise { .. });
        let lineage = if first { None } else { self.state.lineage.clone() };
        let at = WallTime(self.now);
        apply(&mut self.state, &Proposal { id: None, author, at, lineage, read, reason, command })
    }

    /// Applies an operator's command, which may be refused.
    fn operator(&mut self, command: Command) {
        match self.propose(Author::Operator("root".into()), None, Vec::new(), command) {
            Reply::Applied { .. } => {}
            Reply::Refused(refusal) => self.log.push(format!("refused: {refusal}")),
        }
    }

    fn must(&mut self, command: Command) {
        let description = command.to_string();
        let reply = self.propose(Author::Operator("root".into()), None, Vec::new(), command);
        assert!(matches!(reply, Reply::Applied { .. }), "{description}: {reply:?}\n{}", self.log.join("\n"));
    }

    fn ownership(&self, unit: &GroupName) -> Ownership {
        self.state.groups[unit].ownership.value.clone()
    }

    /// Lists the units on each server in order, then those that run nowhere.
    fn overview(&self) -> String {
        let mut servers: Vec<_> = self.state.servers.iter().collect();
        servers.sort_by_key(|(_, server)| server.config.value.number);
        let mut parts = Vec::new();
        for (name, _) in servers {
            let units: Vec<String> =
                self.state.owned_by(name).map(|(unit, _)| self.with_state(unit)).collect();
            if !units.is_empty() {
                parts.push(format!("{name} {}", units.join(" ")));
            } else if self.state.presence(name).is_some_and(|presence| presence.up) {
                parts.push(format!("{name} nothing"));
            }
        }
        let vacant = self.state.groups.iter().filter(|(_, entry)| entry.ownership.value.owner.is_none());
        let vacant: Vec<&str> = vacant.map(|(unit, _)| unit.as_str()).collect();
        if !vacant.is_empty() {
            parts.push(format!("nowhere {}", vacant.join(" ")));
        }
        parts.join("; ")
    }

    fn with_state(&self, unit: &GroupName) -> String {
        let entry = &self.state.groups[unit];
        let epoch = entry.ownership.value.epoch;
        let report = entry.report.as_ref().map(|report| &report.value).filter(|report| report.epoch == epoch);
        let each = report.and_then(|report| report.resources.values().next()).map(|resource| resource.state);
        let leaving = if entry.ownership.value.release.is_some() { ", leaving" } else { "" };
        match each {
            Some(ResourceState::Online) if leaving.is_empty() => unit.to_string(),
            Some(state) => format!("{unit} ({}{leaving})", state.to_string().to_lowercase()),
            None => format!("{unit} (unknown{leaving})"),
        }
    }
}

fn state_text(state: ResourceState) -> &'static str {
    match state {
        ResourceState::Online => "is online",
        ResourceState::Intermediate => "is intermediate",
        ResourceState::OnlinePending => "is starting",
        ResourceState::OnlineFailure => "has failed",
        _ => "is in another state",
    }
}
