//! Non-critical members with disks, pushes and probes. `tests/recovery/non_critical_*.txt` has their escalation.

use super::*;
use crate::internal::non_critical::MemberPolicy;

/// `disk`, `db` on it, and the non-critical `report` on `db`.
fn config() -> GroupConfig {
    let disk = TypedConfig { name: "disk".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
    let report = ResourceConfig { depends_on: Some(vec!["db".into()]), ..resource(exec(), 0) };
    let resources = BTreeMap::from([
        ("disk".into(), resource(ResourceKind::Typed(disk), 1)),
        ("db".into(), resource(exec(), 1)),
        ("report".into(), report),
    ]);
    GroupConfig { resources, ..GroupConfig::default() }
}

fn set_policy(group: &mut Lifecycle, policy: MemberPolicy) -> String {
    describe(&group.on_policies([("report".into(), policy)].into(), Timestamp(1)))
}

fn waiting() -> Lifecycle {
    let mut group = Lifecycle::new(config(), &"kiki".into(), &Failures::default(), Timestamp(0));
    set_policy(&mut group, MemberPolicy::NonCritical);
    group
}

fn running() -> Lifecycle {
    let mut group = waiting();
    run_scenario(&mut group, &[(begin(&["disk", "db", "report"]), "report")]);
    group
}

fn stop_failed() -> Event {
    Event::StopFailed("report".into(), "stuck".into())
}

#[test]
fn r34_a_disk_is_not_restarted_under_a_member_that_does_not_stop() {
    let mut group = running();
    assert_eq!(set_policy(&mut group, MemberPolicy::Stopped), "stop report, report");
    run_scenario(&mut group, &[(stop_failed(), "report")]);
    assert_eq!(group.state(), GroupState::Online);
    let lost = Event::Ended("disk".into(), "gone".into());
    run_scenario(&mut group, &[(lost, "count disk, stop report, report"), (stop_failed(), "report")]);
    assert_eq!(group.failed().map(|failed| failed.kind), Some(FailureKind::Stop));
}

#[test]
fn the_restart_of_a_dependency_does_not_wait_for_its_start() {
    let mut group = waiting();
    run_scenario(&mut group, &[(begin(&["disk", "db"]), "start report, report")]);
    assert_eq!(group.state(), GroupState::Online);
    run_scenario(
        &mut group,
        &[(Event::Restart("db".into()), "stop report, report"), (stopped("report"), "stop db, report")],
    );
}

#[test]
fn a_removed_member_that_does_not_stop_holds_up_only_the_added_ones() {
    let (mut group, mut renamed) = (running(), config());
    let member = renamed.resources.remove(&"report".into()).unwrap();
    renamed.resources.insert("successor".into(), member);
    run_scenario(
        &mut group,
        &[
            (Event::Configured(Box::new(renamed)), "stop report, report"),
            (stop_failed(), "report"),
            (Event::Restart("db".into()), "stop db, report"),
            (stopped("db"), "start db, report"),
            (started("db"), "report"),
            (Event::Reset, "stop report, report"),
            (stopped("report"), "start successor, report"),
        ],
    );
}

#[test]
fn a_failed_member_follows_a_change_of_its_policy() {
    let (mut group, failed) = (running(), || Event::StartFailed("report".into(), "broken".into()));
    run_scenario(&mut group, &[(Event::Ended("report".into(), "killed".into()), "report")]);
    assert_eq!(set_policy(&mut group, MemberPolicy::Critical), "start report, report");
    run_scenario(&mut group, &[(failed(), "report")]);
    assert_eq!(group.state(), GroupState::Error);
    assert_eq!(set_policy(&mut group, MemberPolicy::NonCritical), "start report, report");
    run_scenario(&mut group, &[(failed(), "report")]);
    assert_eq!(group.state(), GroupState::Online);
}

#[test]
fn r13_a_member_without_a_probe_is_stopped_before_the_release() {
    let mut group = waiting();
    group.on_unanswered_probe(&"report".into(), Timestamp(0));
    run_scenario(
        &mut group,
        &[
            (begin(&[]), "start disk, report"),
            (Event::Release, "stop report, report"),
            (stopped("report"), "stop disk, report"),
        ],
    );
}
