//! Runs the shims for `crm_attribute` and similar commands that OCF agents call (see [`tasuki_app::shim`]).

use std::{env, path::Path, process::ExitCode};

use tasuki_app::{
    AppError,
    error::Exit,
    shim::{self, ALONE, AttributeKey, Caller, Instance, Server, ShimRequest},
    status::{ClusterStatus, GroupStatus, MemberKind, ServerState},
};
use tasuki_core::{
    config::GroupConfig,
    registry::{roles::AgentAttribute, state::ResourceState},
    types::{OcfAgent, PROMOTED},
};
use tasuki_identity::Identity;
use tasuki_rpc::client::Client;
use tasuki_storage::json::Json;

use super::{Context, output::exactly};

/// The exit code that agents read as "no such object".
const EXIT_NO_SUCH_OBJECT: u8 = 105;

pub(super) async fn perform(context: &Context, command: &str, args: &[String]) -> Result<ExitCode, AppError> {
    let env_var = |name: &str| env::var(name).unwrap_or_default();
    let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_default();
    let by = Caller {
        // A clone instance has its number after a colon.
        resource: env_var("OCF_RESOURCE_INSTANCE").split(':').next().unwrap_or_default().to_owned(),
        server: Some(env_var("OCF_RESKEY_CRM_meta_on_node"))
            .filter(|name| !name.is_empty())
            .or_else(own_name)
            .unwrap_or(host.clone()),
        host,
    };
    let ask = shim::ask(command, args, &by).map_err(AppError::Invalid)?;
    let alone = env::var_os(ALONE).is_some();
    let output = match ask {
        ShimRequest::Say(text) => Some(text),
        ShimRequest::Note(..) if alone => return Ok(ExitCode::SUCCESS),
        ShimRequest::Note(AttributeKey { name, server }, value, until_reboot) => {
            let server = server.map(|server| server.as_str().into());
            let stored =
                async { context.connect().await?.agent_note(name, server, value, until_reboot).await };
            return match stored.await {
                // The resource has not failed because the cluster is unreachable, and its next check reports again.
                Err(error) if error.exit() == Exit::Unreachable && is_plain_check(env_var) => {
                    eprintln!("the attribute was not stored: {error}");
                    Ok(ExitCode::SUCCESS)
                }
                stored => stored.map(|_| ExitCode::SUCCESS),
            };
        }
        ShimRequest::Read(_, _, default) if alone => default,
        ShimRequest::Read(key, form, default) => {
            let noted = read_attribute(&context.connect().await?, &key).await?;
            noted.map(|value| shim::answer(&key, form, &value)).or(default)
        }
        ShimRequest::Cluster if alone => Some(shim::cluster(&[], &[])),
        ShimRequest::Cluster => {
            let client = context.connect().await?;
            let status = client.cluster_status().await?;
            Some(shim::cluster(&servers(&status), &instances(&client, &status).await?))
        }
        ShimRequest::Servers(_) if alone => None,
        ShimRequest::Servers(what) => {
            let status = context.connect().await?.cluster_status().await?;
            Some(shim::servers(what, &servers(&status), &by))
        }
    };
    let Some(output) = output else { return Ok(ExitCode::from(EXIT_NO_SUCH_OBJECT)) };
    exactly(&output)?;
    Ok(ExitCode::SUCCESS)
}

/// Whether the caller is the recurring check of an agent that is not promotable.
fn is_plain_check(env_var: impl Fn(&str) -> String) -> bool {
    !["", "0"].contains(&env_var("OCF_RESKEY_CRM_meta_interval").as_str())
        && env_var("OCF_RESKEY_CRM_meta_promotable").is_empty()
}

/// This server's name from its identity. Only promotable agents have it in their environment.
fn own_name() -> Option<String> {
    let identity = Identity::load(Path::new(&env::var_os("TASUKI_DATA")?)).ok()?;
    Some(identity.server().to_string())
}

async fn read_attribute(client: &Client, key: &AttributeKey) -> Result<Option<String>, AppError> {
    let (items, _) = client.registry_list(format!("notes/{}", key.name)).await?;
    let Some(item) = items.into_iter().next() else { return configured_attribute(client, key).await };
    let noted: AgentAttribute = serde_json::from_value(item.value)
        .map_err(|error| AppError::Failed(format!("{} cannot be read: {error}", item.key)))?;
    Ok(match &key.server {
        Some(server) => noted.servers.get(&server.as_str().into()).map(|of| of.value.clone()),
        None => noted.cluster,
    })
}

/// A value from the `attributes` of a `[[server]]`.
async fn configured_attribute(client: &Client, key: &AttributeKey) -> Result<Option<String>, AppError> {
    let Some(server) = &key.server else { return Ok(None) };
    let (items, _) = client.registry_list(format!("servers/{server}/config")).await?;
    let value = items.first().and_then(|item| item.value.get("attributes")?.get(&key.name)?.as_str());
    Ok(value.map(str::to_owned))
}

fn servers(status: &ClusterStatus) -> Vec<Server> {
    let members = status.servers.iter().filter(|server| server.kind == MemberKind::Server);
    let of = members.map(|server| Server {
        name: server.name.to_string(),
        number: server.number,
        online: matches!(server.state, ServerState::Up | ServerState::Leaving),
        standby: server.standby,
    });
    of.collect()
}

/// The running OCF instances. An instance is promoted if a group that promotes it is online on its server.
async fn instances(client: &Client, status: &ClusterStatus) -> Result<Vec<Instance>, AppError> {
    let up = |group: &&GroupStatus| group.server.is_some();
    let mut promoted = Vec::new();
    for group in status.groups.iter().filter(up) {
        let has =
            group.resources.iter().any(|one| one.kind == PROMOTED && one.state == ResourceState::Online);
        if !has {
            continue;
        }
        let item = client.registry_get(format!("groups/{}/config", group.name)).await?;
        let config = GroupConfig::from_json_value(&item.value)
            .map_err(|error| AppError::Failed(format!("{} cannot be read: {error}", item.key)))?;
        let of = config.resources.values().filter_map(|resource| resource.kind.promotes());
        promoted.extend(of.map(|of| (of.to_owned(), group.server.clone())));
    }
    let mut all = Vec::new();
    for group in status.groups.iter().filter(up) {
        for one in &group.resources {
            if OcfAgent::of(&one.kind).is_none() || one.state != ResourceState::Online {
                continue;
            }
            let is_promoted = promoted.contains(&(one.name.to_string(), group.server.clone()));
            all.push(Instance {
                resource: one.name.to_string(),
                agent: one.kind.clone(),
                server: group.server.as_ref().map(ToString::to_string).unwrap_or_default(),
                role: if is_promoted { "Promoted" } else { "Unpromoted" },
            });
        }
    }
    Ok(all)
}
