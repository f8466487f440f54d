//! The checks of a push that each server runs for itself. Only a fault in what the push changes refuses it.

use std::collections::{BTreeMap, BTreeSet};

use futures::{
    StreamExt as _,
    future::{join, join3},
    stream,
};
use tasuki_core::{
    config::{
        ClusterConfig, GroupConfig, HeartbeatPath, OnStray, ServerConfig,
        instances::{resource_of, units},
    },
    group::changes::local::LocalPush,
    ids::{GroupName, ResourceName, ServerName},
    registry::State,
};
use tasuki_storage::volume::occupant::automatic_mount;

use super::LOCAL_FAULT;
use crate::{
    App,
    agent_check::{fence_problems, ocf_warnings, problem},
    error::Problem,
    internal::push_findings::PushFindings,
    ports::{NewRequirements, ResourceCheck},
};

/// Each probe of an address holds two sockets.
const MAX_PROBES: usize = 64;
const STORED_REMEDY: &str = "the push does not cause this; correct it before that server has to take over";
pub(crate) const FSTAB_REMEDY: &str = "remove that entry, or give it `noauto` and no automount";
const UNCERTAIN_REMEDY: &str =
    "the agent may only miss a dependency that does not run there; test it with `tasuki group move`";
const UNCHECKED_REMEDY: &str = "the server may be busy; `tasuki check --now` asks the agent again";

impl App {
    /// The requirements of this server's groups, resources and fencing devices that it does not meet, and warnings.
    pub(super) async fn local_problems(&self, config: &ClusterConfig) -> (Vec<String>, Vec<Problem>) {
        let (here, state, units) = (self.node.status().server, self.applied(), units(config));
        let push = LocalPush { state: &state, units: &units, server: &here };
        let (mine, stored) = (local_part(config, &units, &here), state.config());
        let resources = async {
            let Some(check) = self.resources.as_deref() else { return Default::default() };
            let new = new_requirements(&state, mine.clone(), &here);
            let (validation, mismatches, mut unmet) = join3(
                check.validate(&mine.groups),
                ocf_warnings(check, &new.groups),
                address_conflicts(check, push),
            )
            .await;
            unmet.extend(check.lacks(new).await);
            (validation, mismatches, unmet)
        };
        let (fences, (PushFindings { findings, unchecked }, mismatches, unmet)) =
            join(fence_problems(config, stored.as_ref()), resources).await;
        let (mut warnings, refused): (Vec<_>, Vec<_>) = fences.into_iter().partition(|found| found.warning);
        let warning = |message: &str, remedy: &str| {
            problem(LOCAL_FAULT, true, format!("{here}: {message}"), remedy.to_owned())
        };

        let (unchanged, uncertain) = (push.unchanged(), push.without_dependencies_here());
        let in_fstab = disks_in_fstab(&mine);
        let mut problems = missing_scripts(&mine, &self.scripts);
        if let Some(stored) = stored.filter(|_| !problems.is_empty()) {
            let kept = unchanged_part(mine, &stored, &unchanged);
            let known = BTreeSet::from_iter(missing_scripts(&kept, &self.scripts));
            problems.retain(|message| !known.contains(message));
            warnings.extend(known.iter().map(|message| warning(message, STORED_REMEDY)));
        }
        problems.extend(
            refused.iter().map(|found| format!("{} ({}); {}", found.message, found.code, found.remedy)),
        );
        for found in findings {
            match &found.resource {
                Some(name) if found.presumes_dependencies && uncertain.contains(name) => {
                    warnings.push(warning(&found.message, UNCERTAIN_REMEDY));
                }
                Some(name) if unchanged.contains(name) => {
                    warnings.push(warning(&found.message, STORED_REMEDY))
                }
                _ => problems.push(found.message),
            }
        }
        for found in unchecked {
            if !found.resource.as_ref().is_some_and(|name| unchanged.contains(name)) {
                warnings.push(warning(&found.message, UNCHECKED_REMEDY));
            }
        }
        for (name, message) in in_fstab {
            if unchanged.contains(&name) {
                warnings.push(warning(&message, FSTAB_REMEDY));
            } else {
                problems.push(format!("{message}; {FSTAB_REMEDY}"));
            }
        }
        problems.extend(unmet);
        warnings.extend(mismatches);
        (problems, warnings)
    }
}

/// The configuration with only the units that may run here, and this server's values.
pub(crate) fn local_part(
    config: &ClusterConfig,
    units: &BTreeMap<GroupName, GroupConfig>,
    here: &ServerName,
) -> ClusterConfig {
    let mut mine = config.clone();
    mine.groups.clone_from(units);
    mine.groups.retain(|_, unit| unit.servers.contains(here));
    // Instances of a resource are identical, so check only one.
    let mut seen = BTreeSet::new();
    mine.groups.retain(|unit, _| resource_of(unit).is_none_or(|resource| seen.insert(resource)));
    mine.resources.clear();
    for resource in mine.groups.values_mut().flat_map(|unit| unit.resources.values_mut()) {
        resource.kind = resource.kind.on(here);
    }
    mine
}

/// Keeps only the resources, monitors and fencing devices that are stored as they are.
fn unchanged_part(
    mut mine: ClusterConfig,
    stored: &ClusterConfig,
    resources: &BTreeSet<&ResourceName>,
) -> ClusterConfig {
    for unit in mine.groups.values_mut() {
        unit.resources.retain(|name, _| resources.contains(name));
    }
    // The key `ready` is stored among the types.
    mine.types.clone_from(&stored.types);
    mine.monitors.retain(|name, monitor| stored.monitors.get(name) == Some(monitor));
    mine.settings.fences.retain(|name, fence| {
        let uses_it = |server: &ServerConfig| server.fencing.iter().flatten().any(|used| used == name);
        let mut users = mine.servers.iter().filter(|(_, server)| uses_it(server));
        stored.settings.fences.get(name) == Some(fence)
            && users.all(|(server, _)| stored.servers.get(server).is_some_and(uses_it))
    });
    mine
}

/// The shared disks that this server would mount at boot, even while another server owns them (R37).
pub(crate) fn disks_in_fstab(mine: &ClusterConfig) -> Vec<(ResourceName, String)> {
    let movable = mine.groups.values().filter(|unit| {
        unit.servers.len() > 1 && unit.instance.as_ref().is_none_or(|instance| instance.bound.is_none())
    });
    movable
        .flat_map(|unit| &unit.resources)
        .filter(|(_, resource)| resource.on_stray != Some(OnStray::Ignore))
        .filter_map(|(name, resource)| {
            let entry = automatic_mount(&resource.kind.mounted_device()?)?;
            Some((name.clone(), format!("disk {name} could be mounted on two servers at once: {entry}")))
        })
        .collect()
}

/// A running group fails as a whole if an added address cannot start.
async fn address_conflicts(check: &dyn ResourceCheck, push: LocalPush<'_>) -> Vec<String> {
    let mut probes = Vec::new();
    for (name, address) in push.added_addresses() {
        probes.push(
            async move { Some(format!("resource {name}: {}", check.address_conflict(&address).await?)) },
        );
    }
    let answers: Vec<_> = stream::iter(probes).buffered(MAX_PROBES).collect().await;
    answers.into_iter().flatten().collect()
}

/// The parts of a configuration that are new to this server. Existing ones are not checked again, so that a
/// link that is down does not block unrelated changes.
fn new_requirements(state: &State, mine: ClusterConfig, here: &ServerName) -> NewRequirements {
    let mut groups = mine.groups;
    for (name, unit) in &mut groups {
        let known = state.groups.get(name).and_then(|entry| Some(&entry.config.as_ref()?.value));
        unit.resources.retain(|name, resource| {
            let known = known.and_then(|known| known.resources.get(name));
            known.is_none_or(|known| known.kind.on(here) != resource.kind)
        });
    }
    let known = state.servers.get(here).map(|known| &known.config.value.addresses);
    let addresses = mine.servers.get(here).into_iter().flat_map(|own| own.addresses.values().copied());
    let addresses =
        addresses.filter(|own| known.is_none_or(|known| !known.values().any(|existing| existing == own)));
    let known = state.settings.as_ref().map(|settings| &settings.value.heartbeats[..]).unwrap_or_default();
    let lines = mine.settings.heartbeats.iter().filter(|path| !known.contains(path));
    let lines = lines.filter_map(|path| match path {
        HeartbeatPath::Com { device } | HeartbeatPath::Disk { device } => Some(device.clone()),
        HeartbeatPath::Lan { .. } => None,
    });
    NewRequirements { groups, addresses: addresses.collect(), lines: lines.collect() }
}

fn missing_scripts(config: &ClusterConfig, base: &std::path::Path) -> Vec<String> {
    match tasuki_config::check_scripts(config, base) {
        Ok(()) => Vec::new(),
        Err(errors) => errors.problems().iter().map(format_problem).collect(),
    }
}

/// Formats a problem on this server, with the value found and the remedy.
fn format_problem(problem: &tasuki_config::Problem) -> String {
    let found = problem.found.as_ref().map(|found| format!(": {found}")).unwrap_or_default();
    format!("{}{found} ({}); {}", problem.message, problem.code, problem.remedy)
}
