//! The guard as a separate executable.
//!
//! The guard locks all of its memory, and its executable is most of that. So `tasuki guard` executes the
//! small `tasuki-guard`, keeping its pid and command line. If that file is missing or from another build,
//! `tasuki` itself runs the guard.

use std::{
    ffi::{CStr, CString, OsStr},
    fs::File,
    io::{self, Read as _, Seek as _, Write as _},
    os::{
        fd::{AsFd as _, AsRawFd as _},
        unix::ffi::OsStringExt as _,
    },
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
};

use nix::{
    sys::prctl,
    unistd::{dup2_stdin, execv},
};
use rustix::fs::{MemfdFlags, memfd_create};

use super::{GuardOptions, run};
use crate::{
    exec::{TRAMPOLINE_COMMAND, trampoline},
    log,
};

/// The executable's file name.
const EXECUTABLE_NAME: &str = "tasuki-guard";
/// Its packaged location, relative to the directory of `tasuki`.
const PACKAGED_DIR: &str = "../lib/tasuki";
/// The process name by which operators and scripts know both guard and node.
const PROCESS_NAME: &CStr = c"tasuki";

/// Runs the guard, in the smaller executable if possible. `tasuki` is the path of the running executable.
pub fn work(options: GuardOptions, tasuki: &Path) -> ExitCode {
    let why = match exec_guard(&options, tasuki) {
        Ok(never) => match never {},
        Err(why) => why,
    };
    tracing::warn!("the guard keeps all of {} in memory: {why}", tasuki.display());
    run_guard(options)
}

/// The `main` of `tasuki-guard`: runs the guard with the options that `tasuki` passed, a trampoline or a subreaper.
pub fn main() -> ExitCode {
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let command = args.next();
    if command.as_ref().is_some_and(|arg| arg == TRAMPOLINE_COMMAND) {
        trampoline(args);
    }
    if command.is_some_and(|arg| arg == "--version") {
        println!("{}", build_version());
        return ExitCode::SUCCESS;
    }
    // When `tasuki` executes it, `argv[0]` is `tasuki`.
    let typed = Path::new(&name).file_name() == Some(OsStr::new(EXECUTABLE_NAME));
    let Some(options) = (!typed).then(read_options).and_then(Result::ok) else {
        eprintln!("{EXECUTABLE_NAME} is not meant to be run directly: run `tasuki guard`");
        return ExitCode::from(2);
    };
    let _a_name_only = prctl::set_name(PROCESS_NAME);
    log::without_waiting();
    run_guard(options)
}

fn run_guard(options: GuardOptions) -> ExitCode {
    run(options).unwrap_or_else(|error| {
        eprintln!("{error}");
        ExitCode::FAILURE
    })
}

/// The version string, which is equal only within one build.
fn build_version() -> String {
    format!("{EXECUTABLE_NAME} {} ({})", env!("CARGO_PKG_VERSION"), env!("TASUKI_SOURCES"))
}

/// Runs an executable to check that it is the `tasuki-guard` of this build.
pub(crate) fn check_build(path: &Path, file: &File) -> Result<(), String> {
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    // Also detects an executable that cannot run, while the fallback is still possible.
    let output =
        Command::new(path_of(file)).arg("--version").stdin(Stdio::null()).output().map_err(failed)?;
    let output = String::from_utf8_lossy(&output.stdout);
    let output = output.lines().next().unwrap_or_default();
    if output != build_version() {
        return Err(format!(
            "{} says {output:?}, and not {:?}; install both",
            path.display(),
            build_version()
        ));
    }
    Ok(())
}

/// The file that was checked is then the one that runs, even during an upgrade.
pub(crate) fn path_of(executable: &File) -> String {
    format!("/proc/self/fd/{}", executable.as_raw_fd())
}

/// Executes `tasuki-guard`. Returns only on failure.
fn exec_guard(options: &GuardOptions, tasuki: &Path) -> Result<!, String> {
    let (path, file) = find_executable(tasuki)?;
    check_build(&path, &file)?;
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    let args: Result<Vec<CString>, _> = std::env::args_os().map(|arg| CString::new(arg.into_vec())).collect();
    let (args, program) =
        (args.map_err(|e| e.to_string())?, CString::new(path_of(&file)).map_err(|e| e.to_string())?);
    let before = io::stdin().as_fd().try_clone_to_owned().map_err(failed)?;
    dup2_stdin(write_options(options).map_err(failed)?).map_err(|error| failed(error.into()))?;
    let Err(error) = execv(&program, &args);
    let _it_is_not_read = dup2_stdin(before);
    Err(failed(error.into()))
}

pub(crate) fn find_executable(tasuki: &Path) -> Result<(PathBuf, File), String> {
    let dir = tasuki.parent().unwrap_or(Path::new("/"));
    for path in [dir.join(EXECUTABLE_NAME), dir.join(PACKAGED_DIR).join(EXECUTABLE_NAME)] {
        match File::open(&path) {
            Ok(file) => return Ok((path, file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(format!("{}: {error}", path.display())),
        }
    }
    Err(format!("there is no {EXECUTABLE_NAME} beside it; install both"))
}

/// A memfd with the options, as standard input for the next executable.
fn write_options(options: &GuardOptions) -> io::Result<File> {
    let mut file = File::from(memfd_create("options", MemfdFlags::CLOEXEC)?);
    file.write_all(&serde_json::to_vec(options)?)?;
    file.rewind()?;
    Ok(file)
}

fn read_options() -> io::Result<GuardOptions> {
    let mut text = Vec::new();
    io::stdin().lock().read_to_end(&mut text)?;
    dup2_stdin(File::open("/dev/null")?)?;
    Ok(serde_json::from_slice(&text)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::{ffi::OsString, fs, os::unix::fs::symlink, time::Duration};

    use super::*;
    use crate::guard::{ConfinementChoice, PowerPolicy, WatchdogOptions};

    fn options() -> GuardOptions {
        GuardOptions {
            data_dir: "/var/lib/tasuki".into(),
            run_dir: "/run/tasuki".into(),
            node_command: vec!["/usr/bin/tasuki".into(), "node".into(), OsString::from_vec(vec![b'/', 0xff])],
            power: PowerPolicy::System,
            watchdog: Some(WatchdogOptions {
                device: "/dev/watchdog".into(),
                timeout: Duration::from_secs(2),
            }),
            lease: Duration::from_millis(800),
            guard_budget: Duration::from_micros(200_500),
            confinement: ConfinementChoice::Marked,
        }
    }

    #[test]
    fn the_options_arrive_as_they_were_given() {
        let mut text = Vec::new();
        write_options(&options()).unwrap().read_to_end(&mut text).unwrap();
        let arrived: GuardOptions = serde_json::from_slice(&text).unwrap();
        assert_eq!(format!("{arrived:?}"), format!("{:?}", options()));
    }

    /// None of these files is executed in place of the test.
    #[test]
    fn a_program_that_is_missing_or_of_another_build_is_left_alone_with_the_reason() {
        let dir = tempfile::tempdir().unwrap();
        let (programs, packaged) = (dir.path().join("bin"), dir.path().join("lib/tasuki"));
        fs::create_dir_all(&programs).unwrap();
        fs::create_dir_all(&packaged).unwrap();
        let why = || exec_guard(&options(), &programs.join("tasuki")).unwrap_err();
        assert_eq!(why(), "there is no tasuki-guard beside it; install both");

        symlink("/bin/echo", packaged.join(EXECUTABLE_NAME)).unwrap();
        let error = why();
        assert!(error.contains("lib/tasuki/tasuki-guard says \""), "{error}");
        assert!(error.ends_with(&format!("and not {:?}; install both", build_version())), "{error}");

        fs::write(programs.join(EXECUTABLE_NAME), "no program").unwrap();
        let error = why();
        assert!(
            error.contains("bin/tasuki-guard: Permission denied"),
            "the one beside it comes first: {error}"
        );
    }
}
