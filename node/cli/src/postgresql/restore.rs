//! `tasuki postgresql restore`

use std::process::ExitCode;

use clap::Args;
use serde::Serialize;
use tasuki_app::{
    AppError,
    internal::database::{Database, Role},
};
use tasuki_core::{
    ids::ServerName,
    internal::replica_tasks::{Target, Work},
    postgresql::Record,
};
use tasuki_rpc::client::Client;

use super::{
    await_promotable, read_state, render,
    steps::{Steps, UNCHANGED, with_remedy},
};
use crate::{Context, wait::interrupted};

const UNFINISHED: &str = "TSK-1987";

#[derive(Debug, Serialize)]
struct Restored {
    #[serde(flatten)]
    database: Database,
    /// The timeline with the commits that were given up.
    abandoned_timeline: Option<u32>,
}

#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    /// The resource
    resource: String,
    /// The server that restores the backup, and becomes the primary
    #[arg(long, value_name = "SERVER")]
    server: String,
    /// Recover to this time, such as '2027-01-05 14:30:00+09'
    #[arg(long, value_name = "TIME", group = "target")]
    to_time: Option<String>,
    /// Recover to this position in the WAL
    #[arg(long, value_name = "LSN", group = "target")]
    to_lsn: Option<String>,
    /// Recover to this restore point
    #[arg(long, value_name = "NAME", group = "target")]
    to_name: Option<String>,
    /// Follow this timeline instead of the newest, to reach commits that an earlier restore gave up
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    timeline: Option<u32>,
    /// Confirm that every commit after the target is lost
    #[arg(long)]
    accept_loss: bool,
    /// Also stop the groups that depend on the database's group
    #[arg(long)]
    force: bool,
}

pub(super) async fn perform(
    context: &Context,
    client: &Client,
    arguments: RestoreArgs,
) -> Result<ExitCode, AppError> {
    let RestoreArgs { resource, server, to_time, to_lsn, to_name, timeline, accept_loss, force } = arguments;
    let target = to_time.map(Target::Time).or(to_lsn.map(Target::Lsn)).or(to_name.map(Target::Name));
    let (steps, server) = (Steps::begin(context, client, &resource).await?, ServerName::new(server));
    // The check spares a database that serves. An instance with damaged data would not answer, so the primary stands in.
    let database = steps.database().await?;
    let checker = match database.on(&server)?.role {
        Role::Disconnected => database.with_role(Role::Primary).next(),
        _ => Some(&server),
    };
    if !read_state(client).await?.presence(&server).is_some_and(|presence| presence.up) {
        return Err(AppError::Invalid(format!("{server} is down; start it, or restore on another server")));
    }
    if !accept_loss {
        let end = if target.is_some() { "the target" } else { "the end of the archive" };
        return Err(AppError::Invalid(format!("every commit after {end} would be lost; add --accept-loss")));
    }
    let mut abandoned_timeline = None;
    let restore = async {
        if let Some(checker) = checker {
            let checked = steps
                .perform(
                    checker,
                    Work::CheckRestore { target: target.clone(), is_stand_in: *checker != server },
                )
                .await;
            checked.map_err(|error| with_remedy(error, UNFINISHED, UNCHANGED))?;
        }
        let because = format!("restore of {resource}");
        steps.stop_group(force, &because).await?;
        // Otherwise one of them, which has every commit, would be promoted if the restored server failed.
        steps.stop_instances().await?;
        let record = read_state(client).await?.database(&resource).map(|database| database.record);
        let recovered = recover(&steps, &server, Work::Restore { target, timeline }).await;
        recovered
            .map_err(|error| with_remedy(error, UNFINISHED, &remedy(&steps, record.as_ref(), &server)))?;
        abandoned_timeline = record.and_then(|record| record.timeline);
        steps.start_group(Some(&server), &because).await?;
        steps.say(&format!("the restored database runs on {server}; rebuilding the standbys"));
        steps.join_standbys().await
    };
    let hint =
        format!("`tasuki postgresql status {resource}` shows the state, and {UNFINISHED} how to continue");
    if !steps.finishes(&hint, restore).await? {
        return Ok(interrupted());
    }
    let restored = Restored { database: steps.database().await?, abandoned_timeline };
    context.out.show(&restored, |restored| {
        let later = restored.abandoned_timeline.map(|timeline| {
            format!("\nA restore to one of the commits that were given up needs --timeline {timeline}.")
        });
        render(&restored.database, context.out.color) + &later.unwrap_or_default()
    })?;
    Ok(ExitCode::SUCCESS)
}

/// The way back names a server that has every commit, because the restored one may be promotable too.
fn remedy(
    Steps { resource, group, .. }: &Steps<'_>,
    record: Option<&Record>,
    restored: &ServerName,
) -> String {
    let holder = record.into_iter().flat_map(Record::holders).find(|holder| *holder != restored);
    let back = holder.map(|holder| {
        format!(
            ", or return to the present data with `tasuki resource start {resource}` and \
             `tasuki group start {group} --on {holder}`"
        )
    });
    format!("the database is stopped; repeat the restore{}", back.unwrap_or_default())
}

/// Returns when the replica has reached the target, and may be promoted.
async fn recover(steps: &Steps<'_>, server: &ServerName, restore: Work) -> Result<(), AppError> {
    steps.say(&format!("restoring the backup on {server}"));
    steps.perform(server, restore).await?;
    steps.say("replaying the archive");
    steps.perform(server, Work::AcceptRestore).await?;
    await_promotable(steps.context, &steps.client, steps.resource, server).await
}
