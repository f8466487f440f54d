//! Replication slots. PostgreSQL replicates only logical ones, from version 17 on.

use std::collections::BTreeMap;

use postgres_protocol::escape::escape_literal;
use tasuki_core::{
    internal::logical_slots::Found,
    postgresql::{settings::SLOT_PREFIX, wal::Lsn},
};

use super::{InData, Postgres};
use crate::{
    Result,
    connection::SESSION_OPTIONS,
    files,
    parameters::{LogicalSlot, Parameters},
    programs::run,
};

/// The time after which the slot of an absent standby stops keeping WAL.
const ABSENCE: &str = "1 minute";
/// A slot without a confirmed position is still being created. PostgreSQL repeats the first copy of a table, whose slot
/// has `_sync_` in its name. From version 17 on, a standby's slot is a copy only if it is `synced`; before, an extension
/// may have made it.
const USABLE_LOGICAL_SLOTS: &str = "SELECT slot_name, to_jsonb(slot) ->> 'synced' FROM pg_replication_slots slot \
     WHERE slot_type = 'logical' AND NOT temporary AND confirmed_flush_lsn IS NOT NULL \
     AND wal_status IS DISTINCT FROM 'lost' AND to_jsonb(slot) ->> 'invalidation_reason' IS NULL \
     AND slot_name !~ '^pg_[0-9]+_sync_[0-9_]+$' \
     AND NOT (pg_is_in_recovery() AND to_jsonb(slot) @> '{\"synced\": false}')";

impl Postgres<'_> {
    /// Creates the declared physical slots, drops what is no longer needed, and returns the oldest WAL that each keeps.
    pub fn reconcile_slots(&mut self) -> Result<BTreeMap<String, Lsn>> {
        let (parameters, file) = (self.parameters, self.file(InData::Slots));
        let logical = parameters.logical_slots.iter().map(|slot| &slot.name);
        let declared: Vec<&str> = parameters.slots.iter().chain(logical).map(String::as_str).collect();
        let Some(created) = files::read(&file)?.or((!declared.is_empty()).then(String::new)) else {
            return Ok(BTreeMap::new());
        };
        for slot in created.split_whitespace().filter(|slot| !declared.contains(slot)) {
            self.drop_slots(&format!("slot_name = {}", escape_literal(slot)))?;
        }
        files::write(&file, &declared.join(" "))?;
        self.drop_slots(&format!(
            "starts_with(slot_name, '{SLOT_PREFIX}') \
             AND (to_jsonb(slot) ->> 'inactive_since')::timestamptz < now() - interval '{ABSENCE}'"
        ))?;
        let rows = self.query(&format!(
            "SELECT pg_create_physical_replication_slot(name, true) FROM unnest({all}) name \
             WHERE name NOT IN (SELECT slot_name FROM pg_replication_slots); \
             SELECT slot_name, restart_lsn FROM pg_replication_slots WHERE slot_name = ANY ({all})",
            all = self.physical_slots()
        ))?;
        Ok(rows
            .into_iter()
            .filter_map(|row| Some((row.first()?.clone(), Lsn::parse(row.get(1)?)?)))
            .collect())
    }

    pub fn missing_logical_slots(&mut self) -> Result<Vec<LogicalSlot>> {
        let mut missing = self.parameters.logical_slots.clone();
        if !missing.is_empty() {
            let existing = self.query("SELECT slot_name FROM pg_replication_slots")?.concat();
            missing.retain(|slot| !existing.contains(&slot.name));
        }
        Ok(missing)
    }

    /// The logical slots from which a consumer can read, or could after a promotion.
    pub fn usable_logical_slots(&mut self) -> Result<BTreeMap<String, Found>> {
        let slot = |row: Vec<String>| {
            let found = if row.get(1)? == "true" { Found::Synchronized } else { Found::Present };
            Some((row.into_iter().next()?, found))
        };
        Ok(self.query(USABLE_LOGICAL_SLOTS)?.into_iter().filter_map(slot).collect())
    }

    /// Moves a standby's declared slots to where they are on the primary.
    pub fn advance_slots(&mut self, on_primary: &BTreeMap<String, Lsn>, replayed: Lsn) -> Result<()> {
        for (slot, here) in self.reconcile_slots()? {
            if let Some(there) =
                on_primary.get(&slot).map(|lsn| replayed.min(*lsn)).filter(|there| *there > here)
            {
                self.query(&format!("SELECT pg_replication_slot_advance('{slot}', '{there}')"))?;
            }
        }
        Ok(())
    }

    /// Nothing reads the other slots of a former primary, so they would keep its WAL for ever.
    pub fn drop_slots_of_former_primary(&mut self) -> Result<()> {
        if self.file(InData::Demoted).exists() {
            self.drop_slots(&format!("NOT temporary AND slot_name <> ALL ({})", self.physical_slots()))?;
            files::remove(&self.file(InData::Demoted))?;
        }
        Ok(())
    }

    fn physical_slots(&self) -> String {
        format!("'{{{}}}'::text[]", self.parameters.slots.join(","))
    }

    /// A slot that has a consumer stays, and so does one that PostgreSQL synchronises.
    fn drop_slots(&mut self, condition: &str) -> Result<()> {
        self.query(&format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots slot WHERE {condition} \
             AND NOT active AND NOT (pg_is_in_recovery() AND to_jsonb(slot) @> '{{\"synced\": true}}')"
        ))
        .map(drop)
    }
}

/// Waits for the transactions that are open. A slot's database may not exist yet, which does not hold back the others.
pub(crate) fn create_logical_slots(parameters: &Parameters, slots: &[LogicalSlot]) -> Result<()> {
    let create = |LogicalSlot { name, database, plugin }: &LogicalSlot| {
        let sql =
            format!("SELECT pg_create_logical_replication_slot('{name}', '{plugin}', failover => true)");
        let mut psql = parameters.program("psql");
        run(psql.args(["-Xqw", "-c", &sql]).env("PGDATABASE", database).env("PGOPTIONS", SESSION_OPTIONS))
            .map(drop)
    };
    slots.iter().map(create).collect::<Vec<_>>().into_iter().collect()
}
