//! Runs one monitor on this server.
//!
//! Started by the monitors' supervisor; owns the core's [`Watch`] and the probe in progress. A restart loses
//! the count of failed probes and the progress of any delay. The target is not affected.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    config::MonitorConfig,
    ids::{GroupName, MonitorName, ResourceName, Revision, ServerName},
    internal::monitoring::{service_grace, service_members, service_state},
    monitor::{Action, CrossCheck, Event, Watch, asks, concerns, elsewhere, last_member_report, order},
    recovery::pace::{Attempts, Pace},
    registry::{
        Author, Command, Level, State as Registry,
        state::{MonitorReport, MonitorState},
    },
    time::Timestamp,
};

use super::{
    mirror,
    probe::{PROBE_GRACE, ProbeOutcome, ProbeRunner},
};
use crate::{
    context::Context,
    follow::{Alarm, TaskGuard},
    ohas::{
        crs::groups::{Groups, Live, group_actor::GroupMsg},
        mirrors::MirrorsHandle,
    },
    propose::propose,
    status::RegistryError,
    supervise::Slot,
    task,
};

#[derive(Debug)]
pub enum WatchMsg {
    /// The registry has changed.
    Registry,
    /// The target's runs have changed.
    Live,
    /// The operating system reports a change of the probed object.
    Told,
    /// The state machine's timer has fired.
    Tick,
    /// A probe's number and result.
    Answer(u64, ProbeOutcome),
    Reported(Result<(), RegistryError>),
    /// Retries a failed report.
    Again,
}

/// Delay before a failed report is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);

pub struct MonitorActor;

pub struct State {
    context: Arc<Context>,
    groups: Arc<Groups>,
    mirrors: MirrorsHandle,
    me: ActorRef<WatchMsg>,
    name: MonitorName,
    config: Arc<MonitorConfig>,
    modified: Revision,
    watch: Watch,
    /// The target's local runs by number, and whether each one's exit was reported.
    target_runs: BTreeMap<u64, bool>,
    suspended: bool,
    /// An operator has suspended this monitor.
    operator_suspended: bool,
    /// Revision of the last failure injected by an operator.
    injected_failure: Option<Revision>,
    /// Revision of the registry data that the monitor probes.
    input_revision: Option<Revision>,
    /// The servers on which the monitor has failed, and which wait for this server's result.
    waiting_servers: BTreeSet<ServerName>,
    /// When the monitor failed here, and which groups had a better server when the last probe began: a fault
    /// that has cleared since must not move them.
    failed_since: Option<Timestamp>,
    movable_groups: BTreeSet<GroupName>,
    pace: Pace,
    /// The end of the back-off that was announced last.
    postponed_until: Option<Timestamp>,
    /// The number of the last probe.
    probe_number: u64,
    probe_began: Timestamp,
    runner: Option<ProbeRunner>,
    /// The last probe is still running.
    is_probing: bool,
    /// The isolations that ended up to this time are accounted for.
    resumed_at: Timestamp,
    /// When the timer fires.
    wake_at: Option<Timestamp>,
    alarm: Alarm,
    reporting: Reporting,
    _live: Option<TaskGuard>,
    /// Forwards the operating system's change notifications.
    os_notifications: Option<TaskGuard>,
}

/// Revision of the last change to the registry data that the monitor probes: a mirrored disk, or other
/// monitors.
fn input_revision_of(registry: &Registry, config: &MonitorConfig) -> Option<Revision> {
    mirror::facts_of(registry, config).or_else(|| last_member_report(registry, config))
}

#[derive(Default)]
struct Reporting {
    due: Option<MonitorReport>,
    in_flight: Option<MonitorReport>,
    /// The last report sent. Once set, it supersedes the local registry, which may be behind.
    last_sent: Option<MonitorReport>,
}

impl Drop for State {
    fn drop(&mut self) {
        self.stop_probing();
        if !self.context.state().monitors.contains_key(&self.name) {
            self.withdraw_failure();
        }
    }
}

impl Actor for MonitorActor {
    type Msg = WatchMsg;
    type State = State;
    type Arguments = (Arc<Context>, Arc<Groups>, MirrorsHandle, MonitorName, Slot<WatchMsg>);

    async fn pre_start(
        &self,
        me: ActorRef<WatchMsg>,
        (context, groups, mirrors, name, slot): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let registry = context.state();
        let entry = registry.monitors.get(&name).ok_or("the monitor is gone")?;
        let (config, modified) = (Arc::new(entry.config.value.clone()), entry.config.modified);
        let alarm = Alarm::of(me.clone(), || WatchMsg::Tick);
        slot.set(me.clone());
        let mut state = State {
            watch: Watch::new(&config, context.me(), context.ports.clock.now()).apart(&name, context.me()),
            resumed_at: context.ports.clock.now(),
            context,
            groups,
            mirrors,
            me,
            name,
            config,
            modified,
            target_runs: BTreeMap::new(),
            suspended: false,
            operator_suspended: false,
            injected_failure: None,
            input_revision: None,
            waiting_servers: BTreeSet::new(),
            failed_since: None,
            movable_groups: BTreeSet::new(),
            pace: Pace::default(),
            postponed_until: None,
            probe_number: 0,
            probe_began: Timestamp::default(),
            runner: None,
            is_probing: false,
            wake_at: None,
            alarm,
            reporting: Reporting::default(),
            _live: None,
            os_notifications: None,
        };
        state.restart(&registry);
        Ok(state)
    }

    async fn handle(
        &self,
        _me: ActorRef<WatchMsg>,
        message: WatchMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            WatchMsg::Registry => state.on_registry_change(),
            WatchMsg::Live => state.track_runs(),
            WatchMsg::Told => state.on_event(Event::Changed),
            WatchMsg::Tick => {
                state.wake_at = None;
                state.on_event(Event::Tick);
            }
            WatchMsg::Answer(number, seen)
                if number == state.probe_number
                    && seen != ProbeOutcome::Judged(Ok(()))
                    && state.groups.applied().overlaps_change(
                        &state.context,
                        &state.config,
                        state.probe_began,
                    ) =>
            {
                state.is_probing = false;
                state.on_event(Event::Discarded);
            }
            WatchMsg::Answer(number, seen) if number == state.probe_number => {
                state.is_probing = false;
                // The message about the service's start may still be behind this one.
                let registry = state.context.state();
                state.track_service(&registry);
                state.track_local_start(&registry);
                state.on_event(match seen {
                    ProbeOutcome::Judged(answer) => Event::Answer(answer),
                    ProbeOutcome::Doubtful(detail) => Event::Doubtful(detail),
                    ProbeOutcome::Late(why) => Event::Late(why),
                });
            }
            WatchMsg::Answer(..) => {} // from a cancelled probe
            WatchMsg::Reported(outcome) => state.on_reported(outcome),
            WatchMsg::Again => state.report_if_due(),
        }
        Ok(())
    }
}

impl State {
    /// Starts afresh with the current configuration.
    fn restart(&mut self, registry: &Registry) {
        self.suspended = registry.pauses_monitor(&self.config, self.context.me());
        let entry = registry.monitors.get(&self.name);
        self.operator_suspended = entry.is_some_and(|entry| entry.suspended.is_some());
        self.injected_failure = entry.and_then(|entry| Some(entry.failed.as_ref()?.modified));
        self.target_runs.clear();
        let runs = self.config.target.as_ref().map(|target| self.groups.runs_of(target));
        self._live = runs.map(|runs| TaskGuard::changes(runs, self.me.clone(), || WatchMsg::Live));
        self.input_revision = input_revision_of(registry, &self.config);
        let request = order(registry, &self.name, &self.config, self.context.me());
        let notifications = request.and_then(|request| self.context.ports.prober.told(&request));
        self.os_notifications = notifications
            .map(|notifications| TaskGuard::changes(notifications, self.me.clone(), || WatchMsg::Told));
        self.track_service(registry);
        self.on_event(Event::Suspended(self.suspended));
        if self.operator_suspended {
            self.on_event(Event::SetAside(true));
        }
        self.track_runs();
    }

    fn on_registry_change(&mut self) {
        let registry = self.context.state();
        let Some(entry) = registry.monitors.get(&self.name) else { return }; // the reconciler stops this actor
        if entry.config.modified != self.modified {
            self.stop_probing();
            self.withdraw_failure();
            (self.config, self.modified) = (Arc::new(entry.config.value.clone()), entry.config.modified);
            let (me, now) = (self.context.me(), self.context.ports.clock.now());
            self.watch = Watch::new(&self.config, me, now).apart(&self.name, me);
            (self.waiting_servers, self.failed_since) = (BTreeSet::new(), None);
            self.restart(&registry);
        }
        let suspended = registry.pauses_monitor(&self.config, self.context.me());
        if suspended != self.suspended {
            self.suspended = suspended;
            self.on_event(Event::Suspended(suspended));
        }
        if self.track_service(&registry) {
            self.on_event(Event::Tick);
        }
        self.apply_operator_requests(&registry);
        let facts = input_revision_of(&registry, &self.config);
        if std::mem::replace(&mut self.input_revision, facts) != facts {
            self.on_event(Event::Changed);
        }
        self.exchange_results(&registry);
        self.report_if_missing();
    }

    /// Returns whether the service that this monitor checks has just come online.
    fn track_service(&mut self, registry: &Registry) -> bool {
        let (me, now) = (self.context.me(), self.context.ports.clock.now());
        let service = service_state(registry, &self.config, me);
        self.watch.set_service(service, now, || service_grace(registry, &self.config, me))
    }

    /// Tells the watch of the service's latest start on this server, which the registry may not show yet.
    fn track_local_start(&mut self, registry: &Registry) {
        let me = self.context.me();
        let members = service_members(registry, &self.config, me);
        if let Some((started, _)) = members.iter().filter_map(|member| self.groups.start_of(member)).max() {
            self.watch.on_member_start(started, || service_grace(registry, &self.config, me));
        }
    }

    /// Withdraws a reported failure from the current recovery targets.
    fn withdraw_failure(&mut self) {
        if self.watch.state() == MonitorState::Error {
            self.perform(Action::Mended);
        }
    }

    /// Applies an operator's suspension or injected failure.
    fn apply_operator_requests(&mut self, registry: &Registry) {
        let Some(entry) = registry.monitors.get(&self.name) else { return };
        let operator_suspended = entry.suspended.is_some();
        if std::mem::replace(&mut self.operator_suspended, operator_suspended) != operator_suspended {
            self.on_event(Event::SetAside(operator_suspended));
        }
        let failed = entry.failed.as_ref();
        let injected = failed.map(|failed| failed.modified);
        if std::mem::replace(&mut self.injected_failure, injected) != injected
            && failed.is_some_and(|failed| failed.value == *self.context.me())
        {
            self.on_event(Event::Said("failure injected by an operator to test recovery".to_owned()));
        }
    }

    /// For an external target, exchanges results with the other servers.
    fn exchange_results(&mut self, registry: &Registry) {
        if !self.config.kind.is_outside() {
            return;
        }
        let asked = asks(registry, &self.name, self.context.me());
        if asked != self.waiting_servers {
            self.waiting_servers = asked.clone();
            self.on_event(Event::Asked(asked));
        }
        if self.watch.state() == MonitorState::Error
            && !self.groups_with_better_server(registry).is_subset(&self.movable_groups)
        {
            self.on_event(Event::Changed);
        }
    }

    /// The affected local groups that have a better server.
    fn groups_with_better_server(&self, registry: &Registry) -> BTreeSet<GroupName> {
        let (me, now) = (self.context.me(), self.context.ports.clock.now());
        let limit = (self.config.timeout + PROBE_GRACE) * (self.config.retries + 1);
        let over = self.failed_since.is_some_and(|since| now.since(since) > limit);
        let concerned = concerns(registry, &self.config, me).into_iter().map(|(group, _)| group);
        concerned
            .filter(|group| elsewhere(registry, &self.name, group, me, over) == CrossCheck::Better)
            .collect()
    }

    /// Tracks the target's runs, treating each new run as a new target.
    fn track_runs(&mut self) {
        let Some(target) = self.config.target.clone() else { return };
        let live = self.groups.runs_of(&target).borrow().clone();
        let runs: Vec<&Live> = live.values().collect();
        let new = runs.iter().any(|live| !self.target_runs.contains_key(&live.run));
        if !self.target_runs.is_empty() && (new || runs.is_empty()) {
            self.on_event(Event::TargetOnline(false));
        }
        if new {
            self.note_resumption();
            let starts =
                live.keys().filter_map(|group| self.groups.start_of(&(group.clone(), target.clone())));
            if let Some((began, grace)) = starts.max() {
                self.watch.on_start(began, grace);
            }
            self.on_event(Event::TargetOnline(true));
        }
        self.target_runs.retain(|run, _| runs.iter().any(|live| live.run == *run));
        for live in runs {
            let exit_reported = self.target_runs.entry(live.run).or_default();
            if let Some(how) = &live.ended
                && !std::mem::replace(exit_reported, true)
            {
                self.on_event(Event::Ended(how.clone()));
            }
        }
    }

    /// The end of an isolation sends no message: it only postpones what the next event may find due.
    fn note_resumption(&mut self) {
        let resumed = self.context.isolation.borrow().resumed.clone();
        if let Some(resumed) = resumed.filter(|resumed| resumed.at > self.resumed_at) {
            self.resumed_at = resumed.at;
            self.watch.on_resumed(resumed.isolated_for, self.context.ports.clock.now());
        }
    }

    fn on_event(&mut self, event: Event) {
        self.note_resumption();
        if let (Event::Answer(Err(_)), Some(target)) = (&event, &self.config.target) {
            let (registry, runs) = (self.context.state(), self.groups.runs_of(target));
            let has_failed = runs.borrow().keys().any(|group| registry.incidents.has_failed(group));
            self.watch.set_in_outage(has_failed && registry.level() >= Level::FIRST_PASS);
        }
        let now = self.context.ports.clock.now();
        for action in self.watch.on(event, now) {
            self.perform(action);
        }
        let wakes = self.watch.wakes();
        if self.wake_at != wakes {
            self.wake_at = wakes;
            self.alarm.set(wakes.map(|at| at.since(now)));
        }
    }

    // --- effects, and no decisions ------------------------------------------------------------

    fn perform(&mut self, action: Action) {
        match action {
            Action::Look => {
                self.probe_began = self.context.ports.clock.now();
                self.probe_number += 1;
                if self.config.kind.is_outside() {
                    self.movable_groups = self.groups_with_better_server(&self.context.state());
                }
                let is_free = !std::mem::replace(&mut self.is_probing, true);
                // A probe that is still running is cancelled.
                let runner = self.runner.take().filter(|_| is_free).unwrap_or_else(|| self.new_runner());
                runner.request_probe(self.probe_number);
                self.runner = Some(runner);
            }
            Action::Report(report) => {
                self.emit_report(&report);
                self.reporting.due = Some(report);
                self.report_if_due();
            }
            Action::Found { detail } => {
                self.failed_since.get_or_insert(self.context.ports.clock.now());
                let outside = self.config.kind.is_outside();
                // An external monitor concerns groups even if it only reports, for the sake of the cross-check.
                if outside && self.config.recovery.is_nothing() || self.postpone_recovery() {
                    return;
                }
                if outside && self.watch.repeats() {
                    self.movable_groups = self.groups_with_better_server(&self.context.state()); // no probe updated it
                }
                let stands = self.os_notifications.is_some();
                self.notify_groups(
                    |group| !outside || self.movable_groups.contains(group),
                    |resources, config, monitor| GroupMsg::Found {
                        monitor,
                        resources,
                        why: detail.clone(),
                        restarts: config.recovery.restarts,
                        stands,
                    },
                );
            }
            Action::Mended => {
                self.failed_since = None;
                self.pace.on_cured();
                self.notify_groups(|_| true, |_, _, monitor| GroupMsg::Mended { monitor });
            }
        }
    }

    /// Whether recovery has to wait, because earlier attempts did not help. An injected failure never waits.
    fn postpone_recovery(&mut self) -> bool {
        let attempts = Attempts::of(&self.context.state(), &self.name, &self.config, self.context.me());
        let now = self.context.ports.clock.now();
        let Some(due) = self.pace.on_failure(attempts, now).filter(|_| !self.watch.repeats()) else {
            return false;
        };
        self.watch.check_by(due);
        if self.postponed_until.replace(due) != Some(due) {
            let (name, seconds) = (&self.name, due.since(now).as_secs());
            let text = format!("{name} still fails after recovery; the next attempt is in {seconds} s");
            self.context.tell("monitor-backoff", format!("monitor/{name}"), text);
        }
        true
    }

    /// Sends a message to the local groups that are this monitor's recovery targets.
    fn notify_groups(
        &self,
        which: impl Fn(&GroupName) -> bool,
        make: impl Fn(Vec<ResourceName>, &MonitorConfig, MonitorName) -> GroupMsg,
    ) {
        let registry = self.context.state();
        let concerned = concerns(&registry, &self.config, self.context.me());
        for (group, resources) in concerned.into_iter().filter(|(group, _)| which(group)) {
            let epoch = registry.groups.get(&group).map(|entry| entry.ownership.value.epoch);
            let actor = epoch.and_then(|epoch| self.groups.actor(registry.original_name(&group), epoch));
            if let Some(actor) = actor {
                let _ = actor.cast(make(resources, &self.config, self.name.clone())); // found again later
            }
        }
    }

    fn emit_report(&self, report: &MonitorReport) {
        let (kind, text) = match report.state {
            MonitorState::Normal => ("monitor-normal", "is healthy"),
            MonitorState::Caution => ("monitor-degraded", "is degraded"),
            MonitorState::Error => ("monitor-error", "has detected a fault"),
            MonitorState::Unused | MonitorState::Unknown => return,
        };
        let detail = if report.detail.is_empty() { String::new() } else { format!(": {}", report.detail) };
        self.context.tell(kind, format!("monitor/{}", self.name), format!("{} {text}{detail}", self.name));
    }

    fn report_if_due(&mut self) {
        if self.reporting.in_flight.is_some() {
            return;
        }
        let Some(report) = self.reporting.due.take() else { return };
        if self.reporting.last_sent.replace(report.clone()).is_none() {
            let registry = self.context.state();
            let known = registry.monitors.get(&self.name);
            let known = known.and_then(|entry| entry.reports.get(self.context.me()));
            if known.is_some_and(|known| known.value == report) {
                return; // as before a restart
            }
        }
        self.reporting.in_flight = Some(report.clone());
        let (context, me, monitor) = (self.context.clone(), self.me.clone(), self.name.clone());
        task::spawn(async move {
            let server = context.me().clone();
            let author = Author::Server(server.clone());
            let command = Command::MonitorReport { monitor, server, report };
            let outcome = propose(&context, author, command, None, Vec::new()).await;
            let _ = me.cast(WatchMsg::Reported(outcome.map(|_| ())));
        });
    }

    /// The registry refuses a server's reports until it is up and drops them when it goes down, so they are
    /// resent once it is up.
    fn report_if_missing(&mut self) {
        if self.reporting.in_flight.is_some() || self.reporting.due.is_some() {
            return;
        }
        let (registry, me) = (self.context.state(), self.context.me());
        let up = registry.servers.get(me).and_then(|server| server.presence.as_ref());
        let Some(up) = up.filter(|presence| presence.value.up) else { return };
        let known = registry.monitors.get(&self.name).and_then(|entry| entry.reports.get(me));
        let sent = self.reporting.last_sent.as_ref();
        if known.is_none_or(|known| known.modified < up.modified && Some(&known.value) != sent) {
            self.reporting.due = self.reporting.last_sent.clone();
            self.report_if_due();
        }
    }

    fn on_reported(&mut self, outcome: Result<(), RegistryError>) {
        let report = self.reporting.in_flight.take();
        match outcome {
            Ok(()) => self.report_if_due(),
            Err(RegistryError::Refused(refusal)) => {
                tracing::info!(monitor = %self.name, %refusal, "a monitor's report was refused");
                self.report_if_due();
                self.report_if_missing();
            }
            Err(error) => {
                tracing::debug!(monitor = %self.name, %error, "cannot commit a monitor's report; retrying");
                self.reporting.due = self.reporting.due.take().or(report);
                drop(self.me.send_after(RETRY_DELAY, || WatchMsg::Again));
            }
        }
    }

    fn stop_probing(&mut self) {
        self.probe_number += 1; // invalidates a pending result
        (self.runner, self.is_probing) = (None, false);
    }

    fn new_runner(&self) -> ProbeRunner {
        let (context, mirrors, me) = (self.context.clone(), self.mirrors.clone(), self.me.clone());
        ProbeRunner::start(context, mirrors, self.name.clone(), self.config.clone(), move |number, seen| {
            let _ = me.cast(WatchMsg::Answer(number, seen)); // it may have ended meanwhile
        })
    }
}
