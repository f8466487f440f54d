//! The parent of a start command. As a child subreaper it inherits the command's orphans, so the kernel keeps track of
//! the resource's descendants whatever they change about themselves (R47).
//!
//! It stays outside the resource's cgroup, so it survives the kill of that cgroup, and it exits after its last child.
//! It writes [`EXECUTED`], the command's pid and start time, and later its wait status to the report pipe, big-endian.

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::{fd::OwnedFd, unix::process::CommandExt as _},
    path::Path,
    process::{Command, Stdio},
};

use nix::{
    sys::{
        prctl::{set_child_subreaper, set_name, set_pdeathsig},
        signal::SigSet,
    },
    unistd::{ForkResult, fork, getpid, setsid},
};
use rustix::{
    io::Errno,
    process::{WaitOptions, wait},
};

use super::TRAMPOLINE_COMMAND;
use crate::process::ProcessId;

pub(super) const EXECUTED: u8 = b'+';
/// The trampoline's option that calls [`reap`]. A node may pass it to the executable of an older guard.
pub(super) const REAP_OPTION: &str = "--reap";

/// Forks. The child returns with its parent and a report pipe of its own. The parent executes `program`, which frees
/// its memory, and keeps `pgrep -f` from taking it for the command.
#[allow(unsafe_code)] // fork has no safe wrapper
pub(super) fn fork_under_subreaper(program: &Path, report: &mut File) -> io::Result<ProcessId> {
    setsid()?;
    set_child_subreaper(true)?;
    let subreaper = ProcessId::of(getpid().as_raw()).ok_or(io::ErrorKind::NotFound)?;
    let (mut reader, writer) = io::pipe()?;
    // A script may signal its process group at once. The child unblocks them again.
    SigSet::all().thread_block()?;
    // SAFETY: this process has only the thread that runs here, so no lock can be held by another one.
    let ForkResult::Parent { child } = unsafe { fork() }? else {
        *report = File::from(OwnedFd::from(writer));
        return Ok(subreaper);
    };
    drop(writer);
    let mut error = Vec::new();
    if reader.read_to_end(&mut error)? > 0 {
        let _its_report_says_more = wait(WaitOptions::empty());
        let _the_node_may_be_gone = report.write_all(&error);
        std::process::exit(127);
    }
    // The command is in its cgroup now, and may outlive the node.
    set_pdeathsig(None)?;
    let ProcessId { pid, start_time } = ProcessId::of(child.as_raw()).ok_or(io::ErrorKind::NotFound)?;
    let _the_node_may_be_gone =
        report.write_all(&[&[EXECUTED][..], &pid.to_be_bytes(), &start_time.to_be_bytes()].concat());
    let _it_reaps_in_this_executable_then = Command::new(program)
        .arg0("tasuki-subreaper")
        .args([TRAMPOLINE_COMMAND, REAP_OPTION, &pid.to_string()])
        .env_clear()
        .current_dir("/")
        .stdin(report.try_clone()?)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .exec();
    reap(pid, report)
}

pub(super) fn reap(command: i32, report: &mut File) -> ! {
    let _a_name_only = set_name(c"subreaper");
    let _cannot_fail = SigSet::all().thread_block();
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if pid.as_raw_nonzero().get() == command => {
                let _the_node_may_be_gone = report.write_all(&status.as_raw().to_be_bytes());
            }
            Ok(_) | Err(Errno::INTR) => {}
            Err(_) => std::process::exit(0),
        }
    }
}
