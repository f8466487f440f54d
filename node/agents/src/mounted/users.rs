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

/// A process that uses a mount.
#[derive(Clone, Debug)]
pub(super) struct User {
    pub(super) process: ProcessId,
    name: String,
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

/// All users of a mount except this node, its guard and PID 1.
pub(super) fn find(mount: &Path) -> Vec<User> {
    let Ok(device) = fs::metadata(mount).map(|dir| dir.dev()) else { return Vec::new() };
    let guard = getppid().map_or(1, |parent| parent.as_raw_nonzero().get());
    let own = i32::try_from(std::process::id()).unwrap_or_default();
    let all = process::all().unwrap_or_default().into_iter().map(|stat| stat.id);
    let others = all.filter(|process| ![1, own, guard].contains(&process.pid));
    let named = |process: ProcessId| {
        let name = fs::read_to_string(format!("/proc/{}/comm", process.pid)).unwrap_or_default();
        User { process, name: name.trim().to_owned() }
    };
    others.filter(|process| uses_mount(process.pid, mount, device)).map(named).collect()
}

fn uses_mount(pid: i32, mount: &Path, device: u64) -> bool {
    let process = PathBuf::from(format!("/proc/{pid}"));
    // A container may have another file system under the same name.
    let points = |link: PathBuf| {
        fs::read_link(&link).is_ok_and(|target| target.starts_with(mount))
            && fs::metadata(&link).is_ok_and(|file| file.dev() == device)
    };
    let open =
        || fs::read_dir(process.join("fd")).into_iter().flatten().flatten().any(|fd| points(fd.path()));
    let mapped = || {
        let files = fs::read_dir(process.join("map_files")).into_iter().flatten().flatten();
        files.into_iter().any(|file| points(file.path()))
    };
    ["cwd", "root", "exe"].iter().any(|link| points(process.join(link))) || open() || mapped()
}
