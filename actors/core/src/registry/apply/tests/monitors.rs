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

impl Play {
    fn watched() -> Self {
        let mut play = Self::all_up();
        play.configure(|config| {
            config.monitors.insert("watch".into(), monitor());
        });
        play
    }

    fn finding(&self, server: &str) -> Option<MonitorState> {
        let reports = &self.state.monitors[&"watch".into()].reports;
        reports.get(&server.into()).map(|item| item.value.state)
    }
}

#[test]
fn each_server_reports_its_monitor_results() {
    let mut play = Play::watched();
    let first = play.ok(found("kiki", MonitorState::Normal));
    play.ok(found("lala", MonitorState::Error));
    assert_eq!(play.state.history.back().unwrap().what, "monitor watch is Error on lala");
    assert_eq!(
        (play.finding("kiki"), play.finding("lala")),
        (Some(MonitorState::Normal), Some(MonitorState::Error))
    );
    let reports = play.revision_of(&Key::MonitorReports("watch".into()));
    play.ok(found("lala", MonitorState::Error));
    assert_eq!(play.revision_of(&Key::MonitorReports("watch".into())), reports, "the same again");
    play.ok(found("kiki", MonitorState::Error));
    let kiki = &play.state.monitors[&"watch".into()].reports[&"kiki".into()];
    assert_eq!((kiki.created, kiki.modified), (first, play.state.revision));

    assert_eq!(play.refused(found("nobody", MonitorState::Normal)), Refusal::NoSuchServer("nobody".into()));
    play.configure(|config| config.monitors.clear());
    assert_eq!(
        play.state.history.back().unwrap().keys,
        [Key::MonitorConfig("watch".into()), Key::MonitorReports("watch".into())]
    );
    assert_eq!(play.refused(found("kiki", MonitorState::Normal)), Refusal::NoSuchMonitor("watch".into()));
}

#[test]
fn monitor_results_of_a_down_server_are_unknown() {
    for end in [gone("kiki", 1), stopped("kiki", 1)] {
        let mut play = Play::watched();
        play.ok(found("kiki", MonitorState::Error));
        play.ok(found("lala", MonitorState::Error));
        play.ok(end);
        assert_eq!(play.finding("kiki"), Some(MonitorState::Unknown));
        assert_eq!((play.finding("lala"), play.finding("momo")), (Some(MonitorState::Error), None));
        let late = play.refused(found("kiki", MonitorState::Error));
        assert_eq!(late, Refusal::ServerDown("kiki".into()));
    }
}

#[test]
fn other_rules_begin_without_findings() {
    let mut play = Play::watched();
    play.ok(found("kiki", MonitorState::Error));
    play.configure(|config| config.settings.comment = "changed".into());
    assert_eq!(play.finding("kiki"), Some(MonitorState::Error));
    play.configure(|config| config.monitors.get_mut(&"watch".into()).unwrap().retries = 9);
    assert_eq!(play.finding("kiki"), None);
}

fn suspend(until: Option<WallTime>) -> Command {
    Command::MonitorSuspend { monitor: "watch".into(), until }
}

fn fail(server: &str) -> Command {
    Command::MonitorFail { monitor: "watch".into(), server: server.into() }
}

impl Play {
    /// A cluster whose feature level supports operators' monitor commands.
    fn in_hand() -> Self {
        let mut play = Self::watched();
        play.read_all_words();
        play
    }
}

#[test]
fn a_suspended_monitor_stays_so_under_other_rules_until_that_is_lifted() {
    let mut play = Play::in_hand();
    let resume = || Command::MonitorResume { monitor: "watch".into() };
    assert_eq!(play.refused(resume()), Refusal::MonitorNotSuspended("watch".into()));
    play.ok(suspend(None));
    let until = Some(WallTime(7));
    let last = play.ok(suspend(until));
    play.configure(|config| config.monitors.get_mut(&"watch".into()).unwrap().retries = 9);
    let told = play.state.monitors[&"watch".into()].suspended.clone().unwrap();
    assert_eq!((told.value, told.modified), (Suspension { until }, last));
    assert_eq!(play.refused(fail("kiki")), Refusal::MonitorSuspended("watch".into()));
    play.ok(resume());
    assert_eq!(play.state.history.back().unwrap().keys, [Key::MonitorSuspension("watch".into())]);
    assert_eq!(play.state.monitors[&"watch".into()].suspended, None);
    let other = Command::MonitorSuspend { monitor: "wach".into(), until: None };
    assert_eq!(play.refused(other), Refusal::NoSuchMonitor("wach".into()));
}

#[test]
fn r12_a_suspension_ends_by_its_time_unless_it_was_prolonged() {
    let mut play = Play::in_hand();
    play.ok(suspend(None));
    assert_eq!(over(&play.state, WallTime(u64::MAX)), []);
    play.ok(suspend(Some(WallTime(200))));
    assert_eq!(over(&play.state, WallTime(199)), []);
    let [decision] = over(&play.state, WallTime(200)).try_into().unwrap();
    let end = |state: &State| {
        let (read, reason) = (decision.read.clone(), Some(decision.reason.clone()));
        Proposal { read, reason, ..proposal(state, decision.command.clone()) }
    };
    let mut prolonged = play.clone();
    prolonged.ok(suspend(Some(WallTime(300))));
    let late = end(&prolonged.state);
    assert!(matches!(refusal(&apply(&mut prolonged.state, &late)), Refusal::MovedOn { .. }));
    let end = end(&play.state);
    assert!(matches!(apply(&mut play.state, &end), Reply::Applied { .. }));
    assert_eq!(play.state.monitors[&"watch".into()].suspended, None);
}

#[test]
fn a_monitor_failure_can_be_injected_where_it_probes() {
    let mut play = Play::in_hand();
    let nowhere = Refusal::DoesNotLook { monitor: "watch".into(), server: "kiki".into() };
    assert_eq!(play.refused(fail("kiki")), nowhere);
    play.ok(found("kiki", MonitorState::Unused));
    assert_eq!(play.refused(fail("kiki")), nowhere);
    play.ok(found("kiki", MonitorState::Normal));
    let said = play.ok(fail("kiki"));
    assert_eq!(play.revision_of(&Key::MonitorFailure("watch".into())), said);
    assert_ne!(play.ok(fail("kiki")), said, "once more");
    assert_eq!(play.refused(fail("nobody")), Refusal::NoSuchServer("nobody".into()));
    play.ok(suspend(None));
    play.configure(|config| config.monitors.clear());
    let monitor = || "watch".into();
    assert_eq!(
        play.state.history.back().unwrap().keys,
        [
            Key::MonitorConfig(monitor()),
            Key::MonitorReports(monitor()),
            Key::MonitorSuspension(monitor()),
            Key::MonitorFailure(monitor())
        ]
    );
}
