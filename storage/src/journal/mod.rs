//! The decision journal (for `explain`, replay and bug reports), and the queue of alerts that are not yet in
//! the registry.

mod decisions;
mod waiting;

pub use decisions::{Decision, Decisions, Summary, find, summaries};
pub use waiting::{keep_waiting, waiting};
