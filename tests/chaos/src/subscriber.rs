//! A PostgreSQL on the client, which no fault hits. It subscribes to the ledger through the service's address, with a
//! slot from `logical_slots`.

use std::{
    env, fs, thread,
    time::{Duration, Instant},
};

use crate::{
    checkers::subscribed::is_slot_lost, cluster::Cluster, history::Event, layout::Service, samplers::reports,
};

/// The name of the slot, the publication and the subscription.
pub const SLOT: &str = "cdc";
/// The code with which `tasuki check` reports a lost slot.
pub const SLOT_LOST: &str = "TSK-1972";
/// The time for the subscriber to catch up, and for the standbys to copy the slot. PostgreSQL looks for a new slot at
/// least every 30 s.
const LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const USABLE_SLOTS: &str =
    "SELECT slot_name FROM pg_replication_slots WHERE NOT temporary AND (synced OR NOT pg_is_in_recovery())";

/// The programs of the subscriber and of the cluster's instances. The error says why the workload cannot run.
pub fn bindir() -> Result<String, String> {
    let directory = env::var_os("TASUKI_PG_NEWER_BINDIR").and_then(|path| fs::canonicalize(path).ok());
    // That program is new in version 17.
    let lack = match directory.filter(|path| path.join("pg_createsubscriber").exists()) {
        None => "(a logical slot follows the primary only from version 17 on)",
        Some(path) if path.starts_with("/tmp") => "outside /tmp, which the machines empty when they boot",
        Some(path) => return Ok(path.display().to_string()),
    };
    Err(format!("TASUKI_PG_NEWER_BINDIR names no newer PostgreSQL {lack}"))
}

/// Starts the subscriber, which ends with the client. Its shared memory does too, because of `unshare` and `mmap`.
pub fn start(cluster: &Cluster, service: &Service) -> Result<(), String> {
    let bindir = bindir()?;
    cluster.on_client(&format!(
        "set -e; chmod a+x .; install -d -o postgres subscriber; cd subscriber
         as_postgres='unshare --ipc setpriv --reuid postgres --regid postgres --clear-groups'
         $as_postgres {bindir}/initdb -D data --no-sync --no-locale --encoding UTF8 -c listen_addresses= -c fsync=off \\
             -c unix_socket_directories=$PWD -c dynamic_shared_memory_type=mmap -c wal_retrieve_retry_interval=1s
         $as_postgres {bindir}/pg_ctl -D data -l log start"
    ))?;
    sql(cluster, "CREATE TABLE ledger (number bigint PRIMARY KEY);")?;
    subscribe(cluster, service)
}

/// Records the subscriber's rows, while the service is served. If Tasuki reports that the slot is lost, it then does
/// what `docs/errors/TSK-1972.md` tells an operator to do, so that the next round has a subscriber again.
pub fn record(cluster: &Cluster, service: &Service) -> Result<(), String> {
    let has_lost_slot = || {
        reports::record_alerts(cluster, false);
        is_slot_lost(&cluster.history.read().entries)
    };
    record_rows(cluster, service, has_lost_slot)?;
    if has_lost_slot() {
        let alter = format!("ALTER SUBSCRIPTION {SLOT}");
        sql(cluster, &format!("{alter} DISABLE; {alter} SET (slot_name = NONE); DROP SUBSCRIPTION {SLOT};"))?;
        let resource = service.instances.as_deref().unwrap_or_default();
        let accept = format!("tasuki postgresql forget-slot {resource} --slot {SLOT} --accept-loss");
        cluster.servers().any(|server| cluster.sh(server, &accept).succeeded());
        subscribe(cluster, service)?;
        wait_until(|| Ok(!has_lost_slot()))?;
        record_rows(cluster, service, || false)?;
    }
    // Otherwise most failovers would lose the slot. The checker `recovers` reports a copy that stays unusable.
    let is_usable = format!("su - postgres -c \"psql -Atc '{USABLE_SLOTS}'\" | grep -x {SLOT}");
    wait_until(|| Ok(cluster.servers().all(|server| server.sh(&is_usable, LIMIT).succeeded())))
}

pub fn log(cluster: &Cluster) -> String {
    cluster.on_client("cat subscriber/log").unwrap_or_else(|error| error)
}

/// Waits for the row that was acknowledged last, unless `is_futile`, and records the rows that are there then.
fn record_rows(cluster: &Cluster, service: &Service, is_futile: impl Fn() -> bool) -> Result<(), String> {
    let began = cluster.history.now();
    let last = cluster.history.read().entries.iter().rev().find_map(|entry| match &entry.event {
        Event::Request { group, number, error: None, .. } if *group == service.group => Some(*number),
        _ => None,
    });
    let mut numbers = Vec::new();
    wait_until(|| {
        let rows = sql(cluster, "SELECT number FROM ledger;")?;
        numbers = rows.lines().map(|line| line.parse().map_err(|_| line)).collect::<Result<_, _>>()?;
        Ok(last.is_none_or(|last| numbers.contains(&last)) || is_futile())
    })?;
    cluster.history.record(Event::SubscriberRows { group: service.group.clone(), began, numbers });
    Ok(())
}

/// The subscriber retries until Tasuki has created the slot, and then copies the table.
fn subscribe(cluster: &Cluster, service: &Service) -> Result<(), String> {
    let timeouts = "connect_timeout=2 tcp_user_timeout=5000 keepalives_idle=5 keepalives_interval=1";
    let statements = format!(
        "TRUNCATE ledger;
         CREATE SUBSCRIPTION {SLOT} CONNECTION 'host={} dbname=shop user=shop password=secret {timeouts}'
         PUBLICATION {SLOT} WITH (create_slot = false, failover = true);",
        service.address
    );
    sql(cluster, &statements).map(drop)
}

fn sql(cluster: &Cluster, statements: &str) -> Result<String, String> {
    let psql = format!("{}/psql -XAtq -v ON_ERROR_STOP=1 -h $PWD/subscriber -U postgres", bindir()?);
    cluster.on_client(&format!("timeout {} {psql} <<'END'\n{statements}\nEND", LIMIT.as_secs()))
}

/// Gives up after [`LIMIT`] without an error, because the checkers judge the outcome.
fn wait_until(mut condition: impl FnMut() -> Result<bool, String>) -> Result<(), String> {
    let began = Instant::now();
    while !condition()? && began.elapsed() < LIMIT {
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
