//! Floating IP addresses between hosts on one switch (R39).

use std::{
    net::{IpAddr, UdpSocket},
    time::{Duration, Instant},
};

use tasuki_system::address::{
    AddressError, AddressSpec, HeldAddress, Loss, Network, Route, Watch, WatchOptions, acquire, interface_of,
    is_present, linked, plan, probe_duplicate, release, remove_now,
};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};

use crate::{
    needs_namespaces,
    netns::{Namespace, Switch, eventually},
};

/// One floating address of each family, outside the hosts' own.
pub(crate) const FLOATING: [&str; 2] = ["10.88.0.200/24", "fd88::200/64"];
const SOON: Duration = Duration::from_secs(5);

fn spec(text: &str) -> AddressSpec {
    let (address, device) = match text.split_once('%') {
        Some((address, device)) => (address, Some(device.to_owned())),
        None => (text, None),
    };
    let (address, prefix) = address.split_once('/').unwrap();
    let label = device.as_ref().and_then(|device| Some(device.split_once(':')?.1.to_owned()));
    let device = device.map(|device| device.split(':').next().unwrap().to_owned());
    AddressSpec { address: address.parse().unwrap(), prefix: prefix.parse().unwrap(), device, label }
}

/// Runs all steps of a start.
pub(crate) async fn take(text: &str) -> Result<HeldAddress, AddressError> {
    let held = plan(&spec(text))?;
    probe_duplicate(&held).await?;
    acquire(&held)?;
    Ok(held)
}

/// A held address with its watch.
struct Held {
    held: HeldAddress,
    watch: Watch,
    lost: oneshot::Receiver<Loss>,
    missing: watch::Receiver<Option<String>>,
}

impl Held {
    /// Waits until something is reported missing, or nothing is, and returns the report.
    async fn wait_for_missing(&mut self, something: bool) -> Option<String> {
        let report = timeout(SOON, self.missing.wait_for(|what| what.is_some() == something)).await;
        report.unwrap().unwrap().clone()
    }

    fn is_present(&self) -> bool {
        is_present(&self.held).unwrap()
    }

    /// Whether no problem has been reported.
    fn is_untroubled(&mut self) -> bool {
        self.lost.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty)
            && self.missing.borrow().is_none()
    }
}

fn watch_address(held: HeldAddress, options: WatchOptions) -> Held {
    let network = Network::follow();
    let device = Some(held.device.clone());
    let spec = AddressSpec { address: held.address, prefix: held.prefix, device, label: None };
    let missing = network.missing(&spec);
    let (watch, lost) = tasuki_system::address::watch(&network, &held, options);
    Held { held, watch, lost, missing }
}

/// Waits for a conflict, and returns the other host's MAC address.
pub(crate) async fn conflict(lost: oneshot::Receiver<Loss>) -> String {
    match timeout(SOON, lost).await.unwrap().unwrap() {
        Loss::Conflict { mac, .. } => mac.to_string(),
        removed @ Loss::Removed { .. } => panic!("{removed}"),
    }
}

/// Acquires the address and watches it.
async fn hold(text: &str, options: WatchOptions) -> Held {
    watch_address(take(text).await.unwrap(), options)
}

/// Gives `host` a wrong neighbour entry for the address.
pub(crate) fn mislead(host: &Namespace, address: IpAddr) {
    host.ip(&format!("neigh replace {address} dev eth0 lladdr 02:00:00:00:00:99 nud stale"));
}

/// The MAC address to which `host` resolves `address`.
pub(crate) fn believed(host: &Namespace, address: IpAddr) -> Option<String> {
    let text = host.ip(&format!("neigh show {address} dev eth0"));
    let mut fields = text.split_whitespace();
    fields.find(|field| *field == "lladdr")?;
    fields.next().map(str::to_owned)
}

fn resolve(host: &Namespace, address: IpAddr) {
    host.run(async || {
        let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(any).unwrap();
        let _ = socket.send_to(b"?", (address, 9));
    });
    eventually("a first answer", || believed(host, address).is_some());
}

#[test]
fn a_move_is_seen_by_the_neighbours() {
    needs_namespaces!();
    let lan = Switch::with_hosts(3);
    for text in FLOATING {
        let address = spec(text).address;
        let held = lan.host(1).run(async || take(text).await.unwrap());
        resolve(lan.host(3), address);
        assert_eq!(believed(lan.host(3), address), Some(lan.mac(1)), "{text}");

        lan.host(1).run(async || release(&held).unwrap());
        let timing = lan.host(2).run(async || {
            let start = Instant::now();
            let held = plan(&spec(text)).unwrap();
            let planned = start.elapsed();
            probe_duplicate(&held).await.unwrap();
            let probed = start.elapsed();
            acquire(&held).unwrap();
            (planned, probed - planned, start.elapsed() - probed)
        });
        // Announced once, without a watch: frames cross a virtual switch at once.
        let took = eventually("the announcement", || believed(lan.host(3), address) == Some(lan.mac(2)));
        println!(
            "{text}: plan {:?}, probe {:?}, add and announce {:?}, seen {took:?} later",
            timing.0, timing.1, timing.2
        );
    }
}

#[test]
fn an_address_that_another_host_answers_for_is_refused() {
    needs_namespaces!();
    let lan = Switch::with_hosts(2);
    lan.host(2).ip("addr add 10.88.0.200/24 dev eth0");
    lan.host(2).ip("addr add fd88::200/64 dev eth0 nodad");
    for text in FLOATING {
        let error = lan.host(1).run(async || take(text).await.unwrap_err());
        assert_eq!(error.code(), "TSK-1403", "{error}");
        assert!(error.to_string().contains(&lan.mac(2)), "{error}");
    }
    let there = lan.host(1).ip("addr show dev eth0");
    assert!(!there.contains("10.88.0.200") && !there.contains("fd88::200"), "{there}");
}

#[test]
fn the_servers_own_address_is_neither_taken_nor_removed() {
    needs_namespaces!();
    let lan = Switch::with_hosts(1);
    for own in ["10.88.0.1/24", "fd88::1/64"] {
        let error = lan.host(1).run(async || take(own).await.unwrap_err());
        assert_eq!(error.code(), "TSK-1402", "{error}");
        // Even if the address appeared between the plan and the start.
        let late = HeldAddress {
            address: spec(own).address,
            prefix: spec(own).prefix,
            device: "eth0".to_owned(),
            loopback: false,
            label: None,
        };
        let error = lan.host(1).run(async || acquire(&late).unwrap_err());
        assert_eq!(error.code(), "TSK-1402", "{error}");
    }
    let there = lan.host(1).ip("addr show dev eth0");
    assert!(there.contains("10.88.0.1/24") && there.contains("fd88::1/64"), "{there}");
}

#[test]
fn wrong_subnets_and_interfaces_are_refused() {
    needs_namespaces!();
    let lan = Switch::with_hosts(1);
    lan.host(1).ip("link add spare type bridge");
    let refused = |text: &str| lan.host(1).run(async || plan(&spec(text)).unwrap_err());
    let error = refused("10.99.0.1/24");
    assert_eq!(error.code(), "TSK-1401");
    assert!(error.to_string().contains("10.88.0.1/24 on eth0"), "{error}");
    for device in ["spare", "eth7"] {
        assert_eq!(refused(&format!("10.88.0.200/24%{device}")).code(), "TSK-1404");
    }
    lan.cut(1);
    eventually("carrier loss", || !lan.host(1).run(async || linked("eth0").is_ok()));
    assert_eq!(refused(FLOATING[0]).code(), "TSK-1404");
}

#[test]
fn an_address_has_the_label_that_it_was_given() {
    needs_namespaces!();
    let lan = Switch::with_hosts(1);
    let host = lan.host(1);
    let held = host.run(async || take("10.88.0.200/24%eth0:web").await.unwrap());
    let there = host.ip("addr show dev eth0");
    assert!(there.contains("10.88.0.200/24") && there.contains("eth0:web"), "{there}");
    host.run(async || release(&held).unwrap());
    assert!(!host.ip("addr show dev eth0").contains("eth0:web"));
}

#[test]
fn a_route_follows_its_address_and_goes_with_it_on_any_removal() {
    needs_namespaces!();
    let lan = Switch::with_hosts(1);
    let host = lan.host(1);
    let (to, via) = (([10, 99, 0, 0].into(), 16), Some([10, 88, 0, 254].into()));
    let route = Route { to, source: [10, 88, 0, 200].into(), via, metric: Some(7) };
    let direct = Route { to: ([10, 98, 0, 0].into(), 16), via: None, metric: None, ..route };
    assert!(!host.run(async || route.add().unwrap()), "its address is not there");
    let held = host.run(async || take("10.88.0.200/24").await.unwrap());
    for one in [route, direct] {
        assert!(host.run(async || one.add().unwrap() && one.is_present().unwrap()));
        assert!(host.run(async || one.add().is_err()), "there is one already");
    }
    let there = host.ip("route show");
    assert!(there.contains("10.99.0.0/16 via 10.88.0.254 dev eth0"), "{there}");
    host.run(async || direct.remove().unwrap());
    assert!(host.run(async || route.is_present().unwrap() && !direct.is_present().unwrap()));
    // As the guard does, which knows of no route.
    host.run(async || remove_now(std::slice::from_ref(&held)).unwrap());
    assert!(!host.run(async || route.is_present().unwrap()));
    host.run(async || route.remove().unwrap());
}

#[test]
fn the_guard_removes_what_is_listed_and_nothing_else() {
    needs_namespaces!();
    let lan = Switch::with_hosts(1);
    let host = lan.host(1);
    let took = host.run(async || {
        let mut held = Vec::new();
        for text in FLOATING {
            held.push(take(text).await.unwrap());
        }
        take("10.88.0.201/24").await.unwrap(); // not listed
        held.push(HeldAddress { address: [10, 88, 0, 202].into(), ..held[0].clone() }); // not there
        held.push(HeldAddress { device: "gone".to_owned(), ..held[0].clone() }); // on no such interface
        held.push(HeldAddress { prefix: 16, address: [10, 88, 0, 1].into(), ..held[0].clone() }); // not as recorded
        assert!(is_present(&held[0]).unwrap() && is_present(&held[1]).unwrap());
        assert_eq!(interface_of(held[0].address).unwrap().as_deref(), Some("eth0"));
        let start = Instant::now();
        remove_now(&held).unwrap();
        let took = start.elapsed();
        assert!(held.iter().all(|one| !is_present(one).unwrap()));
        assert_eq!(interface_of(held[0].address).unwrap(), None);
        remove_now(&held).unwrap();
        took
    });
    println!("removed two addresses in {took:?}");
    let there = host.ip("addr show dev eth0");
    for own in ["10.88.0.1/24", "10.88.0.201/24", "fd88::1/64"] {
        assert!(there.contains(own), "{own} is missing: {there}");
    }
    assert!(!there.contains(".200/") && !there.contains("::200/"), "{there}");
}

#[test]
fn addresses_that_came_after_the_floating_one_stay_when_it_goes() {
    needs_namespaces!();
    let lan = Switch::with_hosts(1);
    let host = lan.host(1);
    host.ip("addr flush dev eth0");
    host.run(async || {
        let held = take("10.88.0.200/24%eth0").await.unwrap();
        host.ip("addr add 10.88.0.7/24 dev eth0");
        release(&held).unwrap();
    });
    let there = host.ip("-4 addr show dev eth0");
    assert!(there.contains("10.88.0.7/24") && !there.contains("10.88.0.200"), "{there}");
}

#[test]
fn the_servers_own_connections_do_not_use_the_floating_address() {
    needs_namespaces!();
    let lan = Switch::with_hosts(2);
    for (text, other, own) in [(FLOATING[0], "10.88.0.2", "10.88.0.1"), (FLOATING[1], "fd88::2", "fd88::1")] {
        let source = lan.host(1).run(async || {
            take(text).await.unwrap();
            let other: IpAddr = other.parse().unwrap();
            let socket = UdpSocket::bind(if other.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).unwrap();
            socket.connect((other, 9)).unwrap();
            socket.local_addr().unwrap().ip()
        });
        assert_eq!(source.to_string(), own);
    }
}

#[test]
fn r39_an_address_announced_from_elsewhere_is_dropped_at_once() {
    needs_namespaces!();
    let lan = Switch::with_hosts(2);
    for text in FLOATING {
        lan.host(1).run(async || {
            let old = hold(text, WatchOptions::adopted()).await;
            // Another host adds it without duplicate address detection.
            let start = Instant::now();
            lan.host(2).run(async || acquire(&old.held).unwrap());
            assert_eq!(conflict(old.lost).await, lan.mac(2));
            println!("{text}: noticed after {:?}", start.elapsed());
            assert!(!is_present(&old.held).unwrap(), "dropped before anybody is told");
        });
    }
}

#[test]
fn r39_the_new_owner_stays_and_the_old_one_drops() {
    needs_namespaces!();
    let lan = Switch::with_hosts(3);
    for text in FLOATING {
        let address = spec(text).address;
        lan.host(1).run(async || {
            let old = hold(text, WatchOptions::adopted()).await;
            resolve(lan.host(3), address);
            lan.host(2).run(async || {
                acquire(&old.held).unwrap();
                let mut new = watch_address(old.held.clone(), WatchOptions::acquired(Duration::from_secs(3)));
                assert_eq!(conflict(old.lost).await, lan.mac(2));
                // The old holder announces it once more, as after a freeze.
                lan.host(1).run(async || {
                    acquire(&new.held).unwrap();
                    release(&new.held).unwrap();
                });
                eventually("the new owner's word", || believed(lan.host(3), address) == Some(lan.mac(2)));
                assert!(new.is_untroubled() && new.is_present());
            });
        });
        lan.host(2).ip(&format!("addr del {text} dev eth0"));
    }
}

#[test]
fn r39_announcements_are_repeated() {
    needs_namespaces!();
    let lan = Switch::with_hosts(2);
    for text in FLOATING {
        let address = spec(text).address;
        lan.host(1).run(async || {
            let _held = hold(text, WatchOptions::acquired(Duration::from_secs(4))).await;
            for _ in 0..2 {
                // As if the announcements so far had been lost.
                mislead(lan.host(2), address);
                let announced = || believed(lan.host(2), address) == Some(lan.mac(1));
                println!("{text}: told again after {:?}", eventually("another announcement", announced));
            }
        });
    }
}

#[test]
fn without_a_carrier_the_address_stays_and_its_return_is_announced() {
    needs_namespaces!();
    let lan = Switch::with_hosts(2);
    lan.host(1).run(async || {
        let mut one = hold(FLOATING[0], WatchOptions::adopted()).await;
        lan.cut(1);
        let report = one.wait_for_missing(true).await.unwrap();
        assert!(report.starts_with("TSK-1412: interface eth0") && report.contains("no carrier"), "{report}");
        assert!(one.is_present() && one.lost.try_recv().is_err());

        mislead(lan.host(2), one.held.address);
        lan.heal(1);
        one.wait_for_missing(false).await;
        let announced = || believed(lan.host(2), one.held.address) == Some(lan.mac(1));
        println!("announced {:?} after the cable was back", eventually("an announcement", announced));

        // During a partition the other side may have taken it.
        lan.host(2).run(async || acquire(&one.held).unwrap());
        eventually("the drop", || !one.is_present());
    });
}

#[test]
fn a_new_mac_address_is_announced_at_once() {
    needs_namespaces!();
    let lan = Switch::with_hosts(2);
    lan.host(1).run(async || {
        let one = hold(FLOATING[0], WatchOptions::adopted()).await;
        // The second change rules out a periodic announcement.
        for mac in ["02:00:00:00:47:01", "02:00:00:00:47:02"] {
            mislead(lan.host(2), one.held.address);
            lan.host(1).ip(&format!("link set eth0 address {mac}"));
            eventually("an announcement", || believed(lan.host(2), one.held.address).as_deref() == Some(mac));
        }
    });
}

#[test]
fn a_carrier_that_flickers_is_not_worth_a_word() {
    needs_namespaces!();
    let lan = Switch::with_hosts(1);
    lan.host(1).run(async || {
        let mut one = hold(FLOATING[0], WatchOptions::adopted()).await;
        lan.cut(1);
        lan.heal(1);
        eventually("carrier", || linked("eth0").is_ok());
        // Long enough for several checks of the interface.
        assert!(timeout(Duration::from_secs(1), one.missing.changed()).await.is_err());
        assert!(one.is_untroubled());
    });
}

#[test]
fn an_externally_removed_address_is_restored_and_announced() {
    needs_namespaces!();
    let lan = Switch::with_hosts(2);
    for text in FLOATING {
        let address = spec(text).address;
        lan.host(1).run(async || {
            let mut one = hold(text, WatchOptions::adopted()).await;
            mislead(lan.host(2), address);
            lan.host(1).ip(&format!("addr del {text} dev eth0"));
            println!("{text}: back after {:?}", eventually("its return", || one.is_present()));
            eventually("an announcement", || believed(lan.host(2), address) == Some(lan.mac(1)));
            assert!(one.is_untroubled());
        });
    }
}

#[test]
fn a_restart_of_the_network_service_leaves_the_servers_own_address_first() {
    needs_namespaces!();
    let lan = Switch::with_hosts(1);
    let host = lan.host(1);
    host.run(async || {
        let mut both = Vec::new();
        for text in FLOATING {
            both.push(hold(text, WatchOptions::adopted()).await);
        }
        for _ in 0..3 {
            host.ip("addr flush dev eth0 scope global");
            lan.add_own(1);
            eventually("their return", || both.iter().all(Held::is_present));
            let own = host.ip("-o -4 addr show dev eth0 primary");
            assert!(own.contains("10.88.0.1/24") && !own.contains("10.88.0.200"), "{own}");
        }
        assert!(both.iter_mut().all(Held::is_untroubled));
    });
}

#[test]
fn an_interface_that_is_made_anew_gets_its_address_back() {
    needs_namespaces!();
    let lan = Switch::with_hosts(2);
    for text in FLOATING {
        let address = spec(text).address;
        lan.host(1).run(async || {
            let mut one = hold(text, WatchOptions::adopted()).await;
            lan.delete_interface(1);
            let report = one.wait_for_missing(true).await.unwrap();
            assert!(report.contains("interface eth0") && report.contains("does not exist"), "{report}");
            lan.add_interface(1);
            one.wait_for_missing(false).await;
            eventually("its return", || one.is_present());
            assert!(one.is_untroubled());
            mislead(lan.host(2), address);
            eventually("an announcement", || believed(lan.host(2), address) == Some(lan.mac(1)));
            drop(one.watch);
            release(&one.held).unwrap();
        });
    }
}

#[test]
fn r39_an_address_taken_by_another_host_is_not_restored() {
    needs_namespaces!();
    let lan = Switch::with_hosts(2);
    for text in FLOATING {
        lan.host(1).run(async || {
            let mut one = hold(text, WatchOptions::adopted()).await;
            lan.delete_interface(1);
            one.wait_for_missing(true).await;
            // Gone for so long that restoring it requires duplicate address detection.
            tokio::time::sleep(Duration::from_secs(1)).await;
            lan.host(2).run(async || drop(take(text).await.unwrap()));
            lan.add_interface(1);
            assert_eq!(conflict(one.lost).await, lan.mac(2));
            assert!(!is_present(&one.held).unwrap());
        });
        lan.host(2).ip(&format!("addr del {text} dev eth0"));
    }
}

#[test]
fn missing_prerequisites_of_an_address_are_reported_without_holding_it() {
    needs_namespaces!();
    let lan = Switch::with_hosts(1);
    lan.host(1).run(async || {
        let mut network = Network::follow();
        let spec = spec(FLOATING[0]);
        assert_eq!(*network.missing(&spec).borrow(), None);
        let mut missing = network.missing(&spec);
        lan.cut(1);
        let report = timeout(SOON, missing.wait_for(Option::is_some)).await.unwrap().unwrap().clone();
        assert!(report.unwrap().starts_with("TSK-1404: interface eth0 has no carrier"));
        // A new subscriber sees it at once.
        assert!(network.missing(&spec).borrow().is_some());
        assert!(plan(&spec).unwrap_err().may_pass());

        // A start waits for it.
        lan.heal(1);
        let possible = async {
            while plan(&spec).is_err() {
                network.changed().await;
            }
        };
        timeout(SOON, possible).await.unwrap();
        timeout(SOON, missing.wait_for(Option::is_none)).await.unwrap().unwrap();
    });
}

#[test]
fn r6_a_restarted_node_finds_its_address_and_goes_on() {
    needs_namespaces!();
    let lan = Switch::with_hosts(1);
    lan.host(1).run(async || {
        let before = hold(FLOATING[0], WatchOptions::adopted()).await;
        drop(before.watch);
        assert!(is_present(&before.held).unwrap(), "the end of a watch removes nothing");
        let error = acquire(&before.held).unwrap_err();
        assert_eq!(error.code(), "TSK-1402");
        let mut next = watch_address(before.held, WatchOptions::adopted());
        assert!(next.is_untroubled());
        // A released address is no longer watched, so it is not restored.
        drop(next.watch);
        release(&next.held).unwrap();
        tokio::time::sleep(Duration::from_millis(600)).await;
        assert!(!is_present(&next.held).unwrap());
    });
}

#[test]
fn loopback_addresses_change_nothing() {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        for text in ["127.0.88.1/8", "127.0.88.1/32", "::1/128"] {
            let held = take(text).await.unwrap();
            assert!(held.loopback && is_present(&held).unwrap());
            assert_eq!(
                serde_json::from_str::<HeldAddress>(&serde_json::to_string(&held).unwrap()).unwrap(),
                held
            );
            assert!(watch_address(held.clone(), WatchOptions::adopted()).is_untroubled());
            release(&held).unwrap();
        }
    });
}
