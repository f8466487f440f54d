//! The answers of a health port with `protocol = "patroni"`, which gives each path the meaning that it has in Patroni.

use std::collections::BTreeSet;

use super::standby_cluster::StandbyCluster;
use crate::{
    ids::ServerName,
    postgresql::promotion::FORCED_SCORE,
    registry::State,
    types::{HealthPortConfig, health_port::health_ports},
};

/// What a server's PostgreSQL is to a load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Member {
    Primary,
    /// It has the group's role in a standby cluster.
    StandbyLeader,
    /// It streams from the primary, or has every commit while there is no primary. `lag` is in bytes.
    Standby {
        is_synchronous: bool,
        lag: u64,
    },
    /// It runs, but is fit for no clients.
    Unfit,
    Down,
}

/// The health ports on `server` that belong to a standby cluster's group.
#[must_use]
pub fn ports_of_standby_clusters(state: &State, server: &ServerName) -> BTreeSet<HealthPortConfig> {
    let groups = StandbyCluster::all(state).filter_map(|(resource, _)| {
        Some(&state.groups.get(state.promoter(resource.as_str())?)?.config.as_ref()?.value)
    });
    groups.flat_map(health_ports).filter_map(|(_, typed)| HealthPortConfig::of(&typed.on(server))).collect()
}

impl Member {
    /// The role of `server` behind one of its health ports, while it does not serve that port's group.
    #[must_use]
    pub fn behind(port: HealthPortConfig, state: &State, server: &ServerName) -> Self {
        let mut groups = state.groups.values().filter_map(|entry| Some(&entry.config.as_ref()?.value));
        let group = groups.find(|group| {
            group.servers.contains(server)
                && health_ports(group).any(|(_, typed)| HealthPortConfig::of(&typed.on(server)) == Some(port))
        });
        let members = group.into_iter().flat_map(|group| group.resources.values());
        let resource = members.filter_map(|it| it.kind.promotes()).find(|it| state.is_postgresql(it));
        resource.map_or(Self::Down, |resource| Self::of(state, resource, server))
    }

    fn of(state: &State, resource: &str, server: &ServerName) -> Self {
        if let Some(cluster) = StandbyCluster::of(state, resource) {
            let leads = state.roles(resource).1.contains(server);
            return match cluster.lag(server) {
                Some(lag) if cluster.receives_wal(server) && !leads => {
                    Self::Standby { is_synchronous: false, lag }
                }
                Some(_) => Self::Unfit,
                None => Self::Down,
            };
        }
        let is_running = state.roles(resource).0.contains(server);
        let Some(database) = state.database(resource).filter(|_| is_running) else { return Self::Down };
        let (record, is_promoted) = (&database.record, database.is_promoted);
        let has_every_commit = record.names(server)
            && !record.is_from_backup
            && state.promotion_score(resource, server).is_some_and(|score| score > FORCED_SCORE);
        match database.health.as_ref().and_then(|health| health.lag(server)) {
            // Its own port is about to open, or has been closed.
            _ if is_promoted && record.primary == *server => Self::Unfit,
            Some(lag) => Self::Standby { is_synchronous: record.names(server), lag },
            // It is cut off from a primary, so its lag is unknown.
            None if has_every_commit && is_promoted => Self::Standby { is_synchronous: true, lag: u64::MAX },
            None if has_every_commit => Self::Standby { is_synchronous: true, lag: 0 },
            None if state.wal_end(resource, server).is_some() => Self::Unfit,
            None => Self::Down,
        }
    }

    /// Whether a request for `target`, such as `/replica?lag=16MB`, is answered with 200.
    #[must_use]
    pub fn is_wanted_by(self, target: &str) -> bool {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut parameters = query.split('&');
        // Tasuki has no tags, so no server matches one.
        let wants_tag = parameters.clone().any(|parameter| parameter.starts_with("tag_"));
        let max_lag = parameters.find_map(|it| bytes(it.strip_prefix("lag=")?)).unwrap_or(u64::MAX);
        let (is_primary, is_standby_leader) = (self == Self::Primary, self == Self::StandbyLeader);
        let (is_replica, is_synchronous) = match self {
            Self::Standby { is_synchronous, lag } => (lag <= max_lag, is_synchronous),
            _ => (false, false),
        };
        match path {
            "/" | "/primary" | "/master" | "/read-write" => is_primary,
            "/leader" => is_primary || is_standby_leader,
            "/standby-leader" | "/standby_leader" => is_standby_leader,
            "/liveness" => true,
            _ if wants_tag => false,
            "/replica" => is_replica,
            "/read-only" | "/readiness" => is_primary || is_standby_leader || is_replica,
            "/sync" | "/synchronous" => is_replica && is_synchronous,
            "/async" | "/asynchronous" => is_replica && !is_synchronous,
            "/read-only-sync" => is_primary || is_standby_leader || is_replica && is_synchronous,
            "/health" => self != Self::Down,
            _ => false,
        }
    }
}

/// Parses `1048576`, `1024kB` or `1MB`.
fn bytes(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let power =
        ["", "kB", "MB", "GB", "TB"].iter().position(|known| *known == unit.trim_start_matches('B'))?;
    Some(number.parse::<u64>().ok()?.saturating_mul(1 << (10 * power)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_path_selects_the_members_that_it_selects_in_patroni() {
        let members = [
            ('P', Member::Primary),
            ('L', Member::StandbyLeader),
            ('S', Member::Standby { is_synchronous: true, lag: 0 }),
            ('A', Member::Standby { is_synchronous: false, lag: 2 << 20 }),
            ('U', Member::Unfit),
            ('D', Member::Down),
        ];
        for (target, wanted) in [
            ("/", "P"),
            ("/primary", "P"),
            ("/primary?tag_zone=a", "P"),
            ("/replica", "SA"),
            ("/replica?lag=1MB", "S"),
            ("/replica?x=1&lag=2048kB", "SA"),
            ("/replica?lag=2097151", "S"),
            ("/replica?tag_zone=a", ""),
            ("/read-only", "PLSA"),
            ("/read-only-sync", "PLS"),
            ("/sync", "S"),
            ("/async", "A"),
            ("/async?lag=1MB", ""),
            ("/health", "PLSAU"),
            ("/liveness", "PLSAUD"),
            ("/standby-leader", "L"),
            ("/leader", "PL"),
            ("/replicas", ""),
        ] {
            let found = members.iter().filter(|(_, member)| member.is_wanted_by(target));
            assert_eq!(found.map(|(letter, _)| letter).collect::<String>(), wanted, "{target}");
        }
    }
}
