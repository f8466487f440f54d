//! What postpones a takeover beyond the takeover wait: failover delays, announced pauses, and the leader's own loss
//! of quorum (R45). Below feature level 12 nothing does, because an expired lease has ended everything.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::takeover::{self, STATEFUL_DELAY, Takeover};
use crate::{
    ids::{BootId, Revision, ServerName},
    registry::{Key, Level, State},
    time::{Timestamp, WallTime},
};

#[derive(Clone, Debug, Default)]
pub(super) struct Delays {
    /// `None` below level 12.
    registry: Option<Arc<State>>,
    /// The end of each announced pause, and the same by the boot clock, which a step of the wall clock cannot move.
    pauses: BTreeMap<ServerName, (Option<WallTime>, Timestamp)>,
    /// Until then, servers may still be returning from an outage that also cost the leader its quorum.
    settling_until: Timestamp,
}

impl Delays {
    /// `lease` is the time that a server gets to renew after its pause was ended early.
    pub(super) fn update(&mut self, registry: &Arc<State>, lease: Duration, wall: WallTime, now: Timestamp) {
        self.registry = Some(registry.clone()).filter(|registry| registry.level() >= Level::ISOLATION);
        let pauses = registry.servers.keys().filter_map(|server| {
            let announced = registry.presence(server).filter(|presence| presence.up)?.paused_until;
            let end = match self.pauses.get(server) {
                Some((known, end)) if *known == announced => *end,
                Some((_, end)) if announced.is_none() => (now + lease).min(*end),
                _ => announced.map(|_| now + takeover::pause_left(registry, server, wall))?,
            };
            Some((server.clone(), (announced, end)))
        });
        self.pauses = pauses.collect();
    }

    pub(super) fn are_enabled(&self) -> bool {
        self.registry.is_some()
    }

    pub(super) fn has_policies(&self) -> bool {
        self.registry.as_ref().is_some_and(|registry| registry.level() >= Level::POLICIES)
    }

    pub(super) fn has_lost_lease(&self, server: &ServerName) -> bool {
        self.registry.as_ref().is_some_and(|registry| takeover::has_lost_lease(registry, server))
    }

    /// No leader had a quorum for `gap`, so a silent server proves nothing. Links return one by one: the others get as
    /// long again to ask.
    pub(super) fn on_quorum_regained(&mut self, gap: Duration, now: Timestamp) {
        if self.are_enabled() {
            self.settling_until = self.settling_until.max(now + gap.min(STATEFUL_DELAY));
        }
    }

    pub(super) fn is_paused(&self, server: &ServerName, at: Timestamp) -> bool {
        self.pauses.get(server).is_some_and(|(_, end)| at < *end)
    }

    /// Nothing is taken from the server before this time.
    pub(super) fn not_before(&self, server: &ServerName) -> Timestamp {
        self.pauses.get(server).map_or(self.settling_until, |(_, end)| self.settling_until.max(*end))
    }

    pub(super) fn decide(&self, server: &ServerName, revoked_at: Duration, overdue: Duration) -> Takeover {
        self.registry.as_ref().map_or(Takeover::Server, |registry| {
            takeover::decide_after(registry, server, revoked_at, overdue)
        })
    }

    /// The boot of a server that is awaited.
    pub(super) fn awaited_boot(&self, server: &ServerName) -> Option<BootId> {
        self.registry.as_ref()?.presence(server).filter(|presence| presence.is_awaited())?.boot.clone()
    }

    /// The revision of the server's presence.
    pub(super) fn presence(&self, server: &ServerName) -> Revision {
        let key = Key::Presence(server.clone());
        self.registry.as_ref().map(|registry| registry.revision_of(&key)).unwrap_or_default()
    }
}
