//! Changes a volume's set of replicas without a loss of redundancy (R52).
//!
//! When a push replaces or removes a server that has up-to-date replicas, the group keeps that server, as its last, until all
//! requested servers are up to date. Meanwhile the group's entry differs from the configuration's last version.

use std::borrow::Cow;

use super::Change;
use crate::{
    config::{ClusterConfig, GroupConfig},
    ids::{GroupName, ServerName, VolumeName},
    registry::{Level, State, mirror::volumes_of},
};

impl State {
    /// The requested configuration of a group that still keeps a replaced server.
    pub(crate) fn awaited_config(&self, name: &GroupName) -> Option<&GroupConfig> {
        let now = &self.groups.get(name)?.config.as_ref()?.value;
        let requested = self.versions.back()?.config.groups.get(name)?;
        (now.servers.len() > requested.servers.len() && volumes_of(now).next().is_some()).then_some(requested)
    }

    /// The server that a group keeps only until its successor's replicas are up to date.
    #[must_use]
    pub fn retiring_replica(&self, name: &GroupName) -> Option<&ServerName> {
        self.awaited_config(name)?;
        self.groups.get(name)?.config.as_ref()?.value.servers.last()
    }

    /// Whether a server may be getting its first replica of a volume that was not created with it: it has joined the
    /// group, or the disk was added while it is retiring and does not run the group.
    #[must_use]
    pub fn is_newcomer(&self, group: &GroupName, volume: &VolumeName, server: &ServerName) -> bool {
        let (group, facts) = (self.current_name(group), self.volumes.get(volume).map(|item| &item.value));
        let owner = self.groups.get(group).and_then(|entry| entry.ownership.value.owner.as_ref());
        let is_retiring = self.retiring_replica(group) == Some(server) && owner != Some(server);
        facts.is_none_or(|it| !it.good.contains(server))
            && (is_retiring || facts.is_some_and(|it| it.compare.contains(server)))
    }

    /// Whether a server is up to date in every volume of the group that has data.
    fn has_all_replicas(&self, group: &GroupConfig, server: &ServerName) -> bool {
        volumes_of(group).all(|name| self.volumes.get(&name).is_none_or(|it| it.value.good.contains(server)))
    }
}

impl Change<'_> {
    /// The configuration that a group gets in place of the `requested` one.
    pub(super) fn with_retiring_replica<'a>(
        &self,
        name: &GroupName,
        requested: &'a GroupConfig,
        config: &ClusterConfig,
    ) -> Cow<'a, GroupConfig> {
        let has_replicas = |server: &&ServerName| self.state.has_all_replicas(requested, server);
        let is_moving =
            self.state.level() >= Level::REPLICAS && !requested.servers.iter().all(|it| has_replicas(&it));
        let Some(before) =
            self.state.groups.get(name).and_then(|it| it.config.as_ref()).filter(|_| is_moving)
        else {
            return Cow::Borrowed(requested);
        };
        let is_replaced =
            |it: &&ServerName| !requested.servers.contains(it) && config.servers.contains_key(*it);
        let mut candidates: Vec<_> =
            before.value.servers.iter().filter(is_replaced).filter(has_replicas).collect();
        if self.state.level() >= Level::THREE_REPLICAS {
            // A server that is down may count as up to date only because no primary has missed it yet.
            let owner = self.state.groups.get(name).and_then(|entry| entry.ownership.value.owner.as_ref());
            let is_up = |server| self.state.presence(server).is_some_and(|presence| presence.up);
            candidates.sort_by_key(|server| (owner != Some(*server), !is_up(*server)));
        }
        let Some(&retiring) = candidates.first() else {
            return Cow::Borrowed(requested);
        };
        let mut group = requested.clone();
        group.servers.push(retiring.clone());
        for (name, resource) in &mut group.resources {
            if let Some(before) = before.value.resources.get(name) {
                resource.kind.inherit(&before.kind, retiring);
            }
        }
        Cow::Owned(group)
    }

    /// Demands a full comparison of the outdated replicas that no dirty map may cover after a change of the set.
    ///
    /// A server that joins may bring an old replica. And once a set has become a pair, the handshake no longer notices an
    /// older mirror process, which has kept no dirty map as a secondary (R62).
    pub(super) fn distrust_new_replicas(&mut self, name: &GroupName, group: &GroupConfig) {
        let before = self.state.groups.get(name).and_then(|entry| entry.config.as_ref());
        let Some(before) = before.filter(|_| self.state.level() >= Level::REPLICAS) else { return };
        let before = &before.value.servers;
        let becomes_pair =
            self.state.level() >= Level::THREE_REPLICAS && before.len() > 2 && group.servers.len() == 2;
        let distrusted: Vec<_> =
            group.servers.iter().filter(|it| becomes_pair || !before.contains(it)).cloned().collect();
        for name in volumes_of(group).filter(|_| !distrusted.is_empty()) {
            let Some(mut volume) = self.state.volumes.get(&name).map(|it| it.value.clone()) else { continue };
            volume.compare.extend(distrusted.iter().filter(|it| !volume.good.contains(*it)).cloned());
            self.set_volume(&name, volume);
        }
    }

    /// Drops the replaced server once it is no longer needed.
    pub(super) fn finish_replica_move(&mut self, name: &GroupName) {
        let is_done =
            |group: &&GroupConfig| group.servers.iter().all(|it| self.state.has_all_replicas(group, it));
        if let Some(requested) = self.state.awaited_config(name).filter(is_done).cloned() {
            self.set_unit(name, &requested);
        }
    }
}
