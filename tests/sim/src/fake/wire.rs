//! A fake network, on which calls and datagrams arrive instantly, with a delay, or not at all.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::{
    NodeHandle,
    ohas::sync::links::LinkMessage,
    ports::{Datagram, LinkSocket, PeerAddress, PeerError, PeerMethod, PeerTransport},
};
use tasuki_core::ids::{NetworkName, ServerName};
use tokio::sync::mpsc;

/// All links.
#[derive(Default)]
pub struct Wire(Mutex<Plugs>);

#[derive(Default)]
struct Plugs {
    nodes: BTreeMap<ServerName, NodeHandle>,
    sockets: BTreeMap<ServerName, mpsc::Sender<Datagram>>,
    isolated: BTreeSet<ServerName>,
    cut: BTreeSet<NetworkName>,
    lines: BTreeMap<ServerName, Line>,
    sent: BTreeMap<ServerName, TrafficCounters>,
}

/// A server's traffic counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrafficCounters {
    /// Datagrams: heartbeats, Raft heartbeats and gossip.
    pub datagrams: u64,
    /// The datagrams that belong to Raft.
    pub of_raft: u64,
    /// Calls, not counting replies.
    pub calls: u64,
}

/// A server's link to all others, if it has latency or limited bandwidth.
#[derive(Clone, Copy, Debug)]
pub struct Line {
    /// The one-way latency.
    pub away: Duration,
    /// The bandwidth.
    pub bytes_a_second: u32,
}

impl Wire {
    fn plugs(&self) -> MutexGuard<'_, Plugs> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn plug(&self, server: &ServerName, node: NodeHandle) {
        self.plugs().nodes.insert(server.clone(), node);
    }

    pub fn unplug(&self, server: &ServerName) -> Option<NodeHandle> {
        let mut plugs = self.plugs();
        plugs.sockets.remove(server);
        plugs.nodes.remove(server)
    }

    pub fn isolate(&self, servers: &[ServerName]) {
        self.plugs().isolated.extend(servers.iter().cloned());
    }

    pub fn cut_network(&self, network: &str) {
        self.plugs().cut.insert(network.into());
    }

    /// Whether bytes get from one server to another over a network.
    pub fn carries(&self, from: &ServerName, to: &ServerName, network: &str) -> bool {
        let plugs = self.plugs();
        plugs.reaches(from, to) && !plugs.cut.contains(&network.into())
    }

    pub fn lead_over(&self, server: &ServerName, line: Line) {
        self.plugs().lines.insert(server.clone(), line);
    }

    pub fn sent(&self, server: &ServerName) -> TrafficCounters {
        self.plugs().sent.get(server).copied().unwrap_or_default()
    }

    /// The transit time of `length` bytes.
    fn transit_time(&self, from: &ServerName, to: &ServerName, length: usize) -> Duration {
        let plugs = self.plugs();
        let lines = [from, to].into_iter().filter_map(|server| plugs.lines.get(server));
        lines.map(|line| line.away + Duration::from_secs(length as u64) / line.bytes_a_second).sum()
    }

    pub fn heal(&self) {
        let mut plugs = self.plugs();
        plugs.lines.clear();
        plugs.isolated.clear();
        plugs.cut.clear();
    }

    pub fn transport(self: &Arc<Self>, me: &ServerName) -> Arc<dyn PeerTransport> {
        Arc::new(Transport { wire: self.clone(), me: me.clone() })
    }

    pub fn socket(self: &Arc<Self>, me: &ServerName) -> Arc<dyn LinkSocket> {
        let (send, receive) = mpsc::channel(4096);
        self.plugs().sockets.insert(me.clone(), send);
        Arc::new(Socket { wire: self.clone(), me: me.clone(), incoming: Mutex::new(Some(receive)) })
    }
}

impl Plugs {
    fn reaches(&self, from: &ServerName, to: &ServerName) -> bool {
        // Isolated servers reach only each other.
        self.isolated.contains(from) == self.isolated.contains(to)
    }
}

struct Transport {
    wire: Arc<Wire>,
    me: ServerName,
}

#[async_trait]
impl PeerTransport for Transport {
    async fn call(
        &self,
        to: &PeerAddress,
        method: PeerMethod,
        body: bytes::Bytes,
        ttl: Duration,
    ) -> Result<bytes::Bytes, PeerError> {
        let reached = || {
            let plugs = self.wire.plugs();
            let networks = 2 - plugs.cut.len();
            let open = plugs.reaches(&self.me, &to.server) && networks > 0;
            open.then(|| plugs.nodes.get(&to.server).cloned())
        };
        self.wire.plugs().sent.entry(self.me.clone()).or_default().calls += 1;
        let answered = async {
            tokio::time::sleep(self.wire.transit_time(&self.me, &to.server, body.len())).await;
            match reached() {
                // A dead process refuses at once; a cut link never answers.
                Some(None) => Err(PeerError::Unreachable("nobody is there".into())),
                Some(Some(node)) => {
                    let answer = node.serve_peer(&self.me, method, body).await;
                    let length = answer.as_ref().map_or(0, bytes::Bytes::len);
                    tokio::time::sleep(self.wire.transit_time(&to.server, &self.me, length)).await;
                    if reached().is_some() { answer } else { silence(method).await }
                }
                None => silence(method).await,
            }
        };
        tokio::time::timeout(ttl, answered).await.unwrap_or(Err(PeerError::Timeout(ttl)))
    }
}

/// How long a snapshot transfer may stall.
const STALL: Duration = Duration::from_secs(1);

/// A call over a cut link hangs, except that a stalled snapshot times out.
async fn silence(method: PeerMethod) -> Result<bytes::Bytes, PeerError> {
    if method == PeerMethod::Snapshot {
        tokio::time::sleep(STALL).await;
        return Err(PeerError::Unreachable("the snapshot does not move".into()));
    }
    std::future::pending().await
}

struct Socket {
    wire: Arc<Wire>,
    me: ServerName,
    incoming: Mutex<Option<mpsc::Receiver<Datagram>>>,
}

impl LinkSocket for Socket {
    fn send(&self, to: &ServerName, path: &NetworkName, body: &[u8]) {
        let transit = self.wire.transit_time(&self.me, to, body.len());
        let mut plugs = self.wire.plugs();
        let sent = plugs.sent.entry(self.me.clone()).or_default();
        sent.datagrams += 1;
        sent.of_raft += u64::from(matches!(postcard::from_bytes(body), Ok(LinkMessage::Sign { .. })));
        if plugs.cut.contains(path) || !plugs.reaches(&self.me, to) {
            return;
        }
        if let Some(socket) = plugs.sockets.get(to).cloned() {
            let body = bytes::Bytes::copy_from_slice(body);
            let datagram = Datagram { from: self.me.clone(), path: path.clone(), body };
            // A full queue drops the datagram, as a real network does.
            if transit.is_zero() {
                let _ = socket.try_send(datagram);
            } else {
                tokio::spawn(async move {
                    tokio::time::sleep(transit).await;
                    let _ = socket.try_send(datagram);
                });
            }
        }
    }

    fn set_peers(&self, _: BTreeMap<ServerName, BTreeMap<NetworkName, IpAddr>>) {}

    fn incoming(&self) -> Option<mpsc::Receiver<Datagram>> {
        self.incoming.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}
