//! Runs one mirrored volume on this server.
//!
//! Started by the mirrors' supervisor; owns the core's [`Mirror`] and its timers. A restart loses the
//! progress of a promotion or resync. The data path and the device stay open, and a primary is promoted again
//! under the next epoch.
//!
//! The submodules open or adopt the local replica, record disk failures and verifications, handle the data path's
//! events, apply `min_replicas`, resync a split group, and perform the core's actions.

mod adoption;
mod failed;
mod minimum;
mod offline;
mod opening;
mod path_events;
mod perform;
mod verification;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    ids::{Epoch, ServerName, VolumeName},
    mirror::{
        Role,
        group::GroupReplicas,
        state::{Event, Mirror, ResyncRequest, Wake},
    },
    registry::State as Registry,
    time::Timestamp,
};
use tokio::task::JoinHandle;

use super::{
    handle::MirrorError,
    path_queue::PathQueue,
    volume_slot::VolumeSlot,
    wiring::{ReplicaConfig, configured},
};
use crate::{
    context::Context,
    ports::volumes::{OpenedVolume, VolumeError, VolumeEvent, VolumePath},
    reconciler::Reconcile,
    supervise::Slot,
};

pub enum MirrorMsg {
    /// The registry has changed.
    Registry,
    /// A promotion or demotion was requested.
    Wanted,
    /// The result of opening the replica.
    Opened(Result<OpenedVolume, VolumeError>),
    /// Retries opening the replica.
    OpenAgain,
    Path(VolumeEvent),
    /// The data path has stopped responding, or responds again.
    Answers(bool),
    /// Sent every second while the data path responds.
    Tick,
    /// The result of a data path request or a proposal, or a timer.
    Event(Event),
    /// The result of attaching the device.
    Attached(Result<PathBuf, VolumeError>),
    /// The device cannot be detached yet.
    Problem(String),
    /// The data path is a secondary again.
    LetGo,
    /// An operator's request.
    Wish(ResyncRequest),
    /// An operator reports that the failed disk is repaired.
    #[doc(alias = "RepairReplica")]
    Mend,
}

pub struct MirrorActor;

/// Progress of promotion and demotion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Closed,
    /// Being promoted in this group epoch.
    Opening(Epoch),
    Open(Epoch),
    /// Primary without a device, or becoming that, for an offline resync.
    Offline,
    Closing,
}

pub struct State {
    context: Arc<Context>,
    /// Notified when the volume is no longer in use.
    reconciler: Slot<Reconcile>,
    me: ActorRef<MirrorMsg>,
    volume: VolumeName,
    volume_slot: Arc<VolumeSlot>,
    config: Option<ReplicaConfig>,
    machine: Option<Mirror>,
    phase: Phase,
    /// The group epoch of an offline resync, until the volume is closed again.
    offline_epoch: Option<Epoch>,
    /// Its I/O has failed, so it must be closed.
    has_offline_failed: bool,
    /// When the last one began.
    offline_began: Option<Timestamp>,
    /// The `min_replicas` that the present data path was given.
    applied_min_replicas: Option<usize>,
    /// The last stored volume epoch.
    epoch: Epoch,
    path_queue: Option<PathQueue>,
    device: Option<PathBuf>,
    /// The task that opens the replica.
    opening: Option<JoinHandle<()>>,
    /// Forwards the data path's events.
    event_task: Option<JoinHandle<()>>,
    /// Checks that the data path responds.
    liveness_task: Option<JoinHandle<()>>,
    timers: BTreeMap<Wake, JoinHandle<()>>,
    /// The disk failure is recorded, or being recorded.
    failure_recorded: bool,
    /// The failed disk has been reopened for the start that is waiting.
    is_disk_retried: bool,
    /// The open in progress reinitialises a failed disk.
    repairing: bool,
    /// Consecutive failures to open.
    open_failures: u32,
    /// The listen addresses with which the replica was opened.
    listen_addresses: Vec<SocketAddr>,
    /// The addresses at which it was last asked to listen while it stayed open.
    added_addresses: Vec<SocketAddr>,
    /// The address and epoch of each outgoing peer connection.
    dialled: BTreeMap<ServerName, (Vec<SocketAddr>, Epoch)>,
}

impl Drop for State {
    fn drop(&mut self) {
        let tasks = self
            .opening
            .iter()
            .chain(&self.event_task)
            .chain(&self.liveness_task)
            .chain(self.timers.values());
        tasks.for_each(JoinHandle::abort);
    }
}

impl Actor for MirrorActor {
    type Msg = MirrorMsg;
    type State = State;
    type Arguments = (Arc<Context>, Slot<Reconcile>, VolumeName, Arc<VolumeSlot>);

    async fn pre_start(
        &self,
        me: ActorRef<MirrorMsg>,
        (context, reconciler, volume, volume_slot): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        volume_slot.slot.set(me.clone());
        let config = configured(&context.state(), context.me()).remove(&volume);
        let mut state = State {
            context,
            reconciler,
            me,
            volume,
            volume_slot,
            config,
            machine: None,
            phase: Phase::Closed,
            offline_epoch: None,
            has_offline_failed: false,
            offline_began: None,
            applied_min_replicas: None,
            epoch: Epoch(0),
            path_queue: None,
            device: None,
            opening: None,
            event_task: None,
            liveness_task: None,
            timers: BTreeMap::new(),
            failure_recorded: false,
            is_disk_retried: false,
            repairing: false,
            open_failures: 0,
            listen_addresses: Vec::new(),
            added_addresses: Vec::new(),
            dialled: BTreeMap::new(),
        };
        state.adopt_or_open();
        Ok(state)
    }

    async fn handle(
        &self,
        _me: ActorRef<MirrorMsg>,
        message: MirrorMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            MirrorMsg::Registry => {
                state.on_registry_change();
                state.end_offline_resync_if_due();
            }
            MirrorMsg::Wanted => state.reconcile(),
            MirrorMsg::Opened(opened) => state.on_opened(opened),
            MirrorMsg::OpenAgain => state.open(),
            MirrorMsg::Path(event) => state.on_volume_event(event),
            MirrorMsg::Answers(answers) => state.set_responsive(answers),
            MirrorMsg::Tick => {
                if let Some(path) = state.volume_slot.path() {
                    let now = state.context.ports.clock.now();
                    state.context.measurements.record_mirror(&state.volume, &path.view(), now);
                }
                state.watch_shortfall();
                state.verify_if_due();
                state.end_offline_resync_if_due();
                state.resync_offline_if_due();
            }
            MirrorMsg::Event(event) => state.on_event(event),
            MirrorMsg::Attached(attached) => state.on_attached(attached),
            MirrorMsg::Problem(why) => {
                tracing::warn!(volume = %state.volume, why, "cannot detach the device yet");
                state.volume_slot.inner().problem = Some(why);
            }
            MirrorMsg::LetGo => state.on_demoted(),
            MirrorMsg::Wish(request) => state.on_event(Event::Wish(request)),
            MirrorMsg::Mend => state.repair_replica(),
        }
        Ok(())
    }
}

/// The peers that are down in the registry; a promotion does not wait for them.
fn down_peers(registry: &Registry, peers: &BTreeSet<ServerName>) -> BTreeSet<ServerName> {
    let is_up = |peer: &ServerName| registry.presence(peer).is_some_and(|presence| presence.up);
    peers.iter().filter(|peer| !is_up(peer)).cloned().collect()
}

/// A data path's report is never older than its events.
fn changed_devices(path: &dyn VolumePath, me: &ServerName) -> BTreeSet<ServerName> {
    let report = path.report().unwrap_or_default();
    let is_own_changed = report.is_on_changed_device && path.view().role != Role::Primary;
    report.peers_on_changed_devices.into_iter().chain(is_own_changed.then(|| me.clone())).collect()
}

impl State {
    fn on_registry_change(&mut self) {
        let registry = self.context.state();
        // A disk that a push has removed keeps its settings while it stops.
        if let Some(config) = configured(&registry, self.context.me()).remove(&self.volume) {
            if self.config.as_ref() != Some(&config) {
                self.configure(config);
            }
            self.apply_min_replicas();
        }
        self.update_addresses();
        let Some(group) = self.config.as_ref().map(|config| config.rules.group.clone()) else { return };
        let facts = registry.volumes.get(&self.volume);
        let ownership = registry.group_created_as(&group).map(|entry| &entry.ownership.value);
        let owner = ownership.and_then(|ownership| Some((ownership.owner.clone()?, ownership.epoch)));
        let owner = self.offline_epoch.map(|epoch| (self.context.me().clone(), epoch)).or(owner);
        let volume = facts.map(|item| (item.value.clone(), item.modified));
        self.on_event(Event::Registry { volume, owner });
        self.record_failure();
    }

    /// Takes the next step towards the desired state.
    fn reconcile(&mut self) {
        let (wanted, problem) = {
            let inner = self.volume_slot.inner();
            (inner.wanted, inner.problem.clone())
        };
        if self.machine.is_none() {
            let problem = problem.filter(|_| wanted.is_none() || !self.retry_if_forced());
            let mut inner = self.volume_slot.inner();
            inner.answer_demoting();
            if let Some(why) = problem {
                inner.wanted = None;
                let volume = &self.volume;
                inner.answer_promoting(|| {
                    Err(MirrorError::NotOpen { volume: volume.clone(), why: why.clone() })
                });
            }
            return; // if it is still being opened, waiters are answered afterwards
        }
        match (self.phase, wanted) {
            (Phase::Closed, Some(_)) if self.must_retry_disk() => self.retry_disk(),
            (Phase::Closed, Some(group_epoch)) => {
                self.set_phase(Phase::Opening(group_epoch));
                self.promote(group_epoch);
            }
            (Phase::Open(epoch), Some(group_epoch)) if epoch == group_epoch => {
                if let Some(device) = &self.device {
                    self.volume_slot.inner().hand_out_to_all(device);
                }
            }
            (Phase::Opening(epoch), Some(group_epoch)) if epoch == group_epoch => {}
            (Phase::Open(_) | Phase::Opening(_), _) | (Phase::Offline, Some(_)) => self.demote(),
            (Phase::Closed | Phase::Offline, None) => {
                self.volume_slot.inner().answer_demoting();
                self.reconciler.cast(Reconcile);
            }
            (Phase::Closing, _) => {}
        }
    }

    fn promote(&mut self, group_epoch: Epoch) {
        self.is_disk_retried = false;
        if let (Some(machine), Some(path)) = (&mut self.machine, self.volume_slot.path()) {
            // A primary may have changed the replica since it was opened.
            machine.own = Some(path.copy());
            machine.away = down_peers(&self.context.state(), &machine.rules.peers);
        }
        self.on_registry_change();
        self.on_event(Event::Promote { group_epoch });
    }

    fn demote(&mut self) {
        self.set_phase(Phase::Closing);
        self.on_event(Event::Demote);
    }

    fn set_phase(&mut self, phase: Phase) {
        self.phase = phase;
        if phase == Phase::Closed {
            self.offline_epoch = None;
        }
        let mut inner = self.volume_slot.inner();
        inner.busy = matches!(phase, Phase::Opening(_) | Phase::Closing);
        inner.up = match (phase, &self.device) {
            (Phase::Open(epoch), Some(device)) => Some((epoch, device.clone())),
            // When promoted again after a restart of this actor, the device stays up throughout.
            (Phase::Opening(epoch), _) => inner.up.take().filter(|(up, _)| *up == epoch),
            _ => None,
        };
    }

    fn on_attached(&mut self, on_attached: Result<PathBuf, VolumeError>) {
        match on_attached {
            Ok(device) => {
                self.device = Some(device);
                self.on_event(Event::Attached);
            }
            Err(error) => self.on_event(Event::AttachFailed { why: error.to_string() }),
        }
    }

    /// The data path is a secondary again, after a demotion or a failed promotion.
    fn on_demoted(&mut self) {
        self.device = None;
        self.dialled.clear();
        self.volume_slot.inner().problem = None;
        self.set_phase(Phase::Closed);
        self.reopen_if_changed();
        self.reconcile();
    }

    fn on_event(&mut self, event: Event) {
        let Some(machine) = &mut self.machine else { return };
        tracing::debug!(volume = %self.volume, ?event, "mirror");
        machine.group = GroupReplicas::around(&self.context.state(), &self.volume);
        let in_sync = |volume: &VolumeName| self.volume_slot.peers_in_sync_with(volume).unwrap_or_default();
        machine.diskless_peers = machine.group.diskless_peers(self.context.me(), in_sync);
        machine.changed_devices = self
            .volume_slot
            .path()
            .map(|path| changed_devices(&*path, self.context.me()))
            .unwrap_or_default();
        let actions = machine.on(event);
        self.volume_slot.inner().in_sync = machine.in_sync();
        self.volume_slot.inner().apart = machine.apart();
        self.forget_ended_shortfall();
        for action in actions {
            self.perform(action);
        }
    }
}
