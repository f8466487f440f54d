//! A replicated PostgreSQL database as an operator sees it, and which requests it accepts.

use std::collections::BTreeMap;

use serde::Serialize;
use tasuki_core::{
    config::GroupConfig,
    ids::{GroupName, ResourceName, ServerName},
    registry::{State, state::GroupState},
};

use crate::{AppError, status::GroupStatus};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Primary,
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
    pub status: String,
    #[serde(skip)]
    pub is_running: bool,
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
            let hint = "`tasuki resource status` lists the resources";
            return Err(AppError::Invalid(format!(
                "there is no PostgreSQL resource named {resource}; {hint}"
            )));
        }
        let (group, database) = (state.promoter(resource).cloned(), state.database(resource));
        let (record, health) = database.map(|it| (it.record, it.health)).unzip();
        let promoting =
            groups.iter().find(|it| Some(&it.name) == group.as_ref() && it.state == GroupState::Online);
        let primary = promoting.and_then(|group| group.server.clone());
        let health = health.flatten().filter(|_| primary.is_some());
        let instances =
            groups.iter().filter(|it| configs.get(&it.name).is_some_and(is_instance)).filter_map(|group| {
                let server = group.server.as_ref().or(configs.get(&group.name)?.servers.first())?.clone();
                let has_every_commit = record.as_ref().is_some_and(|record| record.names(&server));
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
                let detail =
                    group.resources.first().map(|it| it.detail.clone()).filter(|detail| !detail.is_empty());
                Some(Instance {
                    timeline: position.and(record.as_ref().and_then(|record| record.timeline)),
                    position: position.map(|lsn| lsn.to_string()),
                    status: detail.unwrap_or_else(|| group.state.to_string()),
                    is_running: group.state == GroupState::Online,
                    server,
                    role,
                    has_every_commit,
                    lag_bytes,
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
        found.ok_or_else(|| AppError::Invalid(format!("{} has no instance on {server}", self.resource)))
    }

    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &ServerName> {
        self.instances.iter().filter(move |instance| instance.role == role).map(|instance| &instance.server)
    }

    #[must_use]
    pub fn primary(&self) -> Option<&ServerName> {
        self.with_role(Role::Primary).next()
    }

    /// # Errors
    /// If the replica on `server` may not be promoted at the cost of the commits that it lacks.
    pub fn check_promotion(&self, server: &ServerName, accept_loss: bool) -> Result<(), AppError> {
        let resource = &self.resource;
        if !accept_loss {
            return Err(AppError::Invalid(format!(
                "the commits that {server} lacks would be lost; compare the replicas with \
                 `tasuki postgresql status {resource}`, and add --accept-loss"
            )));
        }
        self.on(server)?;
        match self.primary() {
            Some(primary) => Err(AppError::Invalid(format!(
                "{primary} is the primary of {resource}; stop its group first"
            ))),
            None => Ok(()),
        }
    }

    /// # Errors
    /// If the replica on `server` may not be replaced with a copy of the primary.
    pub fn check_rebuild(&self, server: &ServerName) -> Result<(), AppError> {
        self.on(server)?;
        match self.primary() {
            Some(primary) if primary != server => Ok(()),
            Some(_) => Err(AppError::Invalid(format!("{server} is the primary; move its group first"))),
            None => Err(AppError::Invalid(format!("{} has no primary to copy from", self.resource))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// kiki has this role, and lala is a standby.
    fn database(role: Role) -> Database {
        let instance = |(server, role): (&str, Role)| Instance {
            server: server.into(),
            role,
            has_every_commit: false,
            timeline: None,
            position: None,
            lag_bytes: None,
            status: String::new(),
            is_running: true,
        };
        let instances = [("kiki", role), ("lala", Role::Asynchronous)].map(instance).into();
        Database { resource: "pg".into(), group: None, system_identifier: None, instances }
    }

    fn refusal(result: Result<(), AppError>) -> String {
        result.err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn a_promotion_needs_consent_an_instance_and_no_primary() {
        let (lala, without_primary) = ("lala".into(), database(Role::Disconnected));
        assert_eq!(without_primary.check_promotion(&lala, true), Ok(()));
        assert!(refusal(without_primary.check_promotion(&lala, false)).contains("--accept-loss"));
        assert!(
            refusal(without_primary.check_promotion(&"momo".into(), true)).contains("no instance on momo")
        );
        assert!(
            refusal(database(Role::Primary).check_promotion(&lala, true)).contains("kiki is the primary")
        );
    }

    #[test]
    fn a_rebuild_needs_a_primary_on_another_server() {
        let (kiki, lala) = ("kiki".into(), "lala".into());
        assert_eq!(database(Role::Primary).check_rebuild(&lala), Ok(()));
        assert!(refusal(database(Role::Primary).check_rebuild(&kiki)).contains("kiki is the primary"));
        assert!(refusal(database(Role::Disconnected).check_rebuild(&lala)).contains("no primary"));
    }
}
