//! The guard: a small process that enforces lease expiry (self-fencing).
//!
//! When the lease expires, whatever the node does, the guard freezes or stops the resources and removes the floating
//! IP addresses (R43). Where it cannot isolate them, it kills the node and the mirror process, and then all resources
//! (R10). It starts the node, and restarts it when it dies, while the resources keep running. It decides nothing else,
//! and does not use the network.
//!
//! It has one thread and one loop: wait, turn the wake-up into an [`Event`], and perform the actions of
//! [`Decider`]. Nothing is logged between lease expiry and the kill, because logging may block.

mod agent_call;
mod cleaner;
mod client;
pub mod decide;
mod effects;
mod error;
mod file_locks;
mod lease_file;
mod leftover_file;
mod mirror_process;
pub mod program;
pub mod protocol;
mod record_cache;
mod service_manager;
mod watchdog;

use std::{
    collections::VecDeque,
    ffi::OsString,
    fs::{File, OpenOptions},
    io::{self, Read, Write},
    os::fd::AsFd,
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::{
        prctl,
        signal::{SigSet, Signal},
        signalfd::{SfdFlags, SignalFd},
        time::TimeSpec,
        timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags},
    },
};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use tasuki_core::{registry::state::AfterStop, time::Timestamp};

pub(crate) use self::client::{guard_pid, subreaper_executable};
pub use self::{
    client::{GuardClient, die_with_parent, ends_units, freezes_units, guarded, starts_mirror_process},
    decide::watchdog_cost,
    error::GuardError,
    lease_file::LeaseReader,
    leftover_file::LeftoverFile,
    mirror_process::MIRROR_COMMAND,
    service_manager::report_api_answers,
};
use self::{
    decide::{Action, Cause, Decider, Event, WatchdogRule},
    effects::{GuardEffects, Sparing},
    protocol::{ToGuard, ToNode},
    service_manager::{NOTIFY_SOCKET, PendingStart},
    watchdog::Watchdog,
};
use crate::{
    clock::{self, ClockWatch},
    confinement::Confinement,
    layout::Layout,
    scheduling,
};

/// Whether the guard may reboot, reset or power off the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PowerPolicy {
    /// Only log the request: for labs and tests.
    None,
    /// Reboot and power off through systemd.
    System,
}

/// A watchdog to use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchdogOptions {
    /// `/dev/watchdog`.
    pub device: PathBuf,
    /// The requested timeout. Devices take whole seconds.
    pub timeout: Duration,
}

/// How the processes of resources are tracked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfinementChoice {
    /// With cgroups, where available.
    BestPossible,
    /// With marks in their environment.
    Marked,
}

/// The guard's start-up settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GuardOptions {
    pub data_dir: PathBuf,
    /// The runtime directory, for the state of one boot. Preferably in memory.
    pub run_dir: PathBuf,
    /// The node's command line: program and arguments.
    pub node_command: Vec<OsString>,
    pub power: PowerPolicy,
    pub watchdog: Option<WatchdogOptions>,
    /// The lease duration, until the node sends the configured one.
    pub lease: Duration,
    /// The guard's time to stop everything, until the node sends the configured one.
    pub guard_budget: Duration,
    pub confinement: ConfinementChoice,
}

/// Runs the guard until this server shuts down.
///
/// # Errors
/// If it cannot start. A running guard does not fail.
pub fn run(options: GuardOptions) -> Result<ExitCode, GuardError> {
    let mut guard = Guard::new(options)?;
    guard.start();
    while !guard.decider.is_done() {
        guard.wait_and_handle();
    }
    Ok(ExitCode::SUCCESS)
}

struct Guard {
    options: GuardOptions,
    decider: Decider,
    effects: GuardEffects,
    clock_watch: ClockWatch,
    timer: TimerFd,
    signals: SignalFd,
    watchdog: Option<Watchdog>,
    last_pet: Timestamp,
    /// When the run directory is checked next.
    next_directory_check: Timestamp,
    /// When the guard asks for real-time priority again, after the kernel found it spinning or refused it.
    demoted_until: Option<Timestamp>,
    /// The kernel has refused the last such request, which has been logged.
    is_priority_refused: bool,
    pending_start: Option<PendingStart>,
    /// Held for as long as the guard lives.
    _lock: File,
}

/// Maximum messages per loop turn, so that a flooding node cannot delay lease expiry.
const MAX_PACKETS_PER_TURN: usize = 64;
/// The clocks are compared at least this often.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The run directory is checked at most this often.
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a guard that was found spinning runs without real-time priority.
const DEMOTION_PERIOD: Duration = Duration::from_secs(10);
/// How often a guard that has lost real-time priority asks for it again.
const PRIORITY_RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Guard {
    fn new(options: GuardOptions) -> Result<Self, GuardError> {
        let layout = Layout::open(&options.data_dir, &options.run_dir)
            .map_err(GuardError::io("data or runtime directory"))?;
        let lock = lock(&layout)?;
        let system = |what: &'static str| move |error: nix::Error| GuardError::io(what)(error.into());
        // Before anything is started, so that orphaned processes are reparented to the guard.
        prctl::set_child_subreaper(true).map_err(system("child subreaper"))?;
        let confinement = match options.confinement {
            ConfinementChoice::BestPossible => Confinement::detect(&layout),
            ConfinementChoice::Marked => Confinement::marked(&layout),
        };
        confinement.remember(&layout).map_err(GuardError::io("runtime directory"))?;
        let boot = clock::boot_id().map_err(GuardError::io("boot id"))?;
        let mut mask = SigSet::empty();
        for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGCHLD] {
            mask.add(signal);
        }
        mask.thread_block().map_err(system("signals"))?;
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        let signals = SignalFd::with_flags(&mask, flags).map_err(system("signals"))?;
        let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
        let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, flags).map_err(system("timer"))?;
        let effects = GuardEffects::new(layout, confinement, boot, options.node_command.clone())
            .map_err(GuardError::io("runtime directory"))?;
        // The last step that may fail: opening the watchdog starts it.
        let watchdog = match &options.watchdog {
            None => None,
            Some(wanted) => Some(
                Watchdog::open(&wanted.device, wanted.timeout)
                    .map_err(|source| GuardError::Watchdog { device: wanted.device.clone(), source })?,
            ),
        };
        let pending_start = std::env::var_os(NOTIFY_SOCKET)
            .map(|socket| PendingStart::new(socket, &options.run_dir, clock::now()));
        Ok(Self {
            decider: Decider::new(options.guard_budget, options.lease).with_watchdog(watchdog.is_some()),
            options,
            effects,
            clock_watch: ClockWatch::new(),
            timer,
            signals,
            watchdog,
            last_pet: Timestamp::default(),
            next_directory_check: Timestamp::default(),
            demoted_until: None,
            is_priority_refused: false,
            pending_start,
            _lock: lock,
        })
    }

    fn start(&mut self) {
        scheduling::limit_real_time();
        let achieved = scheduling::prefer_in_time();
        scheduling::keep_nice_from_children(achieved.real_time);
        let oom_protected = scheduling::protect_from_oom_killer(scheduling::GUARD_OOM_SCORE);
        if let Err(error) = scheduling::session_in_time() {
            tracing::debug!(%error, "cannot raise the session's CPU share");
        }
        tracing::info!(
            confinement = self.effects.confinement.name(),
            real_time = achieved.real_time,
            locked_memory = achieved.locked_memory,
            oom_protected,
            watchdog = self.watchdog.is_some(),
            "guard started"
        );
        self.warn_if_watchdog_weak();
        self.effects.resume_leftovers();
        let started = Event::Started {
            remembered: self.effects.lease_file.read(),
            runs: self.effects.anything_needs_lease(),
            old_node: self.effects.has_node(),
        };
        self.handle(started);
    }

    /// Warns if the watchdog gives less than was configured. It is used regardless, so that resources keep
    /// running.
    fn warn_if_watchdog_weak(&self) {
        let (Some(watchdog), Some(wanted)) = (&self.watchdog, &self.options.watchdog) else { return };
        if watchdog.guaranteed_timeout().is_none() {
            tracing::warn!(
                "this watchdog stops when the guard is killed and does not reset the machine then, so it cannot serve as fencing"
            );
        }
        let timeout = watchdog.timeout();
        if timeout > wanted.timeout {
            let cost = watchdog_cost(timeout, self.options.lease, self.options.guard_budget);
            tracing::warn!(
                "this watchdog does not accept a timeout of {:?} and uses {timeout:?}: set that as `watchdog` in [cluster.timing], so that the other servers wait for it; this adds {cost:?} to a takeover",
                wanted.timeout
            );
        }
    }

    fn wait_and_handle(&mut self) {
        self.wait();
        if let Some(jump) = self.clock_watch.check() {
            self.handle(Event::Paused { by: jump.at_most() });
            tracing::error!(%jump, "the clock jumped");
        }
        self.handle_packets();
        if let Some(status) = self.effects.reap() {
            let is_expected = self.decider.is_leaving();
            self.handle(Event::NodeEnded);
            if is_expected {
                tracing::info!(status, "the node ended");
            } else {
                tracing::warn!(status, "the node ended");
            }
        }
        while let Ok(Some(signal)) = self.signals.read_signal() {
            if Signal::try_from(signal.ssi_signo.cast_signed()) != Ok(Signal::SIGCHLD) {
                self.handle(Event::AskedToEnd);
            }
        }
        self.handle(Event::Tick);
        self.pet();
        if !self.effects.is_stopping() {
            self.effects.stop_leftovers();
        }
        if self.decider.is_isolated() {
            self.effects.tend_frozen();
        }
        let now = clock::now();
        if now >= self.next_directory_check {
            self.next_directory_check = now + DIRECTORY_CHECK_INTERVAL;
            self.effects.watch_run_directory();
        }
        self.pending_start.take_if(|start| start.advance(now));
        self.regain_priority(now);
    }

    fn regain_priority(&mut self, now: Timestamp) {
        if scheduling::was_demoted() {
            self.demoted_until = Some(now + DEMOTION_PERIOD);
            tracing::error!(
                "TSK-1511: the guard ran too long without sleeping, and gives up real-time priority for {DEMOTION_PERIOD:?}"
            );
        }
        if scheduling::was_refused() {
            self.demoted_until.get_or_insert(now);
        }
        if self.demoted_until.take_if(|until| now >= *until).is_some() {
            scheduling::limit_real_time();
            let real_time = scheduling::prefer_in_time().real_time;
            scheduling::keep_nice_from_children(real_time);
            self.demoted_until = (!real_time).then(|| now + PRIORITY_RETRY_INTERVAL);
            match (std::mem::replace(&mut self.is_priority_refused, !real_time), real_time) {
                (false, false) => tracing::warn!(
                    "the guard cannot regain real-time priority, and may be late on a busy machine; it keeps trying"
                ),
                (true, true) => tracing::info!("the guard has regained real-time priority"),
                _ => {}
            }
        }
    }

    fn wait(&self) {
        let now = clock::now();
        let mut wake = now + CLOCK_CHECK_INTERVAL;
        if self.watchdog.is_some() {
            // Often enough to pet close to the last moment at which that is allowed.
            wake = wake.min(now + (self.options.guard_budget / 4).max(Duration::from_millis(5)));
        }
        let ticks = [self.decider.next_tick(now), self.effects.next_cleanup_step(now)];
        let wake = ticks.into_iter().flatten().fold(wake, Timestamp::min);
        // A boot-clock timer, because poll's timeout does not count a suspend.
        let at = TimeSpec::from_duration(Duration::from_nanos(wake.0.max(1)));
        let set = self.timer.set(Expiration::OneShot(at), TimerSetTimeFlags::TFD_TIMER_ABSTIME);
        let longest = if set.is_ok() { PollTimeout::NONE } else { PollTimeout::from(5_u8) };
        let mut waiting = vec![
            PollFd::new(self.timer.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
        ];
        let node = self.effects.node_fd().into_iter().chain(self.effects.node_socket());
        waiting.extend(node.map(|fd| PollFd::new(fd, PollFlags::POLLIN)));
        let _all_are_looked_at_anyway = poll(&mut waiting, longest);
    }

    fn handle_packets(&mut self) {
        for _ in 0..MAX_PACKETS_PER_TURN {
            let Some(socket) = self.effects.node_socket() else { return };
            let event = match protocol::receive_message(socket) {
                Ok(Some(ToGuard::Times { lease, guard_budget, on_hang })) => {
                    self.options.lease = lease;
                    self.options.guard_budget = guard_budget;
                    self.decider.set_times(guard_budget, lease, on_hang, clock::now());
                    continue;
                }
                Ok(Some(ToGuard::StartMirror)) => {
                    if let Err(error) = self.effects.start_mirror() {
                        tracing::error!(%error, "TSK-1870: the mirror process could not be started");
                    }
                    continue;
                }
                Ok(Some(ToGuard::Renew { end })) => Event::Renewed { end },
                Ok(Some(ToGuard::HasPolicy)) => Event::HasPolicy,
                Ok(Some(ToGuard::Resume { id, until })) => Event::Resume { id, until },
                Ok(Some(ToGuard::EndLease { id })) => Event::GivenBack { id },
                Ok(Some(ToGuard::StandDown { why })) => Event::AskedToStandDown { why },
                Ok(Some(ToGuard::Reset { why })) => Event::AskedToReset { why },
                Ok(Some(ToGuard::Alive { part, at })) => Event::Alive { part, at },
                Ok(Some(ToGuard::Hangs { why })) => Event::Hangs { why },
                Ok(Some(ToGuard::Leaves { after })) => Event::ToLeave { after },
                Ok(Some(ToGuard::Leave { after })) => Event::Left { after },
                Ok(None) => return self.effects.close_socket(),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return self.handle(Event::AllHeard);
                }
                Err(error) => {
                    tracing::error!(%error, "invalid message from the node");
                    continue;
                }
            };
            self.handle(event);
        }
    }

    /// Handles an event, and those that its actions produce.
    fn handle(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let actions = self.decider.on(event, clock::now());
            // The node is killed under the deadline of the stop that follows it.
            let deadline = actions.iter().find_map(|action| match action {
                Action::StopAll { deadline, .. } => Some(*deadline),
                _ => None,
            });
            let with_node = actions.contains(&Action::KillNode);
            for action in actions {
                events.extend(self.perform(action, deadline, with_node));
            }
        }
    }

    fn perform(&mut self, action: Action, deadline: Option<Timestamp>, with_node: bool) -> Option<Event> {
        match action {
            Action::StartNode => match self.effects.start_node(
                self.decider.lease_end(),
                self.watchdog.as_ref().and_then(Watchdog::guaranteed_timeout),
            ) {
                Ok(pid) => tracing::info!(pid, "node started"),
                Err(error) => {
                    tracing::error!(%error, "TSK-1505: the node could not be started");
                    return Some(Event::NodeNotStarted);
                }
            },
            Action::Reset { why } => self.reset(&why),
            Action::KillNode => {
                let alone = deadline.is_none();
                let deadline = deadline.unwrap_or_else(|| clock::now() + self.options.guard_budget);
                self.effects.kill_node(deadline);
                if alone && !self.effects.has_node() {
                    return Some(Event::NodeEnded);
                }
            }
            Action::StopAll { cause, deadline } => {
                let (began, is_first) = (clock::now(), !self.effects.is_stopping());
                let spare = match (self.decider.spares_exempt(), cause == Cause::LeaseEnded) {
                    (false, false) => Sparing::Nothing,
                    (exempt, at_expiry) => Sparing::Survivors { exempt, at_expiry },
                };
                let outcome = self.effects.stop_all(with_node, spare, deadline);
                let (took, done) = (clock::now().since(began), outcome == Event::AllStopped);
                if done && matches!(cause, Cause::GivenBack | Cause::Leaving) {
                    tracing::info!(%cause, ?took, done, "stopped what ran");
                } else if is_first || done {
                    tracing::warn!(%cause, ?took, done, "stopped what ran");
                }
                return Some(outcome);
            }
            Action::Isolate { deadline } => return Some(self.isolate(deadline)),
            Action::ReportIsolation { id } => self.effects.send_to_node(&ToNode::Isolated { id }),
            Action::Resume { isolated_for } => return self.resume(isolated_for),
            Action::Overdue => tracing::error!(
                "TSK-1506: not everything has stopped within the guard's budget; {}",
                if self.watchdog.is_some() {
                    "the watchdog will reset this machine"
                } else {
                    "the guard keeps trying"
                }
            ),
            Action::Remember(end) => {
                if let Err(error) = self.effects.lease_file.write(end) {
                    tracing::error!(%error, "cannot record the lease expiry");
                }
            }
            Action::Acknowledge { id } => self.effects.acknowledge_release(id),
            Action::TellNodeToStop => self.effects.send_to_node(&ToNode::Stop),
            Action::End { after } => self.shut_down(after),
        }
        None
    }

    fn isolate(&mut self, deadline: Timestamp) -> Event {
        let (began, is_first) = (clock::now(), !self.effects.is_stopping());
        let outcome = match self.effects.isolate(deadline) {
            Ok(outcome) => outcome,
            Err(error) => {
                self.handle(Event::CannotIsolate);
                tracing::error!(%error, "the resources could not be isolated, and were stopped");
                return Event::Tick;
            }
        };
        let (took, done) = (clock::now().since(began), outcome == Event::AllStopped);
        if is_first || done {
            tracing::warn!(cause = %Cause::LeaseEnded, ?took, done, "isolated what runs");
        }
        outcome
    }

    fn resume(&mut self, isolated_for: Duration) -> Option<Event> {
        if let Err(error) = self.effects.resume() {
            return Some(Event::AskedToStandDown {
                why: format!("its resources could not be resumed: {error}"),
            });
        }
        self.effects.send_to_node(&ToNode::Resumed { isolated_for });
        tracing::info!(?isolated_for, "resumed");
        None
    }

    fn pet(&mut self) {
        let (budget, lease) = (self.options.guard_budget, self.options.lease);
        let Some(watchdog) = &mut self.watchdog else { return };
        let timeout = watchdog.timeout();
        let rule = WatchdogRule { timeout, budget, cost: watchdog_cost(timeout, lease, budget) };
        let now = clock::now();
        let lease_end = self.decider.lease_end();
        if now.since(self.last_pet) < budget / 8 {
            return;
        }
        let runs = lease_end.is_none()
            && (!self.decider.is_isolated() && self.effects.anything_needs_lease()
                || self.effects.holds_disk_until_reset());
        if rule.may_pet(now, lease_end, runs) {
            self.last_pet = now;
            if let Err(error) = watchdog.pet() {
                tracing::error!(%error, "cannot pet the watchdog");
            }
        }
    }

    /// Does not return if the reset is permitted.
    fn reset(&self, why: &str) {
        tracing::error!(why, "resetting this machine");
        match self.options.power {
            PowerPolicy::None => tracing::warn!("the machine is left as it is"),
            PowerPolicy::System => {
                let error = effects::reset();
                tracing::error!(%error, "TSK-1508: this machine could not be reset; stopping its resources instead");
            }
        }
    }

    fn shut_down(&mut self, after: AfterStop) {
        if self.effects.has_leftovers() {
            tracing::error!(
                "TSK-1506: the guard ends with leftover resources; the next guard retries their stop"
            );
        }
        let needs_reset = self.watchdog.is_some() && self.effects.holds_disk_until_reset();
        self.effects.remove_own_state();
        if needs_reset {
            tracing::error!("TSK-1814: a shared disk is still held; the watchdog will reset this machine");
        } else if let Some(watchdog) = self.watchdog.take()
            && let Err(error) = watchdog.close()
        {
            tracing::error!(%error, "the watchdog was not closed: it will reset the machine");
        }
        let verb = match after {
            AfterStop::Nothing => return tracing::info!("guard ends"),
            AfterStop::Reboot => "reboot",
            AfterStop::PowerOff => "poweroff",
            AfterStop::Reset => return self.reset("this server has left"),
        };
        match self.options.power {
            PowerPolicy::None => tracing::warn!(verb, "the machine is left as it is"),
            PowerPolicy::System => match effects::systemctl_power(verb) {
                Ok(status) => tracing::info!(verb, %status, "guard ends"),
                Err(error) => tracing::error!(verb, %error, "systemctl could not be run"),
            },
        }
    }
}

/// Ensures one guard per data directory.
fn lock(layout: &Layout) -> Result<File, GuardError> {
    let path = layout.guard_lock();
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
        .map_err(GuardError::io("lock"))?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        let mut holder = String::new();
        let _only_for_the_message = file.read_to_string(&mut holder);
        let holder = format!("process {}", holder.trim());
        return Err(GuardError::AlreadyRuns { data_dir: layout.data_dir().into(), holder });
    }
    let written = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
    written.map_err(GuardError::io("lock"))?;
    Ok(file)
}
