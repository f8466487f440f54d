//! One ownership of one group on this server.
//!
//! Started by the groups' supervisor; owns the core's [`Lifecycle`]. Lost at a restart: nothing
//! that runs. The new actor probes, adopts what it finds, and goes on.

pub(super) mod orders;
mod outcomes;
mod reporting;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    config::{Automatic, GroupConfig, ResourceKind, Startup},
    group::lifecycle::{Action, Event, Lifecycle},
    ids::{Epoch, GroupName, MonitorName, ResourceName, Revision},
    placement::dependency::waits_for,
    planted::{self, Planted},
    reason::Reason,
    registry::{
        Author, Command, Item, Key,
        state::{ClusterMode, Failures, ResourceState, StartEvent},
    },
};

use self::{
    orders::{Ask, Asked},
    reporting::{Lacking, Release, Reporting},
};
use super::{
    live::LiveResources,
    place::{Place, Places},
};
use crate::{
    context::Context,
    follow::Follow,
    ohas::crs::agents::{
        Agents,
        resource_actor::{Tell, Told},
    },
    propose::propose,
    said::RegistryError,
    supervise::Slot,
};

/// What a group actor is told.
#[derive(Debug)]
pub enum GroupMsg {
    /// The registry or the lease has changed.
    Registry,
    /// What a resource's actor tells.
    Agent(Told),
    /// A report was committed, as this revision, or not.
    Reported(Result<Revision, RegistryError>),
    /// What the registry knows now of what is missing here; nothing when that is not clear.
    LackTold(Option<Option<(ResourceName, String)>>),
    /// The release was committed, or not.
    ReleaseDone(Result<(), RegistryError>),
    /// A monitor has found something bad, and its recovery is to mend these.
    Found {
        /// Which monitor.
        monitor: MonitorName,
        /// What its recovery mends.
        resources: Vec<ResourceName>,
        /// What it found.
        why: String,
        /// How often it may have them restarted here.
        restarts: u32,
        /// It is no matter of what runs, and holds until the monitor says otherwise.
        stands: bool,
    },
    /// What that monitor looks at is well again.
    Mended {
        /// Which monitor.
        monitor: MonitorName,
    },
    /// Time to look for what has become steady, and to repeat what did not get through.
    Tick,
}

/// What the group actors of one server share.
#[derive(Clone)]
pub struct Shared {
    /// Who runs their resources.
    pub agents: Arc<Agents>,
    /// What is up, for those who look at it.
    pub live: Arc<LiveResources>,
    /// Which group has an actor that has not ended.
    pub places: Arc<Places>,
}

/// The actor.
pub struct GroupActor;

/// Its state.
pub struct State {
    context: Arc<Context>,
    shared: Shared,
    me: ActorRef<GroupMsg>,
    /// How its resources' actors tell it something, across its own restarts.
    tell: Tell,
    group: GroupName,
    epoch: Epoch,
    life: Lifecycle,
    event: StartEvent,
    /// What has been asked of each resource and not been answered.
    asked: BTreeMap<ResourceName, Asked>,
    /// Where each resource was told that it is reached.
    addresses: BTreeMap<ResourceName, String>,
    /// What the probes have found; complete means that the group may begin.
    found: BTreeMap<ResourceName, bool>,
    begun: bool,
    releasing: Option<Reason>,
    reporting: Reporting,
    lacking: Lacking,
    release: Release,
    /// Ends noticed while the cluster was suspended.
    unwatched: Vec<(ResourceName, String)>,
    /// The recovery ladder's counters as last seen.
    counters: Item<Failures>,
    /// Which configuration of the group it goes by.
    configured: Revision,
    _follow: [Follow; 2],
    /// Ends last: then the next ownership may begin here.
    place: Place,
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
        let entry = registry.groups.get(&group).ok_or("the group is gone")?;
        // A group that was taken out of the configuration is stopped as it was started, from memory.
        // An actor that starts after that knows only what runs, and cleans it up before the release.
        let config = entry.config.as_ref().map_or_else(nothing, |config| config.value.clone());
        let ownership = &entry.ownership.value;
        let event = ownership.assigned.as_ref().map_or(StartEvent::Start, |assigned| assigned.event);
        let now = context.ports.clock.now();
        // What an earlier life of this node reported under the same ownership still stands.
        let before = entry.report.as_ref().map(|report| report.value.clone());
        let last = before.filter(|report| report.epoch == epoch && report.server == *context.me());
        let failures = &entry.failures.value;
        let life = Lifecycle::new(config, context.me(), failures, now).remembering(
            failures,
            context.me(),
            context.ports.clock.wall(),
            now,
        );
        let counters = entry.failures.clone();
        let configured = entry.config.as_ref().map_or(Revision(0), |config| config.modified);
        let replaces = registry.revision_of(&Key::Report(group.clone()));
        let reporting = Reporting { confirmed: last.clone(), last, replaces, ..Reporting::default() };
        // What an earlier life of this node has said of it may be over.
        let told = registry.lacking.get(&group).is_some_and(|lack| lack.value.epoch == epoch);
        let said = (!told).then_some(None);
        shared.live.set(&group, std::iter::empty());
        slot.set(me.clone());
        let follow = [
            Follow::changes(context.lease_turns.subscribe(), me.clone(), || GroupMsg::Registry),
            // Not in step: there may be thousands.
            Follow::beats(tokio::time::Instant::now(), Duration::from_secs(1), me.clone(), || GroupMsg::Tick),
        ];
        let resources = life.resources().map(|(name, ..)| name);
        let place = Place::take((&shared.places, &shared.agents), &group, epoch, resources);
        let tell: Tell = Arc::new(move |told| {
            slot.cast(GroupMsg::Agent(told)); // lost where nobody is there: asked again
        });
        let mut state = State {
            context,
            shared,
            me,
            tell,
            group,
            epoch,
            life,
            event,
            asked: BTreeMap::new(),
            addresses: BTreeMap::new(),
            found: BTreeMap::new(),
            begun: false,
            releasing: None,
            reporting,
            lacking: Lacking { said, ..Lacking::default() },
            release: Release::NotYet,
            unwatched: Vec::new(),
            counters,
            configured,
            _follow: follow,
            place,
        };
        let resources: Vec<ResourceName> = state.life.resources().map(|(name, ..)| name.clone()).collect();
        for resource in resources {
            state.ask(&resource, Ask::Probe);
        }
        Ok(state)
    }

    async fn handle(
        &self,
        _me: ActorRef<GroupMsg>,
        message: GroupMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            GroupMsg::Registry => state.look(),
            GroupMsg::Agent(Told::Ready(resource)) => {
                // A new watch says anew what is missing.
                state.on(Event::Missing(resource.clone(), None));
                if let Some(asked) = state.asked.get(&resource).copied() {
                    state.ask(&resource, asked.ask);
                } else if state.begun {
                    state.ask(&resource, Ask::Probe); // to watch again what runs
                }
            }
            GroupMsg::Agent(Told::Outcome(resource, epoch, outcome)) if epoch == state.epoch => {
                state.outcome(resource, outcome);
            }
            GroupMsg::Agent(Told::Outcome(..)) => {}
            GroupMsg::Reported(outcome) => state.reported(outcome),
            GroupMsg::LackTold(said) => state.lack_told(said),
            GroupMsg::ReleaseDone(outcome) => {
                // Unclear is a question to the log: the registry says whether we still own it.
                state.release = match outcome {
                    Ok(()) => Release::Done,
                    Err(error) => {
                        tracing::warn!(group = %state.group, %error, "the release did not get through; again");
                        Release::Due
                    }
                };
            }
            GroupMsg::Found { monitor, resources, why, restarts, stands } => {
                if !state.is_suspended() {
                    state.on(Event::Found { monitor, resources, why, restarts, stands });
                }
            }
            GroupMsg::Mended { monitor } => state.on(Event::Mended { monitor }),
            GroupMsg::Tick => {
                // In a suspended cluster nothing is tried again by itself.
                if !state.is_suspended() {
                    state.on(Event::Tick);
                }
                state.ask_again();
                state.tell_lack();
                state.look();
                state.follow_addresses();
                state.report_if_due();
                state.release_if_due();
            }
        }
        Ok(())
    }
}

impl State {
    /// The registry or the lease has changed: begin, release, or hear what was missed.
    fn look(&mut self) {
        let registry = self.context.state();
        let Some(entry) = registry.groups.get(&self.group) else { return };
        let ownership = &entry.ownership.value;
        if ownership.epoch != self.epoch || ownership.owner.as_ref() != Some(self.context.me()) {
            return; // the keeper ends this actor
        }
        // A group that was taken out of the configuration is released, and stopped as it is.
        if let Some(config) = &entry.config
            && config.modified != self.configured
            && self.begun
            && self.releasing.is_none()
            && !self.is_suspended()
            && !registry.is_elsewhere(&self.group, &config.value, self.context.me())
        {
            self.configured = config.modified;
            self.place.holds(config.value.resources.keys());
            self.on(Event::Configured(Box::new(config.value.clone())));
        }
        if let Some(release) = &ownership.release
            && self.releasing.is_none()
            // What relies on this group stops before it does; looked at again when that is so.
            && waits_for(&registry, &self.group).is_empty()
        {
            self.releasing = Some(release.reason.clone());
            self.on(Event::Release);
        }
        if entry.failures.modified != self.counters.modified {
            // Counters alone go with steady work too; an operator's reset takes the history with them.
            let none = |failures: &Failures| *failures == Failures::default();
            let reset = none(&entry.failures.value) && !none(&self.counters.value);
            self.counters = entry.failures.clone();
            if reset {
                self.on(Event::Reset);
            }
        }
        self.begin();
        if !self.is_suspended() {
            for (resource, how) in std::mem::take(&mut self.unwatched) {
                self.ended(resource, how);
            }
        }
    }

    /// R6: what runs is adopted, and nothing is started before a grant of our own.
    fn begin(&mut self) {
        let complete = self.life.resources().all(|(name, ..)| self.found.contains_key(name));
        if self.begun
            || !complete
            || !(self.context.holds_lease() || planted::is(Planted::NoLease))
            || self.releasing.is_some()
        {
            return;
        }
        self.begun = true;
        // What was started before, and whose check had not succeeded when this node ended, still has its
        // time: its start is asked for again, and finds it running.
        let settles = |name: &ResourceName| {
            let before = self.reporting.last.as_ref().and_then(|last| last.resources.get(name));
            let checked = match self.life.config().resources.get(name).map(|config| &config.kind) {
                Some(ResourceKind::Exec(exec)) => !exec.wait && exec.check.is_some(),
                _ => false,
            };
            checked && before.is_some_and(|before| before.state == ResourceState::OnlinePending)
        };
        let running = self.found.iter().filter(|(name, runs)| **runs && !settles(name));
        let running: BTreeSet<ResourceName> = running.map(|(name, _)| name.clone()).collect();
        if !running.is_empty() {
            let names: Vec<String> = running.iter().map(ToString::to_string).collect();
            self.tell("group-adopted", format!("found running: {}", names.join(", ")));
        }
        self.on(Event::Begin { running });
    }

    fn is_suspended(&self) -> bool {
        self.context.state().cluster_mode() == ClusterMode::Suspended
    }

    fn on(&mut self, event: Event) {
        let now = self.context.ports.clock.now();
        for action in self.life.on(event, now) {
            self.perform(action);
        }
        let up = |state| match state {
            ResourceState::Online | ResourceState::Intermediate => true,
            // A check could not tell; before the group has begun, nobody could.
            ResourceState::Unknown => self.begun,
            _ => false,
        };
        let resources = self.life.resources().filter(|(_, state, _)| up(*state));
        self.shared.live.set(&self.group, resources.map(|(name, ..)| name));
    }

    /// Counters: proposed beside the work, so that counting does not delay a restart.
    fn tell_registry(&self, command: Command, why: Option<Reason>) {
        let context = self.context.clone();
        tokio::spawn(async move {
            let author = Author::Server(context.me().clone());
            if let Err(error) = propose(&context, author, command, why, Vec::new()).await {
                tracing::warn!(%error, "a counter was not counted");
            }
        });
    }

    fn tell(&self, kind: &str, text: String) {
        self.context.tell(kind, format!("group/{}", self.group), text);
    }

    // --- effects, and no decisions ------------------------------------------------------------

    fn perform(&mut self, action: Action) {
        match action {
            Action::Start(resource) => {
                self.tell("resource-starting", format!("{resource} is starting"));
                self.ask(&resource, Ask::Start);
            }
            Action::Reload(resource) => self.ask(&resource, Ask::Reload),
            Action::Stop(resource) => {
                self.tell("resource-stopping", format!("{resource} is stopping"));
                self.ask(&resource, Ask::Stop);
            }
            Action::Report => {
                self.reporting.due = true;
                self.report_if_due();
            }
            Action::CountRetry(resource, kind) => {
                let (server, why) = (self.context.me().clone(), self.in_their_words([&resource]));
                let (group, epoch) = (self.group.clone(), self.epoch);
                self.tell_registry(Command::CountRetry { group, epoch, resource, server, kind }, why);
            }
            Action::CountRestart { monitor, resource } => {
                let (server, why) = (self.context.me().clone(), self.in_their_words([&resource]));
                let (group, epoch) = (self.group.clone(), self.epoch);
                self.tell_registry(Command::CountRestart { group, epoch, monitor, resource, server }, why);
            }
            Action::Steady { resource, monitors } => {
                let (group, epoch) = (self.group.clone(), self.epoch);
                self.tell_registry(Command::Steady { group, epoch, resource, monitors }, None);
            }
            Action::ClimbAnew(resource) => {
                self.tell("group-tried-again", format!("{resource} is tried again on every server"));
                let (group, epoch) = (self.group.clone(), self.epoch);
                self.tell_registry(Command::ClimbAnew { group, epoch, resource }, None);
            }
            Action::Lacks(..) => self.tell_lack(),
            Action::Released => {
                self.release = Release::Due;
                self.release_if_due();
            }
        }
    }
}

fn nothing() -> GroupConfig {
    GroupConfig { startup: Startup::Never, failover: Automatic::Manual, ..GroupConfig::default() }
}
