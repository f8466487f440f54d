//! How a configuration change affects a running group.
//!
//! Added resources start, removed ones stop, and addresses and health ports change at once.
//! Programs and disks keep running, and use the new configuration from their next start, so that a push causes
//! no needless outage. An OCF agent may be able to reload parameters, which only its server can find out. A
//! listener with an end points file gets the change at once.

pub mod local;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{end_points::learning, order::GroupOrder};
use crate::{
    config::{GroupConfig, ResourceConfig, ResourceKind},
    ids::{ResourceName, ServerName},
    types::{Rank, changed_parameters},
};

/// The keys of table-driven types that only set a timeout or tune the health check.
const SUPERVISION_KEYS: [&str; 6] =
    ["check_interval", "check_level", "check_timeout", "clean_timeout", "start_timeout", "stop_timeout"];

/// The effect on one resource of a running group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceChange {
    /// It was added.
    Starts,
    /// It was removed.
    Stops,
    /// For example a changed address, or a resource on a disk that was removed.
    Restarts,
    /// It keeps running; the change applies from its next start.
    FromNextStart,
    /// It keeps running and applies the change at once. [`changes`] never returns this for an OCF agent,
    /// because it does not call agents.
    Reloads,
}

/// The effect on each resource of replacing the configuration that `runs` on a server.
#[must_use]
pub fn changes(
    runs: &GroupConfig,
    new: &GroupConfig,
    server: &ServerName,
) -> BTreeMap<ResourceName, ResourceChange> {
    let order = GroupOrder::of(runs);
    let learning = learning(runs, new);
    let mut changes: BTreeMap<ResourceName, ResourceChange> = new
        .resources
        .iter()
        .filter_map(|(name, resource)| {
            let change = match runs.resources.get(name) {
                None => ResourceChange::Starts,
                Some(before)
                    if for_server(&before.kind, server) == for_server(&resource.kind, server)
                        && before.attributes == resource.attributes =>
                {
                    return None;
                }
                Some(before) if before.kind.facts().rank == Rank::Address || before.kind.is_health_port() => {
                    ResourceChange::Restarts
                }
                Some(_) if learning.get(name) == Some(&true) => ResourceChange::Reloads,
                Some(_) if learning.contains_key(name) => ResourceChange::Restarts,
                Some(_) => ResourceChange::FromNextStart,
            };
            Some((name.clone(), change))
        })
        .collect();
    for (name, resource) in runs.resources.iter().filter(|(name, _)| !new.resources.contains_key(*name)) {
        if resource.kind.is_storage() {
            for user in order.with_dependents(std::slice::from_ref(name)) {
                changes.insert(user, ResourceChange::Restarts);
            }
        }
    }
    for name in runs.resources.keys().filter(|name| !new.resources.contains_key(*name)) {
        changes.insert(name.clone(), ResourceChange::Stops);
    }
    changes
}

/// The resources in which only agent parameters changed, with the names of those. Their agents may be able to
/// reload them.
#[must_use]
pub fn reloadable(
    runs: &GroupConfig,
    new: &GroupConfig,
    server: &ServerName,
) -> BTreeMap<ResourceName, BTreeSet<String>> {
    let from_next_start =
        changes(runs, new, server).into_iter().filter(|(_, change)| *change == ResourceChange::FromNextStart);
    let asked = from_next_start.filter_map(|(name, _)| {
        let (before, after) = (runs.resources.get(&name)?, new.resources.get(&name)?);
        if before.attributes != after.attributes {
            return None;
        }
        let parameters =
            changed_parameters(&for_server(&before.kind, server), &for_server(&after.kind, server))?;
        Some((name, parameters))
    });
    asked.collect()
}

/// Whether two configurations of a resource start and stop the same instance on a server. They may differ in how it is
/// supervised: in timeouts, health checks and recovery.
pub(super) fn is_same_instance(old: &ResourceConfig, new: &ResourceConfig, server: &ServerName) -> bool {
    let instance = |config: &ResourceConfig| without_supervision(for_server(&config.kind, server));
    old.attributes == new.attributes && instance(old) == instance(new)
}

fn without_supervision(mut kind: ResourceKind) -> ResourceKind {
    match &mut kind {
        ResourceKind::Exec(exec) => {
            (exec.start_timeout, exec.stop_timeout) = (Duration::ZERO, Duration::ZERO);
            (exec.check, exec.watch, exec.recover) = (None, false, None);
        }
        ResourceKind::Typed(typed) => typed.values.retain(|key, _| !SUPERVISION_KEYS.contains(&key.as_str())),
        // An address has no such settings, and a failed disk is stopped whatever has changed.
        ResourceKind::FloatingIp(_) | ResourceKind::MirrorDisk(_) => {}
    }
    kind
}

/// A resource's configuration for one server, without the overrides for others.
fn for_server(kind: &ResourceKind, server: &ServerName) -> ResourceKind {
    let mut kind = kind.on(server).into_agent();
    if let ResourceKind::FloatingIp(address) = &mut kind {
        address.per_server.clear();
        address.extras.devices.clear();
    }
    kind
}
