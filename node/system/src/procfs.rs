//! Reads the kernel's text files.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use tasuki_core::internal::mount_table::{self, MountEntry};

/// Enough for a process's `stat` in one read.
const USUAL_BYTES: usize = 1024;

/// Replaces invalid UTF-8. Paths may have any encoding, and the kernel cuts a process's name after 15 bytes, even within
/// a character.
pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    // `File::read_to_end` would first ask for the size, which is always 0.
    File::open(path)?.take(u64::MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The mount table of this process; empty if it cannot be read. This asks nothing of the file systems, which may hang.
pub(crate) fn mounts() -> Vec<MountEntry> {
    mount_table::parse(&std::fs::read("/proc/self/mountinfo").unwrap_or_default()).collect()
}
