//! Checks, mounts and unmounts file systems for the disk agents. An unmount has a deadline, and can kill the
//! processes that block it.

pub(super) mod filesystem;
pub(super) mod mounts;
mod users;

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tasuki_actors::ports::AgentError;
use tasuki_core::{
    config::MountUsers,
    ids::{GroupName, ResourceName},
};
use tasuki_system::confinement::Confinement;
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, timeout_at},
};

use self::{mounts::UnmountResult, users::User};

/// Retry interval for a busy unmount.
const UNMOUNT_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A signalled process is killed after this, or after half of the timeout if that is shorter.
const KILL_GRACE: Duration = Duration::from_secs(5);
/// An attempt to unmount that had less time than this says nothing about the disk.
const SLOW_UNMOUNT: Duration = Duration::from_secs(1);

/// The mounts of one disk agent.
#[derive(Debug)]
pub(super) struct Mounts {
    confinement: Confinement,
    /// Held during a mount, which continues even if its start is cancelled. An unmount must wait for it.
    mount_locks: Mutex<BTreeMap<ResourceName, Arc<tokio::sync::Mutex<()>>>>,
}

impl Mounts {
    pub(super) fn new(confinement: Confinement) -> Self {
        Self { confinement, mount_locks: Mutex::default() }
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

    /// Unmounts a disk. Processes that still use it are signalled and then killed: all of them if `users`
    /// says so, and the group's own in any case.
    pub(super) async fn unmount(
        &self,
        group: &GroupName,
        (device, mount): (&Path, &Path),
        until: Instant,
        users: MountUsers,
        ended: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        let limit = until.saturating_duration_since(Instant::now());
        let grace_period = (limit / 2).min(KILL_GRACE);
        let mut signalled_at: Option<Instant> = None;
        loop {
            let (from, at) = (device.to_owned(), mount.to_owned());
            let tried = tokio::task::spawn_blocking(move || mounts::unmount(&from, &at));
            // A retry that the deadline cuts short has not hung: the mount is still in use.
            let is_last_retry = signalled_at.is_some() && until < Instant::now() + SLOW_UNMOUNT;
            let tried = match timeout_at(until, tried).await {
                Ok(tried) => tried,
                Err(_) if is_last_retry => Ok(UnmountResult::InUse),
                Err(_) => {
                    let what = format!("TSK-1814: unmounting {}", mount.display());
                    return Err(AgentError::Timeout { what, limit });
                }
            };
            match tried.map_err(|error| failed("TSK-1814", error.to_string()))? {
                UnmountResult::No => return Ok(()),
                UnmountResult::InUse if Instant::now() + UNMOUNT_RETRY_INTERVAL < until => {
                    let kill =
                        signalled_at.is_some_and(|signalled_at| signalled_at.elapsed() >= grace_period);
                    if signalled_at.is_none() || kill {
                        let those = self.users_to_kill(group, mount_users(mount).await, users);
                        if signalled_at.is_none() && !those.is_empty() {
                            let names: Vec<String> = those.iter().map(User::to_string).collect();
                            ended.push(format!("{} still used {}: ended", names.join(", "), mount.display()));
                        }
                        those.iter().for_each(|user| if kill { user.kill() } else { user.terminate(mount) });
                    }
                    signalled_at.get_or_insert_with(Instant::now);
                    tokio::time::sleep(UNMOUNT_RETRY_INTERVAL).await;
                }
                UnmountResult::InUse => {
                    let users: Vec<String> = mount_users(mount).await.iter().map(User::to_string).collect();
                    let users =
                        if users.is_empty() { "an unknown process".to_owned() } else { users.join(", ") };
                    return Err(failed("TSK-1814", format!("{} is in use by {users}", mount.display())));
                }
                UnmountResult::Failed(why) => return Err(failed("TSK-1814", why)),
            }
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

/// The processes that use a mount. Runs on a blocking thread, because it may wait for the disk.
async fn mount_users(mount: &Path) -> Vec<User> {
    let mount = mount.to_owned();
    tokio::task::spawn_blocking(move || users::find(&mount)).await.unwrap_or_default()
}

pub(super) fn failed(code: &str, why: impl std::fmt::Display) -> AgentError {
    AgentError::Failed(format!("{code}: {why}"))
}
