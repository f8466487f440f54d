//! Containment (R47) and frozen units (R43, R48) on machines with real systemd, logind and `pam_systemd`.

use std::path::Path;

use tasuki_tests::tutorial::{PAIR_AND_WITNESS, Page, Site};

const SERVER: &str = "/usr/bin/python3 -m http.server 8090";
const GROUPS: &str = r#"
[[group]]
name = "session"
servers = ["kiki", "lala"]
failover_delay = "0s"

[[group.resource]]
name = "late-su"
type = "exec"
wait = false
start = ["/bin/sh", "-c", "sleep 2; su -s /bin/sh -c 'cat /proc/self/cgroup >/tmp/cgroup; exec sleep 4711' daemon"]

[[group]]
name = "web"
servers = ["kiki", "lala"]

[[group.resource]]
name = "server"
type = "exec"
wait = false
start = "SERVER"
"#;

/// `user` needs `watched`, which cannot be frozen. The group stays on a server that is cut off.
const UNITS: &str = r#"
[[group]]
name = "shop"
servers = ["kiki", "lala"]
failover = "manual"
resource = [
    { name = "db", type = "systemd", unit = "db.service", depends_on = [] },
    { name = "watched", type = "systemd", unit = "watched.service", depends_on = [] },
    { name = "user", type = "systemd", unit = "user.service", depends_on = ["watched"] },
    { name = "export", type = "systemd", unit = "export.service", depends_on = [] },
    { name = "container", type = "systemd", unit = "container.service", depends_on = [] },
]
"#;

/// A service that writes all the time, and handles SIGTERM.
const WRITER: &str = "[Service]
ExecStart=/bin/sh -c 'trap exit TERM; while :; do echo >>/run/%N.writes; sleep 0.05; done'
ExecReload=/bin/sh -c 'sleep 2; touch /run/%N.reloaded'
TimeoutStopSec=15min
";

/// Two units whose work only their stop commands end. A file stands for that work, and a script for the engine's client.
const EXPORT: &str = "[Service]
Type=oneshot
RemainAfterExit=yes
SuccessExitStatus=SIGTERM
ExecStart=/bin/sh -c 'touch /run/exported; [ ! -e /run/start-hangs ] || exec sleep 1d'
ExecStop=/bin/mv /run/exported /run/unexported
";
const CONTAINER: &str = "[Service]
RemainAfterExit=yes
ExecStart=/usr/local/bin/docker run
Environment='NAME=my app'
ExecStop=/usr/local/bin/docker stop ${NAME} '%N 100%%'
ExecStopPost=/usr/local/bin/docker rm
";
/// Its first `stop` outlasts the guard's budget by far, and its `rm` fails while the container runs.
const CLIENT: &str = r#"#!/bin/sh
case $1,$2,$3 in
run,,) touch /run/contained; trap "exit 143" TERM; sleep 1d & wait ;;
"stop,my app,container 100%") mkdir /run/stopped-once && sleep 5; echo stop >>/run/calls; rm /run/contained ;;
rm,,) echo rm >>/run/calls; [ ! -e /run/contained ] ;;
esac
"#;
/// Notes whether its dependent runs before it has started.
const WATCHED: &str = "WatchdogSec=1h
ExecStartPre=/bin/sh -c 'touch /run/began; sleep 0.5; [ ! /run/user.writes -nt /run/began ] || touch /run/user-was-early'
";

/// `None` after reporting a skip.
fn boot() -> Option<Site> {
    Site::boot(&PAIR_AND_WITNESS, &[]).inspect_err(|why| println!("skipped, because {why}")).ok()
}

fn form_cluster(site: &Site, groups: &str) {
    let sample = site.on("kiki").sh("cat /usr/share/doc/tasuki/examples/proxy.toml").unwrap();
    let (servers, _) = sample.split_once("[[resource]]").unwrap();
    site.on("kiki").write("/etc/tasuki/cluster.toml", &(servers.to_owned() + groups));
    site.type_section(&Page::read("tutorials/proxy.md").replace("curl --fail", "true"), "## 3. ");
}

#[test]
fn r43_a_unit_rides_through_frozen_and_blocks_neither_systemd_nor_a_shutdown() {
    let Some(site) = boot() else { return };
    for server in ["kiki", "lala"] {
        for (unit, more) in [("db", ""), ("watched", WATCHED), ("user", "")] {
            site.on(server).write(&format!("/etc/systemd/system/{unit}.service"), &format!("{WRITER}{more}"));
        }
        site.on(server).write("/etc/systemd/system/export.service", EXPORT);
        site.on(server).write("/etc/systemd/system/container.service", CONTAINER);
        site.on(server).write("/usr/local/bin/docker", CLIENT);
        site.on(server).sh("chmod +x /usr/local/bin/docker").unwrap();
    }
    form_cluster(&site, UNITS);
    let kiki = site.on("kiki");
    let shows = |command: &str, text: &str| kiki.is(&format!("tasuki {command} | grep '{text}'"));
    let pids = || ["db", "watched", "user"].map(|unit| kiki.sh(&format!("systemctl show -P MainPID {unit}")));
    let writes = |unit: &str| {
        kiki.is(&format!("a=$(wc -c </run/{unit}.writes); sleep 0.3; [ $a != $(wc -c </run/{unit}.writes) ]"))
    };
    let cut_off = || {
        kiki.sh("ip link set public down; ip link set interconnect down").unwrap();
        kiki.until("db is frozen", || !writes("db"));
    };
    kiki.until("all units run", || writes("db") && writes("user"));
    kiki.until("the status says why", || shows("group status shop", "watched .*not frozen.*WatchdogSec"));
    kiki.until("all are judged", || shows("group status shop", "db, user are frozen"));
    let before = pids();

    cut_off();
    kiki.until("the work outside has ended", || kiki.is("[ ! -e /run/exported ] && [ ! -e /run/contained ]"));
    // The reload fails, because its command is killed.
    kiki.sh("timeout 20 systemctl reload db || [ $? != 124 ]").unwrap();
    kiki.sh("timeout 20 systemctl daemon-reload").unwrap();
    assert!(!writes("db") && !kiki.is("test -e /run/db.reloaded"));
    kiki.sh("ip link set public up; ip link set interconnect up").unwrap();
    kiki.until("all units run again", || writes("db") && writes("watched") && writes("user"));
    kiki.until("the work outside is back", || kiki.is("ls /run/exported /run/contained"));
    let after = pids();
    assert_eq!([0, 1, 2].map(|unit| before[unit] == after[unit]), [true, false, true]);
    assert!(!kiki.is("test -e /run/user-was-early"));
    kiki.until("the alert", || shows("alert list", "killed container, export, watched"));
    kiki.sh("systemctl reload db; test -e /run/db.reloaded").unwrap();

    kiki.sh("systemctl restart container").unwrap();
    assert_eq!(
        kiki.sh("xargs </run/calls").unwrap().trim(),
        "stop rm stop rm",
        "once for each end of the unit"
    );

    kiki.sh("touch /run/start-hangs; systemctl restart --no-block export").unwrap();
    let start_hangs = || kiki.is("systemctl show -P SubState export | grep -x start && ls /run/exported");
    kiki.until("the start hangs", start_hangs);
    // systemd counts this interrupted start as a success.
    kiki.sh("rm /run/unexported; systemctl restart --no-block export").unwrap();
    kiki.until("the interrupted start is undone", || kiki.is("ls /run/unexported"));
    kiki.until("the next start hangs", start_hangs);
    cut_off();
    kiki.until("the unfinished start is undone", || kiki.is("[ ! -e /run/exported ]"));
    kiki.sh("timeout 60 systemctl stop db").unwrap();
    assert!(!writes("user"));
    kiki.sh("timeout 60 systemctl stop tasuki").unwrap();
    kiki.until("nothing is left", || !kiki.is("systemctl is-active user"));
}

#[test]
fn r47_a_frozen_unit_runs_no_stop_command_that_could_reach_the_new_owner() {
    const GROUP: &str = r#"
[[group]]
name = "shop"
servers = ["kiki", "lala"]
failback = "manual"
resource = [{ name = "db", type = "systemd", unit = "db.service" }]
"#;
    const STOP: &str = "RemainAfterExit=yes\nExecStop=/bin/touch /run/stop-has-run\n";
    let Some(site) = boot() else { return };
    for server in ["kiki", "lala"] {
        site.on(server).write("/etc/systemd/system/db.service", &format!("{WRITER}{STOP}"));
    }
    form_cluster(&site, GROUP);
    let (kiki, lala) = (site.on("kiki"), site.on("lala"));
    kiki.until("db runs", || kiki.is("systemctl is-active db && tasuki status | grep 'server? yes'"));
    kiki.sh("ip link set public down; ip link set interconnect down").unwrap();
    lala.until("the takeover", || lala.is("systemctl is-active db"));
    kiki.sh("ip link set public up; ip link set interconnect up").unwrap();
    kiki.until("the unit is released", || kiki.is("[ ! -e /run/systemd/system/db.service.d ]"));
    assert!(!kiki.is("test -e /run/stop-has-run"));
    lala.sh("tasuki group stop shop; test -e /run/stop-has-run").unwrap();
}

fn has_pam_systemd() -> bool {
    std::fs::read_to_string("/etc/pam.d/common-session").is_ok_and(|it| it.contains("pam_systemd"))
        && Path::new("/usr/bin/dbus-daemon").exists()
}

#[test]
fn r47_a_login_session_is_contained_and_an_instance_under_systemd_is_reported() {
    if !has_pam_systemd() {
        println!("skipped, because libpam-systemd and dbus are not installed");
        return;
    }
    let Some(site) = boot() else { return };
    let (kiki, lala) = (site.on("kiki"), site.on("lala"));
    kiki.sh("systemctl unmask systemd-logind && systemctl start dbus systemd-logind").unwrap();
    form_cluster(&site, &GROUPS.replace("SERVER", SERVER));

    let cgroup = "cat /proc/$(pgrep -fx 'sleep 4711')/cgroup";
    kiki.until("pam_systemd has moved the child", || kiki.is("grep 'session-.*scope' /tmp/cgroup"));
    kiki.until("the child is moved back", || kiki.is(&format!("{cgroup} | grep late-su")));

    kiki.until("the server listens", || kiki.is("curl -fsm1 http://127.0.0.1:8090/"));
    kiki.sh("tasuki group maintenance web").unwrap();
    kiki.sh(&format!(
        "kill $(pgrep -fx '{SERVER}'); systemd-run -p Restart=on-failure --unit by-hand {SERVER}"
    ))
    .unwrap();
    kiki.until("the check is critical", || kiki.is("tasuki check | grep 'CRITICAL.*server'"));
    kiki.sh("systemctl stop by-hand").unwrap();

    kiki.sh("ip link set public down; ip link set interconnect down").unwrap();
    lala.until("lala takes over", || lala.is("pgrep -fx 'sleep 4711'"));
    let is_frozen = format!("grep 'frozen 1' /sys/fs/cgroup$({cgroup} | sed -n 's/^0:://p')/cgroup.events");
    assert!(!kiki.is("pgrep -fx 'sleep 4711'") || kiki.is(&is_frozen), "{:?}", kiki.sh(cgroup));
}
