//! Derives this server's replicas, their peers and their addresses from the configuration.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use tasuki_core::{
    config::{ClusterConfig, InitialCopy, MirrorDiskConfig, OnDiskFailure, ResourceKind},
    ids::{GroupName, NetworkName, ServerName, VolumeName},
    mirror::state::Rules,
    registry::State,
};

/// A volume with a replica on this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaConfig {
    /// The settings for the state machine.
    pub rules: Rules,
    pub disk: MirrorDiskConfig,
}

impl ReplicaConfig {
    /// Whether the two differ only in other servers' areas, and in settings that apply while the replica is open.
    pub(super) fn opens_like(&self, other: &Self) -> bool {
        let has_same_areas = self.disk.areas(&self.rules.me) == other.disk.areas(&self.rules.me);
        let MirrorDiskConfig { resync_floor, resync_ceiling, disk_timeout, verify_every, .. } = other.disk;
        let disk = MirrorDiskConfig {
            resync_floor,
            resync_ceiling,
            disk_timeout,
            verify_every,
            data: other.disk.data.clone(),
            metadata: other.disk.metadata.clone(),
            per_server: other.disk.per_server.clone(),
            snapshots: other.disk.snapshots.clone(),
            acknowledge: other.disk.acknowledge,
            ..self.disk.clone()
        };
        has_same_areas && self.rules == other.rules && disk == other.disk
    }
}

/// The volumes with a replica on `me`: those of the groups that it may run.
#[must_use]
pub fn configured(registry: &State, me: &ServerName) -> BTreeMap<VolumeName, ReplicaConfig> {
    let mut found = BTreeMap::new();
    for (group, entry) in &registry.groups {
        let Some(config) = entry.config.as_ref().map(|item| &item.value) else { continue };
        if !config.servers.contains(me) {
            continue;
        }
        for (resource, config_of) in &config.resources {
            if let ResourceKind::MirrorDisk(disk) = &config_of.kind {
                let volume = VolumeName::from(resource.as_str());
                let rules = rules(&volume, registry.original_name(group), me, &config.servers, disk);
                found.insert(volume, ReplicaConfig { rules, disk: disk.clone() });
            }
        }
    }
    found
}

fn rules(
    volume: &VolumeName,
    group: &GroupName,
    me: &ServerName,
    servers: &[ServerName],
    disk: &MirrorDiskConfig,
) -> Rules {
    Rules {
        volume: volume.clone(),
        group: group.clone(),
        me: me.clone(),
        peers: servers.iter().filter(|server| *server != me).cloned().collect(),
        known_equal: disk.initial == InitialCopy::KnownEqual,
        automatic: disk.automatic,
        diskless: disk.on_disk_failure == OnDiskFailure::Diskless,
    }
}

/// See [`MirrorDiskConfig::network_in`].
#[must_use]
pub fn network_of(config: &ClusterConfig, disk: &MirrorDiskConfig) -> Option<NetworkName> {
    disk.network_in(&config.settings)
}

/// A server's listen addresses for a volume; empty if it has no address on the replication network.
#[must_use]
pub fn listen_addresses(
    config: &ClusterConfig,
    disk: &MirrorDiskConfig,
    server: &ServerName,
) -> Vec<SocketAddr> {
    let address = |network: NetworkName| -> Option<IpAddr> {
        config.servers.get(server)?.addresses.get(&network).copied()
    };
    let found = network_of(config, disk).and_then(address);
    found.map(|ip| SocketAddr::new(ip, disk.port)).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::config as cluster;
    use tasuki_core::config::NetworkUse;

    #[test]
    fn mirror_data_goes_over_the_network_named_or_made_for_it() {
        let mut disk = MirrorDiskConfig::of("/d".into(), "/m".into());
        let all = cluster(&[
            ("a-public", 1, NetworkUse::Public),
            ("inter", 2, NetworkUse::Interconnect),
            ("mirror", 3, NetworkUse::Mirror),
        ]);
        let at =
            |config: &ClusterConfig, disk: &MirrorDiskConfig| listen_addresses(config, disk, &"kiki".into());
        assert_eq!(
            at(&all, &disk),
            ["10.3.0.1:29051".parse().ok()].into_iter().flatten().collect::<Vec<_>>()
        );
        disk.network = Some("inter".into());
        assert_eq!(at(&all, &disk)[0].ip(), IpAddr::from([10, 2, 0, 1]));
        disk.network = None;
        let few = cluster(&[("a-public", 1, NetworkUse::Public), ("inter", 2, NetworkUse::Interconnect)]);
        assert_eq!(at(&few, &disk)[0].ip(), IpAddr::from([10, 2, 0, 1]));
        assert!(listen_addresses(&all, &disk, &"nobody".into()).is_empty());
    }
}
