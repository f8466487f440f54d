//! The guard's state machine, which decides when to stop everything and when to start a node.
//!
//! It has no clock and does no I/O. If the node has handed over an isolation policy, lease expiry leads to
//! [`isolation`] first, instead of to `Stopping`.
//!
//! ```text
//!        lease expiry, clock jump, request     nothing runs
//!  Serving ───────────────────────► Stopping ──────────────► Serving (with a new node)
//!     │  ▲                             ▲  │
//!     │  └──── nothing runs, ack ──────┼──┘  (lease released: the node keeps running)
//!     │ Leave, SIGTERM and no node     │
//!     ├────────────────────────────────┤       nothing runs, node exited
//!     └──► Leaving ────────────────────┘  Stopping ─────────────► Done
//! ```
//!
//! A resource that does not stop must not keep the server out of the cluster (R42). So, without a watchdog, `Stopping`
//! ends one second after the guard's budget even if resources still run. The guard starts the new node, and keeps
//! trying to stop these *leftovers*.

mod event;
mod isolation;
mod petting;

use std::time::Duration;

use tasuki_core::{
    config::OnHang,
    group::cleanup::poll_interval,
    membership::hang::{HangDetector, HangTimeout, WatchedComponent},
    planted::{self, Planted},
    registry::state::AfterStop,
    time::Timestamp,
};

use self::isolation::{Isolation, MissedTime};
pub use self::{
    event::{Action, Cause, Event},
    petting::{WatchdogRule, watchdog_cost},
};

/// The guard's state.
#[derive(Clone, Debug)]
pub struct Decider {
    budget: Duration,
    /// How long a part of the node may be silent (`misscount`).
    hang_timeout: HangTimeout,
    on_hang: OnHang,
    hang_detector: HangDetector,
    lease_end: Option<Timestamp>,
    phase: Phase,
    node: Node,
    /// The guard was asked to exit.
    exit_requested: bool,
    /// What the machine does after a shutdown that the node has announced. The guard keeps it in case the node dies
    /// before the shutdown is complete.
    announced_after_stop: Option<AfterStop>,
    /// How many nodes in a row have exited soon after their start.
    early_exits: u32,
    /// A watchdog is armed, and resets the machine if a stop takes longer than the budget.
    has_watchdog: bool,
    /// A node has handed over an isolation policy for the running resources.
    has_policy: bool,
    /// The node that handed over the policy died while the lease was valid, and its successor has not handed over a
    /// policy yet.
    is_policy_inherited: bool,
    /// The number of isolations so far.
    isolations: u64,
    missed_time: Option<MissedTime>,
    /// When the last event was handled.
    last_event: Timestamp,
    /// After a pause of the whole machine, the node mistakes that pause for a hang. Its reports of hangs are ignored
    /// until this time.
    waking_until: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Serving,
    Isolated(Isolation),
    /// The node has stopped cleanly, and must exit by `until`.
    Leaving {
        after: AfterStop,
        until: Timestamp,
    },
    Stopping {
        cause: Cause,
        deadline: Timestamp,
        overdue: bool,
        then: AfterCleanup,
    },
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum AfterCleanup {
    Serve,
    Acknowledge { id: u64 },
    End { after: AfterStop },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Node {
    Runs { since: Timestamp },
    Ended { start_at: Timestamp },
}

/// A node that exits within this time of its start counts as an early exit.
const EARLY_EXIT_WINDOW: Duration = Duration::from_secs(2);
/// For this many early exits in a row, the node is restarted without a delay.
const MAX_IMMEDIATE_RESTARTS: u32 = 3;
const MAX_RESTART_DELAY: Duration = Duration::from_secs(5);
/// How long a node may take to exit after it has stopped cleanly.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a node could not be executed.
const START_RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long after its budget the guard waits for resources before it reports them as leftovers.
///
/// An agent's `stop` often takes longer than a budget of 50 ms, which is no reason to block its group.
pub const LEFTOVER_GRACE: Duration = Duration::from_secs(1);

impl Decider {
    /// The first event must be [`Event::Started`].
    #[must_use]
    pub fn new(budget: Duration, lease: Duration) -> Self {
        Self {
            budget,
            hang_timeout: HangTimeout::new(lease),
            on_hang: OnHang::default(),
            hang_detector: HangDetector::default(),
            lease_end: None,
            phase: Phase::Serving,
            node: Node::Ended { start_at: Timestamp(u64::MAX) },
            exit_requested: false,
            announced_after_stop: None,
            early_exits: 0,
            has_watchdog: false,
            has_policy: false,
            is_policy_inherited: false,
            isolations: 0,
            missed_time: None,
            last_event: Timestamp(0),
            waking_until: Timestamp(0),
        }
    }

    /// Sets whether a watchdog is armed. If one is, the guard never carries on while a resource has failed to stop,
    /// because the other servers rely on the watchdog to reset this machine.
    #[must_use]
    pub fn with_watchdog(self, has_watchdog: bool) -> Self {
        Self { has_watchdog, ..self }
    }

    /// Applies a change of the cluster's timing.
    pub fn set_times(&mut self, budget: Duration, lease: Duration, on_hang: OnHang, now: Timestamp) {
        self.budget = budget;
        if self.hang_detector.is_empty() {
            self.hang_timeout = HangTimeout::new(lease); // no heartbeat uses the old interval yet
        } else {
            self.hang_timeout.set(lease, now);
        }
        self.on_hang = on_hang;
    }

    /// The lease expiry; `None` once everything has stopped or is isolated.
    #[must_use]
    pub fn lease_end(&self) -> Option<Timestamp> {
        self.lease_end
    }

    /// Whether the stop in progress leaves exempt groups running (R44). It does so only if a new node will start
    /// afterwards and adopt them.
    #[must_use]
    pub fn spares_exempt(&self) -> bool {
        matches!(&self.phase, Phase::Stopping { cause, then: AfterCleanup::Serve, .. } if *cause != Cause::Leaving)
    }

    /// Whether the node has stopped cleanly, and is about to exit.
    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.phase, Phase::Leaving { .. })
    }

    /// Whether the guard should exit.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.phase == Phase::Done
    }

    /// The latest time at which the caller must send [`Event::Tick`].
    ///
    /// The result is never before `now`. Once [`Event::AllHeard`] and [`Event::Tick`] have been handled at `now`, it is
    /// later than `now`, so the caller does not spin.
    #[must_use]
    pub fn next_tick(&self, now: Timestamp) -> Option<Timestamp> {
        let start = match self.node {
            Node::Ended { start_at } if self.phase == Phase::Serving => Some(start_at),
            _ => None,
        };
        let phase = match &self.phase {
            Phase::Serving | Phase::Done => None,
            Phase::Isolated(isolation) => Some(isolation.next_tick(self.isolation_limit(), now)),
            Phase::Leaving { until, .. } => Some(*until),
            Phase::Stopping { deadline, .. } => Some(now + poll_interval(*deadline, now)),
        };
        let hang = self.hang_detector.next_overdue(self.hang_limit(now)).filter(|_| self.watches_node());
        if planted::is(Planted::TickInPast) {
            return [self.lease_end, start, phase, hang].into_iter().flatten().min();
        }
        let expiry = self.lease_end.filter(|_| self.acts_on_expiry());
        [expiry, start, phase, hang].into_iter().flatten().min().map(|tick| tick.max(now))
    }

    fn watches_node(&self) -> bool {
        matches!(self.phase, Phase::Serving | Phase::Isolated(_)) && matches!(self.node, Node::Runs { .. })
    }

    /// Whether the expiry of the lease still calls for action. It does not once the guard is already killing or
    /// isolating everything; the expired lease is then kept only for the watchdog.
    fn acts_on_expiry(&self) -> bool {
        match &self.phase {
            Phase::Serving | Phase::Leaving { .. } => true,
            Phase::Stopping { cause, .. } => matches!(cause, Cause::GivenBack | Cause::Leaving),
            Phase::Isolated(_) | Phase::Done => false,
        }
    }

    pub fn on(&mut self, event: Event, now: Timestamp) -> Vec<Action> {
        self.note_own_pause(now);
        match event {
            Event::Started { remembered, runs, old_node } => self.on_started(remembered, runs, old_node, now),
            Event::Renewed { end } => self.on_renewed(end, now),
            Event::GivenBack { id } => self.on_lease_released(id, now),
            Event::AskedToStandDown { why } => self.self_fence(Cause::Asked(why), now + self.budget),
            Event::AskedToReset { why } => {
                let mut actions = vec![Action::Reset { why: why.clone() }];
                actions.extend(self.self_fence(Cause::Asked(why), now + self.budget));
                actions
            }
            Event::Alive { part, at } => self.on_heartbeat(part, at.min(now), now),
            Event::Hangs { .. } if self.ignores_hang_reports(now) => Vec::new(),
            Event::Hangs { why } => self.on_hang_detected(why, now),
            Event::AllHeard => match self.hang_detector.overdue(now, self.hang_limit(now)) {
                Some(hang) => self.on_hang_detected(hang.to_string(), now),
                None => Vec::new(),
            },
            Event::ClockJumped => self.on_missed_time(Duration::MAX, now),
            Event::Paused { by } => self.on_missed_time(by, now),
            Event::HasPolicy => {
                self.has_policy = matches!(self.node, Node::Runs { .. });
                self.is_policy_inherited = false;
                Vec::new()
            }
            Event::Resume { id, until } => self.on_resume(id, until, now),
            Event::CannotIsolate => self.end_isolation(now),
            Event::AllStopped if self.is_isolating() => self.on_isolated(),
            Event::StillRunning if self.is_isolating() => self.on_incomplete_isolation(false),
            Event::LeftOver { stuck } if self.is_isolating() => self.on_incomplete_isolation(!stuck),
            Event::ToLeave { after } => {
                self.announced_after_stop = after;
                Vec::new()
            }
            Event::Left { after } => self.on_left(after, now),
            Event::NodeEnded => self.on_node_exit(Duration::ZERO, now),
            Event::NodeNotStarted => self.on_node_exit(START_RETRY_DELAY, now),
            Event::AskedToEnd => self.on_exit_request(now),
            Event::AllStopped => self.on_all_stopped(now),
            Event::StillRunning => self.on_still_running(now),
            Event::LeftOver { stuck } => self.on_leftovers(stuck, now),
            Event::Tick => self.tick(now),
        }
    }

    fn on_heartbeat(&mut self, part: WatchedComponent, at: Timestamp, now: Timestamp) -> Vec<Action> {
        // Just after a pause of the machine, count a heartbeat from its arrival. If it was sent before the pause, its
        // own time would make the next heartbeat look late.
        let at = if now < self.waking_until { now } else { at };
        match self.hang_detector.heard(part, at, self.hang_limit(now)) {
            Some(hang) => self.on_hang_detected(hang.to_string(), now),
            None => Vec::new(),
        }
    }

    /// Stops everything, because a part of the node that hung was not monitoring the resources either, so their state
    /// cannot be trusted.
    fn on_hang_detected(&mut self, why: String, now: Timestamp) -> Vec<Action> {
        if !self.watches_node() {
            return Vec::new();
        }
        let mut actions = Vec::new();
        if self.on_hang == OnHang::Reset {
            actions.push(Action::Reset { why: why.clone() });
        }
        actions.extend(self.self_fence(Cause::Hung(why), now + self.budget));
        actions
    }

    fn on_started(
        &mut self,
        remembered: Option<Timestamp>,
        runs: bool,
        old_node: bool,
        now: Timestamp,
    ) -> Vec<Action> {
        self.lease_end = remembered.filter(|end| *end > now);
        if old_node {
            self.node = Node::Runs { since: now };
        } else {
            self.node = Node::Ended { start_at: now };
        }
        if self.lease_end.is_none() && runs {
            return self.self_fence(Cause::NoLeaseAtStart, now + self.budget);
        }
        // An earlier guard's node is still alive, and no guard watches it. Kill it before starting a new node, or both
        // nodes would act.
        if old_node { vec![Action::KillNode] } else { self.tick(now) }
    }

    fn on_renewed(&mut self, end: Timestamp, now: Timestamp) -> Vec<Action> {
        let end = self.real_end(end);
        if let Some(actions) = self.on_renewed_too_late(end, now) {
            return actions;
        }
        // Ignore renewals during a stop (R7), and renewals that have expired already.
        if matches!(self.phase, Phase::Stopping { .. } | Phase::Done) || end <= now {
            return Vec::new();
        }
        if self.lease_end.is_some_and(|current| current >= end) {
            return Vec::new();
        }
        self.lease_end = Some(end);
        vec![Action::Remember(Some(end))]
    }

    fn on_lease_released(&mut self, id: u64, now: Timestamp) -> Vec<Action> {
        if !matches!(self.phase, Phase::Serving | Phase::Isolated(_)) {
            return Vec::new();
        }
        self.stop_all(Cause::GivenBack, now + self.budget, AfterCleanup::Acknowledge { id })
    }

    fn on_left(&mut self, after: AfterStop, now: Timestamp) -> Vec<Action> {
        match &mut self.phase {
            Phase::Stopping { then, .. } => {
                *then = AfterCleanup::End { after };
                Vec::new()
            }
            Phase::Done => Vec::new(),
            Phase::Serving | Phase::Isolated(_) | Phase::Leaving { .. } => {
                self.phase = Phase::Leaving { after, until: now + EXIT_TIMEOUT };
                Vec::new()
            }
        }
    }

    fn on_node_exit(&mut self, least_pause: Duration, now: Timestamp) -> Vec<Action> {
        let early = matches!(self.node, Node::Runs { since } if now.since(since) < EARLY_EXIT_WINDOW);
        self.early_exits = if early { self.early_exits + 1 } else { 0 };
        let leased = self.lease_end.is_some_and(|end| end > now);
        let pause = match self.early_exits.checked_sub(MAX_IMMEDIATE_RESTARTS + 1) {
            // No back-off while the lease is valid: the resources need a node to renew the lease. The restarts cannot
            // go on for long, because the lease expires if no node renews it.
            _ if leased => Duration::ZERO,
            None => Duration::ZERO,
            Some(more) => (Duration::from_millis(100) * 2_u32.pow(more.min(6))).min(MAX_RESTART_DELAY),
        };
        self.node = Node::Ended { start_at: now + pause.max(least_pause) };
        self.hang_detector.forget();
        self.has_policy &= leased && self.phase == Phase::Serving;
        self.is_policy_inherited = self.has_policy;
        match self.phase {
            Phase::Isolated(_) => self.end_isolation(now),
            Phase::Leaving { after, .. } => {
                self.stop_all(Cause::Leaving, now + self.budget, AfterCleanup::End { after })
            }
            _ => self.tick(now),
        }
    }

    fn on_exit_request(&mut self, now: Timestamp) -> Vec<Action> {
        let second = std::mem::replace(&mut self.exit_requested, true);
        match &mut self.phase {
            Phase::Stopping { then: then @ AfterCleanup::Serve, .. } => {
                *then = AfterCleanup::End { after: AfterStop::Nothing };
                Vec::new()
            }
            Phase::Done => Vec::new(),
            _ if second => self.self_fence(Cause::EndedAtOnce, now + self.budget),
            _ if matches!(self.node, Node::Runs { .. }) => vec![Action::TellNodeToStop],
            _ => self.tick(now),
        }
    }

    fn on_all_stopped(&mut self, now: Timestamp) -> Vec<Action> {
        let Phase::Stopping { then, .. } = std::mem::replace(&mut self.phase, Phase::Serving) else {
            return Vec::new();
        };
        self.lease_end = None;
        let mut actions = vec![Action::Remember(None)];
        match then {
            AfterCleanup::Acknowledge { id } => {
                actions.push(Action::Acknowledge { id });
                // Meanwhile the node may have exited, or the guard may have been asked to exit.
                actions.extend(self.tick(now));
            }
            AfterCleanup::Serve => {
                // The guard killed the node on purpose, so this does not count as an early exit.
                self.early_exits = 0;
                self.node = Node::Ended { start_at: now };
                actions.extend(self.tick(now));
            }
            AfterCleanup::End { after } => {
                self.phase = Phase::Done;
                actions.push(Action::End { after });
            }
        }
        actions
    }

    fn on_still_running(&mut self, now: Timestamp) -> Vec<Action> {
        match &mut self.phase {
            Phase::Stopping { deadline, overdue, .. } if now >= *deadline && !*overdue => {
                *overdue = true;
                vec![Action::Overdue]
            }
            _ => Vec::new(),
        }
    }

    fn on_leftovers(&mut self, stuck: bool, now: Timestamp) -> Vec<Action> {
        let mut actions = self.on_still_running(now);
        let Phase::Stopping { deadline, then, .. } = &self.phase else { return actions };
        if now < *deadline + LEFTOVER_GRACE || self.has_watchdog || planted::is(Planted::LeftoverBlocksNode) {
            return actions;
        }
        actions.extend(match then {
            AfterCleanup::Serve => self.on_all_stopped(now),
            // The guard is about to exit, and no other guard will finish the cleanup. So it waits until each remaining
            // resource has failed to stop at least once, or waits for one that has.
            AfterCleanup::End { .. } if stuck => self.on_all_stopped(now),
            // R7: never acknowledge the release of the lease while a resource still runs. The other servers wait for
            // the lease to expire instead.
            AfterCleanup::Acknowledge { .. } if stuck => self.self_fence(Cause::Leaving, now + self.budget),
            AfterCleanup::End { .. } | AfterCleanup::Acknowledge { .. } => Vec::new(),
        });
        actions
    }

    fn tick(&mut self, now: Timestamp) -> Vec<Action> {
        let over = self.lease_end.is_some_and(|end| end <= now);
        match &self.phase {
            _ if over && self.acts_on_expiry() => {
                let end = self.lease_end.unwrap_or(now);
                // A guard that wakes late, as in a thawed virtual machine, still needs time to stop things.
                let deadline = (end + self.budget).max(now + self.budget / 2);
                if self.may_isolate() {
                    self.isolate(deadline, now)
                } else {
                    self.self_fence(Cause::LeaseEnded, deadline)
                }
            }
            Phase::Isolated(_) => self.tick_isolated(now),
            Phase::Stopping { cause, deadline, .. } => {
                // Once the budget is used up, each further attempt gets a new budget in which to wait for the node.
                let deadline = if now < *deadline { *deadline } else { now + self.budget };
                let mut actions = vec![Action::StopAll { cause: cause.clone(), deadline }];
                if *cause != Cause::GivenBack {
                    actions.insert(0, Action::KillNode);
                }
                actions
            }
            Phase::Leaving { after, until } if *until <= now => {
                let then = AfterCleanup::End { after: *after };
                self.stop_all(Cause::Leaving, now + self.budget, then)
            }
            Phase::Serving => match (self.node, self.exit_action()) {
                (Node::Ended { .. }, Some(after)) => {
                    self.stop_all(Cause::Leaving, now + self.budget, AfterCleanup::End { after })
                }
                (Node::Ended { start_at }, None) if start_at <= now => {
                    self.node = Node::Runs { since: now };
                    self.hang_detector.forget();
                    vec![Action::StartNode]
                }
                _ => Vec::new(),
            },
            Phase::Leaving { .. } | Phase::Done => Vec::new(),
        }
    }

    /// What the machine does after the stop, if the guard is to exit; `None` if a new node is to start.
    fn exit_action(&self) -> Option<AfterStop> {
        self.announced_after_stop.or(self.exit_requested.then_some(AfterStop::Nothing))
    }

    /// Self-fences: stops everything, the node first. A new node then starts, unless the guard is to exit.
    fn self_fence(&mut self, cause: Cause, deadline: Timestamp) -> Vec<Action> {
        let then = match &self.phase {
            Phase::Done => return Vec::new(),
            Phase::Leaving { after, .. } | Phase::Stopping { then: AfterCleanup::End { after }, .. } => {
                AfterCleanup::End { after: *after }
            }
            _ => self.exit_action().map_or(AfterCleanup::Serve, |after| AfterCleanup::End { after }),
        };
        self.stop_all(cause, deadline, then)
    }

    fn stop_all(&mut self, cause: Cause, deadline: Timestamp, then: AfterCleanup) -> Vec<Action> {
        let mut actions = Vec::new();
        if cause != Cause::GivenBack {
            self.hang_detector.forget();
            self.has_policy = false;
            actions.push(Action::KillNode);
        }
        if self.lease_end.is_some() && cause != Cause::GivenBack {
            // Erase the recorded lease: if this guard dies during the stop, its successor must not trust that lease.
            actions.push(Action::Remember(None));
        }
        actions.push(Action::StopAll { cause: cause.clone(), deadline });
        self.phase = Phase::Stopping { cause, deadline, overdue: false, then };
        actions
    }
}

#[cfg(test)]
mod isolation_tests;
#[cfg(test)]
mod leftover_tests;
#[cfg(test)]
mod tests;
