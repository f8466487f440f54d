//! Which standbys commits wait for, and which of them the record may name (R54).

use std::collections::{BTreeMap, BTreeSet};

use super::{Record, join, wal::Lsn};
use crate::ids::ServerName;

/// The value of `synchronous_standby_names` under which no commit is acknowledged. Every standby runs with it, and a
/// primary falls back to it after `ALTER SYSTEM RESET ALL`.
pub const NOBODY: &str = "ANY 1 (nobody)";

/// The operator's choices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    /// Commits wait while there is no standby.
    pub require_standby: bool,
    /// The greatest number of synchronous standbys; `None` for all.
    pub limit: Option<usize>,
    /// The servers that are never synchronous, and so never promoted.
    pub asynchronous: BTreeSet<ServerName>,
    pub max_lag_bytes: u64,
    /// `synchronous_commit = remote_apply`: a standby that does not replay holds up every commit.
    pub waits_for_replay: bool,
    /// The servers that could not take the primary's group. Under a `limit`, they are chosen last.
    pub unfit: BTreeSet<ServerName>,
    /// The destination of a planned move. Under a `limit`, it is chosen first.
    pub destination: Option<ServerName>,
}

/// A row of `pg_stat_replication`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sender {
    pub name: String,
    pub flushed: Lsn,
    pub replayed: Lsn,
}

/// A standby takes this name once it has compared histories, so that a diverged one confirms no commit.
#[must_use]
pub fn application_name(server: &ServerName, term: u64) -> String {
    format!("{server}@{term}")
}

/// The streaming standbys of this term. One with two connections is left out, because PostgreSQL would count it twice.
#[must_use]
pub fn connected(senders: &[Sender], term: u64) -> BTreeMap<ServerName, &Sender> {
    let suffix = format!("@{term}");
    let is_unique = |sender: &&Sender| senders.iter().filter(|other| other.name == sender.name).count() == 1;
    let senders = senders.iter().filter(is_unique);
    senders.filter_map(|sender| Some((sender.name.strip_suffix(&suffix)?.into(), sender))).collect()
}

/// The standbys that every commit waits for. A value that Tasuki did not write guarantees nothing.
#[must_use]
pub fn awaited_by(setting: &str, term: u64) -> BTreeSet<ServerName> {
    let suffix = format!("@{term}");
    let servers = setting.split('"').filter_map(|name| name.strip_suffix(&suffix));
    let servers: BTreeSet<ServerName> = servers.map(ServerName::from).collect();
    if all_of(&servers, term) == setting { servers } else { BTreeSet::new() }
}

fn all_of(servers: &BTreeSet<ServerName>, term: u64) -> String {
    format!("FIRST {} ({})", servers.len(), quoted(servers, term))
}

fn quoted<'a>(servers: impl IntoIterator<Item = &'a ServerName>, term: u64) -> String {
    join(servers.into_iter().map(|server| format!("\"{}\"", application_name(server, term))), ", ")
}

/// What the primary has observed, in this order.
#[derive(Clone, Copy, Debug)]
pub struct Sample<'a> {
    /// Its `synchronous_standby_names`.
    pub setting: &'a str,
    /// Backends are known to obey that setting. They do only once the checkpointer has read it.
    pub is_enforced: bool,
    pub flushed: Lsn,
    /// Read after the standbys have had the time to flush that position.
    pub senders: &'a [Sender],
}

/// The record must be committed before the setting is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub record: BTreeSet<ServerName>,
    pub setting: String,
}

impl Policy {
    /// The candidates that commits should wait for. Among equally useful ones, those that they wait for already come first.
    #[must_use]
    pub fn choose(
        &self,
        candidates: BTreeSet<ServerName>,
        awaited: &BTreeSet<ServerName>,
    ) -> BTreeSet<ServerName> {
        let mut candidates: Vec<_> = candidates.difference(&self.asynchronous).cloned().collect();
        candidates.sort_by_key(|server| {
            (
                self.destination.as_ref() != Some(server),
                self.unfit.contains(server),
                !awaited.contains(server),
            )
        });
        candidates.into_iter().take(self.limit.unwrap_or(usize::MAX)).collect()
    }

    /// The value of `synchronous_standby_names` under which a commit waits for all of `awaited`.
    #[must_use]
    pub fn setting(
        &self,
        awaited: &BTreeSet<ServerName>,
        others: &BTreeSet<ServerName>,
        term: u64,
    ) -> String {
        match quoted(others.difference(&self.asynchronous), term) {
            _ if !awaited.is_empty() => all_of(awaited, term),
            _ if !self.require_standby => String::new(),
            none if none.is_empty() => NOBODY.to_owned(),
            any => format!("ANY 1 ({any})"),
        }
    }

    /// The primary's next step. `others` are all servers but the primary.
    #[must_use]
    pub fn reconcile(&self, record: &Record, sample: Sample<'_>, others: &BTreeSet<ServerName>) -> Change {
        let standbys = connected(sample.senders, record.term);
        // No commit is acknowledged without them, because none is at all.
        let awaited = if sample.setting == NOBODY {
            record.standbys.clone()
        } else {
            awaited_by(sample.setting, record.term)
        };
        // No commit can be acknowledged now. The lost standbys stay eligible, in case the primary is the one cut off.
        let is_alone = standbys.keys().all(|server| self.asynchronous.contains(server));
        if self.require_standby
            && is_alone
            && !record.standbys.is_empty()
            && record.standbys.is_subset(&awaited)
        {
            return Change {
                record: record.standbys.clone(),
                setting: all_of(&record.standbys, record.term),
            };
        }
        let flushing: BTreeMap<ServerName, u64> = standbys
            .into_iter()
            .filter(|(server, sender)| {
                sender.flushed >= sample.flushed && !self.asynchronous.contains(server)
            })
            .map(|(server, sender)| (server, sender.replayed.behind(sample.flushed)))
            .collect();
        let is_proven = |server: &ServerName| {
            awaited.contains(server) && (sample.is_enforced || record.standbys.contains(server))
        };
        let current = flushing.iter().filter(|(_, lag)| **lag <= self.max_lag_bytes);
        let mut chosen = self.choose(current.map(|(server, _)| server.clone()).collect(), &awaited);
        // One standby stays until a better one is recorded, even if it only flushes: a slow promotion is better than none.
        if !chosen.iter().any(is_proven) {
            let harmless =
                flushing.iter().filter(|(_, lag)| !self.waits_for_replay || **lag <= self.max_lag_bytes);
            let useful = harmless.filter(|(server, _)| chosen.is_empty() || is_proven(server));
            let best =
                useful.min_by_key(|(server, lag)| (!is_proven(server), !awaited.contains(*server), **lag));
            chosen.extend(best.map(|(server, _)| server.clone()));
        }
        let proven = chosen.iter().filter(|server| is_proven(server));
        Change { record: proven.cloned().collect(), setting: self.setting(&chosen, others, record.term) }
    }
}
