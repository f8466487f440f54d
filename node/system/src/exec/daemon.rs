//! Follows a resource's daemons, to notice that one was restarted by hand (R47).

use std::{
    collections::BTreeMap,
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use tasuki_core::{
    group::{
        containment::{CgroupKind, pid_file_options, pid_files_in},
        succession::{ProcessDescription, Succession},
    },
    time::Timestamp,
};

use crate::{
    clock,
    confinement::members_of,
    process::{self, ProcessId, Stat},
};

/// A member that a declared pid file names, or that the start command has left.
#[derive(Debug)]
pub(super) struct Daemon {
    id: ProcessId,
    description: ProcessDescription,
    pid_file: Option<PathBuf>,
    /// Its parent, if that is a member too.
    wrapper: Option<(ProcessId, ProcessDescription)>,
    last_seen: Timestamp,
}

impl Daemon {
    /// Brings `known` up to date with the `members` of a resource that was up at `started`. A daemon that has ended stays
    /// until a member takes its place.
    pub(super) fn update(
        known: &mut Vec<Self>,
        members: &[(ProcessId, ProcessDescription)],
        configured: &[PathBuf],
        started: Timestamp,
    ) {
        let last_seen = clock::now();
        let named = members.iter().flat_map(|(_, member)| pid_files_of(member));
        let files = known.iter().flat_map(|it| &it.pid_file).chain(configured).cloned().chain(named);
        let mut files: BTreeMap<i32, PathBuf> =
            files.filter_map(|file| Some((read_pid(&file)?, file))).collect();
        for (id, description) in members {
            let same = known.iter().find(|it| it.id == *id);
            let pid_file = files.remove(&id.pid).or_else(|| same?.pid_file.clone());
            let parent = process::stat(id.pid).map(|stat| stat.parent);
            let wrapper = members.iter().find(|(member, _)| Some(member.pid) == parent).cloned();
            if pid_file.is_none() && wrapper.is_some() {
                continue;
            }
            let is_replaced = |it: &Self| {
                let has_ended = || it.description.program == description.program && !it.id.is_alive();
                it.id == *id || it.pid_file == pid_file && (pid_file.is_some() || has_ended())
            };
            if pid_file.is_some() || id.began() <= started || known.iter().any(is_replaced) {
                known.retain(|it| !is_replaced(it));
                known.push(Self { id: *id, description: description.clone(), pid_file, wrapper, last_seen });
            }
        }
    }

    /// Returns whether it has ended, or may have been reloaded.
    pub(super) fn poll(&mut self) -> bool {
        let now = clock::now();
        if !self.id.is_alive() {
            return true;
        }
        self.last_seen = now;
        let Some(pid_file) = &self.pid_file else { return self.description.drains_after_reload() };
        let other = read_pid(pid_file).filter(|pid| *pid != self.id.pid);
        other.and_then(|pid| ProcessId::of(pid)?.describe()).is_some_and(|other| other.is_reload())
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
                Succession::Successor => Some((self.new_wrapper(id).unwrap_or(id), Succession::Successor)),
                succession => Some((id, succession)),
            }
        };
        all.iter().map(|stat| stat.id).filter(is_candidate).filter_map(classify).collect()
    }

    /// The parent of a successor, if it has taken the place of this daemon's wrapper.
    fn new_wrapper(&self, successor: ProcessId) -> Option<ProcessId> {
        let (_, wrapper) = self.wrapper.as_ref().filter(|(id, _)| !id.is_alive())?;
        let parent = ProcessId::of(process::stat(successor.pid)?.parent)?;
        let cgroup = parent.cgroup().filter(|cgroup| CgroupKind::of(cgroup) != CgroupKind::Resource)?;
        let replaces = parent.describe()?.replaces_wrapper(wrapper, self.last_seen);
        (replaces && !has_another_manager(parent, &cgroup)).then_some(parent)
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
    data.into_iter()
        .flatten()
        .map(|data| data.join("postmaster.pid"))
        .chain(named)
        .chain(pid_file_options(&process.arguments))
        .collect()
}

fn read_pid(path: &Path) -> Option<i32> {
    fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    let mut start = Vec::new();
    fs::File::open(path).ok()?.take(32).read_to_end(&mut start).ok()?;
    String::from_utf8_lossy(&start).split_whitespace().next()?.parse().ok()
}
