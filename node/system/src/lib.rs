//! Tasuki's interface to one server's kernel: clocks, priorities, processes, addresses, and the guard
//! process.
//!
//! This crate knows nothing of the cluster. The guard and the code that it calls are synchronous and
//! independent of the node. The node's own calls are asynchronous where they wait.
//!
//! | module | purpose |
//! |---|---|
//! | [`layout`] | paths in the data and runtime directories |
//! | [`clock`] | the boot clock, and detection of clock jumps (R38) |
//! | [`wall_clock`] | slewing the wall clock |
//! | [`scheduling`] | real-time priority and locked memory, as far as permitted |
//! | [`confinement`] | tracking a resource's processes, so that all can be killed |
//! | [`exec`] | starting and stopping programs in their confinement |
//! | [`sanitise`] | sanitising untrusted text for terminals |
//! | [`tethered`] | a command that dies with its parent |
//! | [`job`] | the process tree of `tasuki lock` |
//! | [`fence`] | fencing devices |
//! | [`agent_metadata`] | the XML metadata of OCF and fence agents |
//! | [`records`] | records of running resources, for a restarted node |
//! | [`shared_disk`] | the proof that a shared disk is released (R37) |
//! | [`scsi`] | SCSI commands |
//! | [`address`] | floating IP addresses |
//! | [`echo`] | ICMP ping |
//! | [`running_timeout`] | timeouts that count only while this process runs |
//! | [`guard`] | the process that enforces lease expiry |
//! | [`log`] | logging for the long-running processes |

pub mod address;
pub mod agent_metadata;
mod captured;
pub mod clock;
pub mod confinement;
mod containment;
pub mod echo;
pub mod exec;
pub mod fence;
pub mod guard;
#[doc(hidden)] // which also keeps it out of `.ci/rust-api`
pub mod internal;
pub mod isolation;
pub mod job;
pub mod layout;
pub mod log;
pub mod process;
mod procfs;
pub mod readable;
pub mod records;
pub mod running_timeout;
pub mod sanitise;
pub mod scheduling;
pub mod scsi;
pub mod shared_disk;
pub mod tethered;
pub mod wall_clock;

// Former names.
#[doc(hidden)]
pub use self::{running_timeout as patience, sanitise as printed, tethered as held};
