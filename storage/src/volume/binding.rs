//! Binds a replica's metadata to its data area (R50).

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, Metadata},
    io,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::Path,
    time::UNIX_EPOCH,
};

use rustix::fs::{major, minor};
use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::ServerName,
    mirror::evidence::{Examination, SAMPLE_SIZE},
};

use super::area::Area;

/// The files in a disk's sysfs directory that may identify it, best first.
const DISK_IDENTIFIERS: [&str; 7] =
    ["dm/uuid", "md/uuid", "wwid", "device/wwid", "serial", "device/serial", "loop/backing_file"];

/// The most that is read to prove an area blank, in bytes, because its replica stays closed meanwhile. Holes cost nothing.
const MAX_BLANK_SCAN: u64 = 256 << 20;

/// What the superblock knows about the data area. An older version drops it with its first write of the superblock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Binding {
    /// A hash of the area's identity; `None` if the kernel reports none.
    pub identity: Option<u32>,
    /// Block numbers with their checksums.
    pub samples: Vec<(u64, u32)>,
    /// A hash of the configured path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<u32>,
    /// The [write counter](tasuki_core::mirror::rollback) for each peer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub counters: BTreeMap<ServerName, u64>,
    /// The area is on a [changed device](tasuki_core::mirror::changed_device), and has not been compared in full.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unverified: bool,
    /// The last opening has refused the data area, because it seemed to be another drive than this replica's (R50, R52,
    /// R58). Each opening examines the area again, also if that refusal has marked the replica as failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_displaced: bool,
    /// The numbers of the [lost blocks](tasuki_core::mirror::bad_blocks).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<u64>,
    /// The number of unreadable blocks that were rewritten on this device.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub repaired: u64,
    /// The version that uses this replica keeps dirty maps as a secondary too (R62). An older one drops this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_secondary_maps: bool,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Binding {
    /// A bad sector refutes nothing, and is left out.
    ///
    /// # Errors
    /// If no sample can be read.
    pub fn examine(&self, area: &dyn Area) -> io::Result<Examination> {
        let identity = identity_of(area.place());
        let mut found = Examination::new(self.identity == identity);
        found.is_anonymous = identity.is_none();
        let (mut bytes, mut failure) = ([0; SAMPLE_SIZE as usize], None);
        for (block, expected) in self.samples.iter().filter(|(block, _)| *block < area.size() / SAMPLE_SIZE) {
            match area.read_at(&mut bytes, block * SAMPLE_SIZE) {
                Ok(()) => found.add(checksum(&bytes) == *expected, bytes.iter().all(|byte| *byte == 0)),
                Err(error) => failure = Some(error),
            }
        }
        failure.filter(|_| found.samples == 0).map_or(Ok(found), Err)
    }
}

/// Whether all of an area is proven to be zeroes.
///
/// # Errors
/// If it cannot be read.
pub fn is_blank(area: &dyn Area) -> io::Result<bool> {
    const CHUNK: u64 = 1 << 20;
    let (zeroes, mut bytes, mut offset) = (vec![0; CHUNK as usize], vec![0; CHUNK as usize], 0);
    for _ in 0..=MAX_BLANK_SCAN / CHUNK {
        offset = area.next_data(offset);
        let length = area.size().saturating_sub(offset).min(CHUNK) as usize;
        if length == 0 {
            return Ok(true);
        }
        area.read_at(&mut bytes[..length], offset)?;
        if bytes != zeroes {
            break;
        }
        offset += length as u64;
    }
    Ok(false)
}

#[must_use]
pub fn checksum(block: &[u8]) -> u32 {
    crc32fast::hash(block)
}

/// Survives a reboot and a new name, but not a copy.
#[must_use]
pub fn identity_of(path: &Path) -> Option<u32> {
    let found = fs::metadata(path).ok()?;
    let identity = if found.file_type().is_block_device() { of_device(&found)? } else { of_file(&found) };
    Some(checksum(identity.as_bytes()))
}

/// A new file may get the inode number of a deleted one.
fn of_file(file: &Metadata) -> String {
    let born = file.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    format!("{} {}", file.ino(), born.as_nanos())
}

fn of_device(device: &Metadata) -> Option<String> {
    let own =
        fs::canonicalize(format!("/sys/dev/block/{}:{}", major(device.rdev()), minor(device.rdev()))).ok()?;
    let read =
        |path: &Path| Some(fs::read_to_string(path).ok()?.trim().to_owned()).filter(|text| !text.is_empty());
    let start = read(&own.join("start"));
    let disk = if start.is_some() { own.parent()? } else { &own };
    let identifier = DISK_IDENTIFIERS.iter().find_map(|file| read(&disk.join(file)))?;
    Some(format!("{identifier} {}", start.unwrap_or_default()))
}
