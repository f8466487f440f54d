//! A gap in a server's lease, as the server reports it to the registry.

use serde::{Deserialize, Serialize};

use crate::time::WallTime;

/// A time during which a server had no lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub since: WallTime,
    pub until: WallTime,
    /// It began while no node was running, so `since` is up to [`STAMP_INTERVAL`](super::local::STAMP_INTERVAL) early.
    pub restarted: bool,
}
