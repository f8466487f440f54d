//! Small models of the safety properties, checked exhaustively: votes with leases, lease bounds, new boots,
//! isolation, exempt groups, the mirror and its process. Each safety rule in a model can be disabled, and the
//! checker must then find a violation. Each model's head comment says what it leaves out.

pub mod boots;
pub mod exemption;
pub mod isolation;
pub mod lease_bounds;
pub mod mirror;
pub mod mirror_process;
pub mod restoration;
pub mod votes;
pub mod walk;
