//! Mirrored disks: the status of every replica, merged from the servers that keep one, and operators'
//! requests.
//!
//! Registry changes are proposed. Data path requests are forwarded to the primary, whichever server receives
//! them.

mod differences;
mod io;
mod offline_rebuild;
mod remedies;
mod requests;
mod snapshots;
mod status;

use tasuki_actors::ohas::mirrors::MirrorError;
use tasuki_core::{
    config::{GroupConfig, MirrorDiskConfig, ResourceKind},
    ids::{Epoch, Generation, GroupName, ResourceName, ServerName, VolumeName},
    internal::replica_sets::{IS_OUTVOTED, outvoted_replicas},
    mirror::{Colour, DiskState, LinkState, Role as CopyRole, verification::bounded},
    registry::{Level, State},
};

pub use self::{
    differences::{Difference, FileFinder, FileSearch, FilesFound},
    io::ReplicaIo,
    remedies::remedy,
    requests::{
        CONFIRM, MirrorRequest, MirrorRequestResult, already_in_sync, needs_repair, not_open, phrase_to_force,
    },
    snapshots::{SnapshotPart, SnapshotRequest},
    status::{
        CopyStatus, Counters, ForcedStatus, LocalReplica, PeerStatus, ProgressView, VerifyResult,
        VolumeStatus,
    },
};
use super::{App, AppError, Caller, Role, error::Exit, joins::addresses_of};
pub use crate::ports::mirrors::Mirrors;

impl App {
    /// The status of one mirrored disk or all, from the servers that keep the replicas.
    ///
    /// # Errors
    /// Not allowed, or no disk of that name.
    pub async fn mirror_status(
        &self,
        by: &Caller,
        only: Option<&VolumeName>,
    ) -> Result<Vec<VolumeStatus>, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.applied();
        if let Some(name) = only {
            group_of_disk(&state, name)?;
        }
        let wanted = disks(&state).filter(|(name, ..)| only.is_none_or(|only| only == name));
        let wanted: Vec<(VolumeName, GroupName, GroupConfig, MirrorDiskConfig)> = wanted.collect();
        let mut servers: Vec<ServerName> =
            wanted.iter().flat_map(|(_, _, group, _)| group.servers.iter().cloned()).collect();
        servers.sort();
        servers.dedup();
        let asked = servers.into_iter().map(|server| {
            let state = state.clone();
            async move {
                let replicas = self.replicas_on(by, &state, &server).await;
                (server, replicas)
            }
        });
        let replicas: Vec<(ServerName, Result<Vec<LocalReplica>, String>)> =
            futures::future::join_all(asked).await;
        let status =
            |(name, group_name, group, disk): (VolumeName, GroupName, GroupConfig, MirrorDiskConfig)| {
                merged_status(&state, name, group_name, &group, &disk, &replicas)
            };
        Ok(wanted.into_iter().map(status).collect())
    }

    /// This server's replicas.
    ///
    /// # Errors
    /// Not allowed.
    pub fn mirror_here(&self, by: &Caller) -> Result<Vec<LocalReplica>, AppError> {
        by.must_be(Role::Viewer)?;
        let mirrors = self.mirrors.iter().flat_map(|mirrors| mirrors.list());
        Ok(mirrors.map(LocalReplica::from).collect())
    }

    async fn replicas_on(
        &self,
        by: &Caller,
        state: &State,
        server: &ServerName,
    ) -> Result<Vec<LocalReplica>, String> {
        if *server == self.node.status().server {
            return self.mirror_here(by).map_err(|error| error.to_string());
        }
        if state.presence(server).is_some_and(|presence| !presence.up) {
            return Err("the server is down".to_owned());
        }
        let (addresses, port) = endpoint_of(state, server);
        self.fleet.mirrors_there(server, &addresses, port).await
    }
}

/// The addresses and port of a server's node.
fn endpoint_of(state: &State, server: &ServerName) -> (Vec<std::net::IpAddr>, u16) {
    let port = state.settings.as_ref().map_or(0, |settings| settings.value.port);
    (addresses_of(state, server), port)
}

/// Every mirrored disk of the configuration, by group and name.
fn disks(state: &State) -> impl Iterator<Item = (VolumeName, GroupName, GroupConfig, MirrorDiskConfig)> {
    let groups = state.groups.iter().filter_map(|(name, entry)| Some((name, &entry.config.as_ref()?.value)));
    groups.flat_map(|(name, group)| {
        group.resources.iter().filter_map(move |(resource, config)| match &config.kind {
            ResourceKind::MirrorDisk(disk) => {
                Some((VolumeName::new(resource.as_str()), name.clone(), group.clone(), disk.clone()))
            }
            _ => None,
        })
    })
}

/// The group of the named disk.
fn group_of_disk(state: &State, name: &VolumeName) -> Result<(GroupName, GroupConfig), AppError> {
    let found = disks(state).find(|(own, ..)| own == name).map(|(_, name, group, _)| (name, group));
    found.ok_or_else(|| {
        let names: Vec<String> = disks(state).map(|(name, ..)| name.to_string()).collect();
        let remedy = match tasuki_config::nearest(name.as_str(), names.iter().map(String::as_str)) {
            Some(near) => format!("did you mean {near}?"),
            None if names.is_empty() => {
                "no mirrored disk is configured; `tasuki mirror create` adds one".to_owned()
            }
            None => "`tasuki mirror status` lists them".to_owned(),
        };
        coded("TSK-1810", format!("there is no mirrored disk named {name}"), &remedy, Exit::NotFound)
    })
}

fn failed(error: MirrorError) -> AppError {
    match &error {
        MirrorError::Idle(_) => coded(
            "TSK-1863",
            error.to_string(),
            "nothing needs to be done; `tasuki mirror status` shows what is in progress",
            Exit::Refused,
        ),
        MirrorError::NotOpen { why, .. } => {
            let remedy = remedy(why).unwrap_or("`tasuki mirror status` shows the state of the replicas");
            coded("TSK-1818", error.to_string(), remedy, Exit::Refused)
        }
        MirrorError::OpenHere(_) => {
            let remedy = "move its group to another server first, and rebuild again";
            coded("TSK-1818", error.to_string(), remedy, Exit::Refused)
        }
        MirrorError::CountedOn(_) => {
            let remedy =
                "start its group: the disk is retried on the server with the last up-to-date replica";
            coded("TSK-1818", error.to_string(), remedy, Exit::Refused)
        }
        _ => {
            let remedy = "`tasuki mirror status` shows its primary, and any resync or verification";
            coded("TSK-1818", error.to_string(), remedy, Exit::Refused)
        }
    }
}

fn coded(code: &str, message: String, remedy: &str, exit: Exit) -> AppError {
    AppError::Coded { code: code.to_owned(), message, remedy: remedy.to_owned(), exit }
}

/// Merges the servers' reports on one disk.
fn merged_status(
    state: &State,
    name: VolumeName,
    group_name: GroupName,
    group: &GroupConfig,
    disk: &MirrorDiskConfig,
    reports: &[(ServerName, Result<Vec<LocalReplica>, String>)],
) -> VolumeStatus {
    let facts = state.volumes.get(&name).map(|item| &item.value);
    let of = |server: &ServerName| reports.iter().find(|(who, _)| who == server).map(|(_, reports)| reports);
    let own = |server: &ServerName| {
        let copies = of(server)?.as_ref().ok()?;
        copies.iter().find(|copy| copy.volume == name).cloned()
    };
    let primary = group.servers.iter().filter_map(own).find(|copy| copy.role == CopyRole::Primary);
    let different = known_differences(state, &name, primary.as_ref());
    let outvoted = outvoted_replicas(state, &name);
    let copies = group.servers.iter().map(|server| {
        let mut here = own(server);
        if let Some(copy) = here.as_mut().filter(|copy| outvoted.contains(server) && copy.problem.is_empty())
        {
            IS_OUTVOTED.clone_into(&mut copy.problem);
        }
        let is_retiring = state.retiring_replica(&group_name) == Some(server);
        if let Some(copy) = here.as_mut().filter(|copy| is_retiring && copy.problem.is_empty()) {
            "TSK-1868: it is dropped once the replicas that stay are up to date"
                .clone_into(&mut copy.problem);
        }
        let silent = match of(server) {
            Some(Err(why)) => why.clone(),
            Some(Ok(_)) if here.is_none() => "it has no replica yet".to_owned(),
            _ => String::new(),
        };
        let there = primary.as_ref().and_then(|copy| copy.peers.iter().find(|peer| peer.server == *server));
        let link = link_of(here.as_ref(), there);
        let colour = match &here {
            // The server responds, but cannot use its replica.
            Some(copy) if copy.disk == DiskState::Diskless && !copy.problem.is_empty() => Colour::Red,
            Some(copy) => match Colour::of(copy.disk, link) {
                Colour::Green if !different.is_empty() || is_degraded(copy) => Colour::Yellow,
                colour => colour,
            },
            None => Colour::Grey,
        };
        let areas = disk.areas(server);
        CopyStatus {
            server: server.clone(),
            data: areas.data,
            metadata: areas.metadata,
            silent,
            link,
            colour,
            dirty: there.map(|peer| peer.dirty),
            progress: there.and_then(|peer| peer.progress),
            here,
        }
    });
    let copies = copies.collect();
    VolumeStatus {
        group: group_name,
        size: facts.map_or(0, |facts| facts.size),
        owner: facts.and_then(|facts| facts.owner.clone()),
        epoch: facts.map_or(Epoch(0), |facts| facts.epoch),
        generation: facts.map_or(Generation(0), |facts| facts.generation),
        good: facts.map(|facts| facts.good.iter().cloned().collect()).unwrap_or_default(),
        forced: facts.and_then(|facts| facts.forced.as_ref()).map(|forced| ForcedStatus {
            server: forced.server.clone(),
            instead_of: forced.instead_of.iter().cloned().collect(),
            at: forced.at,
        }),
        name,
        copies,
        verified_at: facts.and_then(|facts| facts.verified_at()),
        different,
    }
}

/// Whether a replica's drive is slow, has changed, or has bad blocks.
fn is_degraded(replica: &LocalReplica) -> bool {
    ["TSK-1833", "TSK-1831", "TSK-1869"].iter().any(|code| replica.problem.starts_with(code))
}

/// The unrepaired differences that verifications have found. Below feature level 13, only the primary knows them.
fn known_differences(state: &State, volume: &VolumeName, primary: Option<&LocalReplica>) -> Vec<(u64, u64)> {
    if state.level() >= Level::INTEGRITY {
        return state.volumes.get(volume).map(|item| item.value.differences().to_vec()).unwrap_or_default();
    }
    let report = primary.and_then(|primary| primary.verified.as_ref()).filter(|report| !report.repaired);
    report.map(|report| bounded(&report.different)).unwrap_or_default()
}

/// A replica's link state: the primary's view of it if there is one, otherwise the worst of its own links.
fn link_of(here: Option<&LocalReplica>, there: Option<&PeerStatus>) -> LinkState {
    let worst = |links: Vec<LinkState>| {
        let order = [
            LinkState::Diverged,
            LinkState::Disconnected,
            LinkState::Handshaking,
            LinkState::Paused,
            LinkState::SyncSource,
            LinkState::SyncTarget,
        ];
        let found = order.into_iter().find(|one| links.contains(one));
        found.unwrap_or(if links.is_empty() { LinkState::Disconnected } else { LinkState::Connected })
    };
    if let Some(peer) = there {
        return if peer.link == LinkState::SyncSource { LinkState::SyncTarget } else { peer.link };
    }
    worst(here.map(|copy| copy.peers.iter().map(|peer| peer.link).collect()).unwrap_or_default())
}

/// The resource of a volume.
#[must_use]
pub fn resource_of(volume: &VolumeName) -> ResourceName {
    ResourceName::new(volume.as_str())
}

// Former names.
#[doc(hidden)]
pub use self::{
    FileSearch as Look, LocalReplica as CopyHere, MirrorRequest as Order, MirrorRequestResult as OrderDone,
    VerifyResult as Verified, already_in_sync as alike,
};

#[cfg(test)]
mod tests;
