//! What a disk needs: its device or areas, its mount point, and the kernel's drivers. No check opens a device, which could
//! hang or make a start fail.

use std::{
    fs::{self, Metadata},
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use nix::unistd::User;
use rustix::{
    fs::{Access, access, major, minor, statvfs},
    io::Errno,
};
use tasuki_core::{
    config::DeviceBackend,
    internal::rehearsal::{Account, Part},
};
use tasuki_storage::volume::full_thin_pool_under;
use tasuki_system::shared_disk::FileSystem;
use tasuki_volume::device::{isolated::run_isolated, probe::probe};

use super::{
    Objection,
    need::{Answer, Fact, Need, check_writable, is_on_disk, metadata, read_value},
};
use crate::mounted::{filesystem, mounts};

/// What the check and the mount of a file system need, apart from the device and the mount point.
pub(crate) fn file_system(kind: &str, is_checked: bool) -> impl Iterator<Item = Need> + use<> {
    let fsck = filesystem::checker(kind).filter(|_| is_checked).map(|(program, _)| {
        Need::new(Part::Program, format!("the program {program}"), move |_| {
            let missing = || format!("there is no program {program}; install the file system's tools");
            let found = filesystem::is_installed(&program).then_some(Fact::Nothing);
            found.ok_or_else(|| Objection::failed(Part::Program, missing()))
        })
    });
    let kind = kind.to_owned();
    let driver =
        Need::new(Part::Server, format!("the kernel's support for {kind}"), move |_| check_driver(&kind));
    fsck.into_iter().chain([driver])
}

fn check_driver(kind: &str) -> Answer {
    let loaded = read_value("/proc/filesystems").unwrap_or_default();
    if loaded.split_whitespace().any(|word| word == kind) {
        return Ok(Fact::Nothing);
    }
    match lists_module("modules.alias", &format!("alias fs-{kind} ")) {
        Some(true) => Ok(Fact::Nothing),
        Some(false) => Err(Objection::failed(
            Part::Server,
            format!("the kernel has no {kind} file system; install the kernel's module for it"),
        )),
        None => Err(Objection::doubtful(
            Part::Server,
            format!(
                "the kernel has not loaded {kind}, and its modules are not listed here; `modprobe {kind}`"
            ),
        )),
    }
}

/// Whether an index of the running kernel's modules has an entry. `None` without that index, as in a container.
fn lists_module(index: &str, entry: &str) -> Option<bool> {
    let release = read_value("/proc/sys/kernel/osrelease").ok()?;
    Some(fs::read_to_string(format!("/lib/modules/{release}/{index}")).ok()?.contains(entry))
}

/// The driver that presents a mirrored disk as a block device.
pub(crate) fn backend(wanted: Option<DeviceBackend>) -> Need {
    let name = wanted.map_or_else(|| "any".to_owned(), |backend| format!("the {backend:?}").to_lowercase());
    Need::new(Part::Server, format!("{name} backend"), move |_| {
        // A start loads this driver if the configuration names it.
        if wanted == Some(DeviceBackend::Ublk)
            && !Path::new("/sys/module/ublk_drv").exists()
            && lists_module("modules.dep", "/ublk_drv.ko") != Some(false)
        {
            return Ok(Fact::Nothing);
        }
        let mut backends = probe();
        backends.retain(|it| wanted.is_none_or(|wanted| wanted == it.backend));
        if backends.iter().any(|it| it.missing.is_none()) {
            return Ok(Fact::Nothing);
        }
        // Every kernel can have the loop backend, so its remedy is the most useful.
        backends.sort_by_key(|it| it.backend != DeviceBackend::Loop);
        let why = backends.into_iter().find_map(|it| it.missing).unwrap_or_default();
        let text =
            format!("the kernel cannot present a mirrored disk: {why}; provide that, or change `backend`");
        Err(Objection::failed(Part::Server, text))
    })
}

/// The mount point of a disk that is not up here. A start creates it if necessary.
pub(crate) fn mount_point(path: &Path, device: PathBuf) -> Need {
    let (name, path) =
        (format!("the mount point {} of {}", path.display(), device.display()), path.to_owned());
    let check = move |all: &[PathBuf]| {
        let others: Vec<PathBuf> = all.iter().filter(|other| **other != path).cloned().collect();
        if is_on_disk(&path, &others) {
            return Ok(Fact::Nothing);
        }
        let failed = |text| Err(Objection::failed(Part::Server, text));
        match mounts::at(&path) {
            // A start has begun meanwhile.
            Ok(Some(source)) if source.file_name() == device.file_name() => return Ok(Fact::Nothing),
            Ok(Some(source)) => {
                return failed(format!(
                    "{} is mounted at {} already; unmount it",
                    source.display(),
                    path.display()
                ));
            }
            _ => {}
        }
        let is_absent = |path: &&Path| matches!(metadata(Part::Server, path), Ok(None)) && !path.is_symlink();
        let nearest = path.ancestors().find(|path| !is_absent(path)).unwrap_or(&path);
        if !metadata(Part::Server, nearest)?.is_some_and(|found| found.is_dir()) {
            return failed(format!(
                "{} is not a directory; remove it, or correct `mount`",
                nearest.display()
            ));
        }
        if nearest != path {
            check_writable(Part::Server, nearest).map_err(|why| Objection {
                text: format!("the mount point {} cannot be created: {}", path.display(), why.text),
                ..why
            })?;
        }
        Ok(Fact::Nothing)
    };
    Need::new(Part::Server, name, check).providable()
}

pub(crate) fn shared_device(path: &Path, is_written: bool) -> Need {
    let (name, path) = (format!("the device {}", path.display()), path.to_owned());
    let check = move |_: &[PathBuf]| match metadata(Part::Disk, &path)? {
        Some(found) if found.file_type().is_block_device() => check_device(&path, &found, is_written),
        Some(_) => unusable(&path, "is not a block device; correct `device`"),
        None => unusable(&path, "does not exist; attach the disk, or correct `device`"),
    };
    Need::new(Part::Disk, name, check).providable()
}

/// One area of a mirrored disk's replica. `is_created` if a missing file is created for a new replica.
pub(crate) fn area(key: &'static str, path: PathBuf, is_created: bool) -> Need {
    Need::new(Part::Disk, format!("the {key} area {}", path.display()), move |_| {
        let Some(found) = metadata(Part::Disk, &path)? else {
            let text =
                format!("the {key} area {} does not exist; restore it, or correct `{key}`", path.display());
            let is_device = path.starts_with("/dev") && !path.starts_with("/dev/shm");
            let may_appear = is_created && !is_device && path.parent().is_some_and(Path::is_dir);
            return Err(if may_appear {
                Objection::doubtful(Part::Disk, text)
            } else {
                Objection::failed(Part::Disk, text)
            });
        };
        if found.file_type().is_block_device() {
            check_device(&path, &found, true)?;
            return match full_thin_pool_under(&path) {
                Some(pool) => {
                    unusable(&path, &format!("is in the thin pool {pool}, which is full; extend that pool"))
                }
                None => Ok(Fact::Nothing),
            };
        }
        if !found.is_file() {
            return unusable(&path, &format!("is neither a file nor a block device; correct `{key}`"));
        }
        if access(&path, Access::WRITE_OK) == Err(Errno::ROFS) {
            return unusable(&path, "is on a read-only file system; repair or remount that file system");
        }
        // Only a sparse file needs more space.
        let real = fs::canonicalize(&path).ok().filter(|_| found.blocks() * 512 < found.len());
        if let Some(directory) = real.as_deref().and_then(Path::parent) {
            check_writable(Part::Disk, directory)?;
        }
        Ok(Fact::Nothing)
    })
}

/// Asks sysfs, which does not wait for the drive.
fn check_device(path: &Path, device: &Metadata, is_written: bool) -> Answer {
    let directory = format!("/sys/dev/block/{}:{}", major(device.rdev()), minor(device.rdev()));
    let has = |file: &str, value: &str| read_value(format!("{directory}/{file}")).is_ok_and(|it| it == value);
    // A partition has the state of its disk.
    let is_in = |state: &str| has("device/state", state) || has("../device/state", state);
    if has("size", "0") || is_in("offline") || is_in("transport-offline") {
        unusable(path, "is offline; check the drive and the path to it")
    } else if is_written && has("ro", "1") {
        unusable(path, "is read-only; make it writable")
    } else {
        Ok(Fact::Nothing)
    }
}

fn unusable(path: &Path, problem: &str) -> Answer {
    Err(Objection::failed(Part::Disk, format!("{} {problem}", path.display())))
}

/// How full a disk is that is up here.
pub(crate) fn usage(device: PathBuf, mount: &Path) -> Need {
    let (name, mount) = (format!("the usage of {}", mount.display()), mount.to_owned());
    let measure = move || {
        let file_system = FileSystem::on(&device).ok()?;
        let is_mounted = || mounts::is_mounted(&file_system, &mount).unwrap_or(false);
        // Before and after, because a start or a stop may run meanwhile.
        let path = is_mounted().then(|| mount.clone())?;
        let look = move || statvfs(&path).ok().zip(fs::metadata(&path).ok());
        let (space, root) = run_isolated(&[], look).ok()?.filter(|_| is_mounted())?;
        let blocks = percent(space.f_blocks.saturating_sub(space.f_bfree), space.f_bavail);
        let inodes = percent(space.f_files.saturating_sub(space.f_ffree), space.f_ffree);
        let user = User::from_uid(root.uid().into()).ok().flatten().filter(|user| !user.uid.is_root());
        let user = user.map(|it| Account { user: it.name, uid: it.uid.as_raw(), gid: it.gid.as_raw() });
        Some(Fact::Usage { percent: blocks.max(inodes), uid: root.uid(), user })
    };
    Need::new(Part::Disk, name, move |_| Ok(measure().unwrap_or(Fact::Nothing)))
}

/// Like `df`, it rounds up and leaves out what is reserved for root.
fn percent(used: u64, available: u64) -> u8 {
    let (used, available) = (u128::from(used), u128::from(available));
    u8::try_from((used * 100).div_ceil((used + available).max(1))).unwrap_or(100)
}
