//! A server boots alone, or finds a changed tie-break record.

use tasuki_core::{
    config::TieBreak,
    ids::{RaftId, ServerName},
    membership::tie_break::Mode,
    registry::Command,
    time::WallTime,
};
use tasuki_sim::fake::{TestCluster, until};

use super::{
    DETECT, assert_neither_continues, kiki, lala, propose, token, two, two_that_wait_at_a_boot, until_voters,
    witness,
};

/// Lala, just booted, claims the tie-break and runs the groups. Kiki boots later, and both vote.
async fn lala_continues_alone_and_kiki_returns(cluster: &TestCluster) {
    until_voters(cluster, &["lala"], true).await;
    cluster.until_online("web", &[lala()]).await;
    cluster.boot(&kiki()).await;
    until_voters(cluster, &["kiki", "lala"], true).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r16_a_crash_after_the_swap_leaves_an_owner_that_claims_again() {
    let cluster = two(witness()).await;
    cluster.register().cut_after_swap();
    cluster.kill_machine(&kiki()).await;
    until("the record names lala", || {
        cluster.register().record().is_some_and(|record| record.mode == Mode::Sole(RaftId(2)))
    })
    .await;
    cluster.kill_machine(&lala()).await;
    cluster.register().heal();
    // The server that the record does not name waits, even if it boots first.
    cluster.boot(&kiki()).await;
    assert_neither_continues(&cluster, &kiki()).await;
    cluster.kill_machine(&kiki()).await;
    cluster.boot(&lala()).await;
    until_voters(&cluster, &["lala"], true).await;
    cluster.boot(&kiki()).await;
    until_voters(&cluster, &["kiki", "lala"], true).await;
    cluster.until_whole().await;
    cluster.assert_one_owner_at_a_time();
}

/// As when its lease expired during its claim and its node was restarted.
#[tokio::test(start_paused = true)]
async fn r16_one_whom_the_record_names_claims_again_without_giving_the_other_time_to_boot() {
    let cluster = two_that_wait_at_a_boot(witness()).await;
    cluster.register().cut_after_swap();
    cluster.kill_machine(&kiki()).await;
    until("the record names lala", || {
        cluster.register().record().is_some_and(|record| record.mode == Mode::Sole(RaftId(2)))
    })
    .await;
    cluster.kill_machine(&lala()).await;
    cluster.boot(&lala()).await; // it does not reach the record at first, and asks again
    cluster.register().heal();
    lala_continues_alone_and_kiki_returns(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn r16_a_node_that_restarts_on_its_machine_gives_a_lost_one_no_time_to_boot() {
    let cluster = two_that_wait_at_a_boot(witness()).await;
    cluster.kill_node(&lala()).await;
    cluster.kill_machine(&kiki()).await;
    assert!(cluster.register().record().is_some_and(|record| matches!(record.mode, Mode::Pair(..))));
    cluster.boot(&lala()).await;
    lala_continues_alone_and_kiki_returns(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_boots_gives_the_other_its_time_to_boot() {
    let cluster = two_that_wait_at_a_boot(witness()).await;
    let before = cluster.register().swaps().len();
    for server in [kiki(), lala()] {
        cluster.kill_machine(&server).await;
    }
    cluster.boot(&lala()).await;
    assert_neither_continues(&cluster, &lala()).await;
    cluster.boot(&kiki()).await;
    cluster.until_online("web", &[kiki(), lala()]).await;
    let swaps = cluster.register().swaps();
    assert_eq!(swaps.len(), before, "nobody claims: {swaps:?}");
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r15_a_returner_that_the_record_does_not_name_grants_and_writes_nothing() {
    let cluster = two(witness()).await;
    cluster.kill_machine(&lala()).await;
    until_voters(&cluster, &["kiki"], true).await;
    propose(&cluster, &kiki(), token("written alone")).await;
    cluster.kill_machine(&kiki()).await;
    cluster.boot(&lala()).await;
    assert_neither_continues(&cluster, &lala()).await;
    assert_eq!(cluster.machine(&lala()).starts(), 0, "without a grant nothing starts");
    cluster.boot(&kiki()).await;
    until_voters(&cluster, &["kiki", "lala"], true).await;
    cluster
        .until("what was written alone is there", |state| state.tokens.contains_key("written alone"))
        .await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r40_both_lost_power_and_the_one_that_the_record_names_opens_the_registry() {
    let cluster = two(witness()).await;
    for server in [kiki(), lala()] {
        cluster.kill_machine(&server).await;
    }
    cluster.boot(&lala()).await;
    lala_continues_alone_and_kiki_returns(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn r40_both_lost_power_and_both_boot_without_a_claim() {
    let cluster = two(witness()).await;
    let before = cluster.register().swaps().len();
    for server in [kiki(), lala()] {
        cluster.kill_machine(&server).await;
    }
    for server in [kiki(), lala()] {
        cluster.boot(&server).await;
    }
    cluster.until_online("web", &[kiki(), lala()]).await;
    let swaps = cluster.register().swaps();
    assert_eq!(swaps.len(), before, "nobody claims: {swaps:?}");
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r19_both_lost_power_and_with_a_fence_one_alone_waits_for_the_other() {
    let cluster = two(TieBreak::Fence).await;
    for server in [kiki(), lala()] {
        cluster.kill_machine(&server).await;
    }
    cluster.boot(&lala()).await;
    assert_neither_continues(&cluster, &lala()).await;
    assert!(cluster.power().tries().is_empty(), "and fences nobody: {:?}", cluster.power().tries());
    cluster.boot(&kiki()).await;
    cluster.until_online("web", &[kiki(), lala()]).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r17_a_lost_record_allows_no_claim_and_is_not_recreated() {
    let cluster = two(witness()).await;
    cluster.register().wipe();
    cluster.kill_machine(&kiki()).await;
    assert_neither_continues(&cluster, &lala()).await;
    assert_eq!(cluster.register().record(), None);
    cluster.boot(&kiki()).await;
    cluster.until_online("web", &[kiki(), lala()]).await;
    tokio::time::sleep(DETECT).await; // the leader checks it several times, and leaves it unchanged
    assert_eq!(cluster.register().record(), None);
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r17_a_witness_that_joins_again_gets_one_record_that_outnumbers_the_old() {
    let cluster = two(witness()).await;
    let old = cluster.register().record().unwrap();
    cluster.register().wipe();
    let (id, digest, server) = ("again".to_owned(), "digest".to_owned(), ServerName::from("wit"));
    let issue = Command::IssueToken {
        id: id.clone(),
        digest: digest.clone(),
        server: Some(server.clone()),
        expires: WallTime(u64::MAX),
    };
    propose(&cluster, &kiki(), issue).await;
    propose(&cluster, &kiki(), Command::Join { token: id, digest, server }).await;
    until_voters(&cluster, &["kiki", "lala"], true).await;
    assert!(cluster.register().record().unwrap().number > old.number);
    cluster.until("the record is noted", |state| state.tie_break.as_ref().unwrap().value.made).await;
    cluster.register().wipe();
    tokio::time::sleep(DETECT * 12).await; // longer than the leader trusts its last read
    assert_eq!(cluster.register().record(), None, "one join excuses one loss");
}
