//! An operator's requests to the replicas of a PostgreSQL database, and what precedes its switchover.

mod status;

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_core::{
    ids::{GroupName, ResourceName, ServerName},
    internal::replica_requests::ReplicaRequest,
    placement::takers::unfit_servers,
    postgresql::record::{Request, checkpoint_name, destination_name},
    registry::{Command, Level, State},
};
use tokio::time::timeout;

pub(crate) use self::status::{OBSTRUCTED, SLOT_LOST, instance_status, position, records, warnings};
use super::{App, AppError, Caller, Role, internal::database, wall_after};

/// A switchover goes ahead after this time, and the shutdown then writes the rest.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(15);
/// A destination that has not become synchronous in this time lags, and the move is refused.
const SYNCHRONOUS_TIMEOUT: Duration = Duration::from_secs(10);

impl App {
    /// Allows the promotion of a replica that may lack commits. `accept_loss` must come from the operator.
    ///
    /// # Errors
    /// Not allowed, no such database or replica, the loss is not accepted, there is a primary, no quorum. It is
    /// also refused if the configuration or the promoting group changes meanwhile.
    pub async fn postgresql_promote(
        &self,
        by: &Caller,
        resource: ResourceName,
        server: ServerName,
        accept_loss: bool,
    ) -> Result<Accepted, AppError> {
        self.ask_replica(by, &resource, &server, Request::Promote, accept_loss).await
    }

    /// Has a standby replace its data with a copy of the primary's.
    ///
    /// # Errors
    /// Not allowed, no such database or replica, no primary on another server, no quorum. It is also refused if the
    /// configuration or the promoting group changes meanwhile.
    pub async fn postgresql_rebuild(
        &self,
        by: &Caller,
        resource: ResourceName,
        server: ServerName,
    ) -> Result<Accepted, AppError> {
        self.ask_replica(by, &resource, &server, Request::Rebuild, false).await
    }

    /// The replica's supervisor finds the request in an attribute, and deletes it.
    async fn ask_replica(
        &self,
        by: &Caller,
        resource: &ResourceName,
        server: &ServerName,
        request: Request,
        accepts_loss: bool,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        let (state, groups) = (self.node.read().await?, self.cluster_status(by).await?.groups);
        let read =
            database::check(ReplicaRequest { resource, server, request, accepts_loss }, &state, &groups)?;
        let (name, value) = (Request::name(resource.as_str()), Some(request.encode().into()));
        self.set_attribute(by, name, Some(server.clone()), value, true, read).await
    }

    /// Asks the group's primaries to choose `to` as a synchronous standby. The move itself checks whether they have.
    pub(crate) async fn make_synchronous(&self, by: &Caller, group: &GroupName, to: &ServerName) {
        let state = self.node.watch().borrow().clone();
        let spare = state.spare_standbys_on(group, to).filter(|_| !unfit_servers(&state, group).contains(to));
        for name in spare.map(ResourceName::as_str).collect::<Vec<_>>() {
            let note = |value| Command::Note {
                name: destination_name(name),
                server: None,
                value,
                until_reboot: false,
            };
            if self.propose(by, note(Some(to.to_string()))).await.is_err() {
                return;
            }
            let mut registry = self.node.watch();
            let promotable =
                registry.wait_for(|state| state.promotion_score(name, to).is_some_and(|score| score > 0));
            let _the_move_says_why_not = timeout(SYNCHRONOUS_TIMEOUT, promotable).await.is_ok();
            // A standby that is synchronous stays so.
            let _a_leftover_is_only_a_preference = self.propose(by, note(None)).await;
        }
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
