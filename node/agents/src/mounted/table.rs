//! Reads the kernel's mount table, and tells which mount a path leads to.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Read as _},
    os::{
        fd::{AsFd, AsRawFd as _},
        unix::ffi::OsStringExt as _,
    },
    path::{Path, PathBuf},
};

use rustix::fs::{Mode, OFlags, makedev, open, openat};
use tasuki_system::shared_disk::FileSystem;

use super::ioctls;

/// One line of `mountinfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MountEntry {
    pub(super) id: u32,
    pub(super) parent: u32,
    /// The number of the superblock, which all mounts of a file system share.
    pub(super) number: u64,
    pub(super) point: PathBuf,
    pub(super) kind: String,
    pub(super) source: PathBuf,
    /// The options of the superblock.
    pub(super) options: String,
}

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
        Ok(self.read("mountinfo")?.split(|byte| *byte == b'\n').filter_map(parse_line).collect())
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

pub(super) fn parse_line(line: &[u8]) -> Option<MountEntry> {
    let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    let text = |index: usize| fields.get(index).map(|field| String::from_utf8_lossy(field).into_owned());
    // The number of fields before the dash varies.
    let dash = fields.iter().position(|field| *field == b"-")?;
    let number = text(2)?;
    let (major, minor) = number.split_once(':')?;
    Some(MountEntry {
        id: text(0)?.parse().ok()?,
        parent: text(1)?.parse().ok()?,
        number: makedev(major.parse().ok()?, minor.parse().ok()?),
        point: unescape(fields.get(4)?),
        kind: text(dash + 1)?,
        source: unescape(fields.get(dash + 2)?),
        options: text(dash + 3)?,
    })
}

/// The kernel writes spaces, backslashes and the like as `\040`.
fn unescape(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        path.push(digits.iter().fold(0, |code, digit| code << 3 | digit & 7));
        path.extend(rest);
    }
    OsString::from_vec(path).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_mounts_is_read_with_any_bytes_and_any_number_of_fields() {
        let line = b"41 27 7:3 / /srv/my\\040\xffdisk rw,noatime shared:5 master:1 - ext4 /dev/tasuki/md rw";
        let found = parse_line(line).map(|it| (it.point.into_os_string().into_vec(), it.source, it.number));
        assert_eq!(found, Some((b"/srv/my \xffdisk".to_vec(), "/dev/tasuki/md".into(), makedev(7, 3))));
        assert_eq!(parse_line(b"41 27 7:3 / /srv rw - ext4"), None);
    }
}
