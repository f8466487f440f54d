//! Binds a replica's metadata to its data area (R50).

use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::Path,
    time::UNIX_EPOCH,
};

use rustix::fs::{major, minor};
use serde::{Deserialize, Serialize};
use tasuki_core::mirror::evidence::{Examination, SAMPLE_SIZE};

use super::area::Area;

/// The files in a disk's sysfs directory that may identify it, best first.
const DISK_IDENTIFIERS: [&str; 7] =
    ["dm/uuid", "md/uuid", "wwid", "device/wwid", "serial", "device/serial", "loop/backing_file"];

/// What the superblock knows about the data area. An older version drops it with its first write of the superblock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Binding {
    /// A hash of the area's identity; `None` if the kernel reports none.
    pub identity: Option<u32>,
    /// Block numbers with their checksums.
    pub samples: Vec<(u64, u32)>,
}

impl Binding {
    /// # Errors
    /// If the area cannot be read.
    pub fn examine(&self, area: &dyn Area) -> io::Result<Examination> {
        let mut found = Examination::new(self.identity == identity_of(area.place()));
        let mut bytes = [0; SAMPLE_SIZE as usize];
        for (block, expected) in self.samples.iter().filter(|(block, _)| *block < area.size() / SAMPLE_SIZE) {
            area.read_at(&mut bytes, block * SAMPLE_SIZE)?;
            found.add(checksum(&bytes) == *expected, bytes.iter().all(|byte| *byte == 0));
        }
        Ok(found)
    }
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
