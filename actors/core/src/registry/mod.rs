//! The replicated state machine: the registry's content, and how commands change it.
//!
//! The registry holds **desired state** (the configuration, and what operators have requested) and **runtime
//! state** (incarnations, ownership, counters). A rollback changes only desired state (R35).

pub mod access;
pub mod admission;
pub mod alerts;
pub mod anew;
pub mod answered;
pub mod apply;
pub mod backups;
pub mod certified;
pub mod claims;
pub mod command;
pub mod fencing;
pub mod item;
pub mod key;
pub mod keys;
pub mod lease_bounds;
pub mod leftovers;
pub mod level;
pub mod mirror;
pub mod parts;
pub mod passwords;
pub mod query;
pub mod refusal;
pub mod roles;
pub mod shared;
pub mod state;
pub mod waiting;
pub mod wishes;

pub use apply::apply;
pub use command::{Command, Proposal, Refusal, Reply};
pub use item::{Author, Change, Item};
pub use key::Key;
pub use level::Level;
pub use shared::Shared;
pub use state::State;
