//! Finds every mount of a device, in all mount namespaces, and unmounts them.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    mount::{MntFlags, umount2},
    sched::{CloneFlags, setns, unshare},
};
use tasuki_volume::device::isolated::run_isolated;

use super::{
    freeze,
    table::{self, MountEntry},
};

/// A mount that has to go.
#[derive(Clone, Debug)]
pub(super) struct Mounted {
    pub(super) entry: MountEntry,
    /// The `/proc` directory of a process in its namespace; `None` for this process's own.
    seen_by: Option<PathBuf>,
    /// It is no mount of the device, but is mounted on one.
    is_nested: bool,
}

/// One device's mounts, over repeated attempts to unmount them.
#[derive(Clone, Debug)]
pub(super) struct Release {
    device: PathBuf,
    mount: Option<PathBuf>,
    /// What was unmounted besides the disk's own mount.
    pub(super) remarks: Vec<String>,
    /// The mounts that were busy in the last attempt.
    pub(super) busy: Vec<Mounted>,
}

impl Release {
    pub(super) fn new(device: &Path, mount: Option<&Path>) -> Self {
        let (device, mount) = (device.to_owned(), mount.map(Path::to_owned));
        Self { device, mount, remarks: Vec::new(), busy: Vec::new() }
    }

    /// Unmounts what is not busy. Blocks.
    pub(super) fn attempt(&mut self) -> Result<(), String> {
        let own_point =
            self.mount.as_deref().map(|mount| fs::canonicalize(mount).unwrap_or_else(|_| mount.into()));
        self.busy.clear();
        for mounted in self.find().map_err(|error| error.to_string())? {
            let point = mounted.entry.point.display();
            let what = match &mounted.seen_by {
                Some(process) => format!("{point} in the mount namespace of {}", process.display()),
                None => point.to_string(),
            };
            let is_own = mounted.seen_by.is_none() && Some(&mounted.entry.point) == own_point.as_ref();
            match mounted.unmount().map_err(|error| format!("{what} cannot be unmounted: {error}"))? {
                Ok(()) if !is_own => {
                    self.remarks.push(format!("{what} held {}: unmounted", self.device.display()))
                }
                // An earlier unmount has propagated to it, or its process has ended.
                Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
                Err(Errno::EBUSY) => self.busy.push(mounted),
                Err(error) => return Err(format!("{what} cannot be unmounted: {}", error.desc())),
            }
        }
        Ok(())
    }

    /// In the order of their unmounts. Other namespaces have their own `/dev`, so a name means nothing there.
    fn find(&self) -> io::Result<Vec<Mounted>> {
        let own = table::own()?;
        let named = own.iter().filter(|entry| entry.source == self.device).map(|entry| entry.number);
        let number =
            fs::metadata(&self.device).ok().map(|device| device.rdev()).filter(|number| *number != 0);
        let numbers: BTreeSet<u64> = named.chain(number).collect();
        let is_device = |entry: &MountEntry| numbers.contains(&entry.number);
        let others = other_namespaces().into_iter().filter_map(|it| Some((table::read(&it).ok()?, Some(it))));
        let mut found = Vec::new();
        for (table, seen_by) in std::iter::once((own.clone(), None)).chain(others) {
            let mounted = |entry| Mounted { is_nested: !is_device(&entry), entry, seen_by: seen_by.clone() };
            found.extend(table::with_descendants(&table, is_device).into_iter().map(mounted));
        }
        Ok(found)
    }
}

impl Mounted {
    /// Reads the table again, because another mount may be on top at this path by now.
    fn is_on_top(&self) -> nix::Result<()> {
        let table = table::read(self.seen_by.as_deref().unwrap_or("/proc/self".as_ref())).unwrap_or_default();
        let mut here = table.iter().filter(|entry| entry.point == self.entry.point);
        match (here.clone().any(|entry| *entry == self.entry), here.next_back() == Some(&self.entry)) {
            (false, _) => Err(Errno::EINVAL),
            (true, false) => Err(Errno::EBUSY),
            (true, true) => Ok(()),
        }
    }

    fn unmount(&self) -> io::Result<nix::Result<()>> {
        let this = self.clone();
        run_isolated(&[], move || {
            this.is_on_top()?;
            if let Some(process) = &this.seen_by {
                let namespace = File::open(process.join("ns/mnt")).map_err(|_| Errno::ENOENT)?;
                unshare(CloneFlags::CLONE_FS).and_then(|()| setns(namespace, CloneFlags::CLONE_NEWNS))?;
            }
            // A frozen file system would outlive its last mount, and keep the device.
            if !this.is_nested {
                freeze::thaw(&this.entry.point);
            }
            umount2(&this.entry.point, MntFlags::UMOUNT_NOFOLLOW)
        })
    }
}

/// The `/proc` directory of one process in each other mount namespace.
fn other_namespaces() -> Vec<PathBuf> {
    let namespace = |process: &Path| fs::read_link(process.join("ns/mnt")).ok();
    let mut seen = BTreeSet::from_iter(namespace("/proc/self".as_ref()));
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
    processes.filter(|process| namespace(process).is_some_and(|namespace| seen.insert(namespace))).collect()
}
