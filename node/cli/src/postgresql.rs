//! `tasuki postgresql status | restart | promote | promote-cluster | rebuild | restore | upgrade | forget-slot`

mod promote_cluster;
mod restart;
mod restore;
mod steps;
mod upgrade;

use std::{collections::BTreeSet, process::ExitCode, time::Duration};

use clap::{Command, CommandFactory as _, Parser, Subcommand};
use tasuki_actors::handle::Accepted;
use tasuki_app::{
    AppError,
    internal::database::{Database, Instance, Role, check},
    plan::read_snapshot,
};
use tasuki_core::{
    ids::{ResourceName, ServerName},
    internal::{
        logical_slots::{self, Slot},
        replica_requests::ReplicaRequest,
        replica_tasks::Work,
        standby_cluster::StandbyCluster,
    },
    postgresql::record::Request,
    registry::State,
    time::WallTime,
};
use tasuki_render::internal::time_zone::time_text;
use tasuki_rpc::client::Client;
use tokio::time::{Instant, sleep};

use crate::{
    Context,
    mirror::bytes,
    output::{Cell, table},
    wait::{interrupted, wait_interruptibly},
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A shorter wait shows no progress.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// The code of an instance that has failed.
const FAILED: &str = "TSK-1966";
/// The time that a restarted standby gets to catch up, and a restored replica to reach its target.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(600);

/// Show, restart and repair PostgreSQL with streaming replication
#[derive(Debug, Parser)]
#[command(name = "postgresql", arg_required_else_help = true)]
pub(crate) struct PostgresqlArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show each server's role, timeline, position and lag
    Status {
        /// The resource
        resource: String,
    },
    /// Restart the standbys one at a time, switch over, and restart the former primary
    ///
    /// If a switchover would lose a logical replication slot, the primary is restarted in place instead. In a standby
    /// cluster, the leader takes the primary's part.
    Restart {
        /// The resource
        resource: String,
        /// Proceed although the rehearsal of an instance has failed
        #[arg(long)]
        force: bool,
    },
    /// Allow the promotion of a replica that may lack commits
    Promote {
        /// The resource
        resource: String,
        /// The server with that replica
        #[arg(long, value_name = "SERVER")]
        server: String,
        /// Confirm that the commits which it lacks are lost
        #[arg(long)]
        accept_loss: bool,
    },
    /// Make a standby cluster stop following its upstream, and accept writes
    ///
    /// Stop the outside primary first. Without a flag, the command proceeds only if that primary's shutdown has arrived
    /// here, and every outside server answers as a standby.
    PromoteCluster(promote_cluster::PromoteClusterArgs),
    /// Replace a standby's data with a copy of the primary's; the old data goes to kept/
    Rebuild {
        /// The resource
        resource: String,
        /// The standby
        #[arg(long, value_name = "SERVER")]
        server: String,
        /// Delete the old tables and WAL first, to make room; commits that need this standby wait for the copy
        #[arg(long)]
        discard: bool,
    },
    /// Stop the database, restore a backup on one server, promote it, and rebuild the standbys
    ///
    /// It runs the resource's restore_backup. Every server moves its present data to kept/. Without a target, the
    /// recovery continues to the end of the archive.
    Restore(restore::RestoreArgs),
    /// Upgrade the database to a new major version with pg_upgrade, and rebuild the standbys
    ///
    /// It checks first, while the database still serves. After an interruption, run it again. It can be undone until
    /// the new version has been promoted.
    Upgrade(upgrade::UpgradeArgs),
    /// Accept the loss of a logical replication slot; one in logical_slots is then created again
    ForgetSlot {
        /// The resource
        resource: String,
        /// The slot
        #[arg(long, value_name = "NAME")]
        slot: String,
        /// Confirm that its consumer misses the changes that it had not read
        #[arg(long)]
        accept_loss: bool,
    },
}

pub(crate) fn command() -> Command {
    PostgresqlArgs::command()
}

async fn read_database(client: &Client, resource: &str) -> Result<Database, AppError> {
    Database::of(&read_state(client).await?, &client.cluster_status().await?.groups, resource)
}

fn render(database: &Database, color: bool) -> String {
    let row = |instance: &Instance| -> Vec<Cell> {
        vec![
            instance.server.as_str().into(),
            format!("{:?}", instance.role).to_lowercase().into(),
            instance.timeline.map(|timeline| timeline.to_string()).unwrap_or_default().into(),
            instance.position.clone().unwrap_or_default().into(),
            instance.lag_bytes.map(bytes).unwrap_or_default().into(),
            instance.status.as_str().into(),
        ]
    };
    let rows: Vec<_> = database.instances.iter().map(row).collect();
    let last_commit = database.instances.iter().filter_map(|instance| instance.last_commit_ms).max();
    let last_commit = last_commit.map(|time| {
        format!("\nThe last replayed commit of the upstream is from {}.", time_text(WallTime(time)))
    });
    table(&["SERVER", "ROLE", "TIMELINE", "POSITION", "LAG", "STATUS"], &rows, color)
        + &last_commit.unwrap_or_default()
}

async fn read_state(client: &Client) -> Result<State, AppError> {
    Ok(read_snapshot(&client.plan_picture().await?, "the node's answer")?.state)
}

pub(crate) async fn perform(context: &Context, arguments: PostgresqlArgs) -> Result<ExitCode, AppError> {
    let client = context.connect().await?;
    match arguments.verb {
        Verb::Status { resource } => show(context, &read_database(&client, &resource).await?),
        Verb::Restart { resource, force } => restart::perform(context, &client, &resource, force).await,
        Verb::Promote { resource, server, accept_loss } => {
            promote(context, &client, &resource, &ServerName::new(server), accept_loss).await
        }
        Verb::Rebuild { resource, server, discard: false } => {
            rebuild(context, &client, &resource, &ServerName::new(server)).await
        }
        Verb::Rebuild { resource, server, discard: true } => {
            discard(context, &client, &resource, &ServerName::new(server)).await
        }
        Verb::PromoteCluster(arguments) => promote_cluster::perform(context, &client, arguments).await,
        Verb::Restore(arguments) => restore::perform(context, &client, arguments).await,
        Verb::Upgrade(arguments) => upgrade::perform(context, &client, arguments).await,
        Verb::ForgetSlot { resource, slot, accept_loss } => {
            forget_slot(context, &client, &resource, &slot, accept_loss).await
        }
    }
}

async fn forget_slot(
    context: &Context,
    client: &Client,
    resource: &str,
    slot: &str,
    accept_loss: bool,
) -> Result<ExitCode, AppError> {
    let state = read_state(client).await?;
    Database::of(&state, &[], resource)?;
    if !logical_slots::slots(&state, resource).any(|(name, it)| name == slot && it.state.is_lost) {
        let message =
            format!("{resource} has no lost slot named {slot:?}; `tasuki check` lists the lost ones");
        return Err(AppError::Invalid(message));
    }
    if !accept_loss {
        return Err(AppError::Invalid(format!(
            "the consumer of {slot} would continue without the changes that it had not read; stop it, and add --accept-loss"
        )));
    }
    let accepted = client.agent_note(Slot::attribute(resource, slot), None, None, false).await?;
    context.out.show(&accepted, |_| {
        format!("the loss of {slot} is accepted; let its consumer copy its data again")
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn promote(
    context: &Context,
    client: &Client,
    resource: &str,
    server: &ServerName,
    accept_loss: bool,
) -> Result<ExitCode, AppError> {
    let database = read_database(client, resource).await?;
    let accepted = match client.postgresql_promote(&database.resource, server, accept_loss).await? {
        Some(accepted) => accepted,
        None => ask_older_node(client, &database.resource, server, Request::Promote, accept_loss).await?,
    };
    if database.on(server)?.is_running {
        let (late, hint) = (
            format!("{server} cannot be promoted"),
            format!("`tasuki postgresql status {resource}` shows it"),
        );
        let promotable = await_promotable(context, client, resource, server);
        if wait_interruptibly(context, Some(REJOIN_TIMEOUT), &late, &hint, promotable).await?.is_none() {
            return Ok(interrupted());
        }
    }
    let next = match &database.group {
        Some(group) => format!("`tasuki group start {group} --on {server}` promotes {server}"),
        None => format!("{server} may be promoted, when a group has its role"),
    };
    show_next(context, &accepted, resource, &next)
}

async fn rebuild(
    context: &Context,
    client: &Client,
    resource: &str,
    server: &ServerName,
) -> Result<ExitCode, AppError> {
    let database = read_database(client, resource).await?;
    let accepted = match client.postgresql_rebuild(&database.resource, server).await? {
        Some(accepted) => accepted,
        None => ask_older_node(client, &database.resource, server, Request::Rebuild, false).await?,
    };
    let primary = database
        .with_role(Role::Primary)
        .next()
        .map(|primary| format!(" from {primary}"))
        .unwrap_or_default();
    let when = if database.on(server)?.is_running { "" } else { " when its instance starts" };
    show_next(context, &accepted, resource, &format!("{server} will copy the database{primary}{when}"))
}

async fn discard(
    context: &Context,
    client: &Client,
    resource: &str,
    server: &ServerName,
) -> Result<ExitCode, AppError> {
    let steps = steps::Steps::begin(context, client, resource).await?;
    let (state, groups) = (read_state(client).await?, client.cluster_status().await?.groups);
    let request =
        ReplicaRequest { resource: &resource.into(), server, request: Request::Rebuild, accepts_loss: false };
    check(request, &state, &groups)?;
    if StandbyCluster::of(&state, resource).is_some() {
        return Err(AppError::Invalid(format!(
            "{resource} is a standby cluster, whose copy may be the last; stop its instance on {server}, and delete its data by hand"
        )));
    }
    let accepted = steps.assign(server, Work::Discard).await?;
    if !steps.is_running(server).await? {
        let next = format!("{server} will delete its data when its instance starts, unless it reboots first");
        return show_next(context, &accepted, resource, &next);
    }
    let hint = format!("`tasuki postgresql status {resource}` shows whether {server} has deleted its data");
    if !steps.finishes(&hint, steps.await_outcome(server)).await? {
        return Ok(interrupted());
    }
    show_next(
        context,
        &accepted,
        resource,
        &format!("{server} has deleted its data, and copies the database"),
    )
}

/// A node of version 0.2.0 has no call for a request, so this checks it and writes the attribute, as the call would.
async fn ask_older_node(
    client: &Client,
    resource: &ResourceName,
    server: &ServerName,
    request: Request,
    accepts_loss: bool,
) -> Result<Accepted, AppError> {
    let (state, groups) = (read_state(client).await?, client.cluster_status().await?.groups);
    check(ReplicaRequest { resource, server, request, accepts_loss }, &state, &groups)?;
    let (name, value) = (Request::name(resource.as_str()), Some(request.encode().into()));
    client.agent_note(name, Some(server.clone()), value, true).await
}

fn show_next(
    context: &Context,
    accepted: &Accepted,
    resource: &str,
    next: &str,
) -> Result<ExitCode, AppError> {
    context
        .out
        .show(accepted, |_| format!("{next}; `tasuki postgresql status {resource}` shows the progress"))?;
    Ok(ExitCode::SUCCESS)
}

/// Waits until the server has taken the request, and has reached its recovery target if it has one.
async fn await_promotable(
    context: &Context,
    client: &Client,
    resource: &str,
    server: &ServerName,
) -> Result<(), AppError> {
    let mut progress = Progress::begin(context);
    loop {
        let state = read_state(client).await?;
        let request = state.notes.get(&Request::name(resource));
        let is_taken = request.is_none_or(|request| !request.value.servers.contains_key(server));
        if is_taken && state.promotion_score(resource, server) >= Some(0) {
            return Ok(());
        }
        let database = read_database(client, resource).await?;
        if let Some(primary) = database.with_role(Role::Primary).find(|primary| *primary != server) {
            return Err(AppError::Failed(format!(
                "{primary} was promoted meanwhile; stop its group, and try again"
            )));
        }
        progress.show(database.on(server)?)?;
        sleep(POLL_INTERVAL).await;
    }
}

/// Prints each new status of an instance during a longer wait.
struct Progress<'a> {
    context: &'a Context,
    began: Instant,
    shown: BTreeSet<String>,
}

impl<'a> Progress<'a> {
    fn begin(context: &'a Context) -> Self {
        Self { context, began: Instant::now(), shown: BTreeSet::new() }
    }

    /// Fails if the instance has failed.
    fn show(&mut self, Instance { server, status, .. }: &Instance) -> Result<(), AppError> {
        if status.contains(FAILED) {
            return Err(AppError::Failed(format!("the instance on {server} has failed: {status}")));
        }
        if self.began.elapsed() >= QUIET_TIME && self.shown.insert(status.clone()) {
            self.context.out.say(&format!("waiting for {server}: {status}"));
        }
        Ok(())
    }
}

fn show(context: &Context, database: &Database) -> Result<ExitCode, AppError> {
    context.out.show(database, |database| render(database, context.out.color)).map(|()| ExitCode::SUCCESS)
}

/// The primary's report may be older than a restart, but the instance's own status is not.
fn streams(instance: &Instance) -> bool {
    let says = |text| instance.status.contains(text);
    instance.role != Role::Disconnected
        && (says("synchronous standby of") || says("member of a standby cluster"))
}
