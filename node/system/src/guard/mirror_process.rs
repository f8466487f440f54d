//! The guard's second child: the process that serves this server's mirrored disks, and outlives a node (R46).

use std::{
    ffi::OsStr,
    io,
    os::fd::OwnedFd,
    process::{Command, Stdio},
};

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::{agent_call, protocol::GUARD_PID_VARIABLE};
use crate::{layout::Layout, process};

/// The hidden subcommand of the mirror process. Its arguments are the data directory and the run directory.
pub const MIRROR_COMMAND: &str = "__mirror";

#[derive(Debug, Default)]
pub(super) struct MirrorProcess(Option<(Pid, OwnedFd)>);

impl MirrorProcess {
    /// Does nothing while an earlier one runs. A thread that waits for a hung drive outlives that, but has only its own
    /// area open, whose lock keeps the successor out.
    pub(super) fn start(&mut self, program: &OsStr, layout: &Layout) -> io::Result<()> {
        let runs = |(pid, pidfd): &(Pid, OwnedFd)| {
            !process::has_ended(pidfd) && !process::has_main_thread_exited(pid.as_raw_nonzero().get())
        };
        if self.0.as_ref().is_some_and(runs) {
            return Ok(());
        }
        let mut command = Command::new(program);
        command.arg(MIRROR_COMMAND).args([layout.data_dir(), layout.run_dir()]).stdin(Stdio::null());
        command.env(GUARD_PID_VARIABLE, std::process::id().to_string()).env_remove(super::NOTIFY_SOCKET);
        // Only this thread reaps it, so the id cannot be reused meanwhile.
        let pid = Pid::from_raw(agent_call::spawn(command)?.as_raw()).ok_or(io::ErrorKind::InvalidData)?;
        let running = pidfd_open(pid, PidfdFlags::empty()).inspect_err(|_| {
            let _it_has_exited = rustix::process::kill_process(pid, Signal::KILL);
        })?;
        self.0 = Some((pid, running));
        Ok(())
    }

    /// Sends SIGKILL. Returns a descriptor that shows its exit.
    pub(super) fn kill(&self) -> Option<&OwnedFd> {
        self.0.as_ref().map(|(_, running)| running).inspect(|running| {
            let _it_has_exited = pidfd_send_signal(running, Signal::KILL);
        })
    }
}
