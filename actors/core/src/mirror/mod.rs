//! The logic of a mirrored volume: which replica may be written, which is the source, and what to resync.
//!
//! A volume's state on one server has three independent parts: its [`Role`], the state of its replica
//! ([`DiskState`]), and its link to each peer ([`LinkState`]). The shared state (owner, epoch, and the set of
//! good replicas) is in the registry ([`crate::registry::mirror`]).
//!
//! | module | purpose |
//! |---|---|
//! | `state` | the primary's state machine |
//! | `handshake` | whether two replicas may connect, and what a resync copies |
//! | `wire` | protocol version negotiation |
//! | `history` | data generations: same, ahead, behind or diverged |
//! | `evidence`, `rollback` | whether a replica was changed, replaced or restored |
//! | `changed_device` | which replica is trusted after a data area was copied to another device |
//! | `standing` | whether a data area that was never used may be overwritten |
//! | `bad_blocks` | the blocks that a replica cannot read |
//! | `dirty_map`, `activity` | the extents that differ, and those that may |
//! | `resync` | the resync rate and time remaining |
//! | `verification` | the schedule of verifications, and the differences that are stored |
//! | `consistency` | keeps the replicas of a group's volumes at one moment |
//! | `group` | keeps a server that is up to date in all of them |
//! | `report` | latency, snapshots and the rest of a replica's own report |
//! | `mutant` | rules that mutation tests disable |
//! | `geometry` | extents and regions |
//! | `events` | the data path's events and status |

pub mod activity;
pub mod bad_blocks;
pub mod changed_device;
pub mod consistency;
pub mod dirty_map;
pub mod events;
pub mod evidence;
pub mod geometry;
pub mod group;
pub mod handshake;
pub mod history;
pub(crate) mod mutant;
pub mod rebuild;
pub mod report;
pub mod resync;
pub mod rollback;
pub mod standing;
pub mod state;
mod states;
pub mod verification;
pub mod wire;

pub use self::states::{Colour, DiskState, LinkState, Role};

#[cfg(test)]
mod tests;
