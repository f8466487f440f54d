//! Runs one monitor on this server.
//!
//! Started by the monitors' supervisor; owns the core's [`Watch`] and the probe in progress. A restart loses
//! the count of failed probes and the rest of any delay. The target is not affected.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    config::MonitorConfig,
    ids::{GroupName, MonitorName, ResourceName, Revision, ServerName},
    monitor::{Action, CrossCheck, Event, Watch, asks, concerns, elsewhere, last_member_report, order},
    registry::{
        Author, Command, State as Registry,
        state::{ClusterMode, MonitorReport, MonitorState},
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
};

#[derive(Debug)]
pub enum WatchMsg {
    /// The registry has changed.
    Registry,
    /// The set of running resources has changed.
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
    target: BTreeMap<u64, bool>,
    suspended: bool,
    /// An operator has suspended this monitor.
    set_aside: bool,
    /// Revision of the last failure injected by an operator.
    said: Option<Revision>,
    /// Revision of the registry data that the monitor probes.
    facts: Option<Revision>,
    /// The servers on which the monitor has failed, and which wait for this server's result.
    asked: BTreeSet<ServerName>,
    /// When the monitor failed here, and which groups had a better server when the last probe began: a fault
    /// that has cleared since must not move them.
    bad_since: Option<Timestamp>,
    better: BTreeSet<GroupName>,
    /// The number of the last probe.
    looks: u64,
    looker: Option<ProbeRunner>,
    /// The last probe is still running.
    is_looking: bool,
    /// When the timer fires.
    wake: Option<Timestamp>,
    alarm: Alarm,
    reporting: Reporting,
    _live: TaskGuard,
    /// Forwards the operating system's change notifications.
    told: Option<TaskGuard>,
}

/// Revision of the last change to the registry data that the monitor probes: a mirrored disk, or other
/// monitors.
fn facts_of(registry: &Registry, config: &MonitorConfig) -> Option<Revision> {
    mirror::facts_of(registry, config).or_else(|| last_member_report(registry, config))
}

#[derive(Default)]
struct Reporting {
    due: Option<MonitorReport>,
    under_way: Option<MonitorReport>,
    /// The last report sent. Once set, it supersedes the local registry, which may be behind.
    said: Option<MonitorReport>,
}

impl Drop for State {
    fn drop(&mut self) {
        self.stop_probing();
        if !self.context.state().monitors.contains_key(&self.name) {
            self.take_back();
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
        let live = TaskGuard::changes(groups.live(), me.clone(), || WatchMsg::Live);
        let alarm = Alarm::of(me.clone(), || WatchMsg::Tick);
        slot.set(me.clone());
        let mut state = State {
            watch: Watch::new(&config, context.me(), context.ports.clock.now()).apart(&name, context.me()),
            context,
            groups,
            mirrors,
            me,
            name,
            config,
            modified,
            target: BTreeMap::new(),
            suspended: false,
            set_aside: false,
            said: None,
            facts: None,
            asked: BTreeSet::new(),
            bad_since: None,
            better: BTreeSet::new(),
            looks: 0,
            looker: None,
            is_looking: false,
            wake: None,
            alarm,
            reporting: Reporting::default(),
            _live: live,
            told: None,
        };
        state.begin(&registry);
        Ok(state)
    }

    async fn handle(
        &self,
        _me: ActorRef<WatchMsg>,
        message: WatchMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            WatchMsg::Registry => state.registry(),
            WatchMsg::Live => state.live(),
            WatchMsg::Told => state.on_event(Event::Changed),
            WatchMsg::Tick => {
                state.wake = None;
                state.on_event(Event::Tick);
            }
            WatchMsg::Answer(number, seen) if number == state.looks => {
                state.is_looking = false;
                state.on_event(match seen {
                    ProbeOutcome::Judged(answer) => Event::Answer(answer),
                    ProbeOutcome::Doubtful(detail) => Event::Doubtful(detail),
                    ProbeOutcome::Late(why) => Event::Late(why),
                });
            }
            WatchMsg::Answer(..) => {} // from a cancelled probe
            WatchMsg::Reported(outcome) => state.reported(outcome),
            WatchMsg::Again => state.report_if_due(),
        }
        Ok(())
    }
}

impl State {
    /// Starts afresh with the current configuration.
    fn begin(&mut self, registry: &Registry) {
        self.suspended = registry.cluster_mode() == ClusterMode::Suspended;
        let entry = registry.monitors.get(&self.name);
        self.set_aside = entry.is_some_and(|entry| entry.suspended.is_some());
        self.said = entry.and_then(|entry| Some(entry.failed.as_ref()?.modified));
        self.target.clear();
        self.facts = facts_of(registry, &self.config);
        let order = order(registry, &self.name, &self.config, self.context.me());
        let told = order.and_then(|order| self.context.ports.prober.told(&order));
        self.told = told.map(|told| TaskGuard::changes(told, self.me.clone(), || WatchMsg::Told));
        self.on_event(Event::Suspended(self.suspended));
        if self.set_aside {
            self.on_event(Event::SetAside(true));
        }
        self.live();
    }

    fn registry(&mut self) {
        let registry = self.context.state();
        let Some(entry) = registry.monitors.get(&self.name) else { return }; // the reconciler stops this actor
        if entry.config.modified != self.modified {
            self.stop_probing();
            self.take_back();
            (self.config, self.modified) = (Arc::new(entry.config.value.clone()), entry.config.modified);
            let (me, now) = (self.context.me(), self.context.ports.clock.now());
            self.watch = Watch::new(&self.config, me, now).apart(&self.name, me);
            (self.asked, self.bad_since) = (BTreeSet::new(), None);
            self.begin(&registry);
        }
        let suspended = registry.cluster_mode() == ClusterMode::Suspended;
        if suspended != self.suspended {
            self.suspended = suspended;
            self.on_event(Event::Suspended(suspended));
        }
        self.operator(&registry);
        let facts = facts_of(&registry, &self.config);
        if std::mem::replace(&mut self.facts, facts) != facts {
            self.on_event(Event::Changed);
        }
        self.others(&registry);
        self.report_if_missing();
    }

    /// Withdraws a reported failure from the current recovery targets.
    fn take_back(&mut self) {
        if self.watch.state() == MonitorState::Error {
            self.perform(Action::Mended);
        }
    }

    /// Applies an operator's suspension or injected failure.
    fn operator(&mut self, registry: &Registry) {
        let Some(entry) = registry.monitors.get(&self.name) else { return };
        let set_aside = entry.suspended.is_some();
        if std::mem::replace(&mut self.set_aside, set_aside) != set_aside {
            self.on_event(Event::SetAside(set_aside));
        }
        let failed = entry.failed.as_ref();
        let said = failed.map(|failed| failed.modified);
        if std::mem::replace(&mut self.said, said) != said
            && failed.is_some_and(|failed| failed.value == *self.context.me())
        {
            self.on_event(Event::Said("failure injected by an operator to test recovery".to_owned()));
        }
    }

    /// For an external target, exchanges results with the other servers.
    fn others(&mut self, registry: &Registry) {
        if !self.config.kind.is_outside() {
            return;
        }
        let asked = asks(registry, &self.name, self.context.me());
        if asked != self.asked {
            self.asked = asked.clone();
            self.on_event(Event::Asked(asked));
        }
        if self.watch.state() == MonitorState::Error && !self.better_off(registry).is_subset(&self.better) {
            self.on_event(Event::Changed);
        }
    }

    /// The affected local groups that have a better server.
    fn better_off(&self, registry: &Registry) -> BTreeSet<GroupName> {
        let (me, now) = (self.context.me(), self.context.ports.clock.now());
        let limit = (self.config.timeout + PROBE_GRACE) * (self.config.retries + 1);
        let over = self.bad_since.is_some_and(|since| now.since(since) > limit);
        let concerned = concerns(registry, &self.config, me).into_iter().map(|(group, _)| group);
        concerned
            .filter(|group| elsewhere(registry, &self.name, group, me, over) == CrossCheck::Better)
            .collect()
    }

    /// Tracks the target's runs, treating each new run as a new target.
    fn live(&mut self) {
        let Some(target) = self.config.target.clone() else { return };
        let live = self.groups.live().borrow().clone();
        let runs: Vec<&Live> =
            live.iter().filter(|((_, resource), _)| *resource == target).map(|(_, live)| live).collect();
        let new = runs.iter().any(|live| !self.target.contains_key(&live.run));
        if !self.target.is_empty() && (new || runs.is_empty()) {
            self.on_event(Event::TargetOnline(false));
        }
        if new {
            self.on_event(Event::TargetOnline(true));
        }
        self.target.retain(|run, _| runs.iter().any(|live| live.run == *run));
        for live in runs {
            let told = self.target.entry(live.run).or_default();
            if let Some(how) = &live.ended
                && !std::mem::replace(told, true)
            {
                self.on_event(Event::Ended(how.clone()));
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        let now = self.context.ports.clock.now();
        for action in self.watch.on(event, now) {
            self.perform(action);
        }
        let wakes = self.watch.wakes();
        if self.wake != wakes {
            self.wake = wakes;
            self.alarm.set(wakes.map(|at| at.since(now)));
        }
    }

    // --- effects, and no decisions ------------------------------------------------------------

    fn perform(&mut self, action: Action) {
        match action {
            Action::Look => {
                self.looks += 1;
                if self.config.kind.is_outside() {
                    self.better = self.better_off(&self.context.state());
                }
                let is_free = !std::mem::replace(&mut self.is_looking, true);
                // A probe that is still running is cancelled.
                let looker = self.looker.take().filter(|_| is_free).unwrap_or_else(|| self.new_looker());
                looker.look(self.looks);
                self.looker = Some(looker);
            }
            Action::Report(report) => {
                self.emit_report(&report);
                self.reporting.due = Some(report);
                self.report_if_due();
            }
            Action::Found { detail } => {
                self.bad_since.get_or_insert(self.context.ports.clock.now());
                let outside = self.config.kind.is_outside();
                if outside && self.watch.repeats() {
                    self.better = self.better_off(&self.context.state()); // no probe updated it
                }
                let stands = self.told.is_some();
                self.notify_groups(
                    |group| !outside || self.better.contains(group),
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
                self.bad_since = None;
                self.notify_groups(|_| true, |_, _, monitor| GroupMsg::Mended { monitor });
            }
        }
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
            let actor = epoch.and_then(|epoch| self.groups.actor(&group, epoch));
            if let Some(actor) = actor {
                let _ = actor.cast(make(resources, &self.config, self.name.clone())); // found again later
            }
        }
    }

    fn emit_report(&self, report: &MonitorReport) {
        let (kind, text) = match report.state {
            MonitorState::Normal => ("monitor-normal", "is healthy"),
            MonitorState::Caution | MonitorState::Error => ("monitor-error", "has detected a fault"),
            MonitorState::Unused | MonitorState::Unknown => return,
        };
        let detail = if report.detail.is_empty() { String::new() } else { format!(": {}", report.detail) };
        self.context.tell(kind, format!("monitor/{}", self.name), format!("{} {text}{detail}", self.name));
    }

    fn report_if_due(&mut self) {
        if self.reporting.under_way.is_some() {
            return;
        }
        let Some(report) = self.reporting.due.take() else { return };
        if self.reporting.said.replace(report.clone()).is_none() {
            let registry = self.context.state();
            let known = registry.monitors.get(&self.name);
            let known = known.and_then(|entry| entry.reports.get(self.context.me()));
            if known.is_some_and(|known| known.value == report) {
                return; // as before a restart
            }
        }
        self.reporting.under_way = Some(report.clone());
        let (context, me, monitor) = (self.context.clone(), self.me.clone(), self.name.clone());
        tokio::spawn(async move {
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
        if self.reporting.under_way.is_some() || self.reporting.due.is_some() {
            return;
        }
        let (registry, me) = (self.context.state(), self.context.me());
        let up = registry.servers.get(me).and_then(|server| server.presence.as_ref());
        let up = up.is_some_and(|presence| presence.value.up);
        let known = registry.monitors.get(&self.name).is_some_and(|entry| entry.reports.contains_key(me));
        if up && !known {
            self.reporting.due = self.reporting.said.clone();
            self.report_if_due();
        }
    }

    fn reported(&mut self, outcome: Result<(), RegistryError>) {
        let report = self.reporting.under_way.take();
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
        self.looks += 1; // invalidates a pending result
        (self.looker, self.is_looking) = (None, false);
    }

    fn new_looker(&self) -> ProbeRunner {
        let (context, mirrors, me) = (self.context.clone(), self.mirrors.clone(), self.me.clone());
        ProbeRunner::start(context, mirrors, self.name.clone(), self.config.clone(), move |number, seen| {
            let _ = me.cast(WatchMsg::Answer(number, seen)); // it may have ended meanwhile
        })
    }
}
