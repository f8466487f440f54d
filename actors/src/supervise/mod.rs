//! Erlang-style supervision of actors.
//!
//! Restart limits deal with bugs; the core's escalation policy deals with resource failures. Restarting an
//! actor never restarts a service.

mod child;
mod intensity;
mod slot;
mod start_stats;
mod supervisor;

pub use child::{Child, Started};
pub use intensity::{Intensity, Window};
pub use slot::Slot;
pub use start_stats::StartStats;
pub use supervisor::{Strategy, Supervisor, SupervisorMsg, SupervisorSpec, TreeNode};

// Former names.
#[doc(hidden)]
pub use self::StartStats as Life;

#[cfg(test)]
mod tests;
