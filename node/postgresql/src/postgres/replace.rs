//! Creates, copies and rewinds the data. Whatever is replaced goes to `kept/`.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use tasuki_core::postgresql::wal::{Lsn, Position};

use super::{InData, Marker, Postgres};
use crate::{
    Result, fail,
    files::{self, at},
    peers::{self, FOR_REJOIN, Peer},
    programs::run,
    registry::now,
};

/// Written once, to a new database. The operator may change them.
const DEFAULTS: &str = "
listen_addresses = '*'
wal_keep_size = '1GB'
wal_sender_timeout = '10s'
wal_receiver_timeout = '10s'
logging_collector = on
log_filename = 'postgresql-%a.log'
log_truncate_on_rotation = on
";
/// The directory inside a tablespace that receives its base backup.
const NEW_TABLESPACE: &str = "tasuki.new";
pub(super) const DATABASE_DIRECTORIES: &str =
    "base global pg_commit_ts pg_dynshmem pg_logical pg_multixact pg_notify pg_replslot
    pg_serial pg_snapshots pg_stat pg_stat_tmp pg_subtrans pg_tblspc pg_twophase pg_wal pg_xact";
/// The error of a rewind that has not begun, since version 14 and before.
const NOT_CONNECTED: [&str; 2] =
    ["pg_rewind: connection to server at", "pg_rewind: could not connect to server"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    BaseBackup,
    /// The operator's `create_standby`.
    Command,
}

impl Postgres<'_> {
    pub fn create(&mut self) -> Result<()> {
        let (parameters, new) = (self.parameters, self.staging()?);
        let mut initdb = parameters.program("initdb");
        initdb.arg("-D").arg(&new).args([
            "--data-checksums",
            "--auth-local=peer",
            "--auth-host=scram-sha-256",
        ]);
        run(initdb.args(&parameters.initdb_options))?;
        self.append_defaults(&new)?;
        self.install(&new)
    }

    pub(super) fn append_defaults(&self, new: &Path) -> Result<()> {
        let (parameters, file) = (self.parameters, new.join("postgresql.conf"));
        let log = if parameters.data.parent() == Some(&parameters.directory) {
            "../log".into()
        } else {
            parameters.directory.join("log")
        };
        let (text, senders) = (files::read(&file)?.unwrap_or_default(), (2 * parameters.servers + 4).max(10));
        let own = format!("log_directory = '{}'\nmax_wal_senders = {senders}\n", log.display());
        Ok(files::write(&file, &format!("{text}{DEFAULTS}{own}")).map(drop)?)
    }

    /// Leaves PostgreSQL stopped. The old data stays in use until the copy is complete.
    pub fn rebuild(&mut self, primary: &Peer, method: Method) -> Result<()> {
        if method == Method::BaseBackup {
            return self.replace_with(&self.base_backup(primary)?, primary);
        }
        let new = self.run_create_standby(Some(primary))?;
        files::write(
            &new.join(InData::Origin.name()),
            primary.replica.origin.as_deref().unwrap_or_default(),
        )?;
        // They may describe the history before a forced promotion.
        for file in [InData::Acknowledged, InData::AcknowledgedIn] {
            files::remove(&new.join(file.name()))?;
        }
        self.replace_with(&new, primary)
    }

    /// Returns the directory with the result, which can follow `source`.
    pub(super) fn run_create_standby(&self, source: Option<&Peer>) -> Result<PathBuf> {
        let (parameters, new) = (self.parameters, self.staging()?);
        fs::create_dir(&new).map_err(at(&new))?;
        run(parameters.command("/bin/sh").args(["-c", &parameters.create_standby]).env("PGDATA", &new))?;
        let control = parameters.control(&new)?;
        if source.is_some_and(|source| control.system() != source.replica.system) {
            return fail("create_standby has restored another database");
        }
        // It would not start, so it could not be rewound either.
        if source.is_some_and(|source| control.has_diverged_from(&source.upstream.history)) {
            return fail("its backup has WAL that the primary lacks");
        }
        files::write(&new.join(InData::FromBackup.name()), "")?;
        Ok(new)
    }

    /// Returns the directory with the result.
    pub(super) fn base_backup(&self, primary: &Peer) -> Result<PathBuf> {
        let (parameters, new) = (self.parameters, self.staging()?);
        let mut backup = parameters.program("pg_basebackup");
        backup.args(["-w", "--checkpoint=fast", "--no-manifest", "-d", &primary.conninfo()]);
        for location in primary.tablespaces.values() {
            files::remove_tree(&location.join(NEW_TABLESPACE))?;
            let location = location.display().to_string().replace('=', "\\=");
            backup.arg(format!("--tablespace-mapping={location}={location}/{NEW_TABLESPACE}"));
        }
        run(backup.arg("-D").arg(&new))?;
        Ok(new)
    }

    /// The old data has confirmed commits that the copy lacks (R54). So it gives way only while the primary still has
    /// them, and the copy notes how far it must get.
    fn replace_with(&mut self, new: &Path, primary: &Peer) -> Result<()> {
        remove_state_of_source(new)?;
        // Data that was discarded for this copy has confirmed commits too.
        if self.has_data() || self.marker(Marker::ForceRebuild).exists() {
            self.check_no_foreign_server()?;
            self.stop_for_restart()?;
            let timeline = primary.upstream.history.end.timeline;
            let now = peers::ask(self.parameters, &primary.replica.server, &[primary.address], FOR_REJOIN)?;
            let end = now.upstream.history.end;
            if !now.is_primary || end.timeline != timeline {
                return fail("the primary has changed during the copy");
            }
            files::write(&new.join(InData::Inherited.name()), &end.encode())?;
        }
        self.install(new)
    }

    /// Keeps the WAL from `fork` to `end`, and the operator's files, which `pg_rewind` replaces too. Leaves PostgreSQL
    /// stopped.
    pub fn rewind(&mut self, primary: &Peer, fork: Position, end: Lsn) -> Result<()> {
        self.rewind_and(primary, fork, end, |_, data| remove_state_of_source(data))
    }

    /// `correct` gets the data directory before that counts as consistent again.
    pub(super) fn rewind_and(
        &mut self,
        primary: &Peer,
        fork: Position,
        end: Lsn,
        correct: impl FnOnce(&Self, &Path) -> Result<()>,
    ) -> Result<()> {
        self.stop_for_restart()?;
        let (parameters, kept) = (self.parameters, self.kept("rewound")?);
        let (data, wal) = (&parameters.data, parameters.data.join("pg_wal"));
        let size = parameters.control(data)?.segment_bytes();
        let is_lost = |name: &String| {
            Position::of_segment(name, size).is_some_and(|segment| {
                segment.timeline == fork.timeline && fork.lsn.0 < segment.lsn.0 + size && segment.lsn <= end
            })
        };
        self.keep_operators_files(&kept)?;
        for name in files::names(&wal).into_iter().filter(is_lost) {
            files::copy_into(&wal.join(name), &kept)?;
        }

        let mut rewind = parameters.program("pg_rewind");
        rewind.arg("-D").arg(data).arg("--source-server").arg(primary.conninfo());
        let is_inside = parameters.config_directory == *data;
        if (is_inside || self.version()? >= 15) && !parameters.configured_value("restore_command")?.is_empty()
        {
            rewind.arg("--restore-target-wal");
            if !is_inside {
                rewind.arg("--config-file").arg(parameters.config_directory.join("postgresql.conf"));
            }
        }
        files::write(&self.marker(Marker::Rewinding), "")?;
        if let Err(error) = run(&mut rewind) {
            // The data is intact, and may be the last copy.
            if NOT_CONNECTED.iter().any(|text| error.to_string().starts_with(text)) {
                files::remove(&self.marker(Marker::Rewinding))?;
            }
            return Err(error);
        }
        if !data.join("backup_label").exists() {
            return fail("pg_rewind found nothing to rewind");
        }
        correct(self, data)?;
        files::write(&self.file(InData::StandbySignal), "")?;
        Ok(files::remove(&self.marker(Marker::Rewinding))?)
    }

    fn keep_operators_files(&self, kept: &Path) -> Result<()> {
        let data = &self.parameters.data;
        let mut names = files::names(data);
        names.retain(|name| !DATABASE_DIRECTORIES.split_whitespace().any(|own| own == name));
        // The logs may be too large to copy.
        let (logs, others): (Vec<_>, Vec<_>) = names
            .into_iter()
            .partition(|name| matches!(name.as_str(), "log" | "pg_log") && !data.join(name).is_symlink());
        fs::create_dir(kept).map_err(at(kept))?;
        let mut copy = self.parameters.command("cp");
        if let Err(error) = run(copy.arg("-a").args(others.iter().map(|name| data.join(name))).arg(kept)) {
            files::remove_tree(kept)?;
            return Err(error);
        }
        logs.iter().try_for_each(|name| files::rename(&data.join(name), &kept.join(name)))?;
        let flush = ["-type", "d,f", "-exec", "sync", "{}", "+"];
        run(self.parameters.command("find").arg(kept).args(flush)).map(drop)
    }

    /// Whether the data links to a tablespace's directory, or a copy of it that was interrupted.
    pub fn owns_tablespace(&self, directory: &Path) -> bool {
        let (data, kept) = (&self.parameters.data, self.parameters.directory.join("kept"));
        let replaced = files::names(&kept).pop().filter(|_| self.marker(Marker::Rewinding).exists());
        let location = directory.parent().and_then(|location| location.canonicalize().ok());
        let staged = files::with_suffix(data, files::UNFINISHED);
        replaced.map(|name| kept.join(name)).iter().chain([data, &staged]).any(|data| {
            let links = data.join("pg_tblspc");
            files::names(&links).iter().any(|id| links.join(id).canonicalize().ok() == location)
        })
    }

    pub(super) fn staging(&self) -> Result<PathBuf> {
        let new = files::with_suffix(&self.parameters.data, files::UNFINISHED);
        files::remove_tree(&new)?;
        Ok(new)
    }

    /// Deletes the tables and the WAL. The other files go to `kept/` with the next copy.
    pub fn discard(&mut self) -> Result<()> {
        self.stop_for_restart()?;
        // A former primary may have the only copy of some WAL that an archive still needs.
        self.set_aside_unarchived()?;
        let data = &self.parameters.data;
        // Without a control file, nothing proves which directory of a tablespace is its own.
        let own = self.parameters.control(data).ok().zip(self.version().ok());
        let own = own.map(|(control, version)| control.tablespace_directory(version));
        files::write(&self.marker(Marker::Rewinding), "")?;
        let links = data.join("pg_tblspc");
        for (id, own) in files::names(&links).iter().filter_map(|id| Some((id, own.as_ref()?))) {
            files::remove_tree(&links.join(id).join(own))?;
        }
        let wal = data.join("pg_wal");
        for name in files::names(&wal).into_iter().filter(|name| Position::of_segment(name, 0).is_some()) {
            files::remove(&wal.join(name))?;
        }
        Ok(files::remove_tree(&data.join("base"))?)
    }

    /// Moves the data to `kept/`, and `new` into its place. Leaves PostgreSQL stopped.
    pub fn install(&mut self, new: &Path) -> Result<()> {
        let data = &self.parameters.data;
        files::write(&new.join(InData::StandbySignal.name()), "")?;
        self.check_no_foreign_server()?;
        self.stop_for_restart()?;
        // An interruption leaves no data, rather than a mixture.
        files::write(&self.marker(Marker::Rewinding), "")?;
        let kept = (!files::names(data).is_empty()).then(|| self.kept("data")).transpose()?;
        let wal_directory = fs::read_link(data.join("pg_wal")).ok().map(|target| data.join(target));
        if let Some(kept) = &kept {
            files::rename(data, kept)?;
        }
        for link in files::names(&new.join("pg_tblspc")).into_iter().map(|id| new.join("pg_tblspc").join(id))
        {
            install_tablespace(&link, kept.as_deref())?;
        }
        files::rename(new, data)?;
        if let Some((wal_directory, kept)) =
            wal_directory.zip(kept).filter(|_| !data.join("pg_wal").is_symlink())
        {
            files::remove(&kept.join("pg_wal"))?;
            self.move_entries(&wal_directory, &kept.join("pg_wal"))?;
            self.move_entries(&data.join("pg_wal"), &wal_directory)?;
            files::remove_tree(&data.join("pg_wal"))?;
            symlink(&wal_directory, data.join("pg_wal"))?;
            run(self.parameters.command("sync").arg("-f").arg(&wal_directory).arg(data))?;
        }
        Ok(files::remove(&self.marker(Marker::Rewinding))?)
    }

    /// Also from one file system to another.
    fn move_entries(&self, from: &Path, to: &Path) -> Result<()> {
        fs::create_dir_all(to).map_err(at(to))?;
        for name in files::names(from).into_iter().filter(|name| name != "lost+found") {
            run(self.parameters.command("mv").arg(from.join(name)).arg(to))?;
        }
        Ok(())
    }

    /// A path that does not exist yet.
    fn kept(&self, what: &str) -> Result<PathBuf> {
        let directory = self.parameters.directory.join("kept");
        fs::create_dir_all(&directory).map_err(at(&directory))?;
        let time: String = now().to_string().chars().filter(char::is_ascii_digit).collect();
        let (day, time) = time.split_at(8);
        Ok(directory.join(format!("{day}T{time}Z-{what}")))
    }
}

/// A primary still has these files for a moment after its promotion, and a backup may have them too. With them, the copy
/// would count as a restore, which is never promoted, and would archive the primary's unarchived WAL.
pub(super) fn remove_state_of_source(copy: &Path) -> Result<()> {
    for file in [InData::RecoverySignal, InData::Demoted] {
        files::remove(&copy.join(file.name()))?;
    }
    Ok(())
}

/// Moves a tablespace's base backup into place. The old files stay on its file system, linked from the kept data.
fn install_tablespace(link: &Path, kept: Option<&Path>) -> Result<()> {
    let Some(new) = fs::read_link(link).ok().filter(|target| target.ends_with(NEW_TABLESPACE)) else {
        return Ok(());
    };
    let location = new.parent().unwrap_or(&new);
    let label =
        kept.and_then(Path::file_name).map_or_else(|| now().0.to_string(), |name| name.display().to_string());
    let aside = location.join(format!("kept-{label}"));
    for version in files::names(&new) {
        if location.join(&version).exists() {
            fs::create_dir_all(&aside).map_err(at(&aside))?;
            files::rename(&location.join(&version), &aside.join(&version))?;
        }
        files::rename(&new.join(&version), &location.join(&version))?;
    }
    files::remove_tree(&new)?;
    let old_link = kept.zip(link.file_name()).map(|(kept, id)| kept.join("pg_tblspc").join(id));
    let links =
        old_link.iter().filter(|link| link.is_symlink()).map(|link| (link.as_path(), aside.as_path()));
    for (link, target) in links.chain([(link, location)]) {
        let temporary = files::with_suffix(link, files::UNFINISHED);
        symlink(target, &temporary).map_err(at(&temporary))?;
        files::rename(&temporary, link)?;
    }
    Ok(())
}
