//! Runs a command that must not outlive its parent. This executable, run again, sets the parent-death signal
//! and executes the command, so no code runs between fork and exec.

use std::{ffi::OsString, io, os::unix::process::CommandExt, process::Command, process::ExitCode};

use nix::{
    sys::{
        prctl::set_pdeathsig,
        signal::{SigSet, Signal},
    },
    unistd::getppid,
};

/// The hidden subcommand that calls [`exec_tethered`]. Its arguments are the parent's pid and the command.
pub const HELD_COMMAND: &str = "__held";

/// Executes the command that `arguments` name. On failure, returns the exit code that a shell would.
pub fn exec_tethered(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let args: Vec<OsString> = arguments.collect();
    let [parent, program, arguments @ ..] = args.as_slice() else { return ExitCode::from(2) };
    // The supervisor of a job blocks all signals, and the mask is inherited.
    let asked = set_pdeathsig(Signal::SIGKILL).and_then(|()| SigSet::empty().thread_set_mask());
    // The parent may have exited before the signal was set.
    if asked.is_err() || parent.to_str() != Some(&getppid().to_string()) {
        return ExitCode::FAILURE;
    }
    let error = Command::new(program).args(arguments).exec();
    eprintln!("{}: {error}", program.display());
    ExitCode::from(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}

// Former names.
#[doc(hidden)]
pub use self::exec_tethered as become_held;
