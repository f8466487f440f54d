//! Sends and receives Raft snapshots in chunks.
//!
//! Chunks are produced as the connection accepts them, so the sender holds the snapshot once, plus one chunk.
//! The receiver also holds it once, and refuses more than the announced size.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, stream};
use tasuki_actors::ports::PeerError;
use tasuki_proto::v1::SnapshotChunk;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Request, Status};

use super::path::{DEADLINE_GRACE, Outcome, Path, outcome};

/// The chunk size in bytes: small enough for a slow link to carry one every few seconds.
const CHUNK_BYTES: usize = 16 << 10;

/// The largest snapshot, in bytes: a registry is far smaller.
const SNAPSHOT_LIMIT: u64 = 512 << 20;

/// Sends a snapshot on the best path, and on the next one when that one stalls or breaks.
pub(super) async fn send(
    paths: &[Arc<Path>],
    body: &Bytes,
    ttl: Duration,
    stall: Duration,
) -> Result<Bytes, PeerError> {
    let deadline = Instant::now() + ttl;
    let mut last_error = "no path".to_owned();
    for path in paths {
        match timeout_at(deadline, send_on(path, body.clone(), deadline, stall)).await {
            Err(_) => {
                path.failed();
                return Err(PeerError::Timeout(ttl));
            }
            Ok(Outcome::Answer(answer)) => {
                path.answered();
                return answer;
            }
            Ok(Outcome::Broken(why) | Outcome::Lost(why)) => {
                path.failed();
                last_error = format!("{}: {why}", path.address);
            }
        }
    }
    Err(PeerError::Unreachable(last_error))
}

/// When the connection last accepted a chunk; `None` after the last one.
type LastProgress = Arc<Mutex<Option<Instant>>>;

fn last_progress(moved: &LastProgress) -> Option<Instant> {
    *moved.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn send_on(path: &Arc<Path>, body: Bytes, deadline: Instant, stall: Duration) -> Outcome {
    let moved = LastProgress::new(Mutex::new(Some(Instant::now())));
    let mut request = Request::new(chunk_stream(path.clone(), body, moved.clone()));
    request.set_timeout(deadline.saturating_duration_since(Instant::now()) + DEADLINE_GRACE);
    let mut client = path.bulk();
    let call = client.snapshot(request);
    tokio::pin!(call);
    loop {
        let seen = last_progress(&moved);
        tokio::select! { biased;
            result = &mut call => return outcome(result),
            // After the last chunk, the peer may need time to install the snapshot.
            () = sleep_until(seen.unwrap_or(deadline) + stall), if seen.is_some() => {
                if last_progress(&moved) == seen {
                    return Outcome::Broken(format!("the snapshot has not moved for {stall:?}"));
                }
            }
        }
    }
}

fn chunk_stream(path: Arc<Path>, body: Bytes, moved: LastProgress) -> impl Stream<Item = SnapshotChunk> {
    let total = body.len() as u64;
    let first = SnapshotChunk { lineage: path.lineage().to_owned(), total, data: Bytes::new() };
    stream::unfold((Some(first), body), move |(first, mut body)| {
        let (path, moved) = (path.clone(), moved.clone());
        async move {
            if path.is_cut() {
                std::future::pending::<()>().await;
            }
            let end = first.is_none() && body.is_empty();
            let last = body.len() <= CHUNK_BYTES;
            *moved.lock().unwrap_or_else(PoisonError::into_inner) =
                if end || last { None } else { Some(Instant::now()) };
            if end {
                return None;
            }
            let mut piece =
                first.unwrap_or(SnapshotChunk { lineage: String::new(), total: 0, data: Bytes::new() });
            piece.data = body.split_to(body.len().min(CHUNK_BYTES));
            Some((piece, (None, body)))
        }
    })
}

/// Reassembles a snapshot. `admit` checks the cluster ID before anything is buffered.
pub(super) async fn receive<S>(
    mut pieces: S,
    admit: impl Fn(&str) -> Result<(), Status>,
) -> Result<Bytes, Status>
where
    S: Stream<Item = Result<SnapshotChunk, Status>> + Unpin,
{
    let first = pieces.next().await.ok_or_else(|| Status::invalid_argument("an empty snapshot"))??;
    admit(&first.lineage)?;
    let total = first.total;
    if total > SNAPSHOT_LIMIT {
        return Err(Status::resource_exhausted(format!(
            "a snapshot of {total} bytes; the limit is {SNAPSHOT_LIMIT}"
        )));
    }
    // Allocate as chunks arrive, without trusting the announced size.
    let mut body = BytesMut::new();
    let mut next = Some(first);
    while let Some(piece) = next {
        if (body.len() + piece.data.len()) as u64 > total {
            return Err(Status::invalid_argument(format!("more than the {total} bytes announced")));
        }
        body.extend_from_slice(&piece.data);
        next = pieces.next().await.transpose()?;
    }
    if body.len() as u64 != total {
        return Err(Status::invalid_argument(format!("{} bytes of {total} announced", body.len())));
    }
    Ok(body.freeze())
}
