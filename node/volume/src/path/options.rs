//! The settings of a volume's data path, and the state that its parts share.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tasuki_core::{
    config::Compression,
    ids::{Epoch, ServerName, VolumeName},
    mirror::{report::Latency, wire::WireVersions},
};
use tokio::sync::mpsc;

use super::events::{PeerView, VolumeCounters, VolumeEvent};

/// Tells whether new requests must wait, because this server has no lease (R43).
#[derive(Clone, Default)]
pub struct IoHold(Option<Arc<dyn Fn() -> bool + Send + Sync>>);

impl IoHold {
    pub fn new(is_held: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(is_held)))
    }

    pub(super) fn is_held(&self) -> bool {
        self.0.as_ref().is_some_and(|is_held| is_held())
    }
}

impl fmt::Debug for IoHold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("IoHold").field(&self.is_held()).finish()
    }
}

#[derive(Clone, Debug)]
pub struct Options {
    /// A peer that does not answer for this long is reported as slow. Zero means never.
    pub peer_timeout: Duration,
    /// With a zero `peer_timeout`: a peer that does not answer for this long is reported as awaited.
    pub awaited: Duration,
    /// The minimum resync rate, in bytes per second.
    pub resync_floor: u64,
    /// The maximum resync rate, in bytes per second. Zero means no limit.
    pub resync_ceiling: u64,
    /// A disk that does not answer for this long hangs; the primary's has failed, if a peer is in sync. Zero means never.
    pub disk_timeout: Duration,
    pub compression: Compression,
    /// The supported protocol versions.
    pub wires: WireVersions,
    /// The directory where the losing replica of a split brain is saved before it is overwritten.
    pub saved: PathBuf,
    /// Maximum bytes of requests in flight.
    pub in_flight: usize,
    /// Pause between connection attempts to a peer.
    pub redial: Duration,
    pub hold: IoHold,
    /// A safety rule that a test disables.
    #[cfg(feature = "planted")]
    pub planted: Option<Planted>,
    /// A lower capacity of the activity log, in regions, for tests that fill it.
    #[cfg(feature = "planted")]
    pub slots: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            peer_timeout: Duration::from_secs(10),
            awaited: Duration::from_secs(10),
            resync_floor: 10 * 1024 * 1024,
            resync_ceiling: 0,
            disk_timeout: Duration::from_secs(30),
            compression: Compression::None,
            wires: WireVersions::OURS,
            saved: PathBuf::from("/var/lib/tasuki/saved"),
            in_flight: 64 * 1024 * 1024,
            redial: Duration::from_millis(500),
            hold: IoHold::default(),
            #[cfg(feature = "planted")]
            planted: None,
            #[cfg(feature = "planted")]
            slots: tasuki_core::mirror::geometry::LOG_SLOTS,
        }
    }
}

/// The [`Options`] that can change while the volume is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub resync_floor: u64,
    pub resync_ceiling: u64,
    pub disk_timeout: Duration,
}

/// An injected bug that disables one safety rule, to check that a test notices.
#[cfg(feature = "planted")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// R26: a peer counts as in sync although its stream has ended.
    R26Blind,
    /// R27: the extents that a diskless primary lacks are not recorded.
    R27NoRecord,
    /// R29: writes start before their region is in the activity log.
    R29NoLog,
    /// R29: a region is evicted from a full log before its writes are durable on every disk.
    R29LeavesEarly,
    /// R29: a lost peer's unflushed writes are forgotten.
    R29ForgetUnflushed,
    /// R30: only the source's map is copied.
    R30NoUnion,
    /// R30: resync blocks and writes to the same range do not exclude each other.
    R30NoExclusion,
    /// R31: an older primary's stream is not ended.
    R31OlderFrames,
    /// R32: a flush completes after the local flush alone.
    R32OwnOnly,
    /// R33: a write is acknowledged as soon as it is sent to the peer.
    R33Early,
    /// R34: pending requests keep waiting when the volume stands down.
    R34Waits,
}

impl Options {
    /// Whether a test has disabled this rule.
    #[cfg(feature = "planted")]
    #[must_use]
    pub fn lacks(&self, rule: Planted) -> bool {
        self.planted == Some(rule)
    }
}

/// Whether a test has disabled a rule: `lacks!(options, R29NoLog)`.
macro_rules! lacks {
    ($options:expr, $rule:ident) => {{
        #[cfg(feature = "planted")]
        let lacks = $options.lacks($crate::path::Planted::$rule);
        #[cfg(not(feature = "planted"))]
        let lacks = false;
        lacks
    }};
}
pub(super) use lacks;

/// State shared by all parts of one volume.
pub struct Shared {
    pub options: Options,
    /// Events for the volume's owner.
    pub events: mpsc::UnboundedSender<VolumeEvent>,
    pub counters: Counters,
    /// The writes, flushes, repairs and resizes that are in progress or held.
    pub(super) pending_writes: AtomicUsize,
    status: Mutex<Status>,
    limits: Mutex<Limits>,
    activity: Mutex<PrimaryActivity>,
}

/// The sessions' part of a [`ReplicaReport`](tasuki_core::mirror::report::ReplicaReport).
#[derive(Debug, Default)]
pub(super) struct PrimaryActivity {
    pub peer_latency: BTreeMap<ServerName, Arc<Mutex<Latency>>>,
    /// The volumes that each peer's resync waits for.
    pub waits_for: BTreeMap<ServerName, Vec<VolumeName>>,
    pub growth: Option<(u64, u64)>,
    pub needed_size: Option<u64>,
    pub peers_on_changed_devices: BTreeSet<ServerName>,
    /// The replicas that differed from the majority in the last verification of this term.
    pub outvoted: BTreeSet<ServerName>,
}

/// The volume's state, for status output.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The epoch under which it is primary.
    pub primary: Option<Epoch>,
    /// Why its disk failed.
    pub disk_failed: Option<String>,
    /// Peers, as a primary sees them.
    pub peers: Vec<PeerView>,
    /// On a secondary: the connected primary, and whether it is resyncing this replica.
    pub source: Option<(ServerName, bool)>,
    /// Writes wait for a lost replica, or for the cluster to continue without it.
    pub frozen: bool,
}

impl Shared {
    pub fn new(options: Options, events: mpsc::UnboundedSender<VolumeEvent>) -> Self {
        let Options { resync_floor, resync_ceiling, disk_timeout, .. } = options;
        let limits = Mutex::new(Limits { resync_floor, resync_ceiling, disk_timeout });
        Self {
            options,
            events,
            counters: Counters::default(),
            pending_writes: AtomicUsize::new(0),
            status: Mutex::default(),
            limits,
            activity: Mutex::default(),
        }
    }

    pub(super) fn activity(&self) -> MutexGuard<'_, PrimaryActivity> {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the current limits, which supersede those in the options.
    pub fn limits(&self) -> MutexGuard<'_, Limits> {
        self.limits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Emits an event, even if the receiver is gone.
    pub fn tell(&self, event: VolumeEvent) {
        tracing::debug!(?event, "volume");
        let _nobody_listens_any_more = self.events.send(event);
    }

    /// Locks the status.
    pub fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Default)]
pub struct Counters {
    pub reads: AtomicU64,
    pub writes: AtomicU64,
    pub flushes: AtomicU64,
    pub read_bytes: AtomicU64,
    pub written_bytes: AtomicU64,
    pub in_flight: AtomicU64,
    pub sent_bytes: AtomicU64,
    pub received_bytes: AtomicU64,
}

impl Counters {
    pub fn add(counter: &AtomicU64, more: u64) {
        counter.fetch_add(more, Ordering::Relaxed);
    }

    pub fn read(&self) -> VolumeCounters {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        VolumeCounters {
            reads: get(&self.reads),
            writes: get(&self.writes),
            flushes: get(&self.flushes),
            read_bytes: get(&self.read_bytes),
            written_bytes: get(&self.written_bytes),
            in_flight: get(&self.in_flight),
            sent_bytes: get(&self.sent_bytes),
            received_bytes: get(&self.received_bytes),
        }
    }
}
