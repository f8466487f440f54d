//! Discards on a block device that has no command to write zeroes.
//!
//! A trimmed range must read as zeroes for ever, because a loop device passes on a discard and a request for zeroes in the
//! same way. So only devices that keep a discarded block's content stable get discards, and the caller reads the range back.
//!
//! The `unsafe` here is one ioctl, which none of our dependencies wraps.

#![allow(unsafe_code)]

use std::{
    fs::{self, File},
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{major, minor},
    ioctl::{Opcode, Setter, ioctl, opcode},
};

use super::thin_pool::{is_thin_pool, pool_under};

const BLKDISCARD: Opcode = opcode::none(0x12, 119);
/// The offset of IDENTIFY DEVICE word 69 in the ATA Information page of a SCSI device.
const ATA_WORD_69: usize = 60 + 2 * 69;
/// Its bit for "deterministic read after TRIM".
const DRAT: u16 = 1 << 14;

/// Discards a range if that is safe. A discard is only a hint, so its result does not matter.
pub(super) fn discard(device: &File, offset: u64, length: u64) {
    if sysfs_directory(device).is_some_and(|device| has_stable_discards(&device)) {
        // SAFETY: BLKDISCARD reads two 64-bit numbers, and keeps no pointer to them.
        let _the_caller_reads_it_back =
            unsafe { ioctl(device, Setter::<BLKDISCARD, _>::new([offset, length])) };
    }
}

/// Whether it is a block device that has no command to write zeroes.
pub(super) fn lacks_write_zeroes(device: &File) -> bool {
    let disk = sysfs_directory(device).and_then(|device| disk_and_below(&device));
    let limit = disk.and_then(|(disk, _)| fs::read_to_string(disk.join("queue/write_zeroes_max_bytes")).ok());
    limit.is_some_and(|limit| limit.trim() == "0")
}

pub(super) fn is_thin_volume(device: &File) -> bool {
    sysfs_directory(device).is_some_and(|device| pool_under(&device).is_some())
}

fn sysfs_directory(device: &File) -> Option<PathBuf> {
    sysfs_directory_of(&device.metadata().ok()?)
}

/// `None` for a regular file.
pub(super) fn sysfs_directory_of(device: &fs::Metadata) -> Option<PathBuf> {
    let number = device.file_type().is_block_device().then(|| device.rdev())?;
    Some(format!("/sys/dev/block/{}:{}", major(number), minor(number)).into())
}

/// The whole disk of a device, and the devices that it is stacked on. All are directories in sysfs.
pub(super) fn disk_and_below(device: &Path) -> Option<(PathBuf, Vec<PathBuf>)> {
    let device = fs::canonicalize(device).ok()?;
    let disk = if device.join("partition").exists() { device.parent()?.to_owned() } else { device };
    let below =
        fs::read_dir(disk.join("slaves")).into_iter().flatten().flatten().map(|it| it.path()).collect();
    Some((disk, below))
}

/// The legs of a software RAID could differ, so an array does not count.
fn has_stable_discards(device: &Path) -> bool {
    let Some((disk, below)) = disk_and_below(device) else { return false };
    match below.as_slice() {
        [one] => is_thin_pool(one) || has_stable_discards(one),
        [] if disk.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"nvme")) => true,
        [] => fs::read(disk.join("device/vpd_pg89")).is_ok_and(|page| {
            let word = page.get(ATA_WORD_69..).and_then(<[u8]>::first_chunk);
            word.is_some_and(|word| u16::from_le_bytes(*word) & DRAT != 0)
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn only_thin_volumes_and_deterministic_drives_get_discards() {
        let sys = tempfile::tempdir().unwrap();
        let put = |path: &str, bytes: &[u8]| {
            fs::create_dir_all(sys.path().join(path).parent().unwrap()).unwrap();
            fs::write(sys.path().join(path), bytes).unwrap();
        };
        let stack = |upper: &str, lower: &str| {
            let slaves = sys.path().join(upper).join("slaves");
            fs::create_dir_all(&slaves).unwrap();
            std::os::unix::fs::symlink(sys.path().join(lower), slaves.join(lower.replace('/', "-"))).unwrap();
        };
        let mut page = vec![0; 572];
        put("sdb/device/vpd_pg89", &page);
        page[199] = 0x40;
        put("sda/device/vpd_pg89", &page);
        put("sda/sda1/partition", b"1\n");
        put("nvme0n1/size", b"8\n");
        put("pool/dm/uuid", b"LVM-abc-tpool\n");
        for (upper, lower) in [
            ("linear", "sda/sda1"),
            ("unstable", "sdb"),
            ("pool", "sdb"),
            ("thin", "pool"),
            ("raid", "sda"),
            ("raid", "nvme0n1"),
        ] {
            stack(upper, lower);
        }
        let all = ["sda", "sdb", "nvme0n1", "linear", "unstable", "thin", "raid", "missing"];
        let stable: Vec<_> = all.into_iter().filter(|it| has_stable_discards(&sys.path().join(it))).collect();
        assert_eq!(stable, ["sda", "nvme0n1", "linear", "thin"]);
        let thin: Vec<_> = all.into_iter().filter(|it| pool_under(&sys.path().join(it)).is_some()).collect();
        assert_eq!(thin, ["thin"]);
    }
}
