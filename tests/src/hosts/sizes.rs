//! Measures how cluster size affects joining under load, idle cost and failover.

use std::{
    io,
    time::{Duration, Instant},
};

use tasuki_core::timing::Timing;

use super::{
    Cluster, ClusterOptions, await_true, baselines,
    cost::{self, Usage},
    fault::Fault,
    round::boot_clock,
};
use crate::{
    client::{Client, Pace},
    numbers::Times,
};

/// The length and number of idle measurements.
const IDLE: Duration = Duration::from_secs(5);
const SPANS: usize = 5;

/// The measurements for one cluster size.
#[derive(Clone, Debug)]
pub struct Size {
    /// The value that the cluster chose automatically.
    pub detect: Duration,
    /// From the first token until all servers are up, connected and have their intended votes, and the
    /// service tolerates the loss of any one.
    pub joined: Duration,
    /// The longest interval without a response during the joins.
    pub gap: Duration,
    /// The idle leader.
    pub leader: Idle,
    /// The median of the other idle nodes.
    pub other: Idle,
    /// The baseline: one datagram round trip per heartbeat interval, in percent of a core.
    pub bare: f64,
    /// The outages when the active server, which is not the leader, loses power.
    pub lost: Times,
}

/// The cost of an idle node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Idle {
    /// CPU and memory.
    pub usage: Usage,
    /// Packets per second sent by its server.
    pub packets: u64,
}

/// Measures one size. Fails if a join fails or interrupts the service, or if a failover fails.
pub fn measure(servers: usize, rounds: u64) -> io::Result<Size> {
    let (cluster, joined, gap) = form(servers)?;
    let detect = cluster.await_least_detect()?;
    let (leader, other) = idle(&cluster)?;
    let bare = baselines::bare_beats(cluster.lab(), Timing::automatic(detect, Duration::ZERO).beat, 60)?;
    let mut outages = Vec::new();
    for _ in 0..rounds {
        cluster.await_settled_times();
        let round = cluster.suffer(Fault::PowerLost { leads: false })?;
        eprintln!("{servers} servers: {round}");
        outages.push(round.outage);
    }
    Ok(Size { detect, joined, gap, leader, other, bare, lost: Times::new(outages) })
}

/// Forms a cluster; also returns the duration of the joins and the longest interval without a response. Fails
/// if a join fails or interrupts the service.
pub fn form(servers: usize) -> io::Result<(Cluster, Duration, Duration)> {
    let cluster = Cluster::prepare(ClusterOptions { servers, ..ClusterOptions::automatic()? })?;
    let (joined, gap) = joins(&cluster).map_err(|error| {
        io::Error::other(format!("{servers} servers join: {error}\n{}", cluster.last_words(10)))
    })?;
    Ok((cluster, joined, gap))
}

/// Joins the other servers one by one while a client polls the group on the first.
fn joins(cluster: &Cluster) -> io::Result<(Duration, Duration)> {
    cluster.found()?;
    await_true("a group on the first server", || Ok(cluster.active_and_leader().is_ok()))?;
    let events = cluster.calls().events([cluster.data(0)]);
    let client = Client::start(cluster.lab().client(), cluster.target(), Pace::default())?;
    let (began, began_boot) = (Instant::now(), boot_clock());
    for server in 1..cluster.size() {
        let token = cluster.token(server)?;
        cluster.join(server, &token)?;
    }
    cluster.await_whole()?;
    let joined = began.elapsed();
    let (history, events) = (client.finish(), events.so_far());
    let answered = history.answered().len();
    if answered != 1 {
        return Err(io::Error::other(format!("{answered} instances of the service have answered")));
    }
    let alarm = |kind: &str| matches!(kind, "server-judged" | "verdict-stand-down" | "isolated" | "deposed");
    let alarms = events.iter().filter(|event| event.boot_ns > began_boot && alarm(&event.kind));
    let alarms: Vec<&str> = alarms.map(|event| event.text.as_str()).collect();
    if !alarms.is_empty() {
        return Err(io::Error::other(format!("false alarms: {}", alarms.join("; "))));
    }
    Ok((joined, history.longest_gap().map_or(Duration::ZERO, |gap| gap.length())))
}

/// The median of several measurements.
fn idle(cluster: &Cluster) -> io::Result<(Idle, Idle)> {
    let (leader, other) = (0..SPANS).map(|_| idle_once(cluster)).collect::<io::Result<(Vec<_>, Vec<_>)>>()?;
    Ok((middle(leader), middle(other)))
}

fn middle(mut all: Vec<Idle>) -> Idle {
    all.sort_by(|one, other| one.usage.cpu.total_cmp(&other.usage.cpu));
    all.get(all.len() / 2).copied().unwrap_or_default()
}

fn idle_once(cluster: &Cluster) -> io::Result<(Idle, Idle)> {
    let packets =
        || (0..cluster.size()).map(|server| cost::packets(cluster, server)).collect::<io::Result<Vec<_>>>();
    let (before, began) = (packets()?, Instant::now());
    let usages = cost::idle(cluster, IDLE)?;
    let (after, seconds) = (packets()?, began.elapsed().as_secs().max(1));
    let (_, leader) = cluster.active_and_leader()?;
    let sent = before.iter().zip(after).map(|(before, after)| after.saturating_sub(*before) / seconds);
    let mut all: Vec<Idle> =
        usages.into_iter().zip(sent).map(|((_, usage), packets)| Idle { usage, packets }).collect();
    Ok((all.swap_remove(leader), middle(all)))
}
