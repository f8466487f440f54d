//! Drives that fail, are replaced or are restored.

use super::*;

/// R27: the primary's own disk fails. It continues through the peer, and its own replica is marked out of
/// sync.
#[tokio::test(start_paused = true)]
async fn r27_a_primary_without_its_disk_goes_on_through_the_peer() {
    let (cluster, client) = served().await;
    cluster.disks().fail_disk(&kiki(), VOLUME);
    until_good(&cluster, &["lala"]).await;
    client.await_progress().await;
    client.check();
    assert_eq!(cluster.disks().devices(VOLUME), [kiki()]);
    // It cannot be resynced while the volume is open there.
    let repair = || async { cluster.node(&kiki()).unwrap().mirrors().repair_replica(&VOLUME.into()).await };
    assert_eq!(repair().await, Err(MirrorError::OpenHere(VOLUME.into())));
    cluster.kill_machine(&kiki()).await;
    cluster.until_online("web", &[lala()]).await;
    client.check();
    // It stays failed after a reboot until an operator marks it repaired; then it gets a full resync.
    cluster.boot(&kiki()).await;
    let seen = || cluster.node(&kiki()).and_then(|node| node.mirrors().view(&VOLUME.into()));
    until("the copy is open again", || seen().is_some_and(|view| view.path.is_some())).await;
    wait_for_decisions(&cluster).await;
    assert_eq!(seen().map(|view| view.disk), Some(DiskState::Failed));
    until_good(&cluster, &["lala"]).await;
    let before = cluster.disks().resynced();
    assert_eq!(repair().await, Ok(()));
    until_good(&cluster, &["kiki", "lala"]).await;
    assert!(cluster.disks().resynced() - before >= BLOCKS as u64);
    assert_eq!(repair().await, Ok(()), "a disk that works is left as it is");
    cluster.kill_machine(&lala()).await;
    cluster.until_online("web", &[kiki()]).await;
    client.check();
}

#[tokio::test(start_paused = true)]
async fn the_last_good_replica_serves_again_when_its_disk_recovers() {
    let (cluster, client) = served().await;
    cluster.disks().fail_disk(&lala(), VOLUME);
    cluster.kill_machine(&lala()).await;
    until_good(&cluster, &["kiki"]).await;
    cluster.disks().fail_disk(&kiki(), VOLUME);
    until("the device is gone", || cluster.disks().devices(VOLUME).is_empty()).await;
    cluster.disks().recover_disk(&kiki(), VOLUME);
    until("the device is back", || cluster.disks().devices(VOLUME) == [kiki()]).await;
    client.await_progress().await;
    client.check();
}

/// A replica on a new, empty disk gets a full resync, and is not a failover target until then.
#[tokio::test(start_paused = true)]
async fn r30_a_new_disk_is_copied_whole() {
    let (cluster, client) = served().await;
    cluster.kill_machine(&lala()).await;
    until_good(&cluster, &["kiki"]).await;
    cluster.disks().replace_disk(&lala(), VOLUME);
    let before = cluster.disks().resynced();
    cluster.boot(&lala()).await;
    until_good(&cluster, &["kiki", "lala"]).await;
    assert!(cluster.disks().resynced() - before >= BLOCKS as u64);
    cluster.kill_machine(&kiki()).await;
    cluster.until_online("web", &[lala()]).await;
    client.check();
}

#[tokio::test(start_paused = true)]
async fn r50_the_replica_that_was_not_restored_becomes_the_source() {
    for (restored, intact) in [(kiki(), lala()), (lala(), kiki())] {
        let mut config = mirrored(3, 2, |_| {});
        let disk = config.groups.get_mut(&"web".into()).unwrap().resources.get_mut(&VOLUME.into()).unwrap();
        (disk.on_start_failure.retries, disk.on_start_failure.failovers) = (1, 1);
        let cluster = form(config).await;
        cluster.until_online("web", &[kiki()]).await;
        until_good(&cluster, &["kiki", "lala"]).await;
        cluster.disks().write(&kiki(), VOLUME, 3, 42).await.unwrap();
        propose(&cluster, &lala(), Command::StopGroup { group: "web".into(), force: false }).await;
        cluster.until("it has stopped", |state| state.owned_by(&kiki()).count() == 0).await;
        cluster.disks().restore(&restored, VOLUME);
        propose(&cluster, &lala(), Command::StartGroup { group: "web".into(), on: None }).await;
        cluster.until_online("web", &[intact]).await;
        until_good(&cluster, &["kiki", "lala"]).await;
        assert_eq!([kiki(), lala()].map(|server| cluster.disks().blocks(&server, VOLUME)[3]), [42, 42]);
    }
}
