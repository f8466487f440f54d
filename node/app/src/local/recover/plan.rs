//! The dry run of a recovery.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use tasuki_core::{
    ids::{GroupName, ResourceName, Revision, ServerName, VolumeName},
    registry::{
        State,
        forced_recovery::ReplicaFitness,
        mirror::volumes_of,
        postgresql::Database,
        state::{GroupEntry, Target},
    },
    time::WallTime,
};
use tasuki_identity::Identity;
use tasuki_storage::registry::SurvivingRegistry;

/// The outcome that a recovery would have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Plan {
    pub cluster: String,
    /// The surviving server.
    pub server: ServerName,
    /// The registry comes from a backup.
    pub by_backup: bool,
    /// The last change that it knows.
    pub revision: Revision,
    /// The time of the last registry entry that it has.
    pub last_entry: WallTime,
    /// The servers that would be abandoned.
    pub given_up: Vec<ServerName>,
    /// The witnesses, which must also join again.
    pub witnesses: Vec<ServerName>,
    /// Servers that still respond.
    pub answer: Vec<String>,
    pub groups: Vec<GroupPlan>,
    pub disks: Vec<DiskPlan>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupPlan {
    pub group: GroupName,
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// The outcome for a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum Outcome {
    Starts,
    /// Its desired state is offline, or it is disabled.
    StaysOffline,
    /// It may not run on this server.
    Elsewhere {
        /// The servers on which it may run.
        servers: Vec<ServerName>,
    },
    /// One of its disks, or the database that it promotes, cannot continue from this server's replica.
    WaitsForDisk {
        disk: VolumeName,
    },
}

/// The outcome for a mirrored disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DiskPlan {
    pub disk: VolumeName,
    /// The state of the local replica.
    #[serde(flatten)]
    pub standing: ReplicaFitness,
    /// The disk continues from this replica.
    pub goes_on: bool,
    /// It does so only because the operator accepts data loss.
    pub accepted: bool,
}

/// The outcome for a replicated PostgreSQL database, according to this registry's record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DatabasePlan {
    pub database: ResourceName,
    /// The servers that have every acknowledged commit. A backup knows of none.
    pub up_to_date: Vec<ServerName>,
    /// The position that the local replica must contain, if the record has one.
    pub position: Option<String>,
    /// The local replica may be promoted without `--accept-loss`.
    pub goes_on: bool,
}

pub(super) fn databases(state: &State, me: &ServerName) -> Vec<DatabasePlan> {
    let plan = |(name, Database { record, .. }): (&ResourceName, Database)| DatabasePlan {
        database: name.clone(),
        up_to_date: record.holders().filter(|_| !record.is_from_backup).cloned().collect(),
        position: record.position.map(|position| position.to_string()),
        goes_on: record.names(me) && !record.is_from_backup,
    };
    state.databases().map(plan).collect()
}

pub(super) fn new(
    found: &SurvivingRegistry,
    identity: &Identity,
    fitness_by_volume: BTreeMap<VolumeName, ReplicaFitness>,
    accepted_loss: &BTreeSet<VolumeName>,
    answer: Vec<String>,
) -> Plan {
    let (state, me) = (&found.state, identity.server());
    let disks: Vec<DiskPlan> = fitness_by_volume
        .into_iter()
        .map(|(disk, fitness)| {
            let is_good = fitness == ReplicaFitness::Good;
            let accepted = !is_good && accepted_loss.contains(&disk);
            let is_here = !matches!(fitness, ReplicaFitness::Elsewhere { .. });
            DiskPlan { disk, standing: fitness, goes_on: is_good || accepted && is_here, accepted }
        })
        .collect();
    let databases = databases(state, me);
    let groups = state.groups.iter().filter_map(|(group, entry)| {
        Some(GroupPlan { group: group.clone(), outcome: outcome(entry, me, &disks, &databases)? })
    });
    let witnesses = state.servers.iter().filter(|(_, entry)| !entry.config.value.role.runs_groups());
    Plan {
        cluster: identity.cluster().to_owned(),
        server: me.clone(),
        by_backup: false,
        revision: state.revision,
        last_entry: found.last,
        given_up: state.others(me).into_iter().collect(),
        witnesses: witnesses.map(|(name, _)| name.clone()).collect(),
        answer,
        groups: groups.collect(),
        disks,
    }
}

/// `None` for a group that was being removed; it is dropped with the old registry.
fn outcome(
    entry: &GroupEntry,
    me: &ServerName,
    disks: &[DiskPlan],
    databases: &[DatabasePlan],
) -> Option<Outcome> {
    let config = &entry.config.as_ref()?.value;
    if entry.target.value == Target::Offline || !config.enabled {
        return Some(Outcome::StaysOffline);
    }
    if !config.servers.is_empty() && !config.servers.contains(me) {
        return Some(Outcome::Elsewhere { servers: config.servers.clone() });
    }
    let mut own = volumes_of(config);
    let waits = own.find(|volume| disks.iter().any(|disk| disk.disk == *volume && !disk.goes_on));
    let mut promoted = config.resources.values().filter_map(|member| member.kind.promotes());
    let outdated = promoted.find(|of| databases.iter().any(|it| it.database.as_str() == *of && !it.goes_on));
    Some(
        waits
            .or(outdated.map(VolumeName::from))
            .map_or(Outcome::Starts, |disk| Outcome::WaitsForDisk { disk }),
    )
}
