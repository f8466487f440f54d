//! The cgroup of a systemd service. systemd creates and removes it, but its processes can be killed without
//! involving systemd.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tasuki_core::time::Timestamp;

use super::{ConfinementError, cgroup};
use crate::{
    clock,
    process::{self, ProcessId},
};

/// How long to wait for commands that systemd starts after a service ends (`ExecStopPost=`).
const STOP_POST_WAIT: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MS: u16 = 2;

/// The record of a systemd service, written before it starts. The guard uses it to kill the service at lease
/// expiry, and a restarted node to adopt it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldUnit {
    pub unit: String,
    pub group: UnitGroup,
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

    /// Sends SIGKILL to all processes, without waiting. Then thaws the cgroup: systemd would wait for the commands
    /// that it starts in a frozen one, and block the whole machine.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn kill(&self) -> io::Result<()> {
        if !self.0.exists() {
            return Ok(());
        }
        cgroup::kill(&self.0)?;
        if cgroup::is_frozen(&self.0)? { self.thaw() } else { Ok(()) }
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

    pub(crate) fn thaw(&self) -> io::Result<()> {
        cgroup::thaw(&self.0)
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

    use std::{
        fs,
        process::{Command, Stdio},
    };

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
