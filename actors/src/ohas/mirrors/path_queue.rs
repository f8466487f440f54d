//! Executes the state machine's requests to the data path in order, in a separate task, because they can
//! block on a disk or a peer. Long requests start in order but do not block the queue: a detach may wait for
//! a peer that the next request excludes.

use std::{path::PathBuf, sync::Arc, time::Duration};

use ractor::ActorRef;
use tasuki_core::{
    ids::{Epoch, Generation, ServerName},
    mirror::state::{Event, PeerMode},
};
use tokio::{sync::mpsc, task::JoinHandle};

use super::mirror_actor::MirrorMsg;
use crate::{
    ports::volumes::{VolumeError, VolumePath},
    task,
};

/// Retry interval for detaching a busy device.
const DETACH_RETRY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) enum PathRequest {
    StoreEpoch(Epoch),
    StoreStep { generation: Generation, by: ServerName },
    SetPeer { peer: ServerName, mode: PeerMode },
    StartResync { peer: ServerName, full: bool, save: bool },
    PauseResync { peer: ServerName, rest: bool },
    StopResync { peer: ServerName },
    Attach(Epoch),
    BecomePrimary(Epoch),
    Detach,
    GoDiskless { through: ServerName },
    RememberFailure,
    BecomeSecondary,
}

/// The queue and its task, which is aborted on drop.
pub(super) struct PathQueue {
    queue: mpsc::UnboundedSender<PathRequest>,
    task: JoinHandle<()>,
}

impl Drop for PathQueue {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl PathQueue {
    /// Results are sent to `actor`.
    pub fn to(path: Arc<dyn VolumePath>, actor: ActorRef<MirrorMsg>) -> Self {
        let (queue, mut requests) = mpsc::unbounded_channel();
        let task = task::spawn(async move {
            while let Some(request) = requests.recv().await {
                execute(&path, &actor, request).await;
            }
        });
        Self { queue, task }
    }

    pub fn give(&self, request: PathRequest) {
        let _ended = self.queue.send(request);
    }
}

async fn execute(path: &Arc<dyn VolumePath>, actor: &ActorRef<MirrorMsg>, request: PathRequest) {
    let emit = |event: Event| {
        let _gone = actor.cast(MirrorMsg::Event(event));
    };
    let stored = |stored: Result<(), VolumeError>, event: Event| match stored {
        Ok(()) => emit(event),
        // The node is stopping or the volume is being closed: nothing to do.
        Err(VolumeError::Ended) => {}
        // A failed write to the management area means a failed replica (R27).
        Err(error) => emit(Event::DiskFailed { why: error.to_string() }),
    };
    match request {
        PathRequest::StoreEpoch(epoch) => stored(path.store_epoch(epoch).await, Event::EpochStored),
        PathRequest::StoreStep { generation, by } => {
            stored(path.store_step(generation, &by).await, Event::CopyStored);
        }
        PathRequest::SetPeer { peer, mode } => {
            if path.set_peer(&peer, mode).await {
                emit(Event::PeerSet { peer, mode });
            }
        }
        PathRequest::StartResync { peer, full, save } => path.start_resync(&peer, full, save),
        PathRequest::PauseResync { peer, rest } => path.pause_resync(&peer, rest),
        PathRequest::StopResync { peer } => path.stop_resync(&peer),
        PathRequest::GoDiskless { through } => {
            if let Err(error) = path.go_diskless(&through).await {
                emit(Event::PeerLost { peer: through, why: error.to_string() });
            }
        }
        PathRequest::RememberFailure => {
            if let Err(error) = path.remember_failure().await {
                tracing::warn!(%error, "cannot record the disk failure; it is forgotten when the node stops");
            }
        }
        PathRequest::Attach(epoch) => {
            let (path, actor) = (path.clone(), actor.clone());
            task::spawn(async move {
                let attached = attach(&*path, epoch).await;
                let _gone = actor.cast(MirrorMsg::Attached(attached));
            });
        }
        PathRequest::BecomePrimary(epoch) => emit(match path.become_primary(epoch).await {
            Ok(()) => Event::Attached,
            Err(error) => Event::AttachFailed { why: error.to_string() },
        }),
        PathRequest::Detach => {
            let (path, actor) = (path.clone(), actor.clone());
            task::spawn(async move {
                if detach(&*path, &actor).await {
                    let _gone = actor.cast(MirrorMsg::Event(Event::Detached));
                }
            });
        }
        PathRequest::BecomeSecondary => {
            let (path, actor) = (path.clone(), actor.clone());
            task::spawn(async move {
                if !detach(&*path, &actor).await {
                    return;
                }
                if let Err(error) = path.become_secondary().await {
                    tracing::error!(%error, "the volume was not closed cleanly");
                }
                let _gone = actor.cast(MirrorMsg::LetGo);
            });
        }
    }
}

async fn attach(path: &dyn VolumePath, epoch: Epoch) -> Result<PathBuf, VolumeError> {
    path.become_primary(epoch).await?;
    path.attach().await
}

/// Retries until the device is detached. Returns false if the actor is gone; its successor takes over.
async fn detach(path: &dyn VolumePath, actor: &ActorRef<MirrorMsg>) -> bool {
    while let Err(error) = path.detach().await {
        if error == VolumeError::Ended {
            return true;
        }
        if actor.cast(MirrorMsg::Problem(error.to_string())).is_err() {
            return false;
        }
        tokio::time::sleep(DETACH_RETRY).await;
    }
    true
}
