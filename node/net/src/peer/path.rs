//! One network path to one peer: its connections and its health.

use std::{
    error::Error,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use tasuki_actors::ports::{PeerAddress, PeerError, PeerMethod};
use tasuki_core::{format::Format, ids::ServerName};
use tasuki_identity::{Identity, explain_tls};
use tasuki_proto::v1::{PeerReply, PeerRequest, peer_client::PeerClient};
use tokio::{
    runtime::Handle,
    time::{Instant, timeout},
};
use tonic::{Code, Request, Status, transport::Channel};

use super::{Cuts, MESSAGE_LIMIT, PeerSettings};
use crate::listen::HANDSHAKE_TIMEOUT;

/// Added to the deadline that is sent to the peer, so that the caller's own timeout fires first and gives the
/// right error.
pub(super) const DEADLINE_GRACE: Duration = Duration::from_millis(100);

/// The outcome of a call on one path.
pub(super) enum Outcome {
    /// The peer replied, possibly with an error.
    Answer(Result<Bytes, PeerError>),
    /// The path failed before the request was sent.
    Broken(String),
    /// The connection broke during the call, so the peer may have executed it.
    Lost(String),
}

/// A path. It connects lazily, and reconnects after a failure.
pub(super) struct Path {
    pub peer: ServerName,
    pub address: SocketAddr,
    identity: Identity,
    settings: PeerSettings,
    connections: Mutex<PathConnections>,
    /// The runtime of its connections, regardless of the caller's.
    runtime: Handle,
    cuts: Arc<Cuts>,
    lineage: String,
    health: Mutex<Health>,
}

/// The connections of a path.
struct PathConnections {
    calls: PeerClient<Channel>,
    /// Snapshots have their own connection, so that they do not delay heartbeats.
    bulk: PeerClient<Channel>,
    since: Instant,
    /// When to replace them: before the peer's maximum connection age.
    renew_at: Instant,
}

impl PathConnections {
    /// Connects lazily.
    fn new(
        peer: &ServerName,
        address: SocketAddr,
        identity: &Identity,
        settings: &PeerSettings,
    ) -> Result<Self, PeerError> {
        let client = |keep_alive| {
            let endpoint = identity.way_to(peer, address, settings.connect);
            let endpoint = endpoint.map_err(|error| PeerError::Unreachable(error.to_string()))?;
            // An idle connection uses TCP keepalives, which wake neither node. Their resolution is one
            // second.
            let idle = Duration::max(keep_alive, Duration::from_secs(1));
            let channel = endpoint
                .http2_keep_alive_interval(keep_alive)
                .keep_alive_timeout(keep_alive)
                .tcp_keepalive(Some(idle))
                .tcp_keepalive_interval(Some(idle))
                .tcp_keepalive_retries(Some(2))
                .connect_lazy();
            Ok(PeerClient::new(channel)
                .max_decoding_message_size(MESSAGE_LIMIT)
                .max_encoding_message_size(MESSAGE_LIMIT))
        };
        let since = Instant::now();
        Ok(Self {
            calls: client(settings.keep_alive)?,
            bulk: client(settings.stall)?,
            since,
            renew_at: since + settings.stand.mul_f32(1.0 + rand::random::<f32>() / 10.0),
        })
    }
}

#[derive(Clone, Copy, Default)]
struct Health {
    /// The time of the last failure, if it has not replied since.
    last_failure: Option<Instant>,
    last_probe: Option<Instant>,
    /// It has replied at least once.
    ever_replied: bool,
    /// When the newest call began, unless it has ended. A call that its caller abandons never ends.
    open_call: Option<Instant>,
}

impl Path {
    pub fn new(
        peer: &PeerAddress,
        address: SocketAddr,
        identity: &Identity,
        settings: &PeerSettings,
        cuts: Arc<Cuts>,
    ) -> Result<Self, PeerError> {
        Ok(Self {
            peer: peer.server.clone(),
            address,
            identity: identity.clone(),
            settings: settings.clone(),
            connections: Mutex::new(PathConnections::new(&peer.server, address, identity, settings)?),
            runtime: Handle::current(),
            cuts,
            lineage: identity.lineage().to_string(),
            health: Mutex::default(),
        })
    }

    /// The connection for calls.
    fn calls(self: &Arc<Self>) -> PeerClient<Channel> {
        if self.connections().renew_at <= Instant::now() {
            self.renew();
        }
        self.connections().calls.clone()
    }

    /// The connection for snapshots.
    pub fn bulk(&self) -> PeerClient<Channel> {
        self.connections().bulk.clone()
    }

    /// Replaces its connections with ones that use this server's current certificate. The new one for calls
    /// is established first, so that no call waits for a handshake.
    pub fn renew(self: &Arc<Self>) {
        // Prevents concurrent renewals.
        self.connections().renew_at = Instant::now() + self.settings.stand;
        let path = self.clone();
        drop(self.runtime.spawn(async move {
            let made = PathConnections::new(&path.peer, path.address, &path.identity, &path.settings);
            let Ok(lines) = made else { return };
            let ping = async {
                path.wait_if_cut().await;
                lines.calls.clone().ping(request(&path.lineage, Bytes::new())).await
            };
            // One timeout each for connection, handshake and reply. If the ping fails, the old connections
            // are no better.
            let _answered = timeout(path.settings.connect * 3, ping).await;
            let mut present = path.connections();
            if present.since < lines.since {
                *present = lines;
            }
        }));
    }

    fn connections(&self) -> std::sync::MutexGuard<'_, PathConnections> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// One unary call. It has no timeout of its own; the caller must apply one.
    ///
    /// A channel connects only while a call waits for it, so an abandoned call can leave half a handshake behind,
    /// which the peer closes after [`HANDSHAKE_TIMEOUT`]. The next call resumes it and fails as if it had been
    /// sent. That would make the outcome of a proposal unknown, so a ping goes first.
    pub async fn call(self: &Arc<Self>, method: PeerMethod, body: Bytes, ttl: Duration) -> Outcome {
        self.wait_if_cut().await;
        let began = Instant::now();
        let earlier = self.health().open_call.replace(began);
        let may_be_stale = earlier.is_some_and(|at| began - at >= HANDSHAKE_TIMEOUT / 2);
        let outcome = if may_be_stale && method == PeerMethod::Propose {
            match outcome(self.calls().ping(request(&self.lineage, Bytes::new())).await) {
                Outcome::Answer(_) => self.send(method, body, ttl.saturating_sub(began.elapsed())).await,
                Outcome::Broken(why) | Outcome::Lost(why) => Outcome::Broken(why),
            }
        } else {
            self.send(method, body, ttl).await
        };
        self.health().open_call.take_if(|at| *at == began);
        outcome
    }

    async fn send(self: &Arc<Self>, method: PeerMethod, body: Bytes, ttl: Duration) -> Outcome {
        let mut request = Request::new(request(&self.lineage, body));
        request.set_timeout(ttl + DEADLINE_GRACE);
        let mut client = self.calls();
        outcome(match method {
            PeerMethod::Append => client.append(request).await,
            PeerMethod::Vote => client.vote(request).await,
            PeerMethod::PreVote => client.pre_vote(request).await,
            PeerMethod::TransferLeader => client.transfer_leader(request).await,
            PeerMethod::Propose => client.propose(request).await,
            PeerMethod::Snapshot => return Outcome::Broken("a snapshot is not one message".into()),
        })
    }

    /// Pings a failed path in the background, at most once per `pause`.
    pub fn probe(self: &Arc<Self>, pause: Duration) {
        let now = Instant::now();
        {
            let mut health = self.health();
            if health.last_failure.is_none() || health.last_probe.is_some_and(|at| now - at < pause) {
                return;
            }
            health.last_probe = Some(now);
        }
        let path = self.clone();
        tokio::spawn(async move {
            let ping = async {
                path.wait_if_cut().await;
                let request = request(&path.lineage, Bytes::new());
                path.calls().ping(request).await
            };
            if let Ok(Ok(_)) = tokio::time::timeout(pause, ping).await {
                path.answered();
            }
        });
    }

    /// Whether it has answered since it was made.
    pub fn has_answered(&self) -> bool {
        self.health().ever_replied
    }

    pub fn answered(&self) {
        let mut health = self.health();
        health.ever_replied = true;
        if health.last_failure.take().is_some() {
            tracing::debug!(peer = %self.peer, address = %self.address, "the path answers again");
        }
    }

    pub fn failed(&self) {
        let mut health = self.health();
        if health.last_failure.is_none() {
            tracing::debug!(peer = %self.peer, address = %self.address, "the path does not answer");
        }
        health.last_failure = Some(Instant::now());
    }

    /// When it last failed, if it has not answered since.
    pub fn failed_at(&self) -> Option<Instant> {
        self.health().last_failure
    }

    pub fn lineage(&self) -> &str {
        &self.lineage
    }

    pub fn is_cut(&self) -> bool {
        self.cuts.is_cut_at(&self.peer, self.address.ip())
    }

    /// A simulated cut never replies.
    async fn wait_if_cut(&self) {
        if self.is_cut() {
            std::future::pending::<()>().await;
        }
    }

    fn health(&self) -> std::sync::MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Distinguishes the peer's errors from transport failures.
pub(super) fn outcome(result: Result<tonic::Response<PeerReply>, Status>) -> Outcome {
    match result {
        Ok(reply) => Outcome::Answer(Ok(reply.into_inner().body)),
        // A local transport error has a source; a status from the peer has none.
        Err(status) if status.source().is_some() && !was_connected(&status) => {
            Outcome::Broken(root_cause(&status))
        }
        Err(status) if status.source().is_some() => Outcome::Lost(root_cause(&status)),
        Err(status) => match status.code() {
            Code::Unavailable | Code::Cancelled | Code::Unknown => Outcome::Broken(status.message().into()),
            _ => Outcome::Answer(Err(PeerError::Refused(status.message().into()))),
        },
    }
}

fn request(lineage: &str, body: Bytes) -> PeerRequest {
    PeerRequest { lineage: lineage.to_owned(), body, format: Format::default().number() }
}

/// Whether there was a connection over which the request may have gone.
fn was_connected(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return false;
        }
        cause = error.source();
    }
    true
}

/// The innermost cause of an error, which is the informative one.
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    if let Some(text) = explain_tls(error) {
        return text;
    }
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}
