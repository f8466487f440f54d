//! Two virtual machines run the real guard and node, with a mirrored disk on ublk and a service that appends to
//! a file on it. A client on each machine logs the acknowledged lines to its console. After power losses, moves
//! and killed processes, both replicas have every one of them (R29, R34).
//!
//! `TASUKI_SEED` draws the order and the moments of the faults.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant, SystemTime},
};

use serde_json::Value;
use tasuki_tests::{
    failure::LOST_WRITES,
    hosts::programs,
    ledger,
    numbers::Dice,
    process::succeeded,
    vm::{Kit, Machine, RunningVm, VmImage, find_program},
};
use tempfile::TempDir;

const NAMES: [&str; 2] = ["kiki", "lala"];
/// Enough lines to show that the service runs.
const SOME: usize = 10;
/// More lines than a client writes during one boot.
const LINES_PER_BOOT: u64 = 1_000_000;
/// The longest wait for a recovery, under software emulation.
const LIMIT: Duration = Duration::from_secs(240);
/// The maximum delay from a healthy cluster to the next fault, in milliseconds.
const WITHIN: u64 = 2000;

const CLUSTER: &str = r#"
[cluster]
name = "ublk"
detect = "10s"
voting_file = "/dev/vda"

[[network]]
name = "public"
subnet = "10.5.0.0/24"
use = "public"

[[network]]
name = "interconnect"
subnet = "10.6.0.0/24"
use = "interconnect"

[[server]]
name = "kiki"
addresses = { public = "10.5.0.1", interconnect = "10.6.0.1" }

[[server]]
name = "lala"
addresses = { public = "10.5.0.2", interconnect = "10.6.0.2" }

[[heartbeat]]
kind = "lan"
network = "interconnect"
[[heartbeat]]
kind = "lan"
network = "public"

[[group]]
name = "service"
servers = ["kiki", "lala"]

# The backend is left to Tasuki, which prefers ublk.
[[group.resource]]
name = "disk"
type = "mirror_disk"
metadata = "/dev/vdc"
data = "/dev/vdd"
mount = "/srv"
acknowledge = "flush"

[[group.resource]]
name = "address"
type = "floating_ip"
address = "10.5.0.100"

[[group.resource]]
name = "ledger"
type = "exec"
start = "/bin/ledger /srv/ledger 10.5.0.100"
wait = false
"#;

#[derive(Clone, Copy, Debug)]
enum Fault {
    PrimaryLosesPower,
    SecondaryLosesPower,
    /// Only flushed data survives, because no page cache does.
    BothLosePower,
    Move,
    /// The primary's process whose command line begins with these words is killed.
    Kill(&'static str),
}

const FAULTS: [Fault; 8] = [
    Fault::PrimaryLosesPower,
    Fault::SecondaryLosesPower,
    Fault::BothLosePower,
    Fault::Move,
    Fault::Kill("ledger"),
    Fault::Kill("tasuki node"),
    Fault::Kill("tasuki __mirror"),
    Fault::Kill("tasuki guard"),
];

/// The machines, their disks, and the lines that were acknowledged before their last power loss.
struct UblkCluster {
    machines: [Option<RunningVm>; 2],
    images: [VmImage; 2],
    dir: TempDir,
    boots: u64,
    acknowledged: BTreeSet<u64>,
}

impl UblkCluster {
    /// Creates the disks and packs the machines. The error says why this host cannot run them.
    fn prepare() -> Result<Self, String> {
        let kit = Kit::with_ublk(Path::new(env!("CARGO_TARGET_TMPDIR")))?;
        let (mkfs, fsck) = (tool("mkfs.ext4")?, tool("fsck.ext4")?);
        tool("debugfs")?;
        let dir = tempfile::tempdir().unwrap();
        let disk = |name: &str, mebibytes: u64| {
            let path = dir.path().join(name);
            fs::File::create(&path).unwrap().set_len(mebibytes << 20).unwrap();
            path
        };
        let vote = disk("vote", 2);
        let programs = [programs().unwrap(), vec![ledger::program().into(), mkfs.clone(), fsck]].concat();
        let images = [0, 1].map(|at| {
            let own = disk(&format!("own-{at}"), 512);
            succeeded(&Command::new(&mkfs).args(["-q", "-F"]).arg(&own).output().unwrap()).unwrap();
            let (metadata, data) = (disk(&format!("meta-{at}"), 16), disk(&format!("data-{at}"), 32));
            let machine = Machine {
                scenario: "ublk_cluster".to_owned(),
                programs: programs.clone(),
                files: vec![("cluster.toml".to_owned(), CLUSTER.to_owned())],
                disks: vec![vote.clone(), own, metadata, data],
                cut: None,
            };
            kit.packed(&machine, at, dir.path()).unwrap()
        });
        Ok(Self { machines: [None, None], images, dir, boots: 0, acknowledged: BTreeSet::new() })
    }

    fn form(&mut self) {
        self.boot(&[0, 1]);
        self.must(0, "tasuki cluster init --server kiki --config /cluster.toml");
        self.serve(0);
        let token = self.await_some("a token", |cluster| {
            Some(cluster.json(0, "cluster token --server lala")?["token"].as_str()?.to_owned())
        });
        self.must(1, &format!("tasuki cluster join 10.6.0.1 --token {token} --server lala"));
        self.serve(1);
    }

    fn boot(&mut self, servers: &[usize]) {
        for &at in servers {
            self.machines[at] = Some(self.images[at].boot(NAMES[at]).unwrap());
        }
        for &at in servers {
            done(self.machine(at).until(0, "MARK up", 1));
        }
    }

    /// Starts the guard and the client.
    fn serve(&mut self, at: usize) {
        self.boots += 1;
        self.must(at, &format!("serve; write {}", self.boots * LINES_PER_BOOT));
    }

    fn power_on(&mut self, servers: &[usize]) {
        self.boot(servers);
        servers.iter().for_each(|&at| self.serve(at));
    }

    fn power_off(&mut self, at: usize) {
        let console = self.machines[at].take().unwrap().cut();
        let number = |line: &String| line.strip_prefix("MARK acknowledged ")?.strip_suffix('.')?.parse().ok();
        self.acknowledged.extend(console.iter().filter_map::<u64, _>(number));
    }

    fn machine(&mut self, at: usize) -> &mut RunningVm {
        self.machines[at].as_mut().unwrap()
    }

    /// Runs a shell command on a machine, and returns its output, as an error if it failed.
    fn run(&mut self, at: usize, command: &str) -> Result<String, String> {
        let machine = self.machine(at);
        let from = machine.lines().len();
        machine.order(command).unwrap();
        let (end, status) = done(machine.until(from, "MARK status", 1));
        let lines = machine.lines();
        let output: Vec<_> =
            lines[from..end].iter().filter_map(|line| line.strip_prefix("OUTPUT ")).collect();
        if status == "0" { Ok(output.join("\n")) } else { Err(output.join("\n")) }
    }

    fn must(&mut self, at: usize, command: &str) -> String {
        self.run(at, command).unwrap_or_else(|output| self.fail(&format!("{command}: {output}")))
    }

    fn json(&mut self, at: usize, command: &str) -> Option<Value> {
        serde_json::from_str(&self.run(at, &format!("tasuki {command} --json 2> /dev/null")).ok()?).ok()
    }

    /// Panics with the status and the logs of the machines that are on.
    fn fail(&mut self, what: &str) -> ! {
        for (at, name) in NAMES.iter().enumerate() {
            if self.machines[at].is_some() {
                let show =
                    "tasuki cluster status; tasuki mirror status; tail -n 60 /run/guard.log; dmesg | tail";
                println!("{name}:\n{}", self.run(at, show).unwrap_or_else(|output| output));
            }
        }
        panic!("{what}");
    }

    fn await_some<T>(&mut self, what: &str, find: impl Fn(&mut Self) -> Option<T>) -> T {
        let began = Instant::now();
        while began.elapsed() < LIMIT {
            if let Some(found) = find(self) {
                return found;
            }
            thread::sleep(Duration::from_secs(1));
        }
        self.fail(&format!("not within {LIMIT:?}: {what}"))
    }

    /// Waits until the client on this machine has had more lines acknowledged.
    fn await_lines(&mut self, at: usize) {
        let count = |cluster: &mut Self| {
            cluster.machine(at).lines().iter().filter(|line| line.starts_with("MARK acknowledged")).count()
        };
        let wanted = count(self) + SOME;
        self.await_some("acknowledged lines", |cluster| (count(cluster) >= wanted).then_some(()));
    }

    /// Waits until the service runs and both servers could lose the other, and returns the primary.
    fn await_whole(&mut self) -> usize {
        self.await_lines(0);
        self.await_lines(1);
        let is_whole = |cluster: &mut Self, at| {
            let replicas = cluster.json(at, "mirror status")?[0]["good"].as_array()?.len();
            let status = cluster.json(at, "cluster status")?;
            let survival = &status["survival"];
            let strands = survival["stranded"].as_array().is_some_and(|groups| !groups.is_empty());
            (replicas == 2 && survival["survives"] == true && !strands).then_some(())
        };
        self.await_some("two healthy servers", |cluster| {
            is_whole(cluster, 0).and_then(|()| is_whole(cluster, 1))
        });
        let (primary, mount) = self.await_some("the mounted disk", |cluster| {
            (0..2).find_map(|at| Some((at, cluster.run(at, "grep ' /srv ' /proc/mounts").ok()?)))
        });
        let device = self.must(primary, &format!("readlink -f {}", mount.split(' ').next().unwrap()));
        assert!(device.starts_with("/dev/ublkb"), "the backend is not ublk: {device}");
        primary
    }

    fn inject(&mut self, fault: Fault, primary: usize) {
        let secondary = 1 - primary;
        match fault {
            Fault::PrimaryLosesPower => self.outlive(primary),
            Fault::SecondaryLosesPower => self.outlive(secondary),
            Fault::BothLosePower => {
                self.power_off(primary);
                self.power_off(secondary);
                self.power_on(&[0, 1]);
            }
            Fault::Move => {
                self.must(primary, &format!("tasuki group move service --to {}", NAMES[secondary]));
                self.must(secondary, "grep ' /srv ' /proc/mounts");
            }
            Fault::Kill(words) => drop(self.must(primary, &format!("end {words}"))),
        }
    }

    /// Cuts the power of one machine until the other has served alone.
    fn outlive(&mut self, lost: usize) {
        self.power_off(lost);
        self.await_lines(1 - lost);
        self.power_on(&[lost]);
    }

    /// The lines in one replica of the stopped disk, read without Tasuki.
    fn ledger(&self, at: usize) -> BTreeSet<u64> {
        let mut debugfs = Command::new(tool("debugfs").unwrap());
        debugfs.args(["-R", "cat /ledger"]).arg(self.dir.path().join(format!("data-{at}")));
        let text = succeeded(&debugfs.output().unwrap()).unwrap();
        text.lines().filter_map(|line| line.parse().ok()).collect()
    }
}

fn tool(name: &str) -> Result<PathBuf, String> {
    find_program(name).ok_or_else(|| format!("{name} is missing"))
}

/// Unwraps, printing multi-line errors verbatim.
fn done<T>(outcome: Result<T, String>) -> T {
    outcome.unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn r29_r34_a_mirror_on_ublk_keeps_every_acknowledged_write_through_seeded_faults() {
    let mut cluster = match UblkCluster::prepare() {
        Ok(cluster) => cluster,
        Err(why) => {
            println!("skipped, because {why}");
            return;
        }
    };
    let clock = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let seed = env::var("TASUKI_SEED").map_or_else(|_| clock(), |text| text.parse().unwrap());
    println!("TASUKI_SEED={seed}");
    let mut dice = Dice(seed);
    cluster.form();
    let mut primary = cluster.await_whole();

    let mut faults = FAULTS.to_vec();
    while !faults.is_empty() {
        let fault = faults.remove(usize::try_from(dice.below(faults.len() as u64)).unwrap());
        thread::sleep(Duration::from_millis(dice.below(WITHIN)));
        println!("{fault:?}, with {} as primary", NAMES[primary]);
        let began = Instant::now();
        cluster.inject(fault, primary);
        primary = cluster.await_whole();
        println!("    healthy after {:.0} s", began.elapsed().as_secs_f64());
    }

    cluster.must(primary, "tasuki group stop service");
    cluster.power_off(0);
    cluster.power_off(1);
    assert!(cluster.acknowledged.len() >= FAULTS.len() * SOME, "the clients' logs were not read");
    for (at, name) in NAMES.iter().enumerate() {
        let ledger = cluster.ledger(at);
        let missing: Vec<_> = cluster.acknowledged.difference(&ledger).collect();
        assert!(missing.is_empty(), "{LOST_WRITES} on {name}: {missing:?}");
    }
    println!("{} acknowledged lines are on both replicas", cluster.acknowledged.len());
}
