//! Stores the tie-break record in the voting files, by driving [`super::paxos`] over them.
//!
//! The decided value lists the files that hold the register, its *home*. A move to other files is a decision
//! in the old home, which then redirects readers. There is therefore exactly one register at any time,
//! whatever a server's configuration says.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, Hasher as _},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use tasuki_core::{ids::Lineage, membership::tie_break::Record};

use super::{
    error::VoteError,
    paxos::{Action, Block, Decided, Event, Outcome, Round, Task},
    worker::Worker,
};

/// The most redirects or retries in one operation.
const MAX_HOPS: usize = 8;

/// The register's value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterValue {
    /// The files that hold the register, sorted by path.
    pub home: Vec<PathBuf>,
    /// `None` until a record is created.
    pub record: Option<Record>,
}

/// Why the register's value is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegisterFailure {
    /// No majority of the files answers.
    #[error("{0}")]
    NoMajority(String),
    /// The files respond, but are invalid.
    #[error("{0}")]
    Unusable(String),
    /// It was changed concurrently, and the outcome of this swap is unknown.
    #[error("the record was changed concurrently")]
    Unclear,
}

/// The result of a compare-and-swap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SwapResult {
    Done,
    /// The register held this other value.
    Other(Option<Record>),
}

/// All voting files that one server uses, each with its thread.
pub struct Files {
    lineage: Lineage,
    slot: u32,
    timeout: Duration,
    workers: Mutex<BTreeMap<PathBuf, Arc<Worker>>>,
    /// One operation at a time: a server has one block.
    operation_lock: tokio::sync::Mutex<()>,
}

impl Files {
    /// For the server of one slot. `within` is the timeout of one operation on a file.
    #[must_use]
    pub fn new(lineage: Lineage, slot: u32, within: Duration) -> Self {
        let (workers, turn) = (Mutex::default(), tokio::sync::Mutex::default());
        Self { lineage, slot, timeout: within, workers, operation_lock: turn }
    }

    /// The file's thread, which is started on first use.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn worker(&self, path: &Path) -> Result<Arc<Worker>, VoteError> {
        let mut workers = self.workers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(worker) = workers.get(path) {
            return Ok(worker.clone());
        }
        let worker = Arc::new(Worker::start(path)?);
        workers.insert(path.to_owned(), worker.clone());
        Ok(worker)
    }

    /// Closes a file, unless an operation on it is hung. Its worker is then kept, so that the file is read
    /// back before its next use.
    pub fn forget(&self, path: &Path) {
        let mut workers = self.workers.lock().unwrap_or_else(PoisonError::into_inner);
        if workers.get(path).is_some_and(|worker| worker.stuck().is_none()) {
            workers.remove(path);
        }
    }

    /// The cluster ID and this server's slot.
    #[must_use]
    pub fn whose(&self) -> (&Lineage, u32) {
        (&self.lineage, self.slot)
    }

    /// The timeout of one operation.
    #[must_use]
    pub fn within(&self) -> Duration {
        self.timeout
    }

    /// Reads the record, following redirects.
    ///
    /// # Errors
    /// When no majority of the files responds.
    pub async fn read(&self, files: &[PathBuf]) -> Result<Option<Record>, RegisterFailure> {
        let _turn = self.operation_lock.lock().await;
        let (_, found) = self.locate(files).await?;
        Ok(found.and_then(|decided| decided.proposal.value.record))
    }

    /// Compares the record with `from`, and swaps in `to`.
    ///
    /// # Errors
    /// When no majority of the files responds, or the outcome is unknown: read the record to find out.
    pub async fn swap(
        &self,
        files: &[PathBuf],
        from: Option<&Record>,
        to: &Record,
    ) -> Result<SwapResult, RegisterFailure> {
        let _turn = self.operation_lock.lock().await;
        for _ in 0..MAX_HOPS {
            let (home, found) = self.locate(files).await?;
            let now = found.map(|decided| decided.proposal.value);
            let record = now.as_ref().and_then(|kept| kept.record.clone());
            if record.as_ref() != from {
                return Ok(SwapResult::Other(record));
            }
            let to = RegisterValue { home: home.clone(), record: Some(to.clone()) };
            if self.compare_and_swap(&home, now, to).await?.is_some() {
                return Ok(SwapResult::Done);
            }
        }
        Err(RegisterFailure::Unclear)
    }

    /// Moves the register to other files. All of them must answer.
    ///
    /// # Errors
    /// When a majority of the old ones, or one of the new ones, does not answer.
    pub async fn settle(&self, old: &[PathBuf], new: &[PathBuf]) -> Result<(), RegisterFailure> {
        let _turn = self.operation_lock.lock().await;
        let target = sorted(new);
        for _ in 0..MAX_HOPS {
            let (home, found) = self.locate(old).await?;
            let now = found.clone().map(|decided| decided.proposal.value);
            let decided = if home == target {
                // Nothing was ever decided: blank files are as good as these.
                let Some(decided) = found else { return Ok(()) };
                decided
            } else {
                let record = now.as_ref().and_then(|kept| kept.record.clone());
                let to = RegisterValue { home: target.clone(), record };
                let Some(decided) = self.compare_and_swap(&home, now, to).await? else { continue };
                decided
            };
            return self.adopt(&target, &decided, target.len()).await;
        }
        Err(RegisterFailure::Unclear)
    }

    /// Finds the register's home and its value.
    async fn locate(
        &self,
        files: &[PathBuf],
    ) -> Result<(Vec<PathBuf>, Option<Decided<RegisterValue>>), RegisterFailure> {
        let mut home = sorted(files);
        for _ in 0..MAX_HOPS {
            let found = match self.run_round(&home, Task::Read).await? {
                Outcome::Is(found) => found,
                Outcome::Swapped(_) | Outcome::Unclear | Outcome::NoMajority => {
                    return Err(RegisterFailure::Unclear);
                }
            };
            let Some(decided) = found else { return Ok((home, None)) };
            let next = decided.proposal.value.home.clone();
            if next == home {
                return Ok((home, Some(decided)));
            }
            // The server that moved it may have crashed before it wrote the new files.
            let known = match self.run_round(&next, Task::Read).await? {
                Outcome::Is(Some(there)) => there.version >= decided.version,
                _ => false,
            };
            if !known {
                self.adopt(&next, &decided, next.len() / 2 + 1).await?;
            }
            home = next;
        }
        Err(RegisterFailure::Unclear)
    }

    async fn compare_and_swap(
        &self,
        home: &[PathBuf],
        from: Option<RegisterValue>,
        to: RegisterValue,
    ) -> Result<Option<Decided<RegisterValue>>, RegisterFailure> {
        match self.run_round(home, Task::Swap { from, to, nonce: random() }).await? {
            Outcome::Swapped(decided) => Ok(Some(decided)),
            Outcome::Is(_) => Ok(None),
            Outcome::Unclear | Outcome::NoMajority => Err(RegisterFailure::Unclear),
        }
    }

    /// Copies a decision from the old home to at least `need` of these files.
    async fn adopt(
        &self,
        files: &[PathBuf],
        decided: &Decided<RegisterValue>,
        need: usize,
    ) -> Result<(), RegisterFailure> {
        let writes = files.iter().map(|file| async move {
            let (slot, decided) = (self.slot, decided.clone());
            let worker = self.worker(file)?;
            let write = worker.call(self.whose(), self.timeout, move |file| {
                let own = file.register::<RegisterValue>(None)?.remove(&slot).unwrap_or_default();
                if own.version() <= decided.version {
                    file.register(Some(&Block { decided: Some(decided), ..Block::default() }))?;
                }
                Ok(())
            });
            write.await
        });
        let writes = join_all(writes).await;
        let count = writes.iter().filter(|writes| writes.is_ok()).count();
        if count >= need {
            Ok(())
        } else {
            Err(failure_from(writes.iter().filter_map(|writes| writes.as_ref().err())))
        }
    }

    /// Runs one operation over these files.
    async fn run_round(
        &self,
        files: &[PathBuf],
        task: Task<RegisterValue>,
    ) -> Result<Outcome<RegisterValue>, RegisterFailure> {
        let mut round = Round::new(self.slot, files.len(), task);
        let mut errors: BTreeMap<usize, VoteError> = BTreeMap::new();
        let mut in_flight = FuturesUnordered::new();
        let mut todo = round.start();
        loop {
            let mut wait = None;
            for action in todo.drain(..) {
                match action {
                    Action::Done(Outcome::NoMajority) => return Err(failure_from(errors.values())),
                    Action::Done(outcome) => return Ok(outcome),
                    Action::Wait { attempt } => wait = Some(attempt),
                    Action::Access { file, step, write } => {
                        let path = files.get(file).cloned().unwrap_or_default();
                        in_flight.push(async move {
                            let answer = match self.worker(&path) {
                                Ok(worker) => {
                                    let access =
                                        move |open: &mut super::VotingFile| open.register(write.as_ref());
                                    worker.call(self.whose(), self.timeout, access).await
                                }
                                Err(error) => Err(error),
                            };
                            (file, step, answer)
                        });
                    }
                }
            }
            if let Some(attempt) = wait {
                let most = 20_u64 << attempt.min(5);
                tokio::time::sleep(Duration::from_millis(2 + random() % most)).await;
                todo = round.on(Event::Again);
                continue;
            }
            todo = match in_flight.next().await {
                Some((file, step, Ok(blocks))) => round.on(Event::Answered { file, step, blocks }),
                Some((file, step, Err(error))) => {
                    errors.insert(file, error);
                    round.on(Event::Failed { file, step })
                }
                None => return Err(failure_from(errors.values())),
            };
        }
    }
}

/// `Unusable` if every error says that its file is invalid, so that retrying will not help.
fn failure_from<'a>(errors: impl Iterator<Item = &'a VoteError>) -> RegisterFailure {
    let errors: Vec<&VoteError> = errors.collect();
    let text: Vec<String> = errors.iter().map(ToString::to_string).collect();
    let text = if text.is_empty() { "there are no voting files".to_owned() } else { text.join("; ") };
    if !errors.is_empty() && errors.iter().all(|error| error.is_unusable()) {
        RegisterFailure::Unusable(text)
    } else {
        RegisterFailure::NoMajority(text)
    }
}

fn sorted(files: &[PathBuf]) -> Vec<PathBuf> {
    let mut files = files.to_vec();
    files.sort();
    files.dedup();
    files
}

/// Not cryptographic: for nonces and back-off jitter.
fn random() -> u64 {
    std::collections::hash_map::RandomState::new().build_hasher().finish()
}

// Former names.
#[doc(hidden)]
pub use self::{RegisterValue as Kept, SwapResult as Swapped};

#[cfg(test)]
mod tests;
