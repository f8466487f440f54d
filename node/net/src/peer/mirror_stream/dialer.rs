//! The primary's side of replication: opens streams to the secondaries.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
};

use hyper_util::rt::TokioIo;
use tasuki_core::ids::{ServerName, VolumeName};
use tasuki_identity::Identity;
use tasuki_proto::v1::{MirrorFrame, mirror_client::MirrorClient};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tower::service_fn;

use super::{
    FRAME_LIMIT, FrameSink, FrameSource, HTTP2_WINDOW_BYTES, MAX_HTTP2_FRAME_BYTES, SEND_QUEUE_LEN,
    SinkChannel, StreamSettings, cut_watch::CutWatch, socket::Socket, status_text, stream_ended,
};
use crate::peer::{Cuts, path::root_cause};

/// The client for replication streams.
#[derive(Clone)]
pub struct MirrorDialer {
    identity: Identity,
    cuts: Arc<Cuts>,
    settings: Arc<Mutex<StreamSettings>>,
}

impl MirrorDialer {
    #[must_use]
    pub fn new(identity: Identity, settings: StreamSettings, cuts: Arc<Cuts>) -> Self {
        Self { identity, cuts, settings: Arc::new(Mutex::new(settings)) }
    }

    /// Sets the timeouts for future streams.
    pub fn set_times(&self, settings: StreamSettings) {
        *self.settings.lock().unwrap_or_else(PoisonError::into_inner) = settings;
    }

    fn settings(&self) -> StreamSettings {
        *self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a stream to the replica of `volume` on `peer`, on its own connection to the first address that
    /// responds. The connection runs on the caller's runtime.
    ///
    /// # Errors
    /// When no address responds, or the peer refuses.
    pub async fn dial(
        &self,
        peer: &ServerName,
        at: &[SocketAddr],
        volume: &VolumeName,
    ) -> io::Result<(FrameSink, FrameSource)> {
        let mut last = io::Error::new(
            io::ErrorKind::AddrNotAvailable,
            format!("{peer} has no address on the mirror network"),
        );
        for address in at {
            match self.dial_at(peer, *address, volume).await {
                Ok(stream) => return Ok(stream),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn dial_at(
        &self,
        peer: &ServerName,
        at: SocketAddr,
        volume: &VolumeName,
    ) -> io::Result<(FrameSink, FrameSource)> {
        let settings = self.settings();
        let watch = CutWatch::new(self.cuts.clone(), peer.clone(), at, settings);
        let dialled = async {
            if watch.is_cut() {
                std::future::pending::<()>().await;
            }
            let other =
                |error: tonic::transport::Error| io::Error::other(format!("{at}: {}", root_cause(&error)));
            let endpoint = self.identity.way_to(peer, at, settings.connect);
            let channel = endpoint
                .map_err(io::Error::other)?
                .initial_stream_window_size(HTTP2_WINDOW_BYTES)
                .initial_connection_window_size(HTTP2_WINDOW_BYTES)
                .max_frame_size(MAX_HTTP2_FRAME_BYTES)
                .http2_keep_alive_interval(settings.beat)
                .keep_alive_timeout(settings.silence)
                .keep_alive_while_idle(true)
                .connect_with_connector(service_fn(move |_| async move {
                    Socket::connect(at).await.map(TokioIo::new)
                }))
                .await
                .map_err(other)?;
            let mut client = MirrorClient::new(channel)
                .max_decoding_message_size(FRAME_LIMIT)
                .max_encoding_message_size(FRAME_LIMIT);
            let (queue, frames) = mpsc::channel(SEND_QUEUE_LEN);
            let lineage = self.identity.lineage().to_string();
            let first = MirrorFrame { lineage, volume: volume.to_string(), ..MirrorFrame::default() };
            queue.send(first).await.map_err(|_| stream_ended())?;
            let answered = client.stream(ReceiverStream::new(frames)).await;
            let frames = answered
                .map_err(|status| io::Error::other(format!("{at}: {}", status_text(&status))))?
                .into_inner();
            Ok((
                FrameSink { channel: SinkChannel::There(queue), watch: watch.clone() },
                FrameSource { frames, watch: watch.clone() },
            ))
        };
        // Connection, TLS handshake, and the answer.
        tokio::time::timeout(settings.connect * 3, dialled)
            .await
            .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, format!("{at} does not answer"))))
    }
}
