//! The transmission phase of one NBD connection. Replies are sent in completion order.
//!
//! One loop reads commands, each command becomes a task that waits for the volume, and one task writes the
//! replies in batches. The bytes in flight are bounded, so a client that does not read its replies is no
//! longer read from (backpressure).

use std::{
    io::{self, IoSlice},
    sync::Arc,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    task::JoinSet,
};

use super::{
    negotiate::{fill, protocol_error},
    submit::{BlockOp, submit_with_optional_trim},
    wire::{self, Header, REQUEST_BYTES, chunk, command, error},
};
use crate::block::VolumeHandle;

/// Maximum in flight, in units of 4 KiB: 64 MiB. A command without data counts as one unit.
const MAX_UNITS_IN_FLIGHT: usize = 16 * 1024;
/// Bytes of a unit.
const UNIT_BYTES: usize = 4096;
/// Read-ahead size for commands.
const READ_AHEAD_BYTES: usize = 64 * 1024;
/// Maximum replies per write.
const MAX_REPLIES_PER_WRITE: usize = 64;

/// A queued reply.
struct Reply {
    /// The header.
    head: [u8; 28],
    /// Bytes of `head` in use.
    head_len: usize,
    data: Bytes,
    /// Released once it is written, which bounds memory if the client does not read.
    _permit: Option<OwnedSemaphorePermit>,
}

/// Serves commands until the client disconnects, the stream breaks, or `closing` becomes true. Requests in
/// flight are completed first. `buffer` holds bytes that were read already.
///
/// # Errors
/// If the stream breaks or loses its framing.
pub async fn transmit<S>(
    stream: S,
    buffer: BytesMut,
    handle: VolumeHandle,
    structured: bool,
    closing: watch::Receiver<bool>,
) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (read, write) = tokio::io::split(stream);
    let (replies, outgoing) = mpsc::unbounded_channel();
    // Dropping the set aborts the tasks, so none outlives the connection.
    let mut tasks = JoinSet::new();
    tasks.spawn(write_replies(write, outgoing));
    let gone = replies.clone();
    tokio::select! {
        ended = read_commands(read, buffer, &handle, structured, closing, replies, &mut tasks) => ended,
        // The writer has ended, so stop reading.
        () = gone.closed() => Ok(()),
    }?;
    drop(gone);
    // The tasks hold the reply senders. The writer ends after the last of them.
    while let Some(done) = tasks.join_next().await {
        if done.is_ok_and(|keep_open| !keep_open) {
            break;
        }
    }
    Ok(())
}

/// Returns when the export closes, or is gone.
pub(super) async fn closed(closing: &mut watch::Receiver<bool>) {
    // An error says that the export is gone, which closes it too.
    let _gone = closing.wait_for(|closing| *closing).await;
}

/// Reads and dispatches commands, until no more will come.
async fn read_commands<R: AsyncRead + Unpin>(
    mut stream: R,
    mut buffer: BytesMut,
    handle: &VolumeHandle,
    structured: bool,
    mut closing: watch::Receiver<bool>,
    replies: mpsc::UnboundedSender<Reply>,
    tasks: &mut JoinSet<bool>,
) -> io::Result<()> {
    let units = Arc::new(Semaphore::new(MAX_UNITS_IN_FLIGHT));
    loop {
        while tasks.try_join_next().is_some() {}
        // Write data is split off this buffer. Allocate a new one only when it is used up, so that a short
        // write does not pin a long buffer of its own.
        if buffer.capacity() - buffer.len() < UNIT_BYTES {
            buffer.reserve(READ_AHEAD_BYTES);
        }
        let header = tokio::select! {
            biased;
            read = read_header(&mut stream, &mut buffer) => match read? {
                Some(header) => header,
                None => return Ok(()),
            },
            () = closed(&mut closing) => return Ok(()),
        };
        if header.command == command::DISCONNECT {
            return Ok(());
        }
        let has_data = header.command == command::WRITE;
        if has_data && header.length > wire::LONGEST {
            // Its data would have to be read to find the next command.
            return Err(protocol_error("a write longer than what is allowed"));
        }
        let counted =
            if has_data || header.command == command::READ { header.length.min(wire::LONGEST) } else { 0 };
        let wanted = (counted as usize / UNIT_BYTES + 1).min(MAX_UNITS_IN_FLIGHT) as u32;
        let Ok(permit) = units.clone().acquire_many_owned(wanted).await else { return Ok(()) };
        let data = if has_data {
            read_data(&mut stream, &mut buffer, header.length as usize).await?
        } else {
            Bytes::new()
        };
        match translate(&header, data, handle.size.get(), structured) {
            Ok(what) => {
                let (handle, replies) = (handle.clone(), replies.clone());
                tasks.spawn(async move {
                    let answer = submit_with_optional_trim(&handle, what).await.map_err(wire::error_number);
                    replies.send(reply(&header, structured, answer, permit)).is_ok()
                });
            }
            Err(number) => {
                let answer = if number == 0 { Ok(Bytes::new()) } else { Err(number) };
                if replies.send(reply(&header, structured, answer, permit)).is_err() {
                    return Ok(());
                }
            }
        }
    }
}

/// The next command; `None` at EOF between commands.
async fn read_header<R: AsyncRead + Unpin>(
    stream: &mut R,
    buffer: &mut BytesMut,
) -> io::Result<Option<Header>> {
    while buffer.len() < REQUEST_BYTES {
        if stream.read_buf(buffer).await? == 0 {
            return if buffer.is_empty() { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
        }
    }
    let mut bytes = [0; REQUEST_BYTES];
    buffer.copy_to_slice(&mut bytes);
    Header::read(&bytes).map(Some).ok_or_else(|| protocol_error("malformed NBD command"))
}

/// Reads a write's data. Short data comes from the read-ahead buffer. Of long data only the start is copied,
/// and the rest is read in place.
async fn read_data<R: AsyncRead + Unpin>(
    stream: &mut R,
    buffer: &mut BytesMut,
    length: usize,
) -> io::Result<Bytes> {
    if length <= READ_AHEAD_BYTES / 2 {
        fill(stream, buffer, length).await?;
        return Ok(buffer.split_to(length).freeze());
    }
    let mut data = BytesMut::with_capacity(length);
    let there = buffer.len().min(length);
    data.put(buffer.split_to(there));
    while data.len() < length {
        let missing = length - data.len();
        if stream.read_buf(&mut (&mut data).limit(missing)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(data.freeze())
}

/// The request for the volume, or else the error to reply with: 0 for a no-op.
fn translate(header: &Header, data: Bytes, size: u64, structured: bool) -> Result<BlockOp, u32> {
    let Header { flags, offset, length, .. } = *header;
    let durable = flags & command::FLAG_FUA != 0;
    let inside = offset.checked_add(u64::from(length)).is_some_and(|end| end <= size);
    let only = |known: u16| flags & !known == 0;
    match header.command {
        command::READ => {
            let known = command::FLAG_FUA | if structured { command::FLAG_DONT_FRAGMENT } else { 0 };
            if only(known) && inside && (1..=wire::LONGEST).contains(&length) {
                Ok(BlockOp::Read { offset, length })
            } else {
                Err(error::INVALID)
            }
        }
        command::WRITE if only(command::FLAG_FUA) => match (inside, length) {
            (false, _) => Err(error::NO_SPACE),
            (true, 0) => Err(0),
            (true, _) => Ok(BlockOp::Write { offset, data, durable }),
        },
        command::FLUSH if only(command::FLAG_FUA) && offset == 0 && length == 0 => Ok(BlockOp::Flush),
        command::TRIM if only(command::FLAG_FUA) && inside => match length {
            0 => Err(0),
            _ => Ok(BlockOp::Trim { offset, length: u64::from(length), durable }),
        },
        command::WRITE_ZEROES if only(command::FLAG_FUA | command::FLAG_NO_HOLE) => match (inside, length) {
            (false, _) => Err(error::NO_SPACE),
            (true, 0) => Err(0),
            (true, _) => {
                let may_trim = flags & command::FLAG_NO_HOLE == 0;
                Ok(BlockOp::Zero { offset, length: u64::from(length), may_trim, durable })
            }
        },
        _ => Err(error::INVALID),
    }
}

/// Encodes a reply, which is structured only for reads, if the client negotiated that.
fn reply(
    header: &Header,
    structured: bool,
    answer: Result<Bytes, u32>,
    units: OwnedSemaphorePermit,
) -> Reply {
    let mut head = [0; 28];
    let mut put = &mut head[..];
    let data = if structured && header.command == command::READ {
        put.put_u32(wire::CHUNK_MAGIC);
        put.put_u16(chunk::DONE);
        match answer {
            Ok(data) => {
                put.put_u16(chunk::OFFSET_DATA);
                put.put_u64(header.cookie);
                put.put_u32(data.len() as u32 + 8);
                put.put_u64(header.offset);
                data
            }
            Err(number) => {
                put.put_u16(chunk::ERROR);
                put.put_u64(header.cookie);
                put.put_u32(6);
                put.put_u32(number);
                put.put_u16(0);
                Bytes::new()
            }
        }
    } else {
        put.put_u32(wire::SIMPLE_MAGIC);
        put.put_u32(answer.as_ref().err().copied().unwrap_or(0));
        put.put_u64(header.cookie);
        answer.unwrap_or_default()
    };
    let used = 28 - put.len();
    Reply { head, head_len: used, data, _permit: Some(units) }
}

/// Writes replies until all senders are dropped. Returns `false` if the client is gone.
async fn write_replies<W: AsyncWrite + Unpin>(
    mut stream: W,
    mut outgoing: mpsc::UnboundedReceiver<Reply>,
) -> bool {
    let mut replies = Vec::with_capacity(MAX_REPLIES_PER_WRITE);
    loop {
        replies.clear();
        if outgoing.recv_many(&mut replies, MAX_REPLIES_PER_WRITE).await == 0 {
            return stream.shutdown().await.is_ok();
        }
        let mut slices: Vec<IoSlice<'_>> = replies
            .iter()
            .flat_map(|reply| [IoSlice::new(&reply.head[..reply.head_len]), IoSlice::new(&reply.data)])
            .filter(|slice| !slice.is_empty())
            .collect();
        let mut slices = &mut slices[..];
        while !slices.is_empty() {
            match stream.write_vectored(slices).await {
                Ok(0) | Err(_) => return false,
                Ok(written) => IoSlice::advance_slices(&mut slices, written),
            }
        }
        if stream.flush().await.is_err() {
            return false;
        }
    }
}
