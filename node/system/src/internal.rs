//! Items that only Tasuki's own crates use. They may change in any release.

pub use crate::exec::check::read_all_with_permit;

pub mod tree;
