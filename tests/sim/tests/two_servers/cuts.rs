//! The two servers are partitioned, and both stay alive.

use std::collections::BTreeSet;

use tasuki_core::{config::TieBreak, ids::ServerName, registry::Author};
use tasuki_sim::fake::{TestCluster, until};

use super::{DETECT, kiki, lala, propose, token, two, until_voters, voters, witness, writers::Writers};

/// The servers that consider themselves the only voter.
fn sole(cluster: &TestCluster) -> Vec<ServerName> {
    let alone = |server: &ServerName| voters(cluster, server) == BTreeSet::from([server.clone()]);
    [kiki(), lala()].into_iter().filter(alone).collect()
}

#[tokio::test(start_paused = true)]
async fn r14_cut_in_two_exactly_one_goes_on() {
    let cluster = two(witness()).await;
    for round in 0..3 {
        let writers = Writers::start(&cluster, &format!("c{round}"));
        until("some writes", || writers.count() >= 10).await;
        cluster.isolate(&[lala()]);
        until("one goes on alone", || sole(&cluster).len() == 1).await;
        let winner = sole(&cluster).remove(0);
        let loser = if winner == kiki() { lala() } else { kiki() };
        cluster.until_online("web", std::slice::from_ref(&winner)).await;
        assert_eq!(sole(&cluster), std::slice::from_ref(&winner));
        let cut_off = cluster.node(&loser).unwrap();
        let by = || Author::Operator("test".into());
        assert!(cut_off.propose(by(), token("lonely"), None, Vec::new()).await.is_err());
        writers.find_all(&cluster, &winner).await;
        cluster.heal();
        // Its guard stopped its resources, but the node kept running and catches up.
        let state = cluster.read(&winner).await;
        until("the cut off one has what was written", || cut_off.state().revision >= state.revision).await;
        assert!(!cut_off.state().tokens.contains_key("lonely"), "of the cut off one nothing survives");
        cluster.kill_node(&loser).await; // as its guard does once it has self-fenced
        cluster.boot(&loser).await;
        cluster.until_whole().await;
        until_voters(&cluster, &["kiki", "lala"], true).await;
        cluster.assert_one_owner_at_a_time();
    }
}

#[tokio::test(start_paused = true)]
async fn r19_cut_in_two_with_a_fence_the_heavier_side_goes_on() {
    let cluster = two(TieBreak::Fence).await;
    cluster.isolate(&[lala()]);
    until("kiki goes on alone", || sole(&cluster).contains(&kiki())).await;
    cluster.until_online("web", &[kiki()]).await;
    assert_eq!(sole(&cluster), [kiki()]);
    cluster.heal();
    cluster.kill_machine(&lala()).await; // its power is cut already; what is left of its node ends too
    cluster.boot(&lala()).await;
    until_voters(&cluster, &["kiki", "lala"], false).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn after_the_unsafe_tie_break_two_masters_take_nothing_from_each_other() {
    let cluster = two(TieBreak::UnsafePing { addresses: vec![[127, 9, 2, 254].into()] }).await;
    cluster.isolate(&[lala()]);
    until("both go on alone, as the name says", || sole(&cluster).len() == 2).await;
    for server in [kiki(), lala()] {
        propose(&cluster, &server, token(&format!("by {server}"))).await;
    }
    cluster.heal();
    tokio::time::sleep(DETECT).await; // they call each other all the time, and that is refused
    for (server, other) in [(kiki(), lala()), (lala(), kiki())] {
        let state = cluster.read(&server).await;
        let has = |by: &ServerName| state.tokens.contains_key(&format!("by {by}"));
        assert!(has(&server) && !has(&other));
    }
}
