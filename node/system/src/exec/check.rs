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
    ExecError, Launcher, reason,
    spawn::{Run, RunScope, SpawnedChild, describe},
    wait_for_end,
};
use crate::{
    process::{ProcessId, stat},
    running_timeout::within,
    sanitise::harmless,
};

/// Maximum bytes of output that are kept.
const KEPT: usize = 4096;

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
    pub(super) async fn run_look(&self, look: CheckProgram<'_>) -> Result<CheckOutput, ExecError> {
        run_check(look, self.layout.data_dir(), ()).await
    }
}

/// Runs a program to completion. Without a directory of its own, a relative path is resolved from `base`.
/// `place` is dropped once the program has exited, which in uninterruptible I/O can be long after its
/// timeout.
///
/// # Errors
/// If it could not be run, timed out, or was killed by a signal.
pub async fn run_check(
    look: CheckProgram<'_>,
    base: &Path,
    place: impl Send + 'static,
) -> Result<CheckOutput, ExecError> {
    run(look, base, place, &mut OutputBuffer::up_to(KEPT)).await
}

/// Runs a program to its end; its exit code, and the first `most` bytes of what it printed.
///
/// # Errors
/// When it could not be run, took too long, or was killed by a signal.
pub async fn read_all(look: CheckProgram<'_>, base: &Path, most: usize) -> Result<(i32, String), ExecError> {
    let mut printed = OutputBuffer::up_to(most);
    let seen = run(look, base, (), &mut printed).await?;
    Ok((seen.code, String::from_utf8_lossy(&printed.bytes).into_owned()))
}

async fn run(
    look: CheckProgram<'_>,
    base: &Path,
    place: impl Send + 'static,
    printed: &mut OutputBuffer,
) -> Result<CheckOutput, ExecError> {
    let order = OwnedCommand {
        command: look.command.to_vec(),
        user: look.user.map(str::to_owned),
        base: look.directory.unwrap_or(base).to_owned(),
        directory: look.directory.map(Path::to_owned),
        nice: look.nice,
        environment: look.environment.clone(),
    };
    let what = order.run().masked_command_line();
    if let Some(ended) = within(look.limit, to_its_end(order, place, &what, printed)).await {
        return ended;
    }
    let line = first_line(printed);
    let said = if line.is_empty() { String::new() } else { format!("; it printed: {line}") };
    Err(ExecError::Timeout { what: format!("{what}{said}"), limit: look.limit })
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

/// A spawned program. The field order matters: `leash` must be dropped first.
struct GuardedChild {
    leash: KillOnDrop,
    begun: SpawnedChild,
}

impl OwnedCommand {
    fn run(&self) -> Run<'_> {
        Run {
            command: &self.command,
            base: &self.base,
            directory: self.directory.as_deref(),
            user: self.user.as_deref(),
            environment: self.environment.clone(),
            place: RunScope::WithNode { nice: self.nice },
            leaves: false,
            open_files: None,
        }
    }

    /// Spawns off the runtime's threads, which renew the lease: checks are frequent, and finding a program
    /// can block on a disk.
    async fn begin_elsewhere(
        self,
        place: impl Send + 'static,
        what: &str,
        output: File,
    ) -> Result<GuardedChild, ExecError> {
        let gone =
            |_| ExecError::io(what)(io::Error::other("the thread that starts check programs has ended"));
        let found = spawn_blocking(move || self.run().find_program().map(|program| (self, program, place)));
        let (order, program, place) = found.await.map_err(|_| gone(()))??;
        let (tell, begun) = oneshot::channel();
        let runtime = Handle::current();
        let work: Work = Box::new(move || {
            let _inside = runtime.enter();
            let begun = order.run().begin_as(&program, output);
            if let Some(process) = begun.as_ref().ok().and_then(|begun| begun.id?.open()) {
                tokio::spawn(async move {
                    let _either_way_it_is_over = wait_for_end(process).await;
                    drop(place);
                });
            }
            let leashed = begun.map(|begun| GuardedChild { leash: KillOnDrop(begun.id), begun });
            let _unwanted_it_is_dropped_and_so_killed = tell.send(leashed);
        });
        starter().and_then(|starter| starter.send(work).ok()).ok_or_else(|| gone(()))?;
        begun.await.map_err(|_| gone(()))?
    }
}

/// A job for the spawning thread.
type Work = Box<dyn FnOnce() + Send>;

/// The thread that spawns check programs. It never ends, because the parent-death signal follows the spawning
/// thread. `None` if it could not be started.
fn starter() -> Option<&'static mpsc::Sender<Work>> {
    static STARTER: OnceLock<Option<mpsc::Sender<Work>>> = OnceLock::new();
    let start = || {
        let (give, work) = mpsc::channel::<Work>();
        let thread = std::thread::Builder::new().name("looks".to_owned());
        thread.spawn(move || work.iter().for_each(|work| work())).ok().map(|_| give)
    };
    STARTER.get_or_init(start).as_ref()
}

async fn to_its_end(
    order: OwnedCommand,
    place: impl Send + 'static,
    what: &str,
    printed: &mut OutputBuffer,
) -> Result<CheckOutput, ExecError> {
    let failed = || ExecError::io(what);
    let (output, writer) = io::pipe().map_err(failed())?;
    let mut output = pipe::Receiver::from_owned_fd(OwnedFd::from(output)).map_err(failed())?;
    let begun = order.begin_elsewhere(place, what, File::from(OwnedFd::from(writer))).await?;
    let id = begun.begun.id;
    let mut child = None; // declared before the leash, so dropped after it
    let GuardedChild { leash, begun } = begun;
    let child = child.insert(begun.executed().await?.child);
    if let Some(process) = id.and_then(|id| id.open()) {
        tokio::select! {
            ended = wait_for_end(process) => ended.map_err(failed())?,
            // EOF on the output does not mean that the program has exited.
            never = drain(&mut output, printed) => match never {},
        }
    }
    take_waiting(&output, printed);
    drop(leash);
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
async fn drain(output: &mut pipe::Receiver, printed: &mut OutputBuffer) -> std::convert::Infallible {
    let mut buffer = [0; 1024];
    loop {
        match output.read(&mut buffer).await {
            Ok(length @ 1..) => printed.keep(&buffer[..length]),
            Ok(0) | Err(_) => std::future::pending().await,
        }
    }
}

/// Reads the remaining output directly from the pipe: the runtime may report the exit before it reports the
/// last output as readable.
fn take_waiting(output: &pipe::Receiver, printed: &mut OutputBuffer) {
    let mut buffer = [0; KEPT];
    while printed.bytes.len() < printed.most
        && let Ok(length @ 1..) = rustix::io::read(output, &mut buffer)
    {
        printed.keep(&buffer[..length]);
    }
}

/// Captured output, up to `most` bytes.
struct OutputBuffer {
    bytes: Vec<u8>,
    most: usize,
}

impl OutputBuffer {
    fn up_to(most: usize) -> Self {
        Self { bytes: Vec::new(), most }
    }

    fn keep(&mut self, bytes: &[u8]) {
        let room = self.most.saturating_sub(self.bytes.len());
        self.bytes.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }
}

fn first_line(printed: &OutputBuffer) -> String {
    let text = harmless(&String::from_utf8_lossy(&printed.bytes), false);
    let first = || text.lines().map(str::trim).find(|line| !line.is_empty());
    reason(&text).or_else(first).unwrap_or_default().to_owned()
}
