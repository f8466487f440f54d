//! Opens a session's second stream, which keeps resync traffic from delaying writes.
//!
//! It is opened at the session's first resync, and the end of either stream ends both. If the peer does not
//! support it or cannot be reached again, resync blocks queue behind the writes on the first stream.

use std::net::SocketAddr;

use bytes::Bytes;
use tasuki_core::ids::ServerName;
use tokio::time::timeout;

use super::{Engine, Session, peers::GREETING};
use crate::path::{
    frame::{Body, Frame, FrameEncoding, decode, encode},
    stream::{Duplex, StreamEnded},
};

impl Engine {
    /// Opens the resync stream on request, and runs it until it ends.
    pub async fn keep_beside(&self, peer: &ServerName, session: &Session, at: &[SocketAddr]) -> StreamEnded {
        let (mut duplex, lane) = loop {
            let request = session.wished().await;
            match self.open_resync_stream(peer, session, at, &request.token).await {
                Ok(duplex) => break (duplex, session.begin_beside()),
                Err(why) => {
                    let volume = &self.copy.volume;
                    tracing::warn!(%volume, %peer, %why, "no separate resync stream; resync blocks share the stream of the writes");
                }
            }
        };
        tokio::select! {
            // The peer's last frame may say that its disk has failed.
            biased;
            ended = lane.read_in(&mut *duplex.source, |frame| session.take(self, &lane, frame)) => ended,
            ended = lane.write_out(&mut *duplex.sink, &self.shared.counters) => ended,
        }
    }

    async fn open_resync_stream(
        &self,
        peer: &ServerName,
        session: &Session,
        at: &[SocketAddr],
        token: &Bytes,
    ) -> Result<Duplex, StreamEnded> {
        let body = Body::Beside {
            volume: self.copy.volume.clone(),
            primary: self.copy.server.clone(),
            token: token.to_vec(),
        };
        let greeting = Frame { epoch: session.epoch, number: 1, body, data: Bytes::new() };
        let opened = timeout(GREETING, async {
            let mut duplex = self.dialer.dial(&self.copy.volume, peer, at).await?;
            duplex.sink.send(&mut vec![encode(greeting, FrameEncoding::GREETING)]).await?;
            let answer = duplex.source.next().await?;
            match decode(answer) {
                Ok(Frame { body: Body::Answer { of: 1 }, number: 1, .. }) => Ok(duplex),
                Ok(_) => Err(StreamEnded("unexpected reply to the resync stream's handshake".to_owned())),
                Err(why) => Err(StreamEnded(why.to_string())),
            }
        });
        opened
            .await
            .unwrap_or_else(|_| Err(StreamEnded("the resync stream's handshake timed out".to_owned())))
    }
}
