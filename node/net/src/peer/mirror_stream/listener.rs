//! The secondary's side of replication: the listener on the mirror port.
//!
//! Every stream has its own connection, and every connection its own thread and runtime. A primary's writes
//! are processed there, so a hung disk blocks only its own volume.

use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, TcpStream},
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

use bytes::Bytes;
use h2::{RecvStream, server::SendResponse};
use hyper::{Request, Response, header};
use tasuki_core::ids::{Fingerprint, Lineage, ServerName, VolumeName};
use tasuki_identity::{Identity, IdentityError, key_of};
use tokio::{
    net::TcpListener,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    task::{JoinHandle, LocalSet},
    time::{Instant, timeout, timeout_at},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tonic::{Status, transport::server::Connected as _};

use super::{
    CALL_PATH, CONTENT_TYPE, FrameSink, FrameSource, HTTP2_WINDOW_BYTES, MAX_HEADER_BYTES,
    MAX_HTTP2_FRAME_BYTES, SEND_BUFFER_BYTES, StreamSettings,
    cut_watch::CutWatch,
    halves,
    keepalive::Keepalive,
    messages::{MessageReader, MessageWriter, Side},
    socket::Socket,
};
use crate::{
    connection_limits::{ConnectionLimits, ConnectionSlots, LimitedConnection, SlotGuard},
    listen::{ServeError, bind_tcp},
    peer::Cuts,
    servers_only::{ServersOnly, refuse},
};

/// The limit on servers' connections: two for each volume, with room for many volumes and for closing
/// connections.
const MAX_PEER_CONNECTIONS: usize = 256;
/// The limit on unauthenticated connections, each of which has a thread.
const MAX_UNAUTHENTICATED: usize = 32;
/// A client must open its stream within this many connection timeouts.
const FIRST_CALL_FACTOR: u32 = 3;
/// The pause after a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A stream that a peer has opened. Its certificate and cluster ID have been verified.
pub struct IncomingStream {
    pub from: ServerName,
    pub volume: VolumeName,
    pub sink: FrameSink,
    pub source: FrameSource,
}

/// Receives incoming streams.
pub trait Acceptor: Send + Sync + 'static {
    /// Whether this server has the volume. Streams for others are refused.
    fn has(&self, volume: &VolumeName) -> bool;
    /// Checks that a server with this key may open streams. Its certificate's signature is already verified.
    ///
    /// # Errors
    /// When it is no longer a member.
    fn admit(&self, _from: &ServerName, _key: &Fingerprint) -> Result<(), IdentityError> {
        Ok(())
    }
    /// Takes over a stream. Called on the connection's thread, inside its runtime and local set. The thread
    /// ends when all local tasks spawned here have ended, even if the connection closes sooner.
    fn accept(&self, stream: IncomingStream);
}

/// The listener on the mirror port. Dropping it closes the port and all connections.
pub struct MirrorListener {
    listener_tx: mpsc::UnboundedSender<TcpListener>,
    listening: Mutex<BTreeSet<SocketAddr>>,
    runtime: tokio::runtime::Handle,
    _closing: watch::Sender<()>,
}

impl MirrorListener {
    /// Starts the listener's thread, without binding any address.
    ///
    /// # Errors
    /// When the thread or its runtime cannot be made.
    pub fn start(
        identity: &Identity,
        settings: StreamSettings,
        cuts: Arc<Cuts>,
        acceptor: Arc<dyn Acceptor>,
    ) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (open, mut listeners) = mpsc::unbounded_channel::<TcpListener>();
        let (closing, open_still) = watch::channel(());
        let shared = Arc::new(ListenerShared {
            lineage: identity.lineage().clone(),
            servers: ServersOnly::new(identity.lineage().clone()),
            cuts,
            settings,
            acceptor,
            tls: identity.server_tls().into(),
            slots: ConnectionSlots::new(ConnectionLimits {
                strangers: MAX_UNAUTHENTICATED,
                people: MAX_UNAUTHENTICATED,
                first_call: settings.connect * FIRST_CALL_FACTOR,
                ..ConnectionLimits::default()
            }),
            stream_permits: Arc::new(Semaphore::new(MAX_PEER_CONNECTIONS)),
            shutdown: open_still,
        });
        thread::Builder::new().name("mirror-door".into()).spawn(move || {
            runtime.block_on(async move {
                while let Some(listener) = listeners.recv().await {
                    tokio::spawn(shared.clone().listen(listener));
                }
            });
        })?;
        Ok(Self { listener_tx: open, listening: Mutex::default(), runtime: handle, _closing: closing })
    }

    /// Also listens on these addresses.
    ///
    /// # Errors
    /// When an address is in use or cannot be bound.
    pub fn listen(&self, addresses: &[SocketAddr]) -> Result<(), ServeError> {
        let mut listening = self.listening.lock().unwrap_or_else(PoisonError::into_inner);
        for address in
            addresses.iter().filter(|address| !listening.contains(address)).copied().collect::<Vec<_>>()
        {
            let _on_its_runtime = self.runtime.enter();
            for listener in bind_tcp(&[address])? {
                let _ended = self.listener_tx.send(listener);
            }
            listening.insert(address);
        }
        Ok(())
    }
}

/// State shared by all connections.
struct ListenerShared {
    lineage: Lineage,
    servers: ServersOnly,
    cuts: Arc<Cuts>,
    settings: StreamSettings,
    acceptor: Arc<dyn Acceptor>,
    tls: TlsAcceptor,
    slots: ConnectionSlots,
    stream_permits: Arc<Semaphore>,
    /// Closes when the listener is dropped.
    shutdown: watch::Receiver<()>,
}

impl ListenerShared {
    async fn listen(self: Arc<Self>, listener: TcpListener) {
        loop {
            let begun = listener.accept().await.and_then(|(stream, from)| {
                let slot_guard = self.slots.assign_slot((from, stream.local_addr()?));
                self.spawn_connection(stream, slot_guard)
            });
            if let Err(error) = begun {
                // The connection was aborted before the accept, or descriptors or threads ran out.
                tracing::warn!("a connection to the mirror port failed: {error}");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }

    /// Starts a connection's thread.
    fn spawn_connection(
        self: &Arc<Self>,
        stream: tokio::net::TcpStream,
        slot_guard: SlotGuard,
    ) -> io::Result<()> {
        let stream = stream.into_std()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let shared = self.clone();
        thread::Builder::new().name("mirror-in".into()).spawn(move || {
            let local = LocalSet::new();
            let mut open_still = shared.shutdown.clone();
            let served = async {
                local.run_until(shared.serve(stream, slot_guard)).await;
                // Finish the primary's received writes in order, even if the connection has closed (R31).
                local.await;
            };
            runtime.block_on(async {
                tokio::select! {
                    () = served => {}
                    _the_node_ends = open_still.changed() => {}
                }
            });
        })?;
        Ok(())
    }

    /// Serves one connection until it closes. It has no maximum age, because a disconnected replica would need a resync.
    /// Failed or idle handshakes are not logged.
    async fn serve(&self, stream: TcpStream, slot_guard: SlotGuard) {
        let Ok(here) = stream.local_addr() else { return };
        let handshake = async {
            let stream = tokio::net::TcpStream::from_std(stream)?;
            stream.set_nodelay(true)?;
            self.tls.accept(Socket::over(LimitedConnection::new(stream, slot_guard))).await
        };
        let Ok(Ok(stream)) = timeout(self.settings.connect, handshake).await else { return };
        let deadline = Instant::now() + self.settings.connect * FIRST_CALL_FACTOR;
        let Ok(Some(call)) = timeout_at(deadline, Call::accept(stream, self.settings)).await else { return };
        let Call { request, mut response, keepalive, connection } = call;
        match timeout_at(deadline, self.admit(request, keepalive, here, &mut response)).await {
            Ok(Ok((stream, _permit))) => {
                self.acceptor.accept(stream);
                let _closed_or_timed_out = connection.await;
            }
            Ok(Err(refusal)) => {
                drop(response.send_response(refusal.into_http(), true));
                // Closing first could lose the answer.
                let _the_caller_closes = timeout_at(deadline, connection).await;
            }
            Err(_) => {}
        }
    }

    /// Checks the caller and its first frame, and then begins the response.
    async fn admit(
        &self,
        request: Request<RecvStream>,
        keepalive: Arc<Keepalive>,
        here: SocketAddr,
        response: &mut SendResponse<Bytes>,
    ) -> Result<(IncomingStream, OwnedSemaphorePermit), Status> {
        if request.uri().path() != CALL_PATH {
            return Err(Status::unimplemented("the mirror port only takes replication streams"));
        }
        self.slots.called(request.extensions());
        let from = self.servers.server(request.extensions())?;
        let key = key_of(request.extensions()).ok_or_else(|| refuse(&IdentityError::NoCertificate))?;
        self.acceptor.admit(&from, &key).map_err(|error| refuse(&error))?;
        let permit = self.stream_permits.clone().try_acquire_owned();
        let permit =
            permit.map_err(|_| Status::resource_exhausted("there are too many connections already"))?;
        let watch = CutWatch::new(self.cuts.clone(), from.clone(), here, self.settings);
        if watch.is_cut() {
            std::future::pending::<()>().await;
        }
        let mut reader = MessageReader::new(request.into_body(), keepalive);
        let first = reader.next().await?.ok_or_else(|| Status::invalid_argument("an empty stream"))?;
        if first.lineage != self.lineage.as_str() {
            return Err(Status::failed_precondition(format!(
                "this registry has cluster ID {}, but the stream has cluster ID {} (TSK-1111)",
                self.lineage, first.lineage
            )));
        }
        let volume = VolumeName::new(first.volume);
        if !self.acceptor.has(&volume) {
            return Err(Status::not_found(format!("the replica of {volume} is not open there")));
        }
        let mut head = Response::new(());
        head.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(CONTENT_TYPE));
        let stream =
            response.send_response(head, false).map_err(|error| Status::aborted(error.to_string()))?;
        let (sink, source) = halves(MessageWriter::new(stream, Side::Server), reader, watch);
        Ok((IncomingStream { from, volume, sink, source }, permit))
    }
}

/// The first call on a connection. Later calls are reset.
struct Call {
    /// Its extensions have the caller's certificate and address.
    request: Request<RecvStream>,
    response: SendResponse<Bytes>,
    keepalive: Arc<Keepalive>,
    connection: JoinHandle<()>,
}

impl Call {
    /// `None` if the connection ends first.
    async fn accept(stream: TlsStream<Socket<LimitedConnection>>, settings: StreamSettings) -> Option<Self> {
        let caller = stream.connect_info();
        let handshake = h2::server::Builder::new()
            .initial_window_size(HTTP2_WINDOW_BYTES)
            .initial_connection_window_size(HTTP2_WINDOW_BYTES)
            .max_frame_size(MAX_HTTP2_FRAME_BYTES)
            .max_header_list_size(MAX_HEADER_BYTES)
            .max_send_buffer_size(SEND_BUFFER_BYTES)
            .max_concurrent_streams(1)
            .handshake(stream);
        let mut connection = handshake.await.ok()?;
        let (mut request, response) = connection.accept().await?.ok()?;
        request.extensions_mut().insert(caller);
        let pings = connection.ping_pong()?;
        let run = async move { while let Some(Ok(_reset_when_dropped)) = connection.accept().await {} };
        let (keepalive, connection) = Keepalive::spawn(run, pings, settings);
        Some(Self { request, response, keepalive, connection })
    }
}
