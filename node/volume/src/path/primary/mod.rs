//! The primary's side: takes requests, writes both legs, and acknowledges. It all runs on the volume's
//! thread, so nothing here is shared between threads, and an atomic step is one without an `await`.
//!
//! | module | purpose |
//! |---|---|
//! | [`requests`] | reads and writes from exports and devices |
//! | [`local_writes`] | the local leg of each write |
//! | [`bad_blocks`] | reads around bad blocks, and their repair |
//! | [`trim`] | discards and zeroings |
//! | [`flight`] | writes in flight, and when they may be acknowledged |
//! | [`flush`] | flushes of both legs |
//! | [`flush_predictor`] | predicts whether a flush will follow a write |
//! | [`session`] | a session with a peer; its two streams are [`lane`]s, and [`resync_stream`] opens the second |
//! | [`resize`] | online resize |
//! | [`peers`] | connections to peers, and their replication modes |
//! | [`provenance`] | the write counters, which show that a replica was restored |
//! | [`checkpoint`] | tells two secondaries which writes they have in common |
//! | [`topology`] | changes of the peers, and keeping step with the group's other volumes |
//! | [`diskless`] | continuing through a peer after a local disk failure |

mod bad_blocks;
mod checkpoint;
mod diskless;
mod flight;
mod flush;
mod flush_predictor;
mod lane;
mod local_writes;
mod minimum;
mod peers;
mod provenance;
mod requests;
mod resize;
mod resync_stream;
mod session;
mod topology;
mod trim;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
};

use tasuki_core::{
    config::Acknowledge,
    ids::{Epoch, ServerName},
    mirror::{LinkState, geometry::Geometry, history::History, state::PeerMode},
};
use tokio::sync::{Notify, Semaphore};

pub(super) use self::checkpoint::InSyncPeer;
use self::{
    flight::Flight, flush_predictor::FlushPredictor, local_writes::LocalWriteQueue, minimum::Minimum,
    peers::Peer,
};
pub use self::{requests::Barrier, session::Session};
use super::{
    copy::{DiskError, ReplicaStore},
    events::{PeerView, VolumeEvent},
    group::VolumeGroup,
    options::{Shared, lacks},
    ranges::RangeLocks,
    stream::Dialer,
};
use crate::block::BlockError;

/// Bytes of requests that one permit stands for.
const BYTES_PER_PERMIT: usize = 4096;

/// Where reads and writes go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoRoute {
    /// To the local disk, and to peers.
    Own,
    /// Nowhere: the local disk has failed, and the cluster has not decided yet (R27).
    Nowhere,
    /// To a peer's disk only.
    Peer(usize),
}

/// The primary's side of one volume. It also exists on a secondary, where it serves no requests.
pub struct Engine {
    pub copy: Arc<ReplicaStore>,
    pub shared: Arc<Shared>,
    pub dialer: Arc<dyn Dialer>,
    pub ranges: RangeLocks,
    permits: Semaphore,
    /// One permit for each byte that may be trimmed or zeroed at a time.
    trim_permits: Semaphore,
    geometry: Cell<Geometry>,
    /// The epoch under which it is primary and serves requests.
    primary: Cell<Option<Epoch>>,
    pub peers: RefCell<Vec<Peer>>,
    group: RefCell<Arc<VolumeGroup>>,
    flights: RefCell<BTreeMap<u64, Flight>>,
    pub acknowledge: Cell<Acknowledge>,
    minimum: Minimum,
    /// The flights that are acknowledged already.
    writes_ahead: Cell<usize>,
    route: Cell<IoRoute>,
    /// The data's history, when the local disk cannot store it.
    diskless_history: RefCell<Option<History>>,
    /// All requests fail from now on (R34).
    failing: Cell<bool>,
    /// Requests in flight.
    requests_in_flight: Cell<u64>,
    /// Writes that the local disk has not completed.
    pending_local_writes: Cell<u64>,
    local_writes: LocalWriteQueue,
    /// Acknowledged writes, and their total latency in nanoseconds.
    write_latency: Cell<(u64, u64)>,
    /// A background flush is running.
    flushing: Cell<bool>,
    /// Predicts flushes.
    flush_predictor: Cell<FlushPredictor>,
    checkpoint_lock: tokio::sync::Mutex<()>,
    /// Wakes the callers of `until`.
    changed: Notify,
}

impl Engine {
    /// For a replica that was opened as a secondary.
    pub fn new(copy: Arc<ReplicaStore>, shared: Arc<Shared>, dialer: Arc<dyn Dialer>) -> Rc<Self> {
        let (geometry, peers) = {
            let journal = copy.journal();
            (journal.geometry, journal.legs.iter().map(|leg| Peer::new(leg.server.clone())).collect())
        };
        let permits = (shared.options.in_flight / BYTES_PER_PERMIT).max(FRAME_PERMITS as usize);
        let engine = Rc::new(Self {
            copy,
            dialer,
            ranges: RangeLocks::default(),
            permits: Semaphore::new(permits),
            trim_permits: Semaphore::new(trim::MAX_TRIM_BYTES as usize),
            geometry: Cell::new(geometry),
            primary: Cell::new(None),
            peers: RefCell::new(peers),
            group: RefCell::default(),
            flights: RefCell::default(),
            acknowledge: Cell::default(),
            minimum: Minimum::default(),
            writes_ahead: Cell::new(0),
            route: Cell::new(IoRoute::Own),
            diskless_history: RefCell::default(),
            failing: Cell::new(false),
            requests_in_flight: Cell::new(0),
            pending_local_writes: Cell::new(0),
            local_writes: LocalWriteQueue::default(),
            write_latency: Cell::new((0, 0)),
            flushing: Cell::new(false),
            flush_predictor: Cell::new(FlushPredictor::default()),
            checkpoint_lock: tokio::sync::Mutex::default(),
            changed: Notify::new(),
            shared,
        });
        engine.publish();
        engine
    }

    /// The index of a peer.
    pub fn slot(&self, peer: &ServerName) -> Option<usize> {
        self.peers.borrow().iter().position(|it| it.server == *peer)
    }

    /// Becomes primary under `epoch`: takes over the activity log, and serves requests. A current primary
    /// continues under the new epoch.
    pub async fn begin(&self, epoch: Epoch) -> Result<(), DiskError> {
        if self.route.get() == IoRoute::Own {
            self.store(move |copy| async move { copy.begin_primary(epoch).await }).await?;
        }
        self.failing.set(false);
        self.primary.set(Some(epoch));
        self.geometry.set(self.copy.geometry());
        self.changed();
        Ok(())
    }

    /// Writes metadata. A promotion does not wait for a disk that hangs, so that another server can take the group.
    pub async fn store<F>(&self, write: impl FnOnce(Arc<ReplicaStore>) -> F) -> Result<(), DiskError>
    where
        F: Future<Output = Result<(), DiskError>> + Send + 'static,
    {
        let write = write(self.copy.clone());
        if self.primary.get().is_some() { write.await } else { self.copy.unless_hung(write).await }
    }

    /// Probes the local disk until it has failed.
    pub async fn keep_probing(self: Rc<Self>) {
        loop {
            tokio::time::sleep(self.copy.probe_interval()).await;
            if self.shared.status().disk_failed.is_some() {
                return;
            }
            if let Err(why) = self.copy.probe().await.and_then(|()| self.copy.refuse_worn_out())
                && self.has_substitute()
            {
                self.disk_failed(&why);
            }
        }
    }

    /// Giving up the only replica that works would lose everything.
    fn has_substitute(&self) -> bool {
        let is_in_sync = |peer: &Peer| peer.mode == PeerMode::Required && peer.in_use();
        self.primary.get().is_some() && self.peers.borrow().iter().any(is_in_sync)
    }

    /// Waits until all accepted requests have completed. The caller has stopped sending them.
    pub async fn quiet(&self) {
        self.until(|| self.requests_in_flight.get() == 0).await;
    }

    /// Stops being primary: disconnects the peers, and persists the dirty maps and the activity log.
    pub async fn end(self: &Rc<Self>) -> Result<(), DiskError> {
        if self.primary.get().is_some() {
            // Requests that wait for a disconnected required peer, or for enough replicas, are failed below.
            let are_blocked = || !self.can_serve() || !self.has_enough_replicas();
            self.until(|| self.requests_in_flight.get() == 0 || are_blocked()).await;
            // Flush everything, so that the replicas are equal and the log can be emptied. Skip that if a
            // required peer is disconnected: the flush would wait for it, and its unflushed writes are in its
            // dirty map.
            tokio::select! {
                _a_disk_that_failed_was_told_of = self.flush() => {}
                () = self.until(|| !self.can_serve()) => {}
            }
        }
        self.fail();
        self.until(|| self.pending_local_writes.get() == 0).await;
        let peers = self.peers.borrow().len();
        for slot in 0..peers {
            self.hang_up(slot).await;
        }
        let was = self.primary.take();
        self.minimum.forget_writes();
        // The next term sets the modes of its own peers only. A peer that is removed meanwhile must not stay required.
        self.peers.borrow_mut().iter_mut().for_each(|peer| peer.mode = PeerMode::Absent);
        self.group().close(&self.copy.volume);
        self.publish();
        if was.is_none() || self.route.get() != IoRoute::Own {
            return Ok(());
        }
        self.copy.end_primary().await
    }

    pub fn has_own_disk(&self) -> bool {
        self.route.get() == IoRoute::Own
    }

    /// Another server is primary under a newer epoch, so no write of this one may reach a disk any more.
    pub async fn overthrown(self: &Rc<Self>) {
        self.fail();
        self.until(|| self.pending_local_writes.get() == 0).await;
        let peers = self.peers.borrow().len();
        for slot in 0..peers {
            self.hang_up(slot).await;
        }
        self.primary.set(None);
        self.group().close(&self.copy.volume);
        self.publish();
    }

    /// Fails all pending and future requests (R34).
    pub fn fail(&self) {
        if lacks!(self.shared.options, R34Waits) {
            return;
        }
        self.failing.set(true);
        self.fail_flights(BlockError::Io);
        self.changed();
    }

    /// Whether requests may proceed without a decision by the cluster.
    fn can_serve(&self) -> bool {
        let peers = self.peers.borrow();
        let through = match self.route.get() {
            IoRoute::Own => true,
            IoRoute::Nowhere => false,
            // With more than two replicas, that peer can be lost and marked outdated too.
            IoRoute::Peer(slot) => peers.get(slot).is_some_and(Peer::in_use),
        };
        self.primary.get().is_some()
            && through
            && peers.iter().all(|peer| peer.mode != PeerMode::Required || peer.in_use())
    }

    /// Waits until requests may proceed.
    async fn wait_until_serving(&self) -> Result<(), BlockError> {
        if self.failing.get() {
            return Err(BlockError::Io);
        }
        if !self.can_serve() {
            self.until(|| self.failing.get() || self.can_serve()).await;
        }
        if self.failing.get() { Err(BlockError::Io) } else { Ok(()) }
    }

    /// Waits until `is` holds, checking after each change.
    pub async fn until(&self, mut is: impl FnMut() -> bool) {
        loop {
            let change = self.changed.notified();
            tokio::pin!(change);
            change.as_mut().enable();
            if is() {
                return;
            }
            change.await;
        }
    }

    /// Wakes the waiters, and updates the status.
    pub fn changed(&self) {
        self.changed.notify_waiters();
        self.publish();
    }

    /// Wakes the waiters, without updating the status.
    pub fn look_again(&self) {
        self.changed.notify_waiters();
    }

    /// Updates the status, and the disk's timeout.
    pub fn publish(&self) {
        let (peers, configured) = (self.peers.borrow(), self.copy.journal().peers());
        // A new node must learn of a removed peer that its predecessor has not released (R46).
        let is_shown = |peer: &&Peer| configured.contains(&peer.server) || peer.mode != PeerMode::Absent;
        let views = peers.iter().filter(is_shown).map(|peer| PeerView {
            server: peer.server.clone(),
            link: peer.link(),
            mode: peer.mode,
            dirty: 0, // counted when it is asked for
            progress: peer.progress,
        });
        let views: Vec<PeerView> = views.collect();
        self.copy.watch_requests(self.shared.limits().disk_timeout, self.has_substitute());
        drop(peers);
        if self.primary.get().is_none() {
            self.shared.activity().outvoted.clear();
        }
        let mut status = self.shared.status();
        status.peers = views;
        status.primary = self.primary.get();
        status.frozen = self.primary.get().is_some() && !self.can_serve();
    }

    /// The local disk has failed. Reads and writes wait for the cluster's decision.
    pub fn disk_failed(&self, why: &DiskError) {
        if self.route.get() != IoRoute::Own {
            return;
        }
        self.route.set(IoRoute::Nowhere);
        self.shared.status().disk_failed = Some(why.why.clone());
        self.shared.tell(VolumeEvent::DiskFailed { why: why.why.clone() });
        self.changed();
    }

    /// Sets a peer's link state and progress in the status.
    pub fn set_progress(&self, slot: usize, link: Option<LinkState>, progress: Option<super::Progress>) {
        if let Some(peer) = self.peers.borrow_mut().get_mut(slot) {
            peer.sync_link = link;
            peer.progress = progress;
        }
        self.publish();
    }

    /// Acknowledged writes so far, and their total latency in nanoseconds.
    pub fn timed(&self) -> (u64, u64) {
        self.write_latency.get()
    }

    /// The session with a peer, if it is connected.
    pub fn session(&self, slot: usize) -> Option<Rc<Session>> {
        let peers = self.peers.borrow();
        peers.get(slot).and_then(|peer| peer.session.clone()).filter(|session| !session.is_over())
    }
}

/// Permits for one full frame, the largest piece of a request.
const FRAME_PERMITS: u32 = 256;
