//! The replicas of two servers of which an operator confirms one as off without a quorum (R60).

use tasuki_core::{config::TieBreak, internal::survivor::ConfirmationRefusal};

use super::*;
use crate::two_servers::{
    survivor::{confirm, until_log_is_read, until_serving},
    with,
};

async fn fenced_pair() -> (Arc<TestCluster>, Client) {
    let mut config = with(2, TieBreak::Fence);
    config.groups = mirrored(2, 2, |_| {}).groups;
    let cluster = form(config).await;
    until_good(&cluster, &["kiki", "lala"]).await;
    let client = Client::start(&cluster);
    client.await_progress().await;
    tokio::time::sleep(DETECT).await; // R19: both must have noticed that they replicate
    (cluster, client)
}

#[tokio::test(start_paused = true)]
async fn r60_after_a_power_cut_the_survivor_has_every_write_and_resyncs_the_other() {
    let (cluster, mut client) = fenced_pair().await;
    for server in [kiki(), lala()] {
        cluster.kill_machine(&server).await;
    }
    cluster.boot(&lala()).await;
    confirm(&cluster, &lala(), &kiki(), true).await;
    client.await_progress().await;
    client.check();
    cluster.boot(&kiki()).await;
    until_good(&cluster, &["kiki", "lala"]).await;
    client.rest(true).await;
    assert_eq!(cluster.disks().blocks(&kiki(), VOLUME), cluster.disks().blocks(&lala(), VOLUME));
    client.check();
}

#[tokio::test(start_paused = true)]
async fn r60_a_server_that_has_replicated_in_this_boot_has_no_loss_to_accept() {
    let (cluster, client) = fenced_pair().await;
    cluster.power().break_device("ipmi-1");
    cluster.kill_machine(&kiki()).await;
    until("the device has failed", || !cluster.power().tries().is_empty()).await;
    confirm(&cluster, &lala(), &kiki(), false).await;
    client.await_progress().await;
    client.check();
}

#[tokio::test(start_paused = true)]
async fn r60_an_older_replica_serves_only_on_request_and_never_overwrites_the_newer() {
    let (cluster, client) = fenced_pair().await;
    cluster.kill_machine(&kiki()).await;
    until_serving(&cluster, &lala()).await;
    client.await_progress().await;
    cluster.kill_machine(&lala()).await;
    let newer = cluster.disks().blocks(&lala(), VOLUME);

    cluster.boot(&kiki()).await;
    until_log_is_read(&cluster, &kiki()).await;
    let refusal = cluster.node(&kiki()).unwrap().may_continue_without(&lala(), false);
    assert_eq!(refusal, Err(ConfirmationRefusal::MayLoseWrites(vec![VOLUME.to_owned()])));
    confirm(&cluster, &kiki(), &lala(), true).await;
    client.await_progress().await;

    cluster.boot(&lala()).await;
    tokio::time::sleep(DETECT * 10).await; // longer than an admission and a resync
    assert_eq!(cluster.disks().blocks(&lala(), VOLUME), newer);
    assert_eq!(cluster.disks().devices(VOLUME), [kiki()]);
}
