//! The loss of a server or of the replication link.

use super::*;

/// The owner dies during writes. The other replica has every acknowledged write and continues alone. The
/// first returns through a partial resync and may take over again.
#[tokio::test(start_paused = true)]
async fn r25_r28_acknowledged_writes_survive_every_failover() {
    let (cluster, mut client) = served().await;

    cluster.kill_machine(&kiki()).await;
    cluster.until_online("web", &[lala()]).await;
    client.check();
    client.await_progress().await;
    until_good(&cluster, &["lala"]).await;

    // Back in sync, then absent while a few blocks are written: only those are copied.
    cluster.boot(&kiki()).await;
    until_good(&cluster, &["kiki", "lala"]).await;
    client.rest(true).await;
    cluster.kill_machine(&kiki()).await;
    until_good(&cluster, &["lala"]).await;
    for block in 10..15 {
        let value = client.number.fetch_add(1, Ordering::Relaxed) + 1;
        cluster.disks().write(&lala(), VOLUME, block, value).await.unwrap();
        client.acked_and_tried.lock().unwrap().insert(block, (value, value));
    }
    let before = cluster.disks().resynced();
    cluster.boot(&kiki()).await;
    until_good(&cluster, &["kiki", "lala"]).await;
    let copied = cluster.disks().resynced() - before;
    assert_eq!(copied, 5, "blocks that were written meanwhile");
    client.rest(false).await;
    client.await_progress().await;

    cluster.kill_machine(&lala()).await;
    cluster.until_online("web", &[kiki()]).await;
    client.check();
    assert!(client.acknowledged() > 0);
}

/// Only the replication link is cut. Writes pause until the registry marks the other replica outdated. The
/// group stays, and the replica later resyncs.
#[tokio::test(start_paused = true)]
async fn r26_r29_a_cut_mirror_link_outdates_the_other_replica_before_the_next_ack() {
    let (cluster, client) = served().await;
    cluster.cut_network("inter");
    until_good(&cluster, &["kiki"]).await;
    client.await_progress().await;
    assert_eq!(cluster.disks().devices(VOLUME), [kiki()]);
    let view = cluster.node(&lala()).unwrap().mirrors().view(&VOLUME.into()).unwrap();
    assert_eq!(view.disk, DiskState::Outdated);
    cluster.heal();
    until_good(&cluster, &["kiki", "lala"]).await;
    client.await_progress().await;
    cluster.kill_machine(&kiki()).await;
    cluster.until_online("web", &[lala()]).await;
    client.check();
}

/// An upgrade that skips a version: the peer refuses the connection, the group continues on its own replica,
/// and an alert names the server to upgrade. After that upgrade both replicas are in sync.
#[tokio::test(start_paused = true)]
async fn r28_a_peer_without_a_common_version_is_put_out_and_comes_back_with_its_upgrade() {
    let (cluster, client) = served().await;
    cluster.kill_machine(&kiki()).await;
    cluster.until_online("web", &[lala()]).await;
    until_good(&cluster, &["lala"]).await;
    let (mut heard, events) = (cluster.node(&lala()).unwrap().events(), Arc::new(Mutex::new(Vec::new())));
    let sink = events.clone();
    let listening = tokio::spawn(async move {
        while let Ok(event) = heard.recv().await {
            sink.lock().unwrap().push((event.kind, event.text));
        }
    });
    cluster.disks().install(&lala(), WireVersions { oldest: 2, newest: 3 });
    cluster.disks().install(&kiki(), WireVersions::only(1));
    cluster.boot(&kiki()).await;
    let refused = |kind: &str, text: &str| {
        let parts = ["TSK-1830", "versions 2 to 3", "kiki version 1: upgrade kiki"];
        kind == "mirror-refused" && parts.iter().all(|part| text.contains(part))
    };
    until("lala says whom to upgrade", || {
        events.lock().unwrap().iter().any(|(kind, text)| refused(kind, text))
    })
    .await;
    client.await_progress().await;
    assert_eq!(volume(&cluster.node(&lala()).unwrap().state()).unwrap().good, set(&["lala"]));
    cluster.disks().install(&kiki(), WireVersions { oldest: 1, newest: 2 });
    until_good(&cluster, &["kiki", "lala"]).await;
    listening.abort();
    cluster.kill_machine(&lala()).await;
    cluster.until_online("web", &[kiki()]).await;
    client.check();
}

/// The server with the in-sync replica dies while the other is outdated. The group waits and reports why; an
/// operator can force it to use the outdated replica.
#[tokio::test(start_paused = true)]
async fn r40_a_group_waits_for_the_server_that_has_the_good_replica() {
    let (cluster, client) = served().await;
    cluster.cut_network("inter");
    until_good(&cluster, &["kiki"]).await;
    client.await_progress().await;
    cluster.kill_machine(&kiki()).await;
    cluster.heal();
    tokio::time::sleep(NO_SERVER_DELAY).await; // in paused time: the group first waits for kiki
    cluster
        .until("kiki is gone", |state| {
            state.groups[&"web".into()].ownership.value.owner.is_none()
                && state.presence(&kiki()).is_some_and(|presence| !presence.up)
        })
        .await;
    // A start request does not change that.
    let started = Command::StartGroup { group: "web".into(), on: None };
    let by = Author::Operator("twin".into());
    let _accepted_or_not = cluster.node(&lala()).unwrap().propose(by, started, None, Vec::new()).await;
    wait_for_decisions(&cluster).await;
    assert!(cluster.disks().devices(VOLUME).is_empty(), "an outdated copy was opened");
    assert_eq!(online_on(&cluster.node(&lala()).unwrap().state(), "web"), None);

    cluster.boot(&kiki()).await;
    cluster.until_online("web", &[kiki()]).await;
    client.check();
    until_good(&cluster, &["kiki", "lala"]).await;
}

/// An operator forces an outdated replica open. The formerly in-sync one is reported as diverged on its
/// return, and is overwritten only after a second command.
#[tokio::test(start_paused = true)]
async fn r35_force_opens_an_old_replica_and_overwriting_the_other_needs_confirmation() {
    let (cluster, client) = served().await;
    cluster.cut_network("inter");
    until_good(&cluster, &["kiki"]).await;
    client.await_progress().await;
    drop(client);
    cluster.kill_machine(&kiki()).await;
    cluster.heal();
    tokio::time::sleep(NO_SERVER_DELAY).await; // in paused time: the group first waits for kiki
    cluster.until("kiki is gone", |state| state.groups[&"web".into()].ownership.value.owner.is_none()).await;
    let force = Command::Volume { volume: VOLUME.into(), command: VolumeCommand::Force { server: lala() } };
    let operator = || Author::Operator("twin".into());
    let node = cluster.node(&lala()).unwrap();
    let forced = node.propose(operator(), force.clone(), None, Vec::new()).await;
    assert!(forced.is_ok(), "{forced:?}");
    cluster.until_online("web", &[lala()]).await;
    let client = Client::start(&cluster);
    client.await_progress().await;
    client.check();
    let events = Arc::new(Mutex::new(Vec::new()));
    let (mut heard, sink) = (node.events(), events.clone());
    let listening = tokio::spawn(async move {
        while let Ok(event) = heard.recv().await {
            sink.lock().unwrap().push(event.kind);
        }
    });
    cluster.boot(&kiki()).await;
    until("lala says that they diverged", || events.lock().unwrap().iter().any(|k| k == "mirror-diverged"))
        .await;
    assert_eq!(volume(&node.state()).unwrap().good, set(&["lala"]));
    let request = ResyncRequest::Rebuild { peer: kiki(), full: false, discard: true };
    node.mirrors().wish(&VOLUME.into(), request).unwrap();
    until_good(&cluster, &["kiki", "lala"]).await;
    listening.abort();
    cluster.kill_machine(&lala()).await;
    cluster.until_online("web", &[kiki()]).await;
    client.check();
}

/// Three replicas: the volume survives the loss of one, and then of another.
#[tokio::test(start_paused = true)]
async fn three_replicas_are_lost_one_after_the_other() {
    let cluster = form(mirrored(5, 3, |_| {})).await;
    cluster.until_online("web", &[kiki()]).await;
    until_good(&cluster, &["kiki", "lala", "mimi"]).await;
    let client = Client::start(&cluster);
    client.await_progress().await;
    let copied_before = cluster.disks().resynced();
    cluster.kill_machine(&kiki()).await;
    cluster.until_online("web", &servers(&["lala", "mimi"])).await;
    client.check();
    until_good(&cluster, &["lala", "mimi"]).await;
    assert!(
        cluster.disks().resynced() - copied_before < BLOCKS as u64,
        "R62: the survivors were compared in full"
    );
    client.await_progress().await;
    let first = cluster.disks().devices(VOLUME)[0].clone();
    cluster.kill_machine(&first).await;
    let last = if first == lala() { "mimi" } else { "lala" };
    cluster.until_online("web", &servers(&[last])).await;
    client.check();
    until_good(&cluster, &[last]).await;
    cluster.boot(&kiki()).await;
    cluster.boot(&first).await;
    until_good(&cluster, &["kiki", "lala", "mimi"]).await;
    client.await_progress().await;
    client.check();
}

/// An isolated owner writes nothing after its lease expires, and acknowledges nothing that it could not
/// commit.
#[tokio::test(start_paused = true)]
async fn r31_an_owner_that_is_cut_off_acknowledges_nothing_that_the_next_one_lacks() {
    let (cluster, client) = served().await;
    cluster.isolate(&[kiki()]);
    cluster.until_online("web", &[lala()]).await;
    client.check();
    client.await_progress().await;
    cluster.kill_node(&kiki()).await; // as its guard does
    cluster.heal();
    cluster.boot(&kiki()).await;
    until_good(&cluster, &["kiki", "lala"]).await;
    client.check();
    cluster.assert_one_owner_at_a_time();
}
