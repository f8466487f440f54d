//! Votes and leases together, for two servers with a tie-break record or for three servers. Logs, terms and
//! leases are as in the product. Time is in ticks, a lease lasts two, and there is no clock drift, guard
//! budget or margin. A server can crash, lose only its node, be partitioned, or pause and resume. Left out:
//! snapshots, learners, fencing, and everything but the ownership of one group.
//!
//! A server acts as the owner while it runs the group and its lease has not expired by its own clock. That
//! includes a server that paused and resumed within its lease.

pub mod rules;
pub mod state;
pub mod step;

pub use self::{
    rules::{Bounds, Rules},
    step::{Step, Votes},
};
