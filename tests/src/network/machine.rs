//! A lab machine: network, pid and mount namespaces held by an init process, whose exit simulates a power
//! loss. The kernel kills every other process inside before that exit is reported.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader, Write},
    path::Path,
    process::{Child, ChildStdin, Command, Stdio},
};

use nix::{
    net::if_::InterfaceFlags,
    sched::{CloneFlags, setns},
    sys::signal::{Signal, kill},
    unistd::Pid,
};

/// The machine's init. It reaps orphans and exits when its input closes, so nothing survives a crashed test.
const INIT: &str = r#"
exec 3<&0 </dev/null
if [ -n "$1" ]; then mount --bind "$1" /proc/sys/kernel/random/boot_id || exit 1; fi
# The devices of mirrored disks have the same names on every machine.
mkdir -p /dev/tasuki && mount -t tmpfs -o mode=755 none /dev/tasuki || exit 1
# A new network namespace inherits forwarding from the host, where Docker turns it on.
if [ "$(cat /proc/sys/net/ipv4/ip_forward)" != 0 ]; then echo 0 >/proc/sys/net/ipv4/ip_forward || exit 1; fi
ip link set lo up || exit 1
echo ready
cat <&3 >/dev/null &
exec 3<&-
wait $!
"#;

/// A running machine. Dropping it simulates a power loss.
#[derive(Debug)]
pub struct Machine {
    holder: Child,
    init: i32,
    _alive: Option<ChildStdin>,
}

impl Machine {
    /// Boots a machine. The content of the file `boot_id`, if given, becomes its boot ID.
    pub fn switch_on(boot_id: Option<&Path>) -> io::Result<Self> {
        let mut holder = Command::new("unshare")
            .args(["--net", "--pid", "--mount", "--fork", "--mount-proc", "--kill-child=KILL", "--"])
            .args(["sh", "-c", INIT, "init"])
            .args(boot_id)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let alive = holder.stdin.take();
        let mut line = String::new();
        if let Some(output) = holder.stdout.take() {
            BufReader::new(output).read_line(&mut line)?;
        }
        if line != "ready\n" {
            let failed = holder.wait_with_output()?;
            return Err(io::Error::other(String::from_utf8_lossy(&failed.stderr).trim().to_owned()));
        }
        // Nothing more is read from it, and a full pipe must not block the machine.
        holder.stderr = None;
        let init = child_of(holder.id())
            .ok_or_else(|| io::Error::other("the machine's first process is not there"))?;
        Ok(Self { holder, init, _alive: alive })
    }

    /// The host pid of the machine's init.
    #[must_use]
    pub fn init(&self) -> i32 {
        self.init
    }

    /// A command that runs in the machine. Killing its handle kills only the wrapper on the host; find the
    /// real process with [`processes`](Self::processes).
    #[must_use]
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--pid", "--mount", "--target", &self.init.to_string(), "--"]).arg(program);
        command
    }

    /// Runs these lines as one `ip` batch, which stops at the first failure.
    pub fn ip(&self, lines: &str) -> io::Result<()> {
        // Stay in the host's pid namespace: the lines name other machines by the host pid of their init.
        let mut child = Command::new("nsenter")
            .args(["--net", "--target", &self.init.to_string(), "--", "ip", "-batch", "-"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()?;
        if let Some(mut input) = child.stdin.take() {
            input.write_all(lines.as_bytes())?;
        }
        let done = child.wait_with_output()?;
        match done.status.success() {
            true => Ok(()),
            false => Err(io::Error::other(format!("ip: {}", String::from_utf8_lossy(&done.stderr).trim()))),
        }
    }

    /// All processes in the machine except its init processes.
    pub fn processes(&self) -> io::Result<Vec<Process>> {
        let inside = fs::read_link(format!("/proc/{}/ns/pid", self.init))?;
        let mut found = Vec::new();
        for pid in pids()? {
            let same =
                fs::read_link(format!("/proc/{pid}/ns/pid")).is_ok_and(|namespace| namespace == inside);
            let own = pid == self.init || parent_of(pid) == Some(self.init) && is_exit_watcher(pid);
            if same && !own {
                found.extend(Process::read(pid));
            }
        }
        Ok(found)
    }

    /// Runs `work` on a thread in this machine's network namespace.
    pub fn on_network<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        let network = File::open(format!("/proc/{}/ns/net", self.init))?;
        std::thread::scope(|scope| {
            let inside = scope.spawn(|| {
                setns(network, CloneFlags::CLONE_NEWNET)?;
                Ok(work())
            });
            inside.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Whether this interface is up and has a carrier.
    pub fn has_carrier(&self, interface: &str) -> io::Result<bool> {
        let wanted = InterfaceFlags::IFF_UP | InterfaceFlags::IFF_LOWER_UP;
        self.on_network(|| {
            let mut all = nix::ifaddrs::getifaddrs()?;
            Ok(all.any(|one| one.interface_name == interface && one.flags.contains(wanted)))
        })?
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // The process may be gone already.
        let _ = kill(Pid::from_raw(self.init), Signal::SIGKILL);
        let _ = self.holder.wait();
    }
}

/// A process, as seen from the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// Its host pid.
    pub pid: i32,
    pub words: Vec<String>,
    /// It is a zombie.
    pub ended: bool,
}

impl Process {
    fn read(pid: i32) -> Option<Self> {
        let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let words = line.split(|byte| *byte == 0).filter(|arg| !arg.is_empty());
        let words = words.map(|arg| String::from_utf8_lossy(arg).into_owned()).collect();
        let ended = stat_fields(pid)?.first().is_some_and(|state| state == "Z");
        Some(Self { pid, words, ended })
    }

    /// Whether it had its parent's command line when it was found, as a child has until it executes its program.
    /// Also if it is gone.
    pub(crate) fn is_fork(&self) -> bool {
        parent_of(self.pid).and_then(Self::read).is_none_or(|parent| parent.words == self.words)
    }

    /// Whether it has exited since it was found.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        Self::read(self.pid).is_none_or(|now| now.ended || now.words != self.words)
    }

    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(kill(Pid::from_raw(self.pid), signal)?)
    }
}

fn pids() -> io::Result<Vec<i32>> {
    let mut pids = Vec::new();
    for entry in fs::read_dir("/proc")? {
        pids.extend(entry?.file_name().to_str().and_then(|name| name.parse::<i32>().ok()));
    }
    Ok(pids)
}

fn child_of(parent: u32) -> Option<i32> {
    let parent = i32::try_from(parent).ok()?;
    pids().ok()?.into_iter().find(|pid| parent_of(*pid) == Some(parent))
}

fn parent_of(pid: i32) -> Option<i32> {
    stat_fields(pid)?.get(1)?.parse().ok()
}

/// The fields after the name in `/proc/PID/stat`: state, parent, …
fn stat_fields(pid: i32) -> Option<Vec<String>> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, rest) = text.rsplit_once(')')?;
    Some(rest.split_whitespace().take(2).map(str::to_owned).collect())
}

/// Whether this is the process that detects the test's exit.
fn is_exit_watcher(pid: i32) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line == b"cat\0")
}
