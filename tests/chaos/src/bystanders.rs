//! Things on every server that Tasuki does not manage, and the sampler that records any harm to them. systemd sets them
//! up at each boot, after which they are idle.

use std::{
    collections::BTreeSet,
    fs, io, thread,
    time::{Duration, Instant},
};

use crate::{
    cluster::Cluster,
    disk::{Disk, Medium},
    history::{BYSTANDERS, Event},
    layout::Layout,
    machine::{Machine, Process},
    run::Stop,
    workloads::append,
};

const SCRIPT: &str = "/opt/bystanders.sh";
/// Has a file for each bystander that is set up. That of a process holds its pid and cgroup.
const REGISTRY: &str = "/run/bystanders";
const UNITS: [&str; 5] = ["instance", "shell", "container", "mounts", "address"];
const DRIVE_BYTES: usize = 1 << 20;
const DRIVE_PATTERN: u8 = 0xa5;
/// Only a freeze can pass unseen between two samples. Any other harm lasts.
const INTERVAL: Duration = Duration::from_millis(300);
const SETUP_LIMIT: Duration = Duration::from_secs(60);

/// A drive that is full of data. It is not mounted, so the kernel would refuse no write.
pub(crate) fn drive() -> io::Result<Disk> {
    let medium = Medium::new(DRIVE_BYTES);
    medium.write(0, &vec![DRIVE_PATTERN; DRIVE_BYTES])?;
    Disk::of(medium)
}

pub(crate) fn install(cluster: &Cluster, second_instance: &str) -> Result<(), String> {
    // A container's first process ignores SIGTERM, and would hold up a shutdown.
    let unit = format!(
        "[Service]\nExecStart=/bin/sh {SCRIPT} %i\nKillSignal=SIGKILL\n[Install]\nWantedBy=multi-user.target"
    );
    let units = UNITS.map(|name| format!("bystander@{name}.service")).join(" ");
    // A shutdown ends the bystanders. They are watched until Tasuki has stopped, and systemd stops them after that.
    let watch = format!(
        "[Unit]\nAfter={units}\nBefore=tasuki.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
         ExecStop=/bin/rm -r {REGISTRY}\n[Install]\nWantedBy=multi-user.target"
    );
    for server in cluster.servers() {
        let (archive, address) = (archive(&cluster.layout), address(server));
        let settings =
            format!("archive={archive} address={address}\nsecond_instance() {{\n{second_instance}\n}}");
        let script = [
            append(SCRIPT, include_str!("bystanders.sh")),
            append("/etc/bystanders", &settings),
            append("/etc/systemd/system/bystander@.service", &unit),
            append("/etc/systemd/system/bystanders-watched.service", &watch),
            format!("systemctl enable --no-reload --now {units} bystanders-watched"),
        ];
        cluster.prepare(server, &script.concat())?;
    }
    await_all(cluster)
}

/// Waits until every running server has all its bystanders. A missing one could not be harmed.
pub(crate) fn await_all(cluster: &Cluster) -> Result<(), String> {
    let began = Instant::now();
    for (server, name) in cluster.servers().flat_map(|server| UNITS.map(|name| (server, name))) {
        while server.is_running() && !server.path(REGISTRY).join(name).exists() {
            if began.elapsed() > SETUP_LIMIT {
                let log = server.sh(&format!("journalctl --unit bystander@{name}"), SETUP_LIMIT).text;
                return Err(format!("{} lacks the bystander `{name}`: {log}", server.name()));
            }
            thread::sleep(INTERVAL); // between two polls
        }
    }
    Ok(())
}

/// A script that runs a command in a new shell, which has a job and stays as a bystander.
pub(crate) fn in_lasting_shell(command: &str) -> String {
    format!("[ -z \"$(setsid -f sh {SCRIPT} shell-$$ '{}')\" ]", command.replace('\'', r"'\''"))
}

/// Records each harm once.
pub(crate) fn run(cluster: &Cluster, stop: &Stop) -> io::Result<()> {
    let (mut recorded, pattern) = (BTreeSet::new(), vec![DRIVE_PATTERN; DRIVE_BYTES]);
    for sample in 0_u64.. {
        let is_last = stop.wait(INTERVAL);
        for server in cluster.servers() {
            let mut harms = harms(server, &cluster.layout);
            // Through the device, whose page cache may have a write that the medium lacks.
            if (is_last || sample % 10 == 0) && fs::read(&server.foreign_drive.device)? != pattern {
                harms.push(("drive".to_owned(), "was written to".to_owned()));
            }
            for (name, text) in harms {
                let source = format!("the {name} on {}", server.name());
                if recorded.insert((source.clone(), text.clone())) {
                    let machine = BYSTANDERS.to_owned();
                    cluster.history.record(Event::Output { machine, source, succeeded: false, text });
                }
            }
        }
        if is_last {
            break;
        }
    }
    Ok(())
}

/// The harmed bystanders of a server, and what happened to each.
fn harms(server: &Machine, layout: &Layout) -> Vec<(String, String)> {
    let init = server.init();
    let registered = fs::read_dir(server.path(REGISTRY)).into_iter().flatten().flatten();
    let harmed = registered.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let harm = || match name.as_str() {
            "mounts" => harm_to_mounts(server, &archive(layout)).map(str::to_owned),
            "address" => (!server.proc_file("net/fib_trie").contains(&format!("-- {}\n", address(server))))
                .then(|| "was removed".to_owned()),
            _ => harm_to_process(server, &fs::read_to_string(entry.path()).ok()?),
        };
        // Twice, because a list in /proc may omit an entry while another one changes.
        let harm = harm().and_then(|_| harm())?;
        Some((name, harm))
    });
    let harmed = harmed.collect();
    // A power loss ends them all.
    if server.init() == init { harmed } else { Vec::new() }
}

fn harm_to_process(server: &Machine, registration: &str) -> Option<String> {
    let (pid, cgroup) = registration.strip_suffix('\n')?.split_once(' ')?;
    let Some(process) = Process::read(server.path("/proc").join(pid)) else {
        return Some("was killed".to_owned());
    };
    let (machine, current) = (server.cgroup()?, process.cgroup()?);
    if current != machine.join(cgroup) {
        let current = current.strip_prefix(&machine).unwrap_or(&current).display();
        return Some(format!("was moved to cgroup {current}"));
    }
    // A pause freezes the machine's own cgroup.
    (process.is_stopped || process.freezer().is_some_and(|freezer| freezer != machine))
        .then(|| "was frozen".to_owned())
}

fn harm_to_mounts(server: &Machine, archive: &str) -> Option<&'static str> {
    let mounts = server.proc_file("mountinfo");
    if ![archive, "/mnt/archive"].iter().all(|path| mounts.contains(&format!(" {path} rw"))) {
        return Some("were unmounted");
    }
    let is_intact = fs::read_dir(server.path(archive)).is_ok_and(|files| files.count() == 1)
        && fs::read(server.path(archive).join("data")).is_ok_and(|data| data == b"kept\n");
    (!is_intact).then_some("were written to")
}

/// A mount point whose name begins like that of the service's disk.
fn archive(layout: &Layout) -> String {
    format!("{}-archive", layout.data_mount().unwrap_or("/var/lib/tasuki"))
}

/// In the subnet of the virtual IPs, on their interface.
fn address(server: &Machine) -> String {
    format!("10.1.0.{}", server.host.public + 100)
}
