//! Finds the users of a block device, for messages and so that a device in use is not removed.

use std::{
    fmt,
    fs::{self, OpenOptions},
    io,
    os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt},
    path::Path,
};

use nix::libc;
use tasuki_core::internal::mount_table;

/// One user of a block device.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DeviceUser {
    /// A mount point, in any namespace.
    Mount(String),
    /// Another process that has it open.
    Process {
        name: String,
        pid: String,
    },
    /// A device stacked on it.
    Holder(String),
    Swap,
    /// An exclusive holder that `/proc` and `/sys` do not show.
    Hidden,
}

impl DeviceUser {
    /// Whether it may go away by itself, as a brief open does.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::Process { .. })
    }
}

impl fmt::Display for DeviceUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mount(path) => write!(f, "mounted at {path}"),
            Self::Process { name, pid } => write!(f, "open in {name} (process {pid})"),
            Self::Holder(device) => write!(f, "below {device}"),
            Self::Swap => f.write_str("swap"),
            Self::Hidden => f.write_str("held exclusively by a user that is not visible from here"),
        }
    }
}

/// Describes each user: mounts in any namespace, stacked devices, swap, and other processes that have it
/// open. Reads `/proc` and `/sys`.
///
/// # Errors
/// If the device cannot be examined.
pub fn who_uses(node: &Path) -> io::Result<Vec<String>> {
    Ok(find_users(node)?.iter().map(ToString::to_string).collect())
}

pub(super) fn find_users(node: &Path) -> io::Result<Vec<DeviceUser>> {
    let meta = fs::metadata(node)?;
    let (major, minor) = (libc::major(meta.rdev()), libc::minor(meta.rdev()));
    let mut users = Vec::new();
    let own = std::process::id().to_string();
    for process in fs::read_dir("/proc")?.flatten() {
        let id = process.file_name().to_string_lossy().into_owned();
        if !id.bytes().all(|byte| byte.is_ascii_digit()) {
            continue;
        }
        // A process may exit during the scan.
        for mount in mounts(&process.path(), meta.rdev(), node) {
            let user = DeviceUser::Mount(mount);
            if !users.contains(&user) {
                users.push(user);
            }
        }
        if id != own && has_open(&process.path(), meta.rdev()) {
            let name = read_or_empty(process.path().join("comm"));
            users.push(DeviceUser::Process { name: name.trim().to_owned(), pid: id });
        }
    }
    let holders = format!("/sys/dev/block/{major}:{minor}/holders");
    for holder in fs::read_dir(holders).into_iter().flatten().flatten() {
        users.push(DeviceUser::Holder(holder.file_name().to_string_lossy().into_owned()));
    }
    let swaps = read_or_empty("/proc/swaps");
    if swaps.lines().any(|line| line.split_whitespace().next().is_some_and(|path| Path::new(path) == node)) {
        users.push(DeviceUser::Swap);
    }
    if users.is_empty() && is_held_exclusively(node)? {
        users.push(DeviceUser::Hidden);
    }
    Ok(users)
}

/// A name that is not UTF-8 must not hide the other lines.
fn read_or_empty(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// Some file systems have their own device number, so the source is compared too.
fn mounts(process: &Path, number: u64, node: &Path) -> Vec<String> {
    let table = fs::read(process.join("mountinfo")).unwrap_or_default();
    let ours = mount_table::parse(&table).filter(|mount| mount.number == number || mount.source == node);
    ours.map(|mount| mount.point.display().to_string()).collect()
}

/// Only stats files under `/dev`: others may be on unresponsive servers.
fn has_open(process: &Path, rdev: u64) -> bool {
    fs::read_dir(process.join("fd")).into_iter().flatten().flatten().any(|descriptor| {
        fs::read_link(descriptor.path()).is_ok_and(|target| target.starts_with("/dev"))
            && fs::metadata(descriptor.path())
                .is_ok_and(|meta| meta.file_type().is_block_device() && meta.rdev() == rdev)
    })
}

/// Whether a mount, a stacked device or swap holds it exclusively, which fails an `O_EXCL` open.
fn is_held_exclusively(node: &Path) -> io::Result<bool> {
    match OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(node) {
        Ok(_) => Ok(false),
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(true),
        // Nothing is attached to it any more.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENXIO | libc::ENODEV | libc::ENOENT)) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
