//! The process between `tasuki lock` and its command. It is a child subreaper, exits only when it has no descendant
//! left, and enforces the lock's deadline even if `tasuki lock` is stopped or killed.

use std::{
    ffi::{OsStr, OsString},
    fs,
    io::{self, PipeReader, Read as _, Write as _},
    os::fd::{AsFd as _, FromRawFd as _, OwnedFd, RawFd},
    process::{Command, ExitCode},
    time::Duration,
};

use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::{
        prctl::set_child_subreaper,
        signal::{self, SigSet},
        signalfd::{SfdFlags, SignalFd},
    },
    unistd::getpid,
};
use rustix::{
    io::{Errno, FdFlags, fcntl_setfd},
    process::{Pid, Signal, WaitOptions, kill_process, wait},
};
use tasuki_core::time::Timestamp;

use crate::{
    clock,
    confinement::millis_left,
    process::{self, ProcessId},
    tethered::HELD_COMMAND,
};

/// The hidden command of the binary that calls [`supervise`]. Its arguments are the descriptor of the control pipe and
/// the command.
pub const SUPERVISOR_COMMAND: &str = "__job";
/// From SIGTERM to SIGKILL, for processes that outlive the command.
const TERM_GRACE: Duration = Duration::from_secs(5);
/// The longest sleep. The timeout of `poll` does not count a suspension of the machine; the deadline does.
const MAX_POLL_MS: u16 = 200;

/// A message on the control pipe. Each is one atomic write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Control {
    /// The job may run until then. The first one starts it.
    Deadline(Timestamp),
    /// A signal for the command, by number.
    Forward(u8),
}

impl Control {
    pub(super) fn encode(self) -> [u8; 9] {
        let (kind, value) = match self {
            Self::Deadline(deadline) => (0, deadline.0),
            Self::Forward(signal) => (signal, 0),
        };
        let mut bytes = [kind; 9];
        bytes[1..].copy_from_slice(&value.to_ne_bytes());
        bytes
    }

    fn decode([kind, value @ ..]: [u8; 9]) -> Self {
        if kind == 0 { Self::Deadline(Timestamp(u64::from_ne_bytes(value))) } else { Self::Forward(kind) }
    }
}

/// Runs the job and exits with the command's status, as a shell reports it. If the job had to be killed, the supervisor
/// dies of SIGKILL too: to `tasuki lock` that looks the same whichever process did the killing.
pub fn supervise(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.collect();
    let Some((control, command)) = arguments.split_first() else { return ExitCode::from(2) };
    let Some(control) = inherited_pipe(control) else { return ExitCode::from(2) };
    let outcome = run(control, command);
    if let Ok(Some(status)) = outcome {
        return ExitCode::from(status);
    }
    // A process in uninterruptible sleep keeps the supervisor here, where the node finds it.
    while !matches!(wait(WaitOptions::NOHANG), Err(Errno::CHILD)) {
        let left = signal_descendants(&[Signal::KILL]);
        let left: Vec<OwnedFd> = left.iter().filter_map(ProcessId::open).collect();
        process::wait_for_an_end(&left, if left.is_empty() { 1 } else { MAX_POLL_MS });
    }
    if let Err(error) = outcome {
        let _stderr_may_be_closed = writeln!(io::stderr(), "tasuki lock: the command cannot be run: {error}");
        return ExitCode::from(126);
    }
    let _does_not_return = signal::raise(signal::Signal::SIGKILL);
    ExitCode::FAILURE
}

#[allow(unsafe_code)] // there is no safe way to own an inherited descriptor
fn inherited_pipe(number: &OsStr) -> Option<PipeReader> {
    let number: RawFd = number.to_str()?.parse().ok().filter(|number| *number > 2)?;
    fs::read_link(format!("/proc/self/fd/{number}")).ok()?;
    // SAFETY: the descriptor is open, and this process has opened nothing yet, so nothing else owns it.
    let pipe = unsafe { OwnedFd::from_raw_fd(number) };
    fcntl_setfd(&pipe, FdFlags::CLOEXEC).ok()?;
    Some(pipe.into())
}

/// The command's status once the whole tree has ended; `None` when the job has lost the right to run.
fn run(mut control: PipeReader, command: &[OsString]) -> io::Result<Option<u8>> {
    // Signals to the whole process group, such as Ctrl-C and Ctrl-Z, are for the command.
    SigSet::all().thread_block()?;
    let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
    let child_ended = SignalFd::with_flags(&SigSet::from(signal::Signal::SIGCHLD), flags)?;
    set_child_subreaper(true)?;

    let Some(Control::Deadline(mut deadline)) = receive(&mut control)? else { return Ok(None) };
    if deadline <= clock::now() {
        return Ok(None);
    }
    rustix::io::ioctl_fionbio(&control, true)?;
    let mut held = Command::new("/proc/self/exe");
    let child = Pid::from_child(&held.arg(HELD_COMMAND).arg(getpid().to_string()).args(command).spawn()?);

    let mut status = None;
    // Once the command has exited: when the rest gets SIGKILL, and how many processes that was.
    let mut outlived: Option<(Timestamp, usize)> = None;
    loop {
        if !reap(child, &mut status) {
            if let Some((_, count @ 1..)) = outlived {
                // Only now: a write can block, and the deadline must not wait for it.
                let notice = format!("tasuki lock: ended {count} process(es) that the command left running");
                let _stderr_may_be_closed = writeln!(io::stderr(), "{notice}");
            }
            return Ok(status);
        }
        loop {
            match receive(&mut control) {
                Ok(Some(Control::Deadline(later))) => deadline = deadline.max(later),
                Ok(Some(Control::Forward(number))) => {
                    // Until it is reaped, its pid names no other process.
                    if let (None, Some(signal)) = (status, Signal::from_named_raw(number.into())) {
                        let _it_may_have_changed_its_user = kill_process(child, signal);
                    }
                }
                Ok(None) => return Ok(None),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        let now = clock::now();
        match outlived {
            None if status.is_some() => {
                outlived = Some((now + TERM_GRACE, signal_descendants(&[Signal::TERM, Signal::CONT]).len()));
            }
            Some((kill_at, _)) if kill_at <= now => drop(signal_descendants(&[Signal::KILL])),
            _ => {}
        }
        let Some(millis) = millis_left(deadline) else { return Ok(None) };
        let mut events = [control.as_fd(), child_ended.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        let _the_loop_checks_everything = poll(&mut events, PollTimeout::from(millis.min(MAX_POLL_MS)));
        while child_ended.read_signal()?.is_some() {}
    }
}

/// The next message; `None` when `tasuki lock` has gone.
fn receive(control: &mut PipeReader) -> io::Result<Option<Control>> {
    let mut bytes = [0; 9];
    match control.read_exact(&mut bytes) {
        Ok(()) => Ok(Some(Control::decode(bytes))),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reaps the children that have exited, and notes the command's status. Returns whether any child is left.
fn reap(command: Pid, status: &mut Option<u8>) -> bool {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, ended))) if pid == command && status.is_none() => {
                let code = ended.exit_status().or_else(|| Some(128 + ended.terminating_signal()?));
                *status = Some(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1));
            }
            Ok(Some(_)) => {}
            Err(Errno::CHILD) => return false,
            Ok(None) | Err(_) => return true,
        }
    }
}

fn signal_descendants(signals: &[Signal]) -> Vec<ProcessId> {
    let found = process::strict_descendants(&process::all().unwrap_or_default(), getpid().as_raw());
    for signal in signals {
        found.iter().for_each(|process| process.signal(*signal));
    }
    found
}
