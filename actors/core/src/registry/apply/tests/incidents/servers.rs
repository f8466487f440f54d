//! Incidents of lost servers and of a lost quorum.

use super::*;
use crate::config::{HeartbeatPath, MirrorDiskConfig};

impl Story {
    pub(super) fn gap(&mut self, server: &str, since: u64, restarted: bool) {
        let gap = Gap { since: WallTime(since), until: WallTime(self.now), restarted };
        self.ok(Command::ReportGap { server: server.into(), gap });
    }
}

#[test]
fn a_failover_is_measured_from_the_last_heartbeat_and_is_open_until_the_server_returns() {
    let mut story = Story::new();
    story.lose("kiki", 3800);
    assert_eq!(story.summary(), "down | web: down for 3.8 s | kiki stopped responding");
    story.start("web", "lala");
    assert_eq!(
        story.summary(),
        "degraded | web: failed over to lala, 3.9 s outage | kiki stopped responding"
    );
    let did = describe(story.state(), story.incident(), WallTime(story.now)).did;
    assert_eq!(did, ["declared kiki lost after 3.8 s", "failed web over to lala"]);
    story.wait(60_000).boot("kiki");
    story.gap("kiki", 90_000, true);
    assert_eq!(
        story.summary(),
        "resolved | web: failed over to lala, 3.9 s outage | kiki stopped responding"
    );
    story.assert_all_alerts_are_attached();
}

#[test]
fn a_move_after_a_failover_announces_no_failover() {
    let mut story = Story::new();
    story.lose("kiki", 1000);
    story.start("web", "lala");
    story.boot("kiki");
    story.wait(600_000).ok(Command::MoveGroup { group: web(), to: Some("kiki".into()), force: false });
    story.stop("web");
    story.start("web", "kiki");
    assert_eq!(story.alert_kinds(), ["server-lost", "group-failover", "-server-lost"]);
    assert_eq!(story.incident().reopened, 0);
}

#[test]
fn planned_shutdowns_raise_nothing() {
    let mut story = Story::new();
    story.ok(Command::ServerLeave { server: "kiki".into(), after: AfterStop::Nothing });
    assert!(is_planned(story.state(), &"kiki".into(), WallTime(story.now)));
    story.ask_release("web", Reason::ServerLeaving { server: "kiki".into() });
    story.stop("web");
    story.start("web", "lala");
    story.ok(stopped("kiki", 1));
    // The last servers of a cluster shutdown have no quorum to say that they have stopped.
    story.ok(Command::SetMode { mode: ClusterMode::Stopping(AfterStop::Nothing) });
    story.ask_release("web", Reason::ClusterStopping);
    story.stop("web");
    story.wait(600_000).boot("lala");
    story.lose("momo", 1000);
    story.start("web", "lala");
    assert_eq!((story.state().incidents.last, story.alert_kinds()), (0, vec![]));
}

#[test]
fn a_lost_server_without_groups_is_an_incident_until_it_is_back() {
    let mut story = Story::new();
    story.lose("momo", 1000);
    assert_eq!(story.summary(), "degraded | momo is lost; no service is affected | momo stopped responding");
    story.wait(4000).boot("momo");
    assert!(story.summary().starts_with("resolved | momo: back after 5.0 s"), "{}", story.summary());
}

#[test]
fn a_group_is_down_while_it_waits_for_its_server() {
    let mut story = Story::new();
    let (server, incarnation) = (ServerName::from("kiki"), Incarnation(1));
    let revoke = Command::RevokeGroups { server, incarnation, groups: BTreeMap::new() };
    story.because(Some(Reason::LeaseRanOut { silent: Duration::from_secs(1) }), revoke);
    assert_eq!(story.incident().status(), Status::Down);
    story.wait(2000).ok(started("kiki", 1, "boot-1"));
    story.gap("kiki", 99_500, false);
    assert!(
        story.summary().starts_with("resolved | web: running again on kiki, 3.0 s"),
        "{}",
        story.summary()
    );
    assert_eq!(story.state().incidents.ended.len(), 1);
}

/// Each order of the numbers below `count`.
fn orders(count: usize) -> Vec<Vec<usize>> {
    let Some(last) = count.checked_sub(1) else { return vec![Vec::new()] };
    let insert = |order: Vec<usize>| (0..count).map(move |at| [&order[..at], &[last], &order[at..]].concat());
    orders(last).into_iter().flat_map(insert).collect()
}

#[test]
fn a_lost_quorum_is_on_record_once_in_whatever_order_the_servers_report() {
    for order in orders(3) {
        let mut story = Story::new();
        story.wait(600_000);
        for step in order {
            let server = ["kiki", "lala", "momo"][step];
            if server != "kiki" {
                story.lose(server, 500);
                story.boot(server);
            }
            // The second is a retry.
            (0..2).for_each(|_| {
                story.gap(server, if server == "kiki" { 100_000 } else { 95_000 }, server != "kiki")
            });
        }
        assert!(
            story.summary().starts_with(
                "resolved | web: running again on kiki, 10 min 0 s outage | the quorum was lost for 10 min"
            ),
            "{}",
            story.summary()
        );
        assert_eq!(story.state().incidents.ended.len(), 1);
        assert_eq!(story.alert_kinds().iter().filter(|kind| *kind == "quorum-lost").count(), 1);
    }
}

#[test]
fn a_crash_just_after_another_servers_return_is_no_loss_of_the_quorum() {
    let mut story = Story::new();
    story.lose("lala", 1000);
    story.wait(10_000).boot("lala");
    story.gap("lala", 95_000, true);
    // kiki last saved its time while lala was still away.
    let saved = story.now - 3000;
    story.wait(5000).lose("kiki", 1000);
    story.start("web", "lala");
    story.wait(15_000).boot("kiki");
    story.gap("kiki", saved, true);
    assert_eq!(story.incident().cause, Cause::ServerLost { server: "lala".into() });
    assert!(!story.alert_kinds().contains(&"quorum-lost".to_owned()));
}

#[test]
fn the_outage_of_all_servers_is_on_record_with_its_length() {
    for order in orders(3) {
        let mut story = Story::new();
        story.wait(3_600_000);
        for step in order {
            // The third server stays off.
            match ["kiki", "lala", "momo"][step] {
                "momo" => story.lose("momo", 500),
                server => {
                    story.boot(server);
                    story.gap(server, 100_000, true);
                }
            }
        }
        story.start("web", "kiki");
        assert!(
            story
                .summary()
                .starts_with("degraded | web: running again on kiki, 1 h 0 min outage | the quorum"),
            "{}",
            story.summary()
        );
    }
}

#[test]
fn a_power_loss_that_reopens_an_incident_counts_from_the_loss_but_no_time_twice() {
    // The first outage lasts 1.1 s, until 100.1 s. The servers are off until 108.1 s.
    let outage = |level, saved_at, is_reported_late| {
        let mut story = Story::at(level);
        story.lose("kiki", 1000);
        story.start("web", "lala");
        story.boot("kiki");
        story.wait(8000);
        let servers = ["kiki", "lala", "momo"];
        servers.into_iter().for_each(|server| story.boot(server));
        if is_reported_late {
            story.start("web", "lala");
        }
        servers.into_iter().for_each(|server| story.gap(server, saved_at, true));
        if !is_reported_late {
            story.start("web", "lala");
        }
        story.incident().outage(WallTime(story.now)).as_millis()
    };
    for is_reported_late in [false, true] {
        assert_eq!(outage(Level::WHOLE_OUTAGES, 102_100, is_reported_late), 7200);
        assert_eq!(outage(Level::WHOLE_OUTAGES, 100_000, is_reported_late), 9200);
        assert_eq!(outage(Level::VERDICTS, 102_100, is_reported_late), 1200, "as older members record it");
    }
}

#[test]
fn a_loss_soon_after_a_gap_of_the_same_server_counts_from_its_last_heartbeat() {
    for (level, expected) in [(Level::GAP_REPORTS, 1000 + 3000), (Level::WHOLE_OUTAGES, 1000 + 7000)] {
        let mut story = Story::at(level);
        story.wait(1000).gap("kiki", 100_000, false);
        story.wait(7000).lose("kiki", 3000);
        assert_eq!(story.incident().outage(WallTime(story.now)).as_millis(), expected);
        assert!(story.summary().ends_with("| kiki stopped responding"), "{}", story.summary());
    }
}

/// kiki's cable is out for 2 s, and its lease expires for 100 ms after a `pause`.
fn pull_cable(story: &mut Story, pause: u64) {
    let address = ResourceConfig::of(ResourceKind::FloatingIp(crate::config::FloatingIpConfig {
        address: [10, 0, 0, 7].into(),
        prefix: 24,
        device: None,
        per_server: BTreeMap::new(),
        extras: Default::default(),
    }));
    story.fixture.configure_web(|web| drop(web.resources.insert("ip".into(), address)));
    let lacks = |what: Option<&str>| {
        let (resource, server, what) = ("ip".into(), "kiki".into(), what.map(str::to_owned));
        Command::Lacks { group: web(), epoch: Epoch(1), resource, server, what }
    };
    story.ok(lacks(Some("eth0 has no link")));
    story.wait(2000).ok(lacks(None));
    story.wait(pause + 100).gap("kiki", 102_000 + pause, false);
}

#[test]
fn the_failure_of_a_program_does_not_hide_a_lost_quorum() {
    let mut story = Story::new();
    story.report("web", GroupState::Error);
    story.wait(9000).gap("kiki", 101_000, false);
    let causes: Vec<_> = story.state().incidents.all().map(|it| it.cause.word()).collect();
    assert_eq!(causes, ["resource-failed", "quorum-lost"]);
}

#[test]
fn the_last_report_of_a_power_loss_does_not_backdate_a_second_loss() {
    for (level, expected) in [(Level::GAP_REPORTS, 180_100), (Level::WHOLE_OUTAGES, 100_000)] {
        let mut story = Story::at(level);
        story.wait(60_000).lose("momo", 500);
        for server in ["kiki", "lala"] {
            story.boot(server);
            story.gap(server, 100_000, true);
        }
        story.start("web", "kiki");
        story.wait(21_000).lose("kiki", 1000);
        story.wait(1000).boot("momo");
        story.gap("momo", 100_000, true);
        let since = story.state().incidents.down[&web()].since;
        assert_eq!(since, WallTime(expected), "{level}");
    }
}

#[test]
fn a_group_that_has_served_on_a_restarted_node_leaves_it_as_planned() {
    let mut story = Story::new();
    story.wait(4000).ok(started("kiki", 2, "boot-1"));
    let gap = Gap { since: WallTime(100_000), until: WallTime(story.now), restarted: true };
    story.report("web", GroupState::OnlinePending);
    story.wait(300).report("web", GroupState::Online);
    story.wait(300).ask_release("web", Reason::OperatorMoved { by: "aoi".into() });
    story.stop("web");
    story.start("web", "lala");
    story.ok(Command::ReportGap { server: "kiki".into(), gap });
    assert_eq!(story.incident().outage(WallTime(story.now)).as_millis(), 4300);
}

#[test]
fn a_later_loss_of_all_servers_does_not_continue_the_incident_of_a_link() {
    let mut story = Story::new();
    pull_cable(&mut story, 0);
    story.wait(8000);
    ["kiki", "lala", "momo"].into_iter().for_each(|server| story.boot(server));
    assert_eq!(story.state().incidents.all().map(|it| it.servers.len()).collect::<Vec<_>>(), [1, 3]);
    assert_eq!(story.state().incidents.down[&web()].incident, Some(2));
}

#[test]
fn a_lost_link_and_the_gap_that_follows_are_one_incident() {
    let incidents = |level, pause| {
        let mut story = Story::at(level);
        pull_cable(&mut story, pause);
        let all = story.state().incidents.all();
        all.map(|it| (it.status(), it.outage(WallTime(story.now)).as_millis())).collect::<Vec<_>>()
    };
    assert_eq!(incidents(Level::GAP_REPORTS, 50), [(Status::Resolved, 2100)]);
    let apart = [(Status::Resolved, 2000), (Status::Resolved, 100)];
    assert_eq!(incidents(Level::GAP_REPORTS, 3000), apart, "the link was back long before");
    assert_eq!(incidents(Level::WHOLE_OUTAGES, 50), apart, "as older members record it");
}

#[test]
fn a_group_that_leaves_a_restarted_node_before_its_report_was_down_since_the_gap() {
    let outage = |level, moves_after, is_back_first| {
        let mut story = Story::at(level);
        story.wait(4000).ok(started("kiki", 2, "boot-1"));
        let gap = Gap { since: WallTime(100_000), until: WallTime(story.now), restarted: true };
        story.wait(moves_after).ask_release("web", Reason::DependencyStopped { on: "mail".into() });
        story.stop("web");
        story.assign("web", "lala");
        if is_back_first {
            story.report("web", GroupState::Online);
        }
        story.ok(Command::ReportGap { server: "kiki".into(), gap });
        story.report("web", GroupState::Online);
        story.incident().outage(WallTime(story.now)).as_millis()
    };
    for is_back_first in [false, true] {
        assert_eq!(outage(Level::GAP_REPORTS, 0, is_back_first), 4100);
        assert_eq!(outage(Level::GAP_REPORTS, 60_000, is_back_first), 0, "a later move is planned");
        assert_eq!(outage(Level::WHOLE_OUTAGES, 0, is_back_first), 0, "as older members record it");
    }
}

#[test]
fn a_failover_is_reported_as_finished_only_when_its_group_is_online() {
    let mut story = Story::new();
    let groups = story.add_groups(2);
    let did =
        |story: &Story| describe(story.state(), story.incident(), WallTime(story.now)).did[1..].join("; ");
    story.lose("kiki", 1000);
    groups.iter().for_each(|group| story.assign(group, "lala"));
    assert_eq!(did(&story), "began 2 failovers, which have not finished");
    story.start("web", "lala");
    story.report(&groups[0], GroupState::Online);
    assert_eq!(did(&story), "carried out 2 failovers; began 1 failover, which has not finished");
}

#[test]
fn nodes_that_crash_together_and_restart_on_the_same_boot_are_on_record_too() {
    let mut story = Story::new();
    story.wait(60_000);
    ["kiki", "lala", "momo"].into_iter().for_each(|server| story.ok(started(server, 2, "boot-1")));
    story.report("web", GroupState::OnlinePending);
    story.wait(100).report("web", GroupState::Online);
    ["lala", "kiki", "momo"].into_iter().for_each(|server| story.gap(server, 100_000, true));
    let summary = story.summary();
    assert!(
        summary.starts_with("resolved | web: running again on kiki, 1 min 0 s outage | the quorum"),
        "{summary}"
    );
    assert_eq!(story.state().incidents.ended.len(), 1);
}

#[test]
fn a_server_with_a_thousand_groups_is_one_small_incident() {
    let mut story = Story::new();
    let groups = story.add_groups(1100);
    story.lose("kiki", 1000);
    assert!(story.summary().starts_with("down | g0 and 1100 more: down"), "{}", story.summary());
    groups.iter().for_each(|group| story.start(group, "lala"));
    assert_eq!((story.incident().status(), story.incident().down), (Status::Down, 1));
    assert_eq!((story.incident().groups.len(), story.state().incidents.ended.len()), (10, OUTAGES_LIMIT));
    assert_eq!(story.alert_kinds().len(), 20);
}

#[test]
fn the_users_groups_are_named_before_the_web_managers() {
    for (others, named) in [(0, "web and WebManager"), (1, "g0 and 2 more"), (12, "g0 and 13 more")] {
        let mut story = Story::new();
        story
            .fixture
            .configure(|config| config.groups.extend([("WebManager".into(), group(&["kiki", "lala"]))]));
        story.start("WebManager", "kiki");
        let groups = if others > 0 { story.add_groups(others) } else { Vec::new() };
        story.lose("kiki", 1000);
        let text = describe(story.state(), story.incident(), WallTime(story.now));
        assert!(text.headline.starts_with(&format!("{named}: down")), "{text:?}");
        assert!(!text.next.contains("WebManager"), "{text:?}");
        groups.iter().map(String::as_str).chain(["web"]).for_each(|group| story.start(group, "lala"));
        assert!(story.summary().starts_with("down | WebManager: down"), "{}", story.summary());
        story.start("WebManager", "lala");
        assert!(story.summary().contains(&format!("| {named}: failed over")), "{}", story.summary());
    }
}

#[test]
fn a_lost_server_that_cannot_be_removed_is_to_be_replaced() {
    let advice = |lost: &str, edit: &dyn Fn(&mut ClusterConfig)| {
        let mut story = Story::new();
        story.fixture.configure(|config| {
            config.groups.remove(&"mail".into());
            config.groups.get_mut(&web()).unwrap().servers = vec!["kiki".into(), "lala".into()];
            edit(config);
        });
        story.lose(lost, 1000);
        let next = describe(story.state(), story.incident(), WallTime(story.now)).next;
        next.split('`').nth(1).unwrap().to_owned()
    };
    let mirror = |config: &mut ClusterConfig| {
        let disk = ResourceKind::MirrorDisk(MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into()));
        config.groups.get_mut(&web()).unwrap().resources.insert("data".into(), ResourceConfig::of(disk));
    };
    let serial = |config: &mut ClusterConfig| {
        config.settings.heartbeats.push(HeartbeatPath::Com { device: "/dev/ttyS0".into() });
    };
    let pool = |min| {
        move |config: &mut ClusterConfig| {
            config.pools.insert(
                "front".into(),
                PoolConfig { comment: String::new(), min, max: None, importance: 0, servers: Vec::new() },
            );
        }
    };
    assert_eq!(advice("lala", &|_| {}), "tasuki server remove lala");
    assert_eq!(advice("lala", &mirror), "tasuki server replace lala");
    assert_eq!(advice("momo", &mirror), "tasuki server remove momo");
    assert_eq!(advice("lala", &serial), "tasuki server replace lala");
    assert_eq!(advice("lala", &pool(3)), "tasuki server replace lala");
    assert_eq!(advice("lala", &pool(1)), "tasuki server remove lala");
}

#[test]
fn a_disabled_group_is_not_to_be_started() {
    for enabled in [true, false] {
        let mut story = Story::new();
        story.fixture.configure_web(|web| (web.failover, web.enabled) = (Automatic::Manual, enabled));
        story.lose("kiki", 1000);
        let next = describe(story.state(), story.incident(), WallTime(story.now)).next;
        let start = Command::StartGroup { group: web(), on: None };
        let reply = apply(&mut story.state().clone(), &proposal(story.state(), start));
        assert_eq!(matches!(reply, Reply::Applied { .. }), enabled, "{reply:?}");
        assert_eq!(next.contains("tasuki group start"), enabled, "{next}");
    }
}

#[test]
fn a_group_that_nothing_takes_over_says_why_it_waits() {
    for (failover, expected) in [
        (Automatic::Auto, "web waits for kiki until its failover delay ends"),
        (
            Automatic::Manual,
            "web waits for kiki, because its failover is manual; `tasuki group start` starts it elsewhere",
        ),
    ] {
        let mut story = Story::new();
        story.fixture.configure_web(|web| {
            (web.failover, web.failover_delay) = (failover, Some(Duration::from_secs(30)));
            web.on_quorum_loss = crate::config::QuorumLoss::Isolate;
        });
        let incarnation = Incarnation(story.incarnation("kiki"));
        let silent = Reason::LeaseRanOut { silent: Duration::from_secs(1) };
        let revoke = Command::RevokeGroups { server: "kiki".into(), incarnation, groups: Default::default() };
        story.because(Some(silent), revoke);
        assert_eq!(describe(story.state(), story.incident(), WallTime(story.now)).next, expected);
    }
}

#[test]
fn a_forced_recovery_keeps_open_incidents_and_records_the_lost_quorum() {
    let mut story = Story::new();
    story.start("mail", "lala");
    story.report("mail", GroupState::Error);
    let survivor = Survivor {
        server: "lala".into(),
        lineage: Lineage::new("history-2"),
        author: Author::Operator("test".into()),
        at: WallTime(story.wait(600_000).now),
        disks: BTreeMap::new(),
        by_word: Default::default(),
    };
    story.fixture.state = force_recovery(story.state(), &survivor).unwrap().state;
    let recovery = describe(story.state(), story.state().incidents.get(2).unwrap(), WallTime(story.now));
    assert!(recovery.cause.ends_with("recovered the cluster by force"), "{recovery:?}");
    story.boot("lala");
    story.gap("lala", 100_100, false);
    story.start("web", "lala");
    let all: Vec<_> = story.state().incidents.all().map(|one| (one.cause.word(), one.status())).collect();
    assert_eq!(all, [("resource-failed", Status::Down), ("quorum-lost", Status::Degraded)]);
    assert_eq!(story.state().incidents.get(2).unwrap().outage(WallTime(0)).as_secs(), 600);
    let next = describe(story.state(), story.state().incidents.get(2).unwrap(), WallTime(story.now)).next;
    assert!(next.starts_with("keep kiki off"), "{next}");
}

#[test]
fn a_server_knows_its_own_incident_across_a_restart_and_reports_it_once() {
    let (story, me, mut log) = (Story::new(), ServerName::from("kiki"), LeaseLog::default());
    log.on(LeaseState::NotYet, WallTime(0));
    log.on(LeaseState::Held, WallTime(1000));
    assert_eq!((log.incident(story.state(), &me), log.next_report()), (None, None), "its first start");
    log.on(LeaseState::Expired { at: WallTime(2000) }, WallTime(2100));
    log.on(LeaseState::NotYet, WallTime(9000));
    let incident = log.incident(story.state(), &me).unwrap();
    assert_eq!((incident.since, incident.status()), (WallTime(2000), Status::Down));
    assert_eq!(
        describe(story.state(), &incident, WallTime(9000)).headline,
        "kiki has no quorum: web is down there"
    );
    log.on(LeaseState::Held, WallTime(10_000));
    log.on_resumed(WallTime(2000));
    log.on(LeaseState::Held, WallTime(10_001));
    let gap = Gap { since: WallTime(2000), until: WallTime(10_000), restarted: false };
    assert_eq!((log.incident(story.state(), &me), log.next_report()), (None, Some(gap)));
    log.on_reported(gap);
    assert_eq!(log.next_report(), None);
}

#[test]
fn a_restart_is_a_gap_unless_it_was_planned() {
    for (last, expected) in [(LeaseState::Held, Some(WallTime(14_000))), (LeaseState::Planned, None)] {
        let mut log = LeaseLog::default();
        log.on(LeaseState::Held, WallTime(10_000));
        log.on(last, WallTime(14_000));
        log.on(LeaseState::NotYet, WallTime(90_000));
        log.on(LeaseState::Held, WallTime(91_000));
        assert_eq!(log.next_report().map(|gap| gap.since), expected);
    }
}

#[test]
fn a_reboot_does_not_follow_the_closed_incident_of_another_server() {
    let mut story = Story::new();
    story.boot("momo");
    assert!(story.summary().contains("momo: restarted; no service was affected"), "{}", story.summary());
    story.wait(15_000).boot("lala");
    assert_eq!(story.state().incidents.get(2).unwrap().follows(), None);
}
