//! Checks a configuration against the metadata of the fence and OCF agents that are installed on this machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use futures::future::join_all;
use tasuki_core::{
    config::{
        AgentDevice, AgentMetadata, ClusterConfig, FenceFinding, FenceSeverity, GroupConfig, ResourceKind,
    },
    ids::{GroupName, TypeName},
    types::OcfAgent,
};
use tasuki_system::fence::{FenceError, checked};

use super::{error::Problem, ocf_parameters::mismatches, ports::ResourceCheck};

/// How long an agent may take for its metadata: at a push, which waits only briefly for each server, and offline.
const PUSH_TIMEOUT: Duration = Duration::from_secs(4);
const OFFLINE_TIMEOUT: Duration = Duration::from_secs(30);
/// The code of a parameter that contradicts its agent's metadata.
const MISMATCH: &str = "TSK-1034";

/// The metadata of each installed fence agent, or why it is not known.
type Catalog<'a> = BTreeMap<&'a Path, Result<AgentMetadata, String>>;

/// The problems of the fencing devices. At a push, those that the `stored` configuration has too are only warnings,
/// so that they block no unrelated change.
pub async fn fence_problems(config: &ClusterConfig, stored: Option<&ClusterConfig>) -> Vec<Problem> {
    let programs: BTreeSet<&Path> = AgentDevice::all(config).map(|device| device.program).collect();
    let limit = if stored.is_some() { PUSH_TIMEOUT } else { OFFLINE_TIMEOUT };
    let queries: Vec<_> = programs.into_iter().map(|program| query(program, limit)).collect();
    let catalog: Catalog<'_> = join_all(queries).await.into_iter().flatten().collect();
    let known = stored.map(|stored| findings(stored, &catalog)).unwrap_or_default();
    findings(config, &catalog).iter().map(|found| to_problem(found, known.contains(found))).collect()
}

/// The problems of the fencing devices that can be found without running their agents.
#[must_use]
pub fn fence_problems_without_agents(config: &ClusterConfig) -> Vec<Problem> {
    findings(config, &Catalog::new()).iter().map(|found| to_problem(found, false)).collect()
}

/// Whether a warning comes from this module, and not from the parser.
#[must_use]
pub fn is_about_agent(warning: &Problem) -> bool {
    ["TSK-1033", MISMATCH, "TSK-1067"].contains(&warning.code.as_str())
}

/// `None` if the agent is not installed, which the check of all programs reports.
async fn query(program: &Path, limit: Duration) -> Option<(&Path, Result<AgentMetadata, String>)> {
    let metadata = match checked::metadata(program, limit).await {
        Ok(metadata) => metadata.ok_or_else(|| "the agent prints no valid metadata".to_owned()),
        Err(FenceError::NoProgram(_)) => return None,
        Err(error) => Err(error.to_string()),
    };
    Some((program, metadata))
}

fn findings(config: &ClusterConfig, catalog: &Catalog<'_>) -> Vec<FenceFinding> {
    let mut found = Vec::new();
    for device in AgentDevice::all(config) {
        let metadata = catalog.get(device.program);
        found.extend(device.with_metadata(metadata.and_then(|read| read.as_ref().ok())).findings());
        found.extend(metadata.and_then(|read| read.as_ref().err()).map(|why| device.unchecked(why)));
    }
    found
}

fn to_problem(found: &FenceFinding, is_stored: bool) -> Problem {
    let warning = is_stored || found.severity == FenceSeverity::Warning;
    problem(found.code(), warning, found.message.clone(), found.remedy.clone())
}

/// Warns of OCF parameters that contradict their agent's metadata. Metadata is often wrong, so the agent's
/// `validate-all` decides.
pub(super) async fn ocf_warnings(
    agents: &dyn ResourceCheck,
    groups: &BTreeMap<GroupName, GroupConfig>,
) -> Vec<Problem> {
    let mut by_type: BTreeMap<&TypeName, Vec<_>> = BTreeMap::new();
    for (name, resource) in groups.values().flat_map(|group| &group.resources) {
        if let ResourceKind::Typed(typed) = &resource.kind
            && OcfAgent::of(typed.name.as_str()).is_some()
        {
            by_type.entry(&typed.name).or_default().push((name, typed));
        }
    }
    let queries: Vec<_> = by_type.keys().map(|name| agents.describe(name)).collect();
    let described = join_all(queries).await;
    let mut warnings = Vec::new();
    for ((type_name, resources), described) in by_type.iter().zip(described) {
        for (name, typed) in resources {
            let found = match &described {
                Ok((_, declared)) => mismatches(declared, typed),
                Err(why) => vec![format!("its parameters were not checked: {why}")],
            };
            warnings.extend(found.into_iter().map(|what| {
                let remedy =
                    format!("compare it with `tasuki type show {type_name}`; the agent gets it as written");
                problem(MISMATCH, true, format!("resource {name} ({type_name}): {what}"), remedy)
            }));
        }
    }
    warnings
}

pub(crate) fn problem(code: &str, warning: bool, message: String, remedy: String) -> Problem {
    let kind = if warning { "warning" } else { "error" };
    let rendered = format!("{kind}[{code}]: {message}\n  = remedy: {remedy}");
    Problem { code: code.to_owned(), message, remedy, warning, rendered, ..Problem::default() }
}
