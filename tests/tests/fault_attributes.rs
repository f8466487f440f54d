//! Debian's `ethmonitor` sets a server attribute through the shims, and a placement rule follows it.

use tasuki_proto::v1 as wire;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, SERVERS, await_true},
    needs::{missing_for_agents, skips},
    network::Lab,
};

const ATTRIBUTE: &str = "ethmonitor-uplink";
const CONFIG: &str = r#"
[[resource]]
name = "link"
type = "ocf:heartbeat:ethmonitor"
cardinality = "uniform"
check_interval = "1s"
parameters = { interface = "uplink", link_status_only = true, repeat_count = 1 }

[[group]]
name = "front"
servers = ["kiki", "lala"]
require_attributes = "ethmonitor-uplink == 1"

[[group.resource]]
name = "front-app"
type = "exec"
start = "/bin/sleep 3600"
wait = false
"#;

#[test]
fn a_group_leaves_a_server_whose_link_ethmonitor_reports_down() {
    if skips(Lab::impossible().or_else(|| missing_for_agents(&["ethmonitor"]))) {
        return;
    }
    let options = ClusterOptions::new().unwrap();
    let cluster = Cluster::prepare(options).unwrap().form().unwrap();
    cluster.await_whole().unwrap();
    let ip = |server: usize, args: &str| {
        let argv: Vec<&str> = ["ip", "link"].into_iter().chain(args.split(' ')).collect();
        let done = cluster.lab().run(server, &argv).unwrap();
        assert!(done.status.success(), "{args}: {}", String::from_utf8_lossy(&done.stderr));
    };
    let tasuki = |args: &[&str]| {
        let done = cluster.tasuki(2, args).unwrap();
        String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned()
    };
    let until = |what: &str, holds: &dyn Fn(&wire::ClusterStatusResponse) -> bool| {
        await_true(what, || Ok(cluster.status().is_ok_and(|status| holds(&status)))).unwrap_or_else(
            |error| panic!("{error}\n{}\n{}", tasuki(&["explain", "front"]), cluster.last_words(30)),
        );
    };
    let runs_on = |status: &wire::ClusterStatusResponse, server: usize| {
        let online = i32::from(wire::RunState::Online);
        status
            .groups
            .iter()
            .any(|one| one.name == "front" && one.state == online && one.server == SERVERS[server])
    };
    let values = |status: &wire::ClusterStatusResponse| -> String {
        let all = status.servers.iter().flat_map(|server| &server.attributes);
        all.filter(|one| one.name == ATTRIBUTE).map(|one| one.value.as_str()).collect()
    };
    for server in 0..SERVERS.len() {
        ip(server, "add uplink up type veth peer name switch");
    }
    ip(0, "set switch up");
    ip(2, "set switch up");
    cluster.push(0, &(cluster.config() + CONFIG)).unwrap();
    until("the group on kiki", &|status| runs_on(status, 0) && values(status) == "101");
    let refused = tasuki(&["group", "move", "front", "--to", "lala"]);
    assert!(refused.contains("TSK-1044") && refused.contains("ethmonitor-uplink is 0 on lala"), "{refused}");

    // No server of the group has its link: it keeps running.
    ip(0, "set switch down");
    let stays = "requires `ethmonitor-uplink == 1`, but ethmonitor-uplink is 0 on kiki; it keeps running";
    until("the confirmed value", &|_| tasuki(&["explain", "front"]).contains(stays));
    let status = cluster.status().unwrap();
    assert!(
        runs_on(&status, 0) && status.warnings.iter().any(|one| one.starts_with("TSK-1043")),
        "{status:?}"
    );

    ip(1, "set switch up");
    until("the group on lala", &|status| runs_on(status, 1) && values(status) == "011");
    let listed = tasuki(&["--json", "server", "list"]);
    assert!(listed.contains(&format!("\"{ATTRIBUTE}\"")), "{listed}");

    // Each server's first value, and two changes with their confirmations: the other checks wrote nothing.
    let history = cluster.calls().history(&cluster.data(2), 1000).unwrap();
    let writes: Vec<&str> = history.iter().map(|one| one.what.as_str()).collect();
    let writes: Vec<&str> = writes.into_iter().filter(|what| what.starts_with("an agent notes")).collect();
    assert_eq!(writes.len(), 7, "{writes:#?}");
}
