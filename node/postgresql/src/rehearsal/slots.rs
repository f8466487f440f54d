//! Whether a standby has a usable copy of each declared logical slot.

use std::{collections::BTreeMap, fs::File, io, os::unix::fs::FileExt as _, time::Duration};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use super::Finding;
use crate::{connection::Connection, postgres::Postgres};

/// PostgreSQL looks for new slots at least every 30 s, and a copy then has to wait for the slot's consumer.
const GRACE: Duration = Duration::from_secs(50);
const USABLE: &str = "SELECT slot_name FROM pg_replication_slots \
     WHERE NOT pg_is_in_recovery() OR synced AND NOT temporary AND invalidation_reason IS NULL";

/// The slots without a usable copy. Each rehearsal leaves this for the next.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Waiting {
    /// The grace period begins again at each start.
    postmaster: i32,
    /// When a rehearsal first missed each copy, on the monotonic clock.
    since: BTreeMap<String, Duration>,
}

fn now() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

impl Waiting {
    pub fn read(file: &File) -> Self {
        serde_json::from_reader(io::BufReader::new(file)).unwrap_or_default()
    }

    pub fn write(&self, file: &File) -> io::Result<()> {
        file.set_len(0)?;
        file.write_all_at(&serde_json::to_vec(self)?, 0)
    }

    /// A slot that the primary lacks cannot be lost. While no primary answers, the slots that were waiting still count,
    /// because a standby is chosen just then.
    pub fn update(
        &self,
        postgres: &Postgres<'_>,
        session: &mut Connection,
        on_primary: Option<&[String]>,
    ) -> Self {
        let declared = &postgres.parameters.logical_slots;
        let Some(postmaster) =
            postgres.postmaster().filter(|_| !declared.is_empty() && !postgres.is_primary())
        else {
            return Self::default();
        };
        let Ok(usable) = session.query(USABLE).map(|rows| rows.concat()) else { return Self::default() };
        let postmaster = postmaster.as_raw();
        let missing = declared.iter().map(|slot| &slot.name).filter(|name| !usable.contains(name));
        let since = missing.filter_map(|name| {
            let earlier = self.since.get(name).filter(|_| self.postmaster == postmaster);
            let counts = on_primary.map_or(earlier.is_some(), |slots| slots.contains(name));
            counts.then(|| (name.clone(), earlier.copied().unwrap_or_else(now)))
        });
        Self { postmaster, since: since.collect() }
    }

    pub fn findings(&self) -> impl Iterator<Item = Finding> {
        self.since.iter().filter(|(_, since)| **since + GRACE <= now()).map(|(name, _)| {
            Finding::failed(
                format!("the logical slot {name} has no usable copy, so a promotion would lose it"),
                "let its consumer read, check that the slot has `failover` set, and restart the instances if \
                 `logical_slots` is new",
            )
        })
    }
}
