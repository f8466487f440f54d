//! Runs check programs, for monitors and a resource's `check`. They belong to no resource and die with the
//! process that started them. Their process group is killed when they exit, time out or are cancelled.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::{fd::OwnedFd, unix::process::ExitStatusExt},
    path::{Path, PathBuf},
    sync::{OnceLock, mpsc},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{io::AsyncReadExt, net::unix::pipe, runtime::Handle, sync::oneshot, task::spawn_blocking};

use super::{
    ExecError, Launcher,
    exit_watch::wait_for_exit,
    reason,
    secrets::ProgramSecrets,
    spawn::{Run, RunScope, SpawnedChild, describe},
};
use crate::{
    captured::CapturedOutput,
    process::{ProcessId, stat},
    running_timeout::within,
};

/// Maximum bytes of output that are kept.
const MAX_OUTPUT_BYTES: usize = 4096;

/// A check program to run.
#[derive(Clone, Copy, Debug)]
pub struct CheckProgram<'a> {
    /// Program and arguments.
    pub command: &'a [String],
    /// The user to run as. By default, Tasuki's own.
    pub user: Option<&'a str>,
    /// Working directory.
    pub directory: Option<&'a Path>,
    pub nice: i8,
    pub limit: Duration,
    pub environment: &'a BTreeMap<String, String>,
}

/// The result of a check program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckOutput {
    /// The program's exit code.
    pub code: i32,
    /// The line that it marked as its reason, or else its first line of output.
    pub first_line: String,
}

impl Launcher {
    /// Runs a program to its end.
    pub(super) async fn run_check_program(&self, check: CheckProgram<'_>) -> Result<CheckOutput, ExecError> {
        run_check(check, self.layout.data_dir(), ()).await
    }
}

/// Runs a program to completion. Without a directory of its own, a relative path is resolved from `base`.
/// `permit` is dropped once the program has exited, which in uninterruptible I/O can be long after its
/// timeout.
///
/// # Errors
/// If it could not be run, timed out, or was killed by a signal.
pub async fn run_check(
    check: CheckProgram<'_>,
    base: &Path,
    permit: impl Send + 'static,
) -> Result<CheckOutput, ExecError> {
    run(check, base, permit, &mut OutputBuffer::with_limit(MAX_OUTPUT_BYTES)).await
}

/// Runs a program to its end; its exit code, and the first `most` bytes of what it printed, with its secrets
/// masked.
///
/// # Errors
/// When it could not be run, took too long, or was killed by a signal.
pub async fn read_all(check: CheckProgram<'_>, base: &Path, most: usize) -> Result<(i32, String), ExecError> {
    read_all_with_permit(check, base, most, ()).await
}

/// Like [`read_all`], with a `permit` as for [`run_check`].
///
/// # Errors
/// When it could not be run, took too long, or was killed by a signal.
pub async fn read_all_with_permit(
    check: CheckProgram<'_>,
    base: &Path,
    most: usize,
    permit: impl Send + 'static,
) -> Result<(i32, String), ExecError> {
    let mut printed = OutputBuffer::with_limit(most);
    let seen = run(check, base, permit, &mut printed).await?;
    Ok((seen.code, printed.masked()))
}

async fn run(
    check: CheckProgram<'_>,
    base: &Path,
    permit: impl Send + 'static,
    printed: &mut OutputBuffer,
) -> Result<CheckOutput, ExecError> {
    let command = OwnedCommand {
        command: check.command.to_vec(),
        user: check.user.map(str::to_owned),
        base: check.directory.unwrap_or(base).to_owned(),
        directory: check.directory.map(Path::to_owned),
        nice: check.nice,
        environment: check.environment.clone(),
    };
    let what = command.as_run().masked_command_line();
    if let Some(ended) = within(check.limit, run_to_completion(command, permit, &what, printed)).await {
        return ended;
    }
    let line = first_line(printed);
    // `what` is the subject of the error's sentence, so the output goes in parentheses.
    let what = if line.is_empty() { what } else { format!("{what} (it printed: {line})") };
    Err(ExecError::Timeout { what, limit: check.limit })
}

/// Kills a program and its process group on drop. Must be dropped before the child is reaped, after which its
/// pid may be reused.
struct KillOnDrop(Option<ProcessId>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let there = |id: &ProcessId| stat(id.pid).is_some_and(|stat| stat.id == *id);
        let Some(leader) = self.0.filter(there) else { return };
        if let Some(group) = Pid::from_raw(leader.pid) {
            let _nothing_of_it_is_left = kill_process_group(group, Signal::KILL);
        }
        leader.signal(Signal::KILL); // before it has a group of its own
    }
}

/// An owned copy of the command, for the spawning thread.
struct OwnedCommand {
    command: Vec<String>,
    user: Option<String>,
    base: PathBuf,
    directory: Option<PathBuf>,
    nice: i8,
    environment: BTreeMap<String, String>,
}

/// A spawned program. The field order matters: `kill_on_drop` must be dropped first.
struct GuardedChild {
    kill_on_drop: KillOnDrop,
    spawned: SpawnedChild,
}

impl OwnedCommand {
    fn as_run(&self) -> Run<'_> {
        Run {
            command: &self.command,
            base: &self.base,
            directory: self.directory.as_deref(),
            user: self.user.as_deref(),
            environment: self.environment.clone(),
            scope: RunScope::WithNode { nice: self.nice },
            leaves_processes: false,
            open_files: None,
        }
    }

    /// Spawns off the runtime's threads, which renew the lease: checks are frequent, and finding a program
    /// can block on a disk.
    async fn spawn_off_runtime(
        self,
        permit: impl Send + 'static,
        what: &str,
        output: File,
    ) -> Result<(GuardedChild, ProgramSecrets), ExecError> {
        let gone =
            |_| ExecError::io(what)(io::Error::other("the thread that starts check programs has ended"));
        let found = spawn_blocking(move || {
            let secrets = ProgramSecrets::read(&self.command, &self.environment);
            self.as_run().find_program().map(|program| (self, program, secrets, permit))
        });
        let (command, program, secrets, permit) = found.await.map_err(|_| gone(()))??;
        let (tx, begun) = oneshot::channel();
        let runtime = Handle::current();
        let work: Work = Box::new(move || {
            let _inside = runtime.enter();
            let begun = command.as_run().spawn_program(&program, output);
            if let Some(process) = begun.as_ref().ok().and_then(|begun| begun.id) {
                tokio::spawn(async move {
                    wait_for_exit(process).await;
                    drop(permit);
                });
            }
            let guarded =
                begun.map(|begun| GuardedChild { kill_on_drop: KillOnDrop(begun.id), spawned: begun });
            let _unwanted_it_is_dropped_and_so_killed = tx.send(guarded);
        });
        spawner().and_then(|starter| starter.send(work).ok()).ok_or_else(|| gone(()))?;
        Ok((begun.await.map_err(|_| gone(()))??, secrets))
    }
}

/// A job for the spawning thread.
type Work = Box<dyn FnOnce() + Send>;

/// The thread that spawns check programs. It never ends, because the parent-death signal follows the spawning
/// thread. `None` if it could not be started.
fn spawner() -> Option<&'static mpsc::Sender<Work>> {
    static STARTER: OnceLock<Option<mpsc::Sender<Work>>> = OnceLock::new();
    let start = || {
        let (give, work) = mpsc::channel::<Work>();
        let thread = std::thread::Builder::new().name("looks".to_owned());
        thread.spawn(move || work.iter().for_each(|work| work())).ok().map(|_| give)
    };
    STARTER.get_or_init(start).as_ref()
}

async fn run_to_completion(
    command: OwnedCommand,
    permit: impl Send + 'static,
    what: &str,
    printed: &mut OutputBuffer,
) -> Result<CheckOutput, ExecError> {
    let failed = || ExecError::io(what);
    let (output, writer) = io::pipe().map_err(failed())?;
    let mut output = pipe::Receiver::from_owned_fd(OwnedFd::from(output)).map_err(failed())?;
    let (begun, secrets) = command.spawn_off_runtime(permit, what, File::from(OwnedFd::from(writer))).await?;
    printed.secrets = secrets;
    let id = begun.spawned.id;
    let mut child = None; // declared before the leash, so dropped after it
    let GuardedChild { kill_on_drop, spawned: begun } = begun;
    let child = child.insert(begun.wait_for_exec().await?.child);
    if let Some(process) = id {
        tokio::select! {
            () = wait_for_exit(process) => {}
            // EOF on the output does not mean that the program has exited.
            never = drain(&mut output, printed) => match never {},
        }
    }
    read_remaining(&output, printed);
    drop(kill_on_drop);
    let status = child.wait().await.map_err(failed())?;
    match status.code() {
        Some(code) => Ok(CheckOutput { code, first_line: first_line(printed) }),
        None => {
            let line = first_line(printed);
            let output = if line.is_empty() { line } else { format!("; it printed: {line}") };
            debug_assert!(status.signal().is_some());
            Err(ExecError::Failed { what: what.to_owned(), how: describe(status), code: None, output })
        }
    }
}

/// Reads for ever, so that the program never blocks on a full pipe.
async fn drain(output: &mut pipe::Receiver, printed: &mut OutputBuffer) -> ! {
    let mut buffer = [0; 1024];
    loop {
        match output.read(&mut buffer).await {
            Ok(length @ 1..) => printed.output.append(&buffer[..length]),
            Ok(0) | Err(_) => std::future::pending().await,
        }
    }
}

/// Reads the remaining output directly from the pipe: the runtime may report the exit before it reports the
/// last output as readable.
fn read_remaining(output: &pipe::Receiver, printed: &mut OutputBuffer) {
    let mut buffer = [0; MAX_OUTPUT_BYTES];
    while !printed.output.is_cut()
        && let Ok(length @ 1..) = rustix::io::read(output, &mut buffer)
    {
        printed.output.append(&buffer[..length]);
    }
}

/// Captured output, up to `most` bytes.
struct OutputBuffer {
    output: CapturedOutput,
    secrets: ProgramSecrets,
}

impl OutputBuffer {
    fn with_limit(most: usize) -> Self {
        Self { output: CapturedOutput::head(most), secrets: ProgramSecrets::default() }
    }

    fn masked(&self) -> String {
        self.secrets.mask(&self.output)
    }
}

fn first_line(printed: &OutputBuffer) -> String {
    let text = printed.masked();
    let first = || text.lines().map(str::trim).find(|line| !line.is_empty());
    reason(&text).or_else(first).unwrap_or_default().to_owned()
}
