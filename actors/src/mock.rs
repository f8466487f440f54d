//! A fixture for testing single actors: a real in-memory registry, and ports backed by a fake machine that
//! the test controls. Time is paused and advances only when all tasks are idle.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use ractor::{Actor, ActorRef};
use tasuki_core::{
    config::{
        ClusterConfig, ClusterSettings, ExecConfig, FinalAction, GroupConfig, HeartbeatPath, Network,
        NetworkUse, ResourceConfig, ResourceKind, Role, ServerConfig, StartFailurePolicy,
    },
    group::isolation::IsolationPolicy,
    ids::{BootId, GroupName, Incarnation, Lineage, NetworkName, RaftId, ResourceName, ServerName},
    membership::{hang::WatchedComponent, tie_break::Record},
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    registry::{Author, Command, level::SupportedVersion, state::AfterStop},
    time::{Timestamp, WallTime},
};
use tasuki_storage::MemoryDisk;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use crate::{
    context::{Context, Leadership, NodeOptions, StoreLocation},
    ohas::registry::raft_actor::RaftActor,
    ports::*,
    propose::propose,
    status::{Accepted, RegistryError},
    threads::Threads,
};

/// Two servers, kiki and lala, with a heartbeat on each of these networks.
pub fn config(networks: &[(&str, u8, NetworkUse)]) -> ClusterConfig {
    let server = |number: u8| ServerConfig {
        attributes: Default::default(),
        number: number.into(),
        comment: String::new(),
        addresses: networks.iter().map(|(name, n, _)| ((*name).into(), [10, *n, 0, number].into())).collect(),
        role: Role::Server,
        domain: None,
        fencing: Vec::new(),
    };
    let network = |n: u8, wanted| Network { subnet: [10, n, 0, 0].into(), prefix: 24, uses: vec![wanted] };
    let path = |name: &str| HeartbeatPath::Lan { network: name.into() };
    ClusterConfig {
        settings: ClusterSettings {
            startup_wait: Duration::ZERO,
            networks: networks.iter().map(|(name, n, u)| ((*name).into(), network(*n, *u))).collect(),
            heartbeats: networks.iter().map(|(name, ..)| path(name)).collect(),
            port: 1,
            heartbeat_port: 2,
            ..ClusterSettings::new("mock")
        },
        servers: BTreeMap::from([("kiki".into(), server(1)), ("lala".into(), server(2))]),
        groups: BTreeMap::new(),
        types: BTreeMap::new(),
        pools: BTreeMap::new(),
        resources: BTreeMap::new(),
        monitors: BTreeMap::new(),
    }
}

/// As [`config`] with one network, and with the group `web` of one program, `service`.
pub fn with_a_group() -> ClusterConfig {
    let exec = ExecConfig { wait: false, ..ExecConfig::of(vec!["service".into()]) };
    let service = ResourceConfig {
        on_start_failure: StartFailurePolicy { retries: 1, failovers: 1, last: FinalAction::None },
        ..ResourceConfig::of(ResourceKind::Exec(exec))
    };
    let resources = BTreeMap::from([("service".into(), service)]);
    let servers = vec!["kiki".into(), "lala".into()];
    let web = GroupConfig { servers, resources, ..GroupConfig::default() };
    ClusterConfig {
        groups: BTreeMap::from([("web".into(), web)]),
        ..config(&[("inter", 1, NetworkUse::Interconnect)])
    }
}

/// The context of kiki, with no actor running yet.
pub fn node(config: ClusterConfig, machine: &Arc<Machine>) -> Arc<Context> {
    node_with(config, machine, |_| {})
}

/// As [`node`], with some ports replaced.
pub fn node_with(
    config: ClusterConfig,
    machine: &Arc<Machine>,
    change: impl FnOnce(&mut Ports),
) -> Arc<Context> {
    let options = NodeOptions {
        server: "kiki".into(),
        raft_id: RaftId(1),
        lineage: Lineage::new("mock"),
        incarnation: Incarnation(1),
        store: StoreLocation::Memory(MemoryDisk::default()),
        journal: None,
        config,
        text: None,
        role: Role::Server,
        founder: true,
        store_exists: false,
        speaks: SupportedVersion::here("mock"),
    };
    let mut ports = Ports {
        clock: machine.clone(),
        peers: machine.clone(),
        links: machine.clone(),
        guard: machine.clone(),
        agent: machine.clone(),
        prober: machine.clone(),
        tie_break: machine.clone(),
        voting_files: machine.clone(),
        fencer: machine.clone(),
        profile: Arc::new(NoProfile),
        volumes: Arc::new(NoVolumes),
    };
    change(&mut ports);
    Arc::new(Context::new(options, ports, Threads::default(), watch::Sender::default()))
}

/// Bootstraps the registry, so that proposals are applied.
pub async fn found(context: &Arc<Context>) {
    start(RaftActor, context.clone()).await;
    let mut registry = context.registry.subscribe();
    registry.wait_for(|state| state.lineage.is_some()).await.expect("the registry is founded");
}

pub async fn start<A: Actor>(actor: A, arguments: A::Arguments) -> ActorRef<A::Msg> {
    Actor::spawn(None, actor, arguments).await.expect("the actor starts").0
}

/// Proposes a command as an operator.
pub async fn tell(context: &Arc<Context>, command: Command) -> Result<Accepted, RegistryError> {
    propose(context, Author::Operator("test".into()), command, None, Vec::new()).await
}

/// Records the first start of a server's node, joining the server first if it is a peer.
pub async fn up(context: &Arc<Context>, server: &str) {
    let server = ServerName::from(server);
    if server != *context.me() {
        let (id, digest, expires) = (server.to_string(), String::new(), WallTime(u64::MAX));
        let issue = Command::IssueToken { id: id.clone(), digest: digest.clone(), server: None, expires };
        tell(context, issue).await.expect("a token");
        tell(context, Command::Join { token: id, digest, server: server.clone() }).await.expect("a place");
    }
    let (incarnation, boot) = (Incarnation(1), BootId::new("boot"));
    tell(context, Command::ServerStarted { server, incarnation, boot }).await.expect("it has started");
}

/// Makes this server the leader, renewing the leases of `fit`.
pub fn lead(context: &Context, fit: &[&str]) {
    let fit = fit.iter().map(|server| (*server).into()).collect();
    let (term, since) = (context.raft_status.borrow().term, context.ports.clock.now());
    context.leading.send_replace(Some(Leadership { term, since, fit, resting: BTreeSet::new() }));
}

/// Waits until all tasks are idle.
pub async fn settle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

type Which = (GroupName, ResourceName);

/// A fake that implements the ports.
pub struct Machine {
    began: Instant,
    inner: Mutex<Inner>,
}

/// The fake's scripted behaviour and recorded calls.
#[derive(Default)]
pub struct Inner {
    /// The actors' calls, in order.
    pub log: Vec<String>,
    /// Lease expiry as known to the guard.
    pub lease: Option<Timestamp>,
    pub inherited_policy: Option<IsolationPolicy>,
    /// Running resources, with the subscribers to their exit.
    pub running: BTreeMap<Which, Vec<oneshot::Sender<String>>>,
    pub starts_hang: bool,
    /// Exit codes of successive probe commands; 0 once empty.
    pub exit_codes: VecDeque<i32>,
    pub sent: Vec<(ServerName, NetworkName, Vec<u8>)>,
    /// The other servers' blocks in the voting files.
    pub blocks: Vec<DiskBeat>,
}

impl Machine {
    pub fn new() -> Arc<Self> {
        Arc::new(Self { began: Instant::now(), inner: Mutex::default() })
    }

    pub fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drains the call log.
    pub fn done(&self) -> Vec<String> {
        std::mem::take(&mut self.inner().log)
    }

    /// Simulates a crash of a resource's process.
    pub fn kill(&self, group: &str, resource: &str) {
        let watchers = self.inner().running.remove(&(group.into(), resource.into()));
        for tx in watchers.expect("it runs") {
            let _ = tx.send("killed".into()); // the receiver may be gone
        }
    }

    fn log_call(&self, what: impl Into<String>) {
        self.inner().log.push(what.into());
    }
}

impl Clock for Machine {
    fn now(&self) -> Timestamp {
        // One hour of uptime.
        Timestamp(0) + Duration::from_secs(3600) + self.began.elapsed()
    }

    fn wall(&self) -> WallTime {
        WallTime(u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn boot_id(&self) -> BootId {
        BootId::new("boot")
    }
}

#[async_trait]
impl Guard for Machine {
    fn renew(&self, end: Timestamp) {
        self.inner().lease = Some(end);
    }

    fn lease_end(&self) -> Option<Timestamp> {
        self.inner().lease
    }

    fn inherited_policy(&self) -> Option<IsolationPolicy> {
        self.inner().inherited_policy.clone()
    }

    fn hangs(&self, part: WatchedComponent, why: &str) {
        self.log_call(format!("hangs: {part} {why}"));
    }

    async fn end_lease(&self) -> Result<(), String> {
        self.inner().lease = None;
        self.log_call("the lease is over");
        Ok(())
    }

    fn stand_down(&self, why: &str) {
        self.log_call(format!("stands down: {why}"));
    }

    fn reset(&self, why: &str) {
        self.log_call(format!("resets: {why}"));
    }

    fn leave(&self, _after: AfterStop) {
        self.log_call("leaves");
    }
}

#[async_trait]
impl ResourceAgent for Machine {
    async fn start(
        &self,
        request: &ResourceRequest,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        self.log_call(format!("start {}", request.resource));
        if self.inner().starts_hang {
            return std::future::pending().await;
        }
        let (tx, ended) = oneshot::channel();
        let which = (request.group.clone(), request.resource.clone());
        self.inner().running.entry(which).or_default().push(tx);
        Ok(Some(ended))
    }

    async fn stop(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        self.log_call(format!("stop {}", request.resource));
        self.inner().running.remove(&(request.group.clone(), request.resource.clone()));
        Ok(())
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let which = (request.group.clone(), request.resource.clone());
        let mut inner = self.inner();
        let Some(watchers) = inner.running.get_mut(&which) else { return Ok(RunStatus::Stopped) };
        let (tx, ended) = oneshot::channel();
        watchers.push(tx);
        Ok(RunStatus::Running(Some(ended)))
    }

    async fn reload(&self, request: &ResourceRequest) -> Result<Reload, AgentError> {
        self.log_call(format!("reload {}", request.resource));
        Ok(Reload::Taken)
    }

    async fn running(&self) -> Result<BTreeSet<Which>, AgentError> {
        Ok(self.inner().running.keys().cloned().collect())
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.log_call(format!("clean {resource}"));
        self.inner().running.remove(&(group.clone(), resource.clone()));
        Ok(())
    }
}

impl LinkSocket for Machine {
    fn send(&self, to: &ServerName, path: &NetworkName, body: &[u8]) {
        self.inner().sent.push((to.clone(), path.clone(), body.to_vec()));
    }

    fn set_peers(&self, _peers: BTreeMap<ServerName, BTreeMap<NetworkName, IpAddr>>) {}

    fn incoming(&self) -> Option<mpsc::Receiver<Datagram>> {
        None
    }
}

#[async_trait]
impl PeerTransport for Machine {
    async fn call(
        &self,
        to: &PeerAddress,
        _method: PeerMethod,
        _body: Bytes,
        _ttl: Duration,
    ) -> Result<Bytes, PeerError> {
        Err(PeerError::Unreachable(format!("{} is off", to.server)))
    }
}

#[async_trait]
impl Prober for Machine {
    async fn look(&self, request: &ProbeRequest) -> Result<ProbeOutput, ProbeError> {
        if request.program.is_none() {
            return Err(ProbeError::Failed("no answer".into()));
        }
        let code = self.inner().exit_codes.pop_front().unwrap_or(0);
        Ok(ProbeOutput { code, first_line: String::new() })
    }
}

#[async_trait]
impl TieBreakRegister for Machine {
    async fn read(&self, _place: &RegisterLocation) -> Result<Option<Record>, RegisterError> {
        Err(RegisterError::Unreachable("there is none".into()))
    }

    async fn swap(
        &self,
        _place: &RegisterLocation,
        _from: Option<&Record>,
        _to: &Record,
    ) -> Result<Swap, RegisterError> {
        Err(RegisterError::Unreachable("there is none".into()))
    }
}

#[async_trait]
impl VotingFiles for Machine {
    async fn exchange(&self, _file: &Path, _own: &DiskBeat) -> Result<Vec<DiskBeat>, VotingFileError> {
        Ok(self.inner().blocks.clone())
    }
}

#[async_trait]
impl Fencer for Machine {
    async fn act(&self, request: &FenceAttempt) -> Result<(), String> {
        self.log_call(format!("{:?} {} by {}", request.action, request.target, request.device));
        Ok(())
    }
}
