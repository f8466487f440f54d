//! Starts a node: the shared context, the root supervisor and the datagram router.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use ractor::{Actor, ActorRef, SpawnErr};
use tasuki_core::{
    ids::{Revision, ServerName},
    membership::boot,
    membership::{lease::quorum_check::QuorumCheckEvent, view::View},
    reason::Reason,
    registry::{Author, Command, Key, State, state::AfterStop},
};
use tokio::{
    runtime::Handle,
    sync::{Mutex, broadcast, mpsc, watch},
    task::JoinHandle,
};

use crate::{
    context::{Context, NodeOptions},
    directory::Directory,
    handle::NodeHandle,
    ohas::{
        self, Parts,
        registry::{departure, presence_actor::PresenceMsg, raft_node::ToLeader},
        sync::{
            self,
            gossip_actor::GossipMsg,
            lease_actor::LeaseMsg,
            lease_call::{self, LeaseRpc},
            links::{LinkMessage, PathKey, send_over},
        },
    },
    ports::{Datagram, PeerError, PeerMethod, Ports},
    propose,
    status::{Accepted, Event, NodeStatus, RegistryError},
    supervise::{Supervisor, SupervisorMsg, TreeNode},
    task,
    threads::Threads,
};

/// A running node.
pub struct Inner {
    context: Arc<Context>,
    parts: Parts,
    root: ActorRef<SupervisorMsg>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// As [`start_on`], with everything on the caller's runtime.
///
/// # Errors
/// As for [`start_on`].
pub async fn start(options: NodeOptions, ports: Ports) -> Result<(NodeHandle, JoinHandle<()>), String> {
    start_on(options, ports, Threads::default()).await
}

/// Starts the actor tree of one node. The receiver resolves when the tree has ended by itself: a
/// restart limit was exceeded, and the guard has to start a new incarnation.
///
/// # Errors
/// When a part does not start: a store that cannot be opened, for example.
pub fn start_on(
    options: NodeOptions,
    mut ports: Ports,
    threads: Threads,
) -> BoxFuture<'static, Result<(NodeHandle, JoinHandle<()>), String>> {
    Box::pin(async move {
        let incoming = ports.links.incoming();
        let registry = watch::Sender::new(Arc::new(State::default()));
        let adopted = ports.profile.adopted();
        ports.peers = Arc::new(Directory::new(ports.peers, registry.subscribe(), adopted, &options.config));
        let context = Arc::new(Context::new(options, ports, threads, registry));
        let parts = Parts::new(&context);
        let spawned = Actor::spawn(None, Supervisor, ohas::children(&context, &parts)).await;
        let (root, ended) = spawned.map_err(|error| root_cause(&error))?;
        let mut tasks = Vec::new();
        if let Some(incoming) = incoming {
            let routing = route(context.clone(), parts.sync.clone(), incoming, Handle::current());
            tasks.push(match &context.threads.sync {
                Some(sync) => sync.spawn(routing),
                None => task::spawn(routing),
            });
        }
        let inner = Inner { context, parts, root, tasks: Mutex::new(tasks) };
        Ok((NodeHandle { inner: Arc::new(inner) }, ended))
    })
}

/// The root cause of a start failure, without the intermediate supervisors.
fn root_cause(error: &SpawnErr) -> String {
    match error {
        SpawnErr::StartupFailed(inner) => match inner.downcast_ref::<SpawnErr>() {
            Some(inner) => root_cause(inner),
            None => inner.to_string(),
        },
        other => other.to_string(),
    }
}

/// Routes each datagram to its actor. This is a separate task because the receiver outlives actors. Raft
/// heartbeats are answered on the `registry` runtime.
async fn route(
    context: Arc<Context>,
    parts: sync::Parts,
    mut incoming: mpsc::Receiver<Datagram>,
    registry: Handle,
) {
    while let Some(Datagram { from, path, body }) = incoming.recv().await {
        match postcard::from_bytes(&body) {
            Ok(LinkMessage::Beat { seq, echo, ask, standing }) => {
                if let Some(raft) = &*context.raft.borrow() {
                    raft.heard(standing);
                }
                if let Some(request) = ask {
                    parts.lease.cast(LeaseMsg::Ask(from.clone(), path.clone(), request));
                }
                parts.links.beat(&(from, path), seq, echo);
            }
            Ok(LinkMessage::Granted(grant)) => {
                parts.lease.cast(LeaseMsg::Granted(grant));
            }
            Ok(LinkMessage::Renewed { seq, echo, standing, grant }) => {
                if let Some(raft) = &*context.raft.borrow() {
                    raft.heard(standing);
                }
                parts.lease.cast(LeaseMsg::Renewed((from.clone(), path.clone()), grant));
                parts.links.beat(&(from, path), seq, echo);
            }
            Ok(LinkMessage::Gossip(data)) => {
                parts.gossip.cast(GossipMsg::Heard(data));
            }
            Ok(LinkMessage::Aside { seq, echo, stopped_before }) => {
                if let Some(before) = stopped_before {
                    parts.lease.cast(LeaseMsg::Stopped(from.clone(), before));
                }
                parts.links.beat(&(from, path), seq, echo);
            }
            Ok(LinkMessage::Sign { number, body }) => {
                registry.spawn(ack_raft_heartbeat(context.clone(), (from, path), number, body));
            }
            Ok(LinkMessage::Signed { number, body }) => context.signs.answered(number, body),
            Ok(LinkMessage::Roll { call, standing }) => {
                // The leader's Raft is late. If this server's store works, the leader's may not: it must be replaceable.
                let recently = context.ports.clock.now().before(context.present_timing().lease / 2);
                let defers_election = call.log > 0 || !context.store_probe.has_worked(recently);
                let raft = context.raft.borrow().clone();
                let answers = raft.and_then(|raft| raft.acknowledges(call, standing, defers_election));
                if let Some(me) = answers {
                    send_over(&context, &from, &path, &LinkMessage::Present { call, me });
                }
            }
            Ok(LinkMessage::Present { call, me }) => {
                parts.lease.cast(LeaseMsg::Roll(QuorumCheckEvent::Present(me, from, call)));
            }
            Err(error) => {
                tracing::debug!(%from, %error, "cannot decode a datagram, probably from another version")
            }
        }
    }
}

/// Acknowledges a Raft heartbeat. The leader resends an unacknowledged one by RPC.
async fn ack_raft_heartbeat(context: Arc<Context>, (from, path): PathKey, number: u64, body: Vec<u8>) {
    let Some(raft) = context.raft.borrow().clone() else { return };
    match raft.serve_sign(&body).await {
        Ok(answer) => {
            let answer = LinkMessage::Signed { number, body: answer.to_vec() };
            send_over(&context, &from, &path, &answer);
        }
        Err(error) => tracing::debug!(%from, %error, "cannot acknowledge a Raft heartbeat"),
    }
}

impl Inner {
    pub fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.context.registry.subscribe()
    }

    pub async fn read(&self) -> Result<Arc<State>, RegistryError> {
        propose::read_patiently(&self.context).await
    }

    pub async fn propose(
        &self,
        author: Author,
        command: Command,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
    ) -> Result<Accepted, RegistryError> {
        propose::propose(&self.context, author, command, reason, read).await
    }

    pub fn view(&self) -> Arc<View> {
        self.context.view.borrow().clone()
    }

    pub fn status(&self) -> NodeStatus {
        NodeStatus {
            server: self.context.me().clone(),
            lineage: self.context.state().lineage.clone(),
            incarnation: *self.context.incarnation.borrow(),
            lease_end: *self.context.lease.borrow(),
            now: self.context.ports.clock.now(),
            raft: self.context.raft_status.borrow().clone(),
            tie_break: self.context.tie_break.seen.borrow().clone(),
        }
    }

    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.context.events.subscribe()
    }

    pub fn context(&self) -> &Arc<Context> {
        &self.context
    }

    pub fn parts(&self) -> &Parts {
        &self.parts
    }

    pub fn serve_peer<'a>(
        &'a self,
        from: &'a ServerName,
        method: PeerMethod,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, PeerError>> {
        Box::pin(async move {
            let raft = self.context.raft.borrow().clone();
            let raft = raft.ok_or_else(|| PeerError::Unreachable("the registry is starting".into()))?;
            match lease_call::read(method, &body) {
                Some(LeaseRpc::Lease(server, _)) if server != *from => {
                    return Err(PeerError::Refused(format!("{from} asks for the lease of {server}")));
                }
                Some(LeaseRpc::Lease(server, request)) => {
                    return lease_call::answer(&self.parts.sync.lease, (server, request)).await;
                }
                Some(LeaseRpc::Booted(new)) => {
                    self.parts.sync.lease.cast(LeaseMsg::Booted(from.clone(), new));
                    return lease_call::written(&());
                }
                Some(LeaseRpc::Answered(term)) => {
                    return lease_call::written(&raft.answered_before(term).await);
                }
                None => {}
            }
            if let Some(call) = departure::Call::read(method, &body) {
                return call.answer(&self.context, from).await;
            }
            if let Some(call) = ohas::registry::survivor::Call::read(method, &body) {
                return call.answer(&self.context, &raft, from);
            }
            let state = self.context.state();
            if method == PeerMethod::Propose && !state.speaks_for_others(from) {
                let asked = serde_json::from_slice(&body).map_err(|e| PeerError::Refused(e.to_string()))?;
                if let ToLeader::Propose { proposal, .. } = asked
                    && !state.may_propose(from, &proposal.command)
                {
                    let what = &proposal.command;
                    return Err(PeerError::Refused(format!(
                        "{from} is a witness and may not propose: {what}"
                    )));
                }
            }
            drop(state); // while it is held, applying a change must clone the registry
            raft.serve_peer(method, &body).await
        })
    }

    pub async fn tree(&self) -> Option<TreeNode> {
        match self.root.call(SupervisorMsg::Tree, Some(Duration::from_secs(2))).await {
            Ok(ractor::rpc::CallResult::Success(tree)) => Some(tree),
            _ => None,
        }
    }

    /// Leaves gracefully if there is a quorum. Otherwise the lease expires and the guard stops the resources.
    pub async fn stop(&self) {
        if !self.context.options.role.runs_groups() {
            departure::wait_until_vote_is_spare(&self.context).await;
            self.context.left.send_replace(true);
            return;
        }
        let me = self.context.me().clone();
        // A boot that has not been admitted has nothing to hand over, and its admission would cancel the request.
        if self.context.incarnation.borrow().0 == 0
            && boot::needs_admission(&self.context.state(), &me, &self.context.boot)
        {
            self.parts.presence.cast(PresenceMsg::Leave(AfterStop::Nothing));
            return;
        }
        let command = Command::ServerLeave { server: me.clone(), after: AfterStop::Nothing };
        let left = propose::propose(&self.context, Author::Server(me), command, None, Vec::new()).await;
        if let Err(error) = left {
            tracing::warn!(%error, "cannot leave the cluster gracefully; stopping anyway");
            self.parts.presence.cast(PresenceMsg::Leave(AfterStop::Nothing));
        }
    }

    pub async fn left(&self) {
        // The sender lives as long as this.
        let _ = self.context.left.subscribe().wait_for(|left| *left).await;
    }

    /// Stops every actor without leaving the cluster: for tests, and on the guard's order.
    pub async fn abandon(&self) {
        let _ = self.root.stop_and_wait(None, Some(Duration::from_secs(5))).await;
        for task in self.tasks.lock().await.drain(..) {
            task.abort();
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.root.stop(None);
        for task in self.tasks.get_mut().drain(..) {
            task.abort();
        }
    }
}
