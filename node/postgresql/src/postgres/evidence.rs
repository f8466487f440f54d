//! What the local replica can show about itself.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    time::Duration,
};

use serde::Deserialize;
use tasuki_core::postgresql::{
    Replica,
    record::TermId,
    settings::{LIMITS, TARGETS},
    wal::{History, Lsn, Position},
};

use super::{InData, Marker, Postgres};
use crate::{Error, Result, Stopwatch, fail, files, programs::spawn};

/// A recovery that sleeps this long without accepting connections waits for WAL. It may never accept any, if a
/// transaction with many subtransactions was open.
const SILENT_RECOVERY_TIME: Duration = Duration::from_secs(5);

/// A replay that stands still for this long may be waiting for a query.
const CONFLICT_TIME: Duration = Duration::from_millis(50);

const END_CONFLICTS: &str = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND xact_start IS NOT NULL AND pid <> pg_backend_pid()
    AND EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup'
        AND (wait_event_type IN ('Lock', 'BufferPin') OR wait_event LIKE 'RecoveryConflict%'))";

const STANDBY_QUERY: &str = "SELECT json_build_object(
    'received', coalesce(pg_last_wal_receive_lsn() - '0/0', 0), 'replayed', pg_last_wal_replay_lsn() - '0/0',
    'sent', coalesce(latest_end_lsn - '0/0', 0), 'has_receiver', pid IS NOT NULL,
    'is_streaming', coalesce(status = 'streaming', false), 'is_paused', pg_is_wal_replay_paused(),
    'loaded', pg_conf_load_time(),
    'is_idle', CASE WHEN status = 'streaming' THEN false ELSE EXISTS (SELECT FROM pg_stat_get_activity(NULL)
        WHERE backend_type = 'startup' AND wait_event = 'RecoveryRetrieveRetryInterval') END)
    FROM pg_stat_get_wal_receiver()";

/// A standby that accepts connections.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Standby {
    received: u64,
    replayed: u64,
    /// The end of the WAL on its upstream server.
    sent: u64,
    has_receiver: bool,
    pub is_streaming: bool,
    is_paused: bool,
    /// It has no source of WAL, and waits for one.
    is_idle: bool,
    /// When it last read its configuration.
    pub loaded: String,
}

#[derive(Clone, Debug)]
pub(crate) struct Observation {
    pub replica: Replica,
    pub standby: Option<Standby>,
    pub replayed: Lsn,
    /// How long the replay has not advanced.
    pub unchanged: Duration,
}

impl Observation {
    pub fn is_streaming(&self) -> bool {
        self.standby.as_ref().is_some_and(|standby| standby.is_streaming)
    }

    /// Whether it streams, and has received all that its upstream server had at its last message.
    pub fn has_caught_up(&self) -> bool {
        self.standby.as_ref().is_some_and(|it| it.is_streaming && it.sent > 0 && it.received >= it.sent)
    }

    pub fn is_paused(&self) -> bool {
        self.standby.as_ref().is_some_and(|standby| standby.is_paused)
    }

    /// Whether its replay is paused anywhere but at the target of a restore.
    pub fn is_paused_early(&self) -> bool {
        self.is_paused() && (!self.replica.is_restored || self.replica.is_replaying)
    }

    /// Whether it is a restore that has run out of WAL before its target.
    pub fn misses_target(&self) -> bool {
        self.replica.is_replaying && self.standby.as_ref().is_some_and(|standby| standby.is_idle)
    }

    /// The bytes that it has yet to replay, of those that it or the record knows of.
    pub fn lag(&self, recorded: Option<Position>) -> u64 {
        let known = self.standby.as_ref().map_or(0, |standby| standby.sent.max(standby.received));
        self.replayed.behind(Lsn(known).max(recorded.map(|position| position.lsn).unwrap_or_default()))
    }

    /// Whether it has replayed all that it has, and gets no more.
    pub fn has_finished(&self) -> bool {
        // It began to stream only after the last of its own WAL.
        let has_replayed = |it: &Standby| !it.has_receiver && it.received > 0 && it.replayed >= it.received;
        !self.replica.is_replaying || self.standby.as_ref().is_some_and(has_replayed)
    }
}

/// Whether a recovery advances.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The replayed position, or the segment that it reads.
    mark: String,
    unchanged: Stopwatch,
    /// What its files showed at this mark.
    stored: Option<Option<(u64, History)>>,
}

impl Progress {
    fn observe(&mut self, mark: String, is_busy: bool) -> Duration {
        if mark != self.mark {
            *self = Self { mark, ..Self::default() };
        }
        if is_busy {
            self.unchanged.pause();
        }
        self.unchanged.observe(true)
    }
}

impl Postgres<'_> {
    /// What the files beside the WAL say.
    pub fn identity(&self) -> Result<Replica> {
        let mut replica = Replica::empty(self.parameters.server.clone());
        replica.is_forced = self.marker(Marker::ForcePromotion).exists();
        if self.has_data() {
            (replica.has_data, replica.is_replaying) = (true, true);
            replica.origin = files::read(&self.file(InData::Origin))?;
            replica.is_restored = self.file(InData::RecoverySignal).exists();
            replica.acknowledged =
                files::read(&self.file(InData::Acknowledged))?.as_deref().and_then(Position::decode);
            replica.acknowledged_in =
                files::read(&self.file(InData::AcknowledgedIn))?.as_deref().and_then(TermId::decode);
            replica.inherited =
                files::read(&self.file(InData::Inherited))?.as_deref().and_then(Position::decode);
            if (replica.origin.is_none() || replica.is_forced)
                && let Ok(control) = self.parameters.control(&self.parameters.data)
            {
                replica.system = control.system();
                replica.has_minimal_wal = control.text("wal_level setting") == "minimal";
            }
        }
        Ok(replica)
    }

    /// For a server that is not the primary.
    pub fn observe(&mut self) -> Result<Observation> {
        let replica = self.identity()?;
        let mut seen = Observation { replica, standby: None, replayed: Lsn(0), unchanged: Duration::ZERO };
        if self.postmaster().is_none() {
            return Ok(seen);
        }
        let found =
            match self.sample::<Standby>(STANDBY_QUERY).and_then(|standby| Ok((standby, self.identify()?))) {
                Ok((standby, found)) => {
                    seen.unchanged = self.progress.observe(standby.replayed.to_string(), false);
                    seen.replayed = Lsn(standby.replayed);
                    seen.replica.is_replaying = match seen.replica.is_restored {
                        true if standby.is_paused => self.has_low_limits()?,
                        // The archive may only be unreachable.
                        true => !standby.is_idle || self.has_target()?,
                        false => !standby.is_idle,
                    };
                    seen.standby = Some(standby);
                    Some(found)
                }
                Err(Error::NotReady) => {
                    let (segment, is_busy) = self.startup_process();
                    seen.unchanged = self.progress.observe(segment, is_busy);
                    if seen.unchanged >= SILENT_RECOVERY_TIME && self.progress.stored.is_none() {
                        self.progress.stored = Some(self.stored_history()?);
                    }
                    let found = self.progress.stored.clone().flatten();
                    seen.replayed = found.as_ref().map(|(_, history)| history.end.lsn).unwrap_or_default();
                    seen.replica.is_replaying = found.is_none();
                    found
                }
                Err(error) => return Err(error),
            };
        if let Some((system, history)) = found {
            (seen.replica.system, seen.replica.history) = (Some(system), Some(history));
        }
        Ok(seen)
    }

    /// The system identifier, and the WAL that it has received.
    fn identify(&mut self) -> Result<(u64, History)> {
        let row = self.query("IDENTIFY_SYSTEM")?.concat();
        let parse = || {
            let end = Position { timeline: row.get(1)?.parse().ok()?, lsn: Lsn::parse(row.get(2)?)? };
            Some((row.first()?.parse().ok()?, end))
        };
        let Some((system, end)) = parse() else { return fail("PostgreSQL reports no position") };
        Ok((system, self.history(end)?))
    }

    pub(super) fn history(&self, end: Position) -> Result<History> {
        Ok(History::new(end, &files::read(&self.history_file(end.timeline))?.unwrap_or_default()))
    }

    /// The segment that recovery reads, from its title, and whether it is doing anything but waiting for WAL.
    fn startup_process(&self) -> (String, bool) {
        let of = |pid, file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        let titles: Vec<_> = self.processes().into_iter().map(|pid| (pid, of(pid, "cmdline"))).collect();
        let is_segment = |word: &&str| Position::of_segment(word, 0).is_some();
        let startup =
            titles.iter().filter(|(_, title)| title.contains(" startup ")).find_map(|(pid, title)| {
                let segment = title.split([' ', '\0']).find(is_segment)?;
                let runs_command = !of(*pid, &format!("task/{pid}/children")).is_empty();
                Some((segment.to_owned(), runs_command || !of(*pid, "stat").contains(") S ")))
            });
        let is_streaming = titles.iter().any(|(_, title)| title.contains("walreceiver streaming"));
        startup.map_or((String::new(), true), |(segment, is_busy)| (segment, is_busy || is_streaming))
    }

    /// The history from the control file and the WAL files; `None` if they are not consistent.
    fn stored_history(&self) -> Result<Option<(u64, History)>> {
        let control = self.parameters.control(&self.parameters.data)?;
        let checkpoint = control.number::<u32>("Latest checkpoint's TimeLineID");
        let (Some(system), Some(checkpoint)) = (control.system(), checkpoint) else { return Ok(None) };
        let timeline = checkpoint.max(control.number("Min recovery ending loc's timeline").unwrap_or(0));
        let mut history = self.history(Position { timeline, lsn: Lsn(0) })?;
        let start = control
            .lsn("Latest checkpoint location")
            .max(history.forks.values().copied().max().unwrap_or_default());
        history.end.lsn = self.end_of_wal(Position { timeline, lsn: start })?;
        let is_consistent = control.state() == "in archive recovery"
            && control.lsn("Backup start location") == Lsn(0)
            && history.end.lsn >= control.lsn("Minimum recovery ending location");
        Ok(is_consistent.then_some((system, history)))
    }

    fn end_of_wal(&self, start: Position) -> Result<Lsn> {
        let mut dump = self.parameters.program("pg_waldump");
        dump.arg("-p").arg(self.parameters.data.join("pg_wal"));
        let mut child = spawn(dump.args(["-t", &start.timeline.to_string(), "-s", &start.lsn.to_string()]))?;
        let record_end = |line: Vec<u8>| {
            let line = String::from_utf8_lossy(&line).into_owned();
            let after = |label: &str| Some(line.split_once(label)?.1.split_once(',')?.0);
            let length: u64 = after("len (rec/tot):")?.split_once('/')?.1.trim().parse().ok()?;
            // The headers of the pages that it spans are not counted, so this is never beyond the real end.
            Some(Lsn(Lsn::parse(after("lsn: ")?)?.0 + length.next_multiple_of(8)))
        };
        let lines = child.stdout.take().into_iter().flat_map(|output| BufReader::new(output).split(b'\n'));
        let last = lines.map_while(Result::ok).filter_map(record_end).last();
        child.wait()?;
        Ok(last.unwrap_or_default())
    }

    /// Ends the transactions of a standby whose replay waits for a query or a lock.
    pub fn end_conflicts(&mut self, seen: &Observation) -> Result<()> {
        if seen.standby.is_none() || seen.has_finished() || seen.unchanged < CONFLICT_TIME {
            return Ok(());
        }
        match self.query(END_CONFLICTS) {
            // The conflict may have cancelled this query.
            Ok(_) | Err(Error::Sql { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Whether its replay is paused and would go on after a restart: the WAL has raised a limit, or an earlier version
    /// has started a standby with a recovery target.
    pub fn is_paused_by_settings(&mut self, seen: &Observation) -> Result<bool> {
        Ok(seen.is_paused_early() && (self.has_low_limits()? || self.has_target()?))
    }

    fn has_low_limits(&mut self) -> Result<bool> {
        let control = self.parameters.control(&self.parameters.data)?;
        let too_low = LIMITS.map(|(name, label)| {
            format!("current_setting('{name}')::int < {}", control.number::<u32>(label).unwrap_or(0))
        });
        self.value(&format!("SELECT to_json({})", too_low.join(" OR ")))
    }

    fn has_target(&mut self) -> Result<bool> {
        let is_set = TARGETS.map(|name| format!("current_setting('{name}') <> ''"));
        self.value(&format!("SELECT to_json({})", is_set.join(" OR ")))
    }

    /// Whether it runs with a higher limit than its configuration gives, for the sake of the last primary.
    pub fn has_raised_limits(&mut self) -> Result<bool> {
        let names = LIMITS.map(|(name, _)| name).join(",");
        let query = format!(
            "SELECT name, setting FROM pg_settings WHERE source = 'command line' AND name = ANY ('{{{names}}}')"
        );
        let overridden = self.query(&query)?;
        if overridden.is_empty() {
            return Ok(false);
        }
        // With a mistake in its files it would not start again, so it keeps its limits.
        let Ok(installation) = self.installation() else { return Ok(false) };
        let is_raised = |row: &Vec<String>| matches!(&row[..], [name, value] if *value != installation.wanted(name).to_string());
        Ok(overridden.iter().any(is_raised))
    }
}
