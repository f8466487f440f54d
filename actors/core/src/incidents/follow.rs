//! Follows each applied change with the rules of the cluster's feature level.

use super::{draft::Draft, frozen, tracker};
use crate::{
    alerts::derived,
    ids::ServerName,
    registry::{Level, Proposal, State},
    time::WallTime,
};

/// What the rules need from the state before a change.
pub(crate) struct Before(Rules);

enum Rules {
    Frozen(frozen::Before),
    Current(tracker::Before, Draft),
}

impl Before {
    /// The level before the change counts, so the frozen rules also follow the change that raises it to 31.
    pub(crate) fn of(state: &State, proposal: &Proposal) -> Self {
        Self(match state.level() < Level::COMMITTED_INCIDENTS {
            true => Rules::Frozen(frozen::Before::of(state, proposal)),
            false => Rules::Current(tracker::Before::of(state, proposal), Draft::of(state)),
        })
    }
}

/// Updates the incidents and alerts for a proposal that was just applied.
pub(crate) fn follow(state: &mut State, proposal: &Proposal, Before(rules): Before) {
    // A delivery changes the draft, but is not in the history, and nothing follows from it.
    let change = state.history.back().filter(|change| change.revision == state.revision).cloned();
    match rules {
        Rules::Frozen(before) => {
            if let Some(change) = change {
                frozen::follow(state, proposal, before, &change);
            }
        }
        Rules::Current(before, draft) => {
            if let Some(change) = change {
                tracker::follow(state, proposal, &before, &change.keys);
                derived::follow(state, &change, &proposal.command);
            }
            state.incidents.draft = Some(draft.extended_to(state.revision));
        }
    }
}

/// Carries the incidents into the registry that a forced recovery has built from `old`, and records the recovery as a
/// loss of the quorum. The survivor's draft counts as committed, because every other server gets a copy of it.
pub(crate) fn follow_recovery(state: &mut State, old: &State, me: &ServerName, now: WallTime) {
    match old.level() < Level::COMMITTED_INCIDENTS {
        true => frozen::follow_recovery(state, old, me, now),
        false => tracker::follow_recovery(state, old, me, now),
    }
    state.incidents.draft = None;
}
