//! Requests to a file system or a block device. They block.

#![allow(unsafe_code)] // no safe wrapper exists for these ioctls

use std::{
    fs::{File, OpenOptions},
    io,
    os::{fd::AsRawFd as _, unix::fs::OpenOptionsExt as _},
    path::Path,
};

use nix::libc::{O_NONBLOCK, c_int};

nix::ioctl_readwrite!(fithaw, b'X', 120, c_int);
nix::ioctl_none!(blkflsbuf, 0x12, 97);
nix::ioctl_read!(btrfs_fs_info, 0x94, 31, [u8; 1024]);

/// Opens a directory or a regular file. Opening anything else could have effects, and would reach another driver.
pub(super) fn open(path: &Path) -> Option<File> {
    path.metadata().ok().filter(|file| file.is_dir() || file.is_file())?;
    OpenOptions::new().read(true).custom_flags(O_NONBLOCK).open(path).ok()
}

/// Thaws a file's file system, and returns whether a backup tool had frozen it.
pub(super) fn thaw(file: &File) -> bool {
    let mut unused = 0;
    // SAFETY: the descriptor is open, and the argument points to an integer that outlives the call.
    unsafe { fithaw(file.as_raw_fd(), &raw mut unused) }.is_ok()
}

/// Drops what the kernel has cached of a block device. It keeps that for as long as any process has the device open.
pub(crate) fn drop_cache(device: &Path) -> io::Result<()> {
    let device = File::open(device)?;
    // SAFETY: the descriptor is open, and the request takes no argument.
    unsafe { blkflsbuf(device.as_raw_fd()) }?;
    Ok(())
}

/// Whether a file is on the Btrfs with this UUID.
pub(super) fn is_on_btrfs(file: &File, uuid: &str) -> bool {
    let mut info = [0; 1024];
    // SAFETY: the descriptor is open, and the buffer has the size of `btrfs_ioctl_fs_info_args`.
    let answered = unsafe { btrfs_fs_info(file.as_raw_fd(), &raw mut info) }.is_ok();
    answered
        && u128::from_str_radix(&uuid.replace('-', ""), 16)
            .is_ok_and(|uuid| info[16..32] == uuid.to_be_bytes())
}
