//! The state machine of one monitor on one server.
//!
//! ```text
//!            used here, and (always | target up), not suspended           start delay over
//! Off ------------------------------------------------------> Delayed --------------------> Watching
//!  ^                                                              |                             |
//!  +--------------------------------------------------------------+-----------------------------+
//!                        target down (while active) | suspended
//!
//! Watching, a probe: succeeds                    -> Normal; Mended, if it was not Normal before
//!                    fails, retries left         -> no change
//!                    fails, no retries left      -> Error; Found, again at each failed probe
//!                    degraded                    -> Caution, reported again if the detail changes; no recovery
//!                    could not run               -> probes again soon; the second time Unknown, and Caution
//!                                                   after 30 s, unless in Error
//! Watching, pid:     the process is alive        -> Normal
//!                    it has exited               -> Error; Found at once, again after each interval
//! ```
//!
//! After a start of the target, failures do not count during its [grace period](super::startup).
//!
//! A monitor that always runs also checks [its service](super::checked_service) while that is stopped. While the service
//! starts, a failure is reported but asks for no recovery. When the service is online, these failures are forgotten, and
//! so is the failure of a probe that was still running. The grace period begins at that moment. None of this applies to
//! a monitor that has passed without the service.
//!
//! An operator may suspend the monitor, which clears its failure, or inject a failure. An injected failure
//! holds until the target is restarted, or for one `interval` and at least five seconds.
//!
//! When another server asks for a cross-check, the monitor probes at once, even if its target is not online
//! here, and reports a success again.
//!
//! Probes never overlap. The next one starts `interval` after the end of the last, or at once when the target
//! has changed. The second probe comes early, by an offset that differs between monitors, which spreads the
//! load. Probes due at about the same time are coalesced into one wake-up. The result of a probe that began
//! before the monitor was switched off is discarded.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};

use super::{
    checked_service::{Dependence, ServiceState},
    startup::Startup,
};
use crate::{
    config::{MonitorConfig, MonitorKind, MonitorTiming},
    ids::{MonitorName, ServerName},
    monitor::MULTI,
    registry::state::{MonitorReport, MonitorState},
    time::Timestamp,
};

/// Input of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Whether its target resource runs here. Every change must be sent, so that a restart is seen as down,
    /// then up.
    TargetOnline(bool),
    /// A probe's result. A timeout is an error.
    Answer(Result<(), String>),
    /// A probe found the target degraded, or lacked something itself. Recovery would not help.
    Doubtful(String),
    /// A probe could not run, so the target's state is unknown.
    Late(String),
    /// A probe did not succeed while its group was applying a new configuration. It is repeated soon.
    Discarded,
    /// The process that a `pid` monitor watches has ended.
    Ended(String),
    /// These servers see a failure and ask for a cross-check.
    Asked(BTreeSet<ServerName>),
    /// The target has changed, so the last result is stale.
    Changed,
    /// The time that [`Watch::wakes`] named has come.
    Tick,
    /// The cluster's monitors are suspended, or resumed.
    Suspended(bool),
    /// An operator suspends or resumes this monitor.
    SetAside(bool),
    /// An operator injects a failure with this detail.
    Said(String),
}

/// Output of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Probe now, with the configured timeout, and send the result as [`Event::Answer`].
    Look,
    /// Report the changed state to the registry.
    Report(MonitorReport),
    /// The monitor has failed, and recovery is due. Repeated while the failure lasts, so that recovery can
    /// escalate.
    Found { detail: String },
    /// The target is healthy.
    Mended,
}

/// The longest delay after a probe that could not run.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long probes may fail to run before an operator is alerted.
const MAX_UNCHECKED: Duration = Duration::from_secs(30);

/// A start that has not passed its check after this long is reported as degraded.
const SLOW_START: Duration = Duration::from_secs(10);

/// The shortest duration of an injected failure, which leaves time for the cross-check.
const MIN_INJECTED_FAILURE: Duration = Duration::from_secs(5);

/// The bounds of the window in which probes are coalesced; within them it is a twentieth of the interval.
const COALESCE_WINDOW_BOUNDS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(250));
/// Probes with a shorter interval are not coalesced.
const MIN_COALESCED_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Off,
    Delayed { until: Timestamp },
    Watching { next: Timestamp },
}

/// One monitor on one server.
#[derive(Clone, Debug)]
pub struct Watch {
    interval: Duration,
    /// Replaces `interval` between the first two probes.
    first_interval: Option<Duration>,
    retries: u32,
    start_delay: Duration,
    timing: MonitorTiming,
    is_pid: bool,
    is_multi: bool,
    /// This server is in its list.
    enabled_here: bool,
    target_online: bool,
    suspended: bool,
    paused: bool,
    /// An injected failure and its expiry.
    injected_failure: Option<(String, Timestamp)>,
    /// What the start delay counts from: the node's start for `always`, else the target's.
    since: Timestamp,
    startup: Startup,
    is_in_outage: bool,
    dependence: Dependence,
    /// When this monitor last saw its service come online.
    online_since: Timestamp,
    /// A later start on this server, which has had its grace period since the service's state last changed.
    excused_start: Option<Timestamp>,
    /// The running probe began before the service was online.
    probe_predates_service: bool,
    phase: Phase,
    /// A probe is running. `stale`: discard its result. `again`: probe again at once.
    probing: bool,
    stale: bool,
    probe_again: bool,
    consecutive_failures: u32,
    /// Since when probes could not run.
    unchecked_since: Option<Timestamp>,
    /// The servers that ask for a cross-check.
    cross_check_from: BTreeSet<ServerName>,
    /// They have no answer yet.
    cross_check_pending: bool,
    /// How the process of a `pid` monitor ended.
    process_exit: Option<String>,
    state: MonitorState,
    detail: String,
    reported: Option<MonitorReport>,
}

impl Watch {
    /// The monitor on `server`, whose node starts now.
    #[must_use]
    pub fn new(config: &MonitorConfig, server: &ServerName, now: Timestamp) -> Self {
        Self {
            interval: config.interval,
            first_interval: None,
            retries: config.retries,
            start_delay: config.start_delay,
            timing: config.timing,
            is_pid: config.kind == MonitorKind::Pid,
            is_multi: config.kind.type_name() == MULTI,
            enabled_here: config.servers.is_empty() || config.servers.contains(server),
            target_online: false,
            suspended: false,
            paused: false,
            injected_failure: None,
            since: now,
            startup: Startup::new(config),
            is_in_outage: false,
            dependence: Dependence::new(config),
            online_since: now,
            excused_start: None,
            probe_predates_service: false,
            phase: Phase::Off,
            probing: false,
            stale: false,
            probe_again: false,
            consecutive_failures: 0,
            unchecked_since: None,
            cross_check_from: BTreeSet::new(),
            cross_check_pending: false,
            process_exit: None,
            state: MonitorState::Unused,
            detail: String::new(),
            reported: None,
        }
    }

    /// Staggers its probes against those of other monitors, by a hash of its name and server.
    #[must_use]
    pub fn apart(self, name: &MonitorName, server: &ServerName) -> Self {
        let mut hasher = DefaultHasher::new();
        (name, server).hash(&mut hasher);
        let share = f64::from(u16::try_from(hasher.finish() >> 48).unwrap_or_default()) / f64::from(u16::MAX);
        Self { first_interval: Some(self.interval.mul_f64(share)), ..self }
    }

    #[must_use]
    pub fn state(&self) -> MonitorState {
        self.state
    }

    /// Whether an injected failure is active.
    #[must_use]
    pub fn repeats(&self) -> bool {
        self.injected_failure.is_some()
    }

    /// When it wants an [`Event::Tick`]; `None` while only another event can change anything.
    #[must_use]
    pub fn wakes(&self) -> Option<Timestamp> {
        match self.phase {
            Phase::Off => None,
            Phase::Delayed { until } => Some(until),
            Phase::Watching { .. } if self.probing => None,
            Phase::Watching { .. }
                if self.is_pid && self.process_exit.is_none() && self.injected_failure.is_none() =>
            {
                None
            }
            Phase::Watching { next } => Some(next),
        }
    }

    /// The target was started at `began`, not adopted. Call it before [`Event::TargetOnline`].
    pub fn on_start(&mut self, began: Timestamp, grace: Duration) {
        if self.needs_target() {
            self.startup.on_start(began, grace);
        }
    }

    /// Whether the target's group has failed and has not served since. A slow start is then not reported as degraded,
    /// which would end that outage.
    pub fn set_in_outage(&mut self, is_in_outage: bool) {
        self.is_in_outage = is_in_outage;
    }

    /// For a monitor that always runs: the state of the service that it checks. Returns whether that has just come
    /// online; the next event then reports the state. No probe follows at once, because a program may not listen yet.
    #[doc(hidden)]
    pub fn set_service(
        &mut self,
        service: ServiceState,
        now: Timestamp,
        grace: impl FnOnce() -> Duration,
    ) -> bool {
        let before = self.dependence.set_service(service);
        if before != service {
            self.excused_start = None;
            if service == ServiceState::Online {
                self.online_since = now;
            }
        }
        let was_online = before == ServiceState::Online;
        let is_online = service == ServiceState::Online;
        if was_online && !is_online {
            self.startup.on_stop(self.state == MonitorState::Error);
        }
        if was_online || !is_online || self.injected_failure.is_some() {
            return false;
        }
        self.probe_predates_service = self.probing;
        if self.state == MonitorState::Error && self.dependence.is_failure_expected() {
            self.set_state(MonitorState::Unknown, "");
        }
        if self.state != MonitorState::Error {
            self.consecutive_failures = 0;
        }
        if self.dependence.needs_service() {
            self.startup.on_start(now, grace());
        }
        true
    }

    /// For a monitor that always runs: a member of its service started on this server at `started`. The registry shows a
    /// start only after a commit, and may never show a quick restart, so the grace period cannot wait for it.
    #[doc(hidden)]
    pub fn on_member_start(&mut self, started: Timestamp, grace: impl FnOnce() -> Duration) {
        let is_new = started > self.online_since && self.excused_start != Some(started);
        // In the other states, a failure asks for no recovery.
        let may_recover = matches!(self.dependence.service(), ServiceState::Online | ServiceState::Failed);
        if is_new && may_recover && self.dependence.needs_service() && self.injected_failure.is_none() {
            self.excused_start = Some(started);
            self.startup.on_unrecorded_start(started, grace(), self.state == MonitorState::Error);
        }
    }

    /// The target was frozen for this long, which counts for neither its start delay nor its grace period (R48).
    pub fn on_resumed(&mut self, isolated_for: Duration, now: Timestamp) {
        self.startup.postpone(isolated_for);
        self.since = self.since + isolated_for;
        let until = self.since + self.start_delay;
        if self.phase != Phase::Off && self.state == MonitorState::Unknown && now < until {
            (self.phase, self.stale) = (Phase::Delayed { until }, self.probing);
        }
    }

    /// Handles one event. The first event also reports the initial state.
    pub fn on(&mut self, event: Event, now: Timestamp) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::TargetOnline(online) => {
                if !online && self.needs_target() {
                    self.startup.on_stop(self.state == MonitorState::Error);
                }
                if !online {
                    (self.process_exit, self.injected_failure) = (None, None); // the process is no longer meant to run
                }
                if online && !self.target_online && self.needs_target() {
                    self.since = now;
                }
                self.target_online = online;
            }
            Event::Suspended(suspended) => self.suspended = suspended,
            Event::SetAside(paused) => {
                self.paused = paused;
                if paused && self.state == MonitorState::Error {
                    actions.push(Action::Mended);
                }
            }
            Event::Said(what) if matches!(self.phase, Phase::Watching { .. }) => {
                self.injected_failure = Some((what, now + self.interval.max(MIN_INJECTED_FAILURE)));
                self.stale = self.probing;
                self.phase = Phase::Watching { next: now };
            }
            Event::Said(_) => {}
            Event::Ended(how) if self.is_pid && self.target_online => {
                (self.process_exit, self.injected_failure) = (Some(how), None);
                if matches!(self.phase, Phase::Watching { .. }) {
                    self.phase = Phase::Watching { next: now };
                }
            }
            Event::Answer(answer) if self.probing => {
                // A probe that began before the request does not answer a cross-check.
                let answers_cross_check = !self.probe_again;
                let healthy = answer.is_ok();
                // A server that asks for a cross-check waits for any result.
                let is_outdated = self.probe_predates_service && !healthy && !self.cross_check_pending;
                if self.finish_probe(now, healthy) && !is_outdated {
                    self.on_probe_result(answer, answers_cross_check, now, &mut actions);
                }
            }
            Event::Doubtful(detail) if self.probing => {
                if self.finish_probe(now, false) {
                    self.startup.on_pass(now);
                    self.consecutive_failures = 0;
                    if self.state == MonitorState::Error {
                        actions.push(Action::Mended);
                    }
                    self.set_state(MonitorState::Caution, &detail);
                }
            }
            Event::Late(why) if self.probing => {
                let before = self.unchecked_since;
                if self.finish_probe(now, false) {
                    self.phase = Phase::Watching { next: now + self.interval.min(MAX_RETRY_DELAY) };
                    self.unchecked_since = before.or(Some(now));
                    // Keep an Error: recovery may be acting on it.
                    if let Some(since) = before.filter(|_| self.state != MonitorState::Error) {
                        // A `multi` monitor waits for its members, which alert by themselves.
                        let lasts = now.since(since) >= MAX_UNCHECKED && !self.is_multi;
                        let state = if lasts { MonitorState::Caution } else { MonitorState::Unknown };
                        self.set_state(state, &format!("the probe could not run: {why}"));
                    }
                }
            }
            Event::Discarded => {
                if self.probing && self.finish_probe(now, false) {
                    self.phase = Phase::Watching { next: now + self.interval.min(MAX_RETRY_DELAY) };
                }
            }
            Event::Changed => self.probe_now(now),
            Event::Asked(by) if !self.is_pid => {
                if !by.is_subset(&self.cross_check_from) {
                    self.cross_check_pending = true;
                    self.probe_now(now);
                } else if by.is_empty() && self.state == MonitorState::Normal {
                    self.detail.clear();
                }
                self.cross_check_pending &= !by.is_empty();
                self.cross_check_from = by;
            }
            Event::Asked(_) => {}
            Event::Answer(_) | Event::Doubtful(_) | Event::Late(_) | Event::Ended(_) | Event::Tick => {}
        }
        self.update_phase(now);
        if let Phase::Delayed { until } = self.phase
            && now >= until
        {
            self.phase = Phase::Watching { next: now };
        }
        self.run_due(now, &mut actions);
        let already_reported = self.reported.as_ref().is_some_and(|before| {
            // An Error is reported once, with its first detail. A Caution's detail tracks progress.
            before.state == self.state && (self.state == MonitorState::Error || before.detail == self.detail)
        });
        if !already_reported {
            let report = MonitorReport { state: self.state, detail: self.detail.clone() };
            self.reported = Some(report.clone());
            actions.insert(0, Action::Report(report));
        }
        actions
    }

    /// Checks again at `at` at the latest, when a postponed recovery is due.
    pub fn check_by(&mut self, at: Timestamp) {
        if let Phase::Watching { next } = &mut self.phase {
            *next = at.min(*next);
        }
    }

    /// Schedules a probe at once.
    fn probe_now(&mut self, now: Timestamp) {
        match &mut self.phase {
            Phase::Watching { next } if self.injected_failure.is_some() => *next = now,
            _ if self.probing => self.probe_again = true,
            Phase::Watching { next } if !self.is_pid => *next = now,
            Phase::Watching { .. } | Phase::Off | Phase::Delayed { .. } => {}
        }
    }

    /// Ends a probe. Returns whether its result counts.
    fn finish_probe(&mut self, now: Timestamp, healthy: bool) -> bool {
        (self.probing, self.probe_predates_service, self.unchecked_since) = (false, false, None);
        let again = std::mem::take(&mut self.probe_again);
        let counts = !std::mem::take(&mut self.stale) && matches!(self.phase, Phase::Watching { .. });
        if counts {
            let next = match () {
                () if again => now,
                () if healthy => self.next_probe_time(now),
                // An unhealthy target gets the full interval to recover.
                () => now + self.interval,
            };
            self.phase = Phase::Watching { next };
        }
        counts
    }

    fn next_probe_time(&mut self, now: Timestamp) -> Timestamp {
        let next = now + self.first_interval.take().unwrap_or(self.interval);
        let together = (self.interval / 20).clamp(COALESCE_WINDOW_BOUNDS.0, COALESCE_WINDOW_BOUNDS.1);
        let next = if self.interval < MIN_COALESCED_INTERVAL { next } else { next.rounded_down(together) };
        if next > now { next } else { next + self.interval }
    }

    /// Whether it probes only while its target runs, as a `pid` monitor always does.
    fn needs_target(&self) -> bool {
        self.is_pid || self.timing == MonitorTiming::WhileActive
    }

    /// Switches the monitor on or off.
    fn update_phase(&mut self, now: Timestamp) {
        let asked = !self.cross_check_from.is_empty();
        let allowed = self.enabled_here && !self.suspended && !self.paused;
        let on = allowed && (self.target_online || !self.needs_target() || asked);
        if on && self.phase == Phase::Off {
            self.phase = Phase::Delayed { until: self.since + self.start_delay };
            (self.consecutive_failures, self.unchecked_since) = (0, None);
            self.set_state(MonitorState::Unknown, "");
        }
        // The start delay is for the target; a cross-check does not wait for it.
        if let Phase::Delayed { until } = &mut self.phase
            && asked
        {
            *until = now;
        }
        if !on {
            (self.phase, self.injected_failure) = (Phase::Off, None);
            self.stale = self.probing;
            let why = match () {
                () if !self.enabled_here => "this server is not in its list",
                () if self.suspended => "suspended",
                () if self.paused => "",
                () => "its target is not online here",
            };
            self.set_state(MonitorState::Unused, why);
        }
    }

    /// Starts a probe that is due, or reports an exited process or an injected failure.
    fn run_due(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        let Phase::Watching { next } = self.phase else { return };
        self.injected_failure.take_if(|(_, until)| now >= *until);
        if let Some((what, until)) = self.injected_failure.clone() {
            if now >= next {
                self.phase = Phase::Watching { next: until };
                self.mark_failed(what, actions);
            }
            return;
        }
        if self.is_pid {
            match self.process_exit.clone() {
                None => self.mark_healthy(actions),
                Some(how) if now >= next => {
                    self.phase = Phase::Watching { next: now + self.interval };
                    self.mark_failed(how, actions);
                }
                Some(_) => {}
            }
        } else if now >= next && !self.probing {
            self.probing = true;
            actions.push(Action::Look);
        }
    }

    fn on_probe_result(
        &mut self,
        on_probe_result: Result<(), String>,
        answers_cross_check: bool,
        now: Timestamp,
        actions: &mut Vec<Action>,
    ) {
        match on_probe_result {
            Ok(()) => {
                self.startup.on_pass(now);
                self.dependence.on_pass();
                self.consecutive_failures = 0;
                self.mark_healthy(actions);
                if answers_cross_check && std::mem::take(&mut self.cross_check_pending) {
                    let by: Vec<&str> = self.cross_check_from.iter().map(ServerName::as_str).collect();
                    self.detail = format!("healthy here, but not on {}", by.join(", "));
                }
            }
            Err(detail) => {
                if let Some(age) = self.startup.excuses_failure(now) {
                    return self.await_first_pass(age, &detail, now);
                }
                self.dependence.on_failure(self.consecutive_failures == 0);
                self.consecutive_failures = self.consecutive_failures.saturating_add(1);
                if self.consecutive_failures > self.retries {
                    self.cross_check_pending = false;
                    if self.dependence.defers_recovery() {
                        self.set_state(MonitorState::Error, &detail);
                    } else {
                        self.mark_failed(detail, actions);
                    }
                } else if self.cross_check_pending {
                    self.probe_now(now);
                }
            }
        }
    }

    fn await_first_pass(&mut self, age: Duration, detail: &str, now: Timestamp) {
        self.phase = Phase::Watching { next: now + self.interval.min(MAX_RETRY_DELAY) };
        let state = if self.is_in_outage { MonitorState::Unknown } else { MonitorState::Caution };
        // A failure from before the start stands until a check passes.
        if age >= SLOW_START
            && self.state != MonitorState::Error
            && (self.state != state || self.detail.is_empty())
        {
            self.set_state(state, &format!("it has not passed since its target started: {detail}"));
        }
    }

    fn mark_healthy(&mut self, actions: &mut Vec<Action>) {
        if self.state != MonitorState::Normal {
            self.set_state(MonitorState::Normal, "");
            actions.push(Action::Mended);
        }
    }

    fn mark_failed(&mut self, detail: String, actions: &mut Vec<Action>) {
        self.set_state(MonitorState::Error, &detail);
        actions.push(Action::Found { detail });
    }

    fn set_state(&mut self, state: MonitorState, detail: &str) {
        self.state = state;
        detail.clone_into(&mut self.detail);
    }
}

#[cfg(test)]
mod tests;
