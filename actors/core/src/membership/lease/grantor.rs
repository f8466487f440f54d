//! The leader's side of the lease protocol. It grants leases, and when a server's lease expires, it declares that
//! server dead or has it fenced.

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
    /// The servers that this node has heard from since it started; `None` until `set_heard` is called.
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
    /// The leader's last log index when the first request of this term arrived. Once that entry is applied, the
    /// barriers reflect everything that earlier leaders decided.
    inherited_log: Option<u64>,
    table: BTreeMap<ServerName, Slot>,
    /// The incarnations that were declared dead and have not requested a lease since.
    departed: BTreeMap<ServerName, Slot>,
}

#[derive(Clone, Debug)]
struct Slot {
    incarnation: Incarnation,
    /// The latest time at which the server's lease can expire.
    expires_at: Timestamp,
    /// When this incarnation entered the table.
    entered_at: Timestamp,
    /// When its last granted request arrived.
    last_granted: Option<Timestamp>,
    /// The start of the lease that was granted then: the send time of the last round that a quorum had acknowledged.
    lease_start: Option<Timestamp>,
    /// The highest applied index that it has reported.
    applied: u64,
    /// Set once the leader has decided to declare the server dead or to fence it. The server gets no more grants.
    death_proposal: Option<DeathProposal>,
    /// How long after the end of the takeover wait the next step is due, for example because of a failover delay.
    delay: Duration,
    /// Set while a proposal to revoke some of the server's groups may still be committed. The server gets no grants
    /// meanwhile.
    revocation: Option<Revocation>,
    /// When the last revocation was proposed, counted from the end of the takeover wait.
    revoked_at: Duration,
    /// The last node that asked to replace this incarnation from a different boot: after a reboot, or from a clone.
    successor: Option<Successor>,
    /// When the leader last proposed to admit the successor. The old incarnation gets no grants from the first such
    /// proposal on.
    admission_proposed_at: Option<Timestamp>,
    refused: Option<allowance::RefusedRequests>,
}

#[derive(Clone, Copy, Debug)]
struct Revocation {
    /// The revision of the server's presence that the proposal names. Once the presence has changed, the proposal is
    /// settled: either it was applied, or it will be refused.
    presence: Revision,
    proposed_at: Timestamp,
}

#[derive(Clone, Debug)]
struct Successor {
    new: NewBoot,
    /// When the node of this boot first asked to be admitted.
    since: Timestamp,
    /// The old incarnation still requested leases long after `since`, so this boot is on another machine.
    is_clone: bool,
}

impl Slot {
    /// The successor to admit once the old incarnation's lease has run out; `None` if the server has not rebooted.
    ///
    /// A clone does not count, because its boot does not prove that the original has stopped. If the original goes
    /// silent, it is declared dead or fenced like any other server.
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
        // A server that has no grant from this leader may hold a lease from the previous leader, which may already have
        // used the longer lease period.
        let longer = times.waited.lease.saturating_sub(self.timings.waited.lease);
        let slots = self.leading.iter_mut().flat_map(|leading| leading.table.values_mut());
        for slot in slots.filter(|slot| slot.last_granted.is_none()) {
            // Cap the extension, so that repeated changes do not add up. An earlier leader's lease cannot have begun
            // after the server entered the table (R2).
            let latest = slot.entered_at + times.waited.lease;
            slot.expires_at = slot.expires_at.max(latest.min(slot.expires_at + longer));
        }
        self.timings = times;
    }

    /// Reads the lease bounds from the registry. Call this before [`GrantorEvent::Elected`], and after each change of
    /// the registry.
    pub fn set_bounds(&mut self, registry: &State, now: Timestamp) {
        self.bounds.update(registry, now);
    }

    /// Reads the barriers and delays from the registry. Call this after each change of the registry.
    ///
    /// `registry` must not include any log entry after `index`.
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

    /// The servers that can be given a group: their lease was renewed within `max_age`, and they are not behind in
    /// applying the log.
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

    /// The latest time at which a server's lease can expire, while its grants are withheld for fencing.
    ///
    /// `None` if its grants are not withheld, or if this server is not the leader.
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
            // The proposal may still be committed, so grants stay withheld.
            GrantorEvent::JudgementUnclear(server) => {
                self.set_declared_dead(&server, Some(DeathProposal::Unclear))
            }
        }
        Vec::new()
    }

    /// The leader assumes that it has lost its quorum when its last acknowledged round is older than this.
    fn quorum_timeout(&self) -> Duration {
        self.timings.timing.lease * 3 / 4
    }

    fn on_confirmed(&mut self, sent: Timestamp, now: Timestamp) {
        let timeout = self.quorum_timeout();
        // Ignore a round that this server sent in an earlier term as leader: it proves nothing about the current term.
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

    /// Updates the table to match `members`.
    ///
    /// R2: an earlier leader may just have renewed any server's lease. So a server that enters the table is assumed to
    /// hold a full lease from this moment, whether or not this leader has heard from it.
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
                // If this is a new incarnation of a known server, the old incarnation's lease still counts.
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

    /// Shortens the leases that `fill_table` assumed, because the voters have reported that no earlier leader sent an
    /// acknowledged round after `sent`.
    ///
    /// This applies to a server that has been in the table since the election and has had no grant from this leader. It
    /// can only hold an earlier leader's lease, which ends at most one lease period after `sent`.
    fn shorten_inherited_leases(&mut self, sent: Timestamp, now: Timestamp) {
        let waited = LeaseBound::of(&self.timings.waited);
        let Some(leading) = &mut self.leading else { return };
        // An election or a tie-break after the loss of one server takes less than a lease. A longer gap means that the
        // cluster was without a quorum, so the other servers get time to return.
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
        // R5: grant only to the incarnation that the registry knows. R4: grant nothing once the leader has decided to
        // declare it dead, to replace it, or to revoke its groups.
        let other = slot.incarnation != request.incarnation && !planted::is(Planted::AnyIncarnation);
        let withheld = slot.death_proposal.is_some()
            || slot.admission_proposed_at.is_some()
            || slot.revocation.is_some();
        if other || withheld && !planted::is(Planted::NotWithheld) {
            return None;
        }
        // Grant nothing while the registry has a request to fence the server, from an operator or from a leader.
        if self.fences.withheld.contains(&server) {
            return None;
        }
        // R8: a node that is partly hung, or is behind in applying the log, must not keep its lease.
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
        // R45: an awaited server counts as down, so it gets no grant until it is readmitted. Its expiry was still
        // extended above, which gives it about one lease period to be readmitted and to ask again.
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

    /// R4: the last log entry that concerns a server, which it must apply before a grant takes effect.
    ///
    /// `None` if the server must apply the whole log, for example while this leader has not yet applied everything that
    /// earlier leaders decided.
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

    /// R5: reports the successor as a clone if the old incarnation is still requesting leases.
    ///
    /// A machine that has really rebooted cannot send requests from its old incarnation. Requests within half a lease
    /// of the successor's first request do not count, because they may have been in flight.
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

    /// Takes the fencing state from the registry. A server gets grants again if its fencing was abandoned, or concerns
    /// another incarnation.
    fn set_fences(&mut self, fences: Fences, now: Timestamp) {
        let before = std::mem::replace(&mut self.fences, fences);
        let freed: Vec<_> = before.withheld.difference(&self.fences.withheld).cloned().collect();
        for server in freed {
            self.set_declared_dead(&server, None);
            // Give the server one lease period to request a lease, before it is fenced again.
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
        // Of the commits that are more than a lease old, keep only the newest. A server that has not applied that entry
        // is behind.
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
