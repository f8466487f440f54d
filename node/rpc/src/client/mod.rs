//! The gRPC client of a node. It mirrors the methods of [`App`](tasuki_app::App), with the same names, values
//! and errors. The methods are defined next to their handlers, in [`crate::server`].

mod endpoint;
mod joining;
mod wait;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use futures::{Stream, future::BoxFuture, stream};
use tasuki_app::{AppError, Caller, wording};
use tasuki_net::listen::was_not_sent;
use tasuki_proto::{Call, Watch, codec::BytesCodec};
use tonic::{
    Request, Response, Status, Streaming, client::Grpc, codegen::http::uri::PathAndQuery,
    metadata::MetadataValue, transport::Channel,
};

pub use self::{
    endpoint::{NodeEndpoint, PORT, certificate_in, credentials, resolve},
    joining::{JoinAttempt, check_membership},
    wait::{Goal, NODE_GONE},
};
use crate::server::{
    caller::on_behalf,
    calls::{
        ACCEPT_LOSS, CHANGED, CHECK_IMPACT, IDEMPOTENT, MAY_BE_OLD, RENEW, TAKES_OLD, WORDING, wording_header,
    },
    convert::{Malformed, OnWire},
};

/// A connection to a node. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    channel: Channel,
    /// Where streams open their own connection, because `channel` has a request timeout.
    endpoint: Option<NodeEndpoint>,
    /// If set, stale responses are accepted, and response flags are recorded here.
    response_flags: Option<Arc<ResponseFlags>>,
    idempotent: bool,
    checks_impact: bool,
    accepts_loss: bool,
    is_worded: bool,
}

/// Flags that the node sets in response metadata.
#[derive(Debug, Default)]
pub struct ResponseFlags {
    /// The response is not confirmed by a quorum, and may be stale.
    pub may_be_old: AtomicBool,
    /// The client certificate is due for renewal.
    pub renew: AtomicBool,
    /// The last request for a change found nothing to change.
    pub unchanged: AtomicBool,
}

impl ResponseFlags {
    fn by_header(&self) -> [(&'static str, &AtomicBool); 2] {
        [(MAY_BE_OLD, &self.may_be_old), (RENEW, &self.renew)]
    }
}

async fn unary(
    grpc: &mut Grpc<Channel>,
    path: &'static str,
    request: Request<Vec<u8>>,
) -> Result<Response<Bytes>, Status> {
    grpc.ready().await.map_err(|error| Status::unknown(format!("not ready: {error}")))?;
    grpc.unary(request, PathAndQuery::from_static(path), BytesCodec).await
}

impl Client {
    /// Uses an existing connection.
    #[must_use]
    pub fn over(channel: Channel) -> Self {
        Self {
            channel,
            endpoint: None,
            response_flags: None,
            idempotent: false,
            checks_impact: false,
            accepts_loss: false,
            is_worded: false,
        }
    }

    /// Reconnects to the same node without a request timeout.
    ///
    /// # Errors
    /// When the node is unreachable.
    pub async fn patient(self) -> Result<Self, AppError> {
        let Some(endpoint) = &self.endpoint else { return Ok(self) };
        Ok(Self { channel: endpoint.connect_without_timeout().await?, ..self })
    }

    /// Accepts responses that no quorum confirms, and records response flags in `noted`.
    #[must_use]
    pub fn taking_old(self, noted: Arc<ResponseFlags>) -> Self {
        Self { response_flags: Some(noted), ..self }
    }

    /// Sets whether a request for what is already so succeeds, instead of being refused.
    #[must_use]
    pub fn idempotent(self, idempotent: bool) -> Self {
        Self { idempotent, ..self }
    }

    /// A client whose requests are refused if their forecast shows an outage or a missed aim, unless `force` is set.
    /// A node of an earlier version does not check.
    #[must_use]
    pub fn checked_unless(&self, force: bool) -> Self {
        Self { checks_impact: !force, ..self.clone() }
    }

    /// A client whose requests are not checked for hazards, for a command that has no `--force` to accept them.
    #[must_use]
    pub fn unchecked(&self) -> Self {
        self.checked_unless(true)
    }

    /// Sets whether a confirmation without a quorum may start replicas that lack acknowledged writes.
    #[must_use]
    pub fn accepting_loss(self, accepts_loss: bool) -> Self {
        Self { accepts_loss, ..self }
    }

    /// Asks for sentences in the [current wording](wording::current), which falls back if the node is older.
    #[must_use]
    pub fn worded(self) -> Self {
        Self { is_worded: true, ..self }
    }

    /// Makes a unary call, and converts the response to a domain type.
    pub(crate) async fn ask<Q: Call, A: OnWire<Q::Answer>>(&self, request: Q) -> Result<A, AppError> {
        A::from_wire(self.call(Request::new(request)).await?).map_err(malformed_response)
    }

    /// Like [`Client::ask`], but `None` if the node is of a version that does not know the call.
    pub(crate) async fn ask_if_known<Q: Call, A: OnWire<Q::Answer>>(
        &self,
        request: Q,
    ) -> Result<Option<A>, AppError> {
        match self.call(Request::new(request)).await {
            Err(status) if status.code() == tonic::Code::Unimplemented => Ok(None),
            answer => A::from_wire(answer?).map(Some).map_err(malformed_response),
        }
    }

    /// Like [`Client::ask`], for a server that forwards a request on behalf of its caller.
    pub(crate) async fn ask_on_behalf<Q: Call, A: OnWire<Q::Answer>>(
        &self,
        request: Q,
        by: &Caller,
    ) -> Result<A, AppError> {
        A::from_wire(self.call(on_behalf(Request::new(request), by)).await?).map_err(malformed_response)
    }

    /// Makes a unary call with wire types.
    pub(crate) async fn call<Q: Call>(&self, request: Request<Q>) -> Result<Q::Answer, Status> {
        let answer = self.exchange(Q::PATH, request.map(|request| request.encode_to_vec())).await?;
        decode_response(answer)
    }

    fn exchange(
        &self,
        path: &'static str,
        mut request: Request<Vec<u8>>,
    ) -> BoxFuture<'static, Result<Bytes, Status>> {
        let (mut grpc, response_flags) = (Grpc::new(self.channel.clone()), self.response_flags.clone());
        if response_flags.is_some() {
            request.metadata_mut().insert(TAKES_OLD, MetadataValue::from_static("1"));
        }
        if self.idempotent {
            request.metadata_mut().insert(IDEMPOTENT, MetadataValue::from_static("1"));
        }
        if self.checks_impact {
            request.metadata_mut().insert(CHECK_IMPACT, MetadataValue::from_static("1"));
        }
        if self.accepts_loss {
            request.metadata_mut().insert(ACCEPT_LOSS, MetadataValue::from_static("1"));
        }
        let asked = wording_header(wording::current()).filter(|_| self.is_worded);
        if let Some(value) = &asked {
            request.metadata_mut().insert(WORDING, value.clone());
        }
        Box::pin(async move {
            let again = Request::from_parts(
                request.metadata().clone(),
                tonic::Extensions::default(),
                request.get_ref().clone(),
            );
            let answer = match unary(&mut grpc, path, request).await {
                Err(status) if was_not_sent(&status) => unary(&mut grpc, path, again).await?,
                answer => answer?,
            };
            if asked.is_some() && !answer.metadata().contains_key(WORDING) {
                wording::fall_back();
            }
            for (header, noted) in response_flags.iter().flat_map(|noted| noted.by_header()) {
                if answer.metadata().contains_key(header) {
                    noted.store(true, Ordering::Relaxed);
                }
            }
            if let (Some(noted), Some(changed)) = (&response_flags, answer.metadata().get(CHANGED)) {
                noted.unchanged.store(changed.as_bytes() == b"0", Ordering::Relaxed);
            }
            Ok(answer.into_inner())
        })
    }

    /// Opens a server stream.
    pub(crate) async fn follow<Q: Watch, A: OnWire<Q::Answer>>(
        &self,
        request: Q,
    ) -> Result<ResponseStream<A>, AppError> {
        self.follow_request(Request::new(request)).await
    }

    /// Like [`Client::follow`], for a server that forwards a request on behalf of its caller.
    pub(crate) async fn follow_on_behalf<Q: Watch, A: OnWire<Q::Answer>>(
        &self,
        request: Q,
        by: &Caller,
    ) -> Result<ResponseStream<A>, AppError> {
        self.follow_request(on_behalf(Request::new(request), by)).await
    }

    async fn follow_request<Q: Watch, A: OnWire<Q::Answer>>(
        &self,
        request: Request<Q>,
    ) -> Result<ResponseStream<A>, AppError> {
        let answers = self.open_stream(Q::PATH, request.map(|request| request.encode_to_vec())).await?;
        Ok(ResponseStream {
            responses: answers,
            decode: |answer| A::from_wire(decode_response(answer)?).map_err(malformed_response),
        })
    }

    async fn open_stream(
        &self,
        path: &'static str,
        request: Request<Vec<u8>>,
    ) -> Result<Streaming<Bytes>, AppError> {
        let channel = match &self.endpoint {
            Some(endpoint) => endpoint.connect_without_timeout().await?,
            None => self.channel.clone(),
        };
        let mut grpc = Grpc::new(channel);
        grpc.ready().await.map_err(|error| Status::unknown(format!("not ready: {error}")))?;
        Ok(grpc.server_streaming(request, PathAndQuery::from_static(path), BytesCodec).await?.into_inner())
    }
}

fn decode_response<M: prost::Message + Default>(answer: Bytes) -> Result<M, Status> {
    M::decode(answer).map_err(|error| Status::internal(error.to_string()))
}

/// The error for a response that this version cannot decode.
#[expect(clippy::needless_pass_by_value, reason = "made for map_err")]
pub(crate) fn malformed_response(error: Malformed) -> AppError {
    AppError::Failed(format!("the node's answer cannot be read ({error}): it may run another version"))
}

/// A stream of responses.
pub struct ResponseStream<A> {
    responses: Streaming<Bytes>,
    decode: fn(Bytes) -> Result<A, AppError>,
}

impl<A> ResponseStream<A> {
    /// The next response of an endless stream.
    ///
    /// # Errors
    /// When the stream ends or the node reports an error.
    pub async fn next(&mut self) -> Result<A, AppError> {
        let ended = || AppError::Unreachable("the node ended the connection".to_owned());
        self.more().await?.ok_or_else(ended)
    }

    /// The next response of a finite stream; `None` at its end.
    ///
    /// # Errors
    /// When the node reports an error or becomes unreachable.
    pub async fn more(&mut self) -> Result<Option<A>, AppError> {
        self.responses.message().await?.map(self.decode).transpose()
    }

    /// Converts to a [`Stream`] that ends after the first error.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<A, AppError>> {
        stream::unfold(Some(self), |answers| async move {
            let mut answers = answers?;
            match answers.more().await {
                Ok(answer) => Some((Ok(answer?), Some(answers))),
                Err(error) => Some((Err(error), None)),
            }
        })
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    JoinAttempt as Joining, NodeEndpoint as Place, ResponseFlags as Asides, ResponseStream as Following,
};
