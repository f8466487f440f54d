//! The files through which the guard and its node agree on an isolation (R43).
//!
//! The node survives lease expiry, so it could start a program or add an address just after the guard has looked.
//! It therefore does each of those under a shared lock, which the guard holds exclusively for the whole isolation.
//! A node that is stopped or hung does not delay the guard, unless it holds that lock; then the guard kills it.
//!
//! The guard holds the lock too while it stops everything for a node that returns its lease (R7). So
//! [`IsolationLock::permit`] is the one place that decides whether the node may create or restore anything (R49).

mod deadline;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, OpenOptions},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tasuki_core::{
    group::{cleanup::Name, isolation::IsolationPolicy, resume::ResumeOrder},
    ids::{BootId, GroupName, ResourceName},
    time::Timestamp,
};
use tasuki_files::internal::{AtomicFile, Durability};

pub use self::deadline::ThawedDeadline;
pub(crate) use self::deadline::set_isolated;
use crate::{
    clock,
    guard::{LeaseReader, guard_pid},
    layout::Layout,
    process,
};

/// How often a waiting node tries the lock.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// File content that is valid for one boot only.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BootScoped<T> {
    pub(crate) boot: BootId,
    pub(crate) content: T,
}

pub(crate) fn parse_boot_scoped<T: DeserializeOwned>(text: &[u8], boot: &BootId) -> Option<T> {
    let file: BootScoped<T> = serde_json::from_slice(text).ok()?;
    (file.boot == *boot).then_some(file.content)
}

/// For each resource that should have processes, whether it had any when the isolation began.
pub(crate) type HadProcesses = BTreeMap<GroupName, BTreeMap<ResourceName, bool>>;

/// The node's policy and resume order, and the guard's reports about the resources that it stopped.
#[derive(Clone, Debug)]
pub struct IsolationFiles {
    policy: PathBuf,
    order: PathBuf,
    stopped: PathBuf,
    had_processes: PathBuf,
    boot: BootId,
}

impl IsolationFiles {
    #[must_use]
    pub fn new(layout: &Layout, boot: BootId) -> Self {
        let file = |name: &str| layout.run_dir().join(name);
        Self {
            policy: file("isolation-policy"),
            order: file("isolation-order"),
            stopped: file("isolation-stopped"),
            had_processes: file("isolation-processes"),
            boot,
        }
    }

    #[must_use]
    pub fn policy(&self) -> Option<IsolationPolicy> {
        self.read(&self.policy)
    }

    /// A cleanup job may have deleted it.
    #[must_use]
    pub fn has_policy(&self) -> bool {
        self.policy.exists()
    }

    /// # Errors
    /// If it cannot be written. The previous policy is removed then, so the guard stops everything at lease expiry.
    pub fn set_policy(&self, policy: &IsolationPolicy) -> io::Result<()> {
        self.write(&self.policy, policy).inspect_err(|_| drop(fs::remove_file(&self.policy)))
    }

    pub(crate) fn stopped(&self) -> BTreeSet<Name> {
        self.read(&self.stopped).unwrap_or_default()
    }

    pub(crate) fn set_stopped(&self, stopped: &BTreeSet<Name>) -> io::Result<()> {
        self.write(&self.stopped, stopped)
    }

    /// Each resume needs its own order, because an older node writes none.
    pub(crate) fn take_resume_order(&self) -> ResumeOrder {
        let order = self.read(&self.order).unwrap_or_default();
        let _there_may_be_none = fs::remove_file(&self.order);
        order
    }

    pub(crate) fn set_resume_order(&self, order: &ResumeOrder) -> io::Result<()> {
        self.write(&self.order, order)
    }

    pub(crate) fn had_processes(&self) -> Option<HadProcesses> {
        self.read(&self.had_processes)
    }

    pub(crate) fn set_had_processes(&self, had: &HadProcesses) -> io::Result<()> {
        self.write(&self.had_processes, had)
    }

    fn read<T: DeserializeOwned>(&self, path: &Path) -> Option<T> {
        parse_boot_scoped(&fs::read(path).ok()?, &self.boot)
    }

    fn write(&self, path: &Path, content: &impl Serialize) -> io::Result<()> {
        let json = serde_json::to_vec(&BootScoped { boot: self.boot.clone(), content })?;
        AtomicFile::new(path).durability(Durability::None).write(&json)
    }
}

/// The lock that keeps the node from starting anything during an isolation. Cheap to clone.
#[derive(Clone, Debug)]
pub struct IsolationLock {
    path: PathBuf,
    /// The guard's lease file; `None` in a process that has no guard.
    lease: Option<PathBuf>,
    /// The waiting tasks poll in turn.
    queue: Arc<tokio::sync::Mutex<()>>,
}

/// The lock, held until this is dropped. Never hold it across an `await`.
#[derive(Debug)]
pub struct HeldLock(Option<File>);

impl Drop for HeldLock {
    fn drop(&mut self) {
        // Closing is not enough: a child between fork and exec has the descriptor too.
        if let Some(file) = &self.0 {
            let _closed_in_any_case = flock(file, FlockOperation::Unlock);
        }
    }
}

impl IsolationLock {
    #[must_use]
    pub fn new(layout: &Layout) -> Self {
        Self {
            path: layout.run_dir().join("isolation-lock"),
            lease: guard_pid().map(|_| layout.lease()),
            queue: Arc::default(),
        }
    }

    /// For the node: `None` during an isolation.
    #[must_use]
    pub fn try_share(&self) -> Option<HeldLock> {
        match self.try_lock(FlockOperation::NonBlockingLockShared) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
            // Without a run directory there is no policy either, and the guard kills the node.
            Err(_) => Some(HeldLock(None)),
            Ok(held) => Some(held),
        }
    }

    /// For the node: waits for the end of an isolation. That is enough for stopping something.
    pub async fn share(&self) -> HeldLock {
        self.wait_for(|| self.try_share()).await
    }

    /// For the node: waits until the guard has a lease and would find whatever is recorded and created under this lock.
    pub async fn permit(&self) -> HeldLock {
        let has_lease = |path: &PathBuf| {
            clock::boot_id().is_ok_and(|boot| LeaseReader::at(path.clone(), boot).is_valid())
        };
        // In this order: the guard voids its lease before it lets go of the lock.
        let try_permit = || self.try_share().filter(|_| self.lease.as_ref().is_none_or(has_lease));
        self.wait_for(try_permit).await
    }

    async fn wait_for(&self, attempt: impl Fn() -> Option<HeldLock>) -> HeldLock {
        loop {
            if let Some(held) = attempt() {
                return held;
            }
            let _one_at_a_time = self.queue.lock().await;
            if let Some(held) = attempt() {
                return held;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// For the guard: waits until `deadline` for the node to let go.
    pub(crate) fn exclude(&self, deadline: Timestamp) -> io::Result<HeldLock> {
        loop {
            match self.try_lock(FlockOperation::NonBlockingLockExclusive) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && clock::now() < deadline => {
                    process::wait_for_an_end(&[], 1);
                }
                other => return other,
            }
        }
    }

    fn try_lock(&self, how: FlockOperation) -> io::Result<HeldLock> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&self.path)?;
        flock(&file, how)?;
        Ok(HeldLock(Some(file)))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn r49_a_permit_needs_the_guards_lease_and_its_lock() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::open(dir.path(), &dir.path().join("run")).unwrap();
        let lock = IsolationLock { lease: Some(layout.lease()), ..IsolationLock::new(&layout) };
        let set_lease = |content: Option<Timestamp>| {
            let lease = BootScoped { boot: clock::boot_id().unwrap(), content };
            fs::write(layout.lease(), serde_json::to_vec(&lease).unwrap()).unwrap();
        };
        let is_permitted = async || tokio::time::timeout(Duration::from_secs(1), lock.permit()).await.is_ok();
        set_lease(Some(clock::now() + Duration::from_secs(600)));
        assert!(is_permitted().await);
        let guard = lock.exclude(clock::now()).unwrap();
        assert!(!is_permitted().await, "the guard is stopping everything");
        set_lease(None);
        drop(guard);
        assert!(!is_permitted().await, "the lease was returned");
        drop(lock.share().await);
    }
}
