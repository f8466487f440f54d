//! Observers that record what is really on the servers, and what Tasuki says about it.

pub mod alertmanager;
pub mod presence;
pub mod reports;
pub mod stops;
pub mod usage;
