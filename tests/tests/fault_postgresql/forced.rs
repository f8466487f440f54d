//! Forced promotions lose only the commits that the operator has given up.

use tasuki_tests::hosts::SERVERS;

use super::stage::Stage;

#[test]
fn r54_a_permission_to_promote_ends_when_another_primary_has_served() {
    let Some(stage) = Stage::start("") else { return };
    let primary = stage.primary();
    let [behind, _] = Stage::others(primary);
    let name = SERVERS[behind];
    let instance = |verb: &str| stage.tasuki(&format!("resource {verb} pg --on {name}"));
    let permit = || stage.tasuki(&format!("postgresql promote pg --server {name} --accept-loss"));
    instance("stop");
    stage.write_and_record();
    stage.tasuki("group stop db");
    instance("start");
    // It streams from the demoted primary, which does not end the permission.
    stage.await_status(behind, "asynchronous standby of");
    permit();
    stage.await_status(behind, "its promotion is forced");
    instance("stop");
    // This one waits in the registry.
    permit();

    stage.tasuki(&format!("group start db --on {}", SERVERS[primary]));
    stage.write();
    stage.stop();
    instance("start");
    stage.await_status(behind, "it may lack commits");
    assert!(!stage.directory(behind).join("force-promotion").exists());
}

#[test]
fn a_backup_is_restored_a_second_time_and_over_an_interrupted_rewind() {
    let Some(stage) = Stage::start("") else { return };
    let server = stage.primary();
    stage.sh(server, "pg_basebackup -c fast -D backup && touch backup/recovery.signal");
    for leftover in ["true", "touch rewinding"] {
        stage.stop();
        stage.sh(server, &format!("rm -r data && cp -a backup data && {leftover}"));
        stage.tasuki("resource start pg");
        stage.tasuki(&format!("postgresql promote pg --server {} --accept-loss", SERVERS[server]));
        stage.tasuki(&format!("group start db --on {}", SERVERS[server]));
        assert_eq!(stage.primary(), server);
    }
    stage.check_rows();
}
