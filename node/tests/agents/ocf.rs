//! OCF agents: a scripted mock, and real ones.

use std::{
    fs,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use tasuki_actors::ports::{AgentError, Reload, ResourceRequest};

use crate::{
    Test,
    environment::{Server, await_true, has, order, run},
};

pub const TESTS: &[Test] = &[
    ("an_agent_runs_is_found_again_and_ends", life),
    ("each_exit_code_of_a_start_means_what_the_contract_says", start_codes),
    ("a_stop_that_fails_is_no_end_whatever_its_code", stop_codes),
    ("a_refused_restart_does_not_count_as_a_stop", refused_restart),
    ("a_resource_that_is_down_stops_after_a_refused_start", refused_while_down),
    ("what_was_there_is_adopted_and_what_is_broken_is_stopped_first", adopted),
    ("an_agent_takes_other_parameters_while_it_runs_only_where_it_says_so", reloads),
    ("one_of_an_agents_instances_is_promoted_and_demoted", roles),
    ("a_promotion_that_hangs_cannot_finish_after_its_role_has_stopped", hung_promotion),
    ("what_has_crashed_is_mended_by_its_agent_or_ends_with_its_programs", crashes),
    ("an_agent_that_hangs_prints_for_ever_and_is_deaf_is_killed_in_time", hangs),
    ("ipaddr2_takes_and_drops_an_address", ipaddr2),
    ("filesystem_mounts_and_unmounts", filesystem),
    ("nginx_serves_and_ends", nginx),
    ("apache_serves_and_ends", apache),
    ("mysql_makes_a_database_and_ends", mysql),
];

/// Records each call, and behaves as its parameters direct.
const THING: &str = r#"
runs="$HA_RSCTMP/$OCF_RESOURCE_INSTANCE"
echo "$1 ${OCF_RESKEY_CRM_meta_interval}" >> "$OCF_RESKEY_log"
case $1 in
start)
    if [ -n "$OCF_RESKEY_start" ]; then
        echo "ocf-exit-reason:as asked" >&2
        exit "$OCF_RESKEY_start"
    fi
    touch "$runs"
    sleep 1234 &
    ;;
stop)
    [ -z "$OCF_RESKEY_stop" ] || exit "$OCF_RESKEY_stop"
    rm -f "$runs"
    ;;
monitor)
    [ -z "$OCF_RESKEY_monitor" ] || [ ! -e "$runs" ] || exit "$OCF_RESKEY_monitor"
    [ -e "$runs" ] || exit 7
    ;;
esac
exit 0"#;

fn thing(server: &Server, given: &[(&str, &str)]) -> ResourceRequest {
    let log = server.path("log").display().to_string();
    let own = [("parameters.log", log.as_str())];
    order("ocf:test:thing", &own.iter().chain(given).copied().collect::<Vec<_>>())
}

fn server() -> Server {
    let server = Server::new();
    server.agent("thing", THING);
    server
}

fn has_agents() -> bool {
    let there = Path::new("/usr/lib/ocf/resource.d").exists();
    if !there {
        println!("skipped, because /usr/lib/ocf/resource.d does not exist: install resource-agents");
    }
    there
}

fn life() {
    if !has_agents() {
        return;
    }
    let mut server = server();
    let request = thing(&server, &[]);
    assert!(!server.runs(&request));
    server.start(&request).unwrap();
    assert!(server.runs(&request));
    assert!(server.running() > 0);
    server.restart();
    assert!(server.runs(&request), "the next node finds it");
    server.start(&request).unwrap();
    server.stop(&request).unwrap();
    assert!(!server.runs(&request));
    assert_eq!((server.running(), server.remarks(&request)), (0, Vec::new()));
    server.stop(&request).unwrap();
    let log = server.read("log");
    let started = log.lines().filter(|line| line.starts_with("start")).count();
    assert_eq!(started, 1, "what is up is not started again: {log}");
    assert!(log.lines().all(|line| line.ends_with(" 0")), "first looks, all of them: {log}");
    // A resource that is no longer configured is stopped from its record.
    server.start(&request).unwrap();
    server.clean(&request).unwrap();
    assert!(!server.runs(&request));
    assert_eq!(server.running(), 0);
}

fn start_codes() {
    if !has_agents() {
        return;
    }
    let server = server();
    for (code, meaning) in [
        ("1", None),
        ("2", Some("a parameter is wrong on this server")),
        ("5", Some("not installed on this server")),
        ("6", Some("wrong on every server")),
    ] {
        let request = thing(&server, &[("parameters.start", code)]);
        let error = server.start(&request).unwrap_err();
        let text = error.to_string();
        assert!(text.contains("as asked") && text.contains(&format!("exit code {code}")), "{text}");
        match meaning {
            None => assert!(matches!(error, AgentError::Failed(_)), "{text}"),
            Some(meaning) => {
                let nowhere = matches!(error, AgentError::Misconfigured(_));
                assert!(text.contains(meaning), "{text}");
                assert!(nowhere == (code == "6") && (nowhere || matches!(error, AgentError::Unfit(_))));
            }
        }
        assert_eq!(server.running(), 0, "{code}");
    }
    let missing_agent = order("ocf:test:nobody", &[]);
    assert!(
        matches!(server.start(&missing_agent), Err(AgentError::Unfit(why)) if why.contains("does not exist"))
    );
    assert!(!server.runs(&missing_agent));
    server.stop(&missing_agent).unwrap();
}

fn stop_codes() {
    if !has_agents() {
        return;
    }
    let server = server();
    server.start(&thing(&server, &[])).unwrap();
    for code in ["1", "5"] {
        let request = thing(&server, &[("parameters.stop", code)]);
        let error = server.stop(&request).unwrap_err().to_string();
        assert!(error.contains(&format!("exit code {code}")), "{error}");
        assert!(server.running() > 0, "{code}");
    }
    server.stop(&thing(&server, &[])).unwrap();
    assert_eq!(server.running(), 0);
}

/// Exits with `code` from every action, except that `monitor` still reports a resource that is down.
fn refusing(server: &Server, code: &str) -> ResourceRequest {
    thing(server, &["parameters.start", "parameters.stop", "parameters.monitor"].map(|name| (name, code)))
}

fn refused_restart() {
    if !has_agents() {
        return;
    }
    let server = server();
    let working = thing(&server, &[]);
    let uninstalled = order("ocf:test:nobody", &[]);
    for broken in ["2", "5", "6"].map(|code| refusing(&server, code)).into_iter().chain([uninstalled]) {
        server.start(&working).unwrap();
        let error = server.start(&broken).unwrap_err();
        assert!(matches!(error, AgentError::Unfit(_) | AgentError::Misconfigured(_)), "{error}");
        assert!(server.path("run/agents/thing").exists(), "the resource is still active");
        assert!(server.stop(&broken).is_err(), "the stop succeeded after: {error}");
        // Like the guard, this runs the recorded stop command.
        server.clean(&broken).unwrap();
        assert!(!server.path("run/agents/thing").exists());
        assert_eq!(server.running(), 0);
    }
}

fn refused_while_down() {
    if !has_agents() {
        return;
    }
    let server = server();
    server.agent("unfit", "exit 5");
    server.start(&thing(&server, &[])).unwrap();
    fs::remove_file(server.path("run/agents/thing")).unwrap();
    let (crashed, never_started) = (refusing(&server, "5"), order("ocf:test:unfit", &[]));
    for request in [crashed, never_started] {
        for _ in 0..2 {
            assert!(matches!(server.start(&request), Err(AgentError::Unfit(_))));
        }
        server.stop(&request).unwrap();
        assert_eq!(server.running(), 0);
    }
}

fn adopted() {
    if !has_agents() {
        return;
    }
    let server = server();
    let request = thing(&server, &[]);
    fs::write(server.path("run/agents/thing"), "").unwrap();
    assert!(server.runs(&request), "somebody else had started it");
    server.stop(&request).unwrap();
    fs::write(server.path("run/agents/thing"), "").unwrap();
    let broken = thing(&server, &[("parameters.monitor", "1")]);
    assert!(!server.runs(&broken));
    server.start(&broken).unwrap();
    let log = server.read("log");
    let actions: Vec<&str> = log.lines().map(|line| line.split(' ').next().unwrap()).collect();
    let stop = actions.iter().rposition(|action| *action == "stop").unwrap();
    assert!(actions[stop..].contains(&"start"), "{actions:?}");
    server.stop(&thing(&server, &[])).unwrap();
}

/// `size` is reloadable and `start` is not, as its metadata declares.
const RELOADS: &str = r#"
if [ "$1" = meta-data ]; then
    echo '<resource-agent name="sized"><parameters><parameter name="size" reloadable="1"><content type="string"/>'
    echo '</parameter><parameter name="start"><content type="string"/></parameter></parameters>'
    echo '<actions><action name="reload-agent"/></actions></resource-agent>'
    exit 0
fi
if [ "$1" = reload-agent ]; then
    echo "reload $OCF_RESKEY_size" >> "$OCF_RESKEY_log"
    [ "$OCF_RESKEY_size" != wrong ] || exit 1
    exit 0
fi"#;

fn reloads() {
    if !has_agents() {
        return;
    }
    let server = Server::new();
    server.agent("sized", &format!("{RELOADS}\n{THING}"));
    let log = server.path("log").display().to_string();
    let sized = |size: &str, start: &str| {
        let given =
            [("parameters.log", log.as_str()), ("parameters.size", size), ("parameters.start", start)];
        order("ocf:test:sized", &given)
    };
    assert_eq!(server.reload(&sized("1", "")).unwrap(), Reload::NotTaken, "it does not run");
    server.start(&sized("1", "")).unwrap();
    assert_eq!(server.reload(&sized("2", "")).unwrap(), Reload::Taken);
    assert_eq!(server.reload(&sized("3", "")).unwrap(), Reload::Taken);
    assert_eq!(
        server.reload(&sized("3", "0")).unwrap(),
        Reload::NotTaken,
        "nobody says that this can change"
    );
    let error = server.reload(&sized("wrong", "")).unwrap_err().to_string();
    assert!(error.contains("reload-agent") && error.contains("exit code 1"), "{error}");
    let log = server.read("log");
    assert_eq!(log.lines().filter(|line| line.starts_with("start")).count(), 1, "{log}");
    let told: Vec<&str> = log.lines().filter(|line| line.starts_with("reload")).collect();
    assert_eq!(told, ["reload 2", "reload 3", "reload wrong"]);
    server.stop(&sized("3", "")).unwrap();
    assert_eq!(server.running(), 0);
}

/// Promoted while a file exists; `stuck` fails to demote.
const ROLES: &str = r#"
echo "$1" >> "$OCF_RESKEY_log"
runs="$HA_RSCTMP/$OCF_RESOURCE_INSTANCE"
case $1 in
start) touch "$runs" ;;
stop) rm -f "$runs" "$runs.promoted" ;;
monitor)
    [ -e "$runs" ] || exit 7
    [ ! -e "$runs.promoted" ] || exit 8
    ;;
promote)
    [ "$(command -v crm_master)" = "$HA_SBIN_DIR/crm_master" ] || exit 1
    hold="$OCF_RESKEY_log.hold"
    [ ! -e "$hold" ] || setsid sh -c "echo \$\$ >$hold; while [ -e $hold ]; do sleep 0.05; done"
    touch "$runs.promoted"
    ;;
demote) [ -n "$OCF_RESKEY_stuck" ] || rm -f "$runs.promoted" ;;
esac
exit 0"#;

fn with_roles<'a>(log: &'a str, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    [("parameters.log", log), ("promotable", "yes")].iter().chain(more).copied().collect()
}

fn role(log: &str, more: &[(&str, &str)]) -> ResourceRequest {
    let given = with_roles(log, &[&[("of", "thing"), ("agent", "ocf:test:roles")], more].concat());
    let mut request = order("promoted", &given);
    request.environment.insert("TASUKI_INSTANCE".into(), request.group.to_string());
    ResourceRequest { group: "main".into(), resource: "role".into(), ..request }
}

fn roles() {
    if !has_agents() {
        return;
    }
    let server = Server::new();
    server.agent("roles", ROLES);
    let log = server.path("log").display().to_string();
    let instance = order("ocf:test:roles", &with_roles(&log, &[]));
    let promoted = |more: &[(&str, &str)]| role(&log, more);
    server.start(&instance).unwrap();
    let role = promoted(&[]);
    assert!(!server.runs(&role));
    for _ in 0..2 {
        server.start(&role).unwrap();
        assert!(server.runs(&role) && server.runs(&instance));
    }
    server.stop(&role).unwrap();
    assert!(!server.runs(&role) && server.runs(&instance));
    assert_eq!(server.remarks(&role), [""; 0]);

    // An instance that fails to demote is killed, so that two are never promoted.
    server.start(&role).unwrap();
    server.stop(&promoted(&[("parameters.stuck", "1")])).unwrap();
    assert!(!server.runs(&role) && !server.runs(&instance));
    let remarks = server.remarks(&role);
    assert!(remarks.iter().any(|remark| remark.contains("demotion failed")), "{remarks:?}");
    server.stop(&instance).unwrap();
    assert_eq!(server.running(), 0);
}

fn hung_promotion() {
    if !has_agents() {
        return;
    }
    let mut server = Server::new();
    server.agent("roles", ROLES);
    let (log, hold) = (server.path("log").display().to_string(), server.path("log.hold"));
    let (instance, patient) = (order("ocf:test:roles", &with_roles(&log, &[])), role(&log, &[]));
    let is_held = || {
        let pid = fs::read_to_string(&hold).unwrap();
        fs::read_link(format!("/proc/{}/cwd", pid.trim())).is_ok()
    };
    server.start(&instance).unwrap();
    fs::write(&hold, "").unwrap();
    let error = server.start(&role(&log, &[("start_timeout", "700 ms")])).unwrap_err();
    assert!(matches!(error, AgentError::Timeout { .. }), "{error}");
    await_true("the end of the promotion that timed out", || !is_held());

    server.restart_during_start(&patient, is_held);
    server.stop(&patient).unwrap();
    await_true("the end of the previous node's promotion", || !is_held());
    assert!(!server.runs(&patient) && server.runs(&instance));

    // A role that stays lets that promotion finish.
    server.restart_during_start(&patient, is_held);
    fs::write(&log, "").unwrap();
    thread::scope(|scope| {
        scope.spawn(|| server.start(&patient).unwrap());
        // Enough for a start that would kill the promotion, or begin another.
        thread::sleep(Duration::from_millis(500));
        fs::remove_file(&hold).unwrap();
    });
    assert!(server.runs(&patient) && !server.read("log").contains("promote"));
}

/// Like PAF's agent: it refuses to start or stop a crashed instance, and repairs it when notified of a
/// recovery.
const CRASHES: &str = r#"
crashed="$OCF_RESKEY_place/crashed" up="$OCF_RESKEY_place/up"
case $1 in
monitor)
    if [ -e "$crashed" ]; then
        echo "no response"
        echo "ocf-exit-reason:it has crashed" >&2
        exit 9
    fi
    [ -e "$up" ] || exit 7
    ;;
notify)
    [ "$OCF_RESKEY_CRM_meta_notify_demote_uname" = kiki ] || exit 0
    rm "$crashed"
    sleep 1234 &
    ;;
*)
    [ ! -e "$crashed" ] || exit 1
    [ "$1" = stop ] && rm -f "$up" && exit 0
    touch "$up"
    sleep 1234 &
    ;;
esac
exit 0"#;

fn crashes() {
    if !has_agents() {
        return;
    }
    let server = Server::new();
    server.agent("pgsqlms", CRASHES);
    let dir = server.path("").display().to_string();
    let given = [("parameters.place", dir.as_str()), ("promotable", "yes")];
    let mut request = order("ocf:test:pgsqlms", &given);
    request.environment.insert("TASUKI_INSTANCE".into(), "web".into());
    let crash = || fs::write(server.path("crashed"), "").unwrap();
    server.start(&request).unwrap();
    assert!(!server.recover(&request), "nothing is wrong with it");
    crash();
    assert!(!server.recover(&request), "nobody has told it of a recovery");
    let mut notified = request.clone();
    notified.environment.insert("OCF_RESKEY_CRM_meta_notify_demote_uname".into(), "kiki".into());
    assert!(server.recover(&notified) && server.runs(&request));

    // An unrepaired instance is killed before it is started again.
    crash();
    server.stop(&request).unwrap();
    assert_eq!(server.running(), 0);
    assert!(server.remarks(&request).iter().any(|remark| remark.contains("its stop failed")));
    let refused = server.start(&request).unwrap_err();
    assert!(
        matches!(&refused, AgentError::Unfit(why) if why.ends_with("it has crashed")),
        "{refused}: in the agent's words"
    );
    assert_eq!(server.running(), 0);
    fs::remove_file(server.path("crashed")).unwrap();
    server.start(&request).unwrap();
    server.stop(&request).unwrap();
}

fn hangs() {
    if !has_agents() {
        return;
    }
    let server = Server::new();
    server.agent("deaf", "trap '' TERM\n[ \"$1\" = monitor ] && exit 7\n[ \"$1\" = stop ] && exit 0\nyes");
    let request = order("ocf:test:deaf", &[("start_timeout", "700 ms")]);
    let began = Instant::now();
    let error = server.start(&request).unwrap_err();
    assert!(matches!(&error, AgentError::Timeout { .. }), "{error}");
    println!("given up after {:?}", began.elapsed());
    assert_eq!(server.running(), 0);
    let printed = fs::metadata(server.path("run/log/web.thing.log")).unwrap().len();
    assert!(printed > 0 && printed <= 1 << 20, "{printed} bytes are kept");
}

/// Starts, probes and stops a resource, each twice; `up` checks independently whether it runs.
fn lives(server: &Server, request: &ResourceRequest, up: impl Fn() -> bool) {
    assert!(!server.runs(request) && !up());
    for _ in 0..2 {
        server.start(request).unwrap();
        assert!(server.runs(request) && up());
    }
    for _ in 0..2 {
        server.stop(request).unwrap();
        assert!(!server.runs(request) && !up());
    }
    assert_eq!((server.running(), server.remarks(request)), (0, Vec::new()));
}

fn ipaddr2() {
    if !has("IPaddr2", &[]) {
        return;
    }
    let server = Server::new();
    let request = order(
        "ocf:heartbeat:IPaddr2",
        &[("parameters.ip", "10.77.0.88"), ("parameters.cidr_netmask", "24"), ("parameters.nic", "d0")],
    );
    lives(&server, &request, || run("ip", "addr show dev d0").contains("10.77.0.88/24"));
    let wrong = crate::environment::order("ocf:heartbeat:IPaddr2", &[("parameters.ip", "10.77.0.888")]);
    let error = server.start(&wrong).unwrap_err();
    assert!(matches!(error, AgentError::Misconfigured(_)), "{error}");
}

fn filesystem() {
    if !has("Filesystem", &["/sbin/mkfs.ext4", "/sbin/modprobe", "/dev/loop-control"]) {
        return;
    }
    let server = Server::new();
    let (data, dir) = (server.path("image"), server.path("mnt"));
    fs::File::create(&data).unwrap().set_len(32 << 20).unwrap();
    run("mkfs.ext4", &format!("-q {}", data.display()));
    let device = run("losetup", &format!("-f --show {}", data.display())).trim().to_owned();
    fs::create_dir(&dir).unwrap();
    let dir = dir.display().to_string();
    let given = [
        ("parameters.device", device.as_str()),
        ("parameters.directory", &dir),
        ("parameters.fstype", "ext4"),
    ];
    let request = order("ocf:heartbeat:Filesystem", &given);
    lives(&server, &request, || fs::read_to_string("/proc/self/mounts").unwrap().contains(&dir));

    server.start(&request).unwrap();
    run("fsfreeze", &format!("--freeze {dir}"));
    server.stop(&request).unwrap();

    // R37: the agent sees no mount, but the kernel still has the file system.
    server.start(&request).unwrap();
    let open = fs::File::open(&dir).unwrap();
    run("umount", &format!("--lazy {dir}"));
    let hasty = order("ocf:heartbeat:Filesystem", &[&given[..], &[("stop_timeout", "3000 ms")]].concat());
    let error = server.stop(&hasty).unwrap_err().to_string();
    assert!(error.contains("TSK-1814"), "{error}");
    assert_eq!(server.running(), 1);
    drop(open);
    server.stop(&request).unwrap();
    assert_eq!(server.running(), 0);
    run("losetup", &format!("-d {device}"));
}

/// The response of the web server on this port; empty if there is none.
fn page(port: u16) -> String {
    use std::io::{Read as _, Write as _};
    let Ok(mut stream) = std::net::TcpStream::connect(("127.0.0.1", port)) else { return String::new() };
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    let mut text = String::new();
    let _ = stream.read_to_string(&mut text);
    text
}

fn nginx() {
    if !has("nginx", &["/usr/sbin/nginx"]) {
        return;
    }
    let server = Server::new();
    fs::write(server.path("index.html"), "from nginx").unwrap();
    let dir = server.path("").display().to_string();
    let config = format!(
        "pid {dir}/nginx.pid;\nerror_log {dir}/error.log;\nevents {{}}\nhttp {{ access_log off; \
         server {{ listen 8077; root {dir}; }} }}\n"
    );
    let file = server.path("nginx.conf");
    fs::write(&file, config).unwrap();
    let file = file.display().to_string();
    let given =
        [("parameters.configfile", file.as_str()), ("parameters.status10url", "http://127.0.0.1:8077/")];
    lives(&server, &order("ocf:heartbeat:nginx", &given), || page(8077).ends_with("from nginx"));
}

fn apache() {
    if !has("apache", &["/usr/sbin/apache2"]) {
        return;
    }
    let server = Server::new();
    fs::write(server.path("index.html"), "from apache").unwrap();
    let dir = server.path("").display().to_string();
    let modules = "/usr/lib/apache2/modules";
    let config = format!(
        "ServerRoot {dir}\nServerName localhost\nListen 8078\nPidFile {dir}/apache.pid\nErrorLog \
         {dir}/error.log\nUser www-data\nGroup www-data\nLoadModule mpm_event_module \
         {modules}/mod_mpm_event.so\nLoadModule authz_core_module {modules}/mod_authz_core.so\nLoadModule \
         dir_module {modules}/mod_dir.so\nLoadModule status_module {modules}/mod_status.so\nDocumentRoot \
         {dir}\nDirectoryIndex index.html\n<Location /server-status>\nSetHandler \
         server-status\n</Location>\n"
    );
    let file = server.path("apache.conf");
    fs::write(&file, config).unwrap();
    let file = file.display().to_string();
    let given = [
        ("parameters.configfile", file.as_str()),
        ("parameters.httpd", "/usr/sbin/apache2"),
        ("parameters.statusurl", "http://127.0.0.1:8078/server-status"),
    ];
    lives(&server, &order("ocf:heartbeat:apache", &given), || page(8078).ends_with("from apache"));
}

fn mysql() {
    if !has("mysql", &["/usr/sbin/mariadbd", "/usr/bin/mysqld_safe"]) {
        return;
    }
    let server = Server::new();
    let path = |name: &str| server.path(name).display().to_string();
    fs::write(server.path("my.cnf"), "[mysqld]\nskip-networking\ninnodb_log_file_size=8M\n").unwrap();
    fs::create_dir(server.path("db")).unwrap();
    let (config, data, socket) = (path("my.cnf"), path("db"), path("db-run/socket"));
    let (pid, log) = (path("db-run/pid"), path("db/error.err"));
    let given = [
        ("parameters.config", config.as_str()),
        ("parameters.datadir", &data),
        ("parameters.pid", &pid),
        ("parameters.socket", &socket),
        ("parameters.log", &log),
        ("parameters.enable_creation", "1"),
    ];
    lives(&server, &order("ocf:heartbeat:mysql", &given), || {
        let asked = Command::new("mysql").args(["-S", &socket, "-N", "-e", "select 6 * 7"]).output().unwrap();
        asked.stdout == b"42\n"
    });
}
