//! Attributes processes to resources, wherever they have moved (R47).
//!
//! A process belongs to the resource of its nearest ancestor that is in a resource's cgroup. An orphan has lost that
//! ancestor, but the guard adopts it, and it still has its resource's *tag*. The tag is the timer slack: every child
//! inherits it, and unlike the environment and the limits it survives `su -`, PAM and container runtimes. It is always
//! below the default, so no timer fires later for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    num::NonZeroU64,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use tasuki_core::{group::cleanup::Name, time::Timestamp};

use super::{Confinement, Kind, Part, cgroup};
use crate::{
    clock,
    process::{self, ProcessId},
};

/// In nanoseconds. The kernel's default timer slack is the end of this range.
const TAGS: std::ops::Range<u64> = 20_000..50_000;
/// Bounds the recursion over a process's ancestors.
const MAX_DEPTH: u32 = 64;

/// The inode numbers of cgroups are consecutive, so two resources share a tag only if 30,000 cgroups were created
/// between their starts.
fn tag_of(cgroup: &Path) -> Option<u64> {
    Some(TAGS.start + fs::metadata(cgroup).ok()?.ino() % (TAGS.end - TAGS.start))
}

/// Gives this process, and so its descendants, the tag of its cgroup.
pub(crate) fn tag_descendants(cgroup: &Path) {
    let _ancestors_still_count =
        rustix::thread::set_current_timer_slack(tag_of(cgroup).and_then(NonZeroU64::new));
}

/// Where a process comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Origin {
    /// It is in this resource's cgroup.
    Confined(Name),
    /// It descends from this resource, and is in another cgroup.
    Escaped(Name, ProcessId),
    /// The guard, the node, or one of their helpers.
    Tasuki,
    /// A stop command, or a process of another server on this machine.
    Other,
    Foreign,
}

/// The origins of this machine's processes. Each is looked up once, so an idle pass reads one file.
#[derive(Debug)]
pub(crate) struct Lineage {
    confinement: Confinement,
    /// The mount point of the cgroup hierarchy.
    mount: PathBuf,
    guard: i32,
    origins: BTreeMap<i32, Origin>,
    new_foreign: Vec<i32>,
    /// The resource of each tag, read at most once per pass.
    tags: Option<BTreeMap<u64, Option<Name>>>,
    /// The last pid that the kernel had issued before the last pass.
    last_pid: Option<String>,
}

impl Lineage {
    /// `None` without cgroups.
    pub(crate) fn new(confinement: &Confinement, guard: i32) -> Option<Self> {
        let mount = cgroup::mounted().filter(|_| !confinement.is_marked())?;
        let (origins, confinement) = (BTreeMap::new(), confinement.clone());
        Some(Self { confinement, mount, guard, origins, new_foreign: Vec::new(), tags: None, last_pid: None })
    }

    /// Looks at the processes of the chosen resources again: one may move without a fork.
    pub(crate) fn doubt(&mut self, chosen: impl Fn(&Name) -> bool) {
        let is_doubted = |origin: &Origin| match origin {
            Origin::Confined(name) | Origin::Escaped(name, _) => chosen(name),
            Origin::Tasuki => true,
            Origin::Other | Origin::Foreign => false,
        };
        let doubted: Vec<i32> =
            self.origins.iter().filter(|(_, it)| is_doubted(it)).map(|(pid, _)| *pid).collect();
        self.origins.retain(|_, origin| !is_doubted(origin));
        self.tags = None;
        doubted.into_iter().for_each(|pid| drop(self.origin(pid, MAX_DEPTH)));
    }

    /// Looks up the new processes, the highest pids first, until `deadline`.
    pub(crate) fn update(&mut self, deadline: Option<Timestamp>) -> io::Result<()> {
        let last_pid =
            fs::read_to_string("/proc/loadavg").ok().and_then(|text| Some(text.rsplit(' ').next()?.into()));
        if last_pid.is_some() && last_pid == self.last_pid {
            return Ok(());
        }
        let names = fs::read_dir("/proc")?.flatten().map(|entry| entry.file_name());
        let pids: BTreeSet<i32> = names.filter_map(|name| name.to_str()?.parse().ok()).collect();
        self.origins.retain(|pid, _| pids.contains(pid));
        (self.last_pid, self.tags) = (last_pid, None);
        let new: Vec<i32> = pids.into_iter().rev().filter(|pid| !self.origins.contains_key(pid)).collect();
        let in_time = new.into_iter().take_while(|_| deadline.is_none_or(|deadline| clock::now() < deadline));
        in_time.for_each(|pid| drop(self.origin(pid, MAX_DEPTH)));
        Ok(())
    }

    /// The processes that were found to be foreign since the last call.
    pub(crate) fn take_foreign(&mut self) -> Vec<i32> {
        std::mem::take(&mut self.new_foreign)
    }

    /// The escaped processes that are alive.
    pub(crate) fn escaped(&self) -> Vec<(Name, ProcessId)> {
        let escaped = self.origins.values().filter_map(|origin| match origin {
            Origin::Escaped(name, process) => Some((name.clone(), *process)),
            _ => None,
        });
        escaped.filter(|(_, process)| process.open().is_some()).collect()
    }

    /// Records that a process was moved into its resource's cgroup.
    pub(crate) fn set_confined(&mut self, pid: i32, name: Name) {
        self.origins.insert(pid, Origin::Confined(name));
    }

    /// The cgroup of a process.
    pub(crate) fn cgroup_of(&self, pid: i32) -> Option<PathBuf> {
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        Some(self.mount.join(groups.lines().find_map(|line| line.strip_prefix("0::/"))?))
    }

    fn origin(&mut self, pid: i32, depth: u32) -> Origin {
        if let Some(known) = self.origins.get(&pid) {
            return known.clone();
        }
        let Some(origin) = self.look_up(pid, depth) else { return Origin::Other };
        self.new_foreign.extend((origin == Origin::Foreign).then_some(pid));
        self.origins.insert(pid, origin.clone());
        origin
    }

    /// `None` if the process has ended.
    fn look_up(&mut self, pid: i32, depth: u32) -> Option<Origin> {
        let (Kind::Cgroup(root), cgroup) = (&self.confinement.kind, self.cgroup_of(pid)?) else {
            return None;
        };
        if pid == self.guard {
            return Some(Origin::Tasuki);
        }
        if let Some(name) = root.name_at(&cgroup) {
            let cell = self.confinement.cell_named(name).filter(|cell| cell.part == Part::Main);
            return Some(cell.map_or(Origin::Other, |cell| Origin::Confined(cell.name())));
        }
        let stat = process::stat(pid)?;
        let is_root = stat.parent == 0 || depth == 0;
        Some(match if is_root { Origin::Foreign } else { self.origin(stat.parent, depth - 1) } {
            Origin::Confined(name) | Origin::Escaped(name, _) => Origin::Escaped(name, stat.id),
            Origin::Tasuki => self.tagged(pid).map_or(Origin::Tasuki, |name| Origin::Escaped(name, stat.id)),
            Origin::Foreign if !cgroup.iter().any(|part| part == "tasuki") => Origin::Foreign,
            Origin::Foreign | Origin::Other => Origin::Other,
        })
    }

    fn tagged(&mut self, pid: i32) -> Option<Name> {
        let tag = fs::read_to_string(format!("/proc/{pid}/timerslack_ns")).ok()?.trim().parse().ok();
        let tag = tag.filter(|tag| TAGS.contains(tag))?;
        let tags = self.tags.get_or_insert_with(|| {
            let mut tags = BTreeMap::new();
            for cell in self.confinement.cells().into_iter().flatten().filter(|cell| cell.part == Part::Main)
            {
                // A tag that two resources share names neither.
                if let Some(tag) = cell.cgroup().and_then(tag_of) {
                    tags.entry(tag).and_modify(|name| *name = None).or_insert_with(|| Some(cell.name()));
                }
            }
            tags
        });
        tags.get(&tag).cloned().flatten()
    }
}
