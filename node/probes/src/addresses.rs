//! Chooses among the addresses of a receiver, so that one bad address does not keep a notification from it.
//!
//! An address that refuses connections, or drops them silently, is passed over within one delivery. An address that
//! accepts the connection and then fails goes to the end of the order, so the retry uses another one.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tasuki_core::monitor::ProbeError;
use tasuki_system::running_timeout::within;
use tokio::{net::TcpStream, task::JoinSet};

use crate::sockets;

/// How long a connection attempt runs alone, before the next address is tried beside it.
const HEAD_START: Duration = Duration::from_secs(1);
/// Beyond this, the oldest failure is forgotten.
const MAX_FAILED: usize = 256;

/// The addresses whose last delivery has not succeeded, oldest first.
static FAILED: Mutex<VecDeque<SocketAddr>> = Mutex::new(VecDeque::new());

/// A delivery through one address. It counts as failed until it has succeeded, because a timeout drops it.
#[derive(Debug)]
pub(crate) struct Attempt(SocketAddr);

impl Attempt {
    fn begin(address: SocketAddr) -> Self {
        let mut failed = failed();
        failed.retain(|other| *other != address);
        if failed.len() >= MAX_FAILED {
            failed.pop_front();
        }
        failed.push_back(address);
        Self(address)
    }

    pub(crate) fn succeed(self) {
        failed().retain(|other| *other != self.0);
    }
}

fn failed() -> MutexGuard<'static, VecDeque<SocketAddr>> {
    FAILED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// `limit` is that of the whole delivery.
pub(crate) async fn connect(
    host: &str,
    port: u16,
    limit: Duration,
) -> Result<(TcpStream, Attempt), ProbeError> {
    connect_to_any(sockets::resolve(host, port, limit).await?).await
}

async fn connect_to_any(mut addresses: Vec<SocketAddr>) -> Result<(TcpStream, Attempt), ProbeError> {
    let order = failed().clone();
    addresses.sort_by_key(|address| order.iter().position(|other| other == address));
    let (mut waiting, mut connecting) = (addresses.into_iter(), JoinSet::new());
    let mut why = ProbeError::NotRun("the name has no address".to_owned());
    loop {
        if let Some(address) = waiting.next() {
            connecting.spawn(async move { (address, TcpStream::connect(address).await) });
        }
        match within(HEAD_START, connecting.join_next()).await {
            None => {}
            Some(None) => return Err(why),
            Some(Some(Ok((address, Ok(stream))))) => return Ok((stream, Attempt::begin(address))),
            Some(Some(Ok((_, Err(error))))) => why = sockets::classify(&error),
            Some(Some(Err(error))) => why = ProbeError::NotRun(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tokio::net::{TcpListener, TcpSocket};

    use super::*;
    use crate::dialogue::mock::{LIMIT, SHORT, closed_port};

    /// The other tests deliver to 127.0.0.1, and leave its ports in [`FAILED`].
    fn listen(last_byte: u8, backlog: u32) -> (TcpListener, SocketAddr) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, last_byte], 0).into()).unwrap();
        let at = socket.local_addr().unwrap();
        (socket.listen(backlog).unwrap(), at)
    }

    #[tokio::test]
    async fn addresses_that_refuse_or_drop_connections_are_passed_over() {
        let ((_full, silent), (_open, good), (_reserved, closed)) =
            (listen(2, 1), listen(2, 8), closed_port());
        // The kernel drops each SYN while the queue is full.
        let mut queued = Vec::new();
        while let Some(stream) = within(SHORT, TcpStream::connect(silent)).await {
            queued.push(stream.unwrap());
        }
        let (stream, _) = within(LIMIT, connect_to_any(vec![closed, silent, good])).await.unwrap().unwrap();
        assert_eq!(stream.peer_addr().unwrap(), good);
        let why = connect_to_any(vec![closed]).await.unwrap_err().to_string();
        assert!(why.contains("refused"), "{why}");
    }

    #[tokio::test]
    async fn a_retry_uses_the_next_address_and_one_that_works_is_kept() {
        let ((_one, first), (_other, second)) = (listen(3, 8), listen(3, 8));
        let mut used = Vec::new();
        for succeeds in [false, false, false, true, true] {
            let (stream, attempt) = connect_to_any(vec![first, second]).await.unwrap();
            used.push(stream.peer_addr().unwrap());
            if succeeds {
                attempt.succeed();
            }
        }
        assert_eq!(used, [first, second, first, second, second]);
    }
}
