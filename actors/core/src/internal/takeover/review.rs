//! Finds what would lose data or break a failover, before a takeover changes anything.

use std::path::{Path, PathBuf};

use super::{AreaFacts, DataMove, DirectoryFacts, LocalFacts, ServerFacts, Stage, Takeover, UnitFacts};
use crate::{ids::ServerName, internal::rehearsal::Account};

/// The most paths that one sentence names.
const PATHS_SHOWN: usize = 3;

/// The result of [`Takeover::review`]. Each sentence has its remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Review {
    pub objections: Vec<String>,
    pub warnings: Vec<String>,
}

impl Takeover {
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
        review.warnings.extend(unsynced_shares(&local.samba_settings, &disk.directory).map(|share| {
            format!(
                "a failover can lose the last files that clients have stored in the share {share}; give it \
                 `sync always = yes` and `strict sync = yes` on every server"
            )
        }));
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

/// The writable shares with files in `directory`, whose writes Samba confirms before they are on the disk. `settings` is
/// the output of `testparm -s`, which leaves out the defaults.
fn unsynced_shares<'a>(settings: &'a str, directory: &'a Path) -> impl Iterator<Item = &'a str> {
    let sections = || settings.split("\n[").skip(1).filter_map(|section| section.split_once(']'));
    let value = |body: &'a str, key: &str| {
        body.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix(" = "))
    };
    let global = sections().find(|(name, _)| *name == "global").map_or("", |(_, body)| body);
    sections().filter_map(move |(name, body)| {
        let (path, setting) =
            (Path::new(value(body, "path")?), |key| value(body, key).or_else(|| value(global, key)));
        let is_writable = setting("read only") == Some("No") || setting("write list").is_some();
        let is_mirrored = path.starts_with(directory) || directory.starts_with(path);
        let is_synced = setting("sync always") == Some("Yes") && setting("strict sync") != Some("No");
        (is_mirrored && is_writable && !is_synced).then_some(name)
    })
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
