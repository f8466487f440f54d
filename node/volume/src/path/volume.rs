//! The handle of a volume's data path. Calls to the primary's side run on the volume's thread, and the
//! operations that they start end in a [`VolumeEvent`].

use std::{
    collections::BTreeSet, future::Future, net::SocketAddr, pin::Pin, rc::Rc, sync::Arc, thread,
    time::Duration,
};

use futures::FutureExt;
use tasuki_core::{
    config::Acknowledge,
    ids::{Epoch, Generation, ServerName},
    mirror::{
        DiskState, LinkState, Role,
        geometry::SMALLEST_EXTENT,
        handshake::{Hello, LocalCopy},
        state::PeerMode,
    },
};
use tasuki_storage::volume::{Area, Management};
use tokio::{
    runtime::{Builder, LocalOptions, LocalRuntime},
    sync::{mpsc, oneshot},
};

use super::{
    copy::{DiskError, ReplicaStore},
    events::{PeerView, VolumeEvent, VolumeView},
    group::VolumeGroup,
    lacking::lacking,
    options::{Limits, Options, Shared},
    primary::Engine,
    secondary::ReplicaGate,
    stream::{Dialer, Duplex, StreamEnded},
    work,
};
use crate::block::{BlockError, Size, VolumeHandle};

mod report;

type EngineCall = Box<dyn FnOnce(Rc<Engine>) + Send>;
type Local<T> = Pin<Box<dyn Future<Output = T>>>;

/// Capacity of each request queue.
const QUEUE_DEPTH: usize = 1024;
const LAST_SAMPLES_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a call to the data path failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The disk failed.
    #[error("{0}")]
    Disk(String),
    /// It needs a peer that is unavailable.
    #[error("{0}")]
    Peer(String),
    /// That server is not configured to have a replica.
    #[error("{0} has no replica of this volume")]
    Stranger(ServerName),
    /// The volume's thread has ended.
    #[error("the data path of this volume has ended")]
    Ended,
}

impl From<DiskError> for PathError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error.why)
    }
}

/// The data path of one volume on this server.
pub struct Volume {
    copy: Arc<ReplicaStore>,
    shared: Arc<Shared>,
    gate: Arc<ReplicaGate>,
    calls: mpsc::UnboundedSender<EngineCall>,
}

impl Volume {
    /// Opens a replica as a secondary, and starts its thread. `peers` are the other servers with a replica.
    ///
    /// # Errors
    /// If the management area fails, or the thread cannot be started.
    pub fn open(
        data: Arc<dyn Area>,
        management: Management,
        peers: &BTreeSet<ServerName>,
        options: Options,
        dialer: Arc<dyn Dialer>,
    ) -> Result<(Arc<Self>, mpsc::UnboundedReceiver<VolumeEvent>), PathError> {
        let mut opened = ReplicaStore::open(data, management, peers).map_err(DiskError::from)?;
        opened.snapshots.yield_to(options.peer_timeout);
        let copy = Arc::new(opened);
        #[cfg(feature = "planted")]
        {
            let mut journal = copy.journal();
            journal.planted = options.planted;
            if options.slots < tasuki_core::mirror::geometry::LOG_SLOTS {
                journal.activity.set_limit(options.slots);
            }
        }
        let (events_tx, events) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared::new(options, events_tx));
        shared.status().disk_failed = copy.failed();
        let (calls, incoming) = mpsc::unbounded_channel();
        let (started, has_started) = std::sync::mpsc::channel();
        let (of_engine, engine_shared) = (copy.clone(), shared.clone());
        // With a `LocalSet`, each handover between its tasks and the runtime's would cost a poll of the kernel.
        let serve =
            move || match Builder::new_current_thread().enable_all().build_local(LocalOptions::default()) {
                Ok(runtime) => {
                    let _the_opener_waits = started.send(Ok(()));
                    run(runtime, of_engine, engine_shared, dialer, incoming);
                }
                Err(error) => drop(started.send(Err(DiskError::from(error)))),
            };
        thread::Builder::new().name(format!("vol-{}", copy.volume)).spawn(serve).map_err(DiskError::from)?;
        has_started.recv().map_err(|_| PathError::Ended)??;
        let gate = Arc::new(ReplicaGate::new(copy.clone(), shared.clone()));
        Ok((Arc::new(Self { copy, shared, gate, calls }), events))
    }

    /// The replica's state according to its management area, or `Failed` if its disk has failed since.
    #[must_use]
    pub fn copy(&self) -> LocalCopy {
        let mut copy = self.copy.local();
        if self.shared.status().disk_failed.is_some() || self.copy.metadata_failure().is_some() {
            copy.disk = DiskState::Failed;
        }
        copy
    }

    fn run_on_engine(&self, what: impl FnOnce(Rc<Engine>) + Send + 'static) {
        // The thread ends only with the handle.
        let _it_has_ended = self.calls.send(Box::new(what));
    }

    async fn call_engine<T: Send + 'static>(
        &self,
        what: impl FnOnce(Rc<Engine>) -> Local<T> + Send + 'static,
    ) -> Result<T, PathError> {
        let (answer, wait) = oneshot::channel();
        self.run_on_engine(move |engine| {
            work::work(async move {
                let _who_asked_is_gone = answer.send(what(engine).await);
            });
        });
        wait.await.map_err(|_| PathError::Ended)
    }

    /// Runs a future on the volume's thread, such as an export, whose requests then never change threads.
    pub fn spawn(&self, what: impl FnOnce() -> Local<()> + Send + 'static) {
        self.run_on_engine(move |_| {
            work::work(what());
        });
    }

    /// Ends any stream of an older epoch, applies or drops its frames, and stores the epoch durably (R31).
    ///
    /// # Errors
    /// If the management area fails.
    pub async fn store_epoch(&self, epoch: Epoch) -> Result<(), PathError> {
        let gate = self.gate.clone();
        let store = async move { gate.store_epoch(epoch).await };
        Ok(self.call_engine(|engine| async move { engine.store(|_| store).await }.boxed_local()).await??)
    }

    /// Starts a new generation, durably unless the disk has failed.
    ///
    /// # Errors
    /// If the management area fails.
    pub async fn store_step(&self, generation: Generation, by: &ServerName) -> Result<(), PathError> {
        let by = by.clone();
        let stored = self
            .call_engine(move |engine| async move { engine.store_step(generation, by).await }.boxed_local());
        Ok(stored.await??)
    }

    /// Persists a local disk failure, until an operator clears it. Call it once the registry no longer relies
    /// on this replica.
    ///
    /// # Errors
    /// If the management area fails too.
    pub async fn remember_failure(&self) -> Result<(), PathError> {
        self.run_on_engine(|engine| engine.group().give_up(&engine.copy));
        let failed = self.shared.status().disk_failed.clone();
        if let Some(why) = failed {
            self.copy.store_failure(why).await?;
        }
        Ok(())
    }

    /// Becomes primary: maintains the activity log, and serves requests. A current primary continues under
    /// the newer epoch.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn become_primary(&self, epoch: Epoch) -> Result<(), PathError> {
        Ok(self.call_engine(move |engine| async move { engine.begin(epoch).await }.boxed_local()).await??)
    }

    /// Connects to a peer, and reconnects until `disconnect`.
    pub fn connect(&self, peer: &ServerName, at: &[SocketAddr], epoch: Epoch) {
        let (peer, at) = (peer.clone(), at.to_vec());
        self.run_on_engine(move |engine| {
            if let Some(slot) = engine.slot(&peer) {
                engine.connect(slot, at, epoch);
            }
        });
    }

    /// Ends the stream, and stops reconnecting.
    pub fn disconnect(&self, peer: &ServerName) {
        self.with_peer(peer, |engine, slot| engine.disconnect(slot));
    }

    fn with_peer(&self, peer: &ServerName, what: impl FnOnce(&Rc<Engine>, usize) + Send + 'static) {
        let peer = peer.clone();
        self.run_on_engine(move |engine| {
            if let Some(slot) = engine.slot(&peer) {
                what(&engine, slot);
            }
        });
    }

    /// Sets a peer's mode. For `Required`, returns `true` only if the peer is in sync: connected, with this
    /// replica's history and an empty dirty map. Only then may "UpToDate" be proposed (R26). Nothing is sent
    /// on a new stream before this call.
    pub async fn set_peer(&self, peer: &ServerName, mode: PeerMode) -> bool {
        let peer = peer.clone();
        let set = self.call_engine(move |engine| {
            async move {
                match engine.slot(&peer) {
                    Some(slot) => engine.set_peer(slot, mode).await,
                    None => false,
                }
            }
            .boxed_local()
        });
        set.await.unwrap_or(false)
    }

    /// Starts a resync (R30). Writes go to the target once it has confirmed that it is `Inconsistent`.
    pub fn start_resync(&self, peer: &ServerName, full: bool, save: bool) {
        self.with_peer(peer, move |engine, slot| engine.start_resync(slot, full, save));
    }

    /// Pauses or resumes a resync.
    pub fn pause_resync(&self, peer: &ServerName, rest: bool) {
        self.with_peer(peer, move |engine, slot| engine.pause_resync(slot, rest));
    }

    /// Stops a resync. The extents that it did not copy stay dirty.
    pub fn stop_resync(&self, peer: &ServerName) {
        self.with_peer(peer, |engine, slot| engine.stop_work(slot));
    }

    /// Compares the replicas that are in sync, of which `peer` must be one, while writes continue. With `repair`, it is
    /// a [`Self::repair`] from the local one.
    pub fn verify(&self, peer: &ServerName, repair: bool) {
        let source = repair.then(|| self.copy.server.clone());
        self.with_peer(peer, move |engine, slot| engine.verify(slot, source));
    }

    /// Compares the replicas, saves the blocks that differ from those on `source`, and overwrites them.
    pub fn repair(&self, peer: &ServerName, source: &ServerName) {
        let source = source.clone();
        self.with_peer(peer, move |engine, slot| engine.verify(slot, Some(source)));
    }

    /// Applies at once, also to a running resync.
    pub fn set_limits(&self, limits: Limits) {
        *self.shared.limits() = limits;
        self.run_on_engine(|engine| engine.publish());
    }

    /// Sets the requests that wait for the peers (R33). Applies at once.
    pub fn set_acknowledge(&self, acknowledge: Acknowledge) {
        self.run_on_engine(move |engine| engine.acknowledge.set(acknowledge));
    }

    /// Sets the replicas, including this one, that must be in sync before a write is acknowledged (R63). Applies at once.
    pub fn set_min_replicas(&self, replicas: usize) {
        self.run_on_engine(move |engine| engine.set_min_replicas(replicas));
    }

    /// Sets the servers that have the other replicas, and the volumes with which this one stays at one moment (R51).
    pub fn set_topology(&self, peers: &BTreeSet<ServerName>, group: &Arc<VolumeGroup>) {
        let (peers, group) = (peers.clone(), group.clone());
        self.run_on_engine(move |engine| engine.set_topology(&peers, group));
    }

    /// Stops the running verifications. Each ends with `Verified`.
    pub fn stop_verify(&self) {
        self.run_on_engine(|engine| engine.stop_verify());
    }

    /// A peer's dirty ranges: offsets and lengths in bytes, in order.
    #[must_use]
    pub fn lacks(&self, peer: &ServerName) -> Vec<(u64, u64)> {
        let geometry = self.copy.geometry();
        let bytes = |extent: u64| (extent * geometry.extent).min(geometry.size);
        let spans = lacking(&self.copy, peer).into_iter();
        spans.map(|(first, end)| (bytes(first), bytes(end) - bytes(first))).collect()
    }

    /// A handle for exports and devices. Requests wait until this server is primary.
    #[must_use]
    pub fn door(&self) -> VolumeHandle {
        let (requests, incoming) = mpsc::channel(QUEUE_DEPTH);
        self.run_on_engine(move |engine| {
            work::work(engine.serve(incoming));
        });
        VolumeHandle { size: Size::of(self.copy.geometry().size), block: SMALLEST_EXTENT as u32, requests }
    }

    /// Grows the volume to the smallest data area in use, and returns its size in bytes. The caller must
    /// resize the exports and devices.
    ///
    /// # Errors
    /// If it is not primary here, waits for a peer, is resyncing or verifying, or a disk fails.
    pub async fn resize(&self) -> Result<u64, PathError> {
        self.call_engine(|engine| async move { engine.resize().await }.boxed_local()).await?
    }

    /// The long part of [`Self::resize`], which changes nothing that a client sees.
    ///
    /// # Errors
    /// As [`Self::resize`].
    pub async fn prepare_growth(&self) -> Result<(), PathError> {
        self.call_engine(|engine| async move { engine.prepare_growth().await.map(drop) }.boxed_local())
            .await?
    }

    /// Waits for all requests, and flushes both disks. Call it after the exports and devices are gone.
    ///
    /// # Errors
    /// If a disk failed.
    pub async fn quiet(&self) -> Result<(), PathError> {
        let quiet = self.call_engine(|engine| {
            async move {
                engine.quiet().await;
                engine.flush().await?;
                engine.confirm_last_checkpoint().await;
                Ok::<_, BlockError>(())
            }
            .boxed_local()
        });
        quiet.await?.map_err(|why| PathError::Disk(why.to_string()))
    }

    /// Continues without the local disk: reads and writes go through this peer (R27).
    ///
    /// # Errors
    /// If the peer is not connected.
    pub async fn go_diskless(&self, through: &ServerName) -> Result<(), PathError> {
        let peer = through.clone();
        let gone = self.call_engine(move |engine| {
            async move {
                match engine.slot(&peer) {
                    Some(slot) => engine.go_diskless(slot).await.map_err(PathError::Peer),
                    None => Err(PathError::Stranger(peer)),
                }
            }
            .boxed_local()
        });
        gone.await?
    }

    /// Fails all pending and future requests (R34).
    pub fn fail_io(&self) {
        self.run_on_engine(|engine| engine.fail());
    }

    /// Stops being primary: disconnects the peers, persists the dirty maps, and empties the activity log if
    /// both legs are flushed.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn become_secondary(&self) -> Result<(), PathError> {
        Ok(self.call_engine(|engine| async move { engine.end().await }.boxed_local()).await??)
    }

    /// Answers a primary's handshake, and serves it until its stream ends. Run it on the stream's runtime.
    pub async fn accept(&self, hello: Hello, duplex: Duplex) -> StreamEnded {
        let calls = self.calls.clone();
        let demote = move || {
            async move {
                let (answer, wait) = oneshot::channel();
                let call: EngineCall = Box::new(move |engine| {
                    work::work(async move {
                        engine.overthrown().await;
                        let _nobody_waits = answer.send(());
                    });
                });
                let _it_has_ended = calls.send(call);
                let _it_has_ended = wait.await;
            }
            .boxed()
        };
        self.gate.accept(hello, duplex, demote).await
    }

    /// Serves a primary's resync stream; see [`Self::accept`].
    pub(super) async fn accept_resync_stream(
        &self,
        primary: &ServerName,
        epoch: Epoch,
        token: &[u8],
        duplex: Duplex,
    ) -> StreamEnded {
        self.gate.accept_beside(primary, epoch, token, duplex).await
    }

    /// Pings the volume's thread, without a timeout.
    ///
    /// # Errors
    /// If it has ended.
    pub async fn answers(&self) -> Result<(), PathError> {
        self.call_engine(|_| async {}.boxed_local()).await
    }

    /// Stops accepting primaries, and samples the last writes.
    pub async fn close(&self) {
        self.run_on_engine(|engine| engine.group().leave(&engine.copy));
        self.gate.close().await;
        let evidence = async {
            self.gate.close_activity_log().await;
            self.copy.renew_samples().await;
            self.copy.update_checkpoint().await;
        };
        let _the_disk_may_hang = tokio::time::timeout(LAST_SAMPLES_TIMEOUT, evidence).await;
    }

    /// The volume's current status.
    #[must_use]
    pub fn view(&self) -> VolumeView {
        let status = self.shared.status().clone();
        let copy = self.copy();
        let role = if status.primary.is_some() { Role::Primary } else { Role::Secondary };
        let peers = match (&role, status.source) {
            (Role::Secondary, Some((server, syncs))) => vec![PeerView {
                dirty: self.copy.differing(&server) * copy.geometry.extent,
                link: if syncs { LinkState::SyncTarget } else { LinkState::Connected },
                mode: PeerMode::Absent,
                progress: None,
                server,
            }],
            (Role::Secondary, None) => Vec::new(),
            (Role::Primary, _) => {
                let mut peers = status.peers;
                for peer in &mut peers {
                    peer.dirty = self.copy.differing(&peer.server) * copy.geometry.extent;
                }
                peers
            }
        };
        VolumeView {
            role,
            disk: copy.disk,
            failed: status.disk_failed.or_else(|| self.copy.metadata_failure()),
            size: copy.geometry.size,
            epoch: copy.epoch,
            generation: copy.history.generation(),
            device: None, // filled in by the caller
            export: None,
            frozen: status.frozen,
            peers,
            counters: self.shared.counters.read(),
        }
    }
}

fn run(
    runtime: LocalRuntime,
    copy: Arc<ReplicaStore>,
    shared: Arc<Shared>,
    dialer: Arc<dyn Dialer>,
    mut calls: mpsc::UnboundedReceiver<EngineCall>,
) {
    runtime.block_on(async move {
        work::work(copy.clone().keep_samples_current());
        let engine = Engine::new(copy, shared.clone(), dialer);
        work::work(engine.clone().run_local_writes());
        work::work(engine.clone().keep_probing());
        work::work(engine.clone().keep_confirming_checkpoints());
        loop {
            tokio::select! {
                biased;
                why = work::wait_for_panic() => {
                    shared.tell(VolumeEvent::Ended { why });
                    return;
                }
                order = calls.recv() => match order {
                    Some(order) => work::run_catching(|| order(engine.clone())),
                    None => return,
                },
            }
        }
    });
    // A disk that hangs must not keep the thread.
    runtime.shutdown_background();
}
