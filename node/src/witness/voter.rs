//! Runs a witness as a voter in one cluster: Raft with a durable log, and heartbeats that show the servers
//! that it is up.

use std::{fs, sync::Arc};

use tasuki_actors::{NodeHandle, NodeOptions, ports::Ports};
use tasuki_app::{
    bootstrap::Bootstrap,
    local::witness::{Membership, WitnessError},
};
use tasuki_identity::next_incarnation;
use tasuki_net::{
    listen::{bind_tcp, serve_tcp},
    peer::{Cuts, GrpcPeers, PeerSettings, UdpLinks, peer_service},
};
use tonic::service::Routes;

use super::{StopReason, StopRequests, machine::NoMachine};
use crate::{level, ports::SystemClock, renewal::Renewal};

pub(super) async fn serve(membership: Membership, stop: StopRequests) -> Result<StopReason, WitnessError> {
    let Membership { folder, identity, bootstrap } = &membership;
    let cluster = identity.cluster();
    let tree = |why: String| WitnessError::Tree { cluster: cluster.to_owned(), why };
    let config = bootstrap.config();
    let listeners = bind_tcp(&membership.sockets())?;
    let incarnation = next_incarnation(folder)?;
    let cuts = Cuts::from_environment();
    let links = Arc::new(UdpLinks::with_ports(
        identity,
        incarnation,
        membership.config().map(|own| own.addresses.clone()).unwrap_or_default(),
        config.settings.heartbeat_port,
        config.own_ports(),
        cuts.clone(),
    ));
    let settings = PeerSettings::from_timing(&config.settings.timing);
    let made = folder.join("registry.made");
    let options = NodeOptions {
        server: identity.server().clone(),
        raft_id: identity.raft_id(),
        lineage: identity.lineage().clone(),
        incarnation,
        store: folder.join("registry").into(),
        journal: None,
        config: config.clone(),
        text: None,
        role: membership.role(),
        founder: false,
        store_exists: made.exists(),
        speaks: level::supported_version().map_err(tree)?,
    };
    let nothing = Arc::new(NoMachine);
    let ports = Ports {
        clock: Arc::new(SystemClock::new().map_err(|error| tree(format!("the clock: {error}")))?),
        peers: Arc::new(GrpcPeers::new(identity.clone(), settings, cuts.clone())),
        links: links.clone(),
        guard: nothing.clone(),
        agent: nothing.clone(),
        prober: nothing.clone(),
        tie_break: nothing.clone(),
        voting_files: nothing.clone(),
        fencer: nothing,
        profile: Arc::new(tasuki_actors::ports::NoProfile),
        volumes: Arc::new(tasuki_actors::ports::NoVolumes),
    };
    let (node, mut ended) = tasuki_actors::start(options, ports).await.map_err(tree)?;
    identity.follow(node.watch());
    // From here on, an empty store means that its data was lost (R23).
    fs::write(&made, b"").map_err(WitnessError::files(&made))?;
    let routes = Routes::new(peer_service(node.clone(), identity, cuts));
    let shutdown = stop.now.child_token();
    let mut tcp = tokio::spawn(serve_tcp(listeners, identity.clone(), routes, shutdown.clone()));
    let keys = Renewal::new(folder.clone(), identity.clone()).follow(node.watch());
    let leave = async {
        stop.when_spare.cancelled().await;
        node.stop().await;
    };
    let end = tokio::select! {
        () = keys => Err(tree("its registry has stopped".into())),
        () = stop.now.cancelled() => Ok(StopReason::Asked),
        () = leave => Ok(StopReason::Asked),
        () = follow_config(&membership, &node, &links) => Ok(StopReason::Changed),
        _ = &mut ended => Err(tree("its actors have stopped".into())),
        served = &mut tcp => match served {
            Ok(Err(error)) => Err(error.into()),
            _ => Err(tree("the listener has stopped".into())),
        },
    };
    shutdown.cancel();
    // A pending call must not keep the port from being bound again.
    tcp.abort();
    node.abandon().await;
    end
}

/// Follows the configuration in the registry. Returns when the witness's endpoints or role change.
async fn follow_config(membership: &Membership, node: &NodeHandle, links: &UdpLinks) {
    let mut now = membership.clone();
    let (mut registry, mut seen) = (node.watch(), None);
    while registry.changed().await.is_ok() {
        let state = registry.borrow_and_update().clone();
        if state.last_raft_id < now.identity.raft_id() {
            continue; // the log before this witness joined may have its predecessor's address
        }
        let version = Some((state.config_revision(), state.servers.len(), state.groups.len()));
        if std::mem::replace(&mut seen, version) == version {
            continue;
        }
        let Some(config) = state.config().filter(|config| config != now.bootstrap.config()) else { continue };
        links.set_ports(config.own_ports());
        let Some(own) = config.servers.get(now.identity.server()).cloned() else {
            tracing::warn!(
                cluster = now.identity.cluster(),
                "this witness is no longer in the configuration; remove it here with `tasuki witness leave CLUSTER --yes`"
            );
            continue;
        };
        match &mut now.bootstrap {
            Bootstrap::Found { config: old, .. } | Bootstrap::Join { config: old, .. } => *old = config,
        }
        if let Err(error) = now.bootstrap.save(&now.folder) {
            tracing::warn!(%error, "cannot save the configuration for the next start");
        }
        if now.sockets() != membership.sockets() || now.role() != membership.role() {
            return;
        }
        links.set_own(own.addresses);
    }
    std::future::pending().await // the whole tree is restarting
}
