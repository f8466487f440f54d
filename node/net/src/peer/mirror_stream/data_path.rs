//! Implements the mirror data path's stream traits with replication streams.

use std::net::SocketAddr;

use async_trait::async_trait;
use bytes::Bytes;
use tasuki_core::ids::{ServerName, VolumeName};
use tasuki_volume::path::{Dialer, Duplex, Packet, PacketSink, PacketSource, StreamEnded};

use super::{FrameSink, FrameSource, MirrorDialer, send_unless_cut};

fn packet_parts(packet: Packet) -> (Bytes, Bytes) {
    (packet.header, packet.data)
}

#[async_trait]
impl PacketSink for FrameSink {
    async fn send(&mut self, packets: &mut Vec<Packet>) -> Result<(), StreamEnded> {
        let frames = packets.drain(..).map(packet_parts);
        let sent = send_unless_cut(self.writer.get_mut(), &self.watch, frames).await;
        sent.map_err(|error| StreamEnded(error.to_string()))
    }
}

#[async_trait]
impl PacketSource for FrameSource {
    async fn next(&mut self) -> Result<Packet, StreamEnded> {
        match FrameSource::next(self).await {
            Ok(Some((header, data))) => Ok(Packet { header, data }),
            Ok(None) => Err(StreamEnded("the other end closed it".to_owned())),
            Err(error) => Err(StreamEnded(error.to_string())),
        }
    }
}

#[async_trait]
impl Dialer for MirrorDialer {
    async fn dial(
        &self,
        volume: &VolumeName,
        peer: &ServerName,
        at: &[SocketAddr],
    ) -> Result<Duplex, StreamEnded> {
        let dialled = MirrorDialer::dial(self, peer, at, volume).await;
        let (sink, source) = dialled.map_err(|error| StreamEnded(error.to_string()))?;
        Ok(Duplex { sink: Box::new(sink), source: Box::new(source) })
    }
}
