//! What a node knows of the guard that has started it.

use tasuki_core::time::WallTime;

/// The guard's report on itself and on the nodes that it has started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuardInfo {
    /// The guard's start time.
    pub since: WallTime,
    /// The number of nodes that it has started; 0 if an older guard does not report it.
    pub nodes: u32,
}
