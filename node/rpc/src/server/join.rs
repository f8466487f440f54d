//! `tasuki.v1.Join`: the only service that needs no certificate.

use tasuki_app::{
    AppError,
    bootstrap::Member,
    joins::{Admission, JoinRequest},
};
use tasuki_identity::{JoinGrant, NextKeys};
use tasuki_proto::v1 as wire;

use super::{
    calls::{HandlerTable, asked},
    convert::OnWire as _,
};
use crate::client::Client;

/// Registers the handlers.
pub(super) fn serve(served: &mut HandlerTable) {
    served.answer_unauthenticated("cluster_join", |app, request: wire::JoinRequest| async move {
        app.cluster_join(asked(request)?).await
    });
}

impl Client {
    /// Presents a token, and becomes a member.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn cluster_join(&self, request: JoinRequest) -> Result<Admission, AppError> {
        let request: wire::JoinRequest = request.into_wire();
        self.ask(request).await
    }
}

messages! {
    JoinRequest = JoinRequest { token_id, secret, server, public_key, witness, level; began = began_ms }
    Admission = JoinResponse { members; welcome = identity, config = config_json }
    JoinGrant = JoinIdentity {
        server, cluster, lineage, raft_id, ca_pem, server_pem, link_key, last_incarnation, second; ca_key = ca_key_pem
    }
    NextKeys = NextKeys { keys, stage }
    Member = JoinMember { server, raft_id, addresses, port }
}
