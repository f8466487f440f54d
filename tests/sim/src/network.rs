//! The simulated network, with independent state for each direction of each path between two machines.
//! Datagrams are lost, delayed, duplicated and reordered. Calls are delayed, and fail when the remote process
//! dies.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use tasuki_actors::ports::{Datagram, LinkSocket, PeerAddress, PeerError, PeerMethod, PeerTransport};
use tasuki_core::ids::{NetworkName, ServerName};
use tokio::sync::{mpsc, oneshot};

use super::{
    out_of_band::{OutOfBandPaths, is_aside},
    world::{STEP, State, World},
};

/// The delay before a lost snapshot is sent again.
const STALL: Duration = Duration::from_secs(1);

/// One direction of one path: from, to, network.
pub type Wire = (usize, usize, NetworkName);

/// The behaviour of one direction of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quality {
    /// Nothing passes.
    pub cut: bool,
    /// The range of the latency in milliseconds.
    pub delay: (u64, u64),
    /// Datagrams lost per thousand. A call that loses a packet is delayed.
    pub loss: u64,
    /// Datagrams duplicated per thousand.
    pub twice: u64,
    /// The range of an extra delay for calls and replies in milliseconds: the connection stalls while
    /// datagrams pass.
    pub stuck: (u64, u64),
    /// Blocks lease traffic: datagrams, and the lease calls used with an older leader. Other calls pass.
    pub mute: bool,
    /// Blocks datagrams; calls pass.
    pub no_datagrams: bool,
    /// Blocks calls in this direction. Datagrams pass, as do replies to the other side's calls.
    pub no_calls: bool,
    /// Drops messages larger than this many bytes, like an MTU black hole. Zero means no limit.
    pub most: usize,
}

/// A healthy link.
pub const GOOD: Quality = Quality {
    cut: false,
    delay: (0, 2),
    loss: 0,
    twice: 0,
    stuck: (0, 0),
    mute: false,
    no_datagrams: false,
    no_calls: false,
    most: 0,
};

/// A message in flight.
pub enum InFlightMessage {
    Datagram {
        from: usize,
        to: usize,
        datagram: Datagram,
    },
    /// A call.
    Request {
        from: usize,
        to: usize,
        over: NetworkName,
        call: u64,
        /// The attempt number within the call.
        attempt: usize,
        method: PeerMethod,
        body: Bytes,
    },
    /// A reply, or notice of a broken connection.
    Reply {
        /// The call that it answers.
        call: u64,
        attempt: usize,
        answer: Result<Bytes, CallFailure>,
    },
}

/// Why an attempt gave no answer.
#[derive(Clone, Debug)]
pub enum CallFailure {
    /// The connection was refused or broke. The flag says whether the request had been sent.
    Connection(String, bool),
    /// The node answered with an error.
    Refused(String),
}

struct Due {
    at: u64,
    number: u64,
    parcel: InFlightMessage,
}

impl PartialEq for Due {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.number) == (other.at, other.number)
    }
}

impl Eq for Due {}

impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Due {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

struct Call {
    from: usize,
    method: PeerMethod,
    attempts: usize,
    broken: usize,
    /// A connection broke after the request was sent.
    maybe: bool,
    /// All attempts were made.
    complete: bool,
    reply_tx: Option<oneshot::Sender<Result<Bytes, PeerError>>>,
}

/// All links and the messages in flight.
pub struct NetworkState {
    /// The networks, best first.
    pub networks: Vec<NetworkName>,
    wires: BTreeMap<Wire, Quality>,
    queue: BinaryHeap<Reverse<Due>>,
    number: u64,
    calls: BTreeMap<u64, Call>,
    /// Requests being served: call, attempt → (from, to, over).
    serving: BTreeMap<(u64, usize), (usize, usize, NetworkName)>,
    /// Each machine's datagram socket.
    sockets: BTreeMap<usize, mpsc::Sender<Datagram>>,
    /// The delay between two attempts of a call.
    hedge: Duration,
    /// Messages that arrived while a machine was frozen.
    held: BTreeMap<usize, Vec<InFlightMessage>>,
    /// The out-of-band paths.
    pub aside: OutOfBandPaths,
    /// The size in bytes of the shortest AppendEntries call: one without entries.
    pub beat: usize,
}

impl NetworkState {
    /// Healthy links between all machines on all networks.
    #[must_use]
    pub fn new(networks: Vec<NetworkName>, hedge: Duration) -> Self {
        Self {
            networks,
            wires: BTreeMap::new(),
            queue: BinaryHeap::new(),
            number: 0,
            calls: BTreeMap::new(),
            serving: BTreeMap::new(),
            sockets: BTreeMap::new(),
            hedge,
            held: BTreeMap::new(),
            aside: OutOfBandPaths::default(),
            beat: usize::MAX,
        }
    }

    #[must_use]
    pub fn quality(&self, from: usize, to: usize, over: &NetworkName) -> Quality {
        self.wires.get(&(from, to, over.clone())).copied().unwrap_or(GOOD)
    }

    /// Changes one direction of a path.
    pub fn set(&mut self, from: usize, to: usize, over: &NetworkName, change: impl FnOnce(&mut Quality)) {
        change(self.wires.entry((from, to, over.clone())).or_insert(GOOD));
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.wires.clear();
        self.aside.garbage.clear();
        self.aside.hangs.clear();
        self.aside.torn = 0;
    }

    /// A node has opened its datagram socket.
    pub fn plug(&mut self, at: usize, socket: mpsc::Sender<Datagram>) {
        self.sockets.insert(at, socket);
    }

    /// A machine's processes have died: pending callers see a broken connection.
    pub fn process_gone(&mut self, at: usize, now: u64) {
        self.sockets.remove(&at);
        self.calls.retain(|_, call| call.from != at);
        let broken: Vec<(u64, usize)> =
            self.serving.iter().filter(|(_, (_, to, _))| *to == at).map(|(key, _)| *key).collect();
        for key in broken {
            if let Some((from, to, over)) = self.serving.remove(&key)
                && !self.quality(to, from, &over).cut
            {
                let answer = Err(CallFailure::Connection("the connection was reset".into(), true));
                self.push(now + STEP, InFlightMessage::Reply { call: key.0, attempt: key.1, answer });
            }
        }
    }

    /// A machine is off: pending callers are not notified.
    pub fn forget(&mut self, at: usize) {
        self.sockets.remove(&at);
        self.calls.retain(|_, call| call.from != at);
        self.serving.retain(|_, (_, to, _)| *to != at);
        self.held.remove(&at);
    }

    /// Queues a message for delivery at the time `at`.
    pub(super) fn push(&mut self, at: u64, parcel: InFlightMessage) {
        self.number += 1;
        self.queue.push(Reverse(Due { at, number: self.number, parcel }));
    }

    /// Takes the messages that are due.
    pub fn arrived(&mut self, now: u64) -> Vec<InFlightMessage> {
        let mut parcels = Vec::new();
        while self.queue.peek().is_some_and(|Reverse(due)| due.at <= now) {
            if let Some(Reverse(due)) = self.queue.pop() {
                parcels.push(due.parcel);
            }
        }
        parcels
    }

    /// Buffers a message for a frozen machine, up to the buffer size.
    pub fn hold(&mut self, at: usize, parcel: InFlightMessage) {
        let held = self.held.entry(at).or_default();
        if held.len() < 200 {
            held.push(parcel);
        }
    }

    /// Takes the messages buffered for a machine.
    pub fn release(&mut self, at: usize) -> Vec<InFlightMessage> {
        self.held.remove(&at).unwrap_or_default()
    }

    /// Delivers a datagram to the node's socket, or drops it if the socket is full.
    pub fn hand_over(&self, to: usize, datagram: Datagram) {
        if let Some(socket) = self.sockets.get(&to) {
            let _ = socket.try_send(datagram);
        }
    }

    /// Handles a reply or a broken connection.
    pub fn answered(&mut self, number: u64, answer: Result<Bytes, CallFailure>) {
        let Some(call) = self.calls.get_mut(&number) else { return };
        let outcome = match answer {
            Ok(body) => Ok(body),
            Err(CallFailure::Refused(why)) => Err(PeerError::Refused(why)),
            Err(CallFailure::Connection(why, sent)) => {
                call.broken += 1;
                call.maybe |= sent;
                // Like the real transport: no reply on another path can tell whether the proposal was
                // applied.
                let over = sent && call.method == PeerMethod::Propose;
                // Like the real transport: the call fails once every path is broken.
                if !(over || call.complete && call.broken >= call.attempts) {
                    return;
                }
                Err(if call.maybe { PeerError::Broken(why) } else { PeerError::Unreachable(why) })
            }
        };
        if let Some(reply_tx) = call.reply_tx.take() {
            let _ = reply_tx.send(outcome);
        }
        self.calls.remove(&number);
    }

    /// A node has begun to serve an attempt.
    pub fn serves(&mut self, call: u64, attempt: usize, from: usize, to: usize, over: NetworkName) {
        self.serving.insert((call, attempt), (from, to, over));
    }
}

impl State {
    /// Whether a drill drops the traffic between two machines.
    pub(super) fn is_silenced(&self, from: usize, to: usize) -> bool {
        self.machines[from].is_silenced() || self.machines[to].is_silenced()
    }

    /// The arrival time of a message sent now; `None` if the link is cut or the message is too large.
    fn arrival(
        &mut self,
        from: usize,
        to: usize,
        over: &NetworkName,
        length: usize,
        reliable: bool,
    ) -> Option<u64> {
        let quality = self.network.quality(from, to, over);
        let too_long = quality.most > 0 && length > quality.most;
        if quality.cut
            || self.is_silenced(from, to)
            || too_long
            || (quality.mute || quality.no_datagrams) && !reliable
        {
            return None;
        }
        let mut millis = self.dice.between(quality.delay.0, quality.delay.1);
        if reliable && quality.stuck.1 > 0 {
            millis += self.dice.between(quality.stuck.0, quality.stuck.1);
        }
        if quality.loss > 0 && self.dice.permille(quality.loss) {
            if !reliable {
                return None;
            }
            millis += self.dice.between(200, 400); // TCP sends it again
        }
        Some(self.now + STEP + millis * 1_000_000)
    }

    /// Sends a datagram.
    pub fn send_datagram(&mut self, from: usize, to: usize, over: &NetworkName, body: &[u8]) {
        if self.is_silenced(from, to) {
            return;
        }
        if is_aside(over) {
            return self.send_aside(from, to, over, body);
        }
        let copies = 1 + u64::from({
            let twice = self.network.quality(from, to, over).twice;
            twice > 0 && self.dice.permille(twice)
        });
        for _ in 0..copies {
            if let Some(at) = self.arrival(from, to, over, body.len(), false) {
                let from_name = self.machines[from].name.clone();
                let datagram =
                    Datagram { from: from_name, path: over.clone(), body: Bytes::copy_from_slice(body) };
                self.network.push(at, InFlightMessage::Datagram { from, to, datagram });
            }
        }
    }

    /// Sends a reply over the path of its request.
    pub fn send_reply(&mut self, call: u64, attempt: usize, answer: Result<Bytes, CallFailure>) {
        let Some((from, to, over)) = self.network.serving.remove(&(call, attempt)) else { return };
        let length = answer.as_ref().map_or(0, Bytes::len);
        if let Some(at) = self.arrival(to, from, &over, length, true) {
            self.network.push(at, InFlightMessage::Reply { call, attempt, answer });
        }
    }

    /// Refuses a connection, because no node is listening.
    pub fn refuse(&mut self, from: usize, to: usize, over: &NetworkName, call: u64, attempt: usize) {
        if let Some(at) = self.arrival(to, from, over, 0, true) {
            let answer = Err(CallFailure::Connection("connection refused".into(), false));
            self.network.push(at, InFlightMessage::Reply { call, attempt, answer });
        }
    }
}

/// Implements a node's network ports.
pub struct Ports {
    world: World,
    at: usize,
    incoming: Mutex<Option<mpsc::Receiver<Datagram>>>,
}

impl Ports {
    /// The ports of a node that is about to start.
    #[must_use]
    pub fn new(world: World, at: usize) -> Self {
        let (send, receive) = mpsc::channel(512);
        world.state().network.plug(at, send);
        Self { world, at, incoming: Mutex::new(Some(receive)) }
    }

    fn attempt(&self, to: usize, call: u64, attempt: usize, method: PeerMethod, body: &Bytes) {
        let mut state = self.world.state();
        if method == PeerMethod::Append {
            state.network.beat = state.network.beat.min(body.len());
        }
        let networks = state.network.networks.len();
        let over = state.network.networks[attempt % networks].clone();
        if let Some(known) = state.network.calls.get_mut(&call) {
            known.attempts += 1;
            known.complete = attempt + 1 == networks;
        }
        let quality = state.network.quality(self.at, to, &over);
        let for_a_lease = method == PeerMethod::Propose && body.starts_with(b"{\"Lease\"");
        if quality.no_calls || quality.mute && for_a_lease {
            return;
        }
        if let Some(at) = state.arrival(self.at, to, &over, body.len(), true) {
            let (from, body) = (self.at, body.clone());
            state.network.push(at, InFlightMessage::Request { from, to, over, call, attempt, method, body });
        }
    }
}

#[async_trait]
impl PeerTransport for Ports {
    async fn call(
        &self,
        to: &PeerAddress,
        method: PeerMethod,
        body: Bytes,
        ttl: Duration,
    ) -> Result<Bytes, PeerError> {
        let (to, call, hedge, networks, answer) = {
            let mut state = self.world.state();
            let Some(number) = state.number(&to.server) else {
                return Err(PeerError::Unreachable(format!("{} is unknown", to.server)));
            };
            let (reply_tx, answer) = oneshot::channel();
            state.network.number += 1;
            let call = state.network.number;
            let known = Call {
                from: self.at,
                method,
                attempts: 0,
                broken: 0,
                maybe: false,
                complete: false,
                reply_tx: Some(reply_tx),
            };
            state.network.calls.insert(call, known);
            (number, call, state.network.hedge, state.network.networks.len(), answer)
        };
        let attempts = async {
            for attempt in 0..networks {
                self.attempt(to, call, attempt, method, &body);
                if attempt + 1 < networks {
                    tokio::time::sleep(hedge).await;
                }
            }
            std::future::pending::<()>().await;
        };
        // Like the real transport: a snapshot may take minutes, but must not stall.
        let ttl = if method == PeerMethod::Snapshot { ttl.min(STALL) } else { ttl };
        let outcome = tokio::select! {
            biased;
            answer = answer => answer.unwrap_or_else(|_| Err(PeerError::Unreachable("this process ends".into()))),
            () = attempts => Err(PeerError::Timeout(ttl)),
            () = tokio::time::sleep(ttl) => Err(PeerError::Timeout(ttl)),
        };
        self.world.state().network.calls.remove(&call);
        outcome
    }
}

impl LinkSocket for Ports {
    fn send(&self, to: &ServerName, path: &NetworkName, body: &[u8]) {
        let mut state = self.world.state();
        if let Some(to) = state.number(to) {
            state.send_datagram(self.at, to, path, body);
        }
    }

    fn set_peers(&self, _: BTreeMap<ServerName, BTreeMap<NetworkName, IpAddr>>) {}

    fn incoming(&self) -> Option<mpsc::Receiver<Datagram>> {
        self.incoming.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Both directions between two sides of a cluster.
#[must_use]
pub fn between(one: &BTreeSet<usize>, machines: usize) -> Vec<(usize, usize)> {
    let mut pairs = Vec::new();
    for from in 0..machines {
        for to in 0..machines {
            if from != to && one.contains(&from) != one.contains(&to) {
                pairs.push((from, to));
            }
        }
    }
    pairs
}

// Former names.
#[doc(hidden)]
pub use self::{CallFailure as Broken, InFlightMessage as Parcel};
