//! Archives the WAL that a former primary had not archived. The new primary never archives it, and a standby would
//! recycle it, so without this no earlier backup could be restored past it.

use std::{fs, path::PathBuf};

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
    let command = parameters.configured_value("archive_command")?;
    let archive = |name: String| -> Result<()> {
        let path = spool(parameters).join(&name);
        let expand = |part: &str| part.replace("%p", &path.to_string_lossy()).replace("%f", &name);
        let line = command.split("%%").map(expand).collect::<Vec<_>>().join("%");
        run(parameters.command("/bin/sh").args(["-c", &line]).current_dir(&parameters.data))?;
        Ok(fs::remove_file(path)?)
    };
    let pending = leftovers(parameters).into_iter().filter(|_| !command.is_empty());
    pending.map(archive).collect::<Vec<_>>().into_iter().collect()
}
