//! Lost servers, and the gaps in their leases that servers report afterwards.
//!
//! A loss of the quorum cannot be recorded while it lasts. Afterwards it arrives in pieces and in any order: servers
//! are declared lost, register a new boot, and report their gaps. Pieces that are close in time join one incident.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Absence, Cause, FLAP_WINDOW, Incident, Outage, Phase, earlier,
    groups::{is_serving, is_wanted},
    later,
    local::{Gap, STAMP_INTERVAL},
    tracker::Tracker,
};
use crate::{
    config::{AtLeaseEnd, ResourceKind},
    ids::{GroupName, ServerName},
    leaving::quorum::may_have_shut_down,
    placement::survivors::lease_expiry_actions,
    reason::Reason,
    registry::{
        Command, Proposal, Shared, State,
        state::{GroupEntry, ServerMode},
    },
    time::WallTime,
};

/// Absences that are noticed within this time may have one cause.
const TOGETHER: Duration = Duration::from_secs(30);
/// The allowance for an election, and for the difference between clocks.
const SLACK: Duration = Duration::from_secs(5);
/// A lease may still expire this long after the link is back.
const RENEWAL_TIME: Duration = Duration::from_secs(1);

/// A server has stopped without being asked to.
pub(super) struct Loss {
    server: ServerName,
    /// Its last heartbeat, if the leader knows it.
    heard: Option<WallTime>,
    /// The groups that it owned.
    groups: Vec<GroupName>,
}

impl Loss {
    /// The loss that a proposal reveals, from the state before it is applied.
    pub(super) fn of(state: &State, proposal: &Proposal) -> Option<Self> {
        let heard = match proposal.reason {
            Some(Reason::LeaseRanOut { silent }) => Some(earlier(proposal.at, silent)),
            _ => None,
        };
        let server = match &proposal.command {
            Command::ServerGone { server, .. }
            | Command::RevokeGroups { server, .. }
            | Command::ServerFenced { server, .. } => server,
            Command::RequestFence { server, .. } | Command::ServerStopped { server, .. }
                if heard.is_some() =>
            {
                server
            }
            Command::ServerStarted { server, boot, .. }
                if state.presence(server)?.boot.as_ref().is_some_and(|before| before != boot) =>
            {
                server
            }
            _ => return None,
        };
        Self::of_server(state, server, heard)
            .filter(|_| !may_have_shut_down(state, server, heard, proposal.at))
    }

    /// `None` if the incarnation has ended already, or is shutting down: the last to stop has no quorum to say so.
    fn of_server(state: &State, server: &ServerName, heard: Option<WallTime>) -> Option<Self> {
        let presence = state.presence(server).filter(|presence| !presence.has_ended())?;
        let groups: Vec<GroupName> = state.owned_by(server).map(|(name, _)| name.clone()).collect();
        let has_left = presence.mode != ServerMode::Active && groups.is_empty();
        let is_planned = has_left || state.stops_with_cluster(server).is_some();
        (!is_planned).then(|| Self { server: server.clone(), heard, groups })
    }
}

/// Whether the expiry of its server's lease interrupts a group.
pub(super) fn needs_lease(state: &State, entry: &GroupEntry) -> bool {
    let actions = lease_expiry_actions(state, entry).unwrap_or_default();
    actions.is_empty() || actions.values().any(|action| *action != AtLeaseEnd::RunOn)
}

impl Absence {
    /// Whether its last heartbeat dates a crash better than the gap, which begins at the last time that the node saved.
    fn is_more_exact_than(&self, gap: &Gap) -> bool {
        gap.restarted && self.heard && self.since <= later(gap.since, STAMP_INTERVAL + SLACK)
    }

    /// Whether another absence that began at `since` has the same cause. Unless that time is `exact`, it may have
    /// begun earlier.
    fn coincides(&self, since: WallTime, exact: bool) -> bool {
        let noticed = self.lost.or(self.back).unwrap_or(self.since);
        later(noticed, TOGETHER) >= since
            && (!exact || self.back.is_none_or(|back| later(back, SLACK) >= since))
    }
}

impl Tracker<'_> {
    /// The incident that an absence continues: one of the same server, or of others at the same time.
    fn continued_by(&self, server: &ServerName, since: WallTime, exact: bool) -> Option<u64> {
        let is_recent = |absence: &Absence| absence.back.is_none_or(|back| later(back, FLAP_WINDOW) >= since);
        // The next loss of that server may be one of several, and has nothing to do with its link.
        let is_of_link =
            |incident: &Incident, absence: &Absence| !incident.cause.is_of_servers() && absence.gap.is_some();
        // An incident that has closed is continued only by one of its own servers.
        let is_unrelated =
            |incident: &Incident| !incident.servers.contains_key(server) && incident.is_closed(since, false);
        self.log
            .newest(|incident| incident.is_away(server))
            .or_else(|| {
                self.log.newest(|incident| {
                    incident.cause.is_of_servers()
                        && incident.servers.values().any(|absence| absence.coincides(since, exact))
                        && !is_unrelated(incident)
                })
            })
            .or_else(|| {
                self.log.newest(|incident| {
                    incident.servers.get(server).is_some_and(|it| is_recent(it) && !is_of_link(incident, it))
                })
            })
    }

    /// The incident of an absence. `cause` is that of a new one.
    fn incident_of_absence(
        &mut self,
        server: &ServerName,
        cause: Cause,
        since: WallTime,
        exact: bool,
    ) -> u64 {
        let is_drilled = self.state.is_drilled(server, None, self.now);
        match self.continued_by(server, since, exact) {
            Some(id) => self.unless_closed(id, since, is_drilled, cause, since),
            None => self.log.add(cause, since, self.now),
        }
    }

    pub(super) fn on_loss(&mut self, loss: &Loss) {
        let Loss { server, heard, .. } = loss;
        let since = heard.unwrap_or(self.now);
        let id = self.incident_of_absence(
            server,
            Cause::ServerLost { server: server.clone() },
            since,
            heard.is_some(),
        );
        self.add_loss(id, loss);
    }

    fn add_loss(&mut self, id: u64, Loss { server, heard, groups }: &Loss) {
        let now = self.now;
        let Some(incident) = self.log.get_mut(id) else { return };
        incident.note_fault(self.state.is_drilled(server, None, now));
        let mut since = heard.unwrap_or(now);
        let has_returned = incident
            .servers
            .get(server)
            .is_some_and(|absence| absence.gap.is_some() && absence.back.is_some());
        // Without a quorum it had no lease, whenever the new leader noticed its silence.
        if incident.cause == Cause::QuorumLost && !has_returned {
            let during =
                incident.servers.values().filter(|absence| absence.coincides(since, heard.is_some()));
            since = during.filter_map(|absence| absence.gap).max().map_or(since, |gap| gap.min(since));
        }
        incident.since = incident.since.min(since);
        if !incident.is_away(server) {
            let absence = Absence { since, lost: Some(now), back: None, gap: None, heard: heard.is_some() };
            incident.servers.insert(server.clone(), absence);
        }
        self.changed.insert(id);
        for group in groups {
            let ownership = self.state.groups.get(group).map(|entry| &entry.ownership.value);
            // R44: until its server is declared dead, it counts as running.
            let runs_on = ownership.is_some_and(|ownership| ownership.exempt && ownership.owner.is_some());
            if !runs_on && self.begin_outage(group, Some(server)) {
                self.join(id, group, since);
            }
        }
    }

    /// The final action takes the owner down, and its other groups move because of this failure.
    pub(super) fn on_final_action(&mut self, group: &GroupName) {
        let owner = self.state.groups.get(group).and_then(|entry| entry.ownership.value.owner.as_ref());
        let leaves =
            |owner: &&ServerName| self.state.presence(owner).is_some_and(|p| p.mode != ServerMode::Active);
        let Some(owner) = owner.filter(leaves) else { return };
        let (id, now) = (self.log.down.get(group).and_then(|outage| outage.incident), self.now);
        if let Some(incident) = id.and_then(|id| self.log.get_mut(id)) {
            let absence = Absence { since: now, lost: None, back: None, gap: None, heard: true };
            incident.servers.insert(owner.clone(), absence);
        }
    }

    pub(super) fn on_configured(&mut self, server: &ServerName) {
        if !self.state.servers.get(server).is_some_and(|entry| entry.config.value.role.runs_groups()) {
            self.on_back(server, self.now);
        }
    }

    /// Ends a server's absence, and the outages of the groups that have waited for it (R45).
    pub(super) fn on_back(&mut self, server: &ServerName, at: WallTime) {
        let away: Vec<u64> = self.log.all().filter(|one| one.is_away(server)).map(|one| one.id).collect();
        if away.is_empty() {
            return;
        }
        for id in away {
            if let Some(absence) = self.log.get_mut(id).and_then(|incident| incident.servers.get_mut(server))
            {
                absence.back = Some(at);
            }
            self.changed.insert(id);
        }
        let state = self.state;
        for (group, _) in state.owned_by(server).filter(|(_, entry)| is_serving(entry)) {
            if self.works(group) {
                self.end_outage(group, Some(Phase { at, server: server.clone() }));
            }
        }
    }

    pub(super) fn on_gap(&mut self, server: &ServerName, gap: &Gap) {
        let has = |incident: &Incident, fits: &dyn Fn(&Absence) -> bool| {
            incident.servers.get(server).is_some_and(fits)
        };
        if self.log.all().any(|incident| has(incident, &|absence| absence.gap == Some(gap.since))) {
            return; // a retry after a lost reply
        }
        let was_lost_in_it = |absence: &Absence| {
            absence.gap.is_none() && absence.lost.is_some_and(|lost| later(lost, SLACK) >= gap.since)
        };
        let lost_in = self.log.newest(|incident| has(incident, &was_lost_in_it));
        // A node that restarts on the same boot may be back before it is declared dead.
        let cause =
            if gap.restarted { Cause::ServerLost { server: server.clone() } } else { Cause::QuorumLost };
        let known = lost_in.or_else(|| self.link_failure_before(server, gap));
        let id = known.unwrap_or_else(|| self.incident_of_absence(server, cause, gap.since, true));
        if self.state.presence(server).is_some_and(|presence| presence.up) {
            self.on_back(server, gap.until);
        }
        let voters = self.state.servers.values().filter(|entry| entry.config.value.role.may_vote()).count();
        let Some(incident) = self.log.get_mut(id) else { return };
        if lost_in.is_none() && !incident.is_away(server) {
            incident.note_fault(self.state.is_drilled(server, None, self.now));
            let lost = gap.restarted.then_some(gap.until);
            let absence = Absence { since: gap.since, lost, back: Some(gap.until), gap: None, heard: true };
            incident.servers.insert(server.clone(), absence);
        }
        if let Some(absence) = incident.servers.get_mut(server) {
            absence.gap = Some(gap.since);
        }
        // A server that returned before this one's last heartbeat was not away at the same time.
        let own = incident.servers.get(server).filter(|absence| absence.is_more_exact_than(gap));
        let began = own.map_or(gap.since, |absence| absence.since.max(gap.since));
        let overlaps = |other: &&Absence| other.since <= gap.until && other.back.is_none_or(|at| at >= began);
        let absent = incident.servers.values().filter(overlaps).count();
        let had_no_quorum = lost_in.is_none() && !gap.restarted || absent > 1 && absent * 2 >= voters;
        if had_no_quorum && incident.cause.is_of_servers() {
            (incident.cause, incident.drill) = (Cause::QuorumLost, false);
        }
        self.changed.insert(id);
        self.backdate(id, (!had_no_quorum).then_some(server), gap);
        self.add_kept_groups(id, server, gap);
        self.add_moved_groups(id, server, gap);
    }

    /// The incident of an address that failed on a server just before its lease expired, as when both cables are pulled.
    fn link_failure_before(&self, server: &ServerName, gap: &Gap) -> Option<u64> {
        let is_of_link = |id: &u64| {
            let Some(Cause::ResourceFailed { group, resource, server: on, .. }) =
                self.log.get(*id).map(|it| &it.cause)
            else {
                return false;
            };
            let config = self.state.groups.get(group).and_then(|entry| entry.config.as_ref());
            let failed = config.and_then(|config| config.value.resources.get(resource));
            on == server && failed.is_some_and(|it| matches!(it.kind, ResourceKind::FloatingIp(_)))
        };
        let leads_to_gap = |outage: &&Outage| {
            (earlier(gap.since, TOGETHER)..=gap.since).contains(&outage.since)
                && outage.until.is_none_or(|until| later(until, RENEWAL_TIME) >= gap.since)
        };
        let mut failures = self.log.outages().rev().filter(leads_to_gap).filter_map(|outage| outage.incident);
        failures.find(is_of_link).filter(|_| !gap.restarted)
    }

    /// Moves the start of what was noticed only after a gap back to the gap's start: for one server, or for all.
    fn backdate(&mut self, id: u64, only: Option<&ServerName>, gap: &Gap) {
        let began = if gap.restarted { later(gap.since, STAMP_INTERVAL) } else { gap.since };
        let online = self.log.outages_of(id).filter_map(|outage| outage.online.clone());
        let online: Vec<Phase> = online.filter(|it| it.at > began).collect();
        let Some(incident) = self.log.get_mut(id) else { return };
        let mut moved = Vec::new();
        for (server, absence) in
            incident.servers.iter_mut().filter(|(name, _)| only.is_none_or(|only| only == *name))
        {
            let is_during = absence.since <= later(gap.until, TOGETHER) && absence.lost.is_some();
            // A server that has served again was lost a second time.
            let has_served = online.iter().any(|it| it.server == *server && it.at <= absence.since);
            if is_during && !has_served && absence.since > gap.since && !absence.is_more_exact_than(gap) {
                moved.push((server.clone(), absence.since));
                // Another server's report must not move it again.
                (absence.since, absence.heard) = (gap.since, true);
                incident.since = incident.since.min(gap.since);
            }
        }
        let is_moved = |outage: &Outage| {
            let began_with = |(server, since): &(ServerName, WallTime)| {
                outage.from.as_ref() == Some(server) && outage.since == *since
            };
            outage.incident == Some(id) && moved.iter().any(began_with)
        };
        let noticed = self.log.outages().filter(|outage| is_moved(outage)).map(|outage| outage.since).min();
        let Some(noticed) = noticed else { return };
        self.log.backdate_recurrence(id, gap.since, noticed);
        for outage in self.log.ended.iter_mut().chain(self.log.down.values_mut()).filter(|it| is_moved(it)) {
            outage.since = gap.since;
        }
        if let Some(incident) = self.log.get_mut(id).filter(|incident| incident.affected > 0) {
            incident.backdate(gap.since);
        }
    }

    /// Records the outages of the groups that a server has kept through a gap.
    fn add_kept_groups(&mut self, id: u64, server: &ServerName, gap: &Gap) {
        let state = self.state;
        // The latest time at which the gap can have begun.
        let began = match gap.restarted {
            true => later(gap.since, STAMP_INTERVAL).min(earlier(gap.until, Duration::from_secs(1))),
            false => gap.since,
        };
        let overlapping = self.log.ended.iter().enumerate().filter(|(_, outage)| outage.until > Some(began));
        // Of several, the first counts.
        let known: BTreeMap<GroupName, (usize, Shared<Outage>)> = overlapping
            .rev()
            .map(|(index, outage)| (outage.group.clone(), (index, outage.clone())))
            .collect();
        let kept = state.owned_by(server).filter_map(|(group, entry)| {
            let assigned = entry.ownership.value.assigned.as_ref()?.at;
            let was_interrupted = assigned <= began && is_wanted(entry) && needs_lease(state, entry);
            was_interrupted.then_some((group, entry, gap.since.max(assigned)))
        });
        let mut unrecorded = Vec::new();
        for (group, entry, since) in kept {
            match known.get(group) {
                Some((_, outage)) if outage.incident.is_some() => {}
                // The guard stopped some of its resources, and they have been started again.
                Some((index, _)) => self.log.join_ended(id, *index, since, self.interrupts(group, id)),
                None => unrecorded.push((group, is_serving(entry), since)),
            }
        }
        // Only now, because ending an outage shifts the indices.
        for (group, is_back, since) in unrecorded {
            self.begin_outage(group, Some(server));
            if let Some(outage) = self.log.down.get_mut(group).filter(|outage| outage.incident.is_none()) {
                outage.detected = Phase { at: since, server: server.clone() };
            }
            self.join(id, group, since);
            if is_back && !self.await_next_check(group) {
                self.end_outage(group, Some(Phase { at: gap.until, server: server.clone() }));
            }
        }
    }

    /// Records the outages of the groups that a restarted node found stopped, and has released before its report.
    fn add_moved_groups(&mut self, id: u64, server: &ServerName, gap: &Gap) {
        if !gap.restarted {
            return;
        }
        let follows_gap = |outage: &Outage| {
            outage.incident.is_none()
                && outage.from.as_ref() == Some(server)
                && (earlier(gap.until, RENEWAL_TIME)..=later(gap.until, SLACK)).contains(&outage.since)
        };
        let (mut back, mut moved) = (BTreeMap::new(), Vec::new());
        for (index, outage) in self.log.outages().enumerate() {
            // It may have come to the server after the saved time. If it has served there since the gap, it left as planned.
            let since =
                back.insert(&outage.group, outage.until).flatten().map_or(gap.since, |at| at.max(gap.since));
            if follows_gap(outage) && since < gap.until {
                moved.push((index, outage.group.clone(), since));
            }
        }
        for (index, group, since) in moved {
            match index < self.log.ended.len() {
                true => self.log.join_ended(id, index, since, self.interrupts(&group, id)),
                false => self.join(id, &group, since),
            }
        }
    }

    /// A forced recovery has ended every server of the `old` registry.
    pub(super) fn on_recovery(&mut self, old: &State) {
        let losses: Vec<Loss> =
            old.servers.keys().filter_map(|server| Loss::of_server(old, server, None)).collect();
        if !losses.is_empty() {
            let id = self.log.add(Cause::QuorumLost, self.now, self.now);
            losses.iter().for_each(|loss| self.add_loss(id, loss));
        }
    }
}
