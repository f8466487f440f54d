//! Archives what PostgreSQL would not: the WAL that a former primary had left, and the history files of skipped
//! timelines. No earlier backup could be restored past either.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{InData, Postgres};
use crate::{Result, files, parameters::Parameters, programs::run};

fn spool(parameters: &Parameters) -> PathBuf {
    parameters.directory.join("unarchived")
}

impl Postgres<'_> {
    /// Copies those files out of a stopped server, and tells it that they are archived.
    pub(super) fn set_aside_unarchived(&self) -> Result<()> {
        let wal = self.parameters.data.join("pg_wal");
        let status = wal.join("archive_status");
        let names = files::names(&status);
        let ready: Vec<_> = names.iter().filter_map(|name| name.strip_suffix(".ready")).collect();
        if ready.is_empty() || !self.file(InData::Demoted).exists() {
            return Ok(());
        }
        // With `always`, the standby archives them itself.
        if self.archive_mode()? != "on" {
            return Ok(());
        }
        let spool = spool(self.parameters);
        for name in ready.into_iter().filter(|name| wal.join(name).exists()) {
            // A backlog may be what has filled the disk, and that must not prevent the start.
            if files::copy_into(&wal.join(name), &spool).is_err() {
                files::remove(&files::with_suffix(&spool.join(name), files::UNFINISHED))?;
                break;
            }
            files::rename(&status.join(format!("{name}.ready")), &status.join(format!("{name}.done")))?;
        }
        Ok(())
    }

    /// For a promoted server. A restore looks for timelines only up to the first that has no history file. PostgreSQL's
    /// archiver is not given these, because it would stop at one that the failed promotion has archived already.
    pub fn set_aside_skipped_timelines(&self) -> Result<()> {
        let skipped = self.skipped_timelines();
        if !skipped.is_empty() && self.archive_mode()? != "off" {
            skipped.iter().try_for_each(|file| files::copy_into(file, &spool(self.parameters)))?;
        }
        Ok(())
    }

    /// `off` without an `archive_command`.
    fn archive_mode(&self) -> Result<String> {
        let configured = self.parameters.configured(&["archive_mode", "archive_command"])?;
        Ok(if configured["archive_command"].is_empty() { "off" } else { &configured["archive_mode"] }
            .to_owned())
    }

    pub fn unarchived(&self) -> usize {
        leftovers(self.parameters).len()
    }
}

fn leftovers(parameters: &Parameters) -> Vec<String> {
    // Earlier versions used `.new`.
    let is_finished =
        |name: &String| ![files::UNFINISHED, ".new"].iter().any(|suffix| name.ends_with(suffix));
    files::names(&spool(parameters)).into_iter().filter(is_finished).collect()
}

/// Runs `archive_command` for each file, however long it takes. One that fails does not hold back the others.
pub(crate) fn archive_leftovers(parameters: &Parameters) -> Result<()> {
    let commands = parameters.configured(&["archive_command", "restore_command"])?;
    let run_with = |setting: &str, name: &str, path: &Path| {
        let expand = |part: &str| part.replace("%p", &path.to_string_lossy()).replace("%f", name);
        let line = commands[setting].split("%%").map(expand).collect::<Vec<_>>().join("%");
        run(parameters.command("/bin/sh").args(["-c", &line]).current_dir(&parameters.data))
    };
    let is_in_archive = |name: &str| {
        let copy = files::with_suffix(&spool(parameters).join(name), files::UNFINISHED);
        let is_fetched = files::remove(&copy).is_ok() && run_with("restore_command", name, &copy).is_ok();
        fs::remove_file(copy).is_ok() && is_fetched
    };
    let archive = |name: String| -> Result<()> {
        let path = spool(parameters).join(&name);
        match run_with("archive_command", &name, &path) {
            // A skipped timeline has two history files, and either will do.
            Err(error) if !(name.ends_with(".history") && is_in_archive(&name)) => Err(error),
            _ => Ok(fs::remove_file(path)?),
        }
    };
    let pending = leftovers(parameters).into_iter().filter(|_| !commands["archive_command"].is_empty());
    pending.map(archive).collect::<Vec<_>>().into_iter().collect()
}
