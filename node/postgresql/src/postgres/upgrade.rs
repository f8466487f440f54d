//! A major upgrade with `pg_upgrade --link`.
//!
//! The new data is built beside the old, and shares its table files. Those stay unchanged until the new version runs,
//! so everything before [`Postgres::install_upgrade`] can be rolled back. [`Marker::Upgrading`] exists meanwhile, and
//! makes the data count as missing: nothing starts or promotes it.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use nix::sys::signal::{SIGKILL, kill};
use tasuki_core::postgresql::{Record, settings::Purpose};

use super::{InData, Marker, Postgres, process::processes_in, replace::DATABASE_DIRECTORIES, version_of};
use crate::{
    Result, fail,
    files::{self, at},
    parameters::{Parameters, is_plain_path},
    programs::{run, spawn},
    until,
};

const KILL_TIMEOUT: Duration = Duration::from_secs(10);
const SCRIPT_REMOVED: &str = "(Tasuki has removed that script; the old data goes to kept/)";
/// Files in the working directory. One exists if `pg_wal` is a link, and the other has the name of the new version's
/// directory in each tablespace, which only the new programs can tell.
const LINKED_WAL: &str = "linked-wal";
const TABLESPACE_DIRECTORY: &str = "tablespace-directory";
/// The files of a data directory that describe its state. The others are the operator's, and go to the new version.
const STATE_FILES: &str = "PG_VERSION backup_label backup_label.old backup_manifest current_logfiles log pg_log \
    postmaster.opts postmaster.pid recovery.signal standby.signal tablespace_map tablespace_map.old";

/// Runs `pg_upgrade --check` against the running server.
pub(crate) fn check_upgrade(parameters: &Parameters, bindir: &str) -> Result<()> {
    let conversion = Conversion::new(parameters, bindir)?;
    // `pg_upgrade` tries to start the old server, which succeeds if that has just crashed. An unknown setting prevents it.
    let no_start = vec!["--a_check_must_not_start_the_server=on".to_owned()];
    let result = conversion.create().and_then(|()| conversion.run("--check", no_start));
    remove_new_data(parameters)?;
    result
}

impl Postgres<'_> {
    /// The term in which `pg_upgrade` has finished, while its result waits to be installed.
    pub fn upgraded_in(&self) -> Result<Option<u64>> {
        Ok(files::read(&self.marker(Marker::Upgrading))?.and_then(|term| term.parse().ok()))
    }

    /// Leaves PostgreSQL stopped. After a failure, the caller rolls back.
    pub fn upgrade(&mut self, bindir: &str, term: u64) -> Result<()> {
        let (parameters, conversion) = (self.parameters, Conversion::new(self.parameters, bindir)?);
        self.stop_for_restart()?;
        if let Err(error) = conversion.create() {
            return remove_new_data(parameters).and(Err(error));
        }
        // The settings of a primary, so that the WAL stays fit for its standbys if the upgrade is undone.
        let settings = self.installation()?.overrides(Purpose::Promotion);
        let mut options: Vec<_> = settings.iter().map(|(name, value)| format!("--{name}={value}")).collect();
        options.extend(parameters.locations());
        options.push("--synchronous_standby_names=".to_owned());
        files::write(&self.marker(Marker::Upgrading), "")?;
        // `pg_upgrade` refuses a server that was shut down as a standby. This ends the recovery without a new timeline.
        files::remove(&self.file(InData::StandbySignal))?;
        let mut alone = parameters.program("postgres");
        run(alone.args(["--single", "-D"]).arg(&parameters.data).args(&options).arg("template1"))?;
        options.push("--max_logical_replication_workers=0".to_owned());
        conversion.run("--link", options)?;
        files::write(&self.marker(Marker::Upgrading), &term.to_string())?;
        Ok(())
    }

    /// Makes the old data a standby again. It can be repeated.
    pub fn roll_back_upgrade(&mut self) -> Result<()> {
        self.stop_for_restart()?;
        let (global, new) = (self.parameters.data.join("global"), new_data(self.parameters));
        // The new data must never start once the old one can.
        files::remove(&new.join("PG_VERSION"))?;
        remove_new_data(self.parameters)?;
        if global.join("pg_control.old").exists() && !global.join("pg_control").exists() {
            files::rename(&global.join("pg_control.old"), &global.join("pg_control"))?;
        }
        if global.exists() {
            files::write(&self.file(InData::StandbySignal), "")?;
        }
        Ok(files::remove(&self.marker(Marker::Upgrading))?)
    }

    /// Moves the old data to `kept/`, and the new into its place. It can be repeated.
    pub fn install_upgrade(&mut self, record: &Record) -> Result<()> {
        let (new, own) = (new_data(self.parameters), self.parameters.major_version()?);
        let work = work_directory(self.parameters);
        if self.upgraded_in()? == Some(record.term) {
            if version_of(&new)? == own {
                self.install(&new)?;
            }
            if self.version()? == own {
                // After its last rename, an interrupted installation is complete, unless it had WAL to move.
                if !work.join(LINKED_WAL).exists() {
                    files::remove(&self.marker(Marker::Rewinding))?;
                }
                files::remove(&self.marker(Marker::Upgrading))?;
                files::remove_tree(&work)?;
            }
        }
        match self.has_data() && self.version()? == own && !self.identity()?.belongs_to(record) {
            true => Ok(()),
            false => fail(format!("it has no complete data for version {own}, so undo the upgrade")),
        }
    }

    /// Whether the data is from an earlier major version than the programs.
    pub fn has_earlier_version(&self) -> Result<bool> {
        Ok((1..self.parameters.major_version()?).contains(&self.version()?))
    }

    pub fn has_later_version(&self) -> Result<bool> {
        Ok(self.version()? > self.parameters.major_version()?)
    }

    /// Whether the result of `pg_upgrade` is for the version of these programs.
    pub fn is_upgraded_for(&self, bindir: &str) -> Result<bool> {
        Ok(version_of(&new_data(self.parameters))? == Conversion::new(self.parameters, bindir)?.version)
    }
}

fn new_data(parameters: &Parameters) -> PathBuf {
    files::with_suffix(&parameters.data, ".tasuki-upgrade")
}

/// The working directory of `pg_upgrade`, for its sockets and scripts. It is deleted, so its name is not one that an
/// operator would choose.
fn work_directory(parameters: &Parameters) -> PathBuf {
    parameters.directory.join("work.tasuki-upgrade")
}

/// Also removes what it has in tablespaces, and ends a server that `pg_upgrade` has left running in it.
fn remove_new_data(parameters: &Parameters) -> Result<()> {
    let new = new_data(parameters);
    let has_ended = until(KILL_TIMEOUT, || {
        let left = processes_in(&new);
        left.iter().for_each(|pid| _ = kill(*pid, SIGKILL));
        left.is_empty()
    });
    if !has_ended {
        return fail("processes of the new version have survived SIGKILL");
    }
    let name =
        files::read(&work_directory(parameters).join(TABLESPACE_DIRECTORY))?.filter(|it| !it.is_empty());
    let links = new.join("pg_tblspc");
    for (id, name) in files::names(&links).iter().filter_map(|id| Some((id, name.as_ref()?))) {
        files::remove_tree(&links.join(id).join(name))?;
    }
    files::remove_tree(&new)?;
    Ok(files::remove_tree(&work_directory(parameters))?)
}

/// One run of `pg_upgrade`.
struct Conversion<'a> {
    old: &'a Parameters,
    /// With the new programs, and the new data directory.
    new: Parameters,
    version: u32,
}

impl<'a> Conversion<'a> {
    fn new(old: &'a Parameters, bindir: &str) -> Result<Self> {
        check_programs(old, bindir)?;
        let new = Parameters { bindir: bindir.into(), ..old.with_data(new_data(old)) };
        let (version, present) = (new.major_version()?, version_of(&old.data)?);
        if version <= present {
            return fail(format!(
                "{bindir} has PostgreSQL {version}, and the database has version {present}; for a minor upgrade, \
                 install the package and run `tasuki postgresql restart`"
            ));
        }
        Ok(Self { old, new, version })
    }

    /// Creates an empty database that matches the old one, with the operator's files.
    fn create(&self) -> Result<()> {
        let (old, new, work) = (self.old, &self.new, work_directory(self.old));
        remove_new_data(old)?;
        fs::create_dir(&work).map_err(at(&work))?;
        if old.data.join("pg_wal").is_symlink() {
            files::write(&work.join(LINKED_WAL), "")?;
        }
        let control = old.control(&old.data)?;
        let mut initdb = new.program("initdb");
        initdb.arg("-D").arg(&new.data).args(["--no-sync", "--auth-local=peer", "--auth-host=scram-sha-256"]);
        initdb.args(applicable_options(&old.initdb_options));
        initdb.arg(format!("--wal-segsize={}", control.segment_bytes() >> 20));
        match control.text("Data page checksum version") {
            "0" if self.version >= 18 => initdb.arg("--no-data-checksums"),
            "0" => &mut initdb,
            _ => initdb.arg("--data-checksums"),
        };
        run(&mut initdb)?;
        files::write(
            &work.join(TABLESPACE_DIRECTORY),
            &new.control(&new.data)?.tablespace_directory(self.version),
        )?;
        let is_state = |name: &str| {
            let mut known = DATABASE_DIRECTORIES.split_whitespace().chain(STATE_FILES.split_whitespace());
            known.any(|known| known == name) || name.starts_with("tasuki.") && name != "tasuki.conf"
        };
        let own = files::names(&old.data).into_iter().filter(|name| !is_state(name));
        let mut copy = old.command("cp");
        run(copy
            .args(["-a", "--remove-destination"])
            .args(own.map(|name| old.data.join(name)))
            .arg(&new.data))?;
        new.configured_value("port")
            .map(drop)
            .or_else(|why| fail(format!("version {} refuses the configuration: {why}", self.version)))
    }

    /// Writes its output and its reports to `log/upgrade.log`.
    fn run(&self, mode: &str, old_options: Vec<String>) -> Result<()> {
        let (old, new, work) = (self.old, &self.new, work_directory(self.old));
        let mut new_options = new.locations().to_vec();
        new_options.extend(["--synchronous_standby_names=", "--archive_mode=off"].map(str::to_owned));
        new_options.extend(old.standby_slot().map(|_| "--wal_level=logical".to_owned()));
        let mut upgrade = new.program("pg_upgrade");
        upgrade.current_dir(&work).args([mode, "--link", "-U", &old.user.name, "-p", &old.port.to_string()]);
        upgrade.arg("-b").arg(&old.bindir).arg("-d").arg(&old.data).arg("-o").arg(old_options.join(" "));
        upgrade.arg("-B").arg(&new.bindir).arg("-D").arg(&new.data).arg("-O").arg(new_options.join(" "));
        let log = old.directory.join("log/upgrade.log");
        let file = fs::File::create(&log).map_err(at(&log))?;
        let status =
            spawn(upgrade.stdout(Stdio::from(file.try_clone()?)).stderr(Stdio::from(file)))?.wait()?;
        // It names the old data by the path that the new data will have.
        files::remove(&work.join("delete_old_cluster.sh"))?;
        let output =
            files::read(&log)?.unwrap_or_default().replace("./delete_old_cluster.sh", SCRIPT_REMOVED);
        let reports = reports_in(&work).into_iter().chain(reports_in(&new.data.join("pg_upgrade_output.d")));
        files::write(&log, &std::iter::once(output.clone()).chain(reports).collect::<String>())?;
        if status.success() {
            return Ok(());
        }
        fail(format!("pg_upgrade: {}; see {} on {}", failure_in(&output), log.display(), old.server))
    }
}

/// Leaves out the options of `initdb` for checksums, which must be as they are now, and for the WAL's directory, which is
/// still in use.
fn applicable_options(options: &[String]) -> Vec<&str> {
    let (mut options, mut applicable) = (options.iter().map(String::as_str), Vec::new());
    while let Some(option) = options.next() {
        match option {
            "-X" | "--waldir" => drop(options.next()),
            "-k" | "--data-checksums" | "--no-data-checksums" => {}
            _ if option.starts_with("-X") || option.starts_with("--waldir=") => {}
            _ => applicable.push(option),
        }
    }
    applicable
}

/// An operator names the directory, and its programs run as the database's user. So nobody but root and that user may
/// be able to change them.
fn check_programs(parameters: &Parameters, bindir: &str) -> Result<()> {
    if !is_plain_path(bindir) {
        return fail(format!("{bindir:?} is not an absolute path of letters, digits and `_./+-`"));
    }
    for program in ["pg_upgrade", "initdb", "postgres"].map(|name| Path::new(bindir).join(name)) {
        let Ok(real) = program.canonicalize() else {
            return fail(format!("there is no {}; install the new version", program.display()));
        };
        for path in real.ancestors().chain(program.ancestors()) {
            let found = fs::metadata(path).map_err(at(path))?;
            let is_sticky = found.is_dir() && found.mode() & 0o1000 != 0;
            let is_open = found.mode() & 0o002 != 0 && !is_sticky;
            if is_open || ![0, parameters.user.uid.as_raw()].contains(&found.uid()) {
                return fail(format!(
                    "users other than root and {} can change {}",
                    parameters.user.name,
                    path.display()
                ));
            }
        }
    }
    Ok(())
}

/// The lists, scripts and server logs to which `pg_upgrade` refers, each under its name.
fn reports_in(directory: &Path) -> Vec<String> {
    let report = |name: String| {
        let path = directory.join(&name);
        if path.is_dir() {
            return reports_in(&path);
        }
        let is_report =
            path.extension().is_some_and(|it| ["txt", "sql", "log"].iter().any(|known| it == *known));
        let text =
            files::read(&path).ok().flatten().filter(|_| is_report && name != "pg_upgrade_internal.log");
        text.map(|text| format!("\n== {name}\n{text}")).into_iter().collect()
    };
    files::names(directory).into_iter().flat_map(report).collect()
}

/// The first sentence after the last step that has succeeded.
fn failure_in(output: &str) -> String {
    let lines: Vec<&str> = output.lines().map(str::trim).collect();
    let is_step = |line: &&str| line.ends_with(" ok") || line.ends_with("fatal") || line.starts_with("---");
    let after = lines.iter().rposition(is_step).map_or(0, |step| step + 1);
    let text = lines[after..].join(" ");
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let sentence = text.split(". ").next().unwrap_or_default();
    sentence.trim_end_matches("Failure, exiting").trim_end_matches([' ', '.']).chars().take(250).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_new_database_keeps_the_locale_but_not_the_directory_of_the_wal() {
        let options = ["-X", "/wal", "--locale=C", "--waldir=/wal", "-k", "-E", "UTF8"].map(str::to_owned);
        assert_eq!(applicable_options(&options), ["--locale=C", "-E", "UTF8"]);
    }

    #[test]
    fn the_failure_is_the_first_sentence_after_the_last_step() {
        let steps = "Performing Consistency Checks\n-----\nChecking cluster versions    ok\n";
        let check = "Checking for reg* types    fatal\n\nIt has a reg* column\nin a table.  Drop it.\nFailure, exiting\n";
        assert_eq!(failure_in(&format!("{steps}{check}")), "It has a reg* column in a table");
        assert_eq!(failure_in(&format!("{steps}\nno checksums\nFailure, exiting\n")), "no checksums");
    }
}
