//! `tasuki postgresql promote-cluster`

use std::process::ExitCode;

use clap::Args;
use tasuki_app::AppError;
use tasuki_core::internal::{
    replica_tasks::Work,
    standby_cluster::{Consent, StandbyCluster},
};
use tasuki_rpc::client::Client;

use super::{
    await_promotable, read_state, show,
    steps::{Steps, with_remedy},
};
use crate::{Context, wait::interrupted};

const NOT_PROMOTED: &str = "TSK-1989";

#[derive(Debug, Args)]
pub(super) struct PromoteClusterArgs {
    /// The resource
    resource: String,
    /// Confirm that no primary runs on the outside servers that do not answer
    #[arg(long)]
    upstream_stopped: bool,
    /// Confirm that the outside primary is stopped, and that the commits which have not arrived here are lost
    #[arg(long)]
    accept_loss: bool,
    /// Proceed although the outside primary still accepts writes, as in a drill
    #[arg(long)]
    force: bool,
}

pub(super) async fn perform(
    context: &Context,
    client: &Client,
    PromoteClusterArgs { resource, upstream_stopped, accept_loss, force }: PromoteClusterArgs,
) -> Result<ExitCode, AppError> {
    let (steps, state) = (Steps::begin(context, client, &resource).await?, read_state(client).await?);
    let group = &steps.group;
    let refuse = |why: String, remedy: String| Err(with_remedy(AppError::Failed(why), NOT_PROMOTED, &remedy));
    let status = format!("`tasuki postgresql status {resource}` shows the state");
    let Some(cluster) = StandbyCluster::of(&state, &resource) else {
        let is_stopped = state.database(&resource).is_some_and(|database| !database.is_promoted);
        let remedy =
            if is_stopped { format!("`tasuki group start {group}` starts its primary") } else { status };
        return refuse(format!("{resource} is not a standby cluster"), remedy);
    };
    let Some(server) = cluster.best_server() else {
        return refuse("no server has a running copy of the upstream".to_owned(), status);
    };
    let consent = Consent { loss: accept_loss, second_primary: force, upstream_stopped };
    let hint = format!("run the command again, which continues or says what is left to do; {status}");
    let promote = async {
        steps.say(&format!("comparing {server} with the upstream"));
        let checked = steps.perform(server, Work::PromoteCluster { consent, is_dry_run: true }).await;
        checked.map_err(|error| {
            with_remedy(error, NOT_PROMOTED, "nothing was changed, and it is still a standby cluster")
        })?;
        let because = format!("promotion of the standby cluster {resource}");
        steps.stop_group(false, &because).await?;
        steps.say(&format!("leaving the upstream on {server}"));
        let left = steps.perform(server, Work::PromoteCluster { consent, is_dry_run: false }).await;
        left.map_err(|error| with_remedy(error, NOT_PROMOTED, &format!("{group} is stopped; {hint}")))?;
        await_promotable(context, client, &resource, server).await?;
        steps.start_group(Some(server), &because).await?;
        steps
            .say(&format!("{server} accepts writes; remove `upstream` from the cluster's file, and push it"));
        steps.join_standbys().await
    };
    match steps.finishes(&hint, promote).await? {
        true => show(context, &steps.database().await?),
        false => Ok(interrupted()),
    }
}
