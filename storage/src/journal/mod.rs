//! The decision journal (for `explain`, replay and bug reports), and the alerts and lease gaps that are not yet
//! in the registry.

mod decisions;
mod lease_log;
mod waiting;

pub use decisions::{Decision, Decisions, Summary, find, summaries};
pub use lease_log::{load_lease_log, save_lease_log};
pub use waiting::{keep_waiting, waiting};
