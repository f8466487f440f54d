//! Tests of the incidents that the registry records, and of the alerts that come with them.

use super::{monitors::monitor, *};
use crate::{
    incidents::{
        Cause, INCIDENTS_LIMIT, Incident, OPEN_LIMIT, OUTAGES_LIMIT, Status, describe,
        local::{Gap, LeaseLog, LeaseState, is_planned},
    },
    registry::{
        Level,
        forced_recovery::{Survivor, force_recovery},
    },
};

mod drafts;
mod frozen;
mod servers;
mod services;

/// A registry at the newest level with a clock, in which `web` is online on kiki.
struct Story {
    fixture: Fixture,
    /// In milliseconds.
    now: u64,
    older_levels: frozen::OlderLevels,
}

impl Story {
    fn new() -> Self {
        let mut story = Self { fixture: Fixture::all_up(), now: 1000, older_levels: Default::default() };
        story.fixture.raise_to_newest_level();
        story.fixture.configure_web(|web| drop(web.resources.insert("app".into(), program())));
        story.start("web", "kiki");
        story.now = 100_000;
        story
    }

    fn at(level: Level) -> Self {
        let mut story = Self::new();
        story.fixture.state.level.as_mut().unwrap().value = level;
        story
    }

    fn state(&self) -> &State {
        &self.fixture.state
    }

    fn wait(&mut self, millis: u64) -> &mut Self {
        self.now += millis;
        self
    }

    fn because(&mut self, reason: Option<Reason>, command: Command) {
        let author = Author::Server("momo".into());
        let request = Proposal { author, at: WallTime(self.now), reason, ..proposal(self.state(), command) };
        self.older_levels.follow(&self.fixture.state, &request);
        let reply = apply(&mut self.fixture.state, &request);
        assert!(matches!(reply, Reply::Applied { .. }), "{request}: {reply:?}");
    }

    fn ok(&mut self, command: Command) {
        self.because(None, command);
    }

    fn ownership(&self, group: &str) -> Ownership {
        self.state().groups[&group.into()].ownership.value.clone()
    }

    fn report(&mut self, group: &str, state: GroupState) {
        let Ownership { epoch, owner, .. } = self.ownership(group);
        let failed = FailedResource { resource: "app".into(), kind: FailureKind::Start, monitor: None };
        let failed = (state == GroupState::Error).then_some(failed);
        let report = GroupReport { epoch, server: owner.unwrap(), state, resources: BTreeMap::new(), failed };
        self.ok(Command::Report { group: group.into(), report });
    }

    /// Assigns a group as placement would.
    fn assign(&mut self, group: &str, server: &str) {
        let Ownership { epoch, vacated, .. } = self.ownership(group);
        let event = vacated.as_ref().map_or(StartEvent::Start, |vacate| vacate.event);
        let command =
            Command::Assign { group: group.into(), server: server.into(), epoch: epoch.next(), event };
        self.because(vacated.map(|vacate| vacate.reason), command);
    }

    fn start(&mut self, group: &str, server: &str) {
        self.assign(group, server);
        self.wait(100).report(group, GroupState::Online);
    }

    fn ask_release(&mut self, group: &str, reason: Reason) {
        let (epoch, event) = (self.ownership(group).epoch, StartEvent::Failover);
        self.because(
            Some(reason),
            Command::Release { group: group.into(), epoch, to: None, event, charge: None },
        );
    }

    /// The owner stops and releases a group.
    fn stop(&mut self, group: &str) {
        self.report(group, GroupState::OfflinePending);
        self.wait(100).report(group, GroupState::Offline);
        let Ownership { epoch, owner, .. } = self.ownership(group);
        self.ok(Command::Released { group: group.into(), epoch, server: owner.unwrap() });
    }

    fn retry(&mut self, group: &str) {
        let Ownership { epoch, owner, .. } = self.ownership(group);
        let (resource, server, kind) = ("app".into(), owner.unwrap(), FailureKind::Ended);
        let command = Command::CountRetry { group: group.into(), epoch, resource, server, kind };
        self.because(Reason::said("app: exit code 1".into()), command);
    }

    /// A program exits, and its restart takes 200 ms.
    fn crash(&mut self, group: &str) {
        self.retry(group);
        self.report(group, GroupState::OnlinePending);
        self.wait(200).report(group, GroupState::Online);
    }

    fn incarnation(&self, server: &str) -> u64 {
        self.state().presence(&server.into()).unwrap().incarnation.0
    }

    fn lose(&mut self, server: &str, silent: u64) {
        let reason = Reason::LeaseRanOut { silent: Duration::from_millis(silent) };
        self.because(Some(reason), gone(server, self.incarnation(server)));
    }

    fn boot(&mut self, server: &str) {
        let next = self.incarnation(server) + 1;
        self.ok(started(server, next, &format!("boot-{next}")));
    }

    /// The only incident.
    fn incident(&self) -> &Incident {
        assert_eq!(self.state().incidents.kept.len(), 1, "{:#?}", self.state().incidents.kept);
        self.state().incidents.all().next().unwrap()
    }

    fn summary(&self) -> String {
        let text = describe(self.state(), self.incident(), WallTime(self.now));
        format!("{} | {} | {}", self.incident().status().word(), text.headline, text.cause)
    }

    /// The kinds of all alerts, with a `-` before resolved ones.
    fn alert_kinds(&self) -> Vec<String> {
        let kept = self.state().alerts.kept.iter();
        kept.map(|alert| format!("{}{}", if alert.over { "-" } else { "" }, alert.kind)).collect()
    }

    fn assert_all_alerts_are_attached(&self) {
        for alert in &self.state().alerts.kept {
            assert_eq!(self.state().incidents.of_alert(alert.id), Some(1), "{alert:?}");
        }
    }

    fn add_groups(&mut self, count: usize) -> Vec<String> {
        let names: Vec<String> = (0..count).map(|number| format!("g{number}")).collect();
        let groups = names.iter().map(|name| (name.as_str().into(), group(&["kiki", "lala"])));
        self.fixture.configure(|config| config.groups.extend(groups));
        names.iter().for_each(|name| self.start(name, "kiki"));
        self.wait(10_000);
        names
    }
}

#[test]
fn a_failing_start_is_one_incident_with_few_alerts_and_stays_open_while_it_is_down() {
    let mut story = Story::new();
    for server in ["lala", "kiki"].repeat(10) {
        for _ in 0..3 {
            story.wait(500).retry("web");
            story.report("web", GroupState::OnlinePending);
        }
        story.report("web", GroupState::Error);
        story.ask_release("web", Reason::StartFailed { resource: "app".into(), server: "kiki".into() });
        story.stop("web");
        story.assign("web", server);
        assert_eq!(story.incident().status(), Status::Down);
    }
    let alerts = story.alert_kinds();
    assert!(alerts.len() <= 5 && !alerts.contains(&"-group-failed".to_owned()), "{alerts:?}");
    story.report("web", GroupState::Online);
    assert_eq!(story.alert_kinds().last().unwrap(), "-group-failed");
    assert_eq!((story.incident().status(), story.incident().failovers), (Status::Resolved, 20));
    story.assert_all_alerts_are_attached();
}

#[test]
fn below_level_21_flapping_is_one_incident_whose_outage_is_the_sum() {
    let mut story = Story::new();
    story.fixture.state.level.as_mut().unwrap().value = Level::AWAITED;
    story.crash("web");
    let (first, resolved) = (story.incident().settles_at().unwrap().0, story.now);
    (0..4).for_each(|_| story.wait(60_000).crash("web"));
    assert_eq!(
        story.summary(),
        "resolved | web: running again on kiki, 1.0 s outage | resource app failed on kiki: exit code 1"
    );
    assert_eq!((story.incident().reopened, story.incident().restarts), (4, 5));
    assert_eq!((first - resolved, story.incident().settles_at().unwrap().0 - story.now), (10_000, 300_000));
    assert_eq!(story.alert_kinds(), ["resource-failed"]);
    story.wait(301_000).crash("web");
    assert_eq!(story.state().incidents.last, 2);
}

#[test]
fn a_counter_that_arrives_after_the_restart_still_makes_it_an_incident() {
    let mut story = Story::new();
    story.report("web", GroupState::OnlinePending);
    story.wait(200).report("web", GroupState::Online);
    story.now -= 200;
    story.retry("web");
    assert_eq!(
        (story.incident().status(), story.incident().outage(WallTime(0)).as_millis()),
        (Status::Resolved, 200)
    );
}

#[test]
fn an_outage_counts_from_the_first_failed_check_to_the_first_good_one() {
    let mut story = Story::new();
    let (interval, target) = (Duration::from_secs(1), Some("app".into()));
    let kind = MonitorKind::Exec { command: vec!["check".into()], user: None, directory: None };
    let watch = MonitorConfig { kind, interval, retries: 2, target, ..monitor() };
    story.fixture.configure(|config| drop(config.monitors.insert("watch".into(), watch)));
    let found = |state| Command::MonitorReport {
        monitor: "watch".into(),
        server: "kiki".into(),
        report: MonitorReport { state, detail: "HTTP 500".into() },
    };
    story.ok(found(MonitorState::Error));
    let (monitor, resource, server) = ("watch".into(), "app".into(), "kiki".into());
    story.ok(Command::CountRestart { group: web(), epoch: Epoch(1), monitor, resource, server });
    story.report("web", GroupState::OnlinePending);
    story.wait(300).report("web", GroupState::Online);
    story.ok(found(MonitorState::Unknown));
    assert_eq!(story.incident().status(), Status::Down, "a restart does not show that it works");
    let mut unchecked =
        Story { fixture: story.fixture.clone(), now: story.now, older_levels: Default::default() };
    unchecked.ok(Command::SetMode { mode: ClusterMode::Suspended });
    assert_eq!(unchecked.incident().status(), Status::Resolved, "no check will come");
    story.wait(400).ok(found(MonitorState::Normal));
    assert_eq!(
        story.summary(),
        "resolved | web: running again on kiki, 2.7 s outage | monitor watch failed on kiki: HTTP 500"
    );
    assert_eq!(story.state().incidents.ended[0].checked.as_ref().unwrap().at, WallTime(story.now));
    story.assert_all_alerts_are_attached();
}

#[test]
fn a_good_check_counts_even_if_it_is_reported_before_the_group_is_online() {
    let mut story = Story::new();
    let watch = MonitorConfig { target: Some("app".into()), ..monitor() };
    story.fixture.configure(|config| drop(config.monitors.insert("watch".into(), watch)));
    let found = |state| Command::MonitorReport {
        monitor: "watch".into(),
        server: "kiki".into(),
        report: MonitorReport { state, detail: String::new() },
    };
    story.ok(found(MonitorState::Error));
    let (monitor, resource, server) = ("watch".into(), "app".into(), "kiki".into());
    story.ok(Command::CountRestart { group: web(), epoch: Epoch(1), monitor, resource, server });
    story.report("web", GroupState::OnlinePending);
    story.wait(300).ok(found(MonitorState::Normal));
    story.wait(10).report("web", GroupState::Online);
    let outage = story.state().incidents.ended[0].clone();
    assert!(outage.checked.is_some() && outage.checked == outage.online, "{outage:?}");
}

#[test]
fn a_move_is_a_planned_outage_until_its_start_fails() {
    let mut story = Story::new();
    for to in ["lala", "kiki"] {
        story.ok(Command::MoveGroup { group: web(), to: Some(to.into()), force: false });
        story.stop("web");
        story.assign("web", to);
        assert_eq!(story.state().incidents.last, 0);
        story.wait(100).report("web", if to == "lala" { GroupState::Online } else { GroupState::Error });
    }
    let planned = &story.state().incidents.ended[0];
    assert_eq!((planned.incident, planned.length(WallTime(0)).as_millis()), (None, 200));
    assert_eq!(story.summary(), "down | web: down for 0.2 s | resource app failed on kiki");
}

#[test]
fn dependants_share_the_incident_of_the_group_that_failed() {
    let mut story = Story::new();
    story.add_groups(2);
    story.report("web", GroupState::Error);
    story.ask_release("g1", Reason::DependencyStopped { on: "g0".into() });
    story.ask_release("g0", Reason::DependencyStopped { on: web() });
    story.stop("g1");
    story.stop("g0");
    story.report("web", GroupState::Online);
    assert_eq!((story.incident().status(), story.incident().affected), (Status::Down, 3));
    story.start("g0", "kiki");
    story.start("g1", "kiki");
    assert_eq!(story.incident().status(), Status::Resolved);
}

#[test]
fn an_incident_follows_a_rename_and_ends_with_a_stop_or_a_removal() {
    let down_and_renamed = || {
        let mut story = Story::new();
        story.lose("kiki", 1000);
        story.boot("kiki");
        story.ok(rename(story.state(), "web", "shop"));
        assert!(story.summary().starts_with("down | shop: down for 1.0 s"), "{}", story.summary());
        story
    };
    let mut story = down_and_renamed();
    story.start("shop", "kiki");
    assert!(story.summary().starts_with("resolved | shop: running again on kiki"), "{}", story.summary());
    let mut config = story.state().config().unwrap();
    config.groups.remove(&"shop".into());
    for command in [Command::StopGroup { group: "shop".into(), force: false }, Command::SetConfig { config }]
    {
        let mut story = down_and_renamed();
        story.ok(command);
        assert!(
            story.summary().starts_with("resolved | shop: stopped after 1.0 s outage"),
            "{}",
            story.summary()
        );
    }
}

#[test]
fn stopping_a_failed_group_clears_its_alert() {
    let mut story = Story::new();
    story.report("web", GroupState::Error);
    story.ok(Command::StopGroup { group: web(), force: false });
    story.stop("web");
    assert_eq!(story.alert_kinds(), ["group-failed", "-group-failed"]);
}

#[test]
fn the_number_of_incidents_is_bounded() {
    let mut story = Story::new();
    let groups = story.add_groups(OPEN_LIMIT + 10);
    for _ in 0..5 {
        groups.iter().for_each(|group| story.report(group, GroupState::Error));
        let open: Vec<_> = story.state().incidents.open().collect();
        assert_eq!(
            (open.len(), &open[OPEN_LIMIT].cause, open[OPEN_LIMIT].down),
            (OPEN_LIMIT + 1, &Cause::Many, 10)
        );
        groups.iter().for_each(|group| story.report(group, GroupState::Online));
        story.wait(400_000);
    }
    assert_eq!(story.state().incidents.kept.len(), INCIDENTS_LIMIT);
}

#[test]
fn nothing_changes_below_level_15_and_the_raise_finds_what_is_down() {
    let mut story = Story::new();
    story.fixture.state.level.as_mut().unwrap().value = Level::MAINTENANCE;
    story.report("web", GroupState::Error);
    story.report("web", GroupState::Offline);
    story.lose("kiki", 1000);
    assert_eq!(story.alert_kinds(), ["group-failed", "-group-failed", "server-lost"]);
    // The fixture began at the newest level.
    assert_eq!(story.state().clone().without_events().incidents, Default::default());
    story.ok(Command::RaiseLevel { level: Level::INCIDENTS });
    assert_eq!((story.incident().status(), &story.incident().groups[..]), (Status::Down, &[web()][..]));
}
