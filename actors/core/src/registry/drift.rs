//! Drift: differences between the registry and what really runs, as each server reports them. Needs level 14.

use std::{collections::BTreeMap, fmt};

pub use super::state::drift::{Drift, DriftReport, DriftUpdate};
use super::{
    Command, Level, State,
    fencing::FencingState,
    state::{GroupEntry, ResourceState},
};
use crate::{
    group::foreign_mounts::scanned_disk,
    ids::{GroupName, ResourceName, ServerName},
    internal::added_state::Entry,
    types::{DISK, relies_on_watchdog},
};

/// One finding. Its text is stored in alerts, so every version must give the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DriftFinding<'a> {
    pub server: &'a ServerName,
    pub group: &'a GroupName,
    pub resource: &'a ResourceName,
    pub drift: Drift,
}

impl fmt::Display for DriftFinding<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { server, group, resource, drift } = self;
        match drift {
            Drift::Stray => write!(f, "{resource} runs on {server}, which does not own {group}"),
            Drift::PossibleStray => {
                write!(f, "the check of {resource} also succeeds on {server}, which does not own {group}")
            }
            Drift::Unconfined => write!(f, "{resource} runs on {server} outside Tasuki's control"),
            Drift::NoProcess => write!(f, "{resource} was started on {server}, but has no process"),
        }
    }
}

/// A resource's state as the group's current owner has reported it.
pub(crate) fn reported_state(entry: &GroupEntry, resource: &ResourceName) -> Option<ResourceState> {
    let (ownership, report) = (&entry.ownership.value, &entry.report.as_ref()?.value);
    let is_current = ownership.owner.is_some() && report.epoch == ownership.epoch;
    report.resources.get(resource).map(|one| one.state).filter(|_| is_current)
}

/// Whether the owner has reported the resource as running.
pub(crate) fn is_reported_up(entry: &GroupEntry, resource: &ResourceName) -> bool {
    use ResourceState::{Intermediate, Online, Unknown};
    matches!(reported_state(entry, resource), Some(Online | Intermediate | Unknown))
}

/// Each server lists here the daemons that end with one resource, although others may use them.
const UNDECLARED_DAEMONS: Entry<String> =
    Entry::with_encoding("tasuki-undeclared-daemons", Level::MAINTENANCE, String::clone, |text| {
        Some(text.into())
    });
/// Keeps that list short.
const MAX_LISTED_DAEMONS: usize = 3;

impl State {
    /// As text for the status.
    #[must_use]
    pub fn undeclared_daemons(&self, server: &ServerName) -> Option<&str> {
        UNDECLARED_DAEMONS.text(self, Some(server))
    }

    /// The command that brings [`Self::undeclared_daemons`] up to date, if it needs one.
    #[must_use]
    pub fn report_undeclared_daemons(
        &self,
        server: &ServerName,
        found: &BTreeMap<(GroupName, ResourceName), String>,
    ) -> Option<Command> {
        let listed = found.iter().take(MAX_LISTED_DAEMONS);
        let listed = listed.map(|((_, resource), daemon)| format!("stopping {resource} kills {daemon:?}"));
        let value = listed.reduce(|all, next| format!("{all}, {next}"));
        UNDECLARED_DAEMONS.update(self, Some(server), value.as_ref())
    }

    /// A watchdog does not count, because a guard lets its machine be reset only for Tasuki's own mounts.
    fn is_foreign_mount_fenced(&self, server: &ServerName, device: &std::path::Path) -> bool {
        let fencing = self.servers.get(server).and_then(|entry| Some(&entry.fencing.as_ref()?.value.state));
        let (Some(FencingState::Confirmed { by }), Some(settings)) = (fencing, &self.settings) else {
            return false;
        };
        !relies_on_watchdog(&settings.value, std::slice::from_ref(by), device)
    }

    /// The findings about a group that still apply. Those of a server that is down do not: it cannot withdraw them.
    /// But its mount of a shared disk counts until it is fenced (R37).
    pub fn drift_of<'a>(&'a self, group: &'a GroupName) -> impl Iterator<Item = DriftFinding<'a>> {
        let reports = self.drift.iter().filter_map(move |(server, report)| {
            let found = report.found.get(group)?;
            let owns = self.groups.get(group)?.ownership.value.owner.as_ref() == Some(server);
            Some((server, found, owns, self.presence(server)?.up))
        });
        reports.flat_map(move |(server, found, owns, is_up)| {
            found.iter().filter_map(move |(resource, drift)| {
                let disk = scanned_disk(self, group, resource, server);
                // A mount stays when the ownership changes.
                let drift = match disk.filter(|disk| disk.kind.type_name() == DISK) {
                    Some(_) if owns => Drift::Unconfined,
                    Some(_) => Drift::Stray,
                    None => *drift,
                };
                let device = disk.and_then(|disk| disk.kind.on(server).mounted_device());
                let may_write = device.is_some_and(|device| !self.is_foreign_mount_fenced(server, &device));
                let applies = (is_up || may_write) && drift.is_stray() != owns;
                applies.then_some(DriftFinding { server, group, resource, drift })
            })
        })
    }

    /// Whether the group has a stray on another server and none on this one, so that it could not start here.
    #[must_use]
    pub fn has_stray_elsewhere(&self, group: &GroupName, server: &ServerName) -> bool {
        let strays = || self.drift_of(group).filter(|found| found.drift == Drift::Stray);
        strays().next().is_some() && strays().all(|found| found.server != server)
    }

    /// The strays for which the owner must wait before it starts a resource: those of the resource itself, and
    /// those of the group's other resources that do not run on the owner yet.
    #[must_use]
    pub fn strays_against<'a>(
        &'a self,
        group: &'a GroupName,
        starting: &ResourceName,
    ) -> Vec<DriftFinding<'a>> {
        let is_up = |resource| self.groups.get(group).is_some_and(|entry| is_reported_up(entry, resource));
        let strays = self.drift_of(group).filter(|found| found.drift == Drift::Stray);
        strays.filter(|found| found.resource == starting || !is_up(found.resource)).collect()
    }
}
