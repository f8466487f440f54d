//! The interface to the mirrored volumes, for the resource agent and the service layer.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use tasuki_core::{
    ids::{Epoch, GroupName, ServerName, VolumeName},
    internal::{first_start::LastOpening, min_replicas},
    mirror::{
        DiskState, LinkState, Role,
        report::{ReplicaReport, SnapshotCall},
        state::{Event, PromoteError, ResyncRequest, Shortfall},
    },
    registry::{State, mirror::Volume},
};
use tokio::sync::oneshot;

use super::{
    mirror_actor::MirrorMsg,
    volume_slot::{Mirrors, VolumeSlot},
    wiring::configured,
};
use crate::{
    context::Context,
    ports::volumes::{VerifyReport, VolumeError, VolumePath, VolumeView},
    task,
};

/// How often to check whether the reconciler has seen a new volume.
const RECONCILER_DELAY: Duration = Duration::from_millis(5);

/// Why a local volume operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    #[error("this server has no replica of volume {0}")]
    NoSuchVolume(VolumeName),
    #[error("the replica of {volume} on this server is not open: {why}")]
    NotOpen { volume: VolumeName, why: String },
    #[error(transparent)]
    NotPromoted(#[from] PromoteError),
    /// No resync or verification is running.
    #[error("no resync or verification is running on {0}")]
    Idle(VolumeName),
    /// A failed disk can be put back into use only while the primary is elsewhere.
    #[error("{0} is open on this server, whose own disk has failed")]
    OpenHere(VolumeName),
    /// This is the last good replica, so there is no source for a resync.
    #[error("this server has the last good replica of {0}: there is no source for a resync")]
    CountedOn(VolumeName),
    /// The operation needs the primary.
    #[error("{0} is not open on this server")]
    NotPrimary(VolumeName),
    /// The data path failed.
    #[error(transparent)]
    Volume(#[from] VolumeError),
    /// The volume is no longer configured, or the node is stopping.
    #[error("the volume has been closed here")]
    Closed,
}

/// A volume promoted on this server.
#[derive(Debug)]
pub struct Promoted {
    pub device: PathBuf,
    /// Resolves with the reason when the device becomes unusable.
    pub ended: oneshot::Receiver<String>,
}

/// One volume, as this server sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorView {
    pub volume: VolumeName,
    pub group: Option<GroupName>,
    /// Its entry in the locally applied registry.
    pub facts: Option<Volume>,
    /// The state of the local replica.
    pub disk: DiskState,
    /// The data path, while the replica is open.
    pub path: Option<VolumeView>,
    /// Why the replica is not open, or not usable.
    pub problem: Option<String>,
    /// The result of the last verification from this server.
    pub verified: Option<VerifyReport>,
}

/// The mirrored volumes of this server. Cheap to clone; does not keep the node alive.
#[derive(Clone)]
pub struct MirrorsHandle {
    context: Weak<Context>,
    mirrors: Weak<Mirrors>,
}

impl MirrorsHandle {
    pub(crate) fn new(context: &Arc<Context>, mirrors: &Arc<Mirrors>) -> Self {
        Self { context: Arc::downgrade(context), mirrors: Arc::downgrade(mirrors) }
    }

    fn volume_slot(&self, volume: &VolumeName) -> Result<Arc<VolumeSlot>, MirrorError> {
        let mirrors = self.mirrors.upgrade().ok_or(MirrorError::Closed)?;
        mirrors.volume_slot(volume).ok_or_else(|| MirrorError::NoSuchVolume(volume.clone()))
    }

    fn path(&self, volume: &VolumeName) -> Result<Arc<dyn VolumePath>, MirrorError> {
        let volume_slot = self.volume_slot(volume)?;
        let inner = volume_slot.inner();
        inner.open.as_ref().map(|(path, _)| path.clone()).ok_or_else(|| MirrorError::NotOpen {
            volume: volume.clone(),
            why: inner.problem.clone().unwrap_or_else(|| "it is being opened".into()),
        })
    }

    fn primary(&self, volume: &VolumeName) -> Result<Arc<dyn VolumePath>, MirrorError> {
        let path = self.path(volume)?;
        let is_primary = path.view().role == Role::Primary;
        is_primary.then_some(path).ok_or_else(|| MirrorError::NotPrimary(volume.clone()))
    }

    /// Makes this server the primary in the given group epoch and attaches the device. Returns at once if it
    /// already is.
    ///
    /// # Errors
    /// When there is no good replica or no disk, or this server is no longer the owner.
    pub async fn promote(&self, volume: &VolumeName, group_epoch: Epoch) -> Result<Promoted, MirrorError> {
        let volume_slot = self.volume_slot(volume)?;
        if let Some(path) = volume_slot.path() {
            // The promotion starts from what the last primary has stored here.
            let _the_actor_notices_an_end = path.answers().await;
        }
        let answer = {
            let mut inner = volume_slot.inner();
            if inner.closed {
                return Err(MirrorError::Closed);
            }
            inner.wanted = Some(group_epoch);
            let (send, answer) = oneshot::channel();
            inner.promoting.push(send);
            answer
        };
        volume_slot.slot.cast(MirrorMsg::Wanted);
        answer.await.map_err(|_| MirrorError::Closed)?
    }

    /// Detaches the device, which must be unused, and demotes the volume cleanly. Returns at once if it is
    /// not promoted.
    ///
    /// # Errors
    /// When the node is stopping.
    pub async fn demote(&self, volume: &VolumeName) -> Result<(), MirrorError> {
        let volume_slot = match self.volume_slot(volume) {
            Ok(volume_slot) => volume_slot,
            Err(MirrorError::NoSuchVolume(_)) => return Ok(()), // nothing to demote
            Err(error) => return Err(error),
        };
        let answer = {
            let mut inner = volume_slot.inner();
            if inner.closed {
                return Ok(());
            }
            inner.wanted = None;
            inner.answer_promoting(|| Err(PromoteError::Stopped.into()));
            let (send, answer) = oneshot::channel();
            inner.demoting.push(send);
            answer
        };
        volume_slot.slot.cast(MirrorMsg::Wanted);
        answer.await.map_err(|_| MirrorError::Closed)?
    }

    /// Fails the I/O of a group that this server has lost, and waits until the data paths have done so (R46).
    /// Returns false if a replica cannot be opened, so that the mirror process may still serve it for an earlier node.
    pub(crate) async fn fail_io_of(&self, group: &GroupName) -> bool {
        let replicas = self.context.upgrade().map(|context| configured(&context.state(), context.me()));
        let mut is_reachable = true;
        for (volume, _) in replicas.iter().flatten().filter(|(_, replica)| replica.rules.group == *group) {
            self.settled(volume).await;
            is_reachable &= self.volume_slot(volume).is_ok_and(|volume_slot| volume_slot.path().is_some());
        }
        let slots = self.mirrors.upgrade().map(|mirrors| mirrors.all_slots()).unwrap_or_default();
        for (_, volume_slot) in slots {
            let is_in_group =
                volume_slot.inner().opened_as.as_ref().is_some_and(|it| it.rules.group == *group);
            if let Some(path) =
                volume_slot.path().filter(|path| is_in_group && path.view().role == Role::Primary)
            {
                path.fail_io();
                let _it_has_ended = path.answers().await;
            }
        }
        is_reachable
    }

    /// Set while this server is the primary, or is becoming that, with fewer replicas in sync than `min_replicas`.
    #[doc(hidden)]
    #[must_use]
    pub fn shortfall(&self, volume: &VolumeName) -> Option<Shortfall> {
        self.volume_slot(volume).ok()?.inner().shortfall
    }

    /// Why this primary does not meet `min_replicas`, if it does not.
    pub(crate) fn min_replicas_problem(&self, registry: &State, volume: &VolumeName) -> Option<String> {
        min_replicas_problem(registry, volume, &*self.volume_slot(volume).ok()?)
    }

    /// The device and group epoch of a volume that is promoted here.
    #[must_use]
    pub fn device(&self, volume: &VolumeName) -> Option<(Epoch, PathBuf)> {
        self.volume_slot(volume).ok()?.inner().up.clone()
    }

    /// Resolves with the reason when a promoted volume's device becomes unusable.
    #[must_use]
    pub fn watch(&self, volume: &VolumeName) -> Option<oneshot::Receiver<String>> {
        let volume_slot = self.volume_slot(volume).ok()?;
        let mut inner = volume_slot.inner();
        let (_, device) = inner.up.clone()?;
        Some(inner.hand_out(device).ended)
    }

    /// Waits until the local replica is open and adopted, or has failed to open. Returns at once if there is none.
    pub async fn settled(&self, volume: &VolumeName) {
        let is_configured =
            |context: Arc<Context>| configured(&context.state(), context.me()).contains_key(volume);
        loop {
            match self.volume_slot(volume) {
                Ok(volume_slot) => return volume_slot.settled().await,
                Err(MirrorError::NoSuchVolume(_)) if self.context.upgrade().is_some_and(is_configured) => {
                    tokio::time::sleep(RECONCILER_DELAY).await;
                }
                Err(_) => return,
            }
        }
    }

    /// One volume, as this server sees it.
    #[must_use]
    pub fn view(&self, volume: &VolumeName) -> Option<MirrorView> {
        let context = self.context.upgrade()?;
        let volume_slot = self.volume_slot(volume).ok()?;
        Some(view(&context, volume, &volume_slot))
    }

    /// From the locally applied registry; `None` when the node is stopping. Not offered to other programs.
    #[doc(hidden)]
    #[must_use]
    pub fn last_opening(&self, volume: &VolumeName) -> Option<LastOpening> {
        Some(LastOpening::of(&self.context.upgrade()?.state(), volume))
    }

    /// All volumes with a local replica.
    #[must_use]
    pub fn list(&self) -> Vec<MirrorView> {
        let Some((context, mirrors)) = self.context.upgrade().zip(self.mirrors.upgrade()) else {
            return Vec::new();
        };
        mirrors.all_slots().iter().map(|(name, volume_slot)| view(&context, name, volume_slot)).collect()
    }

    /// Passes an operator's request to the primary.
    ///
    /// # Errors
    /// When this server is not the primary.
    pub fn wish(&self, volume: &VolumeName, request: ResyncRequest) -> Result<(), MirrorError> {
        self.primary(volume)?;
        self.volume_slot(volume)?.slot.cast(MirrorMsg::Wish(request));
        Ok(())
    }

    /// Cancels a resync or a verification.
    ///
    /// # Errors
    /// When neither is running, or this server is not the primary.
    pub fn stop(&self, volume: &VolumeName) -> Result<(), MirrorError> {
        let path = self.primary(volume)?;
        if !is_busy(&path.view()) {
            return Err(MirrorError::Idle(volume.clone()));
        }
        path.stop_verify();
        self.volume_slot(volume)?.slot.cast(MirrorMsg::Wish(ResyncRequest::Cancel));
        Ok(())
    }

    /// The out-of-sync ranges of each peer, as known here: offsets and lengths in bytes.
    ///
    /// # Errors
    /// When the local replica is not open.
    pub fn lacks(&self, volume: &VolumeName) -> Result<BTreeMap<ServerName, Vec<(u64, u64)>>, MirrorError> {
        let path = self.path(volume)?;
        let inner = self.volume_slot(volume)?;
        let peers = inner.inner().opened_as.as_ref().map(|opened| opened.rules.peers.clone());
        let missing_spans = |peer: ServerName| {
            let spans = path.lacks(&peer);
            (peer, spans)
        };
        Ok(peers.into_iter().flatten().map(missing_spans).collect())
    }

    /// Brings [`Self::lacks`] up to date.
    pub async fn refresh_lacks(&self, volume: &VolumeName) {
        let (Ok(path), Ok(peers)) = (self.path(volume), self.lacks(volume)) else { return };
        for peer in peers.keys() {
            path.refresh_lacks(peer).await;
        }
    }

    /// Starts an online verification of the replicas that are in sync, of which `peer` must be one. The result appears in
    /// the view. It changes nothing, even with `_repair`: only an operator knows which replica is right.
    ///
    /// # Errors
    /// When this server is not the primary.
    pub fn verify(&self, volume: &VolumeName, peer: &ServerName, _repair: bool) -> Result<(), MirrorError> {
        self.begin_verification(volume)?.verify(peer, false);
        Ok(())
    }

    /// The same, and overwrites the differences from the replica on `source`, after saving them on this server.
    ///
    /// # Errors
    /// When this server is not the primary.
    pub fn repair(
        &self,
        volume: &VolumeName,
        peer: &ServerName,
        source: &ServerName,
    ) -> Result<(), MirrorError> {
        self.begin_verification(volume)?.repair(peer, source);
        Ok(())
    }

    fn begin_verification(&self, volume: &VolumeName) -> Result<Arc<dyn VolumePath>, MirrorError> {
        let (path, volume_slot) = (self.primary(volume)?, self.volume_slot(volume)?);
        let now = self.context.upgrade().ok_or(MirrorError::Closed)?.ports.clock.now();
        let mut inner = volume_slot.inner();
        (inner.verified, inner.verification_active) = (None, Some(now));
        Ok(path)
    }

    /// Puts a failed disk back into use at an operator's request: its content is distrusted and fully
    /// compared with a good replica. Does nothing if the disk has not failed.
    ///
    /// # Errors
    /// When this server is the primary, the registry counts this replica as good, or it cannot be opened.
    pub async fn repair_replica(&self, volume: &VolumeName) -> Result<(), MirrorError> {
        let volume_slot = self.volume_slot(volume)?;
        let (send, answer) = oneshot::channel();
        {
            let mut inner = volume_slot.inner();
            if inner.closed {
                return Err(MirrorError::Closed);
            }
            inner.repairs.push(send);
        }
        volume_slot.slot.cast(MirrorMsg::Mend);
        answer.await.map_err(|_| MirrorError::Closed)?
    }

    /// The former name of [`Self::repair_replica`].
    #[doc(hidden)]
    pub async fn mend(&self, volume: &VolumeName) -> Result<(), MirrorError> {
        self.repair_replica(volume).await
    }

    /// Grows the volume to the size of its data areas, and returns the new size in bytes.
    ///
    /// # Errors
    /// When this server is not the primary, or the data path refuses.
    pub async fn resize(&self, volume: &VolumeName) -> Result<u64, MirrorError> {
        let (path, volume_slot) = (self.primary(volume)?, self.volume_slot(volume)?);
        let (send, answer) = oneshot::channel();
        let is_first = {
            let mut inner = volume_slot.inner();
            inner.growing.push(send);
            inner.growing.len() == 1
        };
        // In its own task, because zeroing the new range may take longer than its caller waits.
        if is_first {
            task::spawn(async move {
                let size = path.resize().await.map_err(MirrorError::from);
                if let Ok(size) = size {
                    volume_slot.slot.cast(MirrorMsg::Event(Event::Resized { size }));
                }
                for waiting in std::mem::take(&mut volume_slot.inner().growing) {
                    let _gone = waiting.send(size.clone());
                }
            });
        }
        answer.await.map_err(|_| MirrorError::Closed)?
    }

    /// `None` if the replica is not open, or its data path is of an earlier version.
    #[must_use]
    pub fn report(&self, volume: &VolumeName) -> Option<ReplicaReport> {
        self.path(volume).ok()?.report()
    }

    /// Takes, exports or deletes a snapshot of the local replica. [`Self::report`] shows the result.
    ///
    /// # Errors
    /// When the replica is not open, or the data path refuses.
    pub async fn snapshot(&self, volume: &VolumeName, call: SnapshotCall) -> Result<(), MirrorError> {
        Ok(self.path(volume)?.snapshot(call).await?)
    }
}

/// Whether a resync or verification is running.
pub(super) fn is_busy(view: &VolumeView) -> bool {
    view.peers.iter().any(|peer| peer.progress.is_some())
}

fn min_replicas_problem(registry: &State, volume: &VolumeName, volume_slot: &VolumeSlot) -> Option<String> {
    let primary = volume_slot.path().filter(|path| path.view().role == Role::Primary);
    let ignored = primary.and_then(|path| min_replicas::ignored(registry, volume, path.report().as_ref()));
    ignored.map(str::to_owned).or_else(|| volume_slot.inner().shortfall.map(|it| it.to_string()))
}

fn view(context: &Context, volume: &VolumeName, volume_slot: &VolumeSlot) -> MirrorView {
    let registry = context.state();
    let facts = registry.volumes.get(volume).map(|item| item.value.clone());
    let group = configured(&registry, context.me())
        .remove(volume)
        .map(|it| registry.current_name(&it.rules.group).clone());
    let mut path = volume_slot.path().map(|path| path.view());
    let reported = volume_slot.path().and_then(|path| path.report()?.problem());
    let minimum = min_replicas_problem(&registry, volume, volume_slot);
    let inner = volume_slot.inner();
    let seen = path.iter_mut().flat_map(|path| &mut path.peers);
    for peer in seen.filter(|peer| inner.apart.contains(&peer.server)) {
        peer.link = LinkState::Diverged;
    }
    let good = facts.as_ref().map(|facts| facts.good.contains(context.me()));
    let failed = path.as_ref().and_then(|path| path.failed.as_ref());
    let failed = failed.map(|why| match why.starts_with("TSK-1832") {
        true => why.clone(),
        false => format!("TSK-1807: its disk has failed: {why}"),
    });
    MirrorView {
        volume: volume.clone(),
        group: group.or_else(|| facts.as_ref().map(|facts| facts.group.clone())),
        disk: path.as_ref().map_or(DiskState::Diskless, |path| DiskState::of(path.disk, good)),
        facts,
        path,
        problem: inner.problem.clone().or(failed).or(minimum).or(reported),
        verified: inner.verified.clone(),
    }
}
