//! Runs one group on this server for one ownership epoch.
//!
//! Started by the groups' supervisor; owns the core's [`Lifecycle`]. A restart does not disturb running
//! resources: the new actor probes and adopts them.

mod isolation;
mod maintenance;
mod operator_state;
mod outcomes;
mod reporting;
pub(super) mod requests;
mod restart;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    config::{Automatic, GroupConfig, ResourceKind, Startup},
    group::applied::is_in_transition,
    group::lifecycle::{Action, Event, Lifecycle},
    ids::{Epoch, GroupName, MonitorName, ResourceName, Revision},
    internal::{
        former_addresses::FormerAddresses,
        non_critical::{member_policies, policies_of},
    },
    placement::dependency::waits_for,
    planted::{self, Planted},
    reason::Reason,
    registry::{
        Author, Command, Item, Key, State as Registry,
        state::{Failures, ResourceState, StartEvent},
    },
    time::Timestamp,
};

use self::{
    isolation::Interruptions,
    operator_state::{Management, RestartProgress},
    reporting::{PrerequisiteReporting, Release, Reporting},
    requests::{PendingRequest, RequestKind},
};
use super::{
    group_slot::{GroupSlot, GroupSlots},
    live::LiveResources,
};
use crate::{
    context::Context,
    follow::TaskGuard,
    ohas::crs::agents::{
        Agents,
        resource_actor::{NoticeSink, ResourceNotice},
    },
    propose::propose,
    status::RegistryError,
    supervise::Slot,
    task,
};

/// The longest time for which the probe of a non-critical member delays the start of its group.
const NON_CRITICAL_PROBE_WAIT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub enum GroupMsg {
    /// The registry or the lease has changed.
    Registry,
    Agent(ResourceNotice),
    /// The revision at which a report was committed, or the error.
    Reported(Result<Revision, RegistryError>),
    /// The missing prerequisite that the registry now records; the outer `None` means that the outcome is
    /// unknown.
    LackTold(Option<Option<(ResourceName, String)>>),
    ReleaseDone(Result<(), RegistryError>),
    /// A monitor has failed and requests recovery.
    Found {
        monitor: MonitorName,
        /// The recovery targets.
        resources: Vec<ResourceName>,
        why: String,
        /// How many local restarts the monitor allows.
        restarts: u32,
        /// The fault does not depend on the running resources, and lasts until the monitor clears it.
        stands: bool,
    },
    /// The monitor is healthy again.
    Mended {
        monitor: MonitorName,
    },
    /// Detects resources that have become stable, and retries failed requests.
    Tick,
}

/// State shared by the group actors of one server.
#[derive(Clone)]
pub struct Shared {
    pub agents: Arc<Agents>,
    /// The running resources, for the monitors.
    pub live: Arc<LiveResources>,
    /// The groups that have a live actor.
    pub places: Arc<GroupSlots>,
    /// The guard has this node's isolation policy, if the cluster has any. An earlier node's could spare too much.
    pub has_policy: Arc<AtomicBool>,
}

pub struct GroupActor;

pub struct State {
    context: Arc<Context>,
    shared: Shared,
    me: ActorRef<GroupMsg>,
    /// The resource actors' callback, which stays valid across restarts of this actor.
    sink: NoticeSink,
    /// The original name. The registry knows the group by its [current one](State::name).
    group: GroupName,
    epoch: Epoch,
    lifecycle: Lifecycle,
    event: StartEvent,
    /// The unanswered request of each resource.
    pending: BTreeMap<ResourceName, PendingRequest>,
    /// The addresses last passed to each resource.
    addresses: BTreeMap<ResourceName, String>,
    /// Results of the initial probes. The group begins once all are in.
    probe_results: BTreeMap<ResourceName, bool>,
    /// From this time on, the group does not wait for the probes of its non-critical members.
    probes_due: Timestamp,
    begun: bool,
    releasing: Option<Reason>,
    reporting: Reporting,
    prerequisite_reporting: PrerequisiteReporting,
    release: Release,
    management: Management,
    restart: RestartProgress,
    /// Exits observed while the group was left alone.
    suspended_exits: Vec<(ResourceName, String)>,
    interruptions: Interruptions,
    /// The failure counters as last seen.
    counters: Item<Failures>,
    /// Revision of the group configuration in use.
    config_revision: Revision,
    /// The lifecycle's configuration as last recorded for a later node.
    recorded: Option<GroupConfig>,
    former_addresses: FormerAddresses,
    /// Former addresses were proposed since the last tick.
    is_giving_up: bool,
    _follow: [TaskGuard; 2],
    /// Dropped last, which lets the actor of the next epoch start.
    group_slot: GroupSlot,
}

impl Actor for GroupActor {
    type Msg = GroupMsg;
    type State = State;
    type Arguments = (Arc<Context>, Shared, GroupName, Epoch, Slot<GroupMsg>);

    async fn pre_start(
        &self,
        me: ActorRef<GroupMsg>,
        (context, shared, group, epoch, slot): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let registry = context.state();
        let entry = registry.group_created_as(&group).ok_or("the group is gone")?;
        let name = registry.current_name(&group);
        // A group removed from the configuration is stopped using the configuration in memory. An actor that
        // starts after the removal knows only what is running, and cleans that up before the release.
        let config = entry.config.as_ref().map_or_else(empty_config, |config| config.value.clone());
        // Running resources are probed and stopped with the settings that they were started with. Later pushes apply
        // when the group begins.
        let recorded = context.ports.agent.running_config(&group, epoch);
        let older = recorded.clone().filter(|recorded| entry.config.is_some() && *recorded != config);
        let configured =
            entry.config.as_ref().filter(|_| older.is_none()).map_or(Revision(0), |config| config.modified);
        let config = older.unwrap_or(config);
        let ownership = &entry.ownership.value;
        let event = ownership.assigned.as_ref().map_or(StartEvent::Start, |assigned| assigned.event);
        let now = context.ports.clock.now();
        // A report of an earlier incarnation in the same epoch is still valid.
        let before = entry.report.as_ref().map(|report| report.value.clone());
        let last = before.filter(|report| report.epoch == epoch && report.server == *context.me());
        let failures = &entry.failures.value;
        let mut lifecycle = Lifecycle::new(config, context.me(), failures, now).remembering(
            failures,
            context.me(),
            context.ports.clock.wall(),
            now,
        );
        lifecycle.on_policies(policies_of(&registry, name), now);
        let counters = entry.failures.clone();
        let replaces = registry.revision_of(&Key::Report(name.clone()));
        let reporting = Reporting { confirmed: last.clone(), last, replaces, ..Reporting::default() };
        // A missing prerequisite reported by an earlier incarnation may be back by now.
        let has_report = registry.lacking.get(name).is_some_and(|missing| missing.value.epoch == epoch);
        let reported = (!has_report).then_some(None);
        shared.live.set(&group, std::iter::empty());
        slot.set(me.clone());
        let follow = [
            TaskGuard::changes(context.lease_turns.subscribe(), me.clone(), || GroupMsg::Registry),
            // Not aligned with the other timers: there may be thousands of groups.
            TaskGuard::beats(tokio::time::Instant::now(), Duration::from_secs(1), me.clone(), || {
                GroupMsg::Tick
            }),
        ];
        let resources = lifecycle.resources().map(|(name, ..)| name);
        let group_slot = GroupSlot::take((&shared.places, &shared.agents), &group, epoch, resources);
        let sink: NoticeSink = Arc::new(move |has_report| {
            slot.cast(GroupMsg::Agent(has_report)); // if lost, the request is repeated
        });
        let mut former_addresses = FormerAddresses::default();
        former_addresses.follow(lifecycle.config(), context.me());
        let mut state = State {
            interruptions: Interruptions::new(&context),
            context,
            shared,
            me,
            sink,
            group,
            epoch,
            lifecycle,
            event,
            pending: BTreeMap::new(),
            addresses: BTreeMap::new(),
            probe_results: BTreeMap::new(),
            probes_due: now + NON_CRITICAL_PROBE_WAIT,
            begun: false,
            releasing: None,
            reporting,
            prerequisite_reporting: PrerequisiteReporting {
                said: reported,
                ..PrerequisiteReporting::default()
            },
            release: Release::NotYet,
            management: Management::default(),
            restart: RestartProgress::default(),
            suspended_exits: Vec::new(),
            counters,
            config_revision: configured,
            recorded,
            former_addresses,
            is_giving_up: false,
            _follow: follow,
            group_slot,
        };
        let resources: Vec<ResourceName> =
            state.lifecycle.resources().map(|(name, ..)| name.clone()).collect();
        for resource in resources {
            state.send_request(&resource, RequestKind::Probe);
        }
        Ok(state)
    }

    async fn handle(
        &self,
        _me: ActorRef<GroupMsg>,
        message: GroupMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let Some(message) = state.unless_interrupted(message) else { return Ok(()) };
        match message {
            GroupMsg::Registry => state.reconcile(),
            GroupMsg::Agent(ResourceNotice::Ready(resource)) => {
                // The new actor reports missing prerequisites again.
                state.on_event(Event::Missing(resource.clone(), None));
                if let Some(asked) = state.pending.get(&resource).copied() {
                    state.send_request(&resource, asked.ask);
                } else if state.begun {
                    state.send_request(&resource, RequestKind::Probe); // restores the exit watch
                }
            }
            GroupMsg::Agent(ResourceNotice::Outcome(resource, epoch, outcome)) if epoch == state.epoch => {
                state.on_outcome(resource, outcome);
                if state.is_probing_after_pause() {
                    state.reconcile();
                }
            }
            GroupMsg::Agent(ResourceNotice::Outcome(..)) => {}
            GroupMsg::Reported(outcome) => {
                state.on_reported(outcome);
                state.follow_restart(&state.context.state());
            }
            GroupMsg::LackTold(reported) => state.on_prerequisite_reported(reported),
            GroupMsg::ReleaseDone(outcome) => {
                // If the outcome is unknown, the registry will show whether this server still owns the group.
                state.release = match outcome {
                    Ok(()) => Release::Done,
                    Err(error) => {
                        tracing::warn!(group = %state.group, %error, "cannot commit the release; retrying");
                        Release::Due
                    }
                };
            }
            GroupMsg::Found { monitor, resources, why, restarts, stands } => {
                if !state.is_suspended() {
                    state.on_event(Event::Found { monitor, resources, why, restarts, stands });
                }
            }
            GroupMsg::Mended { monitor } => state.on_event(Event::Mended { monitor }),
            GroupMsg::Tick => {
                // No automatic retries while the group is left alone.
                if !state.is_suspended() {
                    state.on_event(Event::Tick);
                }
                state.is_giving_up = false;
                state.resend_requests();
                state.report_missing_prerequisite();
                state.reconcile();
                state.update_addresses();
                state.report_if_due();
                state.release_if_due();
            }
        }
        state.publish_applied_config();
        state.give_up_former_addresses();
        Ok(())
    }
}

impl State {
    /// The group's current name, for commands and events.
    fn name(&self) -> GroupName {
        self.context.current_name(&self.group)
    }

    /// Tells the monitors once a new configuration is in effect.
    fn publish_applied_config(&self) {
        let reloads = || self.pending.values().any(|pending| pending.ask == RequestKind::Reload);
        let is_applying = || is_in_transition(&self.lifecycle) || reloads();
        self.shared.live.applied.update(&self.context, &self.group, self.config_revision, is_applying);
    }

    /// Reacts to a change of the registry or the lease: begins, reconfigures, restarts or releases the
    /// group.
    fn reconcile(&mut self) {
        let registry = self.context.state();
        let Some(entry) = registry.group_created_as(&self.group) else { return };
        let name = registry.current_name(&self.group).clone();
        let ownership = &entry.ownership.value;
        if ownership.epoch != self.epoch || ownership.owner.as_ref() != Some(self.context.me()) {
            return; // the reconciler stops this actor
        }
        if entry.report.is_none() {
            self.report_again(registry.revision);
        }
        self.follow_maintenance(&registry);
        if self.begun {
            self.follow_config(&registry);
        }
        if let Some(release) = &ownership.release
            && self.releasing.is_none()
            && !self.is_probing_after_pause()
            // Dependent groups stop first; this is re-evaluated when they have.
            && waits_for(&registry, &name).is_empty()
        {
            self.releasing = Some(release.reason.clone());
            self.on_event(Event::Release);
        }
        if entry.failures.modified != self.counters.modified {
            // Stable operation also clears the counters, but only an operator's reset clears the history too.
            let none = |failures: &Failures| *failures == Failures::default();
            let reset = none(&entry.failures.value) && !none(&self.counters.value);
            self.counters = entry.failures.clone();
            if reset {
                self.on_event(Event::Reset);
            }
        }
        self.begin();
        self.follow_restart(&registry);
    }

    /// Applies a pushed configuration. A group that was removed is released, and stopped with its last one.
    fn follow_config(&mut self, registry: &Registry) {
        if let Some(config) = registry.group_created_as(&self.group).and_then(|entry| entry.config.as_ref())
            && self.releasing.is_none()
            && !self.is_suspended()
            && (config.modified == self.config_revision
                || !registry.is_elsewhere(
                    registry.current_name(&self.group),
                    &config.value,
                    self.context.me(),
                ))
        {
            // The policies are stored beside the configuration, so they change without its revision.
            let policies = member_policies(registry, &config.value);
            let actions = self.lifecycle.on_policies(policies, self.context.ports.clock.now());
            if !actions.is_empty() {
                self.carry_out(actions);
            }
            if config.modified != self.config_revision {
                self.config_revision = config.modified;
                self.group_slot.add_resources(config.value.resources.keys());
                self.on_event(Event::Configured(Box::new(config.value.clone())));
            }
        }
    }

    /// R6: running resources are adopted, and nothing starts until this node holds a lease.
    fn begin(&mut self) {
        let now = self.context.ports.clock.now();
        let members = self.lifecycle.resources().map(|(name, ..)| name);
        let unanswered: Vec<ResourceName> =
            members.filter(|name| !self.probe_results.contains_key(*name)).cloned().collect();
        let complete =
            unanswered.iter().all(|name| self.lifecycle.is_non_critical(name) && now >= self.probes_due);
        let may_act = self.context.holds_lease() && self.shared.has_policy.load(Ordering::SeqCst);
        if self.begun || !complete || !(may_act || planted::is(Planted::NoLease)) || self.releasing.is_some()
        {
            return;
        }
        // A restarted node must not start what an administrator has stopped meanwhile.
        let would_start = !unanswered.is_empty()
            || self
                .probe_results
                .iter()
                .any(|(name, runs)| !runs && !self.lifecycle.is_stopped_by_operator(name));
        if would_start && self.reporting.last.is_some() && self.is_suspended() {
            return;
        }
        unanswered.iter().for_each(|name| self.lifecycle.on_unanswered_probe(name, now));
        self.follow_config(&self.context.state());
        self.begun = true;
        // A resource whose check had not yet succeeded when the previous node ended keeps its start timeout:
        // the start is repeated and finds it running.
        let settles = |name: &ResourceName| {
            let before = self.reporting.last.as_ref().and_then(|last| last.resources.get(name));
            let checked = match self.lifecycle.config().resources.get(name).map(|config| &config.kind) {
                Some(ResourceKind::Exec(exec)) => !exec.wait && exec.check.is_some(),
                _ => false,
            };
            checked && before.is_some_and(|before| before.state == ResourceState::OnlinePending)
        };
        let running = self.probe_results.iter().filter(|(name, runs)| **runs && !settles(name));
        let running: BTreeSet<ResourceName> = running.map(|(name, _)| name.clone()).collect();
        if !running.is_empty() {
            let names: Vec<String> = running.iter().map(ToString::to_string).collect();
            self.emit_event("group-adopted", format!("found running: {}", names.join(", ")));
        }
        self.on_event(Event::Begin { running });
    }

    fn on_event(&mut self, event: Event) {
        let now = self.context.ports.clock.now();
        let actions = self.lifecycle.on(event, now);
        self.carry_out(actions);
    }

    fn carry_out(&mut self, actions: Vec<Action>) {
        // Before any start, so that nothing runs with settings that a later node would not know.
        if self.begun && self.recorded.as_ref() != Some(self.lifecycle.config()) {
            self.recorded = Some(self.lifecycle.config().clone());
            self.context.ports.agent.record_running_config(&self.group, self.epoch, self.recorded.as_ref());
            self.former_addresses.follow(self.lifecycle.config(), self.context.me());
        }
        for action in actions {
            self.perform(action);
        }
        let up = |state| match state {
            ResourceState::Online | ResourceState::Intermediate => true,
            // After the group has begun, `Unknown` means an inconclusive check; before, it means not probed.
            ResourceState::Unknown => self.begun,
            _ => false,
        };
        let resources = self.lifecycle.resources().filter(|(_, state, _)| up(*state));
        self.shared.live.set(&self.group, resources.map(|(name, ..)| name));
    }

    /// Proposes in the background, so that updating a counter does not delay a restart.
    fn propose_in_background(&self, command: Command, why: Option<Reason>) {
        let context = self.context.clone();
        task::spawn(async move {
            let author = Author::Server(context.me().clone());
            if let Err(error) = propose(&context, author, command, why, Vec::new()).await {
                tracing::warn!(%error, "cannot update a failure counter");
            }
        });
    }

    fn emit_event(&self, kind: &str, text: String) {
        self.context.tell(kind, format!("group/{}", self.name()), text);
    }

    // --- effects, and no decisions ------------------------------------------------------------

    fn perform(&mut self, action: Action) {
        match action {
            Action::Start(resource) => {
                self.emit_event("resource-starting", format!("{resource} is starting"));
                self.send_request(&resource, RequestKind::Start);
            }
            Action::Reload(resource) => self.send_request(&resource, RequestKind::Reload),
            Action::Stop(resource) => {
                self.emit_event("resource-stopping", format!("{resource} is stopping"));
                self.send_request(&resource, RequestKind::Stop);
            }
            Action::Report => {
                self.reporting.due = true;
                self.report_if_due();
            }
            Action::CountRetry(resource, kind) => {
                let (server, why) = (self.context.me().clone(), self.failure_reason([&resource]));
                let (group, epoch) = (self.name(), self.epoch);
                self.propose_in_background(Command::CountRetry { group, epoch, resource, server, kind }, why);
            }
            Action::CountRestart { monitor, resource } => {
                let (server, why) = (self.context.me().clone(), self.failure_reason([&resource]));
                let (group, epoch) = (self.name(), self.epoch);
                self.propose_in_background(
                    Command::CountRestart { group, epoch, monitor, resource, server },
                    why,
                );
            }
            Action::Steady { resource, monitors } => {
                let (group, epoch) = (self.name(), self.epoch);
                self.propose_in_background(Command::Steady { group, epoch, resource, monitors }, None);
            }
            Action::ClimbAnew(resource) => {
                self.emit_event("group-tried-again", format!("{resource} will be retried on every server"));
                let (group, epoch) = (self.name(), self.epoch);
                self.propose_in_background(Command::ClimbAnew { group, epoch, resource }, None);
            }
            Action::Lacks(..) => self.report_missing_prerequisite(),
            Action::Released => {
                self.context.ports.agent.record_running_config(&self.group, self.epoch, None);
                self.release = Release::Due;
                self.release_if_due();
            }
        }
    }
}

fn empty_config() -> GroupConfig {
    GroupConfig { startup: Startup::Never, failover: Automatic::Manual, ..GroupConfig::default() }
}
