//! The course of a drill that has begun. Times are milliseconds on the client's clock.
//!
//! ```text
//!            recovered and answering; or abort            restored and answering
//! recovery ───────────────────────────────────► restoration ────────────────────► end
//!     └───────────── hands off, or a second interrupt ─┴─ or the timeout ─────────┘
//! ```

use std::time::Duration;

use super::{
    plan::{DrillPlan, millis},
    progress::DrillProgress,
};
use crate::ids::GroupName;

/// How long a move back must have been possible, so that a returning server has its lease. Also the pause after a
/// refusal.
const SETTLE_MS: u64 = 1000;

/// Why a drill did not pass.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DrillProblem {
    #[error("it was interrupted")]
    Interrupted,
    #[error("{0}")]
    Trouble(String),
    #[error("the owner did not inject the fault in time")]
    NotInjected,
    #[error("the group was not taken over or restarted in time")]
    NotRecovered,
    #[error("nothing restarted {0} in time; it may need a monitor")]
    NotRestarted(String),
    #[error("the group is online, but does not answer the client")]
    NoAnswer,
    #[error("the placement was not restored in time")]
    NotRestored,
}

/// What the command knows at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    pub now_ms: u64,
    pub progress: &'a DrillProgress,
    /// When the last answered attempt was sent; `now_ms` if there is no probe.
    pub answered_ms: u64,
    /// How often the operator has interrupted the command.
    pub interrupts: u32,
}

/// What the command does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrillAction {
    Wait,
    /// Record the abort, and go on with the restoration.
    Abort,
    /// Move back the first of these groups that the registry accepts.
    MoveBack(Vec<GroupName>),
    /// The last action. `restore`: with the earlier fail counts.
    End {
        restore: bool,
    },
}

/// The state machine of one drill.
#[derive(Clone, Debug)]
pub struct Conductor {
    timeout_ms: u64,
    /// How long the owner is silent.
    silence_ms: u64,
    deadline_ms: u64,
    /// Since when the goal of this stage is reached.
    reached_ms: Option<u64>,
    movable_ms: Option<u64>,
    /// Something has failed for real, so the fail counts must stay.
    has_trouble: bool,
    pub injected_ms: Option<u64>,
    pub recovered_ms: Option<u64>,
    /// When the restoration began.
    pub restoring_ms: Option<u64>,
    /// The first problem.
    pub problem: Option<DrillProblem>,
}

impl Conductor {
    #[must_use]
    pub fn new(plan: &DrillPlan, timeout: Duration, now_ms: u64) -> Self {
        let silence_ms = if plan.fault.loses_server() { plan.lasts_ms } else { 0 };
        Self {
            timeout_ms: millis(timeout),
            silence_ms,
            deadline_ms: now_ms + silence_ms + millis(timeout),
            reached_ms: None,
            movable_ms: None,
            has_trouble: false,
            injected_ms: None,
            recovered_ms: None,
            restoring_ms: None,
            problem: None,
        }
    }

    pub fn on(&mut self, seen: Observation<'_>) -> DrillAction {
        let Observation { now_ms, progress, interrupts, .. } = seen;
        if progress.injected {
            self.injected_ms.get_or_insert(now_ms);
        }
        if progress.recovered {
            self.recovered_ms.get_or_insert(now_ms);
        }
        self.has_trouble |= progress.trouble.is_some();
        let interrupted = (interrupts > 0).then_some(DrillProblem::Interrupted);
        let problem = progress.trouble.clone().map(DrillProblem::Trouble).or(interrupted);
        if progress.hands_off || interrupts > 1 {
            self.problem = self.problem.take().or(problem);
            return DrillAction::End { restore: false };
        }
        match problem {
            Some(problem) if self.problem.is_none() => self.abort(problem, now_ms),
            _ if self.restoring_ms.is_none() => self.await_recovery(seen),
            _ => self.restore(seen),
        }
    }

    fn await_recovery(&mut self, seen: Observation<'_>) -> DrillAction {
        let Observation { now_ms, progress, .. } = seen;
        if self.is_confirmed(progress.recovered, seen) {
            self.begin_restoration(now_ms);
        } else if now_ms >= self.deadline_ms {
            let names: Vec<&str> = progress.not_restarted.iter().map(|name| name.as_str()).collect();
            let problem = match () {
                () if !progress.injected => DrillProblem::NotInjected,
                () if progress.recovered => DrillProblem::NoAnswer,
                () if names.is_empty() => DrillProblem::NotRecovered,
                () => DrillProblem::NotRestarted(names.join(", ")),
            };
            return self.abort(problem, now_ms);
        }
        DrillAction::Wait
    }

    fn restore(&mut self, seen: Observation<'_>) -> DrillAction {
        let Observation { now_ms, progress, .. } = seen;
        // Until the takeover, the registry shows a silent server as up, with its groups.
        let is_restored = progress.restored && now_ms >= self.silence_end_ms();
        if self.is_confirmed(is_restored, seen) {
            return DrillAction::End { restore: !self.has_trouble };
        }
        if now_ms >= self.deadline_ms.max(self.silence_end_ms() + self.timeout_ms) {
            self.problem.get_or_insert(if is_restored {
                DrillProblem::NoAnswer
            } else {
                DrillProblem::NotRestored
            });
            return DrillAction::End { restore: false };
        }
        self.movable_ms = (!progress.movable.is_empty()).then(|| self.movable_ms.unwrap_or(now_ms));
        if self.movable_ms.take_if(|since| now_ms >= *since + SETTLE_MS).is_some() {
            return DrillAction::MoveBack(progress.movable.clone());
        }
        DrillAction::Wait
    }

    /// Whether the goal is reached, and the service has answered an attempt that was sent since.
    fn is_confirmed(&mut self, is_reached: bool, seen: Observation<'_>) -> bool {
        self.reached_ms = is_reached.then(|| self.reached_ms.unwrap_or(seen.now_ms));
        self.reached_ms.is_some_and(|since| seen.answered_ms >= since)
    }

    fn abort(&mut self, problem: DrillProblem, now_ms: u64) -> DrillAction {
        self.problem = Some(problem);
        if self.restoring_ms.is_none() {
            self.begin_restoration(now_ms);
        }
        DrillAction::Abort
    }

    fn begin_restoration(&mut self, now_ms: u64) {
        (self.restoring_ms, self.reached_ms) = (Some(now_ms), None);
        self.deadline_ms = now_ms + self.timeout_ms;
    }

    fn silence_end_ms(&self) -> u64 {
        self.injected_ms.map_or(0, |at| at + self.silence_ms)
    }
}
