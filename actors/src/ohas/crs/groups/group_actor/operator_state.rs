//! A group actor's progress with an operator's maintenance and restarts.

use std::collections::BTreeSet;

use tasuki_core::{
    ids::{ResourceName, Revision},
    time::Timestamp,
};

/// Whether the group is being left alone, as far as this actor has noticed.
#[derive(Default)]
pub(super) enum Management {
    #[default]
    Managed,
    Paused {
        since: Timestamp,
    },
    /// The pause is over, and these resources have not answered their probe.
    Probing {
        since: Timestamp,
        unanswered: BTreeSet<ResourceName>,
    },
}

/// The last restart that this actor has begun.
#[derive(Default)]
pub(super) struct RestartProgress {
    pub(super) request: Revision,
    /// When its end was last proposed.
    pub(super) reported: Option<Timestamp>,
}
