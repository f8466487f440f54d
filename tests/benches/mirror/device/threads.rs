//! Gives one disk the backend `threads`, as on a system that forbids io_uring.

use std::{
    fs, io,
    process::{Command, Stdio},
};

use tasuki_tests::hosts::await_true;

/// A thread tries io_uring only once, so a disk that `open` opens and writes to keeps that backend. `pids` are the
/// mirror processes.
pub fn without_io_uring<T>(pids: [i32; 2], open: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let log = tempfile::NamedTempFile::new()?;
    let mut command = Command::new("strace");
    command
        .args(["-f", "--trace=io_uring_setup", "--inject=io_uring_setup:error=EPERM", "-o"])
        .arg(log.path());
    let mut strace = command.args(pids.map(|pid| format!("--attach={pid}"))).stderr(Stdio::null()).spawn()?;
    let status = format!("/proc/{}/status", pids[1]);
    let is_attached = || Ok(!fs::read_to_string(&status)?.contains("TracerPid:\t0"));
    let opened = await_true("strace", is_attached).and_then(|()| open());
    strace.kill()?;
    strace.wait()?;
    match fs::read_to_string(log.path())?.matches("INJECTED").count() {
        0 | 1 => opened.and(Err(io::Error::other("strace has not denied io_uring to both replicas"))),
        _ => opened,
    }
}
