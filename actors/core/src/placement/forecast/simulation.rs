//! The simulation behind a forecast: a copy of the registry, a virtual clock and simulated owners.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use super::{
    Change, ClusterSnapshot, Forecast, ForecastError, ForecastOutcome, Step, StepKind,
    outage::{Outage, Phase, phase},
};
use crate::{
    config::{FinalAction, TieBreak, instances},
    group::lifecycle::{Action, CheckedState, Event, Lifecycle},
    ids::{Epoch, GroupName, NetworkName, ResourceName, Revision, ServerName},
    placement::{
        dependency::waits_for,
        plan::{Decision, Input, decide},
        survivors::IsolatedGroups,
    },
    reason::Reason,
    registry::{
        Author, Command, Key, Proposal, Refusal, Reply, State, apply,
        state::{
            Facts, FailureKind, GroupReport, GroupState, ResourceReport, ResourceState, ServerMode, Target,
        },
    },
    time::{Timestamp, WallTime},
};

mod failover_delay;
mod hypothetical;
mod link_failure;

/// The limit of placement rounds in one forecast.
const MAX_ROUNDS: u32 = 3000;
/// Above this many groups, events within [`BATCH_WINDOW_MS`] of each other are handled in one round.
const BATCH_ABOVE_GROUPS: usize = 300;
/// Milliseconds.
const BATCH_WINDOW_MS: u64 = 250;

/// A scheduled event.
enum ScheduledEvent {
    /// The takeover wait for a lost server is over.
    Gone(ServerName),
    /// A failover delay or an announced pause ends. The takeover wait ended at `since`.
    Overdue {
        server: ServerName,
        since: u64,
    },
    Ends {
        group: GroupName,
        epoch: Epoch,
        resource: ResourceName,
        start: bool,
    },
    /// The other servers have checked for the prerequisite that the owner lacks.
    Looked {
        group: GroupName,
        epoch: Epoch,
        resource: ResourceName,
    },
}

/// A group on its owner, driven by the real lifecycle state machine.
struct Owner {
    epoch: Epoch,
    server: ServerName,
    lifecycle: Lifecycle,
    releasing: bool,
}

/// A finished simulation.
pub(super) struct SimulationEnd {
    pub(super) forecast: Forecast,
    pub(super) state: State,
    /// The groups that serve at the end, and where.
    pub(super) online: BTreeMap<GroupName, ServerName>,
}

pub(super) struct Simulation<'a> {
    snapshot: &'a ClusterSnapshot,
    author: Author,
    pub(super) state: State,
    voters: BTreeSet<ServerName>,
    /// Whether a shutdown can cost the quorum. In a forecast of failures, that would hide their own effects.
    counts_shutdowns: bool,
    lease_renewed: BTreeSet<ServerName>,
    silent: BTreeSet<ServerName>,
    /// Groups that keep running after the quorum is lost (R44).
    running_on: BTreeSet<GroupName>,
    /// Links that are down.
    down_links: BTreeSet<(ServerName, NetworkName)>,
    base: WallTime,
    now: u64,
    event_queue: BTreeMap<(u64, u64), ScheduledEvent>,
    sequence: u64,
    owners: BTreeMap<GroupName, Owner>,
    /// Groups with changes that their owners have not handled yet.
    touched: BTreeSet<GroupName>,
    /// Released groups that wait for their dependants to stop.
    held: BTreeSet<GroupName>,
    /// Whether any unit has a stop dependency. If none has, stops need no ordering.
    has_stop_dependencies: bool,
    steps: Vec<Step>,
    outages: BTreeMap<GroupName, Outage>,
}

impl<'a> Simulation<'a> {
    pub(super) fn new(snapshot: &'a ClusterSnapshot, by: &str) -> Self {
        let state = snapshot.state.clone();
        let none = BTreeSet::new();
        let outage = |name| Outage::new(name, &state, &none);
        let outages = state.groups.keys().filter_map(|name| Some((name.clone(), outage(name)?)));
        let outages = outages.collect();
        let last = state.groups.values().map(|g| g.ownership.at.max(g.target.at)).max();
        Self {
            snapshot,
            author: Author::Operator(by.to_owned()),
            base: state.history.back().map(|change| change.at).max(last).unwrap_or_default().max(snapshot.at),
            voters: snapshot.voting(),
            counts_shutdowns: false,
            lease_renewed: snapshot.fit.clone(),
            silent: BTreeSet::new(),
            running_on: BTreeSet::new(),
            down_links: BTreeSet::new(),
            now: 0,
            event_queue: BTreeMap::new(),
            sequence: 0,
            owners: BTreeMap::new(),
            touched: state.groups.keys().cloned().collect(),
            held: BTreeSet::new(),
            steps: Vec::new(),
            has_stop_dependencies: false,
            outages,
            state,
        }
    }

    pub(super) fn of_request(snapshot: &'a ClusterSnapshot) -> Self {
        Self { counts_shutdowns: true, ..Self::new(snapshot, "") }
    }

    pub(super) fn run(mut self, what_if: &[Change]) -> Result<Forecast, ForecastError> {
        for change in what_if {
            self.apply_change(change)?;
        }
        Ok(self.settle().forecast)
    }

    /// Simulates the consequences of the changes so far.
    pub(super) fn settle(mut self) -> SimulationEnd {
        let mut configs = self.state.groups.values().filter_map(|entry| entry.config.as_ref());
        self.has_stop_dependencies = configs.any(|config| !config.value.stop.is_empty());
        let ended = match self.check_quorum() {
            Some(none) => {
                self.self_fence_all();
                none
            }
            None => self.run_rounds(),
        };
        self.finish(ended)
    }

    // --- quorum -----------------------------------------------------------------------------------

    fn check_quorum(&self) -> Option<ForecastOutcome> {
        let voting = &self.voters;
        let is_alive = |server: &&ServerName| {
            // The registry does not track witnesses: assume that one is up unless the forecast loses it.
            let entry = self.state.servers.get(*server);
            let witness = entry.is_some_and(|entry| !entry.config.value.role.runs_groups());
            let up = witness || self.state.presence(server).is_some_and(|p| p.up);
            !self.silent.contains(*server) && !self.snapshot.unheard.contains(*server) && up
        };
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        let (voters, left) = (count(voting.len()), count(voting.iter().filter(is_alive).count()));
        // The survivor of two voters wins the tie-break, unless `no_tie_break` is set.
        let settings = self.state.settings.as_ref().map(|settings| &settings.value);
        let tie_break = settings.is_some_and(|settings| settings.votes.tie_break != TieBreak::None)
            && !self.snapshot.no_tie_break;
        let needed = if voters == 2 && tie_break { 1 } else { voters / 2 + 1 };
        (left < needed).then_some(ForecastOutcome::NoQuorum { voters, left, needed })
    }

    /// Servers that all stop together keep their votes until the last has finished, and need no quorum afterwards.
    fn has_staying_server(&self) -> bool {
        self.state.servers.keys().any(|name| {
            self.state.presence(name).is_some_and(|p| p.up && p.mode == ServerMode::Active)
                && self.state.stops_with_cluster(name).is_none()
                && !self.silent.contains(name)
        })
    }

    fn self_fence_all(&mut self) {
        let lease = self.state.timing().map(|timing| timing.lease);
        self.now += lease.map_or(0, millis);
        let isolated = IsolatedGroups::of(&self.state, |server| !self.silent.contains(server));
        self.record_step(if isolated.spares_some() { StepKind::Isolate } else { StepKind::StandDown }, None);
        let is_up = |group: &GroupName| phase(group, &self.state, &self.silent) == Some(Phase::Up);
        self.running_on = isolated.running.into_iter().filter(is_up).collect();
        self.silent.extend(self.state.servers.keys().cloned());
        let all: Vec<GroupName> =
            self.state.groups.keys().filter(|group| !self.running_on.contains(*group)).cloned().collect();
        for group in all {
            self.update_outage(&group);
        }
    }

    // --- rounds -----------------------------------------------------------------------------------

    fn run_rounds(&mut self) -> ForecastOutcome {
        for _ in 0..MAX_ROUNDS {
            self.reconcile_owners();
            let lost = self.silent.len();
            let (decided, refusal) = self.decide();
            if self.silent.len() > lost
                && let Some(none) = self.check_quorum()
            {
                self.self_fence_all();
                return none;
            }
            self.reconcile_owners();
            if decided {
                continue;
            }
            if self.stop_drained_server() {
                if self.counts_shutdowns
                    && self.has_staying_server()
                    && let Some(none) = self.check_quorum()
                {
                    self.self_fence_all();
                    return none;
                }
                continue;
            }
            if self.advance_clock() {
                continue;
            }
            return match refusal {
                Some(refusal) => ForecastOutcome::Stuck { refusal },
                None if self.held.is_empty() => ForecastOutcome::Settled,
                None => ForecastOutcome::Waiting { groups: self.held.iter().cloned().collect() },
            };
        }
        ForecastOutcome::Unfinished { rounds: MAX_ROUNDS }
    }

    /// Runs one placement round. Returns whether any decision was accepted, and the last refusal.
    fn decide(&mut self) -> (bool, Option<Refusal>) {
        // Skip the cold-start wait for home servers: a forecast is about a running cluster.
        let since_start = Duration::MAX;
        let decisions = decide(&Input { state: &self.state, fit: &self.lease_renewed, since_start });
        let Some(leader) = self.lease_renewed.iter().next().cloned() else { return (false, None) };
        let (mut any, mut refused) = (false, None);
        for Decision { command, reason, read } in decisions {
            let what = self.step_kind(&command);
            let author = Author::Leader(leader.clone());
            let at = self.steps.len();
            let resets = self.reset_target(&command);
            match self.apply(author, Some(reason.clone()), read, command) {
                Ok(()) => {
                    any = true;
                    if let Some(what) = what {
                        self.steps.insert(at, Step { after_ms: self.now, what, reason: Some(reason) });
                    }
                    if let Some(server) = resets {
                        // A reset stops nothing first. The error for a server that is already lost is
                        // ignored.
                        let _ = self.lose_server(&server);
                    }
                }
                Err(refusal) => refused = Some(refusal),
            }
        }
        (any, refused)
    }

    /// The server that a final action resets.
    fn reset_target(&self, command: &Command) -> Option<ServerName> {
        let Command::Finally { group, action: FinalAction::Reset, .. } = command else { return None };
        self.state.groups.get(group)?.ownership.value.owner.clone()
    }

    fn step_kind(&self, command: &Command) -> Option<StepKind> {
        let owner = |group: &GroupName| {
            let owner = &self.state.groups.get(group)?.ownership.value.owner;
            owner.clone()
        };
        Some(match command {
            Command::Assign { group, server, .. } => {
                StepKind::Assign { group: group.clone(), server: server.clone() }
            }
            Command::Release { group, to, .. } => {
                StepKind::Release { group: group.clone(), server: owner(group)?, to: to.clone() }
            }
            Command::StartGroup { group, .. } => StepKind::Want { group: group.clone() },
            Command::FillPools { members } => StepKind::Pools { members: members.clone() },
            Command::Finally { group, resource, action, .. } => {
                StepKind::Finally { group: group.clone(), resource: resource.clone(), action: *action }
            }
            other => StepKind::Asked { what: other.to_string() },
        })
    }

    /// Stops a server that is shutting down and owns no more groups.
    fn stop_drained_server(&mut self) -> bool {
        let ends = |name: &&ServerName| {
            let leaving = self.state.presence(name).is_some_and(|p| p.up && p.mode != ServerMode::Active);
            let stops = leaving || self.state.stops_with_cluster(name).is_some();
            stops && !self.silent.contains(*name) && self.state.owned_by(name).next().is_none()
        };
        let Some(server) = self.state.servers.keys().find(ends).cloned() else { return false };
        let Some(presence) = self.state.presence(&server) else { return false };
        let command = Command::ServerStopped { server: server.clone(), incarnation: presence.incarnation };
        let done = self.apply(Author::Server(server.clone()), Some(Reason::SaidSo), Vec::new(), command);
        self.lease_renewed.remove(&server);
        // R22: one of two voters gives up its vote before it stops.
        if self.voters.len() == 2 {
            self.voters.remove(&server);
        }
        self.record_step(StepKind::Stopped { server }, None);
        done.is_ok()
    }

    /// Advances the clock to the next scheduled event.
    fn advance_clock(&mut self) -> bool {
        let Some((&(at, _), _)) = self.event_queue.first_key_value() else { return false };
        let until = if self.state.groups.len() > BATCH_ABOVE_GROUPS { at + BATCH_WINDOW_MS } else { at };
        while let Some(entry) = self.event_queue.first_entry().filter(|entry| entry.key().0 <= until) {
            let ((at, _), due) = entry.remove_entry();
            self.now = self.now.max(at);
            match due {
                ScheduledEvent::Gone(server) => self.begin_takeover(&server),
                ScheduledEvent::Overdue { server, since } => self.take_over(&server, since),
                ScheduledEvent::Ends { group, epoch, resource, start } => {
                    if self.owners.get(&group).is_none_or(|owner| owner.epoch != epoch) {
                        continue;
                    }
                    if start {
                        self.dispatch(&group, Event::Started(resource.clone()));
                        // The measured start time includes the wait for the first successful check.
                        self.dispatch(&group, Event::Checked(resource, CheckedState::Online, String::new()));
                    } else {
                        self.dispatch(&group, Event::Stopped(resource));
                    }
                }
                ScheduledEvent::Looked { group, epoch, resource } => {
                    self.check_other_servers(&group, epoch, &resource)
                }
            }
        }
        true
    }

    fn declare_dead(&mut self, server: &ServerName) {
        let Some(presence) = self.state.presence(server) else { return };
        let (name, incarnation) = (server.clone(), presence.incarnation);
        // A server with fencing devices is fenced, with the same consequences (R36).
        let levels = self.state.servers.get(server).map(|entry| &entry.config.value.fencing);
        let command = match levels.and_then(|levels| levels.first()) {
            Some(by) => Command::ServerFenced { server: name, incarnation, by: by.clone() },
            None => Command::ServerGone { server: name, incarnation },
        };
        let silent = Duration::from_millis(self.now);
        let Some(leader) = self.lease_renewed.iter().next().cloned() else { return };
        self.record_step(StepKind::Gone { server: server.clone() }, None);
        // Refused, correctly, if the server has left in the meantime.
        let _ = self.apply(Author::Leader(leader), Some(Reason::LeaseRanOut { silent }), Vec::new(), command);
    }

    // --- owners -----------------------------------------------------------------------------------

    /// Lets every owner handle the changes to its groups.
    fn reconcile_owners(&mut self) {
        let mut groups = mem::take(&mut self.touched);
        groups.append(&mut self.held);
        for group in groups {
            self.reconcile_group(&group);
        }
    }

    fn reconcile_group(&mut self, group: &GroupName) {
        let Some(entry) = self.state.groups.get(group) else {
            self.owners.remove(group);
            return;
        };
        let ownership = &entry.ownership.value;
        let here = ownership.owner.clone().filter(|owner| {
            !self.silent.contains(owner)
                && self.state.presence(owner).is_some_and(|presence| !presence.has_ended())
        });
        let Some(server) = here else {
            self.owners.remove(group);
            return;
        };
        let (epoch, released) = (ownership.epoch, ownership.release.is_some());
        if self.owners.get(group).is_some_and(|owner| owner.epoch != epoch) {
            self.owners.remove(group);
        }
        if released && self.must_wait(group) {
            self.held.insert(group.clone());
            return;
        }
        let report = entry.report.as_ref().map(|report| &report.value).filter(|r| r.epoch == epoch);
        let settled = report.is_some_and(|r| r.state == GroupState::Online || r.failed.is_some());
        if !self.owners.contains_key(group) {
            let config = entry.config.as_ref().map(|config| &config.value);
            // A group whose owner has given up cannot fail again.
            let failed = report.and_then(|report| report.failed.as_ref());
            let stuck = failed.is_some_and(|failed| failed.kind != FailureKind::Found);
            let ends = !stuck && config.is_some_and(|config| self.has_link_down(config, &server));
            if settled && !released && !ends {
                return self.stop_removed_resources(group);
            }
            // If the group is online, a resource with an inconclusive check counts as running.
            let all = report.is_some_and(|report| report.state == GroupState::Online);
            let up = |report: &ResourceReport| {
                all || matches!(report.state, ResourceState::Online | ResourceState::Intermediate)
            };
            let resources = report.into_iter().flat_map(|report| &report.resources);
            let running = resources.filter(|(_, report)| up(report)).map(|(name, _)| name.clone()).collect();
            let (failures, now) = (&entry.failures.value, self.clock_now());
            let lifecycle = Lifecycle::new(config.cloned().unwrap_or_default(), &server, failures, now);
            let lifecycle = lifecycle.remembering(failures, &server, self.wall(), now);
            let owner = Owner { epoch, server, lifecycle, releasing: false };
            self.owners.insert(group.clone(), owner);
            if !released {
                self.dispatch(group, Event::Begin { running });
            }
        }
        if released
            && let Some(owner) = self.owners.get_mut(group)
            && !mem::replace(&mut owner.releasing, true)
        {
            self.dispatch(group, Event::Release);
        }
        if !released {
            self.fail_on_down_links(group);
        }
    }

    /// Another group may be waiting for the resources that a push has taken from this running one.
    fn stop_removed_resources(&mut self, group: &GroupName) {
        let Some(entry) = self.state.groups.get(group) else { return };
        let (Some(config), Some(report)) = (&entry.config, &entry.report) else { return };
        let is_kept = |name: &ResourceName| config.value.resources.contains_key(name);
        if report.value.resources.keys().all(is_kept) || self.state.is_unmanaged(group) {
            return;
        }
        let mut report = report.value.clone();
        report.resources.retain(|name, _| is_kept(name));
        let author = Author::Server(report.server.clone());
        // The owner and epoch are those of the registry, so this is not refused.
        let _ = self.apply(author, None, Vec::new(), Command::Report { group: group.clone(), report });
    }

    /// Whether dependants have to stop first.
    fn must_wait(&self, group: &GroupName) -> bool {
        self.has_stop_dependencies && !waits_for(&self.state, group).is_empty()
    }

    fn dispatch(&mut self, group: &GroupName, event: Event) {
        let now = self.clock_now();
        let Some(owner) = self.owners.get_mut(group) else { return };
        for action in owner.lifecycle.on(event, now) {
            self.perform(group, action);
        }
    }

    fn perform(&mut self, group: &GroupName, action: Action) {
        let Some(owner) = self.owners.get(group) else { return };
        let (server, epoch) = (owner.server.clone(), owner.epoch);
        match action {
            Action::Start(resource) => self.begin_operation(group, &resource, server, epoch, true),
            Action::Stop(resource) => self.begin_operation(group, &resource, server, epoch, false),
            Action::Report => self.report(group),
            Action::Released => {
                let command = Command::Released { group: group.clone(), epoch, server: server.clone() };
                let done = self.apply(Author::Server(server.clone()), None, Vec::new(), command);
                if done.is_ok() {
                    self.record_step(StepKind::Released { group: group.clone(), server }, None);
                }
            }
            Action::CountRetry(resource, kind) => {
                let command = Command::CountRetry {
                    group: group.clone(),
                    epoch,
                    resource,
                    server: server.clone(),
                    kind,
                };
                // Refused if the server is no longer the owner; a real owner ignores that too.
                let _ = self.apply(Author::Server(server), None, Vec::new(), command);
            }
            Action::Lacks(resource, what) => {
                self.on_missing_prerequisite(group, epoch, &server, &resource, what)
            }
            // The simulation has no monitors, no agents, no failures and no time for a resource to become
            // stable.
            Action::Reload(_)
            | Action::CountRestart { .. }
            | Action::Steady { .. }
            | Action::ClimbAnew(_) => {}
        }
    }

    fn begin_operation(
        &mut self,
        group: &GroupName,
        resource: &ResourceName,
        server: ServerName,
        epoch: Epoch,
        start: bool,
    ) {
        let due = ScheduledEvent::Ends { group: group.clone(), epoch, resource: resource.clone(), start };
        let config = self.owners.get(group).map(|owner| owner.lifecycle.config()).filter(|_| start);
        if let Some(network) = config.and_then(|config| self.down_network(config, resource, &server)) {
            let what = Some(link_failure::no_carrier(&network));
            let (of, name) = (group.clone(), resource.clone());
            self.record_step(StepKind::Fails { group: of, resource: name, server, network, start }, None);
            self.dispatch(group, Event::Missing(resource.clone(), what)); // its start goes on once it can
            return;
        }
        let facts = self.timings(group, resource);
        let takes_ms = facts.and_then(|facts| if start { facts.start_took } else { facts.stop_took });
        if takes_ms.is_none()
            && let Some(outage) = self.outages.get_mut(group)
        {
            outage.mark_unmeasured(resource);
        }
        let (g, r) = (group.clone(), resource.clone());
        self.record_step(
            if start {
                StepKind::Start { group: g, resource: r, server, takes_ms }
            } else {
                StepKind::Stop { group: g, resource: r, server, takes_ms }
            },
            None,
        );
        self.schedule(takes_ms.unwrap_or(0), due);
    }

    /// A resource's recorded timings, or those of another instance if this one never ran.
    fn timings(&self, group: &GroupName, resource: &ResourceName) -> Option<&'a Facts> {
        let known = &self.snapshot.state.groups;
        let of = |name: &GroupName| known.get(name)?.facts.get(resource).map(|item| &item.value);
        of(group).or_else(|| {
            let definition = instances::resource_of(group)?;
            let first = GroupName::new(format!("{definition}#"));
            let siblings = known.range(first.clone()..).map(|(name, _)| name);
            siblings.take_while(|name| name.as_str().starts_with(first.as_str())).find_map(of)
        })
    }

    fn report(&mut self, group: &GroupName) {
        let Some(owner) = self.owners.get(group) else { return };
        let since = self.wall();
        let resources = owner.lifecycle.resources().map(|(name, state, detail)| {
            (name.clone(), ResourceReport { state, detail: detail.to_owned(), since })
        });
        let report = GroupReport {
            epoch: owner.epoch,
            server: owner.server.clone(),
            state: owner.lifecycle.state(),
            resources: resources.collect(),
            failed: owner.lifecycle.failed().cloned(),
        };
        let (server, online) = (owner.server.clone(), report.state == GroupState::Online);
        let command = Command::Report { group: group.clone(), report };
        let was_down = self.outages.get(group).is_some_and(Outage::is_down);
        let done = self.apply(Author::Server(server.clone()), None, Vec::new(), command);
        if done.is_ok() && online && was_down {
            self.record_step(StepKind::Online { group: group.clone(), server }, None);
        }
    }

    // --- the copy of the registry -------------------------------------------------------------------

    fn apply(
        &mut self,
        author: Author,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
        command: Command,
    ) -> Result<(), Refusal> {
        let at = self.wall();
        let lineage = self.state.lineage.clone();
        match apply(&mut self.state, &Proposal { id: None, author, at, lineage, read, reason, command }) {
            Reply::Refused(refusal) => Err(refusal),
            Reply::Applied { .. } => {
                let keys = self.state.history.back().map(|change| change.keys.clone());
                for key in keys.into_iter().flatten() {
                    if let Some(group) = group_of(key) {
                        self.update_outage(&group);
                        self.touched.insert(group);
                    }
                }
                Ok(())
            }
        }
    }

    /// Updates a group's outage from the registry.
    fn update_outage(&mut self, group: &GroupName) {
        let (state, silent) = (&self.state, &self.silent);
        let Some(phase) = phase(group, state, silent) else { return };
        if !self.outages.contains_key(group)
            && let Some(outage) = Outage::new(group, state, silent)
        {
            self.outages.insert(group.clone(), outage);
        }
        if let Some(outage) = self.outages.get_mut(group) {
            outage.enter(phase, self.now);
        }
    }

    fn wall(&self) -> WallTime {
        WallTime(self.base.0.saturating_add(self.now))
    }

    /// Based on wall time, so that earlier failures can have timestamps above zero.
    fn clock_now(&self) -> Timestamp {
        Timestamp(self.wall().0.saturating_mul(1_000_000))
    }

    fn schedule(&mut self, after: u64, due: ScheduledEvent) {
        self.sequence += 1;
        self.event_queue.insert((self.now.saturating_add(after), self.sequence), due);
    }

    fn record_step(&mut self, what: StepKind, reason: Option<Reason>) {
        self.steps.push(Step { after_ms: self.now, what, reason });
    }

    fn finish(mut self, ended: ForecastOutcome) -> SimulationEnd {
        for step in crate::placement::rules::blocked_starts(&self.state, &self.silent) {
            self.record_step(step, None);
        }
        let Self { state, outages, silent, running_on, steps, .. } = self;
        let online: BTreeMap<GroupName, ServerName> = state
            .groups
            .iter()
            .filter(|(name, _)| phase(name, &state, &silent) == Some(Phase::Up) || running_on.contains(*name))
            .filter_map(|(name, entry)| Some((name.clone(), entry.ownership.value.owner.clone()?)))
            .collect();
        let wanted_and_not_up = state
            .groups
            .iter()
            .filter(|(_, entry)| entry.target.value == Target::Online && entry.config.is_some())
            .filter(|(name, _)| !online.contains_key(*name));
        let down = wanted_and_not_up.map(|(name, _)| name.clone()).collect();
        let interruptions = outages
            .into_iter()
            .filter_map(|(name, outage)| outage.close(&name, state.groups.get(&name)))
            .collect();
        SimulationEnd { forecast: Forecast { steps, interruptions, down, ended }, state, online }
    }
}

fn group_of(key: Key) -> Option<GroupName> {
    match key {
        Key::GroupConfig(group)
        | Key::Target(group)
        | Key::Ownership(group)
        | Key::Report(group)
        | Key::Failures(group)
        | Key::Facts(group) => Some(group),
        _ => None,
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
