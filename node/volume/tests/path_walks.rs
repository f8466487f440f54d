//! Random walks over the real data path: writes, flushes, disconnections, crashes, power losses and
//! switchovers. After each opening, a block has the last acknowledged write or a later unacknowledged one.
//! Flushed writes survive a power loss on both servers. At the end, both replicas are equal.

use std::thread;

use proptest::{
    prelude::*,
    strategy::ValueTree,
    test_runner::{Config, TestRunner},
};
use tasuki_core::config::Acknowledge;
use tasuki_volume::path::Planted;

use crate::path_common::{
    Pair,
    walk::{self, Step},
};

/// Blocks that are written: some in one region, some in others.
const BLOCKS: [u64; 5] = [0, 1, 7, 1025, 3000];

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..BLOCKS.len()).prop_map(Step::Write),
        3 => (0..BLOCKS.len()).prop_map(Step::Begin),
        2 => (0..BLOCKS.len()).prop_map(Step::Durable),
        3 => Just(Step::Flush),
        1 => (0..BLOCKS.len()).prop_map(Step::Row),
        2 => Just(Step::Cut),
        2 => Just(Step::RestoreLink),
        1 => Just(Step::KillPrimary),
        1 => Just(Step::KillPeer),
        1 => any::<u8>().prop_map(Step::PeerPower),
        1 => any::<u8>().prop_map(Step::AllPower),
        1 => Just(Step::Move),
        1 => Just(Step::BothGood),
    ]
}

proptest! {
    #![proptest_config(Config { cases: walks(), max_shrink_iters: 200, failure_persistence: None, ..Config::default() })]

    #[test]
    fn r29_r30_r32_nothing_answered_is_lost_and_nothing_flushed_by_any_loss_of_power(
        steps in prop::collection::vec(step(), 1..40),
    ) {
        walk(&steps, None);
    }

    #[test]
    fn r33_with_acknowledge_flush_nothing_flushed_is_lost_and_a_move_loses_nothing(
        steps in prop::collection::vec(step(), 1..40),
    ) {
        let mut pair = Pair::new(None);
        pair.acknowledge = Acknowledge::Flush;
        walk::walk(|| pair, &BLOCKS, &steps);
    }
}

/// The number of walks; set `WALKS=5000` for more.
fn walks() -> u32 {
    std::env::var("WALKS").ok().and_then(|walks| walks.parse().ok()).unwrap_or(60)
}

fn walk(steps: &[Step], planted: Option<Planted>) {
    walk::walk(|| Pair::new(planted), &BLOCKS, steps);
}

/// Runs walks without a rule until data is lost or the replicas differ. Returns the number of walks needed.
fn noticed(planted: Planted) -> Option<usize> {
    let mut runner = TestRunner::deterministic();
    let steps = prop::collection::vec(step(), 10..40);
    (1..=400).find(|_| {
        let steps = steps.new_tree(&mut runner).unwrap().current();
        let walked = thread::spawn(move || walk(&steps, Some(planted)));
        walked.join().is_err()
    })
}

/// Except R32: which flush is in flight at the power loss depends on scheduling, so 400 walks detect it only
/// sometimes. `path_rules` has its scenario, and `vm_power` disables it on a real disk.
#[test]
fn walks_notice_when_a_rule_is_taken_out() {
    for planted in [Planted::R29NoLog, Planted::R29ForgetUnflushed, Planted::R30NoUnion] {
        let walks = noticed(planted);
        println!("{planted:?}: noticed in walk {walks:?}");
        assert!(walks.is_some(), "{planted:?}");
    }
}
