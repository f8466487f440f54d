//! One machine of the cluster, from the host's side: its shell, its processes and its drives. Every method may be
//! called at any time, because steps overlap.

use std::{
    fs,
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::atomic::{AtomicI32, AtomicU32, Ordering},
    thread,
    time::{Duration, Instant},
};

use tasuki_tests::tutorial::Host;

use crate::disk::Disk;

/// `PF_EXITING`, among the flags in `/proc/PID/stat`.
const EXITING: u64 = 0x4;
/// SIGKILL, among the pending signals there.
const KILLED: u64 = 1 << 8;

#[derive(Debug)]
pub struct Machine {
    pub host: Host,
    /// `/dev/sdb2`, and then `/dev/sdb1`, as far as the workload has them.
    pub disks: Vec<Disk>,
    /// `/dev/sdc`, which no configuration names.
    pub(crate) foreign_drive: Disk,
    /// The host pid of its systemd; 0 while it is off.
    init: AtomicI32,
    /// The number of steps that pause it now.
    pauses: AtomicU32,
}

/// A process that has not been killed.
#[derive(Clone, Debug)]
pub struct Process {
    /// Its pid inside the machine.
    pub pid: u32,
    /// Its arguments, each followed by a space.
    pub command_line: String,
    /// In clock ticks since the host's boot.
    pub started: u64,
    /// Its directory in the machine's `/proc`.
    pub directory: PathBuf,
    /// A signal has stopped it.
    pub(crate) is_stopped: bool,
}

/// The result of a shell script.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// `None` if it could not start, was killed or did not end in time.
    pub code: Option<i32>,
    /// Its standard output and error.
    pub text: String,
}

impl Outcome {
    #[must_use]
    pub fn succeeded(&self) -> bool {
        self.code == Some(0)
    }
}

impl Machine {
    #[must_use]
    pub fn new(host: Host, disks: Vec<Disk>, foreign_drive: Disk) -> Self {
        Self { host, disks, foreign_drive, init: AtomicI32::new(0), pauses: AtomicU32::new(0) }
    }

    #[must_use]
    pub fn name(&self) -> &'static str {
        self.host.name
    }

    /// The host pid of its systemd, while it is on.
    #[must_use]
    pub fn init(&self) -> Option<i32> {
        Some(self.init.load(Ordering::Acquire)).filter(|pid| *pid != 0)
    }

    pub(crate) fn set_init(&self, pid: Option<i32>) {
        self.init.store(pid.unwrap_or(0), Ordering::Release);
    }

    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.init().is_some() && self.pauses.load(Ordering::Acquire) > 0
    }

    #[must_use]
    pub fn is_running(&self) -> bool {
        self.init().is_some() && !self.is_paused()
    }

    /// Stops all its processes at once, until the result is dropped. Its network stack keeps running.
    #[must_use]
    pub fn pause(&self) -> Pause<'_> {
        self.pauses.fetch_add(1, Ordering::AcqRel);
        let pause =
            Pause { machine: self, freezer: self.cgroup().map(|cgroup| cgroup.join("cgroup.freeze")) };
        pause.write("1");
        pause
    }

    /// The host's path for a path inside the machine. Absolute links are not followed correctly.
    #[must_use]
    pub fn path(&self, inside: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{inside}", self.init().unwrap_or(0)))
    }

    /// A file of `/proc/PID`, for the machine's init.
    #[must_use]
    pub fn proc_file(&self, name: &str) -> String {
        fs::read_to_string(format!("/proc/{}/{name}", self.init().unwrap_or(0))).unwrap_or_default()
    }

    /// Runs a script as root in a login session's cgroup. A script that outlasts `limit` is left to run.
    #[must_use]
    pub fn sh(&self, script: &str, limit: Duration) -> Outcome {
        self.try_sh(script, limit).unwrap_or_else(|error| Outcome { code: None, text: error.to_string() })
    }

    fn try_sh(&self, script: &str, limit: Duration) -> io::Result<Outcome> {
        let off = || io::Error::other(format!("{} is off", self.name()));
        let (init, cgroup) = self.init().zip(self.cgroup()).ok_or_else(off)?;
        // A file instead of a pipe, which a daemon that the script starts would keep open.
        let mut output = tempfile::tempfile()?;
        let mut command = Command::new("sh");
        command
            .args(["-c", r#"{ [ -d "$0" ] || mkdir -p "$0"; } && echo 0 >"$0/cgroup.procs" && exec "$@""#]);
        command.arg(cgroup.join("session")).args(["nsenter", "--all", "--target", &init.to_string()]);
        command.args(["/usr/bin/setsid", "--wait", "sh", "-c", script]);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", "/root");
        let mut child =
            command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?).spawn()?;
        let began = Instant::now();
        let code = loop {
            if let Some(status) = child.try_wait()? {
                break status.code();
            }
            if began.elapsed() > limit {
                thread::spawn(move || child.wait());
                break None;
            }
            thread::sleep(Duration::from_millis(10));
        };
        let mut bytes = Vec::new();
        output.rewind().and_then(|()| output.read_to_end(&mut bytes))?;
        Ok(Outcome { code, text: String::from_utf8_lossy(&bytes).trim().to_owned() })
    }

    /// Changes its firewall, also while it is paused. A reboot clears the rules.
    pub fn nft(&self, command: &str) {
        if let Some(init) = self.init() {
            let mut nsenter = Command::new("nsenter");
            let _it_may_have_rebooted =
                nsenter.args(["--net", "--target", &init.to_string(), "nft", command]).output();
        }
    }

    /// Its processes, oldest first.
    #[must_use]
    pub fn processes(&self) -> Vec<Process> {
        let entries = fs::read_dir(self.path("/proc")).into_iter().flatten().flatten();
        let mut all: Vec<Process> = entries.filter_map(|entry| Process::read(entry.path())).collect();
        all.sort_by_key(|process| (process.started, process.pid));
        all
    }

    /// The oldest process whose command line contains a text.
    #[must_use]
    pub fn process(&self, text: &str) -> Option<Process> {
        self.processes().into_iter().find(|process| process.command_line.contains(text))
    }

    /// The cgroup that holds the whole machine.
    pub(crate) fn cgroup(&self) -> Option<PathBuf> {
        Some(cgroup_of(&self.proc_file("cgroup"))?.parent()?.to_owned())
    }
}

/// A pause of a machine. Pauses may overlap, and the last one to end resumes it.
#[derive(Debug)]
pub struct Pause<'a> {
    machine: &'a Machine,
    freezer: Option<PathBuf>,
}

impl Pause<'_> {
    fn write(&self, state: &str) {
        let _gone_with_the_power = self.freezer.as_ref().map(|freezer| fs::write(freezer, state));
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        if self.machine.pauses.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.write("0");
        }
    }
}

impl Process {
    pub(crate) fn read(directory: PathBuf) -> Option<Self> {
        let pid = directory.file_name()?.to_str()?.parse().ok()?;
        let stat = fs::read_to_string(directory.join("stat")).ok()?;
        // proc(5) numbers the fields from 1, and the third follows the name.
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        if field(9)? & EXITING != 0 || field(31)? & KILLED != 0 {
            return None;
        }
        let command_line =
            String::from_utf8_lossy(&fs::read(directory.join("cmdline")).ok()?).replace('\0', " ");
        Some(Self { pid, command_line, started: field(22)?, directory, is_stopped: fields[0] == "T" })
    }

    /// Whether its cgroup, or one above it, is frozen. A process that is blocked in the kernel counts at once, because
    /// it freezes before it returns (R43).
    #[must_use]
    pub fn is_frozen(&self) -> bool {
        self.freezer().is_some()
    }

    /// The innermost frozen cgroup that contains it.
    pub(crate) fn freezer(&self) -> Option<PathBuf> {
        let frozen =
            |cgroup: &&Path| fs::read(cgroup.join("cgroup.freeze")).is_ok_and(|state| state == b"1\n");
        self.cgroup()?.ancestors().find(frozen).map(Path::to_owned)
    }

    pub(crate) fn cgroup(&self) -> Option<PathBuf> {
        cgroup_of(&fs::read_to_string(self.directory.join("cgroup")).ok()?)
    }
}

/// The directory of the version 2 cgroup that a `/proc/PID/cgroup` names.
fn cgroup_of(text: &str) -> Option<PathBuf> {
    let roots = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(Path::new);
    let root = roots.into_iter().find(|root| root.join("cgroup.controllers").exists())?;
    Some(root.join(text.lines().find_map(|line| line.strip_prefix("0::/"))?))
}
