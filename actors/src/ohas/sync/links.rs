//! The heartbeat links of one node, as others see them: what is sent over them, and what is known by them.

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
        exchange::Exchange,
        gate::Standing,
        lease::{Grant, Request, roll::Call},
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

/// What servers say to each other in datagrams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkMessage {
    /// A sign of life on this path.
    Beat {
        /// Counts the beats of this path.
        seq: u64,
        /// The peer's last beat, for its round trip.
        echo: Option<Echo>,
        /// To the leader: renew my lease. It rides only on paths on which the leader is heard, so that the
        /// answer gets through, and costs no datagram of its own.
        ask: Option<Request>,
        /// What the sender's log has (R15).
        standing: Standing,
    },
    /// Your lease is renewed.
    Granted(Grant),
    /// A SWIM message.
    Gossip(Vec<u8>),
    /// A sign of life on a path that carries evidence only: no lease is asked for here (R21).
    Aside {
        /// Counts the beats of this path.
        seq: u64,
        /// The peer's last beat, for its round trip.
        echo: Option<Echo>,
        /// Nothing runs any more of what this server's incarnations before this one started, and
        /// its guard holds no lease.
        stopped_before: Option<Incarnation>,
    },
    /// A call of Raft's leader that has no entries, as it would be made over TLS. Older members do not know it.
    Sign {
        /// The sender's count.
        number: u64,
        /// The call.
        body: Vec<u8>,
    },
    /// The answer to one.
    Signed {
        /// To which.
        number: u64,
        /// The answer.
        body: Vec<u8>,
    },
    /// Your lease is renewed, and a sign of life: one datagram for both. Members of before level 10 do not know it.
    Renewed {
        /// Counts the beats of this path.
        seq: u64,
        /// The peer's last beat, for its round trip.
        echo: Option<Echo>,
        /// What the sender's log has (R15).
        standing: Standing,
        /// The lease.
        grant: Grant,
    },
    /// A leader's roll call. Members of before level 10 do not know it.
    Roll {
        /// What is asked.
        call: Call,
        /// What the sender's log has (R15).
        standing: Standing,
    },
    /// The answer to one.
    Present {
        /// To which.
        call: Call,
        /// Of which store (R23).
        me: RaftId,
    },
}

/// A beat that was received, and how long the answer took.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Echo {
    /// Which beat.
    pub seq: u64,
    /// Held for so many nanoseconds.
    pub held: u64,
}

/// A path to a peer.
pub type PathKey = (ServerName, NetworkName);

/// What a link is told.
#[derive(Debug)]
pub enum LinkMsg {
    /// A beat arrived.
    Beat {
        /// The sender's count.
        seq: u64,
        /// Our last beat, as the sender got it.
        echo: Option<Echo>,
    },
    /// Time to look, and to send one if it is due: so many beats of the synchronisation service there were.
    Tick(u64),
    /// The peer's lease is renewed: that is a beat as well.
    Renew(Grant),
}

/// An actor of a path, and how it is woken.
#[derive(Default)]
struct Reached {
    slot: Slot<LinkMsg>,
    /// Nothing is due on it before this beat, unless somebody else leads.
    rests_until: u64,
}

/// The links of one node, as others see them.
#[derive(Default)]
pub struct Links {
    /// Their supervisor.
    pub supervisor: Slot<SupervisorMsg>,
    slots: Mutex<BTreeMap<PathKey, Reached>>,
    /// Beats of the synchronisation service so far.
    beats: AtomicU64,
    /// Whom the paths know to lead.
    leader: Mutex<Option<ServerName>>,
    paths: Mutex<BTreeMap<PathKey, PathView>>,
    gossip: Mutex<BTreeMap<ServerName, GossipState>>,
    ask: Mutex<Option<(ServerName, Request)>>,
    exchanges: Mutex<BTreeMap<ServerName, Exchange>>,
}

impl Links {
    fn slots(&self) -> MutexGuard<'_, BTreeMap<PathKey, Reached>> {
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

    fn exchanges(&self) -> MutexGuard<'_, BTreeMap<ServerName, Exchange>> {
        self.exchanges.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Where the actor of a path is reached: from here on the path has one.
    pub fn slot(&self, key: &PathKey) -> Slot<LinkMsg> {
        self.slots().entry(key.clone()).or_default().slot.clone()
    }

    /// The paths that have an actor.
    pub fn known(&self) -> BTreeSet<PathKey> {
        self.slots().keys().cloned().collect()
    }

    /// Forgets a path that is configured no more.
    pub fn forget(&self, context: &Context, key: &PathKey) {
        self.slots().remove(key);
        self.paths().remove(key);
        self.publish(context, &key.0);
    }

    /// A beat arrived on a path.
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

    /// A grant went over this path, and counts as a sign of life.
    pub(super) fn exchanged(&self, (peer, over): PathKey, timing: &Timing, at: Timestamp) {
        let next = Exchange { at, over };
        self.exchanges().entry(peer).or_insert_with(|| next.clone()).renew(next, timing);
    }

    /// The last one with this peer.
    pub(super) fn exchange(&self, peer: &ServerName) -> Option<Exchange> {
        self.exchanges().get(peer).cloned()
    }

    /// Before a beat: no path rests to a peer with which a grant is overdue.
    pub(super) fn wake_stalled(&self, timing: &Timing, now: Timestamp) {
        self.exchanges().retain(|peer, exchange| {
            if !exchange.stands(timing, now) {
                let mut slots = self.slots();
                slots.iter_mut().filter(|((to, _), _)| to == peer).for_each(|(_, path)| path.rests_until = 0);
            }
            !exchange.is_forgotten(timing, now)
        });
    }

    /// What gossip says of a server.
    pub fn set_gossip(&self, context: &Context, server: &ServerName, state: GossipState) {
        let before = self.gossip().insert(server.clone(), state);
        if before != Some(state) {
            self.publish(context, server);
        }
    }

    /// A path's state is this now.
    pub(super) fn set_path(&self, context: &Context, key: &PathKey, path: PathView) {
        self.paths().insert(key.clone(), path);
        self.publish(context, &key.0);
    }

    /// Nothing is known any more of what comes over this path, from anybody.
    pub(super) fn drop_path(&self, context: &Context, path: &NetworkName) {
        let gone: Vec<PathKey> = self.paths().keys().filter(|(_, name)| name == path).cloned().collect();
        for key in gone {
            self.paths().remove(&key);
            self.publish(context, &key.0);
        }
    }

    /// What is believed of one server, to whoever follows the view: each change costs the same, however many there are.
    fn publish(&self, context: &Context, server: &ServerName) {
        let gossip = self.gossip().get(server).copied().unwrap_or(GossipState::Joining);
        let all = self.paths();
        let paths = of(server, &all).map(|((_, network), path)| (network.clone(), path.clone()));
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

    /// Time to send a beat on every path where one is due, to the leader with this request for the lease.
    pub fn beat_all(&self, ask: Option<(ServerName, Request)>) {
        let carries = ask.as_ref().and_then(|(to, _)| Some((to.clone(), self.exchange(to)?.over)));
        *self.ask.lock().unwrap_or_else(PoisonError::into_inner) = ask;
        let now = self.beats.fetch_add(1, Ordering::Relaxed) + 1;
        for (key, path) in &*self.slots() {
            if path.rests_until <= now || carries.as_ref() == Some(key) {
                path.slot.cast(LinkMsg::Tick(now));
            }
        }
    }

    /// Nothing is due on this path before that beat, as long as this server leads: its actor need not be woken for what
    /// costs the more the more servers there are.
    pub(super) fn rest(&self, key: &PathKey, until: u64, leader: Option<&ServerName>) {
        let mut slots = self.slots();
        if self.leader().as_ref() == leader
            && let Some(path) = slots.get_mut(key)
        {
            path.rests_until = until;
        }
    }

    /// Whether no path beats at every beat.
    pub(super) fn all_rest(&self) -> bool {
        let now = self.beats.load(Ordering::Relaxed);
        self.slots().values().all(|path| path.rests_until > now)
    }

    /// What is due at the next beat waits for the one after.
    pub(super) fn leave_out_a_beat(&self) {
        self.beats.fetch_add(1, Ordering::Relaxed);
    }

    /// Who leads now. When that changes, every path looks at once what it means for it.
    pub(super) fn follow(&self, leader: Option<&ServerName>) {
        if self.leader().as_ref() == leader {
            return;
        }
        *self.leader() = leader.cloned();
        let now = self.beats.load(Ordering::Relaxed);
        for path in self.slots().values_mut().filter(|path| path.rests_until > now) {
            path.rests_until = 0;
            path.slot.cast(LinkMsg::Tick(now));
        }
    }

    /// The request for the lease that this peer is to be sent.
    pub(super) fn ask_for(&self, peer: &ServerName) -> Option<Request> {
        let ask = self.ask.lock().unwrap_or_else(PoisonError::into_inner);
        ask.as_ref().filter(|(to, _)| to == peer).map(|(_, request)| request.clone())
    }

    /// Sends one message to a peer over all its networks.
    pub fn send(&self, context: &Context, to: &ServerName, message: &LinkMessage) {
        let Ok(body) = postcard::to_stdvec(message) else { return };
        for ((server, network), _) in of(to, &self.slots()) {
            if !HeartbeatPath::is_evidence_only(network) {
                context.ports.links.send(server, network, &body);
            }
        }
    }
}

/// Of all paths, those to one server.
fn of<'a, T>(
    server: &'a ServerName,
    all: &'a BTreeMap<PathKey, T>,
) -> impl Iterator<Item = (&'a PathKey, &'a T)> {
    let first = (server.clone(), NetworkName::from(""));
    all.range(first..).take_while(move |((of, _), _)| of == server)
}

/// R21: nothing runs any more of this server's incarnations before this one. A guard can vouch only for its own boot:
/// this machine may be a clone (R5).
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

/// All paths to all other servers, as configured. A witness that only votes has no cable but its
/// network's.
pub fn configured(context: &Context) -> BTreeSet<PathKey> {
    let config = context.config();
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
