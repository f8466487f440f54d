//! Finds a resource's descendants, wherever they have moved (R47).
//!
//! Each start command runs under a subreaper, to which the kernel gives all of its orphans. The subreapers are listed in
//! an extended attribute of the resource's cgroup, so the list ends with the cgroup, and every node and guard can read it.

use std::{collections::BTreeSet, io, path::Path};

use rustix::fs::{XattrFlags, getxattr, setxattr};
use serde::{Serialize, de::DeserializeOwned};
use tasuki_core::group::containment::{CgroupKind, is_shared_daemon};

use super::Cell;
use crate::process::{self, ProcessId};

const SUBREAPERS: &str = "user.tasuki.subreapers";
/// The names of the daemons that the configuration declares as shared. Absent without a declaration.
const SHARED_DAEMONS: &str = "user.tasuki.shared";
/// The processes that were moved here from scopes of their own.
const SCOPED_DAEMONS: &str = "user.tasuki.scoped";
const MAX_ATTRIBUTE_BYTES: usize = 64 << 10;

/// A descendant that is outside its resource's cgroup.
#[derive(Debug)]
pub(crate) struct EscapedProcess {
    pub(crate) id: ProcessId,
    /// Below the root of the hierarchy.
    pub(crate) cgroup: String,
}

impl EscapedProcess {
    pub(crate) fn is_in_container(&self) -> bool {
        CgroupKind::of(&self.cgroup) == CgroupKind::Container || !self.id.shares_namespace("pid")
    }
}

fn read<T: DeserializeOwned>(cgroup: &Path, attribute: &str) -> Option<T> {
    let mut value = vec![0; MAX_ATTRIBUTE_BYTES];
    let length = getxattr(cgroup, attribute, &mut value[..]).ok()?;
    serde_json::from_slice(&value[..length]).ok()
}

fn write(cgroup: &Path, attribute: &str, value: &impl Serialize) -> io::Result<()> {
    Ok(setxattr(cgroup, attribute, &serde_json::to_vec(value)?, XattrFlags::empty())?)
}

fn live_processes(cgroup: &Path, attribute: &str) -> Vec<ProcessId> {
    let listed: Vec<ProcessId> = read(cgroup, attribute).unwrap_or_default();
    listed.into_iter().filter(ProcessId::is_alive).collect()
}

fn add_process(cgroup: &Path, attribute: &str, process: ProcessId) -> io::Result<()> {
    write(cgroup, attribute, &[live_processes(cgroup, attribute), vec![process]].concat())
}

pub(crate) fn add_subreaper(cgroup: &Path, subreaper: ProcessId) -> io::Result<()> {
    add_process(cgroup, SUBREAPERS, subreaper)
}

impl Cell {
    pub(crate) fn declare_shared_daemons(&self, names: &[&str]) -> io::Result<()> {
        self.prepare()?;
        self.cgroup().map_or(Ok(()), |cgroup| write(cgroup, SHARED_DAEMONS, &names))
    }

    /// The members that other resources may depend on. After a declaration, those are the shared daemons that were moved
    /// here under the name of a wrapper.
    pub(crate) fn undeclared_daemons(&self) -> Vec<ProcessId> {
        let Some(cgroup) = self.cgroup() else { return Vec::new() };
        let (mut daemons, declared) =
            (live_processes(cgroup, SCOPED_DAEMONS), read::<Vec<String>>(cgroup, SHARED_DAEMONS));
        daemons
            .retain(|daemon| declared.as_ref().is_none_or(|names| is_shared_daemon(&daemon.name(), names)));
        daemons
    }

    /// Its descendants in other cgroups, parents first, without shared daemons and their children.
    pub(crate) fn escaped(&self) -> Vec<EscapedProcess> {
        let Some(own) = self.cgroup() else { return Vec::new() };
        let (subreapers, mut members) = (live_processes(own, SUBREAPERS), self.members().unwrap_or_default());
        members.sort_by_key(|member| member.start_time);
        let (mut seen, mut descendants) = (BTreeSet::new(), Vec::new());
        for root in subreapers.iter().chain(&members) {
            if !seen.contains(&root.pid) {
                descendants.extend(root.tree().into_iter().filter(|process| seen.insert(process.pid)));
            }
        }
        descendants.retain(|process| !members.contains(process) && !subreapers.contains(process));
        let (mut shared, mut escaped) = (BTreeSet::new(), Vec::new());
        for id in descendants {
            let (Some(cgroup), Some(stat)) = (id.cgroup(), process::stat(id.pid)) else { continue };
            let declared: Vec<String> = read(own, SHARED_DAEMONS).unwrap_or_default();
            if shared.contains(&stat.parent) || is_shared_daemon(&id.name(), &declared) {
                shared.insert(id.pid);
            } else if CgroupKind::of(&cgroup) != CgroupKind::Resource {
                escaped.push(EscapedProcess { id, cgroup });
            }
        }
        escaped
    }

    /// Moves a descendant back.
    pub(crate) fn recapture(&self, process: &EscapedProcess) -> io::Result<()> {
        self.admit(process.id)?;
        let may_be_shared = CgroupKind::of(&process.cgroup) == CgroupKind::Scope;
        if let Some(cgroup) = self.cgroup().filter(|_| may_be_shared) {
            let _only_a_warning_is_lost = add_process(cgroup, SCOPED_DAEMONS, process.id);
        }
        Ok(())
    }
}
