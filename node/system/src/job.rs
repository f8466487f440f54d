//! The job of `tasuki lock`: a process tree that must be gone before its lock passes on (R41).
//!
//! ```text
//! tasuki lock ── supervisor ── command ── its descendants
//!                └──────────── cgroup of the job ───────┘
//! ```
//!
//! Each of four processes can end the tree without the others. The supervisor does when `tasuki lock` dies or stops
//! extending its deadline, `tasuki lock` ([`Job`]) when it loses the lock, the node ([`JobTable`]) before it
//! releases the lock, and the guard, which kills every cell, when the lease expires.

mod handle;
mod supervisor;
mod table;

use std::io;

use rustix::process::Signal;
use tasuki_core::time::Timestamp;

pub use self::{
    handle::Job,
    supervisor::{SUPERVISOR_COMMAND, supervise},
    table::{JOB_GROUP, JobTable},
};
use crate::process::{self, ProcessId};

/// Kills a supervisor's descendants and then the supervisor. Returns the processes that are left at `deadline`.
///
/// The supervisor is a child subreaper, so it stays alive for as long as a descendant does: the next attempt finds
/// them through it.
fn kill_tree(supervisor: ProcessId, deadline: Timestamp) -> io::Result<Vec<ProcessId>> {
    if !supervisor.is_alive() {
        return Ok(Vec::new());
    }
    // Otherwise it would report the death of the command as an ordinary exit status.
    supervisor.signal(Signal::STOP);
    let left = process::kill_all(deadline, |all| {
        let is_there = all.iter().any(|stat| stat.id == supervisor);
        if is_there { process::strict_descendants(all, supervisor.pid) } else { Vec::new() }
    });
    supervisor.signal(if left.as_ref().is_ok_and(Vec::is_empty) { Signal::KILL } else { Signal::CONT });
    left
}
