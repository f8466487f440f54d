//! The status of a mirrored disk and its replicas, as the front ends get it.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tasuki_actors::{
    ohas::mirrors::MirrorView,
    ports::volumes::{PeerView, Progress, VerifyReport, VolumeCounters},
};
use tasuki_core::{
    ids::{Epoch, Generation, GroupName, ServerName, VolumeName},
    mirror::{Colour, DiskState, LinkState, Role as CopyRole, state::PeerMode},
    time::WallTime,
};

/// One mirrored disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeStatus {
    pub name: VolumeName,
    pub group: GroupName,
    /// Its size in bytes; zero when it was never opened.
    pub size: u64,
    /// The server that has it open.
    pub owner: Option<ServerName>,
    /// Grows with each opening.
    pub epoch: Epoch,
    /// Identifies the history of its data.
    pub generation: Generation,
    /// The servers whose replicas are up to date.
    pub good: Vec<ServerName>,
    /// The last time that an outdated replica was forced into use.
    pub forced: Option<ForcedStatus>,
    /// One for each server of its group, in that order.
    pub copies: Vec<CopyStatus>,
    /// When the last complete verification ended; `None` below feature level 13.
    #[serde(default)]
    pub verified_at: Option<WallTime>,
    /// The ranges in which a verification found the replicas to differ, until they are repaired: offsets and
    /// lengths in bytes.
    #[serde(default)]
    pub different: Vec<(u64, u64)>,
}

/// Records that an operator forced the use of a replica that was not known to be up to date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForcedStatus {
    /// The server of the forced replica.
    pub server: ServerName,
    /// The replicas that were up to date then.
    pub instead_of: Vec<ServerName>,
    pub at: WallTime,
}

/// One server's replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStatus {
    pub server: ServerName,
    /// The data area.
    pub data: PathBuf,
    /// The metadata area.
    pub metadata: PathBuf,
    /// Its server's report; `None` if the server does not respond.
    pub here: Option<LocalReplica>,
    /// Why there is no report.
    pub silent: String,
    /// The replication link's state, merged from both ends.
    pub link: LinkState,
    /// Its colour, as in CLUSTERPRO's Mirror Disk Helper.
    pub colour: Colour,
    /// Bytes that it lacks, according to the primary.
    pub dirty: Option<u64>,
    /// A running resync into it, or a verification.
    pub progress: Option<ProgressView>,
}

/// A replica, as reported by its own server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalReplica {
    pub volume: VolumeName,
    pub role: CopyRole,
    pub disk: DiskState,
    /// Size in bytes.
    pub size: u64,
    /// The epoch that it knows.
    pub epoch: Epoch,
    /// Identifies the history of its data.
    pub generation: Generation,
    pub device: Option<PathBuf>,
    /// The socket of its NBD export.
    pub export: Option<PathBuf>,
    /// Writes wait for a decision.
    pub frozen: bool,
    /// Why it is not open.
    pub problem: String,
    /// The other replicas; on a secondary, the primary's.
    pub peers: Vec<PeerStatus>,
    /// I/O since it was opened.
    pub counters: Counters,
    /// The result of the last verification.
    pub verified: Option<VerifyResult>,
}

/// Another server's replica, as seen by the local data path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    pub server: ServerName,
    pub link: LinkState,
    /// How writes treat it.
    pub mode: PeerMode,
    /// Bytes that it lacks.
    pub dirty: u64,
    /// A running resync or verification.
    pub progress: Option<ProgressView>,
}

/// The progress of a resync or verification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgressView {
    /// Bytes to process.
    pub total: u64,
    /// Bytes processed.
    pub done: u64,
    /// Bytes of those that had to be sent.
    pub sent: u64,
    /// The recent rate, in bytes per second.
    pub rate: u64,
    /// The estimated time left.
    pub remaining_ms: Option<u64>,
}

/// A volume's I/O since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    pub reads: u64,
    pub writes: u64,
    pub flushes: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Bytes of writes in flight.
    pub in_flight: u64,
}

/// The result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyResult {
    /// The peer that was compared; `None` if there were several.
    pub server: Option<ServerName>,
    /// Bytes compared.
    pub compared: u64,
    /// Spans that differ: offset and length in bytes.
    pub different: Vec<(u64, u64)>,
    /// They have been overwritten.
    pub repaired: bool,
    /// The image of the overwritten blocks, on the server that reports this.
    #[serde(default)]
    pub saved: Option<PathBuf>,
    /// Why it ended early.
    pub problem: String,
}

impl From<Progress> for ProgressView {
    fn from(progress: Progress) -> Self {
        Self {
            total: progress.total,
            done: progress.done,
            sent: progress.sent,
            rate: progress.rate,
            remaining_ms: progress.remaining.and_then(|left| u64::try_from(left.as_millis()).ok()),
        }
    }
}

impl From<PeerView> for PeerStatus {
    fn from(peer: PeerView) -> Self {
        let progress = peer.progress.map(ProgressView::from);
        Self { server: peer.server, link: peer.link, mode: peer.mode, dirty: peer.dirty, progress }
    }
}

impl From<VolumeCounters> for Counters {
    fn from(counters: VolumeCounters) -> Self {
        Self {
            reads: counters.reads,
            writes: counters.writes,
            flushes: counters.flushes,
            read_bytes: counters.read_bytes,
            written_bytes: counters.written_bytes,
            in_flight: counters.in_flight,
        }
    }
}

impl From<VerifyReport> for VerifyResult {
    fn from(report: VerifyReport) -> Self {
        Self {
            server: report.peer,
            compared: report.compared,
            different: report.different,
            repaired: report.repaired,
            saved: report.saved,
            problem: report.problem.unwrap_or_default(),
        }
    }
}

impl From<MirrorView> for LocalReplica {
    fn from(view: MirrorView) -> Self {
        let verified = view.verified.map(VerifyResult::from);
        let problem = view.problem.unwrap_or_default();
        let Some(path) = view.path else {
            return Self {
                volume: view.volume,
                role: CopyRole::Secondary,
                disk: view.disk,
                size: 0,
                epoch: Epoch(0),
                generation: Generation(0),
                device: None,
                export: None,
                frozen: false,
                problem,
                peers: Vec::new(),
                counters: Counters::default(),
                verified,
            };
        };
        Self {
            volume: view.volume,
            role: path.role,
            disk: view.disk,
            size: path.size,
            epoch: path.epoch,
            generation: path.generation,
            device: path.device,
            export: path.export,
            frozen: path.frozen,
            problem,
            peers: path.peers.into_iter().map(PeerStatus::from).collect(),
            counters: path.counters.into(),
            verified,
        }
    }
}
