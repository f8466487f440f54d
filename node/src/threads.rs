//! The node's runtimes, in order of priority.
//!
//! | runtime | priority | work |
//! |---|---|---|
//! | `sync` | real time, where permitted | heartbeats, leases, the guard's renewals |
//! | `sync-monitor` | the same | liveness checks of `sync` and the groups |
//! | `registry` | far above ordinary programs | Raft, and the calls between servers |
//! | `work` | above ordinary programs | groups, resources, the leader's decisions |
//! | `looks` | above ordinary programs | monitors, and the pool of probe helpers |
//! | `faces` | ordinary | gRPC for operators: forecasts, configurations, status |
//!
//! A runtime never waits for one below it, so the node's own load cannot make a lease expire.

use std::{
    io,
    thread::{self, available_parallelism},
};

use tasuki_actors::threads::Threads;
use tasuki_system::scheduling;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::oneshot,
};

/// Raft, its log and the calls between servers.
const REGISTRY_THREADS: usize = 4;
/// Kept small, so that operators' requests queue instead of delaying services.
const API_THREADS: usize = 2;
/// Spawning a program blocks a thread until it has started.
const MIN_WORK_THREADS: usize = 4;

/// The node's runtimes.
#[derive(Debug)]
pub struct Runtimes {
    registry: Runtime,
    work: Runtime,
    faces: Runtime,
    sync: Handle,
    sync_monitor: Handle,
    /// Dropping these stops the two single-threaded runtimes.
    _stop_on_drop: [oneshot::Sender<()>; 2],
}

/// Handles to the runtimes other than the registry's.
#[derive(Clone, Debug)]
pub struct RuntimeHandles {
    /// Heartbeats and leases.
    pub sync: Handle,
    /// The liveness checks of `sync`.
    pub sync_monitor: Handle,
    /// Work that may be slow.
    pub work: Handle,
    /// Operators' requests.
    pub faces: Handle,
}

impl RuntimeHandles {
    /// The handles for the actors, with the runtime of the probes.
    #[must_use]
    pub fn of_actors(&self, probes: Handle) -> Threads {
        Threads {
            sync: Some(self.sync.clone()),
            sync_monitor: Some(self.sync_monitor.clone()),
            work: Some(self.work.clone()),
            looks: Some(probes),
        }
    }
}

impl Runtimes {
    /// Starts the runtimes.
    ///
    /// # Errors
    /// When threads cannot be created.
    pub fn start() -> io::Result<Self> {
        let cores = available_parallelism().map_or(1, usize::from);
        let (sync, until) = single_threaded("sync")?;
        let (sync_monitor, watches_until) = single_threaded("sync-monitor")?;
        Ok(Self {
            registry: pool("registry", REGISTRY_THREADS, set_high_priority)?,
            work: pool("work", MIN_WORK_THREADS.max(cores * 2), set_raised_priority)?,
            faces: pool("faces", API_THREADS, || {})?,
            sync,
            sync_monitor,
            _stop_on_drop: [until, watches_until],
        })
    }

    /// Runs a node until it stops.
    pub fn run<F: Future>(self, node: impl FnOnce(RuntimeHandles) -> F) -> F::Output {
        let handles = RuntimeHandles {
            sync: self.sync.clone(),
            sync_monitor: self.sync_monitor.clone(),
            work: self.work.handle().clone(),
            faces: self.faces.handle().clone(),
        };
        let ended = self.registry.block_on(node(handles));
        // Do not wait for a running forecast.
        self.faces.shutdown_background();
        self.work.shutdown_background();
        ended
    }
}

/// `as_it_starts` raises each thread's priority, where permitted.
fn pool(name: &str, threads: usize, as_it_starts: fn()) -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .on_thread_start(as_it_starts)
        .enable_all()
        .build()
}

/// A single-threaded runtime. Real-time priority is safe here: it computes little, and shares no lock on
/// which another thread spins (the store's threads do).
fn single_threaded(name: &'static str) -> io::Result<(Handle, oneshot::Sender<()>)> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let (until, ended) = oneshot::channel();
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        let real_time = scheduling::watcher_in_time();
        if !real_time {
            scheduling::thread_in_time();
        }
        tracing::debug!(real_time, "{name} has a thread of its own");
        let _either_way = runtime.block_on(ended);
    })?;
    Ok((handle, until))
}

fn set_high_priority() {
    scheduling::thread_in_time(); // as far as permitted
}

fn set_raised_priority() {
    scheduling::thread_ahead(); // as far as permitted
}
