//! Decides whether `tasuki group add` may take over a service that runs on one server, outside the cluster (R61).
//!
//! A takeover keeps no journal: the cluster's configuration and the service's directory show its [`Stage`]. The new disk
//! is first mounted at a *staging* directory, where no service uses it, and has a marker until its copy is complete.
//! While it has that marker, only the old data counts, and a repeated takeover copies it afresh.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use super::rehearsal::Account;
use crate::{
    config::{ClusterConfig, ResourceKind},
    ids::{GroupName, ServerName},
    types::SYSTEMD,
};

const STAGING_ROOT: &str = "/var/lib/tasuki-staging";
/// A service's directory must not contain these.
const SYSTEM_DIRECTORIES: [&str; 7] = ["/boot", "/dev", "/etc", "/proc", "/run", "/usr/bin", STAGING_ROOT];
/// The most paths that one sentence names.
const PATHS_SHOWN: usize = 3;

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
#[derive(Clone, Debug)]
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
    pub fn is_released(&self) -> bool {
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

/// The result of [`Takeover::review`]. Each sentence has its remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Review {
    pub objections: Vec<String>,
    pub warnings: Vec<String>,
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

    /// Everything that speaks against going on from `stage`. The first of `servers` is the one that runs the service.
    #[must_use]
    pub fn review(&self, stage: Stage, local: &LocalFacts, servers: &[(ServerName, ServerFacts)]) -> Review {
        let mut review = Review::default();
        let Some((_, here)) = servers.first() else { return review };
        let Self { unit, port, .. } = self;
        if here.unit.is_running && !local.listens_everywhere {
            review.objections.push(format!(
                "{unit} does not listen on port {port} of all addresses, so it would not answer on the virtual IP; \
                 configure that on every server and restart it, or give its --port"
            ));
        }
        for (server, facts) in servers {
            review.check_unit(server, &facts.unit);
            review.compare_configuration(server, facts, here);
            review.objections.extend(facts.address_conflicts.iter().cloned());
        }
        let Some((disk, old_data)) = self.disk.as_ref().zip(local.old_data.as_ref()) else { return review };
        review.check_directory(disk, old_data, local);
        if disk.is_database && stage == Stage::New && !here.unit.is_running {
            review
                .objections
                .push(format!("{unit} is stopped, so it does not show where its data is; start it first"));
        }
        for (server, facts) in servers {
            review.check_users(server, disk, facts, self.is_container);
            review.compare_accounts(server, facts, here, old_data);
            // A disk that exists has its own checks of both areas.
            if stage == Stage::New {
                review.check_areas(server, disk, facts, here, old_data.bytes);
            }
            if *server != self.server && facts.bytes > old_data.bytes + old_data.bytes / 10 {
                review.warnings.push(format!(
                    "{server} has more data in {} than this server; if that is the data to keep, run the command there",
                    disk.directory.display()
                ));
            }
        }
        review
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

/// What the file system at the staging directory holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Staged {
    Nothing,
    /// It has the marker, so no service has used it.
    UnfinishedCopy,
    /// A finished copy. After a rollback of the configuration, it is the service's only data.
    Data,
}

/// Whether the disk is to be emptied and filled. Otherwise it is used as it is.
///
/// # Errors
/// If both the disk and the service's directory have data, so that either could be the newer.
pub fn needs_copy(staged: Staged, is_set_aside: bool) -> Result<bool, &'static str> {
    match staged {
        Staged::Nothing | Staged::UnfinishedCopy => Ok(true),
        Staged::Data if is_set_aside => Ok(false),
        Staged::Data => Err("it has data that the service may have changed, so it is not overwritten"),
    }
}

/// Whether MariaDB needs this file after a crash: a tablespace, a redo or undo log, or a binary log such as `bin.000001`.
fn is_database_file(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
    ["ib_logfile", "ibdata", "undo0", "aria_log"].iter().any(|prefix| name.starts_with(prefix))
        || extension == "ibd"
        || extension.len() == 6 && extension.bytes().all(|byte| byte.is_ascii_digit())
}

impl Review {
    fn check_unit(&mut self, server: &ServerName, unit: &UnitFacts) {
        if !unit.problem.is_empty() {
            self.objections.push(format!("on {server}, {}", unit.problem));
        }
        for other in unit.starters.iter().filter(|starter| !unit.is_own(starter)) {
            self.objections.push(format!(
                "on {server}, {other} starts {} at boot; disable it, or remove that dependency",
                unit.id
            ));
        }
    }

    fn compare_configuration(&mut self, server: &ServerName, facts: &ServerFacts, here: &ServerFacts) {
        let only_in = |one: &ServerFacts, other: &ServerFacts| -> Vec<PathBuf> {
            one.files
                .iter()
                .filter(|file| !other.files.contains(file))
                .map(|file| file.path.clone())
                .collect()
        };
        let mut different = [only_in(here, facts), only_in(facts, here)].concat();
        different.sort();
        different.dedup();
        if !different.is_empty() {
            self.warnings.push(format!(
                "the service's configuration differs on {server}, in {}; copy it there before a failover",
                some_of(&different)
            ));
        }
    }

    /// Here, the directory is about to be renamed. On the other server, the disk will hide it.
    fn check_users(&mut self, server: &ServerName, disk: &DataMove, facts: &ServerFacts, is_container: bool) {
        if !facts.mounts.is_empty() {
            self.objections.push(format!(
                "on {server}, a file system is mounted at {}, where the disk is to be mounted; protect the service by \
                 hand, as docs/services/recipes.md shows",
                some_of(&facts.mounts)
            ));
        // The copy checks for users again, when the container has stopped.
        } else if !facts.other_users.is_empty() && !is_container {
            let (directory, users) = (disk.directory.display(), facts.other_users.join(", "));
            self.objections
                .push(format!("on {server}, {directory} is also used by {users}; stop that first"));
        }
    }

    fn check_directory(&mut self, disk: &DataMove, old_data: &DirectoryFacts, local: &LocalFacts) {
        let (directory, working_directory) = (disk.directory.display(), local.working_directory.as_deref());
        let is_outside = |file: &&PathBuf| !file.starts_with(&disk.directory) && is_database_file(file);
        let outside: Vec<PathBuf> = local.open_files.iter().filter(is_outside).cloned().collect();
        if disk.is_database && !outside.is_empty() {
            self.objections.push(format!(
                "the database also writes {}, which would not be mirrored; move that into {directory}",
                some_of(&outside)
            ));
        }
        if !old_data.outside_links.is_empty() {
            let found = if disk.is_database { &mut self.objections } else { &mut self.warnings };
            found.push(format!(
                "the data behind the symbolic link {} would not be mirrored; move it into {directory}",
                some_of(&old_data.outside_links)
            ));
        }
        if let Some(actual) =
            working_directory.filter(|it| disk.is_database && !it.starts_with(&disk.directory))
        {
            self.objections.push(format!(
                "the database works in {}, not in {directory}; give its --directory",
                actual.display()
            ));
        }
    }

    /// A file system stores numbers, so the service could not read its own files on a server with other ids.
    fn compare_accounts(
        &mut self,
        server: &ServerName,
        facts: &ServerFacts,
        here: &ServerFacts,
        data: &DirectoryFacts,
    ) {
        for Account { user, uid, gid } in here.accounts.iter().filter(|it| !facts.accounts.contains(it)) {
            let there = match facts.accounts.iter().find(|it| it.user == *user) {
                Some(other) => format!("has {}:{} on {server}", other.uid, other.gid),
                None => format!("does not exist on {server}"),
            };
            let found =
                if data.owner.as_ref() == Some(user) { &mut self.objections } else { &mut self.warnings };
            found.push(format!(
                "the user {user} owns data and has the ids {uid}:{gid} here, but {there}; give it the same ids there"
            ));
        }
    }

    fn check_areas(
        &mut self,
        server: &ServerName,
        disk: &DataMove,
        facts: &ServerFacts,
        here: &ServerFacts,
        bytes: u64,
    ) {
        let size_here = here.areas.iter().find(|it| it.path == disk.data_area).map_or(0, |it| it.size);
        let area = |path: &Path| facts.areas.iter().find(|it| it.path == path);
        let (data, metadata) = (disk.data_area.display(), disk.metadata_area.display());
        let mut object = |why: String| self.objections.push(format!("on {server}, {why}"));
        match area(&disk.data_area) {
            None => object(format!("{data} does not exist; attach the drive, or correct --data-area")),
            Some(AreaFacts { content, .. }) if !content.is_empty() => object(format!(
                "{data} holds {content}; check the path, and run `wipefs --all {data}` there if that is not needed"
            )),
            Some(area) if area.size < bytes => {
                object(format!("{data} has {} MiB, but the data takes {} MiB", area.size >> 20, bytes >> 20));
            }
            Some(area) if area.size < size_here => object(format!(
                "{data} has {} bytes, and {size_here} here; it must be at least as large there",
                area.size
            )),
            Some(_) => {}
        }
        // An earlier disk's metadata would make the new one skip `mkfs`.
        match area(&disk.metadata_area) {
            None if disk.metadata_area.starts_with("/dev") => {
                object(format!("{metadata} does not exist; attach the drive, or correct --metadata-area"));
            }
            Some(area) if !area.content.is_empty() || !area.is_zeroed => object(format!(
                "{metadata} is not blank; check the path, and zero its first 10 MB there if it is not needed"
            )),
            _ => {}
        }
    }
}

fn some_of(paths: &[PathBuf]) -> String {
    let shown = paths.iter().take(PATHS_SHOWN).map(|path| path.display().to_string());
    let rest = paths.len().saturating_sub(PATHS_SHOWN);
    shown.chain((rest > 0).then(|| format!("and {rest} more"))).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
