//! Constants and headers of the NBD protocol, all big-endian. Source: the protocol description of the
//! NetworkBlockDevice project.

use crate::block::BlockError;

/// `NBDMAGIC`, the first word of a server.
pub const MAGIC: u64 = 0x4e42_444d_4147_4943;
/// `IHAVEOPT`, before every option.
pub const OPTION_MAGIC: u64 = 0x4948_4156_454f_5054;
/// Before every answer to an option.
pub const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
/// Before every command.
pub const REQUEST_MAGIC: u32 = 0x2560_9513;
/// Before a simple reply.
pub const SIMPLE_MAGIC: u32 = 0x6744_6698;
/// Before a chunk of a structured reply.
pub const CHUNK_MAGIC: u32 = 0x668e_33ef;

/// Bytes of a command without its data.
pub const REQUEST_BYTES: usize = 28;
/// The longest read or write, in bytes; it is advertised, and longer ones are refused.
pub const LONGEST: u32 = 32 * 1024 * 1024;
/// The longest body of an option, in bytes: a name has at most 4096, a list of contexts some of them.
pub const LONGEST_OPTION: u32 = 64 * 1024;

/// The server speaks the fixed newstyle handshake / the client does.
pub const FIXED_NEWSTYLE: u16 = 1;
/// No 124 zeroes after the answer to `EXPORT_NAME`.
pub const NO_ZEROES: u16 = 2;

/// Options.
pub mod option {
    /// Choose an export the old way.
    pub const EXPORT_NAME: u32 = 1;
    pub const ABORT: u32 = 2;
    pub const LIST: u32 = 3;
    pub const START_TLS: u32 = 5;
    /// Describe an export.
    pub const INFO: u32 = 6;
    /// Describe an export, and start transmission.
    pub const GO: u32 = 7;
    /// Reads are answered in chunks.
    pub const STRUCTURED_REPLY: u32 = 8;
}

/// Answers to options.
pub mod reply {
    pub const ACK: u32 = 1;
    /// An export's name.
    pub const SERVER: u32 = 2;
    /// Information about an export.
    pub const INFO: u32 = 3;
    /// The option is not known.
    pub const UNSUPPORTED: u32 = (1 << 31) + 1;
    /// Refused by the server's policy.
    pub const POLICY: u32 = (1 << 31) + 2;
    /// Malformed option.
    pub const INVALID: u32 = (1 << 31) + 3;
    /// Only under TLS.
    pub const TLS_REQUIRED: u32 = (1 << 31) + 5;
    /// There is no such export.
    pub const UNKNOWN: u32 = (1 << 31) + 6;
}

/// Kinds of information about an export.
pub mod info {
    /// Size and flags.
    pub const EXPORT: u16 = 0;
    /// Its name.
    pub const NAME: u16 = 1;
    /// Smallest, preferred and largest request.
    pub const BLOCK_SIZE: u16 = 3;
}

/// Transmission flags.
pub mod transmission {
    pub const HAS_FLAGS: u16 = 1;
    pub const READ_ONLY: u16 = 1 << 1;
    pub const FLUSH: u16 = 1 << 2;
    pub const FUA: u16 = 1 << 3;
    pub const TRIM: u16 = 1 << 5;
    pub const WRITE_ZEROES: u16 = 1 << 6;
    /// Reads in one chunk (they always are).
    pub const DONT_FRAGMENT: u16 = 1 << 7;
    /// A flush on one connection covers what was answered on any.
    pub const MULTI_CONNECTION: u16 = 1 << 8;
    /// The flags of all our exports.
    pub const OURS: u16 = HAS_FLAGS | FLUSH | FUA | TRIM | WRITE_ZEROES | MULTI_CONNECTION;
}

/// Commands.
pub mod command {
    pub const READ: u16 = 0;
    /// Write; the data follow.
    pub const WRITE: u16 = 1;
    /// Has no reply.
    pub const DISCONNECT: u16 = 2;
    pub const FLUSH: u16 = 3;
    pub const TRIM: u16 = 4;
    pub const WRITE_ZEROES: u16 = 6;
    /// Flag: flushed before it is answered.
    pub const FLAG_FUA: u16 = 1;
    /// Flag: zeroes keep their space.
    pub const FLAG_NO_HOLE: u16 = 1 << 1;
    /// Flag: a read in one chunk.
    pub const FLAG_DONT_FRAGMENT: u16 = 1 << 2;
}

/// Chunks of structured replies.
pub mod chunk {
    /// Flag: the last one of its reply.
    pub const DONE: u16 = 1;
    /// Offset and data.
    pub const OFFSET_DATA: u16 = 1;
    /// An error for the whole command.
    pub const ERROR: u16 = (1 << 15) + 1;
}

/// Errors as the protocol numbers them.
pub mod error {
    /// A write to a read-only export.
    pub const NOT_PERMITTED: u32 = 1;
    /// The disk failed.
    pub const IO: u32 = 5;
    /// An invalid command.
    pub const INVALID: u32 = 22;
    /// A write beyond the end, or no space.
    pub const NO_SPACE: u32 = 28;
    /// The server is shutting down.
    pub const SHUTDOWN: u32 = 108;
}

/// The NBD error number of a failed request.
#[must_use]
pub fn error_number(error: BlockError) -> u32 {
    match error {
        BlockError::Io => error::IO,
        BlockError::NoSpace => error::NO_SPACE,
        BlockError::Invalid => error::INVALID,
        BlockError::Closing => error::SHUTDOWN,
        BlockError::ReadOnly => error::NOT_PERMITTED,
    }
}

/// A command without its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub flags: u16,
    pub command: u16,
    /// Echoed in the reply.
    pub cookie: u64,
    /// In bytes.
    pub offset: u64,
    /// In bytes.
    pub length: u32,
}

impl Header {
    /// `None` if the magic is wrong, which means that the stream has lost its framing.
    #[must_use]
    pub fn read(bytes: &[u8; REQUEST_BYTES]) -> Option<Self> {
        let word = |at: usize| u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
        let long = |at: usize| u64::from(word(at)) << 32 | u64::from(word(at + 4));
        if word(0) != REQUEST_MAGIC {
            return None;
        }
        Some(Self {
            flags: u16::from_be_bytes([bytes[4], bytes[5]]),
            command: u16::from_be_bytes([bytes[6], bytes[7]]),
            cookie: long(8),
            offset: long(16),
            length: word(24),
        })
    }

    /// As it is on the wire.
    #[must_use]
    pub fn bytes(&self) -> [u8; REQUEST_BYTES] {
        let mut bytes = [0; REQUEST_BYTES];
        bytes[0..4].copy_from_slice(&REQUEST_MAGIC.to_be_bytes());
        bytes[4..6].copy_from_slice(&self.flags.to_be_bytes());
        bytes[6..8].copy_from_slice(&self.command.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.cookie.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.offset.to_be_bytes());
        bytes[24..28].copy_from_slice(&self.length.to_be_bytes());
        bytes
    }
}
