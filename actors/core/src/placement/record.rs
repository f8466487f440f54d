//! The input and output of a placement round, as stored in the decision journal for replay.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    plan::{Decision, Input, plan},
    timers::Elapsed,
};
use crate::{
    ids::{Revision, ServerName},
    reason::Reason,
    registry::{Command, Key, State},
    time::millis,
};

/// The serializable input of a placement round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedInput {
    /// The registry without history, old configurations, tokens and incidents.
    pub state: State,
    /// The servers whose lease the leader was renewing.
    pub fit: BTreeSet<ServerName>,
    /// How long that leader had been deciding.
    #[serde(with = "millis")]
    pub since_start: Duration,
    /// The servers under flap damping.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub damped: BTreeSet<ServerName>,
}

/// A serializable [`Decision`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedDecision {
    pub command: Command,
    pub reason: Reason,
    /// The registry objects that the decision read, with their revisions.
    pub read: Vec<(Key, Revision)>,
}

impl From<Decision> for RecordedDecision {
    fn from(Decision { command, reason, read }: Decision) -> Self {
        Self { command, reason, read }
    }
}

impl RecordedInput {
    #[must_use]
    pub fn of(state: &State, fit: &BTreeSet<ServerName>, since_start: Duration) -> Self {
        let state = State {
            history: Default::default(),
            versions: Default::default(),
            tokens: Default::default(),
            incidents: Default::default(),
            ..state.clone()
        };
        Self { state, fit: fit.clone(), since_start, damped: BTreeSet::new() }
    }

    /// Replays the round.
    #[must_use]
    pub fn decide(&self) -> Vec<RecordedDecision> {
        let Self { state, fit, since_start, damped } = self;
        let input = Input { state, fit, since_start: *since_start };
        plan(&input, damped, Elapsed::recorded_in(state))
            .decisions
            .into_iter()
            .map(RecordedDecision::from)
            .collect()
    }
}

// Former names.
#[doc(hidden)]
pub use self::RecordedDecision as Decided;
