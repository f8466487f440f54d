//! `tasuki.v1.Postgresql`: an operator's requests to the replicas of a database.

use tasuki_actors::handle::Accepted;
use tasuki_app::AppError;
use tasuki_core::ids::{ResourceName, ServerName};
use tasuki_proto::v1::{PromoteReplicaRequest, RebuildStandbyRequest};

use super::calls::{HandlerTable, asked};
use crate::client::Client;

pub(super) fn serve(served: &mut HandlerTable) {
    served.answer("postgresql_promote", |app, by, request: PromoteReplicaRequest| async move {
        let PromoteReplicaRequest { resource, server, accept_loss } = request;
        app.postgresql_promote(&by, asked(resource)?, asked(server)?, accept_loss).await
    });
    served.answer("postgresql_rebuild", |app, by, request: RebuildStandbyRequest| async move {
        let RebuildStandbyRequest { resource, server } = request;
        app.postgresql_rebuild(&by, asked(resource)?, asked(server)?).await
    });
}

impl Client {
    /// Allows the promotion of a replica that may lack commits. `None` if the node is too old for this call.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn postgresql_promote(
        &self,
        resource: &ResourceName,
        server: &ServerName,
        accept_loss: bool,
    ) -> Result<Option<Accepted>, AppError> {
        let (resource, server) = (resource.to_string(), server.to_string());
        self.ask_if_known(PromoteReplicaRequest { resource, server, accept_loss }).await
    }

    /// Replaces a standby's data with a copy of the primary's. `None` if the node is too old for this call.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn postgresql_rebuild(
        &self,
        resource: &ResourceName,
        server: &ServerName,
    ) -> Result<Option<Accepted>, AppError> {
        let (resource, server) = (resource.to_string(), server.to_string());
        self.ask_if_known(RebuildStandbyRequest { resource, server }).await
    }
}
