//! Runs one mirrored volume on this server.
//!
//! Started by the mirrors' supervisor; owns the core's [`Mirror`] and its timers. A restart loses the
//! progress of a promotion or resync. The data path and the device stay open, and a primary is promoted again
//! under the next epoch.
//!
//! The submodules open the local replica, record disk failures, handle the data path's events, and perform
//! the core's actions.

mod failed;
mod opening;
mod path_events;
mod perform;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    ids::{Epoch, ServerName, VolumeName},
    mirror::state::{Event, Mirror, ResyncRequest, Wake},
    registry::State as Registry,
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
    ports::volumes::{OpenedVolume, VolumeError, VolumeEvent},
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
    Closing,
}

pub struct State {
    context: Arc<Context>,
    /// Notified when the volume is no longer in use.
    keeper: Slot<Reconcile>,
    me: ActorRef<MirrorMsg>,
    volume: VolumeName,
    desk: Arc<VolumeSlot>,
    config: Option<ReplicaConfig>,
    machine: Option<Mirror>,
    phase: Phase,
    /// The last stored volume epoch.
    epoch: Epoch,
    orders: Option<PathQueue>,
    device: Option<PathBuf>,
    /// The task that opens the replica.
    opening: Option<JoinHandle<()>>,
    /// Forwards the data path's events.
    listening: Option<JoinHandle<()>>,
    /// Checks that the data path responds.
    watching: Option<JoinHandle<()>>,
    wakes: BTreeMap<Wake, JoinHandle<()>>,
    /// The disk failure is recorded, or being recorded.
    remembers: bool,
    /// The open in progress reinitialises a failed disk.
    mends: bool,
    /// Consecutive failures to open.
    tries: u32,
    /// The listen addresses with which the replica was opened.
    opened_at: Vec<SocketAddr>,
    /// The address and epoch of each outgoing peer connection.
    called: BTreeMap<ServerName, (Vec<SocketAddr>, Epoch)>,
}

impl Drop for State {
    fn drop(&mut self) {
        let tasks =
            self.opening.iter().chain(&self.listening).chain(&self.watching).chain(self.wakes.values());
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
        (context, keeper, volume, desk): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        desk.slot.set(me.clone());
        let config = configured(&context.state(), context.me()).remove(&volume);
        let mut state = State {
            context,
            keeper,
            me,
            volume,
            desk,
            config,
            machine: None,
            phase: Phase::Closed,
            epoch: Epoch(0),
            orders: None,
            device: None,
            opening: None,
            listening: None,
            watching: None,
            wakes: BTreeMap::new(),
            remembers: false,
            mends: false,
            tries: 0,
            opened_at: Vec::new(),
            called: BTreeMap::new(),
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
            MirrorMsg::Registry => state.registry(),
            MirrorMsg::Wanted => state.reconcile(),
            MirrorMsg::Opened(opened) => state.opened(opened),
            MirrorMsg::OpenAgain => state.open(),
            MirrorMsg::Path(event) => state.on_volume_event(event),
            MirrorMsg::Answers(answers) => state.answers(answers),
            MirrorMsg::Event(event) => state.on_event(event),
            MirrorMsg::Attached(attached) => state.attached(attached),
            MirrorMsg::Problem(why) => {
                tracing::warn!(volume = %state.volume, why, "cannot detach the device yet");
                state.desk.inner().problem = Some(why);
            }
            MirrorMsg::LetGo => state.let_go(),
            MirrorMsg::Wish(wish) => state.on_event(Event::Wish(wish)),
            MirrorMsg::Mend => state.repair_replica(),
        }
        Ok(())
    }
}

/// The peers that are down in the registry; a promotion does not wait for them.
fn away(registry: &Registry, peers: &BTreeSet<ServerName>) -> BTreeSet<ServerName> {
    let is_up = |peer: &ServerName| registry.presence(peer).is_some_and(|presence| presence.up);
    peers.iter().filter(|peer| !is_up(peer)).cloned().collect()
}

impl State {
    fn registry(&mut self) {
        let registry = self.context.state();
        let config = configured(&registry, self.context.me()).remove(&self.volume);
        if let Some(config) = config
            && self.config.as_ref() != Some(&config)
        {
            self.configure(config);
        }
        self.follow_addresses();
        let Some(group) = self.config.as_ref().map(|config| config.rules.group.clone()) else { return };
        let facts = registry.volumes.get(&self.volume);
        let ownership = registry.groups.get(&group).map(|entry| &entry.ownership.value);
        let owner = ownership.and_then(|ownership| Some((ownership.owner.clone()?, ownership.epoch)));
        let volume = facts.map(|item| (item.value.clone(), item.modified));
        self.on_event(Event::Registry { volume, owner });
        self.remember_failure();
    }

    /// Takes the next step towards the desired state.
    fn reconcile(&mut self) {
        let (wanted, problem) = {
            let inner = self.desk.inner();
            (inner.wanted, inner.problem.clone())
        };
        if self.machine.is_none() {
            let mut inner = self.desk.inner();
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
            (Phase::Closed, Some(group_epoch)) => {
                self.set_phase(Phase::Opening(group_epoch));
                if let (Some(machine), Some(path)) = (&mut self.machine, self.desk.path()) {
                    // A primary may have changed the replica since it was opened.
                    machine.own = Some(path.copy());
                    machine.away = away(&self.context.state(), &machine.rules.peers);
                }
                self.registry();
                self.on_event(Event::Promote { group_epoch });
            }
            (Phase::Open(epoch), Some(group_epoch)) if epoch == group_epoch => {
                if let Some(device) = &self.device {
                    self.desk.inner().hand_out_to_all(device);
                }
            }
            (Phase::Opening(epoch), Some(group_epoch)) if epoch == group_epoch => {}
            (Phase::Open(_) | Phase::Opening(_), _) => {
                self.set_phase(Phase::Closing);
                self.on_event(Event::Demote);
            }
            (Phase::Closed, None) => {
                self.desk.inner().answer_demoting();
                self.keeper.cast(Reconcile);
            }
            (Phase::Closing, _) => {}
        }
    }

    fn set_phase(&mut self, phase: Phase) {
        self.phase = phase;
        let mut inner = self.desk.inner();
        inner.busy = matches!(phase, Phase::Opening(_) | Phase::Closing);
        inner.up = match (phase, &self.device) {
            (Phase::Open(epoch), Some(device)) => Some((epoch, device.clone())),
            // When promoted again after a restart of this actor, the device stays up throughout.
            (Phase::Opening(epoch), _) => inner.up.take().filter(|(up, _)| *up == epoch),
            _ => None,
        };
    }

    fn attached(&mut self, attached: Result<PathBuf, VolumeError>) {
        match attached {
            Ok(device) => {
                self.device = Some(device);
                self.on_event(Event::Attached);
            }
            Err(error) => self.on_event(Event::AttachFailed { why: error.to_string() }),
        }
    }

    /// The data path is a secondary again, after a demotion or a failed promotion.
    fn let_go(&mut self) {
        self.device = None;
        self.called.clear();
        self.desk.inner().problem = None;
        self.set_phase(Phase::Closed);
        self.reopen_if_changed();
        self.reconcile();
    }

    fn on_event(&mut self, event: Event) {
        let Some(machine) = &mut self.machine else { return };
        tracing::debug!(volume = %self.volume, ?event, "mirror");
        let actions = machine.on(event);
        self.desk.inner().apart = machine.apart();
        for action in actions {
            self.perform(action);
        }
    }
}
