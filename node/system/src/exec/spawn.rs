//! Spawns one command through the trampoline.

use std::{
    collections::BTreeMap,
    fs, io,
    os::{
        fd::OwnedFd,
        unix::{
            fs::{MetadataExt, PermissionsExt},
            process::ExitStatusExt,
        },
    },
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    sync::OnceLock,
};

use nix::sys::signal::Signal;
use tasuki_core::config::without_secrets;
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    process::{Child, Command},
};

use super::{ExecError, TRAMPOLINE_COMMAND, subreaper::EXECUTED};
use crate::{
    confinement::{Cell, Part},
    guard::{
        guard_pid,
        program::{check_build, find_executable, path_of},
        subreaper_executable,
    },
    process::ProcessId,
};

/// The search path if `PATH` is not set.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// This process's own executable, even while an upgrade replaces the file.
const OWN_EXECUTABLE: &str = "/proc/self/exe";

static SMALL_EXECUTABLE: OnceLock<fs::File> = OnceLock::new();

/// Makes `tasuki-guard` the trampoline of later commands. It starts in a third of the time that `tasuki` needs.
///
/// # Errors
/// If it is missing, of another build, or not the file that the guard runs. This executable then remains the trampoline.
pub fn use_small_trampoline() -> Result<(), String> {
    let (path, file) = find_executable(&std::env::current_exe().map_err(|error| error.to_string())?)?;
    // Only the guard keeps the file in memory while its disk hangs, and makes the kernel refuse to overwrite it.
    let inode = |file: io::Result<fs::Metadata>| file.ok().map(|file| (file.dev(), file.ino()));
    let running = guard_pid().and_then(|pid| inode(fs::metadata(format!("/proc/{pid}/exe"))));
    if running.is_none() || running != inode(file.metadata()) {
        return Err("the guard does not run the installed tasuki-guard".to_owned());
    }
    check_build(&path, &file)?;
    SMALL_EXECUTABLE.get_or_init(|| file);
    Ok(())
}

fn trampoline_for(program: &Path) -> String {
    // The trampoline resolves the program's path, so `/proc/self/exe` is its own executable.
    let small = SMALL_EXECUTABLE.get().filter(|_| program != OWN_EXECUTABLE);
    small.map_or_else(|| OWN_EXECUTABLE.to_owned(), path_of)
}

/// One command, ready to run.
#[derive(Debug)]
pub(super) struct Run<'a> {
    pub(super) command: &'a [String],
    /// Relative program paths are resolved from here.
    pub(super) base: &'a Path,
    pub(super) directory: Option<&'a Path>,
    pub(super) user: Option<&'a str>,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) scope: RunScope<'a>,
    /// The command exits by itself, and the processes that it leaves belong to its resource.
    pub(super) leaves_processes: bool,
    /// The limit on open files per process. By default, Tasuki's own.
    pub(super) open_files: Option<u32>,
}

/// Where a command runs.
#[derive(Clone, Copy, Debug)]
pub(super) enum RunScope<'a> {
    /// In its resource's cell, where it outlives the node.
    Cell(&'a Cell),
    /// As a child that dies with the node.
    WithNode { nice: i8 },
}

/// A program that runs.
#[derive(Debug)]
pub(super) struct RunningChild {
    pub(super) child: Child,
    /// The command's process, if `child` is its subreaper.
    pub(super) command: Option<ProcessId>,
    report: pipe::Receiver,
}

/// A spawned process that may still be the trampoline.
#[derive(Debug)]
pub(super) struct SpawnedChild {
    pub(super) child: Child,
    pub(super) id: Option<ProcessId>,
    report: pipe::Receiver,
    what: String,
}

impl Run<'_> {
    /// The command line for messages, with passwords masked.
    pub(super) fn masked_command_line(&self) -> String {
        without_secrets(self.command.iter().map(String::as_str))
    }

    /// Spawns `program`.
    pub(super) fn spawn_program(&self, program: &Path, output: fs::File) -> Result<SpawnedChild, ExecError> {
        let what = self.masked_command_line();
        let failed = |source| ExecError::Io { what: what.clone(), source };
        if let RunScope::Cell(cell) = self.scope {
            cell.prepare().map_err(failed)?;
        }
        let (report, report_writer) = io::pipe().map_err(failed)?;

        let mut command = Command::new(trampoline_for(program));
        command.arg0("tasuki").arg(TRAMPOLINE_COMMAND);
        command.arg("--parent").arg(std::process::id().to_string());
        match self.scope {
            RunScope::Cell(cell) => {
                if let Some(cgroup) = cell.cgroup() {
                    command.arg("--cgroup").arg(cgroup);
                    if cell.part == Part::Main {
                        command.arg("--subreaper").arg(subreaper_executable());
                    }
                }
                if self.leaves_processes {
                    command.arg("--left").arg("kept");
                }
            }
            RunScope::WithNode { nice } => {
                command.arg("--nice").arg(nice.to_string()).arg("--end").arg("with-node");
            }
        }
        if let Some(user) = self.user {
            command.arg("--user").arg(user);
        }
        if let Some(files) = self.open_files {
            command.arg("--open-files").arg(files.to_string());
        }
        command.arg("--dir").arg(self.directory.unwrap_or(Path::new("/")));
        command.arg("--").arg(program).args(self.command.iter().skip(1));
        command.env_clear().envs(self.whole_environment());
        if let RunScope::Cell(cell) = self.scope {
            let (mark, value) = cell.mark();
            command.env(mark, value);
        }
        command.stdin(report_writer);
        command.stdout(output.try_clone().map_err(failed)?).stderr(Stdio::from(output));

        let child = command.spawn().map_err(failed)?;
        let id = child.id().and_then(|pid| i32::try_from(pid).ok()).and_then(ProcessId::of);
        let report = pipe::Receiver::from_owned_fd(OwnedFd::from(report)).map_err(failed)?;
        Ok(SpawnedChild { child, id, report, what })
    }

    pub(super) fn whole_environment(&self) -> BTreeMap<String, String> {
        let mut environment = self.environment.clone();
        environment.insert("PATH".to_owned(), self.search_path());
        add_machine_variables(&mut environment);
        environment
    }

    fn search_path(&self) -> String {
        let given = self.environment.get("PATH").cloned();
        given.or_else(|| std::env::var("PATH").ok()).unwrap_or_else(|| DEFAULT_PATH.to_owned())
    }

    /// Resolves the program's path. May block on a disk.
    pub(super) fn find_program(&self) -> Result<PathBuf, ExecError> {
        let name = Path::new(self.command.first().map_or("", String::as_str));
        if name.components().count() == 1 && name.is_relative() && !name.starts_with(".") {
            let path = self.search_path();
            let found = path.split(':').map(|dir| Path::new(dir).join(name)).find(|p| is_executable(p));
            return found.ok_or_else(|| ExecError::Missing { path: name.into() });
        }
        let path = self.base.join(name);
        if is_executable(&path) {
            Ok(path)
        } else if path.exists() {
            Err(ExecError::NotExecutable { path })
        } else {
            Err(ExecError::Missing { path })
        }
    }
}

impl SpawnedChild {
    /// Waits until the trampoline has executed the program.
    pub(super) async fn wait_for_exec(mut self) -> Result<RunningChild, ExecError> {
        let mut first = [0];
        let read = self.report.read(&mut first).await.map_err(ExecError::io(self.what.clone()))?;
        if read == 0 {
            return Ok(RunningChild { child: self.child, command: None, report: self.report });
        }
        if first == [EXECUTED] {
            let pid = self.report.read_i32().await.map_err(ExecError::io(self.what.clone()))?;
            let start_time = self.report.read_u64().await.map_err(ExecError::io(self.what))?;
            let command = Some(ProcessId { pid, start_time });
            return Ok(RunningChild { child: self.child, command, report: self.report });
        }
        let mut why = first.to_vec();
        self.report.read_to_end(&mut why).await.map_err(ExecError::io(self.what.clone()))?;
        let _its_exit_code_says_less = self.child.wait().await;
        let why = String::from_utf8_lossy(&why).into_owned();
        Err(ExecError::NotExecuted { what: self.what, why })
    }
}

impl RunningChild {
    /// Waits for the command's exit. After an error it may still run.
    pub(super) async fn wait(self) -> io::Result<ExitStatus> {
        let Self { mut child, command, mut report } = self;
        if command.is_none() {
            return child.wait().await;
        }
        tokio::spawn(async move { child.wait().await });
        let status = report.read_i32().await.map_err(|_| io::Error::other("its subreaper was killed"))?;
        Ok(ExitStatus::from_raw(status))
    }
}

/// Adds the variables about the machine, unless they are set: the installation prefix (Tasuki's programs are in
/// `$CLP_PATH/bin`) and the kernel version.
pub fn add_machine_variables(environment: &mut BTreeMap<String, String>) {
    static MACHINE: OnceLock<[(&str, Option<String>); 2]> = OnceLock::new();
    let known = MACHINE.get_or_init(|| {
        let program = std::env::current_exe().ok();
        let installed = program.as_deref().and_then(|program| program.parent()?.parent()?.to_str());
        let version = fs::read_to_string("/proc/sys/kernel/osrelease").ok();
        let version = version.map(|version| version.trim().to_owned());
        [("CLP_PATH", installed.map(str::to_owned)), ("CLP_OSVER", version)]
    });
    for (name, value) in known.iter().filter_map(|(name, value)| Some((*name, value.as_ref()?))) {
        environment.entry(name.to_owned()).or_insert_with(|| value.clone());
    }
}

fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// `exit code 1`, `killed by SIGKILL`.
pub(super) fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(number)) => match Signal::try_from(number) {
            Ok(signal) => format!("killed by {signal}"),
            Err(_) => format!("killed by signal {number}"),
        },
        (None, None) => status.to_string(),
    }
}
