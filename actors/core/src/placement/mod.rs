//! Placement: decides which server runs each group. No other module chooses servers.
//!
//! A *unit* is a group, either configured or generated for one instance of a resource. A *target* is the
//! resource or type that a dependency names, and its *members* are the resources that satisfy it.

mod board;
pub mod candidate;
mod colocated;
mod constraint;
mod damping;
pub(crate) mod decision;
pub mod dependency;
mod drain;
mod failback_timing;
pub mod final_action;
pub mod forecast;
mod health;
pub mod matrix;
mod order;
pub mod plan;
pub mod pools;
mod priority;
pub mod record;
mod related;
mod release;
pub mod report;
pub mod rules;
mod snapshot;
pub mod standby;
mod start;
pub(crate) mod start_limit;
pub mod survivors;
pub mod suspension;
pub mod takers;
pub(crate) mod timers;
pub(crate) mod wait;

// Former names.
#[doc(hidden)]
pub use self::survivors as spared;

#[cfg(test)]
mod tests;
