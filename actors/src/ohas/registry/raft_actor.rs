//! Owns Raft and its store.
//!
//! Started by the registry's supervisor. A restart loses nothing and reopens the store. This is also the
//! recovery from a store error, which is fatal to Raft.

use std::{
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    config::{ClusterConfig, HeartbeatPath, TieBreak},
    ids::ServerName,
    registry::{Author, Command, Level},
};
use tasuki_storage::{
    OpenOptions, OpenStore,
    raft_types::Member,
    registry::{ExpectedIdentity, Identity},
};
use tokio::task::JoinHandle;

use super::{
    announce_actor::check_level_supported, network::RaftPorts, publish::publish_registry,
    raft_heartbeats::DatagramTransport, raft_node::RaftNode, store_probe, survivor,
};
use crate::{
    context::{Context, StoreLocation},
    ohas::witness::raft_times,
    propose::propose,
    task,
};

/// Raft has stopped, and why.
#[derive(Debug)]
pub struct Stopped(String);

pub struct RaftActor;

pub struct State {
    context: Arc<Context>,
    raft: RaftNode,
    tasks: Vec<JoinHandle<()>>,
}

/// A server's Raft member entry, from the configuration.
#[must_use]
pub fn member_of(config: &ClusterConfig, server: &ServerName) -> Member {
    let settings = &config.settings;
    let addresses = config.servers.get(server).map(|s| &s.addresses);
    let port = config.servers.get(server).and_then(|s| s.role.port()).unwrap_or(settings.port);
    let mut best: Vec<IpAddr> = Vec::new();
    if let Some(addresses) = addresses {
        let lans = settings.heartbeats.iter().filter_map(|path| match path {
            HeartbeatPath::Lan { network } => Some(network),
            _ => None,
        });
        for address in lans.filter_map(|network| addresses.get(network)).chain(addresses.values()) {
            if !best.contains(address) {
                best.push(*address);
            }
        }
    }
    Member { server: server.clone(), addresses: best, port, generation: 0 }
}

impl Actor for RaftActor {
    type Msg = Stopped;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<Stopped>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let store = open(&context).await?;
        check_level_supported(&store.state.borrow())?;
        let (state, machine) = (store.state.clone(), store.machine.clone());
        let present = context.clone();
        let outside = RaftPorts {
            peers: context.ports.peers.clone(),
            signs: Arc::new(DatagramTransport(context.clone())),
            clock: context.ports.clock.clone(),
            times: Arc::new(move || present.present_timing()),
            sends_rounds: context.options.role.runs_groups(),
        };
        let settled = state.borrow().settings.as_ref().map(|settings| settings.value.votes.tie_break.clone());
        let tie_break = settled.unwrap_or_else(|| context.options.config.settings.votes.tie_break.clone());
        let tie_break = tie_break != TieBreak::None;
        let id = context.options.raft_id;
        let raft = RaftNode::start(id, raft_times(&context), outside, store, tie_break).await?;
        if context.options.founder {
            raft.found(member_of(&context.options.config, context.me())).await?;
        }
        let states = task::spawn(publish_registry(context.clone(), machine));
        let (forward, followed) = (context.clone(), raft.clone());
        let status = task::spawn(async move {
            let why = followed.follow(|status| {
                if status.leader.is_some() {
                    forward.measurements.record_leader(status.term);
                }
                forward.raft_status.send_if_modified(|old| {
                    let changed = *old != status;
                    *old = status;
                    changed
                });
            });
            let _ = me.cast(Stopped(why.await)); // the actor may be stopping itself
        });
        let kept = raft.clone();
        let gate = task::spawn(async move { kept.keep_gate().await });
        context.raft.send_replace(Some(raft.clone()));
        let found = task::spawn(initialise(context.clone()));
        let probe = task::spawn(store_probe::run(context.clone()));
        let peer = task::spawn(survivor::await_peer(context.clone(), raft.clone(), state));
        Ok(State { context, raft, tasks: vec![states, status, gate, found, probe, peer] })
    }

    async fn handle(
        &self,
        _me: ActorRef<Stopped>,
        Stopped(why): Stopped,
        _: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        Err(format!("Raft stopped: {why}").into()) // the supervisor restarts it and the store is reopened
    }

    async fn post_stop(&self, _me: ActorRef<Stopped>, state: &mut State) -> Result<(), ActorProcessingErr> {
        state.context.raft.send_replace(None);
        state.raft.shutdown().await;
        Ok(())
    }
}

impl Drop for State {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
        self.context.raft.send_replace(None);
    }
}

async fn open(context: &Context) -> Result<OpenStore, ActorProcessingErr> {
    let options = &context.options;
    let must_exist = options.store_exists || context.has_opened_store.load(Ordering::SeqCst);
    let identity = Identity {
        server: options.server.clone(),
        lineage: options.lineage.clone(),
        raft_id: options.raft_id,
    };
    let expected = ExpectedIdentity {
        server: options.server.clone(),
        lineage: Some(options.lineage.clone()),
        raft_id: Some(options.raft_id),
    };
    let how = OpenOptions { expected: Some(expected), must_exist, ..OpenOptions::default() };
    let dir = match &options.store {
        StoreLocation::Folder(dir) => dir.clone(),
        StoreLocation::Memory(disk) => return Ok(disk.open_store(options.store_exists)?),
    };
    // Opening reads the whole log and may upgrade it, so it must not block the runtime.
    let store = tokio::task::spawn_blocking(move || {
        // Opening would create the directory again, also that of a witness that has left.
        if must_exist && dir.try_exists().is_ok_and(|exists| !exists) {
            return Err(tasuki_storage::StoreError::Lost { dir, server: identity.server.to_string() });
        }
        let store = tasuki_storage::open(&dir, &how)?;
        store.bind_identity(&identity)?;
        Ok::<_, tasuki_storage::StoreError>(store)
    })
    .await??;
    context.has_opened_store.store(true, Ordering::SeqCst);
    Ok(store.into())
}

/// Proposes the founder's first command until the registry has a cluster ID. A duplicate is refused.
async fn initialise(context: Arc<Context>) {
    if !context.options.founder {
        return;
    }
    let mut registry = context.registry.subscribe();
    while context.state().lineage.is_none() {
        let options = &context.options;
        let mut config = options.config.clone().at_level(options.speaks.level);
        config.settings.timing.automatic &= options.speaks.level >= Level::ADAPTIVE_DETECT;
        let command = Command::Initialise {
            lineage: options.lineage.clone(),
            config,
            founder: options.server.clone(),
            // Omitted at a held-back feature level, because older members could not read it.
            text: options.text.clone().filter(|_| options.speaks.level >= Level::ROLES),
        };
        let author = Author::Server(context.me().clone());
        if let Err(error) = propose(&context, author, command, None, Vec::new()).await {
            tracing::debug!(%error, "the registry is not initialised yet");
            let _ = tokio::time::timeout(context.timing().beat, registry.changed()).await;
        }
    }
}
