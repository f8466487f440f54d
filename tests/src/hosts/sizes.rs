//! What a cluster costs by its size: to form under a service that runs, to idle, and to lose a server.

use std::{
    io,
    time::{Duration, Instant},
};

use tasuki_core::timing::Timing;

use super::{
    Cluster, Make, await_true, beside,
    cost::{self, Usage},
    fault::Fault,
    round::boot_clock,
};
use crate::{
    client::{Client, Pace},
    numbers::Times,
};

/// How long nothing happens, and how often.
const IDLE: Duration = Duration::from_secs(5);
const SPANS: usize = 5;

/// One size, measured.
#[derive(Clone, Debug)]
pub struct Size {
    /// What the cluster has set by itself.
    pub detect: Duration,
    /// From the first token until all are up, hear each other and vote as they should, and the service could lose
    /// any of them.
    pub joined: Duration,
    /// The longest time without an answer meanwhile.
    pub gap: Duration,
    /// The node of the leader when nothing happens.
    pub leader: Idle,
    /// That of the others: the middle one.
    pub other: Idle,
    /// What one datagram and its answer at each beat cost a thread that does nothing else, in percent of a core.
    pub bare: f64,
    /// What a client sees when the server that runs the service, and does not lead, loses its power.
    pub lost: Times,
}

/// A node when nothing happens.
#[derive(Clone, Copy, Debug, Default)]
pub struct Idle {
    /// Processor and memory.
    pub usage: Usage,
    /// Packets that its server sends in a second.
    pub packets: u64,
}

/// Measures one size.
///
/// # Errors
/// When what runs is stopped because others join, when a join fails, or when a loss is not survived.
pub fn measure(servers: usize, rounds: u64) -> io::Result<Size> {
    let (cluster, joined, gap) = form(servers)?;
    let detect = cluster.await_least_detect()?;
    let (leader, other) = idle(&cluster)?;
    let bare = beside::bare_beats(cluster.lab(), Timing::automatic(detect, Duration::ZERO).beat, 60)?;
    let mut outages = Vec::new();
    for _ in 0..rounds {
        cluster.await_settled_times();
        let round = cluster.suffer(Fault::PowerLost { leads: false })?;
        eprintln!("{servers} servers: {round}");
        outages.push(round.outage);
    }
    Ok(Size { detect, joined, gap, leader, other, bare, lost: Times::new(outages) })
}

/// A cluster of so many servers, how long they took to join, and the longest time without an answer meanwhile.
///
/// # Errors
/// When what runs is stopped because others join, or a join fails.
pub fn form(servers: usize) -> io::Result<(Cluster, Duration, Duration)> {
    let cluster = Cluster::prepare(Make { servers, ..Make::automatic()? })?;
    let (joined, gap) = joins(&cluster).map_err(|error| {
        io::Error::other(format!("{servers} servers join: {error}\n{}", cluster.last_words(10)))
    })?;
    Ok((cluster, joined, gap))
}

/// All others join one after another, while a client asks the group on the first one.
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
    let alarm = |kind: &str| matches!(kind, "server-judged" | "verdict-stand-down" | "deposed");
    let alarms = events.iter().filter(|event| event.boot_ns > began_boot && alarm(&event.kind));
    let alarms: Vec<&str> = alarms.map(|event| event.text.as_str()).collect();
    if !alarms.is_empty() {
        return Err(io::Error::other(format!("false alarms: {}", alarms.join("; "))));
    }
    Ok((joined, history.longest_gap().map_or(Duration::ZERO, |gap| gap.length())))
}

/// Of several spans, the middle one.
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
