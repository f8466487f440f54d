//! The `floating_ip` type: an IP address that moves with its group.

use std::collections::BTreeMap;

use super::{
    CLUSTER, Rank, ResourceType, RunsAs, TypeProperties,
    attribute::{AttributeKind, BOOLEAN, INTEGER, STRING, attribute},
    unchecked,
};
use crate::{
    config::{FloatingIpConfig, Network, NetworkUse, ResourceKind},
    ids::NetworkName,
};

pub const FLOATING_IP: &str = "floating_ip";

pub(super) const TYPE: ResourceType = ResourceType {
    name: FLOATING_IP,
    base: Some(CLUSTER),
    doc: "a floating IP address",
    facts: TypeProperties {
        rank: Rank::Address,
        runs_as: RunsAs::Root,
        only_in_groups: false,
        keeps_its_words: true,
        by_table: false,
    },
    check: unchecked,
    attributes: &[
        attribute("address", AttributeKind::Address, "The address.").required(),
        attribute("prefix", INTEGER, "Its prefix length; by default that of its network.").range(0, 128),
        attribute("device", STRING, "Its interface; by default the one that carries the subnet."),
        attribute(
            "routed",
            BOOLEAN,
            "A route or a load balancer delivers it, so it may be outside every network.",
        ),
        attribute("per_server", AttributeKind::Table, "A different address for individual servers."),
    ],
};

impl FloatingIpConfig {
    /// Whether only `routed = true` permits it: a host address on a named interface, outside the public networks.
    #[must_use]
    pub fn is_routed(&self, networks: &BTreeMap<NetworkName, Network>) -> bool {
        let public = || networks.values().filter(|network| network.uses.contains(&NetworkUse::Public));
        let mut addresses = std::iter::once(&self.address).chain(self.per_server.values());
        let host_prefix = if self.address.is_ipv4() { 32 } else { 128 };
        self.prefix == host_prefix
            && self.device.is_some()
            && !networks.is_empty()
            && addresses.any(|address| !public().any(|network| network.contains(*address)))
    }
}

impl ResourceKind {
    /// An older version would refuse the configuration.
    pub(crate) fn is_routed(&self, networks: &BTreeMap<NetworkName, Network>) -> bool {
        matches!(self, Self::FloatingIp(address) if address.is_routed(networks))
    }
}
