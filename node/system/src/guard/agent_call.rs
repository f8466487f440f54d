//! Starts an OCF agent, or another child of the guard, without waiting for it.

use std::{
    collections::BTreeMap,
    io,
    os::unix::process::CommandExt,
    process::{Command, Stdio},
};

use nix::{
    sys::signal::SigSet,
    unistd::{ForkResult, Pid, fork, setpgid},
};
use rustix::process::setpriority_process;

use crate::scheduling;

/// `OCF_ERR_INSTALLED`, for an agent that cannot be executed.
const NOT_INSTALLED: i32 = 5;
/// A stop races with the takeover, so a busy machine must not starve it.
const STOP_NICE: i32 = -15;

pub(super) fn start(command: &[String], environment: &BTreeMap<String, String>) -> io::Result<Pid> {
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(arguments);
    start_silent(command, environment)
}

pub(super) fn start_silent(mut command: Command, environment: &BTreeMap<String, String>) -> io::Result<Pid> {
    command.env_clear().envs(environment);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let child = spawn(command)?;
    let _needs_privileges = setpriority_process(rustix::process::Pid::from_raw(child.as_raw()), STOP_NICE);
    Ok(child)
}

/// Runs `command` in a process group of its own.
///
/// [`Command::spawn`] returns only after `exec`. The child has ordinary priority and reads its program from a
/// disk, so that could keep the guard past a deadline.
#[allow(unsafe_code)] // fork
pub(super) fn spawn(mut command: Command) -> io::Result<Pid> {
    command.process_group(0);
    // SAFETY: the guard has one thread, so the child inherits no lock that is held.
    match unsafe { fork() }? {
        ForkResult::Parent { child } => {
            // Both sides do it, so that the group exists whichever runs first.
            let _the_child_may_have_done_it = setpgid(child, child);
            Ok(child)
        }
        ForkResult::Child => {
            let _cannot_fail = SigSet::empty().thread_set_mask();
            scheduling::lift_real_time_limit();
            scheduling::expose_to_oom_killer(None);
            let _the_exit_code_says_it = command.exec();
            // SAFETY: `_exit` runs none of the guard's destructors or exit handlers.
            unsafe { nix::libc::_exit(NOT_INSTALLED) }
        }
    }
}
