//! Implements the `Volumes` port over the mirror process.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use serde::de::DeserializeOwned;
use tasuki_actors::{
    NodeHandle,
    ohas::mirrors::configured,
    ports::{
        Volumes,
        volumes::{OpenedVolume, VolumeError, VolumePath, VolumeSpec, VolumeView},
    },
};
use tasuki_core::{
    config::MirrorDiskConfig,
    ids::{Epoch, Generation, GroupName, ServerName},
    mirror::{
        handshake::LocalCopy,
        report::{ReplicaReport, SnapshotCall},
        standing::Standing,
        state::PeerMode,
    },
    registry::State,
};
use tasuki_identity::Identity;
use tasuki_system::{guard::GuardClient, layout::Layout};
use tokio::{
    net::UnixStream,
    sync::{SetOnce, mpsc},
    time::sleep,
};

use super::{
    connection::{Connection, Subscriber},
    protocol::{Call, OpenRequest, Request, RequestId, Settings, Status},
};

/// The pause between attempts to reach a mirror process that is starting.
const CONNECT_INTERVAL: Duration = Duration::from_millis(10);
/// Attempts for each request to the guard, and in all.
const ATTEMPTS_PER_START: u32 = 50;
const MAX_ATTEMPTS: u32 = 1000;

/// This server's replicas, in the mirror process. That is started when the first one is opened.
pub struct RemoteVolumes {
    socket: PathBuf,
    guard: GuardClient,
    identity: Identity,
    node: SetOnce<NodeHandle>,
    connection: tokio::sync::Mutex<Option<Arc<Connection>>>,
}

impl RemoteVolumes {
    #[must_use]
    pub fn new(layout: &Layout, guard: GuardClient, identity: Identity) -> Self {
        Self {
            socket: layout.mirror_socket(),
            guard,
            identity,
            node: SetOnce::new(),
            connection: tokio::sync::Mutex::default(),
        }
    }

    /// Lets replicas be opened, and closes those that were removed from the configuration while no node ran.
    pub async fn follow(self: Arc<Self>, node: NodeHandle) {
        let _once = self.node.set(node.clone());
        if !self.socket.exists() {
            return;
        }
        let registry = loop {
            match node.read().await {
                Ok(registry) => break registry,
                Err(_) => sleep(node.context().timing().beat).await,
            }
        };
        if let Ok(Some(connection)) = self.try_connect().await {
            let keep = configured(&registry, self.identity.server()).into_keys().collect();
            let _it_has_ended = connection.ask(Request::CloseUnclaimed(keep)).await;
        }
    }

    async fn connect(&self) -> Result<Arc<Connection>, VolumeError> {
        for attempt in 0..MAX_ATTEMPTS {
            if let Some(connection) = self.try_connect().await? {
                return Ok(connection);
            }
            if attempt % ATTEMPTS_PER_START == 0 {
                self.guard.start_mirror();
            }
            sleep(CONNECT_INTERVAL).await;
        }
        Err(VolumeError::Area("TSK-1870: the mirror process does not start; see the guard's log".to_owned()))
    }

    /// `None` if no mirror process runs.
    async fn try_connect(&self) -> Result<Option<Arc<Connection>>, VolumeError> {
        let node = self.node.wait().await;
        let connection = {
            let mut current = self.connection.lock().await;
            if current.as_ref().is_none_or(|connection| !connection.is_open()) {
                *current = UnixStream::connect(&self.socket).await.and_then(Connection::over).ok();
                if let Some(connection) = current.clone() {
                    tokio::spawn(keep_configured(connection, self.identity.clone(), node.clone()));
                }
            }
            current.clone()
        };
        let Some(connection) = connection else { return Ok(None) };
        match configure(&connection, &self.identity, node).await {
            Err(VolumeError::Ended) => Ok(None),
            configured => configured.map(|()| Some(connection)),
        }
    }
}

/// Sends the keys, the timing and the valid certificates.
async fn configure(
    connection: &Connection,
    identity: &Identity,
    node: &NodeHandle,
) -> Result<(), VolumeError> {
    let (config, registry) = (node.context().config(), node.context().state());
    let addresses = config.servers.values().flat_map(|server| &server.addresses);
    let settings = Settings {
        keys: identity.hand_over(),
        timing: node.context().timing(),
        networks: addresses.map(|(network, address)| (*address, network.clone())).collect(),
    };
    let credentials = State {
        lineage: registry.lineage.clone(),
        level: registry.level.clone(),
        servers: registry.servers.clone(),
        access: registry.access.clone(),
        ..State::default()
    };
    let (_, configured) = connection.send(Request::Configure(Box::new(settings)), None);
    if let Err(VolumeError::Area(why)) = connection.ask(Request::Credentials(Box::new(credentials))).await {
        tracing::error!(why, "the mirror process does not learn of new and revoked certificates");
    }
    configured.await
}

async fn keep_configured(connection: Arc<Connection>, identity: Identity, node: NodeHandle) {
    let (mut registry, mut keys) = (node.watch(), identity.key_changes());
    let version_of = |state: &State| {
        let members: Vec<_> =
            state.servers.keys().filter(|name| state.presence(name).is_some()).cloned().collect();
        (
            state.config_revision(),
            state.access.as_ref().map(|access| access.modified),
            state.timing(),
            members,
        )
    };
    let mut sent = version_of(&registry.borrow());
    while connection.is_open() {
        tokio::select! {
            () = keys.changed() => {}
            changed = registry.wait_for(|state| version_of(state) != sent) => match changed {
                Ok(state) => sent = version_of(&state),
                Err(_) => return,
            },
        }
        if let Err(VolumeError::Area(why)) = configure(&connection, &identity, &node).await {
            tracing::error!(why, "the mirror process keeps its earlier keys and timing");
        }
    }
}

#[async_trait]
impl Volumes for RemoteVolumes {
    async fn listen(&self, at: Vec<SocketAddr>) -> Result<(), VolumeError> {
        self.connect().await?.ask(Request::Listen(at)).await.map(drop)
    }

    async fn open(&self, spec: VolumeSpec) -> Result<OpenedVolume, VolumeError> {
        self.open_with_standing(spec, Standing::Member).await
    }

    async fn open_as_newcomer(&self, spec: VolumeSpec) -> Result<OpenedVolume, VolumeError> {
        self.open_with_standing(spec, Standing::Newcomer).await
    }

    async fn open_with_standing(
        &self,
        spec: VolumeSpec,
        standing: Standing,
    ) -> Result<OpenedVolume, VolumeError> {
        let mut request = OpenRequest::new(spec, standing);
        let connection = self.connect().await?;
        if request.spec.is_forced() {
            request.spec.start_over = connection.ask(Request::CanForce).await.is_ok();
        }
        let (latest, (sender, events)) = (Arc::<Mutex<_>>::default(), mpsc::unbounded_channel());
        let subscriber = Subscriber { status: latest.clone(), events: sender };
        let (id, adopted) = connection.send(Request::Open(Box::new(request)), Some(subscriber));
        let adopted = adopted.await?;
        let first =
            latest.lock().unwrap_or_else(PoisonError::into_inner).clone().ok_or(VolumeError::Ended)?;
        let path = Arc::new(RemotePath { connection, id, adopted, first, latest, lacks: Mutex::default() });
        Ok(OpenedVolume { copy: path.copy(), path, events })
    }
}

/// Dropping it leaves the replica open, for the next node.
struct RemotePath {
    connection: Arc<Connection>,
    id: RequestId,
    adopted: Option<VolumeSpec>,
    first: Status,
    latest: Arc<Mutex<Option<Status>>>,
    lacks: Mutex<BTreeMap<ServerName, Vec<(u64, u64)>>>,
}

impl RemotePath {
    async fn call<T: DeserializeOwned>(&self, call: Call) -> Result<T, VolumeError> {
        self.connection.send(Request::Call(self.id, call), None).1.await
    }

    fn cast(&self, call: Call) {
        drop(self.connection.send::<()>(Request::Call(self.id, call), None));
    }

    fn status(&self) -> Status {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).as_ref().unwrap_or(&self.first).clone()
    }
}

#[async_trait]
impl VolumePath for RemotePath {
    async fn store_epoch(&self, epoch: Epoch) -> Result<(), VolumeError> {
        self.call(Call::StoreEpoch(epoch)).await
    }

    async fn store_step(&self, generation: Generation, by: &ServerName) -> Result<(), VolumeError> {
        self.call(Call::StoreStep(generation, by.clone())).await
    }

    async fn become_primary(&self, epoch: Epoch) -> Result<(), VolumeError> {
        self.call(Call::BecomePrimary(epoch)).await
    }

    fn connect(&self, peer: &ServerName, at: &[SocketAddr], epoch: Epoch) {
        self.cast(Call::Connect(peer.clone(), at.to_vec(), epoch));
    }

    fn disconnect(&self, peer: &ServerName) {
        self.cast(Call::Disconnect(peer.clone()));
    }

    async fn set_peer(&self, peer: &ServerName, mode: PeerMode) -> bool {
        self.call(Call::SetPeer(peer.clone(), mode)).await.unwrap_or(false)
    }

    fn start_resync(&self, peer: &ServerName, full: bool, save: bool) {
        self.cast(Call::StartResync { peer: peer.clone(), full, save });
    }

    fn pause_resync(&self, peer: &ServerName, pause: bool) {
        self.cast(Call::PauseResync { peer: peer.clone(), pause });
    }

    fn stop_resync(&self, peer: &ServerName) {
        self.cast(Call::StopResync(peer.clone()));
    }

    fn verify(&self, peer: &ServerName, repair: bool) {
        self.cast(Call::Verify { peer: peer.clone(), repair });
    }

    fn repair(&self, peer: &ServerName, source: &ServerName) {
        self.cast(Call::Repair { peer: peer.clone(), source: source.clone() });
    }

    fn set_limits(&self, config: &MirrorDiskConfig) {
        self.cast(Call::SetLimits(Box::new(config.clone())));
    }

    fn set_topology(&self, peers: &BTreeSet<ServerName>, group: &GroupName) {
        self.cast(Call::SetTopology(peers.clone(), group.clone()));
    }

    fn set_min_replicas(&self, replicas: usize) {
        self.cast(Call::SetMinReplicas(replicas));
    }

    fn report(&self) -> Option<ReplicaReport> {
        self.status().report
    }

    async fn snapshot(&self, call: SnapshotCall) -> Result<(), VolumeError> {
        self.call(Call::Snapshot(call)).await
    }

    fn adopted(&self) -> Option<VolumeSpec> {
        self.adopted.clone()
    }

    async fn attach(&self) -> Result<PathBuf, VolumeError> {
        self.call(Call::Attach).await
    }

    async fn detach(&self) -> Result<(), VolumeError> {
        self.call(Call::Detach).await
    }

    async fn go_diskless(&self, through: &ServerName) -> Result<(), VolumeError> {
        self.call(Call::GoDiskless(through.clone())).await
    }

    fn lacks(&self, peer: &ServerName) -> Vec<(u64, u64)> {
        self.lacks.lock().unwrap_or_else(PoisonError::into_inner).get(peer).cloned().unwrap_or_default()
    }

    async fn refresh_lacks(&self, peer: &ServerName) {
        if let Ok(ranges) = self.call(Call::Lacks(peer.clone())).await {
            self.lacks.lock().unwrap_or_else(PoisonError::into_inner).insert(peer.clone(), ranges);
        }
    }

    fn stop_verify(&self) {
        self.cast(Call::StopVerify);
    }

    fn fail_io(&self) {
        self.cast(Call::FailIo);
    }

    async fn resize(&self) -> Result<u64, VolumeError> {
        self.call(Call::Resize).await
    }

    async fn answers(&self) -> Result<(), VolumeError> {
        self.call(Call::Answers).await
    }

    fn view(&self) -> VolumeView {
        self.status().view
    }

    fn copy(&self) -> LocalCopy {
        self.status().copy
    }

    async fn become_secondary(&self) -> Result<(), VolumeError> {
        self.call(Call::BecomeSecondary).await
    }

    async fn remember_failure(&self) -> Result<(), VolumeError> {
        self.call(Call::RememberFailure).await
    }

    async fn close(&self) {
        let _it_has_ended_already = self.call::<()>(Call::Close).await;
    }
}
