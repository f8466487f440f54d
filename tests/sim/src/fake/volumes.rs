//! Fake mirrored volumes: the `Volumes` port with numbers as blocks. Link failures, crashes and disk failures
//! have the same effects as on real volumes, but every step is instantaneous.

mod path;
mod resync;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::ports::{
    Volumes,
    volumes::{OpenedVolume, VolumeError, VolumeEvent, VolumeSpec},
};
use tasuki_core::{
    ids::{Epoch, ServerName, VolumeName},
    mirror::{
        DiskState, Role, geometry::Geometry, handshake::LocalCopy, history::History, rollback::INCREMENTS,
        state::PeerMode, wire::WireVersions,
    },
};
use tokio::sync::mpsc;

use self::path::Path;
use super::wire::Wire;

/// Blocks of a volume.
pub const BLOCKS: usize = 256;
/// The network that carries mirror data.
const NETWORK: &str = "inter";

/// Identifies a replica.
type ReplicaKey = (ServerName, VolumeName);

/// All disks of the cluster; they outlive nodes.
pub struct Disks {
    inner: Mutex<Inner>,
    wire: Arc<Wire>,
}

#[derive(Default)]
struct Inner {
    copies: BTreeMap<ReplicaKey, Copy>,
    open: BTreeMap<ReplicaKey, OpenReplica>,
    lives: u64,
    resynced: u64,
    /// Servers that support other versions of the mirror protocol.
    wires: BTreeMap<ServerName, WireVersions>,
    /// Failed disks that work again once they are reopened.
    recovered: BTreeSet<(ServerName, VolumeName)>,
}

/// The durable state of a replica.
#[derive(Clone)]
struct Copy {
    blocks: Vec<u64>,
    epoch: Epoch,
    history: History,
    disk: DiskState,
    crashed: bool,
    /// The blocks that each peer lacks.
    dirty: BTreeMap<ServerName, BTreeSet<usize>>,
    /// Writes in flight.
    log: BTreeSet<usize>,
    /// The write counter (R50). Only a restore and a resync change it.
    counter: u64,
}

/// An open replica.
struct OpenReplica {
    /// Distinguishes two openings of the same replica.
    life: u64,
    /// Identifies the [`Path`] through which a node controls it; `None` while no node does (R46).
    claim: Option<u64>,
    spec: VolumeSpec,
    events: mpsc::UnboundedSender<VolumeEvent>,
    role: Role,
    device: bool,
    failed: bool,
    diskless: Option<ServerName>,
    min_replicas: usize,
    /// Each write in progress holds a clone.
    pending_writes: Arc<()>,
    modes: BTreeMap<ServerName, PeerMode>,
    /// On a primary: the peers that accepted its connection.
    met: BTreeMap<ServerName, ConnectedPeer>,
    calling: BTreeMap<ServerName, Arc<Task>>,
    resyncs: BTreeMap<ServerName, (Arc<Task>, bool)>,
}

/// A peer that accepted a primary's connection.
#[derive(Clone, Copy)]
struct ConnectedPeer {
    epoch: Epoch,
    /// Identifies the opening of the peer's replica.
    life: u64,
    /// The peer's write mode has been set since it connected.
    set: bool,
}

/// Repeats an attempt while it has to wait. `None` if it fails.
async fn retry(attempt: impl Fn() -> Tried) -> Option<()> {
    loop {
        match attempt() {
            Tried::Done => return Some(()),
            Tried::Failed => return None,
            Tried::Waits => tokio::time::sleep(Duration::from_millis(1)).await,
        }
    }
}

/// A task that is aborted on drop.
struct Task(tokio::task::JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Copy {
    fn blank() -> Self {
        Self {
            blocks: vec![0; BLOCKS],
            epoch: Epoch(0),
            history: History::default(),
            disk: DiskState::Consistent,
            crashed: false,
            dirty: BTreeMap::new(),
            log: BTreeSet::new(),
            counter: INCREMENTS.into(),
        }
    }

    fn local_copy(&self) -> LocalCopy {
        LocalCopy {
            geometry: Geometry::of(BLOCKS as u64 * 4096),
            epoch: self.epoch,
            disk: self.disk,
            history: self.history.clone(),
            crashed: self.crashed,
        }
    }

    /// The blocks that a peer may lack.
    fn differing(&self, peer: &ServerName) -> BTreeSet<usize> {
        self.dirty.get(peer).into_iter().flatten().chain(&self.log).copied().collect()
    }
}

impl Inner {
    fn speaks(&self, server: &ServerName) -> WireVersions {
        self.wires.get(server).copied().unwrap_or(WireVersions::OURS)
    }

    /// A secondary marks blocks as dirty for its peers, `except` some (R62).
    fn mark_for_others(&mut self, which: &ReplicaKey, except: &[ServerName], blocks: &BTreeSet<usize>) {
        let (Some(live), Some(copy)) = (self.open.get(which), self.copies.get_mut(which)) else { return };
        for peer in live.spec.peers.iter().filter(|peer| !except.contains(peer)) {
            copy.dirty.entry(peer.clone()).or_default().extend(blocks);
        }
    }

    fn is_set(&self, which: &ReplicaKey, peer: &ServerName) -> bool {
        self.open.get(which).and_then(|live| live.met.get(peer)).is_some_and(|met| met.set)
    }
}

impl OpenReplica {
    /// Closes the streams to the selected peers and reports their loss.
    fn lose(&mut self, which: impl Fn(&ServerName) -> bool, why: &str) {
        let lost: Vec<ServerName> = self.met.keys().filter(|peer| which(peer)).cloned().collect();
        for peer in lost {
            self.met.remove(&peer);
            let _gone = self.events.send(VolumeEvent::PeerLost { peer, why: why.to_owned() });
        }
        self.calling.retain(|peer, _| !which(peer));
        self.resyncs.retain(|peer, _| !which(peer));
    }
}

impl Disks {
    pub(super) fn new(wire: Arc<Wire>) -> Self {
        Self { inner: Mutex::default(), wire }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The volumes as one server's node sees them.
    #[must_use]
    pub fn of(self: &Arc<Self>, server: &ServerName) -> Arc<dyn Volumes> {
        Arc::new(OfServer { disks: self.clone(), server: server.clone() })
    }

    /// A server's node has died. Its mirror process keeps the volumes open for the next one (R46).
    pub(super) fn node_dies(&self, server: &ServerName) {
        self.inner()
            .open
            .iter_mut()
            .filter(|((of, _), _)| of == server)
            .for_each(|(_, live)| live.claim = None);
    }

    /// A server's mirror process has died, which closes all its volumes.
    pub(super) fn process_dies(&self, server: &ServerName) {
        self.inner().open.retain(|(of, _), _| of != server);
    }

    /// A server's guard has self-fenced: its volumes neither write nor answer.
    pub(super) fn self_fence(&self, server: &ServerName) {
        for ((of, _), live) in &mut self.inner().open {
            if of == server && live.role == Role::Primary {
                (live.failed, live.device) = (true, false);
                live.lose(|_| true, "everything here has ended");
            }
        }
    }

    /// Fails the disk under a volume.
    pub fn fail_disk(&self, server: &ServerName, volume: &str) {
        let which = (server.clone(), VolumeName::from(volume));
        let mut inner = self.inner();
        if let Some(copy) = inner.copies.get_mut(&which) {
            copy.disk = DiskState::Failed;
        }
        if let Some(live) = inner.open.get(&which) {
            let _gone = live.events.send(VolumeEvent::DiskFailed { why: "the disk was pulled".into() });
        }
    }

    /// Ends a disk's failure. An open replica does not notice.
    pub fn recover_disk(&self, server: &ServerName, volume: &str) {
        self.inner().recovered.insert((server.clone(), VolumeName::from(volume)));
    }

    /// Sets the mirror protocol versions that a server supports.
    pub fn install(&self, server: &ServerName, wires: WireVersions) {
        self.inner().wires.insert(server.clone(), wires);
    }

    /// Crashes a data path; I/O in flight is never answered.
    pub fn end_path(&self, server: &ServerName, volume: &str) {
        let ended = self.inner().open.remove(&(server.clone(), VolumeName::from(volume)));
        if let Some(live) = ended {
            let _gone = live.events.send(VolumeEvent::Ended { why: "a fault of its own".into() });
        }
    }

    /// Replaces a disk with an empty one.
    pub fn replace_disk(&self, server: &ServerName, volume: &str) {
        self.inner().copies.remove(&(server.clone(), VolumeName::from(volume)));
    }

    /// Takes a replica and its write counter back to before the first write.
    pub fn restore(&self, server: &ServerName, volume: &str) {
        if let Some(copy) = self.inner().copies.get_mut(&(server.clone(), VolumeName::from(volume))) {
            (copy.blocks, copy.counter) = (vec![0; BLOCKS], 0);
        }
    }

    /// The blocks of one replica.
    #[must_use]
    pub fn blocks(&self, server: &ServerName, volume: &str) -> Vec<u64> {
        let inner = self.inner();
        let copy = inner.copies.get(&(server.clone(), VolumeName::from(volume)));
        copy.map(|copy| copy.blocks.clone()).unwrap_or_default()
    }

    /// The listening addresses of an open replica.
    #[must_use]
    pub fn at(&self, server: &ServerName, volume: &str) -> Vec<SocketAddr> {
        let inner = self.inner();
        let live = inner.open.get(&(server.clone(), VolumeName::from(volume)));
        live.map(|live| live.spec.at.clone()).unwrap_or_default()
    }

    /// The total number of blocks copied by resyncs.
    #[must_use]
    pub fn resynced(&self) -> u64 {
        self.inner().resynced
    }

    /// The servers that have the volume's device. More than one is a safety violation.
    #[must_use]
    pub fn devices(&self, volume: &str) -> Vec<ServerName> {
        let inner = self.inner();
        let up =
            inner.open.iter().filter(|((_, of), live)| of.as_str() == volume && live.device && !live.failed);
        up.map(|((server, _), _)| server.clone()).collect()
    }

    /// Writes a block through the device on `server` and waits for completion. `None` if there is no device
    /// or the I/O fails.
    pub async fn write(&self, server: &ServerName, volume: &str, block: usize, value: u64) -> Option<()> {
        let which = (server.clone(), VolumeName::from(volume));
        let begin = |live: &OpenReplica| (live.life, live.pending_writes.clone());
        let (life, _pending) = self.inner().open.get(&which).filter(|live| live.device).map(begin)?;
        retry(|| self.try_write(&which, life, block, value)).await?;
        retry(|| self.try_acknowledge(&which, life)).await
    }

    /// A completed write waits until `min_replicas` replicas are in sync (R63).
    fn try_acknowledge(&self, which: &ReplicaKey, life: u64) -> Tried {
        let inner = self.inner();
        let live = inner.open.get(which).filter(|live| live.life == life && live.device && !live.failed);
        let Some(live) = live else { return Tried::Failed };
        let in_sync = live.modes.iter().filter(|(peer, mode)| {
            **mode == PeerMode::Required
                && inner.is_set(which, peer)
                && self.is_connected(&inner, which, peer)
        });
        let replicas = usize::from(live.diskless.is_none()) + in_sync.count();
        if replicas >= live.min_replicas { Tried::Done } else { Tried::Waits }
    }

    /// Reads a block through the device on `server`.
    #[must_use]
    pub fn read(&self, server: &ServerName, volume: &str, block: usize) -> Option<u64> {
        let which = (server.clone(), VolumeName::from(volume));
        let inner = self.inner();
        let live = inner.open.get(&which).filter(|live| live.device && !live.failed)?;
        let from = live.diskless.clone().unwrap_or(which.0);
        Some(inner.copies.get(&(from, which.1))?.blocks[block])
    }

    /// One attempt: writes both replicas at once, or waits for the state machine's decision (R26, R32).
    fn try_write(&self, which: &ReplicaKey, life: u64, block: usize, value: u64) -> Tried {
        let mut inner = self.inner();
        let Some(live) = inner.open.get(which).filter(|live| live.life == life) else { return Tried::Failed };
        if live.failed || !live.device {
            return Tried::Failed;
        }
        let (modes, diskless) = (live.modes.clone(), live.diskless.clone());
        let own_fails = inner.copies[which].disk == DiskState::Failed;
        if own_fails && diskless.is_none() {
            return Tried::Waits;
        }
        if let Some(copy) = inner.copies.get_mut(which) {
            copy.log.insert(block); // R29: before either leg
        }
        if diskless.is_none()
            && let Some(copy) = inner.copies.get_mut(which)
        {
            copy.blocks[block] = value;
        }
        let mut waits = false;
        let (mut written_peers, mut unwritten_peers) = (Vec::new(), Vec::new());
        for (peer, mode) in &modes {
            let reached = *mode != PeerMode::Absent
                && self.is_connected(&inner, which, peer)
                && inner.is_set(which, peer);
            if reached && let Some(copy) = inner.copies.get_mut(&(peer.clone(), which.1.clone())) {
                copy.blocks[block] = value;
                written_peers.push(peer.clone());
                if diskless.is_some() {
                    // R27: the side that has the data records what the other lacks.
                    copy.dirty.entry(which.0.clone()).or_default().insert(block);
                }
            } else if *mode == PeerMode::Required {
                waits = true;
            } else {
                unwritten_peers.push(peer.clone());
            }
        }
        let has_write: Vec<_> = written_peers.iter().chain([&which.0]).cloned().collect();
        for peer in written_peers {
            inner.mark_for_others(&(peer, which.1.clone()), &has_write, &[block].into());
        }
        let Some(copy) = inner.copies.get_mut(which) else { return Tried::Failed };
        if waits || diskless.as_ref().is_some_and(|through| unwritten_peers.contains(through)) {
            return Tried::Waits;
        }
        for peer in unwritten_peers {
            copy.dirty.entry(peer).or_default().insert(block);
        }
        copy.log.remove(&block);
        Tried::Done
    }

    /// Whether a primary's stream to a peer currently works.
    fn is_connected(&self, inner: &Inner, which: &ReplicaKey, peer: &ServerName) -> bool {
        let Some(met) = inner.open.get(which).and_then(|live| live.met.get(peer)) else { return false };
        let there = (peer.clone(), which.1.clone());
        let same = inner.open.get(&there).is_some_and(|live| live.life == met.life);
        let copy = inner.copies.get(&there);
        // R31: the receiver knows no newer epoch.
        let current = copy.is_some_and(|copy| copy.epoch == met.epoch && copy.disk != DiskState::Failed);
        same && current && self.wire.carries(&which.0, peer, NETWORK)
    }
}

enum Tried {
    Done,
    Waits,
    Failed,
}

struct OfServer {
    disks: Arc<Disks>,
    server: ServerName,
}

#[async_trait]
impl Volumes for OfServer {
    async fn open(&self, spec: VolumeSpec) -> Result<OpenedVolume, VolumeError> {
        let which = (self.server.clone(), spec.volume.clone());
        let (events, receiver) = mpsc::unbounded_channel();
        let mut inner = self.disks.inner();
        inner.lives += 1;
        let claim = inner.lives;
        if let Some(live) = inner.open.get_mut(&which) {
            assert!(live.claim.replace(claim).is_none(), "{which:?} was opened twice");
            live.events = events;
            let (life, adopted) = (live.life, Some(live.spec.clone()));
            let copy = inner.copies[&which].local_copy();
            let path = Path { disks: self.disks.clone(), which, life, claim: Some(claim), adopted };
            return Ok(OpenedVolume { path: Arc::new(path), copy, events: receiver });
        }
        if !inner.copies.contains_key(&which) {
            if !spec.may_be_new {
                return Err(VolumeError::Lost(spec.config.metadata));
            }
            inner.copies.insert(which.clone(), Copy::blank());
        }
        if inner.recovered.remove(&which) {
            inner.copies.entry(which.clone()).and_modify(|copy| copy.disk = DiskState::Consistent);
        }
        if let Some(copy) = inner.copies.get_mut(&which).filter(|_| spec.start_over && !spec.is_forced()) {
            (copy.disk, copy.history, copy.crashed) = (DiskState::Inconsistent, History::default(), false);
        }
        let copy = inner.copies[&which].local_copy();
        let live = OpenReplica {
            life: claim,
            claim: Some(claim),
            spec,
            events,
            role: Role::Secondary,
            device: false,
            failed: false,
            diskless: None,
            min_replicas: 1,
            pending_writes: Arc::default(),
            modes: BTreeMap::new(),
            met: BTreeMap::new(),
            calling: BTreeMap::new(),
            resyncs: BTreeMap::new(),
        };
        inner.open.insert(which.clone(), live);
        let path = Path { disks: self.disks.clone(), which, life: claim, claim: Some(claim), adopted: None };
        Ok(OpenedVolume { path: Arc::new(path), copy, events: receiver })
    }
}
