//! Listening: TCP with mutual TLS, and the local unix socket. Binding is separate from serving, so
//! that a port in use is an error at start and not a line in a log.

mod connection;
mod offload;

use std::{
    error::Error,
    fs,
    future::ready,
    io,
    net::SocketAddr,
    os::unix::{
        fs::{FileTypeExt as _, PermissionsExt as _},
        net::UnixStream,
    },
    path::{Path, PathBuf},
    time::Duration,
};

use futures::{StreamExt as _, future::BoxFuture};
use socket2::{Domain, Protocol, Socket, Type};
use tasuki_identity::Identity;
pub use tasuki_identity::ServeError;
use tokio::{
    net::{TcpListener, UnixListener},
    runtime::Handle,
};
use tokio_stream::wrappers::UnixListenerStream;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{
    Status,
    service::Routes,
    transport::{Server, server::TcpIncoming},
};

pub(crate) use self::connection::HANDSHAKE_TIMEOUT;
use super::listen::connection::ConnectionAcceptor;
use crate::connection_limits::{ConnectionLimits, ConnectionSlots, pause_after_error};

/// A dead connection is noticed after about this: two keepalives.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const BACKLOG: i32 = 1024;

/// Binds every address. An address that the server does not have yet is no error (`IP_FREEBIND`).
///
/// # Errors
/// If a port is in use, or the system refuses.
pub fn bind_tcp(addresses: &[SocketAddr]) -> Result<Vec<TcpListener>, ServeError> {
    addresses.iter().map(|address| bind_one(*address)).collect()
}

fn bind_one(address: SocketAddr) -> Result<TcpListener, ServeError> {
    let bind = || -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        match address {
            SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
            SocketAddr::V6(_) => {
                socket.set_only_v6(true)?;
                socket.set_freebind_v6(true)?;
            }
        }
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        TcpListener::from_std(socket.into())
    };
    bind().map_err(|source| bind_error(address.to_string(), source))
}

fn bind_error(address: String, source: io::Error) -> ServeError {
    if source.kind() == io::ErrorKind::AddrInUse {
        ServeError::InUse(address)
    } else {
        ServeError::Listen { place: address, source }
    }
}

/// Like [`serve_tcp_apart`], with all calls on the current runtime.
///
/// # Errors
/// As [`serve_tcp_apart`].
pub async fn serve_tcp(
    listeners: Vec<TcpListener>,
    identity: Identity,
    routes: Routes,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    serve_tcp_apart(listeners, identity, routes, &Handle::current(), shutdown).await
}

/// Serves on every listener until `shutdown` is cancelled, then lets running calls finish. Operators' calls
/// run on the runtime `frontend_runtime`, so that they never delay calls between servers.
///
/// # Errors
/// If TLS cannot be set up, or a listener fails.
pub async fn serve_tcp_apart(
    listeners: Vec<TcpListener>,
    identity: Identity,
    routes: Routes,
    frontend_runtime: &Handle,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    serve_in(
        &ConnectionSlots::new(ConnectionLimits::default()),
        listeners,
        identity,
        routes,
        frontend_runtime,
        shutdown,
    )
    .await
}

/// Like [`serve_tcp_apart`], with the given connection limits.
pub fn serve_in<'a>(
    slots: &'a ConnectionSlots,
    listeners: Vec<TcpListener>,
    identity: Identity,
    routes: Routes,
    frontend_runtime: &'a Handle,
    shutdown: CancellationToken,
) -> BoxFuture<'a, Result<(), ServeError>> {
    Box::pin(async move {
        let serving = listeners.into_iter().map(|listener| {
            let (slots, routes, shutdown) = (slots.clone(), routes.clone(), shutdown.clone());
            serve_one(slots, listener, identity.clone(), routes, frontend_runtime.clone(), shutdown)
        });
        futures::future::join_all(serving).await;
        Ok(())
    })
}

/// Serves one listener. When the trusted CAs change, clients must reconnect; running calls finish on their
/// old connection.
async fn serve_one(
    slots: ConnectionSlots,
    listener: TcpListener,
    identity: Identity,
    routes: Routes,
    frontend_runtime: Handle,
    shutdown: CancellationToken,
) {
    let incoming =
        TcpIncoming::from(listener).with_nodelay(Some(true)).with_keepalive(Some(KEEPALIVE_INTERVAL));
    let mut connections = Box::pin(slots.guests(incoming));
    let mut acceptor =
        ConnectionAcceptor::new(slots.clone(), identity.server_tls(), routes, frontend_runtime);
    let mut keys = identity.key_changes();
    let served = shutdown.child_token();
    // Closes the connections if this future is dropped.
    let _ended = served.clone().drop_guard();
    let mut now = served.child_token();
    let open = TaskTracker::new();
    loop {
        tokio::select! {
            () = shutdown.cancelled() => break,
            () = keys.of_authorities() => {
                now.cancel();
                now = served.child_token();
                acceptor = acceptor.with(identity.server_tls());
            }
            guest = connections.next() => match guest {
                Some(Ok(guest)) => drop(open.spawn(acceptor.clone().serve(guest, now.clone()))),
                Some(Err(_)) => {}
                None => break,
            },
        }
    }
    drop(connections);
    open.close();
    open.wait().await;
}

/// The local socket, readable by its owner only; removed when dropped.
pub struct LocalSocket {
    listener: UnixListener,
    file: SocketFile,
}

struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // The file may already be gone.
        let _ = fs::remove_file(&self.0);
    }
}

/// Listens on a unix socket. A socket that a dead node left behind is replaced; one that answers is
/// not.
///
/// # Errors
/// When another node answers there, or the system refuses.
pub fn bind_uds(path: &Path) -> Result<LocalSocket, ServeError> {
    bind_for(path, 0o600)
}

/// As [`bind_uds`], with the given file mode.
///
/// # Errors
/// As [`bind_uds`].
pub fn bind_for(path: &Path, mode: u32) -> Result<LocalSocket, ServeError> {
    let display_path = || path.display().to_string();
    let listen = |source| ServeError::Listen { place: display_path(), source };
    match fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => {
            if UnixStream::connect(path).is_ok() {
                return Err(ServeError::InUse(display_path()));
            }
            fs::remove_file(path).map_err(listen)?;
        }
        Ok(_) => return Err(listen(io::Error::other("the path exists and is not a socket"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(listen(error)),
    }
    let listener = UnixListener::bind(path).map_err(|source| bind_error(display_path(), source))?;
    let file = SocketFile(path.to_owned());
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(listen)?;
    Ok(LocalSocket { listener, file })
}

/// Serves on the local socket until `shutdown` says so.
///
/// # Errors
/// When the listener fails.
pub async fn serve_uds(
    socket: LocalSocket,
    routes: Routes,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    serve_those(socket, routes, shutdown, |_| true).await
}

/// As [`serve_uds`], but drops the connections that `may_enter` refuses.
///
/// # Errors
/// When the listener fails.
pub async fn serve_those(
    socket: LocalSocket,
    routes: Routes,
    shutdown: CancellationToken,
    may_enter: impl Fn(&tokio::net::UnixStream) -> bool + Sync,
) -> Result<(), ServeError> {
    serve_local(socket, routes, shutdown, &may_enter).await
}

fn serve_local(
    socket: LocalSocket,
    routes: Routes,
    shutdown: CancellationToken,
    may_enter: &(dyn Fn(&tokio::net::UnixStream) -> bool + Sync),
) -> BoxFuture<'_, Result<(), ServeError>> {
    Box::pin(async move {
        let LocalSocket { listener, file } = socket;
        let incoming = UnixListenerStream::new(listener).then(pause_after_error);
        let incoming = incoming.filter(|accepted| ready(accepted.as_ref().map_or(true, may_enter)));
        let served = server()
            .add_routes(routes)
            .serve_with_incoming_shutdown(incoming, shutdown.cancelled_owned())
            .await;
        drop(file);
        Ok(served?)
    })
}

pub(super) fn server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_INTERVAL))
        .concurrency_limit_per_connection(256)
}

/// Whether a request never left this machine because the peer had just closed the connection, so that a retry
/// is safe. A request that timed out, or that the peer aborted, may already have been executed.
pub fn was_not_sent(status: &Status) -> bool {
    let causes = std::iter::successors(Error::source(status), |&cause| cause.source());
    causes.filter_map(|cause| cause.downcast_ref::<hyper::Error>()).any(hyper::Error::is_canceled)
}
