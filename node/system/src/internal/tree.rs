//! Walks a directory tree, and finds out who uses it.

use std::{
    collections::{BTreeSet, HashSet},
    fs::{self, Metadata},
    io::{self, ErrorKind},
    iter,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};
use tasuki_core::internal::mount_table;

/// `root` and everything below it, without following symbolic links. It passes over what is removed meanwhile, and so a
/// `root` that does not exist is empty.
pub fn walk(root: &Path) -> impl Iterator<Item = io::Result<(PathBuf, Metadata)>> + use<> {
    let mut pending = vec![root.to_owned()];
    iter::from_fn(move || {
        loop {
            let path = pending.pop()?;
            match visit(&path, &mut pending) {
                Ok(metadata) => return Some(Ok((path, metadata))),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    return Some(Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))));
                }
            }
        }
    })
}

fn visit(path: &Path, pending: &mut Vec<PathBuf>) -> io::Result<Metadata> {
    let metadata = fs::symlink_metadata(path)?;
    if metadata.is_dir() {
        for entry in fs::read_dir(path)? {
            pending.push(entry?.path());
        }
    }
    Ok(metadata)
}

/// The mount points at or below a directory.
///
/// # Errors
/// If the mount table cannot be read.
pub fn mounts_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let table = fs::read("/proc/self/mountinfo")?;
    Ok(mount_table::parse(&table).map(|it| it.point).filter(|point| point.starts_with(directory)).collect())
}

/// A file's device and inode. Its path would be another in a container.
type FileId = (u64, u64);

/// The processes that have one of these files open, and the bind mounts of these files, in words. It passes over the
/// processes of the systemd unit `except`, and their mounts.
#[must_use]
pub fn users_of(files: impl Iterator<Item = Metadata>, except: Option<&str>) -> Vec<String> {
    let files: HashSet<FileId> = files.map(|file| (file.dev(), file.ino())).collect();
    let devices: BTreeSet<u64> = files.iter().map(|(device, _)| *device).collect();
    let is_one = |path: &Path| id_of(path).is_some_and(|id| files.contains(&id));
    let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut namespaces = BTreeSet::new();
    let user = |process: PathBuf| {
        let pid: u32 = process.file_name()?.to_str()?.parse().ok()?;
        let cgroup = fs::read_to_string(process.join("cgroup")).ok()?;
        if cgroup.split(['/', '\n']).any(|part| Some(part) == except) {
            return None;
        }
        let name = format!("{} ({pid})", fs::read_to_string(process.join("comm")).ok()?.trim());
        if entries(&process.join("fd")).any(|file| is_one(&file)) {
            return Some(name);
        }
        let is_new = namespaces.insert(fs::read_link(process.join("ns/mnt")).ok()?);
        let table = is_new.then(|| fs::read(process.join("mountinfo")).ok())??;
        let mut points =
            mount_table::parse(&table).filter(|it| devices.contains(&it.number)).map(|it| it.point);
        let point = points
            .find(|point| is_one(&process.join("root").join(point.strip_prefix("/").unwrap_or(point))))?;
        Some(format!("the mount at {} of {name}", point.display()))
    };
    entries(Path::new("/proc")).filter_map(user).collect()
}

/// It does not ask the server of a network file system, which may hang.
fn id_of(path: &Path) -> Option<FileId> {
    let found = statx(CWD, path, AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT, StatxFlags::INO).ok()?;
    Some((makedev(found.stx_dev_major, found.stx_dev_minor), found.stx_ino))
}
