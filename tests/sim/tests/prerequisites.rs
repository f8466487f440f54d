//! Monitors of external targets move a group only to a server where the check succeeds. Real actors and Raft,
//! fake machines and links.

use std::time::Duration;

use tasuki_core::{
    config::{ClusterConfig, FinalAction, MonitorKind, RecoveryTarget},
    registry::{
        State,
        state::{Failures, GroupState, MonitorState},
    },
};
use tasuki_sim::fake::{TestCluster, config, monitor, servers};

const ROUTERS: [&str; 2] = ["10.1.0.1", "10.1.0.2"];
const DETECT: Duration = Duration::from_secs(1);
const ALL: [&str; 3] = ["kiki", "lala", "mimi"];

fn watched(kind: MonitorKind) -> ClusterConfig {
    let mut config = config(3, DETECT);
    config.monitors.insert("router".into(), monitor(kind, RecoveryTarget::Group("web".into())));
    config
}

async fn form(config: ClusterConfig) -> TestCluster {
    let cluster = TestCluster::form(config).await;
    cluster.until_whole().await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    cluster
}

async fn all_find(cluster: &TestCluster, state: MonitorState) {
    let finds = |registry: &State, server: &str| {
        let reports = &registry.monitors[&"router".into()].reports;
        reports.get(&server.into()).map(|report| report.value.state)
    };
    cluster
        .until(&format!("the router is {state}"), |registry| {
            ALL.iter().all(|server| finds(registry, server) == Some(state))
        })
        .await;
}

async fn await_more_probes(cluster: &TestCluster, server: &str) {
    let machine = cluster.machine(&server.into());
    let before = machine.looked(ROUTERS[0]);
    cluster.until("it has looked some more times", |_| machine.looked(ROUTERS[0]) > before + 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_router_that_restarts_moves_nothing() {
    let kind = MonitorKind::Ip { addresses: vec![ROUTERS[0].parse().unwrap()] };
    let cluster = form(watched(kind)).await;
    all_find(&cluster, MonitorState::Normal).await;
    for server in ALL {
        cluster.machine(&server.into()).answers(ROUTERS[0].parse().unwrap(), false);
    }
    all_find(&cluster, MonitorState::Error).await;
    await_more_probes(&cluster, "kiki").await;
    // When the target returns, the first server to get a reply is not preferred for that.
    for server in ["lala", "mimi", "kiki"] {
        cluster.machine(&server.into()).answers(ROUTERS[0].parse().unwrap(), true);
    }
    all_find(&cluster, MonitorState::Normal).await;
    await_more_probes(&cluster, "kiki").await;
    assert_eq!(cluster.machine(&"kiki".into()).log().len(), 1, "started, and nothing since");
    let registry = cluster.node(&"kiki".into()).unwrap().state();
    assert_eq!(registry.groups[&"web".into()].failures.value, Failures::default(), "nothing is counted");
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn of_several_addresses_any_can_be_enough() {
    let addresses = ROUTERS.map(|router| router.parse().unwrap());
    let cluster = form(watched(MonitorKind::IpAny { addresses: addresses.into() })).await;
    let kiki = cluster.machine(&"kiki".into());
    kiki.answers(addresses[0], false);
    await_more_probes(&cluster, "kiki").await;
    all_find(&cluster, MonitorState::Normal).await;
    assert_eq!(kiki.log().len(), 1, "the other one answers");
    kiki.answers(addresses[1], false);
    cluster.until_online("web", &servers(&["lala", "mimi"])).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_ping_that_only_reports_leaves_its_group_online() {
    let router = ROUTERS[0].parse().unwrap();
    let mut config = watched(MonitorKind::Ip { addresses: vec![router] });
    let recovery = &mut config.monitors.get_mut(&"router".into()).unwrap().recovery;
    (recovery.restarts, recovery.failovers, recovery.last) = (0, 0, FinalAction::None);
    let cluster = form(config).await;
    all_find(&cluster, MonitorState::Normal).await;
    cluster.machine(&"kiki".into()).answers(router, false);
    await_more_probes(&cluster, "kiki").await;
    let registry = cluster.node(&"kiki".into()).unwrap().state();
    let web = &registry.groups[&"web".into()];
    assert_eq!(web.report.as_ref().map(|report| report.value.state), Some(GroupState::Online));
    assert_eq!(web.failures.value, Failures::default(), "nothing is counted");
}
