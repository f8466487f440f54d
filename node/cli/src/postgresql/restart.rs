//! `tasuki postgresql restart`

use std::process::ExitCode;

use tasuki_app::{
    AppError, impact,
    internal::database::{Database, Role},
};
use tasuki_core::{
    ids::{GroupName, ResourceName, ServerName},
    internal::logical_slots,
    registry::State,
};
use tasuki_rpc::client::{Client, Goal};
use tokio::time::sleep;

use super::{POLL_INTERVAL, Progress, REJOIN_TIMEOUT, read_database, read_state, show, streams};
use crate::{
    Context,
    wait::{interrupted, wait_for_groups},
};

/// An instance that is not ready would stop, and then not start again.
async fn refuse_unready(client: &Client, resource: &str) -> Result<(), AppError> {
    let (subject, mut findings) = (format!("resource/{resource}"), client.cluster_report().await?.rehearsals);
    findings.retain(|finding| finding.failed && finding.subject == subject);
    findings.first().map_or(Ok(()), |finding| Err(impact::refusal(&format!("{} (TSK-1990)", finding.text))))
}

pub(super) async fn perform(
    context: &Context,
    client: &Client,
    resource: &str,
    force: bool,
) -> Result<ExitCode, AppError> {
    if !force {
        refuse_unready(client, resource).await?;
    }
    let before = read_database(client, resource).await?;
    let synchronous = before.with_role(Role::Synchronous).count();
    let primary = before.with_role(Role::Primary).next().filter(|_| synchronous > 0);
    let leader = before.with_role(Role::Leader).next().filter(|_| before.instances.len() > 1);
    let (Some(group), Some(primary)) = (&before.group, primary.or(leader)) else {
        let other = format!("`tasuki resource restart {resource}` restarts it with an outage");
        return Err(AppError::Invalid(format!(
            "{resource} needs a primary and a synchronous standby for this; {other}"
        )));
    };
    if let Some(server) = before.with_role(Role::Disconnected).next() {
        let status = &before.on(server)?.status;
        return Err(AppError::Invalid(format!(
            "{server} does not replicate ({status}); bring it back first"
        )));
    }
    let standbys = before.with_role(Role::Asynchronous).chain(before.with_role(Role::Synchronous));
    for server in standbys.chain([primary]) {
        let mut goals = Vec::new();
        if server == primary {
            if let Some((slot, role)) = slot_at_risk(&read_state(client).await?, group, &before) {
                context.out.say(&format!(
                    "restarting the primary on {primary} in place, because a switchover would lose the logical slot {slot}"
                ));
                client.unchecked().resource_restart(role, Some(primary.clone()), force).await?;
                goals.push((group.clone(), Goal::Online { on: Some(primary.clone()), not_on: None }));
                if wait_for_groups(context, &goals, None, "`tasuki status` shows it").await?.is_none() {
                    return Ok(interrupted());
                }
                for standby in before.with_role(Role::Synchronous) {
                    await_standbys(context, client, resource, standby, synchronous).await?;
                }
                break;
            }
            context.out.say(&format!("switching over from {primary}"));
            client.group_move(group.clone(), None, force, format!("restart of {resource}")).await?;
            goals.push((group.clone(), Goal::Online { on: None, not_on: Some(primary.clone()) }));
            if wait_for_groups(context, &goals, None, "`tasuki status` shows it").await?.is_none() {
                return Ok(interrupted());
            }
            await_standbys(context, client, resource, server, synchronous).await?;
        }
        context.out.say(&format!("restarting the standby on {server}"));
        let restarted =
            client.unchecked().resource_restart(resource.into(), Some(server.clone()), false).await?;
        goals =
            restarted.into_iter().map(|it| (it.unit, Goal::Online { on: it.from, not_on: None })).collect();
        if wait_for_groups(context, &goals, None, "`tasuki status` shows it").await?.is_none() {
            return Ok(interrupted());
        }
        await_standbys(context, client, resource, server, synchronous).await?;
    }
    show(context, &read_database(client, resource).await?)
}

/// A logical slot that a switchover to any synchronous standby would lose, and the member that promotes the database.
fn slot_at_risk(state: &State, group: &GroupName, database: &Database) -> Option<(String, ResourceName)> {
    let lost_on = |standby| logical_slots::lost_by_move(state, group, standby).next();
    let losses: Vec<_> = database.with_role(Role::Synchronous).map(lost_on).collect::<Option<_>>()?;
    let mut members = state.groups.get(group)?.config.as_ref()?.value.resources.iter();
    let (role, _) = members.find(|(_, member)| member.kind.promotes() == Some(database.resource.as_str()))?;
    Some((losses.first()?.1.to_owned(), role.clone()))
}

/// Waits until `server` streams, and there are as many synchronous standbys as before.
async fn await_standbys(
    context: &Context,
    client: &Client,
    resource: &str,
    server: &ServerName,
    synchronous: usize,
) -> Result<(), AppError> {
    let mut progress = Progress::begin(context);
    loop {
        let now = read_database(client, resource).await?;
        let instance = now.on(server)?;
        if streams(instance) && now.with_role(Role::Synchronous).count() >= synchronous {
            return Ok(());
        }
        progress.show(instance)?;
        if progress.began.elapsed() >= REJOIN_TIMEOUT {
            let status = &instance.status;
            return Err(AppError::Failed(format!(
                "{server} has not caught up ({status}), so the restart ends here"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}
