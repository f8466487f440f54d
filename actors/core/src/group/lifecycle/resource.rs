//! The state of one resource on its group's owner.

use std::{collections::VecDeque, time::Duration};

use crate::{
    config::ResourceConfig,
    recovery::backoff,
    registry::state::{FailureCount, ResourceState},
    time::Timestamp,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Resource {
    pub state: ResourceState,
    pub detail: String,
    /// Retries used here.
    pub retries: u32,
    pub stop_retries: u32,
    /// When it last came up or went down.
    pub since: Timestamp,
    /// The registry has counters to reset once it is stable.
    pub counted: bool,
    /// Its failures here within FAILURE_INTERVAL, oldest first.
    pub recent: VecDeque<Timestamp>,
    /// The time of its next retry.
    pub due: Option<Timestamp>,
    /// The deadline for the first successful check after a start.
    pub patience: Option<Timestamp>,
    /// How many times in a row its retries were used up.
    pub rounds: u32,
    /// The external prerequisite that is missing here.
    pub missing: Option<String>,
    /// It is pending since an isolation, and may still be frozen. Its start follows those of its dependencies (R48).
    pub awaits_needs: bool,
    /// The instance that its effective settings describe was started, or found by a probe, and has not been stopped
    /// since. So it may be active even after a failure. A probe also finds the remains of an interrupted start, so
    /// this does not prove that the settings work.
    pub was_active: bool,
    /// It was up, and a local restart is bringing it back. The failure of another member does not hold that up.
    pub is_recovering: bool,
    /// Its present failure is counted as a retry, which begins with a stop.
    pub is_retried: bool,
    /// A push has added it, and it has not been started yet.
    pub is_new: bool,
    /// Set while a non-critical member waits after a failure.
    pub pause: Option<Pause>,
}

/// How long a non-critical member waits before its failed start or stop is tried again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    Until(Timestamp),
    /// Until an operator or a push ends it.
    Indefinite,
}

impl Resource {
    pub fn new(count: FailureCount, rounds: u32, now: Timestamp) -> Self {
        Self {
            state: ResourceState::Unknown,
            detail: String::new(),
            retries: count.retries,
            stop_retries: 0,
            since: now,
            counted: count.retries > 0 || count.failovers > 0 || rounds > 0,
            recent: VecDeque::new(),
            due: None,
            patience: None,
            rounds,
            missing: None,
            awaits_needs: false,
            was_active: false,
            is_recovering: false,
            is_retried: false,
            is_new: false,
            pause: None,
        }
    }

    /// Whether it is running, even if not in service.
    pub fn is_up(&self) -> bool {
        is_up_state(self.state)
    }

    /// It runs or may run: also while it is being stopped, and after a stop that failed.
    pub fn may_run(&self) -> bool {
        let stops = matches!(self.state, ResourceState::OfflinePending | ResourceState::OfflineFailure);
        self.is_up() || self.settles() || stops
    }

    /// Whether it may need a stop.
    pub fn may_stop(&self) -> bool {
        self.may_run() || matches!(self.state, ResourceState::OnlinePending | ResourceState::OnlineFailure)
    }

    pub fn set(&mut self, state: ResourceState, detail: impl Into<String>, now: Timestamp) {
        // A change between running states does not reset the uptime.
        if !(is_up_state(self.state) && is_up_state(state)) {
            self.since = now;
        }
        (self.state, self.detail) = (state, detail.into());
        (self.due, self.patience, self.awaits_needs, self.pause) = (None, None, false, None);
        self.is_retried = false;
        self.is_recovering &= !is_up_state(state);
        self.is_new &= state == ResourceState::Offline;
        if !is_up_state(state) {
            self.missing = None; // reported again at its next start
        }
    }

    /// Whether it was started and its check has not succeeded yet.
    pub fn settles(&self) -> bool {
        self.state == ResourceState::OnlinePending && self.patience.is_some()
    }

    /// Counts another exhausted round of retries, and returns the back-off.
    pub fn rests(&mut self) -> Duration {
        self.rounds = self.rounds.saturating_add(1);
        self.counted = true;
        backoff::before_round(self.rounds)
    }

    /// It has been up for UPTIME_THRESHOLD.
    pub fn is_steady(&self, threshold: Duration, now: Timestamp) -> bool {
        self.is_up() && now.since(self.since) >= threshold
    }

    /// Records a failure. Returns whether FAILURE_THRESHOLD was reached within FAILURE_INTERVAL.
    pub fn fails_too_often(&mut self, config: &ResourceConfig, now: Timestamp) -> bool {
        if config.failure_threshold == 0 || config.failure_interval.is_zero() {
            return false;
        }
        self.recent.retain(|at| now.since(*at) < config.failure_interval);
        self.recent.push_back(now);
        self.recent.len() as u64 >= u64::from(config.failure_threshold)
    }
}

fn is_up_state(state: ResourceState) -> bool {
    matches!(state, ResourceState::Online | ResourceState::Intermediate | ResourceState::Unknown)
}
