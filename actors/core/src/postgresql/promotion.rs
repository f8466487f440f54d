//! Who may be promoted (R54).
//!
//! A promotion replays all WAL, compares the replica with the record and with every reachable peer, commits
//! [`begin`]'s record, promotes PostgreSQL, and commits a record with the standbys of [`retained`]. No commit is
//! acknowledged before the last step, so the other servers stay eligible until then.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Record, join,
    record::TermId,
    wal::{History, Position},
};
use crate::ids::ServerName;

pub const PRIMARY_SCORE: i64 = 1000;
pub(crate) const STANDBY_SCORE: i64 = 100;
pub(crate) const FORCED_SCORE: i64 = 1;
pub const FORBIDDEN_SCORE: i64 = -1;

/// The evidence about one server's copy of the database.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replica {
    pub server: ServerName,
    pub has_data: bool,
    /// `None` if the data belongs to no known history.
    pub origin: Option<String>,
    pub system: Option<u64>,
    /// `None` until PostgreSQL has reached a consistent state.
    pub history: Option<History>,
    /// It has WAL left to replay, so its history may still grow.
    pub is_replaying: bool,
    /// An operator has restored it to a recovery target.
    pub is_restored: bool,
    /// The operator accepts the loss of whatever it lacks.
    pub is_forced: bool,
    /// It last ran with `wal_level = minimal`, so it cannot start as a standby.
    pub has_minimal_wal: bool,
    /// The latest recorded position that it was seen to contain.
    pub acknowledged: Option<Position>,
    /// The term of the record with that position. Earlier versions did not note it.
    pub acknowledged_in: Option<TermId>,
    /// The primary's position when this copy replaced another, which may have confirmed commits up to there.
    pub inherited: Option<Position>,
}

impl Replica {
    /// A server without data.
    #[must_use]
    pub fn empty(server: ServerName) -> Self {
        Self {
            server,
            has_data: false,
            origin: None,
            system: None,
            history: None,
            is_replaying: false,
            is_restored: false,
            is_forced: false,
            has_minimal_wal: false,
            acknowledged: None,
            acknowledged_in: None,
            inherited: None,
        }
    }

    /// Whether it is a copy of the recorded database.
    #[must_use]
    pub fn belongs_to(&self, record: &Record) -> bool {
        let is_other_system =
            record.system.zip(self.system).is_some_and(|(recorded, found)| recorded != found);
        self.has_data && self.origin.as_ref() == Some(&record.origin) && !is_other_system
    }

    /// Whether its WAL reaches the recorded position.
    #[must_use]
    pub fn contains(&self, record: &Record) -> bool {
        let contains = |history: &History| record.position.is_none_or(|position| history.contains(position));
        self.belongs_to(record) && self.history.as_ref().is_some_and(contains)
    }

    /// Whether it has commits from a term that a forced recovery of the cluster has forgotten. Positions then prove
    /// nothing, because another history may have the same timelines.
    #[must_use]
    pub fn has_forgotten_commits(&self, record: &Record) -> bool {
        self.acknowledged.is_some() && self.acknowledged_in.is_some_and(|term| record.has_forgotten(term))
    }

    /// Whether its WAL is the recorded history, up to the recorded position at least.
    #[must_use]
    pub fn is_current(&self, record: &Record) -> bool {
        self.contains(record) && !self.is_restored && !self.has_forgotten_commits(record)
    }

    /// Its inherited position, until it has reached that or a later timeline. A promotion keeps every acknowledged
    /// commit, but not all WAL.
    fn unreached(&self) -> Option<Position> {
        self.inherited.filter(|position| {
            let has_reached = |own: &History| own.contains(*position) || own.end.timeline > position.timeline;
            !self.history.as_ref().is_some_and(has_reached)
        })
    }
}

/// Why a replica must not be promoted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Objection {
    #[error("it may lack commits, which are on {holders} (TSK-1963)")]
    NotRecorded { holders: String },
    #[error("it has lost its copy of the database (TSK-1963)")]
    OtherData,
    #[error("it is recovering")]
    Recovering,
    #[error(
        "it is outdated: its WAL ends at {found}, but commits were acknowledged at {recorded} (TSK-1963)"
    )]
    Outdated { found: Position, recorded: Position },
    #[error("it was restored to a recovery target, which loses the commits after it (TSK-1963)")]
    Restored,
    #[error("{server} has a later history, which ends at {end} (TSK-1967)")]
    Superseded { server: ServerName, end: Position },
    #[error("only {reported} of {servers} servers have reported whether they have a database (TSK-1964)")]
    Unreported { reported: usize, servers: usize },
    #[error("there is a database on {0} (TSK-1964)")]
    OtherDatabases(String),
    #[error("it last ran with wal_level = minimal (TSK-1964)")]
    MinimalWal,
    #[error(
        "the registry is from a backup, so another server may have later commits; its own WAL ends at {end} (TSK-1963)"
    )]
    FromBackup { end: Position },
}

/// The scope of a permission to promote that is granted under this record.
#[must_use]
pub fn permission_scope(record: Option<&Record>) -> String {
    let position = record.and_then(|record| record.position).map(Position::encode).unwrap_or_default();
    format!("term={} position={position}", record.map_or(0, |record| record.term))
}

/// Whether an operator's permission to promote `server` still holds. It gives up only the commits that existed when it was
/// granted. A file that the operator wrote has no scope, so its time must be later than the record's.
#[must_use]
pub fn permission_holds(record: &Record, server: &ServerName, scope: &str, is_later: bool) -> bool {
    if !scope.starts_with("term=") {
        return is_later;
    }
    // Its own promotion may have begun and failed.
    scope == permission_scope(Some(record)) || record.primary == *server && !record.is_confirmed()
}

/// Checks that a replica has every acknowledged commit.
///
/// # Errors
/// If the record does not name it or is from a backup, or its data contradicts the record.
pub fn up_to_date(record: &Record, replica: &Replica) -> Result<(), Objection> {
    if record.is_from_backup {
        return Err(match &replica.history {
            _ if !replica.belongs_to(record) => Objection::OtherData,
            Some(history) if !replica.is_replaying => Objection::FromBackup { end: history.end },
            _ => Objection::Recovering,
        });
    }
    if !record.names(&replica.server) {
        let holders = join(record.holders().collect::<BTreeSet<_>>(), ", ");
        return Err(Objection::NotRecorded { holders });
    }
    if !replica.belongs_to(record) {
        return Err(Objection::OtherData);
    }
    if replica.is_restored {
        return Err(Objection::Restored);
    }
    match (&replica.history, replica.unreached().max(record.position)) {
        _ if replica.contains(record) && replica.unreached().is_none() => Ok(()),
        (Some(history), Some(recorded)) if !replica.is_replaying => {
            Err(Objection::Outdated { found: history.end, recorded })
        }
        _ => Err(Objection::Recovering),
    }
}

/// What the servers have reported before the first record.
#[derive(Clone, Copy, Debug)]
pub struct Census<'a> {
    pub has_data: &'a BTreeMap<ServerName, bool>,
    pub servers: usize,
}

/// Checks that a replica may be promoted, as far as its own evidence shows.
///
/// # Errors
/// If its promotion could lose a commit, and the operator has not accepted that.
pub fn eligible(record: Option<&Record>, replica: &Replica, census: Census<'_>) -> Result<(), Objection> {
    check_loss(record, replica, census)?;
    if replica.has_minimal_wal { Err(Objection::MinimalWal) } else { Ok(()) }
}

fn check_loss(record: Option<&Record>, replica: &Replica, census: Census<'_>) -> Result<(), Objection> {
    if replica.is_forced && !replica.has_data && record.is_some() {
        return Err(Objection::OtherData);
    }
    if replica.is_forced && replica.has_data {
        // A restore must first reach its target.
        return if replica.is_restored && replica.is_replaying { Err(Objection::Recovering) } else { Ok(()) };
    }
    if let Some(record) = record {
        return up_to_date(record, replica);
    }
    let mut reported = census.has_data.clone();
    reported.insert(replica.server.clone(), replica.has_data);
    if reported.len() < census.servers {
        return Err(Objection::Unreported { reported: reported.len(), servers: census.servers });
    }
    reported.retain(|_, has_data| *has_data);
    match reported.keys().all(|server| *server == replica.server) {
        true => Ok(()),
        false => Err(Objection::OtherDatabases(join(reported.keys(), ", "))),
    }
}

/// The promotion score, which only guides the placement: the promotion checks again.
#[must_use]
pub fn score(record: Option<&Record>, replica: &Replica, census: Census<'_>) -> i64 {
    match record.filter(|record| up_to_date(record, replica).is_ok()) {
        Some(record) if record.primary == replica.server => PRIMARY_SCORE,
        Some(_) => STANDBY_SCORE,
        None if eligible(record, replica, census).is_ok() => FORCED_SCORE,
        None => FORBIDDEN_SCORE,
    }
}

/// A reported score, unless the record has since dropped that server. Its supervisor may hang, or not have read that yet.
#[must_use]
pub fn current_score(record: &Record, server: &ServerName, reported: i64) -> i64 {
    if reported > FORCED_SCORE && !record.names(server) { FORBIDDEN_SCORE } else { reported }
}

/// Whether a replica that has not caught up with another since its start must ask its peers again before its promotion.
///
/// It may have been restored from a snapshot that is newer than the recorded position, and after a power loss the peers
/// are still recovering. One other holder suffices, once it has replayed its WAL: until then it shows only a part, for
/// however long its replay stalls. `running` are the other servers that have an instance.
#[must_use]
pub fn awaits_recovery(record: &Record, running: &BTreeSet<ServerName>, peers: &[Replica]) -> bool {
    let has_all = |peer: &Replica| record.names(&peer.server) && peer.contains(record) && !peer.is_replaying;
    record.holders().any(|holder| running.contains(holder)) && !peers.iter().any(has_all)
}

/// The peer from which an up-to-date replica must fetch WAL before its promotion: the most advanced one.
///
/// The recorded position is some seconds old, so the extra WAL may hold acknowledged commits that the replica lost with
/// a restored snapshot. Otherwise fetching it saves that peer a rewind.
///
/// # Errors
/// If a peer is on a timeline that the record does not know, as after a forced recovery of the cluster.
pub fn catch_up_from<'a>(
    record: &Record,
    own: &History,
    peers: &'a [Replica],
) -> Result<Option<(&'a ServerName, Position)>, Objection> {
    let peers = peers.iter().filter(|peer| peer.belongs_to(record));
    let ahead = peers.filter_map(|peer| Some((&peer.server, peer.history.as_ref()?)));
    let mut best = None;
    for (server, history) in ahead.filter(|(_, history)| history.end > own.end) {
        if history.extends(own) {
            best = best.max(Some((history.end, server)));
        } else if record.timeline.is_none_or(|reserved| history.end.timeline > reserved) {
            return Err(Objection::Superseded { server: server.clone(), end: history.end });
        }
    }
    Ok(best.map(|(end, server)| (server, end)))
}

/// A timeline that no earlier promotion can have used, not even one that failed halfway. PostgreSQL cannot tell two
/// timelines with one number apart. `local` is the highest that the replica knows.
#[must_use]
pub fn next_timeline(record: Option<&Record>, local: u32, peers: &[Replica]) -> u32 {
    let of_peers = peers.iter().filter(|peer| record.is_some_and(|record| peer.belongs_to(record)));
    let of_peers = of_peers.filter_map(|peer| Some(peer.history.as_ref()?.end.timeline));
    of_peers.chain(record.and_then(|record| record.timeline)).fold(local, u32::max).saturating_add(1)
}

/// The record that begins a promotion. It keeps every holder, and the position that they all have.
#[must_use]
pub fn begin(before: Option<&Record>, replica: &Replica, epoch: u64, term: u64, timeline: u32) -> Record {
    let continued = before.filter(|before| up_to_date(before, replica).is_ok());
    let others = continued.into_iter().flat_map(Record::holders).filter(|server| **server != replica.server);
    Record {
        epoch,
        sequence: term,
        term,
        origin: continued
            .map_or_else(|| format!("{}-{term}", replica.server), |before| before.origin.clone()),
        replaces: match continued {
            Some(before) => before.replaces.clone(),
            None => before.map(|before| before.origin.clone()),
        },
        primary: replica.server.clone(),
        standbys: others.cloned().collect(),
        system: replica.system,
        timeline: Some(timeline),
        position: match continued {
            Some(before) => before.position,
            None => replica.history.as_ref().map(|history| history.end),
        },
        is_from_backup: false,
        forgotten: continued.map(|before| before.forgotten.clone()).unwrap_or_default(),
    }
}

/// The recorded standbys that can follow the new primary at once. Commits wait for them from the start, so that a
/// second failover is possible at any time.
#[must_use]
pub fn retained(record: &Record, own: &History, peers: &[Replica]) -> BTreeSet<ServerName> {
    let can_follow = |peer: &&Replica| {
        up_to_date(record, peer).is_ok() && peer.history.as_ref().is_some_and(|history| own.extends(history))
    };
    peers.iter().filter(can_follow).map(|peer| peer.server.clone()).collect()
}

/// [`awaits_recovery`], for the peers whose answer has not changed.
#[doc(hidden)]
#[must_use]
pub fn awaits_peer(
    record: &Record,
    running: &BTreeSet<ServerName>,
    before: &[Replica],
    now: &[Replica],
) -> bool {
    let unchanged: Vec<Replica> = now.iter().filter(|peer| before.contains(peer)).cloned().collect();
    awaits_recovery(record, running, &unchanged)
}
