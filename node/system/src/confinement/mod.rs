//! Tracks a resource's processes, so that all of them can be found and killed, including daemons.
//!
//! With cgroup v2, each resource has its own cgroup. Without it, or without permission, processes carry a
//! mark in their environment, and those that cleared it are found by parent and session. The guard is their
//! child subreaper, so none can leave its process tree.

mod cgroup;
mod lineage;
mod marked;
mod unit;

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use tasuki_core::{
    config::ProgramLimits,
    ids::{GroupName, ResourceName},
    time::Timestamp,
};

pub(crate) use self::lineage::{EscapedProcess, add_subreaper};
pub use self::unit::{HeldUnit, UnitGroup};
use crate::{clock, layout::Layout, process::ProcessId, records};

/// The environment variable that names the resource a process belongs to.
pub const MARK: &str = "TASUKI_RESOURCE";
/// The environment variable by which the guard tells its node which confinement it uses.
pub const CONFINEMENT_VARIABLE: &str = "TASUKI_CONFINEMENT";
const PROCESSES: &str = "processes";

/// Whether the kernel has the cgroup freezer. Works before any resource runs.
#[must_use]
pub fn machine_can_freeze() -> bool {
    cgroup::machine_can_freeze()
}

/// The cgroup controllers for resource limits that the kernel lacks. Works before any resource runs.
#[must_use]
pub fn machine_cannot_limit() -> Vec<&'static str> {
    cgroup::missing_controllers(&["memory", "cpu"])
}

/// The processes of a cgroup, as `/proc/PID/cgroup` names it, and of its descendants.
pub(crate) fn members_of(cgroup: &str) -> Vec<ProcessId> {
    let path = cgroup::mounted().map(|mount| mount.join(cgroup.trim_start_matches('/')));
    path.and_then(|path| cgroup::members(&path).ok()).unwrap_or_default()
}

/// Which of a resource's processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The processes of its start command.
    Main,
    /// Its stop command, which must not count as the running resource.
    Stop,
}

/// How resources of one server are confined.
#[derive(Clone, Debug)]
pub struct Confinement {
    instance: String,
    kind: Kind,
}

#[derive(Clone, Debug)]
enum Kind {
    Cgroup(cgroup::Root),
    Marked,
}

impl Confinement {
    /// Uses cgroups where possible, and marks otherwise.
    #[must_use]
    pub fn detect(layout: &Layout) -> Self {
        let last = fs::read_to_string(layout.confinement()).ok().map(PathBuf::from);
        let kind = cgroup::Root::find(layout.instance(), last).map_or(Kind::Marked, Kind::Cgroup);
        Self { instance: layout.instance().to_owned(), kind }
    }

    /// Uses marks, even if cgroups are available.
    #[must_use]
    pub fn marked(layout: &Layout) -> Self {
        Self { instance: layout.instance().to_owned(), kind: Kind::Marked }
    }

    /// The confinement whose [`name`](Self::name) the guard passed to its node. Detected if there is no
    /// guard.
    #[must_use]
    pub fn inherited(layout: &Layout) -> Self {
        match std::env::var(CONFINEMENT_VARIABLE) {
            Ok(name) if name == PROCESSES => Self::marked(layout),
            Ok(path) => Self {
                instance: layout.instance().to_owned(),
                kind: Kind::Cgroup(cgroup::Root::at(path.into(), layout.instance())),
            },
            Err(_) => Self::detect(layout),
        }
    }

    /// The path of this server's cgroup, or `processes`.
    #[must_use]
    pub fn name(&self) -> String {
        match &self.kind {
            Kind::Cgroup(root) => root.path().display().to_string(),
            Kind::Marked => PROCESSES.to_owned(),
        }
    }

    /// Records the cgroup, so that a later guard finds it even if it is started differently.
    ///
    /// # Errors
    /// If the runtime directory cannot be written.
    pub fn remember(&self, layout: &Layout) -> io::Result<()> {
        fs::write(layout.confinement(), self.name())
    }

    /// Whether marks are used instead of cgroups.
    #[must_use]
    pub fn is_marked(&self) -> bool {
        matches!(self.kind, Kind::Marked)
    }

    /// Whether resources can be frozen, which needs cgroups with the freezer.
    #[must_use]
    pub fn can_freeze(&self) -> bool {
        match &self.kind {
            Kind::Cgroup(root) => cgroup::can_freeze(root.path()),
            Kind::Marked => false,
        }
    }

    /// The cell of a resource.
    #[must_use]
    pub fn cell(&self, group: &GroupName, resource: &ResourceName, part: Part) -> Cell {
        self.cell_in(group, resource, part, |root, name| root.group(name))
    }

    /// The cell for a resource that is about to start and has no processes.
    #[must_use]
    pub fn new_cell(&self, group: &GroupName, resource: &ResourceName, limits: &ProgramLimits) -> Cell {
        let with_limits = limits.need_control_group();
        self.cell_in(group, resource, Part::Main, |root, name| root.new_group(name, with_limits))
    }

    fn cell_in(
        &self,
        group: &GroupName,
        resource: &ResourceName,
        part: Part,
        cgroup_path: impl Fn(&cgroup::Root, &str) -> PathBuf,
    ) -> Cell {
        let name = records::file_name(group, resource);
        let mark = format!("{}/{}", self.instance, name.replacen('.', "/", 1));
        let (name, mark) = match part {
            Part::Main => (name, mark),
            Part::Stop => (format!("{name}.stop"), format!("{mark}/stop")),
        };
        let kind = match &self.kind {
            Kind::Cgroup(root) => CellKind::Cgroup(cgroup_path(root, &name)),
            Kind::Marked => CellKind::Marked(marked::Tracker::new(mark.clone())),
        };
        Cell { group: group.clone(), resource: resource.clone(), part, mark, kind }
    }

    /// The cells that may have processes.
    ///
    /// # Errors
    /// If the cgroups or `/proc` cannot be read.
    pub fn cells(&self) -> io::Result<Vec<Cell>> {
        let names = match &self.kind {
            Kind::Cgroup(root) => root.names()?,
            Kind::Marked => marked::names(&self.instance)?,
        };
        Ok(names.iter().filter_map(|name| self.cell_named(name)).collect())
    }

    /// The resources that have processes.
    ///
    /// # Errors
    /// If the cgroups or `/proc` cannot be read.
    pub fn running(&self) -> io::Result<BTreeMap<(GroupName, ResourceName), Vec<ProcessId>>> {
        let mut running = BTreeMap::new();
        for cell in self.cells()? {
            let members = cell.members()?;
            if !members.is_empty() {
                running.entry((cell.group, cell.resource)).or_insert_with(Vec::new).extend(members);
            }
        }
        Ok(running)
    }

    /// Removes this server's cgroup, if it is empty.
    pub fn remove(&self) {
        if let Kind::Cgroup(root) = &self.kind {
            let _stays_for_the_next_time = root.remove();
        }
    }

    fn cell_named(&self, name: &str) -> Option<Cell> {
        let (name, part) = match name.strip_suffix(".stop") {
            Some(name) => (name, Part::Stop),
            None => (name, Part::Main),
        };
        let (group, resource) = records::parse_file_name(name)?;
        Some(self.cell(&group, &resource, part))
    }
}

/// The set of one resource's processes: a cgroup, or those with its mark.
#[derive(Clone, Debug)]
pub struct Cell {
    pub group: GroupName,
    pub resource: ResourceName,
    pub part: Part,
    mark: String,
    kind: CellKind,
}

#[derive(Clone, Debug)]
enum CellKind {
    Cgroup(std::path::PathBuf),
    Marked(marked::Tracker),
}

/// Why a cell could not be emptied.
#[derive(Debug, thiserror::Error)]
pub enum ConfinementError {
    /// These processes survive SIGKILL, most likely in uninterruptible I/O (state D).
    #[error("processes {pids:?} were killed and have not ended")]
    StillThere { pids: Vec<i32> },
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Cell {
    /// Creates the cgroup.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn prepare(&self) -> io::Result<()> {
        match &self.kind {
            CellKind::Cgroup(path) => cgroup::prepare(path),
            CellKind::Marked(_) => Ok(()),
        }
    }

    /// Applies limits to all of its processes together.
    ///
    /// # Errors
    /// If the kernel refuses, or there are no cgroups.
    pub fn limit(&self, limits: &ProgramLimits) -> io::Result<()> {
        match &self.kind {
            CellKind::Cgroup(path) => cgroup::apply_limits(path, limits),
            CellKind::Marked(_) if limits.need_control_group() => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "cgroups are not available to Tasuki on this server",
            )),
            CellKind::Marked(_) => Ok(()),
        }
    }

    /// The environment variable and value that mark its processes.
    #[must_use]
    pub fn mark(&self) -> (&'static str, &str) {
        (MARK, &self.mark)
    }

    /// The cgroup that its processes must enter.
    #[must_use]
    pub fn cgroup(&self) -> Option<&Path> {
        match &self.kind {
            CellKind::Cgroup(path) => Some(path),
            CellKind::Marked(_) => None,
        }
    }

    /// With marks, adds the session of the start command `leader`. Only for a cell that is used at once,
    /// before that pid can be reused.
    pub fn know_leader(&self, leader: ProcessId) {
        if let CellKind::Marked(tracker) = &self.kind {
            tracker.track_session(leader);
        }
    }

    /// Its live processes.
    ///
    /// # Errors
    /// If the cgroup or `/proc` cannot be read.
    pub fn members(&self) -> io::Result<Vec<ProcessId>> {
        match &self.kind {
            CellKind::Cgroup(path) => cgroup::members(path),
            CellKind::Marked(tracker) => tracker.members(),
        }
    }

    /// Moves a process into its cgroup.
    pub(crate) fn admit(&self, process: ProcessId) -> io::Result<()> {
        let cgroup = self.cgroup().ok_or(io::ErrorKind::Unsupported)?;
        let _still_that_process = process.open().ok_or(io::ErrorKind::NotFound)?;
        fs::write(cgroup.join("cgroup.procs"), process.pid.to_string())
    }

    pub(crate) fn name(&self) -> (GroupName, ResourceName) {
        (self.group.clone(), self.resource.clone())
    }

    /// Freezes all processes. Returns `false` if they are not frozen by `deadline`: the caller must then kill
    /// them.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn freeze(&self, deadline: Timestamp) -> io::Result<bool> {
        match &self.kind {
            CellKind::Cgroup(path) => {
                cgroup::freeze(path)?;
                cgroup::wait_until_frozen(path, deadline)
            }
            CellKind::Marked(_) => Ok(false),
        }
    }

    /// Freezes all processes, and any that enter later, without waiting for those that are blocked in the kernel.
    ///
    /// # Errors
    /// If the kernel refuses, or there are no cgroups.
    pub fn suspend(&self) -> io::Result<()> {
        cgroup::freeze(self.cgroup().ok_or(io::ErrorKind::Unsupported)?)
    }

    /// Whether its cgroup has a process.
    #[must_use]
    pub fn is_populated(&self) -> bool {
        self.cgroup().is_some_and(cgroup::is_populated)
    }

    /// Resumes frozen processes.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn thaw(&self) -> io::Result<()> {
        match &self.kind {
            CellKind::Cgroup(path) => cgroup::thaw(path),
            CellKind::Marked(_) => Ok(()),
        }
    }

    /// Whether freezing was requested.
    ///
    /// # Errors
    /// If the cgroup cannot be read.
    pub fn is_frozen(&self) -> io::Result<bool> {
        match &self.kind {
            CellKind::Cgroup(path) => cgroup::is_frozen(path),
            CellKind::Marked(_) => Ok(false),
        }
    }

    /// Sends SIGKILL to all processes, without waiting.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn kill(&self) -> io::Result<()> {
        match &self.kind {
            CellKind::Cgroup(path) => cgroup::kill(path),
            CellKind::Marked(tracker) => tracker.kill(),
        }
    }

    /// Waits until no process is left. Returns `false` at `deadline`.
    ///
    /// # Errors
    /// If the cgroup or `/proc` cannot be read.
    pub fn wait_until_empty(&self, deadline: Timestamp) -> io::Result<bool> {
        match &self.kind {
            CellKind::Cgroup(path) => cgroup::wait_until_empty(path, deadline),
            CellKind::Marked(tracker) => tracker.wait_until_empty(deadline, false),
        }
    }

    /// Kills all processes and waits for them, at most until `deadline`.
    ///
    /// # Errors
    /// If any remain.
    pub fn kill_and_wait(&self, deadline: Timestamp) -> Result<(), ConfinementError> {
        let empty = match &self.kind {
            CellKind::Cgroup(path) => {
                cgroup::kill(path)?;
                cgroup::wait_until_empty(path, deadline)?
            }
            CellKind::Marked(tracker) => tracker.wait_until_empty(deadline, true)?,
        };
        if empty {
            return Ok(());
        }
        let pids = self.members()?.iter().map(|process| process.pid).collect();
        Err(ConfinementError::StillThere { pids })
    }

    /// Removes the cgroup, if it exists.
    ///
    /// # Errors
    /// If it is not empty.
    pub fn remove(&self) -> io::Result<()> {
        match &self.kind {
            CellKind::Cgroup(path) => cgroup::remove(path),
            CellKind::Marked(_) => Ok(()),
        }
    }
}

/// The time until `deadline` in milliseconds, for [`nix::poll`]. At least 1, so that the caller does not
/// spin; `None` once it has passed.
pub(crate) fn millis_left(deadline: Timestamp) -> Option<u16> {
    let left = deadline.since(clock::now());
    (left > Duration::ZERO).then(|| u16::try_from(left.as_millis()).unwrap_or(u16::MAX).max(1))
}
