//! What a load balancer sees on the health port and on `read_port`.

use std::thread;

use tasuki_core::postgresql::wal::Lsn;
use tasuki_tests::hosts::SERVERS;

use super::{
    ALL,
    stage::{DETECT, Stage, until},
};

#[test]
fn a_full_connection_pool_is_critical_but_leaves_the_health_port_open() {
    let Some(stage) = Stage::start("parameters = { max_connections = 12 }") else { return };
    let primary = stage.primary();
    // Superusers, such as these sessions, may also use the three reserved connections.
    let free = "SELECT 9 - count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";
    let free = stage.sql(primary, free);
    stage.sh(primary, &format!("for n in $(seq {free}); do psql -c 'SELECT pg_sleep(600)' postgres </dev/null >/dev/null 2>&1 & done"));
    stage.await_status(primary, "max_connections is used up");
    until("a critical check", || stage.check() == 2);
    // A port that is going to close has done so by then.
    thread::sleep(DETECT);
    assert_eq!(stage.http(primary, 8008), 200);
}

#[test]
fn without_a_primary_only_a_standby_with_the_recorded_commits_serves_reads() {
    let Some(mut stage) = Stage::start("read_port = 8009") else { return };
    let primary = stage.primary();
    let [current, outdated] = Stage::others(primary);
    stage.tasuki(&format!("resource stop pg --on {}", SERVERS[outdated]));
    stage.write_and_record();
    stage.tasuki("group stop db");
    let position = |stage: &Stage, server: usize| {
        let instance = stage.instances().into_iter().find(|it| it["server"] == SERVERS[server])?;
        Some((instance["timeline"].as_u64()?, Lsn::parse(instance["position"].as_str()?)?))
    };
    until("equal positions", || {
        position(&stage, current).is_some_and(|it| Some(it) == position(&stage, primary))
    });
    stage.tasuki(&format!("resource stop pg --on {} --force", SERVERS[primary]));
    stage.power_off(primary);
    stage.tasuki(&format!("resource start pg --on {}", SERVERS[outdated]));
    stage.await_status(outdated, "it may lack commits");
    stage.await_status(current, "waiting for a primary");
    until("a query", || stage.sh(outdated, "pg_isready || true").contains("accepting"));
    // Its agent has had a round with the running server by then.
    thread::sleep(DETECT);
    assert_eq!([current, outdated].map(|server| stage.http(server, 8009)), [200, 503]);
    stage.check_rows_on(current);

    // A DBA who must choose a replica can compare them.
    let position = |server| position(&stage, server);
    until("both positions", || position(current).is_some() && position(outdated).is_some());
    assert!(position(current) > position(outdated) && position(primary).is_none());
}

#[test]
fn the_health_port_answers_patronis_paths_on_every_server() {
    let Some(mut stage) = Stage::start("") else { return };
    if stage.primary() != 0 {
        stage.switch_over(0);
    }
    stage.configure(&format!("asynchronous = [\"{}\"]", SERVERS[2]));
    let answers =
        |stage: &Stage, path| ALL.map(|server| u8::from(stage.http_path(server, 8008, path) == 200));
    until("a primary", || answers(&stage, "/replica") == [1, 0, 0]);
    stage.tasuki("resource modify db-health --attr protocol=patroni --force");
    for (path, expected) in [
        ("/sync", [0, 1, 0]),
        ("/async", [0, 0, 1]),
        ("/primary", [1, 0, 0]),
        ("/replica?lag=16MB", [0, 1, 1]),
        ("/read-only", [1, 1, 1]),
        ("/health", [1, 1, 1]),
    ] {
        until(path, || answers(&stage, path) == expected);
    }
    stage.tasuki("group stop db");
    until("reads without a primary", || answers(&stage, "/replica") == [1, 1, 0]);
    assert_eq!(answers(&stage, "/primary"), [0, 0, 0]);

    stage.power_off(0);
    stage.power_off(2);
    until("a server that cannot know its role", || stage.http_path(1, 8008, "/replica") == 503);
}
