//! The traits through which actors reach the outside. `node` implements them, and `tests` has fakes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::{AtLeaseEnd, FenceConfig, GroupConfig, ResourceKind, profile::Profile},
    group::{
        isolation::{IsolationPolicy, IsolationStatus, units::FreezeObstacle},
        resume::ResumeOrder,
    },
    ids::{
        BootId, Epoch, FenceName, Fingerprint, GroupName, Incarnation, NetworkName, ResourceName, ServerName,
    },
    membership::{hang::WatchedComponent, tie_break::Record},
    registry::{leftovers::Leftovers, state::AfterStop},
    time::{Timestamp, WallTime},
};
use tokio::sync::{mpsc, oneshot, watch};

pub mod probes;
pub mod volumes;

pub use probes::Prober;
pub use volumes::{NoVolumes, Volumes};

/// The clocks of this machine.
pub trait Clock: Send + Sync + 'static {
    /// `CLOCK_BOOTTIME`, in nanoseconds.
    fn now(&self) -> Timestamp;
    /// Milliseconds since 1970, for display.
    fn wall(&self) -> WallTime;
    /// The kernel's boot id.
    fn boot_id(&self) -> BootId;
}

/// How a call to a peer failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PeerError {
    /// No connection on any path: the request was not sent.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The connection broke during the call: the peer may have executed it, or may yet (R13).
    #[error("the connection broke: {0}")]
    Broken(String),
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    /// The peer answered with an error.
    #[error("refused: {0}")]
    Refused(String),
}

/// The calls that servers make to each other. Bodies are opaque to the transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerMethod {
    Append,
    Vote,
    PreVote,
    TransferLeader,
    /// A whole Raft snapshot (large; sent in chunks).
    Snapshot,
    /// A registry proposal, forwarded to the leader.
    Propose,
}

/// Where a peer can be reached: all its addresses, in order of heartbeat priority.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerAddress {
    pub server: ServerName,
    /// Its gRPC addresses, best first.
    pub addresses: Vec<IpAddr>,
    pub port: u16,
}

/// Authenticated calls to peers, over every path that works (R21).
#[async_trait]
pub trait PeerTransport: Send + Sync + 'static {
    /// Sends `body`, waits for the answer at most `ttl`. A call that gets no answer on one path
    /// is repeated on the next one within `ttl`: all methods are idempotent.
    async fn call(
        &self,
        to: &PeerAddress,
        method: PeerMethod,
        body: Bytes,
        ttl: Duration,
    ) -> Result<Bytes, PeerError>;

    /// The fingerprint of the key that authenticates this server's calls, if any.
    fn key(&self) -> Option<Fingerprint> {
        None
    }
}

/// One datagram between two servers on one heartbeat path.
#[derive(Clone, Debug)]
pub struct Datagram {
    /// The authenticated sender.
    pub from: ServerName,
    pub path: NetworkName,
    pub body: Bytes,
}

/// Datagrams on the heartbeat paths, authenticated with the cluster's link key and cluster ID (R24). They may
/// be lost, delayed or duplicated.
pub trait LinkSocket: Send + Sync + 'static {
    /// Sends one datagram, dropping it rather than blocking.
    fn send(&self, to: &ServerName, path: &NetworkName, body: &[u8]);
    /// Updates the peers' addresses after a configuration change.
    fn set_peers(&self, peers: BTreeMap<ServerName, BTreeMap<NetworkName, IpAddr>>);
    /// The receiver of incoming datagrams; can be taken once.
    fn incoming(&self) -> Option<mpsc::Receiver<Datagram>>;
}

/// The guard process (see `node/system/src/guard`), which enforces lease expiry independently of the node.
#[async_trait]
pub trait Guard: Send + Sync + 'static {
    /// Extends the lease to `end` (boot clock).
    fn renew(&self, end: Timestamp);
    /// The expiry of the guard's lease, if it is still valid; running resources may then be adopted (R6).
    fn lease_end(&self) -> Option<Timestamp>;
    /// Whether the guard held no lease when it started this node, and so had ensured that nothing from
    /// earlier nodes runs. `false` if unknown.
    fn held_nothing(&self) -> bool {
        false
    }
    /// The timeout of the guard's armed watchdog, if any.
    fn watchdog(&self) -> Option<Duration> {
        None
    }
    /// Reports progress of a part of the node. The guard considers a part hung after a lease without a
    /// report.
    fn alive(&self, _part: WatchedComponent) {}
    /// Reports a hung part of the node; the guard takes the configured action.
    fn hangs(&self, part: WatchedComponent, why: &str) {
        self.stand_down(&format!("{part} {why}"));
    }
    /// The policy of the node that this one replaces under a lease. Valid until [`set_policy`](Self::set_policy).
    fn inherited_policy(&self) -> Option<IsolationPolicy> {
        None
    }
    /// Says how to isolate the resources at lease expiry (R43). `unchanged`: the previous call had the same policy.
    /// Returns whether it is in force, which it is not while the guard isolates by an earlier one.
    ///
    /// # Errors
    /// When it cannot be handed over. The guard then stops everything at lease expiry.
    fn set_policy(&self, _policy: &IsolationPolicy, _unchanged: bool) -> Result<bool, String> {
        Ok(true)
    }
    /// Follows the guard's isolations. The default is for a guard that cannot isolate.
    fn isolation(&self) -> watch::Receiver<IsolationStatus> {
        watch::Sender::default().subscribe()
    }
    /// Says which resources must stay isolated in the next resume, if their dependencies were stopped (R48).
    fn set_resume_order(&self, _order: &ResumeOrder) {}
    /// Whether each of the group's resources that should have had processes did, when the last isolation began.
    /// `None` if the guard does not tell.
    fn had_processes(&self, _group: &GroupName) -> Option<BTreeMap<ResourceName, bool>> {
        None
    }
    /// Asks to end an isolation and thaw the groups of the latest policy. `until` is the expiry of a lease that was
    /// held before that policy's registry was read.
    fn resume(&self, _id: u64, _until: Timestamp) {}
    /// Ends the lease now, with nothing left running. Returns once the guard has acknowledged it (R7).
    async fn end_lease(&self) -> Result<(), String>;
    /// Self-fences: stops all resources and this node, as at lease expiry. The guard then starts a new node.
    fn stand_down(&self, why: &str);
    /// Resets the machine at once, without stopping anything. Falls back to `stand_down` if that is not
    /// permitted.
    fn reset(&self, why: &str);
    /// Announces a planned stop and its follow-up action, or cancels it with `None`. If the node dies before
    /// it has left, the guard completes the stop and runs the action.
    fn leaves(&self, _after: Option<AfterStop>) {}
    /// After a clean stop: the guard exits, or reboots or powers off the machine.
    fn leave(&self, after: AfterStop);
}

/// The parameters of a resource operation.
#[derive(Clone, Debug)]
pub struct ResourceRequest {
    /// The group's original name, which a rename does not change.
    pub group: GroupName,
    pub resource: ResourceName,
    /// The group's ownership epoch.
    pub epoch: Epoch,
    /// The resource's configuration, resolved for this server.
    pub kind: ResourceKind,
    /// The `CLP_*` variables.
    pub environment: BTreeMap<String, String>,
    /// The guard's action at lease expiry, recorded when the resource starts.
    pub at_lease_end: AtLeaseEnd,
    /// This is a failover from a lost server, whose kernel may still answer for the address (R36). Otherwise
    /// an address in use belongs to a foreign host.
    pub after_loss: bool,
}

/// Why a resource operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentError {
    #[error("{what} ran longer than {limit:?}")]
    Timeout {
        /// The step that timed out.
        what: String,
        limit: Duration,
    },
    /// The text includes the end of the output.
    #[error("{0}")]
    Failed(String),
    /// Retrying on this server cannot succeed.
    #[error("{0}")]
    Unfit(String),
    /// No server can succeed with this configuration.
    #[error("{0}")]
    Misconfigured(String),
}

/// The result of applying a new configuration to a running resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reload {
    /// Applied.
    Taken,
    /// Already in effect.
    Known,
    /// Not applied; the resource keeps its old configuration.
    NotTaken,
    /// Not applied; the resource should be restarted.
    ByAStart,
}

/// Whether a resource runs here.
#[derive(Debug)]
pub enum RunStatus {
    /// If the agent can detect an exit, the receiver then resolves with a description.
    Running(Option<oneshot::Receiver<String>>),
    Stopped,
}

/// The resources that act, or did act, outside their cgroups (R47).
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ContainmentReport {
    /// The guard could not end these.
    pub uncontained: BTreeSet<(GroupName, ResourceName)>,
    /// A process that looks like each of these runs here, whether the resource does or not.
    pub lookalikes: BTreeSet<(GroupName, ResourceName)>,
    /// The processes that were moved into a cgroup or found outside since the last report, one sentence each.
    pub recaptured: Vec<((GroupName, ResourceName), String)>,
    /// The name of a daemon that ends with each of these resources, although others may use it.
    pub undeclared_daemons: BTreeMap<(GroupName, ResourceName), String>,
    /// For each active systemd unit, what keeps the guard from freezing it.
    pub freeze_obstacles: BTreeMap<ResourceName, Option<FreezeObstacle>>,
}

/// Starts, stops and probes resources (native, or child processes in the resource's cgroup).
#[async_trait]
pub trait ResourceAgent: Send + Sync + 'static {
    /// Starts the resource and resolves when it is up. A running resource is adopted unchanged. The receiver,
    /// if any, resolves when the resource exits on its own; the caller may drop it.
    async fn start(&self, order: &ResourceRequest) -> Result<Option<oneshot::Receiver<String>>, AgentError>;
    /// Stops the resource and resolves when nothing of it runs.
    async fn stop(&self, order: &ResourceRequest) -> Result<(), AgentError>;
    /// Applies the new configuration to the running resource, if that is possible without a restart.
    async fn reload(&self, _order: &ResourceRequest) -> Result<Reload, AgentError> {
        Ok(Reload::NotTaken)
    }
    /// Notifies the agent of a failed promotable instance of the recovery described in the environment.
    /// Returns whether that brought the instance back.
    async fn recover(&self, _order: &ResourceRequest) -> Result<bool, AgentError> {
        Ok(false)
    }
    /// Watches for a missing external prerequisite, such as a link or an interface. Call it before a start or
    /// probe. A start waits for the prerequisite, and a running resource stays up. `None` if the resource has
    /// no such prerequisite.
    fn missing(&self, _order: &ResourceRequest) -> Option<watch::Receiver<Option<String>>> {
        None
    }
    /// Drains the warnings of the last start or stop.
    fn remarks(&self, _group: &GroupName, _resource: &ResourceName) -> Vec<String> {
        Vec::new()
    }
    /// Checks whether the resource runs here, and adopts it if so. Never starts or stops anything.
    async fn probe(&self, order: &ResourceRequest) -> Result<RunStatus, AgentError>;
    /// Whether an instance that this server did not start is running here. Changes nothing.
    ///
    /// # Errors
    /// When the answer is inconclusive.
    async fn is_running_unmanaged(&self, _request: &ResourceRequest) -> Result<bool, AgentError> {
        Ok(false)
    }

    /// Whether a resource's shared disk is mounted here, but not by Tasuki. Never touches the disk. A mount that
    /// `was_found` before counts until the kernel has ended it, also after a lazy unmount.
    async fn has_foreign_mount(
        &self,
        _request: &ResourceRequest,
        _was_found: bool,
    ) -> Result<bool, AgentError> {
        Ok(false)
    }
    /// Stops an instance that this server did not start.
    async fn stop_unmanaged(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        self.stop(request).await
    }
    /// Whether the resource runs here without a start, because another resource's start has pulled it in.
    async fn was_pulled_in(&self, _request: &ResourceRequest) -> bool {
        false
    }
    /// Called under the node's first lease and after each isolation, once the revoked groups are cleaned up.
    async fn on_lease(&self) {}
    /// Whether the resource's cgroup has any process; `None` if that cannot be known.
    fn has_processes(&self, _request: &ResourceRequest) -> Option<bool> {
        None
    }
    /// Whether the resource is frozen, as it is after a resume until its dependencies are up (R48).
    fn is_frozen(&self, _request: &ResourceRequest) -> bool {
        false
    }
    /// Looks now for the processes that run outside their resources' cgroups, and moves them in (R47).
    async fn recapture(&self) {}
    /// The findings of the search for such processes.
    fn containment(&self) -> ContainmentReport {
        ContainmentReport::default()
    }
    /// All resources with anything running here, whether or not they should run.
    async fn running(&self) -> Result<BTreeSet<(GroupName, ResourceName)>, AgentError>;
    /// Stops a resource that is no longer configured.
    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError>;
    /// Makes sure that nothing of a group returns by itself after an isolation, because it was revoked (R45).
    ///
    /// # Errors
    /// When something may.
    fn abandon(&self, _group: &GroupName) -> Result<(), AgentError> {
        Ok(())
    }
    /// The resources that could not be stopped after a lease expired, or are still being stopped (R42). Their
    /// groups must not be probed, started or released here. No group is added while this node runs.
    fn leftovers(&self) -> Leftovers {
        Leftovers::new()
    }
    /// Tells the guard which of this server's shared disks the applied configuration fences by the watchdog (R37).
    ///
    /// # Errors
    /// If a record cannot be written.
    async fn record_fencing(&self) -> Result<(), AgentError> {
        Ok(())
    }
    /// Unmounts every shared disk that this server still holds. Only for a server that has no lease (R37).
    ///
    /// # Errors
    /// Unless the kernel has released them all.
    async fn release_shared_disks(&self) -> Result<(), AgentError> {
        Ok(())
    }
    /// The resources that lease expiry may have left frozen or running, with their epochs.
    async fn left_at_lease_end(&self) -> Result<Vec<(GroupName, ResourceName, Epoch)>, AgentError> {
        Ok(Vec::new())
    }
    /// Records the settings with which a group's resources run in this epoch, for a later node of this boot. `None`
    /// removes the record.
    fn record_running_config(&self, _group: &GroupName, _epoch: Epoch, _config: Option<&GroupConfig>) {}
    /// The settings that were recorded last, if that was in this epoch.
    fn running_config(&self, _group: &GroupName, _epoch: Epoch) -> Option<GroupConfig> {
        None
    }
    /// Stops a resource left at lease expiry, if it belongs to this epoch.
    async fn end_left(
        &self,
        _group: &GroupName,
        _resource: &ResourceName,
        _epoch: Epoch,
    ) -> Result<(), AgentError> {
        Ok(())
    }
}

/// The store of a two-node cluster's tie-break record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegisterLocation {
    Witness(PeerAddress),
    /// The voting files, of which a majority counts.
    Files(Vec<PathBuf>),
}

/// The result of a compare-and-swap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Swap {
    /// The new record is durable.
    Done,
    /// The record was not the expected one, and is unchanged.
    Other(Option<Record>),
}

/// Why the record's value is unknown. After a swap, it must be read back (R16).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegisterError {
    /// The witness, or a majority of the voting files, cannot be reached in time.
    #[error("the tie-break record cannot be reached: {0}")]
    Unreachable(String),
    /// The store refuses: it belongs to another cluster, is damaged, or denies access.
    #[error("the tie-break record cannot be used: {0}")]
    Unusable(String),
}

/// The tie-break record: a durable register with compare-and-swap (R14).
#[async_trait]
pub trait TieBreakRegister: Send + Sync + 'static {
    /// Reads the record; `None` if there is none. Every later read returns the same until a swap.
    async fn read(&self, place: &RegisterLocation) -> Result<Option<Record>, RegisterError>;
    /// Replaces `from` with `to`.
    async fn swap(
        &self,
        place: &RegisterLocation,
        from: Option<&Record>,
        to: &Record,
    ) -> Result<Swap, RegisterError>;
}

/// A server's block in each voting file. Each server writes only its own (R18).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskBeat {
    pub server: ServerName,
    /// The server's number in the configuration, which selects its block.
    pub number: u32,
    pub incarnation: Incarnation,
    pub seq: u64,
    /// It has stopped everything and holds no lease (R21).
    pub stopped: bool,
    /// The incarnations that this server, as leader, has declared lost. They self-fence when they read this
    /// (the kill block).
    pub evicts: BTreeMap<ServerName, Incarnation>,
}

/// Why a voting file was not read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VotingFileError {
    /// An I/O error or a timeout.
    #[error("{0}")]
    Failed(String),
    /// It belongs to another cluster, or is not a voting file.
    #[error("{0}")]
    Foreign(String),
}

/// Voting files on shared storage: direct I/O, one operation per file at a time (R18).
#[async_trait]
pub trait VotingFiles: Send + Sync + 'static {
    /// Writes this server's block and reads all others, omitting torn and unwritten ones.
    async fn exchange(
        &self,
        file: &std::path::Path,
        own: &DiskBeat,
    ) -> Result<Vec<DiskBeat>, VotingFileError>;

    /// Releases a file that is no longer configured.
    fn forget(&self, _file: &std::path::Path) {}
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceAction {
    /// Powers off, and verifies it.
    Off,
    /// Unfences: powers on, or registers.
    On,
    /// Ensures that an existing registration covers every path, including restored ones.
    Keep,
    /// Checks that the device responds.
    Monitor,
}

/// One action on one device.
#[derive(Clone, Debug)]
pub struct FenceAttempt {
    pub device: FenceName,
    pub config: FenceConfig,
    pub action: FenceAction,
    /// Tells which other servers the device, or a copy of it, fences.
    pub cluster: tasuki_core::config::ClusterConfig,
    pub target: ServerName,
}

/// Runs fencing devices.
#[async_trait]
pub trait Fencer: Send + Sync + 'static {
    /// Resolves when the device has confirmed the action. One attempt, limited by the configured timeout.
    async fn act(&self, order: &FenceAttempt) -> Result<(), String>;
}

/// Stores this server's copies of the profile.
#[async_trait]
pub trait ProfileStore: Send + Sync + 'static {
    /// The profile adopted before the node started. It takes precedence while it is newer than the local
    /// registry.
    fn adopted(&self) -> Option<Arc<Profile>>;
    /// Signs a profile and stores it durably.
    async fn keep(&self, profile: Profile) -> Result<(), String>;
    /// The newest stored profile with its signature, for others to adopt.
    fn kept(&self) -> Option<String>;
}

/// For a node without copies of the profile.
pub struct NoProfile;

#[async_trait]
impl ProfileStore for NoProfile {
    fn adopted(&self) -> Option<Arc<Profile>> {
        None
    }

    async fn keep(&self, _profile: Profile) -> Result<(), String> {
        Ok(())
    }

    fn kept(&self) -> Option<String> {
        None
    }
}

/// All ports of one node.
#[derive(Clone)]
pub struct Ports {
    pub clock: Arc<dyn Clock>,
    pub peers: Arc<dyn PeerTransport>,
    pub links: Arc<dyn LinkSocket>,
    pub guard: Arc<dyn Guard>,
    pub agent: Arc<dyn ResourceAgent>,
    /// Runs the probes of monitors and checks.
    pub prober: Arc<dyn Prober>,
    pub tie_break: Arc<dyn TieBreakRegister>,
    pub voting_files: Arc<dyn VotingFiles>,
    pub fencer: Arc<dyn Fencer>,
    pub profile: Arc<dyn ProfileStore>,
    pub volumes: Arc<dyn Volumes>,
}

// Former names.
#[doc(hidden)]
pub use self::{
    FenceAttempt as FenceOrder, ProfileStore as ProfileKeeper, RegisterLocation as RegisterPlace,
    ResourceRequest as ResourceOrder, RunStatus as Probe, probes as looks,
};
