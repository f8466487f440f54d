//! Mirrored volumes over the real actors and Raft, with fake links and disks. Acknowledged writes survive
//! every failover, and only in-sync replicas are opened. Rules R25 to R31, R40.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tasuki_actors::ohas::mirrors::MirrorError;
use tasuki_core::{
    config::{ClusterConfig, InitialCopy, MirrorDiskConfig, ResourceConfig, ResourceKind, mirror_monitors},
    ids::{ServerName, VolumeName},
    mirror::{DiskState, LinkState, Role, state::ResyncRequest, wire::WireVersions},
    registry::{
        Author, Command, State,
        level::KNOWN,
        mirror::{Volume, VolumeCommand},
        state::MonitorState,
    },
};
use tasuki_sim::fake::{TestCluster, config, online_on, servers, until, volumes::BLOCKS};
use tokio::task::JoinHandle;

/// How long a group without another server waits for its own (R45).
const NO_SERVER_DELAY: Duration = Duration::from_secs(30);
const DETECT: Duration = Duration::from_secs(2);
const VOLUME: &str = "data";

fn kiki() -> ServerName {
    "kiki".into()
}

fn lala() -> ServerName {
    "lala".into()
}

fn set(names: &[&str]) -> BTreeSet<ServerName> {
    names.iter().map(|name| ServerName::from(*name)).collect()
}

/// A configuration in which the first `copies` servers have replicas and may run the group.
fn mirrored(servers: usize, copies: usize, change: impl Fn(&mut MirrorDiskConfig)) -> ClusterConfig {
    let mut config = config(servers, DETECT);
    let group = config.groups.get_mut(&"web".into()).unwrap();
    group.servers.truncate(copies);
    let mut disk = MirrorDiskConfig::of("/data".into(), "/meta".into());
    disk.initial = InitialCopy::KnownEqual;
    change(&mut disk);
    group.resources.insert(VOLUME.into(), ResourceConfig::of(ResourceKind::MirrorDisk(disk)));
    config
}

async fn form(config: ClusterConfig) -> Arc<TestCluster> {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
    let cluster = Arc::new(TestCluster::form(config).await);
    cluster.until_whole().await;
    cluster
}

fn volume(state: &State) -> Option<&Volume> {
    state.volumes.get(&VolumeName::from(VOLUME)).map(|item| &item.value)
}

/// Waits until the registry lists exactly these replicas as in sync.
async fn until_good(cluster: &TestCluster, names: &[&str]) {
    let wanted = set(names);
    cluster
        .until(&format!("the good copies are {names:?}"), |state| {
            volume(state).is_some_and(|volume| volume.good == wanted)
        })
        .await;
}

/// A client that writes increasing numbers wherever the device is, and records the acknowledged ones.
struct Client {
    cluster: Arc<TestCluster>,
    /// For each block the last number that was acknowledged, and the last that was tried.
    acked_and_tried: Arc<Mutex<BTreeMap<usize, (u64, u64)>>>,
    /// The last number.
    number: Arc<AtomicU64>,
    /// Locked during each write; holding it pauses the client.
    turn: Arc<tokio::sync::Mutex<()>>,
    resting: Option<tokio::sync::OwnedMutexGuard<()>>,
    task: JoinHandle<()>,
}

impl Client {
    fn start(cluster: &Arc<TestCluster>) -> Self {
        let acked_and_tried: Arc<Mutex<BTreeMap<usize, (u64, u64)>>> = Arc::default();
        let (writing, known) = (cluster.clone(), acked_and_tried.clone());
        let turn: Arc<tokio::sync::Mutex<()>> = Arc::default();
        let mine = turn.clone();
        let number: Arc<AtomicU64> = Arc::default();
        let next = number.clone();
        let task = tokio::spawn(async move {
            loop {
                let writes = mine.lock().await;
                let number = next.fetch_add(1, Ordering::Relaxed) + 1;
                let block = usize::try_from(number * 7).unwrap() % BLOCKS;
                let devices = writing.disks().devices(VOLUME);
                assert!(devices.len() <= 1, "devices on {devices:?} at once");
                if let Some(server) = devices.first() {
                    known.lock().unwrap().entry(block).or_default().1 = number;
                    let answered = writing.disks().write(server, VOLUME, block, number).await;
                    if answered.is_some() {
                        known.lock().unwrap().entry(block).or_default().0 = number;
                    }
                }
                drop(writes);
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        Self { cluster: cluster.clone(), acked_and_tried, number, turn, resting: None, task }
    }

    /// Pauses or resumes the client.
    async fn rest(&mut self, rest: bool) {
        self.resting = if rest { Some(self.turn.clone().lock_owned().await) } else { None };
    }

    fn acknowledged(&self) -> usize {
        self.acked_and_tried.lock().unwrap().values().filter(|(acknowledged, _)| *acknowledged > 0).count()
    }

    /// Waits for further acknowledged writes.
    async fn await_progress(&self) {
        let last =
            || self.acked_and_tried.lock().unwrap().values().map(|(acknowledged, _)| *acknowledged).max();
        let before = last();
        until("the client writes on", || last() > before.map(|number| number + 20)).await;
    }

    /// Every block holds its last acknowledged write, or a later attempted one.
    fn check(&self) {
        let devices = self.cluster.disks().devices(VOLUME);
        let server = devices.first().expect("a device");
        for (block, (acknowledged, tried)) in &*self.acked_and_tried.lock().unwrap() {
            let read = self.cluster.disks().read(server, VOLUME, *block).expect("a read");
            assert!(
                (*acknowledged..=*tried).contains(&read),
                "block {block} on {server} reads {read}; acknowledged was {acknowledged}, tried {tried}"
            );
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Three servers, the first two with in-sync replicas. The first runs the group, and a client writes.
async fn served() -> (Arc<TestCluster>, Client) {
    let cluster = form(mirrored(3, 2, |_| {})).await;
    cluster.until_online("web", &[kiki()]).await;
    until_good(&cluster, &["kiki", "lala"]).await;
    let client = Client::start(&cluster);
    client.await_progress().await;
    (cluster, client)
}

async fn propose(cluster: &TestCluster, by: &ServerName, command: Command) {
    cluster.command(by, command).await;
}

/// Waits until the leader has planned again after a further registry change.
async fn wait_for_decisions(cluster: &TestCluster) {
    let revision = cluster.node(&lala()).unwrap().state().revision;
    let token = Command::IssueToken {
        id: "one more".into(),
        digest: "digest".into(),
        server: None,
        expires: tasuki_core::time::WallTime(u64::MAX),
    };
    propose(cluster, &lala(), token).await;
    cluster.until("one more change", |state| state.revision > revision).await;
    tokio::time::sleep(DETECT / 2).await; // in which nothing may happen
}

async fn move_to(cluster: &TestCluster, by: &ServerName, to: &ServerName) {
    let command = Command::MoveGroup { group: "web".into(), to: Some(to.clone()), force: false };
    propose(cluster, by, command).await;
}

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
    tokio::time::sleep(NO_SERVER_DELAY).await;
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
    tokio::time::sleep(NO_SERVER_DELAY).await;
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
    let repair = || async { cluster.node(&kiki()).unwrap().mirrors().mend(&VOLUME.into()).await };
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

/// The primary is lost at any moment of a move, and an up-to-date replica always takes over.
#[tokio::test(start_paused = true)]
async fn r52_a_primary_that_is_lost_during_a_replica_move_has_a_successor() {
    for delay in [0, 5, 20, 100, 500, 5000].map(Duration::from_millis) {
        let (cluster, client) = served().await;
        let mut config = mirrored(3, 3, |_| {});
        let newcomer = config.groups.get_mut(&"web".into()).unwrap().servers.swap_remove(2);
        config.groups.get_mut(&"web".into()).unwrap().servers[1] = newcomer.clone();
        propose(&cluster, &kiki(), Command::SetConfig { config }).await;
        tokio::time::sleep(delay).await;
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

/// Three replicas: the volume survives the loss of one, and then of another.
#[tokio::test(start_paused = true)]
async fn three_replicas_are_lost_one_after_the_other() {
    let cluster = form(mirrored(5, 3, |_| {})).await;
    cluster.until_online("web", &[kiki()]).await;
    until_good(&cluster, &["kiki", "lala", "mimi"]).await;
    let client = Client::start(&cluster);
    client.await_progress().await;
    cluster.kill_machine(&kiki()).await;
    cluster.until_online("web", &servers(&["lala", "mimi"])).await;
    client.check();
    until_good(&cluster, &["lala", "mimi"]).await;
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
