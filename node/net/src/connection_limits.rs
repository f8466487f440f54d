//! Connection limits. Anyone who reaches the port can connect, and some calls need no certificate, so
//! unauthenticated connections have their own quota. When it is full, the oldest connection of the address
//! with the most is closed. Member servers are never limited.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use futures::{Stream, StreamExt as _, stream};
use tasuki_identity::{Caller, certificate_holder};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{
    Extensions,
    transport::server::{Connected, TcpConnectInfo, TlsConnectInfo},
};

/// The pause after a failed accept. Without free descriptors, every attempt would fail at once.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The minimum interval between log lines about it.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The connection limits.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionLimits {
    /// Connections without a certificate of the cluster, or without a call so far.
    pub strangers: usize,
    /// Connections of clients with a certificate.
    pub people: usize,
    /// A new connection must make its first call within this time.
    pub first_call: Duration,
    /// The maximum connection age, plus up to a sixth of jitter. The client then reconnects, and its
    /// certificate is checked again. Calls in progress complete.
    pub stay: Duration,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self {
            strangers: 256,
            people: 1024,
            first_call: Duration::from_secs(10),
            stay: Duration::from_secs(3600),
        }
    }
}

/// The class of a connection's peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PeerClass {
    Stranger,
    Person,
    Server,
}

impl ConnectionLimits {
    fn limit_for(&self, class: PeerClass) -> usize {
        match class {
            PeerClass::Stranger => self.strangers,
            PeerClass::Person => self.people,
            PeerClass::Server => usize::MAX,
        }
    }
}

/// Passes on the result of an accept, after a pause if it failed.
pub async fn pause_after_error<T>(accepted: io::Result<T>) -> io::Result<T> {
    if accepted.is_err() {
        sleep(ACCEPT_BACKOFF).await;
    }
    accepted
}

/// A connection's remote and local address.
pub type ConnectionAddresses = (SocketAddr, SocketAddr);

/// The connection slots of all listeners.
#[derive(Clone, Debug)]
pub struct ConnectionSlots {
    limits: ConnectionLimits,
    table: Arc<Mutex<SlotTable>>,
}

#[derive(Debug, Default)]
struct SlotTable {
    /// The number of connections accepted so far.
    accepted: u64,
    by_address: BTreeMap<ConnectionAddresses, ConnectionSlot>,
}

#[derive(Clone, Debug)]
struct ConnectionSlot {
    number: u64,
    class: PeerClass,
    called: CancellationToken,
    evicted: CancellationToken,
    released: CancellationToken,
}

impl ConnectionSlot {
    fn new(number: u64, class: PeerClass) -> Self {
        let [has_called, given_up, free_again] = std::array::from_fn(|_| CancellationToken::new());
        Self { number, class, called: has_called, evicted: given_up, released: free_again }
    }
}

impl SlotTable {
    /// The connection to evict when a class exceeds `room`; never the one that has just arrived.
    fn eviction_candidate(
        &self,
        class: PeerClass,
        room: usize,
        newest_slot: u64,
    ) -> Option<ConnectionAddresses> {
        let alike = || self.by_address.iter().filter(|(_, slot)| slot.class == class);
        if alike().count() <= room {
            return None;
        }
        let mut held: BTreeMap<IpAddr, usize> = BTreeMap::new();
        alike().for_each(|((from, _), _)| *held.entry(from.ip()).or_default() += 1);
        let others = alike().filter(|(_, slot)| slot.number != newest_slot);
        let first = others.max_by_key(|((from, _), slot)| (held.get(&from.ip()), Reverse(slot.number)));
        first.map(|(addresses, _)| *addresses)
    }

    /// Evicts one connection if a class exceeds `room`.
    fn enforce_limit(&mut self, class: PeerClass, room: usize, newest_slot: u64) {
        if let Some(slot) = self
            .eviction_candidate(class, room, newest_slot)
            .and_then(|addresses| self.by_address.remove(&addresses))
        {
            slot.evicted.cancel();
        }
    }
}

impl ConnectionSlots {
    pub fn new(room: ConnectionLimits) -> Self {
        Self { limits: room, table: Arc::default() }
    }

    fn table(&self) -> MutexGuard<'_, SlotTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Accepts connections and gives each a slot. A failed accept does not end the stream.
    pub fn guests(
        &self,
        incoming: impl Stream<Item = io::Result<TcpStream>> + Unpin,
    ) -> impl Stream<Item = io::Result<LimitedConnection>> {
        let slots = self.clone();
        stream::unfold((incoming, None::<Instant>), move |(mut incoming, mut last_logged)| {
            let slots = slots.clone();
            async move {
                loop {
                    // A connection that is already closed has no addresses.
                    let error = match incoming.next().await? {
                        Ok(stream) => match (stream.peer_addr(), stream.local_addr()) {
                            (Ok(from), Ok(to)) => {
                                let connection =
                                    LimitedConnection::new(stream, slots.assign_slot((from, to)));
                                return Some((Ok(connection), (incoming, last_logged)));
                            }
                            _ => continue,
                        },
                        Err(error) => error,
                    };
                    if last_logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                        tracing::warn!(%error, "a connection could not be accepted; closing unauthenticated connections to make room");
                        last_logged = Some(Instant::now());
                    }
                    slots.make_room();
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        })
    }

    /// The maximum age of the next connection, with jitter so that they do not all end at once.
    pub fn stays(&self) -> Duration {
        self.limits.stay.mul_f32(1.0 + rand::random::<f32>() / 6.0)
    }

    /// The number of connections accepted so far.
    #[cfg(test)]
    pub fn count(&self) -> u64 {
        self.table().accepted
    }

    /// Assigns a slot to a new connection.
    pub fn assign_slot(&self, addresses: ConnectionAddresses) -> SlotGuard {
        let mut taken = self.table();
        taken.accepted += 1;
        let slot = ConnectionSlot::new(taken.accepted, PeerClass::Stranger);
        taken.by_address.insert(addresses, slot.clone());
        taken.enforce_limit(PeerClass::Stranger, self.limits.strangers, slot.number);
        drop(taken);
        SlotGuard { slots: self.clone(), addresses, slot }
    }

    /// Frees a descriptor by evicting one unauthenticated connection.
    fn make_room(&self) {
        self.table().enforce_limit(PeerClass::Stranger, 0, 0);
    }

    /// Classifies a connection by the request extensions of a call on it.
    pub fn called(&self, extensions: &Extensions) {
        let below_tls = extensions.get::<TlsConnectInfo<TcpConnectInfo>>().map(TlsConnectInfo::get_ref);
        let Some(info) = below_tls.or_else(|| extensions.get::<TcpConnectInfo>()) else { return };
        let (Some(from), Some(to)) = (info.remote_addr(), info.local_addr()) else { return };
        let mut taken = self.table();
        let Some(slot) = taken.by_address.get_mut(&(from, to)) else { return };
        if slot.class != PeerClass::Stranger {
            return;
        }
        slot.called.cancel();
        slot.class = match certificate_holder(extensions) {
            Some(Caller::Server(_)) => PeerClass::Server,
            Some(_) => PeerClass::Person,
            None => return,
        };
        let (class, number) = (slot.class, slot.number);
        taken.enforce_limit(class, self.limits.limit_for(class), number);
    }
}

/// Resolves when a connection is evicted, or makes no call in time.
async fn evicted_or_idle(slot: ConnectionSlot, first_call: Duration) {
    let silent = async {
        if timeout(first_call, slot.called.cancelled()).await.is_ok() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = silent => {}
        () = slot.evicted.cancelled() => {}
    }
}

/// A connection with a slot.
pub struct LimitedConnection {
    stream: TcpStream,
    /// `None` once the connection was aborted.
    aborted: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    guard: SlotGuard,
}

/// Holds a slot, and releases it when dropped.
pub struct SlotGuard {
    slots: ConnectionSlots,
    addresses: ConnectionAddresses,
    slot: ConnectionSlot,
}

impl SlotGuard {
    /// Resolves when the slot is released.
    pub fn free_again(&self) -> impl Future<Output = ()> + use<> {
        self.slot.released.clone().cancelled_owned()
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        self.slot.released.cancel();
        let mut taken = self.slots.table();
        // A new connection may already be using the same addresses.
        if taken.by_address.get(&self.addresses).is_some_and(|slot| slot.number == self.slot.number) {
            taken.by_address.remove(&self.addresses);
        }
    }
}

impl LimitedConnection {
    pub fn new(stream: TcpStream, slot_guard: SlotGuard) -> Self {
        let over = Box::pin(evicted_or_idle(slot_guard.slot.clone(), slot_guard.slots.limits.first_call));
        Self { stream, aborted: Some(over), guard: slot_guard }
    }

    /// Resolves when the connection is dropped.
    pub fn gone(&self) -> impl Future<Output = ()> + use<> {
        self.guard.free_again()
    }

    /// The stream, or an error once the connection has lost its slot.
    fn live_stream(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        if self.aborted.as_mut().is_none_or(|over| over.as_mut().poll(context).is_ready()) {
            self.aborted = None;
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl Connected for LimitedConnection {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.stream.connect_info()
    }
}

impl AsyncRead for LimitedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.live_stream(context)?.poll_read(context, into)
    }
}

impl AsyncWrite for LimitedConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.live_stream(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.live_stream(context)?.poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    ConnectionAddresses as Way, ConnectionLimits as Room, ConnectionSlots as Places,
    LimitedConnection as Guest, SlotGuard as Seat, pause_after_error as rested,
};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::net::Ipv4Addr;

    use tasuki_identity::{Identity, create_cluster, server_domain};
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::{
        service::Routes,
        transport::{Certificate, Channel, ClientTlsConfig, Endpoint},
    };
    use tonic_health::{
        ServingStatus,
        pb::{HealthCheckRequest, health_client::HealthClient},
        server::HealthReporter,
    };

    use super::*;
    use crate::listen::{bind_tcp, serve_in, was_not_sent};

    #[test]
    fn the_peer_with_most_connections_loses_its_oldest() {
        let mut taken = SlotTable::default();
        // (host, class) in order of arrival.
        let come = [(1, 's'), (2, 's'), (2, 's'), (3, 'p'), (3, 'p'), (3, 'p'), (4, 'm'), (2, 's')];
        for (host, class) in come {
            taken.accepted += 1;
            let port = 1000 + u16::try_from(taken.accepted).unwrap();
            let class = match class {
                's' => PeerClass::Stranger,
                'p' => PeerClass::Person,
                _ => PeerClass::Server,
            };
            let slot = ConnectionSlot::new(taken.accepted, class);
            let from = SocketAddr::from((Ipv4Addr::new(10, 0, 0, host), port));
            taken.by_address.insert((from, SocketAddr::from((Ipv4Addr::LOCALHOST, 1))), slot);
        }
        let evicted_port = |class, room, came| {
            taken.eviction_candidate(class, room, came).map(|(from, _)| from.port() - 1000)
        };
        assert_eq!(evicted_port(PeerClass::Stranger, 4, 8), None);
        assert_eq!(evicted_port(PeerClass::Stranger, 3, 8), Some(2));
        assert_eq!(evicted_port(PeerClass::Stranger, 3, 2), Some(3));
        assert_eq!(evicted_port(PeerClass::Person, 2, 6), Some(4));
        assert_eq!(evicted_port(PeerClass::Server, usize::MAX, 7), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_listener_that_fails_is_given_time() {
        let mut tries = 0;
        let failing = stream::repeat_with(|| {
            tries += 1;
            Err(io::ErrorKind::Other.into())
        });
        let slots = ConnectionSlots::new(ConnectionLimits::default());
        let accepting = async { Box::pin(slots.guests(failing)).next().await.is_some() };
        assert!(timeout(Duration::from_secs(1), accepting).await.is_err());
        assert!((2..=11).contains(&tries), "{tries}");
    }

    /// A port that serves only the health service, with three slots for unauthenticated connections.
    struct Port {
        _data: tempfile::TempDir,
        identity: Identity,
        address: SocketAddr,
        slots: ConnectionSlots,
        health: HealthReporter,
    }

    impl Port {
        fn open(first_call: Duration) -> Self {
            Self::with(ConnectionLimits {
                strangers: 3,
                people: 2,
                first_call,
                ..ConnectionLimits::default()
            })
        }

        fn with(room: ConnectionLimits) -> Self {
            let data = tempfile::tempdir().unwrap();
            let names = [Ipv4Addr::LOCALHOST.into()];
            let identity = create_cluster(data.path(), "demo", &"kiki".into(), &names).unwrap();
            let listeners = bind_tcp(&["127.0.0.1:0".parse().unwrap()]).unwrap();
            let address = listeners[0].local_addr().unwrap();
            let slots = ConnectionSlots::new(room);
            let (health, service) = tonic_health::server::health_reporter();
            let routes = Routes::new(service);
            let here = tokio::runtime::Handle::current();
            let (mine, within) = (identity.clone(), slots.clone());
            tokio::spawn(async move {
                serve_in(&within, listeners, mine, routes, &here, CancellationToken::new()).await
            });
            Self { _data: data, identity, address, slots, health }
        }

        async fn connect(&self, tls: ClientTlsConfig) -> Channel {
            let endpoint = Endpoint::from_shared(format!("https://{}", self.address)).unwrap();
            let tls = tls.domain_name(server_domain(&"kiki".into()));
            endpoint.tls_config(tls).unwrap().connect().await.unwrap()
        }

        fn anonymous_tls(&self) -> ClientTlsConfig {
            ClientTlsConfig::new().ca_certificate(Certificate::from_pem(self.identity.ca_pem()))
        }

        async fn until(&self, is_so: impl Fn(&SlotTable) -> bool) {
            let wait = async {
                while !is_so(&self.slots.table()) {
                    sleep(Duration::from_millis(20)).await;
                }
            };
            timeout(Duration::from_secs(20), wait).await.unwrap();
        }

        fn numbers(&self) -> Vec<u64> {
            let mut numbers: Vec<u64> =
                self.slots.table().by_address.values().map(|slot| slot.number).collect();
            numbers.sort_unstable();
            numbers
        }
    }

    async fn ask(channel: &Channel) {
        HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await.unwrap();
    }

    /// Waits until the peer closes the stream.
    async fn closed(mut stream: TcpStream) {
        let mut rest = Vec::new();
        let _reset_is_closed_too =
            timeout(Duration::from_secs(20), stream.read_to_end(&mut rest)).await.unwrap();
    }

    #[tokio::test]
    async fn unauthenticated_peers_take_no_slot_of_a_server() {
        // The first-call timeout is too long to interfere.
        let port = Port::open(Duration::from_secs(3600));
        let server = port.connect(port.identity.client_tls(&"kiki".into())).await;
        ask(&server).await;
        let mut unauthenticated = Vec::new();
        for _ in 0..20 {
            let mut stream = TcpStream::connect(port.address).await.unwrap();
            // The beginning of a handshake.
            stream.write_all(&[22]).await.unwrap();
            unauthenticated.push(stream);
        }
        port.until(|taken| taken.accepted == 21).await;
        let numbers = port.numbers();
        assert!(numbers.contains(&1) && numbers.len() <= 4, "{numbers:?}");
        for stream in unauthenticated.drain(..17) {
            closed(stream).await;
        }
        // A new server gets a slot, and the first keeps its own.
        let another = port.connect(port.identity.client_tls(&"kiki".into())).await;
        ask(&another).await;
        ask(&server).await;
        let numbers = port.numbers();
        assert!(numbers.contains(&1) && numbers.contains(&22), "{numbers:?}");
    }

    #[tokio::test]
    async fn a_silent_connection_is_closed() {
        let port = Port::open(Duration::from_secs(2));
        let calls = port.connect(port.anonymous_tls()).await;
        ask(&calls).await;
        let _is_silent = port.connect(port.anonymous_tls()).await;
        port.until(|taken| taken.accepted == 2 && taken.by_address.len() == 1).await;
        ask(&calls).await;
        assert_eq!(port.numbers(), [1]);
    }

    #[tokio::test]
    async fn a_call_that_is_not_answered_in_time_is_not_taken_for_one_that_was_not_sent() {
        let silent_listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let at = format!("http://{}", silent_listener.local_addr().unwrap());
        let endpoint = tonic::transport::Endpoint::from_shared(at).unwrap();
        let channel = endpoint.timeout(Duration::from_millis(50)).connect().await.unwrap();
        let status = HealthClient::new(channel).check(HealthCheckRequest::default()).await.unwrap_err();
        assert!(status.code() == tonic::Code::Cancelled && !was_not_sent(&status), "{status:?}");
    }

    #[tokio::test]
    async fn a_long_lived_caller_reconnects_and_loses_nothing() {
        let port =
            Port::with(ConnectionLimits { stay: Duration::from_millis(200), ..ConnectionLimits::default() });
        let channel = port.connect(port.identity.client_tls(&"kiki".into())).await;
        let followed = HealthClient::new(channel.clone()).watch(HealthCheckRequest::default()).await;
        let mut followed = followed.unwrap().into_inner();
        let first = followed.message().await.unwrap().unwrap();
        let (mut calls, mut again) = (0, 0);
        while port.slots.table().accepted < 5 {
            let asked = HealthClient::new(channel.clone()).check(HealthCheckRequest::default()).await;
            if let Err(status) = asked {
                // The call was not sent, so it is safe to retry.
                assert!(was_not_sent(&status), "{status:?}");
                again += 1;
                ask(&channel).await;
            }
            calls += 1;
            sleep(Duration::from_millis(1)).await;
        }
        println!("{calls} calls over {} connections, {again} once more", port.slots.table().accepted);
        // A stream continues on its original connection.
        port.health.set_service_status("", ServingStatus::NotServing).await;
        let then = timeout(Duration::from_secs(20), followed.message()).await.unwrap().unwrap().unwrap();
        assert_ne!(then, first);
        drop(followed);
        port.until(|taken| taken.by_address.len() <= 1).await;
    }

    #[test]
    fn connections_do_not_all_end_at_once() {
        let slots = ConnectionSlots::new(ConnectionLimits::default());
        let all: Vec<Duration> = (0..50).map(|_| slots.stays()).collect();
        let (hour, sixth) = (Duration::from_secs(3600), Duration::from_secs(600));
        assert!(all.iter().all(|stays| (hour..=hour + sixth).contains(stays)), "{all:?}");
        assert!(all.iter().max().unwrap().abs_diff(*all.iter().min().unwrap()) > sixth / 4, "{all:?}");
    }

    #[tokio::test]
    async fn a_connection_that_ends_gives_its_place_back() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let slots = ConnectionSlots::new(ConnectionLimits::default());
        let connection = Box::pin(slots.guests(TcpListenerStream::new(listener))).next().await;
        assert_eq!(slots.table().by_address.len(), 1);
        drop(connection.unwrap().unwrap());
        assert_eq!(slots.table().by_address.len(), 0);
    }
}
