//! The node's connection to its guard.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::fd::{AsFd, OwnedFd},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::{prctl::set_pdeathsig, signal::SigSet, signal::Signal},
    unistd::{dup2_stdin, getppid},
};
use tasuki_core::{
    config::OnHang,
    group::{
        isolation::{IsolationPolicy, IsolationStatus, Resumption},
        resume::ResumeOrder,
    },
    ids::{BootId, GroupName, ResourceName},
    membership::hang::{LOOKS_A_LEASE, WatchedComponent},
    registry::state::AfterStop,
    time::Timestamp,
};
use tokio::{
    io::unix::AsyncFd,
    sync::{oneshot, watch},
};

use super::{
    GuardError,
    protocol::{
        ENDS_UNITS_VARIABLE, FREEZES_UNITS_VARIABLE, GUARD_PID_VARIABLE, ISOLATES_VARIABLE, MIRRORS_VARIABLE,
        SOCKET_VARIABLE, STARTS_VARIABLE, ToGuard, ToNode, receive_message, send_message,
    },
};
use crate::{
    clock,
    isolation::{IsolationFiles, IsolationLock, set_isolated},
    layout::Layout,
    process::ProcessId,
    readable::readable,
    scheduling,
};

/// Timeout for the guard's first message.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an essential message may wait for room in the socket.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes the kernel kill the node when its guard dies, since nothing would then stop it at lease expiry. Call
/// it first in `main`, before a second thread exists.
///
/// # Errors
/// [`GuardError::NoGuard`] if the parent is not a guard.
pub fn die_with_parent() -> Result<(), GuardError> {
    set_pdeathsig(Signal::SIGKILL).map_err(|error| GuardError::io("parent death signal")(error.into()))?;
    // The guard may have died before the signal was set. The parent is then another process.
    if guard_pid() != Some(getppid().as_raw()) {
        return Err(GuardError::NoGuard);
    }
    scheduling::lift_real_time_limit();
    scheduling::protect_from_oom_killer(scheduling::NODE_OOM_SCORE);
    // The guard reads its signals from a descriptor, and its mask is inherited.
    SigSet::empty().thread_set_mask().map_err(|error| GuardError::io("signal mask")(error.into()))
}

/// `None` in a process that no guard has started.
pub(crate) fn guard_pid() -> Option<i32> {
    std::env::var(GUARD_PID_VARIABLE).ok()?.parse().ok()
}

/// The executable for subreapers. The guard's needs a fraction of the memory of the node's.
pub(crate) fn subreaper_executable() -> String {
    let guard = guard_pid().filter(|_| std::env::var_os(super::protocol::REAPS_VARIABLE).is_some());
    guard.map_or_else(|| "/proc/self/exe".to_owned(), |pid| format!("/proc/{pid}/exe"))
}

/// Whether the guard, if there is one, stops the cluster's systemd units. After an upgrade, the node may
/// still run under an older guard that does not.
#[must_use]
pub fn ends_units() -> bool {
    guard_announces(ENDS_UNITS_VARIABLE)
}

/// Whether the guard can freeze a systemd unit without blocking systemd. True without a guard.
#[must_use]
pub fn freezes_units() -> bool {
    guard_announces(FREEZES_UNITS_VARIABLE)
}

/// Whether the guard has set the variable of an ability, or there is no guard.
fn guard_announces(ability: &str) -> bool {
    std::env::var_os(ability).is_some() || std::env::var_os(GUARD_PID_VARIABLE).is_none()
}

/// Whether the guard can start the mirror process. Under an older one, the node serves its mirrored disks itself.
#[must_use]
pub fn starts_mirror_process() -> bool {
    std::env::var_os(MIRRORS_VARIABLE).is_some()
}

/// When this node's guard started, on the boot clock, and how many nodes it has started (0 if unknown).
#[must_use]
pub fn guarded() -> Option<(Timestamp, u32)> {
    let began = ProcessId::of(getppid().as_raw())?.began();
    let starts = std::env::var(STARTS_VARIABLE).ok().and_then(|starts| starts.parse().ok());
    Some((began, starts.unwrap_or_default()))
}

/// The node's handle to its guard. Cheap to clone.
#[derive(Clone, Debug)]
pub struct GuardClient {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    socket: OwnedFd,
    state: Mutex<State>,
    next_id: AtomicU64,
    /// The guard held no lease when it started this process.
    started_without_lease: bool,
    /// The timeout of the guard's watchdog.
    watchdog: Option<Duration>,
    /// Per part, the boot-clock times of its last heartbeat and of the last one sent to the guard.
    heartbeats: [HeartbeatTimes; WatchedComponent::ALL.len()],
    /// Minimum interval between heartbeats to the guard, in nanoseconds.
    heartbeat_interval: AtomicU64,
    stop: watch::Sender<bool>,
    /// Set if the guard can isolate.
    isolation_files: OnceLock<(IsolationFiles, IsolationLock)>,
    isolation: watch::Sender<IsolationStatus>,
    /// When I/O is held, in nanoseconds of the boot clock. Read for every request to a mirrored disk.
    holds_io_from: AtomicU64,
}

#[derive(Debug, Default)]
struct HeartbeatTimes {
    last_heartbeat: AtomicU64,
    last_sent: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    lease_end: Option<Timestamp>,
    /// Pending lease releases, by id. While there is one, no renewal is sent (R7).
    pending_releases: BTreeMap<u64, oneshot::Sender<()>>,
}

impl GuardClient {
    /// Takes over the socket that the guard passed as standard input. Needs a tokio runtime. This process
    /// exits if the guard does.
    ///
    /// # Errors
    /// [`GuardError::NoGuard`] if this process was not started by a guard.
    pub fn connect() -> Result<Self, GuardError> {
        if std::env::var(SOCKET_VARIABLE).as_deref() != Ok("0") {
            return Err(GuardError::NoGuard);
        }
        let socket = io::stdin().as_fd().try_clone_to_owned().map_err(GuardError::io("guard socket"))?;
        let null = File::open("/dev/null").map_err(GuardError::io("/dev/null"))?;
        dup2_stdin(null).map_err(|error| GuardError::io("/dev/null")(error.into()))?;
        Self::attach(socket, || {
            tracing::error!("the guard is gone");
            std::process::exit(70)
        })
    }

    /// Like [`connect`](Self::connect), over a given socket.
    ///
    /// # Errors
    /// If no guard sends its welcome there.
    pub fn attach(socket: OwnedFd, when_gone: impl FnOnce() + Send + 'static) -> Result<Self, GuardError> {
        let welcome = receive_welcome(&socket).map_err(GuardError::io("the guard's welcome"))?;
        let (lease_end, watchdog_ms) = match welcome {
            Some(ToNode::Welcome { lease_end, watchdog_ms }) => (lease_end, watchdog_ms),
            _ => return Err(GuardError::NoGuard),
        };
        let failed = || GuardError::io("guard socket");
        let reading = socket.try_clone().map_err(failed())?;
        let reading = readable(reading).map_err(failed())?;
        let state = Mutex::new(State { lease_end, pending_releases: BTreeMap::new() });
        let (stop, _) = watch::channel(false);
        let shared = Arc::new(Shared {
            socket,
            state,
            next_id: AtomicU64::new(1),
            started_without_lease: lease_end.is_none(),
            watchdog: watchdog_ms.map(Duration::from_millis),
            heartbeats: Default::default(),
            heartbeat_interval: AtomicU64::new(0),
            stop,
            isolation_files: OnceLock::new(),
            isolation: watch::Sender::default(),
            holds_io_from: AtomicU64::new(u64::MAX),
        });
        let listener = shared.clone();
        tokio::spawn(async move {
            listener.listen(reading).await;
            when_gone();
        });
        Ok(Self { shared })
    }

    /// The timeout of the guard's watchdog, if it has one.
    #[must_use]
    pub fn watchdog(&self) -> Option<Duration> {
        self.shared.watchdog
    }

    /// Sends the cluster's configured timing to the guard.
    pub fn set_times(&self, lease: Duration, guard_budget: Duration, on_hang: OnHang) {
        let often = u64::try_from((lease / (LOOKS_A_LEASE + 1)).as_nanos()).unwrap_or(u64::MAX);
        self.shared.heartbeat_interval.store(often, Ordering::Relaxed);
        self.shared.send_with_retry(&ToGuard::Times { lease, guard_budget, on_hang });
    }

    /// A liveness heartbeat from one part of this process. Cheap: at most five per lease reach the guard.
    pub fn alive(&self, part: WatchedComponent) {
        let Some(signs) = self.shared.heartbeats.get(part as usize) else { return };
        let at = clock::now();
        signs.last_heartbeat.store(at.0, Ordering::Relaxed);
        let last_sent = Timestamp(signs.last_sent.load(Ordering::Relaxed));
        let often = Duration::from_nanos(self.shared.heartbeat_interval.load(Ordering::Relaxed));
        // If the socket is full, this heartbeat is dropped and the next one replaces it.
        if at.since(last_sent) >= often
            && send_message(&self.shared.socket, &ToGuard::Alive { part, at }).is_ok()
        {
            signs.last_sent.store(at.0, Ordering::Relaxed);
        }
    }

    /// The time of a part's last heartbeat.
    #[must_use]
    pub fn last_alive(&self, part: WatchedComponent) -> Option<Timestamp> {
        let given = self.shared.heartbeats.get(part as usize)?.last_heartbeat.load(Ordering::Relaxed);
        (given > 0).then_some(Timestamp(given))
    }

    /// Reports that a part of this process hangs. The guard stops everything or resets the machine, as
    /// configured.
    pub fn hangs(&self, why: &str) {
        let why: String = why.chars().take(500).collect();
        self.shared.send_with_retry(&ToGuard::Hangs { why });
    }

    /// Whether the guard held no lease when it started this process: it had made sure that nothing
    /// of the nodes before it runs, apart from what its [`LeftoverFile`](super::LeftoverFile) lists.
    #[must_use]
    pub fn held_nothing(&self) -> bool {
        self.shared.started_without_lease
    }

    /// Extends the lease to `end`.
    pub fn renew(&self, end: Timestamp) {
        let mut state = self.shared.state();
        if !state.pending_releases.is_empty() {
            return;
        }
        match send_message(&self.shared.socket, &ToGuard::Renew { end }) {
            Ok(()) => state.lease_end = state.lease_end.max(Some(end)),
            // Not counted as renewed. Either the next renewal gets through, or the guard self-fences.
            Err(error) => tracing::warn!(%error, "cannot send a lease renewal to the guard"),
        }
        self.shared.update_io_hold(&state);
    }

    /// Allows isolation, if the guard supports it.
    pub fn allow_isolation(&self, layout: &Layout, boot: BootId) {
        if std::env::var_os(ISOLATES_VARIABLE).is_some() {
            let _once = self
                .shared
                .isolation_files
                .set((IsolationFiles::new(layout, boot), IsolationLock::new(layout)));
        }
    }

    /// The policy of the node that this one replaces under a lease. Valid until [`set_policy`](Self::set_policy).
    #[must_use]
    pub fn inherited_policy(&self) -> Option<IsolationPolicy> {
        self.shared.isolation_files.get().filter(|_| !self.held_nothing())?.0.policy()
    }

    /// Hands the guard its isolation policy (R43). `unchanged`: the previous call had the same one. Returns
    /// whether it is in force, which it is not while the guard isolates by an earlier one.
    ///
    /// # Errors
    /// If it cannot be written. The guard has no policy then.
    pub fn set_policy(&self, policy: &IsolationPolicy, unchanged: bool) -> io::Result<bool> {
        let Some((files, lock)) = self.shared.isolation_files.get() else { return Ok(true) };
        if !(unchanged && files.has_policy()) {
            files.set_policy(policy)?;
        }
        if self.shared.isolation.send_if_modified(|status| !std::mem::replace(&mut status.enabled, true)) {
            self.shared.send_with_retry(&ToGuard::HasPolicy);
        }
        Ok(lock.try_share().is_some())
    }

    /// Follows the guard's reports about isolation.
    #[must_use]
    pub fn isolation(&self) -> watch::Receiver<IsolationStatus> {
        self.shared.isolation.subscribe()
    }

    /// Hands the guard the order of the next resume (R48). Without one it thaws everything at once.
    pub fn set_resume_order(&self, order: &ResumeOrder) {
        if let Some(Err(error)) =
            self.shared.isolation_files.get().map(|(files, _)| files.set_resume_order(order))
        {
            tracing::warn!(%error, "cannot write the order of the resume");
        }
    }

    /// Whether each of the group's resources that should have had processes did, when the last isolation began.
    /// `None` under an older guard.
    #[must_use]
    pub fn had_processes(&self, group: &GroupName) -> Option<BTreeMap<ResourceName, bool>> {
        Some(self.shared.isolation_files.get()?.0.had_processes()?.remove(group).unwrap_or_default())
    }

    /// Asks the guard to end an isolation, which it does only before `until`.
    pub fn resume(&self, id: u64, until: Timestamp) {
        let _repeated_after_the_next_renewal =
            send_message(&self.shared.socket, &ToGuard::Resume { id, until });
    }

    /// Asks the guard to start the mirror process, unless it runs.
    pub fn start_mirror(&self) {
        let _the_caller_repeats_it = send_message(&self.shared.socket, &ToGuard::StartMirror);
    }

    /// Whether I/O to mirrored disks must wait: the lease has expired, and the guard has not resumed yet.
    #[must_use]
    pub fn holds_io(&self) -> bool {
        clock::now().0 >= self.shared.holds_io_from.load(Ordering::Relaxed)
    }

    /// When the guard's lease expires, unless it has already.
    #[must_use]
    pub fn lease_end(&self) -> Option<Timestamp> {
        let now = clock::now();
        self.shared.state().lease_end.filter(|end| *end > now)
    }

    /// Releases the lease, and returns when the guard has verified that nothing runs (R7).
    ///
    /// # Errors
    /// If the guard does not answer. It then still holds the lease.
    pub async fn end_lease(&self) -> Result<(), GuardError> {
        let id = self.shared.next_id.fetch_add(1, Ordering::Relaxed);
        let (acknowledge, acknowledged) = oneshot::channel();
        {
            let mut state = self.shared.state();
            state.lease_end = None;
            state.pending_releases.insert(id, acknowledge);
            self.shared.send_with_retry(&ToGuard::EndLease { id });
        }
        let gone = |_| GuardError::io("ending the lease")(io::ErrorKind::BrokenPipe.into());
        acknowledged.await.map_err(gone)
    }

    /// Asks the guard to self-fence: to stop all resources and this process.
    pub fn stand_down(&self, why: &str) {
        let why: String = why.chars().take(500).collect();
        self.shared.send_with_retry(&ToGuard::StandDown { why });
    }

    /// Asks for an immediate reset of the machine. If that is not permitted, acts as `stand_down`.
    pub fn reset(&self, why: &str) {
        let why: String = why.chars().take(500).collect();
        self.shared.send_with_retry(&ToGuard::Reset { why });
    }

    /// Announces that this server is shutting down, and what follows. `None` cancels that.
    pub fn leaves(&self, after: Option<AfterStop>) {
        self.shared.send_with_retry(&ToGuard::Leaves { after });
    }

    /// The last message of a node that has stopped cleanly. It should exit soon afterwards.
    pub fn leave(&self, after: AfterStop) {
        self.shared.send_with_retry(&ToGuard::Leave { after });
    }

    /// Returns when the guard asks for a clean stop.
    pub async fn stop_requested(&self) {
        let mut stop = self.shared.stop.subscribe();
        let _the_sender_lives_as_long_as_self = stop.wait_for(|asked| *asked).await;
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `state` is locked, so that a renewal cannot overwrite the hold of an isolation that has just begun.
    fn update_io_hold(&self, state: &State) {
        let status = self.isolation.borrow();
        let from = match state.lease_end.filter(|_| status.enabled) {
            _ if status.isolated.is_some() => 0,
            Some(end) => end.0,
            None => u64::MAX,
        };
        self.holds_io_from.store(from, Ordering::Relaxed);
    }

    fn on_isolated(&self, id: u64) {
        set_isolated(true);
        self.isolation.send_if_modified(|status| status.isolated.replace(id) != Some(id));
        self.update_io_hold(&self.state());
    }

    fn on_resumed(&self, isolated_for: Duration) {
        set_isolated(false);
        let stopped = self.isolation_files.get().map(|(files, _)| files.stopped()).unwrap_or_default();
        let resumed = Arc::new(Resumption { at: clock::now(), isolated_for, stopped });
        self.isolation.send_modify(|status| (status.isolated, status.resumed) = (None, Some(resumed)));
        self.update_io_hold(&self.state());
    }

    /// Sends an essential message, or exits: a node that cannot reach its guard must not continue. A guard
    /// that does not read still self-fences at lease expiry.
    fn send_with_retry(&self, message: &ToGuard) {
        let deadline = clock::now() + SEND_TIMEOUT;
        loop {
            match send_message(&self.socket, message) {
                Ok(()) => return,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && clock::now() < deadline => {
                    let mut waiting = [PollFd::new(self.socket.as_fd(), PollFlags::POLLOUT)];
                    let _either_way_it_is_tried = poll(&mut waiting, PollTimeout::from(50_u8));
                }
                Err(error) => {
                    tracing::error!(%error, ?message, "cannot send to the guard; this node exits");
                    std::process::exit(70)
                }
            }
        }
    }

    async fn listen(&self, socket: AsyncFd<OwnedFd>) {
        loop {
            let Ok(mut ready) = socket.readable().await else { return };
            match ready.try_io(|socket| receive_message::<ToNode>(socket.get_ref())) {
                Ok(Ok(Some(ToNode::LeaseEnded { id }))) => {
                    if let Some(waiting) = self.state().pending_releases.remove(&id) {
                        let _gave_up = waiting.send(());
                    }
                }
                Ok(Ok(Some(ToNode::Isolated { id }))) => self.on_isolated(id),
                Ok(Ok(Some(ToNode::Resumed { isolated_for }))) => self.on_resumed(isolated_for),
                Ok(Ok(Some(ToNode::Stop))) => {
                    self.stop.send_replace(true);
                }
                Ok(Ok(Some(ToNode::Welcome { .. }))) => {}
                Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                    tracing::error!(%error, "invalid message from the guard");
                }
                Ok(Ok(None) | Err(_)) => return,
                Err(_would_block) => {}
            }
        }
    }
}

fn receive_welcome(socket: &OwnedFd) -> io::Result<Option<ToNode>> {
    let millis = u16::try_from(WELCOME_TIMEOUT.as_millis()).unwrap_or(u16::MAX);
    let mut waiting = [PollFd::new(socket.as_fd(), PollFlags::POLLIN)];
    poll(&mut waiting, PollTimeout::from(millis))?;
    receive_message(socket)
}
