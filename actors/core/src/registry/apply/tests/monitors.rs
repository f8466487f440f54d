//! Tests of monitor results, suspension and simulated failures.

use super::*;
use crate::{placement::suspension::over, registry::state::Suspension};

pub(super) fn monitor() -> MonitorConfig {
    MonitorConfig {
        comment: String::new(),
        kind: MonitorKind::Ip { addresses: Vec::new() },
        interval: Duration::from_secs(5),
        timeout: Duration::from_secs(60),
        retries: 0,
        start_delay: Duration::ZERO,
        timing: MonitorTiming::Always,
        target: None,
        nice: 0,
        servers: Vec::new(),
        recovery: RecoveryConfig {
            target: RecoveryTarget::Group(web()),
            restarts: 1,
            failovers: 1,
            last: FinalAction::None,
        },
    }
}

fn found(server: &str, state: MonitorState) -> Command {
    let report = MonitorReport { state, detail: "no answer".into() };
    Command::MonitorReport { monitor: "watch".into(), server: server.into(), report }
}

impl Fixture {
    fn watched() -> Self {
        let mut fixture = Self::all_up();
        fixture.configure(|config| {
            config.monitors.insert("watch".into(), monitor());
        });
        fixture
    }

    fn finding(&self, server: &str) -> Option<MonitorState> {
        let reports = &self.state.monitors[&"watch".into()].reports;
        reports.get(&server.into()).map(|item| item.value.state)
    }
}

#[test]
fn each_server_reports_its_monitor_results() {
    let mut fixture = Fixture::watched();
    let first = fixture.ok(found("kiki", MonitorState::Normal));
    fixture.ok(found("lala", MonitorState::Error));
    assert_eq!(fixture.state.history.back().unwrap().what, "monitor watch is Error on lala");
    assert_eq!(
        (fixture.finding("kiki"), fixture.finding("lala")),
        (Some(MonitorState::Normal), Some(MonitorState::Error))
    );
    let reports = fixture.revision_of(&Key::MonitorReports("watch".into()));
    fixture.ok(found("lala", MonitorState::Error));
    assert_eq!(fixture.revision_of(&Key::MonitorReports("watch".into())), reports, "the same again");
    fixture.ok(found("kiki", MonitorState::Error));
    let kiki = &fixture.state.monitors[&"watch".into()].reports[&"kiki".into()];
    assert_eq!((kiki.created, kiki.modified), (first, fixture.state.revision));

    assert_eq!(
        fixture.refused(found("nobody", MonitorState::Normal)),
        Refusal::NoSuchServer("nobody".into())
    );
    fixture.configure(|config| config.monitors.clear());
    assert_eq!(
        fixture.state.history.back().unwrap().keys,
        [Key::MonitorConfig("watch".into()), Key::MonitorReports("watch".into())]
    );
    assert_eq!(fixture.refused(found("kiki", MonitorState::Normal)), Refusal::NoSuchMonitor("watch".into()));
}

#[test]
fn monitor_results_of_a_down_server_are_unknown() {
    for end in [gone("kiki", 1), stopped("kiki", 1)] {
        let mut fixture = Fixture::watched();
        fixture.ok(found("kiki", MonitorState::Error));
        fixture.ok(found("lala", MonitorState::Error));
        fixture.ok(end);
        assert_eq!(fixture.finding("kiki"), Some(MonitorState::Unknown));
        assert_eq!((fixture.finding("lala"), fixture.finding("momo")), (Some(MonitorState::Error), None));
        let late = fixture.refused(found("kiki", MonitorState::Error));
        assert_eq!(late, Refusal::ServerDown("kiki".into()));
    }
}

#[test]
fn other_rules_begin_without_findings() {
    let mut fixture = Fixture::watched();
    fixture.ok(found("kiki", MonitorState::Error));
    fixture.configure(|config| config.settings.comment = "changed".into());
    assert_eq!(fixture.finding("kiki"), Some(MonitorState::Error));
    fixture.configure(|config| config.monitors.get_mut(&"watch".into()).unwrap().retries = 9);
    assert_eq!(fixture.finding("kiki"), None);
}

fn suspend(until: Option<WallTime>) -> Command {
    Command::MonitorSuspend { monitor: "watch".into(), until }
}

fn fail(server: &str) -> Command {
    Command::MonitorFail { monitor: "watch".into(), server: server.into() }
}

impl Fixture {
    /// A cluster whose feature level supports operators' monitor commands.
    fn in_hand() -> Self {
        let mut fixture = Self::watched();
        fixture.raise_to_newest_level();
        fixture
    }
}

#[test]
fn a_suspended_monitor_stays_so_under_other_rules_until_that_is_lifted() {
    let mut fixture = Fixture::in_hand();
    let resume = || Command::MonitorResume { monitor: "watch".into() };
    assert_eq!(fixture.refused(resume()), Refusal::MonitorNotSuspended("watch".into()));
    fixture.ok(suspend(None));
    let until = Some(WallTime(7));
    let last = fixture.ok(suspend(until));
    fixture.configure(|config| config.monitors.get_mut(&"watch".into()).unwrap().retries = 9);
    let suspension = fixture.state.monitors[&"watch".into()].suspended.clone().unwrap();
    assert_eq!((suspension.value, suspension.modified), (Suspension { until }, last));
    assert_eq!(fixture.refused(fail("kiki")), Refusal::MonitorSuspended("watch".into()));
    fixture.ok(resume());
    assert_eq!(fixture.state.history.back().unwrap().keys, [Key::MonitorSuspension("watch".into())]);
    assert_eq!(fixture.state.monitors[&"watch".into()].suspended, None);
    let other = Command::MonitorSuspend { monitor: "wach".into(), until: None };
    assert_eq!(fixture.refused(other), Refusal::NoSuchMonitor("wach".into()));
}

#[test]
fn r12_a_suspension_ends_by_its_time_unless_it_was_prolonged() {
    let mut fixture = Fixture::in_hand();
    fixture.ok(suspend(None));
    assert_eq!(over(&fixture.state, WallTime(u64::MAX)), []);
    fixture.ok(suspend(Some(WallTime(200))));
    assert_eq!(over(&fixture.state, WallTime(199)), []);
    let [decision] = over(&fixture.state, WallTime(200)).try_into().unwrap();
    let end = |state: &State| {
        let (read, reason) = (decision.read.clone(), Some(decision.reason.clone()));
        Proposal { read, reason, ..proposal(state, decision.command.clone()) }
    };
    let mut prolonged = fixture.clone();
    prolonged.ok(suspend(Some(WallTime(300))));
    let late = end(&prolonged.state);
    assert!(matches!(refusal(&apply(&mut prolonged.state, &late)), Refusal::MovedOn { .. }));
    let end = end(&fixture.state);
    assert!(matches!(apply(&mut fixture.state, &end), Reply::Applied { .. }));
    assert_eq!(fixture.state.monitors[&"watch".into()].suspended, None);
}

#[test]
fn a_monitor_failure_can_be_injected_where_it_probes() {
    let mut fixture = Fixture::in_hand();
    let nowhere = Refusal::DoesNotLook { monitor: "watch".into(), server: "kiki".into() };
    assert_eq!(fixture.refused(fail("kiki")), nowhere);
    fixture.ok(found("kiki", MonitorState::Unused));
    assert_eq!(fixture.refused(fail("kiki")), nowhere);
    fixture.ok(found("kiki", MonitorState::Normal));
    let revision = fixture.ok(fail("kiki"));
    assert_eq!(fixture.revision_of(&Key::MonitorFailure("watch".into())), revision);
    assert_ne!(fixture.ok(fail("kiki")), revision, "once more");
    assert_eq!(fixture.refused(fail("nobody")), Refusal::NoSuchServer("nobody".into()));
    fixture.ok(suspend(None));
    fixture.configure(|config| config.monitors.clear());
    let monitor = || "watch".into();
    assert_eq!(
        fixture.state.history.back().unwrap().keys,
        [
            Key::MonitorConfig(monitor()),
            Key::MonitorReports(monitor()),
            Key::MonitorSuspension(monitor()),
            Key::MonitorFailure(monitor())
        ]
    );
}
