//! The isolation policy: what the guard does to each resource when the lease expires (R43, R44).
//!
//! The node derives the policy from the registry and hands it to the guard in advance, because the guard must act
//! without the node. Whatever the policy does not name is stopped.

pub mod units;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{cleanup::Name, order::GroupOrder};
use crate::{
    config::{AtLeaseEnd, GroupConfig, QuorumLoss, ResourceConfig, ResourceKind},
    ids::{Epoch, GroupName, ResourceName, ServerName},
    planted::{self, Planted},
    registry::{Level, State, state::GroupEntry},
    time::Timestamp,
    types::SYSTEMD,
};

/// An isolation that lasts this long ends with a stop. It exceeds every failover delay and announced pause.
pub const ISOLATION_LIMIT: Duration = Duration::from_secs(15 * 60);

/// The policy of one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsolationPolicy {
    /// By their [original names](State::original_name).
    pub groups: BTreeMap<GroupName, GroupPolicy>,
}

/// The policy of one ownership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPolicy {
    pub epoch: Epoch,
    /// No other server gets the group before this one has released it, so it also survives the node (R44).
    pub exempt: bool,
    pub resources: BTreeMap<ResourceName, AtLeaseEnd>,
}

/// The guard's reports about isolation, as the node's actors see them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IsolationStatus {
    /// The guard has a policy, so the node survives lease expiry.
    pub enabled: bool,
    /// The number of the isolation in progress.
    pub isolated: Option<u64>,
    /// The last isolation that ended.
    pub resumed: Option<Arc<Resumption>>,
}

/// The end of an isolation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resumption {
    pub at: Timestamp,
    pub isolated_for: Duration,
    /// The resources that the guard stopped, which the node starts again.
    pub stopped: BTreeSet<Name>,
}

impl IsolationPolicy {
    /// The policy for the groups that `server` owns. `None` below the level at which every leader honours it.
    #[must_use]
    pub fn of(state: &State, server: &ServerName) -> Option<Self> {
        let groups = state.owned_by(server).filter_map(|(name, entry)| {
            Some((state.original_name(name).clone(), GroupPolicy::of(state, entry)?))
        });
        (state.level() >= Level::ISOLATION).then(|| Self { groups: groups.collect() })
    }

    #[must_use]
    pub fn action(&self, (group, resource): &Name) -> AtLeaseEnd {
        self.groups.get(group).and_then(|group| group.resources.get(resource)).copied().unwrap_or_default()
    }

    /// The action on an instance that is promoted by the resource `role`. It needs exclusion like any group, even
    /// if it would keep running as a replica.
    #[must_use]
    pub fn action_as_promoted(&self, instance: &Name, role: &Name) -> AtLeaseEnd {
        match self.action(instance) {
            AtLeaseEnd::Stop => AtLeaseEnd::Stop,
            AtLeaseEnd::Freeze | AtLeaseEnd::RunOn => self.action(role),
        }
    }

    /// Whether a resource keeps running without a lease and without a node.
    #[must_use]
    pub fn is_exempt(&self, name: &Name) -> bool {
        self.groups.get(&name.0).is_some_and(|group| group.exempt) && self.action(name) == AtLeaseEnd::RunOn
    }

    /// All such resources.
    pub fn exempt(&self) -> impl Iterator<Item = Name> {
        let groups = self.groups.iter().filter(|(_, group)| group.exempt);
        let names = groups.flat_map(|(name, group)| {
            group.resources.keys().map(|resource| (name.clone(), resource.clone()))
        });
        names.filter(|name| self.is_exempt(name))
    }

    /// The services among the `stopped` resources of an isolation whose processes the guard has killed instead of freezing
    /// them, and whose groups are still there.
    #[must_use]
    pub fn killed<'a>(&self, state: &State, stopped: &'a BTreeSet<Name>) -> Vec<&'a ResourceName> {
        let is_service = |(group, resource): &Name| {
            let config = state.group_created_as(group).and_then(|entry| entry.config.as_ref());
            config.and_then(|config| config.value.resources.get(resource)).is_some_and(|resource| {
                let kind = &resource.kind;
                kind.type_name() == SYSTEMD
                    || matches!(kind, ResourceKind::Exec(exec) if !exec.only_configures)
            })
        };
        let is_killed = |name: &&Name| {
            self.groups.contains_key(&name.0) && self.action(name) == AtLeaseEnd::Stop && is_service(name)
        };
        stopped.iter().filter(is_killed).map(|(_, resource)| resource).collect()
    }

    /// The groups of this policy that `server` no longer owns in the same epoch.
    #[must_use]
    pub fn lost(&self, state: &State, server: &ServerName) -> Vec<GroupName> {
        let owner = |name| state.group_created_as(name).map(|entry| &entry.ownership.value);
        let is_kept = |name, epoch| {
            owner(name).is_some_and(|now| now.owner.as_ref() == Some(server) && now.epoch == epoch)
        };
        let lost = self.groups.iter().filter(|(name, group)| !is_kept(*name, group.epoch));
        lost.map(|(name, _)| name.clone()).collect()
    }

    /// Whether the ownership of a group that `self` describes still holds in `later`.
    #[must_use]
    pub fn still_owns(&self, group: &GroupName, later: &Self) -> bool {
        let epoch = |policy: &Self| policy.groups.get(group).map(|group| group.epoch);
        epoch(self).is_some() && epoch(self) == epoch(later) || planted::is(Planted::ThawsRevoked)
    }
}

impl GroupPolicy {
    /// `None` for a group that is no longer configured.
    #[must_use]
    pub fn of(state: &State, entry: &GroupEntry) -> Option<Self> {
        let (config, ownership) = (&entry.config.as_ref()?.value, &entry.ownership.value);
        let exempt =
            ownership.exempt && ownership.owner.as_ref().is_some_and(|owner| is_pinned(config, owner));
        let resources = actions_on(state, config, exempt, ownership.owner.as_ref());
        Some(Self { epoch: ownership.epoch, exempt, resources })
    }
}

/// Whether a group needs no exclusion on `server`: it can run nowhere else, and nothing that it uses can move.
#[must_use]
pub fn is_pinned(config: &GroupConfig, server: &ServerName) -> bool {
    config.servers == std::slice::from_ref(server)
        && config.quorum_loss() != QuorumLoss::Stop
        && config.stop.is_empty()
        && !is_stateful(config)
}

/// Whether a group has a disk or a promoted role, whose takeover costs more than a short pause.
#[must_use]
pub fn is_stateful(config: &GroupConfig) -> bool {
    config.resources.values().any(|resource| resource.kind.is_storage() || resource.kind.promotes().is_some())
}

/// The action on each resource of a group that has no owner yet.
#[must_use]
pub fn actions(state: &State, config: &GroupConfig, exempt: bool) -> BTreeMap<ResourceName, AtLeaseEnd> {
    actions_on(state, config, exempt, None)
}

fn actions_on(
    state: &State,
    config: &GroupConfig,
    exempt: bool,
    owner: Option<&ServerName>,
) -> BTreeMap<ResourceName, AtLeaseEnd> {
    let of_type = |resource: &ResourceConfig| match resource.kind.promotes() {
        Some(of) => {
            let instance = state.definitions.get(&ResourceName::from(of));
            instance.map_or(AtLeaseEnd::Stop, |instance| instance.value.resource.kind.isolation())
        }
        None => resource.kind.isolation(),
    };
    let action = |name: &ResourceName, resource: &ResourceConfig| match config.quorum_loss() {
        _ if resource.kind.is_health_port() => AtLeaseEnd::Stop,
        QuorumLoss::Isolate if exempt && resource.kind.configured_isolation() != Some(AtLeaseEnd::Stop) => {
            AtLeaseEnd::RunOn
        }
        QuorumLoss::Isolate | QuorumLoss::Freeze if resource.kind.cannot_be_frozen() => AtLeaseEnd::Stop,
        QuorumLoss::Isolate if units::is_unfit_to_freeze(state, owner, name, &resource.kind) => {
            AtLeaseEnd::Stop
        }
        QuorumLoss::Isolate => of_type(resource),
        policy => policy.of(resource.kind.only_reads()),
    };
    let mut actions: BTreeMap<_, _> =
        config.resources.iter().map(|(name, resource)| (name.clone(), action(name, resource))).collect();
    // An agent cannot unmount a file system under frozen programs.
    let is_unmounted = |(name, resource): &(&ResourceName, &ResourceConfig)| {
        config.quorum_loss() == QuorumLoss::Isolate
            && resource.kind.is_storage()
            && actions[*name] == AtLeaseEnd::Stop
    };
    let unmounted: Vec<_> =
        config.resources.iter().filter(is_unmounted).map(|(name, _)| name.clone()).collect();
    if !unmounted.is_empty() {
        actions.extend(
            GroupOrder::of(config)
                .with_dependents(&unmounted)
                .into_iter()
                .map(|name| (name, AtLeaseEnd::Stop)),
        );
    }
    actions
}

impl State {
    /// See [`Ownership::retained_on`](crate::registry::state::Ownership::retained_on).
    #[must_use]
    pub fn retained_on(&self, group: &GroupName) -> Option<&ServerName> {
        self.groups.get(group)?.ownership.value.retained_on()
    }
}

#[cfg(test)]
mod tests;
