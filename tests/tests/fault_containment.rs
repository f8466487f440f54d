//! Resources that act outside their cgroup, and ride-through together with other features (R45, R47 to R49).

mod ownership;

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf, process::Command, time::Duration};

use tasuki_proto::v1 as wire;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, SERVERS, await_true, session::EchoService},
    needs::{missing_for_agents, skips},
    network::{
        Lab, Network,
        presence::{Activity, control_group},
    },
};

const ADDRESS: &str = "10.77.0.150";
const ALL: [usize; 3] = [0, 1, 2];

struct Fixture {
    cluster: Cluster,
    echo: EchoService,
}

impl Fixture {
    /// `None` after reporting a skip.
    fn new() -> Option<Self> {
        let no_freezer = || "this machine has no cgroup freezer".to_owned();
        let no_freezer = (!tasuki_system::confinement::machine_can_freeze()).then(no_freezer);
        if let Some(why) = Lab::impossible().or_else(EchoService::impossible).or(no_freezer) {
            println!("skipped, because {why}");
            return None;
        }
        let cluster = Cluster::start(ClusterOptions::new().unwrap()).unwrap();
        cluster.await_newest_level().unwrap();
        Some(Self { cluster, echo: EchoService::install().unwrap() })
    }

    fn path(&self, name: &str) -> String {
        self.cluster.lab().folder().join(name).display().to_string()
    }

    /// Writes a shell script, and returns its path.
    fn script(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    /// Pushes the groups, each as its name and the rest of its section, and brings them online on the first server.
    fn push(&self, groups: &[(&str, String)]) {
        let section =
            |(name, rest): &(_, _)| format!("[[group]]\nname = \"{name}\"\nservers = {SERVERS:?}\n{rest}\n");
        let sections: String = groups.iter().map(section).collect();
        self.cluster.push(0, &(self.cluster.config() + &sections)).unwrap();
        for (group, _) in groups {
            self.until("the group on the first server", || {
                let owner = self.owner(group);
                if owner.is_some_and(|owner| owner != 0) {
                    self.tasuki(&["group", "move", group, "--to", SERVERS[0]]);
                }
                owner == Some(0)
            });
        }
    }

    /// Runs a command on the last server, and returns its exit code and output.
    fn tasuki(&self, args: &[&str]) -> (i32, String) {
        let done = self.cluster.tasuki(2, args).unwrap();
        (done.status.code().unwrap(), String::from_utf8_lossy(&done.stdout).into_owned())
    }

    fn sh(&self, server: usize, line: &str) -> String {
        let done = self.cluster.lab().run(server, &["sh", "-c", line]).unwrap();
        assert!(done.status.success(), "{line}: {done:?}");
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    fn group(&self, name: &str) -> Option<wire::GroupStatus> {
        self.cluster.status().ok()?.groups.into_iter().find(|group| group.name == name)
    }

    /// The server on which a group is online.
    fn owner(&self, group: &str) -> Option<usize> {
        let online = self.group(group).filter(|group| group.state() == wire::RunState::Online);
        self.cluster.lab().number(&online?.server)
    }

    /// The host pids of the servers' processes with this last argument. Their containers share their networks.
    fn pids(&self, argument: &str) -> Vec<u32> {
        let network = |pid: u32| fs::read_link(format!("/proc/{pid}/ns/net")).ok();
        let init = |server| self.cluster.lab().with_machine(server, |it| it.init().cast_unsigned()).ok();
        let own: Vec<PathBuf> = ALL.into_iter().filter_map(init).filter_map(network).collect();
        let has_it = |pid: &u32| {
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line.ends_with(format!("\0{argument}\0").as_bytes())
                && network(*pid).is_some_and(|it| own.contains(&it))
        };
        let names = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.file_name());
        names.filter_map(|name| name.to_str()?.parse().ok()).filter(has_it).collect()
    }

    fn is_in(pid: u32, cgroup: &str) -> bool {
        fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|text| text.contains(cgroup))
    }

    fn has_address(&self, server: usize) -> bool {
        self.sh(server, "ip -o address").contains(&format!("{ADDRESS}/"))
    }

    fn disconnect(&self, servers: &[usize]) {
        servers.iter().for_each(|server| self.cluster.lab().black_hole(*server, &Network::ALL).unwrap());
    }

    fn reconnect(&self, servers: &[usize]) {
        servers.iter().for_each(|server| self.cluster.lab().heal(*server, &Network::ALL).unwrap());
    }

    fn await_failover(&self, group: &str) {
        self.until("the failover", || self.owner(group).is_some_and(|owner| owner != 0));
    }

    #[track_caller]
    fn until(&self, what: &str, condition: impl Fn() -> bool) {
        if let Err(error) = await_true(what, || Ok(condition())) {
            panic!("{error}\n{}\n{}", self.tasuki(&["status"]).1, self.cluster.last_words(40));
        }
    }
}

fn resource(name: &str, keys: &str) -> String {
    format!("[[group.resource]]\nname = \"{name}\"\n{keys}\n")
}

fn daemon(name: &str, start: &str) -> String {
    resource(name, &format!("type = \"exec\"\nstart = \"{start}\"\nwait = false"))
}

/// A cgroup outside Tasuki's, like that of a login session.
struct ForeignCgroup(PathBuf);

impl ForeignCgroup {
    fn new(lab: &Lab, kind: &str) -> Self {
        let own = control_group(lab, 0).unwrap();
        let name = format!("{kind}-{}.scope", own.file_name().unwrap().display());
        let path = own.parent().unwrap().with_file_name(name);
        fs::create_dir(&path).unwrap();
        Self(path)
    }
}

impl Drop for ForeignCgroup {
    fn drop(&mut self) {
        let _may_be_empty = fs::write(self.0.join("cgroup.kill"), "1");
        let _the_test_has_its_own_result = await_true("removal", || Ok(fs::remove_dir(&self.0).is_ok()));
    }
}

#[test]
fn r47_an_orphan_that_leaves_late_is_moved_back_and_one_that_leaves_last_is_frozen() {
    let Some(it) = Fixture::new() else { return };
    let session = ForeignCgroup::new(it.cluster.lab(), "session");
    let (fifo, procs) = (it.path("requests"), session.0.join("cgroup.procs").display().to_string());
    // Like `su -` with pam_systemd: no parent, no environment and another cgroup. QEMU sets its timer slack.
    let escape = format!(
        "setsid -f env -i /bin/sh -c \"echo 1 >/proc/self/timerslack_ns; echo 0 >{procs}; exec sleep $time\""
    );
    let start = it.script("start", &format!("while :; do read time <{fifo} && {escape}; done"));
    it.sh(0, &format!("mkfifo {fifo}"));
    it.push(&[("jobs", daemon("runner", &start))]);
    let spawn = |time: &str| {
        fs::write(&fifo, format!("{time}\n")).unwrap();
        it.until("the job", || it.pids(time).len() == 1);
        it.pids(time)[0]
    };

    let late = spawn("100471");
    it.until("the job's return", || Fixture::is_in(late, "jobs.runner"));
    let last = spawn("100472");
    it.disconnect(&[0]);
    it.await_failover("jobs");
    assert!(Fixture::is_in(last, "jobs.runner"));
    assert_eq!(it.cluster.activity(0, "jobs", "runner"), Activity::Frozen);
    it.reconnect(&[0]);
    it.until("the jobs' end", || ["100471", "100472"].iter().all(|time| it.pids(time).is_empty()));
}

#[test]
fn r47_the_guard_undoes_a_setting_before_the_takeover_and_a_resume_restores_it() {
    let Some(it) = Fixture::new() else { return };
    let keys = format!(
        "type = \"exec\"\nonly_configures = true\nstart = \"ip address replace {ADDRESS}/32 dev public\"\n\
         stop = \"ip address flush dev public to {ADDRESS}/32\""
    );
    it.push(&[("router", resource("setting", &keys))]);

    it.disconnect(&ALL);
    it.until("the guard's stop", || !it.has_address(0));
    it.reconnect(&ALL);
    it.until("the restored setting", || it.has_address(0) && it.owner("router") == Some(0));

    it.cluster.await_whole().unwrap();
    it.disconnect(&[0]);
    it.await_failover("router");
    assert!(!it.has_address(0));
}

/// The options that run a program of the host in a container, without an image.
fn host_programs(it: &Fixture) -> String {
    let root = it.path("root");
    it.sh(0, &format!("mkdir -p {root}/usr && ln -s usr/bin usr/lib usr/lib64 {root}"));
    format!(
        "--network host --pids-limit 0 --ulimit nofile=1024 --ulimit nproc=4096 --volume /usr:/usr:ro --rootfs {root}"
    )
}

#[test]
fn r47_a_podman_container_is_frozen_with_split_cgroups_and_killed_without() {
    let Some(it) = Fixture::new() else { return };
    let state = it.path("podman");
    let podman = format!(
        "podman --root {state}/$TASUKI_SERVER/root --runroot {state}/$TASUKI_SERVER/run \
         --tmpdir {state}/$TASUKI_SERVER/tmp --runtime runc --storage-driver vfs --cgroup-manager cgroupfs --events-backend none"
    );
    // `--cgroups=split` needs cgroup v2 alone, which a host with both versions can show in a mount namespace.
    let only_v2 = "unshare -m sh -c 'mount -t cgroup2 none /sys/fs/cgroup; exec \"$@\"' sh";
    let run = it
        .script("run", &format!("exec {only_v2} {podman} run --rm $1 {} /bin/sleep $2", host_programs(&it)));
    let trial =
        it.cluster.lab().run(0, &["env", "TASUKI_SERVER=trial", &run, "--cgroups=enabled", "0"]).unwrap();
    if !trial.status.success() {
        return println!(
            "skipped, because podman does not run here: {}",
            String::from_utf8_lossy(&trial.stderr)
        );
    }
    // As PID 1, `sleep` ignores SIGTERM.
    let container = |name, cgroups, time| {
        daemon(name, &format!("{run} --cgroups={cgroups} {time}")) + "stop_timeout = \"1s\"\n"
    };
    it.push(&[("pod", container("split", "split", 100_473) + &container("apart", "enabled", 100_474))]);
    let payload = |time| {
        let is_sleep =
            |pid: &u32| fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it == "sleep\n");
        it.until("the container", || it.pids(time).iter().any(is_sleep));
        it.pids(time).into_iter().find(is_sleep).unwrap()
    };
    let (split, apart) = (payload("100473"), payload("100474"));
    assert!(Fixture::is_in(split, "pod.split"));

    it.disconnect(&[0]);
    it.await_failover("pod");
    assert_eq!(it.cluster.activity(0, "pod", "split"), Activity::Frozen);
    let is_confined = Fixture::is_in(apart, "pod.apart");
    assert!(is_confined || !it.pids("100474").contains(&apart), "the container runs on two servers");
    it.reconnect(&[0]);
    it.until("the end of both", || {
        !it.pids("100473").contains(&split) && !it.pids("100474").contains(&apart)
    });
    assert_eq!(it.tasuki(&["group", "stop", "pod"]).0, 0);
    it.until("the stop", || it.pids("100473").is_empty() && it.pids("100474").is_empty());
}

#[test]
fn r47_the_guard_removes_a_docker_container_before_the_takeover() {
    let docker =
        |args: &[&str]| Command::new("docker").args(args).output().ok().filter(|it| it.status.success());
    if docker(&["info"]).is_none() {
        return println!("skipped, because no Docker engine answers");
    }
    let Some(it) = Fixture::new() else { return };
    let (name, root) = (format!("tasuki-containment-{}", std::process::id()), it.path("root"));
    let host = std::env::var("DOCKER_HOST").map(|host| format!("--host {host}")).unwrap_or_default();
    host_programs(&it);
    it.sh(0, &format!("tar -C {root} -c . | docker {host} import - {name}"));
    // All servers share the engine, so the same name would be refused while the first container exists.
    let keys = format!(
        "type = \"exec\"\nonly_configures = true\nstop = \"docker {host} rm -f {name}\"\n\
         start = \"docker {host} run -d --rm --name {name} --network none -v /usr:/usr:ro {name} sleep 100475\""
    );
    it.push(&[("queue", format!("failover_delay = \"3s\"\n{}", resource("broker", &keys)))]);
    let containers = || {
        let listed = docker(&["ps", "--quiet", "--filter", &format!("ancestor={name}")]).unwrap();
        String::from_utf8_lossy(&listed.stdout).lines().map(str::to_owned).collect::<Vec<_>>()
    };
    let first = containers();
    assert_eq!(first.len(), 1);

    it.disconnect(&[0]);
    it.await_failover("queue");
    let second = containers();
    assert_eq!(it.tasuki(&["group", "stop", "queue"]).0, 0);
    docker(&["rmi", "-f", &name]);
    assert!(second.len() == 1 && second != first, "{first:?}, then {second:?}");
}

#[test]
fn r45_groups_that_no_server_may_take_resume_with_their_processes() {
    let Some(it) = Fixture::new() else { return };
    let port = resource("port", "type = \"health_port\"\nport = 62047");
    it.push(&[
        ("erp", format!("failover = \"manual\"\n{}", daemon("erp-app", "sleep 100476"))),
        ("shop", daemon("shop-app", "sleep 100477") + &port),
        ("free", daemon("free-app", "sleep 100478")),
    ]);
    assert_eq!(it.tasuki(&["group", "maintenance", "shop"]).0, 0);
    let pids = || ["100476", "100477"].map(|time| it.pids(time));
    it.until("both programs", || pids().iter().all(|found| !found.is_empty()));
    let before = pids();

    it.disconnect(&[0]);
    it.await_failover("free");
    it.until("the reason", || it.tasuki(&["group", "status", "erp"]).1.contains("not taken over"));
    assert_eq!(it.tasuki(&["check"]).0, 2);
    it.reconnect(&[0]);
    it.until("the resume", || {
        it.cluster.activity(0, "erp", "erp-app") == Activity::Running
            && it.cluster.activity(0, "shop", "shop-app") == Activity::Running
            && it.sh(0, "ss -ltn").contains(":62047 ")
    });
    assert_eq!(pids(), before);

    it.cluster.await_servers().unwrap();
    it.cluster.power_off(0).unwrap();
    it.until("the reason", || it.tasuki(&["group", "status", "erp"]).1.contains("not taken over"));
    assert_eq!(it.tasuki(&["group", "start", "erp"]).0, 0);
    it.await_failover("erp");
}

#[test]
fn r48_a_program_thaws_only_with_its_address_and_its_back_end() {
    let Some(it) = Fixture::new() else { return };
    let (ready, missed, rounds) = (it.path("ready"), it.path("missed"), it.path("rounds"));
    let back = it.script("back", &format!("sleep 1; touch {ready}"));
    // It looks only after a gap in its own time, because the guard takes everything away at about the same moment.
    let front = it.script(
        "front",
        &format!(
            "last=$(date +%s); while :; do now=$(date +%s)\n\
             if [ $((now - last)) -ge 2 ]; then\n\
             [ -e {ready} ] && grep -q {ADDRESS} /proc/net/fib_trie || touch {missed}; echo >>{rounds}; fi\n\
             last=$now; done"
        ),
    );
    let resources = resource("ip", &format!("type = \"floating_ip\"\naddress = \"{ADDRESS}\""))
        + &resource(
            "back",
            &format!("type = \"exec\"\nonly_configures = true\nstart = \"{back}\"\nstop = \"rm -f {ready}\""),
        )
        + &daemon("front", &front)
        + "depends_on = [\"ip\", \"back\"]";
    it.push(&[("stack", resources)]);

    it.disconnect(&ALL);
    it.until("the isolation", || it.cluster.activity(0, "stack", "front") == Activity::Frozen);
    it.until("the guard's stop", || !fs::exists(&ready).unwrap());
    // The gap by which the program recognises its thaw.
    std::thread::sleep(Duration::from_secs(2));
    it.reconnect(&ALL);
    it.until("the thaw", || fs::exists(&rounds).unwrap());
    assert!(!fs::exists(&missed).unwrap());
    it.until("the group on its server", || it.owner("stack") == Some(0));
}

#[test]
fn a_daemon_that_listens_late_is_started_once() {
    let Some(it) = Fixture::new() else { return };
    let starts = it.path("starts");
    let start = it.script("start", &format!("echo >>{starts}; sleep 2; exec {}", it.echo.command(8148)));
    let monitor = format!(
        "[[monitor]]\nname = \"answers\"\ntype = \"tcp\"\naddress = \"{ADDRESS}\"\nport = 8148\ntarget = \"app\"\n\
         timing = \"while_active\"\ninterval = \"10s\"\ntimeout = \"5s\"\n\
         recovery = {{ target = \"app\", restarts = 1, failovers = 1 }}"
    );
    let address = resource("ip", &format!("type = \"floating_ip\"\naddress = \"{ADDRESS}\""));
    let (detached, ready) = (it.path("detached"), it.path("ready"));
    let daemonizes = it.script(
        "daemonize",
        &format!("echo >>{detached}; setsid -f sh -c 'sleep 2; touch {ready}; sleep 1000'"),
    );
    let keys = format!(
        "type = \"exec\"\nstart = \"{daemonizes}\"\ncheck = \"test -e {ready}\"\non_stray = \"ignore\""
    );
    it.push(&[("slow", address + &resource("loader", &keys) + &daemon("app", &start) + &monitor)]);
    it.until("the loaded daemon", || fs::exists(&ready).unwrap());
    assert_eq!(fs::read_to_string(&detached).unwrap().lines().count(), 1);
    it.until("the first pass", || it.tasuki(&["monitor", "status", "answers"]).1.contains("Normal"));
    assert_eq!(fs::read_to_string(&starts).unwrap().lines().count(), 1);
}

#[test]
fn r49_a_server_whose_stop_fails_leaves_no_address_behind() {
    let Some(it) = Fixture::new() else { return };
    let (state, busy) = (it.path("runs.$TASUKI_SERVER"), it.path("busy"));
    let service = it.script(
        "service",
        &format!(
            "case $1 in\nstart) touch {state};;\ncheck) [ -e {state} ];;\n\
             stop) rm {busy} 2>/dev/null && exit 1; rm -f {state};;\nesac"
        ),
    );
    let keys = format!(
        "type = \"exec\"\nonly_configures = true\nstart = \"{service} start\"\nstop = \"{service} stop\"\n\
         check = \"{service} check\""
    );
    let address = resource("ip", &format!("type = \"floating_ip\"\naddress = \"{ADDRESS}\""));
    it.push(&[("shop", address + &resource("service", &keys))]);
    fs::write(&busy, "").unwrap();
    it.tasuki(&["group", "move", "shop", "--to", SERVERS[1]]);
    it.await_failover("shop");
    it.cluster.await_servers().unwrap();
    assert!(!it.has_address(0) && !fs::exists(it.path(&format!("runs.{}", SERVERS[0]))).unwrap());
}

#[test]
fn an_agent_has_the_same_variables_in_its_checks_and_probes() {
    if skips(missing_for_agents(&["anything"])) {
        return;
    }
    let Some(it) = Fixture::new() else { return };
    let (calls, pid_file) = (it.path("calls"), it.path("agent.pid"));
    let hook = it.script(
        "hook",
        &format!("echo $OCF_RESKEY_CRM_meta_interval $CLP_RESOURCENAME $TASUKI_SERVER >>{calls}"),
    );
    let keys = format!(
        "type = \"ocf:heartbeat:anything\"\non_stray = \"ignore\"\nparameters = {{ binfile = \"/bin/sleep\", \
         cmdline_options = \"100480\", pidfile = \"{pid_file}\", monitor_hook = \"{hook}\" }}"
    );
    it.push(&[("mail", resource("agent", &keys))]);
    fs::write(&calls, "").unwrap();
    it.cluster.node(0).and_then(|node| node.signal(nix::sys::signal::Signal::SIGKILL)).unwrap();
    let probe =
        || fs::read_to_string(&calls).unwrap().lines().find(|line| line.starts_with('0')).map(str::to_owned);
    it.until("the probe", || probe().is_some());
    assert_eq!(probe().unwrap(), format!("0 agent {}", SERVERS[0]));
}

#[test]
fn r47_haproxy_that_is_reloaded_from_a_shell_is_neither_restarted_nor_left_behind() {
    if Command::new("haproxy").arg("-v").output().is_err() {
        return println!("skipped, because haproxy is not installed");
    }
    let Some(it) = Fixture::new() else { return };
    let config = it.path("haproxy.cfg");
    fs::write(&config, "defaults\n mode http\n timeout client 5s\nfrontend front\n bind :8149\n").unwrap();
    // In the foreground, haproxy writes no pid file itself.
    let start =
        it.script("start", "echo $$ >$1; shift; exec haproxy -db \"$@\"") + " " + &it.path("haproxy.pid");
    it.push(&[("proxy", daemon("front", &format!("{start} -f {config}")))]);
    let reload = || {
        let old = it.pids(&config)[0];
        let status = fs::read_to_string(format!("/proc/{old}/status")).unwrap();
        let inner =
            status.lines().find(|line| line.starts_with("NSpid:")).unwrap().rsplit('\t').next().unwrap();
        it.sh(0, &format!("setsid -f {start} -sf {inner} -f {config} </dev/null >/dev/null 2>&1"));
        it.until("the old process's end", || matches!(it.pids(&config)[..], [new] if new != old));
        it.pids(&config)[0]
    };
    // The end of a maintenance runs the search that finds the daemon.
    it.until("the listener", || it.sh(0, "ss -ltn").contains(":8149 "));
    assert_eq!(it.tasuki(&["group", "maintenance", "proxy"]).0, 0);
    assert_eq!(it.tasuki(&["group", "maintenance", "proxy", "--end"]).0, 0);

    let second = reload();
    it.until("the adoption", || Fixture::is_in(second, "proxy.front"));
    let third = reload();
    assert!(it.group("proxy").unwrap().failed_at_ms.is_empty(), "{}", it.cluster.last_words(40));
    assert_eq!(it.tasuki(&["group", "move", "proxy", "--to", SERVERS[1]]).0, 0);
    assert!(!it.pids(&config).contains(&third));
}
