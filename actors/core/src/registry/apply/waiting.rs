//! Applies missing prerequisites, items still held under an old configuration, and restarts of escalation.

use std::{collections::BTreeMap, net::IpAddr};

use super::Change;
use crate::{
    config::GroupConfig,
    ids::{Epoch, GroupName, ResourceName, ServerName},
    registry::{
        Key, Level, Refusal,
        waiting::{ExclusiveHoldings, PrerequisiteReport},
    },
};

impl Change<'_> {
    /// Resets the counters of every server, so that each is tried again, and counts the round.
    pub(super) fn restart_escalation(
        &mut self,
        group: &GroupName,
        epoch: Epoch,
        resource: &ResourceName,
    ) -> Result<(), Refusal> {
        self.owner_at(group, epoch)?;
        self.change_failures(group, |f| {
            f.counts.clear();
            *f.rounds.entry(resource.clone()).or_default() += 1;
        });
        self.clear_reported_failure(group);
        Ok(())
    }

    /// Clears the reported failure: the owner retries locally, and placement does nothing until it fails
    /// again.
    pub(super) fn clear_reported_failure(&mut self, group: &GroupName) {
        let report = self.state.groups.get(group).and_then(|entry| entry.report.as_ref());
        let Some(mut report) = report.map(|report| report.value.clone()) else { return };
        if report.failed.take().is_none() {
            return;
        }
        let item =
            self.updated_item(report, Key::Report(group.clone()), |s| s.groups.get(group)?.report.as_deref());
        if let Some(entry) = self.state.groups.get_mut(group) {
            entry.report = Some(item.into());
        }
    }

    pub(super) fn report_prerequisite(
        &mut self,
        group: &GroupName,
        epoch: Epoch,
        resource: &ResourceName,
        server: &ServerName,
        what: Option<&String>,
    ) -> Result<(), Refusal> {
        let ownership = &self.group(group)?.ownership.value;
        let current = ownership.epoch == epoch;
        let owner = ownership.owner.as_ref().filter(|_| current) == Some(server);
        let known = self.state.lacking.get(group).map(|item| &item.value);
        let known = known.filter(|known| known.epoch == epoch && known.resource == *resource).cloned();
        let mut report = match known {
            Some(known) => known,
            None if owner && what.is_none() => return Ok(()),
            None if owner => {
                PrerequisiteReport { epoch, resource: resource.clone(), servers: BTreeMap::new() }
            }
            // Other servers report only on what the owner lacks.
            None => return Err(Refusal::NotOwner { group: group.clone(), server: server.clone() }),
        };
        if owner && what.is_none() {
            report.servers.clear();
        } else {
            report.servers.insert(server.clone(), what.cloned());
        }
        self.set_prerequisite_report(group, report, current);
        Ok(())
    }

    /// After an epoch has ended, keeps only the servers that lack something, so that the group does not
    /// return to them.
    fn set_prerequisite_report(&mut self, group: &GroupName, mut report: PrerequisiteReport, current: bool) {
        if !current {
            report.servers.retain(|_, what| what.is_some());
        }
        let known = self.state.lacking.get(group);
        if known.is_some_and(|known| known.value == report) {
            return;
        }
        if report.servers.is_empty() {
            if self.state.lacking.remove(group).is_some() {
                self.touch(Key::Facts(group.clone()));
            }
            return;
        }
        let item = self.updated_item(report, Key::Facts(group.clone()), |s| s.lacking.get(group));
        self.state.lacking.insert(group.clone(), item);
    }

    /// The group has no owner any more, and holds nothing.
    pub(super) fn clear_held(&mut self, group: &GroupName) {
        if let Some(report) = self.state.lacking.get(group).map(|item| item.value.clone()) {
            self.set_prerequisite_report(group, report, false);
        }
        self.state.held.remove(group);
    }

    pub(super) fn give_up_addresses(
        &mut self,
        group: &GroupName,
        epoch: Epoch,
        addresses: &[IpAddr],
    ) -> Result<(), Refusal> {
        self.owner_at(group, epoch)?;
        let Some(held) = self.state.held.get_mut(group) else { return Ok(()) };
        held.addresses.retain(|address| !addresses.contains(address));
        if held.is_empty() {
            self.state.held.remove(group);
        }
        self.touch(Key::Facts(group.clone()));
        Ok(())
    }

    /// The configuration of a running group changes. Whatever the new one drops stays held until the group is
    /// released, or until its owner gives it up.
    pub(super) fn retain_held(&mut self, group: &GroupName, next: Option<&GroupConfig>) {
        if self.state.level() < Level::PATIENCE {
            return; // older members do not track this
        }
        let Some(entry) = self.state.groups.get(group) else { return };
        let owner = entry.ownership.value.owner.as_ref().or(self.state.retained_on(group));
        let (Some(owner), Some(config)) = (owner, &entry.config) else { return };
        let mut held = ExclusiveHoldings::of(&config.value, owner);
        if let Some(known) = self.state.held.get(group) {
            held = held.and(known.clone());
        }
        if let Some(next) = next {
            held = held.without(&ExclusiveHoldings::of(next, owner));
        }
        if held.is_empty() {
            self.state.held.remove(group);
        } else {
            self.state.held.insert(group.clone(), held);
        }
    }
}
