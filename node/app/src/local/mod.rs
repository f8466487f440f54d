//! The state that a server or a witness keeps in its own data directory, outside the replicated registry.

pub mod backups;
pub mod level_hold;
pub mod profile;
pub mod recover;
pub mod registry;
pub mod witness;
