//! Stopped groups restart automatically. Real actors and Raft, fake machines.

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::{
    config::GroupConfig,
    ids::{GroupName, ServerName},
    registry::{Level, State, state::GroupState},
};
use tasuki_sim::fake::{NAMES, TestCluster, config, online_on, program, servers};

const DETECT: Duration = Duration::from_secs(1);
const ALL: [&str; 3] = ["kiki", "lala", "mimi"];

async fn form(config: tasuki_core::config::ClusterConfig) -> TestCluster {
    let cluster = TestCluster::form(config).await;
    cluster.until_whole().await;
    cluster.until("every member reads every word", |state| state.level() >= Level::PATIENCE).await;
    cluster
}

fn groups() -> Vec<GroupName> {
    (0..60).map(|number| GroupName::new(format!("g{number}"))).collect()
}

fn all_online(state: &State) -> bool {
    groups().iter().all(|group| online_on(state, group.as_str()).is_some())
}

#[tokio::test(start_paused = true)]
async fn of_many_groups_that_start_at_once_none_is_left_behind() {
    let mut config = config(3, DETECT);
    let web = config.groups.remove(&"web".into()).unwrap();
    let resources = || BTreeMap::from([("a".into(), program()), ("b".into(), program())]);
    let group = |_| GroupConfig { resources: resources(), ..web.clone() };
    config.groups = groups().into_iter().map(|name| (name.clone(), group(name))).collect();
    let cluster = form(config).await;
    cluster.until("all groups are online", all_online).await;
    // Every server loses power, and all boot at the same moment.
    let names: Vec<ServerName> = NAMES[..3].iter().map(|name| ServerName::from(*name)).collect();
    for server in &names {
        cluster.kill_machine(server).await;
    }
    tokio::join!(cluster.boot(&names[0]), cluster.boot(&names[1]), cluster.boot(&names[2]));
    cluster.until("all groups are online again", all_online).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_group_that_fails_on_every_server_is_retried_automatically() {
    let cluster = form(config(3, DETECT)).await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    ALL.iter().for_each(|server| cluster.machine(&(*server).into()).fail_starts(100));
    cluster.machine(&"kiki".into()).kill_service("web", "service");
    cluster
        .until("all tries are used up", |state| {
            let group = &state.groups[&"web".into()];
            let report = group.report.as_ref().map(|report| &report.value);
            let handed_on =
                |server: &&str| group.failures.value.of(&"service".into(), &(**server).into()).failovers == 1;
            report.is_some_and(|report| report.state == GroupState::Error)
                && report.is_some_and(|report| report.epoch == group.ownership.value.epoch)
                && group.ownership.value.release.is_none()
                && ALL.iter().all(handed_on)
        })
        .await;
    let state = cluster.node(&"lala".into()).unwrap().state();
    let reported = &state.groups[&"web".into()].report.as_ref().unwrap().value.resources[&"service".into()];
    assert!(reported.detail.contains("next try at"), "{reported:?}");
    ALL.iter().for_each(|server| cluster.machine(&(*server).into()).fail_starts(0));
    cluster.until_online("web", &servers(&ALL)).await;
    cluster.assert_one_owner_at_a_time();
}
