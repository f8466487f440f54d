//! A server boots alone, or finds a changed tie-break record.

use tasuki_core::{config::TieBreak, ids::RaftId, membership::tie_break::Mode};
use tasuki_sim::fake::{TestCluster, until};

use super::{
    DETECT, kiki, lala, nobody_goes_on, propose, token, two, two_that_wait_at_a_boot, until_voters, witness,
};

/// Lala, just booted, claims the tie-break and runs the groups. Kiki boots later, and both vote.
async fn lala_goes_on_and_kiki_returns(twin: &TestCluster) {
    until_voters(twin, &["lala"], true).await;
    twin.until_online("web", &[lala()]).await;
    twin.boot(&kiki()).await;
    until_voters(twin, &["kiki", "lala"], true).await;
    twin.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r16_a_crash_after_the_swap_leaves_an_owner_that_claims_again() {
    let twin = two(witness()).await;
    twin.register().cut_after_swap();
    twin.kill_machine(&kiki()).await;
    until("the record names lala", || {
        twin.register().record().is_some_and(|record| record.mode == Mode::Sole(RaftId(2)))
    })
    .await;
    twin.kill_machine(&lala()).await;
    twin.register().heal();
    // The server that the record does not name waits, even if it boots first.
    twin.boot(&kiki()).await;
    nobody_goes_on(&twin, &kiki()).await;
    twin.kill_machine(&kiki()).await;
    twin.boot(&lala()).await;
    until_voters(&twin, &["lala"], true).await;
    twin.boot(&kiki()).await;
    until_voters(&twin, &["kiki", "lala"], true).await;
    twin.until_whole().await;
    twin.assert_one_owner_at_a_time();
}

/// As when its lease expired during its claim and its node was restarted.
#[tokio::test(start_paused = true)]
async fn r16_one_whom_the_record_names_claims_again_without_giving_the_other_time_to_boot() {
    let twin = two_that_wait_at_a_boot(witness()).await;
    twin.register().cut_after_swap();
    twin.kill_machine(&kiki()).await;
    until("the record names lala", || {
        twin.register().record().is_some_and(|record| record.mode == Mode::Sole(RaftId(2)))
    })
    .await;
    twin.kill_machine(&lala()).await;
    twin.boot(&lala()).await; // it does not reach the record at first, and asks again
    twin.register().heal();
    lala_goes_on_and_kiki_returns(&twin).await;
}

#[tokio::test(start_paused = true)]
async fn r16_a_node_that_restarts_on_its_machine_gives_a_lost_one_no_time_to_boot() {
    let twin = two_that_wait_at_a_boot(witness()).await;
    twin.kill_node(&lala()).await;
    twin.kill_machine(&kiki()).await;
    assert!(twin.register().record().is_some_and(|record| matches!(record.mode, Mode::Pair(..))));
    twin.boot(&lala()).await;
    lala_goes_on_and_kiki_returns(&twin).await;
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_boots_gives_the_other_its_time_to_boot() {
    let twin = two_that_wait_at_a_boot(witness()).await;
    let before = twin.register().swaps().len();
    for server in [kiki(), lala()] {
        twin.kill_machine(&server).await;
    }
    twin.boot(&lala()).await;
    nobody_goes_on(&twin, &lala()).await;
    twin.boot(&kiki()).await;
    twin.until_online("web", &[kiki(), lala()]).await;
    let swaps = twin.register().swaps();
    assert_eq!(swaps.len(), before, "nobody claims: {swaps:?}");
    twin.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r15_a_returner_that_the_record_does_not_name_grants_and_writes_nothing() {
    let twin = two(witness()).await;
    twin.kill_machine(&lala()).await;
    until_voters(&twin, &["kiki"], true).await;
    propose(&twin, &kiki(), token("written alone")).await;
    twin.kill_machine(&kiki()).await;
    twin.boot(&lala()).await;
    nobody_goes_on(&twin, &lala()).await;
    assert_eq!(twin.machine(&lala()).starts(), 0, "without a grant nothing starts");
    twin.boot(&kiki()).await;
    until_voters(&twin, &["kiki", "lala"], true).await;
    twin.until("what was written alone is there", |state| state.tokens.contains_key("written alone")).await;
    twin.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r40_both_lost_power_and_the_one_that_the_record_names_opens_the_registry() {
    let twin = two(witness()).await;
    for server in [kiki(), lala()] {
        twin.kill_machine(&server).await;
    }
    twin.boot(&lala()).await;
    lala_goes_on_and_kiki_returns(&twin).await;
}

#[tokio::test(start_paused = true)]
async fn r40_both_lost_power_and_both_boot_without_a_claim() {
    let twin = two(witness()).await;
    let before = twin.register().swaps().len();
    for server in [kiki(), lala()] {
        twin.kill_machine(&server).await;
    }
    for server in [kiki(), lala()] {
        twin.boot(&server).await;
    }
    twin.until_online("web", &[kiki(), lala()]).await;
    let swaps = twin.register().swaps();
    assert_eq!(swaps.len(), before, "nobody claims: {swaps:?}");
    twin.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r19_both_lost_power_and_with_a_fence_one_alone_waits_for_the_other() {
    let twin = two(TieBreak::Fence).await;
    for server in [kiki(), lala()] {
        twin.kill_machine(&server).await;
    }
    twin.boot(&lala()).await;
    nobody_goes_on(&twin, &lala()).await;
    assert!(twin.power().tries().is_empty(), "and fences nobody: {:?}", twin.power().tries());
    twin.boot(&kiki()).await;
    twin.until_online("web", &[kiki(), lala()]).await;
    twin.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r17_a_lost_record_allows_no_claim_and_is_not_recreated() {
    let twin = two(witness()).await;
    twin.register().wipe();
    twin.kill_machine(&kiki()).await;
    nobody_goes_on(&twin, &lala()).await;
    assert_eq!(twin.register().record(), None);
    twin.boot(&kiki()).await;
    twin.until_online("web", &[kiki(), lala()]).await;
    tokio::time::sleep(DETECT).await; // the leader checks it several times, and leaves it unchanged
    assert_eq!(twin.register().record(), None);
    twin.assert_one_owner_at_a_time();
}
