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
//!                    could not run               -> probes again soon; the second time Unknown, unless in Error
//! Watching, pid:     the process is alive        -> Normal
//!                    it has exited               -> Error; Found at once, again after each interval
//! ```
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

use crate::{
    config::{MonitorConfig, MonitorKind, MonitorTiming},
    ids::{MonitorName, ServerName},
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
    /// A probe found the target degraded, but recovering by itself.
    Doubtful(String),
    /// A probe could not run, so the target's state is unknown.
    Late(String),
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
const SOON: Duration = Duration::from_secs(1);

/// The shortest duration of an injected failure, which leaves time for the cross-check.
const MIN_INJECTED_FAILURE: Duration = Duration::from_secs(5);

/// The bounds of the window in which probes are coalesced; within them it is a twentieth of the interval.
const TOGETHER: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(250));
/// Probes with a shorter interval are not coalesced.
const OFTEN: Duration = Duration::from_secs(1);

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
    first: Option<Duration>,
    retries: u32,
    start_delay: Duration,
    timing: MonitorTiming,
    pid: bool,
    /// This server is in its list.
    here: bool,
    target_online: bool,
    suspended: bool,
    set_aside: bool,
    /// An injected failure and its expiry.
    said: Option<(String, Timestamp)>,
    /// What the start delay counts from: the node's start for `always`, else the target's.
    since: Timestamp,
    phase: Phase,
    /// A probe is running. `stale`: discard its result. `again`: probe again at once.
    looking: bool,
    stale: bool,
    again: bool,
    bad_in_a_row: u32,
    /// The last probe could not run.
    late: bool,
    /// The servers that ask for a cross-check. `owes`: they have no answer yet.
    asked: BTreeSet<ServerName>,
    owes: bool,
    /// How the process of a `pid` monitor ended.
    ended: Option<String>,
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
            first: None,
            retries: config.retries,
            start_delay: config.start_delay,
            timing: config.timing,
            pid: config.kind == MonitorKind::Pid,
            here: config.servers.is_empty() || config.servers.contains(server),
            target_online: false,
            suspended: false,
            set_aside: false,
            said: None,
            since: now,
            phase: Phase::Off,
            looking: false,
            stale: false,
            again: false,
            bad_in_a_row: 0,
            late: false,
            asked: BTreeSet::new(),
            owes: false,
            ended: None,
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
        Self { first: Some(self.interval.mul_f64(share)), ..self }
    }

    #[must_use]
    pub fn state(&self) -> MonitorState {
        self.state
    }

    /// Whether an injected failure is active.
    #[must_use]
    pub fn repeats(&self) -> bool {
        self.said.is_some()
    }

    /// When it wants an [`Event::Tick`]; `None` while only another event can change anything.
    #[must_use]
    pub fn wakes(&self) -> Option<Timestamp> {
        match self.phase {
            Phase::Off => None,
            Phase::Delayed { until } => Some(until),
            Phase::Watching { .. } if self.looking => None,
            Phase::Watching { .. } if self.pid && self.ended.is_none() && self.said.is_none() => None,
            Phase::Watching { next } => Some(next),
        }
    }

    /// Handles one event. The first event also reports the initial state.
    pub fn on(&mut self, event: Event, now: Timestamp) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::TargetOnline(online) => {
                if !online {
                    (self.ended, self.said) = (None, None); // the process is no longer meant to run
                }
                if online && !self.target_online && self.needs_target() {
                    self.since = now;
                }
                self.target_online = online;
            }
            Event::Suspended(suspended) => self.suspended = suspended,
            Event::SetAside(aside) => {
                self.set_aside = aside;
                if aside && self.state == MonitorState::Error {
                    actions.push(Action::Mended);
                }
            }
            Event::Said(what) if matches!(self.phase, Phase::Watching { .. }) => {
                self.said = Some((what, now + self.interval.max(MIN_INJECTED_FAILURE)));
                self.stale = self.looking;
                self.phase = Phase::Watching { next: now };
            }
            Event::Said(_) => {}
            Event::Ended(how) if self.pid && self.target_online => {
                (self.ended, self.said) = (Some(how), None);
                if matches!(self.phase, Phase::Watching { .. }) {
                    self.phase = Phase::Watching { next: now };
                }
            }
            Event::Answer(answer) if self.looking => {
                // A probe that began before the request does not answer a cross-check.
                let tells = !self.again;
                let well = answer.is_ok();
                if self.finish_probe(now, well) {
                    self.answer(answer, tells, now, &mut actions);
                }
            }
            Event::Doubtful(detail) if self.looking => {
                if self.finish_probe(now, false) {
                    self.bad_in_a_row = 0;
                    if self.state == MonitorState::Error {
                        actions.push(Action::Mended);
                    }
                    self.set(MonitorState::Caution, &detail);
                }
            }
            Event::Late(why) if self.looking => {
                let before = self.late;
                if self.finish_probe(now, false) {
                    self.phase = Phase::Watching { next: now + self.interval.min(SOON) };
                    self.late = true;
                    // Keep an Error: recovery may be acting on it.
                    if before && self.state != MonitorState::Error {
                        self.set(MonitorState::Unknown, &format!("the probe could not run: {why}"));
                    }
                }
            }
            Event::Changed => self.probe_now(now),
            Event::Asked(by) if !self.pid => {
                if !by.is_subset(&self.asked) {
                    self.owes = true;
                    self.probe_now(now);
                } else if by.is_empty() && self.state == MonitorState::Normal {
                    self.detail.clear();
                }
                self.owes &= !by.is_empty();
                self.asked = by;
            }
            Event::Asked(_) => {}
            Event::Answer(_) | Event::Doubtful(_) | Event::Late(_) | Event::Ended(_) | Event::Tick => {}
        }
        self.switch(now);
        if let Phase::Delayed { until } = self.phase
            && now >= until
        {
            self.phase = Phase::Watching { next: now };
        }
        self.due(now, &mut actions);
        let told = self.reported.as_ref().is_some_and(|before| {
            // An Error is reported once, with its first detail. A Caution's detail tracks progress.
            let once = matches!(self.state, MonitorState::Error | MonitorState::Unused);
            before.state == self.state && (once || before.detail == self.detail)
        });
        if !told {
            let report = MonitorReport { state: self.state, detail: self.detail.clone() };
            self.reported = Some(report.clone());
            actions.insert(0, Action::Report(report));
        }
        actions
    }

    /// Schedules a probe at once.
    fn probe_now(&mut self, now: Timestamp) {
        match &mut self.phase {
            Phase::Watching { next } if self.said.is_some() => *next = now,
            _ if self.looking => self.again = true,
            Phase::Watching { next } if !self.pid => *next = now,
            Phase::Watching { .. } | Phase::Off | Phase::Delayed { .. } => {}
        }
    }

    /// Ends a probe. Returns whether its result counts.
    fn finish_probe(&mut self, now: Timestamp, well: bool) -> bool {
        (self.looking, self.late) = (false, false);
        let again = std::mem::take(&mut self.again);
        let counts = !std::mem::take(&mut self.stale) && matches!(self.phase, Phase::Watching { .. });
        if counts {
            let next = match () {
                () if again => now,
                () if well => self.next(now),
                // An unhealthy target gets the full interval to recover.
                () => now + self.interval,
            };
            self.phase = Phase::Watching { next };
        }
        counts
    }

    fn next(&mut self, now: Timestamp) -> Timestamp {
        let next = now + self.first.take().unwrap_or(self.interval);
        let together = (self.interval / 20).clamp(TOGETHER.0, TOGETHER.1);
        let next = if self.interval < OFTEN { next } else { next.rounded_down(together) };
        if next > now { next } else { next + self.interval }
    }

    /// Whether it probes only while its target runs, as a `pid` monitor always does.
    fn needs_target(&self) -> bool {
        self.pid || self.timing == MonitorTiming::WhileActive
    }

    /// Switches the monitor on or off.
    fn switch(&mut self, now: Timestamp) {
        let asked = !self.asked.is_empty();
        let allowed = self.here && !self.suspended && !self.set_aside;
        let on = allowed && (self.target_online || !self.needs_target() || asked);
        if on && self.phase == Phase::Off {
            self.phase = Phase::Delayed { until: self.since + self.start_delay };
            self.bad_in_a_row = 0;
            self.set(MonitorState::Unknown, "");
        }
        // The start delay is for the target; a cross-check does not wait for it.
        if let Phase::Delayed { until } = &mut self.phase
            && asked
        {
            *until = now;
        }
        if !on {
            (self.phase, self.said) = (Phase::Off, None);
            self.stale = self.looking;
            let why = match () {
                () if !self.here => "this server is not in its list",
                () if self.suspended => "suspended",
                () if self.set_aside => "",
                () => "its target is not online here",
            };
            self.set(MonitorState::Unused, why);
        }
    }

    /// Starts a probe that is due, or reports an exited process or an injected failure.
    fn due(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        let Phase::Watching { next } = self.phase else { return };
        self.said.take_if(|(_, until)| now >= *until);
        if let Some((what, until)) = self.said.clone() {
            if now >= next {
                self.phase = Phase::Watching { next: until };
                self.bad(what, actions);
            }
            return;
        }
        if self.pid {
            match self.ended.clone() {
                None => self.good(actions),
                Some(how) if now >= next => {
                    self.phase = Phase::Watching { next: now + self.interval };
                    self.bad(how, actions);
                }
                Some(_) => {}
            }
        } else if now >= next && !self.looking {
            self.looking = true;
            actions.push(Action::Look);
        }
    }

    fn answer(&mut self, answer: Result<(), String>, tells: bool, now: Timestamp, actions: &mut Vec<Action>) {
        match answer {
            Ok(()) => {
                self.bad_in_a_row = 0;
                self.good(actions);
                if tells && std::mem::take(&mut self.owes) {
                    let by: Vec<&str> = self.asked.iter().map(ServerName::as_str).collect();
                    self.detail = format!("healthy here, but not on {}", by.join(", "));
                }
            }
            Err(detail) => {
                self.bad_in_a_row = self.bad_in_a_row.saturating_add(1);
                if self.bad_in_a_row > self.retries {
                    self.owes = false;
                    self.bad(detail, actions);
                } else if self.owes {
                    self.probe_now(now);
                }
            }
        }
    }

    fn good(&mut self, actions: &mut Vec<Action>) {
        if self.state != MonitorState::Normal {
            self.set(MonitorState::Normal, "");
            actions.push(Action::Mended);
        }
    }

    fn bad(&mut self, detail: String, actions: &mut Vec<Action>) {
        self.set(MonitorState::Error, &detail);
        actions.push(Action::Found { detail });
    }

    fn set(&mut self, state: MonitorState, detail: &str) {
        self.state = state;
        detail.clone_into(&mut self.detail);
    }
}

#[cfg(test)]
mod tests;
