//! Ends timed suspensions of monitors and timed maintenance, and finds the moves that a maintenance forbids.

use std::collections::BTreeSet;

use super::{
    board::Board,
    decision::{Decision, read_set},
    snapshot::UnitId,
};
use crate::{
    reason::Reason,
    registry::{Command, Key, State},
    time::WallTime,
};

/// Ends every monitor's suspension and every group's maintenance that has expired by `now`. The decision is
/// refused if it was extended meanwhile (R12).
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
    let late =
        state.maintenance.iter().filter(|(_, item)| item.value.until.is_some_and(|until| until <= now));
    let ended = late.map(|(group, _)| Decision {
        command: Command::EndMaintenance { group: group.clone() },
        reason: Reason::MaintenanceOver,
        read: read_set(state, [Key::Maintenance(group.clone())]),
    });
    resumed.chain(ended).collect()
}

impl Board<'_> {
    pub(super) fn in_maintenance(&self, unit: UnitId) -> bool {
        self.snapshot.state.in_maintenance(self.snapshot.units[unit].name)
    }

    /// Whether releasing a unit would stop one that is in maintenance, directly or through others.
    pub(super) fn stops_unit_in_maintenance(&self, unit: UnitId) -> bool {
        let mut all = BTreeSet::from([unit]);
        let mut left = vec![unit];
        while let Some(next) = left.pop() {
            left.extend(self.stop_dependents(next).filter(|dependent| all.insert(*dependent)));
        }
        all.into_iter().any(|one| self.in_maintenance(one))
    }
}
