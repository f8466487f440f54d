//! Finds the bridges that have lost their uplink. The kernel gives a bridge a carrier while any port has one, even if
//! that leads only to a guest. No I/O.

use super::netlink::Link;

/// How an interface is connected to others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Topology {
    /// As in `ip link add type KIND`; empty for hardware.
    pub(super) kind: String,
    /// The bridge or bond of which it is a port.
    pub(super) master: Option<u32>,
    /// The parent of a VLAN or the peer of a veth, if that is in this namespace.
    pub(super) lower: Option<u32>,
}

/// Clears the carrier of each bridge that has uplinks and none with a carrier, and of the VLANs on it.
pub(super) fn apply_uplinks(links: &mut [Link]) {
    while let Some(at) = links.iter().position(|link| link.carrier && is_cut_off(link, links)) {
        links[at].carrier = false;
    }
}

fn is_cut_off(link: &Link, links: &[Link]) -> bool {
    match link.topology.kind.as_str() {
        "bridge" => {
            let ports = links.iter().filter(|port| port.topology.master == Some(link.index));
            let best = ports.filter_map(|port| Some((uplink_rank(port, links)?, port.carrier))).max();
            best.is_some_and(|(_, carrier)| !carrier)
        }
        "vlan" | "macvlan" | "ipvlan" => {
            links.iter().any(|lower| Some(lower.index) == link.topology.lower && !lower.carrier)
        }
        _ => false,
    }
}

/// A bridge's uplinks are its ports of the highest rank. A veth to another namespace leads to a container, unless this
/// server is a container itself, and so has no better port.
/// A tap, or a veth to another bridge, may be the uplink too, so it can disprove a loss.
fn uplink_rank(port: &Link, links: &[Link]) -> Option<u8> {
    let is_bridged = |peer| links.iter().any(|link| link.index == peer && link.topology.master.is_some());
    match port.topology.kind.as_str() {
        "dummy" => None,
        "tun" => port.carrier.then_some(0),
        "veth" | "netkit" => {
            port.topology.lower.is_none_or(|peer| port.carrier && is_bridged(peer)).then_some(0)
        }
        _ => Some(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a bridge with ports of these kinds and carriers has a link, like a VLAN on it.
    fn has_link(ports: &[(&str, bool)]) -> bool {
        let link = |index, kind: &str, carrier, master, lower| Link {
            index,
            name: String::new(),
            up: true,
            carrier,
            loopback: false,
            mac: None,
            topology: Topology { kind: kind.to_owned(), master, lower },
        };
        let mut links = vec![link(1, "vlan", true, None, Some(2)), link(2, "bridge", true, None, None)];
        links.extend(
            (3..).zip(ports).map(|(index, &(kind, carrier))| link(index, kind, carrier, Some(2), None)),
        );
        apply_uplinks(&mut links);
        assert_eq!(links[0].carrier, links[1].carrier);
        links[1].carrier
    }

    #[test]
    fn guests_neither_give_a_bridge_its_link_nor_take_it() {
        for uplink in ["", "bond", "vlan"] {
            assert!(!has_link(&[(uplink, false), ("tun", true), ("veth", true), ("dummy", true)]));
            assert!(has_link(&[(uplink, true), ("tun", false), ("veth", false)]));
            assert!(has_link(&[(uplink, false), ("vxlan", true)]));
        }
        assert!(has_link(&[("tun", true), ("veth", false)]));
        assert!(has_link(&[]) && has_link(&[("tun", false), ("dummy", true)]));
    }
}
