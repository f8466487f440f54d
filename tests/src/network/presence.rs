//! Samples the servers to see where each group runs: which server holds its floating IP address, and which
//! has its processes.

use std::{
    collections::BTreeMap,
    fs,
    net::IpAddr,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use super::{
    Lab,
    holders::{Holders, Run, addresses_of, init_of},
};

/// A group to track.
#[derive(Clone, Debug)]
pub struct TrackedGroup {
    pub group: String,
    pub address: IpAddr,
    /// The name of its process resource.
    pub resource: String,
}

/// The history of each group's location.
#[derive(Clone, Debug, Default)]
pub struct Presence {
    /// By group: the holders of its address.
    pub addresses: BTreeMap<String, Holders>,
    /// By group: the servers on which its processes ran. Frozen ones do not count.
    pub processes: BTreeMap<String, Holders>,
}

impl Presence {
    /// Every run of a group's address and processes, ordered by start.
    #[must_use]
    pub fn runs(&self, group: &str) -> Vec<Run> {
        let both = [&self.addresses, &self.processes];
        let mut runs: Vec<Run> = both
            .iter()
            .filter_map(|all| all.get(group))
            .flat_map(|holders| holders.runs().to_vec())
            .collect();
        runs.sort_by_key(|run| run.from);
        runs
    }

    /// How long two servers were proven to run parts of the same group.
    #[must_use]
    pub fn overlap(&self) -> Duration {
        let of_group = |group: &String| {
            let runs = self.runs(group);
            let pairs = runs.iter().enumerate().flat_map(|(n, one)| {
                let others = runs[n + 1..].iter().filter(|other| other.server != one.server);
                others.map(|other| one.to.min(other.to).saturating_duration_since(one.from.max(other.from)))
            });
            pairs.max().unwrap_or_default()
        };
        self.addresses.keys().map(of_group).max().unwrap_or_default()
    }
}

/// The sampling thread.
pub struct PresenceProbe {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Presence>>,
}

impl PresenceProbe {
    /// Starts polling all servers for these groups at the interval `every` (a few milliseconds).
    #[must_use]
    pub fn start(lab: &Arc<Lab>, sought: Vec<TrackedGroup>, every: Duration) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (lab, until) = (Arc::clone(lab), Arc::clone(&stop));
        let thread = std::thread::spawn(move || {
            let mut presence = Presence::default();
            while !until.load(Ordering::Relaxed) {
                let round = Instant::now();
                for server in 0..lab.size() {
                    take_sample(&mut presence, &lab, server, &sought);
                }
                std::thread::sleep(every.saturating_sub(round.elapsed()));
            }
            presence
        });
        Self { stop, thread: Some(thread) }
    }

    /// Stops polling and returns the observations.
    #[must_use]
    pub fn finish(mut self) -> Presence {
        self.stop.store(true, Ordering::Relaxed);
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(presence)) => presence,
            Some(Err(panic)) => std::panic::resume_unwind(panic),
            None => Presence::default(),
        }
    }
}

impl Drop for PresenceProbe {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn take_sample(presence: &mut Presence, lab: &Lab, server: usize, sought: &[TrackedGroup]) {
    let before = Instant::now();
    // Discard a failed sample.
    let found = init_of(lab, server).map_or(Some(Vec::new()), |init| addresses_of(init).ok());
    let after = Instant::now();
    let name = lab.name(server);
    for one in sought {
        if let Some(found) = &found {
            let holders = presence.addresses.entry(one.group.clone()).or_default();
            holders.note(name, found.contains(&one.address), before, after);
        }
        let before = Instant::now();
        let runs = resource_cgroup(lab, server, &one.group, &one.resource)
            .is_some_and(|cgroup| activity(&cgroup) == Activity::Running);
        let holders = presence.processes.entry(one.group.clone()).or_default();
        holders.note(name, runs, before, Instant::now());
    }
}

/// The state of a cgroup's processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    Absent,
    /// They cannot reach user space, although one may still be blocked in the kernel (R43).
    Frozen,
    Running,
}

#[must_use]
pub fn activity(cgroup: &Path) -> Activity {
    let read = |file: &str| fs::read_to_string(cgroup.join(file)).unwrap_or_default();
    let is_freezing = || read("cgroup.freeze").trim() == "1";
    // Read on both sides of the events, because a frozen cgroup may be killed and removed in between.
    let (was_freezing, events) = (is_freezing(), read("cgroup.events"));
    if !events.contains("populated 1") {
        Activity::Absent
    } else if was_freezing || events.contains("frozen 1") || is_freezing() {
        Activity::Frozen
    } else {
        Activity::Running
    }
}

/// The path of a resource's cgroup, which need not exist.
#[must_use]
pub fn resource_cgroup(lab: &Lab, server: usize, group: &str, resource: &str) -> Option<PathBuf> {
    Some(control_group(lab, server)?.join(format!("{group}.{resource}")))
}

/// The root of a guard's cgroups, if it has any.
#[must_use]
pub fn control_group(lab: &Lab, server: usize) -> Option<PathBuf> {
    let dir = fs::metadata(lab.data_dir(server)).ok()?;
    let name = format!("tasuki/{:x}-{:x}", dir.dev(), dir.ino());
    let roots = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(PathBuf::from);
    roots.into_iter().map(|root| root.join(&name)).find(|path| path.join("cgroup.procs").exists())
}

// Former names.
#[doc(hidden)]
pub use self::TrackedGroup as Sought;
