//! Measures how late renewals are, for `detect = "auto"`.

use super::{Grantor, Slot};
use crate::{
    ids::ServerName,
    membership::{adaptive_detect::LateRenewal, lease::Request},
    time::Timestamp,
};

impl Grantor {
    /// Takes the worst renewal delay since the last call.
    pub fn latest(&mut self) -> Option<LateRenewal> {
        self.worst_delay.take()
    }

    /// A lease counts from a round up to two heartbeats old, and the next request is due one heartbeat later.
    /// Unapplied entries before the barrier delay the renewal too (R4). The applied index never goes back, so a request
    /// delayed by a link outage does not count as lag.
    pub(super) fn record_renewal_delay(&mut self, server: &ServerName, request: &Request, now: Timestamp) {
        let Some(leading) = &mut self.leading else { return };
        let is_sender = |slot: &&mut Slot| slot.incarnation == request.incarnation;
        // A server that was declared dead and asks again was only late.
        let slot = leading.table.get_mut(server).filter(is_sender);
        let slot = slot.or_else(|| leading.departed.get_mut(server).filter(is_sender));
        let Some(slot) = slot.filter(|_| request.healthy && !self.fences.withheld.contains(server)) else {
            return;
        };
        slot.applied = slot.applied.max(request.applied);
        // An earlier leader's lease shows only whether it has expired.
        let inherited = Some(slot.expires_at).filter(|end| *end < now && self.delays.are_enabled());
        let inherited = inherited.map(|end| end.before(self.timings.timing.lease));
        let Some(counted) = slot.lease_start.or(inherited).filter(|at| !self.delays.is_paused(server, *at))
        else {
            return;
        };
        let lags = self.barriers.of(server, now).is_none_or(|barrier| slot.applied < barrier);
        let unapplied = self.committed.iter().find(|(_, index)| lags && *index > slot.applied);
        let since = unapplied.map_or(counted, |(at, _)| counted.min(*at));
        let by = now.since(since).saturating_sub(self.timings.timing.beat * 3);
        if !by.is_zero() && self.worst_delay.as_ref().is_none_or(|late| late.by < by) {
            self.worst_delay = Some(LateRenewal { server: server.clone(), by });
        }
        leading.departed.remove(server);
    }
}
