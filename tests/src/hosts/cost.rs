//! Measures the cost of an idle cluster and of a registry write.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use nix::{time::clock_getcpuclockid, unistd::Pid};
use tasuki_proto::v1::{self as wire, cluster_client::ClusterClient};

use super::{Cluster, GROUP, SERVERS, calls::channel, round::boot_clock};
use crate::{
    client::{Client, Pace},
    network::Process,
    numbers::Times,
};

/// The resource usage of one process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Share of one core, in percent.
    pub cpu: f64,
    /// Resident memory, in kibibytes.
    pub resident: u64,
}

/// The usage of each server's guard and node over `span`. Fails if one of them exits.
pub fn idle(cluster: &Cluster, span: Duration) -> io::Result<Vec<(Usage, Usage)>> {
    let mut all = Vec::new();
    for server in 0..cluster.size() {
        all.push([cluster.guard(server)?, cluster.node(server)?]);
    }
    let used = |process: &Process| cpu_time(process.pid);
    let before: Vec<_> = all.iter().map(|pair| pair.each_ref().map(used)).collect();
    let began = Instant::now();
    std::thread::sleep(span);
    let passed = began.elapsed();
    let mut usages = Vec::new();
    for (pair, before) in all.iter().zip(before) {
        let mut usage = [Usage::default(); 2];
        for ((process, before), usage) in pair.iter().zip(before).zip(&mut usage) {
            let used = used(process)?.saturating_sub(before?);
            usage.cpu = used.as_secs_f64() / passed.as_secs_f64() * 100.0;
            usage.resident = resident(process.pid)?;
        }
        let [guard, node] = usage;
        usages.push((guard, node));
    }
    Ok(usages)
}

/// The packets that a server has sent so far, on all networks.
pub fn packets(cluster: &Cluster, server: usize) -> io::Result<u64> {
    let table = fs::read_to_string(format!("/proc/{}/net/dev", cluster.node(server)?.pid))?;
    let sent = |line: &str| {
        let (interface, numbers) = line.split_once(':')?;
        // Eight receive columns precede the transmit columns: bytes, packets.
        let sent = numbers.split_whitespace().nth(9)?.parse::<u64>().ok()?;
        (interface.trim() != "lo").then_some(sent)
    };
    Ok(table.lines().filter_map(sent).sum())
}

/// The CPU usage of all Tasuki processes on a server over `span`, in percent of one core.
pub fn processor(cluster: &Cluster, server: usize, span: Duration) -> io::Result<f64> {
    let used = || -> io::Result<BTreeMap<i32, Duration>> {
        let own = cluster.lab().processes(server, &["tasuki"])?;
        Ok(own.iter().filter_map(|process| Some((process.pid, cpu_time(process.pid).ok()?))).collect())
    };
    let (before, began) = (used()?, Instant::now());
    std::thread::sleep(span);
    let passed = began.elapsed();
    // A process that started during the span used all its CPU time within it.
    let spent = used()?
        .into_iter()
        .map(|(pid, now)| now.saturating_sub(before.get(&pid).copied().unwrap_or_default()));
    Ok(spent.sum::<Duration>().as_secs_f64() / passed.as_secs_f64() * 100.0)
}

/// Times sequential registry writes through the node of `server`, and as many plain appends with `fdatasync`
/// in the same directory.
pub fn writes(cluster: &Cluster, server: usize, count: usize) -> io::Result<(Times, Times)> {
    let registry = cluster.calls().block_on(async {
        let mut client = ClusterClient::new(channel(&cluster.data(server)).await?);
        let mut times = Vec::with_capacity(count);
        for _ in 0..count {
            // One log entry, whose only secret is random.
            let request = wire::IssueTokenRequest { server: String::new(), valid_seconds: 1 };
            let began = Instant::now();
            client.issue_token(request).await?;
            times.push(began.elapsed());
        }
        Ok::<_, tonic::Status>(times)
    });
    let registry = registry.map_err(|status| io::Error::other(status.message().to_owned()))?;
    Ok((Times::new(registry), Times::new(appends(cluster.lab().folder(), count)?)))
}

fn appends(dir: &Path, count: usize) -> io::Result<Vec<Duration>> {
    let mut file = File::create(dir.join("appended"))?;
    let mut times = Vec::with_capacity(count);
    for _ in 0..count {
        let began = Instant::now();
        file.write_all(&[7; 256])?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    Ok(times)
}

/// CPU-bound processes at normal priority. They are killed on drop.
pub struct Busy(Vec<Child>);

impl Busy {
    /// Starts `count` processes.
    pub fn start(count: usize) -> io::Result<Self> {
        let mut all = Self(Vec::new());
        for _ in 0..count {
            let mut command = Command::new("sh");
            command.args(["-c", "while :; do :; done"]).stdin(Stdio::null());
            all.0.push(command.spawn()?);
        }
        Ok(all)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        for child in &mut self.0 {
            // It may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Counts of false alarms: reactions although nothing had failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Alarms {
    /// The service answered from another process.
    pub failovers: usize,
    /// A server was declared dead.
    pub judged: usize,
    /// A server self-fenced, or was about to, because its lease expired.
    pub leases: usize,
    /// Another leader was elected.
    pub elections: usize,
    /// All paths to a server were reported down.
    pub paths: usize,
    /// The longest interval without a response.
    pub longest: Duration,
}

impl Alarms {
    /// Whether there was no false alarm.
    #[must_use]
    pub fn none(&self) -> bool {
        self.failovers + self.judged + self.leases == 0
    }
}

/// Watches a healthy cluster for false alarms while its registry is backed up repeatedly.
pub fn false_alarms(cluster: &Cluster, span: Duration) -> io::Result<Alarms> {
    cluster.await_whole()?;
    let nodes = || -> io::Result<Vec<i32>> {
        (0..SERVERS.len()).map(|server| Ok(cluster.node(server)?.pid)).collect()
    };
    let before = nodes()?;
    let events = cluster.calls().events((0..SERVERS.len()).map(|server| cluster.data(server)));
    let client = Client::start(cluster.lab().client(), cluster.target(), Pace::default())?;
    let began = boot_clock();
    let until = Instant::now() + span;
    for server in (0..SERVERS.len()).cycle().take_while(|_| Instant::now() < until) {
        cluster.tasuki(server, &["registry", "backup"])?; // where that fails, the reason is among the alarms
        std::thread::sleep(span / 10);
    }
    let history = client.finish();
    let seen = events.so_far();
    // A node whose lease expired reports its isolation, or was killed by its guard and has a new pid.
    let stood_down = nodes()?.iter().zip(&before).filter(|(now, then)| now != then).count();
    let count = |kinds: &[&str]| {
        let late = seen.iter().filter(|event| event.boot_ns > began);
        late.filter(|event| kinds.contains(&event.kind.as_str())).count()
    };
    let group = format!("group/{GROUP}");
    let starts = seen.iter().filter(|event| event.kind == "group-starting" && event.object == group).count();
    Ok(Alarms {
        failovers: history.answered().len().saturating_sub(1).max(starts),
        judged: count(&["server-judged"]),
        leases: stood_down + count(&["verdict-stand-down", "isolated"]),
        elections: count(&["leading"]),
        paths: count(&["path-lost"]),
        longest: history.longest_gap().map_or(span, |gap| gap.length()),
    })
}

/// The CPU time of all threads of a process.
pub fn cpu_time(pid: i32) -> io::Result<Duration> {
    Ok(clock_getcpuclockid(Pid::from_raw(pid))?.now()?.into())
}

/// The resident memory of a process, in kibibytes.
pub fn resident(pid: i32) -> io::Result<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let number = line.and_then(|line| line.trim().trim_end_matches("kB").trim().parse().ok());
    number.ok_or_else(|| io::Error::other("no VmRSS"))
}
