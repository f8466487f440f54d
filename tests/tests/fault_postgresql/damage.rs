//! Replicas whose files a failure has left incomplete.

use std::{
    fs::{DirBuilder, File},
    os::unix::fs::{DirBuilderExt as _, FileExt as _},
};

use tasuki_tests::hosts::SERVERS;

use super::stage::Stage;

const PAGE_BYTES: usize = 8192;
const SEGMENT_BYTES: usize = 16 << 20;

/// Leaves only the first page of a WAL segment.
fn tear(stage: &Stage, server: usize, segment: &str) {
    let path = stage.directory(server).join("data/pg_wal").join(segment);
    let file = File::options().write(true).open(path).unwrap();
    file.write_all_at(&vec![0; SEGMENT_BYTES - PAGE_BYTES], PAGE_BYTES as u64).unwrap();
}

/// A standby fetches the segment of a timeline switch again from its start, under the new timeline's name.
#[test]
fn r54_a_standby_that_was_interrupted_at_a_timeline_switch_keeps_its_commits() {
    let Some(stage) = Stage::start("") else { return };
    let old = stage.primary();
    let [new, torn] = Stage::others(old);
    stage.sql(old, "SELECT pg_switch_wal(); INSERT INTO public.t SELECT 0 FROM generate_series(1, 1000)");
    stage.check_rows();
    stage.tasuki("group stop db");
    stage.tasuki(&format!("resource stop pg --on {}", SERVERS[torn]));
    stage.tasuki(&format!("group start db --on {}", SERVERS[new]));
    let segment = stage.sql(new, "SELECT pg_walfile_name(pg_current_wal_lsn())");
    let wal = stage.directory(new).join("data/pg_wal").display().to_string();
    stage.sh(torn, &format!("cp {wal}/00000003.history {wal}/{segment} data/pg_wal"));
    stage.stop();
    // The second is the opposite error: a complete segment must not be overwritten from an incomplete parent.
    for segment in [segment.clone(), format!("00000002{}", &segment[8..])] {
        tear(&stage, torn, &segment);
        stage.tasuki(&format!("resource start pg --on {}", SERVERS[torn]));
        stage.await_replay(torn);
        stage.tasuki("resource stop pg");
    }
    stage.tasuki("resource start pg");
    stage.tasuki("group start db");
    stage.check_rows();
    assert!(!stage.directory(torn).join("kept").exists());
}

#[test]
fn a_standby_that_cannot_start_is_rebuilt_only_on_request() {
    let Some(stage) = Stage::start("") else { return };
    let [broken, _] = Stage::others(stage.primary());
    stage.tasuki(&format!("resource stop pg --on {}", SERVERS[broken]));
    stage.sh(broken, "rm -r data/pg_tblspc data/pg_twophase");
    stage.tasuki("resource start pg --no-wait");
    stage.await_status(broken, "TSK-1966");
    assert!(!stage.directory(broken).join("kept").exists());
    stage.tasuki(&format!("postgresql rebuild pg --server {}", SERVERS[broken]));
    stage.tasuki(&format!("group reset pg#{}", broken + 1));
    stage.check_rows();
    stage.sh(broken, "ls kept/*-data/PG_VERSION");
}

/// The primary fails with a row that the standbys never get, and rejoins.
fn diverge(stage: &mut Stage, primary: usize) {
    let stop =
        r#"kill -STOP $(psql -XAtc "SELECT pid FROM pg_stat_replication WHERE state <> 'startup'" postgres)"#;
    let insert = "SET synchronous_commit = local; INSERT INTO public.t VALUES (0)";
    stage.sh(primary, &format!("{stop}; psql -Xc '{insert}' postgres"));
    stage.power_off(primary);
    stage.write();
    stage.power_on(primary);
    stage.check_rows();
}

#[test]
fn a_rewind_keeps_the_files_of_the_operator_or_gives_way_to_a_base_backup() {
    // The standbys must stay in the record while their senders are stopped.
    let Some(mut stage) = Stage::start("max_delay = \"15s\"") else { return };
    let (first, files) = (stage.primary(), "log/crash pg_backup/dump server.key");
    stage.sh(first, &format!("cd data && mkdir log pg_backup && echo own | tee {files}"));
    diverge(&mut stage, first);
    assert_eq!(stage.sh(first, &format!("cd kept/*-rewound && cat {files}")), "own\nown\nown");

    let second = stage.primary();
    DirBuilder::new().mode(0o700).create(stage.directory(second).join("data/unreadable")).unwrap();
    diverge(&mut stage, second);
    assert_eq!(stage.sh(second, "ls -d kept/*-data/unreadable >/dev/null && ls kept | wc -l"), "1");
}

#[test]
fn r54_a_standby_keeps_its_data_if_the_primary_is_lost_during_its_rebuild() {
    let Some(mut stage) = Stage::form() else { return };
    let shared = stage.shared_directory("restore").display().to_string();
    // Without the backup it fails, and the first standbys take a base backup.
    let restore = format!("cp -a {shared}/backup/. $PGDATA && until test -e {shared}/go; do sleep 0.1; done");
    stage.begin(&format!("create_standby = \"{restore}\""));
    let primary = stage.primary();
    let [rebuilt, other] = Stage::others(primary);
    stage.sh(primary, &format!("pg_basebackup -c fast -D {shared}/backup"));
    stage.tasuki(&format!("resource stop pg --on {}", SERVERS[other]));
    stage.tasuki(&format!("postgresql rebuild pg --server {}", SERVERS[rebuilt]));
    stage.await_status(rebuilt, "running create_standby");
    stage.write();
    stage.power_off(primary);
    stage.sh(rebuilt, &format!("touch {shared}/go"));
    stage.await_status(rebuilt, "promoted;");
    stage.check_rows_on(rebuilt);
}
