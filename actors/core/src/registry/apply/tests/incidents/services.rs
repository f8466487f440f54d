//! Tests that the verdict and the incidents agree on whether a service works.

use super::*;
use crate::{
    config::{MonitorTiming, TypedConfig, Value},
    registry::state::{ResourceReport, ResourceState},
    verdict::{Observer, assess},
};

impl Story {
    /// `proxy` runs on every server, and `answers` checks it. `web` follows that check if it `is_frontend`.
    fn with_proxy(is_frontend: bool) -> Self {
        let mut story = Self::new();
        let recovery =
            RecoveryConfig { target: RecoveryTarget::Resource("proxy".into()), ..monitor().recovery };
        story.fixture.configure(|config| {
            config.groups.remove(&"mail".into());
            config.resources.insert("proxy".into(), definition(Cardinality::Uniform));
            config.monitors.insert("answers".into(), MonitorConfig { recovery, ..check_of("proxy") });
            config
                .groups
                .get_mut(&web())
                .unwrap()
                .rules
                .healthy
                .extend(is_frontend.then(|| "answers".into()));
        });
        for (instance, server) in [("proxy#1", "kiki"), ("proxy#2", "lala"), ("proxy#3", "momo")] {
            story.start(instance, server);
            story.check(server, MonitorState::Normal);
        }
        story.wait(60_000);
        story
    }

    /// `answers` checks `web`.
    fn with_check(change: impl FnOnce(&mut MonitorConfig)) -> Self {
        let (mut story, mut check) = (Self::new(), check_of("app"));
        change(&mut check);
        story.fixture.configure(|config| drop(config.monitors.insert("answers".into(), check)));
        story
    }

    fn check(&mut self, server: &str, state: MonitorState) {
        let detail = if state == MonitorState::Unknown { "" } else { "HTTP 500" };
        let report = MonitorReport { state, detail: detail.into() };
        self.ok(Command::MonitorReport { monitor: "answers".into(), server: server.into(), report });
    }

    /// `app` ends, and is online again 200 ms later.
    fn crash_app(&mut self) {
        self.retry("web");
        self.report("web", GroupState::OnlinePending);
        self.wait(200).check("kiki", MonitorState::Unknown);
        let app =
            ResourceReport { state: ResourceState::Online, detail: String::new(), since: WallTime(self.now) };
        let (epoch, resources) = (self.ownership("web").epoch, [("app".into(), app)].into());
        let report =
            GroupReport { epoch, server: "kiki".into(), state: GroupState::Online, resources, failed: None };
        self.ok(Command::Report { group: web(), report });
    }

    fn verdict_as(&self, service: &str, change: impl FnOnce(&mut Observer)) -> String {
        let mut observer = Observer::new("momo".into(), WallTime(self.now));
        change(&mut observer);
        let found = assess(self.state(), &observer).into_iter().find(|one| one.name == service);
        found.map(|one| format!("{}: {}", one.verdict().word(), one.evidence)).unwrap_or_default()
    }

    fn verdict(&self, service: &str) -> String {
        self.verdict_as(service, |_| ())
    }

    fn leave_for_health(&mut self) {
        self.ask_release("web", Reason::RuleUnmet { group: web(), unmet: "`answers` to pass".into() });
        self.stop("web");
        self.start("web", "lala");
    }
}

fn check_of(target: &str) -> MonitorConfig {
    let kind = MonitorKind::Exec { command: vec!["check".into()], user: None, directory: None };
    MonitorConfig {
        kind,
        interval: Duration::from_secs(2),
        retries: 2,
        target: Some(target.into()),
        ..monitor()
    }
}

#[test]
fn a_service_serves_only_with_a_lease_and_a_pass() {
    let mut story = Story::with_check(|_| ());
    assert_eq!(story.verdict("web"), "unknown: monitor answers has not passed on kiki yet");
    story.check("kiki", MonitorState::Normal);
    story.check("lala", MonitorState::Error);
    assert_eq!(story.verdict("web"), "serving: monitor answers passes on kiki");
    let lost = story.verdict_as("web", |observer| observer.unreachable.extend(["kiki".into()]));
    assert_eq!(lost, "down: kiki has lost its lease");
    let alone = story.verdict_as("web", |observer| observer.has_quorum = false);
    assert_eq!(alone, "unknown: the state of web is not known without a quorum");
    story.ok(Command::StopGroup { group: web(), force: false });
    assert_eq!(story.verdict("web"), "stopped: web is stopped on purpose");
    assert_eq!(story.state().incidents.last, 0);
}

#[test]
fn only_a_group_that_is_meant_to_fail_over_is_degraded_without_a_successor() {
    let stranded = |change: fn(&mut GroupConfig)| {
        let mut story = Story::new();
        story.fixture.configure_web(change);
        story.verdict_as("web", |observer| observer.stranded.extend([web()]))
    };
    assert_eq!(stranded(|_| ()), "degraded: no other server could take web");
    assert!(stranded(|web| web.failover = Automatic::Manual).starts_with("serving"));
    assert!(stranded(|web| web.servers.truncate(1)).starts_with("serving"));
}

#[test]
fn a_failed_check_is_an_outage_without_a_restart_unless_it_only_warns() {
    let mut story = Story::with_check(|_| ());
    story.check("kiki", MonitorState::Error);
    assert_eq!(story.verdict("web"), "down: monitor answers failed on kiki: HTTP 500");
    story.wait(1000).check("kiki", MonitorState::Normal);
    assert!(
        story.summary().starts_with("resolved | web: running again on kiki, 5.0 s"),
        "{}",
        story.summary()
    );

    let mut story = Story::with_check(|check| (check.recovery.restarts, check.recovery.failovers) = (0, 0));
    story.check("kiki", MonitorState::Error);
    assert_eq!(story.verdict("web"), "degraded: monitor answers warns on kiki: HTTP 500");
    assert_eq!(story.state().incidents.last, 0);
}

#[test]
fn an_outage_awaits_the_check_even_if_a_crash_has_opened_its_incident() {
    let mut story = Story::with_check(|_| ());
    story.crash("web");
    story.wait(5000).check("kiki", MonitorState::Error);
    story.check("kiki", MonitorState::Unknown);
    story.report("web", GroupState::OnlinePending);
    story.report("web", GroupState::Online);
    assert_eq!(story.incident().status(), Status::Down);
    assert_eq!(story.verdict("web"), "down: web has not recovered from a failure");
    story.check("kiki", MonitorState::Normal);
    assert_eq!(story.incident().status(), Status::Resolved);
}

#[test]
fn a_group_that_stays_online_without_its_link_is_down() {
    let mut story = Story::new();
    let lacks = |what: Option<&str>| {
        let (resource, server, what) = ("app".into(), "kiki".into(), what.map(str::to_owned));
        Command::Lacks { group: web(), epoch: Epoch(1), resource, server, what }
    };
    story.ok(lacks(Some("eth0 has no link")));
    assert_eq!(story.verdict("web"), "down: resource app failed on kiki: eth0 has no link");
    story.wait(3000).report("web", GroupState::Online);
    assert!(story.summary().starts_with("down | web: down for 3.0 s"), "{}", story.summary());
    story.ok(lacks(None));
    assert_eq!(story.incident().status(), Status::Resolved);
}

#[test]
fn a_clone_is_down_only_while_no_instance_serves() {
    let mut story = Story::with_proxy(false);
    story.report("proxy#2", GroupState::Error);
    assert_eq!(story.verdict("proxy"), "degraded: proxy lacks 1 of 3 instances");
    assert!(story.summary().starts_with("degraded | proxy#2 is down; no service is"), "{}", story.summary());
    story.report("proxy#3", GroupState::Error);
    story.wait(9000).report("proxy#1", GroupState::Error);
    assert_eq!(story.verdict("proxy"), "down: proxy#1 does not run");
    story.wait(2000).report("proxy#2", GroupState::Online);
    story.wait(9000);
    let incidents = story.state().incidents.all();
    let found: Vec<_> = incidents.map(|it| (it.status(), it.outage(WallTime(story.now)).as_secs())).collect();
    assert_eq!(found, [(Status::Resolved, 0), (Status::Degraded, 0), (Status::Degraded, 2)]);
    story.report("proxy#1", GroupState::Online);
    story.report("proxy#3", GroupState::Online);
    assert_eq!(story.state().incidents.open().next(), None);
}

#[test]
fn the_outage_of_a_lost_proxy_ends_when_its_address_has_moved() {
    let mut story = Story::with_proxy(true);
    assert_eq!(story.verdict("proxy"), "", "it is part of web");
    story.lose("kiki", 1000);
    story.start("web", "lala");
    story.wait(60_000);
    assert_eq!(
        story.summary(),
        "degraded | web: failed over to lala, 1.1 s outage | kiki stopped responding"
    );
    assert_eq!(story.verdict("web"), "degraded: proxy lacks 1 of 3 instances");
    story.boot("kiki");
    assert!(story.summary().starts_with("degraded"), "{}", story.summary());
    story.start("proxy#1", "kiki");
    assert!(story.summary().starts_with("resolved | web: failed over to lala, 1.1 s"), "{}", story.summary());
}

#[test]
fn a_sick_proxy_and_the_move_of_its_address_are_one_outage() {
    let mut story = Story::with_proxy(true);
    story.check("momo", MonitorState::Error);
    assert_eq!(story.incident().affected, 0, "no client uses that instance");
    story.check("momo", MonitorState::Normal);
    story.wait(60_000).check("kiki", MonitorState::Error);
    assert_eq!(story.verdict("web"), "down: web has not recovered from a failure");
    story.leave_for_health();
    let incident = story.state().incidents.get(2).unwrap();
    assert_eq!((incident.status(), &incident.groups[..]), (Status::Degraded, &[web()][..]));
    assert_eq!((incident.outage(WallTime(story.now)).as_millis(), story.state().incidents.last), (4200, 2));
}

#[test]
fn an_address_that_leaves_a_stopping_proxy_opens_an_incident_only_if_that_has_failed() {
    let left = || {
        let mut story = Story::with_proxy(true);
        story.report("proxy#1", GroupState::OfflinePending);
        story.ask_release("web", Reason::RuleUnmet { group: web(), unmet: "`answers` to pass".into() });
        story.stop("web");
        assert_eq!(story.state().incidents.last, 0);
        story
    };
    let mut planned = left();
    planned.start("web", "lala");
    assert_eq!(planned.state().incidents.last, 0);
    let mut failed = left();
    failed.report("proxy#1", GroupState::Error);
    assert!(failed.summary().starts_with("down | web: down for 0.1 s"), "{}", failed.summary());
}

#[test]
fn a_closed_incident_stays_as_it_is_and_its_recurrence_links_to_it() {
    let faults: [fn(&mut Story); 2] = [
        |story| story.crash("web"),
        |story| {
            story.lose("lala", 1000);
            story.wait(1000).boot("lala");
        },
    ];
    for fault in faults {
        let mut story = Story::new();
        fault(&mut story);
        let (closed, alerts) = (story.incident().clone(), story.state().incidents.alerts.len());
        fault(story.wait(60_000));
        let log = &story.state().incidents;
        assert_eq!(log.get(1), Some(&closed));
        assert_eq!(log.alerts.values().filter(|incident| **incident == 1).count(), alerts);
        let recurrence = log.get(2).unwrap();
        assert_eq!((recurrence.follows(), recurrence.reopened), (Some(1), 1));
        let cause = describe(story.state(), recurrence, WallTime(story.now)).cause;
        assert!(cause.starts_with("soon after incident 1: "), "{cause}");
        // Its resolution needs 40 s to settle, so further flapping stays in it.
        fault(story.wait(30_000));
        assert_eq!(story.state().incidents.last, 2);
    }
}

#[test]
fn below_level_21_every_instance_counts_and_an_online_group_is_never_down() {
    let mut story = Story::with_proxy(true);
    story.fixture.state.level.as_mut().unwrap().value = Level::AWAITED;
    story.check("kiki", MonitorState::Error);
    assert_eq!(story.state().incidents.last, 0);
    story.report("proxy#2", GroupState::Error);
    assert_eq!(story.incident().status(), Status::Down);
}

/// `web` promotes `pg`, which has an instance on lala.
fn with_database(level: Level) -> Story {
    let typed = |name: &str, key: &str, value: Value| {
        let (name, values) = (name.into(), BTreeMap::from([(key.to_owned(), value)]));
        ResourceConfig::of(ResourceKind::Typed(TypedConfig { name, values, per_server: BTreeMap::new() }))
    };
    let mut story = Story::at(level);
    story.fixture.configure(|config| {
        let resource = typed("ocf:tasuki:postgresql", "promotable", Value::Boolean(true));
        let pg = crate::config::ResourceDefinition { resource, ..definition(Cardinality::Uniform) };
        config.resources.insert("pg".into(), pg);
        let promoted = typed("promoted", "of", Value::String("pg".into()));
        config.groups.get_mut(&web()).unwrap().resources.insert("main".into(), promoted);
    });
    story.start("pg#2", "lala");
    story
}

fn note(name: &str, value: String) -> Command {
    Command::Note { name: name.into(), server: None, value: Some(value), until_reboot: false }
}

fn record(position: &str) -> Command {
    note(
        "pg-sync:2:2",
        format!("primary=lala standbys=momo term=2 origin=kiki-1 timeline=3 position={position}"),
    )
}

#[test]
fn the_outage_of_a_database_lasts_until_its_new_primary_has_committed() {
    for (level, expected) in [(Level::WHOLE_OUTAGES, 21_100), (Level::VERDICTS, 1100)] {
        let mut story = with_database(level);
        story.lose("kiki", 1000);
        story.ok(record("2:0/3000000"));
        story.start("web", "lala");
        story.wait(20_000).ok(record("3:0/3000148"));
        let outage = story.incident().outage(WallTime(story.now + 5000));
        assert_eq!((story.incident().status(), outage.as_millis()), (Status::Degraded, expected));
    }
}

#[test]
fn a_missing_standby_is_blamed_on_a_recent_failure_only_until_the_next_planned_stop() {
    for is_restarted in [false, true] {
        let mut story = with_database(Level::COMMITTED_INCIDENTS);
        story.crash("web");
        story.wait(30_000);
        if is_restarted {
            story.stop("web");
            story.start("web", "kiki");
        }
        let alone = "primary=kiki standbys= term=2 origin=kiki-1 timeline=3 position=3:0/3000148";
        story.ok(note("pg-sync:9:9", alone.to_owned()));
        assert_eq!(story.alert_kinds().contains(&"no-standby".to_owned()), !is_restarted);
    }
}

#[test]
fn commits_have_waited_before_their_report_but_not_during_an_earlier_outage() {
    let outage = |level, served_for| {
        let mut story = with_database(level);
        story.lose("kiki", 1000);
        story.ok(record("3:0/3000148"));
        story.assign("web", "lala");
        let mut report = GroupReport {
            epoch: story.ownership("web").epoch,
            server: "lala".into(),
            state: GroupState::Online,
            resources: BTreeMap::new(),
            failed: None,
        };
        report.resources.insert(
            "main".into(),
            ResourceReport {
                state: ResourceState::Online,
                detail: String::new(),
                since: WallTime(story.now),
            },
        );
        story.ok(Command::Report { group: web(), report });
        let health = "term=2 obstacle=standby checkpoint=0 flushed=0/1 replayed= slots=";
        story.wait(served_for).ok(note("pg-health", health.to_owned()));
        story.state().incidents.down[&web()].length(WallTime(story.now)).as_millis()
    };
    assert_eq!([60_000, 2000].map(|served_for| outage(Level::GAP_REPORTS, served_for)), [5000, 2000]);
    assert_eq!(outage(Level::WHOLE_OUTAGES, 60_000), 0, "as older members record it");
}

#[test]
fn the_outage_after_a_crash_lasts_until_each_check_has_passed() {
    let mut story = Story::with_check(|check| check.timing = MonitorTiming::WhileActive);
    let second = MonitorConfig { timing: MonitorTiming::WhileActive, ..check_of("app") };
    story.fixture.configure(|config| drop(config.monitors.insert("second".into(), second)));
    story.crash_app();
    assert_eq!(story.verdict("web"), "down: web has not recovered from a failure");
    story.wait(20_000).check("kiki", MonitorState::Normal);
    assert_eq!(story.incident().status(), Status::Down);
    let report = MonitorReport { state: MonitorState::Normal, detail: String::new() };
    story.wait(1000).ok(Command::MonitorReport { monitor: "second".into(), server: "kiki".into(), report });
    assert!(
        story.summary().starts_with("resolved | web: running again on kiki, 21.2 s outage"),
        "{}",
        story.summary()
    );
    let outage = story.state().incidents.outages_of(1).next().unwrap();
    assert_eq!(outage.checked.as_ref().unwrap().at.0 - outage.online.as_ref().unwrap().at.0, 21_000);
}

#[test]
fn an_outage_does_not_wait_for_a_check_that_is_late_absent_or_only_warns() {
    let changes: [fn(&mut MonitorConfig); 4] = [
        |check| check.timing = MonitorTiming::Always,
        |check| check.start_delay = Duration::from_secs(60),
        |check| check.servers = vec!["lala".into()],
        |check| (check.recovery.restarts, check.recovery.failovers) = (0, 0),
    ];
    for change in changes {
        let mut story = Story::with_check(|check| {
            check.timing = MonitorTiming::WhileActive;
            change(check);
        });
        story.crash_app();
        assert_eq!(story.incident().status(), Status::Resolved);
    }
}

#[test]
fn a_degraded_answer_ends_the_outage_of_a_failed_check() {
    let mut story = Story::with_check(|_| ());
    story.check("kiki", MonitorState::Error);
    story.wait(1000).check("kiki", MonitorState::Caution);
    assert_eq!(story.verdict("web"), "degraded: monitor answers warns on kiki: HTTP 500");
    assert_eq!(story.incident().status(), Status::Resolved);
}

#[test]
fn a_ride_through_does_not_end_an_outage_that_waits_for_its_check() {
    let mut story = Story::with_check(|check| check.timing = MonitorTiming::WhileActive);
    story.crash_app();
    let since = story.now + 1000;
    story.wait(5000).gap("kiki", since, false);
    assert!(story.state().incidents.has_failed(&web()));
}

#[test]
fn a_check_that_never_passes_after_a_crash_is_the_evidence_and_its_alert_joins_the_incident() {
    let mut story = Story::with_check(|check| check.timing = MonitorTiming::WhileActive);
    story.crash_app();
    let report = MonitorReport { state: MonitorState::Unknown, detail: "HTTP 500".into() };
    story.wait(10_000).ok(Command::MonitorReport {
        monitor: "answers".into(),
        server: "kiki".into(),
        report,
    });
    assert_eq!(story.verdict("web"), "down: monitor answers failed on kiki: HTTP 500");
    story.wait(50_000).check("kiki", MonitorState::Error);
    story.wait(1000).check("kiki", MonitorState::Normal);
    assert_eq!(story.alert_kinds(), ["resource-failed", "monitor-error", "-monitor-error"]);
    story.assert_all_alerts_are_attached();
}
