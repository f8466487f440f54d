//! Drills: a fault on purpose, with a measured outage.
//!
//! A drill adds no way to start or stop a group. Its faults can happen anyway, and the cluster reacts as it always
//! does. The command line conducts it, but every fault ends without the command.
//!
//! | module | purpose |
//! |---|---|
//! | [`plan`] | what a drill would do, or why it is refused |
//! | [`probe`] | the check with which a client measures the outage |
//! | [`record`] | the drill in the registry, where the owner learns of it |
//! | [`progress`] | how far it has come, and what else has gone wrong |
//! | [`conductor`] | the next step: wait, abort, move back or end |
//! | [`outage`] | outages, from the client's attempts |

pub mod conductor;
pub mod outage;
pub mod plan;
pub mod probe;
pub mod progress;
pub mod record;

#[cfg(test)]
mod tests;
