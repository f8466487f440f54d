//! The configuration of server pools.

use serde::{Deserialize, Serialize};

use crate::ids::ServerName;

/// The built-in pool of the servers that are in no other.
pub const FREE: &str = "Free";

/// The built-in pool of the servers that are reserved by name for particular resources.
pub const GENERIC: &str = "Generic";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolConfig {
    pub comment: String,
    /// All pools are filled to their minimum before any grows beyond it.
    pub min: u32,
    /// `None` means no limit.
    pub max: Option<u32>,
    /// The more important pool is filled first.
    pub importance: u32,
    /// The servers that may join it; empty means any.
    pub servers: Vec<ServerName>,
}
