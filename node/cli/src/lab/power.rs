//! Simulates powering a server on and off. Power-off kills its guard, node and programs at once, and removes
//! its addresses and runtime state.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io,
    os::unix::{ffi::OsStrExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::Signal;
use tasuki_app::{wall_now, web};
use tasuki_system::{
    address::{self, HeldAddress},
    clock,
    confinement::Confinement,
    layout::{CUTS_VARIABLE, Layout},
    process::{self, ProcessId},
    records::Records,
};

use super::{
    error::LabError,
    state::{Lab, ServerPower},
};

/// How long to wait for killed processes, which may be blocked on disk I/O.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two process scans.
const SCAN_INTERVAL_MS: u16 = 1;
/// Variables that may refer to another cluster, and are removed from the lab's environment.
pub(super) const CLEARED_ENV_VARS: [&str; 5] =
    ["TASUKI_DATA", "TASUKI_ADDRESS", "TASUKI_IDENTITY", "TASUKI_RUN", "TASUKI_TOKEN"];

/// The path of this executable, or of its replacement if it has been rebuilt.
pub(super) fn executable() -> Result<PathBuf, LabError> {
    let file = std::env::current_exe().map_err(LabError::io("finding this program's file"))?;
    let replaced = file.to_str().and_then(|file| file.strip_suffix(" (deleted)")).map(PathBuf::from);
    Ok(replaced.filter(|_| !file.exists()).unwrap_or(file))
}

/// Starts a server's guard, and records it in the lab's state.
pub(super) fn on(lab: &mut Lab, server: &str) -> Result<Child, LabError> {
    if lab.is_on(server) {
        return Err(LabError::Already { server: server.to_owned(), is: "on" });
    }
    let failed = |error| LabError::io(format!("starting {server}"))(error);
    let log = OpenOptions::new().create(true).append(true).open(lab.log_path(server)).map_err(failed)?;
    let mut command = Command::new(executable()?);
    for variable in CLEARED_ENV_VARS {
        command.env_remove(variable);
    }
    command.arg("guard").arg("--data").arg(lab.data_dir(server)).arg("--no-power");
    command.env(CUTS_VARIABLE, lab.cuts_path(server)).env("NO_COLOR", "1");
    command.env(web::VARIABLE, lab.state.place.web_port().to_string());
    command.stdin(Stdio::null()).stdout(log.try_clone().map_err(failed)?).stderr(log);
    // A separate process group, so that Ctrl-C reaches only the main process.
    command.process_group(0);
    let child = command.spawn().map_err(failed)?;
    let guard = i32::try_from(child.id()).ok().and_then(ProcessId::of);
    lab.state.servers.insert(server.to_owned(), ServerPower { guard, since: wall_now() });
    lab.save()?;
    Ok(child)
}

/// Kills all processes of a server at once. Idempotent.
pub(super) fn off(lab: &Lab, server: &str) -> Result<(), LabError> {
    let deadline = clock::now() + KILL_TIMEOUT;
    let mut kill_set = KillSet::default();
    let guard = lab.state.servers.get(server).and_then(|power| power.guard);
    let marker = marker(&lab.cuts_path(server));
    // Require two scans without new processes: one may fork between a scan and the kill.
    let mut quiet_scans = 0;
    while quiet_scans < 2 {
        let new = kill_set.scan(guard, &marker).map_err(LabError::io("looking for processes"))?;
        quiet_scans = if new { 0 } else { quiet_scans + 1 };
        kill_set.kill();
        // A process in the middle of an exec briefly has no environment, and so no marker.
        process::wait_for_an_end(&[], SCAN_INTERVAL_MS);
    }
    let failed = |error: io::Error| LabError::io(format!("ending {server}"))(error);
    let data = lab.data_dir(server);
    if data.exists() {
        let layout = Layout::open(&data, &data.join("run")).map_err(failed)?;
        // Try both kinds: the server may have been started by another user.
        for confinement in [Confinement::detect(&layout), Confinement::marked(&layout)] {
            for cell in confinement.cells().map_err(failed)? {
                cell.kill_and_wait(deadline).map_err(io::Error::other).map_err(failed)?;
                cell.remove().map_err(failed)?;
            }
            confinement.remove();
            remove_empty_parent(&confinement);
        }
        drop_addresses(&layout).map_err(failed)?;
    }
    let left = kill_set.wait(deadline);
    if !left.is_empty() {
        return Err(LabError::StillThere { server: server.to_owned(), pids: left });
    }
    // Clear the runtime state, as a reboot would.
    match fs::remove_dir_all(data.join("run")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
        _ => Ok(()),
    }
}

/// The environment entry that only this server's guard and node have.
fn marker(cuts: &Path) -> Vec<u8> {
    [CUTS_VARIABLE.as_bytes(), b"=", cuts.as_os_str().as_bytes()].concat()
}

/// The processes of one server, by pid.
#[derive(Debug, Default)]
struct KillSet(BTreeMap<i32, ProcessId>);

impl KillSet {
    /// Adds the guard, all marked processes and their descendants; returns whether any was new.
    fn scan(&mut self, guard: Option<ProcessId>, marker: &[u8]) -> io::Result<bool> {
        let processes = process::all()?;
        let own = i32::try_from(std::process::id()).unwrap_or(0);
        let before = self.0.len();
        for stat in &processes {
            if Some(stat.id) == guard || has_marker(stat.id.pid, marker) {
                self.0.insert(stat.id.pid, stat.id);
            }
        }
        loop {
            let found = self.0.len();
            for stat in &processes {
                let parent = self.0.get(&stat.parent);
                // The parent's pid may have been reused.
                if parent.is_some_and(|parent| parent.start_time <= stat.id.start_time) {
                    self.0.insert(stat.id.pid, stat.id);
                }
            }
            if self.0.len() == found {
                break;
            }
        }
        self.0.remove(&own);
        Ok(self.0.len() > before)
    }

    fn kill(&self) {
        for process in self.0.values() {
            process.signal(Signal::KILL);
        }
    }

    /// Waits for the processes to exit; returns those that remain.
    fn wait(&self, deadline: tasuki_core::time::Timestamp) -> Vec<i32> {
        loop {
            let open: Vec<_> = self.0.values().filter_map(|id| Some((id.pid, id.open()?))).collect();
            if open.is_empty() || clock::now() >= deadline {
                return open.into_iter().map(|(pid, _)| pid).collect();
            }
            let descriptors: Vec<_> = open.into_iter().map(|(_, fd)| fd).collect();
            process::wait_for_an_end(&descriptors, 50);
        }
    }
}

fn has_marker(pid: i32, marker: &[u8]) -> bool {
    fs::read(format!("/proc/{pid}/environ"))
        .is_ok_and(|environment| environment.split(|byte| *byte == 0).any(|variable| variable == marker))
}

/// Removes the cgroup that all servers of this machine share, once it is empty.
fn remove_empty_parent(confinement: &Confinement) {
    if !confinement.is_marked()
        && let Some(parent) = Path::new(&confinement.name()).parent()
    {
        let _another_server_uses_it = fs::remove_dir(parent);
    }
}

/// Removes the server's floating addresses, as a power loss would.
fn drop_addresses(layout: &Layout) -> io::Result<()> {
    let records: Records<HeldAddress> = Records::new(layout.address_records(), clock::boot_id()?);
    let held: Vec<HeldAddress> = records.all()?.into_iter().map(|record| record.content).collect();
    if held.is_empty() { Ok(()) } else { address::remove_now(&held).map_err(io::Error::other) }
}
