//! How much WAL a PostgreSQL server keeps for the standbys that are absent or far behind.
//!
//! Every server raises `wal_keep_size` meanwhile, so the WAL is still there after a switchover. Unlike a replication
//! slot, that setting is a limit which PostgreSQL enforces by itself, also if the agent hangs or is removed.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    ids::ServerName,
    postgresql::{Record, health::Health, synchronous::Policy, wal::Lsn},
};

/// The standbys that may soon need WAL which the configured `wal_keep_size` does not cover.
#[derive(Debug, Default)]
pub struct Stragglers {
    /// Where each one was last seen, or the primary's position when it was first missed.
    positions: BTreeMap<ServerName, Lsn>,
}

impl Stragglers {
    /// Follows the primary's report on `standbys`. Returns the bytes that the least behind of the stragglers lacks;
    /// `None` if there is no straggler.
    pub fn observe(
        &mut self,
        standbys: &BTreeSet<ServerName>,
        record: &Record,
        health: &Health,
        policy: &Policy,
    ) -> Option<u64> {
        let is_straggler = |server: &ServerName| {
            // The primary drops a dead standby from the record long before its connection times out.
            let is_dropped =
                policy.limit.is_none() && !policy.asynchronous.contains(server) && !record.names(server);
            is_dropped || health.lag(server).is_none_or(|lag| lag > policy.max_lag_bytes)
        };
        let position = |server: &ServerName| {
            let known = health.replayed.get(server).or(self.positions.get(server));
            (server.clone(), known.copied().unwrap_or(health.flushed))
        };
        self.positions = standbys.iter().filter(|server| is_straggler(server)).map(position).collect();
        self.positions.values().map(|position| position.behind(health.flushed)).min()
    }
}

/// What decides how much WAL a server keeps, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// The free space of the file system of `pg_wal`, and the size of `pg_wal` itself.
    pub room: u64,
    /// PostgreSQL needs this much between its checkpoints, besides the WAL that it keeps.
    pub max_wal_size: u64,
    /// The operator's `wal_keep_size`.
    pub configured: u64,
    /// Standbys can read old WAL from an archive.
    pub has_archive: bool,
}

impl Budget {
    /// The value of `wal_keep_size` for a straggler that lacks `needed` bytes; `None` for the configured one. `current`
    /// is the previous result, which stays while the room changes only a little.
    #[must_use]
    pub fn keep(self, needed: u64, current: Option<u64>) -> Option<u64> {
        let limit = self.room.saturating_sub(self.max_wal_size) / 2;
        let is_close = |current: &u64| current.abs_diff(limit) <= limit / 8;
        let kept = current.filter(is_close).unwrap_or(limit);
        // Beyond the limit, the standby needs a new copy anyway.
        (!self.has_archive && kept > self.configured && needed <= kept).then_some(kept)
    }

    /// Whether a raised value that is still in effect could fill the disk. Lowering it is then worth disabling a line with
    /// which an operator blocks the reload.
    #[must_use]
    pub fn is_endangered_by(self, in_effect: u64) -> bool {
        in_effect > self.configured && in_effect > self.room.saturating_sub(self.max_wal_size) / 4 * 3
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use proptest::prelude::*;

    use super::*;

    const MB: u64 = 1 << 20;
    const BUDGET: Budget =
        Budget { room: 2100 * MB, max_wal_size: 100 * MB, configured: 64 * MB, has_archive: false };

    /// kiki is the primary at `flushed` MB, and lala is its only standby.
    fn observe(
        stragglers: &mut Stragglers,
        recorded: &str,
        flushed: u64,
        replayed: Option<u64>,
    ) -> Option<u64> {
        let value = format!("primary=kiki standbys={recorded} term=7 origin=kiki-1");
        let record = Record::decode("pg-sync:3:9", &value).unwrap().1;
        let replayed = replayed.map(|megabytes| ("lala".into(), Lsn(megabytes * MB))).into_iter().collect();
        let health = Health { flushed: Lsn(flushed * MB), replayed, ..Health::default() };
        let policy = Policy { max_lag_bytes: 256 * MB, ..Policy::default() };
        stragglers.observe(&["lala".into()].into(), &record, &health, &policy).map(|bytes| bytes / MB)
    }

    #[test]
    fn a_standby_needs_wal_from_where_it_was_last_seen_until_it_has_caught_up() {
        let stragglers = &mut Stragglers::default();
        assert_eq!(observe(stragglers, "lala", 100, Some(99)), None);
        assert_eq!(observe(stragglers, "", 110, Some(100)), Some(10), "its connection has not timed out");
        assert_eq!(observe(stragglers, "", 900, None), Some(800));
        assert_eq!(observe(stragglers, "lala", 910, Some(500)), Some(410));
        assert_eq!(observe(stragglers, "lala", 920, Some(920)), None);
    }

    #[test]
    fn half_of_the_room_is_kept_while_that_can_spare_a_copy() {
        assert_eq!(BUDGET.keep(0, None), Some(1000 * MB));
        assert_eq!(BUDGET.keep(0, Some(950 * MB)), Some(950 * MB));
        assert_eq!(BUDGET.keep(0, Some(2000 * MB)), Some(1000 * MB));
        assert_eq!(BUDGET.keep(1001 * MB, Some(1000 * MB)), None);
        assert_eq!(Budget { has_archive: true, ..BUDGET }.keep(0, None), None);
        assert_eq!(Budget { configured: 1500 * MB, ..BUDGET }.keep(0, None), None, "it is never lowered");
    }

    #[test]
    fn only_a_raised_value_near_the_whole_room_is_a_danger() {
        assert_eq!([1000, 1600].map(|kept| BUDGET.is_endangered_by(kept * MB)), [false, true]);
        assert!(!Budget { room: 0, ..BUDGET }.is_endangered_by(BUDGET.configured));
    }

    proptest! {
        #[test]
        fn the_kept_wal_never_fills_the_disk(
            room in 0..1u64 << 50, max_wal_size in 0..1u64 << 40, current in proptest::option::of(0..1u64 << 50)
        ) {
            if let Some(kept) = (Budget { room, max_wal_size, ..BUDGET }).keep(0, current) {
                prop_assert!(kept <= (room - max_wal_size) * 3 / 5);
            }
        }
    }
}
