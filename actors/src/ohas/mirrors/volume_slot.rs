//! Per-volume state that survives restarts of the volume's actor: the open data path, the desired state, and
//! the waiting callers. Restarting an actor never closes a volume.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use ractor::ActorRef;
use tasuki_core::{
    ids::{Epoch, ServerName, VolumeName},
    mirror::state::Shortfall,
    time::Timestamp,
};
use tokio::sync::{Mutex as AsyncMutex, Notify, mpsc, oneshot};

use super::{
    handle::{MirrorError, Promoted},
    mirror_actor::MirrorMsg,
    wiring::ReplicaConfig,
};
use crate::{
    ports::volumes::{OpenedVolume, VerifyReport, VolumeEvent, VolumePath},
    reconciler::Reconcile,
    supervise::{Slot, SupervisorMsg},
    task,
};

/// The mirror actors of one node, and the state that outlives them.
#[derive(Default)]
pub struct Mirrors {
    pub(super) supervisor: Slot<SupervisorMsg>,
    /// The reconciler, notified when a volume is no longer in use.
    pub(crate) reconciler: Slot<Reconcile>,
    slots: Arc<Slots>,
}

type Slots = Mutex<BTreeMap<VolumeName, Arc<VolumeSlot>>>;

impl Mirrors {
    pub(super) fn slots(&self) -> MutexGuard<'_, BTreeMap<VolumeName, Arc<VolumeSlot>>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn new_slot(&self) -> Arc<VolumeSlot> {
        Arc::new(VolumeSlot { siblings: Arc::downgrade(&self.slots), ..VolumeSlot::default() })
    }

    pub(super) fn volume_slot(&self, volume: &VolumeName) -> Option<Arc<VolumeSlot>> {
        self.slots().get(volume).cloned()
    }

    /// All volumes with a local replica.
    pub(super) fn all_slots(&self) -> Vec<(VolumeName, Arc<VolumeSlot>)> {
        self.slots().iter().map(|(name, volume_slot)| (name.clone(), volume_slot.clone())).collect()
    }

    pub fn actor(&self, volume: &VolumeName) -> Option<ActorRef<MirrorMsg>> {
        self.volume_slot(volume)?.slot.get()
    }
}

/// A data path's events; locked by the task that forwards them to the actor.
pub type Events = Arc<AsyncMutex<mpsc::UnboundedReceiver<VolumeEvent>>>;

/// The state of one volume.
#[derive(Default)]
pub struct VolumeSlot {
    pub slot: Slot<MirrorMsg>,
    inner: Mutex<Inner>,
    siblings: Weak<Slots>,
    /// Notified when an attempt to open the replica ends, or the volume is closed.
    open_attempted: Notify,
}

#[derive(Default)]
pub struct Inner {
    /// The data path, while the replica is open.
    pub open: Option<(Arc<dyn VolumePath>, Events)>,
    /// The configuration that it was opened with.
    pub opened_as: Option<ReplicaConfig>,
    /// The group epoch in which the resource should run here.
    pub wanted: Option<Epoch>,
    /// The device and the epoch in which it is up.
    pub up: Option<(Epoch, PathBuf)>,
    /// A promotion or its follow-up is in progress.
    pub busy: bool,
    /// Callers waiting for the device.
    pub promoting: Vec<oneshot::Sender<Result<Promoted, MirrorError>>>,
    /// Callers waiting for a failed disk to be back in use.
    pub repairs: Vec<oneshot::Sender<Result<(), MirrorError>>>,
    /// Callers waiting for the demotion.
    pub demoting: Vec<oneshot::Sender<Result<(), MirrorError>>>,
    /// Notified when the device becomes unusable.
    pub using: Vec<oneshot::Sender<String>>,
    /// Why the replica is not open.
    pub problem: Option<String>,
    /// Peers in split brain with this replica.
    pub apart: BTreeSet<ServerName>,
    /// Peers in sync with this replica. Valid only while the device is up.
    pub in_sync: BTreeSet<ServerName>,
    /// Set while this primary has fewer replicas in sync than `min_replicas`.
    pub shortfall: Option<Shortfall>,
    /// The alert about a shortfall was raised, and is not resolved yet.
    pub has_shortfall_alert: bool,
    /// The result of the last verification.
    pub verified: Option<VerifyReport>,
    /// When a verification last began or ended.
    pub verification_active: Option<Timestamp>,
    /// The replica is open, but the actor has not yet decided what becomes of its device.
    pub adopting: bool,
    /// Callers waiting for the growth in progress.
    pub growing: Vec<oneshot::Sender<Result<u64, MirrorError>>>,
    /// Closed permanently.
    pub closed: bool,
}

impl VolumeSlot {
    pub fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The data path, while the replica is open.
    pub fn path(&self) -> Option<Arc<dyn VolumePath>> {
        self.inner().open.as_ref().map(|(path, _)| path.clone())
    }

    /// The peers that are in sync with another volume here; `None` unless its device is up.
    pub fn peers_in_sync_with(&self, volume: &VolumeName) -> Option<BTreeSet<ServerName>> {
        let sibling =
            self.siblings.upgrade()?.lock().unwrap_or_else(PoisonError::into_inner).get(volume)?.clone();
        let inner = sibling.inner();
        inner.up.is_some().then(|| inner.in_sync.clone())
    }

    /// The resource runs here, or is being started or stopped.
    pub fn is_in_use(&self) -> bool {
        let inner = self.inner();
        inner.wanted.is_some() || inner.up.is_some() || inner.busy
    }

    /// Records why the replica could not be opened. Returns whether the reason is new.
    pub fn refuse(&self, why: &str) -> bool {
        let is_new = self.inner().problem.replace(why.to_owned()).as_deref() != Some(why);
        self.open_attempted.notify_waiters();
        is_new
    }

    /// Waits until the replica is open, has failed to open, or is closed.
    pub async fn settled(&self) {
        let mut tried = pin!(self.open_attempted.notified());
        loop {
            {
                let inner = self.inner();
                if inner.open.is_some() && !inner.adopting || inner.problem.is_some() || inner.closed {
                    return;
                }
            }
            tried.as_mut().await;
            tried.set(self.open_attempted.notified());
        }
    }

    /// Stores an opened replica. If the volume was closed meanwhile, closes the replica and returns false.
    pub fn keep(&self, opened: OpenedVolume) -> bool {
        let mut inner = self.inner();
        if inner.closed {
            close(opened.path);
            return false;
        }
        inner.adopting = opened.path.adopted().is_some();
        inner.open = Some((opened.path, Arc::new(AsyncMutex::new(opened.events))));
        inner.problem = None;
        drop(inner);
        self.open_attempted.notify_waiters();
        true
    }

    pub fn end_adoption(&self) {
        self.inner().adopting = false;
        self.open_attempted.notify_waiters();
    }

    /// Closes the volume permanently and answers all waiting callers.
    pub fn close(&self) {
        let mut inner = self.inner();
        inner.closed = true;
        if let Some((path, _)) = inner.open.take() {
            close(path);
        }
        inner.answer_promoting(|| Err(MirrorError::Closed));
        inner.answer_demoting();
        inner.answer_repairs(|| Err(MirrorError::Closed));
        drop(inner);
        self.open_attempted.notify_waiters();
    }
}

impl Inner {
    pub fn answer_promoting(&mut self, mut answer: impl FnMut() -> Result<Promoted, MirrorError>) {
        for waiting in std::mem::take(&mut self.promoting) {
            let _gone = waiting.send(answer());
        }
    }

    pub fn answer_repairs(&mut self, mut answer: impl FnMut() -> Result<(), MirrorError>) {
        for waiting in std::mem::take(&mut self.repairs) {
            let _gone = waiting.send(answer());
        }
    }

    /// Registers one more user of the device.
    pub fn hand_out(&mut self, device: PathBuf) -> Promoted {
        let (tx, ended) = oneshot::channel();
        self.using.retain(|user| !user.is_closed());
        self.using.push(tx);
        Promoted { device, ended }
    }

    /// Gives the device to all waiting callers.
    pub fn hand_out_to_all(&mut self, device: &std::path::Path) {
        for waiting in std::mem::take(&mut self.promoting) {
            let promoted = self.hand_out(device.to_owned());
            let _gone = waiting.send(Ok(promoted));
        }
    }

    pub fn answer_demoting(&mut self) {
        for waiting in std::mem::take(&mut self.demoting) {
            let _gone = waiting.send(Ok(()));
        }
    }

    /// Notifies the device's users that it is unusable.
    pub fn end_use(&mut self, why: &str) {
        for user in std::mem::take(&mut self.using) {
            let _gone = user.send(why.to_owned());
        }
    }
}

fn close(path: Arc<dyn VolumePath>) {
    task::spawn(async move { path.close().await });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn opening_the_replica_is_awaited_and_not_guessed() {
        let volume_slot = Arc::new(VolumeSlot::default());
        let waiting = tokio::spawn({
            let volume_slot = volume_slot.clone();
            async move { volume_slot.settled().await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        assert!(volume_slot.refuse("no such disk"));
        assert!(!volume_slot.refuse("no such disk"), "it is told once");
        assert!(waiting.await.is_ok());
        volume_slot.settled().await;
    }
}
