//! Which threads the actors run on.
//!
//! Beats, leases and Raft must not wait for whatever else a node has to do: each kind of work has a
//! runtime of its own, and a part of the tree is moved to another one by its supervisor's table
//! ([`Child::on`](crate::supervise::Child::on)). What it starts stays there.

use tokio::runtime::Handle;

/// The runtimes beside the one on which the node is started, which carries Raft and the calls between
/// servers. Where none is given, everything runs on that one: in simulations, and in a witness.
#[derive(Clone, Debug, Default)]
pub struct Threads {
    /// Beats and leases: nothing here computes for long, or waits.
    pub sync: Option<Handle>,
    /// What looks whether the others move, and nothing else.
    pub sync_monitor: Option<Handle>,
    /// What may take its time: groups, resources, volumes, the leader's decisions.
    pub work: Option<Handle>,
    /// Monitors, on the one thread that has helpers look: so a look wakes no other.
    pub looks: Option<Handle>,
}
