//! The protocol between node and helper: length-prefixed JSON. Both are the same executable, so it has no
//! version.

use std::io;

use bytes::BytesMut;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tasuki_core::monitor::{ProbeError, ProbeOutput, ProbeRequest};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::mpsc,
};

/// Maximum size of a message. A request can contain a program's environment.
const MAX_MESSAGE_BYTES: u32 = 16 << 20;
/// Size of the length prefix.
const LENGTH_PREFIX_BYTES: usize = size_of::<u32>();
/// Bytes reserved for each read.
const READ_BUFFER_BYTES: usize = 8 << 10;
/// Maximum messages per write.
const MAX_MESSAGES_PER_WRITE: usize = 64;

/// A message to the helper. Generic, so that the sender can borrow the request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HelperRequest<O = ProbeRequest> {
    Look(u64, O),
    /// Cancels the probe with this id.
    Drop(u64),
    /// A liveness ping.
    Moves,
}

/// A message from the helper.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HelperReply {
    Seen(u64, Result<ProbeOutput, ProbeError>),
    Moves,
}

/// An encoded message with its length prefix.
#[derive(Debug)]
pub(crate) struct Frame(Vec<u8>);

impl Frame {
    /// # Errors
    /// When it is too long.
    pub(crate) fn encode(message: &impl Serialize) -> io::Result<Self> {
        let mut frame = Vec::with_capacity(512);
        frame.extend([0; LENGTH_PREFIX_BYTES]);
        serde_json::to_writer(&mut frame, message)?;
        let length = u32::try_from(frame.len() - LENGTH_PREFIX_BYTES)
            .ok()
            .filter(|length| *length <= MAX_MESSAGE_BYTES);
        let length = length.ok_or_else(|| io::Error::other("the message is too long"))?;
        frame[..LENGTH_PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
        Ok(Self(frame))
    }
}

/// Writes messages in batches until the channel closes.
pub(crate) async fn write_all(
    to: &mut (impl AsyncWrite + Unpin),
    messages: &mut mpsc::UnboundedReceiver<Frame>,
) -> io::Result<()> {
    let (mut some, mut together) = (Vec::new(), Vec::new());
    while messages.recv_many(&mut some, MAX_MESSAGES_PER_WRITE).await > 0 {
        together.clear();
        some.drain(..).for_each(|Frame(frame)| together.extend(frame));
        to.write_all(&together).await?;
    }
    Ok(())
}

/// The receive buffer.
#[derive(Debug, Default)]
pub(crate) struct Inbox(BytesMut);

impl Inbox {
    /// Reads more bytes. Cancel-safe.
    pub(crate) async fn read_more(&mut self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
        self.0.reserve(READ_BUFFER_BYTES);
        match from.read_buf(&mut self.0).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    /// The next message, if it is complete.
    pub(crate) fn next<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let Some(length) = self.0.first_chunk().copied().map(u32::from_be_bytes) else { return Ok(None) };
        if length > MAX_MESSAGE_BYTES {
            return Err(io::Error::other("the message is too long"));
        }
        let end = LENGTH_PREFIX_BYTES + length as usize;
        if self.0.len() < end {
            self.0.reserve(end - self.0.len());
            return Ok(None);
        }
        let message = self.0.split_to(end);
        Ok(Some(serde_json::from_slice(&message[LENGTH_PREFIX_BYTES..])?))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test]
    async fn messages_are_whole_however_they_come() {
        let (ask, mut asked) = mpsc::unbounded_channel();
        let texts = ["one".to_owned(), String::new(), "three".repeat(3000)];
        texts.iter().for_each(|text| ask.send(Frame::encode(text).unwrap()).unwrap());
        drop(ask);
        // The pipe passes only a few bytes at a time.
        let (mut to, mut from) = tokio::io::duplex(7);
        let writing = tokio::spawn(async move { write_all(&mut to, &mut asked).await });
        let (mut inbox, mut come) = (Inbox::default(), Vec::<String>::new());
        let ended = loop {
            while let Some(text) = inbox.next().unwrap() {
                come.push(text);
            }
            if let Err(error) = inbox.read_more(&mut from).await {
                break error;
            }
        };
        writing.await.unwrap().unwrap();
        assert_eq!((come, ended.kind()), (texts.to_vec(), io::ErrorKind::UnexpectedEof));
    }

    #[tokio::test]
    async fn a_length_that_no_message_has_is_refused() {
        let mut inbox = Inbox::default();
        inbox.read_more(&mut &[0xFF, 0, 0, 0][..]).await.unwrap();
        assert!(inbox.next::<String>().is_err());
    }
}
