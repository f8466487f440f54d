//! A standby cluster: a PostgreSQL database whose primary is outside this cluster, at its *upstream* (R54, R55).
//!
//! The server with the group's role is the *leader*. It streams from the upstream, and the other servers stream from it.
//! None accepts writes, so there is no [`Record`]. The cluster's promotion commits the first record, and the ordinary rules
//! apply from then on.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::replica_tasks::Attribute;
use crate::{
    ids::{ResourceName, ServerName},
    postgresql::{
        Record, Replica,
        promotion::{FORBIDDEN_SCORE, PRIMARY_SCORE, STANDBY_SCORE},
        rejoin::{STALLED, Step, Upstream},
        wal::{History, Lsn, Position},
    },
    registry::State,
};

/// A replay that has stood still for this long is not about to connect by itself.
const PATIENCE: Duration = Duration::from_secs(5);
/// The longest time that a promotion waits for the next segment from an archive, which may hang.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// No server's name has a colon, so no promotion begins such an origin.
const ORIGIN_PREFIX: &str = "standby:";

/// The server that has had the group's role last. It keeps streaming from the upstream while the group is stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader(pub ServerName);

impl Attribute for Leader {
    const SUFFIX: &'static str = "leader";
}

/// What a server reports while its copy answers queries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub timeline: u32,
    pub replayed: u64,
    /// The end of the WAL at its source, as far as it knows.
    pub source_end: u64,
    /// It streams, or it can read the archive.
    pub receives_wal: bool,
    /// When the primary made the last commit that this server has replayed, in milliseconds since 1970.
    pub last_commit_ms: Option<u64>,
}

impl Attribute for Report {
    const SUFFIX: &'static str = "following";
}

impl Report {
    #[must_use]
    pub fn position(&self) -> Position {
        Position { timeline: self.timeline, lsn: Lsn(self.replayed) }
    }

    /// The bytes that it has yet to replay, of those that it or any of the `others` knows of.
    #[must_use]
    pub fn lag<'a>(&'a self, others: impl IntoIterator<Item = &'a Self>) -> u64 {
        let current = others.into_iter().filter(|other| other.timeline >= self.timeline);
        let end = current.chain([self]).map(|report| report.source_end.max(report.replayed)).max();
        end.unwrap_or(0).saturating_sub(self.replayed)
    }
}

/// A standby cluster as the registry shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbyCluster {
    pub leader: Option<ServerName>,
    /// Of the instances that run.
    pub reports: BTreeMap<ServerName, Report>,
}

impl StandbyCluster {
    /// Removing the key `upstream` promotes nothing, so a database that has had a leader stays a standby cluster.
    #[must_use]
    pub fn of(state: &State, resource: &str) -> Option<Self> {
        let kind = &state.definitions.get(&ResourceName::from(resource))?.value.resource.kind;
        if !kind.is_postgresql() || state.records(resource).next().is_some() {
            return None;
        }
        let leader = Leader::read(state, resource, None).map(|leader| leader.0);
        let report =
            |server: &ServerName| Some((server.clone(), Report::read(state, resource, Some(server))?));
        let reports = state.roles(resource).0.into_iter().filter_map(report).collect();
        (leader.is_some() || kind.has_upstream()).then_some(Self { leader, reports })
    }

    pub fn all(state: &State) -> impl Iterator<Item = (&ResourceName, Self)> {
        state.definitions.keys().filter_map(|name| Some((name, Self::of(state, name.as_str())?)))
    }

    #[must_use]
    pub fn lag(&self, server: &ServerName) -> Option<u64> {
        self.reports.get(server).map(|report| report.lag(self.reports.values()))
    }

    #[must_use]
    pub fn receives_wal(&self, server: &ServerName) -> bool {
        self.reports.get(server).is_some_and(|report| report.receives_wal)
    }

    /// The server that the cluster's promotion makes the primary. The reports are some seconds old, so their positions
    /// can be compared only while the leader receives nothing.
    #[must_use]
    pub fn best_server(&self) -> Option<&ServerName> {
        let is_leader = |server: &ServerName| self.leader.as_ref() == Some(server);
        let rank = |(server, report): &(&ServerName, &Report)| {
            (is_leader(server) && report.receives_wal, report.position(), is_leader(server))
        };
        self.reports.iter().max_by_key(rank).map(|(server, _)| server)
    }
}

/// The databases that have the key `upstream`, and ignore it because they have had a primary.
pub fn ignoring_upstream(state: &State) -> impl Iterator<Item = &ResourceName> {
    let names = state.databases().map(|(name, _)| name);
    names.filter(|name| state.definitions[*name].value.resource.kind.has_upstream())
}

/// The origin of every copy of the upstream database with this system identifier.
#[must_use]
pub fn origin_of(system: u64) -> String {
    format!("{ORIGIN_PREFIX}{system}")
}

/// Whether the data is a copy of the upstream that has never been under a record. After a promotion it has commits of its
/// own, which an outdated registry does not know of.
#[must_use]
pub fn is_copy(replica: &Replica) -> bool {
    replica.has_data
        && replica.origin.as_ref().is_some_and(|origin| origin.starts_with(ORIGIN_PREFIX))
        && replica.acknowledged.is_none()
        && !replica.is_restored
}

/// Whether a replica follows the rules of this module. An operator's restore follows the ordinary ones, and so does other
/// data whose promotion is forced.
#[must_use]
pub fn applies(record: Option<&Record>, has_upstream_or_leader: bool, replica: &Replica) -> bool {
    let is_operators = replica.is_restored || replica.is_forced && replica.has_data && !is_copy(replica);
    record.is_none() && has_upstream_or_leader && !is_operators
}

/// The promotion score, which decides who may lead. The server with the role keeps it while its PostgreSQL restarts.
#[must_use]
pub fn score(replica: &Replica, answers_queries: bool, has_role: bool) -> i64 {
    match is_copy(replica) {
        true if has_role => PRIMARY_SCORE,
        true if answers_queries => STANDBY_SCORE,
        _ => FORBIDDEN_SCORE,
    }
}

/// A server from which a replica could stream: one of the upstream, or the leader.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    pub system: Option<u64>,
    pub is_primary: bool,
    pub wal: &'a Upstream,
}

impl Source<'_> {
    /// The leader streams from the outside server with the highest rank. A former primary that has not noticed a
    /// failover is on an earlier timeline. When the primary has stopped, a standby may still have its last WAL.
    #[must_use]
    pub fn rank(&self, replica: &Replica) -> impl Ord + use<> {
        (self.is_source_of(replica), self.wal.history.end.timeline, self.is_primary, self.wal.history.end.lsn)
    }

    fn is_source_of(&self, replica: &Replica) -> bool {
        self.system.is_some_and(|system| replica.origin == Some(origin_of(system)))
    }
}

/// The state of a replica's recovery.
#[derive(Clone, Copy, Debug, Default)]
pub struct Replay {
    pub replayed: Lsn,
    /// How long it has not advanced.
    pub unchanged: Duration,
    pub is_streaming: bool,
    /// A rewind has failed, or the data has neither checksums nor `wal_log_hints`.
    pub cannot_rewind: bool,
}

/// The step for data that is not a copy of the upstream; `None` if it is one.
#[must_use]
pub fn without_copy(replica: &Replica) -> Option<Step> {
    let why = match replica {
        _ if is_copy(replica) => return None,
        Replica { has_data: false, .. } => return Some(Step::Rebuild("it has no copy of it".to_owned())),
        Replica { acknowledged: Some(_), .. } => "its database may have commits that the upstream lacks",
        _ => "it has a database that this standby cluster has not copied",
    };
    Some(Step::Ask(format!("{why}; `tasuki postgresql rebuild` replaces that (TSK-1965)")))
}

/// How a replica joins a source. Only an outside primary proves that some WAL was abandoned: the leader, or a standby of
/// the upstream, may be the one that is on the wrong branch.
#[must_use]
pub fn next(replica: &Replica, replay: Replay, source: Source<'_>) -> Step {
    let ask = |why: &str| Step::Ask(format!("{why} (TSK-1965)"));
    if let Some(step) = without_copy(replica) {
        return step;
    }
    if !source.is_source_of(replica) {
        return ask("that is another database, which `tasuki postgresql rebuild` would copy");
    }
    let Some(received) = &replica.history else {
        let is_stalled = replay.unchanged >= STALLED;
        return if is_stalled {
            Step::Rebuild("its recovery cannot finish".to_owned())
        } else {
            Step::Follow
        };
    };
    // The WAL that it has only received may end with half a record.
    let own = History { end: Position { lsn: replay.replayed, ..received.end }, ..received.clone() };
    let (theirs, timeline) = (&source.wal.history, own.end.timeline);
    // A recovery with a slow `restore_command` never shows that it is idle.
    let patience = if replica.is_replaying { STALLED } else { PATIENCE };
    let is_stuck = !replay.is_streaming && replay.unchanged >= patience;
    if theirs.extends(&own) {
        return match is_stuck && received.end.lsn < source.wal.oldest {
            true => Step::Rebuild("its source no longer has the WAL that it needs".to_owned()),
            false => Step::Follow,
        };
    }
    if own.extends(theirs) {
        return match is_stuck && source.is_primary {
            true => ask("that primary lacks WAL which this server has, so it may have lost commits"),
            false => Step::Follow,
        };
    }
    if theirs.end.timeline < timeline {
        return Step::Wait("that server is on an earlier timeline");
    }
    if !source.is_primary {
        return ask("that server has another history, and no outside primary has shown yet which is right");
    }
    if !is_stuck {
        // This ends a stream from the former primary, which may still run.
        return Step::Follow;
    }
    match theirs.end_of(timeline).filter(|_| theirs.agrees_with(&own, timeline)) {
        None => Step::Rebuild(format!("its timeline {timeline} is not in the outside primary's history")),
        Some(_) if replay.cannot_rewind => {
            Step::Rebuild("it has abandoned WAL, and cannot be rewound".to_owned())
        }
        Some(_) if source.wal.checkpoint_timeline != theirs.end.timeline => {
            Step::Wait("waiting for its checkpoint")
        }
        Some(fork) => Step::Rewind(Position { timeline, lsn: fork }),
    }
}

/// Like [`next`], for a server that follows the leader. It gives up WAL only after the leader has joined the outside
/// primary's timeline, so the cluster always has a copy that works. A rewind reads from that primary.
#[must_use]
pub fn next_for_member(
    replica: &Replica,
    replay: Replay,
    leader: Source<'_>,
    outside: Option<Source<'_>>,
) -> Step {
    let is_joined = |outside: &Source<'_>| {
        let (theirs, leaders) = (&outside.wal.history, &leader.wal.history);
        outside.system == leader.system
            && theirs.end.timeline == leaders.end.timeline
            && theirs.forks == leaders.forks
    };
    match (
        next(replica, replay, leader),
        outside.filter(is_joined).map(|outside| next(replica, replay, outside)),
    ) {
        (Step::Ask(_), Some(step)) if step.is_disruptive() => step,
        (step, _) => step,
    }
}

/// The server that takes the first copy from the upstream, until some server has had the group's role. `candidates` have a
/// running instance, and `has_data` names those whose data is not a copy.
#[must_use]
pub fn first_leader<'a>(
    candidates: &'a BTreeSet<ServerName>,
    has_data: &BTreeMap<ServerName, bool>,
) -> Option<&'a ServerName> {
    candidates.iter().find(|server| has_data.get(*server) != Some(&true))
}

/// What the operator has accepted with `tasuki postgresql promote-cluster`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consent {
    /// The upstream may have commits that this cluster lacks.
    pub loss: bool,
    /// The outside primary keeps accepting writes.
    pub second_primary: bool,
    /// No primary runs on the outside servers that do not answer.
    #[serde(default)]
    pub upstream_stopped: bool,
}

/// Why a standby cluster is not promoted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    #[error("it has no copy of the upstream that answers queries")]
    NoCopy,
    #[error(
        "the outside primary {0} still accepts writes; stop it first, or add --force to have two primaries"
    )]
    PrimaryRuns(String),
    #[error("{0} has WAL up to {1}, which has not arrived here; wait for it, or add --accept-loss")]
    Behind(String, Position),
    #[error(
        "its WAL ends at {0} without a shutdown of the outside primary, which may have later commits or still run; \
         make sure that it is stopped, and add --accept-loss"
    )]
    NoShutdown(Position),
    #[error(
        "the outside primary has shut down, but may have started again, because {0} does not answer; \
         make sure that it is stopped, and add --upstream-stopped"
    )]
    Unconfirmed(String),
}

/// What a server finds out before the cluster's promotion.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The outside servers that answer, by name.
    pub outside: &'a [(&'a str, Source<'a>)],
    /// An outside server that does not answer, or the whole upstream if it has no hosts. A refused connection proves
    /// nothing: a firewall refuses it too, and so does a primary that listens on other addresses.
    pub unknown: Option<&'a str>,
    /// The replica's last record is a shutdown checkpoint, which a primary writes after its last commit.
    pub ends_with_shutdown: bool,
}

/// Whether a replica is ready to become the cluster's first primary; `false` while WAL is still arriving.
///
/// # Errors
/// If the promotion could lose a commit or make a second primary, and the operator has not accepted that.
pub fn is_ready_for_promotion(
    replica: &Replica,
    replay: Replay,
    Evidence { outside, unknown, ends_with_shutdown }: Evidence<'_>,
    consent: Consent,
) -> Result<bool, Objection> {
    let Some(own) = replica.history.as_ref().filter(|_| is_copy(replica)) else {
        return Err(Objection::NoCopy);
    };
    let outside = || outside.iter().filter(|(_, source)| source.is_source_of(replica));
    if let Some((name, _)) = outside().find(|(_, source)| source.is_primary) {
        return if consent.second_primary {
            Ok(true)
        } else {
            Err(Objection::PrimaryRuns((*name).to_owned()))
        };
    }
    let later = outside().find(|(_, source)| source.wal.history.end > own.end);
    let is_arriving = match replay.is_streaming {
        true => later.is_some() && replay.unchanged < ARCHIVE_TIMEOUT,
        false => !ends_with_shutdown && replica.is_replaying && replay.unchanged < ARCHIVE_TIMEOUT,
    };
    match later {
        _ if is_arriving => Ok(false),
        _ if consent.loss => Ok(true),
        Some((name, source)) => Err(Objection::Behind((*name).to_owned(), source.wal.history.end)),
        None if !ends_with_shutdown => Err(Objection::NoShutdown(own.end)),
        None if consent.upstream_stopped => Ok(true),
        // A former primary takes a moment to come back as a standby.
        None if unknown.is_some() && replay.unchanged < PATIENCE => Ok(false),
        None => unknown.map_or(Ok(true), |name| Err(Objection::Unconfirmed(name.to_owned()))),
    }
}

/// The record that ends the standby cluster. It names this replica as if it had been the primary, so an ordinary
/// promotion continues its history, and the other servers follow without a new copy. Every role has a higher epoch.
#[must_use]
pub fn first_record(replica: &Replica, end: Position, term: u64) -> Option<Record> {
    Some(Record {
        epoch: 0,
        sequence: term,
        term,
        origin: replica.origin.clone().filter(|_| is_copy(replica))?,
        replaces: None,
        primary: replica.server.clone(),
        standbys: BTreeSet::new(),
        system: replica.system,
        timeline: Some(end.timeline),
        position: Some(end),
        is_from_backup: false,
        forgotten: Vec::new(),
    })
}

#[cfg(test)]
mod tests;
