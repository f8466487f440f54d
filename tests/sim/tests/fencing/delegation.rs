//! Another server tries the devices that the leader cannot reach.

use super::{reboot::*, *};

#[tokio::test(start_paused = true)]
async fn r59_the_only_server_that_reaches_the_device_powers_off_and_on() {
    let cluster = formed(rebooting(&[&["ipmi"]])).await;
    cluster.power().takes(DETECT);
    cluster.kill_machine(&kiki()).await;
    cluster.until("it is requested", |state| fencing(state).is_some()).await;
    let leader = cluster.node(&"lala".into()).unwrap().status().raft.leader.unwrap();
    cluster.power().cut_off(&leader);
    let is_confirmed = |state: &State| {
        assert!(!is(state, &FencingState::Failed), "a failure is reported only when all have tried");
        is(state, &by(&["ipmi"]))
    };
    cluster.until("it is confirmed", is_confirmed).await;
    cluster.until_online("web", &cluster.others(&kiki())).await;
    until_powered_on(&cluster).await;
    let one_failure_then_success = [("ipmi".into(), kiki(), false), ("ipmi".into(), kiki(), true)];
    assert_eq!(cluster.power().tries(), one_failure_then_success);
    assert_eq!(cluster.power().power_ons(), one_failure_then_success);
    assert_eq!(cluster.power().most_at_once(), 1);
    cluster.assert_one_owner_at_a_time();
}
