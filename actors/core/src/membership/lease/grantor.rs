//! The leader's side of the lease protocol: grants leases, and declares servers dead or has them fenced when
//! theirs expire.

mod allowance;
mod event;
mod expiry;
mod invariants;
mod lateness;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

pub use self::event::{GrantorAction, GrantorEvent};
use super::{Grant, Request, barriers::Barriers, bounds::Bounds, delays::Delays};
use crate::{
    ids::{Incarnation, Revision, ServerName, Term},
    membership::{
        adaptive_detect::LateRenewal, boot::NewBoot, fencing::Fences, timing_transition::EffectiveTiming,
    },
    planted::{self, Planted},
    registry::{State, lease_bounds::LeaseBound},
    time::{Timestamp, WallTime},
    timing::Timing,
};

/// The leader's lease table.
///
/// ```text
/// Idle --Elected--> Leading{table: every server holds a full lease, heard or not (R2)} --Deposed--> Idle
/// ```
#[derive(Clone, Debug)]
pub struct Grantor {
    timings: EffectiveTiming,
    bounds: Bounds,
    barriers: Barriers,
    delays: Delays,
    members: BTreeMap<ServerName, Incarnation>,
    fences: Fences,
    silent: BTreeSet<ServerName>,
    /// The servers that this node has heard since it started; `None` if it was not told.
    heard: Option<BTreeSet<ServerName>>,
    /// When the quorum last returned after an outage of the network.
    outage_ended: Option<Timestamp>,
    committed: VecDeque<(Timestamp, u64)>,
    leading: Option<LeaderTable>,
    worst_delay: Option<LateRenewal>,
}

#[derive(Clone, Debug)]
struct LeaderTable {
    term: Term,
    elected_at: Timestamp,
    confirmed: Option<Timestamp>,
    /// The end of the log at the first request of this term. The barriers are complete once it is applied.
    inherited_log: Option<u64>,
    table: BTreeMap<ServerName, Slot>,
    /// The incarnations that were declared dead and have not asked since.
    departed: BTreeMap<ServerName, Slot>,
}

#[derive(Clone, Debug)]
struct Slot {
    incarnation: Incarnation,
    /// The latest time at which its lease can expire.
    expires_at: Timestamp,
    /// When it entered the table.
    entered_at: Timestamp,
    /// When its last granted request arrived.
    last_granted: Option<Timestamp>,
    /// The start of that lease: the last round that a quorum had acknowledged.
    lease_start: Option<Timestamp>,
    /// The highest applied index that it has reported.
    applied: u64,
    /// Set once it is declared dead or to be fenced: it gets no more grants.
    death_proposal: Option<DeathProposal>,
    /// After its takeover wait, nothing is due for this long.
    delay: Duration,
    /// Set while some of its groups may be revoked at any moment: it gets no grants.
    revocation: Option<Revocation>,
    /// How long after its takeover wait the last revocation was proposed.
    revoked_at: Duration,
    /// The last node of another boot that asked to replace it.
    successor: Option<Successor>,
    /// When a successor's admission was last proposed. Grants stop at the first proposal.
    admission_proposed_at: Option<Timestamp>,
    refused: Option<allowance::RefusedRequests>,
}

#[derive(Clone, Copy, Debug)]
struct Revocation {
    /// The revision of the presence that the proposal depends on.
    presence: Revision,
    proposed_at: Timestamp,
}

#[derive(Clone, Debug)]
struct Successor {
    new: NewBoot,
    /// When this boot first asked.
    since: Timestamp,
    /// The old incarnation was still sending requests long after that.
    is_clone: bool,
}

impl Slot {
    /// The successor that is admitted when the lease has run out. A clone's boot proves nothing, so its original is
    /// declared dead, or fenced, like any other server.
    fn rebooted(&self) -> Option<&NewBoot> {
        let successor = self.successor.as_ref().filter(|successor| !successor.is_clone);
        successor.map(|successor| &successor.new).filter(|new| new.incarnation > self.incarnation)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DeathProposal {
    /// The proposal is in flight.
    Proposed,
    /// Its outcome is unknown: propose it again.
    Unclear,
}

impl Grantor {
    #[must_use]
    pub fn new(timing: Timing) -> Self {
        Self {
            timings: EffectiveTiming::settled(timing),
            bounds: Bounds::default(),
            barriers: Barriers::default(),
            delays: Delays::default(),
            members: BTreeMap::new(),
            fences: Fences::default(),
            silent: BTreeSet::new(),
            heard: None,
            outage_ended: None,
            committed: VecDeque::new(),
            leading: None,
            worst_delay: None,
        }
    }

    /// Applies a timing change.
    pub fn set_times(&mut self, times: EffectiveTiming) {
        // The previous leader may already have granted the longer leases.
        let longer = times.waited.lease.saturating_sub(self.timings.waited.lease);
        let slots = self.leading.iter_mut().flat_map(|leading| leading.table.values_mut());
        for slot in slots.filter(|slot| slot.last_granted.is_none()) {
            // Repeated changes do not add up: no earlier lease began after the server entered the table (R2).
            let latest = slot.entered_at + times.waited.lease;
            slot.expires_at = slot.expires_at.max(latest.min(slot.expires_at + longer));
        }
        self.timings = times;
    }

    /// Takes the lease bounds from the registry: before [`GrantorEvent::Elected`], and after each change.
    pub fn set_bounds(&mut self, registry: &State, now: Timestamp) {
        self.bounds.update(registry, now);
    }

    /// Takes the barriers and delays from the registry, after each change. It includes no entry after `index`.
    pub fn set_registry(&mut self, registry: &Arc<State>, index: u64, wall: WallTime, now: Timestamp) {
        self.barriers.update(registry, index, now);
        self.delays.update(registry, self.timings.timing.lease, wall, now);
        for (server, slot) in self.leading.iter_mut().flat_map(|leading| &mut leading.table) {
            slot.revocation.take_if(|revocation| revocation.presence != self.delays.presence(server));
            slot.delay = Duration::ZERO;
        }
    }

    /// The term in which this server leads and may decide (R3).
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        self.leading.as_ref().map(|leading| leading.term)
    }

    /// The servers that can be given a group: those whose lease was renewed within `max_age`, and whose store keeps
    /// up.
    #[must_use]
    pub fn fit(&self, now: Timestamp, max_age: Duration) -> Vec<ServerName> {
        let Some(leading) = &self.leading else { return Vec::new() };
        leading
            .table
            .iter()
            .filter(|(server, slot)| {
                let may = slot.death_proposal.is_none() && !self.fences.withheld.contains(*server);
                let may = may && !(self.delays.are_enabled() && self.is_behind(slot.applied, now));
                may && slot.last_granted.is_some_and(|heard| now.since(heard) <= max_age)
            })
            .map(|(server, _)| server.clone())
            .collect()
    }

    /// The latest lease expiry of a server whose grants are withheld for fencing; `None` if they are not, or
    /// if this server is not the leader.
    #[must_use]
    pub fn withheld_until(&self, server: &ServerName) -> Option<Timestamp> {
        let slot = self.leading.as_ref()?.table.get(server)?;
        self.fences.withheld.contains(server).then_some(slot.expires_at)
    }

    pub fn on(&mut self, event: GrantorEvent, now: Timestamp) -> Vec<GrantorAction> {
        match event {
            GrantorEvent::Elected(term) => {
                if self.term() != Some(term) {
                    let (table, departed) = (BTreeMap::new(), BTreeMap::new());
                    self.leading = Some(LeaderTable {
                        term,
                        elected_at: now,
                        confirmed: None,
                        inherited_log: None,
                        table,
                        departed,
                    });
                    self.bounds.on_elected(now);
                    self.fill_table(now);
                }
            }
            GrantorEvent::Deposed => self.leading = None,
            GrantorEvent::Confirmed { sent } => self.on_confirmed(sent, now),
            GrantorEvent::Members(members) => {
                self.members = members;
                self.fill_table(now);
            }
            GrantorEvent::Fences(fences) => self.set_fences(fences, now),
            GrantorEvent::Silent(silent) => self.silent = silent,
            GrantorEvent::Committed(index) => self.remember_commit(index, now),
            GrantorEvent::Asked { server, request, last_log } => {
                let clone = self.detect_clone(&server, &request, now);
                let answer = self.on_request(server, &request, last_log, now);
                return self.checked(clone.into_iter().chain(answer).collect(), now);
            }
            GrantorEvent::Booted { server, new } => self.on_booted(&server, new, now),
            GrantorEvent::Stopped { server, before } => return self.on_stopped(server, before, now),
            GrantorEvent::Youngest(sent) => self.shorten_inherited_leases(sent, now),
            GrantorEvent::Tick => {
                let actions =
                    self.take_over_overdue(now).into_iter().chain(self.expire_bounds(now)).collect();
                return self.checked(actions, now);
            }
            GrantorEvent::JudgementRefused(server) => self.set_declared_dead(&server, None),
            // It may still be committed, so grants stay withheld.
            GrantorEvent::JudgementUnclear(server) => {
                self.set_declared_dead(&server, Some(DeathProposal::Unclear))
            }
        }
        Vec::new()
    }

    /// A leader whose last acknowledged round is older has lost its quorum.
    fn quorum_timeout(&self) -> Duration {
        self.timings.timing.lease * 3 / 4
    }

    fn on_confirmed(&mut self, sent: Timestamp, now: Timestamp) {
        let timeout = self.quorum_timeout();
        // A round from an earlier term as leader proves nothing for this one.
        let Some(leading) = self.leading.as_mut().filter(|leading| sent >= leading.elected_at) else {
            return;
        };
        let gap = now.since(leading.confirmed.unwrap_or(leading.elected_at));
        leading.confirmed = leading.confirmed.max(Some(sent));
        if gap > timeout {
            self.delays.on_quorum_regained(gap, now);
            self.note_outage(gap, now);
        }
    }

    /// R2: a server that enters the table, heard or not, may hold a full lease from this moment.
    fn fill_table(&mut self, now: Timestamp) {
        let waited = LeaseBound::of(&self.timings.waited);
        let Some(leading) = &mut self.leading else { return };
        let (table, departed) = std::mem::take(&mut leading.table)
            .into_iter()
            .partition(|(server, _)| self.members.contains_key(server));
        leading.table = table;
        if self.delays.are_enabled() {
            leading.departed.extend::<BTreeMap<_, _>>(departed);
        }
        for (server, incarnation) in &self.members {
            let known = leading.table.get(server).is_some_and(|slot| slot.incarnation == *incarnation);
            if !known {
                // A new incarnation of a known server: the old one's lease still counts.
                let old = leading.table.get(server).map_or(now, |slot| slot.expires_at);
                let lease = self.bounds.bound_for(server, waited).lease;
                let until = if planted::is(Planted::EmptyTable) { old } else { old.max(now + lease) };
                let (incarnation, entered) = (*incarnation, now);
                let slot = Slot {
                    incarnation,
                    expires_at: until,
                    entered_at: entered,
                    last_granted: None,
                    lease_start: None,
                    applied: 0,
                    death_proposal: None,
                    delay: Duration::ZERO,
                    revocation: None,
                    revoked_at: Duration::ZERO,
                    successor: None,
                    admission_proposed_at: None,
                    refused: None,
                };
                leading.table.insert(server.clone(), slot);
            }
        }
    }

    /// A server that has been in the table since the election, without a grant, can only hold an earlier
    /// leader's lease.
    fn shorten_inherited_leases(&mut self, sent: Timestamp, now: Timestamp) {
        let waited = LeaseBound::of(&self.timings.waited);
        let Some(leading) = &mut self.leading else { return };
        // An election or a tie-break after the loss of one server takes less than a lease.
        let gap = leading.elected_at.since(sent);
        if gap > self.timings.timing.lease {
            self.delays.on_quorum_regained(gap, now);
        }
        for (server, slot) in &mut leading.table {
            if slot.entered_at == leading.elected_at && slot.last_granted.is_none() {
                slot.expires_at = slot.expires_at.min(sent + self.bounds.bound_for(server, waited).lease);
            }
        }
        self.note_outage(gap, now);
    }

    fn on_request(
        &mut self,
        server: ServerName,
        request: &Request,
        last_log: u64,
        now: Timestamp,
    ) -> Option<GrantorAction> {
        let barrier = self.barrier(&server, last_log, now);
        let behind =
            barrier.is_none_or(|barrier| request.applied < barrier) && self.is_behind(request.applied, now);
        self.record_renewal_delay(&server, request, now);
        let is_current = self.members.get(&server) == Some(&request.incarnation);
        self.note_request(&server, is_current && request.healthy && !behind, now);
        let leading = self.leading.as_mut()?;
        let slot = leading.table.get_mut(&server)?;
        // R5: only the incarnation that the registry knows. R4: not after it was declared dead.
        let other = slot.incarnation != request.incarnation && !planted::is(Planted::AnyIncarnation);
        let withheld = slot.death_proposal.is_some()
            || slot.admission_proposed_at.is_some()
            || slot.revocation.is_some();
        if other || withheld && !planted::is(Planted::NotWithheld) {
            return None;
        }
        // Nor while the registry has a fencing request for it, from any source.
        if self.fences.withheld.contains(&server) {
            return None;
        }
        // R8: a half-hung node must not keep its lease.
        let half_hung = !request.healthy && !planted::is(Planted::Unhealthy);
        if half_hung || behind && !planted::is(Planted::Behind) {
            return None;
        }
        // R1: the lease counts from the last round that a quorum acknowledged.
        let age = match leading.confirmed? {
            _ if planted::is(Planted::LeaseFromGrant) => Duration::ZERO,
            confirmed => now.since(confirmed),
        };
        let lease = self.bounds.grant(&server, self.timings.granted, now);
        let left = lease.checked_sub(age).filter(|left| !left.is_zero())?;
        slot.expires_at = slot.expires_at.max(now + left);
        // R45: a server that is down holds no lease. It has the time of one to be readmitted and to ask again.
        if let Some(boot) = self.delays.awaited_boot(&server) {
            slot.delay = Duration::ZERO;
            let new = NewBoot { incarnation: slot.incarnation, boot };
            return Some(GrantorAction::Admit { server, old: slot.incarnation, new });
        }
        (slot.last_granted, slot.lease_start, slot.delay) = (Some(now), leading.confirmed, Duration::ZERO);
        let grant = Grant {
            incarnation: request.incarnation,
            seq: request.seq,
            left,
            barrier: barrier.unwrap_or(last_log),
        };
        Some(GrantorAction::Grant { to: server, grant })
    }

    /// R4: the last entry that concerns a server. `None` if it needs the whole log, as while this leader has not seen
    /// all that earlier ones decided.
    fn barrier(&mut self, server: &ServerName, last_log: u64, now: Timestamp) -> Option<u64> {
        let inherited = *self.leading.as_mut()?.inherited_log.get_or_insert(last_log);
        self.barriers
            .of(server, now)
            .filter(|_| self.committed.back().is_some_and(|(_, index)| *index >= inherited))
    }

    fn on_booted(&mut self, server: &ServerName, new: NewBoot, now: Timestamp) {
        let Some(slot) = self.leading.as_mut().and_then(|leading| leading.table.get_mut(server)) else {
            return;
        };
        match &mut slot.successor {
            Some(known) if known.new.boot == new.boot => known.new = new,
            other => *other = Some(Successor { new, since: now, is_clone: false }),
        }
    }

    /// R5: a machine that has rebooted sends no requests of its old incarnation. Half a lease allows for
    /// requests in flight.
    fn detect_clone(
        &mut self,
        server: &ServerName,
        request: &Request,
        now: Timestamp,
    ) -> Option<GrantorAction> {
        let slot = self.leading.as_mut()?.table.get_mut(server)?;
        let successor = slot.successor.as_mut().filter(|successor| !successor.is_clone)?;
        let late = now.since(successor.since) > self.timings.timing.lease / 2;
        successor.is_clone = late && request.incarnation == slot.incarnation;
        let boot = &successor.new.boot;
        successor.is_clone.then(|| GrantorAction::ReportClone { server: server.clone(), boot: boot.clone() })
    }

    fn expire_bounds(&mut self, now: Timestamp) -> Option<GrantorAction> {
        self.leading.as_ref()?;
        let expired = self.bounds.expired(now);
        (!expired.is_empty()).then_some(GrantorAction::ExpireBounds(expired))
    }

    /// Grants resume when a fencing was abandoned, or concerns another incarnation.
    fn set_fences(&mut self, fences: Fences, now: Timestamp) {
        let before = std::mem::replace(&mut self.fences, fences);
        let freed: Vec<_> = before.withheld.difference(&self.fences.withheld).cloned().collect();
        for server in freed {
            self.set_declared_dead(&server, None);
            // It has the time of one lease to ask again, before it is fenced anew.
            let slot = self.leading.as_mut().and_then(|leading| leading.table.get_mut(&server));
            if let Some(slot) = slot.filter(|_| self.delays.has_policies()) {
                slot.expires_at = slot.expires_at.max(now + self.timings.timing.lease);
            }
        }
    }

    fn set_declared_dead(&mut self, server: &ServerName, proposal: Option<DeathProposal>) {
        if let Some(slot) = self.leading.as_mut().and_then(|leading| leading.table.get_mut(server)) {
            slot.death_proposal = proposal;
        }
    }

    fn remember_commit(&mut self, index: u64, now: Timestamp) {
        if self.committed.back().is_none_or(|(_, last)| index > *last) {
            self.committed.push_back((now, index));
        }
        // Keep the newest entry that is older than a lease: every server must have applied it.
        while self.committed.get(1).is_some_and(|(at, _)| now.since(*at) > self.timings.timing.lease) {
            self.committed.pop_front();
        }
    }

    fn is_behind(&self, applied: u64, now: Timestamp) -> bool {
        self.committed
            .iter()
            .take_while(|(at, _)| now.since(*at) > self.timings.timing.lease)
            .last()
            .is_some_and(|(_, index)| applied < *index)
    }
}
