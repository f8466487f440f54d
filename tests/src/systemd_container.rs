//! Containers that run a real systemd: each is a Debian in its own namespaces (`tests/systemd/boot.sh`). The
//! host creates their links, and the kernel removes everything when a container ends.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use nix::{
    fcntl::{Flock, FlockArg},
    sys::signal::{Signal, kill},
    unistd::Pid,
};

/// Prints the cluster's verdict and status, bounded in time and size.
const CLUSTER_STATE: &str = "command -v tasuki >/dev/null && \
    for command in check status; do timeout 5 tasuki $command 2>&1 | head -n 60 | cut -c -400; done";

const SUITE: &str = "bookworm";

/// Builds a Debian with systemd, dbus and `packages` once, as `folder/name`. `TASUKI_SYSTEMD_ROOT` names an
/// existing one that has those packages. The error says why this host cannot build one.
pub fn debian(dir: &Path, name: &str, packages: &[&str]) -> Result<PathBuf, String> {
    if let Some(given) = std::env::var_os("TASUKI_SYSTEMD_ROOT") {
        return Ok(given.into());
    }
    let root = dir.join(name);
    // Concurrent tests share the same root.
    let lock = fs::File::create(root.with_extension("lock")).map_err(|error| error.to_string())?;
    let _lock = Flock::lock(lock, FlockArg::LockExclusive).map_err(|(_, error)| error.to_string())?;
    if root.exists() {
        return Ok(root);
    }
    let unfinished = tempfile::tempdir_in(dir).map_err(|error| error.to_string())?;
    let made = Command::new("debootstrap")
        .arg("--variant=minbase")
        .arg(format!("--include={}", [&["systemd", "dbus"], packages].concat().join(",")))
        .arg(SUITE)
        .arg(unfinished.path())
        .output()
        .map_err(|error| format!("debootstrap cannot be run: {error}"))?;
    if !made.status.success() {
        let stdout = String::from_utf8_lossy(&made.stdout).into_owned();
        return Err(format!("debootstrap failed: {}", stdout.lines().last().unwrap_or_default()));
    }
    fs::rename(unfinished.keep(), &root).map_err(|error| error.to_string())?;
    Ok(root)
}

/// A running container. Dropping it simulates a power loss.
#[derive(Debug)]
pub struct SystemdContainer {
    name: String,
    script: Child,
    /// The pid of its systemd.
    first: i32,
}

impl SystemdContainer {
    /// Boots `root`. Writes go to the directory `changes`, so reusing it reboots the same machine. `files`
    /// maps paths in the container to programs and devices of the host. Panics if the boot fails.
    pub fn boot(root: &Path, changes: &Path, name: &str, files: &[(&str, &Path)]) -> Result<Self, String> {
        if !nix::unistd::getuid().is_root() {
            return Err("it needs root".to_owned());
        }
        let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("systemd/boot.sh"))
            .args([root, changes])
            .arg(name)
            .args(files.iter().map(|(inside, here)| format!("{inside}={}", here.display())))
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| error.to_string())?;
        let mut line = String::new();
        let read = script.stdout.take().map(|out| BufReader::new(out).read_line(&mut line));
        let Some(first) = line.strip_prefix("machine ").and_then(|pid| pid.trim().parse().ok()) else {
            let _it_has_ended = script.wait();
            return Err(format!("no machine could be made of namespaces here ({read:?})"));
        };
        let machine = Self { name: name.to_owned(), script, first };
        machine.until("systemd has started", || {
            machine.is("systemctl is-system-running | grep -qE 'running|degraded'")
        });
        Ok(machine)
    }

    /// The host pid of the container's init.
    #[must_use]
    pub fn first(&self) -> i32 {
        self.first
    }

    /// Adds one end of a veth pair; the other end is `port` in the network namespace of the process `there`.
    pub fn cable(&self, interface: &str, address: &str, port: &str, there: i32) {
        self.on_network(&format!("ip link add {interface} type veth peer name {port} netns {there}"), "");
        self.on_network(&format!("ip address add {address}/24 dev {interface}"), "");
        self.on_network(&format!("ip link set {interface} up"), "");
    }

    /// Runs a host program in the container's network namespace. Panics if it fails.
    pub fn on_network(&self, line: &str, input: &str) {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &self.first.to_string()]).args(line.split(' '));
        let done = run(command, input);
        assert!(done.status.success(), "{}: {line}: {}", self.name, String::from_utf8_lossy(&done.stderr));
    }

    /// Runs a shell script in the container. The error contains its output.
    pub fn sh(&self, lines: &str) -> Result<String, String> {
        self.typed(lines, "")
    }

    /// Like `sh`, with `answers` as input for prompts.
    pub fn typed(&self, lines: &str, answers: &str) -> Result<String, String> {
        let mut command = Command::new("nsenter");
        command.args(["--all", "--target", &self.first.to_string(), "env", "-i"]);
        command.args(["PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root"]);
        // Keep prompts away from the host's terminal.
        command.args(["setsid", "--wait", "sh", "-c", lines]);
        let done = run(command, answers);
        let stdout = String::from_utf8_lossy(&done.stdout).into_owned();
        let errors = String::from_utf8_lossy(&done.stderr);
        if done.status.success() { Ok(stdout.trim().to_owned()) } else { Err(format!("{stdout}{errors}")) }
    }

    /// Whether a shell command succeeds in the container.
    #[must_use]
    pub fn is(&self, line: &str) -> bool {
        self.sh(line).is_ok()
    }

    pub fn write(&self, path: &str, text: &str) {
        let written = self.typed(&format!("mkdir -p $(dirname {path}) && cat > {path}"), text);
        assert!(written.is_ok(), "{path}: {written:?}");
    }

    /// Polls a condition. Panics after a minute, with the logs of the container's services, and with the
    /// state of the cluster if the container is one of its servers.
    pub fn until(&self, what: &str, is: impl Fn() -> bool) {
        self.within(Duration::from_secs(60), what, is);
    }

    /// Like `until`, with the given timeout.
    pub fn within(&self, limit: Duration, what: &str, is: impl Fn() -> bool) {
        let began = Instant::now();
        while !is() {
            if began.elapsed() > limit {
                let log = self.sh("journalctl -o cat | tail -n 80");
                let [state, log] =
                    [self.sh(CLUSTER_STATE), log].map(|text| text.unwrap_or_else(|error| error));
                panic!("{}: never: {what}\n{state}\n{log}", self.name);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Signals systemd, to stop or continue it.
    pub fn signal_systemd(&self, signal: Signal) {
        let sent = kill(Pid::from_raw(self.first), signal);
        assert!(sent.is_ok(), "{}: {sent:?}", self.name);
    }
}

impl Drop for SystemdContainer {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(self.first), Signal::SIGCONT);
        let _ = kill(Pid::from_raw(self.script.id().cast_signed()), Signal::SIGTERM);
        let _ = self.script.wait();
    }
}

fn run(mut command: Command, input: &str) -> Output {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let done = command.spawn().and_then(|mut child| {
        // The command need not read its input.
        let _written = child.stdin.take().map(|mut to| to.write_all(input.as_bytes()));
        child.wait_with_output()
    });
    done.unwrap_or_else(|error| panic!("{command:?}: {error}"))
}

// Former names.
#[doc(hidden)]
pub use self::SystemdContainer as Booted;
