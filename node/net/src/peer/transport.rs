//! Hedged calls to peers over every working path (R21).
//!
//! A call is sent on the best path. If that fails, or gives no reply within the hedge delay, the call is also
//! sent on the next path, and the first reply wins; all methods are idempotent. A slow path is ranked last
//! until it answers a background ping, so a dead path costs one hedge delay in all, not one for each call.

use std::{
    collections::HashMap,
    fmt,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use tasuki_actors::ports::{PeerAddress, PeerError, PeerMethod, PeerTransport};
use tasuki_core::{
    ids::{Fingerprint, ServerName},
    timing::Timing,
};
use tasuki_identity::{Identity, IdentityError, KeyChanges};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep_until},
};

use super::{
    Cuts,
    path::{Outcome, Path},
    snapshot,
};

/// A slow link accepts snapshot chunks in bursts, which are then in flight for seconds.
const MIN_STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Shorter than the listener's maximum connection age, which is an hour.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(50 * 60);

/// The transport's timeouts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerSettings {
    /// After this long without an answer, the next path is tried too.
    pub hedge: Duration,
    /// For a connection, and again for its TLS handshake.
    pub connect: Duration,
    /// The keepalive interval of an idle connection, and the keepalive timeout.
    pub keep_alive: Duration,
    /// A snapshot that makes no progress for this long is resent on the next path. This is also its
    /// connection's keepalive timeout, since keepalives queue behind it.
    pub stall: Duration,
    /// Between two pings of a path that failed.
    pub probe: Duration,
    /// The age at which a connection is replaced, plus up to a tenth of jitter. The peer allows a greater
    /// age.
    pub stand: Duration,
}

impl PeerSettings {
    /// Derives the timeouts from the cluster's.
    #[must_use]
    pub fn from_timing(timing: &Timing) -> Self {
        Self {
            hedge: timing.beat / 2,
            // A handshake costs CPU on both sides; on busy machines that takes a while.
            connect: timing.path_lost.max(Duration::from_millis(250)),
            keep_alive: (timing.detect / 2).max(Duration::from_millis(250)),
            stall: timing.detect.max(MIN_STALL_TIMEOUT),
            probe: (timing.detect / 4).max(Duration::from_millis(100)),
            stand: MAX_CONNECTION_AGE,
        }
    }
}

/// Implements the port `PeerTransport` over gRPC with mTLS.
pub struct GrpcPeers {
    identity: Identity,
    settings: PeerSettings,
    cuts: Arc<Cuts>,
    /// The paths to each server, in the order of the addresses it was last called at.
    peers: Mutex<HashMap<ServerName, Vec<Arc<Path>>>>,
    /// Detects key changes, after which connections are renewed.
    keys: Mutex<KeyChanges>,
    /// The runtime on which this was created. All connections run there.
    runtime: Handle,
    /// It was already logged that the cluster was recovered without this server.
    exclusion_logged: AtomicBool,
}

impl fmt::Debug for GrpcPeers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GrpcPeers").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl GrpcPeers {
    /// Connects lazily. Needs a tokio runtime.
    #[must_use]
    pub fn new(identity: Identity, settings: PeerSettings, cuts: Arc<Cuts>) -> Self {
        let (runtime, given_up) = (Handle::current(), AtomicBool::new(false));
        let keys = Mutex::new(identity.key_changes());
        Self { identity, settings, cuts, peers: Mutex::default(), keys, runtime, exclusion_logged: given_up }
    }

    /// Logs once that the cluster was recovered without this server. A running node learns it from a refused
    /// call.
    fn log_if_excluded(&self, from: &ServerName, why: &str) {
        let given_up = IdentityError::GivenUp(self.identity.server().to_string());
        if why.contains(given_up.code()) && !self.exclusion_logged.swap(true, Ordering::Relaxed) {
            tracing::error!("{from} says: {why}; {}", given_up.remedy());
        }
    }

    /// The addresses of `server` whose paths have failed and not replied since.
    #[must_use]
    pub fn silent_addresses(&self, server: &ServerName) -> Vec<IpAddr> {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        let paths = peers.get(server).map(Vec::as_slice).unwrap_or_default();
        paths.iter().filter(|p| p.failed_at().is_some()).map(|p| p.address.ip()).collect()
    }

    /// All paths to a peer. Its former addresses remain as a fallback until it replies at a new one, because
    /// it may not have seen the change yet.
    fn paths(&self, to: &PeerAddress) -> Result<Vec<Arc<Path>>, PeerError> {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        if self.keys.lock().unwrap_or_else(PoisonError::into_inner).have_changed() {
            peers.values().flatten().for_each(Path::renew);
        }
        let known = peers.entry(to.server.clone()).or_default();
        let wanted = || to.addresses.iter().map(|ip| SocketAddr::new(*ip, to.port));
        let count = to.addresses.len();
        let same = known.iter().map(|p| p.address).take(count).eq(wanted());
        if same && known.iter().take(count).any(|path| path.has_answered()) {
            known.truncate(count);
        }
        if !same {
            let _its_connections_live_here = self.runtime.enter();
            let mut paths = Vec::with_capacity(count);
            for address in wanted() {
                paths.push(match known.iter().find(|p| p.address == address) {
                    Some(path) => path.clone(),
                    None => {
                        Arc::new(Path::new(to, address, &self.identity, &self.settings, self.cuts.clone())?)
                    }
                });
            }
            if !paths.iter().any(|path| path.has_answered()) {
                paths.extend(known.iter().filter(|old| wanted().all(|new| new != old.address)).cloned());
            }
            *known = paths;
        }
        if known.is_empty() {
            return Err(PeerError::Unreachable(format!("server {} has no address", to.server)));
        }
        Ok(known.clone())
    }

    /// Sends on each path in turn, a hedge delay apart. The first reply wins.
    async fn call_hedged(
        &self,
        paths: Vec<Arc<Path>>,
        method: PeerMethod,
        body: Bytes,
        ttl: Duration,
    ) -> Result<Bytes, PeerError> {
        let deadline = Instant::now() + ttl;
        let mut waiting = paths.into_iter().enumerate();
        let mut calls = FuturesUnordered::new();
        // The pending calls, in the order of sending.
        let mut silent: Vec<(usize, Arc<Path>)> = Vec::new();
        let mut last_error = String::new();
        // A connection broke after the request may have gone over it.
        let mut may_be_done = false;
        loop {
            // Here once at the start, and again whenever the next path is due.
            if let Some((number, path)) = waiting.next() {
                silent.push((number, path.clone()));
                let (body, left) = (body.clone(), deadline.saturating_duration_since(Instant::now()));
                calls.push(async move {
                    let outcome = path.call(method, body, left).await;
                    (number, path, outcome)
                });
            } else if calls.is_empty() {
                return Err(match may_be_done {
                    true => PeerError::Broken(last_error),
                    false => PeerError::Unreachable(last_error),
                });
            }
            let hedge_at = Instant::now() + self.settings.hedge;
            tokio::select! { biased;
                Some((number, path, outcome)) = calls.next() => {
                    silent.retain(|(n, _)| *n != number);
                    may_be_done |= matches!(outcome, Outcome::Lost(_));
                    // The peer may have crashed with the proposal in its log. A later reply on another path
                    // would not show whether that was applied (R13).
                    let over = may_be_done && method == PeerMethod::Propose;
                    match outcome {
                        Outcome::Answer(answer) => {
                            path.answered();
                            // Earlier paths that are still pending count as failed.
                            silent.iter().filter(|(n, _)| *n < number).for_each(|(_, p)| p.failed());
                            return answer;
                        }
                        Outcome::Broken(why) | Outcome::Lost(why) => {
                            path.failed();
                            last_error = format!("{}: {why}", path.address);
                            if over {
                                return Err(PeerError::Broken(last_error));
                            }
                        }
                    }
                }
                () = sleep_until(hedge_at), if waiting.len() > 0 => {}
                () = sleep_until(deadline) => {
                    silent.iter().for_each(|(_, p)| p.failed());
                    tracing::debug!(%last_error, "no answer on any path");
                    return Err(PeerError::Timeout(ttl));
                }
            }
        }
    }
}

/// Best first: those that answer, in the configured order, then those that failed longest ago.
fn rank(mut paths: Vec<Arc<Path>>) -> Vec<Arc<Path>> {
    paths.sort_by_key(|path| path.failed_at());
    paths
}

#[async_trait]
impl PeerTransport for GrpcPeers {
    async fn call(
        &self,
        to: &PeerAddress,
        method: PeerMethod,
        body: Bytes,
        ttl: Duration,
    ) -> Result<Bytes, PeerError> {
        let paths = self.paths(to)?;
        for path in &paths {
            path.probe(self.settings.probe);
        }
        let paths = rank(paths);
        let answer = match method {
            PeerMethod::Snapshot => snapshot::send(&paths, &body, ttl, self.settings.stall).await,
            _ => self.call_hedged(paths, method, body, ttl).await,
        };
        if let Err(PeerError::Refused(why)) = &answer {
            self.log_if_excluded(&to.server, why);
        }
        answer
    }

    fn key(&self) -> Option<Fingerprint> {
        self.identity.key()
    }
}
