//! Address conflicts: Tasuki never takes a floating IP address that another host has, and never removes an
//! address that it did not add.

use std::{
    fs::{self, OpenOptions},
    io::Write as _,
    net::{IpAddr, UdpSocket},
};

use tasuki_tests::{
    client::{Client, Pace},
    hosts::{Cluster, ClusterOptions, GROUP, LIMIT, SERVERS, await_some, await_true},
    network::{Lab, Network, floating_v4},
};

fn possible() -> bool {
    let why = Lab::impossible();
    if let Some(why) = &why {
        println!("skipped, because {why}");
    }
    why.is_none()
}

fn default() -> ClusterOptions {
    ClusterOptions::new().unwrap()
}

fn has(cluster: &Cluster, server: usize, address: IpAddr) -> bool {
    let shown = cluster.lab().run(server, &["ip", "-o", "addr", "show", "dev", "public"]).unwrap();
    String::from_utf8(shown.stdout).unwrap().contains(&format!("{address}/"))
}

/// Waits until the address resource's detail contains `part`.
fn await_detail(cluster: &Cluster, part: &str) -> String {
    await_some(part, || {
        let status = cluster.status().ok();
        let groups = status.map(|status| status.groups).unwrap_or_default();
        let group = groups.into_iter().find(|group| group.name == GROUP);
        let resources = group.map(|group| group.resources).unwrap_or_default();
        let detail = resources.into_iter().find(|resource| resource.name == "address").map(|it| it.detail);
        Ok(detail.filter(|detail| detail.contains(part)))
    })
    .unwrap()
}

#[test]
fn an_address_that_another_host_answers_for_is_left_to_it() {
    if !possible() {
        return;
    }
    let lab = Cluster::prepare(default()).unwrap();
    // A host outside the cluster has it.
    lab.lab().client().ip(&format!("addr add {}/24 dev eth0\n", lab.address())).unwrap();
    let cluster = lab.form().unwrap();
    let detail = await_detail(&cluster, "TSK-14");
    println!("{detail}");
    assert!(detail.contains("in use") && detail.contains(&cluster.address().to_string()), "{detail}");
    for (server, name) in SERVERS.iter().enumerate() {
        assert!(!has(&cluster, server, cluster.address()), "{name} has it");
    }
    // The other host releases it, the operator resets the group, and it starts.
    cluster.lab().client().ip(&format!("addr del {}/24 dev eth0\n", cluster.address())).unwrap();
    cluster.calls().reset_group(&cluster.data(0), GROUP).unwrap();
    // After the reset it may already be starting by itself.
    let _refused_if_so = cluster.start_group();
    cluster.await_whole().unwrap();
    let client = Client::start(cluster.lab().client(), cluster.target(), Pace::default()).unwrap();
    assert!(client.wait_for(LIMIT, |_| true).is_some());
}

#[test]
fn r36_a_failover_takes_no_address_from_a_foreign_host_while_no_server_is_lost() {
    if !possible() {
        return;
    }
    let cluster = Cluster::prepare(default()).unwrap().form().unwrap();
    cluster.await_whole().unwrap();
    let (first, _) = cluster.active_and_leader().unwrap();
    assert!(cluster.tasuki(0, &["group", "stop", GROUP]).unwrap().status.success());
    cluster.lab().client().ip(&format!("addr add {}/24 dev eth0\n", cluster.address())).unwrap();
    cluster.start_group().unwrap();
    // It fails where it is tried first, and then on the server that it fails over to.
    let refused = await_some("a refusal by another server", || {
        let groups = cluster.status().map(|status| status.groups).unwrap_or_default();
        let elsewhere = |name: &str| !name.is_empty() && name != SERVERS[first];
        let group = groups.into_iter().find(|group| group.name == GROUP && elsewhere(&group.server));
        let address = group.and_then(|group| group.resources.into_iter().find(|it| it.name == "address"));
        Ok(address.map(|it| it.detail).filter(|detail| detail.contains("TSK-1403")))
    });
    println!("{}", refused.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(20))));
    for (server, name) in SERVERS.iter().enumerate() {
        assert!(!has(&cluster, server, cluster.address()), "{name} has it");
    }
}

#[test]
fn r43_the_guard_removes_an_address_from_an_interface_whose_name_another_has_taken() {
    if !possible() {
        return;
    }
    let cluster = Cluster::prepare(default()).unwrap().form().unwrap();
    cluster.await_whole().unwrap();
    let (owner, _) = cluster.active_and_leader().unwrap();
    let rename =
        "link set public down\nlink set public name lan0\nlink set lan0 up\nlink add public type bridge\n";
    cluster.lab().with_machine(owner, |machine| machine.ip(rename)).unwrap().unwrap();
    cluster.lab().black_hole(owner, &Network::ALL).unwrap();
    cluster.await_declared_dead(owner).unwrap();
    let shown = String::from_utf8(cluster.lab().run(owner, &["ip", "-o", "addr"]).unwrap().stdout).unwrap();
    assert!(shown.contains("lan0") && !shown.contains(&format!("{}/", cluster.address())), "{shown}");
}

/// Gives the address to the client's machine, which then uses it in an ARP request.
fn claim_by_a_foreign_host(cluster: &Cluster) {
    let (machine, address) = (cluster.lab().client(), cluster.address());
    machine.ip(&format!("addr add {address}/24 dev eth0\n")).unwrap();
    let send = || UdpSocket::bind((address, 0))?.send_to(b"?", (floating_v4(60), 9));
    machine.on_network(send).unwrap().unwrap();
}

fn release_by_the_foreign_host(cluster: &Cluster) {
    cluster.lab().client().ip(&format!("addr del {}/24 dev eth0\n", cluster.address())).unwrap();
}

fn await_alert(cluster: &Cluster, part: &str) -> String {
    let found = await_some(part, || {
        let listed = String::from_utf8_lossy(&cluster.tasuki(0, &["alert", "list"])?.stdout).into_owned();
        Ok(listed.contains(part).then_some(listed))
    });
    found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(20)))
}

#[test]
fn r39_a_foreign_claim_raises_an_alert_and_a_group_that_was_moved_meanwhile_returns() {
    if !possible() {
        return;
    }
    let cluster = Cluster::prepare(default()).unwrap().form().unwrap();
    cluster.await_whole().unwrap();
    cluster.await_newest_level().unwrap();
    let (owner, _) = cluster.active_and_leader().unwrap();
    claim_by_a_foreign_host(&cluster);
    let alerts = await_alert(&cluster, "TSK-1540");
    let link = cluster.lab().client().command("ip").args(["-o", "link", "show", "eth0"]).output().unwrap();
    let link = String::from_utf8(link.stdout).unwrap();
    let mac = link.split_whitespace().skip_while(|word| *word != "link/ether").nth(1).unwrap();
    assert!(alerts.contains(&format!("{mac} also claims {}", cluster.address())), "{alerts}");
    assert!(has(&cluster, owner, cluster.address()) && !alerts.contains("TSK-1904"), "{alerts}");
    assert_eq!(cluster.active_and_leader().unwrap().0, owner);
    let checked = String::from_utf8(cluster.tasuki(0, &["check"]).unwrap().stdout).unwrap();
    assert!(checked.contains(&format!("TSK-1540: {mac}")), "{checked}");

    // No server can start the address, so the group fails everywhere.
    cluster.calls().move_group(&cluster.data(0), GROUP, SERVERS[(owner + 1) % 3]).unwrap();
    await_alert(&cluster, "no longer holds");
    await_alert(&cluster, "TSK-1903");
    release_by_the_foreign_host(&cluster);
    cluster.await_whole().unwrap();
    let client = Client::start(cluster.lab().client(), cluster.target(), Pace::default()).unwrap();
    assert!(client.wait_for(LIMIT, |_| true).is_some());
}

#[test]
fn an_address_that_a_server_had_before_is_neither_used_nor_removed() {
    if !possible() {
        return;
    }
    // Keep the group where it failed, so that its status can be read however long the joins take.
    let group = "failover = \"manual\"".to_owned();
    let lab = Cluster::prepare(ClusterOptions { group, ..default() }).unwrap();
    let line = format!("addr add {}/24 dev public\n", lab.address());
    lab.lab().with_machine(0, |machine| machine.ip(&line)).unwrap().unwrap();
    let cluster = lab.form().unwrap();
    let detail = await_detail(&cluster, "TSK-14");
    println!("{detail}");
    assert!(has(&cluster, 0, cluster.address()), "it is still there");
    for (server, name) in SERVERS.iter().enumerate().skip(1) {
        assert!(!has(&cluster, server, cluster.address()), "{name} has it too");
    }
    // All three have a vote, so that this one alone has no quorum.
    await_some("three voters", || {
        let status = cluster.status().ok().and_then(|status| status.survival);
        Ok(status.filter(|survival| survival.survives && survival.voters == 3))
    })
    .unwrap();
    // The address stays when the server isolates its groups, and when it learns that it was declared dead.
    cluster.await_isolation_level().unwrap();
    cluster.lab().cut(0, &Network::ALL).unwrap();
    // A group with a manual failover would wait for its server (R45).
    let stop = ["group", "stop", tasuki_tests::hosts::GROUP, "--no-wait"];
    await_some("a stop", || Ok(cluster.tasuki(1, &stop)?.status.success().then_some(()))).unwrap();
    cluster.await_declared_dead(0).unwrap();
    assert!(has(&cluster, 0, cluster.address()), "it is still there");
    cluster.lab().heal(0, &Network::ALL).unwrap();
    cluster.await_servers().unwrap();
    assert!(has(&cluster, 0, cluster.address()), "it is still there");
}

/// Each server's own address, and a listener whose stop records whether the address was still present.
fn own_addresses(dir: &std::path::Path) -> String {
    let (script, notes) = (dir.join("listener"), dir.join("notes"));
    let text = format!(
        "#!/bin/sh\nhere=gone\nip -o addr show dev public | grep -q \" $2/\" && here=there\n\
         echo \"$1 $TASUKI_SERVER $TASUKI_END_POINTS $here\" >> {}\n",
        notes.display()
    );
    fs::write(&script, text).unwrap();
    fs::set_permissions(&script, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let mut config =
        "[[resource]]\nname = \"net\"\ntype = \"network\"\nsubnet = \"10.77.0.0/24\"\n".to_owned();
    for (server, name) in (50..).zip(SERVERS) {
        let address = floating_v4(server);
        config += &format!(
            "[[resource]]\nname = \"{name}-vip\"\ntype = \"vip\"\naddress = \"{address}\"\nhome = \"{name}\"\n\
             network = \"net\"\n"
        );
    }
    let (script, address) = (script.display(), floating_v4(50));
    config
        + &format!(
            "[[resource]]\nname = \"door\"\ntype = \"listener\"\nport = 1521\nsocket = \"/run/door\"\n\
             start = \"{script} start {address}\"\nstop = \"{script} stop {address}\"\n"
        )
}

/// Waits until `resource status` shows this state for a server's own address.
fn await_state(cluster: &Cluster, resource: &str, wanted: &str) {
    let mut stdout = String::new();
    let found = await_true(wanted, || {
        let shown = cluster.tasuki(2, &["resource", "status", resource, "--format", "list"])?;
        stdout = String::from_utf8_lossy(&shown.stdout).into_owned();
        Ok(stdout.lines().any(|line| line.trim() == wanted))
    });
    found.unwrap_or_else(|error| panic!("{error}: {stdout}\n{}", cluster.last_words(20)));
}

#[test]
fn a_servers_own_address_goes_where_its_network_is_and_comes_home_with_it() {
    if !possible() {
        return;
    }
    let cluster = Cluster::prepare(default()).unwrap();
    let dir = cluster.lab().folder().to_owned();
    let mut config = OpenOptions::new().append(true).open(dir.join("cluster.toml")).unwrap();
    config.write_all(own_addresses(&dir).as_bytes()).unwrap();
    let cluster = cluster.form().unwrap();
    cluster.await_whole().unwrap();
    let notes = || fs::read_to_string(dir.join("notes")).unwrap_or_default();
    let own = floating_v4(50);
    let await_note = |note: &str| {
        let noted = await_true(note, || Ok(notes().lines().any(|line| line == note)));
        noted.unwrap_or_else(|error| panic!("{error}: {}\n{}", notes(), cluster.last_words(20)));
    };
    await_state(&cluster, "kiki-vip", "STATE=ONLINE on kiki");
    let points = format!("unix:/run/door tcp:{own}:1521 tcp:{}:1521", Network::Public.address(0));
    await_note(&format!("start kiki {points} there"));

    cluster.lab().cut(0, &[Network::Public]).unwrap();
    // The listener stops before the address is removed.
    await_note(&format!("stop kiki {points} there"));
    await_some("the address elsewhere", || {
        Ok((1..3).any(|server| has(&cluster, server, own.into())).then_some(()))
    })
    .unwrap();
    assert!(!has(&cluster, 0, own.into()), "two servers have it");
    let elsewhere = if has(&cluster, 1, own.into()) { "lala" } else { "mimi" };
    await_state(&cluster, "kiki-vip", &format!("STATE=INTERMEDIATE on {elsewhere}"));
    await_state(&cluster, "kiki-vip", "TARGET=ONLINE");

    cluster.lab().heal(0, &[Network::Public]).unwrap();
    await_state(&cluster, "kiki-vip", "STATE=ONLINE on kiki");
    // On a busy machine it may have been started more often at first.
    let again = await_true("a second start", || Ok(notes().matches("start kiki").count() >= 2));
    again.unwrap_or_else(|error| panic!("{error}: {}\n{}", notes(), cluster.last_words(40)));
    assert!(has(&cluster, 0, own.into()) && !has(&cluster, 1, own.into()) && !has(&cluster, 2, own.into()));
}

#[test]
fn a_listener_that_runs_learns_of_another_port() {
    if !possible() {
        return;
    }
    let cluster = Cluster::prepare(default()).unwrap();
    let dir = cluster.lab().folder().to_owned();
    let path = |name: &str| dir.join(name).display().to_string();
    let (script, seen) = (path("door"), path("seen"));
    let text = format!(
        "#!/bin/sh\ntrap 'cat {conf} >> {seen}' HUP\necho $$ > {pid}\necho start >> {seen}\ncat {conf} >> {seen}\n\
         while :; do sleep 0.1; done\n",
        conf = path("door.conf"),
        pid = path("pid"),
    );
    fs::write(&script, text).unwrap();
    fs::set_permissions(&script, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    fs::write(path("door.in"), "listen {{end_point}}\n").unwrap();
    let address = floating_v4(53);
    let listener = |port: u16, reload: &str| {
        format!(
            "[[resource]]\nname = \"net\"\ntype = \"network\"\nsubnet = \"10.77.0.0/24\"\n[[group]]\n\
             name = \"scan\"\nservers = [\"kiki\"]\n[[group.resource]]\nname = \"scan-vip\"\ntype = \"scan_vip\"\n\
             address = \"{address}\"\nnetwork = \"net\"\n[[group.resource]]\nname = \"scan-door\"\n\
             type = \"scan_listener\"\nwait = false\nstart = \"{script}\"\nport = {port}\n\
             end_points_template = \"{}\"\nend_points_file = \"{}\"\n{reload}",
            path("door.in"),
            path("door.conf"),
        )
    };
    let file = dir.join("cluster.toml");
    let rest = fs::read_to_string(&file).unwrap();
    let reload = format!("end_points_reload = \"kill -HUP $(cat {})\"\n", path("pid"));
    fs::write(&file, format!("{rest}\n{}", listener(1521, &reload))).unwrap();
    let cluster = cluster.form().unwrap();
    // One group can run on one server only, so the cluster never reports full redundancy.
    cluster.await_servers().unwrap();
    let push = |text: String| {
        let file = path("next.toml");
        fs::write(&file, text).unwrap();
        let pushed = cluster.tasuki(0, &["config", "push", &file]).unwrap();
        let output = String::from_utf8_lossy(&[pushed.stdout, pushed.stderr].concat()).into_owned();
        (pushed.status.success(), output)
    };
    let await_seen = |wanted: &str| {
        let read = || fs::read_to_string(&seen).unwrap_or_default();
        let found = await_true(wanted, || Ok(read() == wanted));
        found.unwrap_or_else(|error| panic!("{error}: {}\n{}", read(), cluster.last_words(20)));
    };
    let end_point =
        |port: u16| format!("listen {address}:{port}\nlisten {}:{port}\n", Network::Public.address(0));
    let first = format!("start\n{}", end_point(1521));
    await_seen(&first);
    let (pushed, output) = push(format!("{rest}\n{}", listener(1522, &reload)));
    assert!(pushed, "{output}");
    await_seen(&format!("{first}{}", end_point(1522)));
    let (pushed, output) = push(format!("{rest}\n{}", listener(1523, "")));
    assert!(pushed, "{output}");
    await_seen(&format!("{first}{}start\n{}", end_point(1522), end_point(1523)));

    fs::write(path("door.in"), "listen {{host}}\n").unwrap();
    let (pushed, output) = push(format!("{rest}\n{}", listener(1524, "")));
    assert!(!pushed && output.contains("TSK-1345") && output.contains("`{{host}}`"), "{output}");
}

#[test]
fn an_address_that_was_pushed_during_a_maintenance_applies_after_a_restart_of_the_node() {
    if !possible() {
        return;
    }
    let cluster = Cluster::start(default()).unwrap();
    cluster.await_newest_level().unwrap();
    let (owner, _) = cluster.active_and_leader().unwrap();
    let (old, new) = (cluster.address(), IpAddr::from(floating_v4(7)));
    let succeeds = |args: &[&str]| Ok(cluster.tasuki((owner + 1) % 3, args)?.status.success());
    assert!(succeeds(&["group", "maintenance", GROUP]).unwrap());
    let quoted = |address: IpAddr| format!("\"{address}\"");
    cluster.push(owner, &cluster.config().replace(&quoted(old), &quoted(new))).unwrap();

    let node = cluster.node(owner).unwrap();
    node.signal(nix::sys::signal::Signal::SIGKILL).unwrap();
    await_true("a new node", || Ok(node.has_ended() && cluster.calls().status(&cluster.data(owner)).is_ok()))
        .unwrap();
    assert!(!has(&cluster, owner, new), "the push waits for the end of the maintenance");
    await_true("its end", || succeeds(&["--idempotent", "group", "maintenance", GROUP, "--end"])).unwrap();
    let only_new = || {
        let holders = |address| (0..3).filter(|server| has(&cluster, *server, address)).count();
        Ok((holders(old), holders(new)) == (0, 1))
    };
    await_true("the new address alone", only_new)
        .unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(20)));
}
