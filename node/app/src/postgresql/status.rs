//! What the status and the explanations say of replicated PostgreSQL databases.

use tasuki_core::{
    ids::{GroupName, ResourceName, ServerName},
    internal::{
        logical_slots,
        standby_cluster::{StandbyCluster, ignoring_upstream},
    },
    postgresql::health::Obstacle,
    registry::{State, postgresql::Database},
};

use crate::{status, wording::say};

/// The code of a primary that does not commit.
pub(crate) const OBSTRUCTED: &str = "TSK-1968";
/// The code of a logical slot whose loss no operator has accepted yet.
pub(crate) const SLOT_LOST: &str = "TSK-1972";

pub(crate) fn warnings(state: &State) -> impl Iterator<Item = String> {
    let logical = state.databases().flat_map(|(name, database)| logical_warnings(state, name, &database));
    replication_warnings(state).chain(logical).chain(standby_cluster_warnings(state))
}

fn standby_cluster_warnings(state: &State) -> impl Iterator<Item = String> {
    let cut_off = StandbyCluster::all(state).filter_map(|(name, cluster)| {
        let running = state.roles(name.as_str()).0.into_iter();
        let without_wal = running.filter(|server| !cluster.receives_wal(server));
        let server = without_wal.min_by_key(|server| cluster.leader.as_ref() != Some(server))?;
        Some(say!(
            "TSK-1988: the standby cluster {name} receives no WAL on {server}; `tasuki postgresql status {name}` says why",
            name,
            server
        ))
    });
    let ignores = |name: &ResourceName| match state.promoter(name.as_str()) {
        Some(group) if state.roles(name.as_str()).1.is_empty() => say!(
            "TSK-1988: {name} is not a standby cluster any more, and has no primary; `tasuki group start {group}` starts one",
            name,
            group
        ),
        _ => say!(
            "TSK-1988: {name} has had a primary of its own, so it ignores `upstream`; remove that key",
            name
        ),
    };
    cut_off.chain(ignoring_upstream(state).map(ignores))
}

fn logical_warnings(state: &State, name: &ResourceName, database: &Database) -> Vec<String> {
    let lost = logical_slots::slots(state, name.as_str()).filter(|(_, slot)| slot.state.is_lost).map(|(slot, _)| {
        say!(
            "TSK-1972: {name} has lost its logical slot {slot}, so that slot's consumer must copy its data again; `tasuki postgresql forget-slot {name} --slot {slot} --accept-loss` accepts that",
            name,
            slot
        )
    });
    let subscribes = database.health.as_ref().filter(|health| health.asynchronous_subscriptions > 0).map(|_| {
        say!(
            "TSK-1973: a subscription of {name} does not wait for the standbys, so a failover can lose its rows; run `ALTER SUBSCRIPTION … SET (synchronous_commit = on)`",
            name
        )
    });
    lost.chain(subscribes).collect()
}

fn replication_warnings(state: &State) -> impl Iterator<Item = String> {
    state.databases().filter(|(_, database)| database.is_promoted).filter_map(|(name, database)| {
        let primary = &database.record.primary;
        match database.obstacle() {
            Some(obstacle @ Obstacle::Connections) => {
                Some(format!("{OBSTRUCTED}: {name} takes no new clients on {primary}: {obstacle}"))
            }
            Some(obstacle) => Some(format!("{OBSTRUCTED}: {name} does not commit on {primary}: {obstacle}")),
            None if database.record.standbys.is_empty() => {
                Some(format!("TSK-1963: {name} has no synchronous standby, so it cannot fail over"))
            }
            None => {
                let replayed = database.health.as_ref().map(|health| &health.replayed)?;
                let running = state.roles(name.as_str()).0;
                let absent = running
                    .into_iter()
                    .find(|server| *server != primary && !replayed.contains_key(*server))?;
                Some(format!("TSK-1963: the standby of {name} on {absent} does not replicate"))
            }
        }
    })
}

/// Where an instance is in the WAL, as the primary last reported it. Scripts count the standbys by their commas, so
/// this has none.
pub(crate) fn position(state: &State, resource: &str, server: &ServerName) -> Option<String> {
    let database = state.database(resource)?;
    let health = database.health?;
    let lsn =
        if *server == database.record.primary { health.flushed } else { *health.replayed.get(server)? };
    Some(format!("timeline {} at {lsn}", database.record.timeline?))
}

/// What the records of the databases that a group promotes say.
pub(crate) fn records<'a>(state: &'a State, group: &'a GroupName) -> impl Iterator<Item = String> + 'a {
    let promoted = state.databases().filter(move |(name, _)| state.promoter(name.as_str()) == Some(group));
    promoted.map(|(name, Database { record, .. })| {
        if record.is_from_backup {
            return format!(
                "the record of {name} is from a backup, so no server is known to have every commit"
            );
        }
        let holders: Vec<&str> = record.holders().map(ServerName::as_str).collect();
        let position =
            record.position.map(|position| format!(", up to {position} at least")).unwrap_or_default();
        format!("every acknowledged commit of {name} is on {}{position}", holders.join(", "))
    })
}

/// The status line of a promotable resource's instance, which says why it has its score.
pub(crate) fn instance_status(state: &State, resource: &str, server: &ServerName) -> Option<String> {
    let report = status::current_report(state.instance_on(resource, server)?.1)?;
    let detail = &report.resources.get(&ResourceName::from(resource))?.detail;
    (!detail.is_empty()).then(|| say!("resource {resource}: {detail}", resource, detail))
}
