//! `clpcl`, `clpdown` and `clpstdn`.
//!
//! In CLUSTERPRO, stopping the cluster stops its main service and the groups, while auxiliary services keep
//! running. Tasuki puts the server on standby and keeps its node running, so that any server can start all of
//! them again.

use std::{process::ExitCode, time::Duration};

use tasuki_app::{
    AppError,
    status::{ClusterStatus, GroupStatus, MemberKind, ModeName, ServerState, ServerStatus},
};
use tasuki_core::{
    ids::ServerName,
    registry::{
        Refusal,
        state::{AfterStop, ResourceState},
    },
};
use tokio::time::sleep;

use super::{
    parser::{CommandSpec, ParsedArgs},
    print_success, service,
};
use crate::{
    Context,
    args::WaitOptions,
    shutdown::{ShutdownTarget, ShutdownWatch},
    wait::{interrupted, wait_interruptibly},
};

const CONTROL: CommandSpec = CommandSpec {
    command: "clpcl",
    flags: &[
        "-s",
        "-t",
        "-r",
        "--suspend",
        "--resume",
        "-a",
        "-h=",
        "-w=",
        "--nowait",
        "--force",
        "--apito=",
    ],
    instead: &[
        ("--web", PART_OF_NODE_HINT),
        ("--alert", PART_OF_NODE_HINT),
        ("--ib", PART_OF_NODE_HINT),
        ("--api", PART_OF_NODE_HINT),
    ],
};
const PART_OF_NODE_HINT: &str =
    "it is part of the node: `systemctl restart tasuki` restarts it, and moves this server's groups";
const POWER: CommandSpec = CommandSpec {
    command: "clpdown",
    flags: &["-r", "-h=", "--force"],
    instead: &[("-d", "`tasuki server shutdown SERVER` leaves the machine as it is")],
};
const POWER_ALL: CommandSpec = CommandSpec {
    command: "clpstdn",
    flags: &["-r"],
    instead: &[
        ("-d", "`tasuki cluster shutdown --yes` leaves the machines as they are"),
        ("-h", "omit it: the command applies to all servers"),
    ],
};

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The servers that a command applies to.
enum ServerScope {
    Here,
    Server(ServerName),
    All,
}

impl ServerScope {
    fn from_args(given: &ParsedArgs) -> Self {
        match given.value("-h") {
            _ if given.has("-a") => Self::All,
            Some(server) => Self::Server(ServerName::new(server)),
            None => Self::Here,
        }
    }

    fn select<'a>(&self, status: &'a ClusterStatus) -> Result<Vec<&'a ServerStatus>, AppError> {
        let servers = status.servers.iter().filter(|one| one.kind == MemberKind::Server);
        let name = match self {
            Self::All => return Ok(servers.collect()),
            Self::Here => &status.seen_from,
            Self::Server(name) => name,
        };
        let found: Vec<&ServerStatus> = servers.filter(|one| one.name == *name).collect();
        if found.is_empty() { Err(Refusal::NoSuchServer(name.clone()).into()) } else { Ok(found) }
    }
}

pub(super) async fn control(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let given = CONTROL.read_options(args)?;
    if let Some(flag) = ["-a", "--suspend", "--resume"].into_iter().find(|flag| given.has(flag)) {
        given.without(&format!("clpcl {flag} applies to all servers, so it"), &["-h"])?;
    }
    let scope = ServerScope::from_args(&given);
    let limit = match given.value("-w").map(str::parse::<u64>) {
        None => None,
        Some(Ok(seconds)) => Some(Duration::from_secs(seconds)),
        Some(Err(_)) => return Err(AppError::Invalid("clpcl -w takes a number of seconds".to_owned())),
    };
    match given.one_of("clpcl", &["-s", "-t", "-r", "--suspend", "--resume"])? {
        "--suspend" => {
            context.connect().await?.cluster_suspend().await?;
        }
        "--resume" => {
            context.connect().await?.cluster_resume().await?;
        }
        "-s" => start(context, &scope).await?,
        again => {
            let servers = stop(context, &scope).await?;
            if !given.has("--nowait") || again == "-r" {
                let late = "not everything has stopped";
                let hint = "`clpstat` shows it";
                let stopped =
                    wait_interruptibly(context, limit, late, hint, wait_until_drained(context, &servers));
                if stopped.await?.is_none() {
                    return Ok(interrupted());
                }
            }
            if again == "-r" {
                start(context, &scope).await?;
            }
        }
    }
    print_success(context)?;
    Ok(ExitCode::SUCCESS)
}

async fn start(context: &Context, scope: &ServerScope) -> Result<(), AppError> {
    let (client, _) = service::connect_or_start(context).await?;
    let status = client.cluster_status().await?;
    let servers = scope.select(&status)?;
    if status.mode == ModeName::Stopping {
        client.cluster_resume().await?;
    }
    for server in servers.iter().filter(|server| server.standby) {
        match client.unchecked().server_resume(server.name.clone(), String::new()).await {
            Err(error) if error.code() == "TSK-1629" => {} // it has been resumed meanwhile
            resumed => {
                resumed?;
            }
        }
    }
    // A node can be started only on its own machine.
    let down =
        servers.iter().find(|server| matches!(server.state, ServerState::Down | ServerState::NotJoined));
    down.map_or(Ok(()), |server| Err(Refusal::ServerDown(server.name.clone()).into()))
}

/// Puts servers on standby, stopping everything on them; returns their names.
async fn stop(context: &Context, scope: &ServerScope) -> Result<Vec<ServerName>, AppError> {
    let client = context.connect().await?;
    let status = client.cluster_status().await?;
    let up = scope.select(&status)?.into_iter().filter(|server| server.state == ServerState::Up);
    let servers: Vec<ServerName> = up.map(|server| server.name.clone()).collect();
    // Suspend first, or groups would move from server to server until the last has stopped.
    let at_once = servers.len() > 1 && status.mode != ModeName::Stopping;
    if at_once && status.mode == ModeName::Running {
        client.cluster_suspend().await?;
    }
    let mut result = Ok(());
    for server in &servers {
        result = client.server_standby(server.clone(), None, true, String::new()).await.map(drop);
        if result.is_err() {
            break;
        }
    }
    if at_once && let Err(error) = client.cluster_resume().await {
        return Err(AppError::Failed(format!(
            "{error}; the cluster is still suspended, and nothing fails over: run `clpcl --resume`"
        )));
    }
    result.map(|()| servers)
}

async fn wait_until_drained(context: &Context, servers: &[ServerName]) -> Result<(), AppError> {
    let stuck = |group: &&GroupStatus| {
        group.releasing && group.resources.iter().any(|one| one.state == ResourceState::OfflineFailure)
    };
    loop {
        let status = context.connect().await?.cluster_status().await?;
        let here =
            |group: &&GroupStatus| group.server.as_ref().is_some_and(|server| servers.contains(server));
        let left: Vec<&GroupStatus> = status.groups.iter().filter(here).collect();
        if left.is_empty() {
            return Ok(());
        }
        if let Some(group) = left.into_iter().find(stuck) {
            return Err(AppError::Failed(format!("group {} does not stop", group.name)));
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn shutdown_server(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let given = POWER.read_options(args)?;
    let client = context.connect().await?;
    let server = match given.value("-h") {
        Some(server) => ServerName::new(server),
        None => client.cluster_status().await?.seen_from,
    };
    let before = ShutdownWatch::capture(context, ShutdownTarget::Server(server.clone())).await?;
    let accepted =
        client.checked_unless(given.has("--force")).server_shutdown(server, after_stop(&given)).await?;
    before.wait_and_report(context, accepted, DEFAULT_WAIT_OPTIONS).await
}

pub(super) async fn shutdown_cluster(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let given = POWER_ALL.read_options(args)?;
    let before = ShutdownWatch::capture(context, ShutdownTarget::Cluster).await?;
    let accepted = context.connect().await?.cluster_shutdown(after_stop(&given), true).await?;
    before.wait_and_report(context, accepted, DEFAULT_WAIT_OPTIONS).await
}

const DEFAULT_WAIT_OPTIONS: WaitOptions = WaitOptions { no_wait: false, wait: false, timeout: None };

fn after_stop(given: &ParsedArgs) -> AfterStop {
    if given.has("-r") { AfterStop::Reboot } else { AfterStop::PowerOff }
}
