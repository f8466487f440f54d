//! A health port opens last and closes first.

use super::*;
use crate::{config::Value, types::HEALTH_PORT};

fn port(number: i64) -> ResourceConfig {
    let values = [("port".to_owned(), Value::Integer(number))].into();
    resource(
        ResourceKind::Typed(TypedConfig { name: HEALTH_PORT.into(), values, per_server: BTreeMap::new() }),
        0,
    )
}

/// [`group`] with the health port `lb`.
fn balanced(depends_on: Option<&str>) -> Lifecycle {
    let mut config = group().config().clone();
    let depends_on = depends_on.map(|name| vec![name.into()]);
    config.resources.insert("lb".into(), ResourceConfig { depends_on, ..port(62000) });
    Lifecycle::new(config, &"kiki".into(), &Failures::default(), Timestamp(0))
}

fn online(depends_on: Option<&str>) -> Lifecycle {
    let mut group = balanced(depends_on);
    run_scenario(&mut group, &[(begin(&["ip", "db", "watch", "lb"]), "report")]);
    group
}

fn ended(name: &str) -> Event {
    Event::Ended(name.into(), "killed".into())
}

#[test]
fn it_opens_after_resources_with_their_own_dependencies_and_closes_before_them() {
    run_scenario(
        &mut balanced(None),
        &[
            (begin(&[]), "start ip, report"),
            (started("ip"), "start db, report"),
            (started("db"), "start watch, report"),
            (started("watch"), "start lb, report"),
            (started("lb"), "report"),
            (Event::Release, "stop lb, report"),
            (stopped("lb"), "stop watch, report"),
        ],
    );
}

#[test]
fn it_is_closed_while_a_failed_resource_restarts() {
    // `db` is only an indirect dependency in the second case.
    for depends_on in [None, Some("watch")] {
        run_scenario(
            &mut online(depends_on),
            &[
                (ended("db"), "count db, start db, stop lb, report"),
                (stopped("lb"), "report"),
                (started("db"), "start lb, report"),
            ],
        );
    }
}

#[test]
fn it_closes_when_recovery_gives_up_unless_it_does_not_need_the_resource() {
    run_scenario(&mut online(None), &[(ended("watch"), "stop lb, report"), (stopped("lb"), "report")]);
    run_scenario(&mut online(Some("db")), &[(ended("watch"), "report")]);
}

#[test]
fn a_new_node_closes_it_over_a_dead_service() {
    run_scenario(&mut balanced(None), &[(begin(&["ip", "db", "lb"]), "stop lb, start watch, report")]);
}

#[test]
fn it_opens_again_after_an_isolation_although_a_check_is_inconclusive() {
    let resumed = Event::Resumed { stopped: ["lb".into()].into(), isolated_for: Duration::from_secs(1) };
    let unknown = Event::Checked("db".into(), CheckedState::Unknown, "no answer".into());
    run_scenario(&mut online(None), &[(unknown, "report"), (resumed, "start lb, report")]);
}

#[test]
fn a_push_moves_it_to_another_port_and_does_not_close_it_for_an_added_resource() {
    let mut group = online(None);
    let mut config = group.config().clone();
    config.resources.insert("extra".into(), resource(exec(), 0));
    let added = Event::Configured(Box::new(config.clone()));
    config.resources.insert("lb".into(), port(62001));
    run_scenario(
        &mut group,
        &[
            (added, "start extra, report"),
            (started("extra"), "report"),
            (Event::Configured(Box::new(config)), "stop lb, report"),
            (stopped("lb"), "start lb, report"),
        ],
    );
}

#[test]
fn a_resource_may_depend_on_it() {
    let mut config = balanced(None).config().clone();
    config.resources.get_mut(&ResourceName::from("watch")).unwrap().depends_on = Some(vec!["lb".into()]);
    let order = GroupOrder::of(&config);
    assert_eq!(order.circle(), None);
    assert_eq!(order.needs(&"lb".into()).map(ResourceName::as_str).collect::<Vec<_>>(), ["db", "ip"]);
}
