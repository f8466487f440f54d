//! Tests of the monitor state machine: scenarios, the table of all transitions, and all short event
//! sequences.

mod starts;

use std::collections::BTreeMap;

use super::*;
use crate::config::{FinalAction, RecoveryConfig, RecoveryTarget, TypedConfig};

fn at(seconds: u64) -> Timestamp {
    Timestamp(seconds * 1_000_000_000)
}

/// A monitor of the given kind: interval 5 s, timeout 60 s, start delay 30 s.
fn watch(kind: MonitorKind, timing: MonitorTiming, retries: u32) -> MonitorConfig {
    MonitorConfig {
        comment: String::new(),
        kind,
        interval: Duration::from_secs(5),
        timeout: Duration::from_secs(60),
        retries,
        start_delay: Duration::from_secs(30),
        timing,
        target: Some("oracle-start".into()),
        nice: 0,
        servers: Vec::new(),
        recovery: RecoveryConfig {
            target: RecoveryTarget::Resource("oracle-start".into()),
            restarts: 1,
            failovers: 1,
            last: FinalAction::None,
        },
    }
}

fn script() -> MonitorKind {
    MonitorKind::Exec { command: vec!["look".into()], user: None, directory: None }
}

fn new(config: &MonitorConfig) -> Watch {
    Watch::new(config, &"kiki".into(), at(0))
}

fn describe(actions: &[Action]) -> String {
    let parts = actions.iter().map(|action| match action {
        Action::Look => "look".to_owned(),
        Action::Report(report) if report.detail.is_empty() => report.state.to_string(),
        Action::Report(report) => format!("{} ({})", report.state, report.detail),
        Action::Found { detail } => format!("found: {detail}"),
        Action::Mended => "mended".to_owned(),
    });
    parts.collect::<Vec<_>>().join(", ")
}

/// Runs a scenario. Each row has the second, the event, the expected actions and the next wake-up.
fn run_scenario(watch: &mut Watch, story: &[(u64, Event, &str, Option<u64>)]) {
    for (second, event, expected, wakes) in story {
        let actions = watch.on(event.clone(), at(*second));
        assert_eq!(describe(&actions), *expected, "at {second} s, {event:?}");
        assert_eq!(watch.wakes(), wakes.map(at), "woken after {second} s, {event:?}");
    }
}

fn bad() -> Event {
    Event::Answer(Err("exit code 1".into()))
}

const GOOD: Event = Event::Answer(Ok(()));

#[test]
fn oracle_watch_finds_the_end_of_its_process_at_once_after_the_start_delay() {
    let mut watch = new(&watch(MonitorKind::Pid, MonitorTiming::WhileActive, 0));
    let ended = || Event::Ended("killed by signal 9".into());
    run_scenario(
        &mut watch,
        &[
            (0, Event::TargetOnline(false), "Unused (its target is not online here)", None),
            (10, Event::TargetOnline(true), "Unknown", Some(40)),
            (39, Event::Tick, "", Some(40)),
            (40, Event::Tick, "Normal, mended", None),
            (100, ended(), "Error (killed by signal 9), found: killed by signal 9", Some(105)),
            // A persistent failure is reported after each interval, so that recovery can escalate.
            (104, Event::Tick, "", Some(105)),
            (105, Event::Tick, "found: killed by signal 9", Some(110)),
            // Its recovery stops and starts the target; the new process is another one.
            (106, Event::TargetOnline(false), "Unused (its target is not online here)", None),
            (108, Event::TargetOnline(true), "Unknown", Some(138)),
            (138, Event::Tick, "Normal, mended", None),
        ],
    );
}

#[test]
fn a_resyncing_replica_is_a_caution_and_no_failure() {
    let mut watch = new(&MonitorConfig {
        start_delay: Duration::ZERO,
        ..watch(MonitorKind::Mirror, MonitorTiming::Always, 0)
    });
    let doubtful = || Event::Doubtful("resync: 40 %".into());
    run_scenario(
        &mut watch,
        &[
            (0, Event::Suspended(false), "Unknown, look", None),
            (1, bad(), "Error (exit code 1), found: exit code 1", Some(6)),
            (6, Event::Tick, "look", None),
            (7, doubtful(), "Caution (resync: 40 %), mended", Some(12)),
            (12, Event::Tick, "look", None),
            (13, doubtful(), "", Some(18)),
            (18, Event::Tick, "look", None),
            (19, GOOD, "Normal, mended", Some(24)),
        ],
    );
}

#[test]
fn a_change_is_probed_at_once_and_a_caution_gives_its_reason() {
    let mut watch = new(&MonitorConfig {
        start_delay: Duration::ZERO,
        ..watch(MonitorKind::Mirror, MonitorTiming::Always, 0)
    });
    let doubtful = |what: &str| Event::Doubtful(what.into());
    run_scenario(
        &mut watch,
        &[
            (0, Event::Suspended(false), "Unknown, look", None),
            (1, doubtful("never opened"), "Caution (never opened)", Some(6)),
            (2, Event::Changed, "look", None),
            // Another change during that probe, whose result may be stale.
            (2, Event::Changed, "", None),
            (3, doubtful("being copied"), "Caution (being copied), look", None),
            (4, GOOD, "Normal, mended", Some(9)),
            (5, Event::Suspended(true), "Unused (suspended)", None),
            (6, Event::Changed, "", None),
        ],
    );
}

#[test]
fn a_requested_probe_runs_at_once_and_reports_again() {
    let asked = |by: &[&str]| Event::Asked(by.iter().map(|name| (*name).into()).collect());
    let mut watch = new(&watch(script(), MonitorTiming::Always, 1));
    run_scenario(
        &mut watch,
        &[
            (30, Event::Tick, "Unknown, look", None),
            (30, GOOD, "Normal, mended", Some(35)),
            (31, asked(&["kiki"]), "look", None),
            (32, GOOD, "Normal (healthy here, but not on kiki)", Some(37)),
            (33, asked(&["kiki"]), "", Some(37)),
            (37, Event::Tick, "look", None),
            // A probe that began before the request does not answer it.
            (38, asked(&["kiki", "momo"]), "", None),
            (39, GOOD, "look", None),
            (40, GOOD, "Normal (healthy here, but not on kiki, momo)", Some(45)),
            (41, asked(&[]), "Normal", Some(45)),
            // While a request is pending, there is no pause between retries.
            (42, asked(&["kiki"]), "look", None),
            (43, bad(), "look", None),
            (44, bad(), "Error (exit code 1), found: exit code 1", Some(49)),
        ],
    );
}

#[test]
fn a_requested_probe_runs_although_its_target_is_elsewhere() {
    let mut watch = new(&watch(script(), MonitorTiming::WhileActive, 0));
    run_scenario(
        &mut watch,
        &[
            (0, Event::TargetOnline(false), "Unused (its target is not online here)", None),
            (50, Event::Asked([ServerName::from("kiki")].into()), "Unknown, look", None),
            (51, GOOD, "Normal (healthy here, but not on kiki), mended", Some(56)),
            (52, Event::Asked(BTreeSet::new()), "Unused (its target is not online here)", None),
        ],
    );
}

#[test]
fn a_process_that_ends_within_the_start_delay_is_found_when_that_is_over() {
    let mut watch = new(&watch(MonitorKind::Pid, MonitorTiming::WhileActive, 0));
    run_scenario(
        &mut watch,
        &[
            (0, Event::TargetOnline(true), "Unknown", Some(30)),
            (7, Event::Ended("exit code 1".into()), "", Some(30)),
            (30, Event::Tick, "Error (exit code 1), found: exit code 1", Some(35)),
        ],
    );
}

#[test]
fn the_interval_runs_from_the_end_of_one_probe_to_the_next() {
    let mut watch = new(&watch(script(), MonitorTiming::WhileActive, 0));
    run_scenario(
        &mut watch,
        &[
            (2, Event::TargetOnline(true), "Unknown", Some(32)),
            (32, Event::Tick, "look", None),
            (40, Event::Tick, "", None),
            (50, GOOD, "Normal, mended", Some(55)),
            (55, Event::Tick, "look", None),
            (56, GOOD, "", Some(61)),
        ],
    );
}

#[test]
fn a_failure_needs_more_consecutive_failed_probes_than_retries() {
    let mut watch = new(&watch(script(), MonitorTiming::WhileActive, 2));
    run_scenario(
        &mut watch,
        &[
            (0, Event::TargetOnline(true), "Unknown", Some(30)),
            (30, Event::Tick, "look", None),
            (31, GOOD, "Normal, mended", Some(36)),
            (36, Event::Tick, "look", None),
            (36, bad(), "", Some(41)),
            (41, Event::Tick, "look", None),
            (41, bad(), "", Some(46)),
            // One successful probe resets the failure count.
            (46, Event::Tick, "look", None),
            (46, GOOD, "", Some(51)),
            (51, Event::Tick, "look", None),
            (51, bad(), "", Some(56)),
            (56, Event::Tick, "look", None),
            (56, bad(), "", Some(61)),
            (61, Event::Tick, "look", None),
            (61, bad(), "Error (exit code 1), found: exit code 1", Some(66)),
            (66, Event::Tick, "look", None),
            (66, bad(), "found: exit code 1", Some(71)),
            (71, Event::Tick, "look", None),
            (71, GOOD, "Normal, mended", Some(76)),
        ],
    );
}

#[test]
fn always_counts_its_delay_from_the_nodes_start_and_asks_for_no_target() {
    let mut watch = new(&watch(script(), MonitorTiming::Always, 0));
    run_scenario(
        &mut watch,
        &[
            (1, Event::TargetOnline(false), "Unknown", Some(30)),
            (20, Event::TargetOnline(true), "", Some(30)),
            (30, Event::Tick, "look", None),
            (31, Event::TargetOnline(false), "", None),
            (32, bad(), "Error (exit code 1), found: exit code 1", Some(37)),
        ],
    );
}

#[test]
fn a_suspended_monitor_does_not_probe_and_ignores_pending_results() {
    let mut watch = new(&watch(script(), MonitorTiming::WhileActive, 0));
    run_scenario(
        &mut watch,
        &[
            (0, Event::TargetOnline(true), "Unknown", Some(30)),
            (30, Event::Tick, "look", None),
            (31, Event::Suspended(true), "Unused (suspended)", None),
            // Probes never overlap, and the start delay has long passed.
            (32, Event::Suspended(false), "Unknown", None),
            (33, bad(), "look", None),
            (34, GOOD, "Normal, mended", Some(39)),
            (35, Event::Suspended(true), "Unused (suspended)", None),
            (60, Event::Tick, "", None),
            (61, Event::Suspended(false), "Unknown, look", None),
        ],
    );
}

#[test]
fn a_server_that_is_not_in_its_list_never_probes() {
    let mut config = watch(script(), MonitorTiming::Always, 0);
    config.servers = vec!["lala".into()];
    let mut watch = new(&config);
    run_scenario(
        &mut watch,
        &[
            (0, Event::TargetOnline(true), "Unused (this server is not in its list)", None),
            (99, Event::Tick, "", None),
        ],
    );
}

#[test]
fn a_late_probe_is_no_failure_and_is_reported_if_the_next_is_late_too() {
    let late = || Event::Late("it ended".into());
    let mut config = watch(script(), MonitorTiming::Always, 1);
    config.start_delay = Duration::ZERO;
    let mut watch = new(&config);
    run_scenario(
        &mut watch,
        &[
            (0, Event::Tick, "Unknown, look", None),
            (0, GOOD, "Normal, mended", Some(5)),
            (5, Event::Tick, "look", None),
            (6, late(), "", Some(7)),
            (7, Event::Tick, "look", None),
            (7, late(), "Unknown (the probe could not run: it ended)", Some(8)),
            (8, Event::Tick, "look", None),
            (8, GOOD, "Normal, mended", Some(13)),
            (13, Event::Tick, "look", None),
            (13, bad(), "", Some(18)),
            (18, Event::Tick, "look", None),
            (18, late(), "", Some(19)),
            (19, Event::Tick, "look", None),
            // An inconclusive probe does not count: this is the second consecutive failure.
            (19, bad(), "Error (exit code 1), found: exit code 1", Some(24)),
            (24, Event::Tick, "look", None),
            (24, late(), "", Some(25)),
            (25, Event::Tick, "look", None),
            (25, late(), "", Some(26)),
        ],
    );
    assert_eq!(watch.state(), MonitorState::Error, "what was found last stands");
}

#[test]
fn probes_that_cannot_run_for_long_are_a_caution() {
    let late = || Event::Late("no helper".into());
    let mut watch =
        new(&MonitorConfig { start_delay: Duration::ZERO, ..watch(script(), MonitorTiming::Always, 0) });
    run_scenario(
        &mut watch,
        &[
            (0, Event::Tick, "Unknown, look", None),
            (0, late(), "", Some(1)),
            (28, Event::Tick, "look", None),
            (29, late(), "Unknown (the probe could not run: no helper)", Some(30)),
            (30, Event::Tick, "look", None),
            (30, late(), "Caution (the probe could not run: no helper)", Some(31)),
            (31, Event::Tick, "look", None),
            (31, GOOD, "Normal, mended", Some(36)),
        ],
    );
}

#[test]
fn a_suspended_monitor_withdraws_its_failure_and_stops_probing() {
    let mut watch =
        new(&MonitorConfig { start_delay: Duration::ZERO, ..watch(script(), MonitorTiming::Always, 0) });
    run_scenario(
        &mut watch,
        &[
            (0, Event::Tick, "Unknown, look", None),
            (1, bad(), "Error (exit code 1), found: exit code 1", Some(6)),
            (2, Event::SetAside(true), "Unused, mended", None),
            (3, Event::Said("as said".into()), "", None),
            // Both must be lifted before probing resumes.
            (4, Event::Suspended(true), "Unused (suspended)", None),
            (5, Event::SetAside(false), "", None),
            (6, Event::Suspended(false), "Unknown, look", None),
            (7, GOOD, "Normal, mended", Some(12)),
            (8, Event::SetAside(true), "Unused", None),
        ],
    );
}

#[test]
fn an_injected_failure_is_reported_once_and_lasts_a_while() {
    let mut config = watch(script(), MonitorTiming::Always, 3);
    (config.start_delay, config.interval) = (Duration::ZERO, Duration::from_secs(20));
    let mut watch = new(&config);
    let injected = || Event::Said("as said".into());
    run_scenario(
        &mut watch,
        &[
            (0, Event::Tick, "Unknown, look", None),
            (1, GOOD, "Normal, mended", Some(21)),
            (21, Event::Tick, "look", None),
            // The probe in flight does not affect an injected failure, and retries are skipped.
            (22, injected(), "Error (as said), found: as said", None),
            (23, GOOD, "", Some(42)),
            // Another server is now healthier, so the affected groups are notified.
            (24, Event::Changed, "found: as said", Some(42)),
            (42, Event::Tick, "look", None),
            (43, GOOD, "Normal, mended", Some(63)),
        ],
    );
}

#[test]
fn an_injected_process_failure_ends_with_the_restart() {
    let mut config = watch(MonitorKind::Pid, MonitorTiming::WhileActive, 0);
    config.start_delay = Duration::ZERO;
    let mut watch = new(&config);
    let injected = || Event::Said("as said".into());
    run_scenario(
        &mut watch,
        &[
            (0, injected(), "Unused (its target is not online here)", None),
            (1, Event::TargetOnline(true), "Normal, mended", None),
            (2, injected(), "Error (as said), found: as said", Some(7)),
            (3, Event::TargetOnline(false), "Unused (its target is not online here)", None),
            (4, Event::TargetOnline(true), "Normal, mended", None),
            (5, injected(), "Error (as said), found: as said", Some(10)),
            (10, Event::Tick, "Normal, mended", None),
            // A real exit counts at once.
            (11, injected(), "Error (as said), found: as said", Some(16)),
            (12, Event::Ended("exit code 1".into()), "found: exit code 1", Some(17)),
        ],
    );
}

/// The states of a monitor that probes while its target is online, each with a monitor in that state.
fn situations() -> Vec<(&'static str, Watch)> {
    let mut all = Vec::new();
    let mut one = new(&watch(script(), MonitorTiming::WhileActive, 0));
    one.on(Event::TargetOnline(false), at(0));
    all.push(("off", one.clone()));
    one.on(Event::TargetOnline(true), at(0));
    all.push(("delayed", one.clone()));
    one.on(Event::Tick, at(30));
    all.push(("first look", one.clone()));
    one.on(GOOD, at(30));
    all.push(("well", one.clone()));
    one.on(Event::Tick, at(35));
    all.push(("well, looking", one.clone()));
    one.on(bad(), at(35));
    all.push(("bad", one.clone()));
    one.on(Event::Tick, at(40));
    all.push(("bad, looking", one.clone()));
    one.on(Event::Suspended(true), at(40));
    all.push(("suspended, looking", one));
    all
}

#[test]
fn table_of_all_transitions() {
    let events = [
        ("up", Event::TargetOnline(true)),
        ("down", Event::TargetOnline(false)),
        ("good", GOOD),
        ("bad", bad()),
        ("ended", Event::Ended("x".into())),
        ("time", Event::Tick),
        ("suspend", Event::Suspended(true)),
        ("resume", Event::Suspended(false)),
        ("changed", Event::Changed),
        ("late", Event::Late("it ended".into())),
    ];
    let mut table = String::new();
    for (situation, watch) in situations() {
        for (name, event) in &events {
            let mut watch = watch.clone();
            let actions = describe(&watch.on(event.clone(), at(100)));
            let actions = actions.replace(" (its target is not online here)", " (no target)");
            table += &format!("{situation:18} {name:8} {:8} {actions}\n", watch.state().to_string());
        }
    }
    let table: Vec<&str> = table.lines().map(str::trim_end).collect();
    let expected: Vec<&str> = include_str!("table.txt").lines().collect();
    assert_eq!(table, expected, "\n{}", table.join("\n"));
}

/// Checks the invariants after each event.
struct Witness {
    looking: bool,
    last_probe_end: Option<u64>,
    was_off: bool,
    bad: u32,
    last: Option<MonitorReport>,
}

impl Witness {
    fn check(&mut self, watch: &Watch, event: &Event, actions: &[Action], second: u64, retries: u32) {
        let script = format!("{event:?} -> {actions:?}");
        if *event == Event::Changed {
            self.was_off = true; // it need not wait for the interval
        }
        if let (true, Event::Answer(answer)) = (self.looking, event) {
            (self.looking, self.last_probe_end) = (false, Some(second));
            self.bad = if answer.is_ok() { 0 } else { self.bad + 1 };
        }
        for action in actions {
            match action {
                Action::Look => {
                    assert!(!self.looking, "two looks at a time: {script}");
                    let rested = self.last_probe_end.is_none_or(|end| second >= end + 5);
                    assert!(rested || self.was_off, "too early: {script}");
                    (self.looking, self.was_off) = (true, false);
                }
                Action::Report(report) => {
                    let is_same = |last: MonitorReport| {
                        last.state == report.state && (last.state != MonitorState::Unused || last == *report)
                    };
                    assert!(
                        !self.last.replace(report.clone()).is_some_and(is_same),
                        "the same again: {script}"
                    );
                }
                Action::Found { .. } => {
                    assert_eq!(watch.state(), MonitorState::Error, "{script}");
                    assert!(self.bad > retries, "{} bad looks: {script}", self.bad);
                }
                Action::Mended => assert_eq!(watch.state(), MonitorState::Normal, "{script}"),
            }
        }
        assert_eq!(self.last.as_ref().map(|last| last.state), Some(watch.state()), "unreported: {script}");
        if watch.state() == MonitorState::Unused {
            (self.was_off, self.bad) = (true, 0);
            assert!(watch.wakes().is_none() && !actions.contains(&Action::Look), "{script}");
        } else {
            assert!(self.looking || watch.wakes().is_some(), "it would never look again: {script}");
        }
    }
}

/// Every script of six events: each is followed by six seconds, in which ticks come.
fn all_scripts(watch: &Watch, witness: &Witness, retries: u32, second: u64, left: u32, count: &mut u64) {
    if left == 0 {
        *count += 1;
        return;
    }
    let events = [
        Event::TargetOnline(true),
        Event::TargetOnline(false),
        GOOD,
        bad(),
        Event::Tick,
        Event::Suspended(true),
        Event::Suspended(false),
        Event::Changed,
    ];
    for event in events {
        let mut watch = watch.clone();
        let mut witness = Witness { last: witness.last.clone(), ..*witness };
        for (event, second) in [(event, second), (Event::Tick, second + 4), (Event::Tick, second + 6)] {
            let actions = watch.on(event.clone(), at(second));
            witness.check(&watch, &event, &actions, second, retries);
        }
        all_scripts(&watch, &witness, retries, second + 6, left - 1, count);
    }
}

#[test]
fn every_short_script_keeps_the_rules() {
    let mut count = 0;
    for (timing, retries) in [
        (MonitorTiming::Always, 0),
        (MonitorTiming::Always, 1),
        (MonitorTiming::WhileActive, 0),
        (MonitorTiming::WhileActive, 1),
    ] {
        let mut config = watch(script(), timing, retries);
        config.start_delay = Duration::from_secs(5);
        let witness = Witness { looking: false, last_probe_end: None, was_off: true, bad: 0, last: None };
        all_scripts(&new(&config), &witness, retries, 0, 6, &mut count);
    }
    assert_eq!(count, 4 * 8u64.pow(6));
}

#[test]
fn an_initially_unhealthy_target_has_the_whole_interval_to_recover() {
    let config = watch(script(), MonitorTiming::Always, 1);
    let config = MonitorConfig { start_delay: Duration::ZERO, target: None, ..config };
    for number in 0..50 {
        let mut watch = new(&config).apart(&MonitorName::new(format!("look-{number}")), &"kiki".into());
        watch.on(Event::Suspended(false), at(0));
        watch.on(bad(), at(0) + Duration::from_millis(7));
        assert_eq!(watch.wakes(), Some(at(5) + Duration::from_millis(7)));
    }
}

#[test]
fn a_thousand_monitors_spread_their_probes_and_batch_close_ones() {
    let config = watch(script(), MonitorTiming::Always, 0);
    let config = MonitorConfig { start_delay: Duration::ZERO, target: None, ..config };
    let mut probes: BTreeMap<Timestamp, usize> = BTreeMap::new();
    for number in 0..1000 {
        let mut watch = new(&config).apart(&MonitorName::new(format!("look-{number}")), &"kiki".into());
        assert!(watch.on(Event::Suspended(false), at(0)).contains(&Action::Look));
        watch.on(GOOD, at(0) + Duration::from_millis(number % 7));
        let second = watch.wakes().unwrap_or_default();
        assert!(second > at(0) && second <= at(5));
        assert!(watch.on(Event::Tick, second).contains(&Action::Look));
        watch.on(GOOD, second + Duration::from_millis(number % 7));
        let third = watch.wakes().unwrap_or_default();
        assert!(
            third <= second + config.interval
                && third > (second + config.interval).before(COALESCE_WINDOW_BOUNDS.1)
        );
        *probes.entry(second).or_default() += 1;
    }
    assert!(probes.len() <= 21, "{} times", probes.len());
    assert!(probes.values().all(|together| *together < 100), "{probes:?}");
}
