//! The secondary's side: admits primaries, and applies their frames.
//!
//! A replica serves one primary at a time. An admitted primary has the newest epoch that the replica knows,
//! and that epoch is durable before the reply goes out. By then any older primary's stream has ended, and its
//! frames are applied or dropped (R31).

mod frames;
mod marking;
mod resync_stream;
pub mod saved;
mod writes;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use tasuki_core::{
    ids::{Epoch, ServerName, VolumeName},
    mirror::{
        handshake::{HandshakeRefusal, Hello, Welcome, answer},
        history::HistoryRelation,
    },
};
use tokio::{
    sync::{Notify, oneshot},
    time::timeout,
};

use self::resync_stream::ResyncStreamSlot;
use super::{
    Volume,
    copy::{DiskError, ReplicaStore},
    events::VolumeEvent,
    frame::{Body, Frame, FrameEncoding, decode, encode},
    options::{Shared, lacks},
    stream::{Duplex, StreamEnded},
};

/// Timeout for a caller's handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Dispatches incoming streams on the mirror port to this server's volumes.
#[derive(Default)]
pub struct StreamAcceptor {
    volumes: Mutex<BTreeMap<VolumeName, Weak<Volume>>>,
}

impl StreamAcceptor {
    /// Accepts primaries for this volume, until it is closed or dropped.
    pub fn add(&self, name: VolumeName, volume: &Arc<Volume>) {
        let mut volumes = self.volumes.lock().unwrap_or_else(PoisonError::into_inner);
        volumes.insert(name, Arc::downgrade(volume));
    }

    /// Stops accepting them.
    pub fn remove(&self, name: &VolumeName) {
        self.volumes.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
    }

    /// Serves one incoming stream until it ends. `caller` is the transport's authenticated peer, if known,
    /// and must be the primary that the handshake names.
    pub fn accept(&self, mut duplex: Duplex, caller: Option<ServerName>) -> BoxFuture<'_, StreamEnded> {
        Box::pin(async move {
            let first = match timeout(HANDSHAKE_TIMEOUT, duplex.source.next()).await {
                Ok(Ok(packet)) => packet,
                Ok(Err(ended)) => return ended,
                Err(_) => return StreamEnded("it sent no handshake in time".to_owned()),
            };
            let (hello, epoch) = match decode(first) {
                Ok(Frame { body: Body::Hello(hello), number: 1, epoch, .. }) => (hello, epoch),
                Ok(Frame { body: Body::Beside { volume, primary, token }, number: 1, epoch, .. }) => {
                    if caller.is_some_and(|caller| caller != primary) {
                        return StreamEnded("its handshake does not match its identity or epoch".to_owned());
                    }
                    let Some(volume) = self.volume(&volume) else {
                        return StreamEnded("the volume is not open here".to_owned());
                    };
                    // In its own task, like the session below.
                    let serving = tokio::spawn(async move {
                        volume.accept_resync_stream(&primary, epoch, &token, duplex).await
                    });
                    return serving.await.unwrap_or_else(|why| StreamEnded(why.to_string()));
                }
                Ok(_) => return StreamEnded("its first frame is not a handshake".to_owned()),
                Err(why) => return StreamEnded(why.to_string()),
            };
            if hello.epoch != epoch || caller.is_some_and(|caller| caller != hello.primary) {
                return StreamEnded("its handshake does not match its identity or epoch".to_owned());
            }
            match self.volume(&hello.volume) {
                // In its own task, so that a primary's frames are applied or dropped in order even if the
                // transport is cancelled midway (R31).
                Some(volume) => {
                    let serving = tokio::spawn(async move { volume.accept(hello, duplex).await });
                    serving.await.unwrap_or_else(|why| StreamEnded(why.to_string()))
                }
                None => {
                    let why = HandshakeRefusal::NoVolume(hello.volume.clone());
                    refuse(&mut duplex, epoch, why).await
                }
            }
        })
    }
}

impl StreamAcceptor {
    fn volume(&self, name: &VolumeName) -> Option<Arc<Volume>> {
        let volumes = self.volumes.lock().unwrap_or_else(PoisonError::into_inner);
        volumes.get(name).and_then(Weak::upgrade)
    }
}

async fn refuse(duplex: &mut Duplex, epoch: Epoch, why: HandshakeRefusal) -> StreamEnded {
    let reason = why.to_string();
    let frame = Frame { epoch, number: 1, body: Body::Unwelcome(why), data: Bytes::new() };
    let _it_may_be_gone = duplex.sink.send(&mut vec![encode(frame, FrameEncoding::GREETING)]).await;
    // Wait for the caller to close. Closing first could lose the reply.
    let _it_hangs_up = timeout(HANDSHAKE_TIMEOUT, duplex.source.next()).await;
    StreamEnded(reason)
}

/// Admits primaries to one replica.
pub struct ReplicaGate {
    copy: Arc<ReplicaStore>,
    shared: Arc<Shared>,
    /// The admitted primary. Locked during an admission, and while an epoch is stored.
    current: tokio::sync::Mutex<Option<AdmittedPrimary>>,
    /// The newest epoch, against which each frame is checked.
    epoch: AtomicU64,
    closed: AtomicBool,
    /// A session has used the activity log.
    has_logged: AtomicBool,
}

/// An admitted primary.
struct AdmittedPrimary {
    primary: ServerName,
    epoch: Epoch,
    encoding: FrameEncoding,
    resync_slot: Arc<ResyncStreamSlot>,
    stop: Arc<Notify>,
    ended: oneshot::Receiver<()>,
}

impl AdmittedPrimary {
    /// Ends its stream, and waits until its frames are applied or dropped.
    async fn end(self) {
        self.stop.notify_one();
        let _it_is_gone = self.ended.await;
    }
}

impl ReplicaGate {
    pub fn new(copy: Arc<ReplicaStore>, shared: Arc<Shared>) -> Self {
        let epoch = copy.local().epoch.0;
        Self {
            copy,
            shared,
            current: tokio::sync::Mutex::default(),
            epoch: AtomicU64::new(epoch),
            closed: AtomicBool::new(false),
            has_logged: AtomicBool::new(false),
        }
    }

    /// The newest epoch that this replica knows.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(Ordering::Acquire))
    }

    /// Ends any stream of an older epoch, then stores this one (R31).
    pub async fn store_epoch(&self, epoch: Epoch) -> Result<(), DiskError> {
        let mut current = self.current.lock().await;
        if let Some(admitted) = current.take_if(|admitted| admitted.epoch < epoch)
            && !lacks!(self.shared.options, R31OlderFrames)
        {
            admitted.end().await;
        }
        self.copy.store_epoch(epoch).await?;
        self.epoch.fetch_max(epoch.0, Ordering::AcqRel);
        Ok(())
    }

    /// Ends the current stream, and admits no more.
    pub async fn close(&self) {
        self.closed.store(true, Ordering::Release);
        if let Some(admitted) = self.current.lock().await.take() {
            admitted.end().await;
        }
    }

    /// Empties the activity log of a closed secondary. Otherwise its next opening would mark all those regions as dirty.
    pub async fn close_activity_log(&self) {
        let status = self.shared.status().clone();
        // After a failed write, only the log says where this replica may differ.
        if status.primary.is_none() && status.disk_failed.is_none() && self.has_logged.load(Ordering::Acquire)
        {
            let _the_log_stays_then = self.copy.end_primary().await;
        }
    }

    /// Returns the replica to the snapshot from before its resync, and admits no primary meanwhile.
    pub async fn revert_resync(&self) -> Result<(), String> {
        let mut current = self.current.lock().await;
        let source = self.shared.status().source.clone();
        if let Some((primary, _)) = source {
            return Err(format!("the primary {primary} is connected, and can finish the resync"));
        }
        if let Some(admitted) = current.take() {
            admitted.end().await;
        }
        self.copy.revert_resync().await
    }

    /// Answers a primary's handshake, and serves it until the stream ends. `demote` demotes this server if
    /// it is primary under an older epoch.
    pub async fn accept(
        &self,
        hello: Hello,
        mut duplex: Duplex,
        demote: impl FnOnce() -> BoxFuture<'static, ()>,
    ) -> StreamEnded {
        let epoch = hello.epoch;
        if let Some(why) = self.copy.unresponsive() {
            return refuse(&mut duplex, epoch, HandshakeRefusal::NoDisk(why)).await;
        }
        let mut current = self.current.lock().await;
        let resizes = self.adopts_size(&hello).await;
        let admission = self.check_admission(&hello, resizes);
        self.shared.activity().needed_size = match admission {
            Err(HandshakeRefusal::OtherSize { own, theirs }) if own < theirs => Some(theirs),
            _ => None,
        };
        let wire = match admission {
            Ok(wire) => wire,
            Err(why) => {
                drop(current);
                return refuse(&mut duplex, epoch, why).await;
            }
        };
        if let Some(admitted) = current.take()
            && !lacks!(self.shared.options, R31OlderFrames)
        {
            admitted.end().await;
        }
        if self.shared.status().primary.is_some() {
            demote().await;
        }
        if let Err(why) = self.copy.store_epoch(epoch).await {
            self.shared.status().disk_failed = Some(why.why.clone());
            drop(current);
            return refuse(&mut duplex, epoch, HandshakeRefusal::NoDisk(why.why)).await;
        }
        self.epoch.fetch_max(epoch.0, Ordering::AcqRel);
        if resizes && let Err(why) = self.copy.resize(hello.geometry).await {
            drop(current);
            return refuse(&mut duplex, epoch, HandshakeRefusal::NoDisk(why.why)).await;
        }
        let (stop, (ended_tx, ended)) = (Arc::new(Notify::new()), oneshot::channel());
        let (primary, resync_slot) = (hello.primary.clone(), Arc::new(ResyncStreamSlot::default()));
        let encoding = FrameEncoding { wire, compression: self.shared.options.compression };
        *current = Some(AdmittedPrimary {
            primary,
            epoch,
            encoding,
            resync_slot: resync_slot.clone(),
            stop: stop.clone(),
            ended,
        });
        drop(current);
        let welcome = Welcome {
            server: self.copy.server.clone(),
            copy: self.copy.local(),
            differing: self.copy.differing(&hello.primary),
            wire,
        };
        self.shared.status().source = Some((hello.primary.clone(), false));
        self.shared.tell(VolumeEvent::Primary { server: Some(hello.primary.clone()), epoch });
        let first = Body::Welcome(welcome);
        let (ended, leftovers) =
            self.serve(&hello.primary, (epoch, encoding), (first, Some(&*resync_slot)), duplex, &stop).await;
        resync_slot.end().await;
        self.shared.status().source = None;
        self.shared.tell(VolumeEvent::Primary { server: None, epoch });
        drop(ended_tx);
        leftovers.finish().await;
        ended
    }

    /// Serves the admitted primary's resync stream, which `token` identifies. The end of either stream ends
    /// both.
    pub async fn accept_beside(
        &self,
        primary: &ServerName,
        epoch: Epoch,
        token: &[u8],
        duplex: Duplex,
    ) -> StreamEnded {
        let found = {
            let current = self.current.lock().await;
            let admitted =
                current.as_ref().filter(|admitted| admitted.epoch == epoch && admitted.primary == *primary);
            admitted.and_then(|admitted| {
                admitted
                    .resync_slot
                    .begin(token)
                    .map(|signals| (admitted.encoding, admitted.stop.clone(), signals))
            })
        };
        let Some((encoding, first, (stop, ended_tx))) = found else {
            return StreamEnded("the resync stream belongs to no session".to_owned());
        };
        let (ended, _they_only_read) =
            self.serve(primary, (epoch, encoding), (Body::Answer { of: 1 }, None), duplex, &stop).await;
        first.notify_one();
        drop(ended_tx);
        ended
    }

    /// Whether this replica adopts the primary's size. Either the volume grew while this server was away, or
    /// it did not grow on the current primary, and then no client has seen the range beyond that one's end; or the
    /// replica is new, and has the size of its drive. One that has no room, or has writes that the primary lacks,
    /// is refused instead: a handshake must not lose data.
    async fn adopts_size(&self, hello: &Hello) -> bool {
        let own = self.copy.local();
        let is_not_ahead =
            matches!(hello.history.compare(&own.history), HistoryRelation::Same | HistoryRelation::Ahead);
        // Only the primary can tell a long absence from a split brain. Growing loses nothing in either case.
        let grows_after_absence =
            hello.geometry.size > own.geometry.size && hello.history.has_outlived(&own.history);
        own.geometry != hello.geometry
            && (is_not_ahead || grows_after_absence)
            && self.copy.measure().await.is_ok_and(|room| room >= hello.geometry.size)
    }

    fn check_admission(&self, hello: &Hello, resizes: bool) -> Result<u32, HandshakeRefusal> {
        if self.closed.load(Ordering::Acquire) {
            return Err(HandshakeRefusal::NoVolume(hello.volume.clone()));
        }
        let (primary, failed) = {
            let status = self.shared.status();
            (status.primary, status.disk_failed.clone())
        };
        let mut local = self.copy.local();
        if resizes {
            local.geometry = hello.geometry;
        }
        match (answer(&local, &self.copy.lineage, primary, self.shared.options.wires, hello), failed) {
            (Ok(_) | Err(HandshakeRefusal::NoDisk(_)), Some(why)) => Err(HandshakeRefusal::NoDisk(why)),
            (answer, _) => answer,
        }
    }
}
