//! `tasuki check` warns of faults that a running database hides until its next start or failover.

use std::{fs, thread};

use tasuki_tests::hosts::{SERVERS, await_some};

use super::stage::{Stage, until};

/// The warnings after a new rehearsal on every server.
fn warnings(stage: &Stage) -> Vec<String> {
    let printed = String::from_utf8(stage.run("check --now").stdout).unwrap();
    assert!(["OK", "WARNING", "CRITICAL"].iter().any(|verdict| printed.contains(verdict)), "{printed}");
    printed.lines().filter(|line| line.contains("TSK-1990")).map(str::to_owned).collect()
}

#[track_caller]
fn assert_ready(stage: &Stage) {
    assert_eq!(warnings(stage), [""; 0]);
}

fn await_warning(stage: &Stage, text: &str) -> String {
    await_some(text, || Ok(warnings(stage).into_iter().find(|line| line.contains(text)))).unwrap()
}

fn await_repair(stage: &Stage) {
    until("the end of the warnings", || warnings(stage).is_empty());
}

#[test]
fn each_hidden_fault_is_reported_until_it_is_repaired() {
    let Some(stage) = Stage::start("") else { return };
    let primary = stage.primary();
    let [standby, other] = Stage::others(primary);
    assert_ready(&stage);

    let spoil = |file: &str, line: &str, expected: &str| {
        stage.sh(standby, &format!("cp data/{file} saved; echo \"{line}\" >>data/{file}"));
        let warning = await_warning(&stage, expected);
        assert!(warning.contains(SERVERS[standby]) && !warning.contains("hunter2"), "{warning}");
        stage.sh(standby, &format!("mv saved data/{file}"));
        await_repair(&stage);
    };
    spoil("postgresql.conf", "include_if_exists 'absent'\nwork_men = 1", "parameter \"work_men\"");
    spoil("postgresql.auto.conf", "ssl_passphrase_command = echo hunter2", "syntax error");
    spoil("pg_hba.conf", "host all all all ldap hunter2", "pg_hba.conf is invalid");

    // A switchover restarts the former primary.
    stage.sh(primary, "cp data/postgresql.conf saved; echo 'work_men = 1' >>data/postgresql.conf");
    await_warning(&stage, "work_men");
    let refusal = String::from_utf8(stage.run("group move db").stderr).unwrap();
    assert!(refusal.contains("TSK-1662") && refusal.contains("work_men"), "{refusal}");
    stage.sh(primary, "mv saved data/postgresql.conf");
    await_repair(&stage);

    let function = "EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean)";
    for (sabotage, expected, repair) in [
        (
            "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC, tasuki_replication",
            "GRANT CONNECT",
            "GRANT CONNECT ON DATABASE postgres TO tasuki_replication",
        ),
        (
            &format!("REVOKE {function} FROM tasuki_replication"),
            "pg_ls_dir",
            &format!("GRANT {function} TO tasuki_replication"),
        ),
        (
            "ALTER ROLE tasuki_replication NOREPLICATION",
            "tasuki_replication REPLICATION",
            "ALTER ROLE tasuki_replication REPLICATION",
        ),
    ] {
        stage.sql(primary, sabotage);
        await_warning(&stage, expected);
        stage.sql(primary, repair);
        await_repair(&stage);
    }

    fs::write(stage.directory(0).with_file_name("password"), "hunter2").unwrap();
    assert!(!await_warning(&stage, "password authentication failed").contains("hunter2"));
    stage.sql(primary, "ALTER ROLE tasuki_replication PASSWORD 'hunter2'");
    await_repair(&stage);

    stage.configure("sslmode = \"require\"");
    await_warning(&stage, "does not support SSL");
    stage.configure("");
    await_repair(&stage);

    let instance = |verb: &str| stage.tasuki(&format!("resource {verb} pg --on {}", SERVERS[standby]));
    instance("stop");
    assert_ready(&stage);
    spoil("pg_hba.conf", "host all all 10.0.0.1 md5", "pg_hba.conf is invalid");
    stage.sh(standby, "echo \"listen_addresses = ''\" >>data/postgresql.auto.conf");
    instance("start");
    assert!(await_warning(&stage, "listen_addresses").contains(SERVERS[standby]));
    instance("stop");
    stage.sh(standby, "sed -i /^listen_addresses/d data/postgresql.auto.conf");
    instance("start");
    await_repair(&stage);

    stage.primary();
    let (cluster, line) = (stage.database.cluster(), ["group", "move", "db", "--to", SERVERS[other]]);
    thread::scope(|scope| {
        let moving = scope.spawn(|| until("the move", || cluster.tasuki(0, &line).unwrap().status.success()));
        while !moving.is_finished() {
            assert_ready(&stage);
        }
    });
    assert_ready(&stage);
    assert_eq!(stage.primary(), other);

    let mut stage = stage;
    stage.power_off(standby);
    stage.write();
    assert_ready(&stage);
}

#[test]
fn a_logical_slot_without_a_copy_is_reported_after_a_grace_period() {
    let Some(stage) = Stage::form() else { return };
    if stage.sh(0, "postgres -C server_version_num -D / --config_file=/dev/null").as_str() < "17" {
        return println!("skipped, because PostgreSQL is older than version 17");
    }
    // The second slot has no database yet.
    stage.begin("logical_slots = \"cdc:postgres:test_decoding later:shop:test_decoding\"");
    let primary = stage.primary();
    let has_slot =
        || stage.sql(primary, "SELECT count(*) FROM pg_replication_slots WHERE plugin <> ''") == "1";
    until("the slot", has_slot);
    // PostgreSQL does not copy a slot that lacks `failover`.
    let drop_slot = "SELECT pg_drop_replication_slot('cdc')";
    stage.sql(primary, &format!("{drop_slot}, pg_create_logical_replication_slot('cdc', 'test_decoding')"));
    assert_ready(&stage);
    await_warning(&stage, "the logical slot cdc has no usable copy");
    assert!(!warnings(&stage).concat().contains("later"));

    stage.sql(primary, drop_slot);
    until("its loss", || stage.succeeds("postgresql forget-slot pg --slot cdc --accept-loss"));
    until("the new slot", has_slot);
    until("its copies", || {
        stage.sql(
            primary,
            "SELECT pg_log_standby_snapshot(); SELECT pg_logical_slot_get_changes('cdc', NULL, NULL)",
        );
        warnings(&stage).is_empty()
    });
}
