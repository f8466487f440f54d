//! A command that must not outlive the process that started it: this binary run once more, which asks the kernel for
//! that and turns into the command. So nothing has to run between fork and exec.

use std::{ffi::OsString, io, os::unix::process::CommandExt, process::Command, process::ExitCode};

use nix::{
    sys::{
        prctl::set_pdeathsig,
        signal::{SigSet, Signal},
    },
    unistd::getppid,
};

/// The hidden command of the binary that calls [`become_held`]; behind it the number of the process that starts it, and
/// the command.
pub const HELD_COMMAND: &str = "__held";

/// Becomes the command that `arguments` name. Returns when it cannot, as a shell would.
#[must_use]
pub fn become_held(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let words: Vec<OsString> = arguments.collect();
    let [parent, program, arguments @ ..] = words.as_slice() else { return ExitCode::from(2) };
    // The supervisor of a job blocks all signals, and the mask is inherited.
    let asked = set_pdeathsig(Signal::SIGKILL).and_then(|()| SigSet::empty().thread_set_mask());
    // It may have ended before that was asked.
    if asked.is_err() || parent.to_str() != Some(&getppid().to_string()) {
        return ExitCode::FAILURE;
    }
    let error = Command::new(program).args(arguments).exec();
    eprintln!("{}: {error}", program.display());
    ExitCode::from(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}
