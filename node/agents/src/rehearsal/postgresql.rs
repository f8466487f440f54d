//! Runs the action `rehearse` of the PostgreSQL agent, which prints one finding on each line.

use std::{collections::BTreeMap, path::Path, time::Duration};

use futures::future::join_all;
use tasuki_actors::ports::ResourceRequest;
use tasuki_app::internal::rehearsal::Scope;
use tasuki_core::{
    config::AtLeaseEnd,
    ids::{Epoch, ServerName},
    internal::rehearsal::{Finding, Part, Subject},
    registry::State,
    types::{Call, OcfCode, POSTGRESQL_AGENT},
};
use tasuki_system::exec::read_all;

use crate::{
    SystemAgent,
    ocf_catalog::{MAX_OUTPUT, check_program},
};

const TIMEOUT: Duration = Duration::from_secs(9);

pub(super) async fn rehearse(agent: &SystemAgent, scope: Scope<'_>) -> Vec<Finding> {
    let requests = scope.groups.iter().flat_map(|(group, config)| {
        let databases = config.resources.iter().filter(|(_, resource)| resource.kind.is_postgresql());
        databases.map(move |(name, resource)| ResourceRequest {
            group: group.clone(),
            resource: name.clone(),
            epoch: Epoch(0), // no record is written
            kind: resource.kind.clone(),
            environment: BTreeMap::from([("TASUKI_SERVER".to_owned(), scope.server.to_string())]),
            at_lease_end: AtLeaseEnd::Stop,
            after_loss: false,
        })
    });
    join_all(requests.map(|request| rehearse_one(agent, scope.state, request))).await.concat()
}

async fn rehearse_one(agent: &SystemAgent, state: &State, request: ResourceRequest) -> Vec<Finding> {
    let Ok(programs) = agent.instances.programs(&request, Call::Validate) else { return Vec::new() };
    let mut environment = programs.environment;
    let network = environment.get("OCF_RESKEY_network").map_or("", String::as_str);
    let targets = targets(state, request.resource.as_str(), network);
    environment.insert("TASUKI_LOGIN_TARGETS".to_owned(), targets.join("\n"));
    let command = [POSTGRESQL_AGENT.to_owned(), "rehearse".to_owned()];
    let subject = || Subject::Resource(request.resource.clone());
    let finding = |line: &str| match line.split_once(": ")? {
        ("unstartable", text) => Some(Finding::failed(subject(), Part::Program, text)),
        ("failed", text) => Some(Finding::failed(subject(), Part::Database, text)),
        ("unknown", text) => Some(Finding::unknown(subject(), Part::Database, text)),
        _ => None,
    };
    match read_all(check_program(&command, TIMEOUT, &environment), Path::new("/"), MAX_OUTPUT).await {
        Ok((0, output)) => output.lines().filter_map(finding).collect(),
        // `validate-all` reports a wrong parameter.
        Ok((code, _)) if OcfCode::of(code) == OcfCode::Unfit => Vec::new(),
        _ => {
            let text = "PostgreSQL could not be checked; look for a disk that hangs, or an overload";
            vec![Finding::unknown(subject(), Part::Program, text)]
        }
    }
}

/// The servers that should accept a login now, each as `SERVER ROLE ADDRESS…` with its address on `network` first. An
/// instance that is starting or being rebuilt does not stream, so the primary does not report it.
fn targets(state: &State, resource: &str, network: &str) -> Vec<String> {
    let Some(database) = state.database(resource) else { return Vec::new() };
    // A primary writes its first report after it has created the role.
    let Some(health) = &database.health else { return Vec::new() };
    let target = |server: &ServerName| {
        let (entry, (instance, _)) = (state.servers.get(server)?, state.instance_on(resource, server)?);
        let is_primary = *server == database.record.primary;
        let is_expected = entry.presence.as_ref()?.value.up
            && !state.is_unmanaged(instance)
            && (is_primary || health.lag(server).is_some());
        let mut addresses: Vec<_> = entry.config.value.addresses.iter().collect();
        addresses.sort_by_key(|(name, _)| name.as_str() != network);
        let addresses: Vec<_> = addresses.into_iter().map(|(_, address)| address.to_string()).collect();
        let role = if is_primary { "primary" } else { "standby" };
        is_expected.then(|| format!("{server} {role} {}", addresses.join(" ")))
    };
    state.roles(resource).0.into_iter().filter_map(target).collect()
}
