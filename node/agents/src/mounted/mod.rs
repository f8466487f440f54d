//! Checks, mounts and unmounts file systems for the disk agents. An unmount has a deadline, and can kill the
//! processes that block it.

pub(super) mod filesystem;
mod ioctls;
pub(super) mod mounts;
mod options;
mod release;
mod table;
mod users;

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tasuki_actors::ports::AgentError;
use tasuki_core::{
    config::MountUsers,
    group::unmount::{Hold, RETRY_INTERVAL, Unmount},
    ids::{GroupName, ResourceName},
};
use tasuki_system::{
    confinement::Confinement, isolation::IsolationLock, layout::Layout, process::ProcessId,
    shared_disk::FileSystem,
};
use tasuki_volume::device::isolated::run_isolated;
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, timeout_at},
};

pub(super) use self::ioctls::drop_cache;
use self::{
    release::{Force, Release, Remainder},
    table::MountTable,
    users::User,
};

/// A stop reports no more than this, however often its users are restarted.
const MAX_REMARKS: usize = 20;
/// An attempt to unmount that had less time than this says nothing about the disk.
const SLOW_UNMOUNT: Duration = Duration::from_secs(1);
/// How often a mounted disk checks itself.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A disk to unmount.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disk<'a> {
    pub(super) device: &'a Path,
    pub(super) file_system: &'a FileSystem,
    pub(super) mount: Option<&'a Path>,
    /// A mirror's device is removed next. So a process that has it open is in the way too, whereas that of a shared disk
    /// may be a path checker. And a mirror that cannot be released is cut off.
    pub(super) is_mirror: bool,
}

/// The result of one attempt to unmount.
struct Attempt {
    proof: io::Result<()>,
    remainder: Remainder,
    users: Vec<User>,
}

impl Attempt {
    /// Blocks.
    fn make(release: &Release, is_mirror: bool) -> io::Result<Self> {
        let mut remainder = release.in_own_namespace()?;
        let mut proof = prove_released(&release.file_system);
        if proof.is_err() {
            release.in_other_namespaces(&mut remainder);
            proof = prove_released(&release.file_system);
        }
        let mut attempt = Self { proof, remainder, users: Vec::new() };
        if is_mirror || !attempt.has_succeeded() {
            let mounts: Vec<u32> = attempt.remainder.mounts.iter().map(|(id, _)| *id).collect();
            attempt.users = users::find(&release.file_system, &mounts, is_mirror);
            users::thaw_through(&attempt.users, &release.file_system);
        }
        Ok(attempt)
    }

    fn has_succeeded(&self) -> bool {
        self.proof.is_ok() && self.remainder.mounts.is_empty() && self.users.is_empty()
    }

    /// Names what holds the disk, as far as that is known.
    fn holder(&self, mount: Option<&Path>) -> String {
        if !self.users.is_empty() {
            return names(&self.users);
        }
        if let Some(error) = self.proof.as_ref().err().filter(|it| it.kind() != io::ErrorKind::ResourceBusy) {
            return format!("the kernel, perhaps: its device cannot be opened ({error})");
        }
        let mut suspects = mount.map(users::suspects).unwrap_or_default();
        if suspects.is_empty() {
            suspects.extend(self.remainder.mounts.first().map(|(_, mount)| format!("the mount at {mount}")));
        }
        match suspects.join(" or ").as_str() {
            "" => "the kernel".to_owned(),
            suspects => format!("the kernel, probably for {suspects}"),
        }
    }
}

/// The mounts of one disk agent.
#[derive(Debug)]
pub(super) struct Mounts {
    confinement: Confinement,
    isolation: IsolationLock,
    /// Held during a mount, which continues even if its start is cancelled. An unmount must wait for it.
    mount_locks: Mutex<BTreeMap<ResourceName, Arc<tokio::sync::Mutex<()>>>>,
}

impl Mounts {
    pub(super) fn new(layout: &Layout, confinement: Confinement) -> Self {
        Self { confinement, isolation: IsolationLock::new(layout), mount_locks: Mutex::default() }
    }

    fn mount_lock(&self, disk: &ResourceName) -> Arc<tokio::sync::Mutex<()>> {
        let mut all = self.mount_locks.lock().unwrap_or_else(PoisonError::into_inner);
        all.entry(disk.clone()).or_default().clone()
    }

    /// Mounts a disk, creating the mount point if necessary.
    pub(super) async fn mount(
        &self,
        disk: &ResourceName,
        device: &Path,
        mount: &Path,
        filesystem: &str,
        options: Vec<String>,
    ) -> Result<(), AgentError> {
        let (device, mount, filesystem) = (device.to_owned(), mount.to_owned(), filesystem.to_owned());
        let alone = self.mount_lock(disk).lock_owned().await;
        // A mount may wait for a disk, so the guard must not have to wait for it.
        drop(self.isolation.permit().await);
        let mounted = tokio::task::spawn_blocking(move || {
            let _until_it_is_mounted = alone;
            mounts::mount(&device, &mount, &filesystem, &options)
        });
        mounted
            .await
            .map_err(|error| failed("TSK-1813", error.to_string()))?
            .map_err(|why| failed("TSK-1813", why))
    }

    /// Waits for a mount in progress. No new one begins while the guard is held.
    pub(super) async fn wait_for_pending_mount(
        &self,
        disk: &ResourceName,
        mount: &Path,
        until: Instant,
    ) -> Result<OwnedMutexGuard<()>, AgentError> {
        let limit = until.saturating_duration_since(Instant::now());
        let mounting = self.mount_lock(disk).lock_owned();
        timeout_at(until, mounting).await.map_err(|_| AgentError::Timeout {
            what: format!("TSK-1814: the mount in progress at {}", mount.display()),
            limit,
        })
    }

    /// Unmounts a disk, until the kernel has released its device (R37) or a mirror is to be cut off. Processes that
    /// still hold it are signalled and then killed: all of them if `users` says so, and the group's own in any case.
    pub(super) async fn unmount(
        &self,
        group: &GroupName,
        disk: Disk<'_>,
        until: Instant,
        users: MountUsers,
        remarks: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        let (began, name) = (Instant::now(), disk.mount.unwrap_or(disk.device));
        let limit = until.saturating_duration_since(began);
        let mount = disk.mount.map(|mount| fs::canonicalize(mount).unwrap_or_else(|_| mount.into()));
        let mut release = Release {
            file_system: disk.file_system.clone(),
            mount,
            force: Force::None,
            syncs: disk.is_mirror,
        };
        let (mut unmount, mut previous) = (Unmount::new(limit), None::<Attempt>);
        loop {
            // A retry that the deadline cuts short has not hung: the disk is still in use.
            let held = previous.take().filter(|_| until < Instant::now() + SLOW_UNMOUNT);
            let (this, is_mirror) = (release.clone(), disk.is_mirror);
            let attempt = timeout_at(until, blocking(move || Attempt::make(&this, is_mirror))).await;
            let in_use = |held: &Attempt| {
                failed(
                    "TSK-1814",
                    format!("{} is in use by {}", name.display(), held.holder(release.mount.as_deref())),
                )
            };
            let late =
                || AgentError::Timeout { what: format!("TSK-1814: unmounting {}", name.display()), limit };
            let attempt = attempt.map_err(|_| held.as_ref().map_or_else(late, in_use))?;
            let mut attempt = attempt.map_err(|error| failed("TSK-1814", error))?;
            remarks.append(&mut attempt.remainder.remarks);
            if attempt.has_succeeded() || release.force == Force::DetachAll {
                return Ok(());
            }
            if Instant::now() + RETRY_INTERVAL >= until {
                return Err(in_use(&attempt));
            }
            let step = unmount.on_held(&self.holds(group, &attempt.users, users), began.elapsed());
            let terminated = attempt.users.iter().filter(|user| step.terminate.contains(&user.process));
            if !step.terminate.is_empty() && remarks.len() < MAX_REMARKS {
                remarks.push(format!("{} still used {}: ended", names(terminated.clone()), name.display()));
            }
            terminated.for_each(|user| user.terminate(name));
            attempt.users.iter().filter(|user| step.kill.contains(&user.process)).for_each(User::kill);
            release.force = if step.is_stuck && disk.is_mirror {
                let holder = attempt.holder(release.mount.as_deref());
                remarks.push(format!("{} is in use by {holder}: its device is cut off", name.display()));
                Force::DetachAll
            } else if attempt.users.is_empty() {
                // Not before: a chroot needs its `/proc` and `/usr` until it has ended.
                Force::DetachNested
            } else {
                Force::None
            };
            previous = Some(attempt);
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    fn holds(&self, group: &GroupName, all: &[User], users: MountUsers) -> Vec<(ProcessId, Hold)> {
        let only: Option<Vec<ProcessId>> = (users == MountUsers::Wait).then(|| {
            let running = self.confinement.running().unwrap_or_default().into_iter();
            running.filter(|((of, _), _)| of == group).flat_map(|(_, processes)| processes).collect()
        });
        let hold = |user: &User| match user.file {
            _ if only.as_ref().is_some_and(|only| !only.contains(&user.process)) => Hold::Protected,
            Some(_) => Hold::FileSystem,
            None => Hold::Device,
        };
        all.iter().map(|user| (user.process, hold(user))).collect()
    }
}

fn names<'a>(users: impl IntoIterator<Item = &'a User>) -> String {
    users.into_iter().map(User::to_string).collect::<Vec<_>>().join(", ")
}

/// Blocks. The thread has its own file table, so no child of the node inherits the exclusive open.
pub(super) fn prove_released(file_system: &FileSystem) -> io::Result<()> {
    let file_system = file_system.clone();
    run_isolated(&[], move || file_system.prove_released())?
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Why a disk that was mounted with these options is unusable, if it is.
pub(super) async fn problem(file_system: &FileSystem, mount: &Path, options: &[String]) -> Option<String> {
    let (file_system, mount, options) = (file_system.clone(), mount.to_owned(), options.to_vec());
    tokio::task::spawn_blocking(move || mounts::problem(&file_system, &mount, &options)).await.ok()?
}

/// Resolves with the reason when a mounted disk becomes unusable.
pub(super) async fn until_unusable(file_system: FileSystem, mount: PathBuf, options: Vec<String>) -> String {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if let Some(problem) = problem(&file_system, &mount, &options).await {
            return problem;
        }
    }
}

/// Thaws a disk if it is frozen.
pub(super) fn thaw_in_background(file_system: FileSystem, mount: PathBuf) -> tokio::task::JoinHandle<()> {
    tokio::task::spawn_blocking(move || {
        let root = MountTable::open().ok().and_then(|table| {
            table.open_root(&table.listed_at(&mount).ok()?.filter(|it| table.is_mount_of(it, &file_system))?)
        });
        let through_user = || users::thaw_through(&users::find(&file_system, &[], false), &file_system);
        if root.as_ref().map_or_else(through_user, ioctls::thaw) {
            tracing::warn!(mount = %mount.display(), "thawed a frozen file system, so that its group can stop");
        }
    })
}

pub(super) fn failed(code: &str, why: impl std::fmt::Display) -> AgentError {
    AgentError::Failed(format!("{code}: {why}"))
}
