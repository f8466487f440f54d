//! The agent stops no PostgreSQL that an operator has taken out of the cluster's hands.

use std::time::{Duration, Instant};

use tasuki_tests::hosts::SERVERS;

use super::{
    ALL,
    stage::{Stage, until},
};

const STARTED: &str = "SELECT pg_postmaster_start_time()";

#[test]
fn a_primary_whose_disk_hangs_is_killed_only_when_it_can_fail_over() {
    const DISK_TIMEOUT: Duration = Duration::from_secs(6);
    let Some(stage) = Stage::form() else { return };
    let mounts = ALL.map(|server| stage.own_file_system(server));
    stage.begin(&format!("disk_timeout = \"{}s\"", DISK_TIMEOUT.as_secs()));
    let old = stage.primary();
    stage.tasuki("group maintenance db");
    let frozen = mounts[old].freeze();
    until("a closed health port", || stage.http(old, 8008) == 503);
    let closed = Instant::now();
    until("the end of the timeout", || {
        assert!(stage.tasuki("status").contains("commits wait for the disk"));
        closed.elapsed() > DISK_TIMEOUT
    });
    assert!(stage.has_postmaster(old), "it was killed in maintenance");

    stage.tasuki("group maintenance db --end");
    until("another primary", || Stage::others(old).iter().any(|server| stage.http(*server, 8008) == 200));
    drop(frozen);
    stage.check_rows();
}

#[test]
fn work_by_hand_on_a_suspended_cluster_is_left_alone() {
    let Some(stage) = Stage::start("") else { return };
    let primary = stage.primary();
    let [emptied, _] = Stage::others(primary);
    stage.tasuki("cluster suspend");
    stage.sh(primary, "pg_ctl -w -D data -l log/by-hand.log restart");
    let started = stage.sql(primary, STARTED);
    stage.write();

    // The restored backup of another database looks like this.
    stage.sh(emptied, "rm data/tasuki.origin");
    stage.sql(emptied, "ALTER SYSTEM SET primary_conninfo = ''; SELECT pg_reload_conf()");
    until("the deferred copy", || {
        stage.sh(emptied, "cat log/agent.log").contains("when its maintenance has ended")
    });
    assert!(!stage.directory(emptied).join("kept").exists());

    stage.tasuki("cluster resume");
    until("the new copy", || stage.directory(emptied).join("kept").exists());
    stage.check_rows();
    assert_eq!((stage.primary(), stage.sql(primary, STARTED)), (primary, started));
    let cgroup = stage.sh(primary, "cat /proc/$(head -n 1 data/postmaster.pid)/cgroup");
    assert!(cgroup.contains("pg"), "the guard could not freeze it on {}: {cgroup}", SERVERS[primary]);

    // Without these files it looks like a foreign database, which a demotion would leave running.
    stage.tasuki(&format!("group maintenance pg#{}", primary + 1));
    stage.sh(primary, "rm data/tasuki.*");
    stage.tasuki("group stop db");
    assert!(stage.directory(primary).join("data/standby.signal").exists());
}
