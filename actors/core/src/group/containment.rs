//! Decides when freezing or killing a resource's cgroup is not enough, and when a foreign process is an instance of
//! the resource (R47).

use std::{
    collections::BTreeSet,
    ffi::{OsStr, OsString},
    net::SocketAddr,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::order::GroupOrder;
use crate::{
    config::{ExecConfig, GroupConfig},
    ids::ResourceName,
    types::Call,
};

/// When the guard runs a program's `stop` command. A process that is known to act outside the cgroup is always a reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum UndoWhen {
    /// Its effect is a setting, or a service that another manager runs.
    Always,
    /// Its daemon may have been restarted by hand.
    CgroupIsEmpty,
    /// It is starting, or is a job that may end.
    KnownOutside,
}

impl UndoWhen {
    /// `left_processes` is `None` while the start command runs.
    #[must_use]
    pub fn of(config: &ExecConfig, left_processes: Option<bool>) -> Self {
        match left_processes {
            _ if config.only_configures => Self::Always,
            Some(false) => Self::Always,
            Some(true) if config.wait || config.watch => Self::CgroupIsEmpty,
            Some(true) | None => Self::KnownOutside,
        }
    }

    #[must_use]
    pub fn applies(self, has_processes: bool, acts_outside: bool) -> bool {
        acts_outside || self == Self::Always || self == Self::CgroupIsEmpty && !has_processes
    }
}

/// What a group's configuration says about the things that its processes hold.
#[derive(Clone, Debug, Default)]
pub struct GroupFootprint {
    order: GroupOrder,
    mounts: Vec<PathBuf>,
    pid_files: BTreeSet<PathBuf>,
}

impl GroupFootprint {
    #[must_use]
    pub fn of(config: &GroupConfig) -> Self {
        let mut footprint = Self { order: GroupOrder::of(config), ..Self::default() };
        for (name, resource) in &config.resources {
            footprint.mounts.extend(resource.kind.mount_point().map(Path::to_owned));
            let Some(programs) = resource.kind.programs(name, Call::Start) else { continue };
            let commands = programs.stop.iter().chain(programs.check.iter().map(|check| &check.command));
            let words = commands.flatten().chain(&programs.start).chain(programs.environment.values());
            footprint.pid_files.extend(words.flat_map(|word| pid_files_in(word)));
        }
        footprint
    }

    #[must_use]
    pub fn needs(&self, resource: &ResourceName) -> BTreeSet<ResourceName> {
        self.order.all_needs(resource).into_iter().cloned().collect()
    }

    /// The group's mount point that a path is below.
    #[must_use]
    pub fn mount_of(&self, path: &Path) -> Option<&Path> {
        self.mounts.iter().map(PathBuf::as_path).find(|mount| path.starts_with(mount))
    }

    pub fn pid_files(&self) -> impl Iterator<Item = &Path> {
        self.pid_files.iter().map(PathBuf::as_path)
    }
}

/// The absolute paths that end in `.pid`, in an argument or a shell script.
pub fn pid_files_in(text: &str) -> impl Iterator<Item = PathBuf> {
    let words = text.split(|letter: char| letter.is_whitespace() || "=;'\"()<>\0".contains(letter));
    words.filter(|word| word.starts_with('/') && word.ends_with(".pid")).map(PathBuf::from)
}

/// Something that only an instance of a resource has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Holding {
    Listener(SocketAddr),
    UnixListener(PathBuf),
    /// The file has the process's id.
    PidFile(PathBuf),
    /// Shells and backup tools use a mount too, so the command line must be the same.
    Mount {
        path: PathBuf,
        command: String,
    },
}

/// The executables of a resource's processes, each with what it was seen to hold.
#[derive(Clone, Debug, Default)]
pub struct Fingerprint(BTreeSet<(OsString, Holding)>);

/// Only the file name counts, because an upgrade may install the executable in a new directory.
fn name_of(executable: &Path) -> &OsStr {
    executable.file_name().unwrap_or_default()
}

impl Fingerprint {
    /// Bounds the memory for a program that opens listeners on changing ports.
    const MAX_HOLDINGS: usize = 256;

    pub fn learn(&mut self, executable: &Path, holdings: impl IntoIterator<Item = Holding>) {
        let room = Self::MAX_HOLDINGS.saturating_sub(self.0.len());
        self.0
            .extend(holdings.into_iter().take(room).map(|holding| (name_of(executable).to_owned(), holding)));
    }

    /// Whether a process with this executable is worth examining.
    #[must_use]
    pub fn knows(&self, executable: &Path) -> bool {
        self.0.iter().any(|(known, _)| known == name_of(executable))
    }

    pub fn pid_files(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().filter_map(|(_, holding)| match holding {
            Holding::PidFile(path) => Some(path.as_path()),
            _ => None,
        })
    }

    /// The holding that makes a process an instance. Another program on the same port is none, and neither is one
    /// that a stale or forged pid file names.
    pub fn recognises(
        &self,
        executable: &Path,
        holdings: impl IntoIterator<Item = Holding>,
    ) -> Option<Holding> {
        holdings
            .into_iter()
            .find(|holding| self.0.contains(&(name_of(executable).to_owned(), holding.clone())))
    }
}

impl std::fmt::Display for Holding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Listener(address) => write!(f, "listens on {address}"),
            Self::UnixListener(path) => write!(f, "listens on {}", path.display()),
            Self::PidFile(path) => write!(f, "is named by {}", path.display()),
            Self::Mount { path, .. } => write!(f, "has its command line and uses {}", path.display()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r47_stop_runs_whenever_the_cgroup_may_not_hold_the_whole_resource() {
        let daemon = ExecConfig::of(vec!["start".into()]);
        let job = ExecConfig { wait: false, watch: false, ..daemon.clone() };
        let setting = ExecConfig { only_configures: true, ..daemon.clone() };
        // The columns: with processes, without, and with one that is known to be outside.
        for (config, left_processes, expected) in [
            (&daemon, Some(true), [false, true, true]),
            (&daemon, Some(false), [true; 3]),
            (&daemon, None, [false, false, true]),
            (&job, Some(true), [false, false, true]),
            (&setting, None, [true; 3]),
            (&setting, Some(true), [true; 3]),
        ] {
            let when = UndoWhen::of(config, left_processes);
            let runs = [when.applies(true, false), when.applies(false, false), when.applies(true, true)];
            assert_eq!(runs, expected, "{config:?}, {left_processes:?}");
        }
    }

    #[test]
    fn r47_an_instance_has_the_same_executable_and_holds_the_same_thing() {
        let (haproxy, port) =
            (Path::new("/usr/sbin/haproxy"), |port| Holding::Listener(([0; 4], port).into()));
        let mut fingerprint = Fingerprint::default();
        fingerprint.learn(haproxy, [port(80)]);
        assert_eq!(fingerprint.recognises(haproxy, [port(81), port(80)]), Some(port(80)));
        assert_eq!(fingerprint.recognises(haproxy, [port(81)]), None);
        assert_eq!(fingerprint.recognises(Path::new("/opt/v2/haproxy"), [port(80)]), Some(port(80)));
        assert_eq!(fingerprint.recognises(Path::new("/usr/sbin/nginx"), [port(80)]), None);
    }

    #[test]
    fn pid_files_are_found_in_options_and_scripts() {
        let found: Vec<_> = pid_files_in("--pidfile=/run/a.pid; kill $(cat /srv/b.pid) c.pid").collect();
        assert_eq!(found, ["/run/a.pid", "/srv/b.pid"].map(PathBuf::from));
    }
}
