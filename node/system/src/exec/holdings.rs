//! Reads what a process holds: listening sockets, pid files and mounts.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs,
    io::Read as _,
    net::SocketAddr,
    os::{fd::OwnedFd, unix::ffi::OsStrExt as _},
    path::{Path, PathBuf},
};

use rustix::{
    net::{SocketAddrUnix, SocketType, getpeername, getsockname, sockopt},
    process::{PidfdGetfdFlags, pidfd_getfd},
};
use tasuki_core::group::containment::{GroupFootprint, Holding};

use crate::process::ProcessId;

/// A daemon opens its listeners before it accepts connections, so they have low numbers.
const MAX_DESCRIPTORS: usize = 128;

/// The path of its executable, also after a package upgrade has replaced the file.
pub(super) fn executable(pid: i32) -> Option<PathBuf> {
    let path = fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    let bytes = path.as_os_str().as_bytes();
    Some(OsStr::from_bytes(bytes.strip_suffix(b" (deleted)").unwrap_or(bytes)).into())
}

pub(super) fn arguments(pid: i32) -> Vec<String> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&line).split_terminator('\0').map(str::to_owned).collect()
}

/// Whether a process is in the same namespace of this kind as the caller.
pub(super) fn shares_namespace(pid: i32, kind: &str) -> bool {
    let of = |process: &str| fs::read_link(format!("/proc/{process}/ns/{kind}")).ok();
    of(&pid.to_string()) == of("self")
}

/// The pid files in `/run` and one level below it.
pub(super) fn usual_pid_files() -> Vec<PathBuf> {
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
    let paths = entries(Path::new("/run")).flat_map(|entry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => entries(&entry.path()).map(|entry| entry.path()).collect(),
        _ => vec![entry.path()],
    });
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "pid")).collect()
}

/// The pid in each of these files.
pub(super) fn read_pid_files<'a>(paths: impl Iterator<Item = &'a Path>) -> BTreeMap<PathBuf, i32> {
    let read = |path: &Path| {
        fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
        let mut text = String::new();
        fs::File::open(path).ok()?.take(32).read_to_string(&mut text).ok()?;
        text.split_whitespace().next()?.parse().ok()
    };
    paths.filter_map(|path| Some((path.to_owned(), read(path)?))).collect()
}

pub(super) fn of(
    process: ProcessId,
    footprint: &GroupFootprint,
    pid_files: &BTreeMap<PathBuf, i32>,
) -> Vec<Holding> {
    let Some(pidfd) = process.open() else { return Vec::new() };
    let named = pid_files.iter().filter(|(_, pid)| **pid == process.pid);
    let mut holdings: Vec<Holding> = named.map(|(path, _)| Holding::PidFile(path.clone())).collect();
    let mut paths = Vec::from_iter(fs::read_link(format!("/proc/{}/cwd", process.pid)));
    for entry in fs::read_dir(format!("/proc/{}/fd", process.pid))
        .into_iter()
        .flatten()
        .flatten()
        .take(MAX_DESCRIPTORS)
    {
        match fs::read_link(entry.path()) {
            Ok(target) if target.as_os_str().as_bytes().starts_with(b"socket:") => {
                holdings.extend(listener(&pidfd, &entry.file_name()));
            }
            target => paths.extend(target),
        }
    }
    let mount = paths.iter().find_map(|path| footprint.mount_of(path));
    let command = || arguments(process.pid).join(" ");
    holdings.extend(mount.map(|path| Holding::Mount { path: path.to_owned(), command: command() }));
    holdings
}

fn listener(process: &OwnedFd, descriptor: &OsStr) -> Option<Holding> {
    let socket = pidfd_getfd(process, descriptor.to_str()?.parse().ok()?, PidfdGetfdFlags::empty()).ok()?;
    let is_connected = || getpeername(&socket).is_ok();
    let serves = sockopt::socket_acceptconn(&socket).ok()?
        || sockopt::socket_type(&socket).ok()? == SocketType::DGRAM && !is_connected();
    let address = getsockname(&socket).ok().filter(|_| serves)?;
    match SocketAddr::try_from(address.clone()) {
        Ok(address) => (address.port() != 0).then_some(Holding::Listener(address)),
        Err(_) => {
            let address = SocketAddrUnix::try_from(address).ok()?;
            Some(Holding::UnixListener(OsStr::from_bytes(address.path_bytes()?).into()))
        }
    }
}
