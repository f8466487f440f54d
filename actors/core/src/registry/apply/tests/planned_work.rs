//! Planned work raises no alert unless it overruns, and hides no other failure.

use proptest::prelude::*;

use super::{
    monitors::monitor,
    roles::with_database,
    volumes::{outdate, up_to_date},
    *,
};
use crate::{
    config::{FloatingIpConfig, NotifyFilter, Role, TypedConfig, mirror_monitors},
    internal::alerting::{PathAlert, overdue_alerts},
    leaving::quorum::set_quorum_ends_with,
    membership::{
        readiness::BLOCKED_PORTS,
        view::{GossipState, PathState, PathView, PeerView, View},
    },
    registry::{
        alerts::{AlertCommand, Severity},
        drift::{Drift, DriftUpdate},
    },
};

const NONE: [&str; 0] = [];

/// The fixture's changes all happen at 100 ms.
fn after(minutes: u64) -> WallTime {
    WallTime(100 + minutes * 60_000)
}

impl Fixture {
    /// `web` runs on kiki, on a disk that is mirrored to lala. The monitor `gateway` runs everywhere.
    fn mirrored() -> Self {
        let mut fixture = Self::data_on_kiki();
        fixture.raise_to_newest_level();
        fixture.configure(|config| {
            config.monitors = mirror_monitors(&config.groups, &config.monitors).into_iter().collect();
            config.monitors.insert("gateway".into(), monitor());
        });
        fixture
    }

    fn ok_after(&mut self, minutes: u64, command: Command) {
        let proposal = Proposal { at: after(minutes), ..proposal(&self.state, command) };
        let reply = apply(&mut self.state, &proposal);
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }

    /// lala shuts down, and kiki continues without its replica.
    fn shut_lala_down(&mut self) {
        self.ok(Command::ServerLeave { server: "lala".into(), after: AfterStop::Reboot });
        self.volume(outdate(&["lala"])).unwrap();
        self.ok(stopped("lala", 1));
        self.ok(check("mdnw1", "kiki", MonitorState::Error));
    }

    fn overdue(&self, minutes: u64) -> Vec<String> {
        let alerts = overdue_alerts(&self.state, after(minutes)).into_iter();
        alerts.map(|(alert, _)| format!("{} {}", alert.kind, alert.object)).collect()
    }

    /// Does what the leader does.
    fn raise_overdue(&mut self, minutes: u64) {
        for (alert, _) in overdue_alerts(&self.state, after(minutes)) {
            self.ok_after(minutes, Command::Alerts { command: AlertCommand::Note { alert } });
        }
    }
}

fn check(monitor: &str, server: &str, state: MonitorState) -> Command {
    let report = MonitorReport { state, detail: "no answer".into() };
    Command::MonitorReport { monitor: monitor.into(), server: server.into(), report }
}

fn standby(server: &str, until: Option<WallTime>) -> Command {
    Command::ServerStandby { server: server.into(), until, force: false }
}

const WITHOUT_LALA: [&str; 3] =
    ["monitor-error monitor/mdnw1/kiki", "copy-behind volume/data/lala", "server-lost server/lala"];

#[test]
fn a_reboot_raises_nothing() {
    let mut fixture = Fixture::mirrored();
    fixture.shut_lala_down();
    assert_eq!(fixture.overdue(29), NONE);
    fixture.ok_after(29, started("lala", 2, "boot-2"));
    for monitor in ["gateway", "mdw1", "mdnw1"] {
        fixture.ok_after(29, check(monitor, "lala", MonitorState::Error));
    }
    assert_eq!(fixture.overdue(30), NONE);
    for (monitor, server) in [("gateway", "lala"), ("mdw1", "lala"), ("mdnw1", "lala"), ("mdnw1", "kiki")] {
        fixture.ok_after(30, check(monitor, server, MonitorState::Normal));
    }
    assert_eq!(fixture.overdue(58), NONE, "a resync takes time");
    assert_eq!(fixture.overdue(59), ["copy-behind volume/data/lala"]);
    fixture.volume(up_to_date("lala")).unwrap();
    assert_eq!((fixture.alerts(), fixture.overdue(600)), (vec![], vec![]));
}

#[test]
fn a_server_that_does_not_come_back_is_reported_once_and_its_return_resolves_that() {
    let mut fixture = Fixture::mirrored();
    fixture.shut_lala_down();
    fixture.raise_overdue(30);
    assert_eq!((fixture.alerts(), fixture.overdue(31)), (WITHOUT_LALA.map(String::from).to_vec(), vec![]));
    fixture.start("lala", 2, "boot-2");
    fixture.ok(check("mdnw1", "kiki", MonitorState::Normal));
    fixture.volume(up_to_date("lala")).unwrap();
    assert!(fixture.state.alerts.lasting.is_empty(), "{:?}", fixture.alerts());
}

#[test]
fn only_a_standby_with_an_end_allows_a_longer_absence() {
    for (until, allowed) in [(None, 30), (Some(after(240)), 240)] {
        let mut fixture = Fixture::mirrored();
        fixture.ok(standby("lala", until));
        fixture.shut_lala_down();
        assert_eq!(fixture.overdue(allowed - 1), NONE);
        assert_eq!(fixture.overdue(allowed), WITHOUT_LALA);
    }
}

#[test]
fn after_a_shutdown_of_the_cluster_the_time_counts_from_its_start() {
    let mut fixture = Fixture::alert();
    for server in ["kiki", "lala", "momo"] {
        fixture.ok(stopped(server, 1));
    }
    for server in ["kiki", "momo"] {
        fixture.ok_after(1000, started(server, 2, "boot-2"));
    }
    assert_eq!(fixture.overdue(1029), NONE);
    assert_eq!(fixture.overdue(1030), ["server-lost server/lala"]);
}

#[test]
fn a_link_that_stays_down_after_the_reboot_is_reported() {
    let mut fixture = Fixture::mirrored();
    fixture.shut_lala_down();
    fixture.ok_after(5, started("lala", 2, "boot-2"));
    assert_eq!(fixture.overdue(6), NONE);
    assert_eq!(fixture.overdue(7), ["monitor-error monitor/mdnw1/kiki"]);
}

#[test]
fn other_failures_during_a_reboot_are_raised_at_once() {
    let mut fixture = Fixture::mirrored();
    fixture.shut_lala_down();
    for (monitor, server) in [("mdw1", "kiki"), ("gateway", "kiki"), ("gateway", "momo")] {
        fixture.ok(check(monitor, server, MonitorState::Error));
        assert_eq!(fixture.alerts().pop(), Some(format!("monitor-error monitor/{monitor}/{server}")));
    }
}

#[test]
fn a_check_on_a_rebooted_server_counts_once_that_runs_a_group() {
    let mut fixture = Fixture::mirrored();
    fixture.shut_lala_down();
    fixture.start("lala", 2, "boot-2");
    fixture.ok(check("gateway", "lala", MonitorState::Error));
    assert_eq!((fixture.alerts(), fixture.overdue(0)), (vec![], vec![]));
    fixture.assign("mail", "lala", 1);
    assert_eq!(fixture.overdue(0), ["monitor-error monitor/gateway/lala"]);
}

#[test]
fn a_standby_explains_neither_a_crash_nor_a_cut_link() {
    for crashes in [true, false] {
        let mut fixture = Fixture::mirrored();
        fixture.ok(standby("lala", Some(after(240))));
        if crashes {
            fixture.lost("lala", 1);
        }
        fixture.ok(check("mdnw1", "kiki", MonitorState::Error));
        fixture.volume(outdate(&["lala"])).unwrap();
        assert_eq!(fixture.alerts()[usize::from(crashes)..], WITHOUT_LALA[..2]);
        assert_eq!(fixture.overdue(600), NONE);
    }
}

#[test]
fn an_overdue_alert_is_refused_if_its_condition_has_just_ended() {
    let mut fixture = Fixture::mirrored();
    fixture.shut_lala_down();
    let (alert, key) = overdue_alerts(&fixture.state, after(30)).remove(0);
    let mut late = proposal(&fixture.state, Command::Alerts { command: AlertCommand::Note { alert } });
    late.read = vec![(key.clone(), fixture.revision_of(&key))];
    fixture.ok(check("mdnw1", "kiki", MonitorState::Normal));
    assert!(matches!(apply(&mut fixture.state, &late), Reply::Refused(Refusal::MovedOn { .. })));
}

/// `web` is online on kiki, and the monitor `answers` checks it from every server, whether or not it runs.
fn with_checked_service() -> Fixture {
    let mut fixture = Fixture::alert();
    let http = TypedConfig { name: "http".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
    fixture.configure(|config| {
        config
            .monitors
            .insert("answers".into(), MonitorConfig { kind: MonitorKind::Look(http), ..monitor() });
        config.monitors.insert("gateway".into(), monitor());
    });
    fixture.assign("web", "kiki", 1);
    fixture.ok(report(1, "kiki", GroupState::Online));
    fixture
}

#[test]
fn a_check_of_a_stopped_service_raises_nothing() {
    let mut fixture = with_checked_service();
    fixture.ok(Command::StopGroup { group: web(), force: false });
    fixture.ok(report(1, "kiki", GroupState::OfflinePending));
    fixture.ok(check("answers", "lala", MonitorState::Error));
    assert_eq!((fixture.alerts(), fixture.overdue(600)), (vec![], vec![]));
    fixture.ok(check("gateway", "lala", MonitorState::Error));
    assert_eq!(fixture.alerts(), ["monitor-error monitor/gateway/lala"]);
}

#[test]
fn a_check_may_fail_during_a_move_but_not_after_it() {
    let mut fixture = with_checked_service();
    fixture.ok(release(1, Some("lala")));
    fixture.ok(report(1, "kiki", GroupState::OfflinePending));
    fixture.ok(check("answers", "momo", MonitorState::Error));
    fixture.ok(released(1, "kiki"));
    assert_eq!(fixture.overdue(1), NONE);
    assert_eq!(fixture.overdue(2), ["monitor-error monitor/answers/momo"], "no server has taken it");
    fixture.assign("web", "lala", 2);
    assert_eq!(fixture.overdue(29), NONE, "a start may take long");
    fixture.ok(report(2, "lala", GroupState::Online));
    assert_eq!((fixture.alerts(), fixture.overdue(0)), (vec![], vec![]));
    fixture.ok(check("answers", "momo", MonitorState::Unknown));
    assert_eq!(fixture.overdue(600), NONE);
    fixture.ok_after(1, check("answers", "kiki", MonitorState::Error));
    assert_eq!(fixture.alerts(), ["monitor-error monitor/answers/kiki"]);
    fixture.ok(Command::StopGroup { group: web(), force: false });
    assert_eq!(fixture.alerts()[1..], ["-monitor-error monitor/answers/kiki"]);
}

#[test]
fn a_check_that_passes_on_another_server_is_not_silenced_by_a_stop() {
    for fails_before_stop in [true, false] {
        let mut fixture = with_checked_service();
        fixture.ok(check("answers", "lala", MonitorState::Normal));
        if fails_before_stop {
            fixture.ok_after(1, check("answers", "momo", MonitorState::Error));
        }
        fixture.ok(Command::StopGroup { group: web(), force: false });
        fixture.ok(released(1, "kiki"));
        if !fails_before_stop {
            fixture.ok(check("answers", "momo", MonitorState::Error));
            assert_eq!(fixture.overdue(0), NONE, "lala may not have noticed the stop yet");
        }
        fixture.raise_overdue(10);
        assert_eq!(fixture.alerts(), ["monitor-error monitor/answers/momo"]);
    }
}

#[test]
fn a_ping_of_a_stopped_groups_own_address_raises_nothing() {
    let (mut fixture, address) = (Fixture::alert(), [10, 1, 0, 88].into());
    let ip = FloatingIpConfig {
        address,
        prefix: 24,
        device: None,
        per_server: BTreeMap::new(),
        extras: Default::default(),
    };
    fixture.configure_web(|web| {
        drop(web.resources.insert("ip".into(), ResourceConfig::of(ResourceKind::FloatingIp(ip))))
    });
    fixture.ok(Command::StopGroup { group: web(), force: false });
    for (name, addresses) in [("own", vec![address]), ("both", vec![address, [10, 1, 0, 1].into()])] {
        let ping = MonitorConfig { kind: MonitorKind::Ip { addresses }, ..monitor() };
        fixture.configure(|config| drop(config.monitors.insert(name.into(), ping)));
        fixture.ok(check(name, "kiki", MonitorState::Error));
    }
    assert_eq!(fixture.alerts(), ["monitor-error monitor/both/kiki"]);
}

#[test]
fn the_crash_of_a_node_explains_nothing() {
    let mut fixture = Fixture::mirrored();
    for mode in [ClusterMode::Suspended, ClusterMode::Running] {
        fixture.ok(Command::SetMode { mode });
    }
    fixture.start("lala", 2, "boot-1");
    fixture.ok(check("mdnw1", "kiki", MonitorState::Error));
    assert_eq!(fixture.alerts(), WITHOUT_LALA[..1]);

    let mut fixture = Fixture::mirrored();
    fixture.lost("lala", 1);
    fixture.start("lala", 2, "boot-2");
    fixture.ok(check("mdnw1", "kiki", MonitorState::Error));
    assert_eq!(fixture.alerts()[2..], WITHOUT_LALA[..1]);
}

fn record(standbys: &str) -> Command {
    let value = format!("primary=kiki standbys={standbys} term=1 origin=kiki-1 timeline=2 position=2:0/10");
    Command::Note { name: "pg-sync:1:9".into(), server: None, value: Some(value), until_reboot: false }
}

#[test]
fn a_database_may_lack_its_standby_only_during_planned_work() {
    let running = || {
        let mut fixture = with_database();
        for (instance, server) in [("pg#1", "kiki"), ("pg#2", "lala"), ("pg#3", "momo")] {
            fixture.assign(instance, server, 1);
        }
        fixture
    };
    let mut fixture = running();
    fixture.ok_after(60, record(""));
    assert_eq!(fixture.alerts(), ["no-standby database/pg"]);

    let mut fixture = running();
    fixture.ok_after(60, standby("lala", None));
    fixture.ok_after(60, record(""));
    assert_eq!((fixture.alerts(), fixture.overdue(89)), (vec![], vec![]));
    assert_eq!(fixture.overdue(90), ["no-standby database/pg"]);

    let mut fixture = running();
    fixture.ok(standby("momo", None));
    fixture.lost("lala", 1);
    fixture.ok(record(""));
    assert_eq!(fixture.alerts(), ["server-lost server/lala", "no-standby database/pg"]);
}

#[test]
fn a_restart_by_hand_is_expected_during_a_suspension_but_a_stray_is_not() {
    let report = |server: &str, drift| Command::ReportDrift {
        server: server.into(),
        update: DriftUpdate {
            probed: Revision(1),
            unprobed: [].into(),
            changes: vec![(web(), "app".into(), Some(drift))],
        },
    };
    let mut fixture = Fixture::alert();
    fixture.ok(Command::SetMode { mode: ClusterMode::Suspended });
    fixture.ok(report("kiki", Drift::Unconfined));
    fixture.ok(report("lala", Drift::Stray));
    assert_eq!((fixture.alerts(), fixture.overdue(60)), (vec!["stray resource/web/app".into()], vec![]));
    fixture.ok(Command::SetMode { mode: ClusterMode::Running });
    fixture.note("kiki", "restarted-under-control", "resource/web/app", "app is restarted");
    let restart = fixture.state.alerts.kept.back().unwrap();
    assert!(restart.severity == Severity::Info && !NotifyFilter::default().has(restart), "{restart:?}");
    assert_eq!(fixture.overdue(1), NONE);
    assert_eq!(fixture.overdue(2), ["unconfined resource/web/app"]);
}

#[test]
fn only_a_witness_may_be_unreachable_for_the_time_of_a_reboot() {
    let mut fixture = Fixture::alert();
    let momo = fixture.state.servers.get_mut(&"momo".into()).unwrap();
    momo.config.value.role = Role::Register { port: 29007 };
    let blocked = |ports: &str| Command::Note {
        name: BLOCKED_PORTS.name().into(),
        server: Some("kiki".into()),
        value: Some(ports.into()),
        until_reboot: true,
    };
    fixture.ok(blocked("momo/29007/public/all"));
    assert_eq!((fixture.alerts(), fixture.overdue(4)), (vec![], vec![]));
    assert_eq!(fixture.overdue(5), ["port-blocked server/kiki"]);
    fixture.ok(blocked("lala/29001/public/all momo/29007/public/all"));
    assert_eq!(fixture.alerts(), ["port-blocked server/kiki"]);
}

#[test]
fn a_lost_path_waits_for_a_reboot_only_if_a_witness_is_silent_on_all_paths() {
    let mut fixture = Fixture::alert();
    fixture.state.servers.get_mut(&"momo".into()).unwrap().config.value.role = Role::Register { port: 29007 };
    fixture.ok(stopped("kiki", 1));
    let seconds = Duration::from_secs;
    let decide = |peer: &str, other_path, held| {
        let me = if peer == "lala" { "momo" } else { "lala" };
        let paths = [("public".into(), PathView { state: other_path, ..PathView::default() })].into();
        let view = View { peers: [(peer.into(), PeerView { gossip: GossipState::Alive, paths })].into() };
        PathAlert::decide(
            &fixture.state,
            &view,
            &me.into(),
            &peer.into(),
            seconds(1),
            seconds(held),
            after(0),
        )
    };
    assert_eq!(decide("momo", PathState::Error, 0), PathAlert::HoldFor(seconds(3)));
    assert_eq!(decide("momo", PathState::Error, 3), PathAlert::HoldFor(seconds(297)));
    assert_eq!(decide("momo", PathState::Error, 300), PathAlert::Raise);
    assert_eq!(decide("momo", PathState::Normal, 3), PathAlert::Raise);
    assert_eq!(decide("lala", PathState::Error, 3), PathAlert::Raise);
    assert_eq!(decide("kiki", PathState::Error, 3), PathAlert::Drop);
}

#[test]
fn a_lost_path_waits_while_its_server_may_have_been_the_last_to_shut_down() {
    let mut fixture = Fixture::mirrored();
    let second = Duration::from_secs(1);
    let decide = |fixture: &Fixture, peer: &str, other_path, minutes| {
        let paths = [("public".into(), PathView { state: other_path, ..PathView::default() })].into();
        let view = View { peers: [(peer.into(), PeerView { gossip: GossipState::Alive, paths })].into() };
        PathAlert::decide(
            &fixture.state,
            &view,
            &"momo".into(),
            &peer.into(),
            second,
            second * 3,
            after(minutes),
        )
    };
    let hold = PathAlert::HoldFor(second * 3);
    fixture.ok(set_quorum_ends_with(Some(&"momo".into())));
    assert_eq!(decide(&fixture, "lala", PathState::Error, 600), hold);
    assert_eq!(decide(&fixture, "lala", PathState::Normal, 600), PathAlert::Raise);
    assert_eq!(decide(&fixture, "kiki", PathState::Error, 600), PathAlert::Raise, "it runs a group");
    fixture.ok_after(600, set_quorum_ends_with(None));
    assert_eq!(decide(&fixture, "lala", PathState::Error, 601), hold);
    assert_eq!(decide(&fixture, "lala", PathState::Error, 602), PathAlert::Raise);
    fixture.ok_after(602, stopped("momo", 1));
    assert_eq!(decide(&fixture, "kiki", PathState::Error, 700), hold, "momo has booted with an old registry");
}

impl Fixture {
    /// Shutdowns end the quorum, which is back after ten hours. Nothing is known of lala's shutdown.
    fn after_a_night_without_quorum() -> Self {
        let mut fixture = Self::mirrored();
        fixture.ok(set_quorum_ends_with(Some(&"momo".into())));
        fixture.ok_after(600, set_quorum_ends_with(None));
        fixture
    }

    /// The leader declares a server dead.
    fn lose_after(&mut self, minutes: u64, server: &str, silent_minutes: u64) {
        let reason = Some(Reason::LeaseRanOut { silent: Duration::from_secs(silent_minutes * 60) });
        let proposal = Proposal { at: after(minutes), reason, ..proposal(&self.state, gone(server, 1)) };
        assert!(matches!(apply(&mut self.state, &proposal), Reply::Applied { .. }));
    }
}

#[test]
fn the_last_server_to_shut_down_has_the_usual_time_to_come_back() {
    let mut fixture = Fixture::after_a_night_without_quorum();
    fixture.ok_after(600, check("mdnw1", "kiki", MonitorState::Error));
    fixture.ok_after(601, started("lala", 2, "boot-2"));
    fixture.ok_after(602, check("gateway", "lala", MonitorState::Error));
    assert_eq!((fixture.alerts(), fixture.state.incidents.last), (vec![], 0));

    let mut fixture = Fixture::after_a_night_without_quorum();
    fixture.lose_after(601, "lala", 1);
    assert_eq!((fixture.alerts(), fixture.state.incidents.last), (vec![], 0));
    assert_eq!(fixture.overdue(631), ["server-lost server/lala"]);
}

#[test]
fn a_server_that_ran_a_group_or_was_heard_after_the_quorum_returned_is_lost_at_once() {
    for (server, silent_minutes) in [("kiki", 1), ("lala", 0)] {
        let mut fixture = Fixture::after_a_night_without_quorum();
        fixture.lose_after(601, server, silent_minutes);
        assert_eq!(fixture.alerts(), [format!("server-lost server/{server}")]);
    }
    let mut fixture = Fixture::mirrored();
    fixture.ok(set_quorum_ends_with(Some(&"momo".into())));
    fixture.lose_after(1, "lala", 1);
    assert_eq!(fixture.alerts(), ["server-lost server/lala"], "the quorum has not ended yet");
}

/// One thing that may happen to lala, or to a check. The registry may refuse it.
fn perform(fixture: &mut Fixture, step: u8) {
    let incarnation = fixture.state.presence(&"lala".into()).unwrap().incarnation.0;
    let checks = [("mdnw1", "kiki"), ("mdw1", "lala"), ("gateway", "lala")];
    let (monitor, server) = checks[usize::from(step) % checks.len()];
    let lost = Reason::LeaseRanOut { silent: Duration::from_secs(1) };
    match step {
        0..3 => drop(fixture.submit(check(monitor, server, MonitorState::Error))),
        3..6 => drop(fixture.submit(check(monitor, server, MonitorState::Normal))),
        6 => drop(fixture.submit(stopped("lala", incarnation))),
        7 => drop(fixture.submit_as_leader(gone("lala", incarnation), lost)),
        8 => drop(fixture.submit(started("lala", incarnation + 1, &format!("boot-{}", incarnation + 1)))),
        9 => drop(fixture.submit(standby("lala", None))),
        10 => drop(fixture.volume(outdate(&["lala"]))),
        11 => drop(fixture.volume(up_to_date("lala"))),
        _ => fixture.raise_overdue(600),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn planned_work_only_delays_an_alert(steps in prop::collection::vec(0..13_u8, 0..20)) {
        let mut fixture = Fixture::mirrored();
        steps.into_iter().for_each(|step| perform(&mut fixture, step));
        fixture.raise_overdue(1200);
        prop_assert_eq!(fixture.overdue(1200), NONE);
        let state = &fixture.state;
        let is_active = |kind: &str, object: &str| {
            state.alerts.lasting.iter().any(|active| active.kind == kind && active.object == object)
        };
        for (monitor, entry) in &state.monitors {
            for (server, report) in entry.reports.iter().filter(|(_, report)| report.value.state.looks()) {
                let object = format!("monitor/{monitor}/{server}");
                prop_assert_eq!(is_active("monitor-error", &object), report.value.state == MonitorState::Error);
            }
        }
        let is_behind = !state.volumes[&"data".into()].value.good.contains(&"lala".into());
        prop_assert_eq!(is_active("copy-behind", "volume/data/lala"), is_behind);
        prop_assert_eq!(is_active("server-lost", "server/lala"), !state.presence(&"lala".into()).unwrap().up);
    }
}
