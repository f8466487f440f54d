//! Replicated PostgreSQL databases: their part of the status, an operator's requests, and the checkpoint before a switchover.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_core::{
    ids::{GroupName, ResourceName, ServerName},
    postgresql::record::{Request, checkpoint_name},
    registry::{Command, Level, State, postgresql::Database},
};
use tokio::time::timeout;

use super::{App, AppError, Caller, Role, internal::database, status, wall_after, wording::say};

/// The code of a primary that does not commit.
pub(crate) const OBSTRUCTED: &str = "TSK-1968";
/// A switchover goes ahead after this time, and the shutdown then writes the rest.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn warnings(state: &State) -> impl Iterator<Item = String> {
    state.databases().filter(|(_, database)| database.is_promoted).filter_map(|(name, database)| {
        let primary = &database.record.primary;
        match database.obstacle() {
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

impl App {
    /// Allows the promotion of a replica that may lack commits. `accept_loss` must come from the operator.
    ///
    /// # Errors
    /// Not allowed, no such database or replica, the loss is not accepted, there is a primary, no quorum.
    pub async fn postgresql_promote(
        &self,
        by: &Caller,
        resource: ResourceName,
        server: ServerName,
        accept_loss: bool,
    ) -> Result<Accepted, AppError> {
        self.read_database(by, &resource).await?.check_promotion(&server, accept_loss)?;
        self.ask_replica(by, &resource, server, Request::Promote).await
    }

    /// Has a standby replace its data with a copy of the primary's.
    ///
    /// # Errors
    /// Not allowed, no such database or replica, no primary on another server, no quorum.
    pub async fn postgresql_rebuild(
        &self,
        by: &Caller,
        resource: ResourceName,
        server: ServerName,
    ) -> Result<Accepted, AppError> {
        self.read_database(by, &resource).await?.check_rebuild(&server)?;
        self.ask_replica(by, &resource, server, Request::Rebuild).await
    }

    async fn read_database(
        &self,
        by: &Caller,
        resource: &ResourceName,
    ) -> Result<database::Database, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.node.read().await?;
        database::Database::of(&state, &self.cluster_status(by).await?.groups, resource.as_str())
    }

    /// The replica's supervisor finds the request in an attribute, and deletes it.
    async fn ask_replica(
        &self,
        by: &Caller,
        resource: &ResourceName,
        server: ServerName,
        request: Request,
    ) -> Result<Accepted, AppError> {
        self.agent_note(
            by,
            Request::name(resource.as_str()),
            Some(server),
            Some(request.encode().into()),
            true,
        )
        .await
    }

    /// Lets the group's primaries write their buffers while they still serve. A failure only makes the switchover longer.
    pub(crate) async fn checkpoint_before_move(
        &self,
        by: &Caller,
        group: &GroupName,
        to: Option<&ServerName>,
    ) {
        let state = self.node.watch().borrow().clone();
        let of_group = state.databases().filter(|(name, database)| {
            let is_healthy = database.health.is_some() && database.obstacle().is_none();
            // Any other move is refused, or changes nothing.
            let has_target = database.record.standbys.iter().any(|standby| to.is_none_or(|to| to == standby));
            state.level() >= Level::POSTGRESQL
                && is_healthy
                && has_target
                && state.promoter(name.as_str()) == Some(group)
        });
        let (names, request): (Vec<_>, _) =
            (of_group.map(|(name, _)| name).collect(), wall_after(Duration::ZERO).0);
        let checkpoints = async {
            for name in names {
                let (name, value) = (name.as_str(), Some(request.to_string()));
                let command =
                    Command::Note { name: checkpoint_name(name), server: None, value, until_reboot: false };
                self.propose(by, command).await.ok()?;
                let health = |state: &State| state.database(name).and_then(|database| database.health);
                let mut registry = self.node.watch();
                registry
                    .wait_for(|state| health(state).is_none_or(|it| it.checkpoint == request))
                    .await
                    .ok()?;
            }
            Some(())
        };
        let _the_move_goes_ahead = timeout(CHECKPOINT_TIMEOUT, checkpoints).await;
    }
}
