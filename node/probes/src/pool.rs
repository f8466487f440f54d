//! The node's side of probing: a thread that starts the helper processes, forwards requests, and replaces a
//! helper that exits or hangs. A caller gets `ProbeError::Late` if its probe could not be run.

use std::{
    borrow::Borrow,
    collections::BTreeMap,
    io,
    os::{fd::OwnedFd, unix::net::UnixStream as StdStream},
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use tasuki_core::{
    config::Value,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
};
use tasuki_system::scheduling;
use tokio::{
    net::{UnixStream, unix::OwnedReadHalf},
    process::{Child, Command},
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::{MissedTickBehavior, interval, sleep},
};

use crate::{
    password,
    rights::Rights,
    table,
    wire::{self, Frame, HelperReply, HelperRequest, Inbox},
};

/// Interval of liveness pings to a helper while probes are running.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Unanswered pings after which a helper is replaced.
const MAX_MISSED_PINGS: u32 = 5;
/// Delay before a replacement is started.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// Maximum of killed helpers that are stuck in uninterruptible I/O. At this limit no more are started.
const MAX_STUCK_HELPERS: usize = 8;
/// Maximum requests forwarded in one batch.
const MAX_BATCH_REQUESTS: usize = 64;

type Answer = Result<ProbeOutput, ProbeError>;

/// A handle for running probes in helper processes.
#[derive(Clone, Debug)]
pub struct ProbePool {
    unprivileged_tx: mpsc::UnboundedSender<PoolRequest>,
    privileged_tx: mpsc::UnboundedSender<PoolRequest>,
    next_id: Arc<AtomicU64>,
    thread: Handle,
}

#[derive(Debug)]
enum PoolRequest {
    /// The id of a probe, its encoded request, and the channel for the result.
    Look(u64, Frame, oneshot::Sender<Answer>),
    /// Cancels the probe with this id.
    Gone(u64),
}

/// Cancels its probe if dropped before the result arrives.
struct CancelOnDrop<'a> {
    helper: &'a mpsc::UnboundedSender<PoolRequest>,
    probe_id: Option<u64>,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.probe_id {
            let _then_nobody_looks = self.helper.send(PoolRequest::Gone(number));
        }
    }
}

impl ProbePool {
    /// Starts the thread; helpers start on first use. `program` runs this executable as a helper, and gets
    /// the rights appended as an argument.
    ///
    /// # Errors
    /// If the thread or its runtime cannot be created.
    pub fn start(program: impl Fn(Rights) -> Command + Send + Sync + 'static) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = runtime.handle().clone();
        let (unprivileged, for_unprivileged) = mpsc::unbounded_channel();
        let (node, for_node) = mpsc::unbounded_channel();
        // The parent-death signal follows the spawning thread, so only this one, which lives as long as the
        // node, spawns helpers.
        thread::Builder::new().name("looks".to_owned()).spawn(move || {
            scheduling::thread_ahead();
            let program = Arc::new(program);
            runtime.block_on(async {
                // Spawned as tasks: each wake-up of the `block_on` future costs a system call.
                let unprivileged =
                    tokio::spawn(supervise_helper(Rights::UNPRIVILEGED, program.clone(), for_unprivileged));
                let node = tokio::spawn(supervise_helper(Rights::Node, program, for_node));
                let _until_the_node_ends = tokio::join!(unprivileged, node);
            });
        })?;
        Ok(Self { unprivileged_tx: unprivileged, privileged_tx: node, next_id: Arc::default(), thread })
    }

    /// The runtime of the forwarding thread. Frequent callers run on it, which saves a thread wake-up per
    /// probe.
    #[must_use]
    pub fn thread(&self) -> Handle {
        self.thread.clone()
    }

    /// Runs one probe. Dropping the future cancels it.
    ///
    /// # Errors
    /// If the check fails or cannot be run.
    pub async fn look(&self, request: impl Borrow<ProbeRequest>) -> Answer {
        let request = request.borrow();
        let secrets = password::secret_requests(request);
        if secrets.is_empty() {
            return self.forward(request).await;
        }
        let mut request = request.clone();
        for (name, reading) in secrets {
            let secret = Value::String(self.forward(&reading).await?.first_line);
            request.what.values.insert(name.to_owned(), secret);
        }
        self.forward(&request).await.map_err(|error| password::hide_in_error(error, &request.what))
    }

    async fn forward(&self, request: &ProbeRequest) -> Answer {
        let Some(probe) = table::probe_type(request.kind()) else {
            return Err(table::unknown_type_error(request));
        };
        let helper = match probe.rights {
            Rights::UNPRIVILEGED => &self.unprivileged_tx,
            Rights::Node => &self.privileged_tx,
        };
        let number = self.next_id.fetch_add(1, Ordering::Relaxed);
        let asked = Frame::encode(&HelperRequest::Look(number, request));
        let asked =
            asked.map_err(|error| ProbeError::NotRun(format!("cannot encode the request: {error}")))?;
        let (reply_tx, reply_rx) = oneshot::channel();
        let _then_the_answer_never_comes = helper.send(PoolRequest::Look(number, asked, reply_tx));
        let mut waiting = CancelOnDrop { helper, probe_id: Some(number) };
        let answer = reply_rx.await;
        waiting.probe_id = None;
        answer.unwrap_or_else(|_| late("the health check helper is no longer running"))
    }
}

fn late(why: impl Into<String>) -> Answer {
    Err(ProbeError::Late(why.into()))
}

/// Keeps one helper running, from the first request on.
async fn supervise_helper(
    rights: Rights,
    program: Arc<impl Fn(Rights) -> Command + Send + Sync + 'static>,
    mut requests: mpsc::UnboundedReceiver<PoolRequest>,
) {
    let left = Arc::new(Semaphore::new(MAX_STUCK_HELPERS));
    while let Some(first) = requests.recv().await {
        let PoolRequest::Look(number, asked, reply_tx) = first else { continue };
        let started = match left.clone().try_acquire_owned() {
            Err(_) => Err(format!("{MAX_STUCK_HELPERS} helpers were killed and have not exited")),
            Ok(permit) => match Helper::start(rights, program(rights)) {
                Ok(helper) => Ok((helper, permit)),
                Err(error) => Err(format!("no helper could be started: {error}")),
            },
        };
        let why = match started {
            Ok((mut helper, permit)) => {
                helper.handle_request(PoolRequest::Look(number, asked, reply_tx));
                let why = helper.serve(&mut requests).await;
                helper.kill(permit);
                why
            }
            Err(why) => {
                let _nobody_may_wait = reply_tx.send(late(why.clone()));
                why
            }
        };
        if requests.is_closed() {
            return;
        }
        tracing::warn!("{why}; health checks are delayed");
        sleep(RESTART_DELAY).await;
    }
}

struct Helper {
    child: Child,
    frame_tx: mpsc::UnboundedSender<Frame>,
    reader: OwnedReadHalf,
    inbox: Inbox,
    /// Running probes, by id.
    pending: BTreeMap<u64, oneshot::Sender<Answer>>,
}

impl Helper {
    fn start(rights: Rights, mut program: Command) -> io::Result<Self> {
        let (here, there) = StdStream::pair()?;
        here.set_nonblocking(true)?;
        let (from, mut to) = UnixStream::from_std(here)?.into_split();
        program.arg(rights.as_argument()).stdin(Stdio::from(OwnedFd::from(there))).kill_on_drop(true);
        let child = program.spawn()?;
        drop(program); // and with it this process's copy of the other end
        let (ask, mut asked) = mpsc::unbounded_channel::<Frame>();
        // If the helper stops reading, the ping notices. If it exits, the reader does.
        tokio::spawn(async move { wire::write_all(&mut to, &mut asked).await });
        Ok(Self { child, frame_tx: ask, reader: from, inbox: Inbox::default(), pending: BTreeMap::new() })
    }

    /// Forwards requests until the helper exits or hangs, or the node stops. Returns the reason.
    async fn serve(&mut self, requests: &mut mpsc::UnboundedReceiver<PoolRequest>) -> String {
        let (mut silent, mut some) = (0, Vec::new());
        let mut ask = interval(PING_INTERVAL);
        ask.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                count = requests.recv_many(&mut some, MAX_BATCH_REQUESTS) => {
                    if count == 0 {
                        return "the node is stopping".to_owned();
                    }
                    some.drain(..).for_each(|wish| self.handle_request(wish));
                }
                read = self.inbox.read_more(&mut self.reader) => {
                    silent = 0;
                    if let Err(error) = read.and_then(|()| self.deliver_replies()) {
                        return format!("the health check helper exited: {error}");
                    }
                }
                _ = ask.tick(), if !self.pending.is_empty() => {
                    if silent >= MAX_MISSED_PINGS {
                        return "the health check helper is unresponsive".to_owned();
                    }
                    silent += 1;
                    self.send_control(&HelperRequest::Moves);
                }
            }
        }
    }

    /// Sends a short control message.
    fn send_control(&self, asked: &HelperRequest) {
        let _its_end_is_noticed = Frame::encode(asked).map(|asked| self.frame_tx.send(asked));
    }

    fn handle_request(&mut self, request: PoolRequest) {
        match request {
            PoolRequest::Look(number, asked, reply_tx) => {
                self.pending.insert(number, reply_tx);
                let _its_end_is_noticed = self.frame_tx.send(asked);
            }
            PoolRequest::Gone(number) => {
                if self.pending.remove(&number).is_some() {
                    self.send_control(&HelperRequest::Drop(number));
                }
            }
        }
    }

    /// Delivers the results that have arrived.
    fn deliver_replies(&mut self) -> io::Result<()> {
        while let Some(reply) = self.inbox.next()? {
            if let HelperReply::Seen(number, seen) = reply
                && let Some(reply_tx) = self.pending.remove(&number)
            {
                let _nobody_may_wait = reply_tx.send(seen);
            }
        }
        Ok(())
    }

    /// Kills the helper. It counts against [`MAX_STUCK_HELPERS`] until it exits, which uninterruptible I/O can delay.
    fn kill(self, permit: OwnedSemaphorePermit) {
        for reply_tx in self.pending.into_values() {
            let _nobody_may_wait = reply_tx.send(late("the health check helper was restarted"));
        }
        let mut child = self.child;
        tokio::spawn(async move {
            let _either_way = child.kill().await;
            drop(permit);
        });
    }
}

// Former names.
#[doc(hidden)]
pub use self::ProbePool as Looks;

#[cfg(test)]
mod tests;
