//! Follows a resource's daemon, to notice that it was restarted by hand (R47).

use std::{
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use tasuki_core::{
    group::{
        containment::{CgroupKind, pid_files_in},
        succession::{ProcessDescription, Succession},
    },
    time::Timestamp,
};

use crate::{
    clock,
    confinement::members_of,
    process::{ProcessId, Stat},
};

/// The member that a declared pid file names, or else the oldest one.
#[derive(Debug)]
pub(super) struct Daemon {
    id: ProcessId,
    description: ProcessDescription,
    pid_file: Option<PathBuf>,
    last_seen: Timestamp,
}

impl Daemon {
    /// `members` are sorted by age. A `known` holder of a pid file gives way only to another holder.
    pub(super) fn among(
        members: &[(ProcessId, ProcessDescription)],
        configured: &[PathBuf],
        known: Option<Self>,
    ) -> Option<Self> {
        let last_seen = clock::now();
        let new = |(id, description): &(ProcessId, ProcessDescription), pid_file| Self {
            id: *id,
            description: description.clone(),
            pid_file,
            last_seen,
        };
        let named = members.iter().flat_map(|(_, member)| pid_files_of(member));
        let mut files = known.iter().flat_map(|it| &it.pid_file).chain(configured).cloned().chain(named);
        let holder = files.find_map(|file| {
            let pid = read_pid(&file)?;
            members.iter().find(|(id, _)| id.pid == pid).map(|member| new(member, Some(file)))
        });
        let oldest = members.first().filter(|_| known.as_ref().is_none_or(|it| it.pid_file.is_none()));
        holder.or_else(|| oldest.map(|member| new(member, None))).or(known)
    }

    /// Returns whether it still runs.
    pub(super) fn poll(&mut self) -> bool {
        let (now, is_alive) = (clock::now(), self.id.is_alive());
        if is_alive {
            self.last_seen = now;
        }
        is_alive
    }

    /// The processes outside all resources that may have replaced it.
    pub(super) fn replacements(&self, all: &[Stat]) -> Vec<(ProcessId, Succession)> {
        let in_pid_file = self.pid_file.as_deref().and_then(read_pid);
        let is_candidate = |id: &ProcessId| {
            id.start_time >= self.id.start_time
                && id.program().as_ref() == Some(&self.description.program)
                && ["net", "pid"].iter().all(|kind| id.shares_namespace(kind))
        };
        let classify = |id: ProcessId| {
            let cgroup = id.cgroup().filter(|cgroup| CgroupKind::of(cgroup) != CgroupKind::Resource)?;
            match id.describe()?.succession(&self.description, self.last_seen, in_pid_file) {
                Succession::Unrelated => None,
                _ if has_another_manager(id, &cgroup) => Some((id, Succession::Lookalike)),
                succession => Some((id, succession)),
            }
        };
        all.iter().map(|stat| stat.id).filter(is_candidate).filter_map(classify).collect()
    }
}

/// A service that has other processes too, such as sshd or cron, is only where the command was run.
fn has_another_manager(id: ProcessId, cgroup: &str) -> bool {
    let tree = id.tree();
    match CgroupKind::of(cgroup) {
        CgroupKind::Service => members_of(cgroup).iter().all(|member| tree.contains(member)),
        kind => kind == CgroupKind::Container,
    }
}

/// Those on its command line, and the lock file of the data directory in which PostgreSQL works.
fn pid_files_of(process: &ProcessDescription) -> Vec<PathBuf> {
    let data = (process.program == "postgres").then(|| fs::read_link(format!("/proc/{}/cwd", process.pid)));
    let named = process.arguments.iter().flat_map(|argument| pid_files_in(argument));
    data.into_iter().flatten().map(|data| data.join("postmaster.pid")).chain(named).collect()
}

fn read_pid(path: &Path) -> Option<i32> {
    fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    let mut start = Vec::new();
    fs::File::open(path).ok()?.take(32).read_to_end(&mut start).ok()?;
    String::from_utf8_lossy(&start).split_whitespace().next()?.parse().ok()
}
