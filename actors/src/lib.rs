//! The supervision tree of one node: the only crate with actors.
//!
//! ```text
//! ohas                      root supervisor (high-availability services); one for one
//!  ├ events                 events, alerts and notifications
//!  ├ registry               raft → members → presence; rest for one
//!  ├ profile                keeps the signed profile in step with the registry
//!  ├ sync                   links, gossip, arbiter, lease
//!  ├ sync_monitor           detects a hung sync service or group actor
//!  ├ mirrors                one actor per mirrored volume with a local replica
//!  └ crs                    cluster resource services
//!     ├ placement           decides on the Raft leader
//!     ├ agents              per role and user: one actor per resource
//!     ├ groups              one actor per owned group
//!     ├ monitors            one actor per monitor
//!     └ claims              releases the locks and crew memberships of departed clients
//! ```
//!
//! The modules below `ohas` follow this tree. Actors translate messages to events of the core's
//! state machines and perform the resulting actions; they reach the outside through [`ports`].
//! A restarted actor loses only observations: the registry is authoritative, and running resources are
//! probed and adopted.
#![forbid(unsafe_code)]

pub mod context;
pub mod directory;
mod follow;
pub mod handle;
mod incident_commits;
#[doc(hidden)] // which also keeps it out of `.ci/rust-api`
pub mod internal;
mod isolation;
pub mod journal;
mod lease_gaps;
pub mod measurements;
#[cfg(test)]
mod mock;
pub mod node;
pub mod ohas;
pub mod ports;
mod proposal_limiter;
mod propose;
mod reconciler;
mod status;
pub mod supervise;
mod task;
pub mod threads;

pub use context::{NodeOptions, StoreLocation};
pub use handle::NodeHandle;
pub use node::{start, start_on};
pub use ohas::sync::voting_file_actor::FileView;

// Former names.
#[doc(hidden)]
pub use self::StoreLocation as StorePlace;
