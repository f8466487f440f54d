//! Checks, mounts and unmounts file systems for the disk agents. An unmount has a deadline, and can kill the
//! processes that block it.

pub(super) mod filesystem;
mod freeze;
pub(super) mod mounts;
mod release;
mod table;
mod users;

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tasuki_actors::ports::AgentError;
use tasuki_core::{
    config::MountUsers,
    ids::{GroupName, ResourceName},
};
use tasuki_system::{confinement::Confinement, isolation::IsolationLock, layout::Layout};
use tasuki_volume::device::isolated::run_isolated;
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, timeout_at},
};

use self::{release::Release, users::User};

/// Retry interval for a busy unmount.
const UNMOUNT_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A signalled process is killed after this, or after half of the timeout if that is shorter.
const KILL_GRACE: Duration = Duration::from_secs(5);
/// udev, `blkid`, LVM and `losetup --find` open devices that are not theirs, and get this long to close them.
const BRIEF_OPEN: Duration = Duration::from_secs(1);
/// An attempt to unmount that had less time than this says nothing about the disk.
const SLOW_UNMOUNT: Duration = Duration::from_secs(1);
/// How often a mounted disk checks itself.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A disk to unmount.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disk<'a> {
    pub(super) device: &'a Path,
    pub(super) mount: Option<&'a Path>,
    /// Then a process that has the device open is in the way too. That of a shared disk may be a path checker.
    pub(super) is_removed_next: bool,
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

    /// Unmounts a disk wherever it is mounted. Processes that still use it are signalled and then killed: all of
    /// them if `users` says so, and the group's own in any case.
    pub(super) async fn unmount(
        &self,
        group: &GroupName,
        disk: Disk<'_>,
        until: Instant,
        users: MountUsers,
        ended: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        let limit = until.saturating_duration_since(Instant::now());
        let (grace_period, name) = ((limit / 2).min(KILL_GRACE), disk.mount.unwrap_or(disk.device));
        // Retries are counted instead of time, so that a stall of the server does not make a brief open look long.
        let brief_open_retries =
            BRIEF_OPEN.min(grace_period / 2).div_duration_f32(UNMOUNT_RETRY_INTERVAL).ceil() as u32;
        let (mut signalled_at, mut holders): (Option<Instant>, Vec<User>) = (None, Vec::new());
        let mut process_seen_at = Instant::now();
        loop {
            let is_first = signalled_at.is_none();
            let (mut release, device) = (Release::new(disk.device, disk.mount), disk.device.to_owned());
            let is_removed_next = disk.is_removed_next;
            let tried = tokio::task::spawn_blocking(move || {
                release.attempt()?;
                let busy: Vec<_> = release.busy.iter().map(|mounted| mounted.entry.clone()).collect();
                let device = is_removed_next.then_some(&*device);
                let holders =
                    if busy.is_empty() && device.is_none() { Vec::new() } else { users::find(&busy, device) };
                Ok::<_, String>((release, holders))
            });
            // A retry that the deadline cuts short has not hung: the mount is still in use.
            let is_last_retry = !is_first && until < Instant::now() + SLOW_UNMOUNT;
            let is_mounted = match timeout_at(until, tried).await {
                Ok(tried) => {
                    let tried = tried.map_err(|error| failed("TSK-1814", error))?;
                    let (release, found) = tried.map_err(|why| failed("TSK-1814", why))?;
                    ended.extend(release.remarks);
                    holders = users::count_retries(found, &holders);
                    !release.busy.is_empty()
                }
                Err(_) if is_last_retry => true,
                Err(_) => {
                    let what = format!("TSK-1814: unmounting {}", name.display());
                    return Err(AgentError::Timeout { what, limit });
                }
            };
            if !is_mounted && holders.is_empty() {
                return Ok(());
            }
            let names = |users: &[User]| users.iter().map(User::to_string).collect::<Vec<_>>().join(", ");
            let persistent_holder = if holders.is_empty() {
                (process_seen_at.elapsed() >= grace_period).then(|| "the kernel".to_owned())
            } else {
                process_seen_at = Instant::now();
                // Killing has not helped for a grace period: something starts new users.
                signalled_at.filter(|at| at.elapsed() >= 2 * grace_period).map(|_| names(&holders[..1]))
            };
            let may_cut_off = disk.is_removed_next && users == MountUsers::End;
            if let Some(holder) = persistent_holder.filter(|_| may_cut_off) {
                ended.push(format!("{holder} still holds {}: its device is cut off", name.display()));
                return detach_busy(disk, until).await;
            }
            if Instant::now() + UNMOUNT_RETRY_INTERVAL >= until {
                let users =
                    if holders.is_empty() { "an unknown process".to_owned() } else { names(&holders) };
                return Err(failed("TSK-1814", format!("{} is in use by {users}", name.display())));
            }
            let kill = signalled_at.is_some_and(|signalled_at| signalled_at.elapsed() >= grace_period);
            let is_brief = |user: &User| !user.uses_mount && user.retries < brief_open_retries;
            let blockers = holders.iter().filter(|user| !is_brief(user)).cloned().collect();
            let is_due =
                |user: &User| if user.uses_mount { is_first } else { user.retries == brief_open_retries };
            let (to_terminate, others): (Vec<_>, Vec<_>) =
                self.users_to_kill(group, blockers, users).into_iter().partition(is_due);
            if !to_terminate.is_empty() {
                ended.push(format!("{} still used {}: ended", names(&to_terminate), name.display()));
            }
            to_terminate.iter().for_each(|user| user.terminate(name));
            if kill {
                others.iter().for_each(User::kill);
            }
            signalled_at.get_or_insert_with(Instant::now);
            tokio::time::sleep(UNMOUNT_RETRY_INTERVAL).await;
        }
    }

    /// The processes to kill: all, or only the group's own.
    fn users_to_kill(&self, group: &GroupName, mut all: Vec<User>, users: MountUsers) -> Vec<User> {
        if users == MountUsers::Wait {
            let running = self.confinement.running().unwrap_or_default();
            let own = running.into_iter().filter(|((of, _), _)| of == group);
            let own: Vec<_> = own.flat_map(|(_, processes)| processes).collect();
            all.retain(|user| own.contains(&user.process));
        }
        all
    }
}

/// Syncs a file system that cannot be released, as with a loop device or a swap file on it, and detaches its mounts.
async fn detach_busy(disk: Disk<'_>, until: Instant) -> Result<(), AgentError> {
    let (device, mount) = (disk.device.to_owned(), disk.mount.map(Path::to_owned));
    let detached = tokio::task::spawn_blocking(move || {
        if let Some(mount) = mount {
            run_isolated(&[], move || Ok::<_, io::Error>(nix::unistd::syncfs(File::open(mount)?)?))??;
        }
        mounts::take_off(&device)
    });
    let detached =
        timeout_at(until, detached).await.map_err(|_| failed("TSK-1814", "the last sync has timed out"))?;
    detached.map_err(io::Error::other).and_then(|it| it).map_err(|error| failed("TSK-1814", error))
}

/// Resolves with the reason when a mounted disk becomes unusable.
pub(super) async fn until_unusable(device: PathBuf, mount: PathBuf, options: Vec<String>) -> String {
    let disk = Arc::new((device, mount, options));
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let disk = disk.clone();
        if let Ok(Some(problem)) =
            tokio::task::spawn_blocking(move || mounts::problem(&disk.0, &disk.1, &disk.2)).await
        {
            return problem;
        }
    }
}

/// Thaws a disk if it is frozen.
pub(super) fn thaw_in_background(device: PathBuf, mount: PathBuf) {
    tokio::task::spawn_blocking(move || {
        if mounts::at(&mount).is_ok_and(|source| source.as_ref() == Some(&device)) {
            freeze::thaw(&mount);
        } else {
            freeze::thaw_detached(&device);
        }
    });
}

pub(super) fn failed(code: &str, why: impl std::fmt::Display) -> AgentError {
    AgentError::Failed(format!("{code}: {why}"))
}
