//! Tasuki kills only descendants and declared successors, and reaches the rest through `stop` (R47).

use std::{fs, process::Command};

use tasuki_tests::{
    hosts::SERVERS,
    needs::{missing_for_agents, skips},
    network::presence::Activity,
};

use super::{ALL, Fixture, ForeignCgroup, daemon, resource};

impl Fixture {
    fn await_process(&self, argument: &str) -> u32 {
        self.until(argument, || self.pids(argument).len() == 1);
        self.pids(argument)[0]
    }

    /// Also runs the search that finds the group's daemons.
    fn begin_maintenance(&self, group: &str) {
        assert_eq!(self.tasuki(&["group", "maintenance", group]).0, 0);
        self.until("the maintenance", || self.tasuki(&["group", "status", group]).1.contains("aintenance"));
    }

    fn in_background(&self, command: &str) {
        self.sh(0, &format!("setsid -f {command} </dev/null >/dev/null 2>&1"));
    }

    /// A command that writes a pid file and stays a shell. It takes one more argument, by which it is found.
    fn worker(&self) -> String {
        let never = self.path("never");
        self.sh(0, &format!("mkfifo {never}"));
        format!(
            "{} {}",
            self.script("worker", &format!("echo $$ >$1; read line <{never}")),
            self.path("app.pid")
        )
    }

    /// The keys of a `stop` command that exits with `code`, and a test of whether it has run on the first server.
    fn traced_stop(&self, name: &str, code: u8) -> (String, impl Fn() -> bool + use<>) {
        let trace = "bash -c ': </dev/tcp/127.0.0.1/1; ip -o link' >$0.new 2>&1; mv $0.new $0.$TASUKI_SERVER";
        let stop = self.script(name, &format!("{trace}; exit {code}"));
        (format!("stop = \"{stop}\"\n"), move || fs::exists(format!("{stop}.{}", SERVERS[0])).unwrap())
    }
}

fn kill(pid: u32) {
    assert!(Command::new("kill").args(["-KILL", &pid.to_string()]).status().unwrap().success());
}

#[test]
fn r47_a_successor_in_the_pid_file_is_adopted_without_the_shell_that_started_it() {
    let Some(it) = Fixture::new() else { return };
    let (worker, (stop, has_stopped)) = (it.worker(), it.traced_stop("stop", 0));
    it.push(&[("shop", daemon("app", &format!("{worker} original")) + &stop)]);
    let original = it.await_process("original");
    it.begin_maintenance("shop");

    kill(original);
    it.in_background(&it.script("shell", &format!("sleep 100481 & {worker} successor & wait")));
    let (successor, job) = (it.await_process("successor"), it.await_process("100481"));
    it.until("the adoption", || Fixture::is_in(successor, "shop.app"));
    assert!(!Fixture::is_in(job, "shop.app"));

    // A reload, whose predecessor is still draining.
    it.in_background(&format!("{worker} -sf $(cat {}) reloaded", it.path("app.pid")));
    let reloaded = it.await_process("reloaded");
    it.until("the second adoption", || Fixture::is_in(reloaded, "shop.app"));

    it.disconnect(&[0]);
    it.until("the guard's stop", has_stopped);
    assert_eq!((it.pids("successor"), it.pids("100481")), (vec![], vec![job]));
}

#[test]
fn r47_the_wrapper_of_a_successor_is_adopted_and_cannot_restart_it_after_the_guards_kill() {
    let Some(it) = Fixture::new() else { return };
    // The name of the pid file does not end in `.pid`.
    let (never, pid_file) = (it.path("never"), it.path("pid.app"));
    it.sh(0, &format!("mkfifo {never}"));
    let worker = it.script("worker", &format!("echo $$ >$2; read line <{never}"));
    let wrapper =
        it.script("wrapper", &format!("while :; do {worker} -p {pid_file} worker; done")) + " wrapper";
    it.push(&[("shop", daemon("app", &wrapper))]);
    let original = [it.await_process("wrapper"), it.await_process("worker")];
    it.begin_maintenance("shop");

    original.into_iter().for_each(kill);
    it.in_background(&wrapper);
    it.until(
        "the adoption",
        || matches!(it.pids("wrapper")[..], [new] if new != original[0] && Fixture::is_in(new, "shop.app")),
    );
    it.disconnect(&[0]);
    it.until("the guard's kill", || it.pids("wrapper").is_empty() && it.pids("worker").is_empty());
}

#[test]
fn r42_the_guard_demotes_an_instance_whose_agent_refuses_to_stop_it_while_promoted() {
    if skips(missing_for_agents(&["Stateful"])) {
        return;
    }
    let Some(it) = Fixture::new() else { return };
    let state_file = |server: &str| it.path(&format!("{server}.state"));
    let per_server = SERVERS
        .map(|server| format!("{server} = {{ parameters = {{ state = \"{}\" }} }}", state_file(server)));
    let instances = format!(
        "[[resource]]\nname = \"pair\"\ntype = \"ocf:heartbeat:Stateful\"\ncardinality = \"uniform\"\npromotable = true\n\
         per_server = {{ {} }}\n",
        per_server.join(", ")
    );
    it.push(&[("role", resource("primary", "type = \"promoted\"\nof = \"pair\"") + &instances)]);
    assert_eq!(fs::read_to_string(state_file(SERVERS[0])).unwrap().trim(), "master");
    it.disconnect(&[0]);
    it.until("the guard's stop", || !fs::exists(state_file(SERVERS[0])).unwrap());
}

#[test]
fn r47_a_second_instance_and_a_lookalike_survive_and_only_the_lookalike_is_reported() {
    let Some(it) = Fixture::new() else { return };
    let (worker, echo) = (it.worker(), it.echo.command(8147));
    // The helper is the oldest process, and keeps the cgroup populated.
    let front = it.script("front", &format!("sleep 100489 & {echo} &"));
    let front = resource("front", &format!("type = \"exec\"\nstart = \"{front}\""));
    it.push(&[("shop", daemon("app", &format!("{worker} original")) + &front)]);
    it.until("the listener", || it.sh(0, "ss -ltn").contains(":8147 "));
    it.begin_maintenance("shop");

    it.in_background(&format!("{worker} second"));
    let second = it.await_process("second");
    kill(it.await_process("8147"));
    it.until("the daemon's end", || !it.sh(0, "ss -ltn").contains(":8147 "));
    it.in_background(&echo);
    let status = || it.tasuki(&["status"]).1;
    it.until("the report", || status().contains("TSK-1522: front"));
    let lookalike = it.await_process("8147");
    assert!(!status().contains("TSK-1522: app"));

    assert_eq!(it.tasuki(&["group", "maintenance", "shop", "--end"]).0, 0);
    assert_eq!(it.tasuki(&["group", "stop", "shop"]).0, 0);
    it.until("the lasting report", || status().contains("TSK-1520: front"));
    it.cluster.node(0).and_then(|node| node.signal(nix::sys::signal::Signal::SIGKILL)).unwrap();
    it.until("the next node", || status().contains("TSK-1520: front"));
    // A node that has forgotten the lookalike withdraws the report after its first search.
    std::thread::sleep(std::time::Duration::from_secs(5));
    assert!(status().contains("TSK-1520: front"));
    assert_eq!((it.pids("second"), it.pids("8147")), (vec![second], vec![lookalike]));
    kill(lookalike);
    it.until("the report's end", || !status().contains("TSK-152"));
}

#[test]
fn r47_a_daemon_in_its_own_scope_survives_if_it_is_shared_and_is_reported_if_undeclared() {
    let Some(it) = Fixture::new() else { return };
    let scope = ForeignCgroup::new(it.cluster.lab(), "run");
    let detach = format!("setsid -f sh -c \"echo 0 >{}/cgroup.procs; exec sleep $1\"", scope.0.display());
    let start = it.script("start", &format!("{detach}; exec sleep 100482"));
    let user = |name, time, variables| {
        daemon(name, &format!("{start} {time}")) + &format!("environment = {{ {variables} }}\n")
    };
    let resources = user("own", 100_483, "TASUKI_SHARED_DAEMONS = \"\"")
        + &user("shares", 100_484, "TASUKI_SHARED_DAEMONS = \"dns, sleep\"")
        + &user("silent", 100_485, "");
    it.push(&[("pods", resources)]);
    let (own, shared) = (it.await_process("100483"), it.await_process("100484"));
    it.until("the move", || Fixture::is_in(own, "pods.own"));
    let warning = format!("TSK-1524: on {}, stopping silent kills \"sleep\", which", SERVERS[0]);
    it.until("the warning", || it.tasuki(&["check"]).1.contains(&warning));

    assert_eq!(it.tasuki(&["group", "stop", "pods"]).0, 0);
    assert_eq!(["100483", "100484", "100485"].map(|time| it.pids(time)), [vec![], vec![shared], vec![]]);
    it.until("the warning's end", || !it.tasuki(&["status"]).1.contains("TSK-1524"));
}

#[test]
fn r47_every_stop_of_a_lost_group_runs_and_one_that_finds_nothing_blocks_nothing() {
    let Some(it) = Fixture::new() else { return };
    let [(frozen, frozen_stopped), (killed, killed_stopped), (client, client_stopped)] =
        [("frozen", 1), ("killed", 1), ("client", 0)].map(|(name, code)| it.traced_stop(name, code));
    it.script("wait", "sleep 100486; exit");
    let waits = it.script("waits", "cd ${0%/*}; exec bash -c 'exec -a docker sh wait app'");
    // A check that reaches the new owner succeeds here too.
    let remote_check = "check = \"true\"\non_stray = \"ignore\"\n";
    it.push(&[
        ("shop", daemon("app", "sleep 100487") + &frozen + remote_check + &daemon("box", &waits) + &client),
        ("mail", format!("on_quorum_loss = \"stop\"\n{}{killed}", daemon("smtp", "sleep 100488"))),
    ]);
    it.await_process("100486");
    it.begin_maintenance("shop");
    assert_eq!(it.tasuki(&["group", "maintenance", "shop", "--end"]).0, 0);
    assert!(!frozen_stopped() && !killed_stopped() && !client_stopped());

    it.disconnect(&[0]);
    ["shop", "mail"].iter().for_each(|group| it.await_failover(group));
    it.until("the guard's stop of the container", client_stopped);
    assert!(!frozen_stopped(), "the server cannot know of the loss yet");
    it.reconnect(&[0]);
    it.until("the other stops", || frozen_stopped() && killed_stopped());
    // A late stop must not reach the new owner, but may change this server's network.
    for (name, tcp) in [("frozen", "Permission denied"), ("client", "Connection refused")] {
        let trace = fs::read_to_string(it.path(&format!("{name}.{}", SERVERS[0]))).unwrap();
        assert!(trace.contains(tcp) && trace.contains("public"), "{name}: {trace}");
    }
    it.cluster.await_whole().unwrap();
    it.until("the group's return", || {
        it.tasuki(&["group", "move", "shop", "--to", SERVERS[0]]);
        it.owner("shop") == Some(0)
    });
}

#[test]
fn r48_neither_a_waiter_for_a_local_lock_nor_a_killed_subreaper_stops_a_program() {
    let Some(it) = Fixture::new() else { return };
    let (lock, (stop, has_stopped)) = (it.path("lock"), it.traced_stop("stop", 0));
    it.push(&[("queue", daemon("worker", &format!("flock -F {lock} sleep 100479")) + &stop)]);
    let worker = it.await_process("100479");
    it.until("the lock", || it.sh(0, &format!("flock -n {lock} echo free; true")).is_empty());
    it.in_background(&format!("flock {lock} true"));

    it.disconnect(&ALL);
    it.until("the isolation", || it.cluster.activity(0, "queue", "worker") != Activity::Running);
    it.reconnect(&ALL);
    it.until("the resume", || it.cluster.activity(0, "queue", "worker") == Activity::Running);
    assert_eq!(it.pids("100479"), [worker]);

    kill(tasuki_system::process::stat(worker.cast_signed()).unwrap().parent.cast_unsigned());
    it.cluster.await_whole().unwrap();
    it.until("a healthy cluster", || it.tasuki(&["check"]).0 == 0);
    assert!(it.pids("100479") == [worker] && !has_stopped());
    kill(worker);
    it.until("the restart", || matches!(it.pids("100479")[..], [new] if new != worker));
}
