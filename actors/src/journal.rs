//! The journal of this server's placement decisions.
//!
//! A decision never waits for the disk: a background task, which lives as long as the node, writes it. Inputs
//! are large, so only a few may queue; further decisions are recorded without their input. A crash may lose
//! the last records. They are only diagnostic: the registry is authoritative.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::{GroupName, ServerName},
    internal::placement::Elapsed,
    placement::{
        plan::Decision,
        record::{RecordedDecision, RecordedInput},
    },
    registry::{Command, State},
    time::WallTime,
};
use tasuki_storage::{
    StoreError,
    journal::{self, Decisions},
    json::Json,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::Instant,
};

use crate::task;

/// Minimum number of records retained, space permitting.
const MIN_RECORDS_KEPT: usize = 2000;
/// Size limit of each of the two files.
const MAX_FILE_BYTES: u64 = 32 << 20;
/// Maximum number of inputs queued for writing.
const MAX_QUEUED: usize = 16;
/// After a write that takes longer than this, inputs are dropped for `BACKOFF_FACTOR` times the excess, so that
/// journalling does not slow down placement.
const WRITE_BUDGET: Duration = Duration::from_millis(20);
const BACKOFF_FACTOR: u32 = 20;
/// The record kind of placement decisions.
const PLACEMENT_KIND: &str = "placement";

/// A placement round queued for writing.
struct Round {
    at: WallTime,
    input: Option<(Arc<State>, BTreeSet<ServerName>, Duration, OwnedSemaphorePermit)>,
    damped: BTreeSet<ServerName>,
    elapsed: Elapsed,
    decisions: Vec<Decision>,
}

/// The writing side of the journal.
#[derive(Debug)]
pub struct Journal {
    rounds: mpsc::UnboundedSender<Round>,
    inputs: Arc<Semaphore>,
}

impl Journal {
    /// Starts the task that writes to `dir`; `None` disables the journal.
    #[must_use]
    pub fn start(dir: Option<PathBuf>) -> Self {
        let (rounds, mut to_write) = mpsc::unbounded_channel::<Round>();
        let Some(dir) = dir else { return Self { rounds, inputs: Arc::new(Semaphore::new(0)) } };
        task::spawn(async move {
            let mut open: Option<Decisions> = None;
            let mut rest = Instant::now();
            while let Some(mut round) = to_write.recv().await {
                let began = Instant::now();
                round.input = round.input.filter(|_| began >= rest);
                let dir = dir.clone();
                let written = tokio::task::spawn_blocking(move || {
                    let mut journal = match open {
                        Some(journal) => journal,
                        None => Decisions::open(&dir, MIN_RECORDS_KEPT)?.at_most(MAX_FILE_BYTES),
                    };
                    append(&mut journal, round)?;
                    Ok::<_, StoreError>(journal)
                });
                let written = written.await;
                rest = Instant::now() + began.elapsed().saturating_sub(WRITE_BUDGET) * BACKOFF_FACTOR;
                open = match written {
                    Ok(Ok(journal)) => Some(journal),
                    Ok(Err(error)) => {
                        tracing::warn!(%error, "cannot record a decision for replay");
                        None
                    }
                    Err(error) => {
                        tracing::warn!(%error, "reopening the decision journal");
                        None
                    }
                };
            }
        });
        Self { rounds, inputs: Arc::new(Semaphore::new(MAX_QUEUED)) }
    }

    /// Records a round without blocking.
    pub fn keep(
        &self,
        at: WallTime,
        state: &Arc<State>,
        fit: &BTreeSet<ServerName>,
        since_start: Duration,
        decisions: Vec<Decision>,
    ) {
        self.record_round(at, state, fit, (&BTreeSet::new(), Elapsed::default()), since_start, decisions);
    }

    /// Also records the servers under flap damping and the timers that have run out, which a replay needs.
    pub(crate) fn record_round(
        &self,
        at: WallTime,
        state: &Arc<State>,
        fit: &BTreeSet<ServerName>,
        (damped, elapsed): (&BTreeSet<ServerName>, Elapsed),
        since_start: Duration,
        decisions: Vec<Decision>,
    ) {
        let permit = self.inputs.clone().try_acquire_owned().ok();
        let input = permit.map(|permit| (state.clone(), fit.clone(), since_start, permit));
        // The task ends only with the runtime.
        let _ = self.rounds.send(Round { at, input, damped: damped.clone(), elapsed, decisions });
    }
}

fn append(journal: &mut Decisions, round: Round) -> Result<u64, StoreError> {
    let Round { at, input, damped, elapsed, decisions } = round;
    let decisions: Vec<RecordedDecision> = decisions.into_iter().map(RecordedDecision::from).collect();
    let outcome = decisions.to_json_value().map_err(|error| StoreError::Io {
        what: "write",
        path: "the decision journal".into(),
        source: error.into(),
    })?;
    let input = input.map(|(state, fit, since_start, _permit)| {
        let mut input = RecordedInput { damped, ..RecordedInput::of(&state, &fit, since_start) };
        elapsed.record_in(&mut input.state);
        input
    });
    let (kind, about) = (PLACEMENT_KIND.to_owned(), subject(&decisions));
    let decision = journal::Decision { id: 0, at, kind, about, input: serde_json::Value::Null, outcome };
    journal.append_placement(&decision, input.as_ref())
}

/// The subject of a round: its groups, or their number if there are many.
fn subject(decisions: &[RecordedDecision]) -> String {
    let groups: BTreeSet<&GroupName> = decisions.iter().filter_map(|d| group_of(&d.command)).collect();
    match groups.len() {
        0 => "cluster".to_owned(),
        1..=4 => groups.iter().map(|group| format!("group/{group}")).collect::<Vec<_>>().join(" "),
        many => format!("{many} groups"),
    }
}

fn group_of(command: &Command) -> Option<&GroupName> {
    match command {
        Command::Assign { group, .. }
        | Command::Release { group, .. }
        | Command::Finally { group, .. }
        | Command::StartGroup { group, .. } => Some(group),
        _ => None,
    }
}

/// A recorded placement round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Sequence number on the server that decided.
    pub id: u64,
    /// By that server's clock.
    pub at: WallTime,
    pub about: String,
    pub decisions: Vec<RecordedDecision>,
    /// The input was recorded, so the round can be replayed.
    pub has_input: bool,
}

/// The last `limit` rounds of the journal in `dir`, oldest first.
///
/// # Errors
/// When the journal cannot be read.
pub fn list(dir: &Path, limit: usize) -> Result<Vec<Entry>, StoreError> {
    let kept = journal::summaries(dir, limit)?;
    let rounds = kept.into_iter().filter(|one| one.kind == PLACEMENT_KIND);
    Ok(rounds
        .map(|one| Entry {
            id: one.id,
            at: one.at,
            about: one.about,
            // Decisions written by an incompatible version are listed as empty.
            decisions: Json::from_json_value(&one.outcome).unwrap_or_default(),
            has_input: one.has_input,
        })
        .collect())
}

/// One round with its input, if still retained.
///
/// # Errors
/// When the journal cannot be read, or another version wrote the record.
pub fn find(dir: &Path, id: u64) -> Result<Option<(Entry, Option<RecordedInput>)>, StoreError> {
    let Some(one) = journal::find(dir, id)?.filter(|one| one.kind == PLACEMENT_KIND) else { return Ok(None) };
    let unreadable = |error: serde_json::Error| StoreError::Io {
        what: "parse a record of",
        path: dir.to_owned(),
        source: error.into(),
    };
    let has_input = !one.input.is_null();
    let input = if has_input { Some(Json::from_json_value(&one.input).map_err(unreadable)?) } else { None };
    let decisions = Json::from_json_value(&one.outcome).map_err(unreadable)?;
    Ok(Some((Entry { id: one.id, at: one.at, about: one.about, decisions, has_input }, input)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tasuki_core::{
        ids::Epoch,
        placement::plan::{Input, decide},
        reason::Reason,
        registry::{Item, state::StartEvent},
    };

    use super::*;

    fn assign(group: &str) -> Decision {
        let (group, server, epoch) = (group.into(), "kiki".into(), Epoch(1));
        let command = Command::Assign { group, server, epoch, event: StartEvent::Start };
        Decision { command, reason: Reason::StillWanted, read: Vec::new() }
    }

    // In paused time no write is slow.
    #[tokio::test(start_paused = true)]
    async fn a_round_is_kept_with_its_input_and_decided_again() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::start(Some(dir.path().to_owned()));
        let state = Arc::new(State::default());
        let fit = BTreeSet::from(["kiki".into()]);
        journal.record_round(
            WallTime(7),
            &state,
            &fit,
            (&fit, Elapsed::default()),
            Duration::from_secs(3),
            vec![assign("web")],
        );
        let kept = loop {
            match find(dir.path(), 1).unwrap() {
                Some(kept) => break kept,
                None => tokio::task::yield_now().await,
            }
        };
        let (entry, input) = (kept.0, kept.1.unwrap());
        assert_eq!((entry.about.as_str(), entry.at, entry.decisions.len()), ("group/web", WallTime(7), 1));
        assert_eq!((&input.fit, input.since_start), (&fit, Duration::from_secs(3)));
        assert_eq!(input.damped, fit);
        let again = decide(&Input { state: &state, fit: &fit, since_start: input.since_start });
        assert_eq!(input.decide(), again.into_iter().map(RecordedDecision::from).collect::<Vec<_>>());
        assert_eq!(list(dir.path(), 10).unwrap(), [entry]);
    }

    #[tokio::test(start_paused = true)]
    async fn when_the_disk_is_slow_decisions_are_kept_without_inputs() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::start(Some(dir.path().to_owned()));
        let mut state = State::default();
        let mode = tasuki_core::registry::state::ClusterMode::Running;
        let (created, modified, at) = Default::default();
        state.mode = Some(Item { value: mode, created, modified, at });
        let state = Arc::new(state);
        // The task has not run yet, so all of these queue.
        for _ in 0..MAX_QUEUED + 5 {
            journal.keep(WallTime(7), &state, &BTreeSet::new(), Duration::ZERO, vec![assign("web")]);
        }
        let kept = loop {
            match list(dir.path(), 100).unwrap() {
                kept if kept.len() == MAX_QUEUED + 5 => break kept,
                _ => tokio::task::yield_now().await,
            }
        };
        assert_eq!(kept.iter().filter(|one| one.has_input).count(), MAX_QUEUED);
        assert!(kept.iter().all(|one| one.decisions.len() == 1));
    }
}
