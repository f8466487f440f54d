//! Rehearsals: each server regularly does the harmless half of every start that it may be asked for, and publishes
//! what it finds.
//!
//! A rehearsal is a guess. It may warn, rank a server lower or refuse a planned move. It never stops anything, and
//! never keeps the last candidate from trying.

mod report;

pub use self::report::{Account, Finding, Outcome, Part, Rehearsal, Subject};
