//! The `floating_ip` type: an IP address that moves with its group.

use super::{
    CLUSTER, Rank, ResourceType, RunsAs, TypeProperties,
    attribute::{AttributeKind, INTEGER, STRING, attribute},
    unchecked,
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
        attribute("per_server", AttributeKind::Table, "A different address for individual servers."),
    ],
};
