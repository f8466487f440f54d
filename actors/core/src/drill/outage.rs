//! Finds the outages in a client's attempts. Times are milliseconds on the client's clock.

use serde::{Deserialize, Serialize};

/// A pause in the answers is an outage if an attempt failed, or if this many were waiting.
const WAITING_ATTEMPTS: usize = 5;

/// One finished check of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub sent_ms: u64,
    pub ended_ms: u64,
    pub answered: bool,
}

/// A time without answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientOutage {
    /// The last answer before it.
    pub from_ms: u64,
    /// Until the next answer. An upper bound, because the client does not ask all the time.
    pub length_ms: u64,
    /// From the first failed attempt to the last. A lower bound.
    pub at_least_ms: u64,
    pub failed_attempts: usize,
    /// False if the client stopped before the next answer.
    pub ended: bool,
}

/// The outages from the first answer until `now_ms`, in order.
#[must_use]
pub fn outages(attempts: &[Attempt], now_ms: u64) -> Vec<ClientOutage> {
    let mut by_start = attempts.to_vec();
    by_start.sort_by_key(|attempt| attempt.sent_ms);
    let mut answers: Vec<u64> = attempts.iter().filter(|one| one.answered).map(|one| one.ended_ms).collect();
    answers.sort_unstable();
    let outage = |(index, &from_ms): (usize, &u64)| {
        let next = answers.get(index + 1);
        let to_ms = next.copied().unwrap_or(now_ms);
        let later = by_start.iter().skip(by_start.partition_point(|attempt| attempt.sent_ms < from_ms));
        let during = later.take_while(|attempt| attempt.sent_ms < to_ms);
        let failed: Vec<u64> = during.clone().filter(|one| !one.answered).map(|one| one.sent_ms).collect();
        (!failed.is_empty() || during.count() > WAITING_ATTEMPTS).then(|| ClientOutage {
            from_ms,
            length_ms: to_ms.saturating_sub(from_ms),
            at_least_ms: failed.last().zip(failed.first()).map_or(0, |(last, first)| last - first),
            failed_attempts: failed.len(),
            ended: next.is_some(),
        })
    };
    answers.iter().enumerate().filter_map(outage).collect()
}
