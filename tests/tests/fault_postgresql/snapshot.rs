//! A server returns from a snapshot of its disk.

use std::{
    fs,
    io::Read as _,
    path::Path,
    process::{Child, Command, Stdio},
};

use tasuki_tests::hosts::SERVERS;

use super::stage::{Stage, until};

#[test]
fn r54_a_restored_snapshot_of_the_primary_is_not_promoted_even_as_the_only_replica() {
    let Some(stage) = Stage::start("") else { return };
    let old = stage.primary();
    stage.sh(old, "pg_basebackup -c fast -D snapshot");
    stage.write_and_record();
    stage.stop();
    stage.sh(old, "rm -r data && mv snapshot data");
    stage.tasuki(&format!("resource start pg --on {}", SERVERS[old]));
    stage.await_status(old, "it is outdated");
    stage.tasuki(&format!("group start db --on {} --no-wait", SERVERS[old]));
    let explanation = stage.tasuki("explain db");
    for text in ["every acknowledged commit of pg is on", "resource pg: not promotable: it is outdated"] {
        assert!(explanation.contains(text), "{explanation}");
    }
    stage.tasuki("--idempotent resource start pg");
    stage.tasuki("group stop db");
    stage.tasuki("group start db --no-wait");
    assert_ne!(stage.primary(), old);
    stage.check_rows();
}

/// Stops the database, with a snapshot on `restored` that has the recorded position and lacks a later row.
fn restore_recent_snapshot(stage: &Stage, restored: usize, before_the_row: impl FnOnce()) {
    stage.write_and_record();
    let record = stage.record();
    stage.write();
    stage.await_replay(restored);
    stage.sh(restored, "pg_basebackup -c fast -D snapshot");
    before_the_row();
    stage.write();
    stage.stop();
    stage.sh(restored, "rm -r data && mv snapshot data");
    stage.restore_record(&record);
}

fn start_instances(stage: &Stage, servers: [usize; 2]) {
    for server in servers {
        stage.tasuki(&format!("resource start pg --on {}", SERVERS[server]));
        stage.await_status(server, "has every commit");
    }
}

/// Lets the peer go on only when the promotion waits for it, or has not.
fn promote_without_loss(stage: &Stage, restored: usize, release_peer: impl FnOnce()) {
    let directory = stage.directory(restored);
    let is_promoted = || !directory.join("data/standby.signal").exists();
    let log = || fs::read_to_string(directory.join("log/agent.log")).unwrap_or_default();
    stage.tasuki(&format!("group start db --on {} --no-wait", SERVERS[restored]));
    until("a promotion or its wait", || is_promoted() || log().contains("its promotion waits"));
    release_peer();
    until("a promotion", is_promoted);
    stage.check_rows_on(restored);
    assert!(!log().contains("its promotion goes on"), "{}", log());
    stage.tasuki("--idempotent resource start pg");
    stage.check_rows();
}

/// The former primary stays down, and the other standby answers late.
#[test]
fn r54_a_recent_snapshot_waits_for_a_peer_that_is_still_recovering() {
    let Some(stage) = Stage::start("") else { return };
    let [restored, peer] = Stage::others(stage.primary());
    restore_recent_snapshot(&stage, restored, || ());
    start_instances(&stage, [restored, peer]);
    let signal = |name: &str| drop(stage.sh(peer, &format!("kill -{name} $(head -1 data/postmaster.pid)")));
    signal("STOP");
    promote_without_loss(&stage, restored, || signal("CONT"));
}

/// Other processes wait to open the file until the standard input of this one is closed.
fn take_lease(file: &Path) -> Child {
    let script = "import fcntl, signal, sys; signal.signal(signal.SIGIO, signal.SIG_IGN); file = open(sys.argv[1]); \
                  fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK); print(flush=True); sys.stdin.read()";
    let mut python = Command::new("python3");
    python.args(["-c", script]).arg(file).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut holder = python.spawn().unwrap();
    holder.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    holder
}

/// The other standby accepts connections, and its position does not change, because its replay waits for a file.
#[test]
fn r54_a_recent_snapshot_waits_for_a_peer_whose_replay_stalls() {
    // A prefetch would wait for that file before the standby accepts connections.
    let Some(stage) = Stage::start("parameters = { maintenance_io_concurrency = 0 }") else { return };
    let primary = stage.primary();
    let [restored, peer] = Stage::others(primary);
    stage.sql(primary, "CREATE TABLE public.late (n int)");
    let file = stage.sql(primary, "SELECT pg_relation_filepath('public.late')");
    stage.sql(primary, "CHECKPOINT");
    restore_recent_snapshot(&stage, restored, || {
        stage.await_replay(peer);
        stage.sql(peer, "CHECKPOINT");
        stage.sql(peer, "SELECT pg_wal_replay_pause()");
        // Enough to be consistent before the record that waits.
        stage.sql(primary, "SELECT pg_logical_emit_message(true, 'test', repeat('x', 100000))");
        stage.sql(primary, "INSERT INTO public.late VALUES (1)");
    });
    let mut holder = take_lease(&stage.directory(peer).join("data").join(file));
    start_instances(&stage, [restored, peer]);
    promote_without_loss(&stage, restored, || assert!(holder.wait().unwrap().success()));
}
