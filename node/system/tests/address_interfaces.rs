//! Floating IP addresses on interfaces that are renamed, bridged or configured again.

use std::{
    fs,
    net::{IpAddr, UdpSocket},
    sync::Arc,
    thread::sleep,
    time::Duration,
};

use tasuki_system::address::{
    AddressOwner, ConflictEvent, Defence, Network, Route, Stamp, WatchOptions, announce, interface_of,
    is_present, linked, release, remove_now, watch, watch_defended,
};

use crate::{
    address_hosts::{FLOATING, believed, mislead, take},
    needs_namespaces,
    netns::{Namespace, Switch, eventually},
};

const PROMOTE_SECONDARIES: &str = "/proc/sys/net/ipv4/conf/eth0/promote_secondaries";

fn on_one_host(test: impl AsyncFn(&Switch, &Namespace) + Sync) {
    needs_namespaces!();
    let lan = Switch::with_hosts(1);
    lan.host(1).run(async || test(&lan, lan.host(1)).await);
}

/// The interface loses its IPv6 addresses, and keeps the others.
fn rename(host: &Namespace, from: &str, to: &str) {
    host.ip(&format!("link set {from} down"));
    host.ip(&format!("link set {from} name {to}"));
    host.ip(&format!("link set {to} up"));
}

fn source_for(destination: &str) -> String {
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.connect((destination, 9)).unwrap();
    socket.local_addr().unwrap().ip().to_string()
}

#[test]
fn an_unwatched_address_is_removed_from_a_renamed_interface() {
    on_one_host(async |_, host| {
        let held = take(FLOATING[0]).await.unwrap();
        rename(host, "eth0", "lan0");
        assert!(is_present(&held).unwrap());
        release(&held).unwrap();
        assert_eq!(interface_of(held.address).unwrap(), None);
    });
}

#[test]
fn the_same_address_on_another_interface_is_not_removed() {
    on_one_host(async |_, host| {
        let held = take(FLOATING[0]).await.unwrap();
        host.ip("link add spare type bridge");
        host.ip(&format!("addr add {} dev spare", FLOATING[0]));
        // The guard removes it, and later the node.
        release(&held).unwrap();
        release(&held).unwrap();
        assert_eq!(interface_of(held.address).unwrap().as_deref(), Some("spare"));
    });
}

#[test]
fn an_address_is_restored_and_announced_on_a_renamed_interface() {
    needs_namespaces!();
    for text in FLOATING {
        let lan = Switch::with_hosts(2);
        let (host, mac) = (lan.host(1), lan.mac(1));
        host.run(async || {
            let held = take(text).await.unwrap();
            let _watch = watch(&Network::follow(), &held, WatchOptions::adopted());
            rename(host, "eth0", "lan0");
            mislead(lan.host(2), held.address);
            host.ip(&format!("addr flush dev lan0 to {}", held.address));
            eventually("its return", || interface_of(held.address).unwrap().as_deref() == Some("lan0"));
            eventually("an announcement", || believed(lan.host(2), held.address).as_ref() == Some(&mac));
        });
    }
}

#[test]
fn an_announcement_has_the_router_flag_only_while_the_server_forwards() {
    needs_namespaces!();
    let lan = Switch::with_hosts(2);
    lan.host(1).run(async || {
        let held = take(FLOATING[1]).await.unwrap();
        for forwards in [true, false] {
            fs::write("/proc/sys/net/ipv6/conf/eth0/forwarding", u8::from(forwards).to_string()).unwrap();
            mislead(lan.host(2), held.address);
            eventually("an announcement", || {
                announce(&held).unwrap();
                believed(lan.host(2), held.address) == Some(lan.mac(1))
            });
            let neighbour = lan.host(2).ip(&format!("neigh show {}", held.address));
            assert_eq!(neighbour.contains("router"), forwards, "{neighbour}");
        }
    });
}

#[test]
fn an_own_address_that_comes_late_becomes_the_source_and_no_route_is_lost() {
    on_one_host(async |lan, host| {
        host.ip("addr flush dev eth0");
        fs::write(PROMOTE_SECONDARIES, "0").unwrap();
        let (network, mut watches) = (Network::follow(), Vec::new());
        for text in ["10.88.0.200/24%eth0:web", "10.88.0.201/24%eth0"] {
            watches.push(watch(&network, &take(text).await.unwrap(), WatchOptions::adopted()));
        }
        host.ip("route add default via 10.88.0.254");
        let (to, via) = (([10, 99, 0, 0].into(), 16), Some([10, 88, 0, 254].into()));
        assert!(Route { to, source: [10, 88, 0, 200].into(), via, metric: None }.add().unwrap());

        lan.add_own(1);
        eventually("the own address as the source", || {
            UdpSocket::bind("10.88.0.200:0").unwrap();
            host.ip("-o -4 addr show dev eth0 primary").contains("10.88.0.1/24")
        });
        drop(watches);
        assert_eq!(["10.88.0.2", "10.98.0.1"].map(source_for), ["10.88.0.1"; 2]);
        assert_eq!(source_for("10.99.0.1"), "10.88.0.200");
        let there = host.ip("-o -4 addr show dev eth0");
        assert!(there.lines().count() == 3 && there.contains("secondary eth0:web"), "{there}");
        assert_eq!(fs::read_to_string(PROMOTE_SECONDARIES).unwrap(), "0\n");
    });
}

/// The server of host 1.
struct Configured;

impl AddressOwner for Configured {
    fn stamp(&self) -> Option<Stamp> {
        None
    }

    fn holds_lease(&self) -> bool {
        true
    }

    fn own_addresses(&self) -> Vec<IpAddr> {
        vec![[10, 88, 0, 1].into()]
    }

    fn report(&self, _: ConflictEvent) {}
}

#[test]
fn a_floating_address_gives_way_to_the_configured_address_but_not_to_a_temporary_one() {
    on_one_host(async |lan, host| {
        host.ip("addr flush dev eth0");
        let (held, defence) =
            (take("10.88.0.200/24%eth0").await.unwrap(), Arc::new(Defence::new(Configured)));
        let _watch = watch_defended(Some(defence), None, &Network::follow(), &held, WatchOptions::adopted());
        host.ip("addr add 10.88.0.77/24 dev eth0");
        // A watch gives way after 250 ms.
        sleep(Duration::from_secs(1));
        assert_eq!(source_for("10.88.0.2"), "10.88.0.200");
        host.ip("addr delete 10.88.0.77/24 dev eth0");
        lan.add_own(1);
        eventually("the own address as the source", || source_for("10.88.0.2") == "10.88.0.1");
    });
}

#[test]
fn a_primary_and_a_secondary_address_are_removed_together_in_any_order() {
    on_one_host(async |lan, host| {
        fs::write(PROMOTE_SECONDARIES, "0").unwrap();
        for first in [1, 0] {
            host.ip("addr flush dev eth0");
            let mut held =
                [take("10.88.0.200/24%eth0").await.unwrap(), take("10.88.0.201/24%eth0").await.unwrap()];
            lan.add_own(1);
            held.swap(0, first);
            remove_now(&held).unwrap();
            let there = host.ip("-o -4 addr show dev eth0");
            assert!(there.lines().count() == 1 && there.contains("10.88.0.1/24"), "{there}");
        }
    });
}

#[test]
fn a_bridge_with_a_guest_has_the_link_of_its_uplink() {
    on_one_host(async |lan, host| {
        host.ip("link add br0 up type bridge");
        host.ip("link add guest up master br0 type veth peer name inner");
        host.ip("link set inner up");
        eventually("the link of a bridge without an uplink", || linked("br0").is_ok());
        host.ip("link set eth0 master br0");
        linked("br0").unwrap();
        lan.cut(1);
        eventually("the loss of the link", || linked("br0").is_err());
        lan.heal(1);
        host.ip("link set inner down");
        eventually("the link without the guest", || linked("br0").is_ok());
    });
}
