//! Tests of forecasts with link failures and floating IP addresses.

use super::*;
use crate::{
    registry::{level, state::ClusterMode},
    types::NETWORK,
};

fn address(last: u8) -> ResourceConfig {
    let floating = FloatingIpConfig {
        address: IpAddr::from([10, 0, 0, last]),
        prefix: 24,
        device: None,
        per_server: BTreeMap::new(),
        extras: Default::default(),
    };
    ResourceConfig::of(ResourceKind::FloatingIp(floating))
}

/// Two networks; `web` is an address on `lan` and a program that needs it.
fn with_address(change: impl FnOnce(&mut ResourceConfig)) -> ClusterConfig {
    let mut config = config(&THREE, &["lan", "cross"]);
    let network = |third: u8, use_| {
        let subnet = IpAddr::from([10, third, 0, 0]);
        Network { subnet, prefix: 24, uses: vec![use_] }
    };
    config.settings.networks = BTreeMap::from([
        ("lan".into(), network(0, NetworkUse::Public)),
        ("cross".into(), network(1, NetworkUse::Interconnect)),
    ]);
    let mut ip = address(100);
    change(&mut ip);
    let web = config.groups.get_mut(&"web".into()).unwrap();
    web.resources = BTreeMap::from([("ip".into(), ip), ("app".into(), exec(&["ip"]))]);
    config
}

fn cluster_snapshot(change: impl FnOnce(&mut ResourceConfig)) -> ClusterSnapshot {
    let mut snapshot = running_with(with_address(change), &THREE, &[("web", "kiki"), ("mail", "lala")]);
    let (created, at) = (Revision(1), WallTime(1));
    snapshot.state.level = Some(Item { value: level::KNOWN, created, modified: created, at });
    snapshot
}

fn cut(server: &str, network: &str) -> Change {
    Change::CableCut { server: server.into(), network: network.into() }
}

fn after(snapshot: &ClusterSnapshot, what_if: &[Change]) -> Forecast {
    forecast(snapshot, what_if, "aoi").unwrap()
}

/// Where starts of the address failed or it ended, in order.
fn fails(forecast: &Forecast) -> Vec<&str> {
    let server = |step: &Step| match &step.what {
        StepKind::Fails { server, .. } => {
            Some(THREE.into_iter().find(|one| server.as_str() == *one).unwrap())
        }
        _ => None,
    };
    forecast.steps.iter().filter_map(server).collect()
}

#[test]
fn an_address_fails_with_its_link_and_its_group_goes_to_the_next_server() {
    let forecast = after(&cluster_snapshot(|_| ()), &[cut("kiki", "lan")]);
    assert_eq!(
        steps(&forecast),
        [
            "    0 the cable of kiki to lan is cut",
            "    0 ip of web fails on kiki: its cable to lan carries nothing",
            "  300 kiki is told to stop web, which goes to lala",
            "  300 kiki stops app of web (20 ms last time)",
            "  320 kiki stops ip of web (20 ms last time)",
            "  340 kiki has stopped web",
            "  340 lala gets web",
            "  340 lala starts ip of web (30 ms last time)",
            "  370 lala starts app of web (30 ms last time)",
            "  400 web is online on lala",
        ]
    );
    let why = Reason::Lacks { resource: "ip".into(), server: "kiki".into() };
    assert_eq!(forecast.steps[2].reason, Some(why));
    let web = about(&forecast, "web");
    assert_eq!((&web.from, &web.to), (&Some("kiki".into()), &Some("lala".into())));
    assert_eq!((web.stop_ms, web.wait_ms, web.start_ms), (40, 300, 60));
    assert!(web.unknown.is_empty());
    assert_eq!(
        (forecast.interruptions.len(), &forecast.down, &forecast.ended),
        (1, &vec![], &ForecastOutcome::Settled)
    );
}

#[test]
fn an_address_without_a_link_anywhere_stays_in_place_and_is_down() {
    let all = THREE.map(|server| cut(server, "lan"));
    let forecast = after(&cluster_snapshot(|_| ()), &all);
    assert_eq!(fails(&forecast), ["kiki"]);
    assert_eq!((&forecast.down, &forecast.ended), (&vec!["web".into()], &ForecastOutcome::Settled));
    assert_eq!(about(&forecast, "web").total_ms(), None);
    assert!(!steps(&forecast).iter().any(|step| step.contains("stop")), "nothing is stopped for it");
}

#[test]
fn an_address_waits_for_its_link_while_a_member_lacks_the_feature() {
    let mut snapshot = cluster_snapshot(|_| ());
    snapshot.state.level = None;
    let forecast = after(&snapshot, &[cut("kiki", "lan")]);
    assert_eq!((fails(&forecast), &forecast.down), (vec!["kiki"], &vec!["web".into()]));
    assert_eq!(about(&forecast, "web").total_ms(), None);
}

#[test]
fn only_the_network_in_which_an_address_lies_on_that_server_takes_it_along() {
    let elsewhere = |ip: &mut ResourceConfig| {
        let ResourceKind::FloatingIp(floating) = &mut ip.kind else { return };
        floating.per_server = BTreeMap::from([("kiki".into(), IpAddr::from([10, 1, 0, 7]))]);
    };
    let snapshot = cluster_snapshot(elsewhere);
    assert_eq!(fails(&after(&snapshot, &[cut("kiki", "lan")])), [""; 0]);
    assert_eq!(fails(&after(&snapshot, &[cut("kiki", "cross")])), ["kiki"]);
    // Nor does another server's link matter, and programs are unaffected.
    assert_eq!(after(&snapshot, &[cut("lala", "lan"), cut("mimi", "cross")]).interruptions, []);
}

#[test]
fn nothing_goes_where_its_address_has_no_link() {
    let forecast =
        after(&cluster_snapshot(|_| ()), &[cut("lala", "lan"), Change::ServerDown { server: "kiki".into() }]);
    assert_eq!((fails(&forecast), &about(&forecast, "web").to), (vec!["lala"], &Some("mimi".into())));
}

#[test]
fn the_last_path_of_a_server_takes_the_server_along() {
    let forecast = after(&cluster_snapshot(|_| ()), &[cut("kiki", "lan"), cut("kiki", "cross")]);
    assert_eq!(fails(&forecast), [""; 0]);
    assert_eq!(
        steps(&forecast)[..5],
        [
            "    0 the cable of kiki to lan is cut",
            "    0 the cable of kiki to cross is cut",
            "    0 kiki is lost",
            " 1064 the lease of kiki has ended for certain: it is gone",
            " 1064 lala gets web",
        ]
    );
}

#[test]
fn a_suspended_cluster_leaves_a_failed_address() {
    let mut snapshot = cluster_snapshot(|_| ());
    submit(&mut snapshot.state, Command::SetMode { mode: ClusterMode::Suspended });
    let forecast = after(&snapshot, &[cut("kiki", "lan")]);
    assert_eq!((fails(&forecast), &forecast.interruptions), (vec![], &vec![]));
}

#[test]
fn only_possible_links_are_cut() {
    let snapshot = cluster_snapshot(|_| ());
    let impossible = |change| forecast(&snapshot, &[change], "aoi").unwrap_err().to_string();
    assert_eq!(impossible(cut("kiki", "wan")), "no network is called wan");
    assert_eq!(impossible(cut("momo", "lan")), "cutting the cable of momo to lan: no server is called momo");
}

// --- the matrix -----------------------------------------------------------------------------------

fn link_loss(server: &str, network: &str) -> Loss {
    Loss::Cable { server: server.into(), network: network.into() }
}

#[test]
fn the_matrix_shows_groups_moved_by_a_link_that_isolates_no_server() {
    let rows = matrix(&cluster_snapshot(|_| ()), &BTreeSet::new());
    let of = |loss: Loss| rows.iter().find(|row| row.loss == loss).unwrap();
    let kiki = of(link_loss("kiki", "lan"));
    assert_eq!((kiki.interruptions.len(), &kiki.cut_off, &kiki.down), (1, &vec![], &vec![]));
    assert_eq!(kiki.interruptions[0].to, Some("lala".into()));
    let network = of(Loss::Network { network: "lan".into() });
    assert_eq!((&network.cut_off, &network.down), (&vec![], &vec!["web".into()]));
    let quiet =
        [link_loss("kiki", "cross"), link_loss("lala", "lan"), Loss::Network { network: "cross".into() }];
    for loss in quiet {
        let row = of(loss);
        assert_eq!(
            (&row.interruptions, &row.down, &row.ended),
            (&vec![], &vec![], &ForecastOutcome::Settled)
        );
    }
}

#[test]
fn a_server_with_a_dead_link_takes_over_no_address() {
    let broken = BTreeSet::from([("lala".into(), "lan".into()), ("mimi".into(), "lan".into())]);
    let snapshot = cluster_snapshot(|_| ());
    let rows = matrix(&snapshot, &broken);
    let row = |loss: Loss| rows.iter().find(|row| row.loss == loss).unwrap();
    assert_eq!(row(Loss::Server { server: "kiki".into() }).down, [GroupName::from("web")]);
    assert!(stranded(&snapshot, &broken).contains(&"web".into()));
    assert!(!stranded(&snapshot, &BTreeSet::new()).contains(&"web".into()));
}

#[test]
fn a_network_that_cuts_one_server_off_takes_the_addresses_of_the_others_along() {
    // kiki is reachable only on lan, so web leaves it; but no other server has a link for it.
    let broken = BTreeSet::from([("kiki".into(), "cross".into())]);
    let rows = matrix(&cluster_snapshot(|_| ()), &broken);
    let of = |loss: Loss| rows.iter().find(|row| row.loss == loss).unwrap();
    let network = of(Loss::Network { network: "lan".into() });
    assert_eq!((&network.cut_off, &network.down), (&vec!["kiki".into()], &vec!["web".into()]));
    let kiki = of(link_loss("kiki", "lan"));
    assert_eq!((&kiki.cut_off, &kiki.down), (&vec!["kiki".into()], &vec![]));
    assert_eq!(kiki.interruptions[0].to, Some("lala".into()));
    assert!(kiki.interruptions[0].wait_ms > 1000, "its lease has to end first");
}

/// `web` as above, with an address on the network resource `net`.
fn with_network() -> ClusterSnapshot {
    let mut config = with_address(|ip| {
        let ResourceKind::FloatingIp(floating) = &mut ip.kind else { return };
        floating.extras.network = Some("net".into());
    });
    let web = config.groups.get_mut(&"web".into()).unwrap();
    (web.start, web.stop) = web.resources[&"ip".into()].kind.brings().unwrap();
    let values = BTreeMap::from([("subnet".into(), Value::String("10.0.0.0/24".into()))]);
    let typed = TypedConfig { name: NETWORK.into(), values, per_server: BTreeMap::new() };
    let definition = ResourceDefinition {
        rules: Default::default(),
        type_name: NETWORK.into(),
        resource: ResourceConfig::of(ResourceKind::Typed(typed)),
        attributes: BTreeMap::new(),
        cardinality: Cardinality::Local,
        placement: PlacementPolicy::Balanced,
        hosting_members: Vec::new(),
        server_pools: Vec::new(),
        load: 1,
        auto_start: Startup::Always,
        enabled: true,
        failover: Automatic::Auto,
        failback: Automatic::Manual,
        start: Vec::new(),
        stop: Vec::new(),
    };
    config.resources.insert("net".into(), definition);
    let nets = [("net#1", "kiki"), ("net#2", "lala"), ("net#3", "mimi")];
    running_with(config, &THREE, &[nets[0], nets[1], nets[2], ("web", "kiki"), ("mail", "lala")])
}

#[test]
fn dependents_of_a_network_resource_go_where_it_is_up() {
    let forecast = after(&with_network(), &[cut("kiki", "lan")]);
    let web = about(&forecast, "web");
    assert_eq!((&web.from, &web.to), (&Some("kiki".into()), &Some("lala".into())), "{:#?}", steps(&forecast));
    let all = THREE.map(|server| cut(server, "lan"));
    assert!(after(&with_network(), &all).down.contains(&"web".into()));
}
