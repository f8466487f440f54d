//! Finds the file locks that a frozen process must not keep: those on shared storage. It reads only `/proc`, so a file
//! server that does not answer cannot block it.

use std::{collections::BTreeSet, fs};

use rustix::fs::{major, minor};
use tasuki_core::internal::mount_table::MountEntry;

use crate::{process::ProcessId, procfs};

/// The file systems whose locks other machines see, besides `fuse.*`.
const SHARED: [&str; 13] = [
    "9p", "afs", "beegfs", "ceph", "cifs", "gfs2", "gpfs", "lustre", "nfs", "nfs4", "ocfs2", "smb3",
    "virtiofs",
];

/// A file as the kernel's lists of locks write it: `MAJOR:MINOR:INODE`, with the device in hexadecimal.
pub(super) type LockedFile = String;

pub(super) fn on_shared_storage() -> BTreeSet<LockedFile> {
    let locks = procfs::read("/proc/locks").unwrap_or_default();
    if locks.is_empty() { BTreeSet::new() } else { select(&locks, &procfs::mounts()) }
}

fn select(locks: &str, mounts: &[MountEntry]) -> BTreeSet<LockedFile> {
    let shared: Vec<String> = mounts.iter().filter_map(shared_device).collect();
    let files = locks.lines().filter_map(file_of);
    files.filter(|file| shared.iter().any(|device| file.starts_with(device))).map(str::to_owned).collect()
}

/// The beginning of a [`LockedFile`] on this mount, if it is shared.
fn shared_device(mount: &MountEntry) -> Option<String> {
    let is_shared = SHARED.contains(&mount.kind.as_str()) || mount.kind.starts_with("fuse.");
    is_shared.then(|| format!("{:02x}:{:02x}:", major(mount.number), minor(mount.number)))
}

fn file_of(lock: &str) -> Option<&str> {
    lock.split_whitespace().find(|word| word.matches(':').count() == 2)
}

/// Whether a process holds a lock on one of the files. The pid in `/proc/locks` is not enough: a lock is inherited, and
/// outlives the process that took it.
pub(super) fn holds_any(process: &ProcessId, files: &BTreeSet<LockedFile>) -> bool {
    let descriptors = fs::read_dir(format!("/proc/{}/fdinfo", process.pid)).into_iter().flatten().flatten();
    descriptors.filter_map(|entry| fs::read_to_string(entry.path()).ok()).any(|info| {
        let locks = info.lines().filter(|line| line.starts_with("lock:"));
        locks.filter_map(file_of).any(|file| files.contains(file))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r48_a_lock_on_shared_storage_counts_and_a_local_one_with_a_waiter_does_not() {
        let mounts =
            "25 1 254:0 / / rw - ext4 /dev/vda rw\n90 25 0:53 / /srv rw shared:7 - nfs4 nas:/srv rw\n";
        let locks = "1: POSIX  ADVISORY  WRITE 700 fe:00:11 0 EOF\n\
                     2: FLOCK  ADVISORY  WRITE 701 fe:00:12 0 EOF\n\
                     2: -> FLOCK  ADVISORY  WRITE 702 fe:00:12 0 EOF\n\
                     3: OFDLCK ADVISORY  READ -1 00:35:13 0 EOF\n";
        let mounts: Vec<_> = tasuki_core::internal::mount_table::parse(mounts.as_bytes()).collect();
        assert_eq!(select(locks, &mounts), ["00:35:13".to_owned()].into());
    }
}
