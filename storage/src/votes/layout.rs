//! The on-disk layout of a voting file, and its header.

use std::fmt;

use serde::{Deserialize, Serialize};
use tasuki_core::{ids::Lineage, time::WallTime};

use super::paxos::SLOTS;

/// Bytes of a block: a multiple of the sector size.
pub const BLOCK: usize = 4096;
/// The format that this program writes.
pub const FORMAT: u16 = 1;
/// The number of blocks: the header, and for each slot one heartbeat block and two register blocks.
pub const BLOCKS: u64 = 1 + 3 * SLOTS as u64;
/// The minimum size of a voting file, in bytes.
pub const LEAST: u64 = 1 << 20;

/// A slot's heartbeat block. Slots count from 1.
#[must_use]
pub fn beat(slot: u32) -> u64 {
    u64::from(slot)
}

/// A slot's register blocks. They alternate, so that the previous version survives a torn write.
#[must_use]
pub fn register(slot: u32, copy: u64) -> u64 {
    1 + u64::from(SLOTS) + 2 * u64::from(slot - 1) + copy % 2
}

/// The slot of a Raft id. Ids are never reused, so two live stores share a slot only if their ids differ by a
/// multiple of 64.
#[must_use]
pub fn slot_of(raft_id: u64) -> u32 {
    u32::try_from(raft_id.saturating_sub(1) % u64::from(SLOTS)).unwrap_or_default() + 1
}

/// Identifies one initialisation of a voting file, so that older blocks are ignored.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct FileId(pub [u8; 16]);

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<FileId> for String {
    fn from(id: FileId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for FileId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let mut id = [0; 16];
        let digits = text.as_bytes();
        if digits.len() != 32 {
            return Err(format!("`{text}` is not a file id"));
        }
        for (byte, pair) in id.iter_mut().zip(digits.chunks(2)) {
            let pair = std::str::from_utf8(pair).unwrap_or_default();
            *byte = u8::from_str_radix(pair, 16).map_err(|_| format!("`{text}` is not a file id"))?;
        }
        Ok(Self(id))
    }
}

/// The first block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The cluster ID; a file with another one is refused (R24).
    pub lineage: Lineage,
    /// The cluster's name, for messages.
    pub cluster: String,
    pub id: FileId,
    /// The number of server slots.
    pub slots: u32,
    /// When it was initialised.
    pub created: WallTime,
    /// It was removed from the configuration: any cluster may initialise it again.
    #[serde(default)]
    pub retired: bool,
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn r18_no_two_blocks_share_a_place() {
        let mut blocks = BTreeSet::from([0]);
        for slot in 1..=SLOTS {
            for block in [beat(slot), register(slot, 0), register(slot, 1)] {
                assert!(blocks.insert(block) && block < BLOCKS, "slot {slot}, block {block}");
            }
        }
        assert!(BLOCKS * BLOCK as u64 <= LEAST);
        assert_eq!((slot_of(1), slot_of(64), slot_of(65)), (1, 64, 1));
    }

    #[test]
    fn file_ids_are_read_as_they_are_written() {
        let id = FileId([0xa5; 16]);
        assert_eq!(FileId::try_from(id.to_string()), Ok(id));
        assert!(FileId::try_from("a5".to_owned()).is_err());
        assert!(FileId::try_from("é".repeat(16)).is_err());
    }
}
