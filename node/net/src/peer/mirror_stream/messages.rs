//! The gRPC messages of one HTTP/2 stream. Each has a flag for compression, its length, and a `MirrorFrame`.

use std::{
    future::poll_fn,
    io, mem,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{BufMut as _, Bytes, BytesMut};
use h2::{Reason, RecvStream, SendStream};
use hyper::HeaderMap;
use prost::Message as _;
use tasuki_proto::v1::MirrorFrame;
use tonic::{Code, Status};

use super::keepalive::Keepalive;
use crate::peer::path::root_cause;

/// The largest encoded frame, in bytes. The data path's frames are at most 1 MiB.
const MAX_MESSAGE_BYTES: usize = 4 << 20;
/// The flag and the length.
const PREFIX_BYTES: usize = 5;
/// Shorter data is copied, so that several messages share one HTTP/2 frame and one system call.
const MAX_COPIED_BYTES: usize = 32 << 10;
/// Protobuf's key of the field `data`: number 2, with a length.
const DATA_KEY: u8 = 2 << 3 | 2;

/// A server ends its half of a call with a status, and a client without one.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Client,
    Server,
}

/// Dropping it closes its half of the stream, after the messages that were sent.
pub(super) struct MessageWriter {
    stream: SendStream<Bytes>,
    side: Side,
    batch: BytesMut,
}

impl MessageWriter {
    pub(super) fn new(stream: SendStream<Bytes>, side: Side) -> Self {
        Self { stream, side, batch: BytesMut::new() }
    }

    /// Waits for room in the send buffer, and then queues all frames. So a cancelled call sends none of them.
    pub(super) async fn send(&mut self, frames: impl IntoIterator<Item = MirrorFrame>) -> io::Result<()> {
        self.stream.reserve_capacity(1);
        while self.stream.capacity() == 0 {
            let room = poll_fn(|context| self.stream.poll_capacity(context)).await;
            room.and_then(Result::ok).ok_or_else(stream_ended)?;
        }
        for frame in frames {
            if let Some(data) = encode(frame, &mut self.batch)? {
                self.send_batch()?;
                self.stream.send_data(data, false).map_err(|_| stream_ended())?;
            }
        }
        self.send_batch()
    }

    fn send_batch(&mut self) -> io::Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        self.stream.send_data(self.batch.split().freeze(), false).map_err(|_| stream_ended())
    }
}

impl Drop for MessageWriter {
    fn drop(&mut self) {
        let _it_has_ended_already = match self.side {
            Side::Client => self.stream.send_data(Bytes::new(), true),
            Side::Server => {
                self.stream.send_trailers(HeaderMap::from_iter([(Status::GRPC_STATUS, 0.into())]))
            }
        };
    }
}

/// Appends a message to `batch`. Long data is returned instead, and must follow the batch directly.
fn encode(mut frame: MirrorFrame, batch: &mut BytesMut) -> io::Result<Option<Bytes>> {
    let length = check_length(frame.encoded_len())?;
    let long_data = (frame.data.len() > MAX_COPIED_BYTES).then(|| mem::take(&mut frame.data));
    batch.reserve(PREFIX_BYTES + length - long_data.as_ref().map_or(0, Bytes::len));
    batch.put_u8(0); // not compressed
    batch.put_u32(length as u32);
    frame.encode(batch)?;
    if let Some(data) = &long_data {
        batch.put_u8(DATA_KEY);
        prost::encode_length_delimiter(data.len(), batch)?;
    }
    Ok(long_data)
}

pub(super) struct MessageReader {
    stream: RecvStream,
    decoder: Decoder,
    keepalive: Arc<Keepalive>,
}

impl MessageReader {
    pub(super) fn new(stream: RecvStream, keepalive: Arc<Keepalive>) -> Self {
        Self { stream, decoder: Decoder::default(), keepalive }
    }

    /// `None` after the peer has closed its half. Cancel-safe.
    pub(super) async fn next(&mut self) -> io::Result<Option<MirrorFrame>> {
        poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Option<MirrorFrame>>> {
        loop {
            if let Some(frame) = self.decoder.next()? {
                return Poll::Ready(Ok(Some(frame)));
            }
            let trailers = match ready!(self.stream.poll_data(context)) {
                Some(Ok(chunk)) => {
                    let _the_next_poll_fails_too = self.stream.flow_control().release_capacity(chunk.len());
                    self.keepalive.note_data();
                    self.decoder.chunk = chunk;
                    continue;
                }
                Some(Err(error)) => Err(error),
                None => ready!(self.stream.poll_trailers(context)),
            };
            return Poll::Ready(self.check_end(trailers).map(|()| None));
        }
    }

    fn check_end(&self, trailers: Result<Option<HeaderMap>, h2::Error>) -> io::Result<()> {
        let failure = match trailers {
            Ok(trailers) => trailers.as_ref().and_then(refusal),
            // The peer has dropped both halves.
            Err(error) if matches!(error.reason(), Some(Reason::NO_ERROR | Reason::CANCEL)) => None,
            Err(_) if self.keepalive.has_timed_out() => return Err(Keepalive::timeout_error()),
            Err(error) => Some(describe(error)),
        };
        let is_cut_short = !self.decoder.partial.is_empty();
        let failure = failure.or_else(|| is_cut_short.then(|| "the stream ended inside a frame".to_owned()));
        failure.map_or(Ok(()), |why| Err(io::Error::new(io::ErrorKind::BrokenPipe, why)))
    }
}

/// An `h2::Error` hides the I/O error inside it, which may be a TLS alert that needs its explanation.
pub(super) fn describe(error: h2::Error) -> String {
    error.get_io().map_or_else(|| error.to_string(), |inner| root_cause(inner))
}

/// The message of a gRPC status other than OK.
pub(super) fn refusal(headers: &HeaderMap) -> Option<String> {
    let status = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok)?;
    Some(status.message().to_owned())
}

/// Finds the messages in chunks that may begin and end anywhere.
#[derive(Default)]
struct Decoder {
    /// The rest of the latest chunk.
    chunk: Bytes,
    /// The beginning of a message that spans several chunks.
    partial: BytesMut,
}

impl Decoder {
    /// `None` once the chunk is used up. A message that lies inside one chunk is not copied.
    fn next(&mut self) -> io::Result<Option<MirrorFrame>> {
        if self.partial.is_empty() {
            let size = needed_bytes(&self.chunk)?;
            if size <= self.chunk.len() {
                return decode(self.chunk.split_to(size)).map(Some);
            }
        }
        loop {
            let missing = needed_bytes(&self.partial)? - self.partial.len();
            if missing == 0 {
                return decode(mem::take(&mut self.partial).freeze()).map(Some);
            }
            if self.chunk.is_empty() {
                return Ok(None);
            }
            self.partial.reserve(missing);
            self.partial.extend_from_slice(&self.chunk.split_to(missing.min(self.chunk.len())));
        }
    }
}

/// The size of the message that begins with these bytes, or only that of its prefix while that is incomplete.
fn needed_bytes(beginning: &[u8]) -> io::Result<usize> {
    match beginning.first_chunk::<PREFIX_BYTES>() {
        None => Ok(PREFIX_BYTES),
        Some([0, length @ ..]) => Ok(PREFIX_BYTES + check_length(u32::from_be_bytes(*length) as usize)?),
        Some(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "a frame has gRPC's compression")),
    }
}

fn decode(message: Bytes) -> io::Result<MirrorFrame> {
    Ok(MirrorFrame::decode(message.slice(PREFIX_BYTES..))?)
}

fn check_length(length: usize) -> io::Result<usize> {
    if length > MAX_MESSAGE_BYTES {
        let why = format!("a frame has {length} bytes, and the limit is {MAX_MESSAGE_BYTES}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(length)
}

fn stream_ended() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the stream has ended")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    fn frame() -> impl Strategy<Value = MirrorFrame> {
        let length = prop_oneof![0..3_usize, MAX_COPIED_BYTES - 1..MAX_COPIED_BYTES + 3];
        (prop::collection::vec(any::<u8>(), 0..3), length, any::<u8>()).prop_map(|(header, length, byte)| {
            MirrorFrame { header: header.into(), data: vec![byte; length].into(), ..MirrorFrame::default() }
        })
    }

    proptest! {
        #[test]
        fn frames_survive_any_division_into_chunks(
            frames in prop::collection::vec(frame(), 0..6),
            sizes in prop::collection::vec(prop_oneof![1..8_usize, 1..100_000_usize], 1..6),
        ) {
            let mut wire = BytesMut::new();
            for frame in &frames {
                let long_data = encode(frame.clone(), &mut wire).unwrap();
                wire.extend_from_slice(&long_data.unwrap_or_default());
            }
            let (mut wire, mut decoder, mut decoded) = (wire.freeze(), Decoder::default(), Vec::new());
            let mut sizes = sizes.into_iter().cycle();
            while !wire.is_empty() {
                decoder.chunk = wire.split_to(sizes.next().unwrap().min(wire.len()));
                decoded.extend(std::iter::from_fn(|| decoder.next().unwrap()));
            }
            prop_assert!(decoder.partial.is_empty());
            prop_assert_eq!(decoded, frames);
        }
    }

    #[test]
    fn an_oversized_or_compressed_message_is_refused_at_its_prefix() {
        for (prefix, expected) in [([0, 0, 0x40, 0, 1], "the limit is"), ([1, 0, 0, 0, 1], "compression")] {
            let mut decoder = Decoder { chunk: prefix.to_vec().into(), ..Decoder::default() };
            assert!(decoder.next().unwrap_err().to_string().contains(expected));
        }
    }
}
