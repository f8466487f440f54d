//! Items that are public only because Tasuki's other crates need them. **They are not offered to other programs**, and
//! any release may change or remove them.

pub mod config_history;
pub mod database;
pub mod push_findings;
pub mod rehearsal;
pub mod request;
mod takeover;
pub mod verdict;
pub mod watches;
