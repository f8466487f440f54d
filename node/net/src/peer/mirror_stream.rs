//! The replication stream between two replicas of a volume: bidirectional frames over gRPC with mTLS, on the
//! mirror port. The frames' content is opaque here.
//!
//! | module | content |
//! |---|---|
//! | [`listener`] | the listener, with a thread for each connection |
//! | [`dialer`] | the client, on the volume's own thread |
//! | [`socket`] | the buffered connection below TLS |
//! | [`cut_watch`] | simulated link failures |

mod cut_watch;
mod data_path;
mod dialer;
mod listener;
mod socket;

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use tasuki_core::timing::Timing;
use tasuki_proto::v1::MirrorFrame;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use self::cut_watch::CutWatch;
pub use self::{
    dialer::MirrorDialer,
    listener::{Acceptor, IncomingStream, MirrorListener},
};
use super::path::root_cause;

/// The largest encoded frame, in bytes. The data path's frames are at most 1 MiB.
const FRAME_LIMIT: usize = 4 << 20;
/// The HTTP/2 flow control window of a stream and of a connection, in bytes. It exceeds a fast link's
/// bandwidth-delay product.
const HTTP2_WINDOW_BYTES: u32 = 32 << 20;
/// The maximum HTTP/2 frame size, in bytes.
const MAX_HTTP2_FRAME_BYTES: u32 = 1 << 20;
/// The send queue's length. A full queue blocks the sender (backpressure).
const SEND_QUEUE_LEN: usize = 32;
/// The timeouts of replication streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamSettings {
    /// For a connection, and again for its TLS handshake.
    pub connect: Duration,
    /// The keepalive interval.
    pub beat: Duration,
    /// The keepalive timeout. A link failure is detected after `beat + silence`.
    pub silence: Duration,
}

impl StreamSettings {
    /// Derives the timeouts, so that a link failure is detected as fast as a lost server.
    #[must_use]
    pub fn from_timing(timing: &Timing) -> Self {
        Self {
            connect: timing.path_lost.max(Duration::from_millis(500)),
            beat: (timing.detect / 4).max(Duration::from_millis(100)),
            silence: (timing.detect * 3 / 4).max(Duration::from_millis(500)),
        }
    }
}

/// The sending half of a stream.
pub struct FrameSink {
    channel: SinkChannel,
    watch: Arc<CutWatch>,
}

enum SinkChannel {
    /// On the client.
    There(mpsc::Sender<MirrorFrame>),
    /// On the listener.
    Back(mpsc::Sender<Result<MirrorFrame, Status>>),
}

impl FrameSink {
    /// Queues a frame; waits while the queue is full.
    ///
    /// # Errors
    /// When the stream has ended.
    pub async fn send(&self, header: Bytes, data: Bytes) -> io::Result<()> {
        if self.watch.is_cut() {
            // A simulated cut drops the frame. The receiving half ends the stream when it detects the cut.
            return Ok(());
        }
        let frame = MirrorFrame { header, data, ..MirrorFrame::default() };
        let sent = match &self.channel {
            SinkChannel::There(queue) => queue.send(frame).await.is_ok(),
            SinkChannel::Back(queue) => queue.send(Ok(frame)).await.is_ok(),
        };
        sent.then_some(()).ok_or_else(stream_ended)
    }
}

/// The receiving half of a stream.
pub struct FrameSource {
    frames: Streaming<MirrorFrame>,
    watch: Arc<CutWatch>,
}

impl FrameSource {
    /// The next frame's header and data; `None` after a clean close by the peer. Cancel-safe.
    ///
    /// # Errors
    /// When the connection broke, or was silent for too long.
    pub async fn next(&mut self) -> io::Result<Option<(Bytes, Bytes)>> {
        let frame = tokio::select! { biased;
            () = self.watch.noticed() => return Err(io::Error::new(io::ErrorKind::TimedOut, "keepalive timed out")),
            frame = self.frames.message() => frame,
        };
        match frame {
            // A frame that was unread at the time of the cut counts as lost.
            Ok(Some(_)) if self.watch.is_cut() => {
                self.watch.noticed().await;
                Err(io::Error::new(io::ErrorKind::TimedOut, "keepalive timed out"))
            }
            Ok(Some(frame)) => Ok(Some((frame.header, frame.data))),
            Ok(None) => Ok(None),
            Err(status) => Err(io::Error::new(io::ErrorKind::BrokenPipe, status_text(&status))),
        }
    }
}

fn stream_ended() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the stream has ended")
}

fn status_text(status: &Status) -> String {
    if std::error::Error::source(status).is_some() { root_cause(status) } else { status.message().to_owned() }
}
