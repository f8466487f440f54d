//! Thaws a file system that a backup tool has frozen.

#![allow(unsafe_code)] // no safe wrapper exists for this ioctl

use std::{
    fs::OpenOptions,
    os::{fd::AsRawFd as _, unix::fs::OpenOptionsExt as _},
    path::Path,
};

use nix::libc::{O_DIRECTORY, c_int};

nix::ioctl_readwrite!(fithaw, b'X', 120, c_int);

/// Does nothing if the file system is not frozen. Blocks.
pub fn thaw(mount: &Path) {
    let Ok(directory) = OpenOptions::new().read(true).custom_flags(O_DIRECTORY).open(mount) else { return };
    let mut unused = 0;
    // SAFETY: the descriptor is open, and the argument points to an integer that outlives the call.
    if unsafe { fithaw(directory.as_raw_fd(), &raw mut unused) }.is_ok() {
        tracing::warn!(mount = %mount.display(), "thawed a frozen file system, so that its group can stop");
    }
}
