//! The fencing of a server that has returned is withdrawn.

use super::*;

async fn until_failed(cluster: &TestCluster) {
    cluster.until("the fencing has failed", |state| is(state, &FencingState::Failed)).await;
}

#[tokio::test(start_paused = true)]
async fn r59_a_server_that_returns_before_any_device_has_worked_keeps_its_group() {
    let cluster = three(&[&["ipmi"]]).await;
    cluster.power().break_device("ipmi");
    cluster.power().takes(DETECT);
    cluster.isolate(&[kiki()]);
    until_failed(&cluster).await;
    let incarnation = cluster.newest().presence(&kiki()).unwrap().incarnation;
    cluster.heal();
    cluster.until("it is withdrawn", |state| is(state, &FencingState::Lifted)).await;
    cluster.power().mend_device("ipmi");
    tokio::time::sleep(Duration::from_secs(90)).await;
    assert!(cluster.power().tries().iter().all(|(_, _, worked)| !worked), "no late power-off");
    assert_eq!(cluster.newest().presence(&kiki()).unwrap().incarnation, incarnation);
    assert_eq!(cluster.online("web"), Some(kiki()));
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn the_fencing_that_an_operator_has_requested_is_not_withdrawn() {
    let cluster = three(&[&["ipmi"]]).await;
    cluster.power().break_device("ipmi");
    request_fencing(&cluster, "kiki").await;
    until_failed(&cluster).await;
    tokio::time::sleep(DETECT * 10).await;
    cluster.power().mend_device("ipmi");
    cluster.until("it is confirmed", |state| is(state, &by(&["ipmi"]))).await;
}
