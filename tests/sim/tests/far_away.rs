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
    let twin = TestCluster::form(config(3, DETECT)).await;
    twin.until_whole().await;
    twin.until_online("web", &servers(&["kiki"])).await;
    twin
}

#[tokio::test(start_paused = true)]
async fn a_voter_fifty_milliseconds_away_makes_a_quorum() {
    let twin = three().await;
    let [kiki, lala, mimi] = ["kiki", "lala", "mimi"].map(ServerName::from);
    assert_eq!(twin.leader(), Some(kiki.clone()), "nothing was elected anew until here");
    twin.lead_over(&mimi, Line { away: Duration::from_millis(50), bytes_a_second: 1 << 24 });
    twin.kill_machine(&lala).await;
    tokio::time::sleep(DETECT * 60).await;
    let stood = |(_, what): &(Duration, MachineEvent)| matches!(what, MachineEvent::StoodDown(_));
    assert!(!twin.machine(&kiki).log().iter().any(stood), "its lease was renewed all the time");
    assert_eq!(twin.machine(&kiki).starts(), 1);

    // With its vote, the survivors elect a new leader.
    twin.boot(&lala).await;
    twin.until_whole().await;
    twin.kill_machine(&kiki).await;
    twin.until_online("web", &[lala, mimi]).await;
    twin.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_server_behind_a_slow_line_receives_the_whole_registry() {
    let twin = three().await;
    let [kiki, mimi] = ["kiki", "mimi"].map(ServerName::from);
    twin.kill_machine(&mimi).await;
    // More entries than the log retains, and several seconds' worth of data for this link.
    let node = twin.node(&kiki).unwrap();
    for some in 0..60 {
        let mut under_way = JoinSet::new();
        for number in 0..50 {
            let (id, digest) = (format!("token-{some}-{number}"), "0123456789abcdef".repeat(16));
            let issue = Command::IssueToken { id, digest, server: None, expires: WallTime(u64::MAX) };
            let node = node.clone();
            let author = Author::Operator("twin".into());
            under_way.spawn(async move { node.propose(author, issue, None, Vec::new()).await });
        }
        assert!(under_way.join_all().await.iter().all(Result::is_ok));
    }
    twin.lead_over(&mimi, Line { away: Duration::from_millis(20), bytes_a_second: 1 << 17 });
    twin.boot(&mimi).await;
    until("mimi has what the others have", || {
        twin.node(&mimi).is_some_and(|node| node.state().revision >= twin.newest().revision)
    })
    .await;
    if !twin.newest().presence(&mimi).is_some_and(|presence| presence.up) {
        // It registered before it had caught up and got no lease, so its guard restarts it.
        twin.kill_node(&mimi).await;
        twin.boot(&mimi).await;
    }
    twin.until_whole().await;
}
