//! The rules by which every server derives incidents and alerts below level 31. **Never change what they derive.**
//!
//! At those levels nobody commits the records. Servers agree only because all versions, 0.2.0 too, derive exactly the
//! same. These rules run during an upgrade, and when a server replays a log that an older version wrote. Make
//! corrections in the [current rules](super), which began as a copy of these.
//!
//! Both share the code below. Before you change one of its results, copy it here.
//!
//! - The methods of [`Incidents`](super::Incidents) and of `Incident`, and the queries of the state.
//! - The existing kinds of alerts and events, `Alerts::record_alert` and `alerts::progress`.
//! - `alerts::derived::drift_alert`, with which `registry/apply/drift.rs` raises its alerts.
//!
//! `registry/apply/tests/incidents/frozen.rs` pins the results of the incidents' tests at each level.

mod alerts;
mod attach;
mod checks;
mod groups;
mod servers;
mod services;
mod tracker;

pub(crate) use self::alerts::of_change;
pub(super) use self::tracker::{Before, follow_recovery};
use crate::registry::{Change, Proposal, State};

/// Updates the incidents and alerts for a proposal that was just applied as `change`.
pub(super) fn follow(state: &mut State, proposal: &Proposal, before: Before, change: &Change) {
    tracker::follow(state, proposal, before, &change.keys);
    alerts::follow(state, change, &proposal.command);
}
