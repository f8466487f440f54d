//! Archives what PostgreSQL would not: the WAL that a former primary had left, and the history files of skipped
//! timelines. No earlier backup could be restored past either.

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    path::{Path, PathBuf},
};

use tasuki_core::postgresql::wal::{History, Lsn, Position};

use super::{
    InData, Postgres,
    process::{SKIPPED, is_placeholder},
    timeline_switch::segment_name,
};
use crate::{
    Result, fail, files,
    parameters::Parameters,
    peers::{self, Peer},
    programs::run,
};

/// How many consecutive skipped timelines a restore passes beyond those that the cluster has recorded.
const MAX_UNRECORDED_GAP: u32 = 8;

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

    /// A restore looks for timelines only up to the first that has no history file. PostgreSQL's archiver is not given
    /// these unchecked, because the archive may have a real one of that name.
    pub fn set_aside_skipped_timelines(&mut self, timelines: Range<u32>) -> Result<()> {
        let files = timelines.map(|timeline| self.history_file(timeline));
        let skipped: Vec<PathBuf> = files.filter(|file| is_placeholder(file)).collect();
        if !skipped.is_empty() && self.configured_or_running_value("archive_mode")? != "off" {
            skipped.iter().try_for_each(|file| files::copy_into(file, &spool(self.parameters)))?;
        }
        Ok(())
    }

    /// A mistake in the configuration files must not keep a running standby from following.
    pub fn archives_as_standby(&self) -> bool {
        self.parameters.configured_value("archive_mode").is_ok_and(|mode| mode == "always")
    }

    /// With `archive_mode = always`, a standby archives each history file that it fetches, even a placeholder. It
    /// fetches only those that it lacks.
    pub(super) fn prefetch_history(&self, peer: &Peer) -> Result<()> {
        let history = &peer.upstream.history;
        let missing_after = |own: u32| {
            (own + 1..=history.end.timeline).filter(move |timeline| !self.history_file(*timeline).exists())
        };
        let is_skipped = |timeline: u32| history.end_of(timeline).is_none();
        if !missing_after(1).any(is_skipped) || !self.archives_as_standby() {
            return Ok(());
        }
        let own = self.parameters.control(&self.parameters.data)?.last_checkpoint().timeline;
        if !missing_after(own).any(is_skipped) {
            return Ok(());
        }
        // The newest comes first, so that recovery never takes a placeholder for the latest timeline.
        for timeline in missing_after(own).rev() {
            let Some(text) = peers::history_file(self.parameters, peer, timeline)? else { break };
            files::write(&self.history_file(timeline), &text)?;
            if text == SKIPPED {
                files::copy_into(&self.history_file(timeline), &spool(self.parameters))?;
            } else {
                notify_archiver(self.parameters, &history_name(timeline))?;
            }
        }
        Ok(())
    }

    /// Takes back from the archiver each placeholder that the standby has fetched by itself. An `archive_command` that
    /// refuses to overwrite the real file would otherwise block all archiving.
    pub fn set_aside_fetched_placeholders(&self) -> Result<()> {
        let (wal, spool) = (self.parameters.data.join("pg_wal"), spool(self.parameters));
        let status = wal.join("archive_status");
        for request in files::names(&status) {
            let Some(name) = request.strip_suffix(".ready").filter(|name| timeline_of(name).is_some()) else {
                continue;
            };
            // One that is in `unarchived/` already was given to an `archive_library` on purpose.
            if is_placeholder(&wal.join(name)) && !spool.join(name).exists() {
                files::copy_into(&wal.join(name), &spool)?;
                files::remove(&status.join(&request))?;
            }
        }
        Ok(())
    }

    /// Lets a restore pass the skipped timelines that the archive lacks: recovery also looks for history files in
    /// `pg_wal`. `reserved` is the cluster's newest timeline.
    pub fn bridge_skipped_timelines(&self, reserved: u32) -> Result<()> {
        self.apply_settings()?;
        let archive = Archive::new(self.parameters)?;
        if self.parameters.configured_value("recovery_target_timeline")? != "latest" {
            return Ok(());
        }
        let backup = self.parameters.control(&self.parameters.data)?.last_checkpoint();
        let (mut found, mut timeline) = (backup.timeline, backup.timeline);
        while timeline < reserved.max(found.saturating_add(MAX_UNRECORDED_GAP + 1)) {
            timeline += 1;
            let Some(text) = archive.history(timeline, &self.history_file(timeline)) else { continue };
            // Only a descendant of the backup proves which timelines a restore does not need.
            let history = History::new(Position { timeline, lsn: Lsn(0) }, &text);
            if !history.contains(backup) {
                continue;
            }
            let gap = found + 1..timeline;
            if !gap.is_empty() && gap.clone().all(|skipped| history.end_of(skipped).is_none()) {
                files::write(&self.history_file(timeline), &text)?;
                for file in gap.rev().map(|skipped| self.history_file(skipped)).filter(|file| !file.exists())
                {
                    files::write(&file, SKIPPED)?;
                }
            }
            found = timeline;
        }
        Ok(())
    }

    /// What the status says about `unarchived/`; nothing if that is empty.
    pub fn archive_remarks(&self) -> String {
        let (skipped, wal): (Vec<_>, Vec<_>) = leftovers(self.parameters).into_iter().partition(|name| {
            timeline_of(name).is_some() && is_placeholder(&spool(self.parameters).join(name))
        });
        let wal = (!wal.is_empty()).then(|| "; it has WAL left to archive".to_owned());
        let skipped = skipped.first().map(|name| format!("; the archive may lack {name} (TSK-1969)"));
        wal.into_iter().chain(skipped).collect()
    }
}

fn history_name(timeline: u32) -> String {
    format!("{timeline:08X}.history")
}

fn timeline_of(name: &str) -> Option<u32> {
    u32::from_str_radix(name.strip_suffix(".history")?, 16).ok()
}

/// Gives a file in `pg_wal` to PostgreSQL's archiver, once. That looks for it within a minute.
fn notify_archiver(parameters: &Parameters, name: &str) -> Result<()> {
    let status = parameters.data.join("pg_wal/archive_status");
    let [ready, done] = ["ready", "done"].map(|state| status.join(format!("{name}.{state}")));
    if !ready.exists() && !done.exists() {
        fs::create_dir_all(&status).map_err(files::at(&status))?;
        files::write(&ready, "")?;
    }
    Ok(())
}

fn leftovers(parameters: &Parameters) -> Vec<String> {
    // Earlier versions used `.new`.
    let is_finished =
        |name: &String| ![files::UNFINISHED, ".new"].iter().any(|suffix| name.ends_with(suffix));
    files::names(&spool(parameters)).into_iter().filter(is_finished).collect()
}

/// Runs `archive_command` for each file, however long it takes. One that fails does not hold back the others.
pub(crate) fn archive_leftovers(parameters: &Parameters) -> Result<()> {
    let archive = Archive::new(parameters)?;
    let pending = leftovers(parameters).into_iter();
    pending.map(|name| archive.hand_over(&name)).collect::<Vec<_>>().into_iter().collect()
}

/// Runs `restore_command` for one file, and deletes the result.
pub(super) fn try_fetch(parameters: &Parameters, name: &str) -> Result<()> {
    let copy = files::with_suffix(&parameters.data.join(name), files::UNFINISHED);
    let fetched = Archive::new(parameters)?.run("restore_command", name, &copy);
    files::remove(&copy)?;
    fetched
}

/// Whether the data has changes that the archive's newest timeline has left behind.
pub(super) fn has_passed_archives_fork(parameters: &Parameters) -> Result<bool> {
    let control = parameters.control(&parameters.data)?;
    let newest = Archive::new(parameters)?.newest_history_after(control.last_checkpoint().timeline);
    Ok(newest.is_some_and(|history| control.has_diverged_from(&history)))
}

/// Checks that a replica which has replayed the WAL up to `end` can get more from the archive.
pub(crate) fn check_archive_continues(parameters: &Parameters, end: Position) -> Result<()> {
    let size = parameters.control(&parameters.data)?.segment_bytes();
    let last = segment_name(Position { lsn: Lsn(end.lsn.0.saturating_sub(1)), ..end }, size);
    try_fetch(parameters, &last).or_else(|why| fail(format!("the archive does not return {last}: {why}")))?;
    match Archive::new(parameters)?.newest_history_after(end.timeline).filter(|it| it.has_abandoned(end)) {
        Some(newest) => fail(format!(
            "the archive's timeline {} has abandoned WAL that this copy has",
            newest.end.timeline
        )),
        None => Ok(()),
    }
}

struct Archive<'a> {
    parameters: &'a Parameters,
    commands: BTreeMap<String, String>,
}

impl<'a> Archive<'a> {
    fn new(parameters: &'a Parameters) -> Result<Self> {
        Ok(Self { parameters, commands: parameters.configured(&["archive_command", "restore_command"])? })
    }

    /// Removes a file from `unarchived/` once the archive needs it no more.
    fn hand_over(&self, name: &str) -> Result<()> {
        let path = spool(self.parameters).join(name);
        let store = || self.run("archive_command", name, &path);
        match timeline_of(name) {
            None => store()?,
            // The archive may refuse to replace a placeholder.
            Some(timeline) if !is_placeholder(&path) => {
                store().or_else(|error| if self.has_history(timeline) { Ok(()) } else { Err(error) })?;
            }
            Some(timeline) if self.has_history(timeline) => self.withdraw_placeholder(name)?,
            // A placeholder must not replace a real file, nor be the last one, at which a restore would fail. A failed
            // fetch may also mean that the archive is unreachable, so it is repeated after one that has succeeded.
            Some(timeline) if !self.has_history(timeline.saturating_add(1)) || self.has_history(timeline) => {
                return Ok(());
            }
            Some(_) if self.uses_library() => return self.submit_placeholder(name),
            Some(_) => store()?,
        }
        Ok(fs::remove_file(path)?)
    }

    /// Version 14 does not know the setting.
    fn uses_library(&self) -> bool {
        self.parameters.configured_value("archive_library").is_ok_and(|library| !library.is_empty())
    }

    /// Only PostgreSQL's archiver can call a library.
    fn submit_placeholder(&self, name: &str) -> Result<()> {
        let data = &self.parameters.data;
        if !is_placeholder(&data.join("pg_wal").join(name)) {
            return Ok(());
        }
        // On a standby without an archiver, the request would outlive the check of the archive.
        if !data.join("standby.signal").exists()
            || self.parameters.configured_value("archive_mode")? == "always"
        {
            notify_archiver(self.parameters, name)?;
        }
        Ok(())
    }

    /// A library that refuses to replace a file would block all archiving.
    fn withdraw_placeholder(&self, name: &str) -> Result<()> {
        let wal = self.parameters.data.join("pg_wal");
        if is_placeholder(&wal.join(name)) {
            files::remove(&wal.join(format!("archive_status/{name}.ready")))?;
        }
        Ok(())
    }

    /// Searches as recovery does: up to the first timeline that has no history file. Placeholders do not count.
    fn newest_history_after(&self, own: u32) -> Option<History> {
        let fetch = |timeline| {
            let text = self.history(timeline, &self.parameters.data.join(history_name(timeline)))?;
            Some(History::new(Position { timeline, lsn: Lsn(0) }, &text))
        };
        (own.saturating_add(1)..=u32::MAX).map_while(fetch).filter(|history| !history.forks.is_empty()).last()
    }

    fn has_history(&self, timeline: u32) -> bool {
        self.history(timeline, &spool(self.parameters).join("fetched")).is_some()
    }

    /// Fetches a history file, through a temporary file that is named after `beside`.
    fn history(&self, timeline: u32, beside: &Path) -> Option<String> {
        let (name, copy) = (history_name(timeline), files::with_suffix(beside, files::UNFINISHED));
        let is_fetched = files::remove(&copy).is_ok() && self.run("restore_command", &name, &copy).is_ok();
        let text = files::read(&copy);
        fs::remove_file(copy).ok()?;
        text.ok()?.filter(|_| is_fetched)
    }

    fn run(&self, setting: &str, name: &str, path: &Path) -> Result<()> {
        if self.commands[setting].is_empty() {
            return fail(format!("{setting} is not set"));
        }
        let expand = |part: &str| part.replace("%p", &path.to_string_lossy()).replace("%f", name);
        let line = self.commands[setting].split("%%").map(expand).collect::<Vec<_>>().join("%");
        let mut shell = self.parameters.command("/bin/sh");
        // In that mode, pgBackRest takes files only from `pg_wal`.
        shell.env("PGBACKREST_ARCHIVE_ASYNC", "n");
        run(shell.args(["-c", &line]).current_dir(&self.parameters.data)).map(drop)
    }
}
