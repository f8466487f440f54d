//! Probes the resources that this server may run but does not own, stops their strays where that is configured, and
//! keeps the server's drift report up to date.
//!
//! Started by the resource services' supervisor; owns the core's [`StraySearch`]. After a restart it probes
//! everything again.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    group::{
        foreign_mounts::{MountAnswers, is_reported},
        strays::{
            ProbeAnswers, ProbeJob, StraySearch, is_probed, lookalike_drift, may_probe, runs_in_other_group,
        },
    },
    ids::{GroupName, ResourceName, Revision},
    registry::{Author, Command, State as Registry, drift::Drift, state::ClusterMode},
};
use tokio::{
    sync::{Notify, Semaphore, oneshot},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::agents::drift::{LocalDrift, stray_request};
use crate::{
    context::Context,
    follow::{TaskGuard, until_beat},
    propose::propose,
    task,
};

/// Groups whose probes run at the same time.
const MAX_CONCURRENT_PROBES: usize = 8;
/// The interval of passes when nothing changes, and the delay after a report has failed.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// A pass takes time linear in the number of groups. A pause in proportion keeps their total linear too.
const PAUSE_PER_GROUP: Duration = Duration::from_micros(100);

pub enum DriftMsg {
    Pass,
    /// A job's answers, unless it was abandoned, and the registry from before its probes.
    Probed(GroupName, Option<ProbeAnswers>, Arc<Registry>),
    /// The revision at which the report was committed.
    Reported(Option<Revision>),
}

pub struct DriftActor;

pub struct State {
    context: Arc<Context>,
    drift: Arc<LocalDrift>,
    search: StraySearch,
    slots: Arc<Semaphore>,
    jobs: JoinSet<()>,
    /// The answers of the scan for foreign mounts that is in progress.
    scan: Option<oneshot::Receiver<MountAnswers>>,
    wake: Arc<Notify>,
    /// The revision that the registry must have reached before the next report; `None` while one is in flight.
    reported: Option<Revision>,
    /// Whether the cluster was suspended at the last pass, and the groups that were in maintenance.
    unmanaged: (bool, BTreeSet<GroupName>),
    _passes: TaskGuard,
}

impl Actor for DriftActor {
    type Msg = DriftMsg;
    type State = State;
    type Arguments = (Arc<Context>, Arc<LocalDrift>);

    async fn pre_start(
        &self,
        me: ActorRef<DriftMsg>,
        (context, drift): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        let wake = Arc::new(Notify::new());
        Ok(State {
            _passes: TaskGuard::task(request_passes(context.clone(), drift.clone(), wake.clone(), me)),
            search: StraySearch::new(context.me().clone()),
            context,
            drift,
            slots: Arc::new(Semaphore::new(MAX_CONCURRENT_PROBES)),
            jobs: JoinSet::new(),
            scan: None,
            wake,
            reported: Some(Revision(0)),
            unmanaged: Default::default(),
        })
    }

    async fn handle(
        &self,
        me: ActorRef<DriftMsg>,
        message: DriftMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            DriftMsg::Pass => {
                while let Some(ended) = state.jobs.try_join_next() {
                    ended?; // a job that panicked would never answer
                }
                state.pass(&me);
            }
            DriftMsg::Probed(group, answers, before) => {
                let (after, now) = (state.context.state(), state.context.ports.clock.now());
                // Without a lease the registry may be stale, and the network down.
                let answers = answers.filter(|_| state.context.holds_lease());
                state.search.on_probed(&group, answers.as_ref(), (&before, &after), now);
                state.wake.notify_one();
            }
            DriftMsg::Reported(revision) => {
                state.reported = Some(revision.unwrap_or_default());
                state.wake.notify_one();
            }
        }
        Ok(())
    }
}

impl State {
    fn scan_disks(&mut self, registry: &Arc<Registry>) {
        if let Some(answers) = self.scan.as_mut().and_then(|scan| scan.try_recv().ok()) {
            self.scan = None;
            self.search.on_scanned(answers);
        }
        let disks = self.search.poll_disks(registry, self.context.ports.clock.now());
        if disks.is_empty() {
            return;
        }
        let (context, registry, wake) = (self.context.clone(), registry.clone(), self.wake.clone());
        let (done, scan) = oneshot::channel();
        self.scan = Some(scan);
        self.jobs.spawn(async move {
            let mut answers = MountAnswers::new();
            for (group, resource) in disks {
                let Some(request) = stray_request(&context, &registry, &group, &resource) else { continue };
                let was_found = is_reported(&registry, &group, &resource, context.me());
                let answer = context.ports.agent.has_foreign_mount(&request, was_found).await;
                answers.extend(answer.ok().map(|is_mounted| ((group, resource), is_mounted)));
            }
            let _ = done.send(answers); // the actor may have ended
            wake.notify_one();
        });
    }

    fn pass(&mut self, me: &ActorRef<DriftMsg>) {
        // In this order: a lease proves that the registry has caught up (R4).
        let holds_lease = self.context.holds_lease() && !self.context.is_isolated();
        let registry = self.context.state();
        let is_suspended = registry.cluster_mode() == ClusterMode::Suspended;
        let unmanaged = (is_suspended, registry.maintenance.keys().cloned().collect());
        if self.unmanaged != unmanaged {
            self.unmanaged = unmanaged;
            self.drift.maintenance.send_replace(());
            // A daemon that is restarted by hand is recognised by its predecessor's pid file.
            let context = self.context.clone();
            task::spawn(async move { context.ports.agent.recapture().await });
        }
        let containment = self.context.ports.agent.containment();
        for ((group, resource), text) in containment.recaptured {
            let object = format!("group/{}", registry.current_name(&group));
            self.context.tell("resource-warning", object, format!("{resource}: {text}"));
        }
        if !holds_lease {
            return;
        }
        self.scan_disks(&registry);
        for job in self.search.poll(&registry, self.context.ports.clock.now()) {
            let (context, drift, slots, me) =
                (self.context.clone(), self.drift.clone(), self.slots.clone(), me.clone());
            self.jobs.spawn(async move {
                for resource in &job.stop {
                    stop_stray(&context, &drift, &job.group, resource).await;
                }
                let _slot = slots.acquire().await; // never closed
                let before = context.state();
                let answers = probe(&context, &before, &job).await;
                let _ = me.cast(DriftMsg::Probed(job.group, answers, before)); // it may have ended
            });
        }
        if self.reported.is_none_or(|reported| registry.revision < reported) {
            return;
        }
        let mut owned = self.drift.owned.borrow().clone();
        owned.extend(containment.uncontained.into_iter().map(|name| (name, Drift::Unconfined)));
        let server = self.context.me().clone();
        let lookalikes = containment.lookalikes.into_iter();
        owned.extend(
            lookalikes
                .filter_map(|name| lookalike_drift(&registry, &server, &name).map(|drift| (name, drift))),
        );
        let command = match self.search.update(&registry, &owned) {
            Some(update) => Some(Command::ReportDrift { server: server.clone(), update }),
            None => registry
                .report_freeze_obstacle(&server, &containment.freeze_obstacles)
                .or_else(|| registry.report_undeclared_daemons(&server, &containment.undeclared_daemons)),
        };
        let Some(command) = command else { return };
        self.reported = None;
        let (context, me) = (self.context.clone(), me.clone());
        task::spawn(async move {
            let outcome = propose(&context, Author::Server(server), command, None, Vec::new()).await;
            if outcome.is_err() {
                sleep(IDLE_INTERVAL).await;
            }
            let _ = me.cast(DriftMsg::Reported(outcome.ok().map(|accepted| accepted.revision)));
        });
    }
}

async fn request_passes(
    context: Arc<Context>,
    drift: Arc<LocalDrift>,
    wake: Arc<Notify>,
    me: ActorRef<DriftMsg>,
) {
    let (mut registry, mut lease) = (context.registry.subscribe(), context.lease_turns.subscribe());
    let mut owned = drift.owned.subscribe();
    while me.cast(DriftMsg::Pass).is_ok() {
        let groups = u32::try_from(registry.borrow().groups.len()).unwrap_or(u32::MAX);
        let changed = async {
            tokio::select! {
                biased;
                _ = registry.changed() => {}
                _ = lease.changed() => {}
                _ = owned.changed() => {}
                () = wake.notified() => {}
            }
        };
        if timeout(until_beat(context.born, IDLE_INTERVAL), changed).await.is_ok() {
            sleep(PAUSE_PER_GROUP * groups).await;
        }
    }
}

/// Probes a group's resources. Gives up as soon as this server gets the group, whose start does not wait for it.
async fn probe(
    context: &Context,
    registry: &Registry,
    ProbeJob { group, .. }: &ProbeJob,
) -> Option<ProbeAnswers> {
    let config = &registry.groups.get(group)?.config.as_ref()?.value;
    let probes = async {
        let mut answers = ProbeAnswers::new();
        for (name, _) in config.resources.iter().filter(|(_, resource)| is_probed(resource)) {
            let request = stray_request(context, registry, group, name)?;
            let answer = context.ports.agent.is_running_unmanaged(&request).await;
            if let Err(error) = &answer {
                tracing::debug!(%group, resource = %name, %error, "the probe is inconclusive");
            }
            answers.insert(name.clone(), answer.ok());
        }
        Some(answers)
    };
    let mut changes = context.registry.subscribe();
    let superseded = async { changes.wait_for(|now| !may_probe(now, group, context.me())).await.is_ok() };
    tokio::select! {
        biased;
        _ = superseded => None,
        answers = probes => answers,
    }
}

async fn stop_stray(context: &Context, drift: &LocalDrift, group: &GroupName, resource: &ResourceName) {
    let Some(_stopping) = drift.begin_stop(resource) else { return };
    let (holds_lease, registry, server) = (context.holds_lease(), context.state(), context.me());
    if !holds_lease
        || !may_probe(&registry, group, server)
        || runs_in_other_group(&registry, group, resource, server)
    {
        return;
    }
    let Some(request) = stray_request(context, &registry, group, resource) else { return };
    let agent = &context.ports.agent;
    let stopped = agent.stop_unmanaged(&request).await;
    let object = format!("resource/{group}/{resource}");
    let why = match stopped {
        Ok(()) if agent.is_running_unmanaged(&request).await != Ok(true) => {
            let text = format!("{resource} was stopped on {server}, which does not own {group}");
            return context.tell("stray-stopped", object, text);
        }
        Ok(()) => "it still runs after its stop".to_owned(),
        Err(error) => error.to_string(),
    };
    context.tell("resource-warning", object, format!("cannot stop the stray of {resource}: {why}"));
}
