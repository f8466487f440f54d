//! A wait that times out gives the reason of a cluster on lab machines too; see `proc_timeouts`.

use std::time::Duration;

use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, GROUP, await_some_within, await_true},
    needs::skips,
    network::Lab,
};

#[test]
fn a_timeout_says_why_the_group_did_not_start() {
    if skips(Lab::impossible()) {
        return;
    }
    let mut options = ClusterOptions::new().unwrap();
    options.servers = 1;
    options.group = r#"
[[group.resource]]
name = "broken"
type = "exec"
start = ["sh", "-c", "echo no spare key | tr a-z A-Z >&2; exit 1"]
stop = "true"
on_start_failure = { retries = 0, failovers = 0 }
"#
    .to_owned();
    let cluster = Cluster::prepare(options).unwrap().form().unwrap();
    await_true("failed start", || {
        Ok(cluster.calls().failures(&cluster.data(0), GROUP).is_ok_and(|failures| !failures.is_empty()))
    })
    .unwrap();

    let error = await_some_within(Duration::ZERO, "service", || Ok(None::<()>)).unwrap_err().to_string();
    assert!(
        error.contains("the cluster says: demo is not online") && error.contains("NO SPARE KEY"),
        "{error}"
    );
}
