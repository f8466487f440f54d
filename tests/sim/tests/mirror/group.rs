//! A group with two volumes keeps, or regains, a server that is up to date in both (R51).

use super::*;

const LOG: &str = "log";

fn with_log(copies: usize, initial: InitialCopy) -> ClusterConfig {
    let mut config = mirrored(3, copies, |_| {});
    let mut disk = MirrorDiskConfig::of("/log".into(), "/log-meta".into());
    disk.initial = initial;
    let disk = ResourceConfig::of(ResourceKind::MirrorDisk(disk));
    config.groups.get_mut(&"web".into()).unwrap().resources.insert(LOG.into(), disk);
    config
}

async fn until_log_good(cluster: &TestCluster, names: &[&str]) {
    let is_so = |state: &State| {
        state.volumes.get(&VolumeName::from(LOG)).is_some_and(|it| it.value.good == set(names))
    };
    cluster.until(&format!("the log is up to date on {names:?}"), is_so).await;
}

async fn served_with_log() -> (Arc<TestCluster>, Client) {
    let (cluster, client) = served().await;
    cluster.until("the newest level", |state| state.level() == KNOWN).await;
    propose(&cluster, &kiki(), Command::SetConfig { config: with_log(2, InitialCopy::KnownEqual) }).await;
    until("the log has a device", || cluster.disks().devices(LOG) == [kiki()]).await;
    until_log_good(&cluster, &["kiki", "lala"]).await;
    cluster.disks().write(&kiki(), LOG, 3, 42).await.unwrap();
    (cluster, client)
}

async fn partly_diskless() -> (Arc<TestCluster>, Client) {
    let (cluster, client) = served_with_log().await;
    cluster.disks().fail_disk(&kiki(), LOG);
    cluster.disks().write(&kiki(), LOG, 3, 42).await.unwrap();
    client.await_progress().await;
    (cluster, client)
}

/// A drive has failed on each server, and the group serves on.
async fn split() -> (Arc<TestCluster>, Client) {
    let (cluster, client) = partly_diskless().await;
    let starts = cluster.machine(&kiki()).starts();
    cluster.disks().fail_disk(&lala(), VOLUME);
    until_good(&cluster, &["kiki"]).await;
    wait_for_decisions(&cluster).await;
    continues_on(&kiki(), &cluster, &client).await;
    assert_eq!(cluster.machine(&kiki()).starts(), starts);
    (cluster, client)
}

async fn continues_on(server: &ServerName, cluster: &TestCluster, client: &Client) {
    cluster.until_online("web", std::slice::from_ref(server)).await;
    client.await_progress().await;
    client.check();
    assert_eq!(cluster.disks().read(server, LOG, 3), Some(42));
}

async fn stop(cluster: &TestCluster) {
    propose(cluster, &lala(), Command::StopGroup { group: "web".into(), force: false }).await;
    cluster.until("it has stopped", |state| state.owned_by(&kiki()).count() == 0).await;
}

async fn start(cluster: &TestCluster) {
    propose(cluster, &lala(), Command::StartGroup { group: "web".into(), on: None }).await;
}

#[tokio::test(start_paused = true)]
async fn r51_a_lost_secondary_stops_no_group_with_working_drives() {
    let (cluster, client) = served_with_log().await;
    let starts = cluster.machine(&kiki()).starts();
    cluster.cut_network("inter");
    until_log_good(&cluster, &["kiki"]).await;
    continues_on(&kiki(), &cluster, &client).await;
    assert_eq!(cluster.machine(&kiki()).starts(), starts);
}

#[tokio::test(start_paused = true)]
async fn r51_the_last_complete_server_takes_over_while_the_link_is_cut() {
    for node_restarts in [false, true] {
        let (cluster, client) = partly_diskless().await;
        if node_restarts {
            cluster.kill_node(&kiki()).await;
        }
        cluster.cut_network("inter");
        if node_restarts {
            cluster.boot(&kiki()).await;
        }
        continues_on(&lala(), &cluster, &client).await;
    }
}

#[tokio::test(start_paused = true)]
async fn r51_the_last_complete_server_stays_so_while_it_is_down() {
    let (cluster, client) = partly_diskless().await;
    cluster.kill_machine(&lala()).await;
    tokio::time::sleep(NO_SERVER_DELAY).await; // in which kiki retries the start
    assert_eq!(volume(&cluster.newest()).unwrap().good, set(&["kiki", "lala"]));
    cluster.boot(&lala()).await;
    continues_on(&lala(), &cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn r51_a_drive_that_fails_after_the_other_volume_has_lost_its_peer_needs_no_force() {
    let (cluster, client) = served_with_log().await;
    cluster.node(&kiki()).unwrap().mirrors().wish(&VOLUME.into(), ResyncRequest::Pause).unwrap();
    cluster.disks().end_path(&lala(), VOLUME);
    until_good(&cluster, &["kiki"]).await;
    client.await_progress().await;
    cluster.disks().fail_disk(&kiki(), LOG);
    cluster.cut_network("inter");
    until_log_good(&cluster, &["lala"]).await;
    cluster.kill_machine(&kiki()).await;
    cluster.heal();
    cluster.boot(&kiki()).await;
    continues_on(&lala(), &cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn r51_a_split_group_starts_on_the_server_whose_drive_is_repaired() {
    for (server, disk) in [(kiki(), LOG), (lala(), VOLUME)] {
        let (cluster, client) = split().await;
        stop(&cluster).await;
        start(&cluster).await;
        cluster.node(&server).unwrap().mirrors().repair_replica(&disk.into()).await.unwrap();
        continues_on(&server, &cluster, &client).await;
    }
}

#[tokio::test(start_paused = true)]
async fn r51_a_requested_rebuild_of_the_last_complete_server_stops_nothing() {
    let (cluster, client) = partly_diskless().await;
    let before = cluster.disks().resynced();
    let rebuild = ResyncRequest::Rebuild { peer: lala(), full: true, discard: false };
    cluster.node(&kiki()).unwrap().mirrors().wish(&VOLUME.into(), rebuild).unwrap();
    until("all is copied", || cluster.disks().resynced() >= before + BLOCKS as u64).await;
    until_good(&cluster, &["kiki", "lala"]).await;
    continues_on(&kiki(), &cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn r51_a_disk_that_is_added_to_a_diskless_primary_reaches_the_peer_after_an_interruption() {
    let (cluster, client) = served().await;
    cluster.disks().fail_disk(&kiki(), VOLUME);
    until_good(&cluster, &["lala"]).await;
    cluster.kill_node(&lala()).await; // so it does not open the new disk
    propose(&cluster, &kiki(), Command::SetConfig { config: with_log(2, InitialCopy::Mkfs) }).await;
    until("the log has a device", || cluster.disks().devices(LOG) == [kiki()]).await;
    cluster.disks().write(&kiki(), LOG, 3, 42).await.unwrap();
    cluster.cut_network("inter");
    cluster.boot(&lala()).await;
    until("the device is gone", || cluster.disks().devices(VOLUME).is_empty()).await;
    wait_for_decisions(&cluster).await;
    until_log_good(&cluster, &["kiki"]).await;
    cluster.heal();
    continues_on(&lala(), &cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn r51_a_drive_and_the_link_fail_during_a_replica_move() {
    for delay in [0, 20, 100, 500].map(Duration::from_millis) {
        let (cluster, client) = served_with_log().await;
        let mut config = with_log(3, InitialCopy::KnownEqual);
        let servers = &mut config.groups.get_mut(&"web".into()).unwrap().servers;
        let others = [servers.remove(1), servers[1].clone()];
        propose(&cluster, &kiki(), Command::SetConfig { config }).await;
        tokio::time::sleep(delay).await; // selects the phase of the move
        cluster.disks().fail_disk(&kiki(), LOG);
        cluster.disks().write(&kiki(), LOG, 3, 42).await.unwrap();
        cluster.cut_network("inter");
        cluster.until_online("web", &others).await;
        continues_on(&cluster.disks().devices(LOG)[0], &cluster, &client).await;
    }
}

#[tokio::test(start_paused = true)]
async fn r51_one_lost_stream_to_the_last_complete_server_stops_nothing() {
    let (cluster, client) = partly_diskless().await;
    let starts = cluster.machine(&kiki()).starts();
    for is_replaced in [false, true, false] {
        cluster.disks().end_path(&lala(), VOLUME);
        if is_replaced {
            cluster.disks().replace_disk(&lala(), VOLUME);
        }
        client.await_progress().await;
        assert_eq!(cluster.disks().devices(VOLUME), [kiki()]);
        until_good(&cluster, &["kiki", "lala"]).await;
        continues_on(&kiki(), &cluster, &client).await;
    }
    wait_for_decisions(&cluster).await;
    assert_eq!(cluster.machine(&kiki()).starts(), starts);
}

#[tokio::test(start_paused = true)]
async fn r51_streams_that_fail_one_after_the_other_count_as_a_cut_link() {
    let (cluster, client) = partly_diskless().await;
    cluster.disks().end_path(&lala(), VOLUME);
    tokio::time::sleep(DETECT / 4).await; // the keepalive interval
    cluster.cut_network("inter");
    continues_on(&lala(), &cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn r27_new_settings_wait_while_a_diskless_primary_needs_the_replica() {
    let (cluster, client) = served().await;
    cluster.disks().fail_disk(&kiki(), VOLUME);
    until_good(&cluster, &["lala"]).await;
    client.await_progress().await;
    let config = mirrored(3, 2, |disk| disk.peer_timeout *= 2);
    propose(&cluster, &kiki(), Command::SetConfig { config }).await;
    wait_for_decisions(&cluster).await;
    client.await_progress().await;
    assert_eq!(cluster.disks().devices(VOLUME), [kiki()]);
    client.check();
}

#[tokio::test(start_paused = true)]
async fn r51_an_offline_resync_waits_for_the_end_of_a_maintenance_and_ends_with_the_lease() {
    let (cluster, _client) = split().await;
    let is_source = || {
        let path = cluster.node(&kiki()).and_then(|node| node.mirrors().view(&VOLUME.into())?.path);
        path.is_some_and(|path| path.role == Role::Primary)
    };
    stop(&cluster).await;
    propose(&cluster, &lala(), Command::BeginMaintenance { group: "web".into(), until: None }).await;
    cluster.disks().end_path(&kiki(), VOLUME); // in case it has begun
    tokio::time::sleep(NO_SERVER_DELAY).await; // several attempts would be due
    assert!(!is_source());
    propose(&cluster, &lala(), Command::EndMaintenance { group: "web".into() }).await;
    until("it is open offline", is_source).await;
    for server in &servers(&["lala", "mimi"]) {
        cluster.kill_machine(server).await;
    }
    until("it is closed", || !is_source()).await;
}
