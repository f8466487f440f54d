//! Voting files (quorum disks): blocks on shared storage, for disk heartbeats and the tie-break record (R14,
//! R17, R18).
//!
//! ```text
//! block 0          header: cluster, file id, time of creation
//! blocks 1..=64    one heartbeat for each slot
//! blocks 65..=192  two for each slot: its register block, written alternately
//! ```
//!
//! A block has 4096 bytes and a checksum ([`block`]). Each server writes only its own slot, with direct I/O
//! and one operation at a time per file ([`worker`]). The tie-break record is decided by a majority of the
//! files ([`paxos`], [`register`]); a single file is its own majority.

pub mod block;
pub mod direct;
pub mod error;
pub mod file;
pub mod layout;
pub mod paxos;
pub mod register;
pub mod worker;

pub use error::VoteError;
pub use file::{FileInspection, Overwrite, Owner, VotingFile, create, examine, retire};
pub use layout::{FileId, Header, slot_of};
pub use register::{Files, RegisterFailure, RegisterValue, SwapResult};
pub use worker::Worker;

// Former names.
#[doc(hidden)]
pub use self::{FileInspection as Examined, RegisterValue as Kept, SwapResult as Swapped, block as sealed};
