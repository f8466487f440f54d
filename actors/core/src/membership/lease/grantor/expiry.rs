//! The leader's decisions about servers whose leases have expired.

use std::{collections::BTreeMap, time::Duration};

use super::{DeathProposal, Grantor, GrantorAction, Revocation, Slot};
use crate::{
    ids::{Incarnation, ServerName},
    membership::lease::takeover::Takeover,
    planted::{self, Planted},
    registry::lease_bounds::LeaseBound,
    time::Timestamp,
};

/// When a silent server is next considered.
struct Deadline {
    /// The end of its takeover wait, from which failover delays count.
    waited: Timestamp,
    due: Timestamp,
}

impl Grantor {
    /// The next deadline of any server, if no more requests arrive.
    #[must_use]
    pub fn next_judgement(&self) -> Option<Timestamp> {
        self.deadlines().map(|(_, deadline)| deadline.due).min()
    }

    /// Each server's deadline. R4, R9: a server without a grant for the whole takeover wait has self-fenced.
    /// A server with fencing devices is fenced instead (R36), once its lease has expired and it is silent; a
    /// node that restarts within its lease is not fenced. Nor is a server that has rebooted: it is admitted
    /// after the takeover wait.
    fn deadlines(&self) -> impl Iterator<Item = (&ServerName, Deadline)> {
        let (fences, table) = (&self.fences, self.leading.iter().flat_map(|leading| &leading.table));
        // Admissions go into the log first: a server that starts after all others are down starts the cluster, and
        // groups then wait for their home servers instead of failing over.
        let admitted = table.clone().filter_map(|(_, slot)| slot.admission_proposed_at).max();
        let earliest = admitted.map_or(Timestamp(0), |at| at + self.timings.timing.beat);
        table.filter_map(move |(server, slot)| {
            let grace = self.grace(server);
            if slot.rebooted().is_some() {
                let again = slot.admission_proposed_at.map(|at| at + self.timings.timing.lease);
                let waited = slot.expires_at + grace;
                return Some((server, Deadline { waited, due: again.unwrap_or(waited) }));
            }
            let waited = if slot.death_proposal == Some(DeathProposal::Proposed) {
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
            let again = slot.revocation.map(|revocation| revocation.proposed_at + self.timings.timing.lease);
            // Grants stay withheld until a proposal is settled, so nothing postpones its repetition.
            let again = again.or(slot.death_proposal.map(|_| waited));
            let due = again.unwrap_or_else(|| (waited + slot.delay).max(self.delays.not_before(server)));
            Some((server, Deadline { waited, due: due.max(earliest) }))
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

    /// Whether the others' silence may be the leader's own fault. A proposal made now could commit once they are back.
    fn lacks_quorum(&self, now: Timestamp) -> bool {
        let confirmed = self.leading.as_ref().and_then(|leading| leading.confirmed);
        self.delays.are_enabled() && confirmed.is_none_or(|at| now.since(at) > self.quorum_timeout())
    }

    pub(super) fn take_over_overdue(&mut self, now: Timestamp) -> Vec<GrantorAction> {
        let due = self.deadlines().filter(|(_, deadline)| now >= deadline.due && !self.lacks_quorum(now));
        let due: BTreeMap<ServerName, Duration> =
            due.map(|(server, deadline)| (server.clone(), now.since(deadline.waited))).collect();
        let mut postponed: BTreeMap<&ServerName, Takeover> = due
            .iter()
            .filter_map(|(server, overdue)| Some((server, self.postponed_fencing(server, *overdue, now)?)))
            .collect();
        let Some(leading) = &mut self.leading else { return Vec::new() };
        let admits = due.keys().any(|server| leading.table.get(server).and_then(Slot::rebooted).is_some());
        let mut actions = Vec::new();
        for (server, overdue) in due.clone() {
            let Some(slot) = leading.table.get_mut(&server) else { continue };
            let (incarnation, silent) =
                (slot.incarnation, now.since(slot.last_granted.unwrap_or(slot.entered_at)));
            if let Some(new) = slot.rebooted().cloned() {
                slot.admission_proposed_at = Some(now);
                actions.push(GrantorAction::Admit { server: server.clone(), old: incarnation, new });
            }
            if admits {
                continue;
            }
            // Grants are withheld in the same step, before anything is proposed.
            let is_condemned = slot.death_proposal.is_some();
            match if is_condemned {
                Takeover::Server
            } else {
                match self.delays.decide(&server, slot.revoked_at, overdue) {
                    Takeover::Server => postponed.remove(&server).unwrap_or(Takeover::Server),
                    step => step,
                }
            } {
                Takeover::WaitUntil(delay) if slot.revocation.is_none() => slot.delay = delay,
                Takeover::Server => {
                    slot.death_proposal = Some(DeathProposal::Proposed);
                    actions.push(match self.fences.guarded.contains(&server) {
                        true => GrantorAction::Fence { server, incarnation, silent },
                        false => GrantorAction::Judge { server, incarnation, silent },
                    });
                }
                // If nothing is due any more, an empty revocation voids the pending one.
                step @ (Takeover::WaitUntil(_) | Takeover::Revoke(_)) => {
                    let groups = if let Takeover::Revoke(groups) = step { groups } else { BTreeMap::new() };
                    let presence = self.delays.presence(&server);
                    slot.revoked_at = overdue;
                    slot.revocation = Some(Revocation { presence, proposed_at: now });
                    actions.push(GrantorAction::Revoke { server, incarnation, groups, presence, silent });
                }
            }
        }
        actions
    }

    /// R21: a later incarnation reports that everything of this one has stopped. Declares it dead, once.
    pub(super) fn on_stopped(
        &mut self,
        server: ServerName,
        before: Incarnation,
        now: Timestamp,
    ) -> Vec<GrantorAction> {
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
}
