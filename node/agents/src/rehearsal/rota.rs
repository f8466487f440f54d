//! Runs only some of the costly checks in each round, and keeps the last result of the others.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all};
use tasuki_core::{
    ids::ResourceName,
    internal::rehearsal::{Outcome, Part},
};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::{Instant, timeout, timeout_at},
};

use super::{Objection, Validation};

/// The estimated CPU time of one round's repeated checks. Failing checks have the first claim on half of it.
const BUDGET: Duration = Duration::from_millis(200);
/// The same for new and changed checks, which are extra.
const NEW_BUDGET: Duration = Duration::from_millis(800);
/// The permit of a program that has ended is returned within this time.
const PERMIT_DELAY: Duration = Duration::from_millis(500);

/// A check holds this until its processes have exited, which on a hung drive is long after its timeout.
pub(crate) type Permit = Arc<OwnedMutexGuard<()>>;

/// One resource's check.
pub(super) struct Job<'a> {
    pub(super) name: &'a ResourceName,
    pub(super) part: Part,
    /// The last result counts only while this stays the same.
    pub(super) input: String,
    /// Its estimated CPU time.
    pub(super) cost: Duration,
    pub(super) work: Box<dyn FnOnce(Permit) -> BoxFuture<'a, Validation> + Send + 'a>,
}

#[derive(Default)]
struct Turn {
    input: String,
    /// When it last ran; `None` if it is due at once.
    ran_at: Option<Instant>,
    result: Validation,
    running: Arc<Mutex<()>>,
}

impl Turn {
    /// Whether it has failed, or has not run to its end.
    fn has_failed(&self) -> bool {
        self.result.objections.iter().any(|it| it.outcome == Outcome::Failed || !it.progress.is_complete())
    }
}

#[derive(Default)]
pub(super) struct Rota {
    turns: BTreeMap<ResourceName, Turn>,
}

impl Rota {
    pub(super) fn result(&self, name: &ResourceName) -> Option<&Validation> {
        self.turns.get(name).map(|turn| &turn.result)
    }

    /// Runs the jobs whose turn it is, and forgets the result of every resource that has no job.
    pub(super) async fn run(&mut self, jobs: Vec<Job<'_>>, deadline: Instant) {
        self.follow(&jobs);
        let mut runs = Vec::new();
        for job in self.choose(jobs) {
            let running = self.turns.get(job.name).map(|turn| turn.running.clone()).unwrap_or_default();
            runs.push(run_job(job, running, deadline));
        }
        let mut has_recovered = false;
        for (name, result) in join_all(runs).await {
            let Some(turn) = self.turns.get_mut(name) else { continue };
            let had_failed = turn.ran_at.is_some() && turn.has_failed();
            (turn.result, turn.ran_at) = (result, Some(Instant::now()));
            has_recovered |= had_failed && turn.result.objections.is_empty();
        }
        // One repair often serves many resources.
        for turn in self.turns.values_mut().filter(|turn| has_recovered && turn.has_failed()) {
            turn.ran_at = None;
        }
    }

    fn follow(&mut self, jobs: &[Job<'_>]) {
        let mut before = std::mem::take(&mut self.turns);
        for job in jobs {
            let mut turn = before.remove(job.name).unwrap_or_default();
            if turn.input != job.input {
                // An empty result would count as a pass.
                let waiting =
                    Objection::unknown(Part::Pending, "its check has not had its turn yet; wait a minute");
                let result = Validation::from_iter([waiting]);
                turn = Turn { input: job.input.clone(), ran_at: None, result, running: turn.running };
            }
            self.turns.insert(job.name.clone(), turn);
        }
        let hanging = before.into_iter().filter(|(_, turn)| turn.running.try_lock().is_err());
        self.turns
            .extend(hanging.map(|(name, turn)| (name, Turn { running: turn.running, ..Turn::default() })));
    }

    /// New and changed jobs first, then failing ones, then the others; within each class, the longest wait first.
    fn choose<'a>(&self, mut waiting: Vec<Job<'a>>) -> Vec<Job<'a>> {
        waiting.sort_by_key(|job| self.turns.get(job.name).and_then(|turn| turn.ran_at));
        let mut chosen = Vec::new();
        let mut take = |budget: Duration, is_wanted: fn(&Turn) -> bool| {
            let mut spent = Duration::ZERO;
            chosen.extend(waiting.extract_if(.., |job| {
                let is_taken = spent + job.cost <= budget && self.turns.get(job.name).is_some_and(is_wanted);
                spent += if is_taken { job.cost } else { Duration::ZERO };
                is_taken
            }));
            spent
        };
        take(NEW_BUDGET, |turn| turn.ran_at.is_none());
        let spent = take(BUDGET / 2, Turn::has_failed);
        take(BUDGET - spent, |turn| turn.ran_at.is_some());
        chosen
    }
}

async fn run_job(job: Job<'_>, running: Arc<Mutex<()>>, deadline: Instant) -> (&ResourceName, Validation) {
    let Job { name, part, work, .. } = job;
    let result = match timeout(PERMIT_DELAY, running.lock_owned()).await {
        Ok(permit) => timeout_at(deadline, work(Arc::new(permit))).await.ok(),
        Err(_) => None,
    };
    (name, result.unwrap_or_else(|| Validation::from_iter([too_slow(part)])))
}

pub(crate) fn too_slow(part: Part) -> Objection {
    let what = if part == Part::Site { "`ready` command" } else { "validation" };
    Objection::unknown(
        part,
        format!("its {what} did not finish in time; look for a high load or a drive that hangs"),
    )
}
