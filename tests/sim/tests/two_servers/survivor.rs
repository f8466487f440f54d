//! With fencing as the tie-break, an operator confirms without a quorum that the other server is off (R60).

use tasuki_core::internal::survivor::{AwaitedPeer, ConfirmationRefusal};

use super::*;

/// What `tasuki fence confirm` does on a server without a quorum.
pub async fn confirm(cluster: &TestCluster, on: &ServerName, off: &ServerName, accepts_loss: bool) {
    until_log_is_read(cluster, on).await;
    let node = cluster.node(on).unwrap();
    node.continue_without(off, accepts_loss).await.unwrap();
    let incarnation = cluster.read(on).await.presence(off).unwrap().incarnation;
    propose(cluster, on, Command::ServerFenced { server: off.clone(), incarnation, by: Vec::new() }).await;
}

pub async fn until_log_is_read(cluster: &TestCluster, server: &ServerName) {
    until("it has read its log", || {
        !voters(cluster, server).is_empty() && cluster.node(server).unwrap().state().lineage.is_some()
    })
    .await;
}

/// Waits by that server's own registry, because the other's may have a higher revision.
pub async fn until_serving(cluster: &TestCluster, server: &ServerName) {
    until("it serves", || {
        let node = cluster.node(server).unwrap();
        node.status().lease_end.is_some() && online_on(&node.state(), "web").as_ref() == Some(server)
    })
    .await;
}

fn has_token(cluster: &TestCluster, server: &ServerName, id: &str) -> bool {
    cluster.node(server).unwrap().state().tokens.contains_key(id)
}

/// lala has fenced kiki and made a change, and has then lost its power too.
async fn after_lala_went_alone() -> TestCluster {
    let cluster = two(TieBreak::Fence).await;
    cluster.kill_machine(&kiki()).await;
    until_serving(&cluster, &lala()).await;
    propose(&cluster, &lala(), token("lala's")).await;
    cluster.kill_machine(&lala()).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn r60_a_confirmed_survivor_serves_and_the_other_rejoins_with_its_data_directory() {
    for (survivor, absent) in [(kiki(), lala()), (lala(), kiki())] {
        let cluster = two(TieBreak::Fence).await;
        for server in [kiki(), lala()] {
            cluster.kill_machine(&server).await;
        }
        cluster.boot(&survivor).await;
        confirm(&cluster, &survivor, &absent, false).await;
        until_serving(&cluster, &survivor).await;
        propose(&cluster, &survivor, token("meanwhile")).await;
        cluster.boot(&absent).await;
        until_voters(&cluster, &["kiki", "lala"], false).await;
        cluster.until_whole().await;
        assert!(has_token(&cluster, &absent, "meanwhile"));
        cluster.assert_one_owner_at_a_time();
    }
}

#[tokio::test(start_paused = true)]
async fn r60_a_confirmation_ends_the_wait_for_a_device_that_fails() {
    let cluster = two(TieBreak::Fence).await;
    cluster.power().break_device("ipmi-1");
    cluster.kill_machine(&kiki()).await;
    until("the device has failed", || !cluster.power().tries().is_empty()).await;
    confirm(&cluster, &lala(), &kiki(), false).await;
    until_serving(&cluster, &lala()).await;
    tokio::time::sleep(DETECT * 3).await; // a claim that was under way must not put it on hold again
    propose(&cluster, &lala(), token("later")).await;
}

#[tokio::test(start_paused = true)]
async fn r60_a_server_that_had_continued_alone_forms_no_second_cluster_beside_a_confirmed_one() {
    let cluster = after_lala_went_alone().await;
    cluster.boot(&kiki()).await;
    confirm(&cluster, &kiki(), &lala(), false).await;
    until_serving(&cluster, &kiki()).await;
    let mut events = cluster.node(&kiki()).unwrap().events();

    cluster.isolate(&[lala()]);
    cluster.boot(&lala()).await;
    assert_neither_continues(&cluster, &lala()).await;
    let awaited = || cluster.node(&lala()).unwrap().awaited_peer();
    assert_eq!(awaited(), Some(AwaitedPeer { peer: kiki(), has_diverged: false }));
    cluster.heal();
    assert_neither_continues(&cluster, &lala()).await;
    assert_eq!(awaited(), Some(AwaitedPeer { peer: kiki(), has_diverged: true }));

    assert!(has_token(&cluster, &lala(), "lala's"), "it keeps what only it has");
    assert!(!cluster.read(&kiki()).await.presence(&lala()).unwrap().up, "and is not admitted");
    let kinds: Vec<String> = std::iter::from_fn(|| events.try_recv().ok()).map(|event| event.kind).collect();
    assert_eq!(kinds.iter().filter(|kind| *kind == "servers-diverged").count(), 1, "{kinds:?}");
    until_serving(&cluster, &kiki()).await;

    // The operator chooses lala instead.
    cluster.kill_machine(&kiki()).await;
    let refusal = cluster.node(&lala()).unwrap().may_continue_without(&kiki(), false);
    assert_eq!(refusal, Err(ConfirmationRefusal::PeerIsAhead));
    confirm(&cluster, &lala(), &kiki(), true).await;
    until_serving(&cluster, &lala()).await;
    assert_eq!(awaited(), None);
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r60_a_server_that_had_continued_alone_resumes_when_the_other_has_not() {
    let cluster = after_lala_went_alone().await;
    cluster.boot(&lala()).await;
    assert_neither_continues(&cluster, &lala()).await;
    cluster.boot(&kiki()).await;
    until_voters(&cluster, &["kiki", "lala"], false).await;
    cluster.until_whole().await;
    assert!(has_token(&cluster, &kiki(), "lala's"));
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r60_a_restart_of_only_the_node_waits_for_no_peer() {
    let cluster = two(TieBreak::Fence).await;
    cluster.kill_machine(&kiki()).await;
    until_serving(&cluster, &lala()).await;
    cluster.kill_node(&lala()).await;
    cluster.boot(&lala()).await;
    until_serving(&cluster, &lala()).await;
    propose(&cluster, &lala(), token("later")).await;
}

#[tokio::test(start_paused = true)]
async fn r60_the_only_voter_boots_by_itself_if_the_other_has_given_up_its_vote() {
    let cluster = two(TieBreak::Fence).await;
    let leaving = cluster.node(&lala()).unwrap();
    leaving.stop().await;
    leaving.left().await;
    drop(leaving);
    until_voters(&cluster, &["kiki"], false).await;
    for server in [kiki(), lala()] {
        cluster.kill_machine(&server).await;
    }
    cluster.boot(&lala()).await;
    until_log_is_read(&cluster, &lala()).await;
    let refusal = cluster.node(&lala()).unwrap().may_continue_without(&kiki(), true);
    assert_eq!(refusal, Err(ConfirmationRefusal::NeedsQuorum));
    cluster.kill_machine(&lala()).await;
    cluster.boot(&kiki()).await;
    until_serving(&cluster, &kiki()).await;
}

#[tokio::test(start_paused = true)]
async fn r60_a_confirmation_does_not_overrule_a_record() {
    let cluster = two_that_wait_at_a_boot(witness()).await;
    for server in [kiki(), lala()] {
        cluster.kill_machine(&server).await;
    }
    cluster.boot(&kiki()).await;
    until_log_is_read(&cluster, &kiki()).await;
    let refusal = cluster.node(&kiki()).unwrap().may_continue_without(&lala(), true);
    assert_eq!(refusal, Err(ConfirmationRefusal::NeedsQuorum));
}
