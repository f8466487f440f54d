//! A guard whose resources do not stop (R42), and its own protection.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use nix::sys::signal::Signal;
use tasuki_core::{group::cleanup::NEEDS, ids::Epoch};
use tasuki_system::{
    clock,
    guard::LeftoverFile,
    records::{Records, Undo},
    scheduling,
};

use crate::{
    Test,
    guard::{Guard, send},
    support::{ServerDirs, each_confinement, eventually},
};

pub const TESTS: &[Test] = &[
    ("r42_after_a_failed_or_hung_stop_the_monitor_decides", monitor_decides),
    ("r42_a_leftover_is_retried_beside_a_new_node_and_by_the_next_guard", beside_a_node),
    ("r42_agents_stop_in_reverse_dependency_order", in_order),
    ("r42_a_process_in_state_d_delays_no_other_group", state_d),
    ("r42_agents_are_stopped_after_the_run_directory_was_deleted", run_directory_deleted),
    ("a_guard_that_spins_loses_real_time_priority_and_programs_have_no_such_limit", real_time_limit),
    ("guard_and_node_are_protected_from_the_oom_killer_and_programs_are_not", oom_scores),
];

/// Records an agent as a node does. Each call is logged as `resource action`, and then runs `script`.
fn agent(dirs: &ServerDirs, group: &str, resource: &str, script: &str, variables: &[(&str, &str)]) {
    let text = format!("cd {}\necho {resource} $1 >>calls\n{script}", dirs.path().display());
    let command = vec![dirs.script(resource, &text).display().to_string(), "stop".to_owned()];
    let variables = variables.iter().chain(&[("PATH", "/usr/bin:/bin")]);
    let environment = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let undo = Undo { command, environment, only_programs: false };
    records(dirs).write(&group.into(), &resource.into(), Epoch(1), undo).unwrap();
}

fn records(dirs: &ServerDirs) -> Records<Undo> {
    Records::new(dirs.layout.records_of("ocf"), clock::boot_id().unwrap())
}

fn calls(dirs: &ServerDirs) -> Vec<String> {
    fs::read_to_string(dirs.path().join("calls")).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// The groups that the guard lists as left over.
fn leftovers(dirs: &ServerDirs) -> Vec<String> {
    let left = LeftoverFile::of_guard(&dirs.layout, clock::boot_id().unwrap()).read().unwrap();
    left.keys().map(ToString::to_string).collect()
}

/// A guard with a node and a long lease.
fn leased(marked: bool) -> Guard {
    let guard = Guard::start(ServerDirs::new(marked));
    guard.renew(60_000);
    guard
}

/// Has the guard stop everything, and waits for its next node.
fn stand_down(guard: &Guard) {
    let node = guard.node();
    guard.ask("stand-down");
    eventually("another node", || (guard.node() != node).then_some(()));
}

fn monitor_decides() {
    each_confinement(|marked| {
        let guard = leased(marked);
        agent(&guard.place, "a", "dead", "[ $1 = stop ] && exit 1; exit 7", &[]);
        let timeout = [("OCF_RESKEY_CRM_meta_timeout", "500")];
        agent(&guard.place, "b", "hung", "[ $1 = stop ] && sleep 600; exit 7", &timeout);
        stand_down(&guard);
        eventually("both have stopped", || records(&guard.place).all().unwrap().is_empty().then_some(()));
        let mut calls = calls(&guard.place);
        calls.sort();
        assert_eq!(calls, ["dead monitor", "dead stop", "hung monitor", "hung stop"]);
    });
}

fn beside_a_node() {
    each_confinement(|marked| {
        let guard = leased(marked);
        agent(&guard.place, "bad", "link", "[ $1 = monitor ] || [ -e repaired ]", &[]);
        let began = clock::now();
        stand_down(&guard);
        assert_eq!(leftovers(&guard.place), ["bad"]);

        guard.renew(60_000);
        let healthy = guard.start_program();
        let guard = Guard::start(guard.kill());
        guard.node();
        assert_eq!(leftovers(&guard.place), ["bad"]);
        fs::write(guard.place.path().join("repaired"), "").unwrap();
        eventually("no leftover", || leftovers(&guard.place).is_empty().then_some(()));
        assert_eq!(guard.members(), healthy, "the cleanup touches nothing that the new node started");
        let stops = calls(&guard.place).iter().filter(|call| *call == "link stop").count() as u64;
        assert!(stops <= 2 + clock::now().since(began).as_secs(), "{stops} attempts");
    });
}

fn in_order() {
    let guard = leased(false);
    let slow = "sleep 0.1; echo done >>calls";
    agent(&guard.place, "g", "a-disk", slow, &[]);
    agent(&guard.place, "g", "b-database", slow, &[(NEEDS, "a-disk")]);
    agent(&guard.place, "g", "c-web", slow, &[(NEEDS, "a-disk b-database")]);
    stand_down(&guard);
    eventually("all have stopped", || records(&guard.place).all().unwrap().is_empty().then_some(()));
    assert_eq!(calls(&guard.place), ["c-web stop", "done", "b-database stop", "done", "a-disk stop", "done"]);
}

/// A frozen file system: a process that writes to it cannot be killed.
struct FrozenDisk(PathBuf);

fn succeeds(args: &[&str], path: &Path) -> bool {
    Command::new(args[0]).args(&args[1..]).arg(path).output().is_ok_and(|done| done.status.success())
}

impl FrozenDisk {
    fn new(directory: &Path) -> Option<Self> {
        let (image, mount) = (directory.join("image"), directory.join("mount"));
        fs::File::create(&image).ok()?.set_len(16 << 20).ok()?;
        fs::create_dir(&mount).ok()?;
        let mounted = succeeds(&["mkfs.ext4", "-q"], &image)
            && succeeds(&["mount", "-o", "loop", image.to_str()?], &mount);
        mounted.then(|| Self(mount)).filter(|disk| succeeds(&["fsfreeze", "--freeze"], &disk.0))
    }
}

impl Drop for FrozenDisk {
    fn drop(&mut self) {
        succeeds(&["fsfreeze", "--unfreeze"], &self.0);
        succeeds(&["umount", "--lazy"], &self.0);
    }
}

fn state_d() {
    let guard = leased(false);
    let Some(disk) = FrozenDisk::new(guard.place.path()) else {
        return println!("skipped, because no file system can be mounted and frozen here");
    };
    let writer = guard.place.script("writer", &format!("echo >{}/file", disk.0.display()));
    assert_eq!(guard.ask(&format!("start r {}", writer.display())), "up");
    let is_in_state_d = |pid: i32| fs::read_to_string(format!("/proc/{pid}/stat")).unwrap().contains(") D ");
    eventually("state D", || guard.members().iter().any(|process| is_in_state_d(process.pid)).then_some(()));
    agent(&guard.place, "g", "files", "", &[]);
    agent(&guard.place, "web", "nginx", "", &[]);
    stand_down(&guard);
    assert_eq!((calls(&guard.place), leftovers(&guard.place)), (vec!["nginx stop".into()], vec!["g".into()]));
    drop(disk);
    eventually("no leftover", || leftovers(&guard.place).is_empty().then_some(()));
    assert_eq!(calls(&guard.place), ["nginx stop", "files stop"]);
}

fn run_directory_deleted() {
    let guard = Guard::start(ServerDirs::new(false));
    let end = guard.renew(3000);
    agent(&guard.place, "g", "address", "", &[]);
    // The guard copies new records at least twice a second, and does not announce it.
    std::thread::sleep(Duration::from_millis(1200));
    let deleted = guard.place.path().join("deleted");
    fs::rename(guard.place.layout.run_dir(), &deleted).unwrap();
    fs::remove_dir_all(deleted).unwrap();
    eventually("the agent has stopped", || (calls(&guard.place) == ["address stop"]).then_some(()));
    assert!(clock::now() >= end, "nothing stops before the lease expires");
    assert_eq!(guard.ask("lease"), "None", "a new node runs");
}

fn proc_file(pid: i32, name: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap()
}

fn real_time_limit() {
    if !std::thread::spawn(scheduling::watcher_in_time).join().unwrap() {
        return println!("skipped, because nobody may have real-time priority here");
    }
    let guard = leased(false);
    let limit = |pid: i32| {
        let limits = proc_file(pid, "limits");
        let line = limits.lines().find_map(|line| line.strip_prefix("Max realtime timeout")).unwrap();
        line.split_whitespace().next().unwrap().to_owned()
    };
    assert_eq!(limit(guard.pid()), "500000");
    assert_eq!(limit(guard.start_program()[0].pid), limit(std::process::id().cast_signed()));
    let policy = || {
        proc_file(guard.pid(), "stat")
            .rsplit(')')
            .next()
            .unwrap()
            .split_whitespace()
            .nth(38)
            .map(str::to_owned)
    };
    assert_eq!(policy().unwrap(), "2");
    // The signal that the kernel sends at that limit.
    send(guard.pid(), Signal::SIGXCPU);
    eventually("ordinary priority", || policy().filter(|policy| policy == "0"));
    stand_down(&guard);
}

fn oom_scores() {
    let lowers = Command::new("sh").args(["-c", "echo -1000 >/proc/self/oom_score_adj"]).output().unwrap();
    if !lowers.status.success() {
        return println!("skipped, because lowering oom_score_adj needs CAP_SYS_RESOURCE");
    }
    let guard = leased(false);
    let score = |pid: i32| proc_file(pid, "oom_score_adj").trim().to_owned();
    assert_eq!([guard.pid(), guard.node(), guard.start_program()[0].pid].map(score), ["-1000", "-900", "0"]);
    agent(&guard.place, "g", "agent", "cat /proc/self/oom_score_adj >>calls", &[]);
    stand_down(&guard);
    eventually("the agent's score", || (calls(&guard.place) == ["agent stop", "0"]).then_some(()));
}
