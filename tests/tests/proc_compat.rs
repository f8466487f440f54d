//! The compatibility commands on a live cluster: status, stop, start, move, suspend, and shutdown of one
//! server and of all.

use std::{
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use tasuki_system::process::stat;
use tasuki_tests::{
    hosts::await_true,
    process::{Server, Trio, succeeded, web},
};

/// A shell that finds the commands, on one server.
struct Shell<'a> {
    commands: &'a Path,
    server: &'a Server,
}

impl Shell<'_> {
    fn run(&self, line: &str) -> Output {
        let mut shell = Command::new("sh");
        shell.env("PATH", format!("{}:/usr/bin:/bin", self.commands.display()));
        shell.env("TASUKI_DATA", self.server.data()).stdin(Stdio::piped());
        let mut shell = shell.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        shell.stdin.take().unwrap().write_all(line.as_bytes()).unwrap();
        shell.wait_with_output().unwrap()
    }

    fn type_(&self, line: &str) -> String {
        succeeded(&self.run(line)).unwrap_or_else(|error| panic!("{line}: {error}"))
    }
}

fn has_ended(server: &Server) -> bool {
    server.guard().and_then(|guard| stat(guard.as_raw())).is_none_or(|guard| guard.ended)
}

#[test]
fn a_day_with_the_commands_that_operators_know() {
    let mut trio = Trio::new().unwrap();
    let config = trio.subnet.config("ml-cluster", &web(trio.subnet).unwrap());
    trio.found_all(&config).unwrap();
    let commands: PathBuf = trio.folder().join("bin");
    let made = trio.servers[0].tasuki(&["faces", "install", commands.to_str().unwrap()]).unwrap();
    assert!(succeeded(&made).unwrap().contains("clpstat, clpcl"));
    let on = |trio: &Trio, at: usize, line: &str| {
        Shell { commands: &commands, server: &trio.servers[at] }.type_(line)
    };
    let here = |line: &str| on(&trio, 0, line);

    let status = here("clpstat");
    for line in ["  Cluster : ml-cluster", "   *kiki ............: Online", "    lala ............: Online"] {
        assert!(status.lines().any(|one| one == line), "{line:?} is not in {status}");
    }
    let home = here("clpgrp -n demo");
    let current = format!("      current        : {}", home.trim());
    assert!(status.contains(&current), "{status}");

    assert_eq!(here("clpgrp -t demo"), "Command succeeded.\n");
    assert_eq!(here("clpgrp -n demo"), "None\n");
    here("clpgrp -s demo");
    here("clpgrp -m demo -a lala");
    assert_eq!(here("clpgrp -n demo"), "lala\n");
    assert!(here("clpstat -g").contains("o"));

    here("clpcl --suspend");
    assert!(here("clpstat").contains("   *kiki ............: Suspend"));
    here("clpcl --resume");

    // Stop the whole cluster from one server, and start it from another.
    here("clpcl -t -a");
    let off = here("clpstat -s");
    assert!(off.contains("   *kiki ............: Offline") && off.contains("current        : None"), "{off}");
    on(&trio, 1, "clpcl -s -a");
    trio.await_whole().unwrap();

    let lines = here("crsctl check cluster -all");
    assert_eq!(lines.matches("CRS-4537: Cluster Ready Services is online").count(), 3, "{lines}");
    assert!(here("crsctl status resource -t").contains("Cluster Resources"));
    assert!(
        here("crsctl stat res -init -t | grep -A1 tasuki.crs").contains("1        ONLINE  ONLINE       kiki")
    );
    assert_eq!(here("olsnodes -s"), "kiki\tActive\nlala\tActive\nmimi\tActive\n");
    assert!(here("crsctl get css misscount").trim().parse::<u32>().unwrap() > 0);

    // These guards are configured not to power their machines off.
    let server = here("clpgrp -n demo");
    let at = trio.servers.iter().position(|one| one.name() == server.trim()).unwrap();
    on(&trio, at, "clpdown -r");
    assert!(has_ended(&trio.servers[at]));
    let other = (at + 1) % 3;
    await_true("its group is on another server", || {
        let now = on(&trio, other, "clpgrp -n demo");
        Ok(now != server && now != "None\n")
    })
    .unwrap();
    assert!(on(&trio, other, "clpstat").contains(&format!("    {} ............: Offline", server.trim())));

    on(&trio, other, "clpstdn");
    await_true("all servers have left", || Ok(trio.servers.iter().all(has_ended))).unwrap();
    let late = Shell { commands: &commands, server: &trio.servers[other] }.run("crsctl check crs");
    assert!(String::from_utf8_lossy(&late.stdout).starts_with("CRS-4639:") && !late.status.success());
    let logs = trio.servers.iter().map(Server::log).collect::<String>();
    assert!(logs.contains("the machine is left as it is"), "nobody was told to power off");
}
