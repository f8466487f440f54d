//! The node's composition root: builds the ports and the actor tree, serves, and shuts down in order.

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use futures::future::join;
use tasuki_actors::{
    NodeHandle, NodeOptions,
    ports::{Clock, Guard as _, Ports},
};
use tasuki_agents::SystemAgent;
pub use tasuki_app::replay::journal_of;
use tasuki_app::{
    App,
    bootstrap::Bootstrap,
    clocks::following,
    local::{
        backups,
        profile::{self, ProfileError, ProfileFileStore},
        recover::{self, RecoverError},
        registry::{LocalError, LocalRegistry},
        witness::WitnessError,
    },
    wall_now,
};
use tasuki_core::{
    config::{ClusterConfig, OnHang},
    ids::NetworkName,
    timing::Timing,
};
use tasuki_identity::{Identity, next_incarnation};
use tasuki_net::{
    listen::{ServeError, bind_tcp, bind_uds, serve_tcp_apart, serve_uds},
    names,
    peer::{Cuts, GrpcPeers, HeartbeatPaths, PeerSettings, peer_service},
};
use tasuki_rpc::{
    internal::health::QuorumHealth,
    server::{PeerFleet, local_roles::LocalRoles, routes, serve_users},
};
use tasuki_storage::votes;
use tasuki_system::{guard, layout::Layout, scheduling};
use tokio::{net::TcpListener, runtime::Handle, time::timeout};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::{
    drill, exit_log, level,
    mirror_process::VolumeHost,
    ports::{SystemClock, SystemFencer, SystemGuard, SystemProber, SystemWallClock, clones, sync_agent},
    renewal::Renewal,
    threads::{RuntimeHandles, Runtimes},
};

/// The retry interval for binding a new address.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a stopping node waits for replies in flight.
const REPLY_DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a node failed.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Not started by a guard, or the guard is gone.
    #[error(transparent)]
    Guard(#[from] guard::GuardError),
    /// The identity is missing, corrupt or another server's.
    #[error("{code}: {0}; {remedy}", code = .0.code(), remedy = .0.remedy())]
    Identity(#[from] tasuki_identity::IdentityError),
    /// The bootstrap file is missing or corrupt.
    #[error(
        "{0} is missing or damaged ({1}); run `tasuki cluster init` or `tasuki cluster join` for this data directory"
    )]
    Bootstrap(PathBuf, String),
    /// This member is configured as a witness.
    #[error("{code}: {0}; {remedy}", code = .0.code(), remedy = .0.remedy())]
    Witness(#[from] WitnessError),
    /// The local registry is damaged, for example.
    #[error("{code}: {0}; {remedy}", code = .0.code(), remedy = .0.remedy())]
    Local(#[from] LocalError),
    /// This server is no longer a member, for example.
    #[error("{code}: {0}; {remedy}", code = .0.code(), remedy = .0.remedy())]
    Profile(#[from] ProfileError),
    /// `TASUKI_HOLD_LEVEL` is invalid.
    #[error("{0}")]
    Level(String),
    /// A recovery on this server is unfinished.
    #[error("{code}: {0}; {remedy}", code = .0.code(), remedy = .0.remedy())]
    Recovery(#[from] RecoverError),
    /// A port is in use, for example.
    #[error(transparent)]
    Serve(#[from] ServeError),
    /// A part of the tree did not start.
    #[error("the node failed to start: {0}")]
    Tree(String),
    /// A system call failed.
    #[error("{0}: {1}")]
    System(&'static str, std::io::Error),
}

/// `tasuki node`: runs until the guard ends it. Must be called while the process has only one thread.
pub fn run(data: &Path, run: &Path) -> ExitCode {
    if let Err(error) = guard::die_with_parent() {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    // Leases and heartbeats are handled in this process, and must not wait for memory to be paged in.
    let locked = scheduling::keep_touched_memory();
    scheduling::return_large_blocks();
    if let Err(why) = tasuki_system::exec::use_small_trampoline() {
        tracing::info!("programs and checks start more slowly: {why}");
    }
    // This thread does the same work as the registry's threads, so it gets their priority.
    scheduling::thread_in_time();
    let runtimes = match Runtimes::start() {
        Ok(runtimes) => runtimes,
        Err(error) => {
            eprintln!("cannot create the node's threads: {error}");
            return ExitCode::FAILURE;
        }
    };
    match runtimes.run(async |handles| {
        tracing::info!(locked_memory = locked, "the node starts");
        serve(data, run, handles).await
    }) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Builds and runs the node. Each component is created inside the runtime that it belongs to, so that the tasks that it
/// spawns run there too.
async fn serve(data: &Path, run: &Path, handles: RuntimeHandles) -> Result<(), NodeError> {
    let guard = in_runtime(&handles.sync, SystemGuard::connect).map(Arc::new)?;
    if recover::is_unfinished(data) {
        return Err(RecoverError::Unfinished(data.to_owned()).into());
    }
    let identity = Identity::load(data)?;
    let bootstrap = load_bootstrap(data)?;
    let mut config = bootstrap.config().clone();
    refuse_witness(&config, &identity)?;
    tokio::select! {
        biased;
        () = drill::stay_silent(run) => {}
        () = guard.stop_requested() => return Ok(()),
    }
    // Before sending anything to a peer, check that this machine is not a clone of a running server. Skip the check if
    // the guard holds a lease: this machine is then the original, and must not be delayed.
    if guard.held_nothing() {
        tokio::select! {
            () = clones::stay_out_if_clone(identity.server(), own_addresses(&config, &identity)) => {}
            () = guard.stop_requested() => return Ok(()),
        }
    }
    let mut local = LocalRegistry::open(data, identity.server(), wall_now())?;
    let adopted = profile::adopt(data, &identity, &mut local, &mut config).await?;
    let timing = config.settings.timing.clone();
    guard.set_times(&timing, config.settings.on_hang);
    sync_agent::start(&guard).map_err(|e| NodeError::System("the synchronisation agent", e))?;

    let incarnation = next_incarnation(data)?;
    let clock = Arc::new(SystemClock::new().map_err(|e| NodeError::System("the clock", e))?);
    let layout = Layout::open(data, run).map_err(|e| NodeError::System("the run directory", e))?;
    let jobs = crate::ports::jobs::SystemJobs::start(&layout, clock.boot_id(), timing.guard_budget);
    let prober =
        SystemProber::start(&layout).map_err(|e| NodeError::System("the health check helpers", e))?;
    let cuts = Cuts::from_environment();
    cuts.set_configured(&config);
    guard.client().allow_isolation(&layout, clock.boot_id());
    let volumes =
        in_runtime(&handles.work, || VolumeHost::start(&identity, &timing, &cuts, &layout, guard.client()))
            .map_err(|e| NodeError::System("the mirror's listener", e))?;
    let agent =
        in_runtime(&handles.work, || SystemAgent::new(layout.clone(), clock.boot_id(), timing.lease * 2));
    let agent = Arc::new(agent);
    let prober = prober.following(agent.network());
    let threads = handles.of_actors(prober.thread());
    let cleaned = agent.clean_up_leftovers(!guard.held_nothing()).await;
    cleaned.map_err(|e| NodeError::System("the records of leftover resources", std::io::Error::other(e)))?;
    let own = own_addresses(&config, &identity);
    let listen_addresses = sockets(&config, &own);
    let listeners = bind_tcp(&listen_addresses)?;
    let links =
        in_runtime(&handles.sync, || HeartbeatPaths::new(&identity, incarnation, &config, cuts.clone()));
    let links = Arc::new(links);
    let peers = Arc::new(GrpcPeers::new(identity.clone(), PeerSettings::from_timing(&timing), cuts.clone()));

    let store = data.join("registry");
    let made = data.join("registry.made");
    let options = NodeOptions {
        server: identity.server().clone(),
        raft_id: identity.raft_id(),
        lineage: identity.lineage().clone(),
        incarnation,
        store: store.into(),
        journal: Some(journal_of(data)),
        role: config.servers.get(identity.server()).map_or_else(Default::default, |server| server.role),
        config: config.clone(),
        text: bootstrap.text().map(str::to_owned),
        founder: matches!(bootstrap, Bootstrap::Found { .. }),
        store_exists: made.exists(),
        speaks: level::version_of_server(data).map_err(NodeError::Level)?,
    };
    let slot = votes::slot_of(identity.raft_id().0);
    let files = Arc::new(votes::Files::new(identity.lineage().clone(), slot, timing.lease / 2));
    let ports = Ports {
        clock,
        peers,
        links: links.clone(),
        guard: guard.clone(),
        agent: agent.clone(),
        prober: Arc::new(prober),
        tie_break: Arc::new(crate::ports::SystemRegister::new(
            &identity,
            &timing,
            cuts.clone(),
            files.clone(),
        )),
        voting_files: Arc::new(crate::ports::SystemVotingFiles::new(files.clone(), timing.detect)),
        fencer: Arc::new(SystemFencer::new(identity.server().clone(), identity.lineage().clone())),
        profile: Arc::new(ProfileFileStore::new(data.to_owned(), identity.clone(), local, adopted)),
        volumes: volumes.port(),
    };
    let (node, mut ended) =
        tasuki_actors::start_on(options, ports, threads).await.map_err(NodeError::Tree)?;
    node.set_jobs(Arc::new(jobs));
    agent.connect(&node);
    agent.disks().connect(identity.server().clone(), node.mirrors());
    let cleaning = agent.clone();
    handles.work.spawn(async move { cleaning.disks().detach_dead_mounts().await });
    in_runtime(&handles.work, || volumes.follow(&node));
    identity.follow(node.watch());
    let server = identity.server().clone();
    let injector =
        drill::Injector { node: node.clone(), server, layout, guard: guard.client(), cuts: cuts.clone() };
    let drills = handles.work.spawn(injector.run());
    // This marker records that the store exists. If a later start finds the store empty, its data was lost (R23).
    fs::write(&made, b"").map_err(|e| NodeError::System("the data directory", e))?;

    let fleet = Arc::new(PeerFleet::new(identity.clone()));
    let app = App::new(Arc::new(node.clone()), fleet, Arc::new(identity.clone()), data.to_owned())
        .with_votes(Arc::new(crate::ports::SystemVotes::new(files)))
        .with_mirrors(Arc::new(node.mirrors()))
        .with_files(Arc::new(tasuki_agents::mirror_mounts::files::ExtFiles))
        .with_resources(agent.clone())
        .with_machine(Arc::new(crate::ports::SystemLogs))
        .with_guard(guard.guarded());
    let shutdown = CancellationToken::new();
    names::begin(&node.watch(), &handles.faces, &shutdown);
    let app = tasuki_web::start(app, &identity, data, &config, &handles.faces, &shutdown);
    let app = with_clock(app, &handles.faces, &shutdown);
    let telemetry = tasuki_telemetry::run(app.clone(), identity.server().clone());
    drop(handles.faces.spawn(shutdown.clone().run_until_cancelled_owned(telemetry)));
    let rehearsals = app.clone().rehearse_regularly();
    drop(handles.faces.spawn(shutdown.clone().run_until_cancelled_owned(rehearsals)));
    let (api_routes, health) =
        routes(app, identity.lineage().clone()).await.map_err(|e| NodeError::Tree(e.to_string()))?;
    let lease_holder = node.clone();
    let holds_lease = move || {
        let status = lease_holder.status();
        status.lease_end.is_some_and(|end| status.now < end)
    };
    let health = QuorumHealth::new(health).await.follow(holds_lease);
    drop(handles.faces.spawn(shutdown.clone().run_until_cancelled_owned(health)));
    let everything: Routes = api_routes.clone().add_service(peer_service(node.clone(), &identity, cuts));
    let local = in_runtime(&handles.faces, || bind_uds(&data.join("tasuki.sock")))?;
    match LocalRoles::of_this_server() {
        Ok(roles) if roles.is_empty() => {}
        Ok(roles) => {
            // The socket, `/run/tasuki.sock`, is beside the run directory, because only root may enter that directory.
            let socket_path = run.with_extension("sock");
            drop(handles.faces.spawn(serve_user_socket(
                socket_path,
                roles,
                api_routes.clone(),
                shutdown.clone(),
            )));
        }
        // An invalid setting locks out local users, but must not stop the services.
        Err(why) => tracing::error!("{why}; only root has local access"),
    }
    let port = Port {
        identity: identity.clone(),
        routes: everything,
        api_runtime: handles.faces.clone(),
        shutdown: shutdown.clone(),
    };
    let mut tcp = tokio::spawn(port.clone().serve(listeners));
    let moved = tokio::spawn(follow_addresses(node.clone(), identity.clone(), listen_addresses, port));
    let mut uds = handles.faces.spawn(serve_uds(local, api_routes, shutdown.clone()));
    if let Err(error) = guard::report_api_answers(run) {
        tracing::warn!(%error, "cannot tell the guard that the API answers");
    }
    let clone_defence = handles.work.spawn(clones::defend(node.clone(), identity.server().clone(), own));
    let port_probes =
        handles.work.spawn(crate::readiness::probe_ports(node.clone(), identity.server().clone()));
    let event_node = node.clone();
    let emit_event = move |kind: &str, text: &str| event_node.tell(kind, "registry", text);
    let backups =
        backups::run_backup_schedule(data.to_owned(), identity.server().clone(), node.watch(), emit_event);
    let backups = handles.faces.spawn(backups);
    let keys = Renewal::new(data.to_owned(), identity.clone()).follow(node.watch());
    let keys = handles.faces.spawn(keys);
    let follow = handles.work.spawn(follow_config(
        data.to_owned(),
        bootstrap,
        config,
        node.clone(),
        links,
        TimeoutUsers { guard: guard.clone(), agent, volumes },
    ));

    tokio::select! {
        () = guard.stop_requested() => {
            tracing::info!("asked to stop");
            node.stop().await;
            node.left().await;
        }
        () = node.left() => {}
        _ = &mut ended => return Err(NodeError::Tree("the actor tree has stopped".into())),
        served = &mut tcp => return Err(served.map_or_else(
            |error| NodeError::Tree(error.to_string()),
            |served| served.map_or_else(NodeError::Serve, |()| NodeError::Tree("the listener has stopped".into())),
        )),
        served = &mut uds => return Err(NodeError::Tree(format!("the local socket has closed: {served:?}"))),
    }
    shutdown.cancel();
    follow.abort();
    clone_defence.abort();
    port_probes.abort();
    drills.abort();
    backups.abort();
    keys.abort();
    moved.abort();
    // Let the reply to a stop request go out, but do not wait for streams.
    let _who_is_not_told_by_then_sees_it = timeout(REPLY_DRAIN_TIMEOUT, join(tcp, uds)).await;
    exit_log::begin_exit();
    // Stop the actors before the runtimes end. Otherwise the supervisors would restart each actor that ends with its
    // runtime.
    node.abandon().await;
    Ok(())
}

/// Starts slewing this server's clock towards another's, if that is enabled.
fn with_clock(app: App, api_runtime: &Handle, shutdown: &CancellationToken) -> App {
    match following::is_asked_for() {
        Ok(false) => app,
        Ok(true) => {
            let (app, following) = app.with_clock(Arc::new(SystemWallClock));
            let shutdown = shutdown.clone();
            drop(api_runtime.spawn(async move { shutdown.run_until_cancelled(following.run()).await }));
            app
        }
        Err(why) => {
            tracing::error!("{why}; this server's clock is not adjusted");
            app
        }
    }
}

async fn serve_user_socket(
    socket_path: PathBuf,
    roles: LocalRoles,
    api_routes: Routes,
    shutdown: CancellationToken,
) {
    if let Err(error) = serve_users(&socket_path, roles, api_routes, shutdown).await {
        tracing::error!("{error}; only root has local access");
    }
}

/// Runs `make` in the context of a runtime.
fn in_runtime<T>(runtime: &Handle, make: impl FnOnce() -> T) -> T {
    let _here = runtime.enter();
    make()
}

/// The services on this server's TCP port.
#[derive(Clone)]
struct Port {
    identity: Identity,
    routes: Routes,
    api_runtime: Handle,
    shutdown: CancellationToken,
}

impl Port {
    async fn serve(self, listeners: Vec<TcpListener>) -> Result<(), ServeError> {
        serve_tcp_apart(listeners, self.identity, self.routes, &self.api_runtime, self.shutdown).await
    }
}

/// A witness has no guard, and is served by `tasuki witness`.
fn refuse_witness(config: &ClusterConfig, identity: &Identity) -> Result<(), WitnessError> {
    if config.servers.get(identity.server()).is_none_or(|server| server.role.runs_groups()) {
        return Ok(());
    }
    let (name, cluster) = (identity.server().to_string(), identity.cluster().to_owned());
    Err(WitnessError::OtherRole { name, cluster, server: false })
}

fn load_bootstrap(data: &Path) -> Result<Bootstrap, NodeError> {
    let path = Bootstrap::path(data);
    match Bootstrap::load(data) {
        Ok(Some(bootstrap)) => Ok(bootstrap),
        Ok(None) => Err(NodeError::Bootstrap(path, "there is none".into())),
        Err(error) => Err(NodeError::Bootstrap(path, error.to_string())),
    }
}

fn own_addresses(config: &ClusterConfig, identity: &Identity) -> BTreeMap<NetworkName, IpAddr> {
    config.servers.get(identity.server()).map(|server| server.addresses.clone()).unwrap_or_default()
}

fn sockets(config: &ClusterConfig, own: &BTreeMap<NetworkName, IpAddr>) -> Vec<SocketAddr> {
    let mut sockets: Vec<SocketAddr> =
        own.values().map(|address| SocketAddr::new(*address, config.settings.port)).collect();
    sockets.sort();
    sockets.dedup();
    sockets
}

/// The components that depend on the cluster's timeouts.
struct TimeoutUsers {
    guard: Arc<SystemGuard>,
    agent: Arc<SystemAgent>,
    volumes: VolumeHost,
}

impl TimeoutUsers {
    fn set(&self, timing: &Timing, on_hang: OnHang) {
        self.guard.set_times(timing, on_hang);
        self.agent.set_two_leases(timing.lease * 2);
        self.volumes.set_times(timing);
    }
}

/// Follows the configuration in the registry. Applies its timeouts and addresses, and saves the configuration for the
/// node's next start.
async fn follow_config(
    data: PathBuf,
    mut bootstrap: Bootstrap,
    at_start: ClusterConfig,
    node: NodeHandle,
    links: Arc<HeartbeatPaths>,
    timed: TimeoutUsers,
) {
    let mut registry = node.watch();
    let (mut seen, mut times) = (None, None);
    // The configuration in effect, if it differs from the one that is saved in the bootstrap file.
    let mut adopted = Some(at_start).filter(|config| config != bootstrap.config());
    while registry.changed().await.is_ok() {
        let now = registry.borrow_and_update().clone();
        let settings = now.settings.as_ref().zip(now.timing());
        let set = settings.map(|(settings, timing)| (timing, settings.value.on_hang));
        if let Some((timing, on_hang)) = set.as_ref().filter(|_| times != set)
            && node.context().newer_profile(&now).is_none()
        {
            timed.set(timing, *on_hang);
            times = set;
        }
        let version = Some((now.config_revision(), now.servers.len(), now.groups.len()));
        if seen == version {
            continue;
        }
        seen = version;
        // The profile that the node adopted at start-up may be newer than the local copy of the registry. Keep using
        // the profile until the registry has caught up.
        if node.context().newer_profile(&now).is_some() {
            continue;
        }
        let present = adopted.as_ref().unwrap_or(bootstrap.config());
        let Some(config) = now.config().filter(|config| config != present) else { continue };
        adopted = None;
        links.configure(&config);
        match &mut bootstrap {
            Bootstrap::Found { config: old, text } => (*old, *text) = (config, None),
            Bootstrap::Join { config: old, .. } => *old = config,
        }
        // The data directory's disk may be stalled, so let the runtime's other tasks continue during the save.
        if let Err(error) = tokio::task::block_in_place(|| bootstrap.save(&data)) {
            tracing::warn!(%error, "cannot save the configuration for the next start");
        }
    }
}

/// Listens on each new address or port of this server as soon as the registry has it. The old ones stay open
/// until the node stops, for peers that have not seen the change yet.
async fn follow_addresses(node: NodeHandle, identity: Identity, mut open: Vec<SocketAddr>, port: Port) {
    let mut registry = node.watch();
    let mut retry = tokio::time::interval(BIND_RETRY_INTERVAL);
    loop {
        tokio::select! {
            changed = registry.changed() => if changed.is_err() { return },
            _ = retry.tick() => {}
        }
        let now = registry.borrow_and_update().clone();
        if now.settings.is_none() || node.context().newer_profile(&now).is_some() {
            continue;
        }
        let config = node.context().settings_and_servers();
        for socket in sockets(&config, &own_addresses(&config, &identity)) {
            if open.contains(&socket) {
                continue;
            }
            match bind_tcp(&[socket]) {
                Ok(listeners) => {
                    tracing::info!("also listening on {socket}, from the new configuration");
                    open.push(socket);
                    let serving = port.clone().serve(listeners);
                    tokio::spawn(async move {
                        if let Err(error) = serving.await {
                            tracing::error!("{error}");
                        }
                    });
                }
                Err(error) => tracing::error!("{error}"),
            }
        }
    }
}
