//! One of two servers dies. The tie-break decides whether the other continues alone.

use std::{collections::BTreeSet, time::Duration};

use tasuki_core::config::TieBreak;
use tasuki_sim::fake::{MachineEvent, until};
use tokio::time::Instant;

use super::{
    assert_neither_continues, has_record, kiki, lala, two, until_voters, voters, witness, writers::Writers,
};

/// One dies, the other takes over, and the first returns and votes again. Then the roles are swapped.
async fn each_dies_in_turn(tie_break: TieBreak) {
    let has_record = has_record(&tie_break);
    let cluster = two(tie_break).await;
    for (round, leads) in [true, true, false].into_iter().enumerate() {
        let leader = cluster.leader().unwrap();
        let lost = if leads == (leader == kiki()) { kiki() } else { lala() };
        let other = if lost == kiki() { lala() } else { kiki() };
        let writers = Writers::start(&cluster, &format!("r{round}"));
        until("some writes", || writers.count() >= 20).await;
        let began = Instant::now();
        cluster.kill_machine(&lost).await;
        until("the survivor votes alone", || voters(&cluster, &other) == BTreeSet::from([other.clone()]))
            .await;
        let alone = began.elapsed();
        let before = writers.count();
        until("writes again", || writers.count() > before).await;
        let writes = began.elapsed();
        cluster.until_online("web", std::slice::from_ref(&other)).await;
        println!(
            "{lost} lost (leader: {leads}): alone after {alone:?}, writes after {writes:?}, online after {:?}",
            began.elapsed()
        );
        writers.find_all(&cluster, &other).await;
        cluster.boot(&lost).await;
        until_voters(&cluster, &["kiki", "lala"], has_record).await;
        cluster.until_whole().await;
    }
    let stood = |(_, what): &(Duration, MachineEvent)| matches!(what, MachineEvent::StoodDown(_));
    for server in [kiki(), lala()] {
        let log = cluster.machine(&server).log();
        let kept = !log.iter().any(stood);
        assert!(kept, "the survivor keeps its lease: {server}: {log:?}");
    }
    cluster.assert_one_owner_at_a_time();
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
    let cluster = two(witness()).await;
    cluster.register().lose_answers(1);
    cluster.kill_machine(&kiki()).await;
    until_voters(&cluster, &["lala"], true).await;
    cluster.until_online("web", &[lala()]).await;
    let claims = cluster.register().swaps().iter().filter(|(by, _)| *by == lala()).count();
    assert_eq!(claims, 1, "{:?}", cluster.register().swaps());
}

#[tokio::test(start_paused = true)]
async fn r19_a_fence_that_fails_breaks_no_tie() {
    let cluster = two(TieBreak::Fence).await;
    cluster.power().break_device("ipmi-1");
    cluster.kill_machine(&kiki()).await;
    assert_neither_continues(&cluster, &lala()).await;
    cluster.power().mend_device("ipmi-1");
    until_voters(&cluster, &["lala"], false).await;
}

#[tokio::test(start_paused = true)]
async fn r19_a_server_that_returns_during_the_fencing_delay_is_not_fenced() {
    let mut config = super::with(2, TieBreak::Fence);
    config.settings.fences.values_mut().for_each(|device| device.delay = super::DETECT * 5);
    let cluster = super::two_of(config).await;
    cluster.kill_machine(&kiki()).await;
    tokio::time::sleep(super::DETECT).await; // lala has begun its delay
    cluster.boot(&kiki()).await;
    tokio::time::sleep(super::DETECT * 10).await;
    assert!(cluster.power().tries().is_empty(), "{:?}", cluster.power().tries());
    cluster.until_whole().await;
}

#[tokio::test(start_paused = true)]
async fn without_an_answer_from_the_addresses_no_server_continues() {
    let gateway = [127, 9, 2, 254].into();
    let cluster = two(TieBreak::UnsafePing { addresses: vec![gateway] }).await;
    cluster.machine(&lala()).answers(gateway, false);
    cluster.kill_machine(&kiki()).await;
    assert_neither_continues(&cluster, &lala()).await;
    cluster.machine(&lala()).answers(gateway, true);
    until_voters(&cluster, &["lala"], false).await;
}

#[tokio::test(start_paused = true)]
async fn without_a_tie_break_two_that_lose_each_other_stop() {
    let cluster = two(TieBreak::None).await;
    cluster.kill_machine(&kiki()).await;
    assert_neither_continues(&cluster, &lala()).await;
    cluster.boot(&kiki()).await;
    cluster.until_whole().await;
    cluster.until_online("web", &[kiki(), lala()]).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn r9_with_the_least_detect_the_tie_is_broken_within_the_survivors_lease() {
    crate::adaptive_detect::nothing_else_stops(super::with(2, witness())).await;
}
