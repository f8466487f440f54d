//! Reasons why a group that should be online must wait: an external prerequisite is missing on its owner, or
//! another group still holds something that it needs.

use std::{
    fmt,
    net::IpAddr,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

pub use super::state::waiting::{ExclusiveHoldings, PrerequisiteReport};
use crate::{
    config::GroupConfig,
    ids::{GroupName, ServerName, VolumeName},
    registry::{
        State,
        former::{FormerResources, awaits_fencing, current_report, how_to_free, is_cut_off},
        mirror::volumes_of,
        state::Target,
    },
};

impl ExclusiveHoldings {
    /// What a group with this configuration holds on a server.
    #[must_use]
    pub fn of(config: &GroupConfig, server: &ServerName) -> Self {
        let mounts = config.resources.values().filter_map(|resource| resource.kind.mount());
        let shared = config.resources.values().flat_map(|resource| resource.kind.shared_devices());
        Self {
            server: server.clone(),
            addresses: config.addresses_on(server).map(|(_, address)| address).collect(),
            mounts: mounts.map(Path::to_owned).collect(),
            volumes: volumes_of(config).chain(shared).collect(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.mounts.is_empty() && self.volumes.is_empty()
    }

    /// Set difference.
    #[must_use]
    pub fn without(mut self, now: &Self) -> Self {
        self.addresses.retain(|address| !now.addresses.contains(address));
        self.mounts.retain(|mount| !now.mounts.contains(mount));
        self.volumes.retain(|volume| !now.volumes.contains(volume));
        self
    }

    /// Set union.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.addresses.extend(other.addresses);
        self.mounts.extend(other.mounts);
        self.volumes.extend(other.volumes);
        self
    }

    /// The first item that both would hold at once.
    #[must_use]
    pub fn clash(&self, other: &Self) -> Option<ExclusiveItem> {
        let address = self.addresses.intersection(&other.addresses).next();
        let volume = || self.volumes.intersection(&other.volumes).next();
        let mounts =
            || self.mounts.intersection(&other.mounts).next().filter(|_| self.server == other.server);
        let address = address.map(|address| ExclusiveItem::Address(*address));
        address
            .or_else(|| volume().map(|volume| ExclusiveItem::Volume(volume.clone())))
            .or_else(|| mounts().map(|mount| ExclusiveItem::Mount(mount.clone())))
    }
}

impl State {
    /// Whether another group still holds something that this configuration needs: a resource that may still run
    /// there under any name, or an exclusive item.
    #[must_use]
    pub fn is_elsewhere(&self, group: &GroupName, config: &GroupConfig, server: &ServerName) -> bool {
        self.held_by_other(group, config, server).is_some()
            || FormerResources::relevant_to(self, group, config).blocking(group, config, server).is_some()
    }

    /// The status of a group that cannot start, or cannot start a new resource, because of
    /// [another group](Self::is_elsewhere). It includes the remedy, if an operator has to act.
    #[must_use]
    pub fn wait_for_others(&self, group: &GroupName) -> Option<String> {
        let entry = self.groups.get(group).filter(|entry| entry.target.value == Target::Online)?;
        let config = &entry.config.as_ref()?.value;
        let servers: Vec<&ServerName> = match &entry.ownership.value.owner {
            Some(owner) => {
                let reported = &current_report(entry)?.value.resources;
                let has_new = config.resources.keys().any(|name| !reported.contains_key(name));
                Vec::from_iter(has_new.then_some(owner))
            }
            None => config.servers.iter().filter(|it| self.presence(it).is_some_and(|it| it.up)).collect(),
        };
        let (first, others) = servers.split_first()?;
        let former = FormerResources::relevant_to(self, group, config);
        let reason = |server: &ServerName| {
            former.blocking(group, config, server).map(ToString::to_string).or_else(|| {
                let (by, item) = self.held_by_other(group, config, server)?;
                let on = &self.held.get(by)?.server;
                Some(match is_cut_off(self, on) {
                    true => format!(
                        "{by} may still have {item} on {on}; {}",
                        how_to_free(on, awaits_fencing(self, on))
                    ),
                    false => format!("{by} has not released {item} yet"),
                })
            })
        };
        let reason = reason(first).filter(|_| others.iter().all(|server| reason(server).is_some()))?;
        Some(format!("waits: {reason}"))
    }

    /// Another group that holds an exclusive item of this configuration under an earlier one.
    pub(crate) fn held_by_other(
        &self,
        group: &GroupName,
        config: &GroupConfig,
        server: &ServerName,
    ) -> Option<(&GroupName, ExclusiveItem)> {
        let wants = (!self.held.is_empty()).then(|| ExclusiveHoldings::of(config, server))?;
        let mut others = self.held.iter().filter(|(other, _)| *other != group);
        others.find_map(|(other, held)| Some((other, held.clash(&wants)?)))
    }
}

/// An item that only one group can hold at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "Thing")]
pub enum ExclusiveItem {
    Address(IpAddr),
    /// A mount point.
    Mount(PathBuf),
    Volume(VolumeName),
}

impl fmt::Display for ExclusiveItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => write!(f, "{address}"),
            Self::Mount(dir) => write!(f, "{}", dir.display()),
            Self::Volume(volume) => write!(f, "volume {volume}"),
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{ExclusiveHoldings as Held, ExclusiveItem as Thing, PrerequisiteReport as Lack};
