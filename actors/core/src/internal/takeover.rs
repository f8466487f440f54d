//! Decides whether `tasuki group add` may take over a service that runs on one server, outside the cluster (R61).
//!
//! A takeover keeps no journal: the cluster's configuration and the service's directory show its [`Stage`]. The new disk
//! is first mounted at a *staging* directory, where no service uses it. The copy goes into [`UNFINISHED_COPY`] on that
//! disk, where no service would look for its data. That directory is all that a repeated takeover ever deletes.

mod plan;
mod review;

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

pub use self::{plan::Step, review::Review};
use super::rehearsal::Account;
use crate::{
    config::{ClusterConfig, ResourceKind},
    ids::{GroupName, ServerName},
    types::SYSTEMD,
};

/// The directory at the root of the new disk that receives the copy.
pub const UNFINISHED_COPY: &str = ".tasuki-unfinished-copy";
/// That directory's name once the old data is set aside, while its entries move up to the root.
pub const FINISHED_COPY: &str = ".tasuki-finished-copy";
const STAGING_ROOT: &str = "/var/lib/tasuki-staging";
/// A service's directory must not contain these.
const SYSTEM_DIRECTORIES: [&str; 7] = ["/boot", "/dev", "/etc", "/proc", "/run", "/usr/bin", STAGING_ROOT];

/// What the operator has asked for.
#[derive(Clone, Debug)]
pub struct Takeover {
    pub group: GroupName,
    /// The server that runs the service.
    pub server: ServerName,
    pub unit: String,
    pub address: IpAddr,
    pub port: u16,
    pub disk: Option<DataMove>,
    /// The service's processes are outside its unit.
    pub is_container: bool,
}

/// The move of a directory onto a new mirrored disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataMove {
    pub directory: PathBuf,
    pub data_area: PathBuf,
    pub metadata_area: PathBuf,
    /// The daemon works in the directory, and all its data must be there.
    pub is_database: bool,
}

impl DataMove {
    /// Where the old data stays.
    #[must_use]
    pub fn set_aside(&self) -> PathBuf {
        self.directory.with_added_extension("before-tasuki")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The group does not exist.
    New,
    /// The group has only the disk, at the staging directory.
    Staging,
    /// The disk has the whole copy and its final mount point. The group has its address too, but not the unit.
    Copied,
    /// The group has the unit, so the disk may have newer data than the old directory.
    Complete,
}

/// What to ask each of the group's servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Questions {
    pub unit: String,
    pub areas: Vec<PathBuf>,
    pub users: Vec<String>,
    /// Files, or directories with files.
    pub configuration: Vec<PathBuf>,
    /// Those with the service's data.
    pub directories: Vec<PathBuf>,
    pub addresses: Vec<IpAddr>,
}

/// One server's answers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerFacts {
    pub unit: UnitFacts,
    /// Those that exist.
    pub areas: Vec<AreaFacts>,
    pub accounts: Vec<Account>,
    pub files: Vec<FileDigest>,
    /// At least this much is in the directories.
    pub bytes: u64,
    /// The mount points at or below the directories.
    pub mounts: Vec<PathBuf>,
    /// The processes outside the unit, and the bind mounts, that use the directories' files.
    pub other_users: Vec<String>,
    /// A sentence for each address that another host has.
    pub address_conflicts: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnitFacts {
    /// Its canonical name.
    pub id: String,
    /// Why it cannot become a resource, with a remedy; empty if it can.
    pub problem: String,
    /// It runs, or is starting or stopping.
    pub is_running: bool,
    /// The enabled units that start it at boot.
    pub starters: Vec<String>,
    pub start_timeout: Option<Duration>,
    pub stop_timeout: Option<Duration>,
}

impl UnitFacts {
    /// Whether `unit` belongs to this service: it is the unit itself, its socket or timer, or what starts a template's
    /// instances. Any other starter is another service, which a takeover leaves alone.
    #[must_use]
    pub fn is_own(&self, unit: &str) -> bool {
        let stem = |name| str::rsplit_once(name, '.').map_or(name, |(stem, _)| stem);
        let own = stem(&self.id);
        stem(unit) == own || own.split_once('@').is_some_and(|(template, _)| stem(unit) == template)
    }

    /// It is stopped, and stays so after a boot.
    #[must_use]
    pub fn is_shut_off(&self) -> bool {
        !self.is_running && self.starters.is_empty()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AreaFacts {
    pub path: PathBuf,
    pub size: u64,
    /// Its signature, in words; empty if it has none.
    pub content: String,
    /// Its first MiB has only zeroes.
    pub is_zeroed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileDigest {
    pub path: PathBuf,
    pub digest: String,
}

/// What only the server that runs the service can tell.
#[derive(Clone, Debug, Default)]
pub struct LocalFacts {
    /// Something listens on the service's port, on all addresses.
    pub listens_everywhere: bool,
    /// That of the unit's main process.
    pub working_directory: Option<PathBuf>,
    /// The files that this process has open.
    pub open_files: Vec<PathBuf>,
    /// The output of `testparm -s`, if the service is Samba.
    pub samba_settings: String,
    /// The directory with the old data.
    pub old_data: Option<DirectoryFacts>,
}

#[derive(Clone, Debug, Default)]
pub struct DirectoryFacts {
    pub bytes: u64,
    /// The name of the directory's owner, if the owner has one.
    pub owner: Option<String>,
    /// The symbolic links that lead to directories outside it.
    pub outside_links: Vec<PathBuf>,
}

impl Takeover {
    #[must_use]
    pub fn staging_directory(&self) -> PathBuf {
        Path::new(STAGING_ROOT).join(self.group.as_str())
    }

    /// `None` if the group exists, and is not the result of this takeover.
    #[must_use]
    pub fn stage(&self, config: &ClusterConfig) -> Option<Stage> {
        let Some(group) = config.groups.get(&self.group) else { return Some(Stage::New) };
        let has = |is_it: &dyn Fn(&ResourceKind) -> bool| group.resources.values().any(|it| is_it(&it.kind));
        let has_disk = |wanted: &DataMove, mount: &Path| {
            has(&|kind| {
                matches!(kind, ResourceKind::MirrorDisk(disk)
                    if disk.areas(&self.server).data == wanted.data_area && disk.mount.as_deref() == Some(mount))
            })
        };
        let is_staging = group.resources.len() == 1
            && self.disk.as_ref().is_some_and(|wanted| has_disk(wanted, &self.staging_directory()));
        let has_unit = has(&|kind| kind.typed(SYSTEMD).is_some_and(|it| it.text("unit") == self.unit));
        let has_rest =
            has(&|kind| matches!(kind, ResourceKind::FloatingIp(ip) if ip.address == self.address))
                && self.disk.as_ref().is_none_or(|wanted| has_disk(wanted, &wanted.directory));
        match group.servers.first() == Some(&self.server) {
            _ if has_rest && has_unit => Some(Stage::Complete),
            true if has_rest && group.resources.len() == 2 && self.disk.is_some() => Some(Stage::Copied),
            true if is_staging => Some(Stage::Staging),
            _ => None,
        }
    }
}

/// What is at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    Nothing,
    EmptyDirectory,
    Directory,
    /// Such as a symbolic link.
    Other,
}

/// The directory with the old data, given what is at the service's directory and at [`DataMove::set_aside`].
///
/// # Errors
/// If there is none, or if both could be it.
pub fn old_data(disk: &DataMove, stage: Stage, original: Found, aside: Found) -> Result<PathBuf, String> {
    let (directory, set_aside) = (disk.directory.display(), disk.set_aside());
    if SYSTEM_DIRECTORIES
        .iter()
        .map(Path::new)
        .chain([&*disk.metadata_area])
        .any(|it| it.starts_with(&disk.directory))
    {
        return Err(format!(
            "{directory} holds files of the system or of Tasuki; give the service's own --directory"
        ));
    }
    match (original, aside) {
        // A start of the group creates the mount point.
        (Found::Nothing | Found::EmptyDirectory, Found::Directory | Found::EmptyDirectory)
            if stage == Stage::Copied =>
        {
            Ok(set_aside)
        }
        _ if stage == Stage::Copied => Err(format!(
            "both the new disk and {directory} may have data; stop the group if it runs, or remove it to begin again"
        )),
        (Found::Directory, Found::Nothing) => Ok(disk.directory.clone()),
        (Found::EmptyDirectory, Found::Nothing) if !disk.is_database => Ok(disk.directory.clone()),
        (Found::Nothing, Found::Directory | Found::EmptyDirectory) if stage == Stage::Staging => {
            Ok(set_aside)
        }
        (Found::Other, _) => {
            Err(format!("{directory} is not a directory; if it is a link, give its target as --directory"))
        }
        (_, Found::Nothing) => {
            Err(format!("{directory} is missing or empty; give the service's --directory"))
        }
        _ => Err(format!(
            "{} exists already, so it is not clear which data counts; put the right data at {directory}, and rename \
             the other directory",
            set_aside.display()
        )),
    }
}

/// Whether the disk needs a fresh copy, given the names at its root. Otherwise it is used as it is.
///
/// # Errors
/// If the disk has data that may be newer than the old directory, or that may be incomplete.
pub fn needs_copy(names: &[&str], is_set_aside: bool) -> Result<bool, &'static str> {
    match (names.iter().all(|name| *name == UNFINISHED_COPY), names.contains(&UNFINISHED_COPY)) {
        (true, _) => Ok(true),
        (false, false) if is_set_aside => Ok(false),
        (false, _) => Err("it has data that the service may have changed, so it is not overwritten"),
    }
}

#[cfg(test)]
mod tests;
