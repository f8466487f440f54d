//! The record of a shared disk, and the proof that this server has released it (R37).
//!
//! A file system can outlive every mount that a table lists: after a lazy unmount, under an overlay, or in a hidden
//! namespace. But it claims its block devices exclusively until its last write, so an `O_EXCL` open is the proof.

use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use nix::libc;
use rustix::fs::{major, makedev, minor};
use serde::{Deserialize, Serialize};
use tasuki_core::{ids::BootId, types::DISK};

use crate::{layout::Layout, records::Records};

/// Has a directory for each Btrfs that is mounted, named after its UUID.
const BTRFS_DIRECTORY: &str = "/sys/fs/btrfs";

/// Written before a shared disk is touched, and removed only once its release is proven.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DiskClaim {
    /// As configured. A link can vanish or change while the disk is mounted.
    pub device: PathBuf,
    pub mount: PathBuf,
    /// `None` if `device` named no block device, or if an older version wrote the record.
    pub file_system: Option<FileSystem>,
    /// An OCF agent mounts and unmounts it.
    pub by_agent: bool,
    /// A start found it mounted elsewhere on this server. Its release is awaited, but nothing is done to bring it about.
    pub is_passive: bool,
    /// The other servers take the disk over once this server's watchdog must have reset it.
    pub fenced_by_watchdog: bool,
}

impl DiskClaim {
    #[must_use]
    pub fn records(layout: &Layout, boot: BootId) -> Records<Self> {
        Records::new(layout.records_of(DISK), boot)
    }

    /// Whether only a reset keeps this disk from being mounted twice after the lease has ended.
    pub(crate) fn needs_reset(&self) -> bool {
        // The guard stops an agent itself, whereas the node may be about to mount a disk that is free.
        let is_released =
            || self.by_agent && self.file_system.as_ref().is_none_or(|it| it.prove_released().is_ok());
        self.fenced_by_watchdog && !is_released()
    }
}

/// A file system, known by what the kernel calls its block device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSystem {
    device: BlockDevice,
    /// The UUID of a Btrfs, whose mounts do not show a device's number, and whose devices can change.
    btrfs: Option<String>,
}

impl FileSystem {
    /// The file system on a block device. A Btrfs is recognised only while it is mounted.
    ///
    /// # Errors
    /// If the path leads to no block device.
    pub fn on(device: &Path) -> io::Result<Self> {
        Ok(Self { device: BlockDevice::at(device)?, btrfs: None }.refreshed())
    }

    /// Recognises a Btrfs that was mounted meanwhile.
    #[must_use]
    pub fn refreshed(self) -> Self {
        let has_device = |uuid: &String| btrfs_devices(uuid).any(|number| number == self.device.number);
        let mut uuids = entries(BTRFS_DIRECTORY.as_ref()).filter_map(|it| it.file_name().into_string().ok());
        Self { btrfs: uuids.find(has_device).or(self.btrfs), device: self.device }
    }

    /// The number of its block device; `None` if the kernel has given that number to another disk.
    #[must_use]
    pub fn number(&self) -> Option<u64> {
        (!self.device.is_replaced()).then_some(self.device.number)
    }

    #[must_use]
    pub fn btrfs_uuid(&self) -> Option<&str> {
        self.btrfs.as_deref()
    }

    /// Opens each of its devices exclusively for a moment. A child that is forked meanwhile prolongs that.
    ///
    /// # Errors
    /// `ResourceBusy` while the kernel holds one of them; any other error if that cannot be determined.
    pub fn prove_released(&self) -> io::Result<()> {
        // Btrfs claims every device that it lists, also one that has replaced ours.
        if self.btrfs.as_ref().is_some_and(|uuid| btrfs_devices(uuid).next().is_some()) {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        self.device.prove_free()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BlockDevice {
    node: PathBuf,
    number: u64,
    /// Unlike a number, it is never reused. From Linux 5.15 on.
    diskseq: Option<u64>,
}

impl BlockDevice {
    fn at(path: &Path) -> io::Result<Self> {
        let node = fs::canonicalize(path)?;
        let file = fs::metadata(&node)?;
        if !file.file_type().is_block_device() {
            return Err(io::Error::other("it is not a block device"));
        }
        Ok(Self { node, number: file.rdev(), diskseq: diskseq(file.rdev()) })
    }

    fn is_replaced(&self) -> bool {
        self.diskseq.zip(diskseq(self.number)).is_some_and(|(ours, now)| ours != now)
    }

    /// A device that the kernel has removed fails all I/O for good.
    fn is_removed(&self) -> bool {
        let directory = sysfs_directory(self.number);
        directory.parent().is_some_and(Path::exists) && matches!(directory.try_exists(), Ok(false))
    }

    fn prove_free(&self) -> io::Result<()> {
        if self.is_removed() || self.is_replaced() {
            return Ok(());
        }
        if fs::metadata(&self.node)?.rdev() != self.number {
            return Err(io::Error::other(format!("{} is another device now", self.node.display())));
        }
        let opened =
            OpenOptions::new().read(true).custom_flags(libc::O_EXCL | libc::O_NONBLOCK).open(&self.node);
        match opened.as_ref().map_err(io::Error::raw_os_error) {
            // The kernel grants the claim before it asks the driver, such as that of an offline disk or a DRBD secondary.
            Err(Some(libc::ENXIO | libc::ENODEV | libc::ENOMEDIUM | libc::EMEDIUMTYPE | libc::EROFS)) => {
                Ok(())
            }
            _ => opened.map(drop),
        }
    }
}

fn sysfs_directory(number: u64) -> PathBuf {
    format!("/sys/dev/block/{}:{}", major(number), minor(number)).into()
}

/// A partition has that of its disk.
fn diskseq(number: u64) -> Option<u64> {
    let read = |file: &str| fs::read_to_string(sysfs_directory(number).join(file)).ok()?.trim().parse().ok();
    read("diskseq").or_else(|| read("../diskseq"))
}

fn btrfs_devices(uuid: &str) -> impl Iterator<Item = u64> + use<> {
    entries(&Path::new(BTRFS_DIRECTORY).join(uuid).join("devices")).filter_map(|device| {
        let text = fs::read_to_string(device.path().join("dev")).ok()?;
        let (major, minor) = text.trim().split_once(':')?;
        Some(makedev(major.parse().ok()?, minor.parse().ok()?))
    })
}

fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}
