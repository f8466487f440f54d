//! Decides when freezing or killing a resource's cgroup is not enough, and which descendants it does not own (R47).

mod former;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub use self::former::{Fingerprint, Holding};
use super::order::GroupOrder;
use crate::{
    config::{ExecConfig, GroupConfig, ResourceKind},
    ids::ResourceName,
    types::Call,
};

/// When the guard runs a program's `stop` command. A process that is known to act outside the cgroup is always a reason.
/// Otherwise the node runs the command, once the group is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum UndoWhen {
    /// Its effect is a setting, or a service that another manager runs.
    Always,
    /// Its daemon may have been restarted by hand.
    CgroupIsEmpty,
    /// It is starting, is a job that may end, or was killed by the guard.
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

    /// For a program whose start is running or has failed. What an `earlier` start left outside the cgroup is still
    /// there, unless that start was stopped.
    #[must_use]
    pub fn while_starting(config: &ExecConfig, earlier: Option<Self>) -> Self {
        match Self::of(config, None) {
            Self::Always => Self::Always,
            own => earlier.unwrap_or(own),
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
    pid_files: BTreeMap<ResourceName, Vec<PathBuf>>,
    with_environment: BTreeSet<ResourceName>,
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
            footprint.pid_files.insert(name.clone(), words.flat_map(|word| pid_files_in(word)).collect());
            if matches!(resource.kind, ResourceKind::Exec(_)) {
                footprint.with_environment.insert(name.clone());
            }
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
        self.pid_files.values().flatten().map(PathBuf::as_path).collect::<BTreeSet<_>>().into_iter()
    }

    /// Those that its commands, variables or parameters name.
    #[must_use]
    pub fn pid_files_of(&self, resource: &ResourceName) -> &[PathBuf] {
        self.pid_files.get(resource).map_or(&[], Vec::as_slice)
    }

    /// Whether it can declare [`SHARED_DAEMONS`].
    #[must_use]
    pub fn has_environment(&self, resource: &ResourceName) -> bool {
        self.with_environment.contains(resource)
    }
}

/// The absolute paths that end in `.pid`, in an argument or a shell script.
pub fn pid_files_in(text: &str) -> impl Iterator<Item = PathBuf> {
    let words = text.split(|letter: char| letter.is_whitespace() || "=;'\"()<>\0".contains(letter));
    words.filter(|word| word.starts_with('/') && word.ends_with(".pid")).map(PathBuf::from)
}

/// The absolute paths that a command line gives to a pid file option, whatever their names. `-p` has other meanings too, so
/// such a file counts only while it holds the pid of one of the resource's processes.
pub fn pid_file_options(arguments: &[String]) -> impl Iterator<Item = PathBuf> {
    const OPTIONS: [&str; 4] = ["-p", "--pid", "--pid-file", "--pidfile"];
    let separate = arguments.windows(2).map(|pair| (pair[0].as_str(), pair[1].as_str()));
    let joined = arguments.iter().filter_map(|argument| argument.split_once('='));
    let named =
        separate.chain(joined).filter(|(option, path)| OPTIONS.contains(option) && path.starts_with('/'));
    named.map(|(_, path)| path.into())
}

/// The variable of a program's `environment` that lists the daemons which outlive it.
pub const SHARED_DAEMONS: &str = "TASUKI_SHARED_DAEMONS";

/// Podman starts these once for all containers.
const PODMAN_DAEMONS: [&str; 1] = ["aardvark-dns"];
/// The kernel cuts a process's name after so many bytes.
const MAX_PROCESS_NAME: usize = 15;

/// `None` without a declaration. An empty one says that all of its daemons are its own.
#[must_use]
pub fn shared_daemons(config: &ExecConfig) -> Option<Vec<&str>> {
    Some(config.environment.get(SHARED_DAEMONS)?.split([' ', ',']).filter(|name| !name.is_empty()).collect())
}

#[must_use]
pub fn is_shared_daemon(process_name: &str, declared: &[String]) -> bool {
    let mut names = declared.iter().map(String::as_str).chain(PODMAN_DAEMONS);
    names.any(|name| name.get(..MAX_PROCESS_NAME).unwrap_or(name) == process_name)
}

/// The purpose of a cgroup, by the naming conventions of Tasuki, systemd and podman.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CgroupKind {
    Resource,
    Container,
    Service,
    /// Made for one daemon, as by `systemd-run --scope`.
    Scope,
    Other,
}

impl CgroupKind {
    #[must_use]
    pub fn of(path: &str) -> Self {
        let is_payload = |part: &str| part.starts_with("libpod-") && !part.starts_with("libpod-conmon-");
        match path.rsplit('/').next().and_then(|name| name.rsplit_once('.')) {
            // The second is a unit that the guard has frozen before.
            _ if path.contains("/tasuki/") || path.ends_with(".service/tasuki") => Self::Resource,
            _ if path.split('/').any(is_payload) => Self::Container,
            Some((_, "service")) => Self::Service,
            Some((name, "scope")) if !name.starts_with("session-") && !name.starts_with("libpod-") => {
                Self::Scope
            }
            _ => Self::Other,
        }
    }
}

/// Whether a command only stands in for a container that an engine runs. Without a `stop` command, a reader of logs is
/// taken for a log shipper.
#[must_use]
pub fn waits_for_container(arguments: &[String], has_stop: bool) -> bool {
    let Some((program, words)) = arguments.split_first() else { return false };
    let waits = |word: &String| word == "wait" || word == "attach" || has_stop && word == "logs";
    matches!(program.rsplit('/').next(), Some("docker" | "docker-compose" | "nerdctl"))
        && words.iter().any(waits)
}

/// The pause between two searches for a resource's descendants. It doubles up to 30 s, and further on a server with
/// over 100 resources, so that the total cost is bounded.
#[must_use]
pub fn search_interval(age: Duration, resources: usize) -> Duration {
    age.min(Duration::from_millis(300) * u32::try_from(resources.max(100)).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pid_file_option_names_a_file_with_any_ending() {
        for (line, expected) in [
            ("haproxy -f /etc/a.cfg -p /run/pid.a -sf 70", &["/run/pid.a"][..]),
            ("daemon --pid-file=/run/a --log=/var/log/a", &["/run/a"]),
            ("daemon -p 8080 /srv -p", &[]),
        ] {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert!(pid_file_options(&arguments).eq(expected.iter().map(PathBuf::from)), "{line}");
        }
    }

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
    fn r47_a_restart_keeps_the_reasons_for_the_stop_of_the_earlier_start() {
        use UndoWhen::{Always, CgroupIsEmpty, KnownOutside};
        let daemon = ExecConfig::of(vec!["start".into()]);
        let setting = ExecConfig { only_configures: true, ..daemon.clone() };
        let earlier = [None, Some(KnownOutside), Some(CgroupIsEmpty), Some(Always)];
        let of = |config| earlier.map(|earlier| UndoWhen::while_starting(config, earlier));
        assert_eq!(of(&daemon), [KnownOutside, KnownOutside, CgroupIsEmpty, Always]);
        assert_eq!(of(&setting), [Always; 4]);
    }

    #[test]
    fn a_login_session_and_a_container_are_no_scopes_of_shared_daemons() {
        for (path, kind) in [
            ("/system.slice/run-r7.scope", CgroupKind::Scope),
            ("/user.slice/user-26.slice/session-c4.scope", CgroupKind::Other),
            ("/machine.slice/libpod-conmon-5e.scope", CgroupKind::Other),
            ("/machine.slice/libpod-5e.scope/container", CgroupKind::Container),
            ("/system.slice/tasuki.service/tasuki/1/g.r/libpod-payload-5e", CgroupKind::Resource),
            ("/system.slice/tasuki.service", CgroupKind::Service),
        ] {
            assert_eq!(CgroupKind::of(path), kind, "{path}");
        }
    }

    #[test]
    fn a_shared_daemon_is_named_in_full_or_as_the_kernel_cuts_it() {
        let declared = ["license-manager-daemon".to_owned()];
        let shared =
            ["license-manager", "aardvark-dns", "license", ""].map(|name| is_shared_daemon(name, &declared));
        assert_eq!(shared, [true, true, false, false]);
    }

    #[test]
    fn only_an_engines_client_waits_for_a_container() {
        for (line, expected) in [
            ("/usr/bin/docker container wait app", [true, true]),
            ("docker logs -f app", [false, true]),
            ("docker events", [false, false]),
            ("sh wait", [false, false]),
        ] {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(
                [false, true].map(|has_stop| waits_for_container(&arguments, has_stop)),
                expected,
                "{line}"
            );
        }
    }

    #[test]
    fn pid_files_are_found_in_options_and_scripts() {
        let found: Vec<_> = pid_files_in("--pidfile=/run/a.pid; kill $(cat /srv/b.pid) c.pid").collect();
        assert_eq!(found, ["/run/a.pid", "/srv/b.pid"].map(PathBuf::from));
    }
}
