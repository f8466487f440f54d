//! Finds the outages in a client's attempts. Times are milliseconds on the client's clock.

use serde::{Deserialize, Serialize};

/// The timeout of one attempt.
pub const ATTEMPT_TIMEOUT_MS: u64 = 1000;
/// A pause in the answers is an outage if an attempt failed, or if this many were waiting.
const WAITING_ATTEMPTS: usize = 5;

/// One finished check of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub sent_ms: u64,
    pub ended_ms: u64,
    pub answered: bool,
}

impl Attempt {
    /// From when a failed attempt proves that the service did not answer. One that was refused or reset may have
    /// been sent while the service still ran.
    fn failed_since_ms(&self) -> u64 {
        if self.ended_ms >= self.sent_ms + ATTEMPT_TIMEOUT_MS { self.sent_ms } else { self.ended_ms }
    }
}

/// A time without answers. Its bounds hold on a busy client too, which sends and reads late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientOutage {
    /// The last answer before it.
    pub from_ms: u64,
    /// Until the next answer.
    pub length_ms: u64,
    /// From the first failure to the sending of the last attempt that failed.
    pub at_least_ms: u64,
    /// From the sending of the last attempt that was answered, until the next answer.
    pub at_most_ms: u64,
    pub failed_attempts: usize,
    /// False if the client stopped before the next answer.
    pub ended: bool,
}

/// The outages from the first answer until `now_ms`, in order.
#[must_use]
pub fn outages(attempts: &[Attempt], now_ms: u64) -> Vec<ClientOutage> {
    let mut by_start = attempts.to_vec();
    by_start.sort_by_key(|attempt| attempt.sent_ms);
    let mut answers: Vec<&Attempt> = attempts.iter().filter(|one| one.answered).collect();
    answers.sort_by_key(|answer| (answer.ended_ms, answer.sent_ms));
    let outage = |(index, last): (usize, &&Attempt)| {
        let next = answers.get(index + 1);
        let (from_ms, to_ms) = (last.ended_ms, next.map_or(now_ms, |answer| answer.ended_ms));
        let later = by_start.iter().skip(by_start.partition_point(|attempt| attempt.sent_ms < from_ms));
        let during = later.take_while(|attempt| attempt.sent_ms < to_ms);
        let failed: Vec<&Attempt> = during.clone().filter(|one| !one.answered).collect();
        let first_failure_ms = failed.iter().map(|one| one.failed_since_ms()).min().unwrap_or_default();
        (!failed.is_empty() || during.count() > WAITING_ATTEMPTS).then(|| ClientOutage {
            from_ms,
            length_ms: to_ms.saturating_sub(from_ms),
            at_least_ms: failed.last().map_or(0, |one| one.sent_ms.saturating_sub(first_failure_ms)),
            at_most_ms: to_ms.saturating_sub(last.sent_ms),
            failed_attempts: failed.len(),
            ended: next.is_some(),
        })
    };
    answers.iter().enumerate().filter_map(outage).collect()
}
