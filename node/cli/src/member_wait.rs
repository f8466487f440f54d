//! Waits for a request on a resource. The state of a group says nothing about its non-critical members, so a member's own
//! state decides.

use std::time::Duration;

use tasuki_app::{AppError, status::GroupStatus};
use tasuki_core::{
    config::instances::resource_of,
    ids::{GroupName, ResourceName},
    registry::state::ResourceState,
};
use tasuki_rpc::client::{Client, Goal};

use super::{Context, idempotent, wait};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Like [`wait::wait_for_groups`], for the goals of a request on `resource`. Returns `false` after Ctrl-C.
pub(super) async fn wait_for_resource(
    context: &Context,
    client: &Client,
    resource: &ResourceName,
    goals: &[(GroupName, Goal)],
    limit: Option<Duration>,
    hint: &str,
) -> Result<bool, AppError> {
    let Some((group, goal)) = member_goal(goals) else {
        return Ok(wait::wait_for_groups(context, goals, limit, hint).await?.is_some());
    };
    let waiting = async {
        loop {
            let status = match goal {
                Goal::Online { .. } => context.target_node().until(group, goal, &mut |_| {}).await?,
                Goal::Offline => client.group_status(group.clone()).await?,
            };
            if is_reached(&status, resource, goal)? {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let late = format!("resource {resource} has not reached the requested state");
    Ok(wait::wait_interruptibly(context, limit, &late, hint, waiting).await?.is_some())
}

/// Like [`idempotent::ensure_reached`], for the goals of a request on `resource`.
pub(super) async fn ensure_reached(
    context: &Context,
    client: &Client,
    resource: &ResourceName,
    goals: &[(GroupName, Goal)],
) -> Result<(), AppError> {
    let Some((group, goal)) = member_goal(goals) else {
        return idempotent::ensure_reached(context, client, goals).await;
    };
    if context.changed() || is_reached(&client.group_status(group.clone()).await?, resource, goal)? {
        return Ok(());
    }
    Err(idempotent::still_underway(resource.as_str()))
}

/// `None` if the goals are those of a standalone resource's instances.
fn member_goal(goals: &[(GroupName, Goal)]) -> Option<&(GroupName, Goal)> {
    goals.first().filter(|(group, _)| resource_of(group).is_none())
}

fn is_reached(group: &GroupStatus, name: &ResourceName, goal: &Goal) -> Result<bool, AppError> {
    let Some(member) = group.resources.iter().find(|member| member.name == *name) else {
        return Err(AppError::Failed(format!("resource {name} has left group {}", group.name)));
    };
    let failure =
        |verb: &str| Err(AppError::Failed(format!("resource {name} does not {verb}: {}", member.detail)));
    match (goal, member.state) {
        (_, ResourceState::OfflineFailure) => failure("stop"),
        (Goal::Offline, state) => Ok(state == ResourceState::Offline),
        (_, ResourceState::OnlineFailure) => failure("start"),
        (_, ResourceState::Online | ResourceState::Intermediate | ResourceState::Unknown) => Ok(true),
        (_, ResourceState::Offline | ResourceState::OnlinePending | ResourceState::OfflinePending) => {
            Ok(false)
        }
    }
}
