//! Implements the port `LinkSocket` over UDP, with one socket on each network, bound to this server's address
//! and the heartbeat port.
//!
//! A missing, cut or congested network is not an error: a failed send is counted as a lost datagram, binding
//! is retried indefinitely, and receiving resumes when the network returns.

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, SocketAddr, UdpSocket},
    os::fd::OwnedFd,
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicU16, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use socket2::{Domain, Protocol, Socket, Type};
use tasuki_actors::ports::{Datagram, LinkSocket};
use tasuki_core::ids::{Incarnation, NetworkName, ServerName};
use tasuki_identity::Identity;
use tasuki_system::readable::readable;
use tokio::{
    io::{Interest, unix::AsyncFd},
    runtime::Handle,
    sync::mpsc,
    task::AbortHandle,
    time::Instant,
};

use super::{
    Cuts,
    datagram::{DatagramAuth, DatagramError, ReplayWindow},
};

/// The queue to the actors. Further datagrams are dropped, since they would be stale.
const RECEIVE_QUEUE_LEN: usize = 1024;
/// How long to wait before binding is tried again.
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait after receiving failed, so that a lasting error does not spin.
const RECEIVE_BACKOFF: Duration = Duration::from_millis(50);
/// The minimum interval between log lines about a foreign cluster.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// DSCP CS6 (network control), so that switches can prioritise heartbeats.
const TRAFFIC_CLASS: u32 = 0xc0;

macro_rules! counts {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Datagram counters since the node started.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct LinkCounts { $($(#[$doc])* pub $name: u64,)* }

        #[derive(Default)]
        pub(super) struct Counters { $(pub(super) $name: AtomicU64,)* }

        impl Counters {
            pub(super) fn read(&self) -> LinkCounts {
                LinkCounts { $($name: self.$name.load(Ordering::Relaxed),)* }
            }
        }
    };
}

counts! {
    /// Sent to the network.
    sent,
    /// Not sent: no such path, socket not bound, network down, disk unusable, or queue full.
    not_sent,
    /// Handed to the actors.
    received,
    /// Not in this format, or truncated.
    malformed,
    /// Of a second cluster on the same network (R24).
    other_lineage,
    /// With an invalid HMAC.
    forged,
    /// A duplicate, or from an earlier incarnation of the sender.
    replayed,
    /// From an address that is not the sender's on that network.
    wrong_source,
    /// From a server that is not a peer.
    unknown_sender,
    /// Dropped because the actors were behind.
    overflow,
}

pub(super) fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// The heartbeat sockets of this server. Closed when dropped.
pub struct UdpLinks {
    shared: Arc<Shared>,
    incoming: Mutex<Option<mpsc::Receiver<Datagram>>>,
    tasks: Mutex<BTreeMap<NetworkName, (IpAddr, AbortHandle)>>,
    /// The runtime on which this was created. Later sockets run there too.
    runtime: Handle,
}

struct Shared {
    server: ServerName,
    incarnation: Incarnation,
    port: AtomicU16,
    /// The members that have their own port: witnesses.
    ports: RwLock<BTreeMap<ServerName, u16>>,
    auth: DatagramAuth,
    cuts: Arc<Cuts>,
    counters: Counters,
    started: Instant,
    last_warning: Mutex<Option<Instant>>,
    sockets: RwLock<BTreeMap<NetworkName, Arc<UdpSocket>>>,
    peers: RwLock<BTreeMap<ServerName, BTreeMap<NetworkName, Arc<PeerPath>>>>,
    queue: mpsc::Sender<Datagram>,
}

/// The state of one peer on one path.
struct PeerPath {
    address: IpAddr,
    /// The number of the next datagram to it.
    next: AtomicU64,
    window: Mutex<ReplayWindow>,
}

impl fmt::Debug for UdpLinks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UdpLinks").field("counts", &self.counts()).finish_non_exhaustive()
    }
}

impl UdpLinks {
    /// Starts to bind and to receive on this server's address on each network. `port` is the same
    /// on all servers. Needs a running tokio runtime.
    #[must_use]
    pub fn new(
        identity: &Identity,
        incarnation: Incarnation,
        own: BTreeMap<NetworkName, IpAddr>,
        port: u16,
        cuts: Arc<Cuts>,
    ) -> Self {
        Self::with_ports(identity, incarnation, own, port, BTreeMap::new(), cuts)
    }

    /// Like [`Self::new`], with members that use other ports: one machine may be a witness for several
    /// clusters.
    #[must_use]
    pub fn with_ports(
        identity: &Identity,
        incarnation: Incarnation,
        own: BTreeMap<NetworkName, IpAddr>,
        port: u16,
        ports: BTreeMap<ServerName, u16>,
        cuts: Arc<Cuts>,
    ) -> Self {
        let (queue, incoming) = mpsc::channel(RECEIVE_QUEUE_LEN);
        let shared = Shared {
            server: identity.server().clone(),
            incarnation,
            port: AtomicU16::new(port),
            ports: RwLock::new(ports),
            auth: DatagramAuth::new(identity.link_keys(), identity.lineage()),
            cuts,
            counters: Counters::default(),
            started: Instant::now(),
            last_warning: Mutex::default(),
            sockets: RwLock::default(),
            peers: RwLock::default(),
            queue,
        };
        let links = Self {
            shared: Arc::new(shared),
            incoming: Mutex::new(Some(incoming)),
            tasks: Mutex::default(),
            runtime: Handle::current(),
        };
        links.set_own(own);
        links
    }

    /// Sets this server's addresses. Unchanged sockets stay open.
    pub fn set_own(&self, own: BTreeMap<NetworkName, IpAddr>) {
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        tasks.retain(|network, (address, task)| {
            let keep = own.get(network) == Some(address);
            if !keep {
                task.abort();
                self.shared.forget_socket(network);
            }
            keep
        });
        for (network, address) in own {
            tasks.entry(network.clone()).or_insert_with(|| {
                let task = self.runtime.spawn(self.shared.clone().run(network, address));
                (address, task.abort_handle())
            });
        }
        drop(tasks);
        self.update_cuts();
    }

    /// Changes the heartbeat port. Closes every socket; the next `set_own` binds them again.
    pub fn set_port(&self, port: u16) {
        if self.shared.port.swap(port, Ordering::Relaxed) == port {
            return;
        }
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        for (network, (_, task)) in std::mem::take(&mut *tasks) {
            task.abort();
            self.shared.forget_socket(&network);
        }
    }

    /// Sets the members that have their own port.
    pub fn set_ports(&self, ports: BTreeMap<ServerName, u16>) {
        *self.shared.ports.write().unwrap_or_else(PoisonError::into_inner) = ports;
    }

    #[must_use]
    pub fn counts(&self) -> LinkCounts {
        self.shared.counters.read()
    }

    /// The networks whose socket is bound.
    #[must_use]
    pub fn bound(&self) -> Vec<NetworkName> {
        self.shared.sockets.read().unwrap_or_else(PoisonError::into_inner).keys().cloned().collect()
    }

    /// The queue to the actors, for the out-of-band paths.
    pub(super) fn queue(&self) -> mpsc::Sender<Datagram> {
        self.shared.queue.clone()
    }

    fn update_cuts(&self) {
        let own = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        let peers = self.shared.peers.read().unwrap_or_else(PoisonError::into_inner);
        let own = own.iter().map(|(network, (address, _))| (*address, network.clone()));
        let theirs = peers.values().flatten().map(|(network, path)| (path.address, network.clone()));
        self.shared.cuts.set_addresses(own.chain(theirs));
    }
}

impl Drop for UdpLinks {
    fn drop(&mut self) {
        for (_, task) in self.tasks.lock().unwrap_or_else(PoisonError::into_inner).values() {
            task.abort();
        }
    }
}

impl LinkSocket for UdpLinks {
    fn send(&self, to: &ServerName, path: &NetworkName, body: &[u8]) {
        let counters = &self.shared.counters;
        match self.shared.send(to, path, body) {
            Some(()) => increment(&counters.sent),
            None => increment(&counters.not_sent),
        }
    }

    fn set_peers(&self, peers: BTreeMap<ServerName, BTreeMap<NetworkName, IpAddr>>) {
        {
            let mut known = self.shared.peers.write().unwrap_or_else(PoisonError::into_inner);
            let old = std::mem::take(&mut *known);
            for (server, paths) in peers {
                let before = old.get(&server);
                let paths = paths.into_iter().map(|(network, address)| {
                    let path = match before.and_then(|b| b.get(&network)) {
                        Some(path) if path.address == address => path.clone(),
                        _ => Arc::new(PeerPath::new(address, self.shared.started.elapsed())),
                    };
                    (network, path)
                });
                known.insert(server, paths.collect());
            }
        }
        self.update_cuts();
    }

    fn incoming(&self) -> Option<mpsc::Receiver<Datagram>> {
        self.incoming.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl PeerPath {
    /// A path that is removed and added again must not restart its counter, or the peer would see replays.
    /// Nanoseconds since the node started always exceed the counters sent.
    fn new(address: IpAddr, age: Duration) -> Self {
        let next = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX / 2);
        Self { address, next: AtomicU64::new(next), window: Mutex::default() }
    }
}

impl Shared {
    fn path(&self, peer: &ServerName, network: &NetworkName) -> Option<Arc<PeerPath>> {
        let peers = self.peers.read().unwrap_or_else(PoisonError::into_inner);
        peers.get(peer)?.get(network).cloned()
    }

    fn port_of(&self, server: &ServerName) -> u16 {
        let ports = self.ports.read().unwrap_or_else(PoisonError::into_inner);
        ports.get(server).copied().unwrap_or_else(|| self.port.load(Ordering::Relaxed))
    }

    fn send(&self, to: &ServerName, network: &NetworkName, body: &[u8]) -> Option<()> {
        let path = self.path(to, network)?;
        let socket = self.sockets.read().unwrap_or_else(PoisonError::into_inner).get(network)?.clone();
        if self.cuts.is_cut(to, network) {
            return None;
        }
        let counter = path.next.fetch_add(1, Ordering::Relaxed);
        let datagram = self.auth.close(&self.server, self.incarnation, counter, to, network, body)?;
        // Any error is a lost datagram.
        socket.send_to(&datagram, SocketAddr::new(path.address, self.port_of(to))).ok().map(|_| ())
    }

    /// Binds, then receives for ever.
    async fn run(self: Arc<Self>, network: NetworkName, address: IpAddr) {
        let at = SocketAddr::new(address, self.port_of(&self.server));
        let mut logged = false;
        let (socket, ready) = loop {
            match self.bind(&network, at) {
                Ok(socket) => break socket,
                Err(error) if logged => tracing::debug!(%network, %at, %error, "still not bound"),
                Err(error) => {
                    logged = true;
                    tracing::warn!(
                        %network, %at, %error,
                        "the heartbeat socket cannot be bound yet; retrying (TSK-1116)"
                    );
                }
            }
            tokio::time::sleep(BIND_RETRY_INTERVAL).await;
        };
        tracing::info!(%network, %at, "sending heartbeats on this network");
        let mut buffer = vec![0; 1 << 16];
        loop {
            match ready.async_io(Interest::READABLE, |_| socket.recv_from(&mut buffer)).await {
                Ok((length, from)) => self.receive_datagram(&network, from.ip(), &buffer[..length]),
                Err(error) => {
                    tracing::debug!(%network, %error, "cannot receive heartbeats now");
                    tokio::time::sleep(RECEIVE_BACKOFF).await;
                }
            }
        }
    }

    /// Registers the socket for readability only. Writability would wake the runtime after every send.
    fn bind(
        &self,
        network: &NetworkName,
        at: SocketAddr,
    ) -> std::io::Result<(Arc<UdpSocket>, AsyncFd<OwnedFd>)> {
        let socket = Socket::new(Domain::for_address(at), Type::DGRAM, Some(Protocol::UDP))?;
        socket.set_nonblocking(true)?;
        // Best effort.
        let _ = match at {
            SocketAddr::V4(_) => socket.set_tos_v4(TRAFFIC_CLASS),
            SocketAddr::V6(_) => socket.set_only_v6(true).and_then(|()| socket.set_tclass_v6(TRAFFIC_CLASS)),
        };
        socket.bind(&at.into())?;
        let socket = Arc::new(UdpSocket::from(socket));
        let ready = readable(socket.try_clone()?.into())?;
        let mut sockets = self.sockets.write().unwrap_or_else(PoisonError::into_inner);
        sockets.insert(network.clone(), socket.clone());
        Ok((socket, ready))
    }

    fn forget_socket(&self, network: &NetworkName) {
        self.sockets.write().unwrap_or_else(PoisonError::into_inner).remove(network);
    }

    /// Verifies and delivers a datagram, or counts the reason for dropping it.
    fn receive_datagram(&self, network: &NetworkName, source: IpAddr, datagram: &[u8]) {
        let opened = match self.auth.open(datagram, &self.server, network) {
            Ok(opened) => opened,
            Err(DatagramError::Malformed) => return increment(&self.counters.malformed),
            Err(DatagramError::Forged) => return increment(&self.counters.forged),
            Err(DatagramError::OtherLineage) => {
                increment(&self.counters.other_lineage);
                return self.warn_foreign_cluster(network, source);
            }
        };
        let Some(path) = self.path(&opened.from, network) else {
            return increment(&self.counters.unknown_sender);
        };
        if path.address != source {
            return increment(&self.counters.wrong_source);
        }
        if self.cuts.is_cut(&opened.from, network) {
            return;
        }
        let fresh = {
            let mut window = path.window.lock().unwrap_or_else(PoisonError::into_inner);
            window.accept(opened.incarnation, opened.counter)
        };
        if !fresh {
            return increment(&self.counters.replayed);
        }
        let arrived =
            Datagram { from: opened.from, path: network.clone(), body: Bytes::copy_from_slice(opened.body) };
        match self.queue.try_reserve() {
            // Count it before the receiver can see it.
            Ok(permit) => {
                increment(&self.counters.received);
                permit.send(arrived);
            }
            Err(_) => increment(&self.counters.overflow),
        }
    }

    /// Warns about a second cluster on the network, or a server that kept an old registry.
    fn warn_foreign_cluster(&self, network: &NetworkName, source: IpAddr) {
        let mut last_warning = self.last_warning.lock().unwrap_or_else(PoisonError::into_inner);
        if last_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *last_warning = Some(Instant::now());
            tracing::warn!(
                %network, %source,
                "a second cluster uses this network and heartbeat port; its heartbeats are ignored (TSK-1113)"
            );
        }
    }
}
