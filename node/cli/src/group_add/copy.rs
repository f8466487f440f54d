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
use tasuki_core::internal::takeover::{FINISHED_COPY, UNFINISHED_COPY};
use tasuki_render::mirror::bytes;
use tasuki_system::internal::tree::{users_of, walk};
use tokio::{process::Command, time::timeout};

use crate::wait::ProgressLine;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The root of the new disk's file system. All work goes through its open directory: if the disk were unmounted
/// meanwhile, its path would lead to this server's own drive.
pub(super) struct NewDisk<'a> {
    root: File,
    /// The takeover's lock, which the programs inherit.
    lock: &'a File,
}

impl<'a> NewDisk<'a> {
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

    /// The names at its root, without the empty `lost+found` that `mkfs` has made.
    pub fn names(&self) -> io::Result<Vec<String>> {
        // MariaDB would take it for a database.
        let _it_has_files_or_is_gone = fs::remove_dir(self.path().join("lost+found"));
        fs::read_dir(self.path())?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    /// From now on, no takeover deletes the copy.
    pub fn commit(&self) -> io::Result<()> {
        renameat_with(&self.root, UNFINISHED_COPY, &self.root, FINISHED_COPY, RenameFlags::NOREPLACE)?;
        self.root.sync_all()
    }

    /// Moves a finished copy up to the root, or what is left of it. This closes the disk's directory, or the disk's stop
    /// would end this process.
    pub async fn finish(self) -> io::Result<()> {
        let copy = self.path().join(FINISHED_COPY);
        if copy.try_exists()? {
            for entry in fs::read_dir(&copy)?.collect::<io::Result<Vec<_>>>()? {
                renameat_with(CWD, entry.path(), &self.root, entry.file_name(), RenameFlags::NOREPLACE)?;
            }
            // The directory is empty now, so this copies only its owner, mode and ACLs.
            run(&mut copy_command(Path::new(FINISHED_COPY)), &self.path(), self.lock).await?;
            fs::remove_dir(copy)?;
        }
        Ok(syncfs(&self.root)?)
    }

    /// Removes what an earlier attempt has copied, and checks that there is room for `needed` bytes.
    pub async fn prepare(&self, needed: u64) -> io::Result<()> {
        // The root gets the directory's own permissions only at the end.
        self.root.set_permissions(Permissions::from_mode(0o700))?;
        let mut remove = Command::new("rm");
        run(remove.args(["-rf", "--one-file-system", UNFINISHED_COPY]), &self.path(), self.lock).await?;
        fs::create_dir(self.path().join(UNFINISHED_COPY))?;
        syncfs(&self.root)?;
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
        let (mut command, target) = (copy_command(source), self.path().join(UNFINISHED_COPY));
        let mut copy = pin!(run(&mut command, &target, self.lock));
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
        let copied = Tally::of(&target)?;
        if (copied.entries, copied.bytes) != (before.entries, before.bytes) {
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
}

/// Copies a directory's entries and attributes into the working directory.
fn copy_command(source: &Path) -> Command {
    let mut command = Command::new("cp");
    // `--archive` alone drops the extended attributes that do not fit, such as Samba's ACLs.
    command.args(["--archive", "--preserve=xattr", "--"]).arg(source.join(".")).arg(".");
    command
}

async fn run(command: &mut Command, directory: &Path, lock: &File) -> io::Result<()> {
    command.current_dir(directory).stdin(lock.try_clone()?).stderr(Stdio::piped()).kill_on_drop(true);
    let done = command.spawn()?.wait_with_output().await?;
    let complaint = String::from_utf8_lossy(&done.stderr);
    match complaint.lines().next() {
        _ if done.status.success() => Ok(()),
        Some(line) => Err(io::Error::other(line)),
        None => {
            Err(io::Error::other(format!("{}: {}", command.as_std().get_program().display(), done.status)))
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
