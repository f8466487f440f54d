//! Tests of the probes of other members' ports, and of what the registry makes of them.

use super::*;
use crate::{
    config::{HeartbeatPath, Network},
    membership::{
        readiness::{PeerPort, PortProbes, ports_to_probe},
        view::View,
    },
};

/// Three servers on the networks `a` and `b`, which have heartbeats, and on `c`, which has none.
fn cluster() -> Fixture {
    let mut fixture = Fixture::all_up();
    fixture.raise_to_newest_level();
    fixture.configure(|config| {
        for (third, name) in [(1, "a"), (2, "b"), (3, "c")] {
            let network = Network { subnet: [10, 0, third, 0].into(), prefix: 24, uses: Default::default() };
            config.settings.networks.insert(name.into(), network);
            for (fourth, server) in (1..).zip(config.servers.values_mut()) {
                server.addresses.insert(name.into(), [10, 0, third, fourth].into());
            }
        }
        config.settings.heartbeats =
            ["a", "b"].map(|name| HeartbeatPath::Lan { network: name.into() }).into();
    });
    fixture
}

/// Runs rounds of probes on lala, and returns its warning.
fn probe(
    fixture: &mut Fixture,
    probes: &mut PortProbes,
    rounds: u32,
    fails: impl Fn(&PeerPort) -> bool,
) -> String {
    let me = "lala".into();
    for _ in 0..rounds {
        let ports = ports_to_probe(&fixture.state, &View::default(), &me);
        probes.on_round(ports.into_iter().map(|port| (port.clone(), !fails(&port))));
        if let Some(command) = probes.report(&fixture.state, &me) {
            fixture.ok(command);
        }
    }
    assert_eq!(probes.report(&fixture.state, &me), None);
    fixture.state.blocked_ports_text(&me).unwrap_or_default()
}

fn survives(fixture: &Fixture) -> bool {
    fixture.state.could_elect_after_loss(&fixture.state.servers.keys().collect::<Vec<_>>(), 2)
}

#[test]
fn followers_that_cannot_connect_would_elect_no_leader() {
    let (mut fixture, mut probes) = (cluster(), PortProbes::default());
    let to_momo = |port: &PeerPort| port.peer.as_str() == "momo";
    assert_eq!(probe(&mut fixture, &mut probes, 2, to_momo), "", "its node may be restarting");
    let warning = probe(&mut fixture, &mut probes, 1, to_momo);
    assert_eq!(warning, "lala cannot open a connection to momo at 29001/tcp on a and b and c");
    assert!(!survives(&fixture));
    assert_eq!(probe(&mut fixture, &mut probes, 1, |_| false), "");
    assert!(survives(&fixture));
    let alerts: Vec<_> = fixture.state.alerts.kept.iter().map(|it| (it.kind.as_str(), it.over)).collect();
    assert_eq!(alerts, [("port-blocked", false), ("port-blocked", true)]);
}

#[test]
fn one_blocked_network_warns_only_if_it_has_heartbeats() {
    for (network, expected) in [("b", "lala cannot open a connection to momo at 29001/tcp on b"), ("c", "")] {
        let mut fixture = cluster();
        let fails = |port: &PeerPort| port.peer.as_str() == "momo" && port.network.as_str() == network;
        assert_eq!(probe(&mut fixture, &mut PortProbes::default(), 3, fails), expected);
        assert!(survives(&fixture));
    }
}

#[test]
fn a_server_that_is_down_has_no_blocked_port() {
    let mut fixture = cluster();
    fixture.ok(gone("momo", 1));
    assert_eq!(probe(&mut fixture, &mut PortProbes::default(), 3, |port| port.peer.as_str() == "momo"), "");
}
