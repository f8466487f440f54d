//! Name resolution and short-lived TCP connections for probes. Each is a new connection from a new port, but
//! the socket is reused if the server closed first: creating and destroying a socket is a quarter of the
//! kernel's cost for such a probe.

use std::{cell::RefCell, io, net::SocketAddr, os::fd::OwnedFd, time::Duration};

use rustix::{
    io::Errno,
    net::{AddressFamily, SocketFlags, SocketType, connect_unspec, socket_with, sockopt},
};
use tasuki_core::monitor::ProbeError;
use tasuki_system::running_timeout::within;
use tokio::{
    io::Interest,
    net::{TcpStream, lookup_host},
};

/// Maximum idle sockets per thread.
const MAX_IDLE_SOCKETS: usize = 64;

thread_local! {
    /// Unconnected IPv4 sockets.
    static IDLE: RefCell<Vec<OwnedFd>> = const { RefCell::new(Vec::new()) };
}

/// The addresses of `host`; at least one. This gets half of the probe's `limit`, so that a silent name server
/// is not mistaken for a silent service.
pub(crate) async fn resolve(host: &str, port: u16, limit: Duration) -> Result<Vec<SocketAddr>, ProbeError> {
    addresses_within(host, limit / 2, lookup_host((host, port))).await
}

async fn addresses_within<A: Iterator<Item = SocketAddr>>(
    host: &str,
    limit: Duration,
    lookup: impl Future<Output = io::Result<A>>,
) -> Result<Vec<SocketAddr>, ProbeError> {
    let why = match within(limit, lookup).await.map(|found| found.map(Vec::from_iter)) {
        Some(Ok(found)) if !found.is_empty() => return Ok(found),
        Some(Ok(_)) => "it has no address".to_owned(),
        Some(Err(error)) => error.to_string(),
        None => format!("no name server answered within {limit:?}"),
    };
    Err(ProbeError::NotRun(format!("cannot resolve {host}: {why}")))
}

/// An I/O error is a failure of the target, unless this process lacks a permission or a resource.
pub(crate) fn classify(error: &io::Error) -> ProbeError {
    match Errno::from_io_error(error) {
        Some(Errno::ACCESS | Errno::PERM | Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOBUFS) => {
            ProbeError::NotRun(error.to_string())
        }
        _ => ProbeError::Failed(error.to_string()),
    }
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) stream: TcpStream,
    is_ipv4: bool,
}

impl Connection {
    /// Connects, for a request that is sent immediately.
    pub(crate) async fn connect(server: SocketAddr) -> io::Result<Self> {
        let is_ipv4 = server.is_ipv4();
        let idle = if is_ipv4 { IDLE.with_borrow_mut(Vec::pop) } else { None };
        let socket = match idle {
            Some(socket) => socket,
            None => new(is_ipv4)?,
        };
        // Delay the handshake's last ACK, so that the request carries it. That saves a packet.
        let _it_costs_more = sockopt::set_tcp_quickack(&socket, false);
        match rustix::net::connect(&socket, &server) {
            Ok(()) | Err(Errno::INPROGRESS) => {}
            Err(error) => return Err(error.into()),
        }
        let stream = TcpStream::from_std(socket.into())?;
        // Only a failed connection is closed already, so the others need no `SO_ERROR` call.
        if stream.ready(Interest::WRITABLE).await?.is_write_closed()
            && let Some(error) = stream.take_error()?
        {
            return Err(error);
        }
        Ok(Self { stream, is_ipv4 })
    }

    /// If the server has closed its side, resets the connection, so that neither side keeps it in
    /// `TIME_WAIT`.
    pub(crate) async fn hang_up(self) {
        let has_ended = tokio::select! {
            biased;
            state = self.stream.ready(Interest::READABLE) => state.is_ok_and(|state| state.is_read_closed()),
            () = std::future::ready(()) => false,
        };
        if !has_ended {
            return;
        }
        let Ok(socket) = self.stream.into_std() else { return };
        if connect_unspec(&socket).is_ok() && self.is_ipv4 {
            IDLE.with_borrow_mut(|idle| {
                if idle.len() < MAX_IDLE_SOCKETS {
                    idle.push(socket.into());
                }
            });
        }
    }
}

fn new(is_ipv4: bool) -> io::Result<OwnedFd> {
    let family = if is_ipv4 { AddressFamily::INET } else { AddressFamily::INET6 };
    Ok(socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::fd::{AsRawFd as _, RawFd};

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_name_that_cannot_be_resolved_says_nothing_about_the_service() {
        type Lookup = io::Result<std::vec::IntoIter<SocketAddr>>;
        let not_run = |why: &str| Err(ProbeError::NotRun(format!("cannot resolve shop: {why}")));
        let (limit, refused): (_, Lookup) = (Duration::from_secs(2), Err(io::Error::other("try again")));
        assert_eq!(addresses_within("shop", limit, std::future::ready(refused)).await, not_run("try again"));
        let silent = addresses_within("shop", limit, std::future::pending::<Lookup>()).await;
        assert_eq!(silent, not_run("no name server answered within 2s"));
    }

    #[test]
    fn a_lack_of_permissions_or_descriptors_is_no_failure() {
        let failed = |errno: Errno| matches!(classify(&errno.into()), ProbeError::Failed(_));
        assert_eq!([Errno::CONNREFUSED, Errno::NOENT].map(failed), [true; 2]);
        assert_eq!([Errno::ACCESS, Errno::MFILE].map(failed), [false; 2]);
    }

    /// Runs one exchange. Returns the socket that was used, and the port that the server saw.
    async fn ask(listener: &TcpListener, answer: &[u8]) -> (RawFd, u16) {
        let mut connection = Connection::connect(listener.local_addr().unwrap()).await.unwrap();
        let socket = connection.stream.as_raw_fd();
        connection.stream.write_all(b"?").await.unwrap();
        let (mut asked, from) = listener.accept().await.unwrap();
        assert_eq!(asked.read_u8().await.unwrap(), b'?');
        asked.write_all(answer).await.unwrap();
        drop(asked);
        let mut heard = Vec::new();
        connection.stream.read_to_end(&mut heard).await.unwrap();
        assert_eq!(heard, answer);
        connection.hang_up().await;
        (socket, from.port())
    }

    #[tokio::test]
    async fn a_connection_closed_by_the_server_leaves_no_state() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut connection = Connection::connect(listener.local_addr().unwrap()).await.unwrap();
        // One port does not identify it: other programs' connections in `TIME_WAIT` may have either.
        let ends = [listener.local_addr(), connection.stream.local_addr()];
        let ports = ends.map(|end| format!(":{:04X} ", end.unwrap().port()));
        let remembered = || {
            let all = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
            all.lines().filter(|line| ports.iter().all(|port| line.contains(port))).count()
        };
        drop(listener.accept().await.unwrap());
        assert_eq!(connection.stream.read(&mut [0; 8]).await.unwrap(), 0);
        assert!(remembered() > 0);
        connection.hang_up().await;
        assert_eq!(remembered(), 0);
    }

    #[tokio::test]
    async fn each_probe_has_its_own_connection_though_the_socket_is_reused() {
        let (one, other) = (TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await);
        let (one, other) = (one.unwrap(), other.unwrap());
        let (first, from) = ask(&one, b"well").await;
        let (second, then_from) = ask(&other, b"not so well").await;
        assert_eq!(first, second);
        assert_ne!(from, then_from);
    }

    #[tokio::test]
    async fn a_socket_that_was_used_before_notices_who_does_not_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        ask(&listener, b"well").await;
        let (_reserved, at) = crate::dialogue::mock::closed_port();
        for _ in 0..2 {
            let refused = Connection::connect(at).await.unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        }
        // A socket whose connection was refused is not reused.
        let again = TcpListener::bind("127.0.0.1:0").await.unwrap();
        ask(&again, b"").await;
    }

    #[tokio::test]
    async fn a_connection_that_the_server_keeps_open_is_ended_as_others_are() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connection = Connection::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut asked, _) = listener.accept().await.unwrap();
        connection.hang_up().await;
        assert_eq!(asked.read(&mut [0; 8]).await.unwrap(), 0);
    }
}
