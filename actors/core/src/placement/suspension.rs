//! Ends timed suspensions of monitors.

use super::decision::{Decision, read_set};
use crate::{
    reason::Reason,
    registry::{Command, Key, State},
    time::WallTime,
};

/// Resumes every monitor whose suspension has expired by `now`. The decision is refused if the suspension was
/// extended meanwhile (R12).
#[must_use]
pub fn over(state: &State, now: WallTime) -> Vec<Decision> {
    let late = state.monitors.iter().filter(|(_, entry)| {
        let until = entry.suspended.as_ref().and_then(|suspended| suspended.value.until);
        until.is_some_and(|until| until <= now)
    });
    let resumed = late.map(|(monitor, _)| Decision {
        command: Command::MonitorResume { monitor: monitor.clone() },
        reason: Reason::SuspensionOver,
        read: read_set(state, [Key::MonitorSuspension(monitor.clone())]),
    });
    resumed.collect()
}
