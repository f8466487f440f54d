//! The parts of placement that depend on time: the leader's timers, and what groups wait for.

pub use crate::placement::{
    decision::Plan,
    start_limit::SLOT_TIMEOUT,
    timers::{Elapsed, Timers, waits_of},
    wait::{Wait, WaitReason},
};
