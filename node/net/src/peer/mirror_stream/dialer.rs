//! The primary's side of replication: opens streams to the secondaries.

use std::{
    error::Error,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
};

use hyper::{Request, header};
use tasuki_core::ids::{ServerName, VolumeName};
use tasuki_identity::{Identity, server_domain};
use tasuki_proto::v1::MirrorFrame;
use tokio::time::{error::Elapsed, timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    CALL_PATH, CONTENT_TYPE, FrameSink, FrameSource, HTTP2_WINDOW_BYTES, MAX_HEADER_BYTES,
    MAX_HTTP2_FRAME_BYTES, SEND_BUFFER_BYTES, StreamSettings,
    cut_watch::CutWatch,
    halves,
    keepalive::Keepalive,
    messages::{MessageReader, MessageWriter, Side, describe, refusal},
    socket::Socket,
};
use crate::peer::{Cuts, path::root_cause};

type DialError = Box<dyn Error + Send + Sync>;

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
            let connection = self.connect(peer, at, settings).await?;
            self.call(connection, at, volume, settings).await
        };
        // Connection, TLS handshake, and the answer.
        match timeout(settings.connect * 3, dialled).await {
            Ok(Ok((writer, reader))) => Ok(halves(writer, reader, watch)),
            Ok(Err(error)) if !error.is::<Elapsed>() => {
                Err(io::Error::other(format!("{at}: {}", root_cause(&*error))))
            }
            _ => Err(io::Error::new(io::ErrorKind::TimedOut, format!("{at} does not answer"))),
        }
    }

    /// The handshake has a timeout of its own, because a suspended process still accepts connections.
    async fn connect(
        &self,
        peer: &ServerName,
        at: SocketAddr,
        settings: StreamSettings,
    ) -> Result<TlsStream<Socket>, DialError> {
        let connector = TlsConnector::from(self.identity.member_tls()?);
        let socket = timeout(settings.connect, Socket::connect(at)).await??;
        Ok(timeout(settings.connect, connector.connect(server_domain(peer).try_into()?, socket)).await??)
    }

    /// Makes the gRPC call. The connection closes once both results are dropped.
    async fn call(
        &self,
        connection: TlsStream<Socket>,
        at: SocketAddr,
        volume: &VolumeName,
        settings: StreamSettings,
    ) -> Result<(MessageWriter, MessageReader), DialError> {
        let (client, mut connection) = h2::client::Builder::new()
            .initial_window_size(HTTP2_WINDOW_BYTES)
            .initial_connection_window_size(HTTP2_WINDOW_BYTES)
            .max_frame_size(MAX_HTTP2_FRAME_BYTES)
            .max_header_list_size(MAX_HEADER_BYTES)
            .max_send_buffer_size(SEND_BUFFER_BYTES)
            .enable_push(false)
            .handshake(connection)
            .await
            .map_err(describe)?;
        let pings = connection.ping_pong().ok_or("the connection cannot send pings")?;
        // The stream reports the connection's error.
        let (keepalive, _detached) = Keepalive::spawn(async { drop(connection.await) }, pings, settings);
        let request = Request::post(format!("https://{at}{CALL_PATH}"))
            .header(header::CONTENT_TYPE, CONTENT_TYPE)
            .header(header::TE, "trailers")
            .body(())?;
        let (response, stream) =
            client.ready().await.and_then(|mut it| it.send_request(request, false)).map_err(describe)?;
        let mut writer = MessageWriter::new(stream, Side::Client);
        let lineage = self.identity.lineage().to_string();
        let first = MirrorFrame { lineage, volume: volume.to_string(), ..MirrorFrame::default() };
        let _the_response_has_the_reason = writer.send([first]).await;
        let response = response.await.map_err(describe)?;
        match refusal(response.headers()) {
            Some(why) => Err(why.into()),
            None if !response.status().is_success() => {
                Err(format!("HTTP status {}", response.status()).into())
            }
            None => Ok((writer, MessageReader::new(response.into_body(), keepalive))),
        }
    }
}
