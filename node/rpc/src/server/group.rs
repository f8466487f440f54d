//! `tasuki.v1.Group`: status and control of groups.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_app::{
    explain::{Explanation, OtherServer},
    status::{GroupStatus, ResourceStatus},
};
use tasuki_core::{
    config::AtLeaseEnd,
    ids::{GroupName, ServerName},
    registry::state::{GroupState, ResourceState},
};

calls! {
    /// Every group.
    fn group_list() -> Vec<GroupStatus> = ListGroupsRequest, |app, by| app.group_list(&by);
    /// One group.
    fn group_status(group: GroupName) -> GroupStatus = GetGroupRequest, |app, by| app.group_status(&by, &group);
    /// Sets a group's desired state to online. `because` is an optional reason.
    fn group_start(group: GroupName, on: Option<ServerName>, because: String) -> Accepted = StartGroupRequest,
        |app, by| app.group_start(&by, group, on, because).await;
    /// Sets a group's desired state to offline.
    fn group_stop(group: GroupName, force: bool, because: String) -> Accepted = StopGroupRequest,
        |app, by| app.group_stop(&by, group, force, because).await;
    /// Requests a switchover.
    fn group_move(group: GroupName, to: Option<ServerName>, force: bool, because: String) -> Accepted
        = MoveGroupRequest, |app, by| app.group_move(&by, group, to, force, because).await;
    /// Restarts a group on its server.
    fn group_restart(group: GroupName, force: bool, because: String) -> Accepted = RestartGroupRequest,
        |app, by| app.group_restart(&by, group, force, because).await;
    /// Begins or ends a group's maintenance.
    fn group_maintenance(group: GroupName, seconds: Option<Duration>, end: bool, because: String) -> Accepted
        = GroupMaintenanceRequest, |app, by| app.group_maintenance(&by, group, seconds, end, because).await;
    /// Renames a group.
    fn group_rename(group: GroupName, name: GroupName) -> Accepted = RenameGroupRequest,
        |app, by| app.group_rename(&by, group, name).await;
    /// Explains a group's placement.
    fn explain(group: GroupName) -> Explanation = ExplainGroupRequest, |app, by| app.explain(&by, &group);
    /// Resets a group's fail counts.
    fn group_reset(group: GroupName) -> Accepted = ResetGroupRequest, |app, by| app.group_reset(&by, group).await;
}

messages! {
    GroupStatus = GroupStatus {
        name, state, server, epoch, home, releasing, next, reason, resources, monitors, failover_delay_ms, exempt,
        waits_for_server, retained_on, maintenance, restarting;
        target = wanted_online, since = since_ms, failed_at = failed_at_ms, maintenance_until = maintenance_until_ms
    }
    ResourceStatus = ResourceStatus { name, state, detail, at_lease_end; kind = r#type, since = since_ms }
    Explanation = ExplainGroupResponse { group, because, not_there, failures, history }
    OtherServer = NotThere { server, available, because }
}
wrapped! { Vec<GroupStatus> = ListGroupsResponse { groups } }
spelled!(AtLeaseEnd);
or_nothing!(String: AtLeaseEnd);
words! {
    GroupState = RunState { Online, Offline, OnlinePending, OfflinePending, Error, Unknown }
    ResourceState = RunState {
        Online, Intermediate, Offline, OnlinePending, OfflinePending, OnlineFailure, OfflineFailure, Unknown
    }
}
