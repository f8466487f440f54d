//! A complete cluster in the lab: the real guard and node on each machine, and one group with a floating IP
//! address and a service. The harness acts as init: it starts only the guards.

pub mod balancer;
pub mod baselines;
pub mod budget;
pub mod calls;
mod config;
pub mod cost;
pub mod export;
pub mod fault;
mod health;
mod isolation;
mod make;
pub mod mirrored;
pub mod partition_patterns;
pub mod partition_run;
pub mod pgbench;
pub mod postgres;
pub mod probe_target;
pub mod raw_disk;
pub mod replicated;
pub mod round;
pub mod session;
pub mod shared_disk;
pub mod sizes;
pub mod stores;
pub mod witness;

use std::{
    fs::{self, File, OpenOptions},
    io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tasuki_core::timing::Timing;
use tasuki_proto::v1 as wire;

pub(crate) use self::health::missing;
use self::{
    calls::Calls,
    health::{missing_servers, not_at_home, unheard},
};
pub use self::{
    health::{is_only_jitter, online},
    make::{ClusterOptions, Groups, Version, build_for_benchmark, program, programs},
};
use crate::{
    diagnosis::{Registration, timed_out},
    network::{Lab, Network, Process, floating_v4},
};

/// The first server is the group's home.
pub const SERVERS: [&str; 3] = ["kiki", "lala", "mimi"];
/// Names for the largest supported test cluster.
pub const NAMES: [&str; 16] = [
    "kiki", "lala", "mimi", "nana", "toto", "coco", "dodo", "fifi", "gigi", "rara", "sasa", "tata", "vivi",
    "wawa", "yaya", "zaza",
];
pub const GROUP: &str = "demo";
/// The `detect` of tests that are not about timing. Its lease outlasts the stalls of a busy host.
pub const DETECT: Duration = Duration::from_secs(3);
/// A generous timeout for every wait; not a performance target.
pub const LIMIT: Duration = Duration::from_secs(180);
/// The shortest polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const LONGEST_POLL_INTERVAL: Duration = Duration::from_millis(400);

/// How long the cluster took to form.
#[derive(Clone, Copy, Debug)]
pub struct Formation {
    /// Until the first server serves its registry.
    pub first: Duration,
    /// Until all servers are up and voting, and the cluster tolerates one failure.
    pub all: Duration,
}

/// A cluster on lab machines.
pub struct Cluster {
    lab: Arc<Lab>,
    make: ClusterOptions,
    calls: Calls,
    guards: Mutex<Vec<Option<Child>>>,
    versions: Mutex<Vec<Version>>,
    formation: Formation,
    registrations: Vec<Registration>,
}

impl Cluster {
    /// Creates a cluster and waits until it is healthy.
    pub fn start(make: ClusterOptions) -> io::Result<Self> {
        let began = Instant::now();
        let mut cluster = Self::prepare(make)?;
        let prepared = began.elapsed();
        cluster = cluster.form()?;
        cluster.await_whole()?;
        cluster.formation.all = began.elapsed() - prepared;
        Ok(cluster)
    }

    /// Creates the machines and the configuration without starting Tasuki.
    pub fn prepare(make: ClusterOptions) -> io::Result<Self> {
        let zero = Duration::ZERO;
        let mut cluster = Self {
            registrations: Vec::new(),
            guards: Mutex::new((0..make.servers).map(|_| None).collect()),
            versions: Mutex::new(vec![Version::of(&make); make.servers]),
            formation: Formation { first: zero, all: zero },
            calls: Calls::new()?,
            lab: Arc::new(Lab::start(&NAMES[..make.servers])?),
            make,
        };
        let register = |server| Registration::new(NAMES[server], cluster.data(server), cluster.log(server));
        cluster.registrations = (0..cluster.size()).map(register).collect();
        fs::write(cluster.config_file(), cluster.config())?;
        Ok(cluster)
    }

    /// Initialises the cluster on the first server and joins the others. Does not wait for the group.
    pub fn form(mut self) -> io::Result<Self> {
        let began = Instant::now();
        self.found()?;
        for server in 1..self.make.servers {
            let token = self.token(server)?;
            if server == 1 {
                self.formation.first = began.elapsed();
            }
            self.join(server, &token)?;
        }
        Ok(self)
    }

    /// Initialises the cluster on the first server.
    pub fn found(&self) -> io::Result<()> {
        let file = self.config_file().to_string_lossy().into_owned();
        self.must(0, &["cluster", "init", "--config", &file, "--server", NAMES[0]])?;
        self.start_guard(0)
    }

    fn config_file(&self) -> PathBuf {
        self.lab.folder().join("cluster.toml")
    }

    /// Sets the group's desired state to online.
    pub fn start_group(&self) -> io::Result<()> {
        self.must(0, &["group", "start", GROUP, "--no-wait"])
    }

    /// Waits until the first server issues a join token for `server`.
    pub fn token(&self, server: usize) -> io::Result<String> {
        await_some("a token", || Ok(self.calls.token(&self.data(0), NAMES[server]).ok()))
    }

    /// Joins a server to the cluster.
    pub fn join(&self, server: usize, token: &str) -> io::Result<()> {
        let member = Network::Interconnect.address(0).to_string();
        self.must(server, &["cluster", "join", &member, "--token", token, "--server", NAMES[server]])?;
        self.start_guard(server)
    }

    /// The group whose home is this server, in a cluster with one group per server.
    #[must_use]
    pub fn group_of(home: usize) -> String {
        format!("on-{}", NAMES[home])
    }

    #[must_use]
    pub fn size(&self) -> usize {
        self.make.servers
    }

    #[must_use]
    pub fn lab(&self) -> &Arc<Lab> {
        &self.lab
    }

    /// The gRPC client for the nodes.
    #[must_use]
    pub fn calls(&self) -> &Calls {
        &self.calls
    }

    #[must_use]
    pub fn make(&self) -> &ClusterOptions {
        &self.make
    }

    #[must_use]
    pub fn formation(&self) -> Formation {
        self.formation
    }

    #[must_use]
    pub fn address(&self) -> IpAddr {
        floating(0)
    }

    /// The service's address.
    #[must_use]
    pub fn target(&self) -> SocketAddr {
        SocketAddr::new(self.address(), 8080)
    }

    #[must_use]
    pub fn data(&self, server: usize) -> PathBuf {
        self.lab.data_dir(server)
    }

    /// The log of a server's guard and node, across all its boots.
    #[must_use]
    pub fn log(&self, server: usize) -> PathBuf {
        self.lab.folder().join(format!("{}.log", NAMES[server]))
    }

    /// Starts a server's guard, as init does. Fails if the server is off.
    pub fn start_guard(&self, server: usize) -> io::Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(self.log(server))?;
        let mut command = self.lab.command(server, "nice")?;
        let version = self.version(server);
        command.args(["-n", &self.make.nice.to_string()]).arg(&version.program).envs(version.environment());
        command.arg("--data").arg(self.data(server)).args(["guard", "--no-power", "--run"]);
        command.arg(self.lab.run_dir(server));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let guard = command.spawn()?;
        if let Some(mut old) = self.guards()[server].replace(guard) {
            old.wait()?;
        }
        Ok(())
    }

    /// Sets the version that a server runs from its next start.
    pub fn run_as(&self, server: usize, version: Version) {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner)[server] = version;
    }

    fn version(&self, server: usize) -> Version {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner)[server].clone()
    }

    /// Waits until a server's guard has exited.
    pub fn await_guard_end(&self, server: usize) -> io::Result<()> {
        await_true("end of the guard", || match &mut self.guards()[server] {
            Some(guard) => Ok(guard.try_wait()?.is_some()),
            None => Ok(true),
        })
    }

    /// Simulates a power loss.
    pub fn power_off(&self, server: usize) -> io::Result<()> {
        self.lab.power_off(server)?;
        // Only the wrapper process on the host remains.
        if let Some(mut guard) = self.guards()[server].take() {
            guard.wait()?;
        }
        Ok(())
    }

    /// Powers a server on and starts its guard. Fails if it is already on.
    pub fn power_on(&self, server: usize) -> io::Result<()> {
        self.lab.power_on(server)?;
        self.start_guard(server)
    }

    /// Runs a `tasuki` command on a server, with its data directory.
    pub fn tasuki(&self, server: usize, args: &[&str]) -> io::Result<Output> {
        self.command(server)?.args(args).output()
    }

    /// The `tasuki` of a server, without arguments.
    pub fn command(&self, server: usize) -> io::Result<Command> {
        let mut command = self.lab.command(server, &self.version(server).program)?;
        command.arg("--data").arg(self.data(server));
        Ok(command)
    }

    /// Replaces the configuration through a server.
    pub fn push(&self, server: usize, config: &str) -> io::Result<()> {
        let file = self.lab.folder().join("pushed.toml");
        fs::write(&file, config)?;
        self.must(server, &["config", "push", "--yes", &file.to_string_lossy()])
    }

    fn must(&self, server: usize, args: &[&str]) -> io::Result<()> {
        let done = self.tasuki(server, args)?;
        match done.status.success() {
            true => Ok(()),
            false => Err(io::Error::other(format!(
                "tasuki {}: {}",
                args.join(" "),
                String::from_utf8_lossy(&done.stderr).trim()
            ))),
        }
    }

    pub fn guard(&self, server: usize) -> io::Result<Process> {
        self.process(server, "guard")
    }

    pub fn node(&self, server: usize) -> io::Result<Process> {
        self.process(server, "node")
    }

    /// Runs from the moment that the server first opens a replica.
    pub fn mirror_process(&self, server: usize) -> io::Result<Process> {
        self.process(server, "__mirror")
    }

    pub fn service(&self, server: usize) -> io::Result<Process> {
        self.process(server, "__demo-http")
    }

    fn process(&self, server: usize, subcommand: &str) -> io::Result<Process> {
        let mut found = self.lab.processes(server, &["tasuki", subcommand])?;
        // `--data /…/node` would match too; the subcommand may come before or after it.
        found.retain(|process| !process.words.iter().any(|it| it == "__run") && !process.is_fork());
        found.pop().ok_or_else(|| io::Error::other(format!("no {subcommand} runs on {}", NAMES[server])))
    }

    /// The cluster status from the first node that answers.
    pub fn status(&self) -> io::Result<wire::ClusterStatusResponse> {
        let on = (0..self.size()).filter(|server| self.lab.is_on(*server));
        let mut failed = io::Error::other("every server is off");
        for server in on {
            match self.calls.status(&self.data(server)) {
                Ok(status) if status.confirmed => return Ok(status),
                Ok(_) => failed = io::Error::other("no quorum"),
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }

    /// The server on which the group is online, and the leader.
    pub fn active_and_leader(&self) -> io::Result<(usize, usize)> {
        let status = self.status()?;
        let group = status.groups.iter().find(|group| group.name == GROUP && online(group));
        let active = group.and_then(|group| self.lab.number(&group.server));
        match (active, self.lab.number(&status.leader)) {
            (Some(active), Some(leader)) => Ok((active, leader)),
            _ => Err(io::Error::other("the group is not online, or nobody leads")),
        }
    }

    /// Waits until every server reports that all are up, connected on every path and voting, that the group
    /// is online, and that one more failure is tolerated. The error says what was missing.
    pub fn await_whole(&self) -> io::Result<()> {
        let began = Instant::now();
        loop {
            let missing = (0..self.size()).find_map(|server| {
                let seen = match self.calls.status(&self.data(server)) {
                    Ok(status) => match self.make.groups {
                        Groups::One => missing(&status),
                        Groups::OnEveryServer => missing_servers(&status).or_else(|| not_at_home(&status)),
                    },
                    Err(error) => Some(error.to_string()),
                };
                seen.map(|what| format!("{}: {what}", NAMES[server]))
            });
            match missing {
                None => return Ok(()),
                Some(what) if began.elapsed() > LIMIT => {
                    return Err(timed_out(format!("the cluster is not whole within {LIMIT:?}: {what}")));
                }
                Some(_) => std::thread::sleep(poll_interval(began)),
            }
            self.reset_failed_starts();
        }
    }

    /// A start that has failed under a fault counts until an operator resets its group. This does so only for a group
    /// that is online again, so it helps no recovery.
    fn reset_failed_starts(&self) {
        let Ok(status) = self.calls.status(&self.data(0)) else { return };
        for group in status.groups.iter().filter(|group| health::online(group)) {
            let advice = format!("then run `tasuki group reset {}`", group.name);
            if let Some(warning) = status.warnings.iter().find(|warning| warning.ends_with(&advice)) {
                println!("{warning}");
                drop(self.tasuki(0, &["group", "reset", &group.name]));
            }
        }
    }

    /// Waits until every server reports that all are up, connected and voting, and that the quorum tolerates
    /// one more failure, whether or not the group could fail over.
    pub fn await_servers(&self) -> io::Result<()> {
        let quorum = |status: &wire::ClusterStatusResponse| {
            status.survival.as_ref().is_some_and(|survival| survival.survives)
        };
        let are = |server: usize| {
            let status = self.calls.status(&self.data(server));
            status.is_ok_and(|status| unheard(&status).is_none() && quorum(&status))
        };
        await_true("all servers with a quorum to spare", || Ok((0..self.size()).all(are)))
    }

    /// Waits until `tasuki check` on a server reports nothing but jitter.
    pub fn await_check(&self, server: usize) -> io::Result<()> {
        let mut line = String::new();
        let passed = await_true("passing check", || {
            let checked = self.tasuki(server, &["check"])?;
            line = String::from_utf8_lossy(&checked.stdout).into_owned();
            Ok(checked.status.success() || is_only_jitter(&line))
        });
        passed.map_err(|error| io::Error::other(format!("{error}: {line}")))
    }

    /// The current `detect`, according to the first server.
    pub fn detect(&self) -> io::Result<Duration> {
        self.calls.detect(&self.data(0))
    }

    /// Waits up to [`LIMIT`] until an automatic `detect` has reached its minimum and no earlier value still
    /// applies. Returns the value at that point.
    pub fn await_least_detect(&self) -> io::Result<Duration> {
        let began = Instant::now();
        while self.make.automatic && self.detect()? > self.make.least && began.elapsed() < LIMIT {
            std::thread::sleep(self.make.detect);
        }
        self.await_settled_times();
        self.detect()
    }

    /// After a timing change, and after its own start, a node keeps using the earlier timeouts for a while.
    pub fn await_settled_times(&self) {
        if self.make.automatic {
            std::thread::sleep(Timing::from_detect(self.make.detect).takeover_wait() * 2);
        }
    }

    /// Moves the group and waits for the move to complete.
    pub fn move_to(&self, server: usize) -> io::Result<()> {
        let (active, _) = await_some("an active server", || Ok(self.active_and_leader().ok()))?;
        if active != server {
            self.calls.move_group(&self.data(server), GROUP, NAMES[server])?;
            await_true("the group on the other server", || {
                Ok(self.active_and_leader().is_ok_and(|(active, _)| active == server))
            })?;
        }
        Ok(())
    }

    /// The last lines of the logs, for a failure report.
    #[must_use]
    pub fn last_words(&self, lines: usize) -> String {
        let last = |server: usize| {
            let text = read(&self.log(server));
            let all: Vec<&str> = text.lines().collect();
            let tail = all[all.len().saturating_sub(lines)..].join("\n  ");
            format!("{}:\n  {tail}\n", NAMES[server])
        };
        (0..self.size()).map(last).collect()
    }

    fn guards(&self) -> MutexGuard<'_, Vec<Option<Child>>> {
        self.guards.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.registrations.iter().for_each(Registration::print_log_if_panicking);
        for server in 0..self.size() {
            // A machine that cannot be powered off now is removed with the lab.
            let _ = self.power_off(server);
        }
    }
}

/// The floating IP address of the group whose home is this server.
#[must_use]
pub fn floating(home: usize) -> IpAddr {
    floating_v4(u8::try_from(home).unwrap_or(u8::MAX)).into()
}

/// Polls a condition for up to [`LIMIT`].
pub fn await_true(what: &str, mut condition: impl FnMut() -> io::Result<bool>) -> io::Result<()> {
    await_some(what, || Ok(condition()?.then_some(())))
}

/// Polls for a value for up to [`LIMIT`].
pub fn await_some<T>(what: &str, poll: impl FnMut() -> io::Result<Option<T>>) -> io::Result<T> {
    await_some_within(LIMIT, what, poll)
}

/// Polls for a value for up to `limit`. After that, the error gives the cluster's own reason.
pub fn await_some_within<T>(
    limit: Duration,
    what: &str,
    mut poll: impl FnMut() -> io::Result<Option<T>>,
) -> io::Result<T> {
    let began = Instant::now();
    loop {
        let asked = Instant::now();
        if let Some(found) = poll()? {
            return Ok(found);
        }
        if began.elapsed() > limit {
            return Err(timed_out(format!("no {what} within {limit:?}")));
        }
        // A poll that runs programs must leave most of the processor to the cluster that it waits for.
        std::thread::sleep(poll_interval(began).max((asked.elapsed() * 3).min(LONGEST_POLL_INTERVAL)));
    }
}

/// The pause between two polls of a wait: a fiftieth of the wait so far, so that long waits load no node.
pub(crate) fn poll_interval(began: Instant) -> Duration {
    (began.elapsed() / 50).clamp(POLL_INTERVAL, POLL_INTERVAL * 20)
}

fn read(path: &Path) -> String {
    let mut text = Vec::new();
    // A missing file counts as empty.
    let _ = File::open(path).and_then(|mut file| io::Read::read_to_end(&mut file, &mut text));
    String::from_utf8_lossy(&text).into_owned()
}

// Former names.
#[doc(hidden)]
pub use self::{
    ClusterOptions as Make, baselines as beside, partition_patterns as pictures, partition_run as parted,
    probe_target as watched,
};
