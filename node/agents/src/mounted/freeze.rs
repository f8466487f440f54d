//! Thaws a file system that a backup tool has frozen.

#![allow(unsafe_code)] // no safe wrapper exists for this ioctl

use std::{
    fs::{self, OpenOptions},
    os::{
        fd::AsRawFd as _,
        unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
};

use nix::libc::{O_NOCTTY, O_NONBLOCK, c_int};
use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, makedev, statx};

nix::ioctl_readwrite!(fithaw, b'X', 120, c_int);

/// Thaws the file system of a directory or a file, if it is frozen. Blocks.
pub fn thaw(path: &Path) {
    let Ok(file) = OpenOptions::new().read(true).custom_flags(O_NONBLOCK | O_NOCTTY).open(path) else {
        return;
    };
    let mut unused = 0;
    // SAFETY: the descriptor is open, and the argument points to an integer that outlives the call.
    if unsafe { fithaw(file.as_raw_fd(), &raw mut unused) }.is_ok() {
        tracing::warn!(path = %path.display(), "thawed a frozen file system, so that its group can stop");
    }
}

/// Thaws a file system that has no mount, as after `umount --lazy`, through a process that still uses it. Blocks.
pub fn thaw_detached(device: &Path) {
    let Ok(number) = fs::metadata(device).map(|device| device.rdev()) else { return };
    let is_on_device = |link: &PathBuf| {
        // Cached attributes suffice, and a hung network file system blocks no request for them.
        statx(CWD, link, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE).is_ok_and(|it| {
            makedev(it.stx_dev_major, it.stx_dev_minor) == number
                && matches!(
                    FileType::from_raw_mode(it.stx_mode.into()),
                    FileType::Directory | FileType::RegularFile
                )
        })
    };
    // A killed process may have only its blocked thread left.
    let live_thread =
        |process: PathBuf| entries(&process.join("task")).find(|it| it.join("cwd").read_link().is_ok());
    let threads = entries("/proc".as_ref()).filter_map(live_thread);
    let mut links = threads.flat_map(|it| [it.join("cwd")].into_iter().chain(entries(&it.join("fd"))));
    if let Some(link) = links.find(is_on_device) {
        thaw(&link);
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}
