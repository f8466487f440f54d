//! `tasuki server standby`: reports which groups cannot move, then waits until the others have left.

use std::{
    collections::BTreeSet,
    process::ExitCode,
    time::{Duration, Instant},
};

use serde_json::json;
use tasuki_app::{
    AppError,
    plan::{Plan, PlanScenario},
    status::{ClusterStatus, GroupStatus},
};
use tasuki_core::ids::{GroupName, ServerName};

use super::{
    Context,
    args::WaitOptions,
    wait::{ProgressLine, interrupted, wait_interruptibly},
};

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A server that is being drained.
pub(super) struct ServerDrain {
    server: ServerName,
    force: bool,
    /// The groups that cannot move away.
    unmovable: BTreeSet<GroupName>,
}

impl ServerDrain {
    /// Simulates the standby to find the groups that would stay.
    pub(super) async fn simulate(
        context: &Context,
        server: ServerName,
        force: bool,
    ) -> Result<Self, AppError> {
        let unmovable = unmovable_groups(context, &server).await?;
        Ok(Self { server, force, unmovable })
    }

    /// Puts the server on standby, and waits as `waiting` specifies.
    pub(super) async fn enter_standby(
        &self,
        context: &Context,
        lasts: Option<Duration>,
        because: String,
        waiting: WaitOptions,
    ) -> Result<ExitCode, AppError> {
        let Self { server, force, unmovable } = self;
        let client = context.connect().await?;
        let now = client.cluster_status().await?;
        for status in now.groups.iter().filter(|group| unmovable.contains(&group.name)) {
            let group = &status.name;
            let why = if status.maintenance {
                "it is in maintenance"
            } else {
                "it, or a group that must run with it, can run nowhere else now"
            };
            context.out.say(&if *force {
                format!("{group} stops: {why}")
            } else {
                format!(
                    "{group} stays on {server}: {why} (`tasuki explain {group}` says more, --force stops it)"
                )
            });
        }
        let accepted =
            client.checked_unless(*force).server_standby(server.clone(), lasts, *force, because).await?;
        let revision = accepted.revision;
        if waiting.no_wait {
            let value = json!({ "revision": revision });
            context.show_outcome(&value, |_| format!("{server} is on standby (revision {revision})"))?;
            return Ok(ExitCode::SUCCESS);
        }
        let late = format!("{server} still has groups that should leave it");
        let hint = "`tasuki server list` shows it";
        let following = self.follow(context);
        let Some(left) = wait_interruptibly(context, waiting.timeout, &late, hint, following).await? else {
            return Ok(interrupted());
        };
        let value = json!({ "revision": revision, "stays": left });
        context.show_outcome(&value, |_| {
            let names: Vec<&str> = left.iter().map(GroupName::as_str).collect();
            let has = if names.is_empty() { "no group".to_owned() } else { names.join(", ") };
            format!("{server} is on standby and has {has} (revision {revision})")
        })?;
        Ok(ExitCode::SUCCESS)
    }

    /// Waits until every movable group has left; returns those that stay.
    async fn follow(&self, context: &Context) -> Result<BTreeSet<GroupName>, AppError> {
        let mut line = ProgressLine::new(context.out.json);
        let began = Instant::now();
        let done = loop {
            let now = match context.connect().await?.cluster_status().await {
                Ok(now) => now,
                Err(error) => break Err(error),
            };
            if !now.servers.iter().any(|one| one.name == self.server && one.standby) {
                break Err(AppError::Failed(format!("the standby of {} was cancelled", self.server)));
            }
            let here: BTreeSet<GroupName> =
                groups_on(&now, &self.server).map(|group| group.name.clone()).collect();
            let leaving: Vec<&str> = groups_on(&now, &self.server)
                .filter(|group| group.releasing)
                .map(|g| g.name.as_str())
                .collect();
            // The set of movable groups may have changed since the simulation.
            if here.is_empty()
                || leaving.is_empty()
                    && !self.force
                    && here.is_subset(&unmovable_groups(context, &self.server).await?)
            {
                break Ok(here);
            }
            let what = if leaving.is_empty() { "the next group".to_owned() } else { leaving.join(", ") };
            line.show(&format!(
                "{} is waiting for {what} to leave ({} s)",
                self.server,
                began.elapsed().as_secs()
            ));
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        line.end();
        done
    }
}

fn groups_on<'a>(now: &'a ClusterStatus, server: &'a ServerName) -> impl Iterator<Item = &'a GroupStatus> {
    now.groups.iter().filter(move |group| group.server.as_ref() == Some(server))
}

/// The groups that would stay on a server if it were put on standby now.
async fn unmovable_groups(context: &Context, server: &ServerName) -> Result<BTreeSet<GroupName>, AppError> {
    let client = context.connect().await?;
    let now = client.cluster_status().await?;
    let scenario = PlanScenario { standby: vec![server.clone()], ..PlanScenario::default() };
    let plan = client.plan_forecast(scenario, String::new()).await?;
    let leaves = |plan: &Plan, group: &GroupName| {
        plan.steps.iter().any(|step| {
            step.kind == "release"
                && step.group.as_ref() == Some(group)
                && step.server.as_ref() == Some(server)
        })
    };
    let unmovable = groups_on(&now, server).filter(|group| !group.releasing && !leaves(&plan, &group.name));
    Ok(unmovable.map(|group| group.name.clone()).collect())
}
