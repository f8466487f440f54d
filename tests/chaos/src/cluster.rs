//! The machines of a run with their switches and power supplies, on the site of the tutorial tests.

use std::{
    env,
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use nix::{
    sched::{CloneFlags, setns},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tasuki_tests::{
    hosts::program,
    tutorial::{Host, Page, Provided, Site},
};

use crate::{
    bystanders,
    disk::{Disk, Medium},
    history::{Event, Recorder},
    layout::{DiskUse, Layout},
    machine::{Machine, Outcome},
    plan::Plan,
    subscriber,
    workloads::{MIXED_VERSIONS, Workload, append},
};

/// Where every machine has the programs of this build, which an upgrade installs.
pub const NEW_PROGRAMS: [(&str, &str); 2] =
    [("/opt/tasuki", "/usr/bin/tasuki"), ("/opt/tasuki-guard", "/usr/bin/tasuki-guard")];
/// Makes `tasuki.service` fit the previous release, whose guard does not tell systemd that it is ready.
pub const OLDER_UNIT: &str = "/etc/systemd/system/tasuki.service.d/older.conf";
/// Exists once systemd has stopped every unit, and would kill the remaining processes and turn the power off.
pub const READY_FOR_POWER_OFF: &str = "/run/ready-for-power-off";
/// A machine gets its cables only after systemd has started its units, as if the switch were slow after a power loss.
/// With this file, Tasuki waits for them at the next boot, as it does for `network-online.target` on a real machine.
pub const AWAITS_NETWORK: &str = "/etc/awaits-network";
const UNITS: [&str; 2] = ["tasuki", "tasuki-witness"];
/// The timeout of a script, which allows for a busy host.
const SCRIPT_LIMIT: Duration = Duration::from_secs(60);
const DATA_MEBIBYTES: usize = 256;
const METADATA_MEBIBYTES: usize = 20;

#[derive(Debug)]
pub struct Cluster {
    pub layout: Layout,
    pub history: Recorder,
    // Field order is drop order: the containers, and then their drives.
    site: Mutex<Site>,
    pub machines: Vec<Machine>,
    /// The host pid of the client's init. The switches are in its network namespace.
    client: i32,
}

impl Cluster {
    /// Boots the machines, without starting Tasuki. The error says why this host cannot.
    pub fn boot(workload: &Workload, plan: &Plan) -> Result<Self, String> {
        let layout = workload.layout(&plan.features);
        let older = installed_older_program(plan);
        let (mut machines, mut provided) = (Vec::new(), Vec::new());
        let shared = Arc::new(Medium::new(DATA_MEBIBYTES << 20));
        for host in workload.hosts {
            let machine = machine(*host, &layout, &shared)
                .map_err(|error| format!("no drive can be simulated: {error}"))?;
            provided.extend(files(&machine, older.as_deref()).map_err(|error| error.to_string())?);
            machines.push(machine);
        }
        // The newer PostgreSQL has its libraries beside its programs, and conda-forge's works only under its own path.
        let bindir = layout.publisher.as_ref().map(|_| subscriber::bindir()).transpose()?;
        let installation = bindir.as_ref().and_then(|path| Path::new(path).parent()?.to_str());
        let copied: Vec<&str> = workload.copied.iter().copied().chain(installation).collect();
        let site = Site::boot_with(workload.hosts, &copied, provided)?;
        for machine in &machines {
            machine.set_init(Some(site.on(machine.name()).first()));
        }
        let (history, client) = (Recorder::new(plan.clone(), layout.clone()), site.client().init());
        Ok(Self { layout, history, site: Mutex::new(site), machines, client })
    }

    /// Adds drop-ins to the units of fresh machines, before systemd has loaded those units.
    pub(crate) fn adapt_units(&self) -> Result<(), String> {
        let drop_in =
            |path: &str, lines: &str| format!("mkdir -p $(dirname {path})\n{}", append(path, lines));
        // The harness cuts the power itself. systemd's last SIGTERM would pass for the `stop` of a forgotten service.
        let mut script = drop_in(
            "/etc/systemd/system/systemd-poweroff.service.d/wait.conf",
            &format!(
                "[Unit]\nSuccessAction=none\n[Service]\nType=oneshot\nExecStart=/bin/touch {READY_FOR_POWER_OFF}"
            ),
        );
        for unit in UNITS {
            let path = format!("/etc/systemd/system/{unit}.service.d/network.conf");
            script += &drop_in(&path, &format!("[Unit]\nConditionPathExists=!{AWAITS_NETWORK}"));
        }
        if installed_older_program(&self.history.read().plan).is_some() {
            script += &drop_in(OLDER_UNIT, "[Service]\nType=simple");
        }
        self.machines.iter().try_for_each(|machine| self.prepare(machine, &script))
    }

    /// Panics for a name that the workload does not have.
    #[must_use]
    pub fn machine(&self, name: &str) -> &Machine {
        self.machines
            .iter()
            .find(|machine| machine.name() == name)
            .unwrap_or_else(|| panic!("no machine {name}"))
    }

    /// The machines except the witness.
    pub fn servers(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|machine| self.layout.witness.as_deref() != Some(machine.name()))
    }

    /// Types the commands of a section of the manual.
    pub fn type_section(&self, page: &Page, heading: &str) -> Result<(), String> {
        self.site().try_section(page, heading).map(drop)
    }

    /// Runs a script that prepares a workload, and stops at its first failure.
    pub fn prepare(&self, machine: &Machine, script: &str) -> Result<(), String> {
        let Outcome { code, text } = machine.sh(&format!("set -e\n{script}"), SCRIPT_LIMIT);
        if code == Some(0) { Ok(()) } else { Err(format!("{}: {script}\n{text}", machine.name())) }
    }

    pub fn prepare_servers(&self, script: &str) -> Result<(), String> {
        self.servers().try_for_each(|server| self.prepare(server, script))
    }

    /// Runs a script, and records it with its output.
    pub fn sh(&self, machine: &Machine, script: &str) -> Outcome {
        let outcome = machine.sh(script, SCRIPT_LIMIT);
        let (machine, source, text) = (machine.name().to_owned(), script.to_owned(), outcome.text.clone());
        self.history.record(Event::Output { machine, source, succeeded: outcome.succeeded(), text });
        outcome
    }

    /// Runs a script on the client, in a directory that lasts for the run. No power is switched meanwhile.
    pub(crate) fn on_client(&self, script: &str) -> Result<String, String> {
        self.site().on_client(script)
    }

    /// Moves the calling thread, and the programs that it starts, to the client's network.
    pub fn enter_client_network(&self) -> io::Result<()> {
        Ok(setns(File::open(format!("/proc/{}/ns/net", self.client))?, CloneFlags::CLONE_NEWNET)?)
    }

    /// Applies `ip link set` with these arguments to the switch ports of a machine's links to these networks.
    /// A machine that is off has no ports.
    pub fn set_ports(&self, machine: &Machine, networks: &[&str], arguments: impl Fn(&str) -> String) {
        for (network, _, port) in
            machine.host.cables().iter().filter(|(network, ..)| networks.contains(network))
        {
            self.on_switch(&format!("ip link set {port} {}", arguments(network)));
        }
    }

    /// Runs a script in the network namespace of the switches and the client.
    pub fn on_switch(&self, script: &str) {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &self.client.to_string(), "sh", "-c", script]);
        let _a_port_may_be_gone = command.stderr(Stdio::null()).status();
    }

    /// Cuts the power: the machine falls silent and stops at once, and its drives lose a random half of their
    /// unflushed blocks. Returns false if it was off.
    pub fn power_off(&self, machine: &Machine) -> bool {
        // A frozen file system would outlive its machine in the host's kernel.
        if let Some(mount) = self.layout.data_mount().filter(|_| machine.path("/run/frozen").exists()) {
            let _thawed = machine.sh(&format!("fsfreeze --unfreeze {mount}"), Duration::from_secs(5));
        }
        let mut site = self.site();
        let Some(init) = machine.init() else { return false };
        // In this order, or its node would report the lost links.
        let pause = machine.pause();
        self.set_ports(machine, &["public", "interconnect"], |_| "down".to_owned());
        let loop_devices = own_loop_devices(machine);
        machine.set_init(None);
        self.history.record(Event::Power { machine: machine.name().to_owned(), on: false });
        for disk in &machine.disks {
            disk.medium.power_off(|_| rand::random());
        }
        let _it_may_have_ended = kill(Pid::from_raw(init), Signal::SIGKILL);
        drop(pause);
        site.power_off(machine.name());
        // A real machine's loop devices end with its kernel. One whose server is gone cannot be read.
        for device in loop_devices {
            if File::open(&device).and_then(|mut file| file.read(&mut [0])).is_err() {
                let _detached = Command::new("losetup").arg("--detach").arg(device).output();
            }
        }
        true
    }

    /// Boots a machine, unless it is on.
    pub fn power_on(&self, machine: &Machine) {
        let mut site = self.site();
        if machine.init().is_some() {
            return;
        }
        for disk in &machine.disks {
            let _dirty_pages_fail = disk.drop_page_cache();
            disk.medium.power_on();
        }
        self.history.record(Event::Power { machine: machine.name().to_owned(), on: true });
        site.power_on(machine.name());
        machine.set_init(Some(site.on(machine.name()).first()));
        if fs::remove_file(machine.path(AWAITS_NETWORK)).is_ok() {
            for unit in UNITS {
                self.sh(
                    machine,
                    &format!("! systemctl -q is-enabled {unit} || systemctl start --no-block {unit}"),
                );
            }
        }
    }

    /// Makes a machine boot with the programs of this build from now on.
    pub fn keep_new_programs(&self, machine: &Machine) -> io::Result<()> {
        files(machine, None)?.into_iter().for_each(|file| self.site().provide(file));
        Ok(())
    }

    fn site(&self) -> MutexGuard<'_, Site> {
        self.site.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for machine in &self.machines {
            self.power_off(machine);
        }
    }
}

/// The program of the previous release, with its guard beside it.
#[must_use]
pub fn older_program() -> Option<PathBuf> {
    env::var_os("TASUKI_OLDER_PROGRAM").map(PathBuf::from)
}

/// That program, if the plan's machines begin with it.
fn installed_older_program(plan: &Plan) -> Option<PathBuf> {
    older_program().filter(|_| plan.features.iter().any(|feature| feature == MIXED_VERSIONS))
}

/// The loop devices that Tasuki has used on a machine since its boot. Others may have reused some of them.
#[must_use]
pub fn own_loop_devices(machine: &Machine) -> Vec<PathBuf> {
    let names =
        fs::read_dir(machine.path("/dev")).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let is_bound = |name: &std::ffi::OsString| Path::new("/sys/block").join(name).join("loop").exists();
    names.filter(is_bound).map(|name| Path::new("/dev").join(name)).collect()
}

fn machine(host: Host, layout: &Layout, shared: &Arc<Medium>) -> io::Result<Machine> {
    let sizes: &[usize] = match &layout.disk {
        _ if layout.witness.as_deref() == Some(host.name) => &[],
        Some(DiskUse::Mirror { .. }) => &[DATA_MEBIBYTES, METADATA_MEBIBYTES],
        Some(DiskUse::Instance { .. }) => &[8 * DATA_MEBIBYTES],
        Some(DiskUse::Store) => &[DATA_MEBIBYTES],
        None if layout.shared_mount().is_some() => {
            return Ok(Machine::new(
                host,
                vec![Disk::of(Medium::path_to(shared.clone()))?],
                bystanders::drive()?,
            ));
        }
        None => &[],
    };
    Ok(Machine::new(
        host,
        sizes.iter().copied().map(Disk::new).collect::<io::Result<_>>()?,
        bystanders::drive()?,
    ))
}

/// A machine's programs and devices. It runs `installed`, or else the program of this build.
fn files(machine: &Machine, installed: Option<&Path>) -> io::Result<Vec<Provided>> {
    let new = fs::canonicalize(program()?)?;
    let mut files = Vec::new();
    for (spare, path) in NEW_PROGRAMS {
        let name = Path::new(path).file_name().unwrap_or_default();
        files.push((spare, new.with_file_name(name)));
        files.push((path, installed.unwrap_or(&new).with_file_name(name)));
    }
    files.extend(
        ["/dev/sdb2", "/dev/sdb1"].into_iter().zip(machine.disks.iter().map(|disk| disk.device.clone())),
    );
    files.push(("/dev/sdc", machine.foreign_drive.device.clone()));
    if !machine.disks.is_empty() {
        files.extend(["/dev/fuse", "/dev/loop-control"].map(|device| (device, device.into())));
    }
    let provide = |(inside, outside): (&str, PathBuf)| Provided {
        machine: machine.name(),
        inside: inside.trim_start_matches('/').to_owned(),
        outside,
    };
    Ok(files.into_iter().map(provide).collect())
}
