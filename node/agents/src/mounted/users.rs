//! Finds and signals the processes that block an unmount, through their working directory, executable or open
//! files.

use std::{
    fmt, fs,
    io::Write,
    os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use rustix::process::{Signal, getppid};
use tasuki_system::process::{self, ProcessId};

use super::table::MountEntry;

/// A process that uses a mount or its device.
#[derive(Clone, Debug)]
pub(super) struct User {
    pub(super) process: ProcessId,
    name: String,
    /// If not, the process only has the device open.
    pub(super) uses_mount: bool,
    /// How many attempts in a row had found this process before.
    pub(super) retries: u32,
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (process {})", self.name, self.process.pid)
    }
}

impl User {
    /// Warns the process on its terminal, if any, and signals it to exit. SIGHUP is for shells.
    pub(super) fn terminate(&self, mount: &Path) {
        tracing::warn!(user = %self, mount = %mount.display(), "terminating a process that blocks an unmount");
        self.write_to_terminal(&format!(
            "\r\ntasuki: {} is being unmounted from this server: terminating {self}\r\n",
            mount.display()
        ));
        for signal in [Signal::HUP, Signal::TERM, Signal::CONT] {
            self.process.signal(signal);
        }
    }

    pub(super) fn kill(&self) {
        tracing::warn!(user = %self, "killing a process that blocks an unmount");
        self.process.signal(Signal::KILL);
    }

    fn write_to_terminal(&self, text: &str) {
        let terminal = PathBuf::from(format!("/proc/{}/fd/2", self.process.pid));
        let is_terminal = fs::read_link(&terminal).is_ok_and(|target| {
            (target.starts_with("/dev/pts") || target.starts_with("/dev/tty"))
                && fs::metadata(&terminal).is_ok_and(|file| file.file_type().is_char_device())
        });
        if is_terminal {
            let mut options = fs::OpenOptions::new();
            // Do not block, and do not make it the controlling terminal.
            let flags = nix::libc::O_NONBLOCK | nix::libc::O_NOCTTY;
            if let Ok(mut terminal) = options.write(true).custom_flags(flags).open(&terminal) {
                let _it_may_be_full = terminal.write_all(text.as_bytes());
            }
        }
    }
}

/// The processes that use these mounts, or have `device` open. Never Tasuki's own, nor PID 1.
pub(super) fn find(mounts: &[MountEntry], device: Option<&Path>) -> Vec<User> {
    // A Btrfs subvolume has its own device number.
    let of_root =
        |mount: &MountEntry| fs::metadata(&mount.point).ok().filter(|_| mount.options.contains("subvol"));
    let numbers: Vec<u64> = mounts
        .iter()
        .flat_map(|it| of_root(it).map(|dir| dir.dev()).into_iter().chain([it.number]))
        .collect();
    let device = device.and_then(|device| fs::metadata(device).ok()).map(|device| device.rdev());
    let is_in_mount = |link: PathBuf| {
        let is_below = |target: PathBuf| mounts.iter().any(|mount| target.starts_with(&mount.point));
        // A container may have another file system under the same name. One that has shut down fails the call.
        fs::read_link(&link).is_ok_and(is_below)
            && fs::metadata(&link).map_or_else(
                |error| error.raw_os_error() == Some(nix::libc::EIO),
                |file| numbers.contains(&file.dev()),
            )
    };
    let is_device = |link: PathBuf| {
        let is_it = |file: fs::Metadata| file.file_type().is_block_device() && Some(file.rdev()) == device;
        fs::read_link(&link).is_ok_and(|target| target.starts_with("/dev"))
            && fs::metadata(&link).is_ok_and(is_it)
    };
    let as_user = |process: ProcessId| {
        let directory = PathBuf::from(format!("/proc/{}", process.pid));
        let links_in =
            |name| fs::read_dir(directory.join(name)).into_iter().flatten().flatten().map(|it| it.path());
        let own_links = ["cwd", "root", "exe"].map(|link| directory.join(link));
        let uses_mount = !mounts.is_empty()
            && links_in("fd").chain(own_links).chain(links_in("map_files")).any(is_in_mount);
        let is_user = uses_mount || device.is_some() && links_in("fd").any(is_device);
        (is_user && !is_mirror_process(&directory)).then(|| {
            let name = fs::read_to_string(directory.join("comm")).unwrap_or_default();
            User { process, name: name.trim().to_owned(), uses_mount, retries: 0 }
        })
    };
    let guard = getppid().map_or(1, |parent| parent.as_raw_nonzero().get());
    let own = i32::try_from(std::process::id()).unwrap_or_default();
    let all = process::all().unwrap_or_default().into_iter().map(|stat| stat.id);
    all.filter(|process| ![1, own, guard].contains(&process.pid)).filter_map(as_user).collect()
}

/// Counts a retry for each of the users that the previous attempt found too.
pub(super) fn count_retries(mut users: Vec<User>, previous: &[User]) -> Vec<User> {
    for user in &mut users {
        user.retries = previous.iter().find(|it| it.process == user.process).map_or(0, |it| it.retries + 1);
    }
    users
}

fn is_mirror_process(directory: &Path) -> bool {
    fs::read(directory.join("cmdline"))
        .is_ok_and(|line| line.split(|byte| *byte == 0).nth(1) == Some(b"__mirror"))
}
