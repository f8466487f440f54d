//! Agents that do not stop, or that stop slowly, when a lease expires (R42).

use std::{fs, path::Path};

use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, GROUP, SERVERS, await_some, await_true, floating},
    needs::{missing_for_agents, skips},
    network::{Lab, Network},
};

fn is_skipped(agent: &str) -> bool {
    skips(Lab::impossible().or_else(|| missing_for_agents(&[agent])))
}

/// Standard output and standard error of a command.
fn output(cluster: &Cluster, server: usize, args: &[&str]) -> String {
    let done = cluster.tasuki(server, args).unwrap();
    String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned()
}

fn await_output(cluster: &Cluster, server: usize, args: &[&str], wanted: &str) {
    await_true(wanted, || Ok(output(cluster, server, args).contains(wanted))).unwrap_or_else(|error| {
        panic!("{error}\n{}\n{}", output(cluster, server, args), cluster.last_words(30))
    });
}

fn await_other_owner(cluster: &Cluster, old: usize) -> usize {
    let other = || Ok(cluster.active_and_leader().ok().map(|(active, _)| active).filter(|new| *new != old));
    await_some("failover", other).unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(30)))
}

/// Starts a cluster whose group has a symbolic link in `directory`, named after its server. Then replaces that link
/// with a file, on which every action of the agent fails. Also returns the group's owner.
fn start_with_unstoppable_link(directory: &Path, check_interval: &str) -> (Cluster, usize) {
    let link = |server: usize| directory.join(SERVERS[server]);
    let parameters =
        |server| format!("parameters = {{ link = \"{}\", target = \"/\" }}", link(server).display());
    let mut make = ClusterOptions::new().unwrap();
    make.group = format!(
        "[[group.resource]]\nname = \"link\"\ntype = \"ocf:heartbeat:symlink\"\n\
         check_interval = \"{check_interval}\"\n{}\n\
         per_server = {{ {} = {{ {} }}, {} = {{ {} }} }}\n",
        parameters(0),
        SERVERS[1],
        parameters(1),
        SERVERS[2],
        parameters(2),
    );
    let cluster = Cluster::start(make).unwrap_or_else(|error| panic!("{error}"));
    let first = cluster.active_and_leader().unwrap().0;
    // The replacement is atomic, because a health check may be running, and a missing link counts as stopped.
    let file = directory.join("file");
    fs::write(&file, "").unwrap();
    fs::rename(file, link(first)).unwrap();
    (cluster, first)
}

#[test]
fn r42_a_resource_that_neither_stops_nor_restarts_becomes_a_leftover() {
    if is_skipped("symlink") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let (cluster, first) = start_with_unstoppable_link(directory.path(), "1s");
    let other = (first + 1) % SERVERS.len();
    let reported = format!("{} could not stop {GROUP}/link: its stop failed", SERVERS[first]);
    await_output(&cluster, other, &["check"], &reported);

    fs::remove_file(directory.path().join(SERVERS[first])).unwrap();
    await_output(&cluster, other, &["alert", "list"], "has stopped its leftover resources");
    cluster.await_whole().unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(30)));
}

#[test]
fn r42_a_server_that_cannot_stop_a_resource_rejoins_and_only_that_group_is_kept_from_it() {
    if is_skipped("symlink") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let (cluster, first) = start_with_unstoppable_link(directory.path(), "1h");
    cluster.lab().cut(first, &Network::ALL).unwrap();
    let next = await_other_owner(&cluster, first);
    cluster.lab().heal(first, &Network::ALL).unwrap();

    cluster.await_servers().unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(30)));
    let reported = format!("{} could not stop {GROUP}/link: its stop failed", SERVERS[first]);
    await_output(&cluster, next, &["check"], &reported);
    await_output(&cluster, next, &["alert", "list"], "TSK-1506");
    let refused = output(&cluster, next, &["group", "move", GROUP, "--to", SERVERS[first]]);
    assert!(refused.contains("TSK-1506"), "{refused}");
    assert_eq!(cluster.active_and_leader().unwrap().0, next);

    fs::remove_file(directory.path().join(SERVERS[first])).unwrap();
    await_output(&cluster, next, &["alert", "list"], "has stopped its leftover resources");
    cluster.move_to(first).unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(30)));
}

#[test]
fn r42_a_server_keeps_its_routes_when_a_group_with_ipsrcaddr_leaves_it() {
    if is_skipped("IPsrcaddr") {
        return;
    }
    let mut make = ClusterOptions::new().unwrap();
    // Less than the agent's stop takes.
    make.cluster = "timing = { guard_budget = \"20ms\" }\n".into();
    make.group = format!(
        "[[group.resource]]\nname = \"source\"\ntype = \"ocf:heartbeat:IPsrcaddr\"\n\
         parameters = {{ ipaddress = \"{}\", cidr_netmask = 24 }}\n",
        floating(0)
    );
    let cluster = Cluster::prepare(make).unwrap();
    let ip = |server: usize, args: &str| {
        let args: Vec<&str> = ["ip"].into_iter().chain(args.split(' ')).collect();
        String::from_utf8(cluster.lab().run(server, &args).unwrap().stdout).unwrap()
    };
    (0..SERVERS.len()).for_each(|server| drop(ip(server, "route replace default via 10.77.0.1")));
    let cluster = cluster.form().unwrap();
    cluster.await_whole().unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(30)));
    let routes = |server: usize| {
        let listed = cluster.lab().run(server, &["ip", "route", "show", "dev", "public"]).unwrap().stdout;
        let listed = String::from_utf8(listed).unwrap();
        (listed.lines().count(), listed.contains(&floating(0).to_string()))
    };
    let first = cluster.active_and_leader().unwrap().0;
    assert_eq!(routes(first), (2, true));

    let second = (first + 1) % SERVERS.len();
    cluster.move_to(second).unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(30)));
    assert_eq!((routes(first), routes(second)), ((2, false), (2, true)), "after a move");
    cluster.lab().cut(second, &Network::ALL).unwrap();
    await_other_owner(&cluster, second);
    assert_eq!(routes(second), (2, false), "after the lease has expired");
}
