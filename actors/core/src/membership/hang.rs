//! Hang detection for the synchronisation service and its two watchers.
//!
//! Each sends heartbeats to the guard. A component that is silent for the timeout is hung. One that resumes
//! after such a silence was hung, and watched nothing in that time.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// Checks and heartbeats per lease by each watcher. This tolerates more delay than a lease renewal does.
pub const LOOKS_A_LEASE: u32 = 4;

/// A watched component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchedComponent {
    /// The synchronisation service: heartbeats and lease.
    Sync,
    /// Its first watcher, a thread of its own.
    Agent,
    /// Its second watcher, which covers the gap while the first restarts.
    Monitor,
}

impl WatchedComponent {
    pub const ALL: [Self; 3] = [Self::Sync, Self::Agent, Self::Monitor];
}

impl fmt::Display for WatchedComponent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sync => "the synchronisation service",
            Self::Agent => "the synchronisation agent",
            Self::Monitor => "the second monitor",
        })
    }
}

/// A component that is or was hung.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hang {
    pub part: WatchedComponent,
    /// How long it was silent.
    pub silent: Duration,
}

impl fmt::Display for Hang {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} did not move for {} ms", self.part, self.silent.as_millis())
    }
}

/// The hang timeout across timing changes. A shorter timeout takes effect only after the components have had
/// time to adopt the faster heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HangTimeout {
    current: Duration,
    /// The previous, longer timeout, and until when it applies.
    previous: Option<(Duration, Timestamp)>,
}

impl HangTimeout {
    #[must_use]
    pub fn new(present: Duration) -> Self {
        Self { current: present, previous: None }
    }

    /// Changes the timeout.
    pub fn set(&mut self, present: Duration, now: Timestamp) {
        if present == self.current {
            return;
        }
        let before = self.at(now);
        self.previous = (before > present).then(|| (before, now + before.saturating_mul(2)));
        self.current = present;
    }

    /// The timeout in effect at `now`.
    #[must_use]
    pub fn at(&self, now: Timestamp) -> Duration {
        match self.previous {
            Some((before, until)) if now < until => before,
            _ => self.current,
        }
    }
}

/// The last heartbeat of each component. A component is watched from its first heartbeat on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HangDetector {
    last_heartbeat: BTreeMap<WatchedComponent, Timestamp>,
}

impl HangDetector {
    /// Records a heartbeat. Returns the hang that it ends, if any.
    pub fn heard(&mut self, part: WatchedComponent, at: Timestamp, timeout: Duration) -> Option<Hang> {
        let last = self.last_heartbeat.entry(part).or_insert(at);
        let silent = at.since(*last);
        *last = at.max(*last);
        (silent >= timeout).then_some(Hang { part, silent })
    }

    /// The most important component that has been silent for the timeout. All heartbeats sent by `now` must
    /// have been recorded.
    #[must_use]
    pub fn overdue(&self, now: Timestamp, timeout: Duration) -> Option<Hang> {
        let mut silent =
            self.last_heartbeat.iter().map(|(part, last)| Hang { part: *part, silent: now.since(*last) });
        silent.find(|hang| hang.silent >= timeout)
    }

    /// When the next component times out, if no more heartbeats arrive.
    #[must_use]
    pub fn next_overdue(&self, timeout: Duration) -> Option<Timestamp> {
        self.last_heartbeat.values().min().map(|last| *last + timeout)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.last_heartbeat.is_empty()
    }

    /// Resets the state when the node restarts or exits.
    pub fn forget(&mut self) {
        self.last_heartbeat.clear();
    }
}

// Former names.
#[doc(hidden)]
pub use self::{HangDetector as SignsOfLife, HangTimeout as Patience, WatchedComponent as Watched};

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(800);

    fn at(millis: u64) -> Timestamp {
        Timestamp(millis * 1_000_000)
    }

    #[test]
    fn a_shorter_timeout_applies_once_all_can_meet_it_and_a_longer_one_at_once() {
        let (long, short) = (Duration::from_secs(8), TIMEOUT);
        let mut timeout = HangTimeout::new(long);
        timeout.set(short, at(1000));
        timeout.set(short, at(9000)); // the same value again changes nothing
        assert_eq!((timeout.at(at(1000)), timeout.at(at(16_999))), (long, long));
        assert_eq!(timeout.at(at(17_000)), short);
        timeout.set(long, at(20_000));
        assert_eq!(timeout.at(at(20_000)), long);
        // Shortened twice in a row: the longest still applies.
        timeout.set(Duration::from_secs(2), at(21_000));
        timeout.set(short, at(22_000));
        assert_eq!(timeout.at(at(37_999)), long);
        assert_eq!(timeout.at(at(38_000)), short);
    }

    #[test]
    fn a_part_that_never_reported_does_not_hang() {
        let signs = HangDetector::default();
        assert_eq!(signs.overdue(at(10_000), TIMEOUT), None);
        assert_eq!(signs.next_overdue(TIMEOUT), None);
    }

    #[test]
    fn each_part_times_out_independently() {
        for part in WatchedComponent::ALL {
            let mut signs = HangDetector::default();
            for other in WatchedComponent::ALL {
                signs.heard(other, at(0), TIMEOUT);
            }
            for other in WatchedComponent::ALL.into_iter().filter(|other| *other != part) {
                assert_eq!(signs.heard(other, at(500), TIMEOUT), None);
            }
            assert_eq!(signs.next_overdue(TIMEOUT), Some(at(800)));
            assert_eq!(signs.overdue(at(799), TIMEOUT), None);
            assert_eq!(signs.overdue(at(800), TIMEOUT), Some(Hang { part, silent: TIMEOUT }));
        }
    }

    #[test]
    fn an_unobserved_hang_is_noticed_when_it_ends() {
        let mut signs = HangDetector::default();
        signs.heard(WatchedComponent::Agent, at(100), TIMEOUT);
        assert_eq!(signs.heard(WatchedComponent::Agent, at(899), TIMEOUT), None);
        let ended = signs.heard(WatchedComponent::Agent, at(1699), TIMEOUT);
        assert_eq!(ended.map(|hang| hang.silent), Some(TIMEOUT));
        assert_eq!(signs.heard(WatchedComponent::Agent, at(1700), TIMEOUT), None, "it is said once");
    }

    #[test]
    fn out_of_order_reports_revert_nothing() {
        let mut signs = HangDetector::default();
        signs.heard(WatchedComponent::Sync, at(500), TIMEOUT);
        assert_eq!(signs.heard(WatchedComponent::Sync, at(400), TIMEOUT), None);
        assert_eq!(signs.next_overdue(TIMEOUT), Some(at(1300)));
    }
}
