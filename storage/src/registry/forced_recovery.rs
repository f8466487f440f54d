//! The storage side of a forced recovery: reads the survivor's registry, and creates a new store from the
//! recovered state.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use openraft::{EntryPayload, Membership, vote::RaftLeaderId};
use tasuki_core::{registry::State, time::WallTime};

use super::{
    Identity, OpenOptions, check,
    engine::Engine,
    identity, keys,
    log_store::entries,
    migrate,
    snapshot::{SnapshotStore, StoredSnapshot},
    state_machine::{self, read_state},
};
use crate::{
    StoreError,
    raft_types::{Entry, LogId, Member, SnapshotMeta, StoredMembership, Vote},
};

/// The registry as one store has it.
#[derive(Clone, Debug, Default)]
pub struct SurvivingRegistry {
    /// The registry at the end of the log.
    pub state: State,
    /// When its last entry was proposed.
    pub last: WallTime,
}

/// Applies this server's whole log. It is unknown whether the last entries were committed, but a leader with
/// this log would commit them, so they count.
///
/// # Errors
/// When a node has the store open, or it is damaged.
pub fn left_over(dir: &Path, options: &OpenOptions) -> Result<SurvivingRegistry, StoreError> {
    let engine = Engine::open(dir, options)?;
    migrate::to_current_format(&engine)?;
    identity::check(&engine, options)?;
    let snapshot = SnapshotStore::on_disk(&dir.join("snapshots"))?.newest()?;
    check::verify_log(&engine, snapshot.as_ref())?;
    let damaged = |what: String| StoreError::damaged(dir, what);
    let mut found = SurvivingRegistry::default();
    let mut next = 0;
    if let Some(StoredSnapshot { meta, data }) = snapshot {
        found.state = read_state(&data).map_err(|error| damaged(error.to_string()))?;
        next = meta.last_log_id.map_or(0, |last| last.index + 1);
    }
    found.last = found.state.history.back().map(|change| change.at).unwrap_or_default();
    for entry in entries(&engine, next..u64::MAX) {
        let entry = entry.map_err(|error| damaged(error.to_string()))?;
        let entry: Entry = serde_json::from_slice(&entry.json).map_err(|error| damaged(error.to_string()))?;
        if let EntryPayload::Normal(proposal) = &entry.payload {
            state_machine::apply(&mut found.state, proposal);
            found.last = found.last.max(proposal.at);
        }
    }
    Ok(found)
}

/// Creates a store with `state` and a single member. The state is written as a snapshot that precedes the
/// log, so a joining server receives it first.
///
/// # Errors
/// When it cannot be written.
pub fn begin_with(dir: &Path, identity: &Identity, member: Member, state: &State) -> Result<(), StoreError> {
    let engine = Engine::open(dir, &OpenOptions::default())?;
    migrate::to_current_format(&engine)?;
    let failed = |error| StoreError::io("write", dir, error);
    let id = identity.raft_id.0;
    let first = LogId::new(Vote::new_committed(0, id).leader_id().to_committed(), 0);
    let members = Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, member)]))
        .map_err(|error| StoreError::damaged(dir, error))?;
    let meta = SnapshotMeta {
        last_log_id: Some(first),
        last_membership: StoredMembership::new(Some(first), members),
    };
    let data = serde_json::to_vec(state).map_err(|error| failed(error.into()))?;
    SnapshotStore::on_disk(&dir.join("snapshots"))?.store(&StoredSnapshot { meta, data })?;
    engine.write(keys::PURGED_KEY, &Some(first)).map_err(failed)?;
    identity::bind(&engine, identity)?;
    engine.sync()
}
