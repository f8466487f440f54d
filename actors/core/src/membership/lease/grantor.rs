//! The leader's side of the lease protocol: grants leases, and declares servers dead or has them fenced when
//! theirs expire.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use super::{Grant, Request, bounds::Bounds};
use crate::{
    ids::{BootId, Incarnation, Revision, ServerName, Term},
    membership::{
        adaptive_detect::LateRenewal, boot::NewBoot, fencing::Fences, timing_transition::EffectiveTiming,
    },
    planted::{self, Planted},
    registry::{State, lease_bounds::LeaseBound},
    time::Timestamp,
    timing::Timing,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantorEvent {
    /// This server leads, and an entry of its own term has been applied (R3).
    Elected(Term),
    /// This server is no longer the leader.
    Deposed,
    /// A quorum acknowledged a round (R1).
    Confirmed {
        /// When the round was sent.
        sent: Timestamp,
    },
    /// The incarnations that the registry has as up (R5).
    Members(BTreeMap<ServerName, Incarnation>),
    /// The fencing state from the registry.
    Fences(Fences),
    /// The servers that were reachable, and are now silent on every path.
    Silent(BTreeSet<ServerName>),
    /// The commit index.
    Committed(u64),
    /// A server requests a lease renewal.
    Asked {
        server: ServerName,
        request: Request,
        /// The leader's last log entry at this moment (R4).
        last_log: u64,
    },
    /// A server reports, over a path that carries no lease, that everything its earlier incarnations started
    /// has stopped, and that its guard holds no lease (R21).
    Stopped {
        server: ServerName,
        /// Its current incarnation.
        before: Incarnation,
    },
    /// A node asks to replace a server that the registry has up on another boot (R5). It repeats the request
    /// until it is admitted.
    Booted { server: ServerName, new: NewBoot },
    /// R2a: according to a quorum of voters, no earlier leader sent an acknowledged round after this time.
    Youngest(Timestamp),
    /// Time to check for expired leases.
    Tick,
    /// The registry rejected a `Judge` or `Fence` proposal: it has no effect.
    JudgementRefused(ServerName),
    /// The outcome of such a proposal is unknown: it is repeated.
    JudgementUnclear(ServerName),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantorAction {
    /// Send this grant.
    Grant { to: ServerName, grant: Grant },
    /// Propose that this incarnation is dead. It gets no more grants (R4).
    Judge {
        server: ServerName,
        incarnation: Incarnation,
        /// The time since its last granted request.
        silent: Duration,
    },
    /// Request fencing of this incarnation. It gets no more grants (R4), and no takeover happens until the
    /// fencing is confirmed (R36).
    Fence {
        server: ServerName,
        incarnation: Incarnation,
        /// The time since its last granted request.
        silent: Duration,
    },
    /// Propose that the server has started on a new boot. The old incarnation's lease has expired, and it
    /// gets no more grants (R4, R5). Repeated until the registry has another incarnation.
    Admit {
        server: ServerName,
        /// The incarnation that has ended.
        old: Incarnation,
        /// Its successor.
        new: NewBoot,
    },
    /// Raise an alert: the server still renews its lease, so this boot is another machine's.
    ReportClone {
        server: ServerName,
        /// The clone's boot id.
        boot: BootId,
    },
    /// Propose that these lease bounds have expired (R9).
    ExpireBounds(BTreeMap<ServerName, Revision>),
}

/// The leader's lease table.
///
/// ```text
/// Idle --Elected--> Leading{table: every server holds a full lease, heard or not (R2)} --Deposed--> Idle
/// ```
#[derive(Clone, Debug)]
pub struct Grantor {
    timings: EffectiveTiming,
    bounds: Bounds,
    members: BTreeMap<ServerName, Incarnation>,
    fences: Fences,
    silent: BTreeSet<ServerName>,
    committed: VecDeque<(Timestamp, u64)>,
    leading: Option<LeaderTable>,
    worst_delay: Option<LateRenewal>,
}

#[derive(Clone, Debug)]
struct LeaderTable {
    term: Term,
    elected_at: Timestamp,
    confirmed: Option<Timestamp>,
    table: BTreeMap<ServerName, Slot>,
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
    /// The last node of another boot that asked to replace it.
    successor: Option<Successor>,
    /// When a successor's admission was last proposed. Grants stop at the first proposal.
    admission_proposed_at: Option<Timestamp>,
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
            members: BTreeMap::new(),
            fences: Fences::default(),
            silent: BTreeSet::new(),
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
        slots
            .filter(|slot| slot.last_granted.is_none())
            .for_each(|slot| slot.expires_at = slot.expires_at + longer);
        self.timings = times;
    }

    /// Takes the lease bounds from the registry: before [`GrantorEvent::Elected`], and after each change.
    pub fn set_bounds(&mut self, registry: &State, now: Timestamp) {
        self.bounds.update(registry, now);
    }

    /// Takes the worst renewal delay since the last call.
    pub fn latest(&mut self) -> Option<LateRenewal> {
        self.worst_delay.take()
    }

    /// The term in which this server leads and may decide (R3).
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        self.leading.as_ref().map(|leading| leading.term)
    }

    /// The servers that can be given a group: those whose lease was renewed within `max_age`.
    #[must_use]
    pub fn fit(&self, now: Timestamp, max_age: Duration) -> Vec<ServerName> {
        let Some(leading) = &self.leading else { return Vec::new() };
        leading
            .table
            .iter()
            .filter(|(server, slot)| {
                let may = slot.death_proposal.is_none() && !self.fences.withheld.contains(*server);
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
                    self.leading =
                        Some(LeaderTable { term, elected_at: now, confirmed: None, table: BTreeMap::new() });
                    self.bounds.on_elected(now);
                    self.fill_table(now);
                }
            }
            GrantorEvent::Deposed => self.leading = None,
            GrantorEvent::Confirmed { sent } => {
                if let Some(leading) = &mut self.leading
                    // A round from an earlier term as leader proves nothing for this one.
                    && sent >= leading.elected_at
                {
                    leading.confirmed = leading.confirmed.max(Some(sent));
                }
            }
            GrantorEvent::Members(members) => {
                self.members = members;
                self.fill_table(now);
            }
            GrantorEvent::Fences(fences) => self.set_fences(fences),
            GrantorEvent::Silent(silent) => self.silent = silent,
            GrantorEvent::Committed(index) => self.remember_commit(index, now),
            GrantorEvent::Asked { server, request, last_log } => {
                let clone = self.detect_clone(&server, &request, now);
                return clone.into_iter().chain(self.on_request(server, &request, last_log, now)).collect();
            }
            GrantorEvent::Booted { server, new } => self.on_booted(&server, new, now),
            GrantorEvent::Stopped { server, before } => return self.on_stopped(server, before, now),
            GrantorEvent::Youngest(sent) => self.shorten_inherited_leases(sent),
            GrantorEvent::Tick => {
                return self.declare_overdue_dead(now).into_iter().chain(self.expire_bounds(now)).collect();
            }
            GrantorEvent::JudgementRefused(server) => self.set_declared_dead(&server, None),
            // It may still be committed, so grants stay withheld.
            GrantorEvent::JudgementUnclear(server) => {
                self.set_declared_dead(&server, Some(DeathProposal::Unclear))
            }
        }
        Vec::new()
    }

    /// R2: a server that enters the table, heard or not, may hold a full lease from this moment.
    fn fill_table(&mut self, now: Timestamp) {
        let waited = LeaseBound::of(&self.timings.waited);
        let Some(leading) = &mut self.leading else { return };
        leading.table.retain(|server, _| self.members.contains_key(server));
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
                    successor: None,
                    admission_proposed_at: None,
                };
                leading.table.insert(server.clone(), slot);
            }
        }
    }

    /// A server that has been in the table since the election, without a grant, can only hold an earlier
    /// leader's lease.
    fn shorten_inherited_leases(&mut self, sent: Timestamp) {
        let waited = LeaseBound::of(&self.timings.waited);
        let Some(leading) = &mut self.leading else { return };
        for (server, slot) in &mut leading.table {
            if slot.entered_at == leading.elected_at && slot.last_granted.is_none() {
                slot.expires_at = slot.expires_at.min(sent + self.bounds.bound_for(server, waited).lease);
            }
        }
    }

    fn on_request(
        &mut self,
        server: ServerName,
        request: &Request,
        last_log: u64,
        now: Timestamp,
    ) -> Option<GrantorAction> {
        let behind = self.is_behind(request.applied, now);
        self.record_renewal_delay(&server, request, now);
        let leading = self.leading.as_mut()?;
        let slot = leading.table.get_mut(&server)?;
        // R5: only the incarnation that the registry knows. R4: not after it was declared dead.
        let other = slot.incarnation != request.incarnation && !planted::is(Planted::AnyIncarnation);
        let withheld = slot.death_proposal.is_some() || slot.admission_proposed_at.is_some();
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
        (slot.last_granted, slot.lease_start) = (Some(now), leading.confirmed);
        let grant = Grant { incarnation: request.incarnation, seq: request.seq, left, barrier: last_log };
        Some(GrantorAction::Grant { to: server, grant })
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

    /// Measures how late a request is. A lease counts from a round up to two heartbeats old, and the next
    /// request is due one heartbeat later. Unapplied entries delay the renewal too (R4). The applied index
    /// never goes back, so a request delayed by a link outage does not count as lag.
    fn record_renewal_delay(&mut self, server: &ServerName, request: &Request, now: Timestamp) {
        let slot = self.leading.as_mut().and_then(|leading| leading.table.get_mut(server));
        let is_renewal = |slot: &&mut Slot| slot.incarnation == request.incarnation && request.healthy;
        let Some(slot) = slot.filter(is_renewal).filter(|_| !self.fences.withheld.contains(server)) else {
            return;
        };
        slot.applied = slot.applied.max(request.applied);
        let Some(counted) = slot.lease_start else { return };
        let unapplied = self.committed.iter().find(|(_, index)| *index > slot.applied);
        let since = unapplied.map_or(counted, |(at, _)| counted.min(*at));
        let by = now.since(since).saturating_sub(self.timings.timing.beat * 3);
        if !by.is_zero() && self.worst_delay.as_ref().is_none_or(|late| late.by < by) {
            self.worst_delay = Some(LateRenewal { server: server.clone(), by });
        }
    }

    /// The next deadline of any server, if no more requests arrive.
    #[must_use]
    pub fn next_judgement(&self) -> Option<Timestamp> {
        self.deadlines().map(|(_, due)| due).min()
    }

    /// Each server's deadline. R4, R9: a server without a grant for the whole takeover wait has self-fenced.
    /// A server with fencing devices is fenced instead (R36), once its lease has expired and it is silent; a
    /// node that restarts within its lease is not fenced. Nor is a server that has rebooted: it is admitted
    /// after the takeover wait.
    fn deadlines(&self) -> impl Iterator<Item = (&ServerName, Timestamp)> {
        let (fences, table) = (&self.fences, self.leading.iter().flat_map(|leading| &leading.table));
        // Admissions go into the log first: a server that starts after all others are down starts the cluster, and
        // groups then wait for their home servers instead of failing over.
        let admitted = table.clone().filter_map(|(_, slot)| slot.admission_proposed_at).max();
        let earliest = admitted.map_or(Timestamp(0), |at| at + self.timings.timing.beat);
        table.filter_map(move |(server, slot)| {
            let grace = self.grace(server);
            if slot.rebooted().is_some() {
                let again = slot.admission_proposed_at.map(|at| at + self.timings.timing.lease);
                return Some((server, again.unwrap_or(slot.expires_at + grace)));
            }
            let due = if slot.death_proposal == Some(DeathProposal::Proposed) {
                return None;
            } else if !fences.guarded.contains(server) {
                slot.expires_at + grace
            } else if fences.suspended || fences.withheld.contains(server) {
                return None;
            } else if self.silent.contains(server) && fences.taking_part.contains(server) {
                slot.expires_at
            } else if slot.last_granted.is_none() {
                // It may still be booting after a cluster-wide power failure.
                (slot.expires_at + grace).max(slot.entered_at + fences.patience)
            } else {
                slot.expires_at + grace
            };
            Some((server, due.max(earliest)))
        })
    }

    /// How long a server may still act after its lease expires.
    fn grace(&self, server: &ServerName) -> Duration {
        let bound = self.bounds.bound_for(server, LeaseBound::of(&self.timings.waited));
        let mut grace = bound.grace();
        if planted::is(Planted::NoBudget) {
            grace = grace.saturating_sub(self.timings.waited.guard_budget);
        }
        if planted::is(Planted::NoMargin) {
            grace = grace.saturating_sub(bound.margin);
        }
        grace
    }

    fn declare_overdue_dead(&mut self, now: Timestamp) -> Vec<GrantorAction> {
        let due = self.deadlines().filter(|(_, due)| now >= *due);
        let due: BTreeSet<ServerName> = due.map(|(server, _)| server.clone()).collect();
        let Some(leading) = &mut self.leading else { return Vec::new() };
        let admits = due.iter().any(|server| leading.table.get(server).and_then(Slot::rebooted).is_some());
        let mut actions = Vec::new();
        for (server, slot) in leading.table.iter_mut().filter(|(server, _)| due.contains(*server)) {
            if let Some(new) = slot.rebooted().cloned() {
                slot.admission_proposed_at = Some(now);
                actions.push(GrantorAction::Admit { server: server.clone(), old: slot.incarnation, new });
            }
            if admits {
                continue;
            }
            let guarded = self.fences.guarded.contains(server);
            slot.death_proposal = Some(DeathProposal::Proposed); // in the same step: withheld before it is proposed
            let (server, incarnation) = (server.clone(), slot.incarnation);
            let silent = now.since(slot.last_granted.unwrap_or(slot.entered_at));
            actions.push(if guarded {
                GrantorAction::Fence { server, incarnation, silent }
            } else {
                GrantorAction::Judge { server, incarnation, silent }
            });
        }
        actions
    }

    /// R21: a later incarnation reports that everything of this one has stopped. Declares it dead, once.
    fn on_stopped(&mut self, server: ServerName, before: Incarnation, now: Timestamp) -> Vec<GrantorAction> {
        let leading = self.leading.as_mut();
        let slot = leading.and_then(|leading| leading.table.get_mut(&server));
        let Some(slot) = slot.filter(|slot| slot.incarnation < before && slot.death_proposal.is_none())
        else {
            return Vec::new();
        };
        slot.death_proposal = Some(DeathProposal::Proposed); // R4: withheld before it is proposed
        let incarnation = slot.incarnation;
        let silent = now.since(slot.last_granted.unwrap_or(slot.entered_at));
        vec![GrantorAction::Judge { server, incarnation, silent }]
    }

    /// Grants resume when a fencing was abandoned, or concerns another incarnation.
    fn set_fences(&mut self, fences: Fences) {
        let before = std::mem::replace(&mut self.fences, fences);
        let freed: Vec<_> = before.withheld.difference(&self.fences.withheld).cloned().collect();
        for server in freed {
            self.set_declared_dead(&server, None);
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
