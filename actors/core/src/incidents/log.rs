//! The bounded store of incidents and outages.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{Cause, Incident, Outage, Phase, draft::Draft, later};
use crate::{
    events::EventLog,
    ids::{GroupName, MonitorName},
    registry::Shared,
    time::WallTime,
};

/// The incidents that are kept. Open ones are never discarded.
pub const INCIDENTS_LIMIT: usize = 200;
/// With this many open incidents, further failures share one. Lost servers still get their own.
pub const OPEN_LIMIT: usize = 50;
/// The finished outages that are kept.
pub const OUTAGES_LIMIT: usize = 1000;

/// Reports of one fault arrive within this time, so a reopening that soon is no flapping.
const SAME_EPISODE: Duration = Duration::from_secs(2);

/// The incidents of the cluster. The collections are shared, because the state is copied often.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incidents {
    /// The id of the newest incident.
    pub last: u64,
    pub kept: Shared<BTreeMap<u64, Shared<Incident>>>,
    /// The outages in progress, planned ones too.
    pub down: Shared<BTreeMap<GroupName, Shared<Outage>>>,
    /// The last [`OUTAGES_LIMIT`] finished outages, by number.
    pub ended: Shared<VecDeque<Shared<Outage>>>,
    /// The number of the newest finished outage.
    pub last_outage: u64,
    /// The incident of each kept alert that has one.
    pub alerts: Shared<BTreeMap<u64, u64>>,
    /// Failures that were counted before the owner reported the group as down.
    pub(crate) pending: Shared<BTreeMap<GroupName, PendingFailure>>,
    /// The instances in `down` whose incident does not count them, because their service goes on. Needs level 21.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) tolerated: BTreeSet<GroupName>,
    /// The health check that must pass to end a group's outage. Needs level 21.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) failed_checks: BTreeMap<GroupName, MonitorName>,
    /// See [`State::events`](crate::registry::State::events). Snapshots have stored it here since level 24.
    #[serde(default, skip_serializing_if = "EventLog::is_empty")]
    pub(crate) events: EventLog,
    /// Set while these incidents, and the alerts, include changes whose records the leader has not committed yet.
    /// Needs level 31.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) draft: Option<Draft>,
}

/// A failure that the group's next report turns into an outage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingFailure {
    pub(crate) cause: Cause,
    pub(super) since: WallTime,
    pub(super) counted: WallTime,
}

impl Incidents {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.last == 0
            && self.last_outage == 0
            && self.down.is_empty()
            && self.pending.is_empty()
            && self.events.is_empty()
            && self.draft.is_none()
    }

    #[must_use]
    pub fn get(&self, id: u64) -> Option<&Incident> {
        self.kept.get(&id).map(|incident| &**incident)
    }

    /// Oldest first.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Incident> {
        self.kept.values().map(|incident| &**incident)
    }

    pub fn open(&self) -> impl DoubleEndedIterator<Item = &Incident> {
        self.all().filter(|incident| incident.resolved.is_none())
    }

    /// The finished outages in their order, then those in progress.
    pub fn outages(&self) -> impl DoubleEndedIterator<Item = &Outage> {
        self.ended.iter().chain(self.down.values()).map(|outage| &**outage)
    }

    pub fn outages_of(&self, id: u64) -> impl Iterator<Item = &Outage> {
        self.outages().filter(move |outage| outage.incident == Some(id))
    }

    /// The incident that an alert is attached to.
    #[must_use]
    pub fn of_alert(&self, alert: u64) -> Option<u64> {
        self.alerts.get(&alert).copied()
    }

    pub(super) fn get_mut(&mut self, id: u64) -> Option<&mut Incident> {
        self.kept.get_mut(&id).map(|incident| &mut **incident)
    }

    pub(super) fn newest(&self, fits: impl Fn(&Incident) -> bool) -> Option<u64> {
        self.all().rev().find(|incident| fits(incident)).map(|incident| incident.id)
    }

    pub(super) fn add(&mut self, cause: Cause, since: WallTime, now: WallTime) -> u64 {
        let resolved = self.all().find(|incident| incident.resolved.is_some()).map(|incident| incident.id);
        if let Some(oldest) = resolved.filter(|_| self.kept.len() >= INCIDENTS_LIMIT) {
            self.kept.remove(&oldest);
        }
        self.last += 1;
        self.kept.insert(self.last, Incident::new(self.last, cause, since, now).into());
        self.last
    }

    /// Adds an incident for the recurrence of a closed one. It inherits the count, so that flapping stays quiet.
    pub(super) fn add_after(
        &mut self,
        earlier: u64,
        is_drilled: bool,
        (cause, since, now): (Cause, WallTime, WallTime),
    ) -> u64 {
        let is_real = |earlier: &&Incident| !is_drilled && !earlier.drill;
        let recurrences = self.get(earlier).filter(is_real).map_or(0, |it| it.reopened.saturating_add(1));
        let id = self.add(cause, since, now);
        if let Some(incident) = self.get_mut(id) {
            (incident.follows, incident.reopened, incident.earlier_recurrences) =
                (Some(earlier), recurrences, recurrences);
        }
        id
    }

    /// The incident of a group's failure: that of its last one, if that is recent, or a new one. It may be closed.
    pub(super) fn for_failure(&mut self, cause: Cause, since: WallTime, now: WallTime) -> u64 {
        let has_room = self.open().count() < OPEN_LIMIT;
        let same = self.newest(|incident| {
            incident.cause.is_same_failure(&cause)
                && (incident.resolved.is_none() || has_room && incident.is_recent(now))
        });
        match same {
            Some(id) => id,
            None if has_room => self.add(cause, since, now),
            None => self
                .newest(|incident| incident.cause == Cause::Many && incident.is_recent(now))
                .unwrap_or_else(|| self.add(Cause::Many, since, now)),
        }
    }

    /// Counts an outage that now belongs to an incident. It must not be stored as part of it yet.
    fn count(&mut self, id: u64, group: &GroupName, since: WallTime) {
        let Some(incident) = self.get(id) else { return };
        let may_be_unnamed = incident.affected as usize > incident.groups.len() && incident.last.is_some();
        let is_known = incident.groups.contains(group)
            || may_be_unnamed && self.ended.iter().any(|old| old.incident == Some(id) && old.group == *group);
        let Some(incident) = self.get_mut(id) else { return };
        if !is_known {
            incident.add_group(group);
        }
        incident.begin_outage(since);
    }

    /// Makes the outage in progress part of an incident. Unless it `interrupts` a service, it is tolerated.
    pub(super) fn join(&mut self, id: u64, group: &GroupName, since: WallTime, interrupts: bool) {
        let Some(outage) = self.down.get_mut(group) else { return };
        (outage.incident, outage.since) = (Some(id), since);
        if interrupts {
            return self.count(id, group, since);
        }
        self.tolerated.insert(group.clone());
        if let Some(incident) = self.get_mut(id) {
            incident.tolerated += 1;
        }
    }

    fn incident_mut(&mut self, group: &GroupName) -> Option<&mut Incident> {
        self.get_mut(self.down.get(group)?.incident?)
    }

    /// Another instance serves again.
    pub(super) fn tolerate(&mut self, group: &GroupName, now: WallTime) {
        let Some(incident) = self.incident_mut(group) else { return };
        (incident.down, incident.tolerated) = (incident.down.saturating_sub(1), incident.tolerated + 1);
        incident.last_up = incident.last_up.max(now);
        self.tolerated.insert(group.clone());
    }

    /// The last other instance has stopped.
    pub(super) fn stop_tolerating(&mut self, group: &GroupName, now: WallTime) {
        let Some(incident) = self.incident_mut(group) else { return };
        incident.tolerated = incident.tolerated.saturating_sub(1);
        let id = incident.id;
        self.tolerated.remove(group);
        self.count(id, group, now);
    }

    /// Makes a finished outage part of an incident.
    pub(super) fn join_ended(&mut self, id: u64, index: usize, since: WallTime, interrupts: bool) {
        let Some(group) = self.ended.get(index).map(|outage| outage.group.clone()) else { return };
        if interrupts {
            self.count(id, &group, since);
        }
        let Some(outage) = self.ended.get_mut(index) else { return };
        (outage.incident, outage.since) = (Some(id), since);
        let outage = outage.clone();
        if let Some(incident) = self.get_mut(id).filter(|_| interrupts) {
            incident.end_outage(&outage);
        }
    }

    /// An outage that was `noticed` at one time had begun at `since`, so the services worked for less time before it.
    pub(super) fn backdate_recurrence(&mut self, id: u64, since: WallTime, noticed: WallTime) {
        let Some(incident) = self.get(id) else { return };
        let earlier =
            self.outages_of(id).filter(|it| it.since < noticed && incident.groups.contains(&it.group));
        let Some(recovered) = earlier.map(|outage| outage.until.unwrap_or(noticed)).max() else { return };
        if let Some(incident) = self.get_mut(id) {
            incident.up_ms = incident.up_ms.saturating_sub(noticed.0.saturating_sub(recovered.max(since).0));
        }
    }

    /// Ends a group's outage, and returns its incident. Without `online`, the group is no longer wanted.
    pub(super) fn end(&mut self, group: &GroupName, online: Option<Phase>, now: WallTime) -> Option<u64> {
        self.down.get(group)?;
        let mut outage = self.down.remove(group)?;
        self.last_outage += 1;
        outage.number = self.last_outage;
        outage.until = Some(online.as_ref().map_or(now, |online| online.at));
        // A check that has passed there already counts from now.
        let checked_on = outage.checked.take().map(|checked| checked.server);
        outage.checked = online.clone().filter(|online| checked_on.as_ref() == Some(&online.server));
        // From level 26 on, an outage that has waited for a check knows when its group had started.
        let started = outage.online.take();
        outage.online =
            online.map(|online| started.filter(|it| it.server == online.server).unwrap_or(online));
        let id = outage.incident;
        self.failed_checks.remove(group);
        match (self.tolerated.remove(group), id.and_then(|id| self.get_mut(id))) {
            (true, Some(incident)) => incident.tolerated = incident.tolerated.saturating_sub(1),
            (false, Some(incident)) => incident.end_outage(&outage),
            (_, None) => {}
        }
        if self.ended.len() >= OUTAGES_LIMIT {
            self.ended.pop_front();
        }
        self.ended.push_back(outage);
        id
    }

    /// Resolves or reopens an incident that has changed.
    pub(super) fn update_status(&mut self, id: u64, now: WallTime) {
        let Some(incident) = self.get_mut(id) else { return };
        if incident.down == 0
            && incident.tolerated == 0
            && incident.servers.values().all(|absence| absence.back.is_some())
        {
            // A fault that is recorded only after its end moves the resolution on.
            let ends = incident.servers.values().filter_map(|absence| absence.back);
            incident.resolved =
                Some(ends.fold(incident.resolved.unwrap_or(now).max(incident.last_up), WallTime::max));
        } else if incident.resolved.take().is_some_and(|at| later(at, SAME_EPISODE) < now) {
            incident.reopened = incident.reopened.saturating_add(1);
        }
    }

    pub(super) fn rename(&mut self, old: &GroupName, new: &GroupName) {
        if let Some(outage) = self.down.remove(old) {
            self.down.insert(new.clone(), outage);
        }
        if let Some(monitor) = self.failed_checks.remove(old) {
            self.failed_checks.insert(new.clone(), monitor);
        }
        self.pending.remove(old);
        for outage in
            self.ended.iter_mut().chain(self.down.values_mut()).filter(|outage| outage.group == *old)
        {
            outage.group = new.clone();
        }
        for incident in self.kept.values_mut().map(|incident| &mut **incident) {
            let failed = match &mut incident.cause {
                Cause::ResourceFailed { group, .. }
                | Cause::CheckFailed { group, .. }
                | Cause::RuleUnmet { group, .. } => Some(group),
                Cause::ServerLost { .. } | Cause::QuorumLost | Cause::Many => None,
            };
            for group in incident.groups.iter_mut().chain(failed).filter(|group| **group == *old) {
                *group = new.clone();
            }
        }
    }
}
