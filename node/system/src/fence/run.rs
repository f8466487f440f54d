//! Runs a fencing device's program. Its output is kept for error messages, and its process group is killed on
//! timeout or cancellation.

use std::{
    collections::BTreeMap,
    env,
    os::unix::{fs::PermissionsExt, process::ExitStatusExt},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process_group};
use tasuki_core::secrets::SecretValues;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
    time::timeout,
};

use super::FenceError;
use crate::captured::CapturedOutput;

/// Searched after `PATH`, because fence agents are system programs.
const SYSTEM_PROGRAM_DIRS: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];
/// Maximum bytes of output that are kept.
const MAX_OUTPUT_BYTES: usize = 4096;
const TAIL_LINES: usize = 5;
/// How long to wait for more output after the program exits: a child may hold the pipe open.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

/// One run of a device's program.
pub(super) struct Run<'a> {
    /// The resolved path.
    pub(super) program: &'a Path,
    pub(super) arguments: &'a [&'a str],
    /// Its standard input.
    pub(super) input: String,
    pub(super) environment: &'a BTreeMap<String, String>,
    /// Values to mask in its output.
    pub(super) secrets: Vec<&'a str>,
    /// The command for error messages, without secrets.
    pub(super) what: String,
}

/// The result of a program that exited by itself.
pub(super) struct ProgramExit {
    pub(super) code: Option<i32>,
    /// For messages: `ended with exit code 1`.
    pub(super) how: String,
    /// Its last output, prefixed with `; `, or empty.
    pub(super) output: String,
}

/// Finds a program by its path, or by name in `PATH` and the system directories.
///
/// # Errors
/// If it is missing or not executable.
pub fn find_program(program: &Path) -> Result<PathBuf, FenceError> {
    let runs = |path: &PathBuf| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    let missing = || FenceError::NoProgram(program.to_owned());
    if program.components().count() > 1 {
        return Some(program.to_owned()).filter(runs).ok_or_else(missing);
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = env::split_paths(&path).chain(SYSTEM_PROGRAM_DIRS.iter().map(PathBuf::from));
    dirs.map(|dir| dir.join(program)).find(runs).ok_or_else(missing)
}

/// Kills the process group of a program that has not been waited for. Dropped before its child.
struct KillOnDrop(Option<Pid>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _nothing_of_it_is_left = kill_process_group(group, Signal::KILL);
        }
    }
}

impl Run<'_> {
    /// Runs it to its end, for at most `limit`.
    pub(super) async fn run_to_completion(&self, limit: Duration) -> Result<ProgramExit, FenceError> {
        Ok(self.capture(limit, MAX_OUTPUT_BYTES).await?.0)
    }

    /// The same, and returns the last `most` bytes of its output, then those of its error output.
    pub(super) async fn capture(
        &self,
        limit: Duration,
        most: usize,
    ) -> Result<(ProgramExit, String), FenceError> {
        let mut streams = [CapturedOutput::tail(most), CapturedOutput::tail(most)];
        let ended = timeout(limit, self.run(&mut streams)).await;
        let secrets = SecretValues::exactly(self.secrets.iter().copied());
        let printed = streams.map(|stream| stream.masked(&secrets)).concat();
        let (what, output) = (self.what.clone(), last_lines(&printed));
        match ended {
            Ok(Ok(status)) => {
                Ok((ProgramExit { code: status.code(), how: describe(status), output }, printed))
            }
            Ok(Err(source)) => Err(FenceError::NotRun { what, source }),
            Err(_) => Err(FenceError::Timeout { what, limit, output }),
        }
    }

    async fn run(&self, [output, errors]: &mut [CapturedOutput; 2]) -> std::io::Result<ExitStatus> {
        let mut child: Child = Command::new(self.program)
            .args(self.arguments)
            .envs(self.environment)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let mut kill_on_drop = KillOnDrop(pid);
        let mut stdin = child.stdin.take();
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let status = {
            let write = async {
                if let Some(mut stdin) = stdin.take() {
                    // The program need not read its input.
                    let _ = stdin.write_all(self.input.as_bytes()).await;
                }
            };
            let pipe_io = async { tokio::join!(write, read_all(stdout, output), read_all(stderr, errors)) };
            tokio::pin!(pipe_io);
            tokio::select! {
                status = child.wait() => {
                    // A child may hold the pipe open for ever.
                    let _ = timeout(OUTPUT_DRAIN_TIMEOUT, pipe_io).await;
                    status?
                }
                _ = &mut pipe_io => child.wait().await?,
            }
        };
        kill_on_drop.0 = None; // reaped: its pid may be reused
        Ok(status)
    }
}

fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    if lines.is_empty() {
        return String::new();
    }
    format!("; it printed: {}", lines[lines.len().saturating_sub(TAIL_LINES)..].join(" | "))
}

fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("ended with exit code {code}"),
        (None, Some(signal)) => format!("was killed by signal {signal}"),
        (None, None) => "ended".to_owned(),
    }
}

/// Reads to the end, and keeps the last part.
async fn read_all(stream: Option<impl AsyncRead + Unpin>, kept: &mut CapturedOutput) {
    let Some(mut stream) = stream else { return };
    let mut buffer = [0; 1024];
    while let Ok(length @ 1..) = stream.read(&mut buffer).await {
        kept.append(&buffer[..length]);
    }
}
