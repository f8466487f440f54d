//! Which standby is synchronous when `synchronous_standbys` leaves a choice.

use tasuki_tests::hosts::SERVERS;

use super::stage::{Stage, until};

#[test]
fn a_move_makes_its_destination_synchronous_first() {
    let Some(stage) = Stage::start("") else { return };
    let primary = stage.primary();
    // The new agent of the primary finds one server unfit, and does not review that for a while.
    let [spare, chosen] = Stage::others(primary);
    stage.tasuki(&format!("server standby {}", SERVERS[spare]));
    stage.configure("synchronous_standbys = 1");
    until("one synchronous standby", || stage.record().contains(&format!("standbys={} ", SERVERS[chosen])));
    stage.write_and_record();
    stage.tasuki(&format!("server resume {}", SERVERS[spare]));
    let streams = |it: &serde_json::Value| it["server"] == SERVERS[spare] && it["role"] == "asynchronous";
    until("its stream", || stage.instances().iter().any(streams));
    stage.await_status(spare, "asynchronous standby of");
    stage.write();
    stage.tasuki(&format!("group move db --to {}", SERVERS[spare]));
    stage.check_rows_on(spare);
    assert_eq!(stage.await_commit(), spare);
    assert!(!stage.tasuki("registry list notes").contains("pg-destination"));
}
