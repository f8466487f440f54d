//! Runs the commands of `docs/tutorials/postgres-mirror.md` verbatim on three fresh systemd machines, each command on
//! the machines that its comment names. Only the ports that the page lists are open.

use std::{
    fmt::Write as _,
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use tasuki_tests::{
    hosts::program,
    network::Machine,
    systemd_container::{SystemdContainer, debian},
    tutorial::Page,
};

const TUTORIAL: &str = "tutorials/postgres-mirror.md";

/// The packages that the page installs. They are preinstalled because there is no network.
const PACKAGES: [&str; 3] = ["postgresql", "e2fsprogs", "ca-certificates"];

/// The page's machines, with the last octet of their public and interconnect addresses.
const MACHINES: [(&str, u8, Option<u8>); 3] =
    [("kiki", 85, Some(1)), ("lala", 86, Some(2)), ("ruru", 10, None)];

/// A timeout that allows for a busy host.
const LIMIT: Duration = Duration::from_secs(300);

/// Shell commands, and the machines that they run on.
#[derive(Clone, Debug)]
struct Typed {
    on: Vec<&'static str>,
    lines: String,
}

/// The commands of the first `count` shell blocks of a section.
fn commands(page: &Page, heading: &str, count: usize) -> Vec<Typed> {
    let mut all: Vec<Typed> = Vec::new();
    for block in (0..count).map(|index| page.nth_block(heading, "sh", index)) {
        for line in block.lines() {
            match line.strip_prefix("# ") {
                Some(names) => {
                    let known = ["kiki", "lala", "ruru", "a client"];
                    let one = |name: &str| known.into_iter().find(|known| *known == name);
                    let on =
                        names.split(", ").map(|name| one(name).unwrap_or_else(|| panic!("on which: {line}")));
                    all.push(Typed { on: on.collect(), lines: String::new() });
                }
                None => writeln!(all.last_mut().expect("a block says first where").lines, "{line}").unwrap(),
            }
        }
    }
    all
}

/// A firewall that admits only the ports in the page's table.
fn firewall(of: &str) -> String {
    let text =
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(TUTORIAL)).unwrap();
    let (_, table) = text.split_once("| from | to | ports |\n|---|---|---|\n").unwrap();
    let mut rules = String::new();
    for row in table.lines().take_while(|line| line.starts_with('|')) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [from, to, ports] = cells[..] else { panic!("{row}") };
        if !to.split(", ").any(|to| to == of) {
            continue;
        }
        let from: Vec<String> = MACHINES
            .iter()
            .filter(|(name, ..)| from.split(", ").any(|from| from == *name))
            .flat_map(|(_, public, interconnect)| {
                let interconnect = interconnect.map(|last| format!("192.168.0.{last}"));
                [Some(format!("10.1.0.{public}")), interconnect].into_iter().flatten()
            })
            .collect();
        let from =
            if from.is_empty() { String::new() } else { format!("ip saddr {{ {} }} ", from.join(", ")) };
        for port in ports.split(", ") {
            let (port, protocol) = port.split_once('/').unwrap();
            writeln!(rules, "{from}{protocol} dport {port} accept").unwrap();
        }
    }
    assert!(!rules.is_empty(), "nothing is let in by {of}");
    format!(
        "table inet page {{ chain input {{ type filter hook input priority 0; policy drop;\n\
         iif lo accept\nct state established,related accept\n{rules}}}\n}}\n"
    )
}

/// A disk partition that the page mentions.
struct Partition {
    device: PathBuf,
}

impl Partition {
    fn make(file: &Path, mebibytes: u64) -> Result<Self, String> {
        File::create(file)
            .and_then(|made| made.set_len(mebibytes << 20))
            .map_err(|error| error.to_string())?;
        let made = Command::new("losetup").args(["--find", "--show"]).arg(file).output();
        let made = made.map_err(|error| format!("losetup: {error}"))?;
        match made.status.success() {
            true => Ok(Self { device: String::from_utf8_lossy(&made.stdout).trim().into() }),
            false => Err(format!("no loop device: {}", String::from_utf8_lossy(&made.stderr).trim())),
        }
    }
}

impl Drop for Partition {
    fn drop(&mut self) {
        let _it_goes_with_who_still_has_it =
            Command::new("losetup").arg("--detach").arg(&self.device).status();
    }
}

/// The package that the page installs.
fn package(dir: &Path) -> PathBuf {
    let made = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/debian/build.sh"))
        .arg("--program")
        .arg(program().unwrap())
        .args(["--fast", "--to"])
        .arg(dir)
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    String::from_utf8(made.stdout).unwrap().trim().into()
}

/// The page's machines in their initial state, and the router to the clients.
struct Testbed {
    machines: Vec<Option<SystemdContainer>>,
    router: Machine,
    root: PathBuf,
    /// The line that the page expects of `tasuki cluster status` in the end.
    final_status: String,
    _disks: Vec<Partition>,
    _dir: tempfile::TempDir,
}

impl Testbed {
    fn set(page: &Page) -> Result<Self, String> {
        for (tool, there) in [("dpkg-deb", "--version"), ("nft", "-v"), ("ip", "-V"), ("losetup", "-V")] {
            Command::new(tool).arg(there).output().map_err(|_| format!("there is no {tool}"))?;
        }
        for device in ["/dev/fuse", "/dev/loop-control"] {
            File::open(device).map_err(|error| format!("{device}: {error}"))?;
        }
        let target = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let root = debian(target, "example-root", &PACKAGES)?;
        let dir = tempfile::tempdir_in(target).unwrap();
        let router = Machine::switch_on(None).map_err(|error| error.to_string())?;
        let switches = "link add public type bridge mcast_snooping 0\nlink add cable type bridge mcast_snooping 0\n\
                        link set public up\nlink set cable up\naddress add 10.1.0.1/24 dev public\n";
        router.ip(switches).map_err(|error| error.to_string())?;
        let package = package(dir.path());
        let package_path = format!("root/{}", package.file_name().unwrap().display());
        let mut disks = Vec::new();
        let mut machines = Vec::new();
        for (name, public, interconnect) in MACHINES {
            let own = dir.path().join(name);
            fs::create_dir(&own).unwrap();
            let mut files = vec![(package_path.as_str(), package.clone())];
            if interconnect.is_some() {
                files.push(("dev/fuse", PathBuf::from("/dev/fuse")));
                files.push(("dev/loop-control", "/dev/loop-control".into()));
                for (partition, mebibytes) in [("dev/sdb1", 20), ("dev/sdb2", 500)] {
                    let disk = Partition::make(&own.join(partition.replace('/', ".")), mebibytes)?;
                    files.push((partition, disk.device.clone()));
                    disks.push(disk);
                }
            }
            let files: Vec<_> = files.iter().map(|(inside, here)| (*inside, here.as_path())).collect();
            let machine = SystemdContainer::boot(&root, &own, name, &files)?;
            let mut plugged = vec![("public", format!("10.1.0.{public}"))];
            plugged.extend(interconnect.map(|last| ("cable", format!("192.168.0.{last}"))));
            for (network, address) in plugged {
                let port = format!("{name}-{network}");
                machine.cable(network, &address, &port, router.init());
                router.ip(&format!("link set {port} master {network} up\n")).unwrap();
            }
            machine.on_network("nft -f -", &firewall(name));
            machines.push(Some(machine));
        }
        let final_status = page.block("## 3. ", "text").trim_end().to_owned();
        Ok(Self { machines, router, root, final_status, _disks: disks, _dir: dir })
    }

    fn on(&self, name: &str) -> &SystemdContainer {
        let at = MACHINES.iter().position(|(known, ..)| *known == name).unwrap();
        self.machines[at].as_ref().expect("it is switched on")
    }

    /// Runs the commands and returns their output.
    fn typed(&self, typed: &Typed, answers: &str) -> String {
        let mut printed = String::new();
        for name in &typed.on {
            let lines = format!("set -ex; cd /root\n{}", typed.lines);
            let output = self.on(name).typed(&lines, answers);
            let output = output.unwrap_or_else(|error| panic!("{name}: {}\n{error}", typed.lines));
            println!("{name}: {}\n{output}", typed.lines);
            printed.push_str(&output);
            printed.push('\n');
        }
        printed
    }

    /// Runs a query, connecting as the page describes.
    fn asks(&self, connect: &str, question: &str) -> Result<String, String> {
        let mut command = self.router.command("chroot");
        command.arg(&self.root).args(["env", "PGPASSWORD=secret", "sh", "-c"]);
        let asked = command.arg(format!("{} -Atqc \"$0\"", connect.trim())).arg(question).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if asked.status.success() { Ok(text(&asked.stdout)) } else { Err(text(&asked.stderr)) }
    }

    /// Runs the operations chapter of CLUSTERPRO's guide, and ends in the initial state.
    fn operated_as_ever(&self) {
        let typed = |line: &str| {
            let output = self.on("kiki").sh(&format!("PATH=$PATH:/usr/lib/tasuki/faces\n{line}"));
            output.unwrap_or_else(|error| panic!("{line}: {error}"))
        };
        // Ignore column widths and trailing comments.
        let prints = |line: &str, wanted: &str| {
            let normalize =
                |line: &str| line.replace('.', "").split_whitespace().collect::<Vec<_>>().join(" ");
            typed(line).lines().any(|line| normalize(line).starts_with(wanted))
        };
        let here = || prints("clpstat", "current : kiki") && prints("clpstat", "db : Online");
        let until = |what: &str, is: &dyn Fn() -> bool| self.on("kiki").within(LIMIT, what, is);
        for wanted in [
            "Cluster : shop",
            "*kiki : Online",
            "lala : Online",
            "lanhb1 : Normal LAN Heartbeat",
            "db : Online",
            "db-ip : Online",
            "db-disk : Online",
            "db-postgres : Online",
            "db-check : Online",
            "mdw1 : Normal",
            "mdnw1 : Normal",
            "db-watch : Normal",
            "ping_to_gw : Normal",
        ] {
            until(wanted, &|| prints("clpstat", wanted));
        }
        println!("{}", ["-s", "-g", "-m", "-n", "-i"].map(|what| typed(&format!("clpstat {what}"))).concat());
        typed("clpgrp -m db");
        assert_eq!(typed("clpgrp -n db").trim(), "lala");
        typed("clpgrp -m db -a kiki");
        typed("clpgrp -t db");
        assert!(prints("clpstat", "db : Offline"));
        typed("clpgrp -s db");
        until("the group is where it was", &here);
        typed("clpcl --suspend");
        assert!(prints("clpstat", "*kiki : Suspend"));
        typed("clpcl --resume");
        typed("clpcl -t -a");
        assert!(prints("clpstat", "db : Offline") && prints("clpstat", "lala : Offline"));
        typed("clpcl -s -a");
        until("all is where it was", &here);
        self.on("kiki").within(LIMIT, "either could have it", || self.is_whole("kiki"));
    }

    /// Whether the status matches the page's final state.
    fn is_whole(&self, on: &str) -> bool {
        let status = self.on(on).sh("tasuki cluster status");
        status.is_ok_and(|status| status.lines().any(|line| line.trim_end() == self.final_status))
    }
}

#[test]
fn following_the_page_gives_a_database_that_outlives_its_server() {
    let page = Page::read(TUTORIAL);
    let mut stage = match Testbed::set(&page) {
        Ok(stage) => stage,
        Err(why) => {
            println!("skipped, because {why}");
            return;
        }
    };
    for typed in commands(&page, "## 1. ", 2) {
        stage.typed(&typed, "y\n");
    }
    for typed in commands(&page, "## 2. ", 1) {
        // Omit the serial line, as the page's file suggests, and allow for a busy host.
        let mut typed = typed;
        let own = r#"sed -i -e '/^\[\[heartbeat\]\]/{N;/"com"/{N;d}}' -e 's/^detect = .*/detect = "5s"/' /etc/tasuki/cluster.toml"#;
        typed.lines = typed.lines.replace("\ntasuki config check", &format!("\n{own}\ntasuki config check"));
        assert!(typed.lines.contains(own), "{typed:?}");
        stage.typed(&typed, "");
    }
    let mut printed = String::new();
    for mut typed in commands(&page, "## 3. ", 1) {
        if let Some((before, _)) = typed.lines.split_once("tasuki1.…") {
            // The printed command, which matches the page except for the secret.
            let command = before.lines().last().unwrap().to_owned();
            let whole = printed.lines().find_map(|line| Some(&line[line.find(&command)?..]));
            let whole = whole.unwrap_or_else(|| panic!("{command} was not printed: {printed}")).to_owned();
            typed.lines = typed.lines.replace(&format!("{command}tasuki1.…"), &whole);
        }
        printed.push_str(&stage.typed(&typed, ""));
    }
    stage.on("kiki").within(LIMIT, "the cluster is whole", || stage.is_whole("kiki"));

    let mut client = String::new();
    for typed in commands(&page, "## 4. ", 1) {
        match typed.on[..] {
            ["a client"] => client = typed.lines,
            _ => drop(stage.typed(&typed, "secret\nsecret\n")),
        }
    }
    stage.asks(&client, "CREATE TABLE orders AS SELECT 7 AS number").unwrap();
    stage.operated_as_ever();

    // A minor upgrade, which leaves the group on lala. Then a major one, simulated with the installed
    // version.
    let operations = Page::read("operate/postgres-mirror.md").replace("/postgresql/18/", "/postgresql/15/");
    for typed in commands(&operations, "## Upgrade PostgreSQL", 2) {
        stage.typed(&typed, "");
    }
    let is_served =
        |stage: &Testbed| stage.asks(&client, "SELECT number FROM orders").is_ok_and(|number| number == "7");
    stage.on("kiki").within(LIMIT, "a database that was stopped is started again", || is_served(&stage));
    stage.on("kiki").within(LIMIT, "either could have it", || stage.is_whole("kiki"));
    let has_it = |name: &&str| stage.on(name).is("mountpoint -q /database");
    let [on, other] = if has_it(&"lala") { ["lala", "kiki"] } else { ["kiki", "lala"] };
    assert!(has_it(&on) && !has_it(&other));

    // A full disk is reported, and nothing moves.
    stage
        .on(on)
        .sh("fallocate -l $(($(df -m --output=avail /database | tail -n 1) * 9 / 10))M /database/dump")
        .unwrap();
    let warned = || stage.on(on).is("tasuki check | grep '^WARNING: monitor db-space is Error'");
    stage.on(on).within(LIMIT, "there is a warning", warned);
    assert!(has_it(&on) && is_served(&stage));

    // Cut the power.
    let at = MACHINES.iter().position(|(name, ..)| *name == on).unwrap();
    drop(stage.machines[at].take());
    stage.on(other).within(LIMIT, "the client is served again", || is_served(&stage));
}
