//! Clean shutdown of one or both servers, and shrinking from three servers to two.

use std::collections::BTreeSet;

use tasuki_core::{
    ids::ServerName,
    registry::{
        Command,
        state::{AfterStop, ClusterMode},
    },
};
use tasuki_sim::fake::{MachineEvent, TestCluster, until};

use super::{kiki, lala, listen, propose, token, two, until_voters, voters, with, witness};

#[tokio::test(start_paused = true)]
async fn r22_one_that_leaves_narrows_the_voters_first_and_comes_back() {
    let cluster = two(witness()).await;
    for (round, leaver) in [lala(), kiki(), lala()].into_iter().enumerate() {
        let stayer = if leaver == kiki() { lala() } else { kiki() };
        let mut events = cluster.node(&stayer).unwrap().events();
        let leave = Command::ServerLeave { server: leaver.clone(), after: AfterStop::Nothing };
        propose(&cluster, &stayer, leave).await;
        until("the leaver has left", || {
            let log = cluster.machine(&leaver).log();
            log.last().is_some_and(|(_, what)| *what == MachineEvent::Left)
        })
        .await;
        assert_eq!(voters(&cluster, &stayer), BTreeSet::from([stayer.clone()]), "narrowed before it stopped");
        cluster.kill_node(&leaver).await;
        cluster.until_online("web", std::slice::from_ref(&stayer)).await;
        propose(&cluster, &stayer, token(&format!("after round {round}"))).await;
        while let Ok(event) = events.try_recv() {
            let claims = event.kind.starts_with("tie-break-asked");
            assert!(!claims, "nobody claims: {event:?}");
        }
        cluster.boot(&leaver).await;
        until_voters(&cluster, &["kiki", "lala"], true).await;
        cluster.until_whole().await;
    }
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r22_both_that_stop_together_stay_the_two_that_they_are() {
    let cluster = two(witness()).await;
    let before = cluster.register().record();
    propose(&cluster, &lala(), Command::SetMode { mode: ClusterMode::Stopping(AfterStop::Nothing) }).await;
    let left = |server: ServerName| {
        cluster.machine(&server).log().iter().any(|(_, what)| *what == MachineEvent::Left)
    };
    until("both leave", || left(kiki()) && left(lala())).await;
    assert_eq!(cluster.register().record(), before);
    for server in [kiki(), lala()] {
        cluster.kill_node(&server).await;
    }
    for server in [kiki(), lala()] {
        cluster.boot(&server).await;
    }
    cluster.until_online("web", &[kiki()]).await;
    assert_eq!(cluster.register().record(), before);
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r15_three_become_two_and_the_record_lets_both_claim() {
    listen();
    let cluster = TestCluster::form(with(3, witness())).await;
    cluster.until_whole().await;
    until_voters(&cluster, &["kiki", "lala", "mimi"], true).await;
    let mimi = ServerName::from("mimi");
    cluster.kill_machine(&mimi).await;
    cluster.until("mimi is gone", |state| state.presence(&"mimi".into()).is_some_and(|p| !p.up)).await;
    let mut config = cluster.node(&kiki()).unwrap().state().config().unwrap();
    config.servers.remove(&mimi);
    for group in config.groups.values_mut() {
        group.servers.retain(|server| *server != mimi);
    }
    propose(&cluster, &kiki(), Command::RemoveServer { server: mimi, config, text: None }).await;
    until_voters(&cluster, &["kiki", "lala"], true).await;
    cluster.kill_machine(&kiki()).await;
    until_voters(&cluster, &["lala"], true).await;
    cluster.until_online("web", &[lala()]).await;
    cluster.assert_one_owner_at_a_time();
}
