//! A round on a server that is not the primary: publish its eligibility, and bring it to stream from the primary.

use std::{net::IpAddr, time::Duration};

use tasuki_core::{
    internal::logical_slots::score_with_copies,
    postgresql::{
        Record,
        promotion::{self, Objection},
        rejoin::{self, Recovery, Step},
        settings::Purpose,
        synchronous::NOBODY,
    },
};

use super::{
    Background, HURRIED_INTERVAL, INTERVAL, Instance, RETRY_DELAY, SLOW_INTERVAL, Timer,
    copies::{Copier, REQUESTED},
    logical_slots,
};
use crate::{
    Error, Result, fail, files,
    peers::{self, FOR_REJOIN, Peer},
    postgres::{InData, Marker, Method, Observation},
    runtime::FAILED,
};

/// The status of an instance that needs a restart, a rewind or a copy during a maintenance.
pub(super) const DEFERRED: &str = "it rejoins when its maintenance has ended";
const MISSES_TARGET: &str = "not promotable: its WAL ends before the recovery target; check the archive, \
     or choose an earlier target (TSK-1963)";

#[derive(Debug, Default)]
pub(super) struct Follower {
    term: u64,
    /// As of the last round.
    is_streaming: bool,
    /// The query of the primary. A dead one must not delay the promotion, which waits for the end of this round.
    lookup: Background<Result<Peer>>,
    /// The status for as long as no new answer is there.
    last_outcome: String,
    /// It was started to read from the archive.
    reads_archive: bool,
    has_tried_archive: bool,
    has_failed_rewind: bool,
    copier: Copier,
    slots: Timer,
    /// The last request for a checkpoint, with which a switchover begins, and when that is over.
    switchover: (Option<u64>, Timer),
}

impl Follower {
    pub fn is_streaming(&self) -> bool {
        self.is_streaming
    }

    pub fn round(&mut self, instance: &mut Instance<'_>, record: Option<&Record>) -> Result<String> {
        self.is_streaming = false;
        if let Some(record) = record.filter(|record| record.term != self.term) {
            (self.term, self.lookup, self.last_outcome) =
                (record.term, Background::default(), "connecting".to_owned());
        }
        let identity = instance.postgres.identity()?;
        // A backup may be older than this history, or than the adoption.
        let is_startable = identity.is_restored || record.is_some_and(|record| identity.belongs_to(record));
        if instance.runtime.started().is_none() && is_startable {
            return self.begin(instance, record);
        }
        // The archive of a former upstream may get a timeline with the same number as the new primary's.
        if is_startable && instance.postgres.follows_upstream() && !instance.registry.is_unmanaged()? {
            instance.postgres.stop_for_restart()?;
            instance.postgres.stop_streaming()?;
            return start(instance, None);
        }
        let seen = instance.postgres.observe()?;
        let objection = publish(instance, record, &seen)?;
        if instance.postgres.is_paused_by_settings(&seen)? && !instance.registry.is_unmanaged()? {
            instance.report("restarting, because its settings do not let it replay the primary's WAL");
            return start(instance, None);
        }
        let Some(record) = record else {
            return Ok(objection.map_or("ready to become the first primary".to_owned(), |why| {
                format!("not promotable: {why}")
            }));
        };
        let followed = instance.postgres.followed(record.term)?;
        if let Some(standby) = &seen.standby {
            instance.review_settings(&standby.loaded)?;
            instance.postgres.configure(&[("synchronous_standby_names", NOBODY)])?;
            if followed.is_none() {
                instance.postgres.detach()?;
            } else if !standby.is_streaming {
                instance.postgres.load_conninfo()?;
            }
        }
        let lag = seen.lag(record.position);
        let address = followed.filter(|_| seen.is_streaming());
        // Without a primary, the record's position stands still. With one, a standby that is cut off soon falls behind it.
        let is_current = seen.standby.is_some() && !record.is_from_backup && seen.replica.is_current(record);
        instance
            .readable
            .set((address.is_some() || is_current) && lag <= instance.parameters.read_max_lag_bytes);
        let is_requested = instance.postgres.marker(Marker::ForceRebuild).exists();
        let (primary, lag) = (&record.primary, lag >> 20);
        if let Some(address) = address.filter(|_| !is_requested && !seen.replica.is_forced) {
            let route = self.keep_streaming(instance, record, &seen, address)?;
            let paused = if seen.is_paused() { ", replay paused" } else { "" };
            return Ok(match objection {
                None => format!("synchronous standby of {primary}{route}{paused}, lag {lag} MB"),
                Some(_) => {
                    format!("asynchronous standby of {primary}{route}{paused}, not promotable, lag {lag} MB")
                }
            });
        }
        if *primary == instance.parameters.server {
            self.last_outcome = "waiting for a primary".to_owned();
        } else if let Some(answer) = self.ask_primary(instance, record, INTERVAL / 2) {
            self.last_outcome = match answer {
                Ok(peer) => self.rejoin(instance, record, &seen, &peer, followed)?,
                Err(_) if objection.is_none() => "waiting for a primary".to_owned(),
                Err(error) => format!("cannot follow {primary}: {error}"),
            };
        }
        Ok(match objection {
            None if seen.replica.is_forced => format!("its promotion is forced, {}", self.last_outcome),
            None => format!("has every commit, {}", self.last_outcome),
            Some(_) if seen.misses_target() => format!("{MISSES_TARGET}; {}", self.last_outcome),
            Some(_) if seen.replica.is_restored && instance.snapshot.task.is_some() => {
                "not promotable: recovering from the backup".to_owned()
            }
            // A backup may be from an earlier history, or from another server.
            Some(_) if seen.replica.is_restored => {
                format!("not promotable: {}; {}", Objection::Restored, self.last_outcome)
            }
            Some(why) => format!("not promotable: {why}; {}", self.last_outcome),
        })
    }

    /// Starts PostgreSQL. A requested copy comes first if a primary answers, because the old data may not start.
    fn begin(&mut self, instance: &mut Instance<'_>, record: Option<&Record>) -> Result<String> {
        self.reads_archive = false;
        if instance.postgres.marker(Marker::ForceRebuild).exists()
            && self.copier.is_due()
            && let Some(record) = record
            && let Some(member) = instance.members.get(&record.primary)
            && let Ok(peer) = peers::ask(instance.parameters, &record.primary, &member.addresses, FOR_REJOIN)
            && peer.is_primary
        {
            let seen = instance.postgres.observe()?;
            return self.rebuild(instance, record, &seen, &peer, REQUESTED);
        }
        // Its former primary may have skipped a timeline since, whose placeholder it would fetch and archive.
        if let Some(record) = record
            && instance.postgres.postmaster().is_none()
            && instance.postgres.followed(record.term)?.is_none()
            && record.timeline.is_none_or(|newest| newest > instance.postgres.highest_timeline() + 1)
            && instance.postgres.archives_as_standby()
        {
            instance.postgres.detach()?;
        }
        if instance.postgres.file(InData::RecoverySignal).exists() {
            instance.report("starting, searching the archive for timelines");
            let reserved = record.and_then(|record| record.timeline).unwrap_or(0);
            if let Err(error) = instance.postgres.bridge_skipped_timelines(reserved) {
                return start_status(Err(error));
            }
        }
        start(instance, None)
    }

    /// The answer to the last query, which is repeated after `pause`.
    fn ask_primary(
        &mut self,
        instance: &Instance<'_>,
        record: &Record,
        pause: Duration,
    ) -> Option<Result<Peer>> {
        if let Some(answer) = self.lookup.take() {
            return Some(
                answer.and_then(|peer| if peer.is_primary { Ok(peer) } else { fail("it is not promoted") }),
            );
        }
        let (parameters, primary, waker) =
            (instance.parameters.clone(), record.primary.clone(), instance.waker.clone());
        let addresses =
            instance.members.get(&primary).map(|member| member.addresses.clone()).unwrap_or_default();
        let is_hurried = std::time::Instant::now() < instance.hurry_until;
        self.lookup.begin(if is_hurried { HURRIED_INTERVAL } else { pause }, move || {
            let answer = peers::ask(&parameters, &primary, &addresses, FOR_REJOIN);
            let _is_awake_already = answer.is_ok().then(|| waker.try_send(()));
            answer
        });
        None
    }

    /// Returns the remark for a stream over another network than the configured one.
    fn keep_streaming(
        &mut self,
        instance: &mut Instance<'_>,
        record: &Record,
        seen: &Observation,
        address: IpAddr,
    ) -> Result<String> {
        (self.has_tried_archive, self.has_failed_rewind) = (false, false);
        self.copier.has_streamed();
        "connecting".clone_into(&mut self.last_outcome);
        files::remove(&instance.postgres.file(InData::FromBackup))?;
        if self.reads_archive && !instance.registry.is_unmanaged()? {
            // A slow archive must not delay its promotion.
            self.reads_archive = false;
            return start(instance, None).map(|_| String::new());
        }
        self.is_streaming = true;
        if seen.has_caught_up() {
            instance.runtime.set_caught_up(instance.postgres.postmaster())?;
        }
        if self.slots.is_due() {
            self.slots.set(SLOW_INTERVAL);
            instance.postgres.set_aside_fetched_placeholders()?;
            instance.postgres.drop_slots_of_former_primary()?;
            let health = instance.snapshot.health.clone().filter(|health| health.term == record.term);
            instance.postgres.advance_slots(&health.unwrap_or_default().slots, seen.replayed)?;
        }
        // The slots of a former primary are no copies.
        if !instance.postgres.file(InData::Demoted).exists() {
            logical_slots::report_copies(instance, record.term)?;
        }
        let (request, switchover) = (instance.snapshot.checkpoint, &mut self.switchover);
        if switchover.0.replace(request).is_some_and(|before| before != request) {
            switchover.1.set(RETRY_DELAY);
        }
        let preferred =
            instance.members.get(&record.primary).and_then(|member| member.addresses.first().copied());
        if preferred == Some(address) {
            self.lookup.take();
            return Ok(String::new());
        }
        // It is not synchronous while it connects again, so a switchover could not promote it.
        if self.switchover.1.is_due()
            && let Some(Ok(peer)) = self.ask_primary(instance, record, RETRY_DELAY)
        {
            instance.postgres.follow(&peer, record.term)?;
        }
        Ok(format!(" at {address}"))
    }

    fn rejoin(
        &mut self,
        instance: &mut Instance<'_>,
        record: &Record,
        seen: &Observation,
        primary: &Peer,
        followed: Option<IpAddr>,
    ) -> Result<String> {
        let (postgres, registry) = (&mut instance.postgres, &mut instance.registry);
        if seen.replica.is_forced {
            // The answer may be older than the primary's stop, and than the operator's permission.
            let now = peers::ask(instance.parameters, &record.primary, &[primary.address], FOR_REJOIN);
            if !now.is_ok_and(|peer| peer.is_primary) {
                return Ok("waiting for a primary".to_owned());
            }
            files::remove(&postgres.marker(Marker::ForcePromotion))?;
            return Ok("connecting".to_owned());
        }
        // After a restore, the operator has chosen another primary, so this is an ordinary standby. A paused replay
        // would not connect to the primary, and commits may be waiting for that.
        if (seen.replica.is_restored || seen.is_paused()) && seen.replica.belongs_to(record) {
            if registry.is_unmanaged()? {
                return Ok(DEFERRED.to_owned());
            }
            // Resuming would end the recovery at a target, or the server if a limit is too low.
            if !seen.replica.is_restored && !postgres.is_paused_by_settings(seen)? {
                postgres.query("SELECT pg_wal_replay_resume()")?;
                return Ok("resuming its paused replay, in order to connect".to_owned());
            }
            files::remove(&postgres.file(InData::RecoverySignal))?;
            return start(instance, None);
        }
        postgres.end_conflicts(seen)?;
        let mut recovery = Recovery::default();
        (recovery.replayed, recovery.unchanged, recovery.follows) =
            (seen.replayed, seen.unchanged, followed.is_some());
        recovery.has_failed_rewind = self.has_failed_rewind;
        let is_behind =
            seen.replica.history.as_ref().is_some_and(|own| own.end.lsn < primary.upstream.oldest);
        recovery.has_untried_archive = is_behind
            && !self.has_tried_archive
            && !instance.parameters.configured_value("restore_command")?.is_empty();
        let mut replica = seen.replica.clone();
        replica.is_replaying = if followed.is_some() { replica.is_replaying } else { !seen.has_finished() };
        let is_requested = postgres.marker(Marker::ForceRebuild).exists();
        let step = match is_requested {
            true => Step::Rebuild(REQUESTED.to_owned()),
            false => match rejoin::next(record, &replica, recovery, &primary.upstream) {
                // The answer may be older than WAL that this replica has received since, which then seems to be ahead.
                Step::Rebuild(_) if replica.history.is_some() => {
                    let now =
                        peers::ask(instance.parameters, &record.primary, &[primary.address], FOR_REJOIN)?;
                    rejoin::next(record, &replica, recovery, &now.upstream)
                }
                step => step,
            },
        };
        // A server that takes no connections learns of its primary only by a restart.
        let restarts = step.is_disruptive()
            || step == Step::Follow && seen.standby.is_none() && followed != Some(primary.address);
        if restarts && !is_requested && registry.is_unmanaged()? {
            return Ok(DEFERRED.to_owned());
        }
        let timeline = primary.upstream.history.end.timeline;
        match step {
            Step::Wait(_)
                if followed.is_some_and(|address| address != primary.address) && seen.standby.is_some() =>
            {
                postgres.follow(primary, record.term)?;
                Ok("connecting".to_owned())
            }
            Step::Wait(why) => Ok(why.to_owned()),
            Step::Ask(why) => Ok(why),
            Step::Follow => {
                postgres.follow(primary, record.term)?;
                if followed.is_none() {
                    instance.hurry();
                }
                Ok("connecting".to_owned())
            }
            Step::Restore => {
                postgres.stop_for_restart()?;
                postgres.follow(primary, record.term)?;
                (self.reads_archive, self.has_tried_archive) = (true, true);
                start(instance, Some(timeline)).map(|_| "reading WAL from the archive".to_owned())
            }
            Step::Rewind(fork) => {
                begin_replacing(
                    instance,
                    record,
                    "rewinding, because it has WAL that the primary never received",
                )?;
                instance
                    .postgres
                    .rewind(primary, fork, seen.replayed)
                    .inspect_err(|_| self.has_failed_rewind = true)?;
                instance.postgres.follow(primary, record.term)?;
                start(instance, None)
            }
            Step::Rebuild(why) => self.rebuild(instance, record, seen, primary, &why),
        }
    }

    fn rebuild(
        &mut self,
        instance: &mut Instance<'_>,
        record: &Record,
        seen: &Observation,
        primary: &Peer,
        why: &str,
    ) -> Result<String> {
        let copied = self.copier.run(
            instance,
            (Some(primary), why, seen.replica.belongs_to(record)),
            |instance, what| begin_replacing(instance, record, what),
            |instance, method| instance.postgres.rebuild(primary, method),
        )?;
        let method = match copied {
            Ok(method) => method,
            Err(status) => return Ok(status),
        };
        // A backup needs the archive for its first start, even if the primary has stopped answering.
        let following = instance.postgres.follow(primary, record.term);
        self.reads_archive = method == Method::Command;
        let status = start(instance, self.reads_archive.then_some(primary.upstream.history.end.timeline))?;
        following.map(|()| status)
    }
}

/// Publishes the promotion score and the end of its WAL, and returns what forbids a promotion.
fn publish(
    instance: &mut Instance<'_>,
    record: Option<&Record>,
    seen: &Observation,
) -> Result<Option<Objection>> {
    let replica = &seen.replica;
    instance.report_data(record.is_none().then_some(replica.has_data))?;
    let census = instance.snapshot.census(instance.parameters);
    let (objection, score) =
        (promotion::eligible(record, replica, census).err(), promotion::score(record, replica, census));
    instance.set_score(score_with_copies(
        score,
        &replica.server,
        instance.snapshot.logical_slots.values(),
    ))?;
    // A failover is over sooner, and does not wait for this write. The standbys of a demoted primary still stream from it.
    let stands_still = seen.unchanged >= SLOW_INTERVAL && (!seen.is_streaming() || seen.lag(None) == 0);
    instance.set_wal_end(replica.history.as_ref().filter(|_| stands_still).map(|history| history.end))?;
    if let Some(record) = record.filter(|record| replica.is_current(record)) {
        instance.acknowledge(replica, record);
        if promotion::up_to_date(record, replica).is_ok() {
            files::remove(&instance.postgres.marker(Marker::ForcePromotion))?;
        }
    }
    Ok(objection)
}

/// Starts or restarts PostgreSQL, with the archive up to a timeline or without it. Returns the status.
fn start(instance: &mut Instance<'_>, archive: Option<u32>) -> Result<String> {
    instance.readable.set(false);
    let postgres = &mut instance.postgres;
    let started = postgres.apply_configuration(&instance.members).and_then(|()| match archive {
        Some(timeline) => postgres.start_for(Purpose::Archive(timeline)),
        None => postgres.start(),
    });
    instance.hurry();
    start_status(started)
}

pub(super) fn start_status(started: Result<()>) -> Result<String> {
    match started {
        Err(Error::Failed(why)) => Ok(format!("{FAILED}PostgreSQL cannot start: {why} (TSK-1966)")),
        started => started.map(|()| "starting".to_owned()),
    }
}

/// Confirms with a quorum that the primary is still the recorded one, before the data is touched.
fn begin_replacing(instance: &mut Instance<'_>, record: &Record, what: &str) -> Result<()> {
    instance.snapshot = instance.registry.read()?;
    if instance.snapshot.record().is_none_or(|newest| newest.term != record.term) {
        return fail("another server has been promoted");
    }
    instance.withdraw(&format!("{what} (TSK-1965)"))
}
