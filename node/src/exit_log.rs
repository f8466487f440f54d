//! Keeps false errors out of the log of a clean exit. When Raft is stopped, it reports each call in flight as an error.

use std::sync::atomic::{AtomicBool, Ordering};

use tracing::Metadata;

static IS_EXITING: AtomicBool = AtomicBool::new(false);

/// This process is about to stop its Raft on purpose.
pub(crate) fn begin_exit() {
    IS_EXITING.store(true, Ordering::SeqCst);
}

/// Whether a line belongs in the log.
#[must_use]
pub fn is_logged(line: &Metadata<'_>) -> bool {
    !(IS_EXITING.load(Ordering::SeqCst) && line.target().starts_with("openraft"))
}
