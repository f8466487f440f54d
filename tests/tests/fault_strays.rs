//! Services that something other than Tasuki has started: on another server, by hand on the owner, or not at all.

use std::{fs, os::unix::fs::PermissionsExt as _};

use tasuki_proto::v1 as wire;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, SERVERS, await_true},
    needs::{missing_for_agents, skips},
    network::Lab,
};

/// An init script with one pid file per server. Starting a daemon that seems to run is no error.
const INIT: &str = r#"#!/bin/sh
pid=$0.$(readlink /proc/self/ns/net | tr -dc 0-9)
runs() { [ -s "$pid" ] && grep -qs 100031 "/proc/$(cat "$pid")/cmdline"; }
case $1 in
start) runs && exit 0; setsid sleep 100031 </dev/null >/dev/null 2>&1 & echo $! >"$pid"; until runs; do :; done ;;
stop) runs && kill "$(cat "$pid")"; rm -f "$pid" ;;
status) runs && echo "process $(cat "$pid") runs" ;;
esac
"#;

struct Scene {
    cluster: Cluster,
    init: String,
}

impl Scene {
    fn new() -> Option<Self> {
        if let Some(why) = Lab::impossible() {
            println!("skipped, because {why}");
            return None;
        }
        let cluster = Cluster::start(ClusterOptions::new().unwrap()).unwrap();
        let init = cluster.lab().folder().join("init");
        fs::write(&init, INIT).unwrap();
        fs::set_permissions(&init, fs::Permissions::from_mode(0o755)).unwrap();
        let scene = Self { cluster, init: init.display().to_string() };
        scene.until("the newest feature level", || scene.is_current());
        Some(scene)
    }

    fn is_current(&self) -> bool {
        self.cluster.status().is_ok_and(|status| status.level == tasuki_core::registry::level::KNOWN.0)
    }

    /// Pushes the group `old`, whose home is the first server, with the resource `daemon`.
    fn push(&self, keys: &str) {
        let group = format!(
            "[[group]]\nname = \"old\"\nservers = {SERVERS:?}\n\n[[group.resource]]\nname = \"daemon\"\n"
        );
        self.cluster.push(0, &format!("{}{group}{keys}\n", self.cluster.config())).unwrap();
    }

    fn daemon(&self) -> String {
        let init = &self.init;
        format!(
            "type = \"exec\"\nstart = \"{init} start\"\nstop = \"{init} stop\"\ncheck = \"{init} status\"\n"
        )
    }

    fn by_hand(&self, server: usize, action: &str) {
        assert!(self.cluster.lab().run(server, &[&self.init, action]).unwrap().status.success());
    }

    /// The server of each instance.
    fn instances(&self) -> Vec<usize> {
        let on = |server| self.cluster.lab().processes(server, &["sleep", "100031"]).unwrap().len();
        (0..SERVERS.len()).flat_map(|server| vec![server; on(server)]).collect()
    }

    fn output(&self, args: &[&str]) -> (i32, String) {
        let done = self.cluster.tasuki(2, args).unwrap();
        (done.status.code().unwrap(), String::from_utf8_lossy(&done.stdout).into_owned())
    }

    fn await_healthy(&self) {
        let is_online =
            |group: &wire::GroupStatus| group.name == "old" && group.state() == wire::RunState::Online;
        self.until("the group online", || {
            self.cluster.status().is_ok_and(|status| status.groups.iter().any(is_online))
        });
        self.cluster.await_check(2).unwrap();
    }

    /// Waits until the group's status shows a check of the daemon that now runs on the first server.
    ///
    /// The group is online before its first check. If that check came between a stop and a start by hand, it would
    /// rightly report a failure. The next check is a whole `check_interval` later.
    fn await_first_check(&self) {
        self.until("the first check", || {
            let status = self.cluster.lab().run(0, &[&self.init, "status"]).unwrap();
            let line = String::from_utf8_lossy(&status.stdout);
            status.status.success() && self.output(&["group", "status", "old"]).1.contains(line.trim())
        });
    }

    fn until_shown(&self, args: &[&str], text: &str) {
        self.until(text, || self.output(args).1.contains(text));
    }

    fn until(&self, what: &str, condition: impl Fn() -> bool) {
        await_true(what, || Ok(condition()))
            .unwrap_or_else(|error| panic!("{error}\n{}", self.cluster.last_words(30)));
    }
}

#[test]
fn an_agents_stray_is_critical_and_not_doubled_until_it_is_stopped_on_request() {
    if skips(missing_for_agents(&["anything"])) {
        return;
    }
    let Some(scene) = Scene::new() else { return };
    let folder = scene.cluster.lab().folder().display().to_string();
    let start = format!("setsid /bin/sleep 100031 </dev/null >/dev/null 2>&1 & echo $! >{folder}/lala.pid");
    scene.cluster.lab().run(1, &["sh", "-c", &start]).unwrap();
    let parameters = |server: &str| {
        format!(
            r#"parameters = {{ binfile = "/bin/sleep", cmdline_options = "100031", pidfile = "{folder}/{server}.pid" }}"#
        )
    };
    let keys = format!(
        "type = \"ocf:heartbeat:anything\"\n{}\nper_server = {{ lala = {{ {} }}, mimi = {{ {} }} }}\n",
        parameters("kiki"),
        parameters("lala"),
        parameters("mimi")
    );
    scene.push(&keys);
    scene.until_shown(&["group", "status", "old"], "waits: daemon runs on lala");
    let (code, line) = scene.output(&["check"]);
    assert!(code == 2 && line.contains("TSK-1520"), "{line}");
    assert_eq!(scene.instances(), [1]);

    scene.push(&format!("{keys}on_stray = \"stop\""));
    scene.until("the start on its owner", || {
        let instances = scene.instances();
        assert!(instances.len() < 2, "{instances:?}");
        instances == [0]
    });
    scene.await_healthy();
    scene.until_shown(&["alert", "list"], "daemon was stopped on lala");
}

#[test]
fn a_stray_on_the_new_owner_is_stopped_before_anything_of_its_group_starts() {
    let Some(scene) = Scene::new() else { return };
    let (init, met) = (&scene.init, scene.cluster.lab().folder().join("met-the-stray"));
    scene.push(&format!(
        "{}depends_on = [\"first\"]\n\n[[group.resource]]\nname = \"first\"\ntype = \"exec\"\n\
         only_configures = true\nstart = [\"sh\", \"-c\", \"! {init} status || touch {}\"]\ndepends_on = []",
        scene.daemon(),
        met.display()
    ));
    scene.await_healthy();
    scene.by_hand(1, "start");
    assert_eq!(scene.output(&["group", "move", "old", "--to", SERVERS[1]]).0, 0);
    scene.await_healthy();
    assert_eq!((met.exists(), scene.instances()), (false, vec![1]));
}

#[test]
fn a_daemon_that_was_restarted_by_hand_is_restarted_in_its_cgroup() {
    let Some(scene) = Scene::new() else { return };
    let is_confined = || {
        let all = scene.cluster.lab().processes(0, &["sleep", "100031"]).unwrap();
        let cgroup = |pid| fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        matches!(&all[..], [one] if cgroup(one.pid).contains("old.daemon"))
    };
    // It runs on its owner before the push.
    scene.by_hand(0, "start");
    scene.push(&scene.daemon());
    scene.until("a start under control", is_confined);
    scene.await_first_check();
    scene.await_healthy();

    assert_eq!(scene.output(&["cluster", "suspend"]).0, 0);
    scene.by_hand(0, "stop");
    scene.by_hand(0, "start");
    assert_eq!(scene.output(&["cluster", "resume"]).0, 0);
    scene.until("a restart under control", is_confined);
    scene.await_first_check();
    scene.await_healthy();

    // Without a maintenance, and with the default check_interval.
    scene.by_hand(0, "stop");
    scene.by_hand(0, "start");
    scene.until("another restart under control", is_confined);
    let alerts = scene.output(&["alert", "list"]).1;
    assert!(alerts.contains("TSK-1522") && !alerts.contains("TSK-1904"), "{alerts}");
}

#[test]
fn a_start_that_leaves_no_process_is_reported_unless_it_only_configures() {
    let Some(scene) = Scene::new() else { return };
    let keys = "type = \"exec\"\nstart = \"/bin/true\"\n";
    scene.push(keys);
    scene.until_shown(&["check"], "TSK-1523");
    assert_eq!(scene.output(&["check"]).0, 1);
    assert!(scene.output(&["group", "status", "old"]).1.contains("Intermediate"));
    scene.push(&format!("{keys}only_configures = true"));
    scene.await_healthy();
}
