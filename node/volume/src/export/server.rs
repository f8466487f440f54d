//! Accepts NBD clients of one volume: on a Unix socket that only root can use, or over TCP, where nothing is
//! disclosed before TLS is established.

use std::{
    collections::VecDeque,
    fs, io,
    net::SocketAddr,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::BytesMut;
use tokio::{
    net::{TcpListener, TcpStream, UnixListener, UnixStream},
    sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch},
    task::{JoinHandle, JoinSet},
};
use tokio_rustls::{TlsAcceptor, rustls::ServerConfig};

use super::{
    negotiate::{ExportInfo, Outcome, Tls, greet, negotiate},
    transmit::{closed, transmit},
};
use crate::block::VolumeHandle;

/// Timeout of option negotiation.
const NEGOTIATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum connections served. Further ones wait.
const MAX_CONNECTIONS: usize = 128;
/// Maximum unauthenticated TCP connections. Beyond that, the oldest is dropped.
const MAX_UNAUTHENTICATED: usize = 32;
/// Timeout from accepting a TCP connection to establishing TLS.
const TLS_TIMEOUT: Duration = Duration::from_secs(10);

/// A volume to export.
#[derive(Clone, Debug)]
pub struct ExportSpec {
    name: String,
    handle: VolumeHandle,
    read_only: bool,
}

impl ExportSpec {
    /// Clients that name no export get this volume too.
    #[must_use]
    pub fn new(name: &str, handle: VolumeHandle) -> Self {
        Self { name: name.to_owned(), handle, read_only: false }
    }

    /// The same, for a volume that clients must not change. Needs a runtime.
    #[must_use]
    pub fn read_only(name: &str, handle: VolumeHandle) -> Self {
        Self { read_only: true, ..Self::new(name, super::coherence::read_only(handle)) }
    }

    /// Its description for clients, and its handle.
    fn into_parts(self) -> (ExportInfo, VolumeHandle) {
        let Self { name, handle, read_only } = self;
        (ExportInfo { name, size: handle.size.get(), block: handle.block, read_only }, handle)
    }
}

/// A listening export. Dropping it aborts all connections, whereas [`Export::close`] completes pending
/// requests.
#[derive(Debug)]
pub struct Export {
    task: JoinHandle<()>,
    closing: watch::Sender<bool>,
    socket: Option<PathBuf>,
    address: Option<SocketAddr>,
}

impl Export {
    /// Listens on a Unix socket that only root may use, replacing a stale one. Runs on the current runtime.
    ///
    /// # Errors
    /// If the socket cannot be created.
    pub fn unix(path: &Path, offer: ExportSpec) -> io::Result<Self> {
        // Bound under another name, so that no client connects before the mode is set.
        let new = path.with_extension("new");
        for old in [&new, path] {
            match fs::remove_file(old) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        let listener = UnixListener::bind(&new)?;
        fs::set_permissions(&new, fs::Permissions::from_mode(0o600))?;
        fs::rename(&new, path)?;
        let (closing, closing_rx) = watch::channel(false);
        let task = tokio::spawn(accept_unix(listener, offer, closing_rx));
        Ok(Self { task, closing, socket: Some(path.to_owned()), address: None })
    }

    /// Listens on TCP. Clients must start TLS under `tls`, which requires their certificate.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn tcp(at: SocketAddr, offer: ExportSpec, tls: Arc<ServerConfig>) -> io::Result<Self> {
        let listener = TcpListener::bind(at).await?;
        let address = listener.local_addr()?;
        let (closing, closing_rx) = watch::channel(false);
        let task = tokio::spawn(accept_tcp(listener, offer, TlsAcceptor::from(tls), closing_rx));
        Ok(Self { task, closing, socket: None, address: Some(address) })
    }

    /// The TCP address, if any.
    #[must_use]
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// The Unix socket's path, if any.
    #[must_use]
    pub fn socket(&self) -> Option<&Path> {
        self.socket.as_deref()
    }

    /// Stops accepting, completes the requests in flight, and returns. This waits for an unresponsive volume;
    /// drop the export to avoid that.
    pub async fn close(mut self) {
        self.closing.send_replace(true);
        if let Err(error) = (&mut self.task).await {
            tracing::debug!(%error, "an export's task was aborted");
        }
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        self.task.abort();
        if let Some(socket) = self.socket.take() {
            // It may be gone with its directory.
            let _gone_already = fs::remove_file(socket);
        }
    }
}

/// The connections of an export.
struct Connections {
    running: JoinSet<()>,
    permits: Arc<Semaphore>,
    closing: watch::Receiver<bool>,
}

impl Connections {
    fn new(closing: watch::Receiver<bool>) -> Self {
        Self { running: JoinSet::new(), permits: Arc::new(Semaphore::new(MAX_CONNECTIONS)), closing }
    }

    /// A permit for one more connection; `None` when the export closes.
    async fn acquire_permit(&mut self) -> Option<OwnedSemaphorePermit> {
        tokio::select! {
            biased;
            () = closed(&mut self.closing) => None,
            room = self.permits.clone().acquire_owned() => room.ok(),
        }
    }

    fn spawn(&mut self, serving: impl Future<Output = io::Result<()>> + Send + 'static) {
        while self.running.try_join_next().is_some() {}
        self.running.spawn(async move {
            if let Err(error) = serving.await {
                tracing::debug!(%error, "an NBD client was disconnected");
            }
        });
    }

    async fn join_all(mut self) {
        while self.running.join_next().await.is_some() {}
    }
}

async fn accept_unix(listener: UnixListener, offer: ExportSpec, mut closing: watch::Receiver<bool>) {
    let mut connections = Connections::new(closing.clone());
    while let Some(room) = connections.acquire_permit().await {
        tokio::select! {
            () = closed(&mut closing) => break,
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => connections.spawn(serve_unix(stream, offer.clone(), closing.clone(), room)),
                Err(error) => accept_backoff(&error).await,
            }
        }
    }
    drop(listener);
    connections.join_all().await;
}

async fn accept_tcp(
    listener: TcpListener,
    offer: ExportSpec,
    tls: TlsAcceptor,
    mut closing: watch::Receiver<bool>,
) {
    let mut connections = Connections::new(closing.clone());
    // Dropping a sender evicts its unauthenticated connection.
    let mut unauthenticated: VecDeque<oneshot::Sender<()>> = VecDeque::new();
    loop {
        tokio::select! {
            () = closed(&mut closing) => break,
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!(%error, "cannot set TCP_NODELAY for an NBD client");
                    }
                    unauthenticated.retain(|stranger| !stranger.is_closed());
                    if unauthenticated.len() >= MAX_UNAUTHENTICATED {
                        unauthenticated.pop_front();
                    }
                    let (stranger, gone) = oneshot::channel();
                    unauthenticated.push_back(stranger);
                    let (tls, room) = (tls.clone(), connections.permits.clone());
                    connections.spawn(serve_tcp(stream, offer.clone(), closing.clone(), tls, gone, room));
                }
                Err(error) => {
                    unauthenticated.pop_front();
                    accept_backoff(&error).await;
                }
            }
        }
    }
    drop(listener);
    connections.join_all().await;
}

/// Pauses, because accept fails at once while descriptors are exhausted, and the loop would spin.
async fn accept_backoff(error: &io::Error) {
    tracing::warn!(%error, "an NBD client could not be accepted");
    tokio::time::sleep(Duration::from_millis(100)).await;
}

/// Serves one client on the Unix socket.
async fn serve_unix(
    mut stream: UnixStream,
    offer: ExportSpec,
    closing: watch::Receiver<bool>,
    _room: OwnedSemaphorePermit,
) -> io::Result<()> {
    let (info, handle) = offer.into_parts();
    let mut buffer = BytesMut::new();
    let first = async {
        let no_zeroes = greet(&mut stream, &mut buffer).await?;
        negotiate(&mut stream, &mut buffer, &info, Tls::Absent, no_zeroes).await
    };
    match with_timeout(first, NEGOTIATION_TIMEOUT, &closing).await? {
        Outcome::Transmit { structured } => transmit(stream, buffer, handle, structured, closing).await,
        Outcome::Ended | Outcome::StartTls => Ok(()),
    }
}

/// Serves one TCP client. Until TLS is established, `gone` evicts it.
async fn serve_tcp(
    mut stream: TcpStream,
    offer: ExportSpec,
    closing: watch::Receiver<bool>,
    tls: TlsAcceptor,
    gone: oneshot::Receiver<()>,
    room: Arc<Semaphore>,
) -> io::Result<()> {
    let (info, handle) = offer.into_parts();
    let mut buffer = BytesMut::new();
    let to_tls = async {
        let no_zeroes = greet(&mut stream, &mut buffer).await?;
        match negotiate(&mut stream, &mut buffer, &info, Tls::Demanded, no_zeroes).await? {
            Outcome::StartTls => Ok(Some((tls.accept(stream).await?, no_zeroes))),
            Outcome::Transmit { .. } | Outcome::Ended => Ok(None),
        }
    };
    let secured = tokio::select! {
        secured = with_timeout(to_tls, TLS_TIMEOUT, &closing) => secured?,
        _ = gone => return Err(io::ErrorKind::ConnectionAborted.into()),
    };
    let Some((mut stream, no_zeroes)) = secured else { return Ok(()) };
    let begin = async {
        let room = room.acquire_owned().await.map_err(io::Error::other)?;
        Ok((room, negotiate(&mut stream, &mut buffer, &info, Tls::Stands, no_zeroes).await?))
    };
    match with_timeout(begin, NEGOTIATION_TIMEOUT, &closing).await? {
        (_room, Outcome::Transmit { structured }) => {
            transmit(stream, buffer, handle, structured, closing).await
        }
        (_, Outcome::Ended | Outcome::StartTls) => Ok(()),
    }
}

/// Runs `work` until `limit`, or until the export closes.
async fn with_timeout<T>(
    work: impl Future<Output = io::Result<T>>,
    limit: Duration,
    closing: &watch::Receiver<bool>,
) -> io::Result<T> {
    let mut closing = closing.clone();
    tokio::select! {
        done = tokio::time::timeout(limit, work) => {
            done.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        }
        () = closed(&mut closing) => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}

// Former names.
#[doc(hidden)]
pub use self::ExportSpec as Offer;
