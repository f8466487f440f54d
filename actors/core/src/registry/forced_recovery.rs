//! Forced recovery (`tasuki cluster recover`): builds a new registry from one surviving server's copy, when
//! the others are permanently lost.
//!
//! Desired state is kept, and runtime state about other servers is dropped. No epoch is reused (R24, R35),
//! although it is unknown how far the others continued without this server, or whether the same copy was
//! recovered before ([`floor`]).

pub mod floor;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{
    Author, Command, Item, Proposal, Refusal, Reply, State, apply,
    mirror::{ForcedReplica, Volume, configured_volume},
    state::ServerMode,
};
use crate::{
    events::{ChangeEvent, kinds},
    ids::{Epoch, Generation, Lineage, RaftId, ServerName, VolumeName},
    incidents,
    mirror::{DiskState, handshake::LocalCopy},
    postgresql::Record,
    time::WallTime,
};

/// Epochs jump by this much: more changes of owner than the others can have made without this server.
const EPOCH_JUMP: u64 = 1_000_000;

/// The state of the survivor's replica of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SurvivingReplica {
    /// The content of its management area.
    Copy(LocalCopy),
    /// The management area is unreadable.
    Unusable(String),
}

/// Whether a volume can continue from the survivor's replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "copy", rename_all = "snake_case")]
pub enum ReplicaFitness {
    /// It has every acknowledged write, according to this registry.
    Good,
    /// Other replicas continued without it.
    Outdated {
        /// The servers with good replicas.
        good: BTreeSet<ServerName>,
    },
    /// The registry lists it as good, but its data is of an older generation.
    Older {
        /// The generation of its data.
        own: Generation,
        /// The generation of the good replicas.
        known: Generation,
    },
    /// A resync was in progress: it mixes old and new data.
    Inconsistent,
    /// Its disk has failed.
    Failed,
    /// Its management area cannot be read.
    Unusable { why: String },
    /// This server has no replica.
    Elsewhere {
        /// The servers that have one.
        copies: BTreeSet<ServerName>,
    },
}

/// The inputs of a forced recovery.
#[derive(Clone, Debug)]
pub struct Survivor {
    pub server: ServerName,
    /// The new cluster ID.
    pub lineage: Lineage,
    pub author: Author,
    pub at: WallTime,
    /// Its replicas.
    pub disks: BTreeMap<VolumeName, SurvivingReplica>,
    /// The volumes that the operator forces to continue from its replica, whatever that lacks.
    pub by_word: BTreeSet<VolumeName>,
}

/// The result of a forced recovery.
#[derive(Clone, Debug)]
pub struct RecoveredRegistry {
    pub state: State,
    /// The Raft id of its only member.
    pub raft_id: RaftId,
    /// The new generation of each volume that continues.
    pub generations: BTreeMap<VolumeName, Generation>,
}

impl State {
    /// The other servers that have joined and may run groups.
    #[must_use]
    pub fn others(&self, me: &ServerName) -> BTreeSet<ServerName> {
        let joined = self.servers.iter().filter(|(name, entry)| *name != me && entry.presence.is_some());
        joined
            .filter(|(_, entry)| entry.config.value.role.runs_groups())
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The state of this server's replica of each configured volume.
    #[must_use]
    pub fn standings(
        &self,
        me: &ServerName,
        disks: &BTreeMap<VolumeName, SurvivingReplica>,
    ) -> BTreeMap<VolumeName, ReplicaFitness> {
        let found = self.volumes.iter().filter_map(|(name, item)| {
            let copies = self.replica_servers(name)?;
            Some((name.clone(), replica_status(&item.value, copies, me, disks.get(name))))
        });
        found.collect()
    }

    fn replica_servers(&self, volume: &VolumeName) -> Option<BTreeSet<ServerName>> {
        let groups = self.groups.iter();
        let configs = groups.filter_map(|(group, entry)| Some((group, &entry.config.as_ref()?.value)));
        configured_volume(configs, volume).map(|(_, servers)| servers)
    }

    /// The highest epoch that this registry has seen.
    #[must_use]
    pub fn highest_epoch(&self) -> Epoch {
        let groups = self.groups.values().map(|group| group.ownership.value.epoch);
        let volumes = self.volumes.values().map(|volume| volume.value.epoch);
        groups.chain(volumes).fold(self.retired_epoch.max(self.claims.token), Epoch::max)
    }

    /// Prepares a backup for recovery: no replica of a disk or a database counts as up to date any more (R35, R54), and
    /// no Raft id up to `last` is reused.
    #[must_use]
    pub fn long_after(mut self, last: RaftId) -> Self {
        self.volumes.values_mut().for_each(|volume| volume.value.good.clear());
        self.change_database_records(|record| Record { is_from_backup: true, ..record });
        Self { last_raft_id: last, ..self }
    }

    fn change_database_records(&mut self, change: impl Fn(Record) -> Record) {
        let databases: Vec<_> =
            self.databases().map(|(name, it)| (it.record.name(name.as_str()), it.record)).collect();
        for (attribute, record) in databases {
            if let Some(item) = self.notes.get_mut(&attribute) {
                item.value.cluster = Some(change(record).encode());
            }
        }
    }

    /// The highest epoch in this registry or on the disks.
    #[must_use]
    pub fn last_epoch(&self, disks: &BTreeMap<VolumeName, SurvivingReplica>) -> Epoch {
        let disks = disks.values().filter_map(|left| match left {
            SurvivingReplica::Copy(copy) => Some(copy.epoch),
            SurvivingReplica::Unusable(_) => None,
        });
        disks.fold(self.highest_epoch(), Epoch::max)
    }
}

fn replica_status(
    volume: &Volume,
    copies: BTreeSet<ServerName>,
    me: &ServerName,
    left: Option<&SurvivingReplica>,
) -> ReplicaFitness {
    let copy = match left {
        _ if !copies.contains(me) => return ReplicaFitness::Elsewhere { copies },
        None => return ReplicaFitness::Unusable { why: "it was not examined".to_owned() },
        Some(SurvivingReplica::Unusable(why)) => return ReplicaFitness::Unusable { why: why.clone() },
        Some(SurvivingReplica::Copy(copy)) => copy,
    };
    let (own, known) = (copy.history.generation(), volume.generation);
    match copy.disk {
        DiskState::Failed | DiskState::Diskless => ReplicaFitness::Failed,
        _ if !volume.good.contains(me) => ReplicaFitness::Outdated { good: volume.good.clone() },
        DiskState::Inconsistent => ReplicaFitness::Inconsistent,
        // A good replica learns of each generation before the next one begins.
        _ if own.next() < known => ReplicaFitness::Older { own, known },
        _ => ReplicaFitness::Good,
    }
}

/// Builds the survivor's new registry.
///
/// # Errors
/// If the old registry's configuration does not contain the survivor.
pub fn force_recovery(old: &State, survivor: &Survivor) -> Result<RecoveredRegistry, Refusal> {
    let me = &survivor.server;
    let Some(config) = old.config().filter(|config| config.servers.contains_key(me)) else {
        return Err(Refusal::NoSuchServer(me.clone()));
    };
    let mut state = State {
        revision: old.revision,
        versions: old.versions.clone(),
        history: old.history.clone(),
        last_raft_id: old.last_raft_id,
        retired_epoch: Epoch(old.last_epoch(&survivor.disks).0 + EPOCH_JUMP)
            .max(floor::at(survivor.at).unwrap_or_default()),
        ..State::default()
    };
    let text = old.versions.back().and_then(|version| version.text.clone());
    let first = Proposal {
        id: None,
        author: survivor.author.clone(),
        at: survivor.at,
        lineage: None,
        read: Vec::new(),
        reason: None,
        command: Command::Initialise { lineage: survivor.lineage.clone(), config, founder: me.clone(), text },
    };
    let raft_id = match apply(&mut state, &first) {
        Reply::Applied { raft_id, .. } => raft_id.unwrap_or(state.last_raft_id),
        Reply::Refused(refusal) => return Err(refusal),
    };
    // The state that is carried over may need the old level.
    let level =
        Item { value: old.level(), created: state.revision, modified: state.revision, at: survivor.at };
    if level.value > state.level() {
        state.level = Some(level);
    }
    keep_desired_state(&mut state, old, me);
    let last_epoch = state.retired_epoch.0;
    state.change_database_records(|record| record.after_recovery(last_epoch));
    incidents::follow_recovery(&mut state, old, me, survivor.at);
    let generations = keep_volumes(&mut state, old, survivor);
    if let Some(change) = state.history.pop_back() {
        let others = old.others(me);
        let others: Vec<&str> = others.iter().map(ServerName::as_str).collect();
        let event =
            ChangeEvent::new(first.command.event(), Some(kinds::recovered_by_force(me, others.join(", "))));
        state.record(first.author, first.at, event, change.keys.clone());
    }
    Ok(RecoveredRegistry { state, raft_id, generations })
}

/// Keeps the groups' desired state and maintenance, monitor suspensions, alerts, and the agents' attributes for the
/// cluster and this server.
fn keep_desired_state(state: &mut State, old: &State, me: &ServerName) {
    for (name, entry) in &mut state.groups {
        if let Some(before) = old.groups.get(name).filter(|before| before.config.is_some()) {
            entry.target.value = before.target.value;
        }
    }
    for (name, entry) in &mut state.monitors {
        entry.suspended = old.monitors.get(name).and_then(|before| before.suspended.clone());
    }
    state.renamed.clone_from(&old.renamed);
    state.renamed.retain(|_, group| state.groups.contains_key(&*group));
    state.maintenance.clone_from(&old.maintenance);
    state.maintenance.retain(|group, _| state.groups.contains_key(group));
    state.alerts.clone_from(&old.alerts);
    state.notes.clone_from(&old.notes);
    state.notes.retain(|_, item| {
        item.value.servers.retain(|server, of| server == me && !of.until_reboot);
        !item.value.is_empty()
    });
    // Treat it as a node restart, not a cluster start, which would start groups that an operator has stopped.
    if let Some(presence) = state.servers.get_mut(me).and_then(|entry| entry.presence.as_mut()) {
        (presence.value.up, presence.value.mode) = (true, ServerMode::Active);
    }
}

/// A volume continues from this server's replica if that is good or forced. Otherwise it keeps its registry
/// state, and waits. A volume without a readable replica here is dropped, and is created again later.
fn keep_volumes(state: &mut State, old: &State, survivor: &Survivor) -> BTreeMap<VolumeName, Generation> {
    let (me, at) = (&survivor.server, survivor.at);
    let mut generations = BTreeMap::new();
    for (name, status) in old.standings(me, &survivor.disks) {
        let Some(before) = old.volumes.get(&name).map(|item| item.value.clone()) else { continue };
        let Some(SurvivingReplica::Copy(copy)) = survivor.disks.get(&name) else { continue };
        if matches!(status, ReplicaFitness::Elsewhere { .. }) {
            continue;
        }
        let mut volume = Volume { epoch: state.retired_epoch, owner: None, opened_by: None, ..before };
        let is_good = status == ReplicaFitness::Good;
        if is_good || survivor.by_word.contains(&name) {
            let generation = volume.generation.max(copy.history.generation()).next();
            let instead_of = std::mem::replace(&mut volume.good, BTreeSet::from([me.clone()]));
            volume.generation = generation;
            if !is_good {
                volume.forced = Some(ForcedReplica { server: me.clone(), instead_of, generation, at });
            }
            let copies = old.replica_servers(&name).unwrap_or_default();
            if copies.len() > 2 {
                volume.compare = copies.into_iter().filter(|copy| copy != me).collect();
            }
            generations.insert(name.clone(), generation);
        }
        let revision = state.revision;
        state.volumes.insert(name, Item { value: volume, created: revision, modified: revision, at });
    }
    generations
}

// Former names.
#[doc(hidden)]
pub use self::{
    RecoveredRegistry as Anew, ReplicaFitness as Standing, SurvivingReplica as Left,
    force_recovery as begin_anew,
};
