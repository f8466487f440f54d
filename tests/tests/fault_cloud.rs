//! A group behind a real HAProxy, with a routed address that a mock of a cloud's API moves.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tasuki_tests::{
    client::{Client, Pace},
    hosts::{
        Cluster, LIMIT, SERVERS, await_some,
        balancer::{self, Balancer, HEALTH, ROUTED},
    },
    network::{Lab, Network},
    process::succeeded,
};

const AGENTS: &str = "/usr/lib/ocf/resource.d";
/// The cause that the guard logs when it isolates or stops the resources.
const LEASE_EXPIRED: &str = "the lease expired before it was renewed";
const TCP_HEALTH: u16 = 62001;
const MEMBERS: &str = r#"
[[group.resource]]
name = "health-tcp"
type = "health_port"
port = 62001

[[group.resource]]
name = "cloud-route"
type = "ocf:test:route"
moves_address = true
check_interval = "1s"
parameters = { instance = "kiki" }
per_server.lala.parameters = { instance = "lala" }
per_server.mimi.parameters = { instance = "mimi" }
"#;
/// The cloud is two files beside the agent: the instance that the address is routed to, and a log of the calls.
const AGENT: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit 1
case $1 in start | stop | monitor) echo "$1 $OCF_RESKEY_instance" >>calls ;; esac
case $1 in
start) echo "$OCF_RESKEY_instance" >target ;;
stop) rm -f target ;;
monitor) grep -qs "$OCF_RESKEY_instance" target || exit 7 ;;
meta-data) echo '<resource-agent name="route"><parameters><parameter name="instance"/></parameters></resource-agent>' ;;
esac
"#;

fn until(cluster: &Cluster, what: &str, mut condition: impl FnMut() -> bool) {
    await_some(what, || Ok(condition().then_some(())))
        .unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(30)));
}

fn status(cluster: &Cluster, server: usize, port: u16) -> Option<u16> {
    balancer::status(cluster.lab(), server, port, "GET").unwrap()
}

/// Waits until only `owner` claims the group, on both ports.
fn await_owner(cluster: &Cluster, owner: usize) {
    let expected = |server| if server == owner { [Some(200); 2] } else { [Some(503), None] };
    until(cluster, "answer that names the owner", || {
        (0..SERVERS.len())
            .all(|server| [HEALTH, TCP_HEALTH].map(|port| status(cluster, server, port)) == expected(server))
    });
}

fn has_address(cluster: &Cluster, server: usize) -> bool {
    let shown = cluster.lab().run(server, &["ip", "-o", "address", "show", "dev", "lo"]).unwrap();
    String::from_utf8_lossy(&shown.stdout).contains(&format!("{ROUTED}/32"))
}

/// `nsenter` stops itself with its child, and continues the child when it is continued.
fn continue_parent(pid: i32) {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:")).unwrap();
    kill(Pid::from_raw(parent.trim().parse().unwrap()), Signal::SIGCONT).unwrap();
}

#[test]
fn the_health_port_and_the_routed_address_follow_the_lease() {
    let missing = [(balancer::has_haproxy(), "haproxy"), (Path::new(AGENTS).exists(), AGENTS)];
    let missing =
        missing.iter().find(|(is_there, _)| !is_there).map(|(_, name)| format!("{name} is not installed"));
    if let Some(why) = Lab::impossible().or(missing) {
        println!("skipped, because {why}");
        return;
    }
    let cluster = balancer::prepare(Duration::from_secs(3), MEMBERS).unwrap();
    let lab = cluster.lab().clone();
    let agents = lab.folder().join("agents");
    let cloud = agents.join("test");
    fs::create_dir_all(&cloud).unwrap();
    fs::write(cloud.join("route"), AGENT).unwrap();
    fs::set_permissions(cloud.join("route"), fs::Permissions::from_mode(0o755)).unwrap();
    for server in 0..SERVERS.len() {
        assert!(
            lab.run(server, &["mount", "--bind", agents.to_str().unwrap(), AGENTS]).unwrap().status.success()
        );
    }
    let read = |name: &str| fs::read_to_string(cloud.join(name)).unwrap_or_default();
    let cluster = cluster.form().unwrap();
    cluster.await_whole().unwrap();
    await_owner(&cluster, 0);
    for method in ["HEAD", "OPTIONS"] {
        let answers = [0, 1].map(|server| balancer::status(&lab, server, HEALTH, method).unwrap());
        assert_eq!(answers, [Some(200), Some(503)], "{method}");
    }
    let haproxy = Balancer::start(&lab, 8001, &format!("port {HEALTH} inter 200ms")).unwrap();
    haproxy.await_server(|server| server == "kiki").unwrap();
    lab.client().ip(&format!("route add {ROUTED} via {}\n", Network::Public.address(0))).unwrap();
    let routed = Client::start(lab.client(), (ROUTED, 8080).into(), Pace::default()).unwrap();
    assert!(routed.wait_for(LIMIT, |answer| answer.server == "kiki").is_some());
    drop(routed);

    // The ports outlive the node, but not the lease, which a restart can outlast on a busy host. The announced pause
    // then keeps the group here.
    let pause = |options: &[&str]| {
        succeeded(&cluster.tasuki(0, &[&["server", "pause", SERVERS[0]], options].concat()).unwrap()).unwrap()
    };
    cluster.await_isolation_level().unwrap();
    pause(&["--for", "5m"]);
    let expiries = || fs::read_to_string(cluster.log(0)).unwrap().matches(LEASE_EXPIRED).count();
    let expired_earlier = expiries();
    let responders = || {
        let mut pids: Vec<_> =
            lab.processes(0, &["__health-port"]).unwrap().iter().map(|one| one.pid).collect();
        pids.sort();
        pids
    };
    let (before, node) = (responders(), cluster.node(0).unwrap());
    node.signal(Signal::SIGKILL).unwrap();
    until(&cluster, "end of the node", || node.has_ended());
    let calls = || read("calls").lines().count();
    let earlier = calls();
    until(&cluster, "check by the next node", || calls() > earlier + 1);
    cluster.await_whole().unwrap();
    await_owner(&cluster, 0);
    assert_eq!(before.len(), 2);
    if responders() != before {
        until(&cluster, "lease expiry that explains the new responders", || expiries() > expired_earlier);
        println!("the restart outlasted the lease");
    }
    pause(&["--end"]);

    // A late call of another server takes the address away.
    fs::write(cloud.join("target"), "mimi\n").unwrap();
    until(&cluster, "return of the address", || read("target") == "kiki\n");
    await_owner(&cluster, 0);
    assert!(read("calls").lines().all(|call| call.ends_with("kiki")), "{}", read("calls"));

    cluster.move_to(1).unwrap();
    await_owner(&cluster, 1);
    haproxy.await_server(|server| server == "lala").unwrap();
    assert_eq!(
        (read("target").as_str(), has_address(&cluster, 0), has_address(&cluster, 1)),
        ("lala\n", false, true)
    );

    // Nothing is left to close the ports, and the service still runs.
    let hung = [cluster.guard(1).unwrap(), cluster.node(1).unwrap()];
    hung.iter().for_each(|process| process.signal(Signal::SIGSTOP).unwrap());
    until(&cluster, "next owner", || {
        [0, 2].iter().any(|server| status(&cluster, *server, HEALTH) == Some(200))
    });
    assert_eq!([HEALTH, TCP_HEALTH].map(|port| status(&cluster, 1, port)), [Some(503), None]);
    haproxy.await_server(|server| server != "lala").unwrap();
    hung[1].signal(Signal::SIGCONT).unwrap();
    continue_parent(hung[0].pid);
    until(&cluster, "cleanup by the guard", || {
        !has_address(&cluster, 1) && lab.processes(1, &["__health-port"]).unwrap().is_empty()
    });
    cluster.await_whole().unwrap();
    assert!(!read("calls").contains("stop"), "{}", read("calls"));
}
