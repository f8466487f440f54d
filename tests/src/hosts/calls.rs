//! gRPC calls from the host to the nodes' Unix sockets, which are reachable from every network namespace.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use hyper_util::rt::TokioIo;
use tasuki_proto::v1::{
    self as wire, cluster_client::ClusterClient, event_client::EventClient, group_client::GroupClient,
    incident_client::IncidentClient, mirror_admin_client::MirrorAdminClient, registry_client::RegistryClient,
    server_client::ServerClient,
};
use tokio::{net::UnixStream, runtime::Runtime};
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

/// The timeout of every call.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a broken event stream is reopened.
const AGAIN: Duration = Duration::from_millis(50);

/// A client whose callers share one small runtime.
#[derive(Clone)]
pub struct Calls {
    runtime: Arc<Runtime>,
}

impl Calls {
    /// Creates a single-threaded runtime.
    pub fn new() -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("calls")
            .enable_all()
            .build()?;
        Ok(Self { runtime: Arc::new(runtime) })
    }

    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.block_on(work)
    }

    /// The cluster status from the node with this data directory.
    pub fn status(&self, data: &Path) -> io::Result<wire::ClusterStatusResponse> {
        self.call(async {
            ClusterClient::new(channel(data).await?).status(wire::ClusterStatusRequest {}).await
        })
    }

    /// A group's last failures, newest last, one sentence each.
    pub fn failures(&self, data: &Path, group: &str) -> io::Result<Vec<String>> {
        let request = wire::ExplainGroupRequest { group: group.to_owned() };
        let answer = self.call(async { GroupClient::new(channel(data).await?).explain(request).await })?;
        Ok(answer.failures)
    }

    /// The latest incidents, without their outages and alerts.
    pub fn incidents(&self, data: &Path) -> io::Result<Vec<wire::IncidentRecord>> {
        let request = wire::ListIncidentsRequest::default();
        let answer = self.call(async { IncidentClient::new(channel(data).await?).list(request).await })?;
        Ok(answer.incidents)
    }

    /// The current `detect`.
    pub fn detect(&self, data: &Path) -> io::Result<Duration> {
        let all = self.call(async {
            ClusterClient::new(channel(data).await?).times(wire::ClusterTimesRequest {}).await
        })?;
        let detect = all.times.iter().find(|time| time.name == "detect");
        detect.map(|time| Duration::from_millis(time.ms)).ok_or_else(|| io::Error::other("no `detect`"))
    }

    /// Issues a one-time join token for a server. Needs a quorum.
    pub fn token(&self, data: &Path, server: &str) -> io::Result<String> {
        let request = wire::IssueTokenRequest { server: server.to_owned(), valid_seconds: 600 };
        let answer =
            self.call(async { ClusterClient::new(channel(data).await?).issue_token(request).await })?;
        Ok(answer.token)
    }

    /// Sends an order to a mirrored disk.
    pub fn mirror_order(&self, data: &Path, request: wire::MirrorOrderRequest) -> io::Result<()> {
        self.call(async { MirrorAdminClient::new(channel(data).await?).order(request).await }).map(drop)
    }

    /// Requests a move of a group to a server.
    pub fn move_group(&self, data: &Path, group: &str, to: &str) -> io::Result<u64> {
        let (group, to) = (group.to_owned(), to.to_owned());
        let request = wire::MoveGroupRequest { group, to, ..Default::default() };
        let answer = self.call(async { GroupClient::new(channel(data).await?).r#move(request).await })?;
        Ok(answer.revision)
    }

    /// Resets a group's failure counters.
    pub fn reset_group(&self, data: &Path, group: &str) -> io::Result<u64> {
        let request = wire::ResetGroupRequest { group: group.to_owned() };
        let answer = self.call(async { GroupClient::new(channel(data).await?).reset(request).await })?;
        Ok(answer.revision)
    }

    /// Asks a server to hand over its groups and stop.
    pub fn shut_down(&self, data: &Path, server: &str) -> io::Result<u64> {
        let after = wire::AfterStop::Nothing.into();
        let request = wire::ServerShutdownRequest { server: server.to_owned(), after };
        let answer = self.call(async { ServerClient::new(channel(data).await?).shutdown(request).await })?;
        Ok(answer.revision)
    }

    /// The latest registry changes.
    pub fn history(&self, data: &Path, limit: u32) -> io::Result<Vec<wire::Change>> {
        let request = wire::HistoryRequest { prefix: String::new(), limit, name: String::new() };
        let answer = self.call(async { RegistryClient::new(channel(data).await?).history(request).await })?;
        Ok(answer.changes)
    }

    /// Collects the events of the nodes with these data directories until dropped. Reconnects to a restarted
    /// node, whose startup events may be missed.
    #[must_use]
    pub fn events(&self, data: impl IntoIterator<Item = PathBuf>) -> Events {
        let stop = Arc::new(AtomicBool::new(false));
        let seen = Arc::new(Mutex::new(Vec::new()));
        for data in data {
            let (stop, seen) = (Arc::clone(&stop), Arc::clone(&seen));
            self.runtime.spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    // The stream ends when the node exits.
                    let _ = follow(&data, &stop, &seen).await;
                    tokio::time::sleep(AGAIN).await;
                }
            });
        }
        Events { stop, seen }
    }

    fn call<T>(&self, work: impl Future<Output = Result<tonic::Response<T>, Status>>) -> io::Result<T> {
        self.runtime.block_on(async {
            match tokio::time::timeout(CALL_TIMEOUT, work).await {
                Ok(Ok(answer)) => Ok(answer.into_inner()),
                Ok(Err(status)) => Err(io::Error::other(status.message().to_owned())),
                Err(_) => Err(io::Error::other("no answer in time")),
            }
        })
    }
}

/// Connects to the node with this data directory.
pub async fn channel(data: &Path) -> Result<Channel, Status> {
    let socket = data.join("tasuki.sock");
    Endpoint::from_static("http://localhost")
        .connect_with_connector(tower::service_fn(move |_| {
            let socket = socket.clone();
            async move { Ok::<_, io::Error>(TokioIo::new(UnixStream::connect(socket).await?)) }
        }))
        .await
        .map_err(|error| Status::unavailable(format!("{}: {error:?}", data.display())))
}

async fn follow(data: &Path, stop: &AtomicBool, seen: &Mutex<Vec<wire::EventRecord>>) -> Result<(), Status> {
    let mut client = EventClient::new(channel(data).await?);
    let mut events = client.watch(wire::WatchEventsRequest::default()).await?.into_inner();
    while let Some(event) = events.message().await? {
        seen.lock().unwrap_or_else(PoisonError::into_inner).push(event);
        if stop.load(Ordering::Relaxed) {
            break;
        }
    }
    Ok(())
}

/// Events collected from nodes.
pub struct Events {
    stop: Arc<AtomicBool>,
    seen: Arc<Mutex<Vec<wire::EventRecord>>>,
}

impl Events {
    /// All events so far, ordered by the boot clock that all lab machines share.
    #[must_use]
    pub fn so_far(&self) -> Vec<wire::EventRecord> {
        let mut all = self.seen.lock().unwrap_or_else(PoisonError::into_inner).clone();
        all.sort_by_key(|event| event.boot_ns);
        all
    }

    pub fn clear(&self) {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
