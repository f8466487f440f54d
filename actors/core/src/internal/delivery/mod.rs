//! The parts of a notification's delivery that the actors and the probes share.

pub mod labels;
pub mod rejection;
