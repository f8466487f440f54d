//! `tasuki.v1.Drill`: faults on purpose.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_core::{
    config::TypedConfig,
    drill::{
        plan::{AffectedGroup, DrillPlan},
        probe::DrillProbe,
        progress::{DrillProgress, DrilledGroup},
        record::DrillFault,
    },
    ids::{Epoch, GroupName, Revision},
};

calls! {
    /// What a drill would do.
    fn drill_plan(group: GroupName, fault: String, timeout_seconds: Option<Duration>) -> DrillPlan
        = PlanDrillRequest, |app, by| app.drill_plan(&by, group, &fault, timeout_seconds).await;
    /// Begins a drill, if its plan still has this epoch and these groups.
    fn drill_begin(
        group: GroupName, fault: String, timeout_seconds: Option<Duration>, epoch: Epoch, affected: Vec<GroupName>
    ) -> Accepted = BeginDrillRequest,
        |app, by| app.drill_begin(&by, group, &fault, timeout_seconds, (epoch, &affected)).await;
    /// The state of a drill.
    fn drill_progress(id: Revision) -> DrillProgress = DrillProgressRequest, |app, by| app.drill_progress(&by, id);
    /// Aborts a drill.
    fn drill_abort(id: Revision) -> Accepted = AbortDrillRequest, |app, by| app.drill_abort(&by, id).await;
    /// Ends a drill.
    fn drill_end(id: Revision, restore: bool) -> Accepted = EndDrillRequest,
        |app, by| app.drill_end(&by, id, restore).await;
}

messages! {
    DrillPlan = DrillPlan { group, fault, server, epoch, client, lasts_ms, affected, fencing, probe }
    AffectedGroup = AffectedGroup { group, from, to, downtime_ms }
    DrillProbe = DrillProbe { target; check = check_json }
    DrillProgress = DrillProgress {
        injected, not_restarted, server_ready, groups, recovered, movable, restored, trouble, hands_off
    }
    DrilledGroup = DrilledGroup { group, home, server, state }
}
spelled!(DrillFault);

/// As JSON.
impl super::convert::OnWire<String> for TypedConfig {
    fn into_wire(self) -> String {
        // Cannot fail: the registry stores it as JSON.
        serde_json::to_string(&self).unwrap_or_default()
    }

    fn from_wire(json: String) -> Result<Self, super::convert::Malformed> {
        serde_json::from_str(&json).map_err(|_| super::convert::Malformed("check"))
    }
}
