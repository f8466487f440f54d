//! The action `promote`: replay, compare, record, promote, and record again (R54).

use std::{collections::BTreeSet, thread, time::Duration};

use tasuki_core::{
    ids::ServerName,
    internal::standby_cluster,
    postgresql::{Record, Replica, promotion, settings::Purpose, synchronous::NOBODY, wal::Position},
};

use crate::{
    Error, POLL_INTERVAL, Result, Stopwatch, fail, files,
    parameters::Parameters,
    peers::{self, Peer},
    postgres::{InData, Marker, Observation, Postgres},
    registry::{Members, Registry},
    runtime::Runtime,
};

/// The longest pause in the WAL from a peer that is ahead.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a promotion waits for a peer that is recovering. Some never accept a connection before they have a primary.
const PEER_TIMEOUT: Duration = Duration::from_secs(20);
const PEER_INTERVAL: Duration = Duration::from_millis(200);

/// Takes the role as the leader of a standby cluster. Returns `false` if this is not a copy in such a cluster.
pub(crate) fn lead(postgres: &Postgres<'_>, registry: &mut Registry<'_>) -> Result<bool> {
    let (snapshot, identity) = (registry.read()?, postgres.identity()?);
    let leads = snapshot.is_standby_cluster(postgres.parameters, &identity)
        && standby_cluster::is_copy(&identity)
        && !postgres.is_primary();
    if leads {
        registry.set_leader(Some(&postgres.parameters.server))?;
        postgres.runtime.set_leading(true)?;
    }
    Ok(leads)
}

pub(crate) fn promote(postgres: &mut Postgres<'_>, registry: &mut Registry<'_>, epoch: u64) -> Result<()> {
    let parameters = postgres.parameters;
    let (snapshot, members) = (registry.read()?, registry.members()?);
    let before = snapshot.record();
    let refuse =
        |why: promotion::Objection| Error::Failed(format!("{} is not promoted: {why}", parameters.server));
    let check = |replica: &Replica| promotion::eligible(before, replica, snapshot.census(parameters));
    if let Some(before) = before.filter(|before| before.epoch > epoch) {
        return fail(format!(
            "the role had epoch {}, and now has {epoch}; put it in a new group (TSK-1963)",
            before.epoch
        ));
    }
    postgres.check_no_foreign_server()?;
    postgres.review_permission(&snapshot)?;
    // What no replay can change is checked before anything is touched.
    let identity = postgres.identity()?;
    if snapshot.is_standby_cluster(parameters, &identity) {
        return fail(format!("{} has no running copy of its upstream (TSK-1988)", parameters.server));
    }
    if let Some(why) = check(&identity).err().filter(|why| *why != promotion::Objection::Recovering) {
        return Err(refuse(why));
    }
    if !identity.has_data {
        postgres.create()?;
    }
    if postgres.is_primary() {
        // An earlier promotion has not finished.
        postgres.stop_for_restart()?;
    }
    postgres.apply_access(&members)?;
    let runtime = postgres.runtime;
    let is_certain =
        identity.is_forced || postgres.postmaster().is_some_and(|pid| runtime.caught_up() == Some(pid));
    let running = if is_certain { BTreeSet::new() } else { registry.running_peers(&members)? };
    let (seen, peers) = thread::scope(|scope| {
        let peers =
            scope.spawn(|| before.map(|record| await_peers(parameters, runtime, &members, record, &running)));
        (finish_replay(postgres), peers.join().ok().flatten().unwrap_or_default())
    });
    let (mut seen, replicas) = (seen?, replicas_of(&peers));
    check(&seen.replica).map_err(refuse)?;
    if let Some(record) = before.filter(|record| promotion::up_to_date(record, &seen.replica).is_ok())
        && let Some(own) = &seen.replica.history
        && let Some((server, end)) = promotion::catch_up_from(record, own, &replicas).map_err(refuse)?
        && let Some(peer) = peers.iter().find(|peer| peer.replica.server == *server)
    {
        seen = catch_up(postgres, peer, end)?;
    }
    let Some(received) = seen.replica.history.clone() else { return fail("its WAL cannot be read") };
    // The new timeline begins after the last whole record.
    seen.replica.history.iter_mut().for_each(|history| history.end.lsn = seen.replayed);
    let timeline = promotion::next_timeline(before, postgres.highest_known_timeline(), &replicas);
    let mut record = promotion::begin(before, &seen.replica, epoch, registry.next_sequence(before), timeline);
    let mut retained = promotion::retained(&record, &received, &replicas);
    retained.retain(|server| members.get(server).is_some_and(|member| member.follows_while_recorded));
    prepare(postgres, &seen, &record)?;
    registry.commit(&record)?;

    files::write(&postgres.marker(Marker::Promoting), "")?;
    record.timeline = Some(postgres.promote(received.end.timeline, timeline)?);
    if let Err(error) = postgres.set_aside_skipped_timelines(received.end.timeline + 1..timeline) {
        runtime.report(parameters, &format!("promoted; a skipped timeline is not archived: {error}"));
    }
    record.standbys = parameters.policy.choose(retained, &record.standbys);
    record.sequence = registry.next_sequence(Some(&record));
    let newest = registry.commit(&record)?;
    registry.delete_requests(&newest.promotion_requests)?;
    finish(postgres, &record, &members)
}

fn replicas_of(peers: &[Peer]) -> Vec<Replica> {
    peers.iter().map(|peer| peer.replica.clone()).collect()
}

/// The peers that answer, once one of those that are `running` has recovered or [`PEER_TIMEOUT`] has passed.
fn await_peers(
    parameters: &Parameters,
    runtime: &Runtime,
    members: &Members,
    record: &Record,
    running: &BTreeSet<ServerName>,
) -> Vec<Peer> {
    let mut waited = Stopwatch::default();
    loop {
        let peers = peers::ask_all(parameters, members, record, running);
        if !promotion::awaits_recovery(record, running, &replicas_of(&peers)) {
            return peers;
        }
        if waited.observe(true) >= PEER_TIMEOUT {
            runtime.report(
                parameters,
                "its promotion goes on, although no other recorded replica has recovered",
            );
            return peers;
        }
        runtime.report(parameters, "its promotion waits for another recorded replica to recover");
        thread::sleep(PEER_INTERVAL);
    }
}

/// Returns when it has replayed all its WAL. The cluster enforces the timeout.
pub(crate) fn finish_replay(postgres: &mut Postgres<'_>) -> Result<Observation> {
    if postgres.postmaster().is_none() {
        postgres.detach()?;
        postgres.start()?;
    }
    let mut restarted_at = None;
    loop {
        postgres.check_running()?;
        let seen = postgres.observe()?;
        if seen.standby.is_some() {
            postgres.configure(&[("primary_conninfo", ""), ("synchronous_standby_names", NOBODY)])?;
        }
        if seen.is_paused_early() {
            // Resuming would end the recovery at a target, or the server if a limit is too low.
            if restarted_at.replace(seen.replayed) >= Some(seen.replayed) {
                return fail("its replay is paused, even after a restart; see PostgreSQL's log");
            }
            postgres.start()?;
        } else if seen.has_finished() {
            return Ok(seen);
        } else {
            postgres.end_conflicts(&seen)?;
        }
        thread::sleep(if seen.standby.is_some() { POLL_INTERVAL } else { POLL_INTERVAL * 4 });
    }
}

/// Streams from a standby that is ahead, under a name that no commit waits for.
fn catch_up(postgres: &mut Postgres<'_>, peer: &Peer, end: Position) -> Result<Observation> {
    postgres.follow(peer, 0)?;
    let (mut received, mut stalled) = (None, Stopwatch::default());
    while received < Some(end) {
        thread::sleep(POLL_INTERVAL);
        let seen = postgres.observe()?;
        let before = std::mem::replace(&mut received, seen.replica.history.map(|history| history.end));
        if stalled.observe(before == received) >= CATCH_UP_TIMEOUT {
            postgres.detach()?;
            return fail(format!(
                "{} has WAL up to {end}, which cannot be fetched from there (TSK-1963)",
                peer.replica.server
            ));
        }
    }
    finish_replay(postgres)
}

fn prepare(postgres: &mut Postgres<'_>, seen: &Observation, record: &Record) -> Result<()> {
    // A restore would go on beyond its target.
    if !seen.replica.is_restored && (seen.standby.is_none() || postgres.has_raised_limits()?) {
        postgres.stop_for_restart()?;
        postgres.detach()?;
        postgres.start_for(Purpose::Promotion)?;
    }
    if !seen.replica.belongs_to(record) {
        files::remove(&postgres.file(InData::Acknowledged))?;
        files::write(&postgres.file(InData::Origin), &record.origin)?;
    }
    Ok(())
}

/// Lets commits be acknowledged.
fn finish(postgres: &mut Postgres<'_>, record: &Record, members: &Members) -> Result<()> {
    let others = members.keys().filter(|server| **server != record.primary).cloned().collect();
    let setting = postgres.parameters.policy.setting(&record.standbys, &others, record.term);
    postgres.configure(&[("synchronous_standby_names", &setting)])?;
    // Its history is the recorded one now, and its copies must not take it for another.
    if postgres.identity()?.has_forgotten_commits(record) {
        files::remove(&postgres.file(InData::AcknowledgedIn))?;
    }
    for file in [InData::RecoverySignal, InData::Demoted, InData::FromBackup] {
        files::remove(&postgres.file(file))?;
    }
    for marker in [Marker::ForcePromotion, Marker::ForceRebuild, Marker::Promoting] {
        files::remove(&postgres.marker(marker))?;
    }
    postgres.publish_role()
}
