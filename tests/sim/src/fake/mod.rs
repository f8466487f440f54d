//! An in-process test cluster: the real actors, core and Raft over a fake network, disks, guards and
//! resources. With `#[tokio::test(start_paused = true)]`, waits cost nothing and nothing is ever late. It
//! also works in real time.

mod machine;
mod power;
mod probes;
pub mod register;
mod shared;
pub mod volumes;
mod wait;
mod wire;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tasuki_actors::{NodeHandle, NodeOptions, StoreLocation, handle::RegistryError, ports::Ports};
use tasuki_core::{
    config::{
        Automatic, Cardinality, ClusterConfig, ClusterSettings, ExecConfig, FinalAction, GroupConfig,
        HeartbeatPath, MonitorConfig, MonitorKind, MonitorTiming, Network, NetworkUse, PlacementPolicy,
        QuorumLoss, RecoveryConfig, RecoveryTarget, ResourceConfig, ResourceDefinition, ResourceKind,
        ServerConfig, StartFailurePolicy, Startup,
    },
    ids::{Incarnation, Lineage, RaftId, Revision, ServerName},
    registry::{
        Author, Command, State,
        state::{GroupState, Target},
    },
    timing::Timing,
};
use tasuki_storage::memory::MemoryDisk;
use tokio::time::Instant;

pub use self::{
    machine::{Machine, MachineEvent},
    wait::{in_time, until},
    wire::{Line, TrafficCounters},
};
use self::{shared::Shared, volumes::Disks, wire::Wire};

/// The names of the first servers, in order of their number.
pub const NAMES: [&str; 16] = [
    "kiki", "lala", "mimi", "nana", "pipi", "coco", "dodo", "fifi", "gigi", "rara", "sasa", "tata", "vivi",
    "wawa", "yaya", "zaza",
];

/// The name of a server, counted from 0, in a cluster of any size.
#[must_use]
pub fn name(server: usize) -> ServerName {
    NAMES.get(server).map_or_else(|| ServerName::new(format!("s{server}")), |name| ServerName::from(*name))
}

/// The founder's stored file. Without one, `on_quorum_loss = "stop"` would count as the default of an old release.
fn stored_text(config: &ClusterConfig) -> Option<String> {
    config.groups.values().any(|group| group.on_quorum_loss == QuorumLoss::Stop).then(String::new)
}

/// A cluster in this process.
pub struct TestCluster {
    wire: Arc<Wire>,
    machines: BTreeMap<ServerName, Arc<Machine>>,
    nodes: Mutex<BTreeMap<ServerName, NodeHandle>>,
    config: ClusterConfig,
    stores: BTreeMap<ServerName, StoreLocation>,
    shared: Arc<Shared>,
    register: Arc<register::Register>,
    disks: Arc<Disks>,
    incarnations: Mutex<BTreeMap<ServerName, u64>>,
    /// The newest revision seen, with its cluster ID.
    seen: Mutex<(Option<Lineage>, Revision)>,
}

/// A configuration with one group `web` of one program, on all servers.
#[must_use]
pub fn config(servers: usize, detect: Duration) -> ClusterConfig {
    let names: Vec<ServerName> = (0..servers).map(name).collect();
    let group = GroupConfig {
        comment: String::new(),
        servers: names.clone(),
        startup: Startup::Always,
        failover: Automatic::Auto,
        failback: Automatic::Manual,
        resources: BTreeMap::from([("service".into(), program())]),
        ..GroupConfig::default()
    };
    let address = |network: u8, server: usize| {
        std::net::IpAddr::from([127, 9, network, u8::try_from(server).unwrap_or(u8::MAX)])
    };
    let server = |n: usize| ServerConfig {
        attributes: Default::default(),
        role: Default::default(),
        domain: None,
        fencing: Vec::new(),
        number: u32::try_from(n + 1).unwrap_or(u32::MAX),
        comment: String::new(),
        addresses: BTreeMap::from([
            ("inter".into(), address(1, n + 1)),
            ("public".into(), address(2, n + 1)),
        ]),
    };
    let network = |n: u8, uses| Network { subnet: std::net::IpAddr::from([127, 9, n, 0]), prefix: 24, uses };
    ClusterConfig {
        settings: ClusterSettings {
            timing: Timing::from_detect(detect),
            startup_wait: Duration::from_secs(2),
            networks: BTreeMap::from([
                ("inter".into(), network(1, vec![NetworkUse::Interconnect])),
                ("public".into(), network(2, vec![NetworkUse::Public])),
            ]),
            heartbeats: vec![
                HeartbeatPath::Lan { network: "inter".into() },
                HeartbeatPath::Lan { network: "public".into() },
            ],
            port: 1,
            heartbeat_port: 2,
            ..ClusterSettings::new("twin")
        },
        servers: names.iter().enumerate().map(|(n, name)| (name.clone(), server(n))).collect(),
        groups: BTreeMap::from([("web".into(), group)]),
        types: BTreeMap::new(),
        pools: BTreeMap::new(),
        resources: BTreeMap::new(),
        monitors: BTreeMap::new(),
    }
}

/// An asynchronous program with one local retry.
#[must_use]
pub fn program() -> ResourceConfig {
    let exec = ExecConfig {
        wait: false,
        start_timeout: Duration::from_secs(5),
        stop_timeout: Duration::from_secs(5),
        ..ExecConfig::of(vec!["service".into()])
    };
    ResourceConfig {
        on_start_failure: StartFailurePolicy { retries: 1, failovers: 1, last: FinalAction::None },
        ..ResourceConfig::of(ResourceKind::Exec(exec))
    }
}

/// A standalone program with one instance, which prefers these servers in order.
#[must_use]
pub fn singleton(on: &[&str]) -> ResourceDefinition {
    ResourceDefinition {
        rules: Default::default(),
        type_name: "exec".into(),
        resource: program(),
        attributes: BTreeMap::new(),
        cardinality: Cardinality::Number(1),
        placement: PlacementPolicy::Restricted,
        hosting_members: on.iter().map(|name| ServerName::from(*name)).collect(),
        server_pools: Vec::new(),
        load: 1,
        auto_start: Startup::Always,
        enabled: true,
        failover: Automatic::Auto,
        failback: Automatic::Manual,
        start: Vec::new(),
        stop: Vec::new(),
    }
}

/// A frequent monitor that always runs on every server. Its failures cause no restart and one failover.
#[must_use]
pub fn monitor(kind: MonitorKind, target: RecoveryTarget) -> MonitorConfig {
    MonitorConfig {
        comment: String::new(),
        kind,
        interval: Duration::from_millis(50),
        timeout: Duration::from_millis(100),
        retries: 0,
        start_delay: Duration::ZERO,
        timing: MonitorTiming::Always,
        target: None,
        nice: 0,
        servers: Vec::new(),
        recovery: RecoveryConfig { target, restarts: 0, failovers: 1, last: FinalAction::None },
    }
}

impl TestCluster {
    /// Bootstraps a cluster with in-memory registries and joins all its servers. Panics if it does not form.
    pub async fn form(config: ClusterConfig) -> Self {
        Self::formed(config, |_| StoreLocation::Memory(MemoryDisk::default())).await
    }

    /// Like `form`, with registries and journals in this directory. Disk I/O takes real time.
    pub async fn form_in(dir: &Path, config: ClusterConfig) -> Self {
        Self::formed(config, |server| dir.join(server.as_str()).into()).await
    }

    async fn formed(config: ClusterConfig, store: impl Fn(&ServerName) -> StoreLocation) -> Self {
        let servers: Vec<ServerName> = config
            .servers_by_number()
            .iter()
            .filter(|(_, server)| server.role.may_vote()) // one that keeps the record is no node
            .map(|(name, _)| (*name).clone())
            .collect();
        let zero = Instant::now();
        let machines = servers.iter().map(|s| (s.clone(), Arc::new(Machine::new(s.clone(), zero))));
        let wire = Arc::new(Wire::default());
        let cluster = Self {
            disks: Arc::new(Disks::new(wire.clone())),
            wire,
            machines: machines.collect(),
            nodes: Mutex::default(),
            config,
            stores: servers.iter().map(|server| (server.clone(), store(server))).collect(),
            shared: Arc::default(),
            register: Arc::default(),
            incarnations: Mutex::default(),
            seen: Mutex::new((None, Revision(0))),
        };
        cluster.shared.power.plug(cluster.wire.clone(), cluster.machines.clone());
        for (server, machine) in &cluster.machines {
            machine.has_disks(server, &cluster.disks);
        }
        let founder = servers[0].clone();
        cluster.boot(&founder).await;
        cluster.until("the registry is founded", |state| state.lineage.is_some()).await;
        for server in &servers[1..] {
            let handle = cluster.node(&founder).expect("the founder runs");
            let by = || Author::Operator("twin".into());
            let (id, digest) = (server.to_string(), "digest".to_owned());
            let expires = tasuki_core::time::WallTime(u64::MAX);
            let issue = Command::IssueToken { id: id.clone(), digest: digest.clone(), server: None, expires };
            handle.propose(by(), issue, None, Vec::new()).await.expect("a token");
            let join = Command::Join { token: id, digest, server: server.clone() };
            handle.propose(by(), join, None, Vec::new()).await.expect("a place");
            cluster.boot(server).await;
        }
        cluster
    }

    /// Starts or restarts a server's node. Panics if it does not start.
    pub async fn boot(&self, server: &ServerName) {
        let number = self.config.servers[server].number;
        let incarnation = {
            let mut all = self.incarnations.lock().unwrap_or_else(PoisonError::into_inner);
            let count = all.entry(server.clone()).or_default();
            *count += 1;
            *count
        };
        let machine = self.machines[server].clone();
        machine.switch_on();
        let store = self.stores[server].clone();
        let options = NodeOptions {
            server: server.clone(),
            raft_id: RaftId(u64::from(number)),
            lineage: Lineage::new("twin"),
            incarnation: Incarnation(incarnation),
            journal: match &store {
                StoreLocation::Folder(dir) => Some(dir.with_extension("journal")),
                StoreLocation::Memory(_) => None,
            },
            store,
            config: self.config.clone(),
            text: stored_text(&self.config),
            role: self.config.servers[server].role,
            founder: number == 1,
            store_exists: incarnation > 1,
            speaks: tasuki_core::registry::level::SupportedVersion::here("twin"),
        };
        let ports = Ports {
            clock: machine.clone(),
            peers: self.wire.transport(server),
            links: self.wire.socket(server),
            guard: machine.clone(),
            agent: machine.clone(),
            prober: machine.clone(),
            tie_break: self.register.reached_from(server),
            voting_files: self.shared.clone(),
            fencer: Arc::new(shared::FencerOf(server.clone(), self.shared.clone())),
            profile: Arc::new(tasuki_actors::ports::NoProfile),
            volumes: self.disks.of(server),
        };
        let (handle, _ended) = tasuki_actors::start(options, ports).await.expect("the node starts");
        machine.runs(&handle);
        self.wire.plug(server, handle.clone());
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner).insert(server.clone(), handle);
    }

    /// The node of a server, if it runs.
    #[must_use]
    pub fn node(&self, server: &ServerName) -> Option<NodeHandle> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner).get(server).cloned()
    }

    #[must_use]
    pub fn machine(&self, server: &ServerName) -> Arc<Machine> {
        self.machines[server].clone()
    }

    /// The tie-break record.
    #[must_use]
    pub fn register(&self) -> &register::Register {
        &self.register
    }

    /// A server's traffic counters.
    #[must_use]
    pub fn sent(&self, server: &ServerName) -> TrafficCounters {
        self.wire.sent(server)
    }

    /// The disks of mirrored volumes.
    #[must_use]
    pub fn disks(&self) -> &Arc<Disks> {
        &self.disks
    }

    #[must_use]
    pub fn power(&self) -> &power::Power {
        &self.shared.power
    }

    /// Kills the node process; its resources and guard keep running.
    pub async fn kill_node(&self, server: &ServerName) {
        let handle = self.nodes.lock().unwrap_or_else(PoisonError::into_inner).remove(server);
        self.wire.unplug(server);
        self.machines[server].node_dies();
        if let Some(handle) = handle {
            handle.abandon().await;
        }
    }

    /// Kills the machine and everything on it.
    pub async fn kill_machine(&self, server: &ServerName) {
        self.machines[server].lose_power();
        self.kill_node(server).await;
    }

    /// Partitions these servers from all others.
    pub fn isolate(&self, servers: &[ServerName]) {
        self.wire.isolate(servers);
    }

    /// Breaks or repairs a voting file for all servers.
    pub fn break_file(&self, file: &str, broken: bool) {
        self.shared.break_file(std::path::Path::new(file), broken);
    }

    /// Cuts one network between all servers.
    pub fn cut_network(&self, network: &str) {
        self.wire.cut_network(network);
    }

    /// Routes all of a server's traffic over this line.
    pub fn lead_over(&self, server: &ServerName, line: Line) {
        self.wire.lead_over(server, line);
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.wire.heal();
    }

    /// Waits until the registry of some running node satisfies `holds`. Ignores states older than one already
    /// seen, which predate the test's last action. Panics after 30 s.
    pub async fn until(&self, what: &str, holds: impl Fn(&State) -> bool) {
        let waited = tokio::time::timeout(Duration::from_secs(30), async {
            loop {
                if !self.nodes().is_empty() {
                    let newest = self.newest();
                    if self.is_not_stale(&newest) && holds(&newest) {
                        return;
                    }
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        });
        if waited.await.is_err() {
            let nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
            for handle in nodes.values() {
                let state = handle.state();
                eprintln!("{:?}\n{:#?}", handle.status(), state.groups);
                for change in state.history.iter().rev().take(15).rev() {
                    eprintln!("  {} {} {:?}", change.revision, change.what, change.reason);
                }
            }
            panic!("not in time: {what}");
        }
    }

    /// Whether a state is at least as new as any seen so far. After the most advanced node is killed, the
    /// others may still lag behind it.
    fn is_not_stale(&self, state: &State) -> bool {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let older = seen.0 == state.lineage && state.revision < seen.1;
        if !older {
            *seen = (state.lineage.clone(), state.revision);
        }
        !older
    }

    /// Waits until a group is online on one of these servers.
    pub async fn until_online(&self, group: &str, on: &[ServerName]) {
        self.until(&format!("{group} is online on one of {on:?}"), |state| {
            online_on(state, group).is_some_and(|server| on.contains(&server))
        })
        .await;
    }

    /// Waits until every configured server is up, has its intended vote and is eligible for groups. Placement
    /// skips a server whose lease has not been renewed yet, even if a command names it.
    pub async fn until_whole(&self) {
        self.until("all servers are up", |state| {
            let mut servers = state.servers.values().filter(|s| s.config.value.role.may_vote());
            servers.all(|s| s.presence.as_ref().is_some_and(|p| p.value.up))
        })
        .await;
        // R20: one, two, or an odd number up to five. A failure before all of them vote could lose the
        // quorum.
        let servers = self.machines.len().min(5);
        let votes = if servers > 2 && servers.is_multiple_of(2) { servers - 1 } else { servers };
        // No membership change may be in progress either: it would wait for a server that the test kills
        // next.
        let settled = |node: &NodeHandle| {
            let voters = node.context().raft.borrow().as_ref().and_then(|raft| raft.voters());
            voters.is_some_and(|voters| {
                voters.committed && matches!(&voters.configs[..], [one] if one.len() == votes)
            })
        };
        until(&format!("{votes} servers vote"), || self.nodes().iter().all(settled)).await;
        let run = |server: &&ServerName| self.config.servers[*server].role.runs_groups();
        let wanted: BTreeSet<ServerName> = self.machines.keys().filter(run).cloned().collect();
        let knows = |node: &NodeHandle| {
            let leading = node.context().leading.borrow();
            leading.as_ref().is_some_and(|leading| {
                leading.fit.is_superset(&wanted) && leading.resting.is_disjoint(&wanted)
            })
        };
        let renewed = async {
            while !self.nodes().iter().any(knows) {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(30), renewed).await.is_err() {
            let nodes = self.nodes();
            let leading: Vec<_> =
                nodes.iter().filter_map(|node| node.context().leading.borrow().clone()).collect();
            panic!("not in time: the lease of each of {wanted:?} is renewed: {leading:?}");
        }
    }

    fn nodes(&self) -> Vec<NodeHandle> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// The registry of the most advanced node.
    #[must_use]
    pub fn newest(&self) -> Arc<State> {
        let states = self.nodes().into_iter().map(|node| node.state());
        states.max_by_key(|state| state.revision).unwrap_or_default()
    }

    /// Where a group is online.
    #[must_use]
    pub fn online(&self, group: &str) -> Option<ServerName> {
        online_on(&self.newest(), group)
    }

    /// Moves a group and waits until it is online there. Panics on a timeout.
    pub async fn move_to(&self, group: &str, to: &ServerName) {
        let command = Command::MoveGroup { group: group.into(), to: Some(to.clone()), force: false };
        self.command(to, command).await;
        self.until_online(group, std::slice::from_ref(to)).await;
    }

    /// Panics if two machines ever ran the same resource at once.
    pub fn assert_one_owner_at_a_time(&self) {
        machine::assert_never_two(self.machines.values());
    }

    /// All other servers.
    #[must_use]
    pub fn others(&self, server: &ServerName) -> Vec<ServerName> {
        self.machines.keys().filter(|other| *other != server).cloned().collect()
    }

    /// Submits an operator's command through one server, and retries if a leader change certainly prevented
    /// it.
    ///
    /// # Panics
    /// If it is refused, its outcome is unknown, or there is no leader for 30 s.
    pub async fn command(&self, through: &ServerName, command: Command) {
        let node = self.node(through).expect("who is asked runs");
        let done = async {
            loop {
                let author = Author::Operator("twin".into());
                match node.propose(author, command.clone(), None, Vec::new()).await {
                    Err(RegistryError::NoQuorum(_)) => tokio::time::sleep(Duration::from_millis(10)).await,
                    outcome => return outcome,
                }
            }
        };
        in_time("somebody leads", done).await.expect("it is done");
    }

    /// A quorum read through this server. Panics if there is no quorum within 30 s, or the server is not
    /// running.
    pub async fn read(&self, through: &ServerName) -> Arc<State> {
        let node = self.node(through).expect("who is asked runs");
        let read = async {
            loop {
                match node.read().await {
                    Err(RegistryError::NoQuorum(_)) => tokio::time::sleep(Duration::from_millis(10)).await,
                    outcome => return outcome,
                }
            }
        };
        in_time("a quorum answers", read).await.expect("it is read")
    }

    /// The leader according to most nodes.
    #[must_use]
    pub fn leader(&self) -> Option<ServerName> {
        let nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.values().map(NodeHandle::status).max_by_key(|s| s.raft.term).and_then(|s| s.raft.leader)
    }
}

/// Where a group is online.
#[must_use]
pub fn online_on(state: &State, group: &str) -> Option<ServerName> {
    let entry = state.groups.get(&group.into())?;
    let report = &entry.report.as_ref()?.value;
    let current = report.epoch == entry.ownership.value.epoch && entry.target.value == Target::Online;
    let owner = entry.ownership.value.owner.as_ref()?;
    (current && report.state == GroupState::Online && report.server == *owner).then(|| owner.clone())
}

/// All distinct servers of a list.
#[must_use]
pub fn servers(names: &[&str]) -> Vec<ServerName> {
    names.iter().map(|name| ServerName::from(*name)).collect::<BTreeSet<_>>().into_iter().collect()
}

// Former names.
#[doc(hidden)]
pub use self::{MachineEvent as Happening, TestCluster as Twin, TrafficCounters as Sent};
