//! When a wait times out, asks the test's cluster for the reason.
//!
//! The waits need not be told which cluster that is. A process runs one test at a time, and the test's servers are
//! registered here for as long as they exist.

use std::{
    fmt::Display,
    fs::{self, File},
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use tasuki_proto::v1 as wire;

use crate::hosts::{calls::Calls, program};

/// A command that takes longer is killed. The calls to the nodes have the same timeout.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// The most groups that are explained.
const GROUPS: usize = 3;
/// The most lines that are shown of a command's output.
const OUTPUT_LINES: usize = 60;
/// The most lines that are shown of the log of a node that does not answer.
const LOG_LINES: usize = 5;
/// The most lines that are shown of each server's log after a panic.
const LOG_LINES_AFTER_PANIC: usize = 25;
/// The most characters in a line.
const WIDTH: usize = 400;

#[derive(Clone)]
struct Server {
    name: String,
    data: PathBuf,
    log: PathBuf,
}

fn registered() -> MutexGuard<'static, Vec<Server>> {
    static SERVERS: Mutex<Vec<Server>> = Mutex::new(Vec::new());
    SERVERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Includes a server in every diagnosis, from when its log exists until this is dropped.
pub struct Registration {
    data: PathBuf,
}

impl Registration {
    #[must_use]
    pub fn new(name: &str, data: PathBuf, log: PathBuf) -> Self {
        registered().push(Server { name: name.to_owned(), data: data.clone(), log });
        Self { data }
    }

    /// Prints the end of the server's log if the test is panicking. Call it before the server is stopped, which would
    /// add lines that have nothing to do with the failure.
    pub fn print_log_if_panicking(&self) {
        if !thread::panicking() {
            return;
        }
        if let Some(server) = registered().iter().find(|server| server.data == self.data) {
            eprint!(
                "the log of {} ends with:\n{}",
                server.name,
                end_of_log(&server.log, LOG_LINES_AFTER_PANIC)
            );
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut servers = registered();
        if let Some(index) = servers.iter().position(|server| server.data == self.data) {
            servers.remove(index);
        }
    }
}

/// The error of a wait that has timed out: `message`, and the cluster's reason. Also prints the whole diagnosis.
pub fn timed_out(message: impl Display) -> io::Error {
    let Some(Diagnosis { reason, report }) = Diagnosis::take() else {
        return io::Error::other(message.to_string());
    };
    // The summary of `.ci/tests` repeats the lines that begin with "Error: ".
    eprintln!("{message}\n{report}Error: the cluster says: {reason}");
    io::Error::other(format!("{message}; the cluster says: {reason}"))
}

/// The state of the test's cluster, in its own words.
#[derive(Debug)]
pub struct Diagnosis {
    /// One line: why groups are not online, and the verdict of `tasuki check`.
    pub reason: String,
    /// The output of `tasuki status`, `check` and `explain`, and the last log lines of nodes that do not answer.
    pub report: String,
}

impl Diagnosis {
    /// `None` if the test has started no server.
    #[must_use]
    pub fn take() -> Option<Self> {
        let servers: Vec<Server> =
            registered().iter().filter(|server| server.log.exists()).cloned().collect();
        if servers.is_empty() {
            return None;
        }
        let calls = Calls::new().ok()?;
        // All at once, so that hung nodes cost one timeout together.
        let statuses: Vec<_> = thread::scope(|scope| {
            let asking: Vec<_> =
                servers.iter().map(|server| scope.spawn(|| calls.status(&server.data))).collect();
            let joined = asking.into_iter().map(|thread| thread.join());
            joined
                .map(|status| status.unwrap_or_else(|_| Err(io::Error::other("the call panicked"))))
                .collect()
        });

        let (mut report, mut answers) = (String::new(), Vec::new());
        for (server, status) in servers.iter().zip(statuses) {
            match status {
                Ok(status) => answers.push((server, status)),
                Err(error) => {
                    report += &format!("{} does not answer ({error}); its log ends with:\n", server.name);
                    report += &end_of_log(&server.log, LOG_LINES);
                }
            }
        }
        // A server without a quorum may show an old state.
        let Some((server, status)) = answers.iter().min_by_key(|(_, status)| !status.confirmed) else {
            return Some(Self { reason: "no node answers".to_owned(), report });
        };

        let mut show = |args: &[&str]| {
            let output = tasuki(&server.data, args).unwrap_or_else(|error| error.to_string());
            report += &format!("{}$ tasuki {}\n", server.name, args.join(" "));
            report += &indented(output.lines().take(OUTPUT_LINES));
            output
        };
        show(&["status"]);
        let verdict = show(&["check"]);
        let mut groups: Vec<&wire::GroupStatus> = status.groups.iter().collect();
        groups.sort_by_key(|group| !is_down(group));
        let mut reasons = Vec::new();
        for group in groups.into_iter().take(GROUPS) {
            show(&["explain", &group.name]);
            if is_down(group) {
                let failures = calls.failures(&server.data, &group.name).unwrap_or_default();
                reasons.push(format!(
                    "{} is not online: {}",
                    group.name,
                    failures.last().unwrap_or(&group.reason)
                ));
            }
        }
        reasons.extend(verdict.lines().next().map(str::to_owned));
        let reasons: Vec<String> =
            reasons.iter().map(|reason| shortened(&reason.replace('\n', " "))).collect();
        Some(Self { reason: reasons.join("; "), report })
    }
}

/// Whether a group should be online, and is not.
fn is_down(group: &wire::GroupStatus) -> bool {
    group.wanted_online && group.state() != wire::RunState::Online
}

/// All that a command prints within [`COMMAND_TIMEOUT`].
fn tasuki(data: &Path, args: &[&str]) -> io::Result<String> {
    // Unlike a pipe, a file cannot block the command or its reader.
    let mut output: File = tempfile::tempfile()?;
    let mut command = Command::new(program()?);
    command.arg("--data").arg(data).args(args).stdin(Stdio::null());
    let mut child = command.stdout(output.try_clone()?).stderr(output.try_clone()?).spawn()?;
    let began = Instant::now();
    while child.try_wait()?.is_none() {
        if began.elapsed() > COMMAND_TIMEOUT {
            child.kill()?;
            child.wait()?;
            return Err(io::Error::other(format!("tasuki {} took over {COMMAND_TIMEOUT:?}", args.join(" "))));
        }
        thread::sleep(Duration::from_millis(10));
    }
    let mut bytes = Vec::new();
    output.rewind()?;
    output.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn end_of_log(log: &Path, lines: usize) -> String {
    let bytes = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    indented(text.lines().skip(text.lines().count().saturating_sub(lines)))
}

fn indented<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    lines.map(|line| format!("  | {}\n", shortened(line))).collect()
}

fn shortened(line: &str) -> String {
    line.chars().take(WIDTH).collect()
}
