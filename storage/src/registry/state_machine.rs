//! Raft's state machine: holds the state of `tasuki-core` in memory, and publishes it once per batch.
//!
//! The state is not written to disk. After a restart Raft replays the committed log from the last snapshot,
//! which gives the same state because `apply` is deterministic.

use std::{
    io, mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};
use tasuki_core::registry::{self, Command, Proposal, Reply, State, level::KNOWN};
use tokio::sync::watch;

use super::{
    Flush,
    engine::Engine,
    snapshot::{SnapshotStore, StoredSnapshot},
    spare::Spare,
};
use crate::{
    StoreError,
    raft_types::{Entry, LogId, Registry, Snapshot, SnapshotMeta, StoredMembership},
};

/// The registry's state machine. Clones share it.
#[derive(Clone)]
pub struct StateMachine {
    shared: Arc<Shared>,
}

struct Shared {
    current: Mutex<AppliedState>,
    state: watch::Sender<Arc<State>>,
    applied: watch::Sender<u64>,
    snapshots: SnapshotStore,
    flush: Flush,
    /// Keeps the store's lock while snapshots may still be written.
    _engine: Option<Arc<Engine>>,
}

#[derive(Clone, Default)]
struct AppliedState {
    state: Arc<State>,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// Belongs to exactly this `state`: the next batch takes it.
    spare: Arc<Mutex<Spare>>,
}

impl StateMachine {
    pub(crate) fn new(
        snapshots: SnapshotStore,
        snapshot: Option<StoredSnapshot>,
        engine: Option<Arc<Engine>>,
        flush: Flush,
    ) -> Result<Self, StoreError> {
        let held = match snapshot {
            None => AppliedState::default(),
            Some(StoredSnapshot { meta, data }) => restore(&meta, &data).map_err(|e| {
                let dir = engine.as_ref().map(|engine| engine.dir().to_owned()).unwrap_or_default();
                StoreError::NewerEntries { dir, what: format!("the snapshot's state ({e})") }
            })?,
        };
        let (state, _) = watch::channel(Arc::clone(&held.state));
        let (applied, _) = watch::channel(index_or_zero(held.applied));
        let held = Mutex::new(held);
        Ok(Self {
            shared: Arc::new(Shared { current: held, state, applied, snapshots, flush, _engine: engine }),
        })
    }

    /// Subscribes to the state, which changes once per applied batch.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.shared.state.subscribe()
    }

    /// Subscribes to the applied index; zero before the first entry. It is updated after the state.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.shared.applied.subscribe()
    }

    fn lock_current(&self) -> MutexGuard<'_, AppliedState> {
        self.shared.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The index of the last applied entry. No state that was published so far includes a later one.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        index_or_zero(self.lock_current().applied)
    }

    /// With `quiet`, subscribers of the state are not woken.
    fn publish(&self, held: AppliedState, quiet: bool) {
        let (state, applied) = (Arc::clone(&held.state), index_or_zero(held.applied));
        *self.lock_current() = held;
        self.shared.state.send_if_modified(|shown| {
            let changed = !Arc::ptr_eq(shown, &state);
            *shown = state;
            changed && !quiet
        });
        self.shared.applied.send_replace(applied);
    }
}

impl RaftStateMachine<Registry> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let held = self.lock_current();
        Ok((held.applied, held.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Registry>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batch = Vec::new();
        let mut ended = Ok(());
        while let Some(next) = entries.next().await {
            match next {
                Ok(next) => batch.push(next),
                Err(e) => {
                    ended = Err(e);
                    break;
                }
            }
        }
        // Parts of an incomplete command change nothing visible.
        let quiet = batch.iter().all(|(entry, _)| is_command_part(entry));
        let held = self.lock_current().clone();
        let (held, replies) = self.shared.flush.offload(move || apply_all(held, batch)).await?;
        // Publish before replying, so that a caller reads its own write. Reply even if reading the log
        // failed, or the callers would wait for ever.
        self.publish(held, quiet);
        for (responder, reply) in replies {
            responder.send(reply);
        }
        ended
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let AppliedState { state, applied, membership, .. } = self.lock_current().clone();
        let meta = SnapshotMeta { last_log_id: applied, last_membership: membership };
        SnapshotBuilder { state, meta, snapshots: self.shared.snapshots.clone(), flush: self.shared.flush }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Vec<u8>) -> Result<(), io::Error> {
        let held = restore(meta, &data)?;
        let snapshot = StoredSnapshot { meta: meta.clone(), data };
        store_snapshot(&self.shared.snapshots, self.shared.flush, snapshot).await?;
        self.publish(held, false);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let newest = self.shared.snapshots.newest()?;
        Ok(newest.map(|StoredSnapshot { meta, data }| Snapshot { meta, snapshot: data }))
    }
}

/// Writes a snapshot of the state as it was when the builder was made.
pub struct SnapshotBuilder {
    state: Arc<State>,
    meta: SnapshotMeta,
    snapshots: SnapshotStore,
    flush: Flush,
}

impl RaftSnapshotBuilder<Registry> for SnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let state = self.state.clone();
        let data = self.flush.offload(move || serde_json::to_vec(&*state)).await??;
        let snapshot = StoredSnapshot { meta: self.meta.clone(), data };
        store_snapshot(&self.snapshots, self.flush, snapshot.clone()).await?;
        Ok(Snapshot { meta: snapshot.meta, snapshot: snapshot.data })
    }
}

/// A sync can block for long, so it runs off the async runtime's threads.
async fn store_snapshot(snapshots: &SnapshotStore, flush: Flush, snapshot: StoredSnapshot) -> io::Result<()> {
    let snapshots = snapshots.clone();
    flush.offload(move || snapshots.store(&snapshot)).await??;
    Ok(())
}

/// A reply and its recipient.
type PendingReply = (ApplyResponder<Registry>, Reply);

fn is_command_part(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(Proposal { command: Command::Part { .. }, .. }))
}

fn apply_all(
    mut held: AppliedState,
    batch: Vec<EntryResponder<Registry>>,
) -> (AppliedState, Vec<PendingReply>) {
    let mut replies = Vec::new();
    let mut spare = mem::take(&mut *held.spare.lock().unwrap_or_else(PoisonError::into_inner));
    for (entry, responder) in batch {
        let reply = match &entry.payload {
            EntryPayload::Normal(proposal) => spare.apply(&mut held.state, proposal),
            EntryPayload::Blank => unchanged_reply(&held.state),
            EntryPayload::Membership(membership) => {
                held.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                unchanged_reply(&held.state)
            }
        };
        held.applied = Some(entry.log_id);
        replies.extend(responder.map(|responder| (responder, reply)));
    }
    held.spare = Arc::new(Mutex::new(spare));
    (held, replies)
}

/// Applies one entry. The last entry of a multi-part command applies the reassembled command.
pub(super) fn apply(state: &mut State, proposal: &Proposal) -> Reply {
    let Command::Whole { of } = proposal.command else { return registry::apply(state, proposal) };
    let text = state.parts.take(of);
    // `from_str` would compile every command's deserialiser a second time.
    match text.and_then(|text| serde_json::from_slice(text.as_bytes()).ok()) {
        Some(command) => registry::apply(state, &Proposal { command, ..proposal.clone() }),
        None => registry::apply(state, proposal),
    }
}

fn restore(meta: &SnapshotMeta, data: &[u8]) -> io::Result<AppliedState> {
    Ok(AppliedState {
        state: Arc::new(read_state(data)?),
        applied: meta.last_log_id,
        membership: meta.last_membership.clone(),
        spare: Arc::default(),
    })
}

/// The state in a snapshot.
pub(super) fn read_state(data: &[u8]) -> io::Result<State> {
    check_feature_level(serde_json::from_slice(data)?)
}

/// Refuses a state at an unsupported feature level. It might parse if unknown fields are ignored, but this
/// server would then diverge from the others.
fn check_feature_level(state: State) -> io::Result<State> {
    let level = state.level();
    if level <= KNOWN {
        return Ok(state);
    }
    let what = format!("it is at level {level}, and this version supports {KNOWN}");
    Err(io::Error::new(io::ErrorKind::InvalidData, what))
}

/// The reply to Raft's own entries: the current revision.
fn unchanged_reply(state: &State) -> Reply {
    Reply::Applied { revision: state.revision, raft_id: None }
}

fn index_or_zero(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |id| id.index)
}
