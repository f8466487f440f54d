//! Waits until a group reaches a requested state.
//!
//! Registry changes trigger a check; slow polling covers a node that restarts meanwhile.

use std::time::Duration;

use tasuki_app::{AppError, error::Exit, status::GroupStatus};
use tasuki_core::{
    ids::{GroupName, ServerName},
    registry::state::{
        GroupState,
        ResourceState::{OfflineFailure, OnlineFailure},
        Target,
    },
};
use tasuki_proto::v1::{WatchRegistryRequest, WatchRegistryResponse};
use tokio::time::{Instant, timeout};

use super::{NodeEndpoint, ResponseStream};
use crate::server::convert::{Malformed, OnWire};

/// The longest interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a node may be unreachable before the wait fails.
pub const NODE_GONE: Duration = Duration::from_secs(15);

/// The state that a group should reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    Online {
        /// The required server, if any.
        on: Option<ServerName>,
        /// The server that it must have left, if any.
        not_on: Option<ServerName>,
    },
    Offline,
}

/// A group's progress towards its goal.
#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Reached,
    Failed(String),
    Underway,
}

impl Goal {
    /// Whether the group is in this state now.
    #[must_use]
    pub fn is_reached(&self, group: &GroupStatus) -> bool {
        self.progress(group) == Progress::Reached
    }

    fn progress(&self, group: &GroupStatus) -> Progress {
        let failed = |hint: &str| {
            let of = group
                .resources
                .iter()
                .find(|resource| matches!(resource.state, OnlineFailure | OfflineFailure));
            let what = of.map_or_else(String::new, |resource| {
                format!(": resource {} {}", resource.name, resource.detail)
            });
            let server = group.server.as_ref().map_or_else(String::new, |server| format!(" on {server}"));
            Progress::Failed(format!("group {} is in Error{server}{what}{hint}", group.name))
        };
        // An owner that cannot stop a resource keeps the release pending and reports Error. Before it starts
        // stopping, it still reports the group's earlier Error.
        let does_not_stop =
            group.releasing && group.resources.iter().any(|resource| resource.state == OfflineFailure);
        let given_up = group.state == GroupState::Error && !group.releasing;
        match self {
            Self::Offline if group.server.is_none() && group.target == Target::Offline => Progress::Reached,
            Self::Offline if group.target == Target::Online => {
                Progress::Failed(format!("group {} was started again by another request", group.name))
            }
            Self::Offline if group.state == GroupState::Error && does_not_stop => {
                failed(&format!("; fix that, then retry with `tasuki group reset {}`", group.name))
            }
            Self::Online { .. } if group.target == Target::Offline => {
                Progress::Failed(format!("group {} was stopped by another request", group.name))
            }
            Self::Online { .. } if group.maintenance && group.server.is_none() => {
                Progress::Failed(format!("group {} was put in maintenance by another request", group.name))
            }
            // The report may still be the one from before the restart.
            Self::Online { .. } if group.restarting.is_some() => Progress::Underway,
            Self::Online { on, not_on } if group.state == GroupState::Online && !group.releasing => {
                let elsewhere = on.is_some() && *on != group.server;
                match &group.server {
                    Some(server) if elsewhere => Progress::Failed(format!(
                        "group {} is online, but on {server}: {}",
                        group.name,
                        group.reason.as_deref().unwrap_or("no reason is known")
                    )),
                    server if not_on.is_some() && server == not_on => Progress::Failed(format!(
                        "group {} is back where it was: {}",
                        group.name,
                        group.reason.as_deref().unwrap_or("no reason is known")
                    )),
                    _ => Progress::Reached,
                }
            }
            Self::Online { .. } if given_up => failed(""),
            _ => Progress::Underway,
        }
    }
}

impl NodeEndpoint {
    /// Waits until a group has reached its goal; `report` receives progress messages.
    ///
    /// # Errors
    /// When the goal can no longer be reached, or the node stays unreachable.
    pub async fn until(
        &self,
        group: &GroupName,
        goal: &Goal,
        report: &mut (dyn FnMut(&str) + Send),
    ) -> Result<GroupStatus, AppError> {
        let mut last_answer = Instant::now();
        loop {
            match self.follow(group, goal, report, &mut last_answer).await {
                Err(error) if error.exit() == Exit::Unreachable && last_answer.elapsed() < NODE_GONE => {
                    report("the node does not answer; trying again");
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                done => return done,
            }
        }
    }

    /// Watches the registry over one connection.
    async fn follow(
        &self,
        group: &GroupName,
        goal: &Goal,
        report: &mut (dyn FnMut(&str) + Send),
        last_answer: &mut Instant,
    ) -> Result<GroupStatus, AppError> {
        let client = self.connect().await?;
        let request = WatchRegistryRequest { after: None, prefix: format!("groups/{group}") };
        let mut changes: ResponseStream<ChangeNotice> = client.follow(request).await?;
        loop {
            let status = client.group_status(group.clone()).await?;
            *last_answer = Instant::now();
            match goal.progress(&status) {
                Progress::Reached => return Ok(status),
                Progress::Failed(why) => return Err(AppError::Failed(why)),
                Progress::Underway => report(&describe(&status)),
            }
            // Check again after a change, or after the polling interval.
            if let Ok(Err(gone)) = timeout(POLL_INTERVAL, changes.next()).await {
                return Err(gone);
            }
        }
    }
}

/// A change notification whose content is ignored.
struct ChangeNotice;

impl OnWire<WatchRegistryResponse> for ChangeNotice {
    fn into_wire(self) -> WatchRegistryResponse {
        WatchRegistryResponse::default()
    }

    fn from_wire(_: WatchRegistryResponse) -> Result<Self, Malformed> {
        Ok(Self)
    }
}

fn describe(group: &GroupStatus) -> String {
    let server = group.server.as_ref().map_or_else(String::new, |server| format!(" on {server}"));
    let why = group.reason.as_ref().map_or_else(String::new, |reason| format!(": {reason}"));
    let waiting = if group.server.is_none() { ", waiting for a server" } else { "" };
    format!("{} is {:?}{server}{waiting}{why}", group.name, group.state)
}

#[cfg(test)]
mod tests {
    use tasuki_app::status::ResourceStatus;
    use tasuki_core::{ids::Epoch, registry::state::ResourceState, time::WallTime};

    use super::*;

    fn group(state: GroupState, server: Option<&str>, target: Target) -> GroupStatus {
        GroupStatus {
            name: "web".into(),
            state,
            target,
            server: server.map(Into::into),
            since: WallTime(0),
            epoch: Epoch(2),
            home: None,
            releasing: false,
            next: None,
            reason: None,
            resources: Vec::new(),
            monitors: Vec::new(),
            failed_at: Vec::new(),
            failover_delay_ms: None,
            exempt: false,
            waits_for_server: false,
            retained_on: None,
            maintenance: false,
            maintenance_until: None,
            restarting: None,
        }
    }

    #[test]
    fn a_move_is_done_when_the_group_is_online_elsewhere() {
        let goal = Goal::Online { on: None, not_on: Some("kiki".into()) };
        let here = GroupStatus { releasing: true, ..group(GroupState::Online, Some("kiki"), Target::Online) };
        assert_eq!(goal.progress(&here), Progress::Underway);
        assert_eq!(goal.progress(&group(GroupState::Offline, None, Target::Online)), Progress::Underway);
        let there = group(GroupState::OnlinePending, Some("lala"), Target::Online);
        assert_eq!(goal.progress(&there), Progress::Underway);
        assert_eq!(
            goal.progress(&group(GroupState::Online, Some("lala"), Target::Online)),
            Progress::Reached
        );
        let back = group(GroupState::Online, Some("kiki"), Target::Online);
        assert!(matches!(goal.progress(&back), Progress::Failed(_)));
    }

    #[test]
    fn a_start_that_ends_in_error_has_failed_unless_it_is_being_released() {
        let goal = Goal::Online { on: None, not_on: None };
        let error = group(GroupState::Error, Some("kiki"), Target::Online);
        assert!(matches!(goal.progress(&error), Progress::Failed(_)));
        let again = GroupStatus { releasing: true, ..error };
        assert_eq!(goal.progress(&again), Progress::Underway);
    }

    #[test]
    fn a_stop_of_a_group_in_error_waits_and_fails_only_when_something_does_not_stop() {
        let resource = |state| ResourceStatus {
            name: "db".into(),
            kind: "exec".into(),
            state,
            detail: "exit code 1".into(),
            since: None,
            at_lease_end: None,
        };
        let goal = Goal::Offline;
        let error = |state, releasing| GroupStatus {
            releasing,
            resources: vec![resource(state)],
            ..group(GroupState::Error, Some("kiki"), Target::Offline)
        };
        for releasing in [false, true] {
            let before = error(ResourceState::OnlineFailure, releasing);
            assert_eq!(goal.progress(&before), Progress::Underway, "it is only about to stop");
        }
        let Progress::Failed(why) = goal.progress(&error(ResourceState::OfflineFailure, true)) else {
            panic!("what does not stop is not waited for");
        };
        assert!(
            why.contains("resource db exit code 1")
                && why.contains(&format!(
                    "group reset {}",
                    group(GroupState::Error, None, Target::Offline).name
                )),
            "{why}"
        );
    }

    #[test]
    fn a_stop_is_done_when_the_group_has_no_owner() {
        let goal = Goal::Offline;
        let stopping = group(GroupState::OfflinePending, Some("kiki"), Target::Offline);
        assert_eq!(goal.progress(&stopping), Progress::Underway);
        assert_eq!(goal.progress(&group(GroupState::Offline, None, Target::Offline)), Progress::Reached);
    }
}
