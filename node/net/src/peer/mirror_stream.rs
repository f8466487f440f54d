//! The replication stream between two replicas of a volume: bidirectional frames over gRPC with mTLS, on the
//! mirror port. The frames' content is opaque here.
//!
//! Every write passes through here, so both ends use HTTP/2 directly, without tonic's layers and queues. Tasuki 0.2.0 has
//! tonic at its end of the same call.
//!
//! | module | content |
//! |---|---|
//! | [`listener`] | the listener, with a thread for each connection |
//! | [`dialer`] | the client, on the volume's own thread |
//! | [`messages`] | gRPC's framing |
//! | [`keepalive`] | the task of a connection, and its pings |
//! | [`socket`] | the buffered connection below TLS |
//! | [`cut_watch`] | simulated link failures |

mod cut_watch;
mod data_path;
mod dialer;
mod keepalive;
mod listener;
mod messages;
mod socket;

use std::{io, panic::RefUnwindSafe, sync::Arc, time::Duration};

use bytes::Bytes;
use tasuki_core::timing::Timing;
use tasuki_proto::v1::MirrorFrame;
use tokio::sync::Mutex;

use self::{
    cut_watch::CutWatch,
    keepalive::Keepalive,
    messages::{MessageReader, MessageWriter},
};
pub use self::{
    dialer::MirrorDialer,
    listener::{Acceptor, IncomingStream, MirrorListener},
};

const CALL_PATH: &str = "/tasuki.v1.Mirror/Stream";
const CONTENT_TYPE: &str = "application/grpc";
/// The HTTP/2 flow control window of a stream and of a connection, in bytes. It exceeds a fast link's
/// bandwidth-delay product.
const HTTP2_WINDOW_BYTES: u32 = 32 << 20;
/// The maximum HTTP/2 frame size, in bytes.
const MAX_HTTP2_FRAME_BYTES: u32 = 1 << 20;
const MAX_HEADER_BYTES: u32 = 16 << 10;
/// A sender waits while this many bytes are queued (backpressure).
const SEND_BUFFER_BYTES: usize = 1 << 20;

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
    writer: Mutex<MessageWriter>,
    watch: Arc<CutWatch>,
}

// Promised since 0.2.0, but tokio's mutex lacks it.
impl RefUnwindSafe for FrameSink {}

impl FrameSink {
    /// Queues a frame; waits while the queue is full.
    ///
    /// # Errors
    /// When the stream has ended.
    pub async fn send(&self, header: Bytes, data: Bytes) -> io::Result<()> {
        send_unless_cut(&mut *self.writer.lock().await, &self.watch, [(header, data)]).await
    }
}

/// A simulated cut drops the frames. The receiving half ends the stream when it detects the cut.
async fn send_unless_cut(
    writer: &mut MessageWriter,
    watch: &CutWatch,
    frames: impl IntoIterator<Item = (Bytes, Bytes)>,
) -> io::Result<()> {
    if watch.is_cut() {
        return Ok(());
    }
    let message = |(header, data)| MirrorFrame { header, data, ..MirrorFrame::default() };
    writer.send(frames.into_iter().map(message)).await
}

/// The receiving half of a stream.
pub struct FrameSource {
    reader: MessageReader,
    watch: Arc<CutWatch>,
}

impl FrameSource {
    /// The next frame's header and data; `None` after a clean close by the peer. Cancel-safe.
    ///
    /// # Errors
    /// When the connection broke, or was silent for too long.
    pub async fn next(&mut self) -> io::Result<Option<(Bytes, Bytes)>> {
        let frame = tokio::select! { biased;
            () = self.watch.noticed() => return Err(Keepalive::timeout_error()),
            frame = self.reader.next() => frame?,
        };
        // A frame that was unread at the time of the cut counts as lost.
        if frame.is_some() && self.watch.is_cut() {
            self.watch.noticed().await;
            return Err(Keepalive::timeout_error());
        }
        Ok(frame.map(|frame| (frame.header, frame.data)))
    }
}

fn halves(writer: MessageWriter, reader: MessageReader, watch: Arc<CutWatch>) -> (FrameSink, FrameSource) {
    (FrameSink { writer: writer.into(), watch: watch.clone() }, FrameSource { reader, watch })
}
