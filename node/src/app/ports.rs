//! What the service layer needs from the rest of the program, named by itself, so that tests can
//! put a registry in memory in its place.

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
    handle::{Accepted, ConfineError, Event, JobProcess, NodeHandle, NodeStatus, RegistryError, Stay},
    supervise::TreeNode,
};
use tasuki_core::{
    config::{GroupConfig, Outlet},
    ids::{
        FenceName, GroupName, Incarnation, RaftId, ResourceName, Revision, ServerName, TypeName, VolumeName,
    },
    membership::view::View,
    reason::Reason,
    registry::{
        Author, Command, Key, State,
        alerts::Alert,
        claims::{ClaimId, Place},
    },
    time::WallTime,
};
use tokio::sync::{broadcast, watch};

use super::{
    caller::Caller,
    clocks::Seen,
    collected::{Found, Piece, Wanted},
    error::AppError,
    mirrors::{CopyHere, Difference, Order, OrderDone},
    resources::log::{Asked, Printed},
    types::AttributeView,
    votes::VoteView,
};
use crate::identity::{Identity, Token, Welcome};

/// The actor tree of this node; in the program always a [`NodeHandle`].
#[async_trait]
pub trait Node: Send + Sync + 'static {
    /// Follows the registry as this server applies it.
    fn watch(&self) -> watch::Receiver<Arc<State>>;
    /// The registry as of now, confirmed by a quorum.
    async fn read(&self) -> Result<Arc<State>, RegistryError>;
    /// Proposes a command.
    async fn propose(
        &self,
        author: Author,
        command: Command,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
    ) -> Result<Accepted, RegistryError>;
    /// A program wants a lock, or joins a crew. `near`: it is on this server.
    async fn claim(
        &self,
        _by: Author,
        place: Place,
        _says: String,
        _near: bool,
    ) -> Result<Stay, RegistryError> {
        Err(RegistryError::NoQuorum(format!("{place} cannot be reached from here")))
    }
    /// A program gives its place back.
    async fn give_back(&self, _by: Author, _id: ClaimId) -> Result<Accepted, RegistryError> {
        Err(RegistryError::NoQuorum("nobody has a claim here".to_owned()))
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
    /// For how long from now on a lock is held.
    fn renew(&self, _id: ClaimId) -> Result<Duration, RegistryError> {
        Err(RegistryError::NoQuorum("this node keeps no claims".to_owned()))
    }
    /// What this server believes of the others.
    fn view(&self) -> Arc<View>;
    /// This node.
    fn status(&self) -> NodeStatus;
    /// Follows what happens.
    fn events(&self) -> broadcast::Receiver<Event>;
    /// The live supervision tree as indented text.
    async fn tree(&self) -> String;
    /// The same, with how each part has lived so far.
    async fn live_tree(&self) -> Option<TreeNode> {
        None
    }
    /// The folder with the journal of what this server decided; `None` when it keeps none.
    fn journal(&self) -> Option<PathBuf> {
        None
    }
    /// Asks a fencing device, from this server, whether it answers.
    async fn test_fence(&self, device: &FenceName) -> Result<(), String> {
        Err(format!("{device} cannot be reached from here"))
    }
    /// The voting files as the synchronisation service finds them.
    fn voting_files(&self) -> Vec<FileView> {
        Vec::new()
    }
    /// What operators should know and the other servers do not know yet.
    fn own_alerts(&self) -> Vec<Alert> {
        Vec::new()
    }
    /// Tries every way in which people are told of alerts, from this server.
    async fn try_notices(&self) -> Vec<(Outlet, Result<String, String>)> {
        Vec::new()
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

    async fn claim(&self, by: Author, place: Place, says: String, near: bool) -> Result<Stay, RegistryError> {
        NodeHandle::claim(self, by, place, says, near).await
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

    fn journal(&self) -> Option<PathBuf> {
        self.context().options.journal.clone()
    }

    async fn test_fence(&self, device: &FenceName) -> Result<(), String> {
        NodeHandle::test_fence(self, device).await
    }

    fn voting_files(&self) -> Vec<FileView> {
        NodeHandle::voting_files(self)
    }

    fn own_alerts(&self) -> Vec<Alert> {
        NodeHandle::own_alerts(self)
    }

    async fn try_notices(&self) -> Vec<(Outlet, Result<String, String>)> {
        NodeHandle::try_notices(self).await
    }

    fn profile(&self) -> Option<String> {
        self.context().ports.profile.kept()
    }
}

/// What one server says about a configuration that it should work with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalCheck {
    /// The revision that it has applied.
    pub revision: Revision,
    /// What does not fit it, one sentence each.
    pub problems: Vec<String>,
}

/// What a configuration brings to a server that it has not had so far, as it is on that server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Brought {
    /// Resources that are new or changed, in their groups.
    pub groups: BTreeMap<GroupName, GroupConfig>,
    /// Addresses of its own.
    pub addresses: Vec<IpAddr>,
    /// Serial lines and disks that carry heartbeats.
    pub lines: Vec<PathBuf>,
}

/// What this server would run the resources of a configuration with.
#[async_trait]
pub trait ResourceCheck: Send + Sync + 'static {
    /// Why resources of these groups, as they are on this server, could not run here: a sentence each, with what
    /// to do.
    async fn unfit(&self, groups: &BTreeMap<GroupName, GroupConfig>) -> Vec<String>;
    /// What this server lacks for what is brought to it: a sentence each, with what to do.
    async fn lacks(&self, brought: Brought) -> Vec<String>;
    /// What the agent of this type does, and what it can be told; why not, where there is none.
    async fn describe(&self, name: &TypeName) -> Result<(String, Vec<AttributeView>), String>;
    /// The last lines that a resource's programs printed on this server, oldest first: at most so many, none
    /// from before `since`. Why not, where they cannot be read.
    async fn printed(
        &self,
        unit: &GroupName,
        resource: &ResourceName,
        most: usize,
        since: WallTime,
    ) -> Result<Vec<(WallTime, String)>, String>;
    /// Whether the agent of this type takes other values of these parameters while its resource runs.
    async fn takes(&self, name: &TypeName, parameters: &BTreeSet<String>) -> bool;
}

/// What this server's machine has to say, whatever cluster it is in.
pub trait Machine: Send + Sync + 'static {
    /// Its logs since then, and reports of how it is: a file after the other.
    fn logs(&self, since: WallTime) -> BoxStream<'static, Found>;
    /// What keeps its clock right; `None` when nothing does.
    fn clock_keeper(&self) -> Option<String>;
}

/// The clock that people read on this server's machine, as far as it can be led.
pub trait WallClock: Send + Sync + 'static {
    /// Leads it on by so many microseconds, slowly and never back, in place of what was under way. Zero ends that.
    ///
    /// # Errors
    /// When this process may not.
    fn lead(&self, by_us: i64) -> io::Result<()>;
}

/// Questions to the service layers of other servers.
#[async_trait]
pub trait Fleet: Send + Sync + 'static {
    /// Asks a server what it says about `text`, once it has applied `wait_for` (or gave up
    /// waiting).
    ///
    /// # Errors
    /// When the server cannot be asked; the text says why.
    async fn check_there(
        &self,
        server: &ServerName,
        addresses: &[IpAddr],
        port: u16,
        text: &str,
        wait_for: Revision,
    ) -> Result<LocalCheck, String>;

    /// Asks a server what it finds at these paths.
    ///
    /// # Errors
    /// When the server cannot be asked; the text says why.
    async fn votes_there(
        &self,
        _server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _paths: &[PathBuf],
    ) -> Result<Vec<VoteView>, String> {
        Err("cannot be asked".to_owned())
    }

    /// Asks a server how its copies of mirrored disks are.
    ///
    /// # Errors
    /// When the server cannot be asked; the text says why.
    async fn mirrors_there(
        &self,
        _server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
    ) -> Result<Vec<CopyHere>, String> {
        Err("cannot be asked".to_owned())
    }

    /// Asks a server, for this caller, what its copy of a disk has that others lack.
    ///
    /// # Errors
    /// When the server cannot be asked, or what it answered.
    async fn mirror_differences_there(
        &self,
        server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _by: &Caller,
        _volume: &VolumeName,
    ) -> Result<Vec<Difference>, AppError> {
        Err(AppError::Unreachable(format!("{server} cannot be asked")))
    }

    /// Asks a server, for this caller, what a resource's programs printed there.
    ///
    /// # Errors
    /// When the server cannot be asked, or what it answered.
    async fn printed_there(
        &self,
        server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _by: &Caller,
        _asked: Asked,
    ) -> Result<Printed, AppError> {
        Err(AppError::Unreachable(format!("{server} cannot be asked")))
    }

    /// Compares a server's clock with the one here.
    ///
    /// # Errors
    /// When the server cannot be asked; the text says why.
    async fn clock_there(
        &self,
        _server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
    ) -> Result<Seen, String> {
        Err("cannot be asked".to_owned())
    }

    /// Asks a server, for this caller, for its logs and reports.
    ///
    /// # Errors
    /// When the server cannot be asked, or what it answered.
    async fn logs_there(
        &self,
        server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _by: &Caller,
        _wanted: Wanted,
    ) -> Result<BoxStream<'static, Result<Piece, AppError>>, AppError> {
        Err(AppError::Unreachable(format!("{server} cannot be asked")))
    }

    /// Has a server carry out an order of this caller.
    ///
    /// # Errors
    /// When the server cannot be asked, or what it answered.
    async fn mirror_order_there(
        &self,
        server: &ServerName,
        _addresses: &[IpAddr],
        _port: u16,
        _by: &Caller,
        _volume: &VolumeName,
        _order: &Order,
    ) -> Result<OrderDone, AppError> {
        Err(AppError::Unreachable(format!("{server} cannot be asked")))
    }
}

/// The cluster's certificate authority, as far as joining needs it; in the program always an
/// [`Identity`].
pub trait Authority: Send + Sync + 'static {
    /// Makes a token; nothing is remembered.
    ///
    /// # Errors
    /// When there is no randomness.
    fn new_token(&self) -> Result<Token, AppError>;
    /// The keys behind it, where there are any.
    fn identity(&self) -> Option<&Identity> {
        None
    }
    /// Makes a certificate for a new member's key, and hands out what all servers share.
    ///
    /// # Errors
    /// When the name or the key does not fit into a certificate.
    fn issue(
        &self,
        server: &ServerName,
        raft_id: RaftId,
        addresses: &[IpAddr],
        public_key: &[u8],
        last: Incarnation,
    ) -> Result<Welcome, AppError>;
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
    ) -> Result<Welcome, AppError> {
        Ok(self.issue_server(server, raft_id, addresses, public_key, last)?)
    }
}
