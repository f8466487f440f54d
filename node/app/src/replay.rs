//! Lists the decision journal, and replays a round from its recorded input.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tasuki_actors::journal::{self, Entry};
use tasuki_core::{
    ids::{Revision, ServerName},
    placement::record::RecordedDecision,
    time::WallTime,
};

use super::{
    App, AppError, Caller, Role,
    error::Exit,
    wording::{self, worded},
};

/// The default number of rounds in a list.
pub const SHOWN: usize = 20;

/// One decision round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// Its number on the server that decided.
    pub id: u64,
    /// When, by that server's clock.
    pub at: WallTime,
    /// The object of the decisions.
    pub about: String,
    /// Its input was recorded, so it can be replayed.
    pub has_input: bool,
    pub decisions: Vec<DecisionLine>,
}

/// One decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionLine {
    pub what: String,
    pub reason: String,
    /// The revisions read, as `key@revision`.
    pub read: Vec<String>,
}

/// A recorded round and its replay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replay {
    pub round: Round,
    /// The decisions of the replay.
    pub again: Vec<DecisionLine>,
    /// The decisions and their reasons are identical.
    pub same: bool,
    /// The revision of the registry that it was decided on.
    pub revision: Revision,
    /// The servers whose lease was being renewed.
    pub fit: Vec<ServerName>,
    /// How long that leader had been deciding, milliseconds.
    pub since_start_ms: u64,
}

/// The last rounds in the journal in `dir`, oldest first.
///
/// # Errors
/// When it cannot be read.
pub fn list(dir: &Path, limit: usize) -> Result<Vec<Round>, AppError> {
    let entries = journal::list(dir, limit).map_err(|error| file_error(&error))?;
    Ok(entries.into_iter().map(to_round).collect())
}

/// Replays a round from its recorded input.
///
/// # Errors
/// When there is no such round, or its input was not recorded.
pub fn replay(dir: &Path, id: u64) -> Result<Replay, AppError> {
    let found = journal::find(dir, id).map_err(|error| file_error(&error))?;
    let (entry, input) = found.ok_or_else(|| AppError::Coded {
        code: "TSK-1722".to_owned(),
        message: format!("this server's journal has no decision round {id}"),
        remedy: "`tasuki replay` lists the recorded rounds; each server records its own decisions as leader"
            .to_owned(),
        exit: Exit::NotFound,
    })?;
    let input = input.ok_or_else(|| AppError::Coded {
        code: "TSK-1723".to_owned(),
        message: format!("the input of round {id} was not recorded: it was too large, or the disk too slow"),
        remedy: "`tasuki replay` shows which rounds can be replayed".to_owned(),
        exit: Exit::Failed,
    })?;
    let again = input.decide();
    Ok(Replay {
        same: again == entry.decisions,
        again: again.iter().map(decision_line).collect(),
        round: to_round(entry),
        revision: input.state.revision,
        fit: input.fit.into_iter().collect(),
        since_start_ms: u64::try_from(input.since_start.as_millis()).unwrap_or(u64::MAX),
    })
}

impl Replay {
    /// Checks that the replay matches the record.
    ///
    /// # Errors
    /// When they differ.
    pub fn verdict(&self) -> Result<(), AppError> {
        if self.same {
            return Ok(());
        }
        Err(AppError::Coded {
            code: "TSK-1724".to_owned(),
            message: format!("the replay of round {} differs from the recorded decision", self.round.id),
            remedy: "the server that decided ran another version, or this is a bug: keep the journal and \
                     report it"
                .to_owned(),
            exit: Exit::Failed,
        })
    }
}

fn to_round(entry: Entry) -> Round {
    Round {
        id: entry.id,
        at: entry.at,
        about: entry.about,
        has_input: entry.has_input,
        decisions: entry.decisions.iter().map(decision_line).collect(),
    }
}

fn decision_line(decided: &RecordedDecision) -> DecisionLine {
    DecisionLine {
        what: worded(&decided.command),
        reason: worded(&decided.reason),
        read: decided.read.iter().map(|(key, revision)| format!("{key}@{revision}")).collect(),
    }
}

fn file_error(error: &impl ToString) -> AppError {
    AppError::File(error.to_string())
}

impl App {
    /// The last rounds that this server decided, oldest first, with its name.
    ///
    /// # Errors
    /// Not allowed, or the journal cannot be read.
    pub async fn decision_list(
        &self,
        by: &Caller,
        limit: Option<usize>,
    ) -> Result<(Vec<Round>, ServerName), AppError> {
        by.must_be(Role::Viewer)?;
        let rounds = match self.node.journal() {
            Some(dir) => read_blocking(dir, move |dir| list(dir, limit.unwrap_or(SHOWN))).await?,
            None => Vec::new(),
        };
        Ok((rounds, self.node.status().server))
    }

    /// Replays one of this server's rounds.
    ///
    /// # Errors
    /// Not allowed, no such round, or its input was not recorded.
    pub async fn decision_replay(&self, by: &Caller, id: u64) -> Result<Replay, AppError> {
        by.must_be(Role::Viewer)?;
        let dir = self.node.journal().unwrap_or_default();
        read_blocking(dir, move |dir| replay(dir, id)).await
    }
}

/// Reads the journal on a blocking thread.
pub(super) async fn read_blocking<T: Send + 'static>(
    dir: PathBuf,
    read: impl FnOnce(&Path) -> Result<T, AppError> + Send + 'static,
) -> Result<T, AppError> {
    let wording = wording::current();
    tokio::task::spawn_blocking(move || wording::sync_scope(wording, || read(&dir)))
        .await
        .map_err(|error| AppError::Failed(format!("reading the journal: {error}")))?
}

/// The directory of the decision journal, which `tasuki replay --offline` also reads.
#[must_use]
pub fn journal_of(data: &Path) -> PathBuf {
    data.join("journal")
}
