//! Streams a support bundle from all servers, file by file, with backpressure. Nothing is stored on the way.

pub mod archive;
mod files;
mod masking;

use std::{collections::BTreeSet, time::Duration};

use futures::{StreamExt as _, stream::BoxStream};
use tasuki_core::{ids::ServerName, registry::State, time::WallTime};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::{App, AppError, Caller, Kind, Role, joins::addresses_of};
pub use crate::ports::logs::{BundleChunk, CollectRequest, FileChunk};

/// The file that explains why a server's data is missing.
pub const MISSING: &str = "missing.txt";
/// The number of chunks buffered for the reader.
const BUFFERED_CHUNKS: usize = 4;
/// The maximum chunk size.
const MAX_CHUNK_BYTES: usize = 64 << 10;
/// The idle timeout for a server; longer than the slowest report takes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The reader has disconnected.
struct ReaderClosed;

struct Reader(mpsc::Sender<BundleChunk>);

impl Reader {
    async fn send_chunk(&self, piece: BundleChunk) -> Result<(), ReaderClosed> {
        self.0.send(piece).await.map_err(|_| ReaderClosed)
    }

    /// Records why a server's data is missing.
    async fn report_missing(&self, server: &ServerName, why: &str) -> Result<(), ReaderClosed> {
        let data = format!("{why}\n").into_bytes();
        self.send_chunk(BundleChunk { server: server.clone(), file: MISSING.to_owned(), data }).await
    }
}

impl App {
    /// Logs, settings, state and last decisions of the servers, without passwords. Needs no quorum.
    ///
    /// # Errors
    /// Not allowed, or no such server.
    pub fn log_collect(
        &self,
        by: &Caller,
        wanted: CollectRequest,
    ) -> Result<BoxStream<'static, BundleChunk>, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.applied();
        if let Some(name) = wanted.servers.iter().find(|name| !state.servers.contains_key(*name)) {
            return Err(AppError::NotFound { kind: Kind::Server, name: name.to_string() });
        }
        let (to, pieces) = mpsc::channel(BUFFERED_CHUNKS);
        let (app, by, reader) = (self.clone(), by.clone(), Reader(to.clone()));
        tokio::spawn(async move {
            tokio::select! {
                // Dropping the future also ends the programs that it started.
                () = to.closed() => {}
                _read_or_gone = app.collect(&by, &state, &wanted, &reader) => {}
            }
        });
        Ok(ReceiverStream::new(pieces).boxed())
    }

    async fn collect(
        &self,
        by: &Caller,
        state: &State,
        wanted: &CollectRequest,
        reader: &Reader,
    ) -> Result<(), ReaderClosed> {
        let me = self.node.status().server;
        if wanted.here || state.servers.is_empty() {
            return self.collect_local(by, &me, wanted.since, reader).await;
        }
        let asked = |name: &ServerName| wanted.servers.is_empty() || wanted.servers.contains(name);
        for (server, entry) in state.servers.iter().filter(|(name, _)| asked(name)) {
            if *server == me {
                self.collect_local(by, &me, wanted.since, reader).await?;
            } else if !entry.config.value.role.runs_groups() {
                let why = "it is a witness: `journalctl -u tasuki-witness` has its log there";
                reader.report_missing(server, why).await?;
            } else if entry.presence.is_none() {
                reader.report_missing(server, "it has not joined yet").await?;
            } else if let Err(why) = self.collect_remote(by, state, server, wanted.since, reader).await? {
                reader
                    .report_missing(server, &format!("the data of {server} is missing or incomplete: {why}"))
                    .await?;
            }
        }
        Ok(())
    }

    async fn collect_remote(
        &self,
        by: &Caller,
        state: &State,
        server: &ServerName,
        since: WallTime,
        reader: &Reader,
    ) -> Result<Result<(), AppError>, ReaderClosed> {
        let port = state.settings.as_ref().map_or(0, |settings| settings.value.port);
        let wanted = CollectRequest { since, servers: BTreeSet::new(), here: true };
        let mut pieces =
            match self.fleet.logs_there(server, &addresses_of(state, server), port, by, wanted).await {
                Ok(pieces) => pieces,
                Err(why) => return Ok(Err(why)),
            };
        loop {
            match timeout(IDLE_TIMEOUT, pieces.next()).await {
                // Ignore the name that the peer sent: a server may write only to its own directory.
                Ok(Some(Ok(piece))) => {
                    reader.send_chunk(BundleChunk { server: server.clone(), ..piece }).await?
                }
                Ok(Some(Err(why))) => return Ok(Err(why)),
                Ok(None) => return Ok(Ok(())),
                Err(_) => {
                    let why = format!("{server} sent nothing for {IDLE_TIMEOUT:?}");
                    return Ok(Err(AppError::Unreachable(why)));
                }
            }
        }
    }

    async fn collect_local(
        &self,
        by: &Caller,
        me: &ServerName,
        since: WallTime,
        reader: &Reader,
    ) -> Result<(), ReaderClosed> {
        let mut files = self.files(by, since).await;
        while let Some(FileChunk { file, data }) = files.next().await {
            // An empty file still needs one chunk.
            let pieces =
                data.chunks(MAX_CHUNK_BYTES).map(<[u8]>::to_vec).chain(data.is_empty().then(Vec::new));
            for data in pieces {
                reader.send_chunk(BundleChunk { server: me.clone(), file: file.clone(), data }).await?;
            }
        }
        Ok(())
    }
}

// Former names.
#[doc(hidden)]
pub use self::{BundleChunk as Piece, CollectRequest as Wanted, FileChunk as Found};
