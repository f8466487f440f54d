//! The datagram messages between servers, and the state shared by a node's heartbeat paths, from which the
//! view of the peers is built.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::{HeartbeatPath, Role},
    ids::{Incarnation, NetworkName, RaftId, ServerName},
    membership::{
        lease::{Grant, Request, quorum_check::QuorumCheck},
        lease_heartbeat::LastGrant,
        raft_admission::MembershipPosition,
        view::{GossipState, PathView, PeerView},
    },
    planted::{self, Planted},
    time::Timestamp,
    timing::Timing,
};

use crate::{
    context::Context,
    supervise::{Slot, SupervisorMsg},
};

/// A datagram between servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkMessage {
    /// A heartbeat.
    Beat {
        /// Per-path sequence number.
        seq: u64,
        /// The peer's last heartbeat, to measure the round trip.
        echo: Option<Echo>,
        /// A piggybacked lease request to the leader. It is sent only on paths on which the leader is heard,
        /// so that the grant gets through.
        ask: Option<Request>,
        /// The sender's membership numbers (R15).
        standing: MembershipPosition,
    },
    /// A lease grant.
    Granted(Grant),
    /// A SWIM message.
    Gossip(Vec<u8>),
    /// An out-of-band heartbeat, on a path that carries no lease requests (R21).
    Aside {
        /// Per-path sequence number.
        seq: u64,
        /// The peer's last heartbeat, to measure the round trip.
        echo: Option<Echo>,
        /// Nothing started by the sender's incarnations before this one still runs, and its guard holds no
        /// lease.
        stopped_before: Option<Incarnation>,
    },
    /// A Raft heartbeat: an `AppendEntries` call without entries. Unknown to older members.
    Sign {
        /// The sender's sequence number.
        number: u64,
        /// The same body as in the RPC.
        body: Vec<u8>,
    },
    /// The acknowledgement of a Raft heartbeat.
    Signed {
        /// The heartbeat's sequence number.
        number: u64,
        body: Vec<u8>,
    },
    /// A lease grant and a heartbeat in one datagram. Needs feature level 10.
    Renewed {
        /// Per-path sequence number.
        seq: u64,
        /// The peer's last heartbeat, to measure the round trip.
        echo: Option<Echo>,
        /// The sender's membership numbers (R15).
        standing: MembershipPosition,
        grant: Grant,
    },
    /// A leader's quorum check. Needs feature level 10.
    Roll {
        call: QuorumCheck,
        /// The sender's membership numbers (R15).
        standing: MembershipPosition,
    },
    /// The acknowledgement of a quorum check.
    Present {
        call: QuorumCheck,
        /// The sender's Raft id (R23).
        me: RaftId,
    },
}

/// The echo of a received heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Echo {
    pub seq: u64,
    /// Nanoseconds between its arrival and this echo.
    pub held: u64,
}

/// A path to a peer.
pub type PathKey = (ServerName, NetworkName);

#[derive(Debug)]
pub enum LinkMsg {
    /// A heartbeat arrived.
    Beat {
        seq: u64,
        /// The last of this server's heartbeats that the sender received.
        echo: Option<Echo>,
    },
    /// Checks the path and sends a heartbeat if one is due. Carries the sync service's tick count.
    Tick(u64),
    /// Sends a grant to the peer, which doubles as a heartbeat.
    Renew(Grant),
}

/// A path's actor and its wake-up schedule.
#[derive(Default)]
struct PathActor {
    slot: Slot<LinkMsg>,
    /// The actor needs no tick before this one, unless the leader changes.
    idle_until: u64,
}

/// The shared state of a node's heartbeat paths.
#[derive(Default)]
pub struct Links {
    pub supervisor: Slot<SupervisorMsg>,
    slots: Mutex<BTreeMap<PathKey, PathActor>>,
    /// The sync service's tick count.
    ticks: AtomicU64,
    /// The leader, as last seen by the paths.
    leader: Mutex<Option<ServerName>>,
    paths: Mutex<BTreeMap<PathKey, PathView>>,
    gossip: Mutex<BTreeMap<ServerName, GossipState>>,
    pending_request: Mutex<Option<(ServerName, Request)>>,
    last_grants: Mutex<BTreeMap<ServerName, LastGrant>>,
}

impl Links {
    fn slots(&self) -> MutexGuard<'_, BTreeMap<PathKey, PathActor>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn paths(&self) -> MutexGuard<'_, BTreeMap<PathKey, PathView>> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn leader(&self) -> MutexGuard<'_, Option<ServerName>> {
        self.leader.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn gossip(&self) -> MutexGuard<'_, BTreeMap<ServerName, GossipState>> {
        self.gossip.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last_grants(&self) -> MutexGuard<'_, BTreeMap<ServerName, LastGrant>> {
        self.last_grants.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The slot of a path's actor, registering the path if it is new.
    pub fn slot(&self, key: &PathKey) -> Slot<LinkMsg> {
        self.slots().entry(key.clone()).or_default().slot.clone()
    }

    /// The paths that have an actor.
    pub fn known(&self) -> BTreeSet<PathKey> {
        self.slots().keys().cloned().collect()
    }

    /// Removes a path that is no longer configured.
    pub fn forget(&self, context: &Context, key: &PathKey) {
        self.slots().remove(key);
        self.paths().remove(key);
        self.publish(context, &key.0);
    }

    /// Delivers a received heartbeat.
    pub fn beat(&self, key: &PathKey, seq: u64, echo: Option<Echo>) {
        let slot = self.slots().get(key).map(|path| path.slot.clone());
        if let Some(slot) = slot {
            slot.cast(LinkMsg::Beat { seq, echo });
        }
    }

    /// Renews the lease of a peer that asked over this path.
    pub(super) fn renew(&self, key: &PathKey, grant: Grant) {
        let slot = self.slots().get(key).map(|path| path.slot.clone());
        if let Some(slot) = slot {
            slot.cast(LinkMsg::Renew(grant));
        }
    }

    /// Records a grant on this path as a heartbeat.
    pub(super) fn record_grant(&self, (peer, over): PathKey, timing: &Timing, at: Timestamp) {
        let next = LastGrant { at, over };
        self.last_grants().entry(peer).or_insert_with(|| next.clone()).renew(next, timing);
    }

    /// The last exchange of a grant with this peer.
    pub(super) fn last_grant(&self, peer: &ServerName) -> Option<LastGrant> {
        self.last_grants().get(peer).cloned()
    }

    /// Before a tick, wakes all paths to peers whose grant is overdue.
    pub(super) fn wake_stalled(&self, timing: &Timing, now: Timestamp) {
        self.last_grants().retain(|peer, exchange| {
            if !exchange.stands(timing, now) {
                let mut slots = self.slots();
                slots.iter_mut().filter(|((to, _), _)| to == peer).for_each(|(_, path)| path.idle_until = 0);
            }
            !exchange.is_forgotten(timing, now)
        });
    }

    pub fn set_gossip(&self, context: &Context, server: &ServerName, state: GossipState) {
        let before = self.gossip().insert(server.clone(), state);
        if before != Some(state) {
            self.publish(context, server);
        }
    }

    pub(super) fn set_path(&self, context: &Context, key: &PathKey, path: PathView) {
        self.paths().insert(key.clone(), path);
        self.publish(context, &key.0);
    }

    /// Forgets the state of this path for all peers.
    pub(super) fn drop_path(&self, context: &Context, path: &NetworkName) {
        let gone: Vec<PathKey> = self.paths().keys().filter(|(_, name)| name == path).cloned().collect();
        for key in gone {
            self.paths().remove(&key);
            self.publish(context, &key.0);
        }
    }

    /// Updates one server's entry in the view, at a cost independent of the cluster size.
    fn publish(&self, context: &Context, server: &ServerName) {
        let gossip = self.gossip().get(server).copied().unwrap_or(GossipState::Joining);
        let all = self.paths();
        let paths = paths_to(server, &all).map(|((_, network), path)| (network.clone(), path.clone()));
        let peer = PeerView { gossip, paths: paths.collect() };
        context.view.send_if_modified(|view| {
            if peer.paths.is_empty() {
                return view.peers.contains_key(server) && Arc::make_mut(view).peers.remove(server).is_some();
            }
            let changed = view.peers.get(server) != Some(&peer);
            if changed {
                Arc::make_mut(view).peers.insert(server.clone(), peer);
            }
            changed
        });
    }

    /// Ticks every path that is due. `ask` is the lease request for the leader.
    pub fn beat_all(&self, ask: Option<(ServerName, Request)>) {
        let lease_path = ask.as_ref().and_then(|(to, _)| Some((to.clone(), self.last_grant(to)?.over)));
        *self.pending_request.lock().unwrap_or_else(PoisonError::into_inner) = ask;
        let now = self.ticks.fetch_add(1, Ordering::Relaxed) + 1;
        for (key, path) in &*self.slots() {
            if path.idle_until <= now || lease_path.as_ref() == Some(key) {
                path.slot.cast(LinkMsg::Tick(now));
            }
        }
    }

    /// Skips this path's ticks until `until`, as long as `leader` stays the leader. This keeps wake-ups low
    /// in large clusters.
    pub(super) fn set_idle_until(&self, key: &PathKey, until: u64, leader: Option<&ServerName>) {
        let mut slots = self.slots();
        if self.leader().as_ref() == leader
            && let Some(path) = slots.get_mut(key)
        {
            path.idle_until = until;
        }
    }

    /// Whether every path is idle at the current tick.
    pub(super) fn all_idle(&self) -> bool {
        let now = self.ticks.load(Ordering::Relaxed);
        self.slots().values().all(|path| path.idle_until > now)
    }

    /// Skips one tick; its work is done at the next.
    pub(super) fn skip_tick(&self) {
        self.ticks.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the leader. A change wakes all idle paths at once.
    pub(super) fn set_leader(&self, leader: Option<&ServerName>) {
        if self.leader().as_ref() == leader {
            return;
        }
        *self.leader() = leader.cloned();
        let now = self.ticks.load(Ordering::Relaxed);
        for path in self.slots().values_mut().filter(|path| path.idle_until > now) {
            path.idle_until = 0;
            path.slot.cast(LinkMsg::Tick(now));
        }
    }

    /// The lease request to send to this peer, if any.
    pub(super) fn request_for(&self, peer: &ServerName) -> Option<Request> {
        let ask = self.pending_request.lock().unwrap_or_else(PoisonError::into_inner);
        ask.as_ref().filter(|(to, _)| to == peer).map(|(_, request)| request.clone())
    }

    /// Sends one message to a peer over all its networks.
    pub fn send(&self, context: &Context, to: &ServerName, message: &LinkMessage) {
        let Ok(body) = postcard::to_stdvec(message) else { return };
        for ((server, network), _) in paths_to(to, &self.slots()) {
            if !HeartbeatPath::is_evidence_only(network) {
                context.ports.links.send(server, network, &body);
            }
        }
    }
}

/// The paths to one server.
fn paths_to<'a, T>(
    server: &'a ServerName,
    all: &'a BTreeMap<PathKey, T>,
) -> impl Iterator<Item = (&'a PathKey, &'a T)> {
    let first = (server.clone(), NetworkName::from(""));
    all.range(first..).take_while(move |((of, _), _)| of == server)
}

/// R21: the incarnation before which nothing of this server still runs. A guard can attest only to its own
/// boot, because this machine may be a clone (R5).
pub(super) fn stopped_before(context: &Context) -> Option<Incarnation> {
    let registry = context.registry.borrow();
    let known =
        registry.presence(context.me()).is_some_and(|presence| presence.boot.as_ref() == Some(&context.boot));
    context.stopped_before.filter(|_| known || planted::is(Planted::BootProvesStop))
}

/// The first network on which a server is heard.
pub fn heard_on(context: &Context, server: &ServerName) -> Option<NetworkName> {
    let view = context.view.borrow();
    let heard = view.peers.get(server)?.paths.iter().filter(|(_, path)| path.is_heard());
    heard.map(|(name, _)| name).find(|name| !HeartbeatPath::is_evidence_only(name)).cloned()
}

/// Sends one message to a peer over one path.
pub fn send_over(context: &Context, to: &ServerName, path: &NetworkName, message: &LinkMessage) {
    if let Ok(body) = postcard::to_stdvec(message) {
        context.ports.links.send(to, path, &body);
    }
}

/// All configured paths to other servers. A voting witness has only network paths.
pub fn configured(context: &Context) -> BTreeSet<PathKey> {
    let config = context.settings_and_servers();
    let Some(me) = config.servers.get(context.me()) else { return BTreeSet::new() };
    let mut keys = BTreeSet::new();
    for (server, other) in config.servers.iter().filter(|(server, _)| *server != context.me()) {
        // A witness that only keeps a record sends no heartbeats.
        let heartbeats = config.settings.heartbeats.iter();
        for path in heartbeats.filter(|_| me.role.may_vote() && other.role.may_vote()) {
            let joins_both = match path {
                HeartbeatPath::Lan { network } => {
                    me.addresses.contains_key(network) && other.addresses.contains_key(network)
                }
                HeartbeatPath::Com { .. } | HeartbeatPath::Disk { .. } => {
                    me.role == Role::Server && other.role == Role::Server
                }
            };
            if joins_both {
                keys.insert((server.clone(), path.name()));
            }
        }
    }
    keys
}
