//! What the rest of the node sees of the actor tree: named methods, no mailboxes.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tasuki_core::{
    config::Outlet,
    ids::{FenceName, Revision, ServerName},
    membership::view::View,
    reason::Reason,
    registry::{
        Author, Command, Key, State,
        alerts::Alert,
        claims::{ClaimId, Place},
    },
};
use tokio::sync::{broadcast, watch};

pub use crate::ohas::crs::claims::{Claimed, ConfineError, JobProcess, Jobs, Stay};
pub use crate::said::{Accepted, Event, NodeStatus, RaftStatus, RegistryError, TieBreakSeen};
use crate::{
    context::Context,
    node::Inner,
    ohas::{
        Parts,
        events::notice_actor,
        mirrors::MirrorsHandle,
        sync::{fencing_actor, voting_file_actor::FileView},
    },
    ports::{PeerError, PeerMethod},
    supervise::TreeNode,
};

/// The actor tree of one node, from outside. Cheap to clone.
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

    /// Follows the registry as this server applies it.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.inner.watch()
    }

    /// The registry as of now: confirmed by a quorum (ReadIndex, R11), through the leader.
    ///
    /// # Errors
    /// When no quorum answers in time.
    pub async fn read(&self) -> Result<Arc<State>, RegistryError> {
        self.inner.read().await
    }

    /// Proposes a command, through the leader wherever it is.
    ///
    /// # Errors
    /// Refused, no quorum, or unclear.
    pub async fn propose(
        &self,
        author: Author,
        command: Command,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
    ) -> Result<Accepted, RegistryError> {
        self.inner.propose(author, command, reason, read).await
    }

    /// What this server believes of the others.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.inner.view()
    }

    /// This node.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        self.inner.status()
    }

    /// The voting files, as this server finds them.
    #[must_use]
    pub fn voting_files(&self) -> Vec<FileView> {
        self.parts().sync.voting.views(self.context())
    }

    /// Follows what happens.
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

    /// Asks a fencing device, from this server, whether it answers.
    ///
    /// # Errors
    /// Why it does not.
    pub async fn test_fence(&self, device: &FenceName) -> Result<(), String> {
        fencing_actor::test_device(self.context(), &self.parts().sync.lease, device).await
    }

    /// A program wants a lock, or joins a crew. `near`: it is on this server, and its connection ends with it; of any
    /// other one only the end of what it was promised is certain.
    ///
    /// # Errors
    /// As for [`NodeHandle::propose`].
    pub async fn claim(
        &self,
        by: Author,
        place: Place,
        says: String,
        near: bool,
    ) -> Result<Stay, RegistryError> {
        self.parts().crs.claims.enter(self.context(), by, place, says, near).await
    }

    /// Gives the node the jobs of its machine. Only the first call counts.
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

    /// For how long from now on a lock is held.
    ///
    /// # Errors
    /// Refused unless the claim holds its lock.
    pub fn renew(&self, id: ClaimId) -> Result<Duration, RegistryError> {
        self.parts().crs.claims.renew(self.context(), id)
    }

    /// A program gives its place back. When this answers, it is free.
    ///
    /// # Errors
    /// As for [`NodeHandle::propose`]; refused when it was not there any more.
    pub async fn give_back(&self, by: Author, id: ClaimId) -> Result<Accepted, RegistryError> {
        self.parts().crs.claims.leave(self.context(), by, id).await
    }

    /// What operators should know and the other servers do not know yet.
    #[must_use]
    pub fn own_alerts(&self) -> Vec<Alert> {
        self.context().alerts.borrow().iter().cloned().collect()
    }

    /// Tries every way in which people are told, from this server, and says what came back.
    pub async fn try_notices(&self) -> Vec<(Outlet, Result<String, String>)> {
        notice_actor::try_all(self.context()).await
    }

    /// Tells everybody what happened outside of the tree.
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

    /// The same as indented text.
    pub async fn tree(&self) -> String {
        self.live_tree().await.map_or_else(|| "the tree does not answer\n".into(), |tree| tree.render())
    }

    /// Stops the node cleanly: hands its groups over, gives its lease back, stops every actor.
    pub async fn stop(&self) {
        self.inner.stop().await;
    }

    /// Resolves when this server has left the cluster, asked to by whomever.
    pub async fn left(&self) {
        self.inner.left().await;
    }

    /// Ends every actor at once, without leaving: for tests, and after the guard said so.
    pub async fn abandon(&self) {
        self.inner.abandon().await;
    }

    /// What the actors share: for tests that reach past the handle.
    #[doc(hidden)]
    #[must_use]
    pub fn context(&self) -> &Arc<Context> {
        self.inner.context()
    }

    /// What of the tree can be reached: for tests that reach past the handle.
    #[doc(hidden)]
    #[must_use]
    pub fn parts(&self) -> &Parts {
        self.inner.parts()
    }
}
