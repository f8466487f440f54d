//! Rehearsals: each server regularly does the harmless half of every start that it may be asked for, and publishes
//! what it finds.
//!
//! A rehearsal is a guess. It may warn, rank a server lower or refuse a planned move. It never stops anything, and
//! never keeps the last candidate from trying.
//!
//! | module | contents |
//! |---|---|
//! | `report` | what a server publishes |
//! | `schedule` | when a server rehearses, and whether its last result is outdated |
//! | `evidence` | which findings a server publishes, given its earlier rounds |
//! | `unit_programs` | which programs the start of a systemd unit needs |
//! | `fencing` | which fencing devices a server tries, and when it must leave them alone |
//! | `readiness` | what follows from all servers' results for each group |

mod evidence;
mod fencing;
mod readiness;
mod report;
mod schedule;
#[cfg(test)]
mod tests;
mod unit_programs;

pub(crate) use self::readiness::FAILED_STARTS;
pub(crate) use self::schedule::{SUPPOSED_BOOT, is_rehearsal, supposed_round};
pub use self::{
    fencing::{FenceTrial, fence_trials, fencing_offset, may_need_fencing},
    readiness::{NEARLY_FULL, Readiness, ServerFinding, data_owner},
    report::{Account, Finding, Outcome, Part, Progress, Rehearsal, Subject},
    schedule::{Lane, Occasion, Schedule, has_answered, last_request, request},
    unit_programs::{UnitCommand, UnitProgram, unit_programs},
};
