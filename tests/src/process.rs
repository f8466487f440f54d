//! Unprivileged clusters on loopback addresses: each server's real guard and node, in a temporary directory.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    os::{
        linux::net::SocketAddrExt as _,
        unix::{self, fs::MetadataExt as _, net::UnixDatagram},
    },
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU8, Ordering},
    },
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    diagnosis::{Registration, timed_out},
    hosts::{GROUP, LIMIT, SERVERS, calls::Calls, program},
    network,
};

/// The port on which nodes listen.
const PORT: u16 = 29001;
/// How long a guard may take to stop its resources.
const FAREWELL: Duration = Duration::from_secs(5);

/// An unused part of the loopback network: 127.N.0.0/16.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subnet(u8);

impl Subnet {
    /// Finds a subnet that no other test or process uses.
    pub fn free() -> io::Result<Self> {
        static NEXT: AtomicU8 = AtomicU8::new(0);
        for _ in 0..100 {
            // Tests run concurrently, so each process starts at a different offset.
            let begin = std::process::id() % 100;
            let n = (begin + u32::from(NEXT.fetch_add(1, Ordering::Relaxed))) % 100 + 100;
            let subnet = Self(u8::try_from(n).unwrap_or(u8::MAX));
            let all = (0..SERVERS.len()).map(|server| SocketAddr::new(subnet.address(server), PORT));
            if subnet.reserve() && all.map(TcpListener::bind).all(|bound| bound.is_ok()) {
                return Ok(subnet);
            }
        }
        Err(io::Error::other("no part of the loopback network is free"))
    }

    /// Keeps other processes off the subnet until this one ends. Free ports are not enough, because a test's
    /// servers may not have started yet, or may all be stopped.
    fn reserve(self) -> bool {
        static RESERVED: Mutex<BTreeMap<u8, UnixDatagram>> = Mutex::new(BTreeMap::new());
        let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
        let name = unix::net::SocketAddr::from_abstract_name(format!("tasuki-tests-subnet-{}", self.0));
        if let Ok(socket) = name.and_then(|name| UnixDatagram::bind_addr(&name)) {
            reserved.insert(self.0, socket);
        }
        reserved.contains_key(&self.0)
    }

    /// A port that is free on 127.0.0.1, like the one after it, and that is reserved with the subnet. It is below the
    /// ephemeral ports, so no outgoing connection takes it meanwhile.
    pub fn localhost_port(self) -> io::Result<u16> {
        let is_free = |port| {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
                && UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        };
        let first = 20_000 + 20 * u16::from(self.0);
        let found = (first..first + 19).find(|port| is_free(*port) && is_free(port + 1));
        found.ok_or_else(|| io::Error::other(format!("no port from {first} on is free")))
    }

    /// A server's public address.
    #[must_use]
    pub fn address(self, server: usize) -> IpAddr {
        self.public(1 + u8::try_from(server).unwrap_or(u8::MAX))
    }

    /// An address on the public network.
    #[must_use]
    pub fn public(self, last: u8) -> IpAddr {
        Ipv4Addr::new(127, self.0, 2, last).into()
    }

    #[must_use]
    pub fn floating(self) -> IpAddr {
        self.public(100)
    }

    /// A configuration for three servers with one group: a floating IP address and `resources`.
    #[must_use]
    pub fn config(self, cluster: &str, resources: &str) -> String {
        let n = self.0;
        let server = |(number, name): (usize, &&str)| {
            let last = number + 1;
            format!(
                "[[server]]\nname = \"{name}\"\n\
                 addresses = {{ public = \"127.{n}.2.{last}\", interconnect = \"127.{n}.1.{last}\" }}\n\n"
            )
        };
        let servers: String = SERVERS.iter().enumerate().map(server).collect();
        format!(
            r#"[cluster]
name = "{cluster}"
detect = "3s"

[[network]]
name = "public"
subnet = "127.{n}.2.0/24"
use = "public"

[[network]]
name = "interconnect"
subnet = "127.{n}.1.0/24"
use = "interconnect"

{servers}[[heartbeat]]
kind = "lan"
network = "interconnect"
[[heartbeat]]
kind = "lan"
network = "public"

[[group]]
name = "{GROUP}"
servers = ["kiki", "lala", "mimi"]

[[group.resource]]
name = "address"
type = "floating_ip"
address = "{}"

{resources}"#,
            self.floating(),
        )
    }
}

/// The demo service as a resource. Fails if the binary is not built.
pub fn web(subnet: Subnet) -> io::Result<String> {
    Ok(format!(
        "[[group.resource]]\nname = \"web\"\ntype = \"exec\"\n\
         start = \"{} __demo-http --listen {}:8080\"\nwait = false\n\
         on_start_failure = {{ retries = 1000, failovers = 1, final = \"none\" }}\n",
        program()?.display(),
        subnet.floating()
    ))
}

/// A server: its data directory, and its guard while that runs.
pub struct Server {
    name: String,
    data: PathBuf,
    guard: Option<Child>,
    settings: Vec<(&'static str, String)>,
    registration: Registration,
}

impl Server {
    /// The data directory is created on first use.
    #[must_use]
    pub fn new(name: &str, data: PathBuf) -> Self {
        let registration = Registration::new(name, data.clone(), log_file(&data));
        Self { name: name.to_owned(), data, guard: None, settings: Vec::new(), registration }
    }

    /// Sets an environment variable from the next start, as `/etc/default/tasuki` would.
    pub fn set(&mut self, variable: &'static str, value: &str) {
        self.settings.push((variable, value.to_owned()));
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    #[must_use]
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Runs a `tasuki` command with the server's data directory.
    pub fn tasuki(&self, args: &[&str]) -> io::Result<Output> {
        tasuki(&self.data, args)
    }

    pub fn start(&mut self) -> io::Result<()> {
        self.start_by(&program()?)
    }

    /// Starts the guard from another binary.
    pub fn start_by(&mut self, program: &Path) -> io::Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(log_file(&self.data))?;
        let mut command = Command::new(program);
        command.arg("--data").arg(&self.data).args(["guard", "--no-power"]);
        command.envs(self.settings.iter().map(|(variable, value)| (variable, value)));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.guard = Some(command.spawn()?);
        Ok(())
    }

    /// The guard's pid, while it runs.
    #[must_use]
    pub fn guard(&self) -> Option<Pid> {
        let id = self.guard.as_ref().map(Child::id)?;
        i32::try_from(id).ok().map(Pid::from_raw)
    }

    /// The node's pid, while it runs.
    #[must_use]
    pub fn node(&self) -> Option<Pid> {
        let guard = self.guard()?;
        children(guard).into_iter().find(|(_, args)| args.iter().any(|arg| arg == "node")).map(|(pid, _)| pid)
    }

    /// Stops everything immediately and waits for the guard to exit.
    pub fn stop(&mut self) -> io::Result<()> {
        let (Some(pid), Some(mut guard)) = (self.guard(), self.guard.take()) else { return Ok(()) };
        let began = Instant::now();
        while guard.try_wait()?.is_none() {
            // After a second signal the guard does not wait for the node. If it takes too long, it is killed.
            let late = began.elapsed() > FAREWELL;
            let _ended_just_now = kill(pid, if late { Signal::SIGKILL } else { Signal::SIGTERM });
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Simulates a power loss by killing all of the server's processes. If only the guard and the node were killed,
    /// the resources would run on, and keep their ports from the next owner.
    pub fn lose_power(&self) {
        let mut all = Vec::from_iter(self.guard());
        let mut next = 0;
        // Each is stopped before its children are listed, so that it starts no others.
        while let Some(pid) = all.get(next).copied() {
            let _ended_just_now = kill(pid, Signal::SIGSTOP);
            all.extend(children(pid).into_iter().map(|(pid, _)| pid));
            next += 1;
        }
        for pid in all {
            let _ended_with_its_parent = kill(pid, Signal::SIGKILL);
        }
    }

    /// The log of the guard and the node.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(log_file(&self.data)).unwrap_or_default()
    }
}

fn log_file(data: &Path) -> PathBuf {
    data.with_extension("log")
}

impl Drop for Server {
    fn drop(&mut self) {
        self.registration.print_log_if_panicking();
        // Errors cannot be reported from `drop`.
        let _ = self.stop();
        network::remove_groups_of(&self.data);
        let _ = crate::hosts::await_true("the end of its resources", || Ok(kill_marked(&self.data)? == 0));
    }
}

/// Kills and counts the processes that have the mark of this data directory. Without cgroups they would outlive a
/// killed guard, and a later server whose directory reuses the inode would take them for its own.
fn kill_marked(data: &Path) -> io::Result<usize> {
    let dir = fs::metadata(data)?;
    let mark = format!("TASUKI_RESOURCE={:x}-{:x}/", dir.dev(), dir.ino());
    let mut killed = 0;
    for entry in fs::read_dir("/proc")?.flatten() {
        let Ok(pid) = entry.file_name().to_string_lossy().parse::<i32>() else { continue };
        let environment = fs::read(entry.path().join("environ")).unwrap_or_default();
        if environment.split(|byte| *byte == 0).any(|variable| variable.starts_with(mark.as_bytes())) {
            killed += usize::from(kill(Pid::from_raw(pid), Signal::SIGKILL).is_ok());
        }
    }
    Ok(killed)
}

/// Three servers on one loopback subnet.
pub struct Trio {
    pub servers: Vec<Server>,
    pub subnet: Subnet,
    /// The gRPC client for the nodes.
    pub calls: Calls,
    dir: tempfile::TempDir,
}

impl Trio {
    /// Allocates three servers without initialising them.
    pub fn new() -> io::Result<Self> {
        let dir = tempfile::Builder::new().prefix("tasuki-processes-").tempdir()?;
        let servers = SERVERS.iter().map(|name| Server::new(name, dir.path().join(name))).collect();
        Ok(Self { servers, subnet: Subnet::free()?, calls: Calls::new()?, dir })
    }

    /// The parent of the data directories.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.dir.path()
    }

    /// Writes a file next to the data directories.
    pub fn file(&self, name: &str, text: &str) -> io::Result<String> {
        let path = self.dir.path().join(name);
        fs::write(&path, text)?;
        Ok(path.to_string_lossy().into_owned())
    }

    /// Initialises a cluster on the first server and starts it.
    pub fn found(&mut self, config: &str) -> io::Result<()> {
        let file = self.file("cluster.toml", config)?;
        succeeded(&self.servers[0].tasuki(&["cluster", "init", "--config", &file, "--server", SERVERS[0]])?)?;
        self.servers[0].start()?;
        self.token("").map(drop)
    }

    /// Waits until the first server issues a join token.
    pub fn token(&self, server: &str) -> io::Result<String> {
        crate::hosts::await_some("a token", || Ok(self.calls.token(self.servers[0].data(), server).ok()))
    }

    /// Initialises and starts all three servers.
    pub fn found_all(&mut self, config: &str) -> io::Result<()> {
        self.found(config)?;
        for (at, name) in SERVERS.iter().enumerate().skip(1) {
            let token = self.token(name)?;
            let member = self.subnet.address(0).to_string();
            let args = ["cluster", "join", &member, "--token", &token, "--server", name];
            succeeded(&self.servers[at].tasuki(&args)?)?;
            self.servers[at].start()?;
        }
        self.await_whole()
    }

    /// Waits until every server reports that all are up and the group is online.
    pub fn await_whole(&self) -> io::Result<()> {
        let began = Instant::now();
        loop {
            let missing = self.servers.iter().find_map(|server| match self.calls.status(server.data()) {
                Ok(status) => crate::hosts::missing(&status),
                Err(error) => Some(error.to_string()),
            });
            match missing {
                None => return Ok(()),
                Some(what) if began.elapsed() > LIMIT => {
                    return Err(timed_out(format!("the cluster is not whole within {LIMIT:?}: {what}")));
                }
                Some(_) => std::thread::sleep(crate::hosts::poll_interval(began) * 2),
            }
        }
    }
}

/// Runs a `tasuki` command to completion.
pub fn tasuki(data: &Path, args: &[&str]) -> io::Result<Output> {
    Command::new(program()?).arg("--data").arg(data).args(args).stdin(Stdio::null()).output()
}

/// The output of a command, as an error if it failed.
pub fn succeeded(output: &Output) -> io::Result<String> {
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
    }
}

/// The file at `path` in the directory of this build's profile, such as `target/debug`. How far below that directory
/// the running program lies is up to Cargo.
pub(crate) fn built_file(path: &str) -> Option<PathBuf> {
    let exe = std::env::current_exe().ok()?;
    exe.ancestors().map(|dir| dir.join(path)).find(|file| file.is_file())
}

/// An example program that was built with the tests. Panics if it is missing. A test must not build it, because Cargo
/// would see the test's `CARGO_*` variables and rebuild `ring`, and with it most of the workspace.
#[must_use]
pub fn example(name: &str) -> PathBuf {
    built_file(&format!("examples/{name}"))
        .unwrap_or_else(|| panic!("{name} is not built; run `cargo build --workspace --examples` first"))
}

/// The Python of an environment into which `.ci/python-packages` has installed the requirements of `source`.
pub fn python(environment: &Path, source: &Path) -> io::Result<PathBuf> {
    let wanted = fs::read(source.join("requirements.txt"))?;
    if fs::read(environment.join("requirements.txt")).is_ok_and(|installed| installed == wanted) {
        return Ok(environment.join("bin/python"));
    }
    Err(io::Error::other(format!(
        "{} is missing or outdated; run .ci/python-packages",
        environment.display()
    )))
}

/// The content of every file under a directory, except those that a running node changes constantly.
pub fn content(dir: &Path) -> io::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut dirs = vec![dir.to_owned()];
    while let Some(next) = dirs.pop() {
        for entry in fs::read_dir(&next)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if kind.is_dir() {
                dirs.push(entry.path());
            } else if kind.is_file() {
                found.insert(entry.path(), fs::read(entry.path())?);
            }
        }
    }
    Ok(found)
}

/// The children of a process, with their command lines.
#[must_use]
pub fn children(parent: Pid) -> Vec<(Pid, Vec<String>)> {
    let threads = fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
    let lists = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    let pids: Vec<i32> = lists
        .flat_map(|list| list.split_whitespace().filter_map(|pid| pid.parse().ok()).collect::<Vec<_>>())
        .collect();
    let args = |pid: i32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let args = line.split(|byte| *byte == 0).filter(|arg| !arg.is_empty());
        args.map(|arg| String::from_utf8_lossy(arg).into_owned()).collect()
    };
    pids.into_iter().map(|pid| (Pid::from_raw(pid), args(pid))).collect()
}
