//! Restarts of the mirror actor, the node and the data path.

use super::*;

/// Restarting the volume's actor does not close the volume: the device stays, and writes go on.
#[tokio::test(start_paused = true)]
async fn a_restarted_mirror_actor_adopts_the_open_volume() {
    let (cluster, client) = served().await;
    let starts = cluster.machine(&kiki()).starts();
    let node = cluster.node(&kiki()).unwrap();
    let epoch = volume(&node.state()).unwrap().epoch;
    node.parts().mirrors.actor(&VOLUME.into()).unwrap().kill();
    cluster.until("it is opened once more", |state| volume(state).unwrap().epoch > epoch).await;
    client.await_progress().await;
    until_good(&cluster, &["kiki", "lala"]).await;
    assert_eq!(cluster.machine(&kiki()).starts(), starts, "no resource is restarted");
    client.check();
    cluster.kill_machine(&kiki()).await;
    cluster.until_online("web", &[lala()]).await;
    client.check();
}

#[tokio::test(start_paused = true)]
async fn r46_a_new_node_adopts_the_open_volume_and_restarts_nothing() {
    for peer_is_cut_off in [false, true] {
        let (cluster, client) = served().await;
        let (starts, before) = (cluster.machine(&kiki()).starts(), cluster.node(&kiki()).unwrap().state());
        for server in [kiki(), lala(), kiki()] {
            if peer_is_cut_off {
                cluster.disks().end_path(&lala(), VOLUME);
            }
            cluster.kill_node(&server).await;
            cluster.boot(&server).await;
            client.await_progress().await;
            until_good(&cluster, &["kiki", "lala"]).await;
            // The previous node's lease expires meanwhile.
            tokio::time::sleep(2 * DETECT).await;
        }
        assert_eq!(cluster.machine(&kiki()).starts(), starts, "no resource is restarted");
        let after = cluster.node(&kiki()).unwrap().state();
        assert!(peer_is_cut_off || volume(&after).unwrap().epoch == volume(&before).unwrap().epoch);
        cluster.kill_machine(&kiki()).await;
        cluster.until_online("web", &[lala()]).await;
        client.check();
    }
}

/// A crashed data path is reopened and the node survives; the resource restarts or fails over.
#[tokio::test(start_paused = true)]
async fn a_data_path_that_has_ended_is_opened_again() {
    let (cluster, client) = served().await;
    let incarnation = |state: &State| state.presence(&kiki()).map(|presence| presence.incarnation);
    let before = incarnation(&cluster.node(&kiki()).unwrap().state());
    cluster.disks().end_path(&kiki(), VOLUME);
    client.await_progress().await;
    client.check();
    until_good(&cluster, &["kiki", "lala"]).await;
    // A secondary's, too.
    let primary = cluster.disks().devices(VOLUME)[0].clone();
    let other = if primary == kiki() { lala() } else { kiki() };
    cluster.disks().end_path(&other, VOLUME);
    client.await_progress().await;
    until_good(&cluster, &["kiki", "lala"]).await;
    client.check();
    let after = incarnation(&cluster.node(&primary).unwrap().state());
    assert_eq!(after, before, "the node is not restarted");
    cluster.kill_machine(&primary).await;
    cluster.until_online("web", &[other]).await;
    client.check();
}
