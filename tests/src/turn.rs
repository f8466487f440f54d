//! Serialises tests within a test binary. Cargo runs one test per CPU at once, but some tests measure time or
//! need the whole host.

use std::{
    env,
    sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use nix::sys::statfs::{TMPFS_MAGIC, statfs};

static MACHINE: RwLock<()> = RwLock::new(());

/// Waits for exclusive use of the host, which lasts until the guard is dropped.
#[must_use = "the turn ends when it is dropped"]
pub fn alone() -> RwLockWriteGuard<'static, ()> {
    MACHINE.write().unwrap_or_else(PoisonError::into_inner)
}

/// Waits while another test has exclusive use.
#[must_use = "the turn ends when it is dropped"]
pub fn beside() -> RwLockReadGuard<'static, ()> {
    MACHINE.read().unwrap_or_else(PoisonError::into_inner)
}

/// For a test whose heavy writes would delay the syncs of other clusters: exclusive use, unless temporary files are
/// in memory, as they are under `.ci/run`.
#[must_use = "the turn ends when it is dropped"]
pub fn alone_on_disk() -> impl Sized {
    let in_memory = statfs(&env::temp_dir()).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC);
    (in_memory.then(beside), (!in_memory).then(alone))
}
