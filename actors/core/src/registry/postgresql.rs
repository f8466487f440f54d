//! The registry's view of replicated PostgreSQL databases.

use super::{Command, Level, State};
use crate::{
    ids::{GroupName, ResourceName, ServerName},
    internal::{replica_tasks::Attribute as _, standby_cluster::Report},
    postgresql::{
        Record,
        health::{Health, Obstacle},
        record::wal_end_name,
        wal::Position,
    },
};

/// A replicated database that has had a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Database {
    pub record: Record,
    /// Whether the record's primary is promoted now.
    pub is_promoted: bool,
    /// Its report, while it is.
    pub health: Option<Health>,
}

impl Database {
    /// Why the primary does not commit.
    #[must_use]
    pub fn obstacle(&self) -> Option<Obstacle> {
        self.health.as_ref()?.obstacle
    }
}

impl State {
    /// Whether a `[[resource]]` is run by the PostgreSQL agent.
    #[must_use]
    pub fn is_postgresql(&self, resource: &str) -> bool {
        let definition = self.definitions.get(&ResourceName::from(resource));
        definition.is_some_and(|definition| definition.value.resource.kind.is_postgresql())
    }

    #[must_use]
    pub fn database(&self, resource: &str) -> Option<Database> {
        let record = self.newest_record(resource)?;
        let is_promoted = self.roles(resource).1.contains(&record.primary);
        let health =
            self.database_health(resource).filter(|health| is_promoted && health.term == record.term);
        Some(Database { record, is_promoted, health })
    }

    pub fn databases(&self) -> impl Iterator<Item = (&ResourceName, Database)> {
        let definitions =
            self.definitions.iter().filter(|(_, item)| item.value.resource.kind.is_postgresql());
        definitions.filter_map(|(name, _)| Some((name, self.database(name.as_str())?)))
    }

    /// The group that promotes a resource.
    #[must_use]
    pub fn promoter(&self, resource: &str) -> Option<&GroupName> {
        let configs =
            self.groups.iter().filter_map(|(name, entry)| Some((name, &entry.config.as_ref()?.value)));
        let mut promoters = configs.filter(|(_, config)| {
            config.resources.values().any(|member| member.kind.promotes() == Some(resource))
        });
        promoters.next().map(|(name, _)| name)
    }

    /// The groups whose primary runs on `server` and does not commit. One that only has no free connection still
    /// commits for the clients that are connected.
    pub fn obstructed_groups(&self, server: &ServerName) -> impl Iterator<Item = &GroupName> {
        let obstructed = self.databases().filter(move |(_, it)| {
            it.record.primary == *server && it.obstacle().is_some_and(|why| why != Obstacle::Connections)
        });
        obstructed.filter_map(|(resource, _)| self.promoter(resource.as_str()))
    }

    /// The databases of a group for which `server` streams, but is not synchronous because of `synchronous_standbys`.
    pub fn spare_standbys_on<'a>(
        &'a self,
        group: &'a GroupName,
        server: &'a ServerName,
    ) -> impl Iterator<Item = &'a ResourceName> {
        let spare = self.databases().filter(move |(name, database)| {
            let streams = database.health.as_ref().is_some_and(|health| health.lag(server).is_some());
            streams
                && !database.record.names(server)
                && self.promoter(name.as_str()) == Some(group)
                && self.definitions[*name].value.resource.kind.rotates_standby(server)
        });
        spare.map(|(name, _)| name)
    }

    /// Where the WAL of a replica ends, if it has said so. It does that while it has no primary to stream from.
    #[must_use]
    pub fn wal_end(&self, resource: &str, server: &ServerName) -> Option<Position> {
        Position::decode(&self.notes.get(&wal_end_name(resource))?.value.servers.get(server)?.value)
    }

    pub(super) fn newest_record(&self, resource: &str) -> Option<Record> {
        self.is_postgresql(resource).then(|| self.records(resource).max_by_key(Record::order))?
    }

    pub(crate) fn records(&self, resource: &str) -> impl Iterator<Item = Record> {
        let prefix = format!("{resource}-sync:");
        let notes = self.notes.range(prefix.clone()..).take_while(move |(name, _)| name.starts_with(&prefix));
        notes.filter_map(|(name, item)| Some(Record::decode(name, item.value.cluster.as_ref()?)?.1))
    }

    pub(crate) fn database_health(&self, resource: &str) -> Option<Health> {
        Health::decode(self.notes.get(&Health::name(resource))?.value.cluster.as_ref()?)
    }

    /// The database whose record or health an attribute holds.
    #[must_use]
    pub fn database_of<'a>(&self, attribute: &'a str) -> Option<&'a str> {
        let of_record = || attribute.rsplit_once("-sync:").map(|(resource, _)| resource);
        attribute.strip_suffix("-health").or_else(of_record).filter(|resource| self.is_postgresql(resource))
    }

    /// Whether a command only advances the positions of a database. That is too frequent for the history.
    pub(super) fn only_advances(&self, command: &Command) -> bool {
        if let Command::Note { name, server: Some(server), value: Some(value), .. } = command
            && let Some(resource) = Report::resource_of(name).filter(|it| self.is_postgresql(it))
            && self.level() >= Level::STANDBY_CLUSTER
        {
            let both = Report::read(self, resource, Some(server)).zip(Report::decode(value));
            return both.is_some_and(|(old, new)| old.receives_wal == new.receives_wal);
        }
        let Command::Note { name, server: None, value: Some(value), .. } = command else { return false };
        let Some(resource) = self.database_of(name).filter(|_| self.level() >= Level::POSTGRESQL) else {
            return false;
        };
        if let Some((_, new)) = Record::decode(name, value) {
            // A member of an earlier version does not read `forgotten`, and must reach the same answer.
            let rest = |record: Record| {
                (record.is_confirmed(), Record { position: None, forgotten: Vec::new(), ..record })
            };
            let new = rest(new);
            return self.records(resource).any(|old| rest(old) == new);
        }
        let both = self.database_health(resource).zip(Health::decode(value));
        both.is_some_and(|(old, new)| old.obstacle == new.obstacle)
    }
}
