//! A job as `tasuki lock` controls it.

use std::{
    ffi::OsString,
    io::{self, PipeWriter, Write as _},
    os::fd::AsRawFd as _,
    time::Duration,
};

use nix::{sys::prctl::set_child_subreaper, unistd::getpid};
use rustix::{
    io::{FdFlags, fcntl_setfd, ioctl_fionbio},
    process::Signal,
};
use tasuki_core::time::Timestamp;
use tokio::process::{Child, Command};

use super::{SUPERVISOR_COMMAND, kill_tree, supervisor::Control};
use crate::{
    clock,
    process::{self, ProcessId},
};

/// How long killed processes are waited for.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// A supervisor with its command. Dropping it makes the supervisor kill the job.
#[derive(Debug)]
pub struct Job {
    child: Child,
    supervisor: ProcessId,
    control: PipeWriter,
    /// Children that this process had before the job, such as the `tee` of a shell's `> >(tee log)`.
    prior_children: Vec<ProcessId>,
}

impl Job {
    /// Starts the supervisor. The command starts with the first [`Job::run_until`], so that the node can confine the
    /// job before that.
    ///
    /// # Errors
    /// When the supervisor cannot be started.
    pub fn prepare(command: &[OsString], environment: &[(&str, &str)]) -> io::Result<Self> {
        // If the supervisor is killed, its descendants come to this process.
        set_child_subreaper(true)?;
        let bystanders = process::strict_descendants(&process::all()?, getpid().as_raw());
        let (theirs, control) = io::pipe()?;
        fcntl_setfd(&theirs, FdFlags::empty())?;
        // A stopped supervisor must not block this process.
        ioctl_fionbio(&control, true)?;
        let child = Command::new("/proc/self/exe")
            .arg(SUPERVISOR_COMMAND)
            .arg(theirs.as_raw_fd().to_string())
            .args(command)
            .envs(environment.iter().copied())
            .spawn()?;
        let supervisor = child.id().and_then(|pid| ProcessId::of(i32::try_from(pid).ok()?));
        let supervisor = supervisor.ok_or_else(|| io::Error::other("its supervisor is not in /proc"))?;
        Ok(Self { child, supervisor, control, prior_children: bystanders })
    }

    /// The supervisor's pid.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.supervisor.pid.unsigned_abs()
    }

    /// Lets the job run until `deadline` on the boot clock. A deadline never moves back.
    pub fn run_until(&self, deadline: Timestamp) {
        self.send(Control::Deadline(deadline));
    }

    /// Sends a signal to the command, and not to its descendants.
    pub fn forward(&self, signal: Signal) {
        if let Ok(number) = u8::try_from(signal.as_raw()) {
            self.send(Control::Forward(number));
        }
    }

    fn send(&self, message: Control) {
        // A supervisor that has exited shows in `wait`; one that misses a deadline errs on the safe side.
        let _lost = (&self.control).write(&message.encode());
    }

    /// The command's status as a shell reports it, once the whole tree has ended. `None` when the job was killed
    /// instead: [`Job::kill`] then ends what may be left. Cancel safe.
    pub async fn wait(&mut self) -> Option<u8> {
        u8::try_from(self.child.wait().await.ok()?.code()?).ok()
    }

    /// Kills the whole tree. Returns the pids of processes that are still there after ten seconds.
    ///
    /// # Errors
    /// When `/proc` cannot be read.
    pub fn kill(self) -> io::Result<Vec<i32>> {
        let deadline = clock::now() + KILL_TIMEOUT;
        let mut left = kill_tree(self.supervisor, deadline)?;
        if left.is_empty() {
            left = process::kill_all(deadline, |all| {
                let spared = self.prior_children.iter().flat_map(|one| process::descendants(all, one.pid));
                let spared: Vec<ProcessId> = spared.collect();
                let mut orphans = process::strict_descendants(all, getpid().as_raw());
                orphans.retain(|process| !spared.contains(process));
                orphans
            })?;
        }
        Ok(left.iter().map(|process| process.pid).collect())
    }
}
