//! The grantor's side of the lease: the table on the Raft leader.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use super::{Grant, Request, bounds::Bounds};
use crate::{
    ids::{BootId, Incarnation, Revision, ServerName, Term},
    membership::{boot::NewBoot, fencing::Fences, knob::Late, times::Present},
    planted::{self, Planted},
    registry::{State, lease_bounds::LeaseBound},
    time::Timestamp,
    timing::Timing,
};

/// What happens to a grantor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantorEvent {
    /// This server leads, and an entry of its own term has been applied (R3).
    Elected(Term),
    /// It leads no more.
    Deposed,
    /// A quorum answered the round that was sent then (R1).
    Confirmed {
        /// When the round was sent.
        sent: Timestamp,
    },
    /// The incarnations that the registry has as up (R5).
    Members(BTreeMap<ServerName, Incarnation>),
    /// What the registry says of fencing.
    Fences(Fences),
    /// The servers that were heard before and are heard on no path now.
    Silent(BTreeSet<ServerName>),
    /// The log is committed up to here.
    Committed(u64),
    /// A server asks.
    Asked {
        /// Who.
        server: ServerName,
        /// What.
        request: Request,
        /// The leader's last log entry at this moment (R4).
        last_log: u64,
    },
    /// A server says, over a path that carries no lease, that nothing runs any more of what its
    /// incarnations before this one had started, and that its guard holds no lease (R21).
    Stopped {
        /// Who.
        server: ServerName,
        /// Its present incarnation.
        before: Incarnation,
    },
    /// A node asks for the place of a server that the registry has up on another boot (R5). It repeats that until
    /// it is admitted.
    Booted {
        /// Which server.
        server: ServerName,
        /// The node that asks.
        new: NewBoot,
    },
    /// R2a: no round of a leader before this one was sent after that, as a quorum of the voters says.
    Youngest(Timestamp),
    /// Time to look for servers whose lease has ended.
    Tick,
    /// A judgement was refused by the registry: it has no effect.
    JudgementRefused(ServerName),
    /// It is not known what became of a judgement: it is repeated.
    JudgementUnclear(ServerName),
}

/// What a grantor does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantorAction {
    /// Send this grant.
    Grant {
        /// To whom.
        to: ServerName,
        /// What.
        grant: Grant,
    },
    /// Propose that this incarnation is gone. From here on it is granted nothing (R4).
    Judge {
        /// Which server.
        server: ServerName,
        /// Which incarnation.
        incarnation: Incarnation,
        /// How long it has sent no request that could be granted.
        silent: Duration,
    },
    /// Ask for this incarnation to be fenced. From here on it is granted nothing (R4), and nobody
    /// takes over from it before that is confirmed (R36).
    Fence {
        /// Which server.
        server: ServerName,
        /// Which incarnation.
        incarnation: Incarnation,
        /// How long it has sent no request that could be granted.
        silent: Duration,
    },
    /// Propose that the server has started on a new boot: the lease of the old incarnation has run out, and it is
    /// granted nothing from here on (R4, R5). Repeated until the registry has another incarnation.
    Admit {
        /// Which server.
        server: ServerName,
        /// The incarnation that has ended.
        old: Incarnation,
        /// Its successor.
        new: NewBoot,
    },
    /// Raise an alert: the server still asks for its lease, so this boot is another machine's.
    ReportClone {
        /// Which server.
        server: ServerName,
        /// The clone's boot id.
        boot: BootId,
    },
    /// Propose that these lease bounds have expired (R9).
    ExpireBounds(BTreeMap<ServerName, Revision>),
}

/// The leases that a leader has given out.
///
/// ```text
/// Idle --Elected--> Leading{table: every server holds a full lease, heard or not (R2)} --Deposed--> Idle
/// ```
#[derive(Clone, Debug)]
pub struct Grantor {
    times: Present,
    bounds: Bounds,
    members: BTreeMap<ServerName, Incarnation>,
    fences: Fences,
    silent: BTreeSet<ServerName>,
    committed: VecDeque<(Timestamp, u64)>,
    leading: Option<Leading>,
    late: Option<Late>,
}

#[derive(Clone, Debug)]
struct Leading {
    term: Term,
    born: Timestamp,
    confirmed: Option<Timestamp>,
    table: BTreeMap<ServerName, Slot>,
}

#[derive(Clone, Debug)]
struct Slot {
    incarnation: Incarnation,
    /// Its lease may last until then.
    until: Timestamp,
    /// When it entered the table.
    entered: Timestamp,
    /// Its last request that was granted.
    heard: Option<Timestamp>,
    /// What that lease counts from: the round that a quorum had answered last.
    counted: Option<Timestamp>,
    /// The most that it has said to have applied.
    applied: u64,
    /// It has been judged: granted nothing more.
    judged: Option<Judged>,
    /// The node of another boot that asked last for this server's place.
    successor: Option<Successor>,
    /// When the admission of a successor was proposed last. Nothing is granted after the first time.
    admitted: Option<Timestamp>,
}

#[derive(Clone, Debug)]
struct Successor {
    new: NewBoot,
    /// When this boot asked first.
    since: Timestamp,
    /// The old incarnation was heard long after that.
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
enum Judged {
    /// The judgement is on its way.
    Proposed,
    /// It is not known what became of it: propose it again.
    Unclear,
}

impl Grantor {
    /// A grantor that does not lead yet.
    #[must_use]
    pub fn new(timing: Timing) -> Self {
        Self {
            times: Present::settled(timing),
            bounds: Bounds::default(),
            members: BTreeMap::new(),
            fences: Fences::default(),
            silent: BTreeSet::new(),
            committed: VecDeque::new(),
            leading: None,
            late: None,
        }
    }

    /// New times, from a new configuration.
    pub fn set_times(&mut self, times: Present) {
        // The leader before may have known of longer leases first.
        let longer = times.waited.lease.saturating_sub(self.times.waited.lease);
        let slots = self.leading.iter_mut().flat_map(|leading| leading.table.values_mut());
        slots.filter(|slot| slot.heard.is_none()).for_each(|slot| slot.until = slot.until + longer);
        self.times = times;
    }

    /// Takes the lease bounds from the registry: before [`GrantorEvent::Elected`], and after each change.
    pub fn set_bounds(&mut self, registry: &State, now: Timestamp) {
        self.bounds.follow(registry, now);
    }

    /// The latest renewal since this was asked last.
    pub fn latest(&mut self) -> Option<Late> {
        self.late.take()
    }

    /// The term in which this server leads and may decide (R3).
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        self.leading.as_ref().map(|leading| leading.term)
    }

    /// Servers whose lease is being renewed now: fit to be given a group. A server that has
    /// missed `patience` is not.
    #[must_use]
    pub fn fit(&self, now: Timestamp, patience: Duration) -> Vec<ServerName> {
        let Some(leading) = &self.leading else { return Vec::new() };
        leading
            .table
            .iter()
            .filter(|(server, slot)| {
                let may = slot.judged.is_none() && !self.fences.withheld.contains(*server);
                may && slot.heard.is_some_and(|heard| now.since(heard) <= patience)
            })
            .map(|(server, _)| server.clone())
            .collect()
    }

    /// The last moment of a lease that a server may hold which is granted nothing more; `None` where it
    /// is, or where this server does not lead.
    #[must_use]
    pub fn withheld_until(&self, server: &ServerName) -> Option<Timestamp> {
        let slot = self.leading.as_ref()?.table.get(server)?;
        self.fences.withheld.contains(server).then_some(slot.until)
    }

    /// Takes one event.
    pub fn on(&mut self, event: GrantorEvent, now: Timestamp) -> Vec<GrantorAction> {
        match event {
            GrantorEvent::Elected(term) => {
                if self.term() != Some(term) {
                    self.leading = Some(Leading { term, born: now, confirmed: None, table: BTreeMap::new() });
                    self.bounds.elected(now);
                    self.fill_table(now);
                }
            }
            GrantorEvent::Deposed => self.leading = None,
            GrantorEvent::Confirmed { sent } => {
                if let Some(leading) = &mut self.leading
                    // A round of an earlier leadership says nothing about this one.
                    && sent >= leading.born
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
                let clone = self.find_clone(&server, &request, now);
                return clone.into_iter().chain(self.asked(server, &request, last_log, now)).collect();
            }
            GrantorEvent::Booted { server, new } => self.booted(&server, new, now),
            GrantorEvent::Stopped { server, before } => return self.stopped(server, before, now),
            GrantorEvent::Youngest(sent) => self.wait_no_longer(sent),
            GrantorEvent::Tick => {
                return self.judge(now).into_iter().chain(self.expire_bounds(now)).collect();
            }
            GrantorEvent::JudgementRefused(server) => self.set_judged(&server, None),
            // It may still be committed, so the grants stay withheld.
            GrantorEvent::JudgementUnclear(server) => self.set_judged(&server, Some(Judged::Unclear)),
        }
        Vec::new()
    }

    /// R2: a server that enters the table, heard or not, may hold a full lease from this moment.
    fn fill_table(&mut self, now: Timestamp) {
        let waited = LeaseBound::of(&self.times.waited);
        let Some(leading) = &mut self.leading else { return };
        leading.table.retain(|server, _| self.members.contains_key(server));
        for (server, incarnation) in &self.members {
            let known = leading.table.get(server).is_some_and(|slot| slot.incarnation == *incarnation);
            if !known {
                // A new life of a server that was in the table: the old one's lease still counts.
                let old = leading.table.get(server).map_or(now, |slot| slot.until);
                let lease = self.bounds.of(server, waited).lease;
                let until = if planted::is(Planted::EmptyTable) { old } else { old.max(now + lease) };
                let (incarnation, entered) = (*incarnation, now);
                let slot = Slot {
                    incarnation,
                    until,
                    entered,
                    heard: None,
                    counted: None,
                    applied: 0,
                    judged: None,
                    successor: None,
                    admitted: None,
                };
                leading.table.insert(server.clone(), slot);
            }
        }
    }

    /// Who was in the table from the start, and was granted nothing since, has a lease of an older leader.
    fn wait_no_longer(&mut self, sent: Timestamp) {
        let waited = LeaseBound::of(&self.times.waited);
        let Some(leading) = &mut self.leading else { return };
        for (server, slot) in &mut leading.table {
            if slot.entered == leading.born && slot.heard.is_none() {
                slot.until = slot.until.min(sent + self.bounds.of(server, waited).lease);
            }
        }
    }

    fn asked(
        &mut self,
        server: ServerName,
        request: &Request,
        last_log: u64,
        now: Timestamp,
    ) -> Option<GrantorAction> {
        let behind = self.is_behind(request.applied, now);
        self.note_late(&server, request, now);
        let leading = self.leading.as_mut()?;
        let slot = leading.table.get_mut(&server)?;
        // R5: only the incarnation that the registry knows. R4: not once it has been judged.
        let other = slot.incarnation != request.incarnation && !planted::is(Planted::AnyIncarnation);
        let withheld = slot.judged.is_some() || slot.admitted.is_some();
        if other || withheld && !planted::is(Planted::NotWithheld) {
            return None;
        }
        // The same while the registry says that it shall be fenced, whoever asked for that.
        if self.fences.withheld.contains(&server) {
            return None;
        }
        // R8: a half-hung node must not keep its lease.
        let half_hung = !request.healthy && !planted::is(Planted::Unhealthy);
        if half_hung || behind && !planted::is(Planted::Behind) {
            return None;
        }
        // R1: what is left of the round that a quorum answered last.
        let age = match leading.confirmed? {
            _ if planted::is(Planted::LeaseFromGrant) => Duration::ZERO,
            confirmed => now.since(confirmed),
        };
        let lease = self.bounds.grant(&server, self.times.granted, now);
        let left = lease.checked_sub(age).filter(|left| !left.is_zero())?;
        slot.until = slot.until.max(now + left);
        (slot.heard, slot.counted) = (Some(now), leading.confirmed);
        let grant = Grant { incarnation: request.incarnation, seq: request.seq, left, barrier: last_log };
        Some(GrantorAction::Grant { to: server, grant })
    }

    fn booted(&mut self, server: &ServerName, new: NewBoot, now: Timestamp) {
        let Some(slot) = self.leading.as_mut().and_then(|leading| leading.table.get_mut(server)) else {
            return;
        };
        match &mut slot.successor {
            Some(known) if known.new.boot == new.boot => known.new = new,
            other => *other = Some(Successor { new, since: now, is_clone: false }),
        }
    }

    /// R5: a machine that has rebooted sends no requests of its old incarnation. Half a lease allows for those that
    /// were on their way.
    fn find_clone(
        &mut self,
        server: &ServerName,
        request: &Request,
        now: Timestamp,
    ) -> Option<GrantorAction> {
        let slot = self.leading.as_mut()?.table.get_mut(server)?;
        let successor = slot.successor.as_mut().filter(|successor| !successor.is_clone)?;
        let late = now.since(successor.since) > self.times.timing.lease / 2;
        successor.is_clone = late && request.incarnation == slot.incarnation;
        let boot = &successor.new.boot;
        successor.is_clone.then(|| GrantorAction::ReportClone { server: server.clone(), boot: boot.clone() })
    }

    fn expire_bounds(&mut self, now: Timestamp) -> Option<GrantorAction> {
        self.leading.as_ref()?;
        let expired = self.bounds.expired(now);
        (!expired.is_empty()).then_some(GrantorAction::ExpireBounds(expired))
    }

    /// How much later than planned a server asks: a lease counts from a round that is up to two beats old, and the
    /// next request comes a beat after the last. What it has not applied yet keeps it from the lease as well (R4). A request
    /// that a cut cable has held back says less of that than is known already.
    fn note_late(&mut self, server: &ServerName, request: &Request, now: Timestamp) {
        let slot = self.leading.as_mut().and_then(|leading| leading.table.get_mut(server));
        let asks = |slot: &&mut Slot| slot.incarnation == request.incarnation && request.healthy;
        let Some(slot) = slot.filter(asks).filter(|_| !self.fences.withheld.contains(server)) else { return };
        slot.applied = slot.applied.max(request.applied);
        let Some(counted) = slot.counted else { return };
        let unapplied = self.committed.iter().find(|(_, index)| *index > slot.applied);
        let since = unapplied.map_or(counted, |(at, _)| counted.min(*at));
        let by = now.since(since).saturating_sub(self.times.timing.beat * 3);
        if !by.is_zero() && self.late.as_ref().is_none_or(|late| late.by < by) {
            self.late = Some(Late { server: server.clone(), by });
        }
    }

    /// When the next server is to be judged, if nothing more is heard.
    #[must_use]
    pub fn next_judgement(&self) -> Option<Timestamp> {
        self.judgements().map(|(_, due)| due).min()
    }

    /// R4, R9: who was granted nothing for the whole takeover wait has stopped by itself. One that has
    /// fencing devices is fenced instead (R36), as soon as its lease has run out and it is silent: a
    /// node that restarts within its lease is not shot. Nor is one that has rebooted: it is admitted after the same wait.
    fn judgements(&self) -> impl Iterator<Item = (&ServerName, Timestamp)> {
        let (fences, table) = (&self.fences, self.leading.iter().flat_map(|leading| &leading.table));
        // Admissions go into the log first: a server that starts after all others are down starts the cluster, and
        // groups then wait for their home servers instead of failing over.
        let admitted = table.clone().filter_map(|(_, slot)| slot.admitted).max();
        let earliest = admitted.map_or(Timestamp(0), |at| at + self.times.timing.beat);
        table.filter_map(move |(server, slot)| {
            let grace = self.grace(server);
            if slot.rebooted().is_some() {
                let again = slot.admitted.map(|at| at + self.times.timing.lease);
                return Some((server, again.unwrap_or(slot.until + grace)));
            }
            let due = if slot.judged == Some(Judged::Proposed) {
                return None;
            } else if !fences.guarded.contains(server) {
                slot.until + grace
            } else if fences.suspended || fences.withheld.contains(server) {
                return None;
            } else if self.silent.contains(server) && fences.taking_part.contains(server) {
                slot.until
            } else if slot.heard.is_none() {
                // It may still be booting, with all others, after a power failure.
                (slot.until + grace).max(slot.entered + fences.patience)
            } else {
                slot.until + grace
            };
            Some((server, due.max(earliest)))
        })
    }

    /// How long a server may still act after the end of its lease.
    fn grace(&self, server: &ServerName) -> Duration {
        let bound = self.bounds.of(server, LeaseBound::of(&self.times.waited));
        let mut grace = bound.grace();
        if planted::is(Planted::NoBudget) {
            grace = grace.saturating_sub(self.times.waited.guard_budget);
        }
        if planted::is(Planted::NoMargin) {
            grace = grace.saturating_sub(bound.margin);
        }
        grace
    }

    fn judge(&mut self, now: Timestamp) -> Vec<GrantorAction> {
        let due = self.judgements().filter(|(_, due)| now >= *due);
        let due: BTreeSet<ServerName> = due.map(|(server, _)| server.clone()).collect();
        let Some(leading) = &mut self.leading else { return Vec::new() };
        let admits = due.iter().any(|server| leading.table.get(server).and_then(Slot::rebooted).is_some());
        let mut judged = Vec::new();
        for (server, slot) in leading.table.iter_mut().filter(|(server, _)| due.contains(*server)) {
            if let Some(new) = slot.rebooted().cloned() {
                slot.admitted = Some(now);
                judged.push(GrantorAction::Admit { server: server.clone(), old: slot.incarnation, new });
            }
            if admits {
                continue;
            }
            let guarded = self.fences.guarded.contains(server);
            slot.judged = Some(Judged::Proposed); // in the same step: withheld before it is proposed
            let (server, incarnation) = (server.clone(), slot.incarnation);
            let silent = now.since(slot.heard.unwrap_or(slot.entered));
            judged.push(if guarded {
                GrantorAction::Fence { server, incarnation, silent }
            } else {
                GrantorAction::Judge { server, incarnation, silent }
            });
        }
        judged
    }

    /// R21: a later life of the server says that nothing runs any more of this one. Judged once.
    fn stopped(&mut self, server: ServerName, before: Incarnation, now: Timestamp) -> Vec<GrantorAction> {
        let leading = self.leading.as_mut();
        let slot = leading.and_then(|leading| leading.table.get_mut(&server));
        let Some(slot) = slot.filter(|slot| slot.incarnation < before && slot.judged.is_none()) else {
            return Vec::new();
        };
        slot.judged = Some(Judged::Proposed); // R4: withheld before it is proposed
        let incarnation = slot.incarnation;
        let silent = now.since(slot.heard.unwrap_or(slot.entered));
        vec![GrantorAction::Judge { server, incarnation, silent }]
    }

    /// A fencing that was given up, or of another life, withholds nothing any more.
    fn set_fences(&mut self, fences: Fences) {
        let before = std::mem::replace(&mut self.fences, fences);
        let freed: Vec<_> = before.withheld.difference(&self.fences.withheld).cloned().collect();
        for server in freed {
            self.set_judged(&server, None);
        }
    }

    fn set_judged(&mut self, server: &ServerName, judged: Option<Judged>) {
        if let Some(slot) = self.leading.as_mut().and_then(|leading| leading.table.get_mut(server)) {
            slot.judged = judged;
        }
    }

    fn remember_commit(&mut self, index: u64, now: Timestamp) {
        if self.committed.back().is_none_or(|(_, last)| index > *last) {
            self.committed.push_back((now, index));
        }
        // The newest entry older than a lease is what everybody must have applied.
        while self.committed.get(1).is_some_and(|(at, _)| now.since(*at) > self.times.timing.lease) {
            self.committed.pop_front();
        }
    }

    fn is_behind(&self, applied: u64, now: Timestamp) -> bool {
        self.committed
            .iter()
            .take_while(|(at, _)| now.since(*at) > self.times.timing.lease)
            .last()
            .is_some_and(|(_, index)| applied < *index)
    }
}
