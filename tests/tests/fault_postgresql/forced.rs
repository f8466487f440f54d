//! Forced promotions lose only the commits that the operator has given up.

use tasuki_tests::hosts::SERVERS;

use super::stage::{Stage, until};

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

/// A standby has noted a term that the record marks as forgotten, as after the forced recovery of an outdated server.
#[test]
fn r55_a_replica_from_a_forgotten_term_waits_for_the_operator_although_its_positions_fit() {
    let Some(stage) = Stage::start("") else { return };
    let primary = stage.primary();
    let [stranger, innocent] = Stage::others(primary);
    stage.write_and_record();
    let note = |server| stage.directory(server).join("data/tasuki.acknowledged-in");
    until("the noted terms", || note(stranger).exists() && note(innocent).exists());
    stage.stop();
    let noted = std::fs::read_to_string(note(stranger)).unwrap();
    let (epoch, term) = noted.trim().split_once(':').unwrap();
    std::fs::write(note(stranger), format!("{epoch}:{}", term.parse::<u64>().unwrap() + 1)).unwrap();
    stage.restore_record(&format!("forgotten={term}:{epoch} {}", stage.record()));

    stage.tasuki("resource start pg");
    stage.await_status(primary, "has every commit");
    stage.tasuki(&format!("group start db --on {}", SERVERS[primary]));
    stage.await_status(innocent, "synchronous standby of");
    stage.write_and_record();
    stage.await_status(stranger, "split brain");
    stage.tasuki(&format!("postgresql rebuild pg --server {}", SERVERS[stranger]));
    stage.check_rows();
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
