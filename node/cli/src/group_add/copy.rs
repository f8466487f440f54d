//! Copies a service's directory onto its new mirrored disk, and sets the directory aside.

use std::{
    fs::{self, File, Permissions},
    io,
    os::{
        fd::AsRawFd as _,
        unix::fs::{MetadataExt as _, PermissionsExt as _},
    },
    path::{Path, PathBuf},
    pin::pin,
    process::Stdio,
    time::Duration,
};

use rustix::fs::{CWD, RenameFlags, fstatvfs, renameat_with, syncfs};
use tasuki_core::internal::takeover::Staged;
use tasuki_render::mirror::bytes;
use tasuki_system::internal::tree::{users_of, walk};
use tokio::{process::Command, time::timeout};

use crate::wait::ProgressLine;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// A file on the disk from before its copy begins until the old directory is set aside.
const MARKER: &str = ".tasuki-unfinished-copy";

/// The root of the new disk's file system. All work goes through its open directory: if the disk were unmounted
/// meanwhile, its path would lead to this server's own drive.
pub(super) struct Staging<'a> {
    root: File,
    /// The takeover's lock, which the programs inherit.
    lock: &'a File,
}

impl<'a> Staging<'a> {
    /// Fails unless `device` is mounted at `directory`.
    pub fn open(directory: &Path, device: &Path, lock: &'a File) -> io::Result<Self> {
        let root = File::open(directory)?;
        if root.metadata()?.dev() != fs::metadata(device)?.rdev() {
            return Err(io::Error::other(format!(
                "{} is not mounted at {}",
                device.display(),
                directory.display()
            )));
        }
        Ok(Self { root, lock })
    }

    pub fn content(&self) -> io::Result<Staged> {
        let names =
            fs::read_dir(self.path())?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        Ok(match names.iter().any(|name| name == MARKER) {
            true => Staged::UnfinishedCopy,
            false if names.iter().all(|name| name == "lost+found") => Staged::Nothing,
            false => Staged::Data,
        })
    }

    /// From now on, no takeover empties the disk. This closes its directory, or the disk's stop would end this process.
    pub fn finish(self) -> io::Result<()> {
        fs::remove_file(self.path().join(MARKER))?;
        Ok(syncfs(&self.root)?)
    }

    /// Removes what an earlier attempt has copied, and checks that there is room for `needed` bytes.
    pub async fn prepare(&self, needed: u64) -> io::Result<()> {
        // The copy gets the directory's own permissions only at its end.
        self.root.set_permissions(Permissions::from_mode(0o700))?;
        File::create(self.path().join(MARKER))?;
        syncfs(&self.root)?;
        let marker = format!("./{MARKER}");
        self.run(Command::new("find").args([
            ".",
            "-xdev",
            "-mindepth",
            "1",
            "!",
            "-path",
            &marker,
            "-delete",
        ]))
        .await?;
        match self.free()? {
            free if free < needed => Err(io::Error::other(format!(
                "the data takes {}, but the new file system has room for {}",
                bytes(needed),
                bytes(free)
            ))),
            _ => Ok(()),
        }
    }

    /// Copies a directory that nothing uses. Returns when the copy is complete and durable.
    pub async fn fill(&self, source: &Path, total: u64, progress: &mut ProgressLine) -> io::Result<()> {
        ensure_unused(source)?;
        let (before, free) = (Tally::of(source)?, self.free()?);
        // `--archive` alone drops the extended attributes that do not fit, such as Samba's ACLs.
        let mut command = Command::new("cp");
        let mut copy = pin!(
            self.run(command.args(["--archive", "--preserve=xattr", "--"]).arg(source.join(".")).arg("."))
        );
        loop {
            if let Ok(done) = timeout(PROGRESS_INTERVAL, &mut copy).await {
                break done?;
            }
            let copied = free.saturating_sub(self.free()?).min(total);
            progress.show(&format!("copied {} of {}", bytes(copied), bytes(total)));
        }
        progress.show("flushing the copy to both servers");
        syncfs(&self.root)?;
        ensure_unused(source)?;
        if Tally::of(source)? != before {
            return Err(io::Error::other(format!("{} has changed during the copy", source.display())));
        }
        // The marker is one more entry.
        let copied = Tally::of(&self.path().join("."))?;
        if (copied.entries, copied.bytes) != (before.entries + 1, before.bytes) {
            return Err(io::Error::other(format!("the copy of {} is incomplete", source.display())));
        }
        Ok(())
    }

    fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.root.as_raw_fd()).into()
    }

    /// Without the blocks that only root may use.
    fn free(&self) -> io::Result<u64> {
        let usage = fstatvfs(&self.root)?;
        Ok(usage.f_bavail * usage.f_frsize)
    }

    async fn run(&self, command: &mut Command) -> io::Result<()> {
        command
            .current_dir(self.path())
            .stdin(self.lock.try_clone()?)
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let done = command.spawn()?.wait_with_output().await?;
        let complaint = String::from_utf8_lossy(&done.stderr);
        match complaint.lines().next() {
            _ if done.status.success() => Ok(()),
            Some(line) => Err(io::Error::other(line)),
            None => Err(io::Error::other(format!(
                "{}: {}",
                command.as_std().get_program().display(),
                done.status
            ))),
        }
    }
}

/// Renames the directory durably, and never onto another.
pub(super) fn set_aside(directory: &Path, to: &Path) -> io::Result<()> {
    renameat_with(CWD, directory, CWD, to, RenameFlags::NOREPLACE)?;
    File::open(to.join(".."))?.sync_all()
}

fn ensure_unused(directory: &Path) -> io::Result<()> {
    match &users_of(walk(directory).flatten().map(|(_, metadata)| metadata), None)[..] {
        [] => Ok(()),
        users => {
            Err(io::Error::other(format!("{} is still used by {}", directory.display(), users.join(", "))))
        }
    }
}

/// Enough about a directory tree to notice a change.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    entries: u64,
    /// The lengths of its files.
    bytes: u64,
    /// The sum of all change times, which no write leaves as it was.
    changes: i128,
}

impl Tally {
    fn of(directory: &Path) -> io::Result<Self> {
        walk(directory).try_fold(Self::default(), |tally, entry| {
            let (_, metadata) = entry?;
            let changed = i128::from(metadata.ctime()) * 1_000_000_000 + i128::from(metadata.ctime_nsec());
            Ok(Self {
                entries: tally.entries + 1,
                bytes: tally.bytes + if metadata.is_file() { metadata.len() } else { 0 },
                changes: tally.changes + changed,
            })
        })
    }
}
