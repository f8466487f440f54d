//! File systems of this server's disks: checked, mounted, and taken off again within a given time, whoever
//! is still in them. What kind of disk it is, is the matter of its agent.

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

use self::{mounts::Mounted, users::User};

/// Between two tries to unmount what is still in use.
const TRY_AGAIN: Duration = Duration::from_millis(200);
/// Who was told to leave a mount is killed after this, or after half of the time that there is.
const LEAVE_WITHIN: Duration = Duration::from_secs(5);
/// An attempt to unmount that had less time than this says nothing about the disk.
const SLOW_UNMOUNT: Duration = Duration::from_secs(1);

/// What one kind of disks has mounted.
#[derive(Debug)]
pub(super) struct Mounts {
    confinement: Confinement,
    /// Held while a disk is being mounted, which goes on when its start was given up: it is unmounted
    /// after that, and not before.
    mounting: Mutex<BTreeMap<ResourceName, Arc<tokio::sync::Mutex<()>>>>,
}

impl Mounts {
    pub(super) fn new(confinement: Confinement) -> Self {
        Self { confinement, mounting: Mutex::default() }
    }

    fn mounting(&self, disk: &ResourceName) -> Arc<tokio::sync::Mutex<()>> {
        let mut all = self.mounting.lock().unwrap_or_else(PoisonError::into_inner);
        all.entry(disk.clone()).or_default().clone()
    }

    /// Mounts a disk; the folder is made when it is missing.
    pub(super) async fn mount(
        &self,
        disk: &ResourceName,
        device: &Path,
        mount: &Path,
        filesystem: &str,
        options: Vec<String>,
    ) -> Result<(), AgentError> {
        let (device, mount, filesystem) = (device.to_owned(), mount.to_owned(), filesystem.to_owned());
        let alone = self.mounting(disk).lock_owned().await;
        let mounted = tokio::task::spawn_blocking(move || {
            let _until_it_is_mounted = alone;
            mounts::mount(&device, &mount, &filesystem, &options)
        });
        mounted
            .await
            .map_err(|error| failed("TSK-1813", error.to_string()))?
            .map_err(|why| failed("TSK-1813", why))
    }

    /// Waits for a mount that was begun; none is begun while the answer is held.
    pub(super) async fn settled(
        &self,
        disk: &ResourceName,
        mount: &Path,
        until: Instant,
    ) -> Result<OwnedMutexGuard<()>, AgentError> {
        let limit = until.saturating_duration_since(Instant::now());
        let mounting = self.mounting(disk).lock_owned();
        timeout_at(until, mounting).await.map_err(|_| AgentError::Timeout {
            what: format!("TSK-1814: a mount that was begun at {}", mount.display()),
            limit,
        })
    }

    /// Takes a mount off. Who is still in it is told, then ended, where `users` says so; what is of its own
    /// group in any case.
    pub(super) async fn unmount(
        &self,
        group: &GroupName,
        (device, mount): (&Path, &Path),
        until: Instant,
        users: MountUsers,
        ended: &mut Vec<String>,
    ) -> Result<(), AgentError> {
        let limit = until.saturating_duration_since(Instant::now());
        let patience = (limit / 2).min(LEAVE_WITHIN);
        let mut told: Option<Instant> = None;
        loop {
            let (from, at) = (device.to_owned(), mount.to_owned());
            let tried = tokio::task::spawn_blocking(move || mounts::unmount(&from, &at));
            // A retry that the deadline cuts short has not hung: the mount is still in use.
            let is_last_retry = told.is_some() && until < Instant::now() + SLOW_UNMOUNT;
            let tried = match timeout_at(until, tried).await {
                Ok(tried) => tried,
                Err(_) if is_last_retry => Ok(Mounted::InUse),
                Err(_) => {
                    let what = format!("TSK-1814: unmounting {}", mount.display());
                    return Err(AgentError::Timeout { what, limit });
                }
            };
            match tried.map_err(|error| failed("TSK-1814", error.to_string()))? {
                Mounted::No => return Ok(()),
                Mounted::InUse if Instant::now() + TRY_AGAIN < until => {
                    let kill = told.is_some_and(|told| told.elapsed() >= patience);
                    if told.is_none() || kill {
                        let those = self.to_be_ended(group, in_it(mount).await, users);
                        if told.is_none() && !those.is_empty() {
                            let names: Vec<String> = those.iter().map(User::to_string).collect();
                            ended.push(format!("{} still used {}: ended", names.join(", "), mount.display()));
                        }
                        those
                            .iter()
                            .for_each(|user| if kill { user.kill() } else { user.ask_to_leave(mount) });
                    }
                    told.get_or_insert_with(Instant::now);
                    tokio::time::sleep(TRY_AGAIN).await;
                }
                Mounted::InUse => {
                    let users: Vec<String> = in_it(mount).await.iter().map(User::to_string).collect();
                    let users = if users.is_empty() { "somebody".to_owned() } else { users.join(", ") };
                    return Err(failed("TSK-1814", format!("{} is in use by {users}", mount.display())));
                }
                Mounted::Failed(why) => return Err(failed("TSK-1814", why)),
            }
        }
    }

    /// Who of those in the mount is ended: all, or only what is of its own group.
    fn to_be_ended(&self, group: &GroupName, mut all: Vec<User>, users: MountUsers) -> Vec<User> {
        if users == MountUsers::Wait {
            let running = self.confinement.running().unwrap_or_default();
            let own = running.into_iter().filter(|((of, _), _)| of == group);
            let own: Vec<_> = own.flat_map(|(_, processes)| processes).collect();
            all.retain(|user| own.contains(&user.process));
        }
        all
    }
}

/// Who is in a mount. Looked for elsewhere than on the runtime's threads: that may wait for its disk.
async fn in_it(mount: &Path) -> Vec<User> {
    let mount = mount.to_owned();
    tokio::task::spawn_blocking(move || users::of(&mount)).await.unwrap_or_default()
}

pub(super) fn failed(code: &str, why: impl std::fmt::Display) -> AgentError {
    AgentError::Failed(format!("{code}: {why}"))
}
