//! Finds and signals the processes that hold a file system: by their root, working directory, program, open files or
//! mappings. A file counts by its device number or its mount's id, never by its name.

use std::{
    fmt, fs,
    io::Write,
    os::unix::fs::{FileTypeExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{AtFlags, CWD, FileType, StatxFlags, makedev, statx},
    process::{Signal, getppid},
};
use tasuki_system::{
    process::{self, ProcessId},
    shared_disk::FileSystem,
};

use super::{ioctls, table::MountTable};

/// A process that holds a file system or its device.
#[derive(Clone, Debug)]
pub(super) struct User {
    pub(super) process: ProcessId,
    name: String,
    /// A link in `/proc` to one of its files there. Without one, it only has the device open.
    pub(super) file: Option<PathBuf>,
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

/// The users of a file system, which has at least these mounts, and those of its device if `with_device`. Never Tasuki's
/// own processes, nor PID 1.
pub(super) fn find(file_system: &FileSystem, mounts: &[u32], with_device: bool) -> Vec<User> {
    let (number, Ok(table)) = (file_system.number(), MountTable::open()) else { return Vec::new() };
    // Cached attributes suffice, and a hung network file system blocks no request for them.
    let attributes = |link: &Path| statx(CWD, link, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE);
    let is_on_it = |link: &PathBuf| match attributes(link) {
        Ok(it) if file_system.btrfs_uuid().is_none() => {
            Some(makedev(it.stx_dev_major, it.stx_dev_minor)) == number
        }
        // Each Btrfs subvolume has its own number, and an XFS that has shut down fails the call.
        _ => table.id_at(link).is_some_and(|id| mounts.contains(&id)),
    };
    if is_on_it(&"/".into()) {
        return Vec::new(); // a wrong device name must not end every process of the server
    }
    let is_device = |link: PathBuf| {
        attributes(&link).is_ok_and(|it| {
            FileType::from_raw_mode(it.stx_mode.into()) == FileType::BlockDevice
                && Some(makedev(it.stx_rdev_major, it.stx_rdev_minor)) == number
        })
    };
    let guard = getppid().map_or(1, |parent| parent.as_raw_nonzero().get());
    let spared = [1, guard, i32::try_from(std::process::id()).unwrap_or_default()];
    let as_user = |directory: PathBuf| {
        let pid = directory.file_name()?.to_str()?.parse().ok().filter(|pid| !spared.contains(pid))?;
        let process = process::stat(pid)?.id;
        // A killed process may have only its blocked thread left.
        let thread = entries(&directory.join("task")).find(|it| it.join("cwd").read_link().is_ok())?;
        let links = ["cwd", "root", "exe"].map(|link| thread.join(link)).into_iter();
        let file = links
            .chain(entries(&thread.join("fd")))
            .chain(entries(&directory.join("map_files")))
            .find(is_on_it);
        let is_user = file.is_some() || with_device && entries(&thread.join("fd")).any(is_device);
        (is_user && !is_mirror_process(&directory)).then(|| {
            let name = fs::read(directory.join("comm")).unwrap_or_default();
            let name = String::from_utf8_lossy(&name);
            User { process, name: name.trim().to_owned(), file }
        })
    };
    entries("/proc".as_ref()).filter_map(as_user).collect()
}

/// Thaws a file system that has no mount, as after `umount --lazy`, through one of its users.
pub(super) fn thaw_through(users: &[User], file_system: &FileSystem) -> bool {
    let mut files = users.iter().filter_map(|user| ioctls::open(user.file.as_ref()?));
    // The process may have opened another file under that link since.
    let file =
        files.find(|file| rustix::fs::fstat(file).is_ok_and(|it| Some(it.st_dev) == file_system.number()));
    file.as_ref().is_some_and(ioctls::thaw)
}

/// Things that name a path below a mount point, and hold it without an open file. They are only guesses, for a message.
pub(super) fn suspects(mount: &Path) -> Vec<String> {
    let prefix = mount.join("").display().to_string();
    let named_in = |what: &str, file: &Path| {
        let text = String::from_utf8_lossy(&fs::read(file).ok()?).into_owned();
        text.split_whitespace()
            .find(|word| word.starts_with(&prefix))
            .map(|path| format!("the {what} {path}"))
    };
    let listed = [("Unix socket", "/proc/net/unix"), ("swap file", "/proc/swaps")];
    let listed = listed.into_iter().filter_map(|(what, file)| named_in(what, file.as_ref()));
    let loops = entries("/sys/block".as_ref())
        .filter_map(|it| named_in("loop device on", &it.join("loop/backing_file")));
    let mounts = MountTable::open().and_then(|table| table.entries()).unwrap_or_default();
    let overlays = mounts.iter().filter(|it| it.kind == "overlay" && it.options.contains(&prefix));
    listed.chain(loops).chain(overlays.map(|it| format!("the overlay at {}", it.point.display()))).collect()
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn is_mirror_process(directory: &Path) -> bool {
    fs::read(directory.join("cmdline"))
        .is_ok_and(|line| line.split(|byte| *byte == 0).nth(1) == Some(b"__mirror"))
}
