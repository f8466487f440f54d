//! The traits through which the service layer reaches the rest of the program. Tests replace them with
//! in-memory fakes.

pub(crate) mod clocks;
mod fleet;
pub(crate) mod guard;
pub(crate) mod logs;
pub(crate) mod mirrors;
pub(crate) mod votes;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use futures::stream::BoxStream;
use tasuki_actors::{
    FileView,
    handle::{
        Accepted, ClaimSession, ConfineError, Event, JobProcess, NodeHandle, NodeStatus, RegistryError,
    },
    measurements::Measurements,
    supervise::TreeNode,
};
use tasuki_core::{
    config::{FloatingIpConfig, GroupConfig, NotifyChannel},
    ids::{FenceName, GroupName, Incarnation, RaftId, ResourceName, Revision, ServerName, TypeName},
    incidents::Incident,
    internal::rehearsal::{Finding, Rehearsal},
    internal::survivor::{AwaitedPeer, ConfirmationRefusal},
    internal::takeover::{Questions, ServerFacts},
    membership::view::View,
    reason::Reason,
    registry::{
        Author, Command, Key, State,
        alerts::Alert,
        claims::{ClaimId, ClaimTarget},
    },
    time::WallTime,
};
use tasuki_identity::{Identity, JoinGrant, Token};
use tokio::sync::{broadcast, watch};

pub use self::fleet::Fleet;
use super::{
    error::AppError,
    internal::{push_findings::PushFindings, rehearsal::Scope},
    support_bundle::FileChunk,
    types::AttributeView,
};

/// This node's actor tree. Outside tests, always a [`NodeHandle`].
#[async_trait]
pub trait Node: Send + Sync + 'static {
    /// Follows the registry as this server applies it.
    fn watch(&self) -> watch::Receiver<Arc<State>>;
    /// A quorum read of the registry.
    async fn read(&self) -> Result<Arc<State>, RegistryError>;
    /// Proposes a command.
    async fn propose(
        &self,
        author: Author,
        command: Command,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
    ) -> Result<Accepted, RegistryError>;
    /// Requests a lock or joins a crew. `near`: the program is on this server.
    async fn claim(
        &self,
        _by: Author,
        target: ClaimTarget,
        _says: String,
        _near: bool,
    ) -> Result<ClaimSession, RegistryError> {
        Err(RegistryError::NoQuorum(format!("{target} cannot be reached from here")))
    }
    /// Releases a claim.
    async fn give_back(&self, _by: Author, _id: ClaimId) -> Result<Accepted, RegistryError> {
        Err(RegistryError::NoQuorum("this node keeps no claims".to_owned()))
    }
    /// Ties a job to a held lock; returns whether the guard kills it at lease expiry.
    async fn confine(
        &self,
        _by: Author,
        _id: ClaimId,
        _job: Option<JobProcess>,
    ) -> Result<bool, ConfineError> {
        Err(RegistryError::NoQuorum("this node keeps no claims".to_owned()).into())
    }
    /// The remaining validity of a lock.
    fn renew(&self, _id: ClaimId) -> Result<Duration, RegistryError> {
        Err(RegistryError::NoQuorum("this node keeps no claims".to_owned()))
    }
    /// This server's view of its peers.
    fn view(&self) -> Arc<View>;
    fn status(&self) -> NodeStatus;
    /// Subscribes to events.
    fn events(&self) -> broadcast::Receiver<Event>;
    /// The live supervision tree as indented text.
    async fn tree(&self) -> String;
    /// The supervision tree, with each actor's statistics.
    async fn live_tree(&self) -> Option<TreeNode> {
        None
    }
    /// The directory of this server's decision journal; `None` if it keeps none.
    fn journal(&self) -> Option<PathBuf> {
        None
    }
    /// Tests from this server whether a fencing device responds.
    async fn test_fence(&self, device: &FenceName) -> Result<(), String> {
        Err(format!("{device} cannot be reached from here"))
    }
    /// Like [`Node::test_fence`], for one target.
    #[doc(hidden)]
    async fn rehearse_fence(&self, device: &FenceName, _target: &ServerName) -> Result<(), String> {
        self.test_fence(device).await
    }
    /// Checks whether this server, which has no quorum, may continue on a confirmation that `peer` is off.
    #[doc(hidden)]
    fn may_continue_without(
        &self,
        _peer: &ServerName,
        _accepts_loss: bool,
    ) -> Result<(), ConfirmationRefusal> {
        Err(ConfirmationRefusal::NeedsQuorum)
    }
    /// The peer that this server has left behind, and waits for since its boot.
    #[doc(hidden)]
    fn awaited_peer(&self) -> Option<AwaitedPeer> {
        None
    }
    /// Continues as the only voter, because an operator has confirmed that `peer` is off.
    #[doc(hidden)]
    async fn continue_without(&self, peer: &ServerName, _accepts_loss: bool) -> Result<(), String> {
        Err(format!("this node cannot continue without {peer}"))
    }
    /// What this server lacks to notify the receivers. It contacts none of them.
    #[doc(hidden)]
    async fn rehearse_receivers(&self, _state: &State) -> Vec<Finding> {
        Vec::new()
    }
    /// The voting files as the synchronisation service finds them.
    fn voting_files(&self) -> Vec<FileView> {
        Vec::new()
    }
    /// This server's own incident, while it has no lease.
    fn local_incident(&self) -> Option<Incident> {
        None
    }
    /// Alerts that are not replicated yet.
    fn own_alerts(&self) -> Vec<Alert> {
        Vec::new()
    }
    /// Tests every receiver of notifications from this server.
    async fn test_receivers(&self) -> Vec<(String, Result<String, String>)> {
        let tried = self.try_notices().await;
        tried.into_iter().map(|(channel, result)| (channel.to_string(), result)).collect()
    }
    /// Tests the three receivers that have a section of their own.
    async fn try_notices(&self) -> Vec<(NotifyChannel, Result<String, String>)> {
        Vec::new()
    }
    /// What this node has measured of itself.
    fn measurements(&self) -> Option<Arc<Measurements>> {
        None
    }
    /// This server's copy of the profile, signed; `None` when it has none.
    fn profile(&self) -> Option<String> {
        None
    }
}

#[async_trait]
impl Node for NodeHandle {
    fn watch(&self) -> watch::Receiver<Arc<State>> {
        NodeHandle::watch(self)
    }

    async fn read(&self) -> Result<Arc<State>, RegistryError> {
        NodeHandle::read(self).await
    }

    async fn propose(
        &self,
        author: Author,
        command: Command,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
    ) -> Result<Accepted, RegistryError> {
        NodeHandle::propose(self, author, command, reason, read).await
    }

    async fn claim(
        &self,
        by: Author,
        target: ClaimTarget,
        description: String,
        near: bool,
    ) -> Result<ClaimSession, RegistryError> {
        NodeHandle::claim(self, by, target, description, near).await
    }

    async fn give_back(&self, by: Author, id: ClaimId) -> Result<Accepted, RegistryError> {
        NodeHandle::give_back(self, by, id).await
    }

    async fn confine(&self, by: Author, id: ClaimId, job: Option<JobProcess>) -> Result<bool, ConfineError> {
        NodeHandle::confine(self, by, id, job).await
    }

    fn renew(&self, id: ClaimId) -> Result<Duration, RegistryError> {
        NodeHandle::renew(self, id)
    }

    fn view(&self) -> Arc<View> {
        NodeHandle::view(self)
    }

    fn status(&self) -> NodeStatus {
        NodeHandle::status(self)
    }

    fn events(&self) -> broadcast::Receiver<Event> {
        NodeHandle::events(self)
    }

    async fn tree(&self) -> String {
        NodeHandle::tree(self).await
    }

    async fn live_tree(&self) -> Option<TreeNode> {
        NodeHandle::live_tree(self).await
    }

    fn measurements(&self) -> Option<Arc<Measurements>> {
        Some(self.context().measurements.clone())
    }

    fn journal(&self) -> Option<PathBuf> {
        self.context().options.journal.clone()
    }

    async fn test_fence(&self, device: &FenceName) -> Result<(), String> {
        NodeHandle::test_fence(self, device).await
    }

    async fn rehearse_fence(&self, device: &FenceName, target: &ServerName) -> Result<(), String> {
        NodeHandle::rehearse_fence(self, device, target).await
    }

    fn may_continue_without(&self, peer: &ServerName, accepts_loss: bool) -> Result<(), ConfirmationRefusal> {
        NodeHandle::may_continue_without(self, peer, accepts_loss)
    }

    fn awaited_peer(&self) -> Option<AwaitedPeer> {
        NodeHandle::awaited_peer(self)
    }

    async fn continue_without(&self, peer: &ServerName, accepts_loss: bool) -> Result<(), String> {
        NodeHandle::continue_without(self, peer, accepts_loss).await
    }

    async fn rehearse_receivers(&self, state: &State) -> Vec<Finding> {
        tasuki_actors::internal::rehearse_receivers(state, &*self.context().ports.prober).await
    }

    fn voting_files(&self) -> Vec<FileView> {
        NodeHandle::voting_files(self)
    }

    fn own_alerts(&self) -> Vec<Alert> {
        NodeHandle::own_alerts(self)
    }

    fn local_incident(&self) -> Option<Incident> {
        NodeHandle::local_incident(self)
    }

    async fn try_notices(&self) -> Vec<(NotifyChannel, Result<String, String>)> {
        NodeHandle::try_notices(self).await
    }

    async fn test_receivers(&self) -> Vec<(String, Result<String, String>)> {
        NodeHandle::test_receivers(self).await
    }

    fn profile(&self) -> Option<String> {
        self.context().ports.profile.kept()
    }
}

/// One server's validation of a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalCheck {
    /// The revision that it has applied.
    pub revision: Revision,
    /// The problems found, one sentence each.
    pub problems: Vec<String>,
    /// Findings that do not prevent the push.
    pub warnings: Vec<crate::error::Problem>,
}

/// The requirements that a configuration adds on one server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewRequirements {
    /// Resources that are new or changed, in their groups.
    pub groups: BTreeMap<GroupName, GroupConfig>,
    /// The server's new addresses.
    pub addresses: Vec<IpAddr>,
    /// Serial lines and disks that carry heartbeats.
    pub lines: Vec<PathBuf>,
}

/// One reason why a resource could not run on a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceFinding {
    /// `None` if the check does not tell.
    pub resource: Option<ResourceName>,
    /// One sentence that names the resource, with a remedy.
    pub message: String,
    /// The check presumes that the resource's dependencies run on this server.
    pub presumes_dependencies: bool,
}

/// Checks and queries this server's resource agents.
#[async_trait]
pub trait ResourceCheck: Send + Sync + 'static {
    /// Why resources of these groups could not run on this server: one sentence each, with a remedy.
    async fn unfit(&self, groups: &BTreeMap<GroupName, GroupConfig>) -> Vec<String>;
    /// Like [`ResourceCheck::unfit`], by resource.
    async fn findings(&self, groups: &BTreeMap<GroupName, GroupConfig>) -> Vec<ResourceFinding> {
        let finding = |message| ResourceFinding { resource: None, message, presumes_dependencies: false };
        self.unfit(groups).await.into_iter().map(finding).collect()
    }
    /// Like [`ResourceCheck::findings`], and also names the resources that could not be checked.
    #[doc(hidden)]
    async fn validate(&self, groups: &BTreeMap<GroupName, GroupConfig>) -> PushFindings {
        PushFindings { findings: self.findings(groups).await, unchecked: Vec::new() }
    }
    /// Does the harmless half of each resource's start. It includes what [`ResourceCheck::findings`] checks.
    #[doc(hidden)]
    async fn rehearse(&self, _scope: Scope<'_>) -> Rehearsal {
        Rehearsal::default()
    }
    /// Answers the questions of `tasuki group add`.
    #[doc(hidden)]
    async fn inspect(&self, _questions: Questions) -> Result<ServerFacts, String> {
        Err("it runs no services".to_owned())
    }
    /// Disables a systemd unit that is not a resource, and begins to stop it.
    #[doc(hidden)]
    async fn release_unit(&self, _unit: &str) -> Result<(), String> {
        Err("it runs no services".to_owned())
    }
    /// Probes an address. If another host answers: one sentence, with a remedy.
    async fn address_conflict(&self, _address: &FloatingIpConfig) -> Option<String> {
        None
    }
    /// The new requirements that this server does not meet: one sentence each, with a remedy.
    async fn lacks(&self, brought: NewRequirements) -> Vec<String>;
    /// The description and parameters of a type's agent, or why there is no agent.
    async fn describe(&self, name: &TypeName) -> Result<(String, Vec<AttributeView>), String>;
    /// The last lines of a resource's output on this server, oldest first: at most `most`, none before
    /// `since`.
    async fn printed(
        &self,
        unit: &GroupName,
        resource: &ResourceName,
        most: usize,
        since: WallTime,
    ) -> Result<Vec<(WallTime, String)>, String>;
    /// Whether a type's agent can reload these parameters without a restart.
    async fn takes(&self, name: &TypeName, parameters: &BTreeSet<String>) -> bool;
}

/// Information about this server's operating system.
pub trait Machine: Send + Sync + 'static {
    /// System logs from `since` on, and diagnostic reports, file by file.
    fn logs(&self, since: WallTime) -> BoxStream<'static, FileChunk>;
    /// The last lines of a systemd unit's journal, oldest first: at most `most`, none before `since`.
    #[doc(hidden)]
    fn journal<'a>(
        &'a self,
        _unit: &'a str,
        _most: usize,
        _since: WallTime,
    ) -> futures::future::BoxFuture<'a, Result<Vec<(WallTime, String)>, String>> {
        Box::pin(async { Err("it has no journal".to_owned()) })
    }
    /// The time service, if there is one.
    fn clock_keeper(&self) -> Option<String>;
}

/// This server's adjustable wall clock.
pub trait WallClock: Send + Sync + 'static {
    /// Slews the clock by this many microseconds; it never runs backwards. Replaces any slew in progress, and
    /// zero cancels it.
    ///
    /// # Errors
    /// When this process lacks the privilege.
    fn lead(&self, by_us: i64) -> io::Result<()>;
}

/// The cluster's certificate authority, as needed for joins. Outside tests, always an [`Identity`].
pub trait Authority: Send + Sync + 'static {
    /// Generates a token without storing it.
    ///
    /// # Errors
    /// When the random number generator fails.
    fn new_token(&self) -> Result<Token, AppError>;
    /// The underlying keys, if any.
    fn identity(&self) -> Option<&Identity> {
        None
    }
    /// Issues a certificate for a new member's key, and returns it with the keys that all servers share.
    ///
    /// # Errors
    /// When the name or the key is not valid for a certificate.
    fn issue(
        &self,
        server: &ServerName,
        raft_id: RaftId,
        addresses: &[IpAddr],
        public_key: &[u8],
        last: Incarnation,
    ) -> Result<JoinGrant, AppError>;
}

impl Authority for Identity {
    fn new_token(&self) -> Result<Token, AppError> {
        Ok(Identity::new_token(self)?)
    }

    fn identity(&self) -> Option<&Identity> {
        Some(self)
    }

    fn issue(
        &self,
        server: &ServerName,
        raft_id: RaftId,
        addresses: &[IpAddr],
        public_key: &[u8],
        last: Incarnation,
    ) -> Result<JoinGrant, AppError> {
        Ok(self.issue_server(server, raft_id, addresses, public_key, last)?)
    }
}

// Former names.
#[doc(hidden)]
pub use self::NewRequirements as Brought;
