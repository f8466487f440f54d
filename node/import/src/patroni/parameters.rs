//! Converts PostgreSQL's parameters to the values that Patroni really gives it.

use tasuki_core::postgresql::settings;
use toml::{Table, Value};

use super::Member;
use crate::{Model, yaml::Entry};

/// Patroni ignores these in a member's own file.
const ONLY_DYNAMIC: [&str; 10] = [
    "max_connections",
    "max_locks_per_transaction",
    "max_prepared_transactions",
    "max_replication_slots",
    "max_wal_senders",
    "max_worker_processes",
    "track_commit_timestamp",
    "wal_keep_segments",
    "wal_keep_size",
    "wal_level",
];
/// The default size of a WAL segment, which Patroni assumes too.
const SEGMENT_MEGABYTES: u64 = 16;
/// The WAL that is kept for an absent standby, in place of Patroni's slots.
const WAL_INSTEAD_OF_SLOTS: &str = "1GB";

pub(super) fn is_only_dynamic(entry: &Entry) -> bool {
    matches!(&entry.path[..], [section, table, name]
        if section == "postgresql" && table == "parameters" && ONLY_DYNAMIC.contains(&name.as_str()))
}

pub(super) fn convert(member: &mut Member, model: &mut Model) -> Table {
    // The standbys must reach it on every network.
    let mut table = Table::from_iter([("listen_addresses".to_owned(), Value::from("*"))]);
    for Entry { path, value, at } in entries(member, model) {
        let name = path.join(".");
        let prints_passphrase =
            name == "ssl_passphrase_command" && ["echo", "printf"].iter().any(|it| value.contains(it));
        match settings::refusal(&name, &value)
            .or(prints_passphrase.then_some("it may contain the passphrase"))
        {
            Some(why) => model.note(at, format!("the parameter {name} is left out: {why}")),
            None => drop(table.insert(name, value.into())),
        }
    }
    keep_wal(&mut table, member, model);
    table
}

/// A later entry overrides an earlier one.
fn entries(member: &mut Member, model: &mut Model) -> Vec<Entry> {
    let mut entries =
        [member.take_all("postgresql.recovery_conf"), member.take_all("postgresql.parameters")].concat();
    for mut local in member.ignored.drain(..) {
        local.path.drain(..2);
        let (name, at) = (local.path.join("."), local.at.clone());
        if entries.iter().any(|dynamic| dynamic.path == local.path) {
            model.note(at, format!("Patroni ignores this {name}, so the one in `bootstrap.dcs` is used"));
        } else {
            model.note(
                at,
                format!("Patroni ignores this {name}, but Tasuki uses it; compare it with `SHOW {name}`"),
            );
            entries.push(local);
        }
    }
    entries
}

/// Sets `wal_keep_size`, which replaces both `wal_keep_segments` and the members' slots.
fn keep_wal(table: &mut Table, member: &mut Member, model: &mut Model) {
    let at = member.whole.clone();
    if let Some(segments) = table.remove("wal_keep_segments") {
        model.note(
            at.clone(),
            "PostgreSQL 13 has replaced the parameter wal_keep_segments with wal_keep_size",
        );
        if let Some(count) = segments.as_str().and_then(|count| count.parse::<u32>().ok()) {
            table
                .entry("wal_keep_size")
                .or_insert(format!("{}MB", u64::from(count) * SEGMENT_MEGABYTES).into());
        }
    }
    // Patroni uses slots unless they are switched off.
    if member.take("postgresql.use_slots").is_none_or(|value| super::is_on(&value)) {
        table.entry("wal_keep_size").or_insert(WAL_INSTEAD_OF_SLOTS.into());
        let text = "`postgresql.use_slots`: an absent standby has no slot; Tasuki raises wal_keep_size for it instead, as far as the disk allows";
        model.note(at, text);
    }
}
