//! Sorts a history's findings into new, known and allowed ones, and saves what is needed to understand them.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
};

use crate::{
    checkers::{self, Finding},
    history::{Event, History},
    known::{self, KnownFailure},
    run::Run,
    timeline,
};

#[derive(Debug, Default)]
pub struct Verdict {
    /// These fail the run.
    pub new: Vec<Finding>,
    pub known: Vec<(Finding, &'static KnownFailure)>,
    /// An exception of the manual covers these.
    pub allowed: Vec<Finding>,
    /// What became of the logical subscriber.
    subscriber: Option<String>,
    rounds: usize,
    requests: usize,
}

impl Verdict {
    #[must_use]
    pub fn of(history: &History) -> Self {
        let requests =
            history.entries.iter().filter(|entry| matches!(entry.event, Event::Request { .. })).count();
        let mut verdict = Self { rounds: history.rounds().skip(1).count(), requests, ..Self::default() };
        verdict.subscriber = checkers::subscribed::outcome(history);
        for finding in checkers::check(history) {
            match (finding.allowed_by, known::explain(&finding, &history.plan)) {
                (Some(_), _) => verdict.allowed.push(finding),
                (None, Some(known)) => verdict.known.push((finding, known)),
                (None, None) => verdict.new.push(finding),
            }
        }
        verdict
    }

    /// Writes the plan, the history, the timeline and the machines' journals to a directory below `parent`, and
    /// returns it.
    pub fn save(&self, run: &Run, parent: &Path) -> io::Result<PathBuf> {
        let plan = &run.history.plan;
        fs::create_dir_all(parent)?;
        let prefix = format!("{}-{}-", plan.workload, plan.seed);
        let directory = tempfile::Builder::new().prefix(&prefix).rand_bytes(3).tempdir_in(parent)?.keep();
        fs::write(directory.join("plan.toml"), plan.to_string())?;
        fs::write(directory.join("history.jsonl"), run.history.to_lines()?)?;
        for (machine, journal) in &run.journals {
            fs::write(directory.join(format!("{machine}.log")), journal)?;
        }
        self.save_timeline(&run.history, &directory)?;
        Ok(directory)
    }

    pub fn save_timeline(&self, history: &History, directory: &Path) -> io::Result<()> {
        fs::write(directory.join("timeline.html"), timeline::render(history, self))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { new, known, allowed, subscriber, rounds, requests } = self;
        let outcome = if new.is_empty() { "passed" } else { "FAILED" };
        write!(f, "{outcome} (rounds: {rounds}, requests: {requests}, exceptions: {})", allowed.len())?;
        subscriber.iter().try_for_each(|outcome| write!(f, "\n  {outcome}"))?;
        for finding in new {
            write!(f, "\n  {}: {finding}", checkers::safety_label(finding.kind).unwrap_or("new"))?;
        }
        known.iter().try_for_each(|(finding, known)| write!(f, "\n  known as {}: {finding}", known.name))
    }
}
