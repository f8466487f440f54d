//! Servers on high-latency or slow links receive the registry, and their votes count.

use std::time::Duration;

use tasuki_core::{
    ids::ServerName,
    registry::{Author, Command},
    time::WallTime,
};
use tasuki_sim::fake::{Line, MachineEvent, TestCluster, config, servers, until};
use tokio::task::JoinSet;

const DETECT: Duration = Duration::from_secs(1);

async fn three() -> TestCluster {
    let cluster = TestCluster::form(config(3, DETECT)).await;
    cluster.until_whole().await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_voter_fifty_milliseconds_away_makes_a_quorum() {
    let cluster = three().await;
    let [kiki, lala, mimi] = ["kiki", "lala", "mimi"].map(ServerName::from);
    assert_eq!(cluster.leader(), Some(kiki.clone()), "nothing was elected anew until here");
    cluster.lead_over(&mimi, Line { away: Duration::from_millis(50), bytes_a_second: 1 << 24 });
    cluster.kill_machine(&lala).await;
    tokio::time::sleep(DETECT * 60).await;
    let stood = |(_, what): &(Duration, MachineEvent)| matches!(what, MachineEvent::StoodDown(_));
    assert!(!cluster.machine(&kiki).log().iter().any(stood), "its lease was renewed all the time");
    assert_eq!(cluster.machine(&kiki).starts(), 1);

    // With its vote, the survivors elect a new leader.
    cluster.boot(&lala).await;
    cluster.until_whole().await;
    cluster.kill_machine(&kiki).await;
    cluster.until_online("web", &[lala, mimi]).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_server_behind_a_slow_line_receives_the_whole_registry() {
    let cluster = three().await;
    let [kiki, mimi] = ["kiki", "mimi"].map(ServerName::from);
    cluster.kill_machine(&mimi).await;
    // More entries than the log retains, and several seconds' worth of data for this link.
    let node = cluster.node(&kiki).unwrap();
    for some in 0..60 {
        let mut in_flight = JoinSet::new();
        for number in 0..50 {
            let (id, digest) = (format!("token-{some}-{number}"), "0123456789abcdef".repeat(16));
            let issue = Command::IssueToken { id, digest, server: None, expires: WallTime(u64::MAX) };
            let node = node.clone();
            let author = Author::Operator("twin".into());
            in_flight.spawn(async move { node.propose(author, issue, None, Vec::new()).await });
        }
        assert!(in_flight.join_all().await.iter().all(Result::is_ok));
    }
    cluster.lead_over(&mimi, Line { away: Duration::from_millis(20), bytes_a_second: 1 << 17 });
    cluster.boot(&mimi).await;
    until("mimi has what the others have", || {
        cluster.node(&mimi).is_some_and(|node| node.state().revision >= cluster.newest().revision)
    })
    .await;
    if !cluster.newest().presence(&mimi).is_some_and(|presence| presence.up) {
        // It registered before it had caught up and got no lease, so its guard restarts it.
        cluster.kill_node(&mimi).await;
        cluster.boot(&mimi).await;
    }
    cluster.until_whole().await;
}
