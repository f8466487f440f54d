//! Programs as resources.

use std::{
    collections::BTreeMap,
    fs,
    io::Read as _,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Resource as Limit, Rlimit, getrlimit, setrlimit};
use tasuki_core::{
    config::{AtLeaseEnd, CheckConfig, ExecConfig, ProgramLimits},
    ids::{Epoch, GroupName, ResourceName},
    time::WallTime,
};
use tasuki_system::{
    confinement::Part,
    exec::{ExecError, ExitReceiver, Launcher, Program, ProgramStatus},
};

use crate::{
    Test,
    support::{LONG, ServerDirs, block_on, config, each_confinement, eventually},
};

pub const TESTS: &[Test] = &[
    ("a_synchronous_start_waits_for_its_end_and_keeps_the_output", synchronous),
    ("a_failed_start_says_how_and_leaves_nothing", failed_start),
    ("a_start_that_takes_too_long_names_what_ran", start_timeout),
    ("the_end_of_an_asynchronous_program_is_noticed_at_once", end_is_noticed),
    ("daemons_die_with_their_resource", daemons),
    ("a_daemon_without_its_environment_dies_too", wiped_environment),
    ("r6_a_launcher_that_starts_again_adopts_the_same_processes", adoption),
    ("r6_an_interrupted_start_is_not_taken_for_up", interrupted),
    ("a_stop_command_ends_what_runs", stop_command),
    ("stopped_is_what_no_longer_runs_whatever_its_stop_command_says", stopped_all_the_same),
    ("where_nothing_ran_a_failed_stop_command_is_a_failed_stop", stop_of_what_only_configures),
    ("r47_a_failed_restart_keeps_the_stop_command_of_the_earlier_start", failed_restart),
    ("a_failed_first_start_leaves_no_stop_command_to_run", failed_first_start),
    ("what_has_ended_is_started_anew_and_not_taken_for_up", restart_of_a_daemon),
    ("a_daemon_that_left_its_control_group_is_brought_back", brought_back),
    ("r47_a_slow_search_still_finds_the_successor_of_a_reloaded_daemon", slow_search),
    ("what_another_service_manager_runs_is_not_up", lives_elsewhere),
    ("postgres_without_its_disk_is_ended_by_its_script", postgres_without_its_disk),
    ("what_ignores_sigterm_is_killed_after_the_stop_timeout", stubborn),
    ("missing_and_not_executable_scripts_are_named", bad_scripts),
    ("programs_run_as_their_user_with_their_environment", user),
    ("programs_are_held_to_their_limits_or_it_is_said", limits),
];

pub struct Resource {
    pub group: GroupName,
    pub resource: ResourceName,
    config: ExecConfig,
    environment: BTreeMap<String, String>,
}

impl Resource {
    pub fn new(config: ExecConfig) -> Self {
        let environment = [("CLP_EVENT".to_owned(), "START".to_owned())].into();
        Self { group: "g".into(), resource: "r".into(), config, environment }
    }

    pub fn program(&self) -> Program<'_> {
        Program {
            group: &self.group,
            resource: &self.resource,
            epoch: Epoch(3),
            config: &self.config,
            environment: &self.environment,
            at_lease_end: AtLeaseEnd::Stop,
            may_live_elsewhere: false,
        }
    }

    pub fn start(&self, launcher: &Launcher) -> Result<Option<ExitReceiver>, ExecError> {
        block_on(launcher.start(self.program())).map(|started| started.ended)
    }

    pub fn members(&self, dirs: &ServerDirs) -> Vec<i32> {
        let cell = dirs.confinement().cell(&self.group, &self.resource, Part::Main);
        let mut pids: Vec<i32> = cell.members().unwrap().iter().map(|member| member.pid).collect();
        pids.sort_unstable();
        pids
    }
}

/// The resource's output so far. Its log file may lag behind, because a thread copies the output there.
fn printed(launcher: &Launcher) -> String {
    let lines = block_on(launcher.printed(&"g".into(), &"r".into(), 100, WallTime(0))).unwrap();
    lines.into_iter().map(|line| line.text + "\n").collect()
}

fn synchronous() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        let text = format!("echo started $CLP_EVENT $COLOUR; touch {}/done", dirs.path().display());
        let resource = Resource::new(config(&dirs.script("start.sh", &text), true));
        let launcher = dirs.launcher();
        assert!(resource.start(&launcher).unwrap().is_none());
        assert!(dirs.path().join("done").exists());
        assert_eq!(printed(&launcher), "started START green\n");
        let again = dirs.launcher();
        assert!(matches!(again.probe(resource.program()), Ok(ProgramStatus::Running(None))));
        assert_eq!(again.running().unwrap().len(), 1);
        block_on(again.stop(resource.program())).unwrap();
        assert!(matches!(again.probe(resource.program()), Ok(ProgramStatus::Stopped)));
    });
}

fn failed_start() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        let script = dirs.script("start.sh", "sleep 100 & echo no licence found; exit 3");
        let resource = Resource::new(config(&script, true));
        let error = resource.start(&dirs.launcher()).unwrap_err().to_string();
        assert!(error.contains("start.sh: exit code 3; last output: no licence found"), "{error}");
        assert!(resource.members(&dirs).is_empty());
        assert!(dirs.launcher().running().unwrap().is_empty());
    });
}

fn start_timeout() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        let script = dirs.script("start.sh", "echo waiting for the disk; sleep 4321 $PASSCODE");
        let mut config = config(&script, true);
        config.environment.insert("PASSCODE".to_owned(), "908070605".to_owned());
        config.start_timeout = Duration::from_millis(700);
        let resource = Resource::new(config);
        let error = resource.start(&dirs.launcher()).unwrap_err();
        assert!(matches!(error, ExecError::Timeout { .. }), "{error}");
        let text = error.to_string();
        assert!(text.contains("sleep 4321 ***") && text.contains("waiting for the disk"), "{text}");
        assert!(resource.members(&dirs).is_empty());
    });
}

fn end_is_noticed() {
    let dirs = ServerDirs::new(false);
    let fifo = dirs.path().join("fifo");
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let text = format!("echo serving; read word < {}; echo $word >&2; exit 1", fifo.display());
    let resource = Resource::new(config(&dirs.script("serve.sh", &text), false));
    let launcher = dirs.launcher();
    let ended = resource.start(&launcher).unwrap().unwrap();
    let began = Instant::now();
    fs::write(&fifo, "bye\n").unwrap();
    assert_eq!(block_on(ended).unwrap(), "exit code 1; last output: serving | bye");
    println!("the end of a program was noticed within {:?}", began.elapsed());

    let ended = resource.start(&launcher).unwrap().unwrap();
    for pid in resource.members(&dirs) {
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::SIGKILL).unwrap();
    }
    assert!(block_on(ended).unwrap().starts_with("killed by SIGKILL"));
}

fn daemons() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        let text = "(setsid sh -c 'sleep 1111 & sleep 2222 & wait' >/dev/null 2>&1 &)\nexit 0";
        let resource = Resource::new(config(&dirs.script("start.sh", text), true));
        resource.start(&dirs.launcher()).unwrap();
        eventually("the daemon and its two children", || (resource.members(&dirs).len() == 3).then_some(()));
        block_on(dirs.launcher().clean(&resource.group, &resource.resource)).unwrap();
        assert!(resource.members(&dirs).is_empty());
    });
}

fn wiped_environment() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        // One child clears its environment; another also leaves the session while its parent lives.
        let text = "env -i sleep 1111 &\nenv -i setsid sleep 2222 &\nsleep 3333 &\nwait";
        let resource = Resource::new(config(&dirs.script("start.sh", text), false));
        resource.start(&dirs.launcher()).unwrap();
        eventually("four processes", || (resource.members(&dirs).len() == 4).then_some(()));
        let pids = resource.members(&dirs);
        block_on(dirs.launcher().stop(resource.program())).unwrap();
        for pid in pids {
            assert!(tasuki_system::process::stat(pid).is_none_or(|stat| stat.ended), "{pid} is left");
        }
    });
}

fn adoption() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        let resource = Resource::new(config(&dirs.script("serve.sh", "sleep 1111 &\nwait"), false));
        drop(resource.start(&dirs.launcher()).unwrap());
        eventually("both processes", || (resource.members(&dirs).len() == 2).then_some(()));
        let before = resource.members(&dirs);

        let next = dirs.launcher();
        let Ok(ProgramStatus::Running(Some(ended))) = block_on(async { next.probe(resource.program()) })
        else {
            panic!("not adopted")
        };
        // Starting a running program changes nothing.
        drop(resource.start(&next).unwrap());
        assert_eq!(resource.members(&dirs), before);
        block_on(next.stop(resource.program())).unwrap();
        assert!(block_on(ended).unwrap().starts_with("it ended"));
        assert!(matches!(next.probe(resource.program()), Ok(ProgramStatus::Stopped)));
    });
}

fn interrupted() {
    let dirs = ServerDirs::new(false);
    let resource = Resource::new(config(&dirs.script("start.sh", "sleep 1111"), true));
    let launcher = dirs.launcher();
    // The node "dies" while the start command runs.
    block_on(async {
        let start = tokio::time::timeout(Duration::from_millis(300), launcher.start(resource.program()));
        assert!(start.await.is_err());
    });
    let Ok(ProgramStatus::Running(Some(ended))) = dirs.launcher().probe(resource.program()) else {
        panic!("something of it runs")
    };
    assert_eq!(block_on(ended).unwrap(), "its start was interrupted");
}

fn stop_command() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        let pid_file = dirs.path().join("pid");
        let start = dirs.script("start.sh", &format!("sleep 1111 & echo $! > {}", pid_file.display()));
        let mut config = config(&start, true);
        let stop = dirs.script("stop.sh", &format!("kill $(cat {})", pid_file.display()));
        config.stop = Some(vec![stop.display().to_string()]);
        let resource = Resource::new(config);
        resource.start(&dirs.launcher()).unwrap();
        assert_eq!(resource.members(&dirs).len(), 1);
        block_on(dirs.launcher().stop(resource.program())).unwrap();
        assert!(resource.members(&dirs).is_empty());
        assert!(dirs.launcher().running().unwrap().is_empty());
    });
}

fn stopped_all_the_same() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        let start = dirs.script("start.sh", "sleep 1111 &");
        let fails = dirs.script("fails.sh", "echo it is dead already; exit 1");
        let hangs = dirs.script("hangs.sh", "sleep 2222");
        let wrong = [
            (fails, None, "fails.sh: exit code 1; last output: it is dead already"),
            (hangs, None, "hangs.sh"),
            (dirs.path().join("gone.sh"), None, "gone.sh does not exist"),
            (dirs.script("fine.sh", ""), Some("no-such-user"), "there is no user no-such-user"),
        ];
        for (stop, deleted_user, expected) in wrong {
            let mut config = config(&start, true);
            config.stop = Some(vec![stop.display().to_string()]);
            config.stop_timeout = Duration::from_millis(500);
            let mut resource = Resource::new(config);
            resource.start(&dirs.launcher()).unwrap();
            resource.config.user = deleted_user.map(str::to_owned);
            let complaint = block_on(dirs.launcher().stop(resource.program())).unwrap().unwrap();
            assert!(complaint.contains(expected), "{complaint}");
            assert!(resource.members(&dirs).is_empty());
            assert!(dirs.launcher().running().unwrap().is_empty());
        }
    });
}

fn stop_of_what_only_configures() {
    let dirs = ServerDirs::new(false);
    let set = dirs.path().join("set");
    let mut config = config(&dirs.script("set.sh", &format!("touch {}", set.display())), true);
    let unset = dirs.script("unset.sh", &format!("rm {}", set.display()));
    config.stop = Some(vec![unset.display().to_string()]);
    let resource = Resource::new(config);
    resource.start(&dirs.launcher()).unwrap();
    fs::remove_file(&set).unwrap();
    // Only the stop command can confirm the stop.
    let error = block_on(dirs.launcher().stop(resource.program())).unwrap_err().to_string();
    assert!(error.contains("unset.sh: exit code 1"), "{error}");
    fs::write(&set, "").unwrap();
    assert_eq!(block_on(dirs.launcher().stop(resource.program())).unwrap(), None);
}

/// Like a container and its client: the file `container` outlives the program, and only `stop` removes it. The start
/// fails while the file `broken` exists.
fn container(dirs: &ServerDirs) -> Resource {
    let dir = dirs.path().display();
    let start = format!("[ -e {dir}/broken ] && exit 1; touch {dir}/container; sleep 1112 &");
    let mut config = config(&dirs.script("start.sh", &start), true);
    config.stop = Some(vec![dirs.script("stop.sh", &format!("rm {dir}/container")).display().to_string()]);
    Resource::new(config)
}

fn failed_restart() {
    let dirs = ServerDirs::new(false);
    if dirs.confinement().is_marked() {
        return println!("skipped, because no control groups can be made here");
    }
    let (resource, launcher) = (container(&dirs), dirs.launcher());
    let container_runs = || dirs.path().join("container").exists();
    resource.start(&launcher).unwrap();
    dirs.confinement().cell(&resource.group, &resource.resource, Part::Main).kill().unwrap();
    eventually("its end", || resource.members(&dirs).is_empty().then_some(()));

    // The program fails twice, and then cannot even be found.
    fs::write(dirs.path().join("broken"), "").unwrap();
    for _ in 0..2 {
        assert!(matches!(resource.start(&launcher), Err(ExecError::Failed { .. })));
    }
    fs::remove_file(dirs.path().join("start.sh")).unwrap();
    assert!(matches!(resource.start(&launcher), Err(ExecError::Missing { .. })));
    assert!(container_runs(), "a restart must not interrupt a container that may be healthy");
    assert!(matches!(launcher.probe(resource.program()), Ok(ProgramStatus::Stopped)));

    // The guard reads the same record.
    block_on(launcher.undo(&resource.group, &resource.resource)).unwrap();
    assert!(!container_runs(), "the stop command was forgotten");
    block_on(launcher.stop(resource.program())).unwrap();
    assert!(launcher.running().unwrap().is_empty());
}

fn failed_first_start() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        fs::write(dirs.path().join("broken"), "").unwrap();
        assert!(container(&dirs).start(&dirs.launcher()).is_err());
        assert!(dirs.launcher().running().unwrap().is_empty());
    });
}

fn restart_of_a_daemon() {
    let dirs = ServerDirs::new(false);
    if dirs.confinement().is_marked() {
        println!("skipped, because no control groups can be made here");
        return;
    }
    let resource = Resource::new(config(&dirs.script("start.sh", "sleep 1111 &"), true));
    resource.start(&dirs.launcher()).unwrap();
    let before = resource.members(&dirs);
    resource.start(&dirs.launcher()).unwrap();
    assert_eq!(resource.members(&dirs), before, "it is up");
    for pid in before {
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL).unwrap();
    }
    eventually("its end", || resource.members(&dirs).is_empty().then_some(()));
    assert!(matches!(dirs.launcher().probe(resource.program()), Ok(ProgramStatus::Stopped)));
    resource.start(&dirs.launcher()).unwrap();
    assert_eq!(resource.members(&dirs).len(), 1);
}

fn brought_back() {
    let dirs = ServerDirs::new(false);
    let cell = dirs.confinement().cell(&"g".into(), &"r".into(), Part::Main);
    let Some(cgroup) = cell.cgroup() else {
        println!("skipped, because no control groups can be made here");
        return;
    };
    // Beside the root of all servers' cgroups.
    let elsewhere =
        cgroup.ancestors().nth(2).unwrap().with_file_name(format!("elsewhere-{}", std::process::id()));
    fs::create_dir_all(&elsewhere).unwrap();
    let procs = elsewhere.join("cgroup.procs").display().to_string();
    // As `su -` does where each login session gets its own cgroup.
    let text = format!(
        "env -i PATH=$PATH setsid sh -c 'echo 0 >{procs}; exec sleep 1111' &\n\
         until [ -n \"$(cat {procs})\" ]; do sleep 0.01; done"
    );
    let resource = Resource::new(config(&dirs.script("start.sh", &text), true));
    let started = block_on(dirs.launcher().start(resource.program())).unwrap();
    assert!(matches!(&started.remarks[..], [one] if one.contains("elsewhere")), "{:?}", started.remarks);
    assert_eq!(resource.members(&dirs).len(), 1);
    block_on(dirs.launcher().stop(resource.program())).unwrap();
    assert!(resource.members(&dirs).is_empty());
    assert_eq!(fs::read_to_string(elsewhere.join("cgroup.procs")).unwrap(), "");

    // A foreground program that escapes just after its start.
    let text = format!("echo 0 >{procs}; exec sleep 1111");
    let resource = Resource::new(config(&dirs.script("serve.sh", &text), false));
    let launcher = dirs.launcher();
    let _ended = resource.start(&launcher).unwrap();
    eventually("its way out", || resource.members(&dirs).is_empty().then_some(()));
    let tend = launcher.tend();
    std::thread::spawn(|| block_on(tend));
    eventually("its way back", || (resource.members(&dirs).len() == 1).then_some(()));
    block_on(dirs.launcher().stop(resource.program())).unwrap();
    assert_eq!(fs::read_to_string(elsewhere.join("cgroup.procs")).unwrap(), "");
    fs::remove_dir(elsewhere).unwrap();
}

/// Takes a lease on a file, for which every `open` then waits, and prints a line. It ends three seconds later.
const DELAY_READERS: &str = r#"$SIG{IO} = "IGNORE"; $| = 1; my ($F_SETLEASE, $F_WRLCK) = (1024, 1);
    open(my $file, "<", $ARGV[0]) or die; 1 until fcntl($file, $F_SETLEASE, $F_WRLCK); print "\n"; sleep 3"#;

fn slow_search() {
    let dirs = ServerDirs::new(false);
    if dirs.confinement().is_marked() {
        return println!("skipped, because no control groups can be made here");
    }
    let daemon = dirs.script("daemon.sh", "trap 'exit 0' TERM; echo $$ >$1; while :; do sleep 0.05; done");
    let pid_file = dirs.path().join("daemon.pid");
    let pid_in_file = || fs::read_to_string(&pid_file).ok()?.trim().parse::<i32>().ok();
    let mut config = config(&daemon, false);
    config.start.push(pid_file.display().to_string());
    let (resource, launcher) = (Resource::new(config), dirs.launcher());
    let mut ended = resource.start(&launcher).unwrap().unwrap();
    let original = eventually("the pid file", pid_in_file).to_string();
    // One pass finds the daemon, and no later one runs.
    block_on(async {
        tokio::select! {
            () = launcher.tend() => unreachable!(),
            () = launcher.recapture() => {}
        }
    });

    // The shell stays, as an operator's does.
    let reload = format!("{} {} -sf {original}; :", daemon.display(), pid_file.display());
    let mut shell = Command::new("bash").args(["-c", &reload]).spawn().unwrap();
    let successor = eventually("the reload", || pid_in_file().filter(|pid| pid.to_string() != original));
    let mut lease = Command::new("perl");
    let mut lease = lease.args(["-e", DELAY_READERS]).arg(&pid_file).stdout(Stdio::piped()).spawn().unwrap();
    lease.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    assert!(Command::new("kill").arg(&original).status().unwrap().success());
    assert!(lease.wait().unwrap().success());

    eventually("the adoption", || resource.members(&dirs).contains(&successor).then_some(()));
    let report = ended.try_recv();
    block_on(launcher.stop(resource.program())).unwrap();
    shell.wait().unwrap();
    assert!(report.is_err(), "it is reported as ended: {report:?}");
}

fn lives_elsewhere() {
    let dirs = ServerDirs::new(false);
    let runs = dirs.path().join("runs");
    // The file stands for another service manager's daemon: the launcher tracks neither.
    let mut config = config(&dirs.script("start.sh", &format!("touch {}", runs.display())), true);
    config.stop = Some(vec![dirs.script("stop.sh", &format!("rm {}", runs.display())).display().to_string()]);
    config.check = Some(CheckConfig {
        command: vec!["test".into(), "-e".into(), runs.display().to_string()],
        interval: Duration::from_secs(60),
        timeout: LONG,
    });
    let resource = Resource::new(config);
    let error = resource.start(&dirs.launcher()).unwrap_err();
    assert!(matches!(error, ExecError::Elsewhere { .. }), "{error}");
    assert!(!runs.exists(), "it was stopped again");
    assert!(dirs.launcher().running().unwrap().is_empty());

    let meant = Program { may_live_elsewhere: true, ..resource.program() };
    block_on(dirs.launcher().start(meant)).unwrap();
    assert!(runs.exists());
    assert!(matches!(dirs.launcher().probe(meant), Ok(ProgramStatus::Running(None))));
}

fn postgres_without_its_disk() {
    let dirs = ServerDirs::new(false);
    let shipped = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/scripts/postgres/stop.sh");
    let ended = dirs.path().join("ended-by-quit");
    // A `pg_ctl` that exits with 4, as for an unreadable data directory, although the server is running.
    dirs.script("pg_ctl", "[ \"$3\" = status ] && exit 4; exit 1");
    let server =
        format!("trap 'touch {}; exit' QUIT\ntouch ready\nwhile :; do sleep 0.05; done", ended.display());
    let server = dirs.script("postgres", &server);
    // Not with `&`: a shell's background jobs ignore SIGQUIT.
    let start = format!("setsid -f {}; until [ -e ready ]; do sleep 0.01; done", server.display());
    let start = dirs.script("start.sh", &start);
    let mut config = config(&start, true);
    config.stop = Some(vec![shipped.to_owned()]);
    config.directory = Some(dirs.path().to_owned());
    let dir = |name: &str| (name.to_owned(), dirs.path().display().to_string());
    config.environment = [dir("PGDATA"), dir("PGBIN")].into();
    let mut resource = Resource::new(config);
    let variables = [("CLP_DISK", "SUCCESS"), ("CLP_SERVER", "HOME"), ("TASUKI_SERVER", "kiki")];
    resource.environment.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let launcher = dirs.launcher();
    resource.start(&launcher).unwrap();
    assert_eq!(block_on(launcher.stop(resource.program())).unwrap(), None);
    assert!(ended.exists(), "by the script, and not by force: {}", printed(&launcher));
    assert!(resource.members(&dirs).is_empty());
}

fn stubborn() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        let ready = dirs.path().join("ready");
        let text = format!("trap '' TERM\ntouch {}\nwhile true; do sleep 1; done", ready.display());
        let mut config = config(&dirs.script("serve.sh", &text), false);
        config.stop_timeout = Duration::from_millis(300);
        let resource = Resource::new(config);
        resource.start(&dirs.launcher()).unwrap();
        eventually("the trap", || ready.exists().then_some(()));
        let began = Instant::now();
        block_on(dirs.launcher().stop(resource.program())).unwrap();
        assert!(began.elapsed() >= Duration::from_millis(300));
        assert!(resource.members(&dirs).is_empty());
    });
}

fn bad_scripts() {
    let dirs = ServerDirs::new(false);
    let missing = Resource::new(config(&dirs.path().join("nowhere.sh"), true));
    let error = missing.start(&dirs.launcher()).unwrap_err().to_string();
    assert!(error.starts_with("TSK-1301") && error.contains("nowhere.sh"), "{error}");

    fs::write(dirs.path().join("plain.sh"), "exit 0").unwrap();
    let plain = Resource::new(config(&dirs.path().join("plain.sh"), true));
    let error = plain.start(&dirs.launcher()).unwrap_err().to_string();
    assert!(error.starts_with("TSK-1302") && error.contains("plain.sh"), "{error}");

    let mut bad_user = config(&dirs.script("fine.sh", "exit 0"), true);
    bad_user.user = Some("no-such-user".to_owned());
    let error = Resource::new(bad_user).start(&dirs.launcher()).unwrap_err().to_string();
    assert!(error.starts_with("TSK-1303") && error.contains("no user no-such-user"), "{error}");
    assert!(dirs.launcher().running().unwrap().is_empty());
}

fn user() {
    if !nix::unistd::geteuid().is_root() {
        println!("skipped, because only root can become another user");
        return;
    }
    let dirs = ServerDirs::new(false);
    let mut config = config(&dirs.script("who.sh", "echo $(id -un) $USER $(pwd); exit 1"), true);
    config.user = Some("nobody".to_owned());
    config.directory = Some("/usr".into());
    let error = Resource::new(config).start(&dirs.launcher()).unwrap_err().to_string();
    assert!(error.ends_with("last output: nobody nobody /usr"), "{error}");
}

fn limits() {
    each_confinement(|marked| {
        let dirs = ServerDirs::new(marked);
        // As under the shipped unit, whose guard locks its memory.
        let locked = getrlimit(Limit::Memlock);
        let unlimited = Rlimit { current: None, maximum: None };
        let may_lock = setrlimit(Limit::Memlock, unlimited).is_ok();
        // That guard may also use real-time priority.
        let _as_permitted = setrlimit(Limit::Rtprio, Rlimit { current: Some(9), maximum: Some(9) });
        let text = "awk '/^Max realtime priority/ { print $4, $5 }' /proc/self/limits; ulimit -l; ulimit -n; \
                    ulimit -H -n; test -d \"$CLP_PATH\" && uname -r | grep -Fx \"$CLP_OSVER\"";
        let mut config = config(&dirs.script("start.sh", text), true);
        let memory = Some(64 << 20);
        config.limits = ProgramLimits { open_files: Some(77), memory, cpu_percent: Some(50) };
        let resource = Resource::new(config.clone());
        let launcher = dirs.launcher();
        let started = block_on(launcher.start(resource.program())).unwrap();
        let version = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
        let usual =
            if may_lock { 8192 } else { locked.current.map_or(8192, |bytes| bytes.min(8 << 20) / 1024) };
        assert_eq!(printed(&launcher), format!("0 0\n{usual}\n77\n77\n{version}"));
        let cell = dirs.confinement().cell(&"g".into(), &"r".into(), Part::Main);
        match cell.cgroup().map(|cgroup| fs::read_to_string(cgroup.join("memory.max"))) {
            Some(Ok(held)) => assert_eq!((held.trim(), &started.remarks[..]), ("67108864", &[][..])),
            // Without a cgroup that controls memory, the program runs with a warning.
            _ => assert!(started.remarks.iter().any(|said| said.contains("TSK-1084")), "{started:?}"),
        }
        block_on(dirs.launcher().stop(resource.program())).unwrap();

        // Above the kernel's maximum.
        config.limits = ProgramLimits { open_files: Some(u32::MAX), ..ProgramLimits::default() };
        let error = Resource::new(config).start(&dirs.launcher()).unwrap_err().to_string();
        assert!(error.contains("4294967295 open files"), "{error}");
    });
}
