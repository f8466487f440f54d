//! Reads the kernel's mount table, and tells which mount a path leads to.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::fd::{AsFd, AsRawFd as _},
    path::Path,
};

use rustix::fs::{Mode, OFlags, open, openat};
use tasuki_core::internal::mount_table;
pub(super) use tasuki_core::internal::mount_table::MountEntry;
use tasuki_system::shared_disk::FileSystem;

use super::ioctls;

/// The mounts of the calling thread, also after it has entered a namespace with another `/proc`.
pub(super) struct MountTable {
    thread: File,
}

impl MountTable {
    pub(super) fn open() -> io::Result<Self> {
        Ok(Self { thread: File::open("/proc/thread-self")? })
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        File::from(openat(&self.thread, name, OFlags::CLOEXEC, Mode::empty())?).read_to_end(&mut content)?;
        Ok(content)
    }

    pub(super) fn entries(&self) -> io::Result<Vec<MountEntry>> {
        Ok(mount_table::parse(&self.read("mountinfo")?).collect())
    }

    /// The last mount that is listed at a directory. It may be covered by a mount on a parent directory.
    pub(super) fn listed_at(&self, directory: &Path) -> io::Result<Option<MountEntry>> {
        let wanted = fs::canonicalize(directory).unwrap_or_else(|_| directory.to_owned());
        Ok(self.entries()?.into_iter().rfind(|entry| entry.point == wanted))
    }

    /// The mount that a path leads to. This asks nothing of its file system, which may hang or have shut down.
    pub(super) fn id_at(&self, path: &Path) -> Option<u32> {
        self.id_of(&open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?)
    }

    fn id_of(&self, file: &impl AsFd) -> Option<u32> {
        let info =
            String::from_utf8(self.read(&format!("fdinfo/{}", file.as_fd().as_raw_fd())).ok()?).ok()?;
        info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok())
    }

    /// Whether a mount's path leads to it, and not to one that covers it.
    pub(super) fn reaches(&self, mount: &MountEntry) -> bool {
        self.id_at(&mount.point) == Some(mount.id)
    }

    pub(super) fn open_root(&self, mount: &MountEntry) -> Option<File> {
        let file = self.reaches(mount).then(|| ioctls::open(&mount.point))??;
        (self.id_of(&file) == Some(mount.id)).then_some(file)
    }

    /// Whether a mount belongs to a file system. A Btrfs has to be asked, so a covered mount of it does not count.
    pub(super) fn is_mount_of(&self, mount: &MountEntry, file_system: &FileSystem) -> bool {
        let Some(uuid) = file_system.btrfs_uuid().filter(|_| mount.kind == "btrfs") else {
            return rustix::fs::major(mount.number) != 0 && Some(mount.number) == file_system.number();
        };
        self.open_root(mount).is_some_and(|root| ioctls::is_on_btrfs(&root, uuid))
    }
}

/// A mount, its parent, and so on.
pub(super) fn ancestry<'a>(
    table: &'a [MountEntry],
    mount: &'a MountEntry,
) -> impl Iterator<Item = &'a MountEntry> {
    let parent = |child: &&MountEntry| table.iter().find(|it| it.id == child.parent && it.id != child.id);
    std::iter::successors(Some(mount), parent).take(table.len())
}
