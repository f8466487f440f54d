//! `action = "reboot"`: a fenced server is powered on again.

use tasuki_core::internal::{
    added_keys::{AddedKeys as _, FenceKeys, PowerAction},
    fencing::{FenceProgress, MIN_OFF_TIME},
};

use super::*;

/// Like [`with_fences`], and every device reboots.
pub(super) fn rebooting(levels: &[&[&str]]) -> ClusterConfig {
    let mut config = with_fences(levels);
    for device in levels.iter().copied().flatten() {
        FenceKeys { action: PowerAction::Reboot }.store(&mut config.types, device);
    }
    config
}

pub(super) async fn until_powered_on(cluster: &TestCluster) {
    let is_on = |state: &State| {
        fencing(state).is_some_and(|fencing| matches!(fencing.state, FencingState::Confirmed { .. }))
            && FenceProgress::of(state, &kiki()).to_power_on.is_empty()
    };
    cluster.until("kiki is powered on", is_on).await;
}

#[tokio::test(start_paused = true)]
async fn r59_a_server_is_powered_on_only_after_all_its_outlets_were_off_for_a_while() {
    let cluster = formed(rebooting(&[&["pdu-a", "pdu-b"]])).await;
    cluster.isolate(&[kiki()]);
    cluster.until("both outlets are off", |state| is(state, &by(&["pdu-a", "pdu-b"]))).await;
    tokio::time::sleep(MIN_OFF_TIME - DETECT).await;
    assert_eq!(cluster.power().power_ons(), []);
    assert!(cluster.online("web").is_some_and(|server| server != kiki()), "the takeover does not wait");
    until_powered_on(&cluster).await;
    assert_eq!(cluster.power().power_ons(), [("pdu-a".into(), kiki(), true), ("pdu-b".into(), kiki(), true)]);
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn without_the_key_a_fenced_server_stays_off() {
    let cluster = three(&[&["ipmi"]]).await;
    cluster.isolate(&[kiki()]);
    cluster.until("it is confirmed", |state| is(state, &by(&["ipmi"]))).await;
    tokio::time::sleep(MIN_OFF_TIME * 4).await;
    assert_eq!(cluster.power().power_ons(), []);
}

#[tokio::test(start_paused = true)]
async fn r59_a_power_on_outlasts_the_leader_that_began_it() {
    let cluster = formed(rebooting(&[&["ipmi"]])).await;
    cluster.power().takes(DETECT);
    cluster.kill_machine(&kiki()).await;
    let has_begun = |state: &State| {
        let progress = FenceProgress::of(state, &kiki());
        progress.is_switching(tasuki_core::internal::fencing::Power::On)
    };
    cluster.until("the power-on has begun", has_begun).await;
    let leader = cluster.node(&"lala".into()).unwrap().status().raft.leader.unwrap();
    cluster.kill_node(&leader).await;
    cluster.boot(&leader).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(cluster.power().power_ons(), [], "the lost operation may still be running");
    until_powered_on(&cluster).await;
    assert_eq!(cluster.power().power_ons(), [("ipmi".into(), kiki(), true)]);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_keeps_being_fenced_stays_off() {
    let cluster = formed(rebooting(&[&["ipmi"]])).await;
    for power_ons in [1, 2, 2] {
        cluster.kill_machine(&kiki()).await;
        cluster.until("it is confirmed", |state| is(state, &by(&["ipmi"]))).await;
        tokio::time::sleep(MIN_OFF_TIME * 2).await;
        assert_eq!(cluster.power().power_ons().len(), power_ons);
        cluster.boot(&kiki()).await;
        cluster.until("kiki is unfenced", |state| is(state, &FencingState::Lifted)).await;
        tokio::time::sleep(DETECT * 2).await;
    }
    cluster.assert_one_owner_at_a_time();
}
