//! The cgroup of a systemd service. systemd creates and removes it, but its processes can be killed or frozen
//! without involving systemd.
//!
//! The unit's own cgroup must not stay frozen. Newer versions of systemd wait for a command that they start there, which
//! blocks the whole machine, and older ones thaw it before a reload or a stop. So frozen processes move to a cgroup below.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use tasuki_core::time::Timestamp;

use super::{ConfinementError, cgroup};
use crate::{
    clock,
    process::{self, ProcessId},
    records::Undo,
};

/// How long to wait for commands that systemd starts after a service ends (`ExecStopPost=`).
const STOP_POST_WAIT: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MS: u16 = 2;
/// The cgroup below a unit's in which its processes are frozen. They stay there after the thaw, until the unit stops.
const INNER_CGROUP: &str = "tasuki";
/// How often a unit's processes are listed and moved. Only a fork that had begun before the freeze adds one.
const MAX_MOVE_ROUNDS: usize = 10;

/// The record of a systemd service, written before it starts. The guard uses it to kill the service at lease
/// expiry, and a restarted node to adopt it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldUnit {
    pub unit: String,
    pub group: UnitGroup,
}

impl HeldUnit {
    /// The command with which the guard has systemd stop the unit. At a shutdown, an ordinary stop would wait for the guard's end.
    /// The guard freezes the unit only if its work is all in its own processes, as `only_programs` says.
    #[must_use]
    pub fn stop_command(&self, only_programs: bool) -> Undo {
        let words = ["systemctl", "stop", "--job-mode=ignore-dependencies", "--", &self.unit];
        Undo {
            command: words.map(str::to_owned).into(),
            environment: [("PATH".to_owned(), "/usr/bin:/bin".to_owned())].into(),
            only_programs,
        }
    }
}

/// The cgroup of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UnitGroup(PathBuf);

impl UnitGroup {
    /// The cgroup at this path below the hierarchy's root, existing or not. `None` without cgroup v2.
    #[must_use]
    pub fn at(path: &str) -> Option<Self> {
        Some(Self(cgroup::mounted()?.join(path.trim_start_matches('/'))))
    }

    /// The cgroup that systemd creates for a unit in `slice`. `root` is systemd's own cgroup.
    #[must_use]
    pub fn of(root: &str, slice: &str, unit: &str) -> Option<Self> {
        Self::at(&path_of(root, slice, unit))
    }

    /// Its live processes.
    ///
    /// # Errors
    /// If the cgroup cannot be read.
    pub fn members(&self) -> io::Result<Vec<ProcessId>> {
        cgroup::members(&self.0)
    }

    /// Sends SIGKILL to all processes, without waiting, and leaves no cgroup frozen.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn kill(&self) -> io::Result<()> {
        if !self.0.exists() {
            return Ok(());
        }
        cgroup::kill(&self.0)?;
        if self.is_frozen()? { self.thaw() } else { Ok(()) }
    }

    /// Returns the processes that it had. A cgroup that cannot be read is killed too.
    fn kill_unless_empty(&self) -> io::Result<Vec<ProcessId>> {
        let members = self.members();
        if !members.as_ref().is_ok_and(Vec::is_empty) {
            self.kill()?;
        }
        members
    }

    /// Freezes its processes. Returns `false` if it has none.
    pub(crate) fn freeze(&self) -> io::Result<bool> {
        if cgroup::is_populated(&self.0) { cgroup::freeze(&self.0).map(|()| true) } else { Ok(false) }
    }

    /// Moves the frozen processes to a frozen cgroup below, and thaws the unit's own. This can take longer than the
    /// guard's budget. After an error, the processes are still frozen.
    pub(crate) fn unblock_systemd(&self) -> io::Result<()> {
        let inner = self.0.join(INNER_CGROUP);
        fs::create_dir(&inner).or_else(|error| if inner.is_dir() { Ok(()) } else { Err(error) })?;
        for child in cgroup::children(&self.0)? {
            if child == inner || cgroup::is_populated(&child) {
                cgroup::freeze(&child)?;
            }
        }
        for _ in 0..MAX_MOVE_ROUNDS {
            let (commands, service): (Vec<_>, Vec<_>) =
                cgroup::direct_members(&self.0)?.into_iter().partition(is_unstarted_command);
            commands.iter().for_each(|command| command.id.signal(Signal::KILL));
            if service.is_empty() {
                return cgroup::thaw(&self.0);
            }
            for process in service {
                let moved = fs::write(inner.join("cgroup.procs"), process.id.pid.to_string());
                moved.or_else(|error| if process.id.is_alive() { Err(error) } else { Ok(()) })?;
            }
        }
        Err(io::Error::other("new processes keep appearing in it"))
    }

    /// Kills what systemd has started since [`Self::unblock_systemd`], such as `ExecReload=`: it would run without a lease.
    pub(crate) fn kill_commands(&self) -> io::Result<()> {
        cgroup::direct_members(&self.0)?.iter().for_each(|command| command.id.signal(Signal::KILL));
        Ok(())
    }

    /// Whether the guard has frozen it.
    ///
    /// # Errors
    /// If the cgroup cannot be read.
    pub fn is_frozen(&self) -> io::Result<bool> {
        Ok(cgroup::is_frozen(&self.0)? || cgroup::is_frozen(&self.0.join(INNER_CGROUP))?)
    }

    /// Lets its processes continue. The caller must hold a lease.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn thaw(&self) -> io::Result<()> {
        cgroup::children(&self.0)?.iter().chain([&self.0]).try_for_each(|group| cgroup::thaw(group))
    }

    /// Whether it has any process.
    #[must_use]
    pub fn is_populated(&self) -> bool {
        cgroup::is_populated(&self.0)
    }

    /// Kills the processes of all `groups`, including newcomers, until they stay empty or `deadline` passes.
    ///
    /// # Errors
    /// If any process remains.
    pub fn end_all(groups: &[Self], deadline: Timestamp) -> Result<(), ConfinementError> {
        if groups.is_empty() { Ok(()) } else { end_all(groups, STOP_POST_WAIT, deadline) }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }
}

/// Whether a process is a command of systemd's that was frozen before it could execute its program.
fn is_unstarted_command(process: &process::Stat) -> bool {
    let program = |pid: i32| fs::read_link(format!("/proc/{pid}/exe")).ok();
    process.parent == 1 && program(1).is_some_and(|systemd| program(process.id.pid) == Some(systemd))
}

fn end_all(
    groups: &[UnitGroup],
    stop_post_wait: Duration,
    deadline: Timestamp,
) -> Result<(), ConfinementError> {
    let mut quiet_since = clock::now();
    loop {
        // Every unit is killed before an error is returned.
        let killed: Vec<_> = groups.iter().map(UnitGroup::kill_unless_empty).collect();
        let mut pids = Vec::new();
        for members in killed {
            pids.extend(members?.iter().map(|process| process.pid));
        }
        let now = clock::now();
        if pids.is_empty() {
            if now >= deadline || now.since(quiet_since) >= stop_post_wait {
                return Ok(());
            }
        } else {
            if now >= deadline {
                return Err(ConfinementError::StillThere { pids });
            }
            quiet_since = now;
        }
        process::wait_for_an_end(&[], POLL_INTERVAL_MS);
    }
}

/// `a-b.slice` is inside `a.slice`. The root slice, `-.slice`, has no directory.
fn path_of(root: &str, slice: &str, unit: &str) -> String {
    let mut path = root.trim_end_matches('/').to_owned();
    let name = slice.strip_suffix(".slice").unwrap_or_default();
    for (end, _) in name.match_indices('-').chain([(name.len(), "")]) {
        if end > 0 && name != "-" {
            path.push('/');
            path.push_str(&escaped(&format!("{}.slice", &name[..end])));
        }
    }
    format!("{path}/{}", escaped(unit))
}

/// systemd's escaping: a name that could collide with a kernel file gets the prefix `_`.
fn escaped(name: &str) -> String {
    const KERNEL_FILE_PREFIXES: [&str; 13] = [
        "cgroup",
        "cpu",
        "cpuacct",
        "cpuset",
        "io",
        "blkio",
        "memory",
        "devices",
        "pids",
        "hugetlb",
        "rdma",
        "misc",
        "bpf-firewall",
    ];
    let own = name.split_once('.').is_some_and(|(first, _)| KERNEL_FILE_PREFIXES.contains(&first));
    if own || name.starts_with(['_', '.']) { format!("_{name}") } else { name.to_owned() }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_units_group_is_known_before_it_is_there() {
        let of = |slice, unit| path_of("/", slice, unit);
        assert_eq!(of("system.slice", "mysqld.service"), "/system.slice/mysqld.service");
        assert_eq!(of("system-pg.slice", "pg@1.service"), "/system.slice/system-pg.slice/pg@1.service");
        assert_eq!(of("-.slice", "a.service"), "/a.service");
        assert_eq!(of("system.slice", "memory.service"), "/system.slice/_memory.service");
        assert_eq!(path_of("/machine/x", "system.slice", "a.service"), "/machine/x/system.slice/a.service");
    }

    /// Plain directories stand in for the cgroups.
    #[test]
    fn an_unreadable_unit_does_not_spare_the_next() {
        let root = tempfile::tempdir().unwrap();
        let groups = ["unreadable", "running", "empty"].map(|name| UnitGroup(root.path().join(name)));
        groups.iter().for_each(|group| fs::create_dir(group.path()).unwrap());
        let mut service = Command::new("sleep").arg("60").stdin(Stdio::null()).spawn().unwrap();
        fs::create_dir(groups[0].path().join("cgroup.procs")).unwrap();
        fs::write(groups[1].path().join("cgroup.procs"), service.id().to_string()).unwrap();

        let ended = UnitGroup::end_all(&groups, clock::now());
        service.kill().unwrap();
        service.wait().unwrap();
        assert!(ended.is_err());
        assert_eq!(groups.map(|group| group.path().join("cgroup.kill").exists()), [true, true, false]);
    }

    /// The test acts as systemd, which starts another command after the service has ended.
    #[test]
    fn r10_processes_started_after_the_kill_are_killed_too() {
        let name = format!("tasuki-test-unit-{}", std::process::id());
        let made = UnitGroup::at(&name).filter(|group| fs::create_dir(group.path()).is_ok());
        let Some(group) = made else {
            eprintln!("skipped, because control groups of version 2 cannot be made here");
            return;
        };
        let start = || {
            let child = Command::new("sleep").arg("60").stdin(Stdio::null()).spawn().unwrap();
            fs::write(group.path().join("cgroup.procs"), child.id().to_string()).unwrap();
            child
        };
        let groups = [group.clone()];
        let mut service = start();
        let ends = std::thread::spawn(move || {
            // A generous deadline, since the machine may be busy.
            let ended = end_all(&groups, Duration::from_secs(1), clock::now() + Duration::from_secs(10));
            ended.map_err(|error| error.to_string())
        });
        assert!(!service.wait().unwrap().success());
        let mut after = start();
        assert!(!after.wait().unwrap().success());
        assert_eq!(ends.join().unwrap(), Ok(()));
        assert!(group.members().unwrap().is_empty());
        fs::remove_dir(group.path()).unwrap();
        assert!(group.members().unwrap().is_empty(), "nothing runs in a group that is gone");
        group.kill().unwrap();
    }
}
