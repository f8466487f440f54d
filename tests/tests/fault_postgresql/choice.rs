//! Which standby is synchronous when `synchronous_standbys` leaves a choice.

use tasuki_tests::hosts::SERVERS;

use super::stage::{Stage, until};

#[test]
fn a_move_makes_its_destination_synchronous_first() {
    let Some(stage) = Stage::start("") else { return };
    let primary = stage.primary();
    stage.configure("synchronous_standbys = 1");
    let is_chosen = |server: &usize| stage.record().contains(&format!("standbys={} ", SERVERS[*server]));
    until("one synchronous standby", || Stage::others(primary).iter().any(is_chosen));
    let spare = Stage::others(primary).into_iter().find(|server| !is_chosen(server)).unwrap();
    stage.await_status(spare, "asynchronous standby of");
    stage.write();
    stage.tasuki(&format!("group move db --to {}", SERVERS[spare]));
    stage.check_rows_on(spare);
    assert_eq!(stage.await_commit(), spare);
    assert!(!stage.tasuki("registry list notes").contains("pg-destination"));
}
