//! The runtimes on which actors run.
//!
//! Heartbeats, leases and Raft must not wait for other work, so each kind of work has its own runtime. A
//! supervisor spec assigns a subtree to one with [`Child::on`](crate::supervise::Child::on).

use tokio::runtime::Handle;

/// The runtimes besides the main one, which runs Raft and the peer RPCs. `None` means the main one, as in
/// simulations and on a witness.
#[derive(Clone, Debug, Default)]
pub struct Threads {
    /// Heartbeats and leases; nothing here may block or compute for long.
    pub sync: Option<Handle>,
    /// Only the hang detector.
    pub sync_monitor: Option<Handle>,
    /// Slow work: groups, resources, volumes and placement.
    pub work: Option<Handle>,
    /// Monitors, on the thread that drives the probe helpers, so that a probe wakes no other thread.
    pub looks: Option<Handle>,
}
