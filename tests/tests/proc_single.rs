//! `tasuki single`: one server keeps a program running, is unreachable from outside, and later founds a
//! cluster without interrupting the program.

use std::fs;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use tasuki_tests::{
    hosts::{await_some, await_true},
    process::{Server, Trio, succeeded},
};

fn must(server: &Server, args: &[&str]) -> String {
    let stdout = succeeded(&server.tasuki(args).unwrap());
    stdout.unwrap_or_else(|error| panic!("tasuki {}: {error}", args.join(" ")))
}

/// Where the processes of a server listen, as the kernel lists it.
fn listens_at(server: &Server, port: u16) -> Vec<String> {
    let node = server.node().unwrap();
    let list = fs::read_to_string(format!("/proc/{node}/net/tcp")).unwrap();
    let port = format!(":{port:04X}");
    let listening = list.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let ours = listening.filter(|fields| fields.get(3) == Some(&"0A") && fields[1].ends_with(&port));
    ours.map(|fields| fields[1].to_owned()).collect()
}

#[test]
fn a_single_server_becomes_the_first_of_a_cluster_while_its_program_runs() {
    let mut trio = Trio::new().unwrap();
    let port = trio.subnet.localhost_port().unwrap();
    let pids = trio.folder().join("pids");
    let file = trio.file(
        "services.toml",
        &format!(
            "[cluster]\nname = \"shop\"\nport = {port}\nheartbeat_port = {}\ndetect = \"3s\"\n\n\
             [[group]]\nname = \"app\"\n\n[[group.resource]]\nname = \"sleeper\"\ntype = \"exec\"\nwait = false\n\
             start = [\"sh\", \"-c\", \"echo $$ >> {}; exec sleep 3600\"]\n",
            port + 1,
            pids.display()
        ),
    );
    must(&trio.servers[0], &["single", "init", &file.unwrap(), "--server", "kiki"]);
    trio.servers[0].start().unwrap();
    let started = |times: usize| {
        await_some("the program", || {
            let text = fs::read_to_string(&pids).unwrap_or_default();
            Ok(text.lines().nth(times - 1).and_then(|pid| pid.parse().ok()).map(Pid::from_raw))
        })
        .unwrap()
    };
    let first = started(1);
    assert_eq!(
        listens_at(&trio.servers[0], port),
        [format!("0100007F:{port:04X}")],
        "nobody outside comes here"
    );

    kill(first, Signal::SIGKILL).unwrap();
    let again = started(2);
    let online = |server: &Server| {
        let output = server.tasuki(&["--json", "group", "status", "app"])?;
        let group: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let group = group.as_array().map_or(&group, |all| &all[0]).clone();
        Ok(output.status.success() && group["state"] == "online")
    };
    await_true("the group online again", || online(&trio.servers[0])).unwrap();

    let on = |server: usize| {
        let public = trio.subnet.address(server);
        let interconnect = public.to_string().replacen(".2.", ".1.", 1);
        (format!("public={public}"), format!("interconnect={interconnect}"))
    };
    let (public, interconnect) = on(0);
    let (public, interconnect) = (format!("{public}/24"), format!("{interconnect}/24"));
    let opened = must(&trio.servers[0], &["single", "open", "--at", &public, "--at", &interconnect]);
    println!("{opened}");
    let (public, interconnect) = on(1);
    let added = must(&trio.servers[0], &["server", "add", "lala", "--at", &public, "--at", &interconnect]);
    let token = added.lines().find(|line| line.starts_with("tasuki1.")).unwrap().trim().to_owned();
    let member = format!("{}:{port}", trio.subnet.address(0));
    must(&trio.servers[1], &["cluster", "join", &member, "--token", &token, "--server", "lala"]);
    trio.servers[1].start().unwrap();
    await_true("lala up", || {
        let output = trio.servers[1].tasuki(&["--json", "server", "list"])?;
        let servers: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let up = |name: &str| {
            servers
                .as_array()
                .is_some_and(|all| all.iter().any(|one| one["name"] == name && one["state"] == "up"))
        };
        Ok(up("kiki") && up("lala"))
    })
    .unwrap();
    assert!(online(&trio.servers[1]).unwrap());
    assert_eq!(fs::read_to_string(&pids).unwrap().lines().count(), 2, "nothing was started again");
    kill(again, None).expect("the program of before runs on");
}
