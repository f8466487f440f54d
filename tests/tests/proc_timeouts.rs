//! A wait that times out gives the cluster's own reason.

use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use tasuki_tests::{
    diagnosis::Diagnosis,
    hosts::{GROUP, await_some_within, await_true},
    process::Trio,
};

/// A resource whose start always fails. The message is not in its command line.
const BROKEN: &str = r#"
[[group.resource]]
name = "broken"
type = "exec"
start = ["sh", "-c", "echo no spare key | tr a-z A-Z >&2; exit 1"]
stop = "true"
on_start_failure = { retries = 0, failovers = 0 }
"#;

fn timeout() -> String {
    await_some_within(Duration::ZERO, "service", || Ok(None::<()>)).unwrap_err().to_string()
}

#[test]
fn a_timeout_says_why_the_group_did_not_start_even_if_nodes_hang() {
    let mut trio = Trio::new().unwrap();
    assert_eq!(timeout(), "no service within 0ns", "no server has started");
    trio.found(&trio.subnet.config("broken", BROKEN)).unwrap();
    let kiki = &trio.servers[0];
    await_true("failed start", || {
        Ok(trio.calls.failures(kiki.data(), GROUP).is_ok_and(|failures| !failures.is_empty()))
    })
    .unwrap();

    let error = timeout();
    assert!(
        error.contains("the cluster says: demo is not online") && error.contains("NO SPARE KEY"),
        "{error}"
    );
    let report = Diagnosis::take().unwrap().report;
    for part in
        ["kiki$ tasuki status\n", "kiki$ tasuki check\n", "kiki$ tasuki explain demo\n", "NO SPARE KEY"]
    {
        assert!(report.contains(part), "{part}:\n{report}");
    }

    let hung = [kiki.guard().unwrap(), kiki.node().unwrap()];
    hung.iter().for_each(|process| kill(*process, Signal::SIGSTOP).unwrap());
    let diagnosis = Diagnosis::take();
    hung.iter().rev().for_each(|process| kill(*process, Signal::SIGCONT).unwrap());
    let Diagnosis { reason, report } = diagnosis.unwrap();
    assert_eq!(reason, "no node answers");
    assert!(report.starts_with("kiki does not answer") && report.lines().count() == 6, "{report}");

    drop(trio);
    assert_eq!(timeout(), "no service within 0ns", "the servers are gone");
}
