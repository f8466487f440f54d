//! The files through which the guard and its node agree on an isolation (R43).
//!
//! The node survives lease expiry, so it could start a program or add an address just after the guard has looked.
//! It therefore does each of those under a shared lock, which the guard holds exclusively for the whole isolation.
//! A node that is stopped or hung does not delay the guard, unless it holds that lock; then the guard kills it.

use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tasuki_core::{
    group::{cleanup::Name, isolation::IsolationPolicy},
    ids::BootId,
    time::Timestamp,
};

use crate::{clock, layout::Layout, process};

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

/// The node's policy, and the guard's list of the resources that it stopped.
#[derive(Clone, Debug)]
pub struct IsolationFiles {
    policy: PathBuf,
    stopped: PathBuf,
    boot: BootId,
}

impl IsolationFiles {
    #[must_use]
    pub fn new(layout: &Layout, boot: BootId) -> Self {
        let file = |name: &str| layout.run_dir().join(name);
        Self { policy: file("isolation-policy"), stopped: file("isolation-stopped"), boot }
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

    fn read<T: DeserializeOwned>(&self, path: &Path) -> Option<T> {
        parse_boot_scoped(&fs::read(path).ok()?, &self.boot)
    }

    fn write(&self, path: &Path, content: &impl Serialize) -> io::Result<()> {
        let unfinished = path.with_extension("new");
        fs::write(&unfinished, serde_json::to_vec(&BootScoped { boot: self.boot.clone(), content })?)?;
        fs::rename(unfinished, path)
    }
}

/// The lock that keeps the node from starting anything during an isolation. Cheap to clone.
#[derive(Clone, Debug)]
pub struct IsolationLock {
    path: PathBuf,
    /// Only the first of the waiting tasks polls.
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
        Self { path: layout.run_dir().join("isolation-lock"), queue: Arc::default() }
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

    /// For the node: waits for the end of an isolation.
    pub async fn share(&self) -> HeldLock {
        if let Some(held) = self.try_share() {
            return held;
        }
        let _first = self.queue.lock().await;
        loop {
            if let Some(held) = self.try_share() {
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
