//! Leases survive heavy load: busy cores, a busy disk, continuous forecast requests, and hundreds of groups
//! starting at once.
//!
//! `TASUKI_LOAD_SECONDS` is the duration (15), `TASUKI_GROUPS` the number of groups that start (150), and
//! `TASUKI_PUSHED` the number that are only configured (1500).

use std::{
    env,
    fmt::Write as _,
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    thread::available_parallelism,
    time::{Duration, Instant},
};

use tasuki_proto::v1::RunState;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, await_some, await_true, cost},
    network::Lab,
};

fn number(variable: &str, otherwise: u64) -> u64 {
    env::var(variable).map_or(otherwise, |text| text.parse().unwrap())
}

/// Background load, which stops on drop.
struct Load(Vec<Child>);

impl Load {
    /// Starts a busy loop for each core, a writer that syncs, and continuous forecasts of a whole new
    /// configuration, which any viewer may request.
    fn start(cluster: &Cluster, config: &Path) -> Self {
        let cores = available_parallelism().unwrap().get();
        let mut busy: Vec<Command> = (0..cores).map(|_| script("while :; do :; done")).collect();
        let dir = config.parent().unwrap().display().to_string();
        busy.push(script(&format!(
            "while :; do dd if=/dev/zero of={dir}/written bs=1M count=16 conv=fsync; done"
        )));
        for server in 0..cluster.size() {
            let shell_loop = format!(
                "while :; do '{}' --data '{}' plan --apply '{}'; done",
                cluster.make().program.display(),
                cluster.data(server).display(),
                config.display(),
            );
            let mut asking = cluster.lab().command(server, "sh").unwrap();
            asking.args(["-c", &shell_loop]);
            busy.push(asking);
        }
        let quiet = |mut command: Command| {
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
        };
        Self(busy.into_iter().map(quiet).collect())
    }
}

fn script(source: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", source]);
    command
}

impl Drop for Load {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The cluster's configuration with `count` more groups of two programs each.
fn with_groups(cluster: &Cluster, count: u64) -> String {
    let mut config = cluster.config();
    for group in 1..=count {
        let home = usize::try_from(group).unwrap() % cluster.size();
        let servers: Vec<String> = (0..cluster.size())
            .map(|n| format!("{:?}", cluster.lab().name((home + n) % cluster.size())))
            .collect();
        write!(config, "[[group]]\nname = \"g{group}\"\nservers = [{}]\n", servers.join(", ")).unwrap();
        for program in 1..=2 {
            write!(
                config,
                "[[group.resource]]\nname = \"g{group}-{program}\"\ntype = \"exec\"\nstart = \"sleep 100000\"\nwait = false\n"
            )
            .unwrap();
        }
    }
    config
}

/// A cluster with a running group, and a baseline for detecting restarts.
struct Running {
    cluster: Cluster,
    active: usize,
    lives: Vec<u64>,
    service: i32,
}

impl Running {
    fn start() -> Self {
        // A stalled disk delays changes, so the writes of earlier tests must not be flushed in the middle of this one.
        nix::unistd::sync();
        let cluster = Cluster::start(ClusterOptions::with_detect(Duration::from_secs(1)).unwrap()).unwrap();
        cluster.await_whole().unwrap();
        let (active, _) = cluster.active_and_leader().unwrap();
        let (lives, service) = (lives(&cluster), cluster.service(active).unwrap().pid);
        Self { cluster, active, lives, service }
    }

    /// A server whose lease expires rides through, or gets a new incarnation.
    fn was_left_alone(&self) {
        let log_tail = || self.cluster.last_words(40);
        assert_eq!(lives(&self.cluster), self.lives, "a lease ended\n{}", log_tail());
        assert_eq!(self.cluster.ride_throughs(self.active).unwrap(), [], "a lease ended\n{}", log_tail());
        let now = self.cluster.service(self.active).unwrap().pid;
        assert_eq!(now, self.service, "the service that ran was touched\n{}", log_tail());
    }
}

fn lives(cluster: &Cluster) -> Vec<u64> {
    let status = await_some("an answer", || Ok(cluster.status().ok())).unwrap();
    status.servers.iter().map(|one| one.incarnation).collect()
}

fn possible() -> bool {
    let why = Lab::impossible();
    if let Some(why) = &why {
        println!("skipped, because {why}");
    }
    why.is_none()
}

#[test]
fn no_lease_ends_while_processors_disk_and_operators_threads_are_busy() {
    if !possible() {
        return;
    }
    let running = Running::start();
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("cluster.toml");
    fs::write(&config, with_groups(&running.cluster, 300)).unwrap();
    let load = Load::start(&running.cluster, &config);
    // An observation period, not a wait for a condition.
    std::thread::sleep(Duration::from_secs(number("TASUKI_LOAD_SECONDS", 15)));
    drop(load);
    running.was_left_alone();
}

#[test]
fn hundreds_of_groups_that_start_at_once_end_no_lease() {
    if !possible() {
        return;
    }
    let (running, count) = (Running::start(), number("TASUKI_GROUPS", 150));
    let cluster = &running.cluster;
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("cluster.toml");
    fs::write(&config, with_groups(cluster, count)).unwrap();
    let began = Instant::now();
    let pushed = cluster.tasuki(0, &["config", "push", &config.display().to_string()]).unwrap();
    assert!(pushed.status.success(), "{}", String::from_utf8_lossy(&pushed.stderr));
    let online = || {
        let groups = cluster.status().map(|status| status.groups).unwrap_or_default();
        groups.iter().filter(|group| group.state() == RunState::Online).count()
    };
    let all = usize::try_from(count).unwrap() + 1;
    if let Err(error) = await_true("all groups online", || Ok(online() == all)) {
        panic!("{error}: {} of {all}\n{}", online(), cluster.last_words(40));
    }
    println!("{count} groups of two programs were online after {:?}", began.elapsed());
    running.was_left_alone();
}

/// The groups start manually: this tests the registry's size, not running resources.
#[test]
fn thousands_of_groups_that_are_pushed_at_once_end_no_lease() {
    if !possible() {
        return;
    }
    let (running, count) = (Running::start(), number("TASUKI_PUSHED", 1500));
    let cluster = &running.cluster;
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("cluster.toml");
    let by_hand = "[[group]]\nstartup = \"manual\"\nname = \"g";
    let groups = with_groups(cluster, count).replace("[[group]]\nname = \"g", by_hand);
    fs::write(&config, groups).unwrap();
    let pushed = cluster.tasuki(0, &["config", "push", &config.display().to_string()]).unwrap();
    let stderr = String::from_utf8_lossy(&pushed.stderr);
    assert!(pushed.status.success(), "{stderr}\n{}", cluster.last_words(40));
    assert_eq!(cluster.status().unwrap().groups.len() as u64, count + 1);
    running.was_left_alone();
}

#[test]
fn a_burst_of_changes_costs_the_leader_little_memory() {
    const CHANGES: usize = 1500;
    // The log and the history keep each change, and the leader keeps its reply for half a minute.
    const KIB_PER_CHANGE: u64 = 12;
    if !possible() {
        return;
    }
    let Running { cluster, .. } = Running::start();
    let (_, leader) = cluster.active_and_leader().unwrap();
    let resident_after = |changes| {
        cost::writes(&cluster, leader, changes).unwrap();
        cost::resident(cluster.node(leader).unwrap().pid).unwrap()
    };
    let (before, after) = (resident_after(200), resident_after(CHANGES));
    println!("from {before} to {after} KiB");
    assert!(after <= before + KIB_PER_CHANGE * CHANGES as u64);
}
