//! Serves and makes gRPC calls. [`calls!`] takes one entry per method: its name, request fields, response and
//! service-layer call. It generates the node's handler and the [`Client`](crate::client::Client) method of
//! the same name.
//!
//! Internally a method maps bytes to bytes, so tonic and HTTP are compiled once instead of once per method.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use prost::Message as _;
use tasuki_app::{
    App, AppError, Caller, Role,
    internal::{
        request::{self, Options, Outcome},
        watches::Watched,
    },
    wall_now,
    wording::Wording,
};
use tasuki_core::ids::{Fingerprint, Lineage, ServerName};
use tasuki_identity::key_of;
use tasuki_proto::{Call, Watch, codec::BytesCodec};
use tokio::time::sleep;
use tonic::{
    Request, Response, Status,
    body::Body,
    codegen::{Body as HttpBody, StdError, http},
    metadata::{Ascii, MetadataMap, MetadataValue},
    server::Grpc,
    transport::server::UdsConnectInfo,
};
use tower::{Service, service_fn};

use super::{
    caller::Authenticator,
    convert::{Malformed, OnWire},
};

/// Declares a service's calls: `fn name(request fields) -> Response = Request, |app, by| handler;`.
macro_rules! calls {
    ($(
        $(#[$about:meta])*
        fn $name:ident($($field:ident: $type:ty),*) -> $answer:ty = $request:ident, |$app:ident, $by:ident| $act:expr;
    )*) => {
        /// Registers the handlers.
        pub(super) fn serve(served: &mut $crate::server::calls::HandlerTable) {
            $(served.answer(stringify!($name), |$app, $by, request: $crate::wire::$request| async move {
                let $crate::wire::$request { $($field),* } = request;
                $(let $field: $type = $crate::server::calls::asked($field)?;)*
                let answer: Result<$answer, tasuki_app::AppError> = $act;
                answer
            });)*
        }

        impl $crate::client::Client {$(
            $(#[$about])*
            ///
            /// # Errors
            /// If the node returns an error or is unreachable.
            pub async fn $name(&self, $($field: $type),*) -> Result<$answer, tasuki_app::AppError> {
                self.ask($crate::wire::$request {
                    $($field: $crate::server::convert::OnWire::into_wire($field)),*
                }).await
            }
        )*}
    };
}

/// Converts a request field.
pub(super) fn asked<T: OnWire<M>, M>(field: M) -> Result<T, AppError> {
    T::from_wire(field).map_err(malformed_request)
}

/// Refuses the name of another server in a request that only the answering server carries out.
pub(super) fn must_be_local<'a>(
    app: &App,
    by: &Caller,
    named: impl IntoIterator<Item = &'a ServerName>,
) -> Result<(), AppError> {
    for server in named {
        let (_, local) = app.server_list(by)?;
        if *server != local {
            return Err(AppError::Invalid(format!(
                "this request applies only to {local}, which received it, but it names {server}"
            )));
        }
    }
    Ok(())
}

/// The error for a malformed request.
#[expect(clippy::needless_pass_by_value, reason = "made for map_err")]
pub(super) fn malformed_request(error: Malformed) -> AppError {
    AppError::Invalid(error.to_string())
}

/// The authentication result, the connection's details and the encoded request.
type IncomingCall = (Result<Caller, AppError>, Peer, Bytes);

/// The transport's information about a caller.
#[derive(Clone)]
struct Peer {
    /// The key of its certificate.
    key: Option<Fingerprint>,
    /// Its pid, on a local socket, if it is visible in this node's pid namespace.
    pid: Option<i32>,
}

type Answer = BoxFuture<'static, Result<Vec<u8>, Status>>;
type Answers = BoxStream<'static, Result<Vec<u8>, Status>>;
/// A response stream that lasts until the client disconnects or an error occurs.
type ClaimStream<A> = BoxStream<'static, Result<A, AppError>>;
/// What a watch is about, and its responses.
type WatchStream<A> = (Watched, BoxStream<'static, A>);

#[derive(Clone)]
enum Method {
    /// Needs no authentication.
    Open(Arc<dyn Fn(App, IncomingCall) -> Answer + Send + Sync>),
    One(Arc<dyn Fn(App, IncomingCall) -> Answer + Send + Sync>),
    Many(Arc<dyn Fn(App, IncomingCall) -> Result<Answers, Status> + Send + Sync>),
}

/// Every method by its gRPC path, with its Rust name.
type Methods = BTreeMap<&'static str, (&'static str, Method)>;

/// The table of handlers.
#[derive(Default)]
pub(super) struct HandlerTable {
    methods: Methods,
}

impl HandlerTable {
    /// Serves a unary method.
    pub(super) fn answer<Q, A, F>(&mut self, name: &'static str, act: fn(App, Caller, Q) -> F)
    where
        Q: Call,
        A: OnWire<Q::Answer>,
        F: Future<Output = Result<A, AppError>> + Send + 'static,
    {
        let one = move |app, (by, _, request): IncomingCall| -> Answer {
            let acting = by.map_err(Status::from).and_then(|by| Ok(act(app, by, decode_request(request)?)));
            Box::pin(async move { Ok(acting?.await?.into_wire().encode_to_vec()) })
        };
        self.methods.insert(Q::PATH, (name, Method::One(Arc::new(one))));
    }

    /// Like [`HandlerTable::answer`], for a method that needs the key of the caller's certificate.
    pub(super) fn answer_by_key<Q, A, F>(
        &mut self,
        name: &'static str,
        act: fn(App, Caller, Option<Fingerprint>, Q) -> F,
    ) where
        Q: Call,
        A: OnWire<Q::Answer>,
        F: Future<Output = Result<A, AppError>> + Send + 'static,
    {
        let one = move |app, (by, Peer { key, .. }, request): IncomingCall| -> Answer {
            let acting =
                by.map_err(Status::from).and_then(|by| Ok(act(app, by, key, decode_request(request)?)));
            Box::pin(async move { Ok(acting?.await?.into_wire().encode_to_vec()) })
        };
        self.methods.insert(Q::PATH, (name, Method::One(Arc::new(one))));
    }

    /// As [`HandlerTable::answer`], for a method that needs the pid of a local caller.
    pub(super) fn answer_by_pid<Q, A, F>(
        &mut self,
        name: &'static str,
        act: fn(App, Caller, Option<i32>, Q) -> F,
    ) where
        Q: Call,
        A: OnWire<Q::Answer>,
        F: Future<Output = Result<A, AppError>> + Send + 'static,
    {
        let one = move |app, (by, Peer { pid, .. }, request): IncomingCall| -> Answer {
            let acting =
                by.map_err(Status::from).and_then(|by| Ok(act(app, by, pid, decode_request(request)?)));
            Box::pin(async move { Ok(acting?.await?.into_wire().encode_to_vec()) })
        };
        self.methods.insert(Q::PATH, (name, Method::One(Arc::new(one))));
    }

    /// Serves a method that needs no authentication.
    pub(super) fn answer_unauthenticated<Q, A, F>(&mut self, name: &'static str, act: fn(App, Q) -> F)
    where
        Q: Call,
        A: OnWire<Q::Answer>,
        F: Future<Output = Result<A, AppError>> + Send + 'static,
    {
        let open = move |app, (_, _, request): IncomingCall| -> Answer {
            let acting = decode_request(request).map(|request| act(app, request));
            Box::pin(async move { Ok(acting?.await?.into_wire().encode_to_vec()) })
        };
        self.methods.insert(Q::PATH, (name, Method::Open(Arc::new(open))));
    }

    /// Serves a server-streaming method.
    pub(super) fn follow<Q, A>(
        &mut self,
        name: &'static str,
        act: fn(App, Caller, Q) -> Result<BoxStream<'static, A>, AppError>,
    ) where
        Q: Watch,
        A: OnWire<Q::Answer> + 'static,
    {
        let many = move |app, (by, _, request): IncomingCall| -> Result<Answers, Status> {
            let answers = act(app, by?, decode_request(request)?)?;
            Ok(answers.map(|answer| Ok(answer.into_wire().encode_to_vec())).boxed())
        };
        self.methods.insert(Q::PATH, (name, Method::Many(Arc::new(many))));
    }

    /// Like [`HandlerTable::follow`], for a watch. Its stream opens at once, so that it misses nothing, and ends with an
    /// error if its subject or its revision turns out not to exist.
    pub(super) fn watch<Q, A>(
        &mut self,
        name: &'static str,
        act: fn(&App, &Caller, Q) -> Result<WatchStream<A>, AppError>,
    ) where
        Q: Watch,
        A: OnWire<Q::Answer> + 'static,
    {
        let many = move |app: App, (by, _, request): IncomingCall| -> Result<Answers, Status> {
            let (watched, answers) = act(&app, &by?, decode_request(request)?)?;
            let answers = answers.map(|answer| Ok(answer.into_wire().encode_to_vec())).boxed();
            let refused = async move {
                match watched.confirm(&app).await {
                    Ok(()) => pending().await,
                    Err(error) => Status::from(error),
                }
            };
            Ok(forward_until_refused(answers, Box::pin(refused)))
        };
        self.methods.insert(Q::PATH, (name, Method::Many(Arc::new(many))));
    }

    /// Like [`HandlerTable::follow`], for a stream that holds a claim and may end with an error. The handler is
    /// told whether the caller is local.
    pub(super) fn hold<Q, A>(
        &mut self,
        name: &'static str,
        act: fn(App, Caller, bool, Q) -> Result<ClaimStream<A>, AppError>,
    ) where
        Q: Watch,
        A: OnWire<Q::Answer> + 'static,
    {
        let many = move |app, (by, Peer { key, .. }, request): IncomingCall| -> Result<Answers, Status> {
            // Only the local socket asks for no certificate.
            let answers = act(app, by?, key.is_none(), decode_request(request)?)?;
            let sent = |answer: Result<A, AppError>| Ok(answer?.into_wire().encode_to_vec());
            Ok(answers.map(sent).boxed())
        };
        self.methods.insert(Q::PATH, (name, Method::Many(Arc::new(many))));
    }

    /// The services that these methods belong to: `tasuki.v1.Group`, for example.
    pub(super) fn services(&self) -> Vec<&'static str> {
        let mut services: Vec<_> = self.methods.keys().filter_map(|path| path.split('/').nth(1)).collect();
        services.dedup();
        services
    }

    /// Every method, as `Group/Start`, with its Rust name.
    pub(super) fn names(&self) -> Vec<(&'static str, &'static str)> {
        let short = |path: &'static str| path.trim_start_matches("/tasuki.v1.");
        self.methods.iter().map(|(path, (name, _))| (short(path), *name)).collect()
    }

    /// Builds the tower service.
    pub(super) fn into_service(self, app: App, lineage: Lineage) -> ApiService {
        ApiService { app, authenticator: Authenticator::new(lineage), methods: Arc::new(self.methods) }
    }
}

/// A request header: without quorum, answer from the local, possibly stale state.
pub const TAKES_OLD: &str = "tasuki-takes-old";
/// A response header: no quorum confirmed this response.
pub const MAY_BE_OLD: &str = "tasuki-may-be-old";
/// A response header: the caller should renew its certificate now.
pub const RENEW: &str = "tasuki-renew";
/// A request header: succeed without a change if the requested state already holds.
pub const IDEMPOTENT: &str = "tasuki-idempotent";
/// A request header: refuse the request if its forecast shows an outage or a missed aim.
pub const CHECK_IMPACT: &str = "tasuki-check-impact";
/// A request header: `Fence/Confirm` without a quorum may start replicas that lack acknowledged writes.
pub(crate) const ACCEPT_LOSS: &str = "tasuki-accept-loss";
/// A response header: `1` if the request changed something, `0` if not. Absent if it only reads.
pub const CHANGED: &str = "tasuki-changed";

/// A request header: `english` for sentences that are worded for people, `check` for those of `check --json`. The
/// response repeats it.
pub const WORDING: &str = "tasuki-wording";

/// The value of [`WORDING`] that asks for a wording.
pub(crate) fn wording_header(wording: Wording) -> Option<MetadataValue<Ascii>> {
    match wording {
        Wording::English => Some(MetadataValue::from_static("english")),
        Wording::Check => Some(MetadataValue::from_static("check")),
        _ => None,
    }
}

/// The values that switch a boolean header off, in any case. Every other value switches it on, as clients have always been
/// allowed to send any.
const OFF: [&str; 4] = ["0", "false", "no", "off"];

fn options_of(headers: &MetadataMap) -> Options {
    let is_off =
        |value: &[u8]| OFF.iter().any(|word| value.trim_ascii().eq_ignore_ascii_case(word.as_bytes()));
    let is_on = |name: &str| headers.get(name).is_some_and(|value| !is_off(value.as_bytes()));
    let is_asked = |wording: &Wording| wording_header(*wording).as_ref() == headers.get(WORDING);
    Options {
        accepts_stale: is_on(TAKES_OLD),
        idempotent: is_on(IDEMPOTENT),
        checks_hazards: is_on(CHECK_IMPACT),
        // A misspelt value must not accept a loss.
        accepts_loss: headers.get(ACCEPT_LOSS).is_some_and(|value| value == "1"),
        wording: [Wording::English, Wording::Check].into_iter().find(is_asked).unwrap_or_default(),
    }
}

/// Whether the caller's certificate is due for renewal.
fn is_renewal_due<T>(head: &Request<T>, app: &App) -> bool {
    key_of(head.extensions()).is_some_and(|key| app.applied().wants_renewal(&key, wall_now()))
}

/// How often the caller of an open stream is authorised again.
const REAUTHORISE_INTERVAL: Duration = Duration::from_secs(5);

/// Resolves when the certificate of a stream's caller has expired or was revoked.
async fn until_refused(gate: Authenticator, head: Arc<Request<()>>, path: String, app: App) -> Status {
    if key_of(head.extensions()).is_none() {
        return pending().await;
    }
    loop {
        sleep(REAUTHORISE_INTERVAL).await;
        if let Err(refused) = gate.caller(&head, &path, &app).and_then(|by| by.must_be(Role::Viewer)) {
            return refused.into();
        }
    }
}

/// Forwards a stream until it ends or `refused` resolves.
fn forward_until_refused(answers: Answers, refused: BoxFuture<'static, Status>) -> Answers {
    let next = |going: Option<(Answers, BoxFuture<'static, Status>)>| async move {
        let (mut answers, mut refused) = going?;
        tokio::select! {
            answer = answers.next() => Some((answer?, Some((answers, refused)))),
            why = &mut refused => Some((Err(why), None)),
        }
    };
    stream::unfold(Some((answers, refused)), next).boxed()
}

/// The size limit for unauthenticated requests, in bytes. A join request is much smaller.
pub(super) const MAX_UNAUTHENTICATED_MESSAGE: usize = 16 << 10;

/// Decodes a request, with the status that tonic would return.
fn decode_request<Q: prost::Message + Default>(request: Bytes) -> Result<Q, Status> {
    Q::decode(request).map_err(|error| Status::internal(error.to_string()))
}

/// All services of a node.
#[derive(Clone)]
pub(super) struct ApiService {
    app: App,
    authenticator: Authenticator,
    methods: Arc<Methods>,
}

impl ApiService {
    async fn serve(self, request: http::Request<Body>) -> http::Response<Body> {
        let Self { app, authenticator: gate, methods } = self;
        let Some((_, method)) = methods.get(request.uri().path()).cloned() else {
            return Status::unimplemented("").into_http();
        };
        let head = MetadataMap::from_headers(request.headers().clone());
        let head = Request::from_parts(head, request.extensions().clone(), ());
        let by = gate.caller(&head, request.uri().path(), &app);
        let may_ask = by.as_ref().map_err(Clone::clone).and_then(|by| by.must_be(Role::Viewer));
        let mut grpc = Grpc::new(BytesCodec);
        // Authorises the caller before reading the request body.
        match (may_ask, &method) {
            (Ok(()), _) => {}
            (Err(_), Method::Open(_)) => grpc = grpc.max_decoding_message_size(MAX_UNAUTHENTICATED_MESSAGE),
            (Err(refused), _) => return Status::from(refused).into_http(),
        }
        let head = Arc::new(head);
        let local = head.extensions().get::<UdsConnectInfo>().and_then(|local| local.peer_cred);
        let pid = local.and_then(|caller| caller.pid()).filter(|pid| *pid > 0);
        let peer = Peer { key: key_of(head.extensions()), pid };
        let asked = move |request: Request<Bytes>| (by.clone(), peer.clone(), request.into_inner());
        match method {
            Method::One(act) | Method::Open(act) => {
                let one = service_fn(move |request: Request<Bytes>| {
                    let options = options_of(request.metadata());
                    let renew = is_renewal_due(&head, &app);
                    let answer = act(app.clone(), asked(request));
                    async move {
                        let (answer, Outcome { changed, is_stale }) = request::run(options, answer).await;
                        let mut response = Response::new(answer?);
                        if let Some(changed) = changed {
                            let value = MetadataValue::from_static(if changed { "1" } else { "0" });
                            response.metadata_mut().insert(CHANGED, value);
                        }
                        if let Some(value) = wording_header(options.wording) {
                            response.metadata_mut().insert(WORDING, value);
                        }
                        if is_stale {
                            response.metadata_mut().insert(MAY_BE_OLD, MetadataValue::from_static("1"));
                        }
                        if renew {
                            response.metadata_mut().insert(RENEW, MetadataValue::from_static("1"));
                        }
                        Ok(response)
                    }
                });
                grpc.unary(one, request).await
            }
            Method::Many(act) => {
                let path = request.uri().path().to_owned();
                let many = service_fn(move |request| {
                    let answers = act(app.clone(), asked(request));
                    let refused = until_refused(gate.clone(), head.clone(), path.clone(), app.clone());
                    async move {
                        answers
                            .map(|answers| Response::new(forward_until_refused(answers, Box::pin(refused))))
                    }
                });
                grpc.server_streaming(many, request).await
            }
        }
    }
}

impl<B> Service<http::Request<B>> for ApiService
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<http::Response<Body>, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let answering = self.clone().serve(request.map(Body::new));
        Box::pin(async move { Ok(answering.await) })
    }
}
