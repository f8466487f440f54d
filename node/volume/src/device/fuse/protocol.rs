//! The part of the FUSE protocol that a single file needs, in native byte order. Source: the kernel's
//! `include/uapi/linux/fuse.h`, version 7.31 and what later ones kept.

/// Bytes before every request.
pub(super) const IN_HEADER_LEN: usize = 40;
/// Bytes between that and the data of a write.
pub(super) const WRITE_HEADER_LEN: usize = 40;
/// The longest read or write, in bytes.
pub(super) const MAX_IO_BYTES: usize = 1024 * 1024;
/// Maximum reads and writes in flight.
const MAX_IN_FLIGHT: u16 = 128;

/// A request from the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FuseRequest {
    /// The kernel's version and capabilities.
    Init {
        major: u32,
        minor: u32,
        flags: u32,
    },
    /// GETATTR or SETATTR.
    Attributes,
    Open,
    Read {
        offset: u64,
        length: u32,
    },
    /// The data follows the header.
    Write {
        offset: u64,
        length: u32,
    },
    /// FSYNC.
    Sync,
    /// FALLOCATE: punch a hole, or write zeroes.
    Allocate {
        offset: u64,
        length: u64,
        mode: u32,
    },
    /// STATFS.
    FileSystem,
    Release,
    Destroy,
    /// A request that takes no reply.
    Nothing,
    /// Answered with `ENOSYS`, after which the kernel does not send it again.
    Unknown,
}

pub(super) const PUNCH_HOLE: u32 = 0x02;
pub(super) const ZERO_RANGE: u32 = 0x10;
pub(super) const KEEP_SIZE: u32 = 0x01;

/// Parses a request into its id and content. `None` if it is truncated.
pub(super) fn parse_request(bytes: &[u8]) -> Option<(u64, FuseRequest)> {
    let word = |at: usize| Some(u32::from_ne_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
    let long = |at: usize| Some(u64::from_ne_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    if word(0)? as usize != bytes.len() {
        return None;
    }
    let body = IN_HEADER_LEN;
    let asked = match word(4)? {
        2 | 36 | 42 => FuseRequest::Nothing,
        3 | 4 => FuseRequest::Attributes,
        14 => FuseRequest::Open,
        15 => FuseRequest::Read { offset: long(body + 8)?, length: word(body + 16)? },
        16 => {
            let length = word(body + 16)?;
            if bytes.len() != body + WRITE_HEADER_LEN + length as usize {
                return None;
            }
            FuseRequest::Write { offset: long(body + 8)?, length }
        }
        17 => FuseRequest::FileSystem,
        18 => FuseRequest::Release,
        20 => FuseRequest::Sync,
        26 => FuseRequest::Init { major: word(body)?, minor: word(body + 4)?, flags: word(body + 12)? },
        38 => FuseRequest::Destroy,
        43 => FuseRequest::Allocate {
            offset: long(body + 8)?,
            length: long(body + 16)?,
            mode: word(body + 24)?,
        },
        _ => FuseRequest::Unknown,
    };
    Some((long(8)?, asked))
}

/// The header of a reply with `behind` bytes of body. `error` is zero or an errno.
pub(super) fn reply_header(number: u64, error: i32, behind: usize) -> [u8; 16] {
    let mut bytes = [0; 16];
    bytes[0..4].copy_from_slice(&(16 + behind as u32).to_ne_bytes());
    bytes[4..8].copy_from_slice(&(-error).to_ne_bytes());
    bytes[8..16].copy_from_slice(&number.to_ne_bytes());
    bytes
}

/// The reply to `Init`: version 7.31, and the offered flags that large concurrent I/O needs.
pub(super) fn init_reply(offered: u32) -> Vec<u8> {
    const ASYNC_READ: u32 = 1;
    const BIG_WRITES: u32 = 1 << 5;
    const ASYNC_DIRECT_IO: u32 = 1 << 15;
    const MAX_PAGES: u32 = 1 << 22;
    let flags = offered & (ASYNC_READ | BIG_WRITES | ASYNC_DIRECT_IO | MAX_PAGES);
    let mut out = Vec::with_capacity(64);
    for word in [7, 31, MAX_IO_BYTES as u32, flags] {
        out.extend_from_slice(&u32::to_ne_bytes(word));
    }
    out.extend_from_slice(&MAX_IN_FLIGHT.to_ne_bytes());
    out.extend_from_slice(&(MAX_IN_FLIGHT / 4 * 3).to_ne_bytes());
    out.extend_from_slice(&(MAX_IO_BYTES as u32).to_ne_bytes());
    out.extend_from_slice(&1_u32.to_ne_bytes());
    out.extend_from_slice(&((MAX_IO_BYTES / 4096) as u16).to_ne_bytes());
    out.resize(64, 0);
    out
}

/// The attributes of a regular file of this size, with mode 0600 for root.
pub(super) fn attr_reply(size: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(104);
    // Validity zero: the size must not be cached, because of resizes.
    out.extend_from_slice(&[0; 16]);
    for long in [1, size, size / 512, 0, 0, 0] {
        out.extend_from_slice(&u64::to_ne_bytes(long));
    }
    for word in [0, 0, 0, 0o100_600, 1, 0, 0, 0, 4096, 0] {
        out.extend_from_slice(&u32::to_ne_bytes(word));
    }
    out
}

/// The reply to `Open`: direct I/O, parallel writes, and no FLUSH on close. A killed process closes the file
/// before `/dev/fuse`, and would wait for its own reply.
pub(super) fn open_reply() -> Vec<u8> {
    const DIRECT_IO: u32 = 1;
    const NO_FLUSH: u32 = 1 << 5;
    const PARALLEL_DIRECT_WRITES: u32 = 1 << 6;
    let mut out = vec![0; 16];
    out[8..12].copy_from_slice(&(DIRECT_IO | NO_FLUSH | PARALLEL_DIRECT_WRITES).to_ne_bytes());
    out
}

/// The reply to `Write`.
pub(super) fn write_reply(length: u32) -> Vec<u8> {
    let mut out = vec![0; 8];
    out[0..4].copy_from_slice(&length.to_ne_bytes());
    out
}

/// The reply to STATFS. Its block size is the loop device's discard granularity.
pub(super) fn statfs_reply(size: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(80);
    for long in [size / 4096, 0, 0, 1, 0] {
        out.extend_from_slice(&u64::to_ne_bytes(long));
    }
    for word in [4096, 255, 4096] {
        out.extend_from_slice(&u32::to_ne_bytes(word));
    }
    out.resize(80, 0);
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn request(opcode: u32, body: &[u8]) -> Vec<u8> {
        let mut bytes = vec![0; IN_HEADER_LEN];
        bytes[0..4].copy_from_slice(&((IN_HEADER_LEN + body.len()) as u32).to_ne_bytes());
        bytes[4..8].copy_from_slice(&opcode.to_ne_bytes());
        bytes[8..16].copy_from_slice(&77_u64.to_ne_bytes());
        bytes.extend_from_slice(body);
        bytes
    }

    #[test]
    fn a_write_names_its_place_and_carries_its_data() {
        let mut body = vec![0; WRITE_HEADER_LEN];
        body[8..16].copy_from_slice(&8192_u64.to_ne_bytes());
        body[16..20].copy_from_slice(&3_u32.to_ne_bytes());
        body.extend_from_slice(b"abc");
        assert_eq!(
            parse_request(&request(16, &body)),
            Some((77, FuseRequest::Write { offset: 8192, length: 3 }))
        );
        body.pop();
        assert_eq!(parse_request(&request(16, &body)), None, "data are missing");
    }

    #[test]
    fn answers_are_as_long_as_the_kernel_expects() {
        assert_eq!(init_reply(u32::MAX).len(), 64);
        assert_eq!(attr_reply(1).len(), 104);
        assert_eq!(open_reply().len(), 16);
        assert_eq!(write_reply(1).len(), 8);
        assert_eq!(statfs_reply(1).len(), 80);
    }

    proptest! {
        #[test]
        fn garbage_is_no_reason_to_fall(bytes in proptest::collection::vec(any::<u8>(), 0..200), opcode in 0_u32..60) {
            let _whatever = parse_request(&bytes);
            let request = request(opcode, &bytes);
            if let Some((number, _)) = parse_request(&request) {
                prop_assert_eq!(number, 77);
            }
        }
    }
}
