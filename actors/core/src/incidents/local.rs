//! What a server knows without a quorum: since when it has had no lease.
//!
//! The node saves its [`LeaseLog`], so that a gap survives restarts, and so that it can tell afterwards when it lost
//! power. With a lease again, it reports each gap to the registry.

use std::{collections::VecDeque, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Absence, Cause, Incident, groups::is_wanted, later, servers::needs_lease};
pub use crate::incidents::gap::Gap;
use crate::{
    ids::ServerName,
    leaving::quorum::is_left_idle,
    reason::Reason,
    registry::{State, state::ServerMode},
    time::WallTime,
};

/// How often a server must look at its lease. An outage of all servers is measured this exactly.
pub const STAMP_INTERVAL: Duration = Duration::from_secs(10);
/// The gaps that wait for their report; the oldest are dropped beyond it.
const GAPS_LIMIT: usize = 20;
/// When machines are shut down one by one, as by a UPS, the last follows the end of the quorum within this time.
const LAST_SHUTDOWN_TIME: Duration = Duration::from_secs(60);

/// What a node sees of its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseState {
    Held,
    Expired {
        at: WallTime,
    },
    /// This node has not had one yet, and nothing of earlier nodes runs.
    NotYet,
    /// The server stops or pauses on purpose.
    Planned,
}

/// One server's record of its leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseLog {
    /// When it last held one; `None` after a planned stop.
    held: Option<WallTime>,
    /// The gap in progress, whose `until` means nothing yet.
    open: Option<Gap>,
    unreported: VecDeque<Gap>,
    /// The end of the last gap.
    regained: WallTime,
}

impl LeaseLog {
    pub fn on(&mut self, lease: LeaseState, now: WallTime) {
        let gap = |since, restarted| Gap { since, until: since, restarted };
        match lease {
            LeaseState::Held => {
                if let Some(open) = self.open.take() {
                    if self.unreported.len() >= GAPS_LIMIT {
                        self.unreported.pop_front();
                    }
                    self.unreported.push_back(Gap { until: now.max(open.since), ..open });
                    self.regained = now;
                }
                self.held = Some(now);
            }
            LeaseState::Expired { at } => self.open = self.open.or(Some(gap(at, false))),
            LeaseState::NotYet => self.open = self.open.or(self.held.map(|at| gap(at, true))),
            LeaseState::Planned => (self.held, self.open) = (None, self.open.filter(|open| !open.restarted)),
        }
    }

    /// The guard has ended an isolation that began at `since`, which may have been too short to be seen.
    pub fn on_resumed(&mut self, since: WallTime) {
        if since > self.regained && self.held.is_some() {
            self.on(LeaseState::Expired { at: since }, since);
        }
    }

    /// Whether the gap in progress is no news yet: shutdowns have just ended the quorum, and `me` may be next.
    #[must_use]
    pub fn expects_shutdown(&self, state: &State, me: &ServerName, now: WallTime) -> bool {
        self.open.is_some_and(|gap| !gap.restarted && now < later(gap.since, LAST_SHUTDOWN_TIME))
            && is_left_idle(state, me)
    }

    /// `me` stops or pauses on purpose. If that was expected, the gap before it is part of the planned work.
    pub fn on_planned(&mut self, state: &State, me: &ServerName, now: WallTime) {
        if self.expects_shutdown(state, me, now) {
            self.open = None;
        }
        self.on(LeaseState::Planned, now);
    }

    /// The oldest gap that the registry does not know.
    #[must_use]
    pub fn next_report(&self) -> Option<Gap> {
        self.unreported.front().copied()
    }

    /// The registry has this gap, or will never take it.
    pub fn on_reported(&mut self, gap: Gap) {
        self.unreported.retain(|waiting| *waiting != gap);
    }

    /// The incident that `me` is in, with the groups that it ran according to its copy of the registry.
    #[must_use]
    pub fn incident(&self, state: &State, me: &ServerName) -> Option<Incident> {
        let since = self.open.filter(|_| state.settings.is_some())?.since;
        let mut incident = Incident::new(0, Cause::QuorumLost, since, since);
        let absence = Absence { since, lost: None, back: None, gap: Some(since), heard: true };
        incident.servers.insert(me.clone(), absence);
        for (group, _) in
            state.owned_by(me).filter(|(_, entry)| is_wanted(entry) && needs_lease(state, entry))
        {
            incident.add_group(group);
            incident.begin_outage(since);
        }
        Some(incident)
    }
}

impl Incident {
    /// Adds the servers that the server of a local incident does not reach.
    pub(crate) fn with_missing<'a>(mut self, servers: impl Iterator<Item = &'a ServerName>) -> Self {
        let absence = Absence { since: self.since, lost: None, back: None, gap: None, heard: false };
        self.servers.extend(servers.map(|server| (server.clone(), absence.clone())));
        self
    }
}

/// Whether a server is meant to be without a lease: it is shutting down, was shut down, or has announced a pause.
#[must_use]
pub fn is_planned(state: &State, server: &ServerName, now: WallTime) -> bool {
    state.stops_with_cluster(server).is_some()
        || state.presence(server).is_some_and(|presence| {
            (presence.up && presence.mode != ServerMode::Active)
                || presence.down_because == Some(Reason::SaidSo)
                || presence.paused_until.is_some_and(|until| until > now)
        })
}
