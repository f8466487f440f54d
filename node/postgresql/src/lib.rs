//! The agent for PostgreSQL with streaming replication. It gathers evidence, and carries out the decisions of
//! [`tasuki_core::postgresql`].
//!
//! The `tasuki` binary runs it as an OCF agent, in the instance's cgroup. Its `start` leaves a supervisor there, which
//! reconciles the server with the registry, and which the guard freezes together with a primary.
//!
//! | module | contents |
//! |---|---|
//! | `actions`, `promote`, `rehearsal` | what the cluster calls |
//! | `supervisor` | the rounds of a primary and of a standby |
//! | `postgres` | the local server: its files, processes, configuration and evidence |
//! | `peers` | the evidence of other servers |
//! | `registry`, `runtime` | the state that is shared with the cluster, and between the agent's processes |

mod actions;
mod connection;
mod files;
mod parameters;
mod peers;
mod postgres;
mod programs;
mod promote;
mod registry;
mod rehearsal;
mod runtime;
mod supervisor;

use std::{
    io, thread,
    time::{Duration, Instant},
};

pub use self::actions::{POSTGRESQL_COMMAND, answer_in_process, run};

#[derive(Debug, thiserror::Error)]
enum Error {
    /// A parameter is wrong on this server.
    #[error("{0} (TSK-1037)")]
    Unfit(String),
    #[error("{0}")]
    Failed(String),
    /// It is starting, stopping or recovering.
    #[error("PostgreSQL accepts no connections now")]
    NotReady,
    #[error("PostgreSQL does not respond")]
    NoResponse,
    #[error("its commits have waited for the disk for {} s (TSK-1968)", .0.as_secs())]
    HungDisk(Duration),
    #[error("PostgreSQL: {message}")]
    Sql { code: String, message: String },
    #[error(transparent)]
    Io(#[from] io::Error),
}

type Result<T, E = Error> = std::result::Result<T, E>;

fn fail<T>(why: impl ToString) -> Result<T> {
    Err(Error::Failed(why.to_string()))
}

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Returns whether the condition has come true in time.
fn until(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let mut waited = Stopwatch::default();
    while !condition() {
        if waited.observe(true) >= limit {
            return false;
        }
        thread::sleep(POLL_INTERVAL);
    }
    true
}

/// Adds up the time for which a condition is seen to last. A gap between two observations counts only briefly, because
/// the guard may have frozen this process.
#[derive(Debug, Default)]
struct Stopwatch {
    last: Option<Instant>,
    elapsed: Duration,
}

impl Stopwatch {
    const LONGEST_STEP: Duration = Duration::from_secs(2);

    /// Resets it unless the condition holds.
    fn observe(&mut self, holds: bool) -> Duration {
        let step = self.last.map_or(Duration::ZERO, |last| last.elapsed().min(Self::LONGEST_STEP));
        self.last = holds.then(Instant::now);
        self.elapsed = if holds { self.elapsed + step } else { Duration::ZERO };
        self.elapsed
    }

    fn pause(&mut self) {
        self.last = None;
    }
}
