//! Detects the commonest content on an area by its signature. [`describe_content`](super::describe_content) also asks `blkid`.

use std::{fmt, io};

use super::area::Area;

/// Content that would be lost if the area were overwritten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A file system, by its name for `mount -t`.
    FileSystem(&'static str),
    /// Other known content, such as swap or LVM.
    Other(&'static str),
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FileSystem(name) => write!(f, "a file system ({name})"),
            Self::Other(what) => f.write_str(what),
        }
    }
}

/// Offset, signature and meaning. The more reliable signatures come first.
const SIGNATURES: [(u64, &[u8], Content); 14] = [
    (0, b"XFSB", Content::FileSystem("xfs")),
    (0x1_0040, b"_BHRfS_M", Content::FileSystem("btrfs")),
    (0x1_0034, b"ReIsErFs", Content::FileSystem("reiserfs")),
    (0x1_0034, b"ReIsEr2Fs", Content::FileSystem("reiserfs")),
    (4086, b"SWAPSPACE2", Content::Other("swap space")),
    (0, b"LUKS\xba\xbe", Content::Other("an encrypted device (LUKS)")),
    (512, b"LABELONE", Content::Other("a physical volume of LVM")),
    (0, b"LABELONE", Content::Other("a physical volume of LVM")),
    (4096, b"\xfc\x4e\x2b\xa9", Content::Other("a member of a RAID (md)")),
    (0, b"\xfc\x4e\x2b\xa9", Content::Other("a member of a RAID (md)")),
    (0, b"TASUKIVB", Content::Other("a voting file")),
    (0, b"TASUKIMD", Content::MANAGEMENT),
    (512, b"EFI PART", Content::Other("a partition table (GPT)")),
    (3, b"NTFS    ", Content::FileSystem("ntfs")),
];
const EXT_MAGIC_OFFSET: u64 = 1080;
const EXT_FEATURES_OFFSET: u64 = 1116;
const FAT_SIGNATURE_OFFSETS: [u64; 2] = [54, 82];

impl Content {
    pub(super) const MANAGEMENT: Self = Self::Other("a management area of a volume");

    /// The area's content; `None` if it has no known signature.
    ///
    /// # Errors
    /// When reading fails.
    pub fn of(area: &dyn Area) -> io::Result<Option<Self>> {
        if has_signature(area, EXT_MAGIC_OFFSET, b"\x53\xef")? {
            return Ok(Some(Self::FileSystem(ext_version(area)?)));
        }
        for (at, mark, content) in &SIGNATURES {
            if has_signature(area, *at, mark)? {
                return Ok(Some(content.clone()));
            }
        }
        for at in FAT_SIGNATURE_OFFSETS {
            if has_signature(area, at, b"FAT")? {
                return Ok(Some(Self::FileSystem("vfat")));
            }
        }
        Ok(has_signature(area, 510, b"\x55\xaa")?.then_some(Self::Other("a partition table")))
    }

    /// The file system's type, if it is one.
    #[must_use]
    pub fn file_system(&self) -> Option<&'static str> {
        match self {
            Self::FileSystem(name) => Some(name),
            Self::Other(_) => None,
        }
    }
}

fn has_signature(area: &dyn Area, at: u64, mark: &[u8]) -> io::Result<bool> {
    if area.size() < at + mark.len() as u64 {
        return Ok(false);
    }
    let mut found = vec![0; mark.len()];
    area.read_at(&mut found, at)?;
    Ok(found == mark)
}

/// A journal means at least ext3; extents or 64-bit block numbers mean ext4.
fn ext_version(area: &dyn Area) -> io::Result<&'static str> {
    let mut features = [0; 8];
    area.read_at(&mut features, EXT_FEATURES_OFFSET)?;
    let [journal, _, _, _, newer, ..] = features;
    let (has_journal, ext4) = (journal & 0x4 != 0, newer & 0xc0 != 0);
    Ok(if ext4 {
        "ext4"
    } else if has_journal {
        "ext3"
    } else {
        "ext2"
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::volume::MemoryArea;

    #[test]
    fn each_mark_is_known_at_its_place() {
        for (at, mark, content) in &SIGNATURES {
            let area = MemoryArea::new(1 << 20);
            assert_eq!(Content::of(&area).unwrap(), None);
            area.write_at(mark, *at).unwrap();
            assert_eq!(Content::of(&area).unwrap().as_ref(), Some(content));
        }
        assert_eq!(
            Content::of(&MemoryArea::new(600)).unwrap(),
            None,
            "a small one is not read beyond its end"
        );
    }

    #[test]
    fn the_three_ext_file_systems_are_distinguished() {
        for (journal, newer, name) in [(0, 2, "ext2"), (4, 2, "ext3"), (4, 0xc2, "ext4"), (0, 0x40, "ext4")] {
            let area = MemoryArea::new(1 << 20);
            area.write_at(b"\x53\xef", EXT_MAGIC_OFFSET).unwrap();
            area.write_at(&[journal, 0, 0, 0, newer, 2, 0, 0], EXT_FEATURES_OFFSET).unwrap();
            assert_eq!(Content::of(&area).unwrap(), Some(Content::FileSystem(name)));
        }
    }
}
