//! A DBA's work on PostgreSQL with streaming replication. `TASUKI_PG_BINDIR` selects another version.

mod adoption;
mod archive;
mod balancer;
mod choice;
mod damage;
mod forced;
mod logical;
mod maintenance;
mod major_upgrade;
mod mistakes;
mod rehearsal;
mod snapshot;
mod space;
mod stage;
mod standby_cluster;
mod upgrade;

use std::{fs, thread};

use serde_json::Value;
use tasuki_tests::{
    hosts::{SERVERS, await_some},
    network::Network,
};

use self::stage::{DETECT, Stage, until};

const ALL: [usize; 3] = [0, 1, 2];

/// The registry is put back as a forced recovery of the cluster would do it.
#[test]
fn r55_replicas_that_are_ahead_of_an_outdated_registry_wait_for_the_operator() {
    let Some(stage) = Stage::start("") else { return };
    let old = stage.primary();
    stage.write_and_record();
    let record = stage.record();
    stage.sh(old, "pg_basebackup -c fast -D snapshot");
    stage.write_and_record();
    let [ahead, discarded] = Stage::others(old);
    let noted = |server| stage.sh(server, "cat data/tasuki.acknowledged");
    until("the noted position", || [ahead, discarded].iter().all(|it| stage.record().ends_with(&noted(*it))));
    stage.stop();
    stage.sh(old, "rm -r data && mv snapshot data");
    stage.restore_record(&record);
    stage.tasuki(&format!("resource start pg --on {}", SERVERS[old]));
    // Without a candidate, the group would start the other instances, and they would be compared.
    stage.await_status(old, "has every commit");
    stage.tasuki(&format!("group start db --on {}", SERVERS[old]));
    stage.tasuki("resource start pg");
    for server in [ahead, discarded] {
        stage.await_status(server, "split brain");
        stage.check_rows_on(server);
    }
    stage.tasuki(&format!("postgresql rebuild pg --server {}", SERVERS[discarded]));
    stage.await_status(discarded, "synchronous standby of");
    stage.sh(discarded, "ls kept/*-data/PG_VERSION");

    let promote = format!("postgresql promote pg --server {}", SERVERS[ahead]);
    assert!(!stage.succeeds(&format!("{promote} --accept-loss")), "there is a primary");
    stage.tasuki("group stop db");
    assert!(!stage.succeeds(&promote));
    stage.tasuki(&format!("{promote} --accept-loss"));
    stage.tasuki(&format!("group start db --on {}", SERVERS[ahead]));
    assert_eq!(stage.primary(), ahead);
    stage.check_rows();
}

/// Moves the group to a standby, and cuts servers off before that promotion writes its second record.
fn promote_during_outage(stage: &Stage, standby: usize, cut_off: &[usize]) {
    let hold = "mv ../hold ../held; while test -e ../held; do sleep 0.1; done";
    stage.sh(standby, "touch hold");
    stage.sql(standby, &format!("ALTER SYSTEM SET recovery_end_command = '{hold}'; SELECT pg_reload_conf()"));
    stage.tasuki(&format!("group move db --to {} --no-wait", SERVERS[standby]));
    let held = stage.directory(standby).join("held");
    until("the end of its recovery", || held.exists());
    cut_off.iter().for_each(|server| stage.lab().black_hole(*server, &Network::ALL).unwrap());
    fs::remove_file(held).unwrap();
}

#[test]
fn a_promotion_rides_through_a_loss_of_quorum_and_does_not_prevent_a_takeover() {
    let Some(stage) = Stage::start("") else { return };
    let [chosen, lost] = Stage::others(stage.primary());
    promote_during_outage(&stage, chosen, &ALL);
    // A call of the registry fails within 5 s.
    thread::sleep(DETECT * 2);
    for server in [chosen].into_iter().chain(Stage::others(chosen)) {
        stage.lab().heal(server, &Network::ALL).unwrap();
    }
    let (primary, history) = (stage.primary(), stage.tasuki("history --limit 500"));
    assert!(primary == chosen && !history.contains("did not start"), "{history}");
    stage.check_rows();

    promote_during_outage(&stage, lost, &[lost]);
    let is_primary = |server: &usize| !stage.directory(*server).join("data/standby.signal").exists();
    let successor =
        await_some("a takeover", || Ok(Stage::others(lost).into_iter().find(is_primary))).unwrap();
    stage.lab().heal(lost, &Network::ALL).unwrap();
    stage.await_status(lost, "synchronous standby of");
    assert_eq!(stage.primary(), successor);
    stage.check_rows();
}

#[test]
fn settings_are_reloaded_and_limits_rise_and_fall_in_a_rolling_restart() {
    let settings = |connections, memory| {
        let hostile =
            "default_transaction_isolation = \"serializable\", statement_timeout = 1, search_path = \"none\"";
        format!(
            "parameters = {{ max_connections = {connections}, work_mem = \"{memory}\", \"auto.x\" = \"it's\", {hostile} }}"
        )
    };
    let Some(stage) = Stage::start(&settings(40, "1MB")) else { return };
    let everywhere = |sql: &str| ALL.map(|server| stage.sql(server, sql));
    let started = everywhere("SELECT pg_postmaster_start_time()");
    assert!(stage.try_configure("parameters = { work_mem = \"much\" }").unwrap_err().contains("work_mem"));
    assert!(stage.try_configure("parameters = { fsync = false }").unwrap_err().contains("Tasuki sets it"));
    stage.configure(&settings(60, "2MB"));
    ALL.iter().for_each(|server| stage.await_status(*server, "pending restart: max_connections"));
    assert_eq!(
        (everywhere("SHOW work_mem"), everywhere("SHOW auto.x")),
        (["2MB"; 3].map(String::from), ["it's"; 3].map(String::from))
    );
    assert_eq!(everywhere("SELECT pg_postmaster_start_time()"), started);
    stage.tasuki("postgresql restart pg");
    assert_eq!(everywhere("SHOW max_connections"), ["60"; 3]);
    stage.configure(&settings(30, "2MB"));
    until("the new file", || {
        ALL.iter().all(|server| stage.sh(*server, "cat data/tasuki.conf").contains("'30'"))
    });
    stage.tasuki("postgresql restart pg");
    let primary = stage.primary();
    assert_eq!(stage.sql(primary, "SHOW max_connections"), "30");

    // By hand, and on one server only.
    let [raised, other] = Stage::others(primary);
    stage.sql(raised, "ALTER SYSTEM SET max_connections = 90");
    stage.sql(other, "ALTER SYSTEM SET synchronous_commit = local");
    stage.sql(other, "ALTER SYSTEM SET recovery_target_time = '2020-01-01'");
    stage.tasuki(&format!("resource restart pg --on {}", SERVERS[raised]));
    stage.switch_over(raised);
    stage.write();
    stage.switch_over(other);
    assert_eq!(stage.sql(other, "SHOW synchronous_commit"), "on");
    stage.check_rows();
}

#[test]
fn resetting_settings_and_changing_the_password_disturb_nothing() {
    let Some(stage) = Stage::start("") else { return };
    let primary = stage.primary();
    let [standby, _] = Stage::others(primary);
    for (keys, expected) in [("parameters = { work_mem = \"77MB\" }", "77MB"), ("", "4MB")] {
        stage.configure(keys);
        until(expected, || stage.sql(standby, "SHOW work_mem") == expected);
    }
    let reset = "ALTER SYSTEM RESET ALL; SELECT setting FROM pg_file_settings WHERE name = 'synchronous_standby_names' AND applied";
    assert_ne!(stage.sql(primary, reset), "", "commits would wait for no standby");
    stage.sql(primary, "SELECT pg_reload_conf()");
    stage.sql(primary, "ALTER ROLE tasuki_replication PASSWORD 'a:new\\one'");
    stage.tasuki(&format!("resource restart pg --on {}", SERVERS[standby]));
    until("a warning", || stage.check() == 1);
    assert!(!stage.succeeds("postgresql restart pg"));
    fs::write(stage.directory(0).with_file_name("password"), "a:new\\one").unwrap();
    stage.switch_over(standby);
    stage.check_rows();

    stage.sh(standby, "echo 'host all all all md5 no=option' >>data/pg_hba.conf; pg_ctl -D data reload");
    stage.await_status(standby, "pg_hba.conf would prevent a start");
}

#[test]
fn a_primary_that_cannot_commit_is_critical_and_a_cable_does_not_stop_it() {
    let Some(stage) = Stage::start("read_port = 8009\nparameters = { max_connections = 10 }") else { return };
    let primary = stage.primary();
    let [first, second] = Stage::others(primary);
    until("the read ports", || {
        ALL.map(|it| stage.http(it, 8009)) == ALL.map(|it| if it == primary { 503 } else { 200 })
    });
    stage.lab().cut(primary, &[Network::Interconnect]).unwrap();
    stage.await_status(first, &format!(" at {}", Network::Public.address(primary)));
    stage.write();
    stage.lab().heal(primary, &[Network::Interconnect]).unwrap();
    assert_eq!(stage.primary(), primary);

    for server in [first, second] {
        stage.tasuki(&format!("resource stop pg --on {} --force", SERVERS[server]));
    }
    stage.await_status(primary, "commits wait for a standby");
    until("a closed health port", || stage.http(primary, 8008) == 503 && stage.check() == 2);
    // The clients' waiting sessions use up the connections.
    stage.sh(primary, "for n in $(seq 12); do timeout 0.3 psql -c \"INSERT INTO public.t VALUES (-$n)\" postgres || true; done");
    stage.tasuki("resource start pg");
    until("an open health port", || stage.http(primary, 8008) == 200);
    stage.database.cluster().await_check(primary).unwrap();
    stage.check_rows();
}

/// `ALTER SYSTEM` fails, as it does on a full disk.
#[test]
fn a_primary_that_cannot_release_a_lost_standby_is_critical() {
    let Some(stage) = Stage::start("") else { return };
    let primary = stage.primary();
    let alerts = || -> Vec<Value> {
        serde_json::from_str(&stage.tasuki("--json alert list --text TSK-1968")).unwrap()
    };
    // Commits also wait for the first base backup, which raises the same alert on a slow host.
    let is_resolved = |alerts: &Vec<Value>| alerts.last().is_none_or(|alert| alert["over"] == true);
    let earlier = await_some("resolved alerts", || Ok(Some(alerts()).filter(is_resolved))).unwrap().len();

    stage.sh(primary, "mkdir data/postgresql.auto.conf.tmp");
    stage.tasuki(&format!("resource stop pg --on {} --force", SERVERS[Stage::others(primary)[0]]));
    until("a closed health port", || stage.http(primary, 8008) == 503 && stage.check() == 2);
    // This replaces the supervisor.
    stage.configure("max_delay = \"1s\"");
    thread::sleep(DETECT * 2);
    let new = alerts().split_off(earlier);
    assert!(!new.is_empty() && new.iter().all(|alert| alert["over"] != true), "{new:#?}");
    stage.sh(primary, "rmdir data/postgresql.auto.conf.tmp");
    until("an open health port", || stage.http(primary, 8008) == 200);
    until("the resolved alert", || is_resolved(&alerts()));
    stage.tasuki("resource start pg");
    assert_eq!(stage.primary(), primary);
    stage.check_rows();
}

#[test]
fn a_primary_whose_disk_hangs_fails_over_while_its_processes_cannot_end() {
    let Some(stage) = Stage::form() else { return };
    let mounts = ALL.map(|server| stage.own_file_system(server));
    stage.begin("disk_timeout = \"6s\"");
    let old = stage.primary();
    let frozen = mounts[old].freeze();
    until("another primary", || Stage::others(old).iter().any(|server| stage.http(*server, 8008) == 200));
    drop(frozen);
    stage.check_rows();
}

#[test]
fn a_report_on_a_standby_is_ended_and_a_silent_recovery_is_promoted() {
    let keys = "max_lag = \"1 MiB\"\nparameters = { max_standby_streaming_delay = -1 }";
    let Some(mut stage) = Stage::start(keys) else { return };
    let primary = stage.primary();
    stage.sql(primary, "CREATE TABLE public.locked ()");
    for server in Stage::others(primary) {
        until("the table", || stage.sql(server, "SELECT to_regclass('public.locked') IS NOT NULL") == "t");
        stage.in_background(server, "BEGIN; TABLE public.locked; SELECT pg_sleep(600)");
    }
    stage.sql(primary, "DROP TABLE public.locked");
    // Both standbys now lag by more than `max_lag`, and one of them must stay promotable.
    stage.sql(primary, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 3000000))");
    let is_recorded = |server: &usize| stage.record().contains(&format!("standbys={} ", SERVERS[*server]));
    until("one synchronous standby", || Stage::others(primary).iter().any(is_recorded));
    stage.write();
    stage.power_off(primary);
    let next = stage.await_commit();
    stage.power_on(primary);
    assert_eq!(stage.primary(), next);

    // With so many subtransactions open, no standby accepts connections after a crash.
    let savepoints = "SAVEPOINT s; INSERT INTO public.open VALUES (1); ".repeat(70);
    stage.sql(next, "CREATE TABLE public.open (n int)");
    stage.in_background(next, &format!("BEGIN; {savepoints} SELECT pg_sleep(600)"));
    stage.sql(next, "CHECKPOINT");
    stage.write();
    for server in Stage::others(next) {
        stage.await_replay(server);
        stage.sql(server, "CHECKPOINT");
    }
    ALL.into_iter().for_each(|server| stage.power_off(server));
    ALL.into_iter().for_each(|server| stage.power_on(server));
    stage.write();
    stage.check_rows();
}

#[test]
fn a_report_on_every_standby_does_not_hold_up_a_role_that_waits_for_the_replay() {
    let keys = "max_lag = \"1 MiB\"\nparameters = { max_standby_streaming_delay = -1 }";
    let Some(stage) = Stage::start(keys) else { return };
    stage.tasuki("resource modify pg --attr require_standby=false");
    let primary = stage.primary();
    stage.sql(primary, "CREATE ROLE reader; ALTER ROLE reader SET synchronous_commit = remote_apply; CREATE TABLE public.locked ()");
    for server in Stage::others(primary) {
        until("the table", || stage.sql(server, "SELECT to_regclass('public.locked') IS NOT NULL") == "t");
        stage.in_background(server, "BEGIN; TABLE public.locked; SELECT pg_sleep(600)");
    }
    stage.sql(primary, "DROP TABLE public.locked");
    stage.sql(primary, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 3000000))");
    until("no synchronous standby", || stage.sql(primary, "SHOW synchronous_standby_names").is_empty());
}

#[test]
fn a_paused_standby_that_has_lost_its_stream_connects_again_without_a_restart() {
    let Some(stage) = Stage::start("") else { return };
    let primary = stage.primary();
    let [standby, _] = Stage::others(primary);
    stage.write();
    let started = stage.sql(standby, "SELECT pg_postmaster_start_time()");
    stage.sql(standby, "SELECT pg_wal_replay_pause()");
    stage.write();
    until("the pause", || stage.sql(standby, "SELECT pg_get_wal_replay_pause_state()") == "paused");
    let sender = format!("pg_stat_replication WHERE application_name LIKE '{}@%'", SERVERS[standby]);
    assert_eq!(stage.sql(primary, &format!("SELECT pg_terminate_backend(pid) FROM {sender}")), "t");
    stage.write();
    stage.await_replay(standby);
    assert_eq!(stage.sql(standby, "SELECT pg_postmaster_start_time()"), started);
    stage.check_rows();
}

#[test]
fn slots_follow_the_primary_and_only_the_chosen_standbys_are_synchronous() {
    let Some(mut stage) = Stage::start("slots = \"archiver\"") else { return };
    let old = stage.primary();
    let [new, far] = Stage::others(old);
    let slots =
        |server| stage.sql(server, "SELECT slot_name, restart_lsn FROM pg_replication_slots ORDER BY 1");
    until("the declared slot", || slots(old).starts_with("archiver|"));
    stage.write();
    stage.sql(old, "SELECT pg_replication_slot_advance('archiver', pg_current_wal_lsn())");
    let declared = slots(old);
    until("the advanced slots", || slots(new) == declared && slots(far) == declared);
    stage.sql(old, "SELECT pg_create_physical_replication_slot('by_hand', true)");
    stage.switch_over(new);
    let again = stage.tasuki(&format!("--json --idempotent group move db --to {}", SERVERS[new]));
    assert!(again.contains("\"changed\": false"), "{again}");
    until("the dropped slot", || slots(old) == declared);
    assert_eq!(slots(new), declared);

    stage.configure(&format!("synchronous_standbys = 1\nasynchronous = [\"{}\"]", SERVERS[far]));
    stage.await_status(far, "asynchronous standby of");
    until("no slots", || ALL.map(slots) == [""; 3]);
    assert!(!stage.succeeds(&format!("group move db --to {}", SERVERS[far])));
    assert!(stage.record().contains(&format!("standbys={} ", SERVERS[old])));

    ALL.into_iter().for_each(|server| stage.power_off(server));
    for (server, outcome, group) in
        [(old, "is promoted if its WAL", "starts here"), (far, "--accept-loss", "pg has no")]
    {
        let plan = stage.plan_recovery(server);
        assert!(
            plan.contains(outcome) && plan.lines().any(|it| it.starts_with("db ") && it.contains(group)),
            "{plan}"
        );
    }
}

#[test]
fn a_logical_slot_follows_the_primary_from_version_17_on() {
    let Some(stage) = Stage::form() else { return };
    let keys = "logical_slots = \"cdc:postgres:test_decoding\"";
    if stage.sh(0, "postgres -C server_version_num -D / --config_file=/dev/null").as_str() < "17" {
        assert!(stage.try_configure(keys).unwrap_err().contains("needs PostgreSQL 17"));
        return println!("skipped in part, because PostgreSQL is older than version 17");
    }
    stage.begin(keys);
    let has_slot = |server| {
        stage.sql(
            server,
            "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'cdc' AND NOT temporary",
        ) == "1"
    };
    let consume =
        |server| stage.sql(server, "SELECT data FROM pg_logical_slot_get_changes('cdc', NULL, NULL)");
    let first = stage.primary();
    until("the slot", || has_slot(first));
    for (row, old, new) in [(-1, first, (first + 1) % 3), (-2, (first + 1) % 3, first)] {
        let is_synced = "SELECT bool_and(synced) FROM pg_replication_slots WHERE slot_name = 'cdc'";
        until("its copy", || {
            stage.sql(old, "SELECT pg_log_standby_snapshot()");
            consume(old);
            has_slot(new) && stage.sql(new, is_synced) == "t"
        });
        stage.sql(old, &format!("INSERT INTO public.t VALUES ({row})"));
        // The standby reports its copy in its next round.
        until("the move", || stage.succeeds(&format!("group move db --to {}", SERVERS[new])));
        assert_eq!(stage.primary(), new);
        assert!(consume(new).contains(&format!("n[integer]:{row}")));
    }
}
