//! The gRPC service for peers. Only servers with the same cluster ID reach the actors; other callers get an
//! error with the reason.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use tasuki_actors::{
    handle::NodeHandle,
    ports::{PeerError, PeerMethod},
};
use tasuki_core::{
    format::Format,
    ids::{Fingerprint, Lineage, ServerName},
    registry::{State, access::CallerStatus},
};
use tasuki_identity::{Caller, Identity, IdentityError, check_certificate, key_of};
use tasuki_proto::v1::{
    PeerReply, PeerRequest, SnapshotChunk,
    peer_server::{Peer, PeerServer},
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, Streaming, service::interceptor::InterceptedService};

use super::{Cuts, MESSAGE_LIMIT, snapshot};
use crate::servers_only::{ServersOnly, refuse};

/// Concurrent incoming snapshots. A second may begin while an abandoned one lingers.
const MAX_INCOMING_SNAPSHOTS: usize = 2;

/// Handles the calls of peers.
#[async_trait]
pub trait PeerHandler: Send + Sync + 'static {
    /// Answers a call of `from`, whose certificate has been checked.
    ///
    /// # Errors
    /// When the body cannot be read or the node cannot answer now.
    async fn serve(&self, from: &ServerName, method: PeerMethod, body: Bytes) -> Result<Bytes, PeerError>;

    /// Checks that a server with this key may make this call. Its certificate's signature is already
    /// verified.
    ///
    /// # Errors
    /// When it was removed, is unknown to a quorum, or membership cannot be checked now.
    async fn admit(&self, _from: &ServerName, _key: &Fingerprint, _method: PeerMethod) -> Result<(), Status> {
        Ok(())
    }
}

#[async_trait]
impl PeerHandler for NodeHandle {
    async fn serve(&self, from: &ServerName, method: PeerMethod, body: Bytes) -> Result<Bytes, PeerError> {
        self.serve_peer(from, method, body).await
    }

    /// Raft calls from a server that this copy of the registry does not know are admitted, because they bring
    /// the copy up to date. Its proposals require a quorum read of the membership.
    async fn admit(&self, from: &ServerName, key: &Fingerprint, method: PeerMethod) -> Result<(), Status> {
        let check = |state: &State| {
            check_certificate(&Caller::Server(from.clone()), key, state).map_err(|error| refuse(&error))
        };
        let state = self.state();
        if state.known(from, key) != CallerStatus::Unknown {
            return check(&state);
        }
        if method != PeerMethod::Propose {
            return Ok(());
        }
        // The caller retries after `unavailable`.
        check(&*self.read().await.map_err(|error| Status::unavailable(error.to_string()))?)
    }
}

/// The gRPC service.
pub struct PeerService<H> {
    handler: H,
    lineage: Lineage,
    servers: ServersOnly,
    cuts: Arc<Cuts>,
    snapshots: Semaphore,
}

/// Makes the service, with its limits, ready to be added to the node's routes.
pub fn peer_service<H: PeerHandler>(
    handler: H,
    identity: &Identity,
    cuts: Arc<Cuts>,
) -> InterceptedService<PeerServer<PeerService<H>>, ServersOnly> {
    let servers = ServersOnly::new(identity.lineage().clone());
    let service = PeerService {
        handler,
        lineage: identity.lineage().clone(),
        servers: servers.clone(),
        cuts,
        snapshots: Semaphore::new(MAX_INCOMING_SNAPSHOTS),
    };
    let service = PeerServer::new(service)
        .max_decoding_message_size(MESSAGE_LIMIT)
        .max_encoding_message_size(MESSAGE_LIMIT);
    InterceptedService::new(service, servers)
}

impl<H: PeerHandler> PeerService<H> {
    /// Authenticates the calling server.
    async fn caller<T>(&self, request: &Request<T>, method: PeerMethod) -> Result<ServerName, Status> {
        let from = self.servers.server(request.extensions())?;
        // A simulated cut also blocks incoming calls.
        if let Some(here) = request.local_addr()
            && self.cuts.is_cut_at(&from, here.ip())
        {
            std::future::pending::<()>().await;
        }
        let key = key_of(request.extensions()).ok_or_else(|| refuse(&IdentityError::NoCertificate))?;
        self.handler.admit(&from, &key, method).await?;
        Ok(from)
    }

    /// R24: after a forced recovery, a valid certificate may still come with the old cluster ID.
    fn check_lineage(&self, lineage: &str) -> Result<(), Status> {
        if lineage == self.lineage.as_str() {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "this registry has cluster ID {}, but the call has cluster ID {lineage} (TSK-1111)",
            self.lineage
        )))
    }

    async fn unary(
        &self,
        method: PeerMethod,
        request: Request<PeerRequest>,
    ) -> Result<Response<PeerReply>, Status> {
        let from = self.caller(&request, method).await?;
        let request = request.into_inner();
        self.check_lineage(&request.lineage)?;
        Format::read(request.format).map_err(|newer| Status::failed_precondition(newer.to_string()))?;
        self.answer(&from, method, request.body).await
    }

    async fn answer(
        &self,
        from: &ServerName,
        method: PeerMethod,
        body: Bytes,
    ) -> Result<Response<PeerReply>, Status> {
        match self.handler.serve(from, method, body).await {
            Ok(body) => Ok(Response::new(PeerReply { body, format: Format::default().number() })),
            // These codes mark the error as this server's reply, so the caller knows that the path works.
            Err(PeerError::Refused(why)) => Err(Status::failed_precondition(why)),
            Err(error) => Err(Status::aborted(error.to_string())),
        }
    }
}

#[async_trait]
impl<H: PeerHandler> Peer for PeerService<H> {
    async fn append(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        self.unary(PeerMethod::Append, request).await
    }

    async fn vote(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        self.unary(PeerMethod::Vote, request).await
    }

    async fn pre_vote(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        self.unary(PeerMethod::PreVote, request).await
    }

    async fn transfer_leader(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        self.unary(PeerMethod::TransferLeader, request).await
    }

    async fn propose(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        self.unary(PeerMethod::Propose, request).await
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<PeerReply>, Status> {
        let from = self.caller(&request, PeerMethod::Snapshot).await?;
        let _permit = self.snapshots.acquire().await.map_err(|_| Status::aborted("the node is stopping"))?;
        let body = snapshot::receive(request.into_inner(), |lineage| self.check_lineage(lineage)).await?;
        self.answer(&from, PeerMethod::Snapshot, body).await
    }

    async fn ping(&self, request: Request<PeerRequest>) -> Result<Response<PeerReply>, Status> {
        self.caller(&request, PeerMethod::Append).await?;
        self.check_lineage(&request.get_ref().lineage)?;
        Ok(Response::new(PeerReply::default()))
    }
}
