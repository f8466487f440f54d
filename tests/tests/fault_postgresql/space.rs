//! The WAL that is kept for an absent standby, and the room for a new copy.

use tasuki_tests::hosts::SERVERS;

use super::stage::{Stage, until};

const LITTLE_WAL: &str =
    "parameters = { wal_keep_size = \"16MB\", max_wal_size = \"32MB\", min_wal_size = \"32MB\" }";

/// Writes more WAL than the configured `wal_keep_size` covers, and lets every server in `servers` remove what it may.
fn write_wal(stage: &Stage, primary: usize, servers: &[usize]) {
    for _ in 0..5 {
        stage.write();
        stage.sql(primary, "SELECT pg_switch_wal(); CHECKPOINT");
    }
    for &server in servers {
        stage.await_replay(server);
        stage.sql(server, "CHECKPOINT");
    }
}

#[test]
fn an_absent_standby_needs_no_copy_even_after_a_switchover() {
    let Some(stage) = Stage::start("") else { return };
    stage.configure(LITTLE_WAL);
    let old = stage.primary();
    let [new, absent] = Stage::others(old);
    let keeps = |server| stage.sql(server, "SHOW wal_keep_size") != "16MB";
    until("the configured value", || ![old, new, absent].into_iter().any(keeps));
    stage.tasuki(&format!("resource stop pg --on {}", SERVERS[absent]));
    until("more WAL on both", || keeps(old) && keeps(new));
    write_wal(&stage, old, &[old, new]);
    stage.tasuki(&format!("group move db --to {}", SERVERS[new]));
    write_wal(&stage, new, &[new]);
    stage.tasuki("resource start pg");
    stage.check_rows();
    assert!(!stage.directory(absent).join("kept").exists());
    until("the configured value", || ![old, new, absent].into_iter().any(keeps));
}

#[test]
fn an_absent_standbys_wal_gives_way_to_a_filling_disk_and_to_the_operators_setting() {
    let Some(stage) = Stage::form() else { return };
    let (small, absent) = (0, 2);
    let _file_system = stage.own_file_system(small);
    stage.begin("");
    stage.configure(LITTLE_WAL);
    if stage.primary() == absent {
        stage.switch_over(small);
    }
    stage.tasuki(&format!("resource stop pg --on {}", SERVERS[absent]));
    let kept = || {
        stage
            .sql(small, "SELECT setting FROM pg_settings WHERE name = 'wal_keep_size'")
            .parse::<u32>()
            .unwrap()
    };
    until("more WAL", || (60..200).contains(&kept()));
    stage.sh(small, "echo work_mme = 1 >>data/postgresql.conf; fallocate -l 110M filler");
    until("less WAL", || kept() < 60);
    stage.configure(&LITTLE_WAL.replace("16MB", "70MB"));
    until("the operator's value", || kept() == 70);
}

#[test]
fn r54_a_copy_that_does_not_fit_waits_until_the_old_data_is_discarded() {
    let Some(stage) = Stage::form() else { return };
    let small = 2;
    let _file_system = stage.own_file_system(small);
    stage.begin("");
    stage.configure(LITTLE_WAL);
    if stage.primary() == small {
        stage.switch_over(0);
    }
    let (primary, name) = (stage.primary(), SERVERS[small]);
    let rebuild = format!("postgresql rebuild pg --server {name}");
    let table = |kind: &str, name: &str| {
        format!(
            "CREATE {kind} TABLE {name} WITH (fillfactor = 10) AS SELECT repeat('x', 500) FROM generate_series(1, 6000)"
        )
    };
    stage.sql(primary, &table("", "big"));
    stage.check_rows();
    stage.sql(small, "CHECKPOINT");
    // The database has about 70 MB.
    let fill = "rm -f filler; fallocate -l $(($(df --output=avail -m . | tail -1) - 55))M filler";
    stage.sh(small, &format!("echo mine >data/notes; {fill}"));
    stage.tasuki(&rebuild);
    stage.await_status(small, "TSK-1974");
    assert!(!stage.sh(small, "tail -n 2 log/agent.log").contains("copying the database"));
    stage.write();
    stage.await_replay(small);

    stage.fails(&format!("postgresql rebuild pg --server {} --discard", SERVERS[primary]), "is the primary");
    stage.tasuki(&format!("{rebuild} --discard"));
    stage.check_rows();
    assert_eq!(stage.sh(small, "cat kept/*/notes; test ! -e kept/*/base"), "mine");

    // A copy leaves out unlogged tables, so they need no room.
    stage.sql(
        primary,
        &format!("DROP TABLE big; {}; {}; CHECKPOINT", table("UNLOGGED", "a"), table("UNLOGGED", "b")),
    );
    stage.check_rows();
    stage.sh(small, &format!("rm -r kept; {}", fill.replace("55", "90")));
    stage.tasuki(&rebuild);
    until("the new copy", || stage.sh(small, "ls").contains("kept"));
    stage.check_rows();
}
