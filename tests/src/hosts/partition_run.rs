//! Measures one partition pattern: when groups stop on the losing side and start on the winning side, which
//! server leads, and whether uninvolved servers are affected.

mod stalls;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use tasuki_core::timing::Timing;

use self::stalls::{HostStalls, StallProbe};
use super::{
    Cluster, NAMES, await_some, await_true, floating, missing_servers, online,
    partition_patterns::{Outcome, PartitionPattern},
};
use crate::{
    failure::{self, TWO_OWNERS},
    network::presence::{
        Activity, Presence, PresenceProbe, TrackedGroup, activity, control_group, resource_cgroup,
    },
};

/// The interval at which servers are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(4);
/// The interval at which each node is asked for the leader.
const ASK: Duration = Duration::from_millis(150);
/// The observation time before and after the partition.
const CALM: Duration = Duration::from_millis(200);

/// The result of one partition. A frozen resource counts as stopped.
#[derive(Clone, Debug)]
pub struct PartitionResult {
    pub picture: PartitionPattern,
    /// From the partition until the last resource that had to stop had stopped.
    pub stopped: Option<Duration>,
    /// From the partition until the first resource started elsewhere.
    pub started: Option<Duration>,
    /// The shortest time from stop to start among the groups that moved, in milliseconds.
    pub gap: Option<f64>,
    /// How long two servers were proven to run parts of the same group.
    pub overlap: Duration,
    /// The servers on which a resource stopped, except those that only rode through a stall of the host.
    pub interrupted: BTreeSet<usize>,
    /// The servers that were affected and should not have been.
    pub shaken: BTreeSet<usize>,
    /// Leader changes between the partition and full recovery, except further ones after a stall of the host.
    pub leader_changes: usize,
    /// Raft terms in that period.
    pub terms: u64,
    /// From the end of the partition until the cluster was healthy and all groups were home.
    pub healed: Duration,
}

impl Cluster {
    /// Partitions the cluster, waits for the expected outcome, heals it and waits for full recovery. If an
    /// invariant is violated, the error includes the nodes' last log lines.
    pub fn fall_apart(&self, pattern: &PartitionPattern) -> io::Result<PartitionResult> {
        let done = self.partition_and_heal(pattern).and_then(|parted| match parted.broken() {
            None => Ok(parted),
            Some(what) => Err(io::Error::other(format!("{what}\n{parted}"))),
        });
        done.map_err(|error| {
            // A cluster left partitioned would fail every later case.
            let _either_way_it_is_reported = self.lab().part(&[]);
            io::Error::other(format!("{pattern}: {error}\n{}", self.last_words(60)))
        })
    }

    fn partition_and_heal(&self, pattern: &PartitionPattern) -> io::Result<PartitionResult> {
        self.await_whole()?;
        self.await_isolation_level()?;
        let order = self.leader_first()?;
        let probe = PresenceProbe::start(self.lab(), self.sought(), SAMPLE_INTERVAL);
        let leaders = Leaders::watch(self);
        let (stalls, services) = (StallProbe::start(self.lab().folder())?, self.service_pids());
        let outcome = failure::catch_panic(|| {
            std::thread::sleep(CALM);
            self.lab().part(&pattern.placed(&order))?;
            let cut = Instant::now();
            self.await_outcome(pattern, &order)?;
            let (mending, survivors) = (Instant::now(), self.service_pids());
            self.lab().part(&[])?;
            self.await_whole()?;
            // A former owner that thaws instead of being killed shows as an overlap.
            await_true("end of every isolation", || {
                Ok((0..self.size()).all(|server| !self.has_resource(server, Activity::Frozen)))
            })?;
            let healed = mending.elapsed();
            std::thread::sleep(CALM);
            Ok((cut, mending, survivors, healed))
        });
        let (presence, leaders) = (probe.finish(), leaders.finish());
        let (cut, mending, survivors, healed) = failure::judge(outcome, two_owners(presence.overlap()))?;
        let stalls = stalls.finish()?;
        let mut result = self.evaluate(pattern, &order, &presence, &leaders, (cut, mending), healed);
        if pattern.outcome != Outcome::Nobody {
            result.interrupted.retain(|&home| {
                let survived = services[home].is_some() && services[home] == survivors[home];
                !(survived && self.rode_through_stall(home, &presence, &stalls, mending))
            });
            result.shaken.retain(|home| result.interrupted.contains(home));
        }
        if result.leader_changes > 1 {
            // A leader that gets no processor falls silent, and is rightly replaced.
            let changes = leaders.windows(2).filter(|pair| pair[0].server != pair[1].server);
            let unexplained =
                changes.filter(|pair| !self.has_stalled(&stalls, pair[1].seen, "the leader changed"));
            result.leader_changes = unexplained.count().max(1);
        }
        Ok(result)
    }

    fn await_outcome(&self, pattern: &PartitionPattern, order: &[usize]) -> io::Result<()> {
        let detect = self.make().detect;
        match &pattern.outcome {
            Outcome::Wins(winners) => {
                let winners: Vec<usize> = winners.iter().map(|position| order[*position]).collect();
                await_true("everything on the winning side", || Ok(self.all_run_on(&winners)))?;
                await_true("end of what ran on the losing side", || {
                    Ok((0..self.size())
                        .all(|server| winners.contains(&server) || !self.anything_runs(server)))
                })?;
                std::thread::sleep(detect * 2);
            }
            Outcome::One => {
                await_true("everything on one of the two", || {
                    let alone = |server: usize| self.all_run_on(&[server]) && !self.anything_runs(1 - server);
                    Ok((0..2).any(alone))
                })?;
                std::thread::sleep(detect * 2);
            }
            Outcome::Nobody => {
                await_true("end of everything", || {
                    Ok((0..self.size()).all(|server| !self.anything_runs(server)))
                })?;
                std::thread::sleep(detect * 2);
            }
            // Wait twice as long as any unwanted reaction would take; every group must run meanwhile.
            Outcome::Aside(_) => {
                std::thread::sleep(detect * 8);
                let all: Vec<usize> = (0..self.size()).collect();
                await_true("everything on some server, as one with a quorum sees it", || {
                    Ok(self.all_run_on(&all))
                })?;
            }
        }
        Ok(())
    }

    /// The pids of each server's own service, running or frozen.
    fn service_pids(&self) -> Vec<Option<String>> {
        let pids = |(home, tracked): (usize, TrackedGroup)| {
            let cgroup = resource_cgroup(self.lab(), home, &tracked.group, &tracked.resource)?;
            std::fs::read_to_string(cgroup.join("cgroup.procs")).ok().filter(|pids| !pids.is_empty())
        };
        self.sought().into_iter().enumerate().map(pids).collect()
    }

    /// Whether a server kept its group, and the host explains why its lease expired. Failure detection leaves a
    /// survivor over a quarter of the lease for the tie-break and the election, whose steps each wait for a processor
    /// or a sync. A survivor that takes longer is isolated until it has a lease again (R43).
    fn rode_through_stall(
        &self,
        home: usize,
        presence: &Presence,
        stalls: &HostStalls,
        mending: Instant,
    ) -> bool {
        let mut runs = presence.runs(&Self::group_of(home));
        runs.retain(|run| run.from < mending);
        if runs.iter().any(|run| run.server != NAMES[home]) {
            return false;
        }
        let Some(isolated) = runs.iter().map(|run| run.to).min() else { return false };
        self.has_stalled(stalls, isolated, &format!("{} rode through", NAMES[home]))
    }

    /// Whether the host stalled for a quarter of the lease before an event. Prints the measurement.
    fn has_stalled(&self, stalls: &HostStalls, at: Instant, event: &str) -> bool {
        let lease = Timing::from_detect(self.make().detect).lease;
        let stalled = stalls.within(&(at - lease..at));
        println!("{event}; the host had stalled for {} of {} ms", stalled.as_millis(), lease.as_millis());
        stalled >= lease / 4
    }

    /// The servers in the order of a pattern's positions.
    fn leader_first(&self) -> io::Result<Vec<usize>> {
        let leader = await_some("a leader", || {
            Ok(self.status().ok().and_then(|status| self.lab().number(&status.leader)))
        })?;
        let others = (0..self.size()).filter(|server| *server != leader);
        Ok(std::iter::once(leader).chain(others).collect())
    }

    fn sought(&self) -> Vec<TrackedGroup> {
        let sought = |home| TrackedGroup {
            group: Self::group_of(home),
            address: floating(home),
            resource: format!("web-{}", NAMES[home]),
        };
        (0..self.size()).map(sought).collect()
    }

    /// Whether every group is online on one of these servers, according to one of them that has a quorum.
    fn all_run_on(&self, servers: &[usize]) -> bool {
        let seen = servers.iter().find_map(|server| {
            let status = self.calls().status(&self.data(*server)).ok()?;
            status.confirmed.then_some(status)
        });
        let on_one = |name: &str| self.lab().number(name).is_some_and(|server| servers.contains(&server));
        seen.is_some_and(|status| status.groups.iter().all(|group| online(group) && on_one(&group.server)))
    }

    fn anything_runs(&self, server: usize) -> bool {
        self.has_resource(server, Activity::Running)
    }

    fn has_resource(&self, server: usize, wanted: Activity) -> bool {
        let Some(groups) = control_group(self.lab(), server) else { return false };
        std::fs::read_dir(groups)
            .into_iter()
            .flatten()
            .flatten()
            .any(|entry| activity(&entry.path()) == wanted)
    }

    fn evaluate(
        &self,
        pattern: &PartitionPattern,
        order: &[usize],
        presence: &Presence,
        leaders: &[Leadership],
        (cut, mending): (Instant, Instant),
        healed: Duration,
    ) -> PartitionResult {
        let (mut stopped, mut started, mut gap) = (None, None, None);
        let mut interrupted = BTreeSet::new();
        for (home, name) in NAMES.iter().enumerate().take(self.size()) {
            let runs = presence.runs(&Self::group_of(home));
            let here = |run: &&crate::network::holders::Run| run.server == *name;
            let ended = runs.iter().filter(here).filter(|run| run.from < cut && run.to < mending);
            let Some(end) = ended.map(|run| run.to).max() else { continue };
            interrupted.insert(home);
            stopped = stopped.max(Some(end));
            let elsewhere = runs.iter().filter(|run| !here(run) && run.from > cut && run.from < mending);
            if let Some(start) = elsewhere.map(|run| run.from).min() {
                started = Some(started.map_or(start, |known: Instant| known.min(start)));
                let between = signed_ms(end, start);
                gap = Some(gap.map_or(between, |known: f64| known.min(between)));
            }
        }
        let shaken = match &pattern.outcome {
            Outcome::Wins(winners) => {
                winners.iter().map(|it| order[*it]).filter(|it| interrupted.contains(it)).collect()
            }
            Outcome::One | Outcome::Nobody | Outcome::Aside(_) => BTreeSet::new(),
        };
        PartitionResult {
            picture: pattern.clone(),
            stopped: stopped.map(|at| at.saturating_duration_since(cut)),
            started: started.map(|at| at.saturating_duration_since(cut)),
            gap,
            overlap: presence.overlap(),
            interrupted,
            shaken,
            leader_changes: leaders.windows(2).filter(|pair| pair[0].server != pair[1].server).count(),
            terms: match (leaders.first(), leaders.last()) {
                (Some(first), Some(last)) => last.term - first.term,
                _ => 0,
            },
            healed,
        }
    }

    /// Whether all servers are healthy, regardless of their groups.
    #[must_use]
    pub fn servers_are_whole(&self) -> bool {
        self.status().is_ok_and(|status| missing_servers(&status).is_none())
    }
}

impl PartitionResult {
    /// The violated invariant, if any.
    #[must_use]
    pub fn broken(&self) -> Option<String> {
        if let Some(violation) = two_owners(self.overlap) {
            return Some(violation);
        }
        if let Some(gap) = self.gap.filter(|gap| *gap < 0.0) {
            return Some(format!(
                "{TWO_OWNERS}: a group was started {:.1} ms before it had stopped elsewhere",
                -gap
            ));
        }
        if !self.shaken.is_empty() {
            return Some(format!("{:?} should have noticed nothing", self.shaken));
        }
        match self.picture.outcome {
            Outcome::Aside(most) if self.interrupted.len() > most => {
                Some(format!("more than {most} put aside: {:?}", self.interrupted))
            }
            Outcome::One if self.interrupted.len() != 1 => {
                Some(format!("one should have stopped, and it was {:?}", self.interrupted))
            }
            Outcome::Wins(_) | Outcome::One | Outcome::Aside(_) if self.leader_changes > 1 => {
                Some(format!("the leader changed {} times", self.leader_changes))
            }
            _ => None,
        }
    }

    /// The header of a table of results.
    #[must_use]
    pub fn head() -> String {
        format!(
            "{:<22} {:>10} {:>10} {:>8} {:>8} {:>7} {:>6} {:>8}",
            "picture", "stopped", "started", "gap", "aside", "leaders", "terms", "whole"
        )
    }
}

impl fmt::Display for PartitionResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |time: Option<Duration>| {
            time.map_or_else(|| "-".to_owned(), |time| format!("{:.0} ms", time.as_secs_f64() * 1e3))
        };
        let gap = self.gap.map_or_else(|| "-".to_owned(), |gap| format!("{gap:.0} ms"));
        write!(
            f,
            "{:<22} {:>10} {:>10} {gap:>8} {:>8} {:>7} {:>6} {:>6.1} s",
            self.picture,
            ms(self.stopped),
            ms(self.started),
            self.interrupted.len(),
            self.leader_changes,
            self.terms,
            self.healed.as_secs_f64(),
        )
    }
}

fn two_owners(overlap: Duration) -> Option<String> {
    (!overlap.is_zero()).then(|| format!("{TWO_OWNERS}: two servers ran parts of one group for {overlap:?}"))
}

fn signed_ms(from: Instant, to: Instant) -> f64 {
    match to.checked_duration_since(from) {
        Some(after) => after.as_secs_f64() * 1e3,
        None => -(from - to).as_secs_f64() * 1e3,
    }
}

struct Leadership {
    term: u64,
    server: String,
    /// When a node first reported it.
    seen: Instant,
}

/// Polls every node for the leader and term.
struct Leaders {
    stop: Arc<AtomicBool>,
    seen: Arc<Mutex<BTreeMap<(u64, String), Instant>>>,
    threads: Vec<std::thread::JoinHandle<()>>,
}

impl Leaders {
    fn watch(cluster: &Cluster) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let seen = Arc::new(Mutex::new(BTreeMap::new()));
        let watch = |server: usize| {
            let (stop, seen) = (Arc::clone(&stop), Arc::clone(&seen));
            let (calls, data) = (cluster.calls().clone(), cluster.data(server));
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    // Count only leaders confirmed by a quorum: a candidate's term has no leader.
                    if let Ok(status) = calls.status(&data)
                        && status.confirmed
                        && !status.leader.is_empty()
                    {
                        let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
                        seen.entry((status.term, status.leader)).or_insert_with(Instant::now);
                    }
                    std::thread::sleep(ASK);
                }
            })
        };
        let threads = (0..cluster.size()).map(watch).collect();
        Self { stop, seen, threads }
    }

    /// The leaders, by term.
    fn finish(self) -> Vec<Leadership> {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            if let Err(panic) = thread.join() {
                std::panic::resume_unwind(panic);
            }
        }
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.iter()
            .map(|((term, server), seen)| Leadership { term: *term, server: server.clone(), seen: *seen })
            .collect()
    }
}

// Former names.
#[doc(hidden)]
pub use self::PartitionResult as Parted;
