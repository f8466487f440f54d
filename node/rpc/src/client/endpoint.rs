//! Connects to a node: over its local socket, or over mTLS with a client certificate.

use std::{
    error::Error,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tasuki_app::{AppError, Role};
use tasuki_identity::{Credentials, IdentityError, explain_tls};
use tasuki_system::sanitise::chain;
use tokio::{io::AsyncReadExt as _, net::UnixStream};
use tonic::transport::{Channel, Endpoint};

use super::Client;

/// The default gRPC port.
pub const PORT: u16 = 29001;
/// The local socket for users other than root.
const USER_SOCKET_PATH: &str = "/run/tasuki.sock";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a unary call. A node that cannot answer reports that sooner.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The node to connect to, and the credentials to use.
#[derive(Clone, Debug)]
pub struct NodeEndpoint {
    /// The local node's data directory; its socket is used when there is no `address`.
    pub data: PathBuf,
    /// Another server: `ADDRESS` or `ADDRESS:PORT`.
    pub address: Option<String>,
    /// The directory with the client certificate.
    pub identity: Option<PathBuf>,
}

impl NodeEndpoint {
    /// Connects to the node.
    ///
    /// # Errors
    /// When the node is unreachable, or the certificate cannot be used.
    pub async fn connect(&self) -> Result<Client, AppError> {
        Ok(Client {
            channel: self.dial(Some(CALL_TIMEOUT)).await?,
            endpoint: Some(self.clone()),
            response_flags: None,
            idempotent: false,
            checks_impact: false,
            accepts_loss: false,
            is_worded: false,
        })
    }

    /// Connects without a request timeout, for streams and long calls.
    pub(super) async fn connect_without_timeout(&self) -> Result<Channel, AppError> {
        self.dial(None).await
    }

    fn dial(&self, timeout: Option<Duration>) -> BoxFuture<'_, Result<Channel, AppError>> {
        Box::pin(async move {
            let Some(address) = &self.address else {
                let own = connect_local(&self.data.join("tasuki.sock"), timeout).await;
                let denied = matches!(own, Err(AppError::PermissionDenied { .. }));
                let for_users = Path::new(USER_SOCKET_PATH);
                return if denied && admits_user(for_users).await {
                    connect_local(for_users, timeout).await
                } else {
                    own
                };
            };
            let Some(identity) = &self.identity else {
                return Err(AppError::Unauthenticated(
                    "a call to another server needs a client certificate".to_owned(),
                ));
            };
            connect_remote(resolve(address).await?, identity, timeout).await
        })
    }
}

/// Whether the socket accepts this user: the node sends the first byte only to users that it admits.
async fn admits_user(socket: &Path) -> bool {
    let first_byte = async { UnixStream::connect(socket).await?.read_u8().await };
    matches!(tokio::time::timeout(CONNECT_TIMEOUT, first_byte).await, Ok(Ok(_)))
}

async fn connect_local(socket: &Path, timeout: Option<Duration>) -> Result<Channel, AppError> {
    // Try a plain connection first, because the transport's error would hide the cause.
    if let Err(error) = UnixStream::connect(socket).await {
        return Err(local_connect_error(socket, &error));
    }
    let endpoint = with_timeout(Endpoint::from_static("http://localhost"), timeout);
    let path = socket.to_owned();
    endpoint
        .connect_with_connector(tower::service_fn(move |_| {
            let path = path.clone();
            async move { Ok::<_, io::Error>(TokioIo::new(UnixStream::connect(path).await?)) }
        }))
        .await
        .map_err(|error| AppError::Unreachable(format!("{}: {}", socket.display(), chain(&error))))
}

fn local_connect_error(socket: &Path, error: &io::Error) -> AppError {
    let path = socket.display();
    match error.kind() {
        io::ErrorKind::PermissionDenied => AppError::PermissionDenied {
            who: nix::unistd::User::from_uid(nix::unistd::getuid())
                .ok()
                .flatten()
                .map_or_else(|| nix::unistd::getuid().to_string(), |user| user.name),
            has: Role::Nobody,
            needs: Role::Admin,
        },
        io::ErrorKind::NotFound => {
            AppError::Unreachable(format!("no node runs with this data directory: there is no {path}"))
        }
        io::ErrorKind::ConnectionRefused => {
            AppError::Unreachable(format!("no node answers at {path}: it has exited"))
        }
        _ => AppError::Unreachable(format!("{path}: {error}")),
    }
}

async fn connect_remote(
    address: SocketAddr,
    identity: &Path,
    timeout: Option<Duration>,
) -> Result<Channel, AppError> {
    let ca_pem = read(&identity.join("ca.pem"))?;
    let tls = credentials(&certificate_in(identity)?)?.client_tls(&ca_pem, None);
    let unreachable = |why: String| AppError::Unreachable(format!("no answer from {address}: {why}"));
    let endpoint = Endpoint::from_shared(format!("https://{address}"))
        .and_then(|endpoint| endpoint.tls_config(tls))
        .map_err(|error| AppError::File(format!("{}: {}", identity.display(), chain(&error))))?;
    let endpoint = with_timeout(endpoint, timeout);
    let connected = match endpoint.connect().await {
        // A node drops the handshakes in progress when its certificate authorities change. No call has been sent.
        Err(error) if was_dropped(&error) => endpoint.connect().await,
        other => other,
    };
    connected.map_err(|error| unreachable(explain_tls(&error).unwrap_or_else(|| chain(&error))))
}

/// Whether the peer accepted the connection and then closed it without a TLS alert.
fn was_dropped(error: &(dyn Error + 'static)) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    let causes = std::iter::successors(Some(error), |&cause| cause.source());
    let mut kinds = causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind);
    kinds.any(|kind| matches!(kind, UnexpectedEof | ConnectionReset | BrokenPipe))
}

fn with_timeout(endpoint: Endpoint, timeout: Option<Duration>) -> Endpoint {
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(Duration::from_secs(5))
        .keep_alive_timeout(Duration::from_secs(5));
    match timeout {
        Some(timeout) => endpoint.timeout(timeout),
        None => endpoint,
    }
}

/// Finds the client certificate in a directory: `admin.pem`, or else another certificate that has a key.
///
/// # Errors
/// When there is none.
pub fn certificate_in(dir: &Path) -> Result<PathBuf, AppError> {
    let mut pairs: Vec<PathBuf> = fs::read_dir(dir)
        .map_err(|error| AppError::File(format!("{}: {error}", dir.display())))?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|e| e == "pem") && path.with_extension("key").exists())
        .filter(|path| path.file_stem().is_some_and(|stem| stem != "ca" && stem != "server"))
        .collect();
    pairs.sort_by_key(|path| (path.file_stem().is_none_or(|stem| stem != "admin"), path.clone()));
    Ok(pairs.into_iter().next().ok_or(IdentityError::NoCertificate)?)
}

/// Reads a certificate and the key next to it.
///
/// # Errors
/// When either cannot be read.
pub fn credentials(certificate: &Path) -> Result<Credentials, AppError> {
    Ok(Credentials { certificate: read(certificate)?, key: read(&certificate.with_extension("key"))? })
}

fn read(path: &Path) -> Result<String, AppError> {
    tasuki_app::input::read_text(path, tasuki_app::input::MAX_CONFIG_MIB)
        .map_err(|error| AppError::File(format!("{}: {error}", path.display())))
}

/// Resolves `ADDRESS`, `ADDRESS:PORT` or `[ADDRESS]:PORT`, where the address may be a host name.
///
/// # Errors
/// When the text is malformed, or the name does not resolve.
pub async fn resolve(text: &str) -> Result<SocketAddr, AppError> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(address);
    }
    if let Ok(address) = text.trim_matches(['[', ']']).parse() {
        return Ok(SocketAddr::new(address, PORT));
    }
    let (name, port) = match text.rsplit_once(':') {
        None => (text, PORT),
        Some((name, port)) => {
            (name, port.parse().map_err(|_| AppError::Invalid(format!("{port:?} is not a port")))?)
        }
    };
    // Do not send a malformed numeric address to the resolver.
    if name.is_empty() || name.chars().all(|c| c.is_ascii_digit() || c == '.') {
        return Err(AppError::Invalid(format!("{text:?} is not an address")));
    }
    let found = tokio::net::lookup_host((name, port)).await.map(|mut addresses| addresses.next());
    match found {
        Ok(Some(address)) => Ok(address),
        Ok(None) => Err(AppError::Unreachable(format!("{name} has no address"))),
        Err(error) => Err(AppError::Unreachable(format!("{name}: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn addresses_come_with_and_without_a_port() {
        for (text, address) in [
            ("10.0.0.1", "10.0.0.1:29001"),
            ("10.0.0.1:7", "10.0.0.1:7"),
            ("fd00::1", "[fd00::1]:29001"),
            ("[fd00::1]", "[fd00::1]:29001"),
            ("[fd00::1]:7", "[fd00::1]:7"),
        ] {
            assert_eq!(resolve(text).await.unwrap().to_string(), address);
        }
        for wrong in ["10.0.0.300", "10.0.0.1:99999", "", ":7"] {
            assert!(matches!(resolve(wrong).await, Err(AppError::Invalid(_))), "{wrong}");
        }
    }

    #[tokio::test]
    async fn a_dropped_handshake_is_repeated() {
        let data = tempfile::tempdir().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let identity =
            tasuki_identity::create_cluster(data.path(), "demo", &"kiki".into(), &[address.ip()]).unwrap();
        let client = data.path().join("mei");
        identity.hand_out(&client, "mei", tasuki_identity::Role::Admin, Duration::from_secs(3600)).unwrap();
        tokio::spawn(async move {
            let (mut first, _) = listener.accept().await.unwrap();
            first.read_u8().await.unwrap();
            drop(first);
            let (routes, forever) =
                (tonic::service::Routes::default(), tokio_util::sync::CancellationToken::new());
            tasuki_net::listen::serve_tcp(vec![listener], identity, routes, forever).await
        });
        connect_remote(address, &client, None).await.unwrap();
    }
}
