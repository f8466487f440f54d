//! An external client that polls the floating IP address, with a new connection for each request, and records
//! which instance answered when. An unanswered request is an outage, whatever the servers report.

pub mod history;

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use serde::Deserialize;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{MissedTickBehavior, interval, timeout},
};

pub use self::history::{Gap, History, Overlap};
use crate::{diagnosis::timed_out, failure::TWO_OWNERS, network::Machine};

/// The demo service's identity: one line of JSON in the response body.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct Answer {
    pub server: String,
    #[serde(default)]
    pub pid: u64,
    /// The ownership epoch under which it was started.
    #[serde(default)]
    pub epoch: u64,
}

/// One request and its outcome.
#[derive(Clone, Debug)]
pub struct Sample {
    pub asked: Instant,
    /// When it was answered or timed out.
    pub ended: Instant,
    /// The response, or the error.
    pub outcome: Result<Answer, String>,
}

/// The error of a request that timed out. On a busy host this proves nothing, unlike every other error.
pub const TOO_LATE: &str = "no answer in time";

impl Sample {
    /// Whether the request failed for a reason other than a timeout.
    #[must_use]
    pub fn refused(&self) -> bool {
        self.outcome.as_ref().is_err_and(|why| why != TOO_LATE)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// The interval between request starts, whether or not they are answered.
    pub every: Duration,
    /// The request timeout. Shorter than the second after which TCP retransmits a SYN.
    pub patience: Duration,
}

impl Default for Pace {
    fn default() -> Self {
        Self { every: Duration::from_millis(5), patience: Duration::from_millis(250) }
    }
}

/// A running client, on its own thread.
pub struct Client {
    stop: Arc<AtomicBool>,
    samples: Arc<Mutex<Vec<Sample>>>,
    thread: Option<JoinHandle<()>>,
}

impl Client {
    /// Starts polling `http://target/` from the network namespace of `machine`.
    pub fn start(machine: &Machine, target: SocketAddr, pace: Pace) -> io::Result<Self> {
        // A new thread inherits the namespace.
        machine.on_network(|| Self::start_here(target, pace))?
    }

    /// Like `start`, from the calling thread's network namespace.
    pub fn start_here(target: SocketAddr, pace: Pace) -> io::Result<Self> {
        Self::spawn(pace, move || ask(target))
    }

    /// Like `start`, for another protocol. Each `request` has a thread of its own, and must time out by itself.
    pub fn start_blocking(
        machine: &Machine,
        pace: Pace,
        request: fn() -> io::Result<Answer>,
    ) -> io::Result<Self> {
        let on_thread = move || async move {
            let outcome = tokio::task::spawn_blocking(request).await.map_err(io::Error::other);
            outcome.and_then(|outcome| outcome).map_err(|error| error.to_string())
        };
        machine.on_network(|| Self::spawn(pace, on_thread))?
    }

    fn spawn<F>(pace: Pace, request: impl Fn() -> F + Send + 'static) -> io::Result<Self>
    where
        F: Future<Output = Result<Answer, String>> + Send + 'static,
    {
        let stop = Arc::new(AtomicBool::new(false));
        let samples = Arc::new(Mutex::new(Vec::new()));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (until, into) = (Arc::clone(&stop), Arc::clone(&samples));
        let thread = std::thread::Builder::new()
            .name("client".to_owned())
            .spawn(move || runtime.block_on(ask_until(&until, &into, request, pace)))?;
        Ok(Self { stop, samples, thread: Some(thread) })
    }

    #[must_use]
    pub fn so_far(&self) -> History {
        History::new(lock(&self.samples).clone())
    }

    /// Waits up to `limit` for a response that satisfies `accept`, to a request sent from now on. If none comes,
    /// prints the cluster's own reason.
    #[must_use]
    pub fn wait_for(&self, limit: Duration, accept: impl Fn(&Answer) -> bool) -> Option<Sample> {
        let start = Instant::now();
        let mut checked = lock(&self.samples).len();
        while start.elapsed() < limit {
            {
                let samples = lock(&self.samples);
                let fits =
                    |sample: &&Sample| sample.asked >= start && sample.outcome.as_ref().is_ok_and(&accept);
                if let Some(found) = samples[checked..].iter().find(fits) {
                    return Some(found.clone());
                }
                checked = samples.len();
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        timed_out(format!("the client got no fitting answer within {limit:?}"));
        None
    }

    /// Stops the client and returns all samples.
    #[must_use]
    pub fn finish(mut self) -> History {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(Err(panic)) = self.thread.take().map(JoinHandle::join) {
            std::panic::resume_unwind(panic);
        }
        History::new(std::mem::take(&mut *lock(&self.samples)))
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // A test that fails in a wait does not reach its assertions on the history.
        if std::thread::panicking() {
            for Overlap { old, new, length } in self.so_far().overlaps() {
                eprintln!("{TWO_OWNERS}: {old:?} still answered {length:?} after {new:?}");
            }
        }
    }
}

async fn ask_until<F>(
    stop: &AtomicBool,
    samples: &Arc<Mutex<Vec<Sample>>>,
    request: impl Fn() -> F,
    pace: Pace,
) where
    F: Future<Output = Result<Answer, String>> + Send + 'static,
{
    let mut ticks = interval(pace.every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !stop.load(Ordering::Relaxed) {
        ticks.tick().await;
        let (samples, answer) = (Arc::clone(samples), request());
        // Requests run concurrently, so that a hung one does not delay the next.
        tokio::spawn(async move {
            let asked = Instant::now();
            let outcome = match timeout(pace.patience, answer).await {
                Ok(outcome) => outcome,
                Err(_) => Err(TOO_LATE.to_owned()),
            };
            lock(&samples).push(Sample { asked, ended: Instant::now(), outcome });
        });
    }
}

async fn ask(target: SocketAddr) -> Result<Answer, String> {
    let read = async {
        let mut stream = TcpStream::connect(target).await?;
        stream.set_nodelay(true)?;
        stream
            .write_all(format!("GET / HTTP/1.1\r\nHost: {target}\r\nConnection: close\r\n\r\n").as_bytes())
            .await?;
        let mut answer = Vec::new();
        stream.take(1 << 16).read_to_end(&mut answer).await?;
        Ok(answer)
    };
    let answer = read.await.map_err(|error: io::Error| error.to_string())?;
    let text = String::from_utf8_lossy(&answer);
    let body = text.split_once("\r\n\r\n").map_or(text.as_ref(), |(_, body)| body);
    serde_json::from_str(body.trim()).map_err(|_| format!("not an answer of the service: {:?}", body.trim()))
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
