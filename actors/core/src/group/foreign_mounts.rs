//! Finds mounts of shared disks that Tasuki did not make (R37).
//!
//! Unlike a probe for strays, a scan runs no program and touches no disk. So it is frequent, and every new owner waits
//! for one, even in a failover.

use std::{collections::BTreeMap, time::Duration};

use super::strays::{config_revision, may_probe};
use crate::{
    config::{OnStray, ResourceConfig},
    ids::{GroupName, ResourceName, Revision, ServerName},
    membership::fencing::is_withheld,
    registry::{
        Level, State,
        drift::Drift,
        state::{ClusterMode, GroupEntry},
    },
    time::Timestamp,
    types::DISK,
};

const SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// Whether each disk has a foreign mount. A disk whose scan has failed is absent.
pub type MountAnswers = BTreeMap<(GroupName, ResourceName), bool>;

/// The resource, if it mounts a shared disk for which `server` scans.
#[must_use]
pub fn scanned_disk<'a>(
    state: &'a State,
    group: &GroupName,
    resource: &ResourceName,
    server: &ServerName,
) -> Option<&'a ResourceConfig> {
    let entry = state.groups.get(group)?;
    let config = &entry.config.as_ref()?.value;
    let disk = config.resources.get(resource).filter(|it| is_shared_disk(it, server))?;
    let is_bound = config.instance.as_ref().is_some_and(|instance| instance.bound.is_some());
    let is_searched = !is_bound && disk.on_stray != Some(OnStray::Ignore) && config.servers.contains(server);
    let blocks_own_start =
        disk.kind.type_name() == DISK && entry.ownership.value.owner.as_ref() == Some(server);
    (is_searched || blocks_own_start).then_some(disk)
}

fn is_shared_disk(resource: &ResourceConfig, server: &ServerName) -> bool {
    let kind = &resource.kind;
    // The name first, because `on` copies the configuration. An agent may also mount a mirror's device.
    (kind.type_name() == DISK || kind.type_name().ends_with(":Filesystem"))
        && kind.on(server).mounted_device().is_some_and(|device| !device.starts_with("/dev/tasuki"))
}

/// The servers that have yet to report a scan for a disk since its owner got it.
#[must_use]
pub fn awaited_scans<'a>(
    state: &'a State,
    group: &GroupName,
    resource: &ResourceName,
) -> Vec<&'a ServerName> {
    let are_reported = state.level() >= Level::SHARED_DISKS && state.cluster_mode() != ClusterMode::Suspended;
    let Some(entry) = state.groups.get(group).filter(|_| are_reported) else { return Vec::new() };
    let is_awaited = |server: &&ServerName| {
        let probed = state.drift.get(*server).map_or(Revision(0), |report| report.probed);
        is_scanned(state, group, resource, server)
            && probed < asked(state, entry, server)
            && !is_withheld(state, server)
    };
    entry.config.iter().flat_map(|config| &config.value.servers).filter(is_awaited).collect()
}

/// Whether a server has reported a foreign mount of a disk.
#[must_use]
pub fn is_reported(state: &State, group: &GroupName, resource: &ResourceName, server: &ServerName) -> bool {
    let drift = state.drift.get(server).and_then(|report| report.of(group, resource));
    matches!(drift, Some(Drift::Stray | Drift::Unconfined))
}

/// A `Filesystem` agent adopts a mount on its owner, and another cluster manager may run it during a maintenance.
fn is_scanned(state: &State, group: &GroupName, resource: &ResourceName, server: &ServerName) -> bool {
    scanned_disk(state, group, resource, server)
        .is_some_and(|disk| disk.kind.type_name() == DISK || may_probe(state, group, server))
}

/// The last change after which the group's owner needs a scan by `server`; zero if it needs none.
fn asked(state: &State, entry: &GroupEntry, server: &ServerName) -> Revision {
    let is_owned_elsewhere = entry.ownership.value.owner.as_ref().is_some_and(|owner| owner != server);
    let presence = state.presence(server).filter(|presence| presence.up && is_owned_elsewhere);
    presence.map_or(Revision(0), |it| it.started.max(entry.ownership.modified).max(config_revision(entry)))
}

/// One server's scans.
#[derive(Debug, Default)]
pub(super) struct MountScan {
    disks: Vec<(GroupName, ResourceName)>,
    pub(super) asked: Revision,
    /// The revision at which the last finished scan began.
    answered: Revision,
    /// The same for the scan in progress.
    running: Option<Revision>,
    due: Timestamp,
    answers: MountAnswers,
}

impl MountScan {
    pub(super) fn poll(
        &mut self,
        state: &State,
        server: &ServerName,
        now: Timestamp,
    ) -> Vec<(GroupName, ResourceName)> {
        let earlier = std::mem::take(&mut self.disks);
        self.asked = Revision(0);
        for (group, entry) in &state.groups {
            let resources = entry.config.iter().flat_map(|config| &config.value.resources);
            for (name, resource) in resources {
                if is_shared_disk(resource, server) && is_scanned(state, group, name, server) {
                    self.disks.push((group.clone(), name.clone()));
                    self.asked = self.asked.max(asked(state, entry, server));
                }
            }
        }
        self.answers.retain(|disk, _| self.disks.contains(disk));
        if self.disks != earlier {
            self.due = now;
        }
        if self.disks.is_empty() || self.running.is_some() || self.is_current() && now < self.due {
            return Vec::new();
        }
        (self.running, self.due) = (Some(state.revision), now + SCAN_INTERVAL);
        self.disks.clone()
    }

    pub(super) fn on_scanned(&mut self, answers: MountAnswers) {
        self.answered = self.running.take().unwrap_or(self.answered);
        self.answers = answers;
    }

    pub(super) fn is_current(&self) -> bool {
        self.asked <= self.answered
    }

    /// A reported mount stands until a scan disproves it.
    pub(super) fn found<'a>(
        &'a self,
        state: &'a State,
        server: &'a ServerName,
    ) -> impl Iterator<Item = ((&'a GroupName, &'a ResourceName), Drift)> {
        self.disks.iter().filter_map(move |disk| {
            let (group, resource) = disk;
            let answer = self.answers.get(disk).copied();
            let is_mounted = answer.unwrap_or_else(|| is_reported(state, group, resource, server));
            let owns = state.groups.get(group)?.ownership.value.owner.as_ref() == Some(server);
            is_mounted.then_some(((group, resource), if owns { Drift::Unconfined } else { Drift::Stray }))
        })
    }
}
