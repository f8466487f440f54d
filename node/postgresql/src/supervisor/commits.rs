//! The primary's test commits and checkpoints. Each has a session of its own, because it may wait for a long time.

use std::time::Duration;

use tasuki_core::postgresql::wal::Lsn;

use super::Timer;
use crate::{
    Result, Stopwatch,
    connection::{Connection, first, json},
    parameters::Parameters,
};

const COMMIT_INTERVAL: Duration = Duration::from_secs(2);
/// A round waits this long for its test commit, and otherwise leaves it to the next.
const COMMIT_WAIT: Duration = Duration::from_millis(20);
/// A commit waits for the disk and the standbys only if its transaction has written WAL. A message needs no table.
const TEST_COMMIT: &str =
    "SELECT json_build_array(pg_logical_emit_message(true, 'tasuki', '') - '0/0', txid_current())";

#[derive(Debug, Default)]
pub(super) struct TestCommits {
    session: Option<Connection>,
    is_pending: bool,
    next: Timer,
    without_commit: Stopwatch,
    excused: Duration,
    has_failed: bool,
    last_transaction: u64,
    /// A position before the end of the last one, which every synchronous standby has therefore flushed.
    pub acknowledged: Option<Lsn>,
    /// Other transactions have written since this was reset.
    pub has_seen_writes: bool,
}

impl TestCommits {
    /// Returns the time since a commit was first tried without success.
    pub fn advance(&mut self, parameters: &Parameters) -> Duration {
        if self.is_pending || self.next.is_due() {
            match self.try_commit(parameters) {
                Ok(None) => {}
                Ok(Some((lsn, transaction))) => {
                    self.has_seen_writes |= transaction != self.last_transaction + 1;
                    (self.acknowledged, self.last_transaction) = (Some(Lsn(lsn)), transaction);
                    (self.is_pending, self.has_failed) = (false, false);
                }
                Err(_) => (self.session, self.is_pending, self.has_failed) = (None, false, true),
            }
        }
        let waited = self.without_commit.observe(self.is_pending || self.has_failed);
        self.excuse(!self.is_pending);
        waited
    }

    /// Returns the part of that time for which the disk is not to blame.
    pub fn excuse(&mut self, has_other_cause: bool) -> Duration {
        if has_other_cause {
            self.excused = self.without_commit.elapsed;
        }
        self.excused
    }

    /// Counts the time since the last call for a commit that still waits for a standby, and returns its whole wait.
    pub fn count_wait_for_standby(&mut self) -> Duration {
        self.without_commit.observe(true);
        self.excuse(true)
    }

    fn try_commit(&mut self, parameters: &Parameters) -> Result<Option<(u64, u64)>> {
        self.next.set(COMMIT_INTERVAL);
        let session = match &mut self.session {
            Some(session) => session,
            None => {
                let mut session = Connection::open(parameters, false)?;
                session.query("SET synchronous_commit = on")?;
                self.session.insert(session)
            }
        };
        if !std::mem::replace(&mut self.is_pending, true) {
            session.send(TEST_COMMIT)?;
        }
        session.poll(COMMIT_WAIT)?.map(|rows| json(first(&rows))).transpose()
    }

    /// Whether the commit has not returned, and its process is one of `backends`.
    pub fn is_pending_in(&self, backends: &[i32]) -> bool {
        self.is_pending && self.session.as_ref().is_some_and(|session| backends.contains(&session.backend))
    }

    pub fn was_refused(&self) -> bool {
        self.has_failed && !self.is_pending
    }
}

/// Why a checkpoint is needed. `pg_rewind` needs one after a promotion, and a switchover is shorter after one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Occasion {
    /// Backends wait for standbys only once the checkpointer has read a non-empty `synchronous_standby_names`, which a
    /// checkpoint that was requested afterwards proves.
    pub has_standby_names: bool,
    pub request: u64,
}

#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    running: Option<(Occasion, Connection)>,
    pub completed: Option<Occasion>,
}

impl Checkpoints {
    /// Runs one checkpoint for each new occasion. One that fails is repeated.
    pub fn advance(&mut self, parameters: &Parameters, occasion: Occasion) {
        self.completed.take_if(|completed| completed.has_standby_names != occasion.has_standby_names);
        self.running.take_if(|(running, _)| *running != occasion);
        if self.running.is_none() && self.completed != Some(occasion) {
            let session =
                Connection::open(parameters, false).and_then(|mut it| it.send("CHECKPOINT").map(|()| it));
            self.running = session.ok().map(|session| (occasion, session));
        }
        match self.running.as_mut().map(|(_, session)| session.poll(Duration::ZERO)) {
            Some(Ok(Some(_))) => self.completed = self.running.take().map(|(occasion, _)| occasion),
            Some(Err(_)) => self.running = None,
            Some(Ok(None)) | None => {}
        }
    }
}
