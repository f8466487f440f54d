//! Starts, stops and promotes the server's processes.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, Signal, kill},
    unistd::Pid,
};
use tasuki_core::postgresql::{
    hba::ROLE,
    settings::{Installation, LIMITS, Purpose},
    synchronous::NOBODY,
    wal::{Lsn, Position},
};

use super::{InData, Marker, Postgres, archive::has_passed_archives_fork, log::fatal_error};
use crate::{Error, Result, connection::first, fail, files, programs::run, runtime::Started, until};

const LAUNCH_TIMEOUT: Duration = Duration::from_secs(10);
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a shutdown waits for the archiver and the WAL senders after its checkpoint.
const LINGER_TIME: Duration = Duration::from_secs(3);
/// How long a shutdown waits for replication clients other than the cluster's standbys.
const CONSUMER_TIME: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// The suffix of a history file that is hidden from PostgreSQL.
const UNREACHABLE: &str = ".unreachable";
/// The content of the history file of a timeline that a promotion has skipped.
pub(super) const SKIPPED: &str =
    "# Skipped by Tasuki, because another promotion may have used this timeline.\n";

impl Postgres<'_> {
    pub fn postmaster(&self) -> Option<Pid> {
        let text = fs::read(self.parameters.data.join("postmaster.pid")).ok()?;
        process_in(&self.parameters.data, String::from_utf8_lossy(&text).lines().next()?)
    }

    /// Backends can outlive their postmaster.
    pub fn processes(&self) -> Vec<Pid> {
        processes_in(&self.parameters.data)
    }

    /// Whether any process can still act. One that was killed while it waits for the disk never leaves the kernel.
    pub fn has_live_processes(&self) -> bool {
        let is_killed = |pid: &Pid| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            let pending = status
                .lines()
                .find_map(|line| u64::from_str_radix(line.strip_prefix("ShdPnd:")?.trim(), 16).ok());
            pending.is_none_or(|signals| signals >> (SIGKILL as u32 - 1) & 1 == 1)
        };
        !self.processes().iter().all(is_killed)
    }

    /// Returns whether none was left.
    pub fn kill_all(&self) -> bool {
        let left = self.processes();
        left.iter().for_each(|pid| _ = kill(*pid, SIGKILL));
        left.is_empty()
    }

    fn signal(&self, signal: Signal) {
        let _it_may_have_exited = self.postmaster().map(|pid| kill(pid, signal));
    }

    pub fn reload(&self) {
        self.signal(SIGHUP);
    }

    /// Tells the node and the other processes what should be running.
    pub fn publish_role(&self) -> Result<()> {
        let postmaster = self.postmaster().map_or(0, Pid::as_raw);
        Ok(self.runtime.set_started(Some(Started { postmaster, is_primary: self.is_primary() }))?)
    }

    pub fn installation(&self) -> Result<Installation> {
        let (parameters, mut found) = (self.parameters, Installation::default());
        let names = LIMITS.map(|(name, _)| name).into_iter().chain(["synchronous_commit", "wal_level"]);
        found.configured = parameters.configured(&names.collect::<Vec<_>>())?;
        let control = parameters.control(&parameters.data)?;
        let required =
            LIMITS.into_iter().filter_map(|(name, label)| Some((name.to_owned(), control.number(label)?)));
        found.required = required.collect();
        found.standby_slot = parameters.standby_slot();
        found.version = self.version()?;
        found.servers = u32::try_from(parameters.servers).unwrap_or(0);
        Ok(found)
    }

    pub(super) fn version(&self) -> Result<u32> {
        super::version_of(&self.parameters.data)
    }

    /// Starts or restarts it as a standby, or towards the target of an operator's restore.
    pub fn start(&mut self) -> Result<()> {
        let is_restored = self.file(InData::RecoverySignal).exists();
        self.start_for(if is_restored { Purpose::Restore } else { Purpose::Standby })
    }

    /// Only a promotion makes it accept writes. Does not wait for its recovery.
    pub fn start_for(&mut self, purpose: Purpose) -> Result<()> {
        self.check_no_foreign_server()?;
        self.stop_for_restart()?;
        self.make_standby()?;
        // No commit may be acknowledged between a promotion and its record.
        self.configure(&[("synchronous_standby_names", NOBODY)])?;
        self.hold_logical_slots_for(&BTreeSet::new())?;
        self.apply_settings()?;
        self.set_aside_unarchived()?;
        self.forget_unreachable_timelines(purpose)?;
        self.complete_timeline_switch()?;
        let parameters = self.parameters;
        let mut settings = self.installation()?.overrides(purpose);
        // Recovery would aim at the archive's newest timeline, and refuse to start.
        if purpose == Purpose::StandbyCluster && has_passed_archives_fork(parameters)? {
            settings.insert("restore_command", String::new());
        }
        settings.insert("port", parameters.port.to_string());
        settings.insert("unix_socket_directories", parameters.socket_directory.display().to_string());
        settings.insert("cluster_name", parameters.server.to_string());
        let options =
            settings.iter().map(|(name, value)| format!("--{name}={value}")).chain(parameters.locations());
        let log = self.prepare_log()?;
        let earlier = fs::metadata(&log).map_or(0, |log| log.len());
        let mut start = parameters.program("pg_ctl");
        start.args(["start", "-W", "-D"]).arg(&parameters.data).arg("-l").arg(&log);
        run(start.arg("-o").arg(options.collect::<Vec<_>>().join(" ")))?;
        until(LAUNCH_TIMEOUT, || self.postmaster().is_some() || fatal_error(&log, earlier).is_some());
        self.publish_role()
    }

    pub fn stop_for_restart(&mut self) -> Result<()> {
        self.stop(RESTART_TIMEOUT)
    }

    /// A fast shutdown, then an immediate one. Leaves no process, and the data ready to start as a standby.
    /// A foreign database is left alone.
    pub fn stop(&mut self, limit: Duration) -> Result<()> {
        self.disconnect();
        (self.hba_file, self.progress) = Default::default();
        if self.is_foreign() {
            return Ok(files::remove(&self.marker(Marker::Promoting))?);
        }
        self.runtime.set_started(None)?;
        self.runtime.set_caught_up(None)?;
        if self.postmaster().is_some() {
            self.shut_down(limit);
        }
        if !until(KILL_TIMEOUT, || self.kill_all()) {
            return fail("processes of PostgreSQL have survived SIGKILL");
        }
        if self.has_data() {
            self.make_standby()?;
        }
        Ok(files::remove(&self.marker(Marker::Promoting))?)
    }

    /// For a stopped server.
    fn make_standby(&mut self) -> Result<()> {
        // Its process id may have been reused.
        files::remove(&self.parameters.data.join("postmaster.pid"))?;
        if self.starts_writable() {
            self.detach()?;
            files::write(&self.file(InData::Demoted), "")?;
            files::write(&self.file(InData::StandbySignal), "")?;
        }
        Ok(())
    }

    fn shut_down(&self, limit: Duration) {
        let (began, is_gone) = (Instant::now(), || self.postmaster().is_none());
        let has_checkpointed = || {
            self.parameters
                .control(&self.parameters.data)
                .is_ok_and(|control| control.state().starts_with("shut down"))
        };
        self.signal(SIGINT);
        while !until(CHECK_INTERVAL, is_gone) && began.elapsed() < limit {
            if has_checkpointed() {
                until(LINGER_TIME, is_gone);
                break;
            }
            if began.elapsed() >= CONSUMER_TIME {
                self.disconnect_consumers();
            }
        }
        self.signal(SIGQUIT);
        until(Duration::from_secs(2), is_gone);
    }

    /// The shutdown checkpoint waits until every logical consumer has confirmed all WAL. One that connects through the
    /// group's address never will, because that address is removed first. It continues from its slot later.
    fn disconnect_consumers(&self) {
        for pid in self.processes() {
            let title = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let user = title.split_once(": walsender ").and_then(|(_, rest)| rest.split(' ').next());
            if user.is_some_and(|user| user != ROLE) {
                let _it_may_have_ended = kill(pid, SIGTERM);
            }
        }
    }

    /// The timelines that have a history file here, in order.
    fn timelines(&self) -> Vec<u32> {
        self.timelines_with(".history")
    }

    fn timelines_with(&self, suffix: &str) -> Vec<u32> {
        let names = files::names(&self.parameters.data.join("pg_wal"));
        names.iter().filter_map(|name| u32::from_str_radix(name.strip_suffix(suffix)?, 16).ok()).collect()
    }

    pub fn highest_timeline(&self) -> u32 {
        self.timelines().last().copied().unwrap_or(1)
    }

    /// Also counts the timelines that this data cannot reach. A promotion must not use their numbers again.
    pub fn highest_known_timeline(&self) -> u32 {
        self.timelines_with(UNREACHABLE).into_iter().fold(self.highest_timeline(), u32::max)
    }

    pub(super) fn history_file(&self, timeline: u32) -> PathBuf {
        self.parameters.data.join(format!("pg_wal/{timeline:08X}.history"))
    }

    /// Recovery aims at the newest timeline that has a history file. It would wait forever for a skipped one, and it
    /// refuses to start if that timeline forks before changes that the data has. Such a standby must start on its own
    /// timeline, so that it can be compared with the primary and rewound. It fetches the files again when it streams.
    /// The operator chooses the timeline of a restore.
    fn forget_unreachable_timelines(&self, purpose: Purpose) -> Result<()> {
        let control = self.parameters.control(&self.parameters.data)?;
        for timeline in self.timelines().into_iter().rev() {
            let (file, history) =
                (self.history_file(timeline), self.history(Position { timeline, lsn: Lsn(0) })?);
            if is_placeholder(&file) {
                files::remove(&file)?;
            } else if purpose != Purpose::Restore && control.has_diverged_from(&history) {
                files::rename(&file, &file.with_file_name(format!("{timeline:08X}{UNREACHABLE}")))?;
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Promotes it from timeline `from` to `reserved` or a later one, and returns that when it accepts writes. The cluster
    /// enforces the timeout.
    pub fn promote(&mut self, from: u32, reserved: u32) -> Result<u32> {
        // PostgreSQL takes the first timeline without a history file. Standbys fetch these files too.
        for file in
            (from + 1..reserved).map(|timeline| self.history_file(timeline)).filter(|file| !file.exists())
        {
            // A server that is still starting would take the placeholder for the latest timeline, and wait for its WAL.
            while !self.is_primary()
                && self.parameters.control(&self.parameters.data)?.state() != "in archive recovery"
            {
                self.check_running()?;
                std::thread::sleep(CHECK_INTERVAL / 10);
            }
            files::write(&file, SKIPPED)?;
        }
        while !self.is_primary() {
            self.check_running()?;
            // It is refused during crash recovery.
            let is_asked = run(self
                .parameters
                .program("pg_ctl")
                .args(["promote", "-W", "-D"])
                .arg(&self.parameters.data));
            until(if is_asked.is_ok() { CHECK_INTERVAL } else { CHECK_INTERVAL / 10 }, || self.is_primary());
        }
        let timeline = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) WHERE NOT pg_is_in_recovery()";
        loop {
            self.check_running()?;
            match self.query(timeline).map(|rows| u32::from_str_radix(first(&rows), 16)) {
                Ok(Ok(timeline)) => return Ok(timeline),
                Ok(Err(_)) | Err(Error::NotReady) => std::thread::sleep(crate::POLL_INTERVAL),
                Err(error) => return Err(error),
            }
        }
    }

    pub fn check_running(&self) -> Result<()> {
        if self.postmaster().is_some() { Ok(()) } else { fail(self.exit_reason()) }
    }
}

/// The PostgreSQL processes that work in a data directory.
pub(super) fn processes_in(data: &Path) -> Vec<Pid> {
    files::names("/proc".as_ref()).iter().filter_map(|name| process_in(data, name)).collect()
}

fn process_in(data: &Path, name: &str) -> Option<Pid> {
    let pid: i32 = name.parse().ok()?;
    let identity = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    let is_own = matches!(&fs::read(format!("/proc/{pid}/comm")).ok()?[..], b"postgres\n" | b"postmaster\n")
        && identity(format!("/proc/{pid}/cwd").as_ref())? == identity(data)?;
    is_own.then(|| Pid::from_raw(pid))
}

/// Whether a history file only stands for a skipped timeline.
pub(super) fn is_placeholder(file: &Path) -> bool {
    fs::read(file).is_ok_and(|content| content == SKIPPED.as_bytes())
}
