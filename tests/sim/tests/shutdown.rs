//! Machines that are shut down one by one, as by a UPS or for patching, over the real actors and Raft. Rule R56.

use std::time::Duration;

use futures::future::join_all;
use tasuki_core::{
    config::{Automatic, ClusterConfig, Role},
    ids::ServerName,
    incidents::Incident,
    registry::{Command, level::KNOWN, state::ClusterMode},
};
use tasuki_sim::fake::{TestCluster, config, in_time, servers, until};
use tokio::{sync::broadcast::Receiver, time::sleep};

const DETECT: Duration = Duration::from_secs(2);
const ORDERS: [[&str; 3]; 6] = [
    ["kiki", "lala", "mimi"],
    ["kiki", "mimi", "lala"],
    ["lala", "kiki", "mimi"],
    ["lala", "mimi", "kiki"],
    ["mimi", "kiki", "lala"],
    ["mimi", "lala", "kiki"],
];

/// `mimi` is the witness.
fn pair_with_witness() -> ClusterConfig {
    let mut config = config(3, DETECT);
    config.servers.get_mut(&"mimi".into()).unwrap().role = Role::Voter { port: 4 };
    config.groups.values_mut().for_each(|group| group.servers = servers(&["kiki", "lala"]));
    config.settings.startup_wait = DETECT * 8;
    config
}

/// A cluster whose group runs on `kiki`, and the events of its members from now on.
struct Site {
    cluster: TestCluster,
    events: Vec<Receiver<tasuki_actors::handle::Event>>,
}

impl Site {
    async fn new(config: ClusterConfig) -> Self {
        let names: Vec<ServerName> = config.servers.keys().cloned().collect();
        let voters = names.len();
        let cluster = TestCluster::form(config).await;
        let node = |name: &ServerName| cluster.node(name).unwrap();
        until("all vote", || names.iter().all(|name| node(name).status().raft.voters.len() == voters)).await;
        cluster.until("the level is raised", |state| state.level() == KNOWN).await;
        cluster.until_online("web", &servers(&["kiki"])).await;
        sleep(DETECT * 2).await;
        let events = names.iter().map(|name| node(name).events()).collect();
        Self { cluster, events }
    }

    /// `systemctl poweroff`.
    async fn shut_down(&self, name: &str) {
        let node = self.cluster.node(&name.into()).unwrap();
        let ended = async {
            node.stop().await;
            node.left().await;
        };
        in_time(&format!("{name} shuts down"), ended).await;
        self.cluster.kill_machine(&name.into()).await;
    }

    /// The incidents that its members list without a quorum.
    fn local_incidents(&self) -> Vec<Incident> {
        ORDERS[0].iter().filter_map(|name| self.cluster.node(&(*name).into())?.local_incident()).collect()
    }

    /// The causes of the recorded incidents, and the kinds of the alerts.
    fn pages(&self) -> Vec<String> {
        let state = self.cluster.newest();
        let incidents = state.incidents.all().map(|incident| incident.cause.word().to_owned());
        // The timing of heartbeats is judged by other tests.
        let alerts = state.alerts.kept.iter().filter(|alert| alert.kind != "detect-too-tight");
        incidents.chain(alerts.map(|alert| format!("alert {}", alert.kind))).collect()
    }

    /// How often the service has started, and how often its agent was asked to stop it. A guard kills without asking.
    fn starts_and_stops(&mut self) -> (usize, usize) {
        let starts = ["kiki", "lala"].map(|name| self.cluster.machine(&name.into()).starts());
        let events = self.events.iter_mut().flat_map(|events| std::iter::from_fn(|| events.try_recv().ok()));
        (starts.iter().sum(), events.filter(|event| event.kind == "resource-stopping").count())
    }
}

fn three_servers() -> ClusterConfig {
    let mut config = pair_with_witness();
    config.servers.get_mut(&"mimi".into()).unwrap().role = Role::Server;
    config
}

#[tokio::test(start_paused = true)]
async fn r56_the_service_gets_its_stop_in_every_order_of_shutdowns() {
    let gaps = [0, 40, 5000].map(Duration::from_millis);
    for (layout, config) in [("three servers", three_servers()), ("a witness", pair_with_witness())] {
        for (order, gap) in ORDERS.into_iter().flat_map(|order| gaps.map(|gap| (order, gap))) {
            for is_suspended in [false, true] {
                let mut site = Site::new(config.clone()).await;
                if is_suspended {
                    let suspend = Command::SetMode { mode: ClusterMode::Suspended };
                    site.cluster.command(&"kiki".into(), suspend).await;
                }
                let shut_down = async |(position, name)| {
                    sleep(gap * position).await;
                    site.shut_down(name).await;
                };
                join_all((0..).zip(order).map(shut_down)).await;
                let (starts, stops) = site.starts_and_stops();
                assert_eq!(starts, stops, "{layout}: {order:?}, {gap:?} apart, suspended: {is_suspended}");
                site.cluster.assert_one_owner_at_a_time();
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn r56_the_service_returns_with_the_quorum_whichever_member_brings_it() {
    for (first, second) in [("lala", "mimi"), ("mimi", "lala")] {
        for returns in [first, second] {
            let mut site = Site::new(pair_with_witness()).await;
            site.shut_down(first).await;
            site.shut_down(second).await;
            sleep(DETECT * 5).await;
            assert_eq!(site.starts_and_stops(), (1, 1), "{first}, then {second}");
            site.cluster.boot(&returns.into()).await;
            until("it starts again where it ran", || site.cluster.machine(&"kiki".into()).starts() == 2)
                .await;
            assert_eq!(site.cluster.newest().quorum_ends_with(), None);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn r56_a_voter_that_has_crashed_counts_like_one_that_was_shut_down() {
    for (crashed, shut_down) in [("lala", "mimi"), ("mimi", "lala")] {
        let mut site = Site::new(pair_with_witness()).await;
        site.cluster.kill_machine(&crashed.into()).await;
        sleep(DETECT * 5).await;
        site.shut_down(shut_down).await;
        assert_eq!(site.starts_and_stops(), (1, 1), "{crashed} has crashed");
    }
}

#[tokio::test(start_paused = true)]
async fn r56_a_group_waits_for_its_server_after_the_quorum_is_back() {
    let site = Site::new(pair_with_witness()).await;
    for name in ["mimi", "lala", "kiki"] {
        site.shut_down(name).await;
    }
    for name in ["mimi", "lala"] {
        site.cluster.boot(&name.into()).await;
    }
    site.cluster.until("the quorum is back", |state| state.quorum_ends_with().is_none()).await;
    sleep(DETECT * 3).await;
    site.cluster.boot(&"kiki".into()).await;
    until("it starts again", || site.cluster.machine(&"kiki".into()).starts() == 2).await;
    assert_eq!(site.cluster.machine(&"lala".into()).starts(), 0);
}

#[tokio::test(start_paused = true)]
async fn r56_a_group_starts_elsewhere_if_its_server_does_not_return() {
    let site = Site::new(pair_with_witness()).await;
    for name in ["mimi", "lala", "kiki"] {
        site.shut_down(name).await;
    }
    for name in ["mimi", "lala"] {
        site.cluster.boot(&name.into()).await;
    }
    site.cluster.until_online("web", &servers(&["lala"])).await;
}

fn with_manual_failover(mut config: ClusterConfig) -> ClusterConfig {
    config.groups.values_mut().for_each(|group| group.failover = Automatic::Manual);
    config
}

#[tokio::test(start_paused = true)]
async fn r56_a_group_with_manual_failover_starts_again_after_a_power_cycle() {
    for (order, gap) in ORDERS.into_iter().flat_map(|order| [(order, Duration::ZERO), (order, DETECT * 3)]) {
        let site = Site::new(with_manual_failover(three_servers())).await;
        let shut_down = async |(position, name)| {
            sleep(gap * position).await;
            site.shut_down(name).await;
        };
        join_all((0..).zip(order).map(shut_down)).await;
        for name in order {
            site.cluster.boot(&name.into()).await;
            sleep(DETECT * 2).await;
        }
        let started = || site.cluster.machine(&"kiki".into()).starts() == 2;
        until(&format!("it starts after {order:?}, {gap:?} apart"), started).await;
    }
}

#[tokio::test(start_paused = true)]
async fn r56_the_end_of_the_quorum_does_not_move_a_group_with_manual_failover() {
    let site = Site::new(with_manual_failover(pair_with_witness())).await;
    site.shut_down("mimi").await;
    site.shut_down("kiki").await;
    site.cluster.boot(&"mimi".into()).await;
    site.cluster.until("the quorum is back", |state| state.quorum_ends_with().is_none()).await;
    sleep(DETECT * 20).await;
    assert_eq!(site.cluster.machine(&"lala".into()).starts(), 0);
    site.cluster.boot(&"kiki".into()).await;
    site.cluster.until_online("web", &servers(&["kiki"])).await;

    site.shut_down("lala").await;
    site.shut_down("mimi").await;
    site.cluster.kill_machine(&"kiki".into()).await;
    for name in ["mimi", "lala"] {
        site.cluster.boot(&name.into()).await;
    }
    sleep(DETECT * 20).await;
    assert_eq!(site.cluster.machine(&"lala".into()).starts(), 0, "kiki has failed");
}

#[tokio::test(start_paused = true)]
async fn rolling_reboots_do_not_start_a_group_that_an_operator_has_stopped() {
    let mut site = Site::new(pair_with_witness()).await;
    site.cluster.command(&"kiki".into(), Command::StopGroup { group: "web".into(), force: false }).await;
    for name in ["kiki", "lala", "mimi"] {
        site.shut_down(name).await;
        site.cluster.boot(&name.into()).await;
        sleep(DETECT * 5).await;
    }
    assert_eq!(site.starts_and_stops().0, 1);
}

#[tokio::test(start_paused = true)]
async fn r56_a_server_that_has_no_lease_yet_waits_if_its_vote_is_needed() {
    let mut site = Site::new(pair_with_witness()).await;
    // Its new boot is admitted only when the lease of this one has run out.
    site.cluster.kill_machine(&"lala".into()).await;
    site.cluster.boot(&"lala".into()).await;
    site.shut_down("mimi").await;
    assert_eq!(site.cluster.node(&"lala".into()).unwrap().status().lease_end, None);
    site.shut_down("lala").await;
    assert_eq!(site.starts_and_stops(), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn r56_a_shutdown_that_leaves_a_quorum_stops_nothing() {
    let mut five = config(5, DETECT);
    five.groups.values_mut().for_each(|group| group.servers = servers(&["kiki", "lala"]));
    let cases: [(ClusterConfig, &[&str]); 5] = [
        (three_servers(), &["lala"]),
        (pair_with_witness(), &["lala"]),
        (pair_with_witness(), &["mimi"]),
        (config(2, DETECT), &["lala"]),
        (five, &["lala", "mimi"]),
    ];
    for (config, idle) in cases {
        let mut site = Site::new(config).await;
        join_all(idle.iter().map(|name| site.shut_down(name))).await;
        sleep(DETECT * 5).await;
        assert_eq!(site.starts_and_stops(), (1, 0), "{idle:?}");
        assert_eq!(site.cluster.online("web"), Some("kiki".into()), "{idle:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn r56_a_voter_whose_node_restarts_during_the_poll_stops_nothing() {
    let mut site = Site::new(pair_with_witness()).await;
    site.cluster.kill_node(&"mimi".into()).await;
    let restart = async {
        sleep(DETECT / 2).await;
        site.cluster.boot(&"mimi".into()).await;
    };
    tokio::join!(site.shut_down("lala"), restart);
    sleep(DETECT * 5).await;
    assert_eq!(site.starts_and_stops(), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn r56_a_member_waits_no_longer_once_the_quorum_is_lost_anyway() {
    for last in ["lala", "mimi"] {
        let site = Site::new(pair_with_witness()).await;
        for other in site.cluster.others(&last.into()) {
            site.cluster.kill_machine(&other).await;
        }
        site.shut_down(last).await;
    }
}

/// The last server has no quorum with which to record its shutdown.
#[tokio::test(start_paused = true)]
async fn shutdowns_in_any_order_page_nobody_whenever_the_last_server_is_back() {
    let layouts = [("three servers", three_servers()), ("a witness", pair_with_witness())];
    for (layout, config) in layouts {
        for (order, gap) in ORDERS.into_iter().flat_map(|order| [0, 20].map(|gap| (order, gap))) {
            for boot_gap in [0, 20] {
                let case = format!("{layout}: {order:?}, down {gap} s apart, up {boot_gap} s apart");
                let site = Site::new(config.clone()).await;
                let shut_down = async |(position, name)| {
                    sleep(Duration::from_secs(gap) * position).await;
                    assert_eq!(site.local_incidents(), [], "{case}");
                    site.shut_down(name).await;
                };
                join_all((0..).zip(order).map(shut_down)).await;
                for name in order {
                    sleep(Duration::from_secs(boot_gap)).await;
                    site.cluster.boot(&name.into()).await;
                }
                sleep(Duration::from_secs(60)).await;
                assert!(site.cluster.online("web").is_some(), "{case}");
                assert_eq!(site.pages(), [""; 0], "{case}: {:#?}", site.cluster.newest().alerts.kept);
                // Its nodes would slow down the later cases.
                join_all(order.map(async |name| site.cluster.kill_machine(&name.into()).await)).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_stays_up_after_shutdowns_have_ended_the_quorum_pages_after_a_minute() {
    let site = Site::new(three_servers()).await;
    site.shut_down("lala").await;
    site.shut_down("mimi").await;
    sleep(Duration::from_secs(55)).await;
    assert_eq!(site.local_incidents(), []);
    sleep(Duration::from_secs(25)).await;
    assert_eq!(site.local_incidents().len(), 1);
    site.cluster.boot(&"lala".into()).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(site.pages().first().map(String::as_str), Some("quorum-lost"));
}

#[tokio::test(start_paused = true)]
async fn an_idle_server_that_crashes_soon_after_the_quorum_is_back_pages_at_once() {
    let site = Site::new(three_servers()).await;
    site.shut_down("kiki").await;
    site.shut_down("lala").await;
    for name in ["kiki", "lala"] {
        site.cluster.boot(&name.into()).await;
    }
    sleep(Duration::from_secs(20)).await;
    let before = site.pages().len();
    site.cluster.kill_machine(&"mimi".into()).await;
    sleep(DETECT * 5).await;
    assert!(site.pages().len() > before && site.pages().contains(&"alert server-lost".to_owned()));
}
