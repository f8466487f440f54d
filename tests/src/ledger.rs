//! An external client of `examples/ledger.rs` that records which lines were acknowledged, and when.

use std::{
    collections::BTreeSet,
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use crate::{diagnosis::timed_out, network::Lab};

/// The connection timeout before a retry.
const CONNECT: Duration = Duration::from_millis(300);
/// The response timeout. The server may have lost power, so the client continues with the next line.
const ANSWER: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(5);

/// The path of the service. It is an example so that installing Tasuki yields a single program. Panics if it
/// is not built.
#[must_use]
pub fn program() -> String {
    crate::process::example("ledger").display().to_string()
}

/// A running client.
pub struct Writer {
    acknowledged: Arc<Mutex<Vec<(Instant, u64)>>>,
    /// How many of them have been compared with the ledger.
    compared: AtomicUsize,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<io::Result<()>>>,
}

impl Writer {
    /// Starts writing from the lab's client machine.
    #[must_use]
    pub fn start(lab: Arc<Lab>, target: SocketAddr) -> Self {
        let acknowledged = Arc::new(Mutex::default());
        let stop = Arc::new(AtomicBool::new(false));
        let (kept, ended) = (acknowledged.clone(), stop.clone());
        let thread = thread::spawn(move || lab.client().on_network(|| write(target, &kept, &ended)));
        Self { acknowledged, compared: AtomicUsize::new(0), stop, thread: Some(thread) }
    }

    /// The number of acknowledged lines.
    #[must_use]
    pub fn count(&self) -> usize {
        self.lock().len()
    }

    /// Waits up to `limit` for `more` acknowledgements.
    pub fn wait_for(&self, more: usize, limit: Duration) -> io::Result<()> {
        let (began, wanted) = (Instant::now(), self.count() + more);
        while self.count() < wanted {
            if began.elapsed() > limit {
                return Err(timed_out(format!("no {more} more lines within {limit:?}")));
            }
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// The longest interval without an acknowledgement after `since`.
    #[must_use]
    pub fn longest_gap(&self, since: Instant) -> Duration {
        let all = self.lock();
        let times = all.iter().map(|(at, _)| *at);
        let before = times.clone().take_while(|at| *at < since).last().unwrap_or(since);
        let after: Vec<Instant> = std::iter::once(before).chain(times.filter(|at| *at >= since)).collect();
        after.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Those of the first `acknowledged` lines that are missing from the ledger. Later lines may have been
    /// acknowledged after it was read.
    #[must_use]
    pub fn missing(&self, ledger: &str, acknowledged: usize) -> Vec<u64> {
        self.compared.fetch_max(acknowledged, Ordering::Relaxed);
        let there: BTreeSet<u64> = ledger.lines().filter_map(|line| line.trim().parse().ok()).collect();
        let all = self.lock();
        let first = all.iter().take(acknowledged).map(|(_, number)| *number);
        first.filter(|number| !there.contains(number)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Instant, u64)>> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ended = thread.join();
        }
        if thread::panicking() {
            let left = self.count().saturating_sub(*self.compared.get_mut());
            eprintln!("not verified: the last {left} acknowledged writes were not compared with the ledger");
        }
    }
}

fn write(target: SocketAddr, kept: &Mutex<Vec<(Instant, u64)>>, stop: &AtomicBool) {
    let mut number = 0u64;
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        if let Ok(true) = one(target, number) {
            kept.lock().unwrap_or_else(PoisonError::into_inner).push((Instant::now(), number));
        }
        thread::sleep(PAUSE);
    }
}

fn one(target: SocketAddr, number: u64) -> io::Result<bool> {
    let mut stream = TcpStream::connect_timeout(&target, CONNECT)?;
    stream.set_read_timeout(Some(ANSWER))?;
    stream.set_nodelay(true)?;
    let line = format!("{number}\n");
    stream.write_all(line.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer == line)
}
