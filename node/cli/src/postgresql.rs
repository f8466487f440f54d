//! `tasuki postgresql status | restart | promote | rebuild`
//!
//! It is no variant of [`AdminCommand`](crate::args::AdminCommand), because other programs match on that.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use clap::{ArgMatches, Command, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use serde::Serialize;
use tasuki_app::{AppError, plan::read_snapshot};
use tasuki_core::{
    config::GroupConfig,
    ids::{GroupName, ResourceName, ServerName},
    postgresql::record::Request,
    registry::{State, state::GroupState},
};
use tasuki_rpc::client::{Client, Goal};
use tokio::time::{Instant, sleep};

use crate::{
    Context,
    mirror::bytes,
    output::{Cell, table},
    wait::{interrupted, wait_for_groups, wait_interruptibly},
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
struct PostgresqlArgs {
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
    Restart {
        /// The resource
        resource: String,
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
    /// Replace a standby's data with a copy of the primary's; the old data goes to kept/
    Rebuild {
        /// The resource
        resource: String,
        /// The standby
        #[arg(long, value_name = "SERVER")]
        server: String,
    },
}

pub(crate) fn command() -> Command {
    PostgresqlArgs::command()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Role {
    Primary,
    Synchronous,
    Asynchronous,
    Disconnected,
}

#[derive(Debug, Serialize)]
struct Instance {
    server: ServerName,
    role: Role,
    /// The record names it.
    has_every_commit: bool,
    timeline: Option<u32>,
    position: Option<String>,
    lag_bytes: Option<u64>,
    status: String,
    #[serde(skip)]
    is_running: bool,
}

#[derive(Debug, Serialize)]
struct Database {
    resource: ResourceName,
    /// The group that promotes it.
    group: Option<GroupName>,
    system_identifier: Option<String>,
    instances: Vec<Instance>,
}

impl Database {
    async fn read(client: &Client, resource: &str) -> Result<Self, AppError> {
        let (state, name) = (read_state(client).await?, ResourceName::new(resource));
        let configs: BTreeMap<_, _> = state
            .groups
            .iter()
            .filter_map(|(name, entry)| Some((name, &entry.config.as_ref()?.value)))
            .collect();
        let is_instance = |config: &&GroupConfig| config.resources.contains_key(&name);
        if !state.is_postgresql(resource) {
            let hint = "`tasuki resource status` lists the resources";
            return Err(AppError::Invalid(format!(
                "there is no PostgreSQL resource named {resource}; {hint}"
            )));
        }
        let (group, database) = (state.promoter(resource).cloned(), state.database(resource));
        let (record, health) = database.map(|it| (it.record, it.health)).unzip();
        let groups = client.cluster_status().await?.groups;
        let promoting =
            groups.iter().find(|it| Some(&it.name) == group.as_ref() && it.state == GroupState::Online);
        let primary = promoting.and_then(|group| group.server.clone());
        let health = health.flatten().filter(|_| primary.is_some());
        let instances =
            groups.iter().filter(|it| configs.get(&it.name).is_some_and(is_instance)).filter_map(|group| {
                let server = group.server.as_ref().or(configs.get(&group.name)?.servers.first())?.clone();
                let has_every_commit = record.as_ref().is_some_and(|record| record.names(&server));
                let lag_bytes = health.as_ref().and_then(|health| health.lag(&server));
                let role = match lag_bytes {
                    _ if primary.as_ref() == Some(&server) => Role::Primary,
                    Some(_) if has_every_commit => Role::Synchronous,
                    Some(_) => Role::Asynchronous,
                    None => Role::Disconnected,
                };
                let position = health.as_ref().and_then(|health| match role {
                    Role::Primary => Some(health.flushed),
                    _ => health.replayed.get(&server).copied(),
                });
                let detail =
                    group.resources.first().map(|it| it.detail.clone()).filter(|detail| !detail.is_empty());
                Some(Instance {
                    timeline: position.and(record.as_ref().and_then(|record| record.timeline)),
                    position: position.map(|lsn| lsn.to_string()),
                    status: detail.unwrap_or_else(|| group.state.to_string()),
                    is_running: group.state == GroupState::Online,
                    server,
                    role,
                    has_every_commit,
                    lag_bytes,
                })
            });
        let system_identifier =
            record.as_ref().and_then(|record| record.system).map(|system| system.to_string());
        Ok(Self { instances: instances.collect(), resource: name.clone(), group, system_identifier })
    }

    fn on(&self, server: &ServerName) -> Result<&Instance, AppError> {
        let found = self.instances.iter().find(|instance| instance.server == *server);
        found.ok_or_else(|| AppError::Invalid(format!("{} has no instance on {server}", self.resource)))
    }

    fn with_role(&self, role: Role) -> impl Iterator<Item = &ServerName> {
        self.instances.iter().filter(move |instance| instance.role == role).map(|instance| &instance.server)
    }

    fn render(&self, color: bool) -> String {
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
        let rows: Vec<_> = self.instances.iter().map(row).collect();
        table(&["SERVER", "ROLE", "TIMELINE", "POSITION", "LAG", "STATUS"], &rows, color)
    }
}

async fn read_state(client: &Client) -> Result<State, AppError> {
    Ok(read_snapshot(&client.plan_picture().await?, "the node's answer")?.state)
}

pub(crate) async fn perform(context: &Context, matches: &ArgMatches) -> Result<ExitCode, AppError> {
    let arguments =
        PostgresqlArgs::from_arg_matches(matches).map_err(|error| AppError::Invalid(error.to_string()))?;
    let client = context.connect().await?;
    let (resource, server, request) = match arguments.verb {
        Verb::Status { resource } => return show(context, &Database::read(&client, &resource).await?),
        Verb::Restart { resource } => return restart(context, &client, &resource).await,
        Verb::Promote { resource, server, accept_loss: false } => {
            return Err(AppError::Invalid(format!(
                "the commits that {server} lacks would be lost; compare the replicas with \
                 `tasuki postgresql status {resource}`, and add --accept-loss"
            )));
        }
        Verb::Promote { resource, server, .. } => (resource, ServerName::new(server), Request::Promote),
        Verb::Rebuild { resource, server } => (resource, ServerName::new(server), Request::Rebuild),
    };
    let database = Database::read(&client, &resource).await?;
    let is_running = database.on(&server)?.is_running;
    let next = match (request, database.with_role(Role::Primary).next()) {
        (Request::Promote, Some(primary)) => {
            return Err(AppError::Invalid(format!(
                "{primary} is the primary of {resource}; stop its group first"
            )));
        }
        (Request::Promote, None) => match &database.group {
            Some(group) => format!("`tasuki group start {group} --on {server}` promotes {server}"),
            None => format!("{server} may be promoted, when a group has its role"),
        },
        (_, Some(primary)) if *primary != server => {
            let when = if is_running { "" } else { " when its instance starts" };
            format!("{server} will copy the database from {primary}{when}")
        }
        (_, Some(_)) => {
            return Err(AppError::Invalid(format!("{server} is the primary; move its group first")));
        }
        (_, None) => return Err(AppError::Invalid(format!("{resource} has no primary to copy from"))),
    };
    let accepted = client
        .agent_note(Request::name(&resource), Some(server.clone()), Some(request.encode().into()), true)
        .await?;
    if request == Request::Promote && is_running {
        let (late, hint) = (
            format!("{server} cannot be promoted"),
            format!("`tasuki postgresql status {resource}` shows it"),
        );
        let promotable = await_promotable(context, &client, &resource, &server);
        if wait_interruptibly(context, Some(REJOIN_TIMEOUT), &late, &hint, promotable).await?.is_none() {
            return Ok(interrupted());
        }
    }
    context
        .out
        .show(&accepted, |_| format!("{next}; `tasuki postgresql status {resource}` shows the progress"))?;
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
        let database = Database::read(client, resource).await?;
        if let Some(primary) = database.with_role(Role::Primary).find(|primary| *primary != server) {
            return Err(AppError::Failed(format!(
                "{primary} was promoted meanwhile; stop its group, and try again"
            )));
        }
        progress.show(database.on(server)?)?;
        sleep(POLL_INTERVAL).await;
    }
}

/// Prints an instance's status whenever it changes during a longer wait.
struct Progress<'a> {
    context: &'a Context,
    began: Instant,
    shown: String,
}

impl<'a> Progress<'a> {
    fn begin(context: &'a Context) -> Self {
        Self { context, began: Instant::now(), shown: String::new() }
    }

    /// Fails if the instance has failed.
    fn show(&mut self, Instance { server, status, .. }: &Instance) -> Result<(), AppError> {
        if status.contains(FAILED) {
            return Err(AppError::Failed(format!("the instance on {server} has failed: {status}")));
        }
        if self.began.elapsed() >= QUIET_TIME && self.shown != *status {
            self.shown.clone_from(status);
            self.context.out.say(&format!("waiting for {server}: {status}"));
        }
        Ok(())
    }
}

fn show(context: &Context, database: &Database) -> Result<ExitCode, AppError> {
    context.out.show(database, |database| database.render(context.out.color)).map(|()| ExitCode::SUCCESS)
}

async fn restart(context: &Context, client: &Client, resource: &str) -> Result<ExitCode, AppError> {
    let before = Database::read(client, resource).await?;
    let synchronous = before.with_role(Role::Synchronous).count();
    let (Some(group), Some(primary), 1..) =
        (&before.group, before.with_role(Role::Primary).next(), synchronous)
    else {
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
            context.out.say(&format!("switching over from {primary}"));
            client
                .checked_unless(false)
                .group_move(group.clone(), None, false, format!("restart of {resource}"))
                .await?;
            goals.push((group.clone(), Goal::Online { on: None, not_on: Some(primary.clone()) }));
            if wait_for_groups(context, &goals, None, "`tasuki status` shows it").await?.is_none() {
                return Ok(interrupted());
            }
            await_standbys(context, client, resource, server, synchronous).await?;
        }
        context.out.say(&format!("restarting the standby on {server}"));
        let restarted = client.resource_restart(resource.into(), Some(server.clone()), false).await?;
        goals =
            restarted.into_iter().map(|it| (it.unit, Goal::Online { on: it.from, not_on: None })).collect();
        if wait_for_groups(context, &goals, None, "`tasuki status` shows it").await?.is_none() {
            return Ok(interrupted());
        }
        await_standbys(context, client, resource, server, synchronous).await?;
    }
    show(context, &Database::read(client, resource).await?)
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
        let now = Database::read(client, resource).await?;
        let instance = now.on(server)?;
        // The primary's report may be older than the restart, but the instance's own status is not.
        let streams =
            instance.role != Role::Disconnected && instance.status.contains("synchronous standby of");
        if streams && now.with_role(Role::Synchronous).count() >= synchronous {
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
