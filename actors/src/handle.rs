//! The interface of the actor tree to the rest of the node: methods instead of mailboxes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tasuki_core::{
    config::NotifyChannel,
    ids::{FenceName, Revision, ServerName},
    incidents::Incident,
    internal::survivor::{AwaitedPeer, ConfirmationRefusal},
    membership::view::View,
    reason::Reason,
    registry::{
        Author, Command, Key, State,
        alerts::Alert,
        claims::{ClaimId, ClaimTarget},
    },
};
use tokio::sync::{broadcast, watch};

use crate::{
    context::Context,
    node::Inner,
    ohas::{
        Parts,
        events::notice_actor,
        mirrors::MirrorsHandle,
        sync::{confirmation, fencing_actor, voting_file_actor::FileView},
    },
    ports::{PeerError, PeerMethod},
    supervise::TreeNode,
};
pub use crate::{
    ohas::crs::claims::{ClaimSession, ClaimUpdate, ConfineError, JobProcess, Jobs},
    status::{Accepted, Event, NodeStatus, RaftStatus, RegistryError, TieBreakReading},
};

/// Handle to a node's actor tree. Cheap to clone.
#[derive(Clone)]
pub struct NodeHandle {
    pub(crate) inner: Arc<Inner>,
}

impl NodeHandle {
    /// The registry as this server has applied it: may be behind.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.watch().borrow().clone()
    }

    /// Watches the locally applied registry.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.inner.watch()
    }

    /// Linearizable read of the registry through the leader (ReadIndex, R11).
    ///
    /// # Errors
    /// When no quorum answers in time.
    pub async fn read(&self) -> Result<Arc<State>, RegistryError> {
        self.inner.read().await
    }

    /// Proposes a command, forwarding it to the leader if necessary.
    ///
    /// # Errors
    /// When the command is rejected, there is no quorum, or the outcome is unknown.
    pub async fn propose(
        &self,
        author: Author,
        command: Command,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
    ) -> Result<Accepted, RegistryError> {
        self.inner.propose(author, command, reason, read).await
    }

    /// This server's view of the other servers.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.inner.view()
    }

    #[must_use]
    pub fn status(&self) -> NodeStatus {
        self.inner.status()
    }

    /// The state of the voting files as seen from this server.
    #[must_use]
    pub fn voting_files(&self) -> Vec<FileView> {
        self.parts().sync.voting.views(self.context())
    }

    /// Subscribes to this node's events.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.inner.events()
    }

    /// Answers a peer's call. The transport has authenticated `from`.
    ///
    /// # Errors
    /// When the body cannot be read or the node cannot answer now.
    pub async fn serve_peer(
        &self,
        from: &ServerName,
        method: PeerMethod,
        body: Bytes,
    ) -> Result<Bytes, PeerError> {
        self.inner.serve_peer(from, method, body).await
    }

    /// Tests a fencing device from this server.
    ///
    /// # Errors
    /// When the device does not respond.
    pub async fn test_fence(&self, device: &FenceName) -> Result<(), String> {
        fencing_actor::test_device(self.context(), &self.parts().sync.lease, device).await
    }

    /// Tests from this server whether a fencing device responds for one target.
    #[doc(hidden)]
    pub async fn rehearse_fence(&self, device: &FenceName, target: &ServerName) -> Result<(), String> {
        fencing_actor::rehearse_device(self.context(), device, target).await
    }

    /// The peer that this server has left behind, and waits for since its boot (R60).
    #[doc(hidden)]
    #[must_use]
    pub fn awaited_peer(&self) -> Option<AwaitedPeer> {
        let raft = self.context().raft.borrow().clone().filter(|raft| raft.awaits_peer())?;
        let peer = raft.member(raft.peer_left_behind()?)?.server;
        Some(AwaitedPeer { peer, has_diverged: raft.peer_went_alone() })
    }

    /// Checks whether this server, which has no quorum, may continue on a confirmation that `peer` is off (R60).
    #[doc(hidden)]
    pub fn may_continue_without(
        &self,
        peer: &ServerName,
        accepts_loss: bool,
    ) -> Result<(), ConfirmationRefusal> {
        confirmation::check(self.context(), peer, accepts_loss)
    }

    /// Continues as the only voter, because an operator has confirmed that `peer` is off.
    #[doc(hidden)]
    pub async fn continue_without(&self, peer: &ServerName, accepts_loss: bool) -> Result<(), String> {
        Box::pin(confirmation::carry_out(self.context(), &self.parts().sync.lease, peer, accepts_loss)).await
    }

    /// Requests a lock or joins a crew. `near` means that the client is local, so a closed connection proves
    /// that it has ended. For a remote client, only the expiry of its granted time proves that.
    ///
    /// # Errors
    /// As for [`NodeHandle::propose`].
    pub async fn claim(
        &self,
        by: Author,
        target: ClaimTarget,
        description: String,
        near: bool,
    ) -> Result<ClaimSession, RegistryError> {
        self.parts().crs.claims.enter(self.context(), by, target, description, near).await
    }

    /// Installs the local job manager. Only the first call has an effect.
    pub fn set_jobs(&self, jobs: Arc<dyn Jobs>) {
        self.parts().crs.claims.jobs.get_or_init(|| jobs);
    }

    /// Ties a job to a held lock. Returns whether the guard kills it at lease expiry.
    ///
    /// # Errors
    /// When the job must not start.
    pub async fn confine(
        &self,
        by: Author,
        id: ClaimId,
        process: Option<JobProcess>,
    ) -> Result<bool, ConfineError> {
        self.parts().crs.claims.confine(self.context(), by, id, process).await
    }

    /// Returns how much longer the lock is guaranteed to be held.
    ///
    /// # Errors
    /// Refused unless the claim holds its lock.
    pub fn renew(&self, id: ClaimId) -> Result<Duration, RegistryError> {
        self.parts().crs.claims.renew(self.context(), id)
    }

    /// Releases a claim. The release is committed when this returns.
    ///
    /// # Errors
    /// As for [`NodeHandle::propose`]; refused when the claim no longer exists.
    pub async fn give_back(&self, by: Author, id: ClaimId) -> Result<Accepted, RegistryError> {
        self.parts().crs.claims.leave(self.context(), by, id).await
    }

    /// This server's own incident, while it has no lease.
    #[must_use]
    pub fn local_incident(&self) -> Option<Incident> {
        self.context().local_incident.borrow().clone()
    }

    /// Local alerts not yet replicated to the other servers.
    #[must_use]
    pub fn own_alerts(&self) -> Vec<Alert> {
        self.context().alerts.borrow().iter().cloned().collect()
    }

    /// Tests every receiver of notifications from this server, and returns the results by name.
    pub async fn test_receivers(&self) -> Vec<(String, Result<String, String>)> {
        notice_actor::test_receivers(self.context()).await
    }

    /// Like [`Self::test_receivers`], for the three that have a section of their own.
    pub async fn try_notices(&self) -> Vec<(NotifyChannel, Result<String, String>)> {
        notice_actor::try_all(self.context()).await
    }

    /// Publishes an event that originated outside the actor tree.
    pub fn tell(&self, kind: &str, object: &str, text: &str) {
        self.context().tell(kind, object, text);
    }

    /// The mirrored volumes of this server.
    #[must_use]
    pub fn mirrors(&self) -> MirrorsHandle {
        MirrorsHandle::new(self.context(), &self.parts().mirrors)
    }

    /// The live supervision tree; `None` when it does not answer.
    pub async fn live_tree(&self) -> Option<TreeNode> {
        self.inner.tree().await
    }

    /// The supervision tree as indented text.
    pub async fn tree(&self) -> String {
        self.live_tree()
            .await
            .map_or_else(|| "the supervision tree is not responding\n".into(), |tree| tree.render())
    }

    /// Begins a clean stop, in which a server hands over its groups and releases its lease. A witness only waits until
    /// no group needs its vote. See [`left`](Self::left).
    pub async fn stop(&self) {
        self.inner.stop().await;
    }

    /// Resolves when this server has left the cluster, for any reason.
    pub async fn left(&self) {
        self.inner.left().await;
    }

    /// Stops every actor without leaving the cluster: for tests, and on the guard's order.
    pub async fn abandon(&self) {
        self.inner.abandon().await;
    }

    /// For tests that bypass the handle, and for ports, which must refer to their node weakly.
    #[doc(hidden)]
    #[must_use]
    pub fn context(&self) -> &Arc<Context> {
        self.inner.context()
    }

    /// For tests that bypass the handle.
    #[doc(hidden)]
    #[must_use]
    pub fn parts(&self) -> &Parts {
        self.inner.parts()
    }
}

// Former names.
#[doc(hidden)]
pub use self::{ClaimSession as Stay, ClaimUpdate as Claimed, TieBreakReading as TieBreakSeen};
