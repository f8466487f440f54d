//! Monitors of a server's own link, file and address, and combinations of them.

use std::{
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    time::{SystemTime, UNIX_EPOCH},
};

use tasuki_proto::v1::MonitorState;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, GROUP, SERVERS, await_some, await_true, program},
    network::{Lab, Network},
};

/// Waits until each server reports its expected monitor state; returns the last server's detail.
fn await_states(cluster: &Cluster, monitor: &str, wanted: [MonitorState; 3]) -> String {
    let mut seen = String::new();
    let detail = await_some(monitor, || {
        let status = cluster.status().ok();
        let found = status.and_then(|status| status.monitors.into_iter().find(|one| one.name == monitor));
        let servers = found.map(|monitor| monitor.servers).unwrap_or_default();
        seen = format!("{servers:?}");
        let states: Vec<MonitorState> = servers.iter().map(|server| server.state()).collect();
        Ok(servers.into_iter().next_back().filter(|_| states == wanted).map(|server| server.detail))
    });
    detail.unwrap_or_else(|error| panic!("{error}: {seen}\n{}", cluster.last_words(20)))
}

#[test]
fn a_server_finds_what_it_has_lost_and_the_others_do_not() {
    use MonitorState::{Error, Normal, Unused};
    if let Some(why) = Lab::impossible() {
        return println!("skipped, because {why}");
    }
    let cluster = Cluster::prepare(ClusterOptions::new().unwrap()).unwrap();
    let dir = cluster.lab().folder();
    let file = dir.join("file");
    fs::write(&file, vec![7; 1 << 16]).unwrap();
    let file = file.to_str().unwrap();
    let mut config = OpenOptions::new().append(true).open(dir.join("cluster.toml")).unwrap();
    for (name, settings) in [
        ("link", "type = \"nic\"\ndevice = \"public\"".to_owned()),
        ("files", format!("type = \"disk\"\ndevice = \"{file}\"")),
        ("home", "type = \"floating_ip\"\ntarget = \"address\"".to_owned()),
        ("both", "type = \"multi\"\nmonitors = [\"link\", \"files\"]".to_owned()),
    ] {
        let recovery = format!("recovery = {{ target = \"{GROUP}\", failovers = 0 }}");
        writeln!(config, "[[monitor]]\nname = \"{name}\"\n{settings}\ninterval = \"200ms\"\n{recovery}\n")
            .unwrap();
    }
    let cluster = cluster.form().unwrap();
    cluster.await_whole().unwrap();
    for monitor in ["link", "files", "both"] {
        await_states(&cluster, monitor, [Normal; 3]);
    }
    // The faults hit the last server, so that the group stays.
    let (active, _) = cluster.active_and_leader().unwrap();
    assert!(active < 2, "the group is at home");
    let mut home = [Unused; 3];
    home[active] = Normal;
    await_states(&cluster, "home", home);

    cluster.lab().cut(2, &[Network::Public]).unwrap();
    let detail = await_states(&cluster, "link", [Normal, Normal, Error]);
    assert!(detail.starts_with("interface public has no carrier"), "{detail}");
    await_states(&cluster, "both", [Normal; 3]);
    fs::remove_file(file).unwrap();
    let detail = await_states(&cluster, "files", [Error; 3]);
    assert!(detail.starts_with(&format!("reading {file}: No such file")), "{detail}");
    let detail = await_states(&cluster, "both", [Normal, Normal, Error]);
    assert!(detail.starts_with("2 of 2 have failed: link: interface public"), "{detail}");

    cluster.lab().heal(2, &[Network::Public]).unwrap();
    await_states(&cluster, "link", [Normal; 3]);
    await_states(&cluster, "both", [Normal; 3]);
    let groups = cluster.status().unwrap().groups;
    let group = groups.into_iter().find(|group| group.name == GROUP).unwrap();
    assert_eq!(group.server, SERVERS[active], "nothing was to follow");
}

/// The monitor's interval is an hour, so any earlier reaction comes from a kernel notification.
#[test]
fn a_lost_carrier_is_acted_on_when_the_kernel_reports_it() {
    const ROUNDS: usize = 9;
    if let Some(why) = Lab::impossible() {
        return println!("skipped, because {why}");
    }
    let cluster = Cluster::prepare(ClusterOptions::new().unwrap()).unwrap();
    // A link that carries nothing else.
    let ip = |line: &str| cluster.lab().with_machine(0, |machine| machine.ip(line)).unwrap().unwrap();
    ip("link add cable type veth peer name socket\nlink set cable up\nlink set socket up\n");
    let dir = cluster.lab().folder().to_owned();
    let (script, notes, hold) = (dir.join("note"), dir.join("notes"), dir.join("hold"));
    let text = format!(
        "#!/bin/sh\necho $1 >> {}\nwhile [ $1 = start ] && [ -e {} ]; do sleep 0.02; done\n",
        notes.display(),
        hold.display()
    );
    fs::write(&script, text).unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let mut config = OpenOptions::new().append(true).open(dir.join("cluster.toml")).unwrap();
    let script = script.display();
    writeln!(
        config,
        "[[group]]\nname = \"noted\"\nservers = [\"kiki\"]\n[[group.resource]]\nname = \"note\"\ntype = \"exec\"\n\
         start = \"{script} start\"\nstop = \"{script} stop\"\n[[monitor]]\nname = \"cable\"\ntype = \"nic\"\n\
         device = \"cable\"\nservers = [\"kiki\"]\ninterval = \"1h\"\n\
         recovery = {{ target = \"note\", restarts = 1000, failovers = 0 }}"
    )
    .unwrap();
    let cluster = cluster.form().unwrap();
    // One group can run on one server only, so the cluster never reports full redundancy.
    cluster.await_servers().unwrap();
    let noted = |wanted: &str| {
        let notes = fs::read_to_string(&notes).unwrap_or_default();
        notes.lines().filter(|line| *line == wanted).count()
    };
    let await_monitor = |state: MonitorState| {
        await_some("the monitor", || {
            let monitors = cluster.status().map(|status| status.monitors).unwrap_or_default();
            let found = monitors.into_iter().find(|one| one.name == "cable");
            Ok(found.filter(|one| one.servers.iter().any(|server| server.state() == state)))
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(20)));
    };
    let link = |state: &str| {
        cluster
            .lab()
            .with_machine(0, |machine| machine.ip(&format!("link set socket {state}\n")))
            .unwrap()
            .unwrap();
    };
    let events = dir.join("events");
    let mut watching = cluster.lab().command(0, program().unwrap()).unwrap();
    watching.arg("--data").arg(cluster.data(0)).args(["event", "watch", "--json"]);
    let mut watching = watching.stdout(fs::File::create(&events).unwrap()).spawn().unwrap();
    // Measure until the stop is requested; its duration depends on the program.
    let acted = |since: u128| {
        let events = fs::read_to_string(&events).unwrap_or_default();
        let stops =
            events.lines().filter(|line| line.contains("resource-stopping") && line.contains("group/noted"));
        let at = |line: &str| line.split_once("\"at\":")?.1.split_once(',')?.0.parse::<u128>().ok();
        stops.filter_map(at).find(|at| *at >= since)
    };
    // Repeat until a round's events are received.
    let mut took = Vec::new();
    for round in 1.. {
        await_monitor(MonitorState::Normal);
        await_true("its start", || Ok(noted("start") == round)).unwrap();
        let heard = events.metadata().unwrap().len() > 0;
        let began = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
        link("down");
        await_true("its end", || Ok(noted("stop") == round)).unwrap();
        if heard {
            let at = await_some("its stop", || Ok(acted(began)));
            took.push(at.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(20))) - began);
        }
        await_monitor(MonitorState::Error);
        link("up");
        if took.len() == ROUNDS {
            break;
        }
    }
    watching.kill().unwrap();
    watching.wait().unwrap();

    // A loss during the program's start is handled once it has started.
    await_monitor(MonitorState::Normal);
    let stops = noted("stop");
    await_true("its start", || Ok(noted("start") == stops + 1)).unwrap();
    fs::write(&hold, "").unwrap();
    link("down");
    await_true("its next start", || Ok(noted("start") == stops + 2)).unwrap();
    link("up");
    await_monitor(MonitorState::Normal);
    link("down");
    await_monitor(MonitorState::Error);
    assert_eq!(noted("stop"), stops + 1, "a start is not interrupted");
    fs::remove_file(&hold).unwrap();
    await_true("its end", || Ok(noted("stop") == stops + 2)).unwrap();

    took.sort_unstable();
    println!(
        "from the loss of a carrier to the stop of what needs it: {took:?} ms, median {}",
        took[ROUNDS / 2]
    );
}
