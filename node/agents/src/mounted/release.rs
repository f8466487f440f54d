//! Unmounts one file system, in this mount namespace and in those of other processes.
//!
//! The search need not be complete, because the kernel proves the release (R37). It must be certain: a path is
//! unmounted only while it leads to the mount that was listed, and no unmount propagates into another file system.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sched::{CloneFlags, setns, unshare},
};
use tasuki_system::shared_disk::FileSystem;
use tasuki_volume::device::isolated::run_isolated;

use super::{
    ioctls,
    table::{MountEntry, MountTable, ancestry},
};

/// How far an attempt goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Force {
    /// Unmounts the idle mounts.
    None,
    /// First detaches the other file systems that are mounted on them. Their users run on.
    DetachNested,
    /// Also detaches the busy mounts. Only for a mirror, whose device is cut off.
    DetachAll,
}

/// One attempt to unmount a file system. Its methods block.
#[derive(Clone, Debug)]
pub(super) struct Release {
    pub(super) file_system: FileSystem,
    /// The configured mount point, without links.
    pub(super) mount: Option<PathBuf>,
    pub(super) force: Force,
    /// Only the last unmount writes the cache back, and a device that is cut off never sees that one.
    pub(super) syncs: bool,
}

#[derive(Debug, Default)]
pub(super) struct Remainder {
    /// The mounts that are left: the id and a description of each.
    pub(super) mounts: Vec<(u32, String)>,
    /// What was done besides unmounting the disk's own mount.
    pub(super) remarks: Vec<String>,
}

impl Release {
    pub(super) fn in_own_namespace(&self) -> io::Result<Remainder> {
        let this = self.clone();
        run_isolated(&[], move || this.unmount(&MountTable::open()?, ""))?
    }

    pub(super) fn in_other_namespaces(&self, remainder: &mut Remainder) {
        for process in other_namespaces() {
            let this = self.clone();
            let visit = move || {
                let (table, namespace) = (MountTable::open()?, File::open(process.join("ns/mnt"))?);
                unshare(CloneFlags::CLONE_FS).and_then(|()| setns(namespace, CloneFlags::CLONE_NEWNS))?;
                this.unmount(&table, &format!(" in the mount namespace of {}", process.display()))
            };
            // The process may have ended.
            if let Ok(Ok(there)) = run_isolated(&[], visit) {
                remainder.mounts.extend(there.mounts);
                remainder.remarks.extend(there.remarks);
            }
        }
    }

    fn unmount(&self, table: &MountTable, location: &str) -> io::Result<Remainder> {
        let (entries, mut remainder) = (table.entries()?, Remainder::default());
        let Some(one) = entries.iter().find(|it| table.is_mount_of(it, &self.file_system)) else {
            return Ok(remainder);
        };
        let describe = |entry: &MountEntry| format!("{}{location}", entry.point.display());
        let ours = entries.iter().filter(|entry| entry.number == one.number);
        if let Some((entry, root)) = ours.clone().find_map(|entry| Some((entry, table.open_root(entry)?))) {
            // A frozen file system would outlive its last mount, and keep the device.
            if ioctls::thaw(&root) {
                remainder.remarks.push(format!("{} was frozen: thawed", describe(entry)));
            }
            if self.syncs {
                let _a_failed_disk_must_stop_too = nix::unistd::syncfs(root);
            }
        }
        for entry in unmount_all(table, &entries, one.number, self.force) {
            if entry.number != one.number {
                remainder.remarks.push(format!("{} was mounted on the disk: detached", describe(entry)));
            } else if !location.is_empty() || Some(&entry.point) != self.mount.as_ref() {
                remainder.remarks.push(format!("{} held the disk: unmounted", describe(entry)));
            }
        }
        // The kernel reuses ids and numbers at once, so the whole line has to match.
        let left = table.entries()?;
        remainder.mounts = ours.filter(|it| left.contains(it)).map(|it| (it.id, describe(it))).collect();
        Ok(remainder)
    }
}

/// Unmounts the superblock with this number as far as `force` allows, and returns the mounts that are gone. A mount may
/// be busy, covered, or locked by a user namespace.
pub(super) fn unmount_all<'a>(
    table: &MountTable,
    entries: &'a [MountEntry],
    number: u64,
    force: Force,
) -> Vec<&'a MountEntry> {
    // An unmount propagates to the peers of its parent: that of `DISK/dev/pts` would take the server's `/dev/pts`.
    let make_private = |entry: &MountEntry| {
        let flags = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
        table.reaches(entry) && mount(None::<&str>, &entry.point, None::<&str>, flags, None::<&str>).is_ok()
    };
    let mut gone = unmount_order(entries, number);
    gone.retain(|entry| {
        let unmount =
            |flags| table.reaches(entry) && umount2(&entry.point, flags | MntFlags::UMOUNT_NOFOLLOW).is_ok();
        let detach = || make_private(entry) && unmount(MntFlags::MNT_DETACH);
        match ancestry(entries, entry).find(|it| it.number == number) {
            Some(disk) if disk.id == entry.id => {
                if force == Force::DetachAll {
                    detach()
                } else {
                    unmount(MntFlags::empty())
                }
            }
            Some(disk) => {
                force >= Force::DetachNested && (disk.id == entry.parent || make_private(disk)) && detach()
            }
            None => false,
        }
    });
    gone
}

/// The mounts of a superblock and those that sit directly on its directories, each before its parent.
fn unmount_order(entries: &[MountEntry], number: u64) -> Vec<&MountEntry> {
    let is_ours = |entry: &MountEntry| entry.number == number;
    // Unmounting a namespace's root would remount it read-only. That namespace ends with its processes.
    if entries.iter().any(|entry| is_ours(entry) && entry.point == Path::new("/")) {
        return Vec::new();
    }
    let is_in_the_way = |entry: &&MountEntry| {
        ancestry(entries, entry).find(|it| is_ours(it) || it.point != entry.point).is_some_and(is_ours)
    };
    let mut order: Vec<_> = entries.iter().rev().filter(is_in_the_way).collect();
    order.sort_by_cached_key(|entry| Reverse(ancestry(entries, entry).count()));
    order
}

/// The `/proc` directory of one process in each other mount namespace.
fn other_namespaces() -> Vec<PathBuf> {
    let namespace = |process: &Path| fs::read_link(process.join("ns/mnt")).ok();
    let mut seen = BTreeSet::from_iter(namespace("/proc/thread-self".as_ref()));
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
    processes.filter(|process| namespace(process).is_some_and(|namespace| seen.insert(namespace))).collect()
}

#[cfg(test)]
mod tests {
    use rustix::fs::makedev;

    use super::*;
    use tasuki_core::internal::mount_table;

    #[test]
    fn nested_and_bind_mounts_come_before_the_disk_and_a_root_stays() {
        let table = [
            "1 1 8:1 / / rw - ext4 /dev/sda1 rw",
            "5 2 0:9 / /srv/db/nas rw - autofs none rw",
            "6 5 0:10 / /srv/db/nas rw - nfs nas:/ rw",
            "7 6 0:11 / /srv/db/nas/deeper rw - tmpfs none rw",
            "2 1 7:3 / /srv/db rw - ext4 /dev/md rw",
            "3 1 7:3 /files /export rw - ext4 /dev/md rw",
            "4 1 8:2 / /srv/db2 rw - ext4 /dev/md rw",
        ];
        let table: Vec<_> = table.into_iter().flat_map(|line| mount_table::parse(line.as_bytes())).collect();
        let order = |number| unmount_order(&table, number).iter().map(|entry| entry.id).collect::<Vec<_>>();
        assert_eq!(order(makedev(7, 3)), [6, 5, 3, 2]);
        assert_eq!(order(makedev(8, 1)), [0_u32; 0]);
    }
}
