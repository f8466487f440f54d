//! The metrics of replicated PostgreSQL databases, as their primaries last reported them.

use tasuki_core::{
    ids::ServerName,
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
