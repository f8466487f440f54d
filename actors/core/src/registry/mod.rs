//! The replicated state machine: the registry's content, and how commands change it.
//!
//! The registry holds **desired state** (the configuration, and what operators have requested) and **runtime
//! state** (incarnations, ownership, counters). A rollback changes only desired state (R35).

pub mod access;
pub mod admission;
pub mod alerts;
pub mod apply;
pub mod attributes;
pub mod backups;
pub mod claims;
pub mod command;
pub mod desired_state;
pub mod drift;
pub mod fencing;
pub mod forced_recovery;
pub(crate) mod former;
pub mod item;
pub mod key;
pub mod keys;
pub mod lease_bounds;
pub mod leftovers;
pub mod level;
pub mod maintenance;
pub mod member_certificates;
pub mod mirror;
pub mod parts;
pub mod passwords;
pub mod postgresql;
pub mod query;
pub mod refusal;
mod renames;
pub mod reply_cache;
pub mod roles;
mod satisfied;
pub mod shared;
pub mod state;
pub mod waiting;

pub use apply::apply;
pub use command::{Command, Proposal, Refusal, Reply};
pub use item::{Author, Change, Item};
pub use key::Key;
pub use level::Level;
pub use shared::Shared;
pub use state::State;

// Former names.
#[doc(hidden)]
pub use self::{
    desired_state as wishes, forced_recovery as anew, member_certificates as certified,
    reply_cache as answered,
};
