//! `olsnodes`.

use std::process::ExitCode;

use tasuki_app::{
    AppError,
    status::{MemberKind, ServerState, ServerStatus},
};
use tasuki_core::{
    config::{ClusterConfig, NetworkUse, ResourceKind},
    ids::{NetworkName, ServerName},
    registry::Refusal,
};
use tasuki_rpc::client::Client;
use tasuki_storage::json::Json;

use super::parser::CommandSpec;
use crate::Context;

const OLSNODES_SPEC: CommandSpec = CommandSpec {
    command: "olsnodes",
    flags: &["-n", "-i", "-s", "-t", "-p", "-l", "-c"],
    instead: &[
        ("-g", "`tasuki history` shows what happened to the servers"),
        ("-v", "`tasuki server list` shows servers with their paths"),
    ],
};

/// Fetches the configuration, for details that the status lacks.
pub(super) async fn fetch_config(client: &Client) -> Result<ClusterConfig, AppError> {
    let shown = client.config_show().await?;
    ClusterConfig::from_json(shown.config_json.as_bytes())
        .map_err(|error| AppError::Failed(format!("the node's answer cannot be read: {error}")))
}

pub(super) async fn olsnodes(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let given = OLSNODES_SPEC.read(args)?;
    let client = context.connect().await?;
    let status = client.cluster_status().await?;
    if given.has("-c") {
        context.out.text(&status.cluster)?;
        return Ok(ExitCode::SUCCESS);
    }
    let config = match given.has("-i") || given.has("-p") {
        true => Some(fetch_config(&client).await?),
        false => None,
    };
    let named = given.rest.first();
    let is_meant = |server: &&ServerStatus| {
        server.kind == MemberKind::Server
            && named.is_none_or(|name| server.name.as_str() == name)
            && (!given.has("-l") || server.name == status.seen_from)
    };
    let servers: Vec<&ServerStatus> = status.servers.iter().filter(is_meant).collect();
    if let Some(name) = named.filter(|_| servers.is_empty()) {
        return Err(Refusal::NoSuchServer(name.as_str().into()).into());
    }
    context.out.show(&servers, |servers| {
        let line = |server: &&ServerStatus| {
            let up = matches!(server.state, ServerState::Up | ServerState::Leaving);
            let address = |find: fn(&ClusterConfig, &ServerName) -> Option<String>| {
                let found = config.as_ref().and_then(|config| find(config, &server.name));
                found.unwrap_or_else(|| "<none>".to_owned())
            };
            let columns = [
                ("-n", server.number.to_string()),
                ("-p", address(private_address)),
                ("-i", address(vip)),
                ("-s", if up { "Active" } else { "Inactive" }.to_owned()),
                // Tasuki has no pinning: a server always keeps its number.
                ("-t", "Unpinned".to_owned()),
            ];
            let asked = columns.into_iter().filter(|(flag, _)| given.has(flag)).map(|(_, text)| text);
            std::iter::once(server.name.to_string()).chain(asked).collect::<Vec<_>>().join("\t")
        };
        servers.iter().map(line).collect::<Vec<_>>().join("\n")
    })?;
    Ok(ExitCode::SUCCESS)
}

fn private_address(config: &ClusterConfig, server: &ServerName) -> Option<String> {
    let addresses = &config.servers.get(server)?.addresses;
    let is_private = |network: &NetworkName| {
        config
            .settings
            .networks
            .get(network)
            .is_some_and(|network| network.uses.contains(&NetworkUse::Interconnect))
    };
    addresses.iter().find(|(network, _)| is_private(network)).map(|(_, address)| address.to_string())
}

fn vip(config: &ClusterConfig, server: &ServerName) -> Option<String> {
    let is_its = |kind: &ResourceKind| match kind {
        ResourceKind::FloatingIp(address) => address.extras.home.as_ref() == Some(server),
        _ => false,
    };
    config.resources.iter().find(|(_, one)| is_its(&one.resource.kind)).map(|(name, _)| name.to_string())
}
