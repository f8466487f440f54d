//! Small models of the safety properties, checked exhaustively: votes with leases, lease bounds, new boots,
//! isolation, exempt groups, the mirror, its sets of replicas, its process and PostgreSQL. Each safety rule in a model can
//! be disabled, and the checker must then find a violation.
//!
//! Each model's head comment says what it leaves out.

pub mod awaited;
pub mod bad_blocks;
pub mod boots;
pub mod changed_device;
pub mod complete_server;
pub mod consistency;
pub mod containment;
pub mod exemption;
pub mod isolation;
pub mod lease_bounds;
pub mod mirror;
pub mod mirror_process;
pub mod postgresql;
pub mod replica_sets;
pub mod restoration;
pub mod rollback;
pub mod survivor;
pub mod votes;
pub mod walk;
pub mod write_cache;
