//! Archives what PostgreSQL would not: the WAL that a former primary had left, and the history files of skipped
//! timelines. No earlier backup could be restored past either.

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    path::{Path, PathBuf},
};

use super::{InData, Postgres, process::is_placeholder};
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
        let configured = self.parameters.configured(&["archive_mode", "archive_command"])?;
        if configured["archive_mode"] != "on" || configured["archive_command"].is_empty() {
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
    /// archiver is not given these, because the archive may have a real one of that name.
    pub fn set_aside_skipped_timelines(&self, timelines: Range<u32>) -> Result<()> {
        let files = timelines.map(|timeline| self.history_file(timeline));
        let skipped: Vec<PathBuf> = files.filter(|file| is_placeholder(file)).collect();
        if skipped.is_empty() {
            return Ok(());
        }
        let configured =
            self.parameters.configured(&["archive_mode", "archive_command", "restore_command"])?;
        if configured["archive_mode"] != "off" && configured.values().all(|value| !value.is_empty()) {
            skipped.iter().try_for_each(|file| files::copy_into(file, &spool(self.parameters)))?;
        }
        Ok(())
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
    let archive =
        Archive { parameters, commands: parameters.configured(&["archive_command", "restore_command"])? };
    let pending =
        leftovers(parameters).into_iter().filter(|_| !archive.commands["archive_command"].is_empty());
    pending.map(|name| archive.hand_over(&name)).collect::<Vec<_>>().into_iter().collect()
}

struct Archive<'a> {
    parameters: &'a Parameters,
    commands: BTreeMap<String, String>,
}

impl Archive<'_> {
    /// Removes a file from `unarchived/` once the archive needs it no more.
    fn hand_over(&self, name: &str) -> Result<()> {
        let path = spool(self.parameters).join(name);
        let store = || self.run("archive_command", name, &path);
        match name.strip_suffix(".history").and_then(|number| u32::from_str_radix(number, 16).ok()) {
            None => store()?,
            // The archive may refuse to replace a placeholder.
            Some(timeline) if !is_placeholder(&path) => {
                store().or_else(|error| if self.has_history(timeline) { Ok(()) } else { Err(error) })?;
            }
            // A placeholder must not replace a real file, nor be the last one, at which a restore would fail. A failed
            // fetch may also mean that the archive is unreachable, so it is repeated after one that has succeeded.
            Some(timeline) => {
                if !self.has_history(timeline) {
                    if !self.has_history(timeline.saturating_add(1)) || self.has_history(timeline) {
                        return Ok(());
                    }
                    store()?;
                }
            }
        }
        Ok(fs::remove_file(path)?)
    }

    fn has_history(&self, timeline: u32) -> bool {
        let copy = files::with_suffix(&spool(self.parameters).join("fetched"), files::UNFINISHED);
        let name = format!("{timeline:08X}.history");
        let is_fetched = files::remove(&copy).is_ok() && self.run("restore_command", &name, &copy).is_ok();
        fs::remove_file(copy).is_ok() && is_fetched
    }

    fn run(&self, setting: &str, name: &str, path: &Path) -> Result<()> {
        let expand = |part: &str| part.replace("%p", &path.to_string_lossy()).replace("%f", name);
        let line = self.commands[setting].split("%%").map(expand).collect::<Vec<_>>().join("%");
        let mut shell = self.parameters.command("/bin/sh");
        // In that mode, pgBackRest takes files only from `pg_wal`.
        shell.env("PGBACKREST_ARCHIVE_ASYNC", "n");
        run(shell.args(["-c", &line]).current_dir(&self.parameters.data)).map(drop)
    }
}
