//! What the guard reads from the recorded `stop` call of an OCF agent. The guard has no configuration, and the
//! record may be that of an older node, so everything comes from the call's command and environment.

use std::{collections::BTreeMap, net::Ipv4Addr, time::Duration};

use super::AgentStop;
use crate::types::OcfAgent;

/// The variable that lists, separated by spaces, the resources that an agent's resource depends on.
pub const NEEDS: &str = "OCF_RESKEY_CRM_meta_tasuki_needs";
/// The default of `stop_timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);

type Environment = BTreeMap<String, String>;

impl AgentStop {
    /// From the environment of the agent's `stop`.
    #[must_use]
    pub fn recorded(environment: &Environment) -> Self {
        let needs = environment.get(NEEDS).into_iter().flat_map(|names| names.split_whitespace());
        let timeout = environment.get("OCF_RESKEY_CRM_meta_timeout").and_then(|millis| millis.parse().ok());
        Self {
            needs: needs.map(Into::into).collect(),
            holds_address: agent(environment)
                .is_some_and(|agent| agent.holds_address() || agent.adds_moved_address()),
            timeout: timeout.map_or(DEFAULT_TIMEOUT, Duration::from_millis),
        }
    }
}

/// The `monitor` call of the agent that `stop` calls.
#[must_use]
pub fn monitor_command(stop: &[String]) -> Option<Vec<String>> {
    match stop {
        [agent, action] if action == "stop" => Some(vec![agent.clone(), "monitor".to_owned()]),
        _ => None,
    }
}

/// The address that an `IPsrcaddr` resource made the source of the server's routes.
#[must_use]
pub fn source_address(environment: &Environment) -> Option<Ipv4Addr> {
    agent(environment).filter(|agent| agent.sets_source_address())?;
    environment.get("OCF_RESKEY_ipaddress")?.parse().ok()
}

/// The mount point of a `Filesystem` resource.
#[must_use]
pub fn mount_point(environment: &Environment) -> Option<&str> {
    agent(environment).filter(|agent| agent.name == "Filesystem")?;
    Some(environment.get("OCF_RESKEY_directory")?.trim_end_matches('/'))
}

fn agent(environment: &Environment) -> Option<OcfAgent<'_>> {
    let (provider, name) = (environment.get("OCF_RESOURCE_PROVIDER")?, environment.get("OCF_RESOURCE_TYPE")?);
    Some(OcfAgent { provider, name })
}
