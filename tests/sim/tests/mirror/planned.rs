//! Planned work: moves, stops and changes of the configuration.

use super::*;

/// A switchover closes the volume cleanly, so no resync is needed.
#[tokio::test(start_paused = true)]
async fn a_move_closes_and_opens_and_copies_nothing() {
    let (cluster, client) = served().await;
    move_to(&cluster, &kiki(), &lala()).await;
    cluster.until_online("web", &[lala()]).await;
    client.check();
    client.await_progress().await;
    client.check();
    until_good(&cluster, &["kiki", "lala"]).await;
    let view = cluster.node(&lala()).unwrap().mirrors().view(&VOLUME.into()).unwrap();
    assert_eq!((view.path.unwrap().role, view.disk), (Role::Primary, DiskState::UpToDate));
    let view = cluster.node(&kiki()).unwrap().mirrors().view(&VOLUME.into()).unwrap();
    assert_eq!((view.path.unwrap().role, view.disk), (Role::Secondary, DiskState::UpToDate));
    cluster.assert_one_owner_at_a_time();
}

/// The primary is lost at any moment of a move, and an up-to-date replica always takes over.
#[tokio::test(start_paused = true)]
async fn r52_a_primary_that_is_lost_during_a_replica_move_has_a_successor() {
    for delay in [0, 5, 20, 100, 500, 5000].map(Duration::from_millis) {
        let (cluster, client) = served().await;
        let mut config = mirrored(3, 3, |_| {});
        let newcomer = config.groups.get_mut(&"web".into()).unwrap().servers.swap_remove(2);
        config.groups.get_mut(&"web".into()).unwrap().servers[1] = newcomer.clone();
        propose(&cluster, &kiki(), Command::SetConfig { config }).await;
        tokio::time::sleep(delay).await; // selects the phase of the move in which kiki is lost
        assert!(volume(&cluster.newest()).unwrap().good.len() >= 2, "after {delay:?}");
        cluster.kill_machine(&kiki()).await;
        cluster.until_online("web", &[lala(), newcomer.clone()]).await;
        client.await_progress().await;
        client.check();
        cluster.boot(&kiki()).await;
        until_good(&cluster, &["kiki", newcomer.as_str()]).await;
        cluster.until_online("web", &[kiki(), newcomer]).await;
        client.await_progress().await;
        client.check();
    }
}

/// A replica's server changes its address while the volume is open, and is reached at the new one.
#[tokio::test(start_paused = true)]
async fn a_replica_is_called_at_its_servers_current_address() {
    let (cluster, client) = served().await;
    let mut config = mirrored(3, 2, |_| {});
    let addresses = &mut config.servers.get_mut(&lala()).unwrap().addresses;
    addresses.insert("inter".into(), [127, 99, 0, 2].into());
    let before = cluster.disks().resynced();
    propose(&cluster, &kiki(), Command::SetConfig { config }).await;
    client.await_progress().await;
    // Its replica was reopened at the new address and is in sync again.
    until("a copy that is in step", || {
        let view = cluster.node(&kiki()).and_then(|node| node.mirrors().view(&VOLUME.into()));
        let peers = view.and_then(|view| view.path).map(|path| path.peers).unwrap_or_default();
        cluster
            .disks()
            .at(&lala(), VOLUME)
            .iter()
            .any(|address| address.ip() == IpAddr::from([127, 99, 0, 2]))
            && peers.iter().any(|peer| peer.server == lala() && peer.link == LinkState::Connected)
    })
    .await;
    until_good(&cluster, &["kiki", "lala"]).await;
    println!("{} blocks were copied", cluster.disks().resynced() - before);
    client.await_progress().await;
    cluster.kill_machine(&kiki()).await;
    cluster.until_online("web", &[lala()]).await;
    client.check();
}

/// A volume is closed when its group stops, and reopened without a resync.
#[tokio::test(start_paused = true)]
async fn a_stopped_group_closes_its_volume() {
    let cluster = form(mirrored(2 + 1, 2, |_| {})).await;
    cluster.until_online("web", &[kiki()]).await;
    until_good(&cluster, &["kiki", "lala"]).await;
    let at_first = cluster.disks().resynced(); // all of it, if one server was there before the other
    propose(&cluster, &lala(), Command::StopGroup { group: "web".into(), force: false }).await;
    cluster
        .until("it is closed", |state| {
            volume(state).is_some_and(|volume| volume.owner.is_none())
                && state.groups[&"web".into()].ownership.value.owner.is_none()
        })
        .await;
    assert!(cluster.disks().devices(VOLUME).is_empty());
    propose(&cluster, &lala(), Command::StartGroup { group: "web".into(), on: None }).await;
    cluster.until_online("web", &servers(&["kiki", "lala"])).await;
    assert_eq!(cluster.disks().resynced(), at_first, "nothing is copied");
}

/// A new mirror, a move and a requested rebuild raise no monitor error, but a cut link does.
#[tokio::test(start_paused = true)]
async fn planned_work_raises_no_error() {
    fn has_raised_error(state: &State) -> bool {
        state.alerts.kept.iter().any(|alert| alert.kind == "monitor-error")
    }
    async fn assert_no_error(cluster: &TestCluster, work: &str) {
        until_good(cluster, &["kiki", "lala"]).await;
        tokio::time::sleep(Duration::from_secs(15)).await; // every monitor probes again
        let state = cluster.newest();
        assert!(!has_raised_error(&state), "{work}: {:?}", state.alerts.kept);
        for server in [kiki(), lala()] {
            for monitor in ["mdw1", "mdnw1"] {
                let report = &state.monitors[&monitor.into()].reports[&server].value;
                assert_eq!(report.state, MonitorState::Normal, "{work}: {monitor} on {server}");
            }
        }
    }

    let cluster = form(config(3, DETECT)).await;
    cluster.until("alerts are recorded", |state| state.level() == KNOWN).await;
    propose(&cluster, &kiki(), Command::StopGroup { group: "web".into(), force: false }).await;
    cluster.until("it is stopped", |state| state.groups[&"web".into()].ownership.value.owner.is_none()).await;
    let mut config = mirrored(3, 2, |disk| disk.initial = InitialCopy::Copy);
    config.monitors.extend(mirror_monitors(&config.groups, &config.monitors));
    propose(&cluster, &kiki(), Command::SetConfig { config }).await;
    propose(&cluster, &kiki(), Command::StartGroup { group: "web".into(), on: Some(kiki()) }).await;
    assert_no_error(&cluster, "a new mirror").await;

    cluster.move_to("web", &lala()).await;
    assert_no_error(&cluster, "a move").await;

    let before = cluster.disks().resynced();
    let request = ResyncRequest::Rebuild { peer: kiki(), full: true, discard: false };
    cluster.node(&lala()).unwrap().mirrors().wish(&VOLUME.into(), request).unwrap();
    until("everything is copied", || cluster.disks().resynced() - before >= BLOCKS as u64).await;
    assert_no_error(&cluster, "a rebuild").await;

    cluster.cut_network("inter");
    cluster.until("a monitor reports the cut link", has_raised_error).await;
}

/// The set grows to three, has its primary replaced, and shrinks again, under a client.
#[tokio::test(start_paused = true)]
async fn r52_replicas_are_added_replaced_and_removed_without_a_loss_of_redundancy() {
    let cluster = form(mirrored(4, 2, |_| {})).await;
    cluster.until("the newest level", |state| state.level() == KNOWN).await;
    cluster.until_online("web", &[kiki()]).await;
    until_good(&cluster, &["kiki", "lala"]).await;
    let client = Client::start(&cluster);
    let all = mirrored(4, 4, |_| {}).groups[&"web".into()].servers.clone();
    for wanted in [&all[..3], &all[1..], &all[2..]] {
        let promised = volume(&cluster.newest()).unwrap().good.len().min(wanted.len());
        let mut config = mirrored(4, 2, |_| {});
        config.groups.get_mut(&"web".into()).unwrap().servers = wanted.to_vec();
        propose(&cluster, &kiki(), Command::SetConfig { config }).await;
        let is_done = |state: &State| {
            let facts = volume(state).unwrap();
            assert!(facts.good.len() >= promised, "{:?} on the way to {wanted:?}", facts.good);
            facts.good == wanted.iter().cloned().collect() && facts.owner.is_some()
        };
        cluster.until("the new set", is_done).await;
        cluster.until_online("web", wanted).await;
        client.await_progress().await;
        client.check();
    }
    cluster.assert_one_owner_at_a_time();
}
