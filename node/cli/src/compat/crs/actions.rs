//! Starts, stops and relocates what `srvctl` has selected. Like Oracle's, these commands print nothing on success.

use std::process::ExitCode;

use tasuki_app::{
    AppError,
    error::Exit,
    resources::view::{InstanceState, InstanceView, ResourceView},
};
use tasuki_core::{
    config::{Cardinality, ClusterConfig},
    ids::{GroupName, ServerName},
    registry::{Refusal, state::Target},
    types::{SCAN_LISTENER, SCAN_VIP},
};
use tasuki_rpc::client::{Client, Goal};

use super::{InstanceAction, nodes::fetch_config, report_postponed};
use crate::{Context, wait};

/// The code of the refusal to act on more than a command names.
pub(super) const WOULD_STOP_MORE: &str = "TSK-1663";

pub(super) struct Request {
    pub does: InstanceAction,
    /// The server to start on, stop on, or relocate to.
    pub on: Option<ServerName>,
    /// The server to relocate from.
    pub from: Option<ServerName>,
    pub force: bool,
    /// Whether a resource that is already as requested is skipped. Otherwise that is an error.
    pub skips_done: bool,
}

impl Request {
    fn goal(&self, from: Option<ServerName>) -> Goal {
        match self.does {
            InstanceAction::Start => Goal::Online { on: self.on.clone(), not_on: None },
            InstanceAction::Stop => Goal::Offline,
            InstanceAction::Relocate => Goal::Online { on: self.on.clone(), not_on: from },
        }
    }

    fn is_done(&self, view: &ResourceView) -> bool {
        let mut meant = view.instances.iter().filter(|one| self.on.is_none() || one.server == self.on);
        let is_online =
            |one: &InstanceView| one.state == InstanceState::Online && one.target == Target::Online;
        // A local instance always has a server.
        let is_stopped = |one: &InstanceView| {
            one.target == Target::Offline
                && one.state == InstanceState::Offline
                && (view.local || one.server.is_none())
        };
        match self.does {
            InstanceAction::Start if self.on.is_some() => meant.any(is_online),
            InstanceAction::Start => meant.all(is_online),
            InstanceAction::Stop => meant.all(is_stopped),
            InstanceAction::Relocate => false,
        }
    }
}

pub(super) async fn perform(
    context: &Context,
    client: &Client,
    request: &Request,
    selected: &[ResourceView],
) -> Result<ExitCode, AppError> {
    let client = client.checked_unless(request.force);
    let (all, config) = (client.resource_status(None).await?, fetch_config(&client).await?);
    if let Some(server) =
        [&request.on, &request.from].into_iter().flatten().find(|one| !config.servers.contains_key(one))
    {
        return Err(Refusal::NoSuchServer(server.clone()).into());
    }
    let pending: Vec<&ResourceView> =
        selected.iter().filter(|view| !(request.skips_done && request.is_done(view))).collect();
    for view in &pending {
        refuse_unnamed_members(request, view, selected, &all)?;
    }
    let mut goals: Vec<(GroupName, Goal)> = Vec::new();
    let mut runs_elsewhere = None;
    for view in pending {
        match &view.group {
            Some(group) if goals.iter().any(|(known, _)| known == group) => {}
            Some(group) => goals.push((group.clone(), act_on_group(&client, request, group).await?)),
            None => match act_on_resource(context, &client, &config, request, view).await {
                // A singleton that runs on another server does not keep the remaining services from starting.
                Err(error) if request.skips_done && error.code() == NOTHING_TO_START => {
                    runs_elsewhere = Some(error)
                }
                acted => goals.extend(acted?),
            },
        }
    }
    match wait::wait_for_groups(context, &goals, None, "`crsctl status resource -t` shows it").await? {
        Some(_) => runs_elsewhere.map_or(Ok(ExitCode::SUCCESS), Err),
        None => Ok(wait::interrupted()),
    }
}

/// A member starts, stops and moves only with its group, so the command must name the whole group. A SCAN address and its
/// listener are a pair, which either name starts or relocates, and stops with `-f`.
fn refuse_unnamed_members(
    request: &Request,
    view: &ResourceView,
    selected: &[ResourceView],
    all: &[ResourceView],
) -> Result<(), AppError> {
    let Some(group) = &view.group else { return Ok(()) };
    let is_named = |one: &ResourceView| selected.iter().any(|named| named.name == one.name);
    let others: Vec<&ResourceView> =
        all.iter().filter(|one| one.group == view.group && !is_named(one)).collect();
    let partner = match view.type_name.as_str() {
        SCAN_VIP => Some(SCAN_LISTENER),
        SCAN_LISTENER => Some(SCAN_VIP),
        _ => None,
    };
    let is_pair = matches!(others[..], [other] if Some(other.type_name.as_str()) == partner);
    if others.is_empty() || is_pair && (request.does != InstanceAction::Stop || request.force) {
        return Ok(());
    }
    let names: Vec<&str> = others.iter().map(|one| one.name.as_str()).collect();
    Err(AppError::Coded {
        code: WOULD_STOP_MORE.to_owned(),
        message: format!(
            "nothing was changed: {} is a member of group {group}, so this would also affect {}",
            view.name,
            names.join(", ")
        ),
        remedy: match is_pair {
            true => "add -f to stop both".to_owned(),
            false => format!(
                "`tasuki group start`, `stop` and `move` act on all of {group}; `tasuki resource start` and `stop` \
                 act on a member with `critical = false`"
            ),
        },
        exit: Exit::Refused,
    })
}

async fn act_on_group(client: &Client, request: &Request, group: &GroupName) -> Result<Goal, AppError> {
    let Request { does, on, from, force, .. } = request;
    let owner = client.group_status(group.clone()).await?.server;
    let expected = if *does == InstanceAction::Stop { on } else { from };
    if let Some(server) = expected.as_ref().filter(|_| *expected != owner) {
        return Err(AppError::Invalid(format!("group {group} does not run on {server}")));
    }
    match does {
        InstanceAction::Start => client.group_start(group.clone(), on.clone(), String::new()).await?,
        InstanceAction::Stop => client.group_stop(group.clone(), *force, String::new()).await?,
        InstanceAction::Relocate => {
            client.group_move(group.clone(), on.clone(), *force, String::new()).await?
        }
    };
    Ok(request.goal(owner))
}

async fn act_on_resource(
    context: &Context,
    client: &Client,
    config: &ClusterConfig,
    request: &Request,
    view: &ResourceView,
) -> Result<Vec<(GroupName, Goal)>, AppError> {
    let (name, on) = (view.name.clone(), request.on.clone());
    let is_pooled = config
        .resources
        .get(&name)
        .is_some_and(|one| one.cardinality == Cardinality::Uniform && !one.server_pools.is_empty());
    let acted = match request.does {
        InstanceAction::Start if is_pooled && on.is_none() => {
            return start_in_pools(client, config, view).await;
        }
        InstanceAction::Start => client.resource_start(name, on).await?,
        InstanceAction::Stop => client.resource_stop(name, on, request.force).await?,
        InstanceAction::Relocate => {
            client.resource_relocate(name, request.from.clone(), on, request.force).await?
        }
    };
    if request.does == InstanceAction::Start {
        report_postponed(context, &acted)?;
    }
    let now = acted.into_iter().filter(|one| one.waits_for.is_none());
    Ok(now.map(|one| (one.unit, request.goal(one.from))).collect())
}

/// A refusal keeps only its code on the way through gRPC.
const ALREADY_RUNS: &str = "TSK-1605";
const NOTHING_TO_START: &str = "TSK-1704";

/// Starts a uniform resource on the servers of its pools. Its instances for the other servers are set to run too, so that
/// each starts when its server joins a pool.
async fn start_in_pools(
    client: &Client,
    config: &ClusterConfig,
    view: &ResourceView,
) -> Result<Vec<(GroupName, Goal)>, AppError> {
    let own = config.resources.get(&view.name).map_or(&[][..], |one| &one.server_pools);
    let pools = client.pool_status(None).await?;
    let servers: Vec<&ServerName> =
        pools.iter().filter(|pool| own.contains(&pool.name)).flat_map(|pool| &pool.servers).collect();
    let server_of = |instance: &InstanceView| {
        servers
            .iter()
            .copied()
            .find(|name| config.servers.get(*name).is_some_and(|one| one.number == instance.number))
    };
    let mut goals = Vec::new();
    for (instance, server) in view.instances.iter().filter_map(|one| Some((one, server_of(one)?))) {
        match client.resource_start(view.name.clone(), Some(server.clone())).await {
            Err(error) if error.code() != ALREADY_RUNS => return Err(error),
            _ => {}
        }
        goals.push((instance.unit.clone(), Goal::Online { on: Some(server.clone()), not_on: None }));
    }
    if goals.is_empty() {
        let message = format!("the pools of {} have no server; `tasuki pool status` shows them", view.name);
        return Err(AppError::Failed(message));
    }
    for outside in
        view.instances.iter().filter(|one| server_of(one).is_none() && one.target == Target::Offline)
    {
        client.unchecked().group_start(outside.unit.clone(), None, String::new()).await?;
    }
    Ok(goals)
}
