//! Isolation: at lease expiry the resources stop acting, but survive together with the node (R43).
//!
//! ```text
//!            lease expiry                 Resume, while its lease lasts
//!  Serving ───────────────► Isolated ───────────────────────────────────► Serving
//!                              │ the node asks, dies or hangs; a resource resists; the limit passes
//!                              └──► Stopping
//! ```
//!
//! A renewal alone never ends an isolation, because the leader may have given some groups to other servers meanwhile
//! (R45). Only the node can tell which ones are left.
//!
//! The policy outlives a node that dies under a lease, so its successor need not win a race against the expiry.

use std::time::Duration;

use tasuki_core::{
    config::OnHang,
    group::{cleanup::poll_interval, isolation::ISOLATION_LIMIT},
    planted::{self, Planted},
    time::Timestamp,
};

use super::{Action, Cause, Decider, Node, Phase};

/// How long after its budget the guard waits for a resource that resists, before it stops everything.
const ISOLATION_GRACE: Duration = Duration::from_secs(3);
/// The same wait while a stop command is in its first attempt. Killing the frozen resources would not hasten that command,
/// and `docker stop` often takes 10 s. The wait is bounded, because nothing resumes until it is over.
const SLOW_STOP_GRACE: Duration = Duration::from_secs(15);
/// A node whose resources can be isolated may hang for this long: killing it sooner would protect nothing.
const MIN_HANG_LIMIT: Duration = Duration::from_secs(3);
/// How long an isolation waits for a new node's first lease. That node may hang before anything watches it.
pub(super) const SUCCESSOR_LIMIT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Isolation {
    since: Timestamp,
    /// The end of the budget; `None` once everything is isolated.
    deadline: Option<Timestamp>,
    /// The latest lease that the node has obtained meanwhile.
    renewed: Timestamp,
    /// How long the guard waits after `deadline`.
    grace: Duration,
}

impl Isolation {
    pub(super) fn next_tick(&self, limit: Duration, now: Timestamp) -> Timestamp {
        match self.deadline {
            Some(deadline) => (now + poll_interval(deadline, now)).min(deadline + self.grace),
            None => self.since + limit,
        }
    }
}

/// Time that the boot clock missed (R38).
#[derive(Clone, Copy, Debug)]
pub(super) struct MissedTime {
    by: Duration,
    /// A lease that expires later was requested after the pause.
    up_to: Timestamp,
}

impl Decider {
    /// Whether the lease has expired, and every resource is frozen, stopped or exempt.
    #[must_use]
    pub fn is_isolated(&self) -> bool {
        matches!(self.phase, Phase::Isolated(Isolation { deadline: None, .. }))
    }

    pub(super) fn is_isolating(&self) -> bool {
        matches!(self.phase, Phase::Isolated(_))
    }

    pub(super) fn may_isolate(&self) -> bool {
        self.has_policy && self.phase == Phase::Serving && matches!(self.node, Node::Runs { .. })
    }

    pub(super) fn isolation_limit(&self) -> Duration {
        if self.is_policy_inherited { SUCCESSOR_LIMIT } else { ISOLATION_LIMIT }
    }

    pub(super) fn isolate(&mut self, deadline: Timestamp, now: Timestamp) -> Vec<Action> {
        self.isolations += 1;
        self.phase = Phase::Isolated(Isolation {
            since: now,
            deadline: Some(deadline),
            renewed: Timestamp(0),
            grace: ISOLATION_GRACE,
        });
        // A guard that takes over from here must not trust this lease.
        vec![
            Action::Remember(None),
            Action::ReportIsolation { id: self.isolations },
            Action::Isolate { deadline },
        ]
    }

    pub(super) fn on_isolated(&mut self) -> Vec<Action> {
        if let Phase::Isolated(isolation) = &mut self.phase {
            (isolation.deadline, self.lease_end) = (None, None);
        }
        Vec::new()
    }

    /// Something has not stopped yet. `is_progressing`: a stop is running that has not failed so far.
    pub(super) fn on_incomplete_isolation(&mut self, is_progressing: bool) -> Vec<Action> {
        if let Phase::Isolated(isolation) = &mut self.phase {
            isolation.grace = if is_progressing { SLOW_STOP_GRACE } else { ISOLATION_GRACE };
        }
        Vec::new()
    }

    pub(super) fn tick_isolated(&mut self, now: Timestamp) -> Vec<Action> {
        let Phase::Isolated(isolation) = self.phase else { return Vec::new() };
        match isolation.deadline {
            Some(deadline) if now < deadline + isolation.grace => vec![Action::Isolate { deadline }],
            None if now < isolation.since + self.isolation_limit() => Vec::new(),
            Some(_) | None => self.end_isolation(now),
        }
    }

    /// Stops everything, as if there were no policy.
    pub(super) fn end_isolation(&mut self, now: Timestamp) -> Vec<Action> {
        let Phase::Isolated(isolation) = self.phase else { return Vec::new() };
        let deadline = isolation.deadline.map_or(now + self.budget, |end| end.max(now + self.budget / 2));
        self.self_fence(Cause::LeaseEnded, deadline)
    }

    /// Handles a renewal that arrives after the lease has expired; `None` for any other. It begins the isolation
    /// if the guard has not noticed the expiry yet.
    pub(super) fn on_renewed_too_late(&mut self, end: Timestamp, now: Timestamp) -> Option<Vec<Action>> {
        let has_expired =
            self.lease_end.is_some_and(|end| end <= now) && !planted::is(Planted::LateRenewalCounts);
        let begun = (self.may_isolate() && has_expired).then(|| self.tick(now));
        let Phase::Isolated(isolation) = &mut self.phase else { return None };
        isolation.renewed = isolation.renewed.max(end);
        // The first report may have found the socket full.
        Some(begun.unwrap_or_else(|| vec![Action::ReportIsolation { id: self.isolations }]))
    }

    /// A request that comes too early or too late is dropped: the node repeats it after each renewal.
    pub(super) fn on_resume(&mut self, id: u64, until: Timestamp, now: Timestamp) -> Vec<Action> {
        let until = self.real_end(until);
        let Phase::Isolated(Isolation { since, deadline: None, renewed, .. }) = self.phase else {
            return Vec::new();
        };
        if id != self.isolations || until <= now {
            return Vec::new();
        }
        (self.phase, self.lease_end) = (Phase::Serving, Some(until.max(renewed)));
        vec![Action::Remember(self.lease_end), Action::Resume { isolated_for: now.since(since) }]
    }

    /// R38: subtracts a pause from every lease that was requested before it. A node without a policy cannot.
    pub(super) fn on_missed_time(&mut self, by: Duration, now: Timestamp) -> Vec<Action> {
        if !self.has_policy {
            let Some(_) = self.lease_end else { return Vec::new() };
            return self.self_fence(Cause::ClockJumped, now + self.budget);
        }
        let earlier = self.missed_time.filter(|missed| now < missed.up_to).map(|missed| missed.by);
        let up_to = (now + self.hang_timeout.at(now)).max(self.lease_end.unwrap_or(now));
        self.missed_time = Some(MissedTime { by: by.saturating_add(earlier.unwrap_or_default()), up_to });
        self.lease_end = self.lease_end.map(|end| end.before(by).max(end.min(now)));
        if let Phase::Isolated(isolation) = &mut self.phase {
            isolation.renewed = isolation.renewed.before(by);
        }
        let remember = (self.phase == Phase::Serving).then_some(Action::Remember(self.lease_end));
        remember.into_iter().chain(self.tick(now)).collect()
    }

    /// When a lease really ends.
    pub(super) fn real_end(&self, end: Timestamp) -> Timestamp {
        self.missed_time.filter(|missed| end <= missed.up_to).map_or(end, |missed| end.before(missed.by))
    }

    fn tolerates_hangs(&self) -> bool {
        self.has_policy && self.on_hang != OnHang::Reset
    }

    /// How long a part of the node may be silent.
    pub(super) fn hang_limit(&self, now: Timestamp) -> Duration {
        let lease = self.hang_timeout.at(now);
        if self.tolerates_hangs() { lease.max(MIN_HANG_LIMIT) } else { lease }
    }

    /// The node's watchers report after one lease. The guard notices the same hang by its own limit.
    pub(super) fn ignores_hang_reports(&self, now: Timestamp) -> bool {
        self.tolerates_hangs() || now < self.waking_until
    }

    /// A guard that wakes late was paused together with the node, so the node's silence was no hang.
    pub(super) fn note_own_pause(&mut self, now: Timestamp) {
        let last = std::mem::replace(&mut self.last_event, now);
        let lease = self.hang_timeout.at(now);
        if self.has_policy && self.next_tick(last).is_some_and(|due| now > due + self.budget) {
            self.hang_detector.forget();
            self.waking_until = now + lease;
        }
    }
}
