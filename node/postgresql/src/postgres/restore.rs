//! Restores a backup with the site's command, for a recovery to a point in time.

use std::{
    fs,
    path::{Path, PathBuf},
};

use tasuki_core::{internal::replica_tasks::Target, postgresql::settings::with_values};

use super::{
    InData, Postgres, archive::try_fetch, configuration::AUTO_FILE, replace::remove_state_of_source,
    space::check_room_for_backup,
};
use crate::{
    Result, fail,
    files::{self, at},
    parameters::Parameters,
    programs::run,
};

const RESTORE_COMMAND: &str = "restore_command";
const NO_RESTORE_COMMAND: &str =
    "there is no restore_command with which to read the archive; set it in `parameters`";

/// Finds what would make a restore fail, as far as that is possible without the backup. The database still serves, so
/// its present settings and size stand in for the backup's.
pub(crate) fn check_restore(
    parameters: &Parameters,
    target: Option<&Target>,
    is_stand_in: bool,
) -> Result<()> {
    check_request(parameters, target)?;
    if parameters.configured_value(RESTORE_COMMAND).is_ok_and(|command| command.is_empty()) {
        return fail(format!("{NO_RESTORE_COMMAND}, or stop the group first if the backup brings its own"));
    }
    if is_stand_in { Ok(()) } else { check_room_for_backup(parameters) }
}

fn check_request(parameters: &Parameters, target: Option<&Target>) -> Result<()> {
    if parameters.restore_backup.is_empty() {
        return fail("the resource has neither restore_backup nor create_standby");
    }
    if parameters.has_tablespaces() {
        return fail("the backup would overwrite the tablespaces of the present data; restore it by hand");
    }
    let Some((kind, value)) = target.map(Target::kind_and_value) else { return Ok(()) };
    if value.is_empty() || value.contains(char::is_control) {
        return fail("the target must be one line of text");
    }
    parameters.try_settings([format!("recovery_target_{kind}={value}")]).map(drop)
}

impl Postgres<'_> {
    /// Restores the backup beside the data, ready for its recovery. Returns its directory.
    pub fn fetch_backup(&self, target: Option<&Target>, timeline: Option<u32>) -> Result<PathBuf> {
        check_request(self.parameters, target)?;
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
        self.check_version_of(new)?;
        let (setting, timeline) = (format!("recovery_target_{kind}"), timeline.map(|it| it.to_string()));
        let value = files::bytewise(value);
        let target = target.map(|_| (setting.as_str(), value.as_str()));
        let timeline = timeline.as_deref().map(|timeline| ("recovery_target_timeline", timeline));
        self.forget_restore_settings(new, &Vec::from_iter(target.into_iter().chain(timeline)))?;
        remove_state_of_source(new)?;
        // The backup still has these commits. With the note, an abandoned restore would count as a split brain.
        for file in [InData::Acknowledged, InData::AcknowledgedIn] {
            files::remove(&new.join(file.name()))?;
        }
        files::write(&new.join(InData::RecoverySignal.name()), "")?;
        // The command need not have flushed anything.
        run(parameters.command("sync").arg("-f").arg(new)).map(drop)
    }

    pub(super) fn check_version_of(&self, backup: &Path) -> Result<()> {
        match (super::version_of(backup)?, self.parameters.major_version()?) {
            (0, _) => fail("the restore command has left no database in $PGDATA"),
            (found, own) if found != own => {
                fail(format!("the backup is from PostgreSQL {found}, but bindir has version {own}"))
            }
            _ => Ok(()),
        }
    }

    /// Replaces the target of an earlier restore, which a backup may have, with `target`. A backup tool may have written a
    /// `restore_command` for this temporary directory, so the cluster's own wins.
    pub(super) fn forget_restore_settings(&self, backup: &Path, target: &[(&str, &str)]) -> Result<()> {
        let name_of = |line: &str| line.split('=').next().unwrap_or_default().trim().to_owned();
        let has_command = self.parameters.settings.lines().any(|line| name_of(line) == RESTORE_COMMAND);
        let is_outdated =
            |name: String| name.starts_with("recovery_target") || has_command && name == RESTORE_COMMAND;
        let file = backup.join(AUTO_FILE);
        let text = files::read(&file)?.unwrap_or_default();
        let kept: Vec<&str> = text.lines().filter(|line| !is_outdated(name_of(line))).collect();
        Ok(files::write(&file, &with_values(&kept.join("\n"), target)).map(drop)?)
    }

    /// A recovery without a target cannot tell the end of the archive from an archive that it cannot read.
    fn check_archive(&self, new: &Path, target: Option<&Target>) -> Result<()> {
        let restored = self.parameters.with_data(new.to_owned());
        Postgres::new(&restored, self.runtime).apply_settings()?;
        if restored.configured_value(RESTORE_COMMAND)?.is_empty() {
            return fail(NO_RESTORE_COMMAND);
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
