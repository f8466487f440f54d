//! With `min_replicas = 2`, no write is acknowledged by one replica, and the group returns by itself (R63).

use tasuki_core::{
    ids::GroupName,
    incidents::{Cause, describe},
    internal::{
        added_keys::{AddedKeys as _, ResourceKeys},
        verdict::assess_groups,
    },
    time::WallTime,
    verdict::{EvidenceKind, Observer},
};

use super::*;

/// Simulated time in which nothing may happen: longer than `peer_timeout`, and than any restart or failover after it.
const LONG_OUTAGE: Duration = Duration::from_secs(40);

fn with_minimum(replicas: usize, min_replicas: usize) -> ClusterConfig {
    let mut config = mirrored(3, replicas, |_| {});
    let keys = ResourceKeys { min_replicas: Some(min_replicas).filter(|it| *it > 1), ..Default::default() };
    keys.store(&mut config.types, VOLUME);
    config
}

async fn served_with_minimum(replicas: usize) -> (Arc<TestCluster>, Client) {
    let (cluster, client) = served().await;
    cluster.until("the newest level", |state| state.level() == KNOWN).await;
    propose(&cluster, &kiki(), Command::SetConfig { config: with_minimum(replicas, 2) }).await;
    cluster.until("all replicas", |state| volume(state).is_some_and(|it| it.good.len() == replicas)).await;
    client.await_progress().await;
    (cluster, client)
}

fn third() -> ServerName {
    tasuki_sim::fake::name(2)
}

/// Fails if a write is acknowledged within `time`.
async fn assert_no_progress(client: &Client, time: Duration) {
    let acknowledged =
        || client.acked_and_tried.lock().unwrap().values().map(|(number, _)| *number).max().unwrap();
    let before = acknowledged();
    tokio::time::sleep(time).await;
    assert_eq!(acknowledged(), before);
}

async fn serves_again(cluster: &TestCluster, client: &Client) {
    client.await_progress().await;
    client.check();
    cluster.until("it is online", |state| online_on(state, "web").is_some()).await;
    cluster.assert_one_owner_at_a_time();
}

fn evidence(cluster: &TestCluster) -> EvidenceKind {
    let observer = Observer::new(kiki(), WallTime(0));
    assess_groups(&cluster.newest(), &observer)[&GroupName::from("web")]
}

fn has_alert(state: &State) -> bool {
    state.alerts.lasting.iter().any(|condition| condition.kind == "mirror-too-few-replicas")
}

fn problem(cluster: &TestCluster) -> String {
    let owner = volume(&cluster.newest()).unwrap().owner.clone().unwrap();
    cluster.node(&owner).unwrap().mirrors().view(&VOLUME.into()).unwrap().problem.unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn r63_a_pair_stops_without_its_secondary_and_returns_with_it() {
    let (cluster, client) = served_with_minimum(2).await;
    cluster.kill_machine(&lala()).await;
    assert_no_progress(&client, Duration::from_secs(5)).await;
    assert_eq!(problem(&cluster), "TSK-1873: writes are blocked: min_replicas is 2, and replicas in sync: 1");
    assert_no_progress(&client, LONG_OUTAGE).await;
    assert_eq!(problem(&cluster), "TSK-1873: the start waits: min_replicas is 2, and replicas in sync: 1");
    assert_eq!(cluster.online("web"), None);
    assert_eq!(
        volume(&cluster.newest()).unwrap().good,
        set(&["kiki", "lala"]),
        "lala lacks no acknowledged write"
    );
    cluster.boot(&lala()).await;
    serves_again(&cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_a_needed_secondary_is_one_incident_and_one_alert_until_it_returns() {
    let (cluster, client) = served_with_minimum(2).await;
    let raised_and_resolved = || {
        let state = cluster.newest();
        let alerts = state.alerts.kept.iter().filter(|alert| alert.kind == "mirror-too-few-replicas");
        alerts.map(|alert| alert.over).collect::<Vec<_>>()
    };
    cluster.kill_machine(&lala()).await;
    assert_no_progress(&client, LONG_OUTAGE).await;
    assert_eq!(raised_and_resolved(), [false]);
    let state = cluster.newest();
    let [incident] = state.incidents.all().collect::<Vec<_>>()[..] else { panic!("{:#?}", state.incidents) };
    assert_eq!((&incident.cause, incident.down), (&Cause::ServerLost { server: lala() }, 1));
    assert!(describe(&state, incident, WallTime(0)).next.contains("min_replicas"));
    let outage = state.incidents.outages().last().unwrap();
    assert!(outage.since.0 - incident.since.0 < 3000, "the outage includes the blocked writes: {outage:?}");

    cluster.boot(&lala()).await;
    serves_again(&cluster, &client).await;
    cluster.until("the alert is resolved", |state| !has_alert(state)).await;
    assert_eq!(raised_and_resolved(), [false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_writes_nothing_outlasts_the_reboot_of_its_secondary() {
    let (cluster, mut client) = served_with_minimum(2).await;
    let starts = cluster.machine(&kiki()).starts();
    client.rest(true).await;
    cluster.kill_machine(&lala()).await;
    tokio::time::sleep(LONG_OUTAGE).await; // in which the service must not be stopped
    client.check();
    assert!(has_alert(&cluster.newest()));
    assert_eq!(evidence(&cluster), EvidenceKind::TooFewReplicas);
    cluster.boot(&lala()).await;
    until("the secondary is in sync", || problem(&cluster).is_empty()).await;
    client.rest(false).await;
    serves_again(&cluster, &client).await;
    cluster.until("the alert is resolved", |state| !has_alert(state)).await;
    assert_eq!(cluster.machine(&kiki()).starts(), starts);
}

#[tokio::test(start_paused = true)]
async fn r63_the_first_write_after_a_quiet_time_gets_the_whole_timeout_and_then_fails() {
    let (cluster, mut client) = served_with_minimum(2).await;
    client.rest(true).await;
    cluster.kill_machine(&lala()).await;
    tokio::time::sleep(LONG_OUTAGE).await; // which must not count towards the write's timeout
    client.rest(false).await;
    assert_no_progress(&client, Duration::from_secs(8)).await;
    assert_eq!(cluster.disks().devices(VOLUME), [kiki()]);
    assert_no_progress(&client, LONG_OUTAGE).await;
    assert_eq!(evidence(&cluster), EvidenceKind::AwaitsReplicas);
}

/// Only a restart outdates the blank replica, so that it can be resynced.
#[tokio::test(start_paused = true)]
async fn a_service_that_writes_nothing_does_not_keep_a_blank_secondary_waiting() {
    let (cluster, mut client) = served_with_minimum(2).await;
    client.rest(true).await;
    cluster.kill_machine(&lala()).await;
    cluster.disks().replace_disk(&lala(), VOLUME);
    cluster.boot(&lala()).await;
    until("the blank replica is resynced", || {
        cluster.disks().blocks(&lala(), VOLUME) == cluster.disks().blocks(&kiki(), VOLUME)
    })
    .await;
}

/// Such a replica is not opened while the registry relies on it (R50).
#[tokio::test(start_paused = true)]
async fn r63_a_secondary_that_returns_with_a_blank_drive_is_resynced() {
    let (cluster, client) = served_with_minimum(2).await;
    cluster.kill_machine(&lala()).await;
    assert_no_progress(&client, LONG_OUTAGE).await;
    cluster.disks().replace_disk(&lala(), VOLUME);
    cluster.boot(&lala()).await;
    serves_again(&cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn r63_an_outage_shorter_than_the_peer_timeout_restarts_nothing() {
    let (cluster, client) = served_with_minimum(2).await;
    let starts = cluster.machine(&kiki()).starts();
    for _ in 0..3 {
        cluster.cut_network("inter");
        assert_no_progress(&client, Duration::from_secs(7)).await;
        cluster.heal();
        serves_again(&cluster, &client).await;
    }
    assert_eq!((cluster.online("web"), cluster.machine(&kiki()).starts()), (Some(kiki()), starts));
}

#[tokio::test(start_paused = true)]
async fn r63_a_resync_that_outlasts_the_timeout_holds_the_writes_and_then_the_start() {
    let (cluster, client) = served().await;
    cluster.until("the newest level", |state| state.level() == KNOWN).await;
    let wish = |request| cluster.node(&kiki()).unwrap().mirrors().wish(&VOLUME.into(), request).unwrap();
    wish(ResyncRequest::Pause);
    cluster.cut_network("inter");
    until_good(&cluster, &["kiki"]).await;
    client.await_progress().await;
    cluster.heal();
    propose(&cluster, &kiki(), Command::SetConfig { config: with_minimum(2, 2) }).await;
    until("the data path has the new minimum", || problem(&cluster).contains("TSK-1873")).await;
    assert_no_progress(&client, LONG_OUTAGE).await;
    assert!(problem(&cluster).contains("the start waits"));
    wish(ResyncRequest::Resume);
    serves_again(&cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn r63_three_replicas_serve_on_without_any_one_server() {
    let (cluster, client) = served_with_minimum(3).await;
    let starts = cluster.machine(&kiki()).starts();
    cluster.kill_machine(&third()).await;
    tokio::time::sleep(LONG_OUTAGE).await;
    serves_again(&cluster, &client).await;
    assert_eq!(cluster.machine(&kiki()).starts(), starts);

    cluster.boot(&third()).await;
    until_good(&cluster, &["kiki", "lala", third().as_str()]).await;
    cluster.until_whole().await;
    cluster.kill_machine(&kiki()).await;
    cluster.until_online("web", &[lala(), third()]).await;
    assert_eq!(volume(&cluster.newest()).unwrap().good, set(&["lala", third().as_str()]));
    serves_again(&cluster, &client).await;
}

/// The last peer that was lost stays up to date, but its return is not needed.
#[tokio::test(start_paused = true)]
async fn r63_any_replica_that_returns_is_enough() {
    let (cluster, client) = served_with_minimum(3).await;
    cluster.kill_machine(&third()).await;
    until_good(&cluster, &["kiki", "lala"]).await;
    client.await_progress().await;
    cluster.disks().fail_disk(&lala(), VOLUME);
    assert_no_progress(&client, LONG_OUTAGE).await;
    cluster.boot(&third()).await;
    serves_again(&cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn r63_a_primary_that_is_cut_off_leaves_the_group_to_the_others() {
    let (cluster, client) = served_with_minimum(3).await;
    cluster.cut_network("inter");
    let has_moved = |state: &State| volume(state).is_some_and(|it| it.opened_by != Some(kiki()));
    assert_no_progress(&client, Duration::from_secs(10)).await;
    cluster.until("another server has opened the volume", has_moved).await;
    // That server is cut off too. It waits, instead of using up the group's failovers.
    let epoch = volume(&cluster.newest()).unwrap().epoch;
    assert_no_progress(&client, 3 * LONG_OUTAGE).await;
    assert_eq!(volume(&cluster.newest()).unwrap().epoch, epoch);
    cluster.heal();
    serves_again(&cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn r63_a_start_that_waits_can_be_stopped_and_a_lower_minimum_ends_the_wait() {
    let (cluster, client) = served_with_minimum(2).await;
    cluster.kill_machine(&lala()).await;
    assert_no_progress(&client, LONG_OUTAGE).await;
    propose(&cluster, &kiki(), Command::StopGroup { group: "web".into(), force: false }).await;
    cluster.until("it has stopped", |state| state.owned_by(&kiki()).count() == 0 && !has_alert(state)).await;
    propose(&cluster, &kiki(), Command::StartGroup { group: "web".into(), on: None }).await;
    assert_no_progress(&client, LONG_OUTAGE).await;
    propose(&cluster, &kiki(), Command::SetConfig { config: with_minimum(2, 1) }).await;
    serves_again(&cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn r63_a_restart_of_the_node_neither_releases_a_held_write_nor_leaves_it_hanging() {
    let (cluster, client) = served_with_minimum(2).await;
    cluster.disks().fail_disk(&lala(), VOLUME);
    until_good(&cluster, &["kiki"]).await;
    let restart = async {
        cluster.kill_node(&kiki()).await;
        cluster.boot(&kiki()).await;
    };
    tokio::join!(restart, assert_no_progress(&client, LONG_OUTAGE));
    assert!(problem(&cluster).contains("the start waits"), "{}", problem(&cluster));

    // A start that waits has no device, which a new node would take for one in use.
    assert_eq!(cluster.disks().devices(VOLUME), []);
    let starts = cluster.machine(&kiki()).starts();
    cluster.kill_node(&kiki()).await;
    cluster.boot(&kiki()).await;
    assert_no_progress(&client, LONG_OUTAGE).await;
    assert!(problem(&cluster).contains("the start waits"), "{}", problem(&cluster));
    assert_eq!(cluster.machine(&kiki()).starts(), starts);
}

/// The disks of a group are only resynced together (R51), and this one starts after the disk that waits.
#[tokio::test(start_paused = true)]
async fn r63_a_disk_that_starts_later_is_resynced_offline() {
    let (cluster, client) = served_with_minimum(2).await;
    let mut config = with_minimum(2, 2);
    let mut log =
        ResourceConfig::of(ResourceKind::MirrorDisk(MirrorDiskConfig::of("/log".into(), "/log-meta".into())));
    log.depends_on = Some([VOLUME.into()].into());
    config.groups.get_mut(&"web".into()).unwrap().resources.insert("log".into(), log);
    propose(&cluster, &kiki(), Command::SetConfig { config }).await;
    let good_logs = |state: &State| state.volumes.get(&VolumeName::from("log")).map(|it| it.value.good.len());
    cluster.until("the log is mirrored", |state| good_logs(state) == Some(2)).await;

    cluster.disks().fail_disk(&lala(), VOLUME);
    until_good(&cluster, &["kiki"]).await;
    assert_no_progress(&client, LONG_OUTAGE).await;
    let is_log_open = |state: &State| state.volumes[&VolumeName::from("log")].value.owner == Some(kiki());
    assert!(is_log_open(&cluster.newest()) && cluster.disks().devices("log").is_empty());
    cluster.disks().recover_disk(&lala(), VOLUME);
    cluster.node(&lala()).unwrap().mirrors().repair_replica(&VOLUME.into()).await.unwrap();
    serves_again(&cluster, &client).await;
}

#[tokio::test(start_paused = true)]
async fn a_start_that_waits_for_a_resync_raises_no_alert_until_it_loses_the_replica() {
    let (cluster, client) = served().await;
    cluster.until("the newest level", |state| state.level() == KNOWN).await;
    cluster.node(&kiki()).unwrap().mirrors().wish(&VOLUME.into(), ResyncRequest::Pause).unwrap();
    cluster.cut_network("inter");
    until_good(&cluster, &["kiki"]).await;
    client.await_progress().await;
    cluster.heal();
    propose(&cluster, &kiki(), Command::StopGroup { group: "web".into(), force: false }).await;
    cluster.until("it has stopped", |state| state.owned_by(&kiki()).count() == 0).await;
    propose(&cluster, &kiki(), Command::SetConfig { config: with_minimum(2, 2) }).await;

    let mut events = cluster.node(&kiki()).unwrap().events();
    let mut count_alerts = || {
        let events = std::iter::from_fn(|| events.try_recv().ok());
        events.filter(|event| event.kind == "mirror-too-few-replicas").count()
    };
    propose(&cluster, &kiki(), Command::StartGroup { group: "web".into(), on: None }).await;
    assert_no_progress(&client, LONG_OUTAGE).await;
    assert!(problem(&cluster).contains("the start waits"));
    assert_eq!((count_alerts(), evidence(&cluster)), (0, EvidenceKind::Changing));

    cluster.kill_machine(&lala()).await;
    assert_no_progress(&client, LONG_OUTAGE).await;
    assert_eq!((count_alerts(), evidence(&cluster)), (1, EvidenceKind::AwaitsReplicas));
}
