//! Tracks the processes that a start command leaves behind.
//!
//! A start command that exits by itself runs under a supervisor process, a child subreaper, which inherits
//! everything that the command leaves. A daemon that moved to another cgroup, by itself or through a login
//! session (`su -`), is moved back to where the guard finds it. Processes that another service manager
//! started are not descendants, and cannot be seen.

use std::{
    fs::{self, File},
    io::{self, PipeReader, Read, Write},
    os::fd::OwnedFd,
    path::Path,
};

use nix::{
    errno::Errno,
    sys::{
        prctl::{set_child_subreaper, set_dumpable, set_pdeathsig},
        signal::{Signal, kill},
        wait::{WaitStatus, waitpid},
    },
    unistd::{ForkResult, Pid, fork},
};

use crate::{
    confinement::members_of,
    process::{self, ProcessId},
};

/// The first byte of the report once the command runs. Lines about escaped processes follow.
pub(super) const EXECUTED: u8 = b'+';
/// The prefix of a line that fails the start.
pub(super) const FAILURE: char = '!';
/// Bounds the repeated scans, which catch children that were forked meanwhile.
const MAX_SCANS: usize = 100;

/// Forks. The child returns to run the command, with its own report pipe, and the parent supervises it and
/// never returns. Call it inside the command's `cgroup`.
#[allow(unsafe_code)] // fork has no safe wrapper
pub(super) fn fork_under_subreaper(cgroup: &Path, report: &mut File) -> Result<(), String> {
    let failed = |error: &dyn std::fmt::Display| format!("cannot fork the command: {error}");
    set_child_subreaper(true).map_err(|error| failed(&error))?;
    let (executed, writer) = io::pipe().map_err(|error| failed(&error))?;
    // SAFETY: this process has only the thread that runs here, so no lock can be held by another one.
    match unsafe { fork() }.map_err(|error| failed(&error))? {
        ForkResult::Child => {
            *report = File::from(OwnedFd::from(writer));
            Ok(())
        }
        ForkResult::Parent { child } => {
            drop(writer);
            run_subreaper(child, executed, cgroup, report)
        }
    }
}

fn run_subreaper(command: Pid, mut executed: PipeReader, cgroup: &Path, report: &mut File) -> ! {
    // The guard finds it in the cgroup, so it may outlive the node, like the command.
    let _it_ends_with_the_node_otherwise = set_pdeathsig(None);
    let mut why = Vec::new();
    let _it_says_nothing_more = executed.read_to_end(&mut why);
    if !why.is_empty() {
        let _the_reader_may_be_gone = report.write_all(&why);
        std::process::exit(127);
    }
    let _the_reader_may_be_gone = report.write_all(&[EXECUTED]);
    let status = loop {
        match waitpid(None, None) {
            Ok(WaitStatus::Exited(pid, code)) if pid == command => break Ok(code),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == command => break Err(signal),
            Ok(_) | Err(Errno::EINTR) => {}
            Err(_) => break Ok(127),
        }
    };
    let me = i32::try_from(std::process::id()).unwrap_or_default();
    for line in recapture(cgroup, me) {
        let _the_reader_may_be_gone = writeln!(report, "{line}");
    }
    match status {
        Ok(code) => std::process::exit(code),
        Err(signal) => exit_by_signal(signal),
    }
}

/// Dies of the same signal as the command, so that the waiter sees it.
fn exit_by_signal(signal: Signal) -> ! {
    let _one_core_is_enough = set_dumpable(false);
    let _not_all_end_a_process = kill(Pid::this(), signal);
    std::process::exit(128 + signal as i32)
}

/// Moves `root` and its descendants back into `cgroup`. Returns a line for each process that had left.
pub(super) fn recapture(cgroup: &Path, root: i32) -> Vec<String> {
    let mut lines = Vec::new();
    for _ in 0..MAX_SCANS {
        // In this order, a process that is forked in between is not taken for an escaped one.
        let (Ok(processes), Ok(at_home)) = (process::tree(root), members_of(cgroup)) else { break };
        let strays = processes.into_iter().filter(|process| !at_home.contains(process));
        let strays: Vec<ProcessId> = strays.collect();
        if strays.is_empty() {
            break;
        }
        for process in strays {
            let read = |file: &str| fs::read_to_string(format!("/proc/{}/{file}", process.pid));
            let (name, groups) = (read("comm").unwrap_or_default(), read("cgroup").unwrap_or_default());
            let group = groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or("unknown");
            let what = format!("{} (process {}) had moved to cgroup {group}", name.trim(), process.pid);
            match fs::write(cgroup.join("cgroup.procs"), process.pid.to_string()) {
                Ok(()) => lines.push(format!("{what}, where Tasuki could not stop it; it was brought back")),
                Err(error) if process.open().is_some() => {
                    process.signal(rustix::process::Signal::KILL);
                    lines.push(format!("{FAILURE}{what}, and could not be brought back ({error}); killed"));
                }
                Err(_) => {} // it has ended
            }
        }
    }
    lines
}
