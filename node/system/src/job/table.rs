//! The jobs of one server, as its node keeps track of them: a record that names the supervisor, and a cgroup where
//! that is possible. Both outlive the node. Every call may block.

use std::{collections::BTreeSet, fs, io, path::PathBuf};

use tasuki_core::{
    ids::{BootId, Epoch, GroupName, ResourceName},
    time::Timestamp,
};

use super::kill_tree;
use crate::{
    confinement::{Cell, Confinement, ConfinementError, Part},
    layout::Layout,
    process::{self, ProcessId},
    procfs,
    records::Records,
};

/// The group name in the cells of jobs. No configured group can have it.
pub const JOB_GROUP: &str = "tasuki:lock";

/// Jobs by the name of their claim.
#[derive(Clone, Debug)]
pub struct JobTable {
    confinement: Confinement,
    directory: PathBuf,
    supervisors: Records<ProcessId>,
    group: GroupName,
}

impl JobTable {
    /// Over the run directory and the confinement that the node shares with its guard.
    #[must_use]
    pub fn new(layout: &Layout, confinement: Confinement, boot: BootId) -> Self {
        let directory = layout.run_dir().join("jobs");
        let supervisors = Records::new(directory.clone(), boot);
        Self { confinement, directory, supervisors, group: JOB_GROUP.into() }
    }

    /// Makes a child of `parent` the root of a job; `pid` is its number in its own pid namespace. Returns whether it is
    /// in a cgroup of its own now, which the guard kills when the lease expires.
    ///
    /// # Errors
    /// When there is no such child, the claim has a job already, or the record cannot be written.
    pub fn add(&self, claim: &str, token: Epoch, parent: i32, pid: u32) -> io::Result<bool> {
        let (name, cell) = (ResourceName::from(claim), self.cell(claim));
        let children = process::all()?.into_iter().filter(|stat| stat.parent == parent);
        let root = children.map(|stat| stat.id).find(|child| namespace_pid(child.pid) == Some(pid));
        let root =
            root.ok_or_else(|| io::Error::other(format!("process {pid} is not a child of the caller")))?;
        if self.supervisors.read(&self.group, &name)?.is_some() {
            return Err(io::Error::other("the claim has a job already"));
        }
        fs::create_dir_all(&self.directory)?;
        self.supervisors.write(&self.group, &name, token, root)?;
        let Some(cgroup) = cell.cgroup() else { return Ok(false) };
        // A job that a resource has started stays in that resource's cgroup, so that it stops with the resource.
        let running = self.confinement.running()?;
        if running.iter().any(|((group, _), members)| *group != self.group && members.contains(&root)) {
            return Ok(false);
        }
        let moved =
            cell.prepare().and_then(|()| fs::write(cgroup.join("cgroup.procs"), root.pid.to_string()));
        if let Err(error) = &moved {
            tracing::warn!(%error, claim, "the job of a lock runs without a cgroup: the guard cannot kill it");
        }
        Ok(moved.is_ok())
    }

    /// Kills a claim's job, if it has one, and forgets it once no process is left.
    ///
    /// # Errors
    /// When processes are left at `deadline`. The job stays in the table.
    pub fn end(&self, claim: &str, deadline: Timestamp) -> Result<(), ConfinementError> {
        let (name, cell) = (ResourceName::from(claim), self.cell(claim));
        // The tree first: it includes processes that have left the cgroup, as `su -` does.
        let mut left = Vec::new();
        if let Some(record) = self.supervisors.read(&self.group, &name)? {
            left = kill_tree(record.content, deadline)?;
        }
        if !left.is_empty() {
            return Err(ConfinementError::StillThere { pids: left.iter().map(|one| one.pid).collect() });
        }
        if cell.cgroup().is_some() {
            cell.kill_and_wait(deadline)?;
            cell.remove()?;
        }
        Ok(self.supervisors.remove(&self.group, &name)?)
    }

    /// The claims that have a job, by record or by cgroup.
    ///
    /// # Errors
    /// When either cannot be listed.
    pub fn claims(&self) -> io::Result<BTreeSet<String>> {
        fs::create_dir_all(&self.directory)?;
        // Drops the records of earlier boots.
        self.supervisors.clear_but(|_, _| true)?;
        let recorded = self.supervisors.all()?.into_iter().map(|record| record.resource);
        let cells = self.confinement.cells()?.into_iter().filter(|cell| cell.group == self.group);
        Ok(recorded.chain(cells.map(|cell| cell.resource)).map(|name| name.to_string()).collect())
    }

    fn cell(&self, claim: &str) -> Cell {
        self.confinement.cell(&self.group, &claim.into(), Part::Main)
    }
}

/// The number that a process has in its own pid namespace.
fn namespace_pid(pid: i32) -> Option<u32> {
    let status = procfs::read(format!("/proc/{pid}/status")).ok()?;
    let numbers = status.lines().find_map(|line| line.strip_prefix("NSpid:"));
    // A kernel without pid namespaces has no such line.
    numbers.map_or(u32::try_from(pid).ok(), |numbers| numbers.split_whitespace().last()?.parse().ok())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::{
        io::{BufRead as _, BufReader, Write as _},
        process::{Command, Stdio},
        time::Duration,
    };

    use super::*;
    use crate::clock;

    #[test]
    fn r41_the_next_node_finds_a_job_and_ends_its_whole_tree_with_and_without_cgroups() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::open(&directory.path().join("data"), &directory.path().join("run")).unwrap();
        for confinement in [Confinement::detect(&layout), Confinement::marked(&layout)] {
            let table = || JobTable::new(&layout, confinement.clone(), BootId::new("boot"));
            let mut root = Command::new("sh");
            root.args(["-c", "read go; setsid sleep 600 & echo $!; wait"]);
            let mut root = root.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let me = nix::unistd::getpid().as_raw();

            let refused = table().add("c1", Epoch(1), me, std::process::id()).unwrap_err();
            assert!(refused.to_string().contains("not a child of the caller"), "{refused}");
            assert_eq!(table().add("c1", Epoch(1), me, root.id()).unwrap(), !confinement.is_marked());
            assert!(table().add("c1", Epoch(1), me, root.id()).is_err(), "one job for each claim");
            writeln!(root.stdin.take().unwrap()).unwrap();
            let line = BufReader::new(root.stdout.take().unwrap()).lines().next().unwrap().unwrap();
            let step = ProcessId::of(line.parse().unwrap()).unwrap();

            assert_eq!(table().claims().unwrap(), BTreeSet::from(["c1".to_owned()]));
            table().end("c1", clock::now() + Duration::from_secs(10)).unwrap();
            assert!(step.open().is_none() && !root.wait().unwrap().success());
            assert!(table().claims().unwrap().is_empty());
            confinement.remove();
        }
    }
}
