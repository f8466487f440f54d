//! Confinement with cgroup v2.

use std::{
    fs::{self, File},
    io::{self, Read, Seek},
    os::fd::AsFd,
    path::{Path, PathBuf},
};

use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    unistd::{AccessFlags, access},
};
use rustix::process::Signal;
use tasuki_core::{config::ProgramLimits, internal::mount_table::MountEntry, time::Timestamp};

use super::millis_left;
use crate::{
    process::{self, ProcessId},
    procfs,
};

/// This server's cgroup, with a child for each resource.
///
/// It is inside the cgroup that systemd delegated to the guard's service, so that the service's limits and
/// `systemctl status` include the resources. Without delegation it is under the hierarchy's root. That
/// location also holds what an earlier version started, and programs with limits that the service's cgroup
/// cannot apply (see [`supports_limits`]).
#[derive(Clone, Debug)]
pub(super) struct Root {
    path: PathBuf,
    /// The location under the hierarchy's root, if `path` is elsewhere.
    alternate: Option<PathBuf>,
}

impl Root {
    pub(super) fn at(path: PathBuf, instance: &str) -> Self {
        let mount = mounted().filter(|mount| accepts_processes(mount));
        let other = mount.map(|mount| instance_path(&mount, instance)).filter(|other| *other != path);
        Self { path, alternate: other }
    }

    /// Chooses and creates it. In order of preference: where this server's resources already run, in the
    /// delegated cgroup, under the hierarchy's root, under this process's own cgroup.
    pub(super) fn find(instance: &str, last: Option<PathBuf>) -> Option<Self> {
        let mount = mounted()?;
        let own = own_group(&procfs::read("/proc/self/cgroup").ok()?).map(|own| mount.join(own));
        let delegated = own.as_deref().and_then(delegated).map(Path::to_owned);
        let parents = delegated.into_iter().chain([mount]).chain(own);
        let found = last.filter(|last| is_populated(last)).or_else(|| {
            parents.map(|parent| (instance_path(&parent, instance), parent)).find_map(|(path, parent)| {
                prepare(&path).ok()?;
                // Moving a process needs write access to the common ancestor of source and destination.
                (accepts_processes(&parent) && accepts_processes(&path)).then_some(path)
            })
        })?;
        let root = Self::at(found, instance);
        root.alternate.iter().for_each(|other| remove_empty(other));
        Some(root)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The path of the cgroup with this name, which need not exist.
    pub(super) fn group(&self, name: &str) -> PathBuf {
        let other = self.alternate.as_ref().map(|other| other.join(name)).filter(|other| other.exists());
        other.unwrap_or_else(|| self.path.join(name))
    }

    /// The cgroup for a resource that is about to start and has no processes.
    pub(super) fn new_group(&self, name: &str, with_limits: bool) -> PathBuf {
        match &self.alternate {
            Some(other) if with_limits && !supports_limits(&self.path) => other.join(name),
            _ => self.path.join(name),
        }
    }

    pub(super) fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                names.extend(entry.file_name().into_string());
            }
        }
        let others =
            self.alternate.as_ref().map(|other| if_exists(fs::read_dir(other))).transpose()?.flatten();
        for entry in others.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name().into_string().ok().filter(|name| !names.contains(name));
            if entry.file_type()?.is_dir() {
                names.extend(name);
            }
        }
        Ok(names)
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        self.alternate.iter().for_each(|other| remove_empty(other));
        remove(&self.path)
    }
}

fn accepts_processes(group: &Path) -> bool {
    access(&group.join("cgroup.procs"), AccessFlags::W_OK).is_ok()
}

/// One server's cgroup below `parent`.
fn instance_path(parent: &Path, instance: &str) -> PathBuf {
    parent.join("tasuki").join(instance)
}

/// This cgroup or its parent, if an extended attribute shows that systemd delegated it to a service. A login
/// session's cgroup is not delegated, and ends with the session.
fn delegated(own: &Path) -> Option<&Path> {
    let is_delegated = |group: &&Path| {
        ["trusted.delegate", "user.delegate"].iter().any(|name| {
            let mut value = [0; 8];
            rustix::fs::getxattr(*group, *name, &mut value).is_ok_and(|length| value[..length] == *b"1")
        })
    };
    own.ancestors().take(2).find(is_delegated)
}

/// Whether controllers can be enabled below `path`. The kernel refuses that for a cgroup with processes of
/// its own, such as a service's when systemd started the guard directly in it (without `DelegateSubgroup=`,
/// from systemd 254).
fn supports_limits(path: &Path) -> bool {
    // The hierarchy's root has no `cgroup.type`, and is exempt.
    let mut groups = path.ancestors().take_while(|group| group.join("cgroup.type").exists());
    let has_processes = |group: &Path| {
        fs::read_to_string(group.join("cgroup.procs")).is_ok_and(|processes| !processes.trim().is_empty())
    };
    !groups.any(has_processes)
}

/// Whether any process runs in a cgroup or below it.
pub(super) fn is_populated(path: &Path) -> bool {
    let events = fs::read_to_string(path.join("cgroup.events")).unwrap_or_default();
    events.lines().any(|line| line == "populated 1")
}

/// Removes one server's empty cgroups, and the parent that all servers of this machine share if that is empty
/// too.
fn remove_empty(path: &Path) {
    let groups = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    for group in groups.filter(|path| path.is_dir()) {
        let _something_may_run = fs::remove_dir(group);
    }
    for group in [Some(path), path.parent()].into_iter().flatten() {
        let _something_may_be_left = fs::remove_dir(group);
    }
}

/// The mount point of the cgroup v2 hierarchy, if any.
pub(super) fn mounted() -> Option<PathBuf> {
    mount_point(procfs::mounts())
}

fn mount_point(mounts: impl IntoIterator<Item = MountEntry>) -> Option<PathBuf> {
    mounts.into_iter().find(|mount| mount.kind == "cgroup2").map(|mount| mount.point)
}

fn own_group(groups: &str) -> Option<String> {
    let path = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    (!path.is_empty()).then(|| path.to_owned())
}

pub(super) fn prepare(path: &Path) -> io::Result<()> {
    match fs::create_dir_all(path) {
        // Another server of this machine has just removed the empty group that both share.
        Err(error) if error.kind() == io::ErrorKind::NotFound => fs::create_dir_all(path),
        made => made,
    }
}

pub(super) fn members(path: &Path) -> io::Result<Vec<ProcessId>> {
    let mut pids = Vec::new();
    collect(path, &mut pids)?;
    Ok(process::running(pids)?.iter().map(|stat| stat.id).collect())
}

/// The processes of a cgroup itself, without those below it.
pub(super) fn direct_members(path: &Path) -> io::Result<Vec<process::Stat>> {
    let listed = if_exists(procfs::read(path.join("cgroup.procs")))?.unwrap_or_default();
    process::running(listed.lines().filter_map(|line| line.parse().ok()))
}

/// The cgroups directly below one.
pub(super) fn children(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut children = Vec::new();
    for entry in if_exists(fs::read_dir(path))?.into_iter().flatten() {
        let entry = entry?;
        children.extend(entry.file_type()?.is_dir().then(|| entry.path()));
    }
    Ok(children)
}

/// Recursive, because a program may create cgroups below its resource's.
fn collect(path: &Path, pids: &mut Vec<i32>) -> io::Result<()> {
    let Some(own) = if_exists(procfs::read(path.join("cgroup.procs")))? else { return Ok(()) };
    pids.extend(own.lines().filter_map(|line| line.parse::<i32>().ok()));
    children(path)?.iter().try_for_each(|child| collect(child, pids))
}

pub(super) fn kill(path: &Path) -> io::Result<()> {
    match fs::write(path.join("cgroup.kill"), "1") {
        Ok(()) => Ok(()),
        Err(_) if !path.exists() => Ok(()),
        // Before Linux 5.14 there is no such file; wait_until_empty repeats this.
        Err(error)
            if error.kind() == io::ErrorKind::NotFound || error.kind() == io::ErrorKind::PermissionDenied =>
        {
            for member in members(path)? {
                member.signal(Signal::KILL);
            }
            Ok(())
        }
        Err(error) => Err(error),
    }
}

/// Whether the kernel has the cgroup v2 freezer (Linux 5.2).
pub(super) fn can_freeze(path: &Path) -> bool {
    path.join("cgroup.freeze").exists()
}

/// The same before this server has a cgroup.
pub(super) fn machine_can_freeze() -> bool {
    mounted().is_some_and(|mount| hierarchy_can_freeze(&mount))
}

/// True unless a cgroup lacks the freezer. Every supported kernel has it, but an empty hierarchy cannot show that: its
/// root has neither `cgroup.freeze` nor `cgroup.type`. In a container, the mount point is an ordinary cgroup.
fn hierarchy_can_freeze(mount: &Path) -> bool {
    let lacks_freezer = |group: &Path| !can_freeze(group) && group.join("cgroup.type").exists();
    !lacks_freezer(mount) && !children(mount).unwrap_or_default().iter().any(|group| lacks_freezer(group))
}

/// Those of `controllers` that this machine's hierarchy lacks.
pub(super) fn missing_controllers(controllers: &[&'static str]) -> Vec<&'static str> {
    let has = mounted().and_then(|mount| fs::read_to_string(mount.join("cgroup.controllers")).ok());
    let has = has.unwrap_or_default();
    controllers.iter().copied().filter(|one| !has.split_whitespace().any(|known| known == *one)).collect()
}

/// The period of `cpu.max`, in microseconds.
const CPU_PERIOD_US: u64 = 100_000;

pub(super) fn apply_limits(path: &Path, limits: &ProgramLimits) -> io::Result<()> {
    let memory = limits.memory.map(|bytes| ("memory", "memory.max", bytes.to_string()));
    let cpu = limits.cpu_percent.map(|percent| {
        let time = (u64::from(percent) * CPU_PERIOD_US / 100).max(1000); // the kernel takes no less
        ("cpu", "cpu.max", format!("{time} {CPU_PERIOD_US}"))
    });
    for (controller, file, value) in memory.into_iter().chain(cpu) {
        let parent = path.parent().unwrap_or(path);
        let set = enable_controller(parent, controller).and_then(|()| fs::write(path.join(file), value));
        set.map_err(|error| io::Error::new(error.kind(), format!("{file}: {error}")))?;
    }
    Ok(())
}

/// Enables a controller for the children of `path`, and first in its ancestors where necessary.
fn enable_controller(path: &Path, controller: &str) -> io::Result<()> {
    let has = |file: &str| {
        let text = fs::read_to_string(path.join(file))?;
        io::Result::Ok(text.split_whitespace().any(|one| one == controller))
    };
    if has("cgroup.subtree_control")? {
        return Ok(());
    }
    if !has("cgroup.controllers")? {
        let above = path.parent().filter(|above| above.join("cgroup.subtree_control").exists());
        let none = || io::Error::new(io::ErrorKind::Unsupported, "the kernel lacks this cgroup controller");
        enable_controller(above.ok_or_else(none)?, controller)?;
    }
    fs::write(path.join("cgroup.subtree_control"), format!("+{controller}"))
}

/// Starts freezing; see [`wait_until_frozen`].
pub(super) fn freeze(path: &Path) -> io::Result<()> {
    fs::write(path.join("cgroup.freeze"), "1")
}

pub(super) fn thaw(path: &Path) -> io::Result<()> {
    if_exists(fs::write(path.join("cgroup.freeze"), "0")).map(|_| ())
}

/// Whether freezing was requested. False for a cgroup that does not exist.
pub(super) fn is_frozen(path: &Path) -> io::Result<bool> {
    let content = if_exists(fs::read_to_string(path.join("cgroup.freeze")))?;
    Ok(content.is_some_and(|text| text.trim() == "1"))
}

/// Waits until all processes are frozen. Returns `false` at `deadline`.
pub(super) fn wait_until_frozen(path: &Path, deadline: Timestamp) -> io::Result<bool> {
    wait_for_event(path, "frozen 1", deadline)
}

pub(super) fn wait_until_empty(path: &Path, deadline: Timestamp) -> io::Result<bool> {
    wait_for_event(path, "populated 0", deadline)
}

/// Waits for a line in `cgroup.events`. True at once if the cgroup does not exist.
fn wait_for_event(path: &Path, wanted: &str, deadline: Timestamp) -> io::Result<bool> {
    let Some(mut events) = if_exists(File::open(path.join("cgroup.events")))? else { return Ok(true) };
    loop {
        // Reading arms the notification: a change after it wakes the poll.
        let mut text = String::new();
        events.rewind()?;
        match events.read_to_string(&mut text) {
            Ok(_) => {}
            Err(error) if error.raw_os_error() == Some(nix::libc::ENODEV) => return Ok(true),
            Err(error) => return Err(error),
        }
        if text.lines().any(|line| line == wanted) {
            return Ok(true);
        }
        let Some(millis) = millis_left(deadline) else { return Ok(false) };
        let mut waiting = [PollFd::new(events.as_fd(), PollFlags::POLLPRI)];
        let _either_way_it_is_read = poll(&mut waiting, PollTimeout::from(millis));
    }
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    let Some(entries) = if_exists(fs::read_dir(path))? else { return Ok(()) };
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove(&entry.path())?;
        }
    }
    if_exists(fs::remove_dir(path)).map(|_| ())
}

/// Maps the errors of a removed cgroup to `None`.
fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error)
            if error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(nix::libc::ENODEV) =>
        {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn version_2_is_found_beside_version_1_and_alone() {
        let mount_point =
            |table: &str| mount_point(tasuki_core::internal::mount_table::parse(table.as_bytes()));
        let hybrid = "24 1 0:6 / /dev rw - devtmpfs udev rw\n\
                      31 25 0:27 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                      32 25 0:28 / /sys/fs/cgroup/unified rw,nosuid shared:9 - cgroup2 cgroup2 rw\n";
        assert_eq!(mount_point(hybrid), Some(PathBuf::from("/sys/fs/cgroup/unified")));
        let alone = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
        assert_eq!(mount_point(alone), Some(PathBuf::from("/sys/fs/cgroup")));
        assert_eq!(mount_point("31 25 0:27 / /x rw - cgroup cgroup rw,cpu\n"), None);
    }

    #[test]
    fn the_freezer_is_missing_only_if_a_cgroup_lacks_it() {
        let can_freeze_with = |files: &[&str]| {
            let mount = tempfile::tempdir().unwrap();
            for file in files.iter().map(|file| mount.path().join(file)) {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, "").unwrap();
            }
            hierarchy_can_freeze(mount.path())
        };
        assert!(can_freeze_with(&["cgroup.procs"]), "an empty hierarchy");
        assert!(can_freeze_with(&["cgroup.procs", "a/cgroup.type", "a/cgroup.freeze"]));
        assert!(can_freeze_with(&["cgroup.type", "cgroup.freeze"]), "a container");
        assert!(!can_freeze_with(&["cgroup.procs", "a/cgroup.type"]), "an old kernel");
        assert!(!can_freeze_with(&["cgroup.type"]), "a container on an old kernel");
    }

    /// A fake hierarchy of plain files: `root` has both controllers, and enables `cpu` for its children.
    fn hierarchy() -> (tempfile::TempDir, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let cell = root.path().join("root/tasuki/kiki/web.db");
        fs::create_dir_all(&cell).unwrap();
        for (group, has, hands_down) in
            [("root", "cpu memory", "cpu"), ("root/tasuki", "cpu", ""), ("root/tasuki/kiki", "", "")]
        {
            fs::write(root.path().join(group).join("cgroup.controllers"), has).unwrap();
            fs::write(root.path().join(group).join("cgroup.subtree_control"), hands_down).unwrap();
        }
        (root, cell)
    }

    #[test]
    fn a_limit_is_written_once_every_group_above_hands_its_controller_down() {
        let (root, cell) = hierarchy();
        let limits = ProgramLimits { memory: Some(1 << 30), cpu_percent: Some(150), open_files: Some(9) };
        apply_limits(&cell, &limits).unwrap();
        let read = |path: &Path| fs::read_to_string(path).unwrap();
        assert_eq!(read(&cell.join("memory.max")), "1073741824");
        assert_eq!(read(&cell.join("cpu.max")), "150000 100000");
        for group in ["root", "root/tasuki", "root/tasuki/kiki"] {
            let handed = read(&root.path().join(group).join("cgroup.subtree_control"));
            // A plain file keeps only the last write, whereas the kernel accumulates them.
            assert_eq!(handed, if group == "root" { "+memory" } else { "+cpu" }, "{group}");
        }
    }

    #[test]
    fn an_impossible_limit_is_an_error_that_names_it() {
        let (root, cell) = hierarchy();
        fs::write(root.path().join("root/cgroup.controllers"), "cpu").unwrap();
        let limits = ProgramLimits { memory: Some(1 << 30), ..ProgramLimits::default() };
        let error = apply_limits(&cell, &limits).unwrap_err().to_string();
        assert_eq!(error, "memory.max: the kernel lacks this cgroup controller");
        apply_limits(&cell, &ProgramLimits::default()).unwrap();
    }

    #[test]
    fn old_processes_are_found_in_place_and_new_ones_go_in_the_service_cgroup() {
        let dir = tempfile::tempdir().unwrap();
        let (path, other) = (dir.path().join("service/tasuki/kiki"), dir.path().join("tasuki/kiki"));
        fs::create_dir_all(path.join("web.new")).unwrap();
        fs::create_dir_all(other.join("web.old")).unwrap();
        let root = Root { path: path.clone(), alternate: Some(other.clone()) };
        assert_eq!(root.names().unwrap(), ["web.new", "web.old"]);
        assert_eq!(root.group("web.old"), other.join("web.old"));
        assert_eq!(root.group("web.new"), path.join("web.new"));
        assert_eq!(root.new_group("web.old", false), path.join("web.old"), "when it is started anew");

        remove_empty(&other);
        assert_eq!(root.names().unwrap(), ["web.new"]);
        assert!(!other.parent().unwrap().exists(), "and nothing is left of the old place");
        assert_eq!(root.group("web.old"), path.join("web.old"));
    }

    #[test]
    fn programs_with_limits_are_not_below_a_group_with_processes() {
        let dir = tempfile::tempdir().unwrap();
        let service = dir.path().join("service");
        let (path, other) = (service.join("tasuki/kiki"), dir.path().join("tasuki/kiki"));
        for group in [path.as_path(), path.parent().unwrap(), &service] {
            fs::create_dir_all(group).unwrap();
            fs::write(group.join("cgroup.type"), "domain\n").unwrap();
            fs::write(group.join("cgroup.procs"), "").unwrap();
        }
        let root = Root { path: path.clone(), alternate: Some(other.clone()) };
        assert_eq!(root.new_group("web.db", true), path.join("web.db"), "the guard is in a group of its own");
        fs::write(service.join("cgroup.procs"), "77\n").unwrap();
        assert_eq!(root.new_group("web.db", true), other.join("web.db"));
        assert_eq!(root.new_group("web.db", false), path.join("web.db"));
    }

    #[test]
    fn a_cgroup_is_delegated_when_systemd_marks_it_or_its_parent() {
        let dir = tempfile::tempdir().unwrap();
        let (service, guard) = (dir.path().join("service"), dir.path().join("service/guard"));
        fs::create_dir_all(&guard).unwrap();
        assert_eq!(delegated(&guard), None);
        let marked = rustix::fs::setxattr(&service, "user.delegate", b"1", rustix::fs::XattrFlags::empty());
        if let Err(error) = marked {
            println!("skipped, because this file system keeps no attributes: {error}");
            return;
        }
        assert_eq!(delegated(&guard), Some(&*service));
        assert_eq!(delegated(&service), Some(&*service));
        assert_eq!(delegated(&guard.join("further/down")), None);
    }

    #[test]
    fn own_group_is_that_of_version_2() {
        assert_eq!(own_group("4:memory:/a\n0::/user.slice/b\n"), Some("user.slice/b".into()));
        assert_eq!(own_group("0::/\n"), None);
    }
}
