//! Mounts a file system, and checks a mount.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use nix::{errno::Errno, mount::MsFlags};
use serde::{Deserialize, Serialize};
use tasuki_system::shared_disk::FileSystem;
use tasuki_volume::device::isolated::run_isolated;

use super::{
    filesystem, ioctls, options,
    release::{Force, unmount_all},
    table::{MountEntry, MountTable},
};

/// Recognises a mount whose device is gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountId {
    id: u32,
    number: u64,
    point: PathBuf,
}

impl MountId {
    pub fn at(dir: &Path) -> Option<Self> {
        MountTable::open().ok()?.listed_at(dir).ok()?.as_ref().map(Self::of)
    }

    fn of(entry: &MountEntry) -> Self {
        Self { id: entry.id, number: entry.number, point: entry.point.clone() }
    }
}

/// Mounts a device, creating the mount point if necessary.
pub fn mount(device: &Path, at: &Path, filesystem: &str, options: &[String]) -> Result<(), String> {
    let mount_point = at.display();
    fs::create_dir_all(at).map_err(|error| format!("cannot create the directory {mount_point}: {error}"))?;
    match self::at(at) {
        Ok(None) => {}
        Ok(Some(other)) => return Err(format!("{} is mounted at {mount_point} already", other.display())),
        Err(error) => return Err(error.to_string()),
    }
    let (flags, data) = options::parse(options);
    let data = (!data.is_empty()).then_some(data);
    let (what, onto, of) = (device.to_owned(), at.to_owned(), filesystem.to_owned());
    let mounted = run_isolated(&[], move || {
        nix::mount::mount(Some(&what), &onto, Some(of.as_str()), flags, data.as_deref())
    });
    let mounted = mounted.map_err(|error| format!("{} cannot be mounted: {error}", device.display()))?;
    mounted.map_err(|error| {
        let hint = match error {
            Errno::EINVAL => match filesystem::too_fine(device) {
                Some(why) => format!(": {why}"),
                None => format!(": no {filesystem} file system is on it, or an option is wrong"),
            },
            Errno::ENODEV => format!(": this kernel has no {filesystem}"),
            Errno::EUCLEAN => ": the file system is damaged".to_owned(),
            _ => String::new(),
        };
        format!("{} cannot be mounted at {mount_point}: {}{hint}", device.display(), error.desc())
    })
}

/// Whether a mirror's mount is still there, even if its device is not.
pub fn is_left(device: &Path, mount: Option<&MountId>) -> io::Result<bool> {
    Ok(MountTable::open()?.entries()?.iter().any(|entry| is_of_mirror(entry, device, mount)))
}

/// Only Tasuki gives out a mirror's name, but Btrfs may show another.
fn is_of_mirror(entry: &MountEntry, device: &Path, mount: Option<&MountId>) -> bool {
    entry.source == device || Some(&MountId::of(entry)) == mount
}

/// Thaws the file system on a mirror's dead device. Its writers could not be killed otherwise.
pub fn thaw_dead(device: &Path, mount: Option<&MountId>) -> io::Result<()> {
    let table = MountTable::open()?;
    let dead = table.entries()?.into_iter().filter(|entry| is_of_mirror(entry, device, mount));
    for root in dead.filter_map(|entry| table.open_root(&entry)) {
        ioctls::thaw(&root);
    }
    Ok(())
}

/// Lazily unmounts a mirror's dead device, even if files on it are open.
pub fn take_off(device: &Path, mount: Option<&MountId>) -> io::Result<()> {
    thaw_dead(device, mount)?; // no path would lead to it afterwards
    let table = MountTable::open()?;
    let entries = table.entries()?;
    for dead in entries.iter().filter(|entry| is_of_mirror(entry, device, mount)) {
        for entry in unmount_all(&table, &entries, dead.number, Force::DetachAll) {
            tracing::info!(mount = %entry.point.display(), "detached the mount of a dead device");
        }
    }
    Ok(())
}

/// The source of the topmost mount at a directory.
pub fn at(dir: &Path) -> io::Result<Option<PathBuf>> {
    Ok(MountTable::open()?.listed_at(dir)?.map(|entry| entry.source))
}

/// Whether the topmost mount at a directory belongs to a file system.
pub fn is_mounted(file_system: &FileSystem, dir: &Path) -> io::Result<bool> {
    Ok(mount_of(file_system, dir)?.is_some())
}

/// Any mount point of a file system.
pub fn anywhere(file_system: &FileSystem) -> Option<PathBuf> {
    let table = MountTable::open().ok()?;
    table
        .entries()
        .ok()?
        .into_iter()
        .find(|entry| table.is_mount_of(entry, file_system))
        .map(|entry| entry.point)
}

/// Whether the mount table lists a file system. Unlike [`anywhere`], it does not ask a Btrfs, whose disk may hang.
pub fn is_listed(file_system: &FileSystem) -> io::Result<bool> {
    let number = file_system.number();
    Ok(MountTable::open()?.entries()?.iter().any(|entry| match file_system.btrfs_uuid() {
        Some(uuid) => {
            entry.kind == "btrfs"
                && FileSystem::on(&entry.source).is_ok_and(|it| it.btrfs_uuid() == Some(uuid))
        }
        None => Some(entry.number) == number,
    }))
}

/// Whether the kernel runs an ext, XFS or Btrfs file system, in any namespace or in none.
pub fn has_superblock(file_system: &FileSystem) -> bool {
    let link =
        |number: u64| format!("/sys/dev/block/{}:{}", rustix::fs::major(number), rustix::fs::minor(number));
    let device = file_system.number().and_then(|number| fs::read_link(link(number)).ok());
    let name = device.as_deref().and_then(Path::file_name);
    file_system.btrfs_uuid().is_some()
        || name.is_some_and(|name| {
            ["/sys/fs/ext4", "/sys/fs/xfs"].iter().any(|all| Path::new(all).join(name).exists())
        })
}

fn mount_of(file_system: &FileSystem, dir: &Path) -> io::Result<Option<MountEntry>> {
    let table = MountTable::open()?;
    Ok(table.listed_at(dir)?.filter(|entry| table.is_mount_of(entry, file_system)))
}

/// Why a disk that was mounted with these options is unusable, if it is. May block.
pub fn problem(file_system: &FileSystem, dir: &Path, options: &[String]) -> Option<String> {
    let what = |problem: &str| Some(format!("{} {problem}", dir.display()));
    // After a shutdown, ext4 and XFS fail this call at once. Linux 6.12 to 6.14 show nothing of it in the options.
    if rustix::fs::getxattr(dir, "trusted.tasuki", &mut [0_u8; 1]) == Err(rustix::io::Errno::IO) {
        return what("has shut down after an error");
    }
    let Some(entry) = mount_of(file_system, dir).ok()? else {
        return Some(format!("the disk is not mounted at {} any more", dir.display()));
    };
    let has = |wanted: &str| entry.options.split(',').any(|option| option == wanted);
    let is_writable = !options::parse(options).0.contains(MsFlags::MS_RDONLY);
    what("has become read-only").filter(|_| is_writable && (has("ro") || has("emergency_ro")))
}
