//! Replicas whose files a failure has left incomplete.

use std::{fs::File, os::unix::fs::FileExt as _};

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

#[test]
fn a_rewind_keeps_the_logs_and_the_files_of_the_operator() {
    let Some(mut stage) = Stage::start("") else { return };
    let old = stage.primary();
    stage.sh(old, "cd data && mkdir log conf.d && echo own | tee log/crash conf.d/a.conf server.key");
    // The standbys never get this row.
    let senders = stage.sql(old, "SELECT string_agg(pid::text, ' ') FROM pg_stat_replication");
    stage.sh(old, &format!("kill -STOP {senders}"));
    stage.sql(old, "SET synchronous_commit = local; INSERT INTO public.t VALUES (0)");
    stage.power_off(old);
    stage.write();
    stage.power_on(old);
    stage.check_rows();
    assert_eq!(stage.sh(old, "cd kept/*-rewound && cat log/crash conf.d/a.conf server.key"), "own\nown\nown");
}
