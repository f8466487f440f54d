//! The `route` type: a route whose source is a floating IP address of the same group.

use std::net::{IpAddr, Ipv4Addr};

use super::{
    CLUSTER, Fault, Rank, ResourceType, RunsAs, TypeProperties, ValidationContext,
    attribute::{AttributeKind, INTEGER, STRING, attribute},
};
use crate::{config::TypedConfig, ids::ServerName};

pub const ROUTE: &str = "route";

pub(super) const TYPE: ResourceType = ResourceType {
    name: ROUTE,
    base: Some(CLUSTER),
    doc: "a route whose source is an address of its group",
    facts: TypeProperties {
        rank: Rank::Address,
        runs_as: RunsAs::Root,
        only_in_groups: true,
        keeps_its_words: false,
        by_table: true,
    },
    check,
    attributes: &[
        attribute("to", STRING, "The destination: an IPv4 subnet such as `10.9.0.0/16`, or `default`.")
            .required(),
        attribute("source", AttributeKind::Address, "The source: a floating IP address of its group.")
            .required()
            .per_server(),
        attribute("via", AttributeKind::Address, "The gateway; without one, `to` is on the same link.")
            .per_server(),
        attribute("metric", INTEGER, "Among routes to the same destination, the lowest metric wins.")
            .range(1, 1 << 31),
    ],
};

/// A route's settings on one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouteConfig {
    /// The destination subnet and its prefix length; 0 is the default route.
    pub to: (Ipv4Addr, u8),
    pub source: Ipv4Addr,
    /// The gateway.
    pub via: Option<Ipv4Addr>,
    pub metric: Option<u32>,
}

impl RouteConfig {
    /// Parses a resource's values.
    ///
    /// # Errors
    /// The invalid attribute, and a description of the valid values.
    pub fn of(typed: &TypedConfig) -> Result<Self, (&'static str, &'static str)> {
        let address = |key| typed.text(key).parse().ok();
        let via = Some(typed.text("via")).filter(|via| !via.is_empty());
        Ok(Self {
            to: subnet(typed.text("to"))
                .ok_or(("to", "an IPv4 subnet such as `10.9.0.0/16`, or `default`"))?,
            source: address("source").ok_or(("source", "an IPv4 address"))?,
            via: via.map(|_| address("via").ok_or(("via", "an IPv4 address"))).transpose()?,
            metric: typed.number("metric").and_then(|metric| metric.try_into().ok()),
        })
    }
}

/// Parses a subnet, whose host bits must be zero.
fn subnet(text: &str) -> Option<(Ipv4Addr, u8)> {
    if text == "default" {
        return Some((Ipv4Addr::UNSPECIFIED, 0));
    }
    let (address, prefix) = text.split_once('/')?;
    let (address, prefix) = (address.parse::<Ipv4Addr>().ok()?, prefix.parse::<u8>().ok()?);
    let hosts = u32::MAX.checked_shr(u32::from(prefix)).unwrap_or(0);
    (prefix <= 32 && u32::from(address) & hosts == 0).then_some((address, prefix))
}

fn check(given: &ValidationContext<'_>) -> Vec<Fault> {
    given.group.servers.iter().find_map(|server| check_on(given, server)).into_iter().collect()
}

fn check_on(given: &ValidationContext<'_>, server: &ServerName) -> Option<Fault> {
    let typed = given.typed.on(server);
    let route = match RouteConfig::of(&typed) {
        Ok(route) => route,
        Err((attribute, expected)) => {
            return Some(Fault {
                attribute,
                message: format!("`{attribute}` of {} is invalid on {server}", given.name),
                found: format!("`{}`", typed.text(attribute)),
                expected: expected.to_owned(),
                remedy: "correct it; for an IPv6 route, use a program with `only_configures = true`"
                    .to_owned(),
            });
        }
    };
    let own: Vec<IpAddr> = given.group.addresses_on(server).map(|(_, address)| address).collect();
    (!own.contains(&route.source.into())).then(|| Fault {
        attribute: "source",
        message: format!("the source of {} is not an address of its group on {server}", given.name),
        found: format!("`{}`", route.source),
        expected: match own.is_empty() {
            true => "a floating address in the same group; there is none".to_owned(),
            false => own.iter().map(|address| format!("`{address}`")).collect::<Vec<_>>().join(" or "),
        },
        remedy: "name the address of a `floating_ip` in this group".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_leads_to_a_subnet_and_to_nothing_else() {
        assert_eq!(subnet("default"), Some(([0, 0, 0, 0].into(), 0)));
        assert_eq!(subnet("10.9.0.0/16"), Some(([10, 9, 0, 0].into(), 16)));
        assert_eq!(subnet("10.9.0.7/32"), Some(([10, 9, 0, 7].into(), 32)));
        for wrong in ["", "10.9.0.0", "10.9.0.7/16", "10.9.0.0/33", "10.9.0.0/", "fd00::/64", "everywhere"] {
            assert_eq!(subnet(wrong), None, "{wrong}");
        }
    }
}
