//! What a node must remember about the conditions that it reports, so that each of its alerts gets a resolution.

use std::{collections::BTreeSet, time::Duration};

use super::{
    derived::{raised, resolution},
    kinds,
    planned::{WITNESS_REBOOT_TIME, is_witness},
};
use crate::{
    config::TieBreak,
    events::kinds as event,
    ids::ServerName,
    incidents::local::is_planned,
    leaving::quorum::may_have_shut_down,
    membership::{
        roster::TieBreakProblem,
        view::{PeerView, View},
    },
    registry::{
        State,
        alerts::{ActiveCondition, Alert},
    },
    time::{Timestamp, WallTime},
};

/// A node that has started finds each condition that still holds within this time.
pub const RECHECK_TIME: Duration = Duration::from_secs(2 * 60);
/// A lost path is held back for this many leases, until it is known whether the peer itself is down.
const PATH_DELAY_LEASES: u32 = 3;

/// What becomes of an alert about the path to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathAlert {
    /// Decide again after this time, unless the path works by then.
    HoldFor(Duration),
    Raise,
    /// All paths to a server that is down are lost, and need no alerts of their own.
    Drop,
}

impl PathAlert {
    /// `held`: for how long the alert has been held back so far.
    #[must_use]
    pub fn decide(
        state: &State,
        view: &View,
        me: &ServerName,
        peer: &ServerName,
        lease: Duration,
        held: Duration,
        now: WallTime,
    ) -> Self {
        let is_witness = is_witness(state, peer);
        let is_silent = view.peers.get(peer).is_none_or(PeerView::is_silent);
        // The last server to be shut down counts as up until there is a quorum again. So do all that were shut down after
        // this one, until its own copy of the registry has caught up.
        let may_be_off = || {
            is_planned(state, me, now)
                || is_planned(state, peer, now)
                || may_have_shut_down(state, peer, None, now)
        };
        if held.is_zero() {
            Self::HoldFor(lease * PATH_DELAY_LEASES)
        } else if is_witness && is_silent && held < WITNESS_REBOOT_TIME {
            Self::HoldFor(WITNESS_REBOOT_TIME.saturating_sub(held))
        } else if is_witness {
            Self::Raise
        } else if !state.presence(peer).is_some_and(|presence| presence.up) {
            Self::Drop
        } else if is_silent && may_be_off() {
            Self::HoldFor(lease * PATH_DELAY_LEASES)
        } else {
            Self::Raise
        }
    }
}

/// The conditions that this node has found since its start, and that have not ended.
///
/// The alerts of the previous node stay active through a restart, because a restart repairs few causes. Those that the new
/// node has not found after [`RECHECK_TIME`] are resolved.
#[derive(Debug, Default)]
pub struct OwnFindings(BTreeSet<ActiveCondition>);

impl OwnFindings {
    pub fn on(&mut self, condition: &ActiveCondition, is_over: bool) {
        if is_over {
            self.0.remove(condition);
        } else {
            self.0.insert(condition.clone());
        }
    }

    /// The resolutions for the active alerts of `me` that are not among these. A server's report ends those about drift.
    #[must_use]
    pub fn resolutions(&self, state: &State, me: &ServerName, now: WallTime) -> Vec<Alert> {
        let own = state.alerts.lasting.iter().filter(|condition| condition.found_by.as_ref() == Some(me));
        own.filter(|condition| !self.0.contains(condition) && !kinds::is_of_drift(&condition.kind))
            .filter_map(|condition| {
                let text = raised(state, condition).map_or(&condition.kind, |alert| &alert.text);
                resolution(state, condition, now, &event::finding_is_gone(me, text))
            })
            .collect()
    }
}

/// What a leader has reported about the tie-break record during its term.
#[derive(Debug, Default)]
pub struct TieBreakReports {
    has_read: bool,
    reported: Option<String>,
    unreachable_since: Option<Timestamp>,
}

impl TieBreakReports {
    /// Takes the result of a read of the record, and returns what to report, if anything: its health, or its problem.
    pub fn on_read(
        &mut self,
        state: &State,
        problem: Option<&TieBreakProblem>,
        now: Timestamp,
    ) -> Option<Result<(), String>> {
        let is_at_witness = state
            .settings
            .as_ref()
            .is_some_and(|it| matches!(it.value.votes.tie_break, TieBreak::Witness { .. }));
        if !is_at_witness || !matches!(problem, Some(TieBreakProblem::Unknown(_))) {
            self.unreachable_since = None;
        } else if now.since(*self.unreachable_since.get_or_insert(now)) < WITNESS_REBOOT_TIME {
            return None;
        }
        let is_first = !std::mem::replace(&mut self.has_read, true);
        let is_inherited =
            is_first && state.alerts.lasting.iter().any(|active| active.kind == kinds::TIE_BREAK_TROUBLE);
        let problem = problem.map(ToString::to_string);
        if self.reported == problem && !is_inherited {
            return None;
        }
        self.reported.clone_from(&problem);
        Some(problem.map_or(Ok(()), Err))
    }
}
