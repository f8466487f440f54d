//! The NBD handshake (fixed newstyle): export name, structured replies, TLS.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::wire::{self, info, option, reply, transmission};

/// TLS on this connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tls {
    /// Not offered (a Unix socket).
    Absent,
    /// Required before anything is disclosed.
    Demanded,
    /// Established.
    Stands,
}

/// The export, as the handshake describes it.
#[derive(Clone, Debug)]
pub struct ExportInfo {
    /// Its name. The empty name selects it too.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// The preferred alignment for clients, in bytes.
    pub block: u32,
    pub read_only: bool,
}

/// The outcome of option negotiation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Commands follow.
    Transmit {
        /// Reads are answered in chunks.
        structured: bool,
    },
    /// TLS follows, and then more options.
    StartTls,
    /// The client has ended it.
    Ended,
}

/// Sends the greeting and reads the client's flags. Returns whether it set `NO_ZEROES`.
///
/// # Errors
/// If the connection breaks, or the client does not support this handshake.
pub async fn greet<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    buffer: &mut BytesMut,
) -> io::Result<bool> {
    let mut hello = BytesMut::with_capacity(18);
    hello.put_u64(wire::MAGIC);
    hello.put_u64(wire::OPTION_MAGIC);
    hello.put_u16(wire::FIXED_NEWSTYLE | wire::NO_ZEROES);
    stream.write_all(&hello).await?;
    stream.flush().await?;
    fill(stream, buffer, 4).await?;
    let flags = buffer.get_u32();
    let known = u32::from(wire::FIXED_NEWSTYLE | wire::NO_ZEROES);
    if flags & !known != 0 || flags & u32::from(wire::FIXED_NEWSTYLE) == 0 {
        return Err(protocol_error("a client with unknown flags"));
    }
    Ok(flags & u32::from(wire::NO_ZEROES) != 0)
}

/// Answers options until transmission, TLS or an abort. Surplus bytes stay in `buffer`.
///
/// # Errors
/// If the connection breaks, or an option is malformed.
pub async fn negotiate<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    buffer: &mut BytesMut,
    export_info: &ExportInfo,
    tls: Tls,
    no_zeroes: bool,
) -> io::Result<Outcome> {
    let mut structured = false;
    loop {
        fill(stream, buffer, 16).await?;
        let magic = buffer.get_u64();
        let which = buffer.get_u32();
        let length = buffer.get_u32();
        if magic != wire::OPTION_MAGIC || length > wire::LONGEST_OPTION {
            return Err(protocol_error("malformed NBD option"));
        }
        fill(stream, buffer, length as usize).await?;
        let body = buffer.split_to(length as usize).freeze();
        let mut out = BytesMut::new();
        let outcome = answer(which, body, export_info, tls, no_zeroes, &mut structured, &mut out);
        stream.write_all(&out).await?;
        stream.flush().await?;
        match outcome {
            None => {}
            Some(Outcome::StartTls) if !buffer.is_empty() => {
                // Plain text must not be treated as if it had come through TLS.
                return Err(protocol_error("unencrypted data followed STARTTLS"));
            }
            Some(outcome) => return Ok(outcome),
        }
    }
}

/// Answers one option. Returns the outcome if it ends the negotiation.
pub fn answer(
    which: u32,
    body: Bytes,
    export_info: &ExportInfo,
    tls: Tls,
    no_zeroes: bool,
    structured: &mut bool,
    out: &mut BytesMut,
) -> Option<Outcome> {
    if tls == Tls::Demanded && !matches!(which, option::START_TLS | option::ABORT) {
        // `EXPORT_NAME` has no error reply.
        if which == option::EXPORT_NAME {
            return Some(Outcome::Ended);
        }
        put_reply(out, which, reply::TLS_REQUIRED, b"this export requires TLS");
        return None;
    }
    match which {
        option::EXPORT_NAME => {
            if !matches_name(export_info, &body) {
                return Some(Outcome::Ended);
            }
            out.put_u64(export_info.size);
            out.put_u16(flags(export_info, *structured));
            if !no_zeroes {
                out.put_bytes(0, 124);
            }
            return Some(Outcome::Transmit { structured: *structured });
        }
        option::ABORT => {
            put_reply(out, which, reply::ACK, b"");
            return Some(Outcome::Ended);
        }
        option::START_TLS => match tls {
            _ if !body.is_empty() => put_reply(out, which, reply::INVALID, b"STARTTLS takes no payload"),
            Tls::Absent => put_reply(out, which, reply::POLICY, b"TLS is not offered on this socket"),
            Tls::Stands => put_reply(out, which, reply::INVALID, b"TLS is already established"),
            Tls::Demanded => {
                put_reply(out, which, reply::ACK, b"");
                return Some(Outcome::StartTls);
            }
        },
        option::LIST if body.is_empty() => {
            let mut name = BytesMut::new();
            name.put_u32(export_info.name.len() as u32);
            name.put_slice(export_info.name.as_bytes());
            put_reply(out, which, reply::SERVER, &name);
            put_reply(out, which, reply::ACK, b"");
        }
        option::STRUCTURED_REPLY if body.is_empty() => {
            *structured = true;
            put_reply(out, which, reply::ACK, b"");
        }
        option::LIST | option::STRUCTURED_REPLY => {
            put_reply(out, which, reply::INVALID, b"a body was not expected")
        }
        option::INFO | option::GO => return answer_info(which, body, export_info, *structured, out),
        _ => put_reply(out, which, reply::UNSUPPORTED, b"this option is not known"),
    }
    None
}

/// `INFO` and `GO`: a name, and a list of requested information. Size and block sizes are always sent.
fn answer_info(
    which: u32,
    mut body: Bytes,
    export_info: &ExportInfo,
    structured: bool,
    out: &mut BytesMut,
) -> Option<Outcome> {
    let name =
        body.try_get_u32().ok().map(|length| length as usize).filter(|length| *length <= body.remaining());
    let Some(name) = name.map(|length| body.split_to(length)) else {
        put_reply(out, which, reply::INVALID, b"the name is longer than the option");
        return None;
    };
    let wanted = body.try_get_u16().map(usize::from);
    if wanted.map(|wanted| wanted * 2) != Ok(body.remaining()) {
        put_reply(out, which, reply::INVALID, b"wrong length of the information requests");
        return None;
    }
    if !matches_name(export_info, &name) {
        put_reply(out, which, reply::UNKNOWN, b"there is no such export");
        return None;
    }
    let mut export = BytesMut::new();
    export.put_u16(info::EXPORT);
    export.put_u64(export_info.size);
    export.put_u16(flags(export_info, structured));
    put_reply(out, which, reply::INFO, &export);
    let mut blocks = BytesMut::new();
    blocks.put_u16(info::BLOCK_SIZE);
    blocks.put_u32(1);
    blocks.put_u32(export_info.block.max(4096));
    blocks.put_u32(wire::LONGEST);
    put_reply(out, which, reply::INFO, &blocks);
    while body.has_remaining() {
        if body.get_u16() == info::NAME {
            let mut name = BytesMut::new();
            name.put_u16(info::NAME);
            name.put_slice(export_info.name.as_bytes());
            put_reply(out, which, reply::INFO, &name);
        }
    }
    put_reply(out, which, reply::ACK, b"");
    (which == option::GO).then_some(Outcome::Transmit { structured })
}

fn matches_name(export_info: &ExportInfo, name: &[u8]) -> bool {
    name.is_empty() || name == export_info.name.as_bytes()
}

fn flags(export_info: &ExportInfo, structured: bool) -> u16 {
    let flag_if = |is_set: bool, flag: u16| if is_set { flag } else { 0 };
    transmission::OURS
        | flag_if(structured, transmission::DONT_FRAGMENT)
        | flag_if(export_info.read_only, transmission::READ_ONLY)
}

fn put_reply(out: &mut BytesMut, which: u32, what: u32, body: &[u8]) {
    out.put_u64(wire::OPTION_REPLY_MAGIC);
    out.put_u32(which);
    out.put_u32(what);
    out.put_u32(body.len() as u32);
    out.put_slice(body);
}

/// Reads until the buffer has so many bytes.
pub(super) async fn fill<S: AsyncRead + Unpin>(
    stream: &mut S,
    buffer: &mut BytesMut,
    wanted: usize,
) -> io::Result<()> {
    buffer.reserve(wanted.saturating_sub(buffer.len()));
    while buffer.len() < wanted {
        if stream.read_buf(buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

pub(super) fn protocol_error(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

// Former names.
#[doc(hidden)]
pub use self::ExportInfo as Told;
