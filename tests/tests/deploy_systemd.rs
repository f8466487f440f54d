//! Cluster services managed by a real systemd, in a Debian container (`tests/systemd/boot.sh`) that runs a
//! single-server cluster.

use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use tasuki_tests::{
    hosts::programs,
    systemd_container::{SystemdContainer, debian},
};

const CLUSTER: &str = r#"
[cluster]
name = "one"
detect = "3s"

[[network]]
name = "public"
subnet = "10.1.0.0/24"
use = "public"

[[server]]
name = "kiki"
addresses = { public = "10.1.0.85" }

[[heartbeat]]
kind = "lan"
network = "public"
"#;

const GROUP: &str = r#"
[[group]]
name = "db"
servers = ["kiki"]
# By default, a group with one server needs no lease.
on_quorum_loss = "stop"

[[group.resource]]
name = "database"
type = "systemd"
unit = "db.service"
"#;

const PROGRAM: &str = r#"
[[group]]
name = "app"
servers = ["kiki"]

[[group.resource]]
name = "program"
type = "exec"
start = "/usr/local/bin/sleepy 100000"
wait = false
"#;

/// A unit that notifies readiness, asks systemd for restarts, and cleans up after itself.
const UNIT: &str = "
[Service]
Type=notify
NotifyAccess=all
ExecStart=/bin/sh -c 'sleep 0.5; systemd-notify --ready; exec sleep 100000'
ExecStopPost=/bin/sh -c 'echo cleaned >> /run/cleaned'
Restart=always
RestartSec=100ms

[Install]
WantedBy=multi-user.target
";

const DROP_IN: &str = "/run/systemd/system/db.service.d/zz-tasuki.conf";

/// What `systemctl edit` would write to have the service restarted in any case.
const OVERRIDE: &str = "[Service]\nRestart=always\nRestartForceExitStatus=SIGKILL\n";

/// The service's first process.
fn main_of(machine: &SystemdContainer) -> String {
    machine.sh("systemctl show -p MainPID --value db").unwrap()
}

/// Whether the service is ready under a pid other than `before`.
fn serves_by_another_than(machine: &SystemdContainer, before: &str) -> bool {
    machine.is("systemctl is-active db") && !["0", before].contains(&main_of(machine).as_str())
}

/// The node's pid, as recorded by the guard.
fn node_of(machine: &SystemdContainer) -> String {
    machine.sh(r#"sed 's/.*"pid":\([0-9]*\).*/\1/' /run/tasuki/node"#).unwrap()
}

/// A running single-server cluster, or `None` after reporting a skip.
fn cluster_of_one(changes: &Path) -> Option<SystemdContainer> {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let programs = programs().unwrap();
    let inside: Vec<String> =
        programs.iter().map(|file| format!("usr/bin/{}", file.file_name().unwrap().display())).collect();
    let files: Vec<(&str, &Path)> =
        inside.iter().map(String::as_str).zip(programs.iter().map(PathBuf::as_path)).collect();
    let booted = debian(dir, "systemd-root", &[])
        .and_then(|root| SystemdContainer::boot(&root, changes, "kiki", &files));
    let machine = match booted {
        Ok(machine) => machine,
        Err(why) => {
            println!("skipped, because {why}");
            return None;
        }
    };
    machine.cable("public", "10.1.0.85", "cable", machine.first());
    machine.on_network("ip link set cable up", "");
    machine.write("/etc/systemd/system/tasuki.service", include_str!("../../deploy/systemd/tasuki.service"));
    let target = include_str!("../../deploy/systemd/tasuki-dependencies.target");
    machine.write("/etc/systemd/system/tasuki-dependencies.target", target);
    machine.write("/etc/tasuki/cluster.toml", CLUSTER);
    machine.sh("tasuki cluster init --config /etc/tasuki/cluster.toml --server kiki").unwrap();
    machine.sh("systemctl daemon-reload; systemctl start tasuki").unwrap();
    // The start returns only once the API answers.
    machine.sh("tasuki cluster status").unwrap();
    machine.until("it has a quorum", || machine.is("tasuki registry get cluster/level"));
    Some(machine)
}

/// Installs unit files, and pushes the group with these units as its resources.
fn push(machine: &SystemdContainer, files: &[(&str, &str)], units: &[&str]) -> Result<String, String> {
    for (name, text) in files {
        machine.write(&format!("/etc/systemd/system/{name}"), text);
    }
    machine.sh("systemctl daemon-reload")?;
    let mut config = format!("{CLUSTER}[[group]]\nname = \"db\"\nservers = [\"kiki\"]\n");
    for (number, unit) in units.iter().enumerate() {
        config +=
            &format!("[[group.resource]]\nname = \"unit{number}\"\ntype = \"systemd\"\nunit = \"{unit}\"\n");
    }
    machine.write("/etc/tasuki/group.toml", &config);
    machine.sh("tasuki config push /etc/tasuki/group.toml")
}

fn wait_until_online(machine: &SystemdContainer) {
    machine.until("the group is online", || {
        machine.is("tasuki group status db --json | grep -q '^  \"state\": \"online\"'")
    });
}

#[test]
fn a_service_is_not_left_to_an_earlier_start_or_to_its_triggers() {
    let changes = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let Some(machine) = cluster_of_one(changes.path()) else { return };
    let service =
        "[Unit]\nRequires=db.socket\nWants=db.timer db.path\n[Service]\nExecStart=/bin/sleep 100000\n";
    machine.write("/etc/systemd/system/db.service", service);
    machine.write("/etc/systemd/system/db.socket", "[Socket]\nListenFIFO=/run/db.fifo\n");
    machine.write("/etc/systemd/system/db.timer", "[Timer]\nOnUnitInactiveSec=1us\nAccuracySec=1us\n");
    machine.write("/etc/systemd/system/db.path", "[Path]\nPathChanged=/run/db.wake\n");
    machine.sh("systemctl daemon-reload; systemctl start db").unwrap();
    let by_hand = main_of(&machine);

    push(&machine, &[], &["db.service"]).unwrap();
    wait_until_online(&machine);
    assert!(serves_by_another_than(&machine, &by_hand));
    let states = || machine.sh("systemctl is-active db.service db.socket db.timer db.path | xargs").unwrap();
    assert_eq!(states(), "active active active active");

    machine.sh("tasuki group stop db").unwrap();
    machine.sh("touch /run/db.wake").unwrap();
    assert_eq!(states(), "inactive inactive inactive inactive");

    // As at a shutdown, the triggers' stop jobs wait for Tasuki's.
    machine.sh("tasuki group start db").unwrap();
    wait_until_online(&machine);
    machine.sh("timeout 60 systemctl stop tasuki basic.target sockets.target db.socket").unwrap();
    assert_eq!(states(), "inactive inactive inactive inactive");
}

#[test]
fn an_umbrella_is_refused_and_its_instance_may_be_restarted_by_a_package() {
    let changes = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let Some(machine) = cluster_of_one(changes.path()) else { return };
    let files = [
        (
            "mail.service",
            "[Unit]\nWants=mail@-.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n",
        ),
        // During a restart it is inactive for as long as `prepare` runs.
        (
            "mail@.service",
            "[Unit]\nPartOf=mail.service\nWants=prepare.service\nAfter=prepare.service\n\
             [Service]\nExecStart=/bin/sleep 100000\n",
        ),
        ("prepare.service", "[Service]\nType=oneshot\nExecStart=/bin/sleep 1\n"),
    ];
    let refused = push(&machine, &files, &["mail.service"]).unwrap_err();
    assert!(refused.contains("write `unit = \"mail@-.service\"`"), "{refused}");
    push(&machine, &[], &["mail@-.service"]).unwrap();
    wait_until_online(&machine);

    let has_failed = || machine.is("tasuki group status db | grep -q failed");
    machine.sh("systemctl restart mail@-").unwrap();
    assert!(!has_failed());
    machine.sh("systemctl kill -s KILL mail@-").unwrap();
    machine.until("a crash still counts", has_failed);
}

#[test]
fn units_cause_no_ordering_cycle_and_no_needless_reload() {
    let changes = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let Some(machine) = cluster_of_one(changes.path()) else { return };
    machine.sh("systemctl enable tasuki").unwrap();
    let files = [
        ("plain@.service", "[Service]\nExecStart=/bin/sleep 100000\n"),
        ("late.service", "[Unit]\nAfter=multi-user.target\n[Service]\nExecStart=/bin/sleep 100000\n"),
    ];
    push(&machine, &files, &["plain@1.service", "plain@2.service", "plain@3.service", "late.service"])
        .unwrap();
    wait_until_online(&machine);
    assert!(machine.is("journalctl -u tasuki | grep -q 'late.service has `After=multi-user.target`'"));

    let count = |what: &str| -> u32 {
        let lines = format!("journalctl --sync; journalctl -o cat _PID=1 | grep -c '{what}' || true");
        machine.sh(&lines).unwrap().parse().unwrap()
    };
    let before = count("^Reloading");
    assert!(before > 0, "systemd logs its reloads");
    machine.sh("tasuki group stop db && tasuki group start db").unwrap();
    wait_until_online(&machine);
    let reloads = count("^Reloading") - before;
    assert!(reloads <= 2, "{reloads} reloads");

    machine.sh("timeout 60 systemctl stop tasuki multi-user.target late").unwrap();
    assert_eq!(count("ordering cycle"), 0);
}

/// A unit that takes this long to stop, and then appends its name to `/run/stopped`.
fn unit_that_stops_in(seconds: u32) -> String {
    format!(
        "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n\
         ExecStop=/bin/sh -c 'sleep {seconds}; echo %N >>/run/stopped'\n"
    )
}

/// Queues the stops of Tasuki and of these units as a shutdown does. Returns the lines of `/run/stopped`.
fn shut_down_with(machine: &SystemdContainer, units: &str) -> Vec<String> {
    let stop = "timeout 60 systemctl stop --job-mode=replace-irreversibly tasuki tasuki-dependencies.target";
    machine.sh(&format!("{stop} {units}")).unwrap();
    machine.sh("cat /run/stopped").unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn the_groups_stop_before_the_storage_and_the_daemons_that_they_may_need() {
    let changes = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let Some(machine) = cluster_of_one(changes.path()) else { return };
    let needed = "iscsid multipathd blk-availability docker libvirtd";
    for name in needed.split(' ') {
        machine.write(&format!("/etc/systemd/system/{name}.service"), &unit_that_stops_in(0));
    }
    push(&machine, &[("db.service", &unit_that_stops_in(2))], &["db.service"]).unwrap();
    wait_until_online(&machine);
    machine.sh(&format!("systemctl start {needed}")).unwrap();
    let stopped = shut_down_with(&machine, needed);
    assert_eq!((stopped[0].as_str(), stopped.len()), ("db", 6), "{stopped:?}");
}

#[test]
fn such_a_daemon_gets_its_stop_if_it_is_a_resource_itself() {
    let changes = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let Some(machine) = cluster_of_one(changes.path()) else { return };
    push(&machine, &[("docker.service", &unit_that_stops_in(0))], &["docker.service"]).unwrap();
    wait_until_online(&machine);
    assert_eq!(shut_down_with(&machine, "docker"), ["docker"]);
    assert!(!machine.is("journalctl -u tasuki | grep 'did not stop in time'"));
}

#[test]
fn r10_such_a_daemon_does_not_delay_the_restart_of_a_killed_guard() {
    let changes = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let Some(machine) = cluster_of_one(changes.path()) else { return };
    let never_starts = "[Service]\nType=oneshot\nExecStart=/bin/sleep infinity\n";
    machine.write("/etc/systemd/system/docker.service", never_starts);
    machine.sh("systemctl daemon-reload; systemctl start --no-block docker").unwrap();
    let guard = || machine.sh("systemctl show -p MainPID --value tasuki").unwrap();
    let killed = guard();
    machine.sh(&format!("kill -KILL {killed}")).unwrap();
    machine.until("another guard", || !["0", &killed].contains(&guard().as_str()));
    assert_eq!(machine.sh("systemctl show -p ActiveState --value docker").unwrap(), "activating");
}

#[test]
fn resources_run_in_the_service_cgroup_and_outlive_their_guard() {
    let changes = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let Some(machine) = cluster_of_one(changes.path()) else { return };
    machine.sh("cp /bin/sleep /usr/local/bin/sleepy").unwrap();
    machine.write("/etc/tasuki/group.toml", &format!("{CLUSTER}{PROGRAM}"));
    machine.sh("tasuki config push /etc/tasuki/group.toml").unwrap();
    machine.until("it runs", || machine.is("pidof sleepy"));
    let program = machine.sh("pidof sleepy").unwrap();
    let cgroup = || machine.sh(&format!("cat /proc/{program}/cgroup")).unwrap();
    let before = cgroup();
    assert!(before.contains("/tasuki.service/tasuki/"), "{before}");
    let shown = machine.sh("systemctl status tasuki").unwrap();
    assert!(shown.contains("sleepy 100000"), "{shown}");

    let guard = || machine.sh("systemctl show -p MainPID --value tasuki").unwrap();
    assert_eq!(machine.sh("systemctl show -p Nice --value tasuki").unwrap(), "-15", "of a starting guard");
    assert_eq!(machine.sh(&format!("cut -d ' ' -f 19 /proc/{program}/stat")).unwrap(), "0", "its nice value");
    let killed = guard();
    machine.sh(&format!("kill -KILL {killed}")).unwrap();
    machine.until("another guard", || !["0", &killed].contains(&guard().as_str()));
    machine.until("it knows the group", || machine.is("tasuki group status app | grep -qi online"));
    assert_eq!(machine.sh("pidof sleepy").unwrap(), program, "it ran on");
    assert_eq!(cgroup(), before);

    machine.sh("timeout 60 systemctl stop tasuki").unwrap();
    assert!(!machine.is("pidof sleepy"));
    machine.sh("systemctl start tasuki").unwrap();
    machine.until("it runs again", || machine.is("pidof sleepy"));
}

#[test]
fn r10_a_service_of_systemd_is_the_clusters_alone_and_ends_with_the_lease() {
    let changes = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let Some(machine) = cluster_of_one(changes.path()) else { return };
    machine.write("/etc/systemd/system/db.service", UNIT);
    machine.write("/etc/systemd/system/db.service.d/override.conf", OVERRIDE);
    machine.write("/etc/tasuki/group.toml", &format!("{CLUSTER}{GROUP}"));
    machine.sh("systemctl daemon-reload; systemctl enable db").unwrap();

    // A unit that starts at boot could run on two servers at once.
    let refused = machine.sh("tasuki config push /etc/tasuki/group.toml").unwrap_err();
    assert!(refused.contains("`systemctl disable --now db.service`"), "{refused}");
    machine.sh("systemctl disable --now db.service").unwrap();
    machine.sh("tasuki config push /etc/tasuki/group.toml").unwrap();
    machine.until("the service is ready", || serves_by_another_than(&machine, ""));
    let drop_in = machine.sh(&format!("cat {DROP_IN}")).unwrap();
    assert!(drop_in.contains("Before=tasuki.service"), "{drop_in}");
    assert_eq!(machine.sh("systemctl show -p Restart --value db").unwrap(), "no");
    assert_eq!(machine.sh("systemctl show -p RestartForceExitStatus --value db").unwrap(), "");

    // The service survives the node's exit, and the next node replaces an earlier version's drop-in.
    let former = DROP_IN.replace("zz-", "50-");
    machine.sh(&format!("mv {DROP_IN} {former}; systemctl daemon-reload")).unwrap();
    let (service, node) = (main_of(&machine), node_of(&machine));
    machine.sh(&format!("kill -KILL {node}")).unwrap();
    machine.until("another node", || node_of(&machine) != node && machine.is("tasuki cluster status"));
    machine.until("it knows the group", || machine.is("tasuki group status db | grep -qi online"));
    machine.until("the drop-in holds", || machine.is("systemctl show -p Restart db | grep -qx Restart=no"));
    assert!(!machine.is(&format!("test -e {former}")));
    assert_eq!(main_of(&machine), service);

    // The cluster, not systemd, detects the exit and restarts the service.
    machine.sh(&format!("kill -KILL {service}")).unwrap();
    machine.until("it is started again", || serves_by_another_than(&machine, &service));

    // The lease expires while both the node and systemd are stopped.
    let (service, node) = (main_of(&machine), node_of(&machine));
    machine.signal_systemd(Signal::SIGSTOP);
    machine.sh(&format!("kill -STOP {node}")).unwrap();
    let gone = format!("! grep -q '^State:.[^ZX]' /proc/{service}/status");
    machine.until("the guard ends the service", || machine.is(&gone));
    machine.signal_systemd(Signal::SIGCONT);
    machine.until("it has a lease again", || serves_by_another_than(&machine, &service));
    machine.sh("rm -f /run/cleaned").unwrap();

    // Tasuki stops it while systemd waits for the end of Tasuki.
    machine.sh("timeout 60 systemctl stop tasuki").unwrap();
    assert_eq!(machine.sh("systemctl show -p ActiveState --value db").unwrap(), "inactive");
    assert!(machine.is("test -e /run/cleaned") && !machine.is(&format!("test -e {DROP_IN}")));
    assert_eq!(machine.sh("systemctl show -p Restart --value db").unwrap(), "always");
}
