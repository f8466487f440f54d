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

use tasuki_core::ids::{Fingerprint, Lineage, ServerName, VolumeName};
use tasuki_identity::{Identity, IdentityError, key_of};
use tasuki_proto::v1::{
    MirrorFrame,
    mirror_server::{Mirror, MirrorServer},
};
use tokio::{
    net::TcpListener,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    task::LocalSet,
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use tokio_stream::{StreamExt, once, pending, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming, transport::Server};

use super::{
    FRAME_LIMIT, FrameSink, FrameSource, HTTP2_WINDOW_BYTES, MAX_HTTP2_FRAME_BYTES, SEND_QUEUE_LEN,
    SinkChannel, StreamSettings, cut_watch::CutWatch, socket::Socket,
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
                let over = local.run_until(shared.serve(stream, slot_guard)).await;
                // Finish the primary's received writes in order, even if the connection has closed (R31).
                local.await;
                over
            };
            let over = runtime.block_on(async {
                tokio::select! {
                    over = served => over,
                    _the_node_ends = open_still.changed() => Ok(()),
                }
            });
            if let Err(error) = over {
                tracing::warn!("a connection to the mirror port failed: {error}");
            }
        })?;
        Ok(())
    }

    /// Serves one connection until it closes.
    async fn serve(self: &Arc<Self>, stream: TcpStream, slot_guard: SlotGuard) -> Result<(), ServeError> {
        let (arrivals, mut arrived) = mpsc::unbounded_channel();
        let service = Service { shared: self.clone(), arrivals };
        let mirror = MirrorServer::new(service)
            .max_decoding_message_size(FRAME_LIMIT)
            .max_encoding_message_size(FRAME_LIMIT);
        let gone = slot_guard.free_again();
        let stream = tokio::net::TcpStream::from_std(stream).and_then(|stream| {
            stream.set_nodelay(true)?;
            Ok(Socket::over(LimitedConnection::new(stream, slot_guard)))
        });
        // Failed or idle handshakes are not logged.
        let Ok(stream) = stream else { return Ok(()) };
        let handshake = timeout(self.settings.connect, self.tls.accept(stream)).await;
        let Ok(stream @ Ok(_)) = handshake else { return Ok(()) };
        // No maximum connection age here: a disconnected replica would need a resync.
        let serving = Server::builder()
            .http2_keepalive_interval(Some(self.settings.beat))
            .http2_keepalive_timeout(Some(self.settings.silence))
            .initial_stream_window_size(HTTP2_WINDOW_BYTES)
            .initial_connection_window_size(HTTP2_WINDOW_BYTES)
            .max_frame_size(MAX_HTTP2_FRAME_BYTES)
            .add_service(mirror)
            .serve_with_incoming(once(stream).chain(pending()));
        let first_call_timeout = self.settings.connect * FIRST_CALL_FACTOR;
        // The server future is dropped here, since it takes no other connection. This connection is still
        // served, until no more streams can arrive.
        let mut next = tokio::select! {
            biased;
            failed = serving => return Ok(failed?),
            first = timeout(first_call_timeout, arrived.recv()) => first.unwrap_or_default(),
            () = gone => None,
        };
        let mut permits = Vec::new();
        while let Some((stream, permit)) = next {
            permits.push(permit);
            self.acceptor.accept(stream);
            next = arrived.recv().await;
        }
        Ok(())
    }
}

/// The gRPC service of one connection.
struct Service {
    shared: Arc<ListenerShared>,
    /// Passes streams out of tonic's service, to the loop that calls the acceptor.
    arrivals: mpsc::UnboundedSender<(IncomingStream, OwnedSemaphorePermit)>,
}

#[tonic::async_trait]
impl Mirror for Service {
    type StreamStream = ReceiverStream<Result<MirrorFrame, Status>>;

    async fn stream(
        &self,
        request: Request<Streaming<MirrorFrame>>,
    ) -> Result<Response<Self::StreamStream>, Status> {
        let shared = &self.shared;
        shared.slots.called(request.extensions());
        let from = shared.servers.server(request.extensions())?;
        let key = key_of(request.extensions()).ok_or_else(|| refuse(&IdentityError::NoCertificate))?;
        shared.acceptor.admit(&from, &key).map_err(|error| refuse(&error))?;
        let permit = shared.stream_permits.clone().try_acquire_owned();
        let permit =
            permit.map_err(|_| Status::resource_exhausted("there are too many connections already"))?;
        let here = request.local_addr().ok_or_else(|| Status::internal("a connection without an address"))?;
        let watch = CutWatch::new(shared.cuts.clone(), from.clone(), here, shared.settings);
        if watch.is_cut() {
            std::future::pending::<()>().await;
        }
        let mut frames = request.into_inner();
        let first = frames.message().await?.ok_or_else(|| Status::invalid_argument("an empty stream"))?;
        if first.lineage != shared.lineage.as_str() {
            return Err(Status::failed_precondition(format!(
                "this registry has cluster ID {}, but the stream has cluster ID {} (TSK-1111)",
                shared.lineage, first.lineage
            )));
        }
        let volume = VolumeName::new(first.volume);
        if !shared.acceptor.has(&volume) {
            return Err(Status::not_found(format!("the replica of {volume} is not open there")));
        }
        let (queue, back) = mpsc::channel(SEND_QUEUE_LEN);
        let sink = FrameSink { channel: SinkChannel::Back(queue), watch: watch.clone() };
        let arrived = IncomingStream { from, volume, sink, source: FrameSource { frames, watch } };
        self.arrivals.send((arrived, permit)).map_err(|_| Status::unavailable("the node is stopping"))?;
        Ok(Response::new(ReceiverStream::new(back)))
    }
}
