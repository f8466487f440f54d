//! The node's threads, by what may wait for what.
//!
//! | runtime | priority | what runs on it |
//! |---|---|---|
//! | `sync` | real time, where permitted | beats, leases, the guard's renewals |
//! | `sync-monitor` | the same | what looks whether `sync` and the groups move |
//! | `registry` | far ahead of ordinary programs | Raft, and the calls between servers |
//! | `work` | ahead of ordinary programs | groups, resources, the leader's decisions |
//! | `looks` | ahead of ordinary programs | monitors, and what has helpers look for them |
//! | `faces` | ordinary | gRPC for operators: forecasts, configurations, status |
//!
//! So a lease ends over no amount of the node's own work: what is above never waits for what is below.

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
const REGISTRY: usize = 4;
/// Operators wait for each other rather than let a service wait.
const FACES: usize = 2;
/// Starting a program keeps a thread until the program is there.
const WORK_AT_LEAST: usize = 4;

/// The node's runtimes.
#[derive(Debug)]
pub struct Runtimes {
    registry: Runtime,
    work: Runtime,
    faces: Runtime,
    sync: Handle,
    sync_monitor: Handle,
    /// Dropped, they end the threads of these two.
    _until: [oneshot::Sender<()>; 2],
}

/// Where the parts of a node run that are not on the registry's threads.
#[derive(Clone, Debug)]
pub struct Places {
    /// Beats and leases.
    pub sync: Handle,
    /// What watches those.
    pub sync_monitor: Handle,
    /// What may take its time.
    pub work: Handle,
    /// What operators ask for.
    pub faces: Handle,
}

impl Places {
    /// As the actors know them, with the thread that has helpers look.
    #[must_use]
    pub fn of_actors(&self, looks: Handle) -> Threads {
        Threads {
            sync: Some(self.sync.clone()),
            sync_monitor: Some(self.sync_monitor.clone()),
            work: Some(self.work.clone()),
            looks: Some(looks),
        }
    }
}

impl Runtimes {
    /// Starts them.
    ///
    /// # Errors
    /// When there are no threads to be had.
    pub fn start() -> io::Result<Self> {
        let cores = available_parallelism().map_or(1, usize::from);
        let (sync, until) = single("sync")?;
        let (sync_monitor, watches_until) = single("sync-monitor")?;
        Ok(Self {
            registry: pool("registry", REGISTRY, in_time)?,
            work: pool("work", WORK_AT_LEAST.max(cores * 2), ahead)?,
            faces: pool("faces", FACES, || {})?,
            sync,
            sync_monitor,
            _until: [until, watches_until],
        })
    }

    /// Runs a node until it has ended.
    pub fn run<F: Future>(self, node: impl FnOnce(Places) -> F) -> F::Output {
        let places = Places {
            sync: self.sync.clone(),
            sync_monitor: self.sync_monitor.clone(),
            work: self.work.handle().clone(),
            faces: self.faces.handle().clone(),
        };
        let ended = self.registry.block_on(node(places));
        // Nobody waits for the rest of a forecast.
        self.faces.shutdown_background();
        self.work.shutdown_background();
        ended
    }
}

/// `as_it_starts` asks for a priority, as far as permitted.
fn pool(name: &str, threads: usize, as_it_starts: fn()) -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .on_thread_start(as_it_starts)
        .enable_all()
        .build()
}

/// One thread of its own. It may have real-time priority, because it computes little and shares no lock
/// on which anybody spins (the store's threads do).
fn single(name: &'static str) -> io::Result<(Handle, oneshot::Sender<()>)> {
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

fn in_time() {
    scheduling::thread_in_time(); // as far as permitted
}

fn ahead() {
    scheduling::thread_ahead(); // as far as permitted
}
