//! A round on the primary: test a commit, and keep the record, the synchronous standbys and the health in step.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use serde::Deserialize;
use tasuki_core::{
    ids::ServerName,
    postgresql::{
        Record,
        health::{Health, Obstacle, Symptoms},
        promotion::PRIMARY_SCORE,
        synchronous::{Sample, Sender, connected},
        wal::{Lsn, Position},
    },
};

use super::{
    HURRIED_INTERVAL, Instance, SLOW_INTERVAL, Timer,
    commits::{Checkpoints, Occasion, TestCommits},
    logical_slots::SlotKeeper,
    preferences::Preferences,
};
use crate::{Error, Result, Stopwatch, files, postgres::Marker};

/// The time that the recorded standbys get to join a new primary, besides `max_delay`.
const JOIN_TIME: Duration = Duration::from_secs(1);

const IDENTITY_QUERY: &str = "SELECT json_build_array((pg_control_system()).system_identifier, \
     ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint)";

/// The setting keeps the spelling that it was given.
const SUBSCRIPTIONS_QUERY: &str = "SELECT count(*) FROM pg_subscription \
     WHERE subenabled AND lower(subsynccommit) NOT IN ('on', 'true', 'yes', '1', 'remote_apply')";

/// Whether a role or a database waits for the standbys' replay, although the server's own setting does not.
const REMOTE_APPLY_QUERY: &str = "SELECT to_json(EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) setting \
     WHERE lower(setting) = 'synchronous_commit=remote_apply'))";

/// The setting is read before the position, and both before the senders.
const ACTIVITY_QUERY: &str = "SELECT json_build_object(
    'setting', current_setting('synchronous_standby_names'), 'flushed', pg_current_wal_flush_lsn() - '0/0',
    'loaded', pg_conf_load_time(), 'waits_for_replay', current_setting('synchronous_commit') = 'remote_apply',
    'senders', coalesce(json_agg(json_build_array(pid, application_name, flush_lsn - '0/0', replay_lsn - '0/0', client_addr)
        ORDER BY backend_start) FILTER (WHERE w.state = 'streaming' AND flush_lsn IS NOT NULL AND replay_lsn IS NOT NULL), '[]'),
    'waiting', coalesce(json_agg(pid) FILTER (WHERE wait_event = 'SyncRep' AND application_name = 'tasuki'), '[]'),
    'is_full', count(*) FILTER (WHERE backend_type = 'client backend') >= current_setting('max_connections')::int
        - current_setting('superuser_reserved_connections')::int - coalesce(current_setting('reserved_connections', true)::int, 0))
    FROM pg_stat_get_activity(NULL) LEFT JOIN pg_stat_get_wal_senders() w USING (pid)";

#[derive(Debug, Deserialize)]
struct Activity {
    setting: String,
    flushed: u64,
    loaded: String,
    waits_for_replay: bool,
    /// Process, name, flushed and replayed position, and address; the oldest first.
    senders: Vec<(i32, String, u64, u64, Option<String>)>,
    /// The agent's sessions that wait for a standby.
    waiting: Vec<i32>,
    is_full: bool,
}

impl Activity {
    fn senders(&self) -> Vec<Sender> {
        let sender = |(_, name, flushed, replayed, _): &(i32, String, u64, u64, Option<String>)| Sender {
            name: name.clone(),
            flushed: Lsn(*flushed),
            replayed: Lsn(*replayed),
        };
        self.senders.iter().map(sender).collect()
    }

    /// The senders whose standby has connected again over another network.
    fn replaced_senders(&self, term: u64) -> impl Iterator<Item = i32> {
        let own = self
            .senders
            .iter()
            .enumerate()
            .filter(move |(_, (_, name, ..))| name.ends_with(&format!("@{term}")));
        let replaced = own.filter(|(index, old)| {
            self.senders[index + 1..].iter().any(|new| new.1 == old.1 && new.4 != old.4)
        });
        replaced.map(|(_, (pid, ..))| *pid)
    }
}

#[derive(Debug)]
pub(super) struct Primary {
    pub term: u64,
    system: u64,
    timeline: u32,
    join_deadline: Instant,
    /// A write that failed may still be committed, so commits keep waiting until a later one has succeeded. An earlier
    /// supervisor may have left one too.
    is_in_doubt: bool,
    commits: TestCommits,
    checkpoints: Checkpoints,
    without_connections: Stopwatch,
    has_free_connections: bool,
    /// When positions are next written to the registry.
    publish: Timer,
    slots: SlotKeeper,
    preferences: Preferences,
    asynchronous_subscriptions: u32,
    some_wait_for_replay: bool,
    /// Why the replication role has not got its rights. They are granted once, so an operator can still revoke them.
    grant_failure: Option<Error>,
}

impl Primary {
    pub fn new(instance: &mut Instance<'_>, record: &Record) -> Result<Self> {
        instance.readable.set(false);
        instance.postgres.disconnect();
        instance.postgres.create_role(&instance.password)?;
        let grant_failure = instance.postgres.grant_rights().err();
        let (system, timeline): (i64, u32) = instance.postgres.value(IDENTITY_QUERY)?;
        instance.hurry();
        Ok(Self {
            term: record.term,
            system: system.cast_unsigned(),
            timeline,
            join_deadline: Instant::now() + instance.parameters.max_delay + JOIN_TIME,
            is_in_doubt: true,
            commits: TestCommits::default(),
            checkpoints: Checkpoints::default(),
            without_connections: Stopwatch::default(),
            has_free_connections: false,
            publish: Timer::default(),
            slots: SlotKeeper::default(),
            preferences: Preferences::default(),
            asynchronous_subscriptions: 0,
            some_wait_for_replay: false,
            grant_failure,
        })
    }

    pub fn round(&mut self, instance: &mut Instance<'_>, record: Record) -> Result<String> {
        // Before the sample, so that a standby which has caught up with that has this commit too.
        let mut symptoms = Symptoms::default();
        symptoms.without_commit = self.commits.advance(instance.parameters);
        symptoms.was_refused = self.commits.was_refused();
        let error = match self.lead(instance, record, &mut symptoms) {
            Err(error) if !matches!(error, Error::NoResponse | Error::HungDisk(_)) => error,
            result => return result,
        };
        // The same fault may stop commits: on a full disk, a lost standby cannot be removed from the setting.
        let _the_next_round_repeats_it = self.publish_obstacle(instance, self.obstacle(instance, &symptoms));
        if matches!(error, Error::NotReady) { Ok("promoted; recovering".to_owned()) } else { Err(error) }
    }

    /// An obstacle that an earlier supervisor has reported stands until this one has seen that it is gone.
    fn obstacle(&self, instance: &Instance<'_>, symptoms: &Symptoms) -> Option<Obstacle> {
        let stands = |obstacle: &Obstacle| match obstacle {
            Obstacle::Connections => !self.has_free_connections,
            _ => self.commits.acknowledged.is_none(),
        };
        let stored = instance.snapshot.health.as_ref().filter(|health| health.term == self.term);
        symptoms
            .obstacle(instance.parameters.max_delay)
            .or(stored.and_then(|health| health.obstacle).filter(stands))
    }

    /// For a round that has failed, or still waits. Its symptoms may be incomplete, so one obstacle does not replace another.
    fn publish_obstacle(&self, instance: &mut Instance<'_>, obstacle: Option<Obstacle>) -> Result<()> {
        let mut health =
            instance.snapshot.health.clone().filter(|it| it.term == self.term).unwrap_or_default();
        if health.obstacle.is_some() != obstacle.is_some() {
            (health.term, health.obstacle) = (self.term, obstacle);
            instance.registry.set_health(&health)?;
            instance.snapshot.health = Some(health);
        }
        Ok(())
    }

    fn lead(
        &mut self,
        instance: &mut Instance<'_>,
        record: Record,
        symptoms: &mut Symptoms,
    ) -> Result<String> {
        let parameters = instance.parameters;
        let activity: Activity = instance.postgres.sample(ACTIVITY_QUERY)?;
        symptoms.waits_for_standby = self.commits.is_pending_in(&activity.waiting);
        symptoms.excused = self.commits.excuse(symptoms.waits_for_standby);
        self.has_free_connections = !activity.is_full;
        symptoms.without_connections = self.without_connections.observe(activity.is_full);
        if symptoms.needs_failover(parameters.max_delay, parameters.disk_timeout, !record.standbys.is_empty())
            && instance.registry.can_fail_over().is_ok_and(|can| can)
        {
            return Err(Error::HungDisk(parameters.disk_timeout));
        }
        for pid in activity.replaced_senders(self.term) {
            instance.postgres.query(&format!("SELECT pg_terminate_backend({pid})"))?;
        }
        let occasion = Occasion {
            has_standby_names: !activity.setting.is_empty(),
            request: instance.snapshot.checkpoint,
        };
        let is_enforced = self
            .checkpoints
            .completed
            .is_some_and(|done| done.has_standby_names && occasion.has_standby_names);
        self.checkpoints.advance(parameters, occasion);
        if self.checkpoints.completed.is_some_and(|done| done.request != occasion.request) {
            instance.hurry();
        }
        let senders = self.await_standbys(instance, &record, &activity, symptoms)?;
        let sample = Sample {
            setting: &activity.setting,
            is_enforced,
            flushed: Lsn(activity.flushed),
            senders: &senders,
        };
        let record =
            self.reconcile(instance, record, sample, activity.waits_for_replay || self.some_wait_for_replay)?;

        let mut health = Health::default();
        (health.term, health.obstacle) = (self.term, self.obstacle(instance, symptoms));
        health.checkpoint = self.checkpoints.completed.map_or(0, |done| done.request);
        (health.flushed, health.asynchronous_subscriptions) =
            (sample.flushed, self.asynchronous_subscriptions);
        health.replayed =
            connected(&senders, self.term).into_iter().map(|(name, it)| (name, it.replayed)).collect();
        let mut status = status(&record, &health);
        let (is_due, has_disk) = (self.publish.is_due(), health.obstacle != Some(Obstacle::Disk));
        if is_due && self.grant_failure.is_some() {
            self.grant_failure = instance.postgres.grant_rights().err();
        }
        self.publish(instance, record, health)?;
        instance.review_settings(&activity.loaded)?;
        tidy(instance)?;
        self.preferences.review(instance)?;
        // A catalog may have to be read from the disk.
        if has_disk {
            self.review_catalogs(instance, is_due)?;
        }
        if let Some(why) = &self.grant_failure {
            status += &format!("; the replication role has not got its rights: {why}");
        }
        Ok(status
            + &self
                .slots
                .failure
                .as_ref()
                .map(|why| format!("; a logical slot is missing: {why}"))
                .unwrap_or_default())
    }

    /// Reviews the logical slots, and reads what the next rounds need to know of subscriptions, roles and databases.
    fn review_catalogs(&mut self, instance: &mut Instance<'_>, is_due: bool) -> Result<()> {
        self.slots.round(instance, self.term)?;
        if is_due {
            self.asynchronous_subscriptions = instance.postgres.value(SUBSCRIPTIONS_QUERY)?;
            self.some_wait_for_replay = instance.postgres.value(REMOTE_APPLY_QUERY)?;
        }
        Ok(())
    }

    /// The senders, once all have flushed the sampled position or `max_delay` has passed. The test commit waits for
    /// the same standbys, and is reported as soon as that is due.
    fn await_standbys(
        &mut self,
        instance: &mut Instance<'_>,
        record: &Record,
        sampled: &Activity,
        symptoms: &mut Symptoms,
    ) -> Result<Vec<Sender>> {
        let (deadline, mut senders) = (Instant::now() + instance.parameters.max_delay, sampled.senders());
        let mut pause = HURRIED_INTERVAL / 8;
        loop {
            let (now, standbys) = (Instant::now(), connected(&senders, self.term));
            let is_slow = |(server, sender): (&ServerName, &&Sender)| {
                sender.flushed.0 < sampled.flushed
                    && !instance.parameters.policy.asynchronous.contains(server)
            };
            let is_joining =
                now < self.join_deadline && record.standbys.iter().any(|it| !standbys.contains_key(it));
            if !is_joining && (now >= deadline || !standbys.iter().any(is_slow)) {
                return Ok(senders);
            }
            if let Some(obstacle) = symptoms.obstacle(instance.parameters.max_delay) {
                let _the_end_of_the_round_repeats_it = self.publish_obstacle(instance, Some(obstacle));
            }
            thread::sleep(pause);
            pause = (pause * 2).min(HURRIED_INTERVAL * 2);
            let activity: Activity = instance.postgres.sample(ACTIVITY_QUERY)?;
            if self.commits.is_pending_in(&activity.waiting) {
                let waited = self.commits.count_wait_for_standby();
                (symptoms.without_commit, symptoms.excused, symptoms.waits_for_standby) =
                    (waited, waited, true);
            }
            senders = activity.senders();
        }
    }

    /// Commits the record of the synchronous standbys, and only then lets commits stop waiting for the others.
    fn reconcile(
        &mut self,
        instance: &mut Instance<'_>,
        mut record: Record,
        sample: Sample<'_>,
        waits_for_replay: bool,
    ) -> Result<Record> {
        let others: BTreeSet<_> =
            instance.members.keys().filter(|server| **server != record.primary).cloned().collect();
        let mut policy = self.preferences.policy(instance);
        policy.waits_for_replay = waits_for_replay;
        let change = policy.reconcile(&record, sample, &others);
        // Each process reads the files by itself. After a mistake that was saved during the reload, this session can show
        // a setting that a WAL sender has ignored.
        if !change.record.is_subset(&record.standbys) && instance.postgres.is_reload_blocked()? {
            instance.postgres.reload_again()?;
            instance.hurry();
            return Ok(record);
        }
        if change.record != record.standbys || self.is_in_doubt {
            record.sequence = instance.registry.next_sequence(Some(&record));
            record.standbys = change.record;
            self.add_evidence(&mut record);
            self.is_in_doubt = true;
            instance.snapshot = instance.registry.commit(&record)?;
            self.is_in_doubt = false;
        }
        instance.postgres.configure(&[("synchronous_standby_names", &change.setting)])?;
        instance.postgres.hold_logical_slots_for(&record.standbys)?;
        if change.setting != sample.setting {
            instance.postgres.reload_again()?;
            instance.hurry();
        }
        Ok(record)
    }

    fn add_evidence(&self, record: &mut Record) {
        if let Some(lsn) = self.commits.acknowledged {
            (record.system, record.timeline) = (Some(self.system), Some(self.timeline));
            record.position = Some(Position { timeline: self.timeline, lsn });
        }
    }

    /// Writes news at once, and positions when clients have advanced them. An idle database writes nothing.
    fn publish(&mut self, instance: &mut Instance<'_>, before: Record, mut health: Health) -> Result<()> {
        let (is_due, stored) = (self.publish.is_due(), instance.snapshot.health.clone().unwrap_or_default());
        health.slots = if is_due { instance.postgres.reconcile_slots()? } else { stored.slots.clone() };
        let has_advanced = is_due && std::mem::take(&mut self.commits.has_seen_writes);
        let mut record = before.clone();
        self.add_evidence(&mut record);
        let timeline = |record: &Record| record.position.map(|position| position.timeline);
        if has_advanced || timeline(&record) != timeline(&before) {
            instance.registry.store(&record)?;
            instance.snapshot.records.last_mut().into_iter().for_each(|newest| *newest = record.clone());
        }
        let news = |it: &Health| {
            let standbys: Vec<_> = it.replayed.keys().cloned().collect();
            (it.term, it.obstacle, it.checkpoint, it.asynchronous_subscriptions, standbys)
        };
        // Less is the test commits themselves.
        let has_lag = |it: &Health| it.replayed.values().any(|lsn| lsn.behind(it.flushed) > 1024);
        let has_moved = is_due && (has_lag(&stored) || has_lag(&health) || stored.slots != health.slots);
        if has_advanced || has_moved || news(&stored) != news(&health) {
            instance.registry.set_health(&health)?;
            instance.snapshot.health = Some(health);
        }
        if is_due {
            self.publish.set(SLOW_INTERVAL);
        }
        if let Some(recorded) = instance.snapshot.record().cloned() {
            instance.acknowledge(&instance.postgres.identity()?, &recorded);
        }
        Ok(())
    }
}

/// Removes what the primary no longer needs in the registry and beside its data.
fn tidy(instance: &mut Instance<'_>) -> Result<()> {
    instance.set_score(PRIMARY_SCORE)?;
    instance.report_data(None)?;
    instance.set_wal_end(None)?;
    if instance.snapshot.leader.take().is_some() {
        instance.registry.set_leader(None)?;
    }
    instance.registry.delete_requests(&std::mem::take(&mut instance.snapshot.promotion_requests))?;
    while instance.snapshot.records.len() > 1 {
        instance.registry.delete(&instance.snapshot.records.remove(0))?;
    }
    for marker in [Marker::ForcePromotion, Marker::ForceRebuild] {
        files::remove(&instance.postgres.marker(marker))?;
    }
    Ok(())
}

fn status(record: &Record, health: &Health) -> String {
    let standbys: Vec<&str> = record.standbys.iter().map(ServerName::as_str).collect();
    match health.obstacle {
        Some(obstacle) => format!("promoted; {obstacle} (TSK-1968)"),
        None if standbys.is_empty() => {
            "promoted; no synchronous standby, so no failover is possible (TSK-1963)".to_owned()
        }
        None => format!("promoted; synchronous: {}", standbys.join(", ")),
    }
}
