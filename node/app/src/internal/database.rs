//! A replicated PostgreSQL database as an operator sees it, and which requests it accepts.

use std::collections::BTreeMap;

use serde::Serialize;
use tasuki_core::{
    config::GroupConfig,
    ids::{GroupName, ResourceName, Revision, ServerName},
    internal::{
        replica_requests::{Rejection, ReplicaRequest},
        standby_cluster::StandbyCluster,
    },
    registry::{Key, State, state::GroupState},
};

use crate::{AppError, status::GroupStatus};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Primary,
    /// It has the group's role in a standby cluster.
    Leader,
    Synchronous,
    Asynchronous,
    Disconnected,
}

#[derive(Debug, Serialize)]
pub struct Instance {
    pub server: ServerName,
    pub role: Role,
    /// The record names it.
    pub has_every_commit: bool,
    pub timeline: Option<u32>,
    pub position: Option<String>,
    pub lag_bytes: Option<u64>,
    /// In a standby cluster: when the outside primary made the last commit that this server has replayed.
    pub last_commit_ms: Option<u64>,
    pub status: String,
    #[serde(skip)]
    pub is_running: bool,
}

impl Instance {
    fn in_standby_cluster(self, cluster: &StandbyCluster) -> Self {
        let report = cluster.reports.get(&self.server);
        Self {
            role: match self.role {
                Role::Primary => Role::Leader,
                _ if cluster.receives_wal(&self.server) => Role::Asynchronous,
                _ => Role::Disconnected,
            },
            timeline: report.map(|report| report.timeline),
            position: report.map(|report| report.position().lsn.to_string()),
            lag_bytes: cluster.lag(&self.server).filter(|_| cluster.receives_wal(&self.server)),
            last_commit_ms: report.and_then(|report| report.last_commit_ms),
            ..self
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Database {
    pub resource: ResourceName,
    /// The group that promotes it.
    pub group: Option<GroupName>,
    pub system_identifier: Option<String>,
    pub instances: Vec<Instance>,
}

impl Database {
    /// # Errors
    /// If there is no PostgreSQL resource of that name.
    pub fn of(state: &State, groups: &[GroupStatus], resource: &str) -> Result<Self, AppError> {
        let name = ResourceName::new(resource);
        let configs: BTreeMap<_, _> = state
            .groups
            .iter()
            .filter_map(|(name, entry)| Some((name, &entry.config.as_ref()?.value)))
            .collect();
        let is_instance = |config: &&GroupConfig| config.resources.contains_key(&name);
        if !state.is_postgresql(resource) {
            return Err(invalid(&Rejection::NoDatabase(name)));
        }
        let (group, database) = (state.promoter(resource).cloned(), state.database(resource));
        let (record, health) = database.map(|it| (it.record, it.health)).unzip();
        let promoting =
            groups.iter().find(|it| Some(&it.name) == group.as_ref() && it.state == GroupState::Online);
        let primary = promoting.and_then(|group| group.server.clone());
        let health = health.flatten().filter(|_| primary.is_some());
        let standby_cluster = StandbyCluster::of(state, resource);
        let instances =
            groups.iter().filter(|it| configs.get(&it.name).is_some_and(is_instance)).filter_map(|group| {
                let server = group.server.as_ref().or(configs.get(&group.name)?.servers.first())?.clone();
                let has_every_commit =
                    record.as_ref().is_some_and(|record| record.names(&server) && !record.is_from_backup);
                let lag_bytes = health.as_ref().and_then(|health| health.lag(&server));
                let role = match lag_bytes {
                    _ if primary.as_ref() == Some(&server) => Role::Primary,
                    Some(_) if has_every_commit => Role::Synchronous,
                    Some(_) => Role::Asynchronous,
                    None => Role::Disconnected,
                };
                let position = health.as_ref().and_then(|health| match role {
                    Role::Primary => Some(health.flushed),
                    _ => health.replayed.get(&server).copied(),
                });
                let is_running = group.state == GroupState::Online;
                let own =
                    state.wal_end(resource, &server).filter(|_| is_running && role == Role::Disconnected);
                let timeline = position.and(record.as_ref().and_then(|record| record.timeline));
                let detail =
                    group.resources.first().map(|it| it.detail.clone()).filter(|detail| !detail.is_empty());
                let instance = Instance {
                    last_commit_ms: None,
                    timeline: timeline.or(own.map(|end| end.timeline)),
                    position: position.or(own.map(|end| end.lsn)).map(|lsn| lsn.to_string()),
                    status: detail.unwrap_or_else(|| group.state.to_string()),
                    is_running,
                    server,
                    role,
                    has_every_commit,
                    lag_bytes,
                };
                Some(match &standby_cluster {
                    Some(cluster) => instance.in_standby_cluster(cluster),
                    None => instance,
                })
            });
        let system_identifier =
            record.as_ref().and_then(|record| record.system).map(|system| system.to_string());
        Ok(Self { instances: instances.collect(), resource: name.clone(), group, system_identifier })
    }

    /// # Errors
    /// If the database has no instance there.
    pub fn on(&self, server: &ServerName) -> Result<&Instance, AppError> {
        let found = self.instances.iter().find(|instance| instance.server == *server);
        found.ok_or_else(|| invalid(&Rejection::NoInstance(self.resource.clone(), server.clone())))
    }

    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &ServerName> {
        self.instances.iter().filter(move |instance| instance.role == role).map(|instance| &instance.server)
    }
}

/// Checks a request against `state` and the status of its `groups`. Returns the revisions that it must name (R12).
///
/// # Errors
/// If the request may not be made.
pub fn check(
    request: ReplicaRequest<'_>,
    state: &State,
    groups: &[GroupStatus],
) -> Result<Vec<(Key, Revision)>, AppError> {
    let is_unknown = |name: &_| groups.iter().any(|it| it.name == *name && it.state == GroupState::Unknown);
    request.check(state, is_unknown).map_err(|rejection| invalid(&rejection))
}

fn invalid(rejection: &Rejection) -> AppError {
    AppError::Invalid(rejection.to_string())
}
