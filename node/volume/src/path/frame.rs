//! The replication protocol between primary and secondary. Every frame has the primary's epoch (R31), a
//! sequence number per direction, and a checksum.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::Compression,
    ids::{Epoch, ServerName, VolumeName},
    mirror::{
        geometry::Geometry,
        handshake::{HandshakeRefusal, Hello, Welcome},
        history::History,
        wire,
    },
};

use super::stream::Packet;

/// The most bytes of data in one frame.
pub const FRAME_LIMIT: usize = 1024 * 1024;
/// The most spans of extents in one frame.
pub(super) const MAX_SPANS_PER_FRAME: usize = 4096;
/// Data shorter than this is not worth compressing.
const MIN_COMPRESS_BYTES: usize = 512;

/// The encoding of frames on one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameEncoding {
    /// The negotiated protocol version.
    pub wire: u32,
    pub compression: Compression,
}

impl FrameEncoding {
    /// For the handshake, which every version must understand.
    pub const GREETING: Self = Self { wire: wire::FIRST, compression: Compression::None };
}

/// One frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The volume's epoch.
    pub epoch: Epoch,
    /// The sequence number in its direction, from 1.
    pub number: u64,
    pub body: Body,
    pub data: Bytes,
}

/// The message in a frame. Offsets and lengths are in bytes. Spans of extents are half-open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    // From the primary.
    /// The first frame.
    Hello(Hello),
    /// Writes the frame's data. With `record`, the primary is diskless (R27).
    Write {
        offset: u64,
        /// Mark the range in the dirty map for the primary.
        record: bool,
    },
    /// Discards a range, which then reads as zeroes.
    Trim {
        offset: u64,
        length: u64,
        /// Mark the range in the dirty map for the primary.
        record: bool,
    },
    /// Zeroes a range.
    Zero {
        offset: u64,
        length: u64,
        /// The range may be deallocated.
        may_trim: bool,
        /// Mark the range in the dirty map for the primary.
        record: bool,
    },
    /// Makes all earlier frames durable (R32).
    Flush,
    /// Durably adopts this history: the replica is in sync with the primary.
    Adopt(History),
    /// The primary lost its disk, and lacks these extents (R27). Durable when answered.
    Record(Vec<(u64, u64)>),
    /// Reads for a diskless primary, or for a repair. From [`wire::BAD_BLOCKS`] on, the answer is empty if the range has
    /// a bad block.
    Read { offset: u64, length: u32 },
    /// Starts a resync (R30). The target durably becomes `Inconsistent`, and reports the extents in its own
    /// dirty map and activity log. The answer's data is a token for the resync stream, or empty.
    SyncBegin {
        /// A full resync.
        full: bool,
        /// Save the data that will be overwritten first.
        save: bool,
    },
    /// A block of a resync.
    SyncBlock { offset: u64 },
    /// A resync block of zeroes.
    SyncZero { offset: u64, length: u64 },
    /// Requests the checksums of a range.
    Sums {
        offset: u64,
        length: u32,
        /// Bytes per checksum.
        chunk: u32,
    },
    /// Ends a resync. The target flushes, clears its dirty map and log, and becomes consistent with this
    /// history.
    SyncEnd(History),

    // From the secondary.
    /// Accepts the primary.
    Welcome(Welcome),
    /// Refuses the primary.
    Unwelcome(HandshakeRefusal),
    /// Acknowledges every write, trim and resync block up to this frame number.
    Done { through: u64 },
    /// Every flush up to this frame number, and everything before it, is durable.
    Flushed { through: u64 },
    /// Part of an answer: dirty extents.
    Extents {
        /// The request's frame number.
        of: u64,
        spans: Vec<(u64, u64)>,
    },
    /// An answer, or its last part. Checksums or bytes are in the frame's data.
    Answer {
        /// The request's frame number.
        of: u64,
    },
    /// The disk has failed; the stream ends.
    Failed(String),

    // From the primary again. New variants go last.
    /// Requests the size of the data area, as eight little-endian bytes. From protocol version 2 on, its data may name
    /// another number.
    Measure,
    /// Changes the geometry. Durable when answered.
    Resize(Geometry),
    /// The first frame of a session's second stream, which carries resync blocks and checksum requests.
    Beside {
        volume: VolumeName,
        primary: ServerName,
        /// The peer's answer to `SyncBegin`.
        token: Vec<u8>,
    },
}

impl Body {
    /// The protocol version that introduced this message. A new message needs a version above the previous
    /// newest of [`WireVersions::OURS`](tasuki_core::mirror::wire::WireVersions::OURS), and its sender must
    /// check the stream's version first.
    #[must_use]
    pub fn since(&self) -> u32 {
        match self {
            Self::Hello(_)
            | Self::Write { .. }
            | Self::Trim { .. }
            | Self::Zero { .. }
            | Self::Flush
            | Self::Adopt(_)
            | Self::Record(_)
            | Self::Read { .. }
            | Self::SyncBegin { .. }
            | Self::SyncBlock { .. }
            | Self::SyncZero { .. }
            | Self::Sums { .. }
            | Self::SyncEnd(_)
            | Self::Welcome(_)
            | Self::Unwelcome(_)
            | Self::Done { .. }
            | Self::Flushed { .. }
            | Self::Extents { .. }
            | Self::Answer { .. }
            | Self::Failed(_)
            | Self::Measure
            | Self::Resize(_)
            | Self::Beside { .. } => wire::FIRST,
        }
    }
}

/// A request for a number, as the data of [`Body::Measure`]. [`Body`] is exhaustive, and so cannot grow. New variants
/// go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Query {
    /// The first offset from this one on that may hold anything but zeroes.
    NextData(u64),
    /// Takes a step in zeroing the data area from the volume's end up to this size. The answer is how far that is done.
    PrepareGrowth(u64),
    /// Durably raises the write counter for the primary to this value (R50).
    RaiseCounter(u64),
    /// A verification has compared the whole replica, or a resync will.
    Verified,
    /// Durably marks this block as lost (R57). The answer is 0 if the list is full.
    MarkLost(u64),
    /// The answer is 0 if a discard costs as much as reading the range.
    TrimsCheaply,
    /// Remembers this point of the stream (R62). The answer is 0 unless writes are marked for all these secondaries.
    Checkpoint(Vec<ServerName>),
    /// These secondaries have flushed all writes before the last checkpoint. The answer is 0 if that is void.
    ConfirmCheckpoint(Vec<ServerName>),
    /// Durably marks these extents as dirty for the other secondaries, because a resync will overwrite them (R62).
    MarkResync(Vec<(u64, u64)>),
    /// Durably raises the write counter for another secondary to this value, unless that is 0. The answer is the counter.
    RaiseCounterFor(ServerName, u64),
}

impl Query {
    /// The protocol version that introduced it.
    pub fn since(&self) -> u32 {
        match self {
            Self::NextData(_) | Self::PrepareGrowth(_) => wire::QUERIES,
            Self::RaiseCounter(_) | Self::Verified => wire::COUNTERS,
            Self::MarkLost(_) | Self::TrimsCheaply => wire::BAD_BLOCKS,
            Self::Checkpoint(_)
            | Self::ConfirmCheckpoint(_)
            | Self::MarkResync(_)
            | Self::RaiseCounterFor(..) => wire::SECONDARY_MAPS,
        }
    }
}

/// What a replica's metadata says about its standing with one peer (R50). From [`wire::COUNTERS`] on, it is the data of
/// [`Body::Welcome`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Provenance {
    pub counter: Option<u64>,
    /// Its data area has been another device since the last verification.
    pub is_unverified: bool,
}

/// The compression of a frame's data, with the uncompressed length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Packing {
    Plain,
    Lz4(u32),
    Zstd(u32),
}

#[derive(Serialize, Deserialize)]
struct Header {
    epoch: u64,
    number: u64,
    packing: Packing,
    body: Body,
}

/// Why a packet is not a valid frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadFrame {
    /// Corrupted in transit.
    #[error("a frame's checksum is wrong")]
    Checksum,
    /// Malformed.
    #[error("a frame cannot be read: {0}")]
    Unreadable(String),
}

/// The packet for a frame.
#[must_use]
pub fn encode(frame: Frame, encoding: FrameEncoding) -> Packet {
    debug_assert!(frame.body.since() <= encoding.wire, "version {} has no {:?}", encoding.wire, frame.body);
    let (packing, data) = pack(frame.data, encoding.compression);
    let header = Header { epoch: frame.epoch.0, number: frame.number, packing, body: frame.body };
    // Serialising a header to memory cannot fail.
    let mut bytes = postcard::to_extend(&header, vec![0; 4]).unwrap_or_default();
    if let Some(body) = bytes.get(4..) {
        let sum = checksum(body, &data).to_le_bytes();
        bytes[..4].copy_from_slice(&sum);
    }
    Packet { header: bytes.into(), data }
}

/// Decodes a packet.
///
/// # Errors
/// If it is corrupt or malformed.
pub fn decode(packet: Packet) -> Result<Frame, BadFrame> {
    let (sum, header) = packet.header.split_first_chunk::<4>().ok_or(BadFrame::Checksum)?;
    if checksum(header, &packet.data) != u32::from_le_bytes(*sum) {
        return Err(BadFrame::Checksum);
    }
    let unreadable = |why: String| BadFrame::Unreadable(why);
    let header: Header = postcard::from_bytes(header).map_err(|why| unreadable(why.to_string()))?;
    let data = unpack(header.packing, packet.data).map_err(unreadable)?;
    Ok(Frame { epoch: Epoch(header.epoch), number: header.number, body: header.body, data })
}

fn checksum(header: &[u8], data: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header);
    hasher.update(data);
    hasher.finalize()
}

fn pack(data: Bytes, compression: Compression) -> (Packing, Bytes) {
    let length = u32::try_from(data.len()).unwrap_or(u32::MAX);
    if data.len() < MIN_COMPRESS_BYTES {
        return (Packing::Plain, data);
    }
    let (packing, packed) = match compression {
        Compression::None => return (Packing::Plain, data),
        Compression::Lz4 => (Packing::Lz4(length), lz4_flex::block::compress(&data)),
        Compression::Zstd => match zstd::bulk::compress(&data, 1) {
            Ok(packed) => (Packing::Zstd(length), packed),
            Err(_) => return (Packing::Plain, data),
        },
    };
    if packed.len() < data.len() { (packing, packed.into()) } else { (Packing::Plain, data) }
}

fn unpack(packing: Packing, data: Bytes) -> Result<Bytes, String> {
    let expected = match packing {
        Packing::Plain => return Ok(data),
        Packing::Lz4(length) | Packing::Zstd(length) => length as usize,
    };
    if expected > FRAME_LIMIT {
        return Err(format!("{expected} bytes in one frame"));
    }
    let unpacked = match packing {
        Packing::Lz4(_) => lz4_flex::block::decompress(&data, expected).map_err(|why| why.to_string()),
        _ => zstd::bulk::decompress(&data, expected).map_err(|why| why.to_string()),
    }?;
    if unpacked.len() == expected { Ok(unpacked.into()) } else { Err("its data is truncated".to_owned()) }
}

#[cfg(test)]
mod forms;

// Former names.
#[doc(hidden)]
pub use self::FrameEncoding as Speech;

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(data: Vec<u8>) -> Frame {
        Frame {
            epoch: Epoch(7),
            number: 9,
            body: Body::Write { offset: 4096, record: false },
            data: data.into(),
        }
    }

    #[test]
    fn frames_come_out_as_they_went_in_however_they_are_packed() {
        let noise: Vec<u8> = (0u32..9000).map(|at| (at.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
        for data in [Vec::new(), vec![1; 100], vec![7; 65536], noise] {
            for compression in [Compression::None, Compression::Lz4, Compression::Zstd] {
                let packet =
                    encode(frame(data.clone()), FrameEncoding { compression, ..FrameEncoding::GREETING });
                assert!(packet.data.len() <= data.len());
                assert_eq!(decode(packet), Ok(frame(data.clone())));
            }
        }
    }

    #[test]
    fn every_changed_bit_is_noticed() {
        let packet = encode(frame(vec![3; 64]), FrameEncoding::GREETING);
        for bit in 0..(packet.header.len() + packet.data.len()) * 8 {
            let (mut header, mut data) = (packet.header.to_vec(), packet.data.to_vec());
            match header.get_mut(bit / 8) {
                Some(byte) => *byte ^= 1 << (bit % 8),
                None => data[bit / 8 - packet.header.len()] ^= 1 << (bit % 8),
            }
            assert!(decode(Packet { header: header.into(), data: data.into() }).is_err(), "bit {bit}");
        }
        assert!(decode(Packet { header: Bytes::new(), data: Bytes::new() }).is_err());
    }

    #[test]
    fn a_frame_that_claims_to_be_huge_is_refused() {
        let huge = unpack(Packing::Lz4(u32::MAX), Bytes::from_static(&[0; 8]));
        assert!(huge.is_err());
        assert!(unpack(Packing::Zstd(4096), Bytes::from_static(&[0; 8])).is_err());
    }
}
