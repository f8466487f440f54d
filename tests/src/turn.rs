//! Serialises tests within a test binary. Cargo runs one test per CPU at once, but some tests measure time or
//! need the whole host.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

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
