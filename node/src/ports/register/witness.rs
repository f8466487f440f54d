//! The tie-break record at a witness, over gRPC with mTLS.
//!
//! A read goes out on all paths at once. A swap is sent only once, on the path that has just answered a read,
//! because a duplicate would look like a lost race. Without a reply the outcome is unknown, and the caller
//! reads the record back (R16).

use std::{
    collections::HashMap,
    error::Error,
    fmt,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use tasuki_actors::ports::{PeerAddress, RegisterError, Swap};
use tasuki_core::{ids::ServerName, membership::tie_break::Record, timing::Timing};
use tasuki_identity::{Identity, KeyChanges, explain_tls};
use tasuki_net::{listen::was_not_sent, peer::Cuts};
use tasuki_proto::v1::{self as wire, tie_break_client::TieBreakClient};
use tasuki_rpc::server::convert_tie_break::{record_in, record_out};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Request, Status, transport::Channel};

/// Minimum timeout: a witness may be distant, and a handshake is slow on a busy machine.
const MIN_TIMEOUT: Duration = Duration::from_millis(100);

/// The client for witnesses, with cached connections.
pub struct WitnessRegister {
    identity: Identity,
    timeout: Duration,
    cuts: Arc<Cuts>,
    clients: Mutex<HashMap<(ServerName, SocketAddr), TieBreakClient<Channel>>>,
    /// Detects key changes, which invalidate the connections.
    keys: Mutex<KeyChanges>,
}

impl fmt::Debug for WitnessRegister {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WitnessRegister").field("patience", &self.timeout).finish_non_exhaustive()
    }
}

/// A path on which the witness has answered.
struct Path {
    client: TieBreakClient<Channel>,
    address: SocketAddr,
}

impl WitnessRegister {
    /// Makes no connection yet.
    #[must_use]
    pub fn new(identity: Identity, timing: &Timing, cuts: Arc<Cuts>) -> Self {
        let timeout = (timing.detect / 4).max(MIN_TIMEOUT);
        let keys = Mutex::new(identity.key_changes());
        Self { identity, timeout, cuts, clients: Mutex::default(), keys }
    }

    /// Reads the record.
    ///
    /// # Errors
    /// When no path answers in time, or the witness refuses.
    pub async fn read(&self, witness: &PeerAddress) -> Result<Option<Record>, RegisterError> {
        self.read_before(witness, Instant::now() + self.timeout).await.map(|(record, _)| record)
    }

    /// Replaces `from` with `to`.
    ///
    /// # Errors
    /// When the witness cannot be reached or refuses. Unless it refused, the swap may have happened.
    pub async fn swap(
        &self,
        witness: &PeerAddress,
        from: Option<&Record>,
        to: &Record,
    ) -> Result<Swap, RegisterError> {
        let deadline = Instant::now() + self.timeout;
        let (record, mut path) = self.read_before(witness, deadline).await?;
        if record.as_ref() != from {
            return Ok(Swap::Other(record));
        }
        let request = wire::SwapTieBreakRequest {
            lineage: self.identity.lineage().to_string(),
            from: from.map(record_out),
            to: Some(record_out(to)),
        };
        let answer = timeout_at(deadline, path.client.swap(Request::new(request))).await;
        let late = || RegisterError::Unreachable(format!("{} does not answer a swap", path.address));
        let answer = answer.map_err(|_| late())?.map_err(|status| to_register_error(&status))?.into_inner();
        if answer.done {
            return Ok(Swap::Done);
        }
        Ok(Swap::Other(answer.record.map(record_in).transpose().map_err(RegisterError::Unusable)?))
    }

    /// The first answer on any path counts, since the witness returns only durable values.
    async fn read_before(
        &self,
        witness: &PeerAddress,
        deadline: Instant,
    ) -> Result<(Option<Record>, Path), RegisterError> {
        let mut asked = FuturesUnordered::new();
        for ip in &witness.addresses {
            let address = SocketAddr::new(*ip, witness.port);
            let mut client = self.client(&witness.server, address)?;
            let cut = self.cuts.is_cut_at(&witness.server, *ip);
            let request = wire::ReadTieBreakRequest { lineage: self.identity.lineage().to_string() };
            asked.push(async move {
                if cut {
                    std::future::pending::<()>().await; // a simulated link failure never answers
                }
                let answer = match client.read(Request::new(request.clone())).await {
                    Err(status) if was_not_sent(&status) => client.read(Request::new(request)).await,
                    answer => answer,
                };
                (answer, Path { client, address })
            });
        }
        let mut last = RegisterError::Unreachable(format!("witness {} has no address", witness.server));
        loop {
            match timeout_at(deadline, asked.next()).await {
                Err(_) => {
                    let waited = self.timeout.as_millis();
                    let silent = format!("witness {} does not answer within {waited} ms", witness.server);
                    return Err(match last {
                        // A refusal on one path is more informative than timeouts on the others.
                        RegisterError::Unusable(_) => last,
                        RegisterError::Unreachable(_) => RegisterError::Unreachable(silent),
                    });
                }
                Ok(None) => return Err(last),
                Ok(Some((Ok(answer), path))) => {
                    let record = answer.into_inner().record.map(record_in).transpose();
                    return Ok((record.map_err(RegisterError::Unusable)?, path));
                }
                Ok(Some((Err(status), path))) => {
                    tracing::debug!(witness = %witness.server, address = %path.address, %status, "no record");
                    last = match (to_register_error(&status), last) {
                        (RegisterError::Unreachable(_), before @ RegisterError::Unusable(_)) => before,
                        (now, _) => now,
                    };
                }
            }
        }
    }

    fn client(
        &self,
        witness: &ServerName,
        address: SocketAddr,
    ) -> Result<TieBreakClient<Channel>, RegisterError> {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if self.keys.lock().unwrap_or_else(PoisonError::into_inner).have_changed() {
            clients.clear(); // their certificates may soon be invalid
        }
        let key = (witness.clone(), address);
        if let Some(client) = clients.get(&key) {
            return Ok(client.clone());
        }
        // A connection outlives single calls, so a slow connect still serves the next call.
        let connect = self.timeout.max(Duration::from_secs(1));
        let endpoint = self.identity.way_to(witness, address, connect);
        let channel = endpoint
            .map_err(|error| RegisterError::Unreachable(error.to_string()))?
            .http2_keep_alive_interval(connect)
            .keep_alive_timeout(connect)
            .keep_alive_while_idle(true)
            .connect_lazy();
        let client = TieBreakClient::new(channel);
        clients.insert(key, client.clone());
        Ok(client)
    }
}

/// The root cause, which has the useful message.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}

/// Distinguishes a refusal from an unreachable witness.
fn to_register_error(status: &Status) -> RegisterError {
    if let Some(text) = explain_tls(status) {
        return RegisterError::Unusable(text);
    }
    if let Some(cause) = status.source() {
        return RegisterError::Unreachable(root_cause(cause));
    }
    let message = status.message().to_owned();
    match status.code() {
        Code::Unavailable | Code::Cancelled | Code::Unknown | Code::DeadlineExceeded => {
            RegisterError::Unreachable(message)
        }
        // The peer stores no record: it is a server or a voting witness.
        Code::Unimplemented => {
            RegisterError::Unusable(format!("the peer at that address stores no tie-break record: {message}"))
        }
        _ => RegisterError::Unusable(message),
    }
}
