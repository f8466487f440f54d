//! `tasuki witness`: one process that acts as a witness (quorum device) for several clusters. It has no guard
//! and runs no groups.
//!
//! A *voter* is a Raft voter with a durable log. A *register* stores the tie-break record of two servers, and
//! has no vote.
//!
//! | module | content |
//! |---|---|
//! | `folder` | a directory for each cluster; the lock |
//! | `record` | one cluster's tie-break record on disk |
//! | `register`, `voter` | serve one cluster in that role |
//! | `machine` | stubs for a server's guard, resources and probes |

mod machine;
mod register;
mod voter;

use std::{
    collections::BTreeMap,
    fs::File,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use tasuki_core::config::Role;
use tasuki_system::scheduling;
use tokio::{
    signal::unix::{SignalKind, signal},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

#[doc(hidden)]
pub use crate::compat::witness_paths::*;
use crate::exit_log;

/// How often the directory is scanned for added or removed clusters.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The initial and maximum retry delay for a cluster that failed.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// The shutdown timeout.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// The runtime's threads. A witness has little work, even for many clusters.
const WORKER_THREADS: usize = 2;

/// Why the service of one cluster ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StopReason {
    /// It was stopped.
    Asked,
    /// Its entry in the configuration has changed, so it restarts.
    Changed,
}

/// The two ways to end the service of one cluster.
#[derive(Clone)]
struct StopRequests {
    /// End at once.
    now: CancellationToken,
    /// End when no running group needs this witness's vote (R56).
    when_spare: CancellationToken,
}

/// Serves every cluster in the directory until a signal. SIGTERM lets a cluster that has no quorum without this witness
/// stop its groups first. SIGINT, or a second SIGTERM, does not wait.
pub fn run(dir: &WitnessDirectory) -> ExitCode {
    // A witness shares its machine with other work, and a server that has lost its peer needs it for every lease.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKER_THREADS)
        .on_thread_start(|| {
            scheduling::thread_in_time(); // as far as permitted
        })
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("the runtime failed to start: {error}");
            return ExitCode::FAILURE;
        }
    };
    let served = runtime.block_on(serve(dir));
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(code = error.code(), "{error}; {}", error.remedy());
            ExitCode::FAILURE
        }
    }
}

/// One cluster that is being served.
struct ServedCluster {
    /// The directory as it was opened. While it is open, no other gets its inode.
    dir: File,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl ServedCluster {
    /// Whether a leave and a join between two scans have put another membership at its path.
    fn is_replaced(&self, path: &Path) -> bool {
        matches!((self.dir.metadata(), path.metadata()), (Ok(then), Ok(now)) if then.ino() != now.ino())
    }
}

async fn serve(dir: &WitnessDirectory) -> Result<(), WitnessError> {
    let _alone = dir.lock()?;
    let signals = |kind| signal(kind).map_err(WitnessError::files(dir.place()));
    let (mut terminate, mut interrupt) =
        (signals(SignalKind::terminate())?, signals(SignalKind::interrupt())?);
    let mut served: BTreeMap<PathBuf, ServedCluster> = BTreeMap::new();
    let shutdown = CancellationToken::new();
    tracing::info!(folder = %dir.place().display(), "the witness starts");
    loop {
        match dir.clusters() {
            Ok(clusters) => reconcile_clusters(&mut served, clusters, &shutdown).await,
            Err(error) => tracing::warn!(code = error.code(), "{error}; {}", error.remedy()),
        }
        tokio::select! {
            () = tokio::time::sleep(SCAN_INTERVAL) => {}
            _ = terminate.recv() => {
                exit_log::begin_exit();
                shutdown.cancel();
                tokio::select! {
                    () = until_all_have_ended(&mut served) => {}
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                }
                break;
            }
            _ = interrupt.recv() => break,
        }
    }
    exit_log::begin_exit();
    reconcile_clusters(&mut served, Vec::new(), &shutdown).await;
    tracing::info!("the witness has stopped");
    Ok(())
}

async fn until_all_have_ended(served: &mut BTreeMap<PathBuf, ServedCluster>) {
    while let Some(mut cluster) = served.first_entry() {
        let _a_panic_ends_it_too = (&mut cluster.get_mut().task).await;
        cluster.remove();
    }
}

/// Stops serving removed clusters, and starts serving new ones.
async fn reconcile_clusters(
    served: &mut BTreeMap<PathBuf, ServedCluster>,
    clusters: Vec<PathBuf>,
    shutdown: &CancellationToken,
) {
    let gone = served.iter().filter(|(path, one)| !clusters.contains(path) || one.is_replaced(path));
    let gone: Vec<PathBuf> = gone.map(|(path, _)| path.clone()).collect();
    let gone: Vec<ServedCluster> = gone.iter().filter_map(|cluster| served.remove(cluster)).collect();
    gone.iter().for_each(|one| one.stop.cancel());
    for one in gone {
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, one.task).await.is_err() {
            tracing::warn!("timed out while stopping the service of a cluster");
        }
    }
    for cluster in clusters {
        let Ok(dir) = File::open(&cluster) else { continue }; // it has left since the scan
        served.entry(cluster).or_insert_with_key(|cluster| {
            let stop = CancellationToken::new();
            let requests = StopRequests { now: stop.clone(), when_spare: shutdown.clone() };
            let task = tokio::spawn(keep_serving(cluster.clone(), requests));
            ServedCluster { dir, stop, task }
        });
    }
}

/// Serves one cluster and restarts it after a failure, without affecting the others.
async fn keep_serving(dir: PathBuf, stop: StopRequests) {
    let mut pause = RETRY_DELAY.0;
    while !stop.now.is_cancelled() && !stop.when_spare.is_cancelled() {
        match serve_cluster(&dir, stop.clone()).await {
            Ok(StopReason::Asked) => return,
            Ok(StopReason::Changed) => pause = RETRY_DELAY.0,
            Err(error) => {
                let cluster = dir.display();
                tracing::error!(%cluster, code = error.code(), "{error}; {}", error.remedy());
                tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    () = stop.now.cancelled() => {}
                    () = stop.when_spare.cancelled() => {}
                }
                pause = (pause * 2).min(RETRY_DELAY.1);
            }
        }
    }
}

async fn serve_cluster(dir: &Path, stop: StopRequests) -> Result<StopReason, WitnessError> {
    let membership = Membership::load(dir)?;
    let (cluster, name) = (membership.identity.cluster(), membership.identity.server());
    let role = membership.role();
    tracing::info!(cluster, %name, ?role, "the witness serves a cluster");
    match role {
        // A register has no vote, so no running group needs it.
        Role::Register { .. } => {
            let served = stop.when_spare.run_until_cancelled(register::serve(&membership, stop.now)).await;
            served.unwrap_or(Ok(StopReason::Asked))
        }
        Role::Voter { .. } => voter::serve(membership, stop).await,
        Role::Server => {
            Err(WitnessError::OtherRole { name: name.to_string(), cluster: cluster.to_owned(), server: true })
        }
    }
}
