//! Logical slots and subscriptions: neither loses changes in silence.

use tasuki_tests::hosts::SERVERS;

use super::{
    ALL,
    stage::{Stage, until},
};

const CRITICAL: i32 = 2;
const CREATE_SLOT: &str = "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')";

fn has_slot(stage: &Stage, server: usize) -> bool {
    stage.sql(server, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'cdc' AND NOT temporary")
        == "1"
}

fn is_recorded(stage: &Stage) -> bool {
    stage.tasuki("registry list notes").contains("pg-slot:cdc")
}

fn verdict(stage: &Stage) -> String {
    String::from_utf8_lossy(&stage.run("check").stdout).into_owned()
}

fn await_loss(stage: &Stage) {
    until("the lost slot", || stage.check() == CRITICAL && verdict(stage).contains("TSK-1972"));
}

#[test]
fn a_consumer_that_does_not_answer_does_not_hold_up_the_primarys_shutdown() {
    let Some(stage) = Stage::start("parameters = { wal_level = \"logical\", wal_sender_timeout = 0 }") else {
        return;
    };
    let primary = stage.primary();
    stage.sql(primary, CREATE_SLOT);
    stage.sh(
        primary,
        "pg_recvlogical -d postgres -S cdc --start -f changes </dev/null >/dev/null 2>&1 & echo $! >consumer",
    );
    until("a consumer", || stage.sql(primary, "SELECT active FROM pg_replication_slots") == "t");
    stage.sh(primary, "kill -STOP $(cat consumer)");
    stage.sql(primary, "INSERT INTO public.t VALUES (-1)");
    stage.tasuki("group restart db");
    let log = stage.sh(primary, "cat log/*");
    assert!(log.contains("fast shutdown") && !log.contains("immediate shutdown"), "{log}");
    assert_eq!(stage.primary(), primary);
    let changes = stage.sql(primary, "SELECT data FROM pg_logical_slot_get_changes('cdc', NULL, NULL)");
    assert!(changes.contains("n[integer]:-1"), "{changes}");
    stage.check_rows();
}

#[test]
fn a_slot_without_a_copy_survives_a_restart_and_only_a_forced_move_loses_it() {
    let Some(stage) = Stage::start("parameters = { wal_level = \"logical\" }") else { return };
    let primary = stage.primary();
    let [standby, _] = Stage::others(primary);
    stage.sql(primary, CREATE_SLOT);
    stage.sql(primary, "INSERT INTO public.t VALUES (-1)");
    until("the slot's record", || is_recorded(&stage));

    let move_away = format!("group move db --to {}", SERVERS[standby]);
    for line in [&move_away, &format!("server standby {}", SERVERS[primary])] {
        let refusal = String::from_utf8_lossy(&stage.run(line).stderr).into_owned();
        assert!(refusal.contains("would lose its logical slot cdc"), "{line}: {refusal}");
    }
    let plan = stage.tasuki(&format!("plan --server-down {}", SERVERS[primary]));
    assert!(plan.contains("would lose its logical slot cdc"), "{plan}");
    let started = || ALL.map(|server| stage.sql(server, "SELECT pg_postmaster_start_time()"));
    let before = started();
    stage.tasuki("postgresql restart pg");
    assert_eq!(stage.primary(), primary);
    assert!(before.iter().zip(started()).all(|(before, after)| *before != after));
    let changes = stage.sql(primary, "SELECT data FROM pg_logical_slot_get_changes('cdc', NULL, NULL)");
    assert!(changes.contains("n[integer]:-1"), "{changes}");
    assert!(!stage.succeeds("postgresql forget-slot pg --slot cdc --accept-loss"), "it is not lost");

    stage.tasuki(&format!("{move_away} --force"));
    await_loss(&stage);
    assert!(stage.tasuki("alert list").contains("has lost its logical slot cdc"));
    // As a consumer may do by itself.
    stage.sql(standby, CREATE_SLOT);
    until("its new record", || {
        stage.tasuki("--json registry list notes").contains(&format!("on={}@", SERVERS[standby]))
    });
    assert!(!stage.succeeds("postgresql forget-slot pg --slot cdc"));
    assert_eq!(stage.check(), CRITICAL);
    stage.tasuki("postgresql forget-slot pg --slot cdc --accept-loss");
    until("the new slot's record", || is_recorded(&stage) && stage.check() == 0);

    // A slot that is dropped on purpose is no loss, and holds nothing back.
    stage.sql(standby, "SELECT pg_drop_replication_slot('cdc')");
    until("the end of its record", || !is_recorded(&stage));
    stage.switch_over(primary);
    until("a healthy cluster", || stage.check() == 0);
    stage.check_rows();
}

#[test]
fn a_declared_slot_is_created_again_only_when_its_loss_is_accepted() {
    let Some(stage) = Stage::form() else { return };
    if stage.sh(0, "postgres -C server_version_num -D / --config_file=/dev/null").as_str() < "17" {
        return println!("skipped, because PostgreSQL is older than version 17");
    }
    stage.begin("logical_slots = \"cdc:postgres:test_decoding\"");
    let primary = stage.primary();
    let [standby, _] = Stage::others(primary);
    until("the slot's record", || is_recorded(&stage));
    // The former primary has no copy for as long as the consumer does not read.
    until("a move", || {
        stage.sql(
            primary,
            "SELECT pg_log_standby_snapshot(); SELECT pg_logical_slot_get_changes('cdc', NULL, NULL)",
        );
        stage.succeeds(&format!("group move db --to {}", SERVERS[standby]))
    });
    assert_eq!(stage.primary(), standby);
    until("the end of the old slot", || !has_slot(&stage, primary));
    let move_back = format!("group move db --to {}", SERVERS[primary]);
    assert!(String::from_utf8_lossy(&stage.run(&move_back).stderr).contains("would lose its logical slot"));

    stage.tasuki(&format!("{move_back} --force"));
    await_loss(&stage);
    stage.write_and_record();
    assert!(!has_slot(&stage, primary));
    stage.tasuki("postgresql forget-slot pg --slot cdc --accept-loss");
    until("the new slot", || has_slot(&stage, primary));
    assert!(!verdict(&stage).contains("TSK-1972"));
}

#[test]
fn a_subscription_that_does_not_wait_for_the_standbys_is_reported() {
    let Some(stage) = Stage::start("") else { return };
    let primary = stage.primary();
    let warns = || verdict(&stage).contains("TSK-1973");
    stage.sql(
        primary,
        "CREATE SUBSCRIPTION feed CONNECTION 'host=/nowhere' PUBLICATION feed WITH (connect = false)",
    );
    stage.sql(primary, "ALTER SUBSCRIPTION feed ENABLE");
    until("the warning", warns);
    stage.sql(primary, "ALTER SUBSCRIPTION feed SET (synchronous_commit = on)");
    until("its end", || !warns());
}
