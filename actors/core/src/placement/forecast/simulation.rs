//! The simulation behind a forecast: a copy of the registry, a virtual clock and simulated owners.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Change, ClusterSnapshot, Forecast, ForecastError, ForecastOutcome, Step, StepKind,
    outage::{Outage, Phase, phase},
};
use crate::{
    config::{FinalAction, TieBreak},
    group::lifecycle::{CheckedState, Event, Lifecycle},
    ids::{Epoch, GroupName, NetworkName, ResourceName, Revision, ServerName},
    internal::rehearsal::supposed_round,
    placement::{plan::Decision, survivors::IsolatedGroups, timers::Timers, wait::Wait},
    reason::Reason,
    registry::{
        Author, Command, Key, Proposal, Refusal, Reply, State, apply,
        state::{ServerMode, Target},
    },
    time::{Timestamp, WallTime},
    wording::{Worded, Wording},
};

mod failover_delay;
mod hypothetical;
mod link_failure;
mod owners;
mod waits;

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
    /// That of the steps that are text.
    pub(super) wording: Wording,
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
    timers: Timers,
    /// The waits of the last round.
    waits: Vec<Wait>,
    /// The groups whose wait for a slot has a step.
    queued: BTreeSet<GroupName>,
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
            wording: Wording::Stable,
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
            timers: Timers::default(),
            waits: Vec::new(),
            queued: BTreeSet::new(),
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
            if self.advance_to_slot_timeout() || self.advance_clock() {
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
        let decisions = self.plan_round();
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
        self.record_slot_waits();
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
            other => StepKind::Asked { what: other.worded(self.wording) },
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
        let proposal = Proposal { id: None, author, at, lineage, read, reason, command };
        match apply(&mut self.state, &proposal) {
            Reply::Refused(refusal) => Err(refusal),
            Reply::Applied { .. } => {
                let keys = self.state.history.back().map(|change| change.keys.clone());
                for key in keys.into_iter().flatten() {
                    if let Some(group) = group_of(key) {
                        self.update_outage(&group);
                        self.touched.insert(group);
                    }
                }
                if let Command::ServerResume { server } = proposal.command
                    && let Some(round) = supposed_round(&self.state, &server)
                {
                    // Without it, the forecast only lacks the failback.
                    let _ = self.apply(Author::Server(server), None, Vec::new(), round);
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
        self.record_postponed_failbacks();
        self.record_missing_replicas();
        for step in blocked_starts(&self.state, &self.silent) {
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

/// For the end of a forecast: the servers that are up, but do not meet the requirements of a group that should
/// run and has no owner.
fn blocked_starts(state: &State, silent: &BTreeSet<ServerName>) -> Vec<StepKind> {
    let is_up = |server: &&ServerName| {
        !silent.contains(*server) && state.presence(server).is_some_and(|presence| presence.up)
    };
    let mut steps = Vec::new();
    for (group, entry) in &state.groups {
        let waits = entry.target.value == Target::Online && entry.ownership.value.owner.is_none();
        let Some(config) = entry.config.as_ref().filter(|_| waits) else { continue };
        for server in config.value.servers.iter().filter(is_up) {
            steps.extend(state.unmet_requirement(&config.value.rules, server).map(|unmet| {
                StepKind::RuleUnmet { group: group.clone(), server: server.clone(), unmet: unmet.text }
            }));
        }
    }
    steps
}
