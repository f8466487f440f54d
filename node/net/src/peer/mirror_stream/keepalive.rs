//! Runs an HTTP/2 connection, and closes it when the peer answers no ping.

use std::{
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use h2::{Ping, PingPong};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep_until, timeout},
};

use super::StreamSettings;

pub(super) struct Keepalive {
    last_heard: Mutex<Instant>,
    has_timed_out: AtomicBool,
}

impl Keepalive {
    /// The returned task ends with the connection. It answers the peer's pings even while nobody reads the stream.
    pub(super) fn spawn(
        connection: impl Future<Output = ()> + Send + 'static,
        pings: PingPong,
        settings: StreamSettings,
    ) -> (Arc<Self>, JoinHandle<()>) {
        let keepalive = Arc::new(Self { last_heard: Instant::now().into(), has_timed_out: false.into() });
        let connection = tokio::spawn(connection);
        let (watcher, watched) = (keepalive.clone(), connection.abort_handle());
        // A task of its own, so that a frame does not poll its timer.
        tokio::spawn(async move {
            if watcher.times_out(pings, settings).await {
                watcher.has_timed_out.store(true, Ordering::Release);
                watched.abort();
            }
        });
        (keepalive, connection)
    }

    /// Data makes a ping unnecessary.
    pub(super) fn note_data(&self) {
        *self.last_heard.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    pub(super) fn has_timed_out(&self) -> bool {
        self.has_timed_out.load(Ordering::Acquire)
    }

    pub(super) fn timeout_error() -> io::Error {
        io::Error::new(io::ErrorKind::TimedOut, "keepalive timed out")
    }

    /// Returns `true` when a ping stays unanswered, and `false` when the connection has closed.
    async fn times_out(&self, mut pings: PingPong, settings: StreamSettings) -> bool {
        loop {
            let due = *self.last_heard.lock().unwrap_or_else(PoisonError::into_inner) + settings.beat;
            if Instant::now() < due {
                sleep_until(due).await;
                continue;
            }
            match timeout(settings.silence, pings.ping(Ping::opaque())).await {
                Ok(Ok(_)) => self.note_data(),
                Ok(Err(_)) => return false,
                Err(_) => return true,
            }
        }
    }
}
