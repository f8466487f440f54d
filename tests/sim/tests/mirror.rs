//! Mirrored volumes over the real actors and Raft, with fake links and disks. Acknowledged writes survive
//! every failover, and only in-sync replicas are opened. Rules R25 to R31, R40.

mod drives;
mod failover;
mod group;
mod min_replicas;
mod planned;
mod restarts;
mod survivor;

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
