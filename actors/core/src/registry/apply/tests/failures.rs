//! Tests of failure counters and the failure history.

use super::*;

fn db_is(state: ResourceState, failed: Option<FailureKind>) -> Command {
    let report = ResourceReport { state, detail: String::new(), since: WallTime(1000) };
    let failed = failed.map(|kind| FailedResource { resource: "db".into(), kind, monitor: None });
    Command::Report {
        group: web(),
        report: GroupReport {
            epoch: Epoch(1),
            server: "kiki".into(),
            state: GroupState::Online,
            resources: BTreeMap::from([("db".into(), report)]),
            failed,
        },
    }
}

fn retry(kind: FailureKind) -> Command {
    Command::CountRetry { group: web(), epoch: Epoch(1), resource: "db".into(), server: "kiki".into(), kind }
}

fn restart(monitor: &str, epoch: u64, server: &str) -> Command {
    Command::CountRestart {
        group: web(),
        epoch: Epoch(epoch),
        monitor: monitor.into(),
        resource: "db".into(),
        server: server.into(),
    }
}

impl Fixture {
    fn history(&self) -> Vec<FailureKind> {
        let history = &self.state.groups[&web()].failures.value.history;
        history.get(&"db".into()).into_iter().flatten().map(|record| record.kind).collect()
    }
}

#[test]
fn each_failure_is_in_the_history_once_with_what_failed() {
    use ResourceState::{OfflineFailure, OnlineFailure, OnlinePending};
    let up = ResourceState::Online;
    for (before, now, given_up, kind) in [
        (OnlinePending, OnlineFailure, None, FailureKind::Start),
        (up, OnlineFailure, None, FailureKind::Ended),
        (ResourceState::Intermediate, OnlineFailure, None, FailureKind::Ended),
        (OnlinePending, OnlineFailure, Some(FailureKind::Ended), FailureKind::Ended),
        (up, OnlineFailure, Some(FailureKind::Found), FailureKind::Found),
        (up, OnlineFailure, Some(FailureKind::TooOften), FailureKind::Ended),
        (OnlinePending, OnlineFailure, Some(FailureKind::TooOften), FailureKind::Start),
        (ResourceState::OfflinePending, OfflineFailure, Some(FailureKind::Stop), FailureKind::Stop),
    ] {
        let mut fixture = Fixture::web_on_kiki();
        fixture.ok(db_is(before, None));
        fixture.ok(db_is(now, given_up));
        assert_eq!(fixture.history(), [kind], "{before} to {now}, {given_up:?}");
        // Reported again with different details: still one failure.
        fixture.ok(db_is(now, Some(FailureKind::Start)));
        assert_eq!(fixture.history(), [kind]);
        let record = fixture.state.groups[&web()].failures.value.history[&"db".into()][0].clone();
        assert_eq!((record.at, record.server), (WallTime(1000), "kiki".into()));
    }
}

#[test]
fn a_retry_is_a_failure_too_and_being_steady_forgets_none() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.ok(retry(FailureKind::Start));
    fixture.ok(retry(FailureKind::Ended));
    assert_eq!(fixture.history(), [FailureKind::Start, FailureKind::Ended]);
    fixture.ok(Command::Steady {
        group: web(),
        epoch: Epoch(1),
        resource: "db".into(),
        monitors: Vec::new(),
    });
    assert_eq!(fixture.history(), [FailureKind::Start, FailureKind::Ended]);
    fixture.ok(Command::ResetFailures { group: web() });
    assert_eq!(fixture.state.groups[&web()].failures.value, Failures::default());
}

#[test]
fn the_history_keeps_the_last_failures() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.ok(retry(FailureKind::Stop));
    for _ in 0..FAILURES_LIMIT {
        fixture.ok(retry(FailureKind::Start));
    }
    assert_eq!(fixture.history(), [FailureKind::Start; FAILURES_LIMIT]);
}

#[test]
fn a_monitors_restarts_count_for_the_monitor() {
    let mut fixture = Fixture::web_on_kiki();
    assert_eq!(fixture.refused(restart("watch", 1, "kiki")), Refusal::NoSuchMonitor("watch".into()));
    fixture.configure(|config| {
        config.monitors.insert("watch".into(), super::monitors::monitor());
    });
    fixture.ok(restart("watch", 1, "kiki"));
    assert_eq!(fixture.state.history.back().unwrap().what, "monitor watch has db restarted on kiki");
    fixture.ok(restart("watch", 1, "kiki"));
    let failures = fixture.state.groups[&web()].failures.value.clone();
    assert_eq!(failures.of_monitor(&"watch".into(), &"kiki".into()).retries, 2);
    assert_eq!(failures.of(&"db".into(), &"kiki".into()).retries, 0);
    assert_eq!(fixture.history(), [FailureKind::Found; 2]);
    // Only from the present owner.
    assert!(matches!(fixture.refused(restart("watch", 2, "kiki")), Refusal::OtherEpoch { .. }));
    assert!(matches!(fixture.refused(restart("watch", 1, "lala")), Refusal::NotOwner { .. }));
    // A failover is charged to it, and a stable period resets both counters.
    let charge = Some(Charge::Monitor("watch".into()));
    fixture.ok(Command::Release {
        group: web(),
        epoch: Epoch(1),
        to: None,
        event: StartEvent::Failover,
        charge,
    });
    let count = |fixture: &Fixture| {
        let failures = &fixture.state.groups[&web()].failures.value;
        let count = failures.of_monitor(&"watch".into(), &"kiki".into());
        (count.retries, count.failovers)
    };
    assert_eq!(count(&fixture), (2, 1));
    let monitors = vec!["watch".into()];
    fixture.ok(Command::Steady { group: web(), epoch: Epoch(1), resource: "db".into(), monitors });
    assert_eq!(count(&fixture), (0, 0));
}
