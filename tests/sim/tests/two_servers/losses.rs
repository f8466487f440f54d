//! One of two servers dies. The tie-break decides whether the other continues alone.

use std::{collections::BTreeSet, time::Duration};

use tasuki_core::config::TieBreak;
use tasuki_sim::fake::{MachineEvent, until};
use tokio::time::Instant;

use super::{has_record, kiki, lala, nobody_goes_on, two, until_voters, voters, witness, writers::Writers};

/// One dies, the other takes over, and the first returns and votes again. Then the roles are swapped.
async fn each_dies_in_turn(tie_break: TieBreak) {
    let has_record = has_record(&tie_break);
    let twin = two(tie_break).await;
    for (round, leads) in [true, true, false].into_iter().enumerate() {
        let leader = twin.leader().unwrap();
        let lost = if leads == (leader == kiki()) { kiki() } else { lala() };
        let other = if lost == kiki() { lala() } else { kiki() };
        let writers = Writers::start(&twin, &format!("r{round}"));
        until("some writes", || writers.count() >= 20).await;
        let began = Instant::now();
        twin.kill_machine(&lost).await;
        until("the survivor votes alone", || voters(&twin, &other) == BTreeSet::from([other.clone()])).await;
        let alone = began.elapsed();
        let before = writers.count();
        until("writes again", || writers.count() > before).await;
        let writes = began.elapsed();
        twin.until_online("web", std::slice::from_ref(&other)).await;
        println!(
            "{lost} lost (leader: {leads}): alone after {alone:?}, writes after {writes:?}, online after {:?}",
            began.elapsed()
        );
        writers.find_all(&twin, &other).await;
        twin.boot(&lost).await;
        until_voters(&twin, &["kiki", "lala"], has_record).await;
        twin.until_whole().await;
    }
    let stood = |(_, what): &(Duration, MachineEvent)| matches!(what, MachineEvent::StoodDown(_));
    for server in [kiki(), lala()] {
        let log = twin.machine(&server).log();
        let kept = !log.iter().any(stood);
        assert!(kept, "the survivor keeps its lease: {server}: {log:?}");
    }
    twin.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r16_with_a_witness_the_survivor_goes_on_and_the_lost_one_returns() {
    each_dies_in_turn(witness()).await;
}

#[tokio::test(start_paused = true)]
async fn r16_with_voting_files_the_survivor_goes_on_and_the_lost_one_returns() {
    each_dies_in_turn(TieBreak::VotingFiles).await;
}

#[tokio::test(start_paused = true)]
async fn r19_with_a_fence_the_survivor_goes_on_and_the_lost_one_returns() {
    each_dies_in_turn(TieBreak::Fence).await;
}

#[tokio::test(start_paused = true)]
async fn with_addresses_that_answer_the_survivor_goes_on_and_the_lost_one_returns() {
    each_dies_in_turn(TieBreak::UnsafePing { addresses: vec![[127, 9, 2, 254].into()] }).await;
}

#[tokio::test(start_paused = true)]
async fn r16_an_indeterminate_swap_is_read_back() {
    let twin = two(witness()).await;
    twin.register().lose_answers(1);
    twin.kill_machine(&kiki()).await;
    until_voters(&twin, &["lala"], true).await;
    twin.until_online("web", &[lala()]).await;
    let claims = twin.register().swaps().iter().filter(|(by, _)| *by == lala()).count();
    assert_eq!(claims, 1, "{:?}", twin.register().swaps());
}

#[tokio::test(start_paused = true)]
async fn r19_a_fence_that_fails_breaks_no_tie() {
    let twin = two(TieBreak::Fence).await;
    twin.power().break_device("ipmi-1");
    twin.kill_machine(&kiki()).await;
    nobody_goes_on(&twin, &lala()).await;
    twin.power().mend_device("ipmi-1");
    until_voters(&twin, &["lala"], false).await;
}

#[tokio::test(start_paused = true)]
async fn without_an_answer_from_the_addresses_no_server_continues() {
    let gateway = [127, 9, 2, 254].into();
    let twin = two(TieBreak::UnsafePing { addresses: vec![gateway] }).await;
    twin.machine(&lala()).answers(gateway, false);
    twin.kill_machine(&kiki()).await;
    nobody_goes_on(&twin, &lala()).await;
    twin.machine(&lala()).answers(gateway, true);
    until_voters(&twin, &["lala"], false).await;
}

#[tokio::test(start_paused = true)]
async fn without_a_tie_break_two_that_lose_each_other_stop() {
    let twin = two(TieBreak::None).await;
    twin.kill_machine(&kiki()).await;
    nobody_goes_on(&twin, &lala()).await;
    twin.boot(&kiki()).await;
    twin.until_whole().await;
    twin.until_online("web", &[kiki(), lala()]).await;
    twin.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r9_with_the_least_detect_the_tie_is_broken_within_the_survivors_lease() {
    crate::knob::nothing_else_stops(super::with(2, witness())).await;
}
