//! A push or a shutdown is refused if it would harm a running service, and accepted otherwise.

use std::{fs, net::IpAddr, os::unix::fs::PermissionsExt as _};

use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, GROUP, SERVERS, await_true, witness::Witness},
    needs::{missing_for_agents, skips},
    network::{Lab, floating_v4},
};

fn possible() -> bool {
    Lab::impossible().inspect(|why| println!("skipped, because {why}")).is_none()
}

/// The exit code of a command, and all that it printed.
fn run(cluster: &Cluster, server: usize, args: &[&str]) -> (Option<i32>, String) {
    let done = cluster.tasuki(server, args).unwrap();
    (done.status.code(), String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned())
}

/// Pushes `config`, and returns all that the command printed.
#[track_caller]
fn assert_push(cluster: &Cluster, config: &str, code: i32, part: &str) -> String {
    let file = cluster.lab().folder().join("changed.toml");
    fs::write(&file, config).unwrap();
    let (exit, output) = run(cluster, 0, &["config", "push", "--yes", file.to_str().unwrap()]);
    assert!(exit == Some(code) && output.contains(part), "{exit:?}: {output}");
    output
}

fn address(address: impl Into<IpAddr>) -> String {
    format!(
        "[[group.resource]]\nname = \"extra\"\ntype = \"floating_ip\"\naddress = \"{}\"\n",
        address.into()
    )
}

/// The configuration with one more resource in the running group.
fn with_member(cluster: &Cluster, resource: &str) -> String {
    cluster.config().replacen("[[group.resource]]", &format!("{resource}[[group.resource]]"), 1)
}

/// The configuration with one more group.
fn with_group(cluster: &Cluster, servers: &[&str], startup: &str, resources: &str) -> String {
    let config = cluster.config();
    format!(
        "{config}\n[[group]]\nname = \"other\"\nservers = {servers:?}\nstartup = \"{startup}\"\n{resources}"
    )
}

#[test]
fn a_running_group_gets_no_address_that_a_foreign_host_has() {
    if !possible() {
        return;
    }
    let cluster = Cluster::start(ClusterOptions::new().unwrap()).unwrap();
    let (owner, _) = cluster.active_and_leader().unwrap();
    let (taken, free, moved) = (floating_v4(7), floating_v4(8), floating_v4(9));
    let await_on = |server: usize, address| {
        let shown = || cluster.lab().run(server, &["ip", "-o", "address"]);
        let has_it = || Ok(String::from_utf8_lossy(&shown()?.stdout).contains(&format!(" {address}/")));
        await_true("the added address", has_it).unwrap();
    };
    cluster.lab().client().ip(&format!("addr add {taken}/24 dev eth0\n")).unwrap();
    // A migration prepares a group while the old host still has the address.
    assert_push(&cluster, &with_group(&cluster, &SERVERS[..3], "manual", &address(taken)), 0, "applied");
    assert_push(&cluster, &with_member(&cluster, &address(taken)), 4, "TSK-1403");
    assert_push(&cluster, &with_member(&cluster, &address(free)), 0, "applied");
    await_on(owner, free);

    // Another server answers for the address of its own group, until that has released it.
    let other = (owner + 1) % 3;
    assert_push(&cluster, &with_group(&cluster, &[SERVERS[other]], "auto", &address(moved)), 0, "applied");
    assert_eq!(run(&cluster, 0, &["--idempotent", "group", "start", "other"]).0, Some(0));
    await_on(other, moved);
    assert_push(&cluster, &with_member(&cluster, &address(moved)), 0, "applied");
    await_on(owner, moved);
}

#[test]
fn an_agent_refuses_a_push_only_for_new_parameters_that_it_can_judge() {
    if skips(Lab::impossible().or_else(|| missing_for_agents(&["nginx"]))) {
        return;
    }
    let cluster = Cluster::start(ClusterOptions::new().unwrap()).unwrap();
    // The agent runs this configuration, but `validate-all` rejects the status URL that it derives.
    let example = include_str!("../../docs/services/ocf.md").split("```").nth(1).unwrap();
    let example =
        example.replace("files.conf", "nginx.conf").replace("10.1.0.90", &floating_v4(7).to_string());
    let both = &example[example.find("[[group.resource]]").unwrap()..];
    let nginx = &example[example.rfind("[[group.resource]]").unwrap()..];
    let stopped = |resources: &str| with_group(&cluster, &SERVERS[..2], "manual", resources);

    assert_push(&cluster, &stopped(nginx), 4, "its agent refuses it");
    assert_push(&cluster, &with_member(&cluster, nginx), 4, "its agent refuses it");
    assert_push(&cluster, &stopped(both), 0, "may only miss a dependency");
    assert_push(&cluster, &stopped(&nginx.replace("10s", "20s")), 0, "the push does not cause this");
    assert_push(&cluster, &stopped(&nginx.replace("nginx.conf", "none.conf")), 4, "its agent refuses it");
}

#[test]
fn a_push_warns_of_new_parameters_that_the_agent_did_not_check_in_time() {
    if skips(Lab::impossible().or_else(|| missing_for_agents(&["nginx"]))) {
        return;
    }
    let cluster = Cluster::start(ClusterOptions::new().unwrap()).unwrap();
    // `validate-all` asks this program for its version, and gets no answer.
    let program = cluster.lab().folder().join("slow-nginx");
    fs::write(&program, "#!/bin/sh\nexec sleep 600\n").unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let nginx = format!(
        "[[group.resource]]\nname = \"pages\"\ntype = \"ocf:heartbeat:nginx\"\nparameters = {{ httpd = {program:?} }}\n"
    );
    let config = with_group(&cluster, &SERVERS[..1], "manual", &nginx);

    let warning = "kiki: resource pages (ocf:heartbeat:nginx): its agent could not check it";
    assert_push(&cluster, &config, 0, warning);
    // A slow agent does not add a warning to every later push.
    let unrelated = assert_push(&cluster, &format!("{config}{}", address(floating_v4(7))), 0, "applied");
    assert!(!unrelated.contains("resource pages"), "{unrelated}");
}

#[test]
fn r22_one_of_two_servers_is_shut_down_only_while_the_witness_answers() {
    if !possible() {
        return;
    }
    let mut options = ClusterOptions::new().unwrap();
    (options.servers, options.cluster) = (2, Witness::section("register"));
    let cluster = Cluster::prepare(options).unwrap().form().unwrap();
    let mut witness = Witness::join(&cluster).unwrap();
    cluster.await_whole().unwrap();
    let (owner, _) = cluster.active_and_leader().unwrap();
    let await_status =
        |part: &str| await_true(part, || Ok(run(&cluster, owner, &["status"]).1.contains(part))).unwrap();
    let shut_down =
        |server: usize| run(&cluster, owner, &["server", "shutdown", SERVERS[server], "--timeout", "60s"]);
    await_status("one more server? yes");

    witness.kill().unwrap();
    await_status("one more server? no");
    for server in [1 - owner, owner] {
        let (code, output) = shut_down(server);
        assert!(code == Some(4) && output.contains(&format!("{GROUP} would stop")), "{output}");
    }

    witness.start().unwrap();
    await_status("one more server? yes");
    let (code, output) = shut_down(1 - owner);
    assert_eq!(code, Some(0), "{output}");
    await_status("only one server has a vote");
}
