//! The time that a server with fencing devices gets to return before it is fenced, and the evidence that it has returned
//! after that. All of it begins with feature level 33.
//!
//! Waiting is never unsafe, but it delays a failover. So a server that has had a lease since the last outage gets no
//! allowance: its silence is a failure of its own.

use std::{collections::BTreeSet, time::Duration};

use super::{Grantor, Slot};
use crate::{
    ids::ServerName, internal::fencing::PORT_FORWARDING_TIME, membership::lease::takeover::Takeover,
    time::Timestamp,
};

/// The self-test and boot of a slow machine.
const BOOT_TIME: Duration = Duration::from_secs(120);
/// An allowance after a cold start is at most this multiple of `startup_wait`.
const BOOT_WAITS: u32 = 4;
/// A loss of the quorum is an outage of the network if it lasts this long, and for [`OUTAGE_DETECTS`] times `detect`.
/// A shorter one may be a slow election after a crash.
const MIN_OUTAGE: Duration = Duration::from_secs(5);
const OUTAGE_DETECTS: u32 = 3;

/// An unbroken series of lease requests that only a fencing has kept from being granted.
#[derive(Clone, Copy, Debug)]
pub(super) struct RefusedRequests {
    first: Timestamp,
    last: Timestamp,
}

impl Grantor {
    /// Takes the servers that this node has heard since it started.
    #[doc(hidden)]
    pub fn set_heard(&mut self, heard: &BTreeSet<ServerName>) {
        if self.heard.as_ref() != Some(heard) {
            self.heard = Some(heard.clone());
        }
    }

    /// The servers that get no lease because of a fencing, and have been fit for one for as long as a lease lasts.
    #[doc(hidden)]
    #[must_use]
    pub fn returned(&self, now: Timestamp) -> Vec<ServerName> {
        let timing = &self.timings.timing;
        let is_steady = |requests: RefusedRequests| {
            requests.last.since(requests.first) >= timing.lease
                && now.since(requests.last) <= timing.path_lost
        };
        let table = self.leading.iter().flat_map(|leading| &leading.table);
        table
            .filter(|(_, slot)| slot.refused.is_some_and(is_steady))
            .map(|(server, _)| server.clone())
            .collect()
    }

    /// `is_fit`: the request would be granted if there were no fencing.
    pub(super) fn note_request(&mut self, server: &ServerName, is_fit: bool, now: Timestamp) {
        let (is_withheld, longest_gap) =
            (self.fences.withheld.contains(server), self.timings.timing.path_lost);
        let Some(slot) = self.leading.as_mut().and_then(|leading| leading.table.get_mut(server)) else {
            return;
        };
        let series = slot.refused.filter(|series| now.since(series.last) <= longest_gap);
        let first = series.map_or(now, |series| series.first);
        slot.refused = (is_withheld && is_fit).then_some(RefusedRequests { first, last: now });
    }

    /// No leader had a quorum for `gap`.
    pub(super) fn note_outage(&mut self, gap: Duration, now: Timestamp) {
        if gap >= MIN_OUTAGE.max(self.timings.timing.detect * OUTAGE_DETECTS) {
            self.outage_ended = Some(now);
        }
    }

    /// The step that replaces the fencing of a server while its allowance lasts. The loss is recorded meanwhile.
    pub(super) fn postponed_fencing(
        &self,
        server: &ServerName,
        overdue: Duration,
        now: Timestamp,
    ) -> Option<Takeover> {
        let slot = self.leading.as_ref()?.table.get(server)?;
        let applies = self.delays.has_policies() && self.fences.guarded.contains(server);
        let end = self.allowance_end(server, slot).filter(|end| applies && now < *end)?;
        Some(match self.delays.has_lost_lease(server) {
            true => Takeover::WaitUntil(overdue + end.since(now)),
            false => Takeover::Revoke([].into()),
        })
    }

    fn allowance_end(&self, server: &ServerName, slot: &Slot) -> Option<Timestamp> {
        let startup_wait = self.fences.patience;
        let outage = self.outage_ended.filter(|ended| slot.last_granted.is_none_or(|at| at < *ended));
        let for_ports = outage.map(|ended| ended + startup_wait.min(PORT_FORWARDING_TIME));
        let is_unheard =
            slot.last_granted.is_none() && self.heard.as_ref().is_some_and(|heard| !heard.contains(server));
        let for_boot = is_unheard.then(|| slot.entered_at + (startup_wait * BOOT_WAITS).min(BOOT_TIME));
        for_ports.max(for_boot)
    }
}
