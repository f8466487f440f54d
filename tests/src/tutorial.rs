//! Types the commands of a page of the manual on fresh machines with systemd, which share this host's packages
//! (`tests/systemd/host-root.sh`).

mod drive;
pub mod page;

use std::{
    cell::RefCell,
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

pub use self::page::Page;
use self::{drive::Drive, page::Step};
use crate::{
    hosts::program,
    network::{Lab, Machine},
    systemd_container::SystemdContainer,
};

/// The name of the machine outside the cluster, in a page's comments.
const CLIENT: &str = "a client";
/// How a page abbreviates a join token.
const TOKEN: &str = "tasuki1.…";
/// The timeout for one step, which allows for a busy host.
const STEP_SECONDS: u32 = 120;
/// Stands in for `tasuki check` in a wait. After a stall of the host, the warning about jitter lasts for longer than a
/// step may take, so it passes if it is the only one.
pub const HEALTHY: &str =
    "{ tasuki check || tasuki check | grep -qx 'WARNING: [^;]*;[^;]*(TSK-1790)[^;]*'; }";

/// A machine, with the last octets of its addresses in 10.1.0.0/24 and 192.168.0.0/24.
#[derive(Clone, Copy, Debug)]
pub struct Host {
    pub name: &'static str,
    pub public: u8,
    pub interconnect: Option<u8>,
}

impl Host {
    /// The network, address and switch port of each of its links.
    #[must_use]
    pub fn cables(self) -> Vec<(&'static str, String, String)> {
        let last = self.public;
        let public = ("public", format!("10.1.0.{last}"), format!("p{last}"));
        let interconnect =
            self.interconnect.map(|last| ("interconnect", format!("192.168.0.{last}"), format!("i{last}")));
        [public].into_iter().chain(interconnect).collect()
    }
}

/// A program or device of this host that a machine has under another path.
#[derive(Clone, Debug)]
pub struct Provided {
    pub machine: &'static str,
    /// The path in the machine, without the leading slash.
    pub inside: String,
    pub outside: PathBuf,
}

#[derive(Debug)]
struct AttachedDrive {
    machine: &'static str,
    inside: String,
    bytes: u64,
    drive: Drive,
}

pub const THREE_SERVERS: [Host; 3] = [
    Host { name: "kiki", public: 85, interconnect: Some(1) },
    Host { name: "lala", public: 86, interconnect: Some(2) },
    Host { name: "momo", public: 87, interconnect: Some(3) },
];

pub const PAIR_AND_WITNESS: [Host; 3] = [
    Host { name: "kiki", public: 85, interconnect: Some(1) },
    Host { name: "lala", public: 86, interconnect: Some(2) },
    Host { name: "ruru", public: 10, interconnect: None },
];

/// The machines of a page on two switches, and a client at 10.1.0.1.
#[derive(Debug)]
pub struct Site {
    // Field order is drop order: machines first, the directory last.
    machines: Vec<(Host, Option<SystemdContainer>)>,
    client: Machine,
    provided: Vec<Provided>,
    drives: Vec<AttachedDrive>,
    /// Everything that typed commands have printed.
    printed: RefCell<String>,
    dir: tempfile::TempDir,
}

impl Site {
    /// Boots the machines, each with a copy of these paths of the host. The error says why this host cannot.
    pub fn boot(hosts: &[Host], copied: &[&str]) -> Result<Self, String> {
        Self::boot_with(hosts, copied, Vec::new())
    }

    /// Like `boot`, with further programs and devices. A provided `usr/bin/tasuki` replaces the one of this build.
    pub fn boot_with(hosts: &[Host], copied: &[&str], provided: Vec<Provided>) -> Result<Self, String> {
        if let Some(why) = Lab::impossible() {
            return Err(why);
        }
        if let Some(path) =
            ["/lib/systemd/systemd"].iter().chain(copied).find(|path| !Path::new(path).exists())
        {
            return Err(format!("{path} is missing"));
        }
        let dir =
            tempfile::Builder::new().prefix("tasuki-site-").tempdir().map_err(|error| error.to_string())?;
        let mut make = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("systemd/host-root.sh"));
        let made = run(make.arg(dir.path().join("root")).args(copied));
        assert!(made.is_ok(), "{made:?}");
        let client = Machine::switch_on(None).map_err(|error| error.to_string())?;
        let switches = "link add public type bridge mcast_snooping 0\nlink set public up\n\
                        link add interconnect type bridge mcast_snooping 0\nlink set interconnect up\n\
                        address add 10.1.0.1/24 dev public\n";
        client.ip(switches).map_err(|error| error.to_string())?;
        // A bridge would take the address of a port, and change it when that machine is powered off.
        client.ip("link set public address 02:00:0a:01:00:01\n").map_err(|error| error.to_string())?;
        let machines = thread::scope(|scope| {
            let (dir, client, provided) = (dir.path(), &client, &provided);
            let booting: Vec<_> = hosts
                .iter()
                .map(|host| (*host, scope.spawn(move || boot(dir, client, *host, provided))))
                .collect();
            let booted = booting.into_iter().map(|(host, thread)| {
                let machine = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                machine.map(|machine| (host, Some(machine)))
            });
            booted.collect::<Result<Vec<_>, String>>()
        })?;
        Ok(Self { machines, client, provided, drives: Vec::new(), printed: RefCell::default(), dir })
    }

    /// Like `boot`. Each machine with an interconnect can mirror, and has blank `drives` such as `dev/sdb`.
    pub fn boot_with_drives(
        hosts: &[Host],
        copied: &[&str],
        drives: &[&str],
        bytes: u64,
    ) -> Result<Self, String> {
        const DEVICES: [&str; 2] = ["dev/fuse", "dev/loop-control"];
        if let Some(why) = Lab::impossible() {
            return Err(why);
        }
        if let Some(missing) = DEVICES.iter().find(|name| !Path::new("/").join(name).exists()) {
            return Err(format!("/{missing} is missing"));
        }
        let (mut provided, mut attached) = (Vec::new(), Vec::new());
        for machine in hosts.iter().filter(|host| host.interconnect.is_some()).map(|host| host.name) {
            let mut provide =
                |inside: &str, outside| provided.push(Provided { machine, inside: inside.into(), outside });
            for name in DEVICES {
                provide(name, Path::new("/").join(name));
            }
            for name in drives {
                let drive = Drive::new(bytes).map_err(|error| format!("there is no loop device: {error}"))?;
                provide(name, drive.device.clone());
                attached.push(AttachedDrive { machine, inside: (*name).to_owned(), bytes, drive });
            }
        }
        let mut site = Self::boot_with(hosts, copied, provided)?;
        site.drives = attached;
        Ok(site)
    }

    /// Provides a file from the machine's next boot on.
    pub fn provide(&mut self, file: Provided) {
        self.provided.retain(|old| (old.machine, &old.inside) != (file.machine, &file.inside));
        self.provided.push(file);
    }

    /// Panics if the machine is off.
    #[must_use]
    pub fn on(&self, name: &str) -> &SystemdContainer {
        self.machines[self.position(name)].1.as_ref().unwrap_or_else(|| panic!("{name} is off"))
    }

    #[must_use]
    pub fn client(&self) -> &Machine {
        &self.client
    }

    /// Runs a shell script on the client, which has the host's files. The error contains its output.
    pub fn on_client(&self, lines: &str) -> Result<String, String> {
        let mut command = self.client.command("env");
        command.args(["-i", "-C"]).arg(self.dir.path()).arg("PATH=/usr/sbin:/usr/bin:/sbin:/bin");
        run(command.args(["sh", "-c", lines]))
    }

    /// Runs the shell blocks of a section, and returns their output. Panics if a command fails.
    pub fn type_section(&self, page: &Page, heading: &str) -> String {
        let printed = self.try_section(page, heading).unwrap_or_else(|error| panic!("{error}"));
        println!("{heading}\n{printed}");
        printed
    }

    /// Like `type_section`, but prints nothing. The error has the failed commands, their output and the logs.
    pub fn try_section(&self, page: &Page, heading: &str) -> Result<String, String> {
        self.try_steps(page.steps(heading, &self.names()))
    }

    /// Like `type_section`, for one of the section's shell blocks, counted from 0.
    pub fn type_block(&self, page: &Page, heading: &str, index: usize) -> String {
        self.type_steps(page.take(heading, "sh", index).steps(&self.names()))
    }

    /// Like `type_block`, for a block that does not name its machines.
    pub fn type_block_on(&self, machine: &str, page: &Page, heading: &str, index: usize) -> String {
        self.type_steps(vec![Step { on: vec![machine], lines: page.take(heading, "sh", index).lines }])
    }

    fn type_steps(&self, steps: Vec<Step<'_>>) -> String {
        let printed = self.try_steps(steps).unwrap_or_else(|error| panic!("{error}"));
        println!("{printed}");
        printed
    }

    fn names(&self) -> Vec<&str> {
        self.machines.iter().map(|(host, _)| host.name).chain([CLIENT]).collect()
    }

    fn try_steps(&self, steps: Vec<Step<'_>>) -> Result<String, String> {
        let before = self.printed.borrow().len();
        for step in steps {
            // The packages are installed already, and there is no network.
            let lines = step.lines.iter().filter(|line| !line.starts_with("apt-get install"));
            let lines = with_checked_chains(lines.map(|line| self.with_token(line)));
            let lines = lines.replace("until tasuki check;", &format!("until {HEALTHY};"));
            let script = format!("timeout {STEP_SECONDS} sh -exc '{}'", lines.replace('\'', r"'\''"));
            for name in step.on {
                let output = match name {
                    CLIENT => self.on_client(&script),
                    _ => self.on(name).sh(&format!("cd /root; {script}")),
                };
                let output = output.map_err(|error| format!("{name}: {lines}\n{error}\n{}", self.logs()))?;
                self.printed.borrow_mut().push_str(&(output + "\n"));
            }
        }
        Ok(self.printed.borrow()[before..].to_owned())
    }

    /// Simulates a power loss: the machine falls silent first.
    pub fn power_off(&mut self, name: &str) {
        let at = self.position(name);
        // The machine notices a deleted port, and could report that over its other network. So all ports leave their
        // switches first, which it does not notice.
        for action in ["set nomaster", "del"] {
            for (_, _, port) in self.machines[at].0.cables() {
                let _gone_if_its_init_was_killed = self.client.ip(&format!("link {action} dev {port}\n"));
            }
        }
        self.machines[at].1 = None;
    }

    /// Boots a machine that is off, with the files that it had.
    pub fn power_on(&mut self, name: &str) {
        let at = self.position(name);
        let booted = boot(self.dir.path(), &self.client, self.machines[at].0, &self.provided);
        self.machines[at].1 = Some(booted.unwrap_or_else(|why| panic!("{name}: {why}")));
    }

    /// Waits until a machine that was told to reboot has shut down, and boots it again.
    pub fn finish_reboot(&mut self, name: &str) {
        let (init, began) = (format!("/proc/{}", self.on(name).first()), Instant::now());
        while Path::new(&init).exists() {
            assert!(
                began.elapsed().as_secs() < STEP_SECONDS.into(),
                "{name} does not shut down\n{}",
                self.logs()
            );
            thread::sleep(Duration::from_millis(100));
        }
        self.power_off(name);
        self.power_on(name);
    }

    /// Boots a new machine with blank drives in the place of one that is off.
    pub fn power_on_replacement(&mut self, name: &str) {
        assert!(self.machines[self.position(name)].1.is_none(), "{name} is on");
        fs::remove_dir_all(self.dir.path().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
        for attached in self.drives.iter_mut().filter(|attached| attached.machine == name) {
            attached.drive = Drive::new(attached.bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
            let is_it = |file: &&mut Provided| file.machine == name && file.inside == attached.inside;
            for file in self.provided.iter_mut().filter(is_it) {
                file.outside.clone_from(&attached.drive.device);
            }
        }
        self.power_on(name);
    }

    fn position(&self, name: &str) -> usize {
        let found = self.machines.iter().position(|(host, _)| host.name == name);
        found.unwrap_or_else(|| panic!("there is no machine {name}"))
    }

    /// Replaces a command that ends in an abbreviated token by the one that was printed last.
    fn with_token(&self, line: &str) -> String {
        let Some(command) = line.strip_suffix(TOKEN) else { return line.to_owned() };
        let printed = self.printed.borrow();
        let whole = printed.lines().rev().find_map(|line| Some(line[line.find(command)?..].to_owned()));
        whole.unwrap_or_else(|| panic!("{command} was not printed: {printed}"))
    }

    fn logs(&self) -> String {
        let log = |(host, machine): &(Host, Option<SystemdContainer>)| {
            let log = machine.as_ref()?.sh("journalctl -o cat -n 40").ok()?;
            Some(format!("--- {}\n{log}\n", host.name))
        };
        self.machines.iter().filter_map(log).collect()
    }
}

/// Joins the lines, and tests the result of each chain of `&&` that spans several. `sh -e` ignores a failure inside one.
fn with_checked_chains(mut lines: impl Iterator<Item = String>) -> String {
    let (mut script, mut is_in_chain) = (String::new(), false);
    while let Some(line) = lines.next() {
        script += &format!("{line}\n");
        let code = line.split(" #").next().unwrap_or_default().trim_end();
        // A here-document stays as it is.
        if let Some(end) = code.split_once("<<").and_then(|(_, rest)| rest.split_whitespace().next()) {
            for text in lines.by_ref() {
                script += &format!("{text}\n");
                if text == end.trim_matches('\'') {
                    break;
                }
            }
        }
        let continues = ["&&", "\\", "|"].iter().any(|end| code.ends_with(end)) || code.starts_with('#');
        if is_in_chain && !continues {
            script += "test $? = 0\n";
        }
        is_in_chain = code.ends_with("&&") || is_in_chain && continues;
    }
    script
}

fn boot(dir: &Path, client: &Machine, host: Host, provided: &[Provided]) -> Result<SystemdContainer, String> {
    let tasuki = program().and_then(fs::canonicalize).map_err(|error| error.to_string())?;
    let guard = tasuki.with_file_name("tasuki-guard");
    let mut files = vec![
        ("usr", Path::new("/usr")),
        ("usr/bin/tasuki", tasuki.as_path()),
        ("usr/bin/tasuki-guard", guard.as_path()),
    ];
    for file in provided.iter().filter(|file| file.machine == host.name) {
        files.retain(|(inside, _)| *inside != file.inside);
        files.push((&file.inside, &file.outside));
    }
    let machine = SystemdContainer::boot(&dir.join("root"), &dir.join(host.name), host.name, &files)?;
    for (network, address, port) in host.cables() {
        machine.cable(network, &address, &port, client.init());
        // The MAC address survives a reboot, as on real hardware.
        let hardware = format!("02:00:00:00:{:02x}:{:02x}", u8::from(network == "public"), host.public);
        machine.on_network(&format!("ip link set {network} address {hardware}"), "");
        client.ip(&format!("link set {port} master {network} up\n")).map_err(|error| error.to_string())?;
    }
    Ok(machine)
}

/// The standard output of a command, or all its output if it fails.
fn run(command: &mut Command) -> Result<String, String> {
    let done = command.output().map_err(|error| error.to_string())?;
    let [stdout, stderr] = [&done.stdout, &done.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    if done.status.success() { Ok(stdout.trim().to_owned()) } else { Err(format!("{stdout}{stderr}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_for_health_ignores_only_the_warning_about_jitter() {
        let passes = |line: &str, code: u8| {
            let script = format!("tasuki() {{ echo '{line}'; return {code}; }}; {HEALTHY}");
            run(Command::new("sh").args(["-c", &script])).is_ok()
        };
        let jitter = "detect = 3s is too low for the heartbeat jitter; use 5s (TSK-1790)";
        assert!(passes("OK", 0) && passes(&format!("WARNING: {jitter}"), 1));
        assert!(!passes(&format!("WARNING: lala is down; {jitter}"), 1));
        assert!(!passes(&format!("WARNING: {jitter}; lala is down"), 1));
        assert!(!passes("CRITICAL: front is offline", 2));
    }

    #[test]
    fn a_failure_inside_a_chain_fails_its_step() {
        let passes = |text: &str| {
            let script = with_checked_chains(text.lines().map(str::to_owned));
            run(Command::new("sh").args(["-ec", &script])).is_ok()
        };
        assert!(passes("true &&   # a remark\ntrue \\\n  argument\ntrue"));
        assert!(passes("true &&\n! grep -v one <<'END' &&\none\none\nEND\ntrue"));
        assert!(!passes("false &&   # a remark\ntrue \\\n  argument\ntrue"));
    }
}
