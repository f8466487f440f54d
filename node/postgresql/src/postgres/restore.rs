//! Restores a backup with the site's command, for a recovery to a point in time.

use std::{
    fs,
    path::{Path, PathBuf},
};

use tasuki_core::{internal::replica_tasks::Target, postgresql::settings::line};

use super::{
    InData, Postgres, archive::try_fetch, configuration::AUTO_FILE, replace::remove_state_of_source,
};
use crate::{
    Result, fail,
    files::{self, at},
    parameters::Parameters,
    programs::run,
};

const RESTORE_COMMAND: &str = "restore_command";

/// Finds what would make a restore fail, as far as that is possible without the backup.
pub(crate) fn check_restore(parameters: &Parameters, target: Option<&Target>) -> Result<()> {
    if parameters.restore_backup.is_empty() {
        return fail("the resource has neither restore_backup nor create_standby");
    }
    let links = parameters.data.join("pg_tblspc");
    if files::names(&links).iter().any(|id| links.join(id).is_symlink()) {
        return fail("the backup would overwrite the tablespaces of the present data; restore it by hand");
    }
    let Some((kind, value)) = target.map(Target::kind_and_value) else { return Ok(()) };
    if value.is_empty() || value.contains(char::is_control) {
        return fail("the target must be one line of text");
    }
    let mut postgres = parameters.program("postgres");
    postgres.args(["-C", "server_version_num", "-D", "/", "--config_file=/dev/null"]);
    run(postgres.arg(format!("--recovery_target_{kind}={value}"))).map(drop)
}

impl Postgres<'_> {
    /// Restores the backup beside the data, ready for its recovery. Returns its directory.
    pub fn fetch_backup(&self, target: Option<&Target>, timeline: Option<u32>) -> Result<PathBuf> {
        check_restore(self.parameters, target)?;
        let new = self.staging()?;
        fs::create_dir(&new).map_err(at(&new))?;
        if let Err(error) = self.fill(&new, target, timeline).and_then(|()| self.check_archive(&new, target))
        {
            files::remove_tree(&new)?;
            return Err(error);
        }
        Ok(new)
    }

    fn fill(&self, new: &Path, target: Option<&Target>, timeline: Option<u32>) -> Result<()> {
        let parameters = self.parameters;
        let (kind, value) = target.map(Target::kind_and_value).unwrap_or_default();
        let mut shell = parameters.command("/bin/sh");
        shell.args(["-c", &parameters.restore_backup]).env("PGDATA", new);
        run(shell.env("TASUKI_TARGET_TYPE", kind).env("TASUKI_TARGET", value))
            .or_else(|why| fail(format!("the restore command has failed: {why}")))?;
        let (found, own) = (super::version_of(new)?, parameters.major_version()?);
        if found == 0 {
            return fail("the restore command has left no database in $PGDATA");
        }
        if found != own {
            return fail(format!("the backup is from PostgreSQL {found}, but bindir has version {own}"));
        }
        // The backup may have the target of an earlier restore. A backup tool may have written a `restore_command` for
        // this temporary directory, so the cluster's own wins.
        let name_of = |line: &str| line.split('=').next().unwrap_or_default().trim().to_owned();
        let has_command = parameters.settings.lines().any(|line| name_of(line) == RESTORE_COMMAND);
        let is_replaced =
            |name: String| name.starts_with("recovery_target") || has_command && name == RESTORE_COMMAND;
        let file = new.join(AUTO_FILE);
        let text = files::read(&file)?.unwrap_or_default();
        let kept = text.lines().filter(|line| !is_replaced(name_of(line))).map(|line| format!("{line}\n"));
        let added = target.map(|_| files::bytewise(&line(&format!("recovery_target_{kind}"), value)));
        let timeline = timeline.map(|timeline| line("recovery_target_timeline", &timeline.to_string()));
        files::write(&file, &kept.chain(added).chain(timeline).collect::<String>())?;
        remove_state_of_source(new)?;
        // The backup still has these commits. With the note, an abandoned restore would count as a split brain.
        for file in [InData::Acknowledged, InData::AcknowledgedIn] {
            files::remove(&new.join(file.name()))?;
        }
        files::write(&new.join(InData::RecoverySignal.name()), "")?;
        // The command need not have flushed anything.
        run(parameters.command("sync").arg("-f").arg(new)).map(drop)
    }

    /// A recovery without a target cannot tell the end of the archive from an archive that it cannot read.
    fn check_archive(&self, new: &Path, target: Option<&Target>) -> Result<()> {
        let restored = self.parameters.with_data(new.to_owned());
        Postgres::new(&restored, self.runtime).apply_settings()?;
        if restored.configured_value(RESTORE_COMMAND)?.is_empty() {
            return fail(
                "there is no restore_command with which to read the archive; set it in `parameters`",
            );
        }
        let label = files::read(&new.join("backup_label"))?.unwrap_or_default();
        let first_segment = label.split_once("(file ").and_then(|(_, rest)| rest.split_once(')'));
        match first_segment {
            Some((segment, _)) if target.is_none() => try_fetch(&restored, segment).or_else(|why| {
                fail(format!("the archive does not return the backup's WAL segment {segment}: {why}"))
            }),
            _ => Ok(()),
        }
    }
}
