//! Runs pgbench from the lab's client against the cluster's PostgreSQL while faults are injected. Each
//! transaction has a unique number, which is recorded outside the cluster once its commit is acknowledged. A
//! recorded transaction must never be lost.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{diagnosis::timed_out, network::Lab};

/// Concurrent clients.
const CLIENTS: &str = "4";
/// Transactions per second: enough to keep some in flight at all times without saturating the host.
const RATE: &str = "150";
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The script of `deploy/lab`. Its last line, which records acknowledged commits, is replaced here.
const SCRIPT: &str = include_str!("../../../deploy/lab/pgbench.sql");

/// A running pgbench workload.
pub struct Bench {
    lab: Arc<Lab>,
    database: String,
    kept: PathBuf,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<io::Result<()>>>,
}

/// The result of a consistency check of the database.
pub struct ConsistencyReport {
    /// Transactions acknowledged before the check.
    pub acknowledged: usize,
    /// Acknowledged transactions that are missing.
    pub missing: Vec<u64>,
    /// Whether the balances of accounts, tellers and branches match the history.
    pub balanced: bool,
}

impl Bench {
    /// Creates the tables at `address` and starts the workload. `seed` selects the transactions; files go to
    /// `dir`.
    pub fn start(lab: Arc<Lab>, address: &str, dir: &Path, seed: u64) -> io::Result<Self> {
        // A server that lost power sends no reset, so TCP must time out quickly.
        let database = format!(
            "host={address} user=postgres dbname=postgres connect_timeout=2 tcp_user_timeout=1000 \
             keepalives_idle=1 keepalives_interval=1 keepalives_count=2"
        );
        let (script, kept) = (dir.join("transaction.sql"), dir.join("acknowledged"));
        File::create(&kept)?;
        // A client reaches the last line only if its END was acknowledged; a disconnected one has exited.
        let wrote = format!("\\shell echo :number >>{}\n", kept.display());
        let transaction: String =
            SCRIPT.split_inclusive('\n').filter(|line| !line.starts_with("\\shell")).collect();
        fs::write(&script, transaction + &wrote)?;
        let stop = Arc::new(AtomicBool::new(false));
        let mut bench = Self { lab, database, kept, stop, thread: None };
        let tables = bench.program("pgbench", &["--initialize", "--quiet", "--scale", "1"]).output()?;
        succeeded("pgbench --initialize", &tables)?;
        bench.ask("CREATE TABLE bench_numbers (number bigint PRIMARY KEY)")?;
        let (own, log_path) = (bench.again(), dir.join("pgbench.said"));
        bench.thread = Some(thread::spawn(move || own.run(&script, &log_path, seed)));
        Ok(bench)
    }

    fn again(&self) -> Self {
        let Self { lab, database, kept, stop, .. } = self;
        let (lab, stop) = (lab.clone(), stop.clone());
        Self { lab, database: database.clone(), kept: kept.clone(), stop, thread: None }
    }

    /// A PostgreSQL tool on the client machine, with the database as its last argument.
    #[must_use]
    pub fn program(&self, name: impl AsRef<OsStr>, args: &[&str]) -> Command {
        let mut command = self.lab.client().command(name);
        command.args(args).arg(&self.database).stdin(Stdio::null());
        command
    }

    /// Runs a query; returns one line per row.
    pub fn ask(&self, question: &str) -> io::Result<String> {
        let args = ["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-c", question];
        let answer = self.program("psql", &args).output()?;
        succeeded(question, &answer)?;
        Ok(String::from_utf8_lossy(&answer.stdout).into_owned())
    }

    /// Restarts pgbench whenever it is disconnected.
    fn run(self, script: &Path, log: &Path, seed: u64) -> io::Result<()> {
        for run in 0.. {
            // The same seed would repeat the transaction numbers.
            let seed = format!("--random-seed={}", (seed + run) & 0xffff_ffff);
            let script = script.display().to_string();
            let args = ["-n", "-c", CLIENTS, "-j", CLIENTS, "-R", RATE, "-T", "86400", &seed, "-f", &script];
            let log = File::create(log)?;
            let mut child = self.program("pgbench", &args).stdout(log.try_clone()?).stderr(log).spawn()?;
            while child.try_wait()?.is_none() {
                if self.stop.load(Ordering::Relaxed) {
                    return end_with_children(&mut child);
                }
                thread::sleep(POLL_INTERVAL);
            }
            if self.stop.load(Ordering::Relaxed) {
                break;
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// The numbers of the acknowledged transactions.
    pub fn acknowledged(&self) -> io::Result<Vec<u64>> {
        Ok(fs::read_to_string(&self.kept)?.lines().filter_map(|line| line.parse().ok()).collect())
    }

    /// Waits up to `limit` for `more` acknowledgements; returns the longest interval without one.
    pub fn wait_for(&self, more: usize, limit: Duration) -> io::Result<Duration> {
        let (began, wanted) = (Instant::now(), self.acknowledged()?.len() + more);
        let (mut size, mut last, mut longest) = (0, began, Duration::ZERO);
        loop {
            let now = fs::metadata(&self.kept)?.len();
            if now != size {
                (size, longest, last) = (now, longest.max(last.elapsed()), Instant::now());
                if self.acknowledged()?.len() >= wanted {
                    return Ok(longest);
                }
            } else if began.elapsed() > limit {
                return Err(timed_out(format!("no {more} more commits within {limit:?}")));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Checks the database against the transactions acknowledged so far.
    pub fn look(&self) -> io::Result<ConsistencyReport> {
        let acknowledged = self.acknowledged()?;
        let there = self.ask("SELECT number FROM bench_numbers")?;
        let there: BTreeSet<u64> = there.lines().filter_map(|line| line.parse().ok()).collect();
        // A single query reads a single snapshot.
        let balanced = self.ask(
            "SELECT (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(delta) FROM pgbench_history) \
             AND (SELECT sum(tbalance) FROM pgbench_tellers) = (SELECT sum(delta) FROM pgbench_history) \
             AND (SELECT sum(bbalance) FROM pgbench_branches) = (SELECT sum(delta) FROM pgbench_history)",
        )?;
        let missing = acknowledged.iter().copied().filter(|number| !there.contains(number)).collect();
        Ok(ConsistencyReport { acknowledged: acknowledged.len(), missing, balanced: balanced.trim() == "t" })
    }

    /// Stops pgbench. The record of acknowledgements remains.
    pub fn end(&mut self) -> io::Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(ended)) => ended,
            Some(Err(_)) => Err(io::Error::other("pgbench's watch has panicked")),
            None => Ok(()),
        }
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        if self.thread.is_some() {
            let _whoever_asks_ends_it = self.end();
        }
    }
}

/// Turns a failed command's output into an error.
pub fn succeeded(what: &str, output: &Output) -> io::Result<()> {
    let printed = || [&*output.stdout, &*output.stderr].concat();
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("{what}: {}", String::from_utf8_lossy(&printed())))),
    }
}

/// Kills both the wrapper on the host and the program in the namespace.
fn end_with_children(child: &mut Child) -> io::Result<()> {
    let pid = child.id();
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    for one in children.split_whitespace().filter_map(|field| field.parse().ok()) {
        let _gone = kill(Pid::from_raw(one), Signal::SIGKILL);
    }
    let _gone = child.kill();
    child.wait().map(|_| ())
}

// Former names.
#[doc(hidden)]
pub use self::ConsistencyReport as Found;
