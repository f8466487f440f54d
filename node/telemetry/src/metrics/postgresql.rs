//! The metrics of replicated PostgreSQL databases, as their primaries last reported them.

use tasuki_core::{
    ids::ServerName,
    internal::standby_cluster::StandbyCluster,
    registry::{State, postgresql::Database},
};

use crate::exposition::Exposition;

const ROLES: [&str; 4] = ["primary", "synchronous", "asynchronous", "disconnected"];

pub fn collect(out: &mut Exposition, state: &State) {
    let all: Vec<_> = state.databases().map(|(name, database)| (name.as_str(), database)).collect();
    let mut gauge = |name, help, value: fn(&Database) -> Option<u64>| {
        let gauge = out.gauge(name, help);
        for (resource, value) in
            all.iter().filter_map(|(resource, database)| Some((resource, value(database)?)))
        {
            gauge.add(&[("resource", resource)], value as f64);
        }
    };
    gauge("postgresql_commits", "Whether a primary runs, and its test commits succeed.", |it| {
        Some((it.is_promoted && it.obstacle().is_none()).into())
    });
    gauge("postgresql_timeline", "The timeline of the last primary.", |it| it.record.timeline.map(u64::from));
    gauge("postgresql_position_bytes", "A recent acknowledged position in the WAL.", |it| {
        Some(it.record.position?.lsn.0)
    });
    let members = || {
        let servers = state.servers.iter().filter(|(_, entry)| entry.config.value.role.runs_groups());
        servers.flat_map(|(server, _)| {
            all.iter().map(move |(name, database)| {
                ([("resource", *name), ("member", server.as_str())], server, database)
            })
        })
    };
    let roles = out.gauge("postgresql_role", "The role of each server's replica.");
    members()
        .for_each(|(labels, server, database)| roles.add_states(&labels, &ROLES, role(database, server)));
    let lags = out.gauge("postgresql_lag_bytes", "The WAL that each connected standby has yet to replay.");
    for (labels, server, database) in members() {
        database
            .health
            .iter()
            .filter_map(|health| health.lag(server))
            .for_each(|lag| lags.add(&labels, lag as f64));
    }
    collect_standby_clusters(out, state);
}

fn collect_standby_clusters(out: &mut Exposition, state: &State) {
    let clusters: Vec<_> = StandbyCluster::all(state).collect();
    let mut gauge = |name, help, value: fn(&StandbyCluster, &ServerName) -> Option<f64>| {
        let gauge = out.gauge(name, help);
        for (resource, cluster) in &clusters {
            for (server, _) in state.servers.iter().filter(|(_, it)| it.config.value.role.runs_groups()) {
                let labels = [("resource", resource.as_str()), ("member", server.as_str())];
                value(cluster, server).into_iter().for_each(|value| gauge.add(&labels, value));
            }
        }
    };
    gauge(
        "postgresql_upstream_receiving",
        "Whether a server of a standby cluster receives WAL.",
        |it, server| Some(u8::from(it.receives_wal(server)).into()),
    );
    gauge("postgresql_upstream_lag_bytes", "The upstream's WAL that it has yet to replay.", |it, server| {
        it.lag(server).filter(|_| it.receives_wal(server)).map(|lag| lag as f64)
    });
    gauge(
        "postgresql_upstream_last_commit_timestamp_seconds",
        "The time of the upstream's last commit that it has replayed.",
        |it, server| it.reports.get(server)?.last_commit_ms.map(|time| time as f64 / 1000.0),
    );
}

fn role(database: &Database, server: &ServerName) -> &'static str {
    let is_connected = database.health.as_ref().is_some_and(|health| health.lag(server).is_some());
    match () {
        () if database.is_promoted && *server == database.record.primary => "primary",
        () if is_connected && database.record.names(server) => "synchronous",
        () if is_connected => "asynchronous",
        () => "disconnected",
    }
}
