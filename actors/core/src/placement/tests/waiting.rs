//! Tests of placement that waits: for something held under an earlier configuration, and for reports of
//! missing prerequisites.

use super::*;
use crate::{
    placement::report::{UnitLocation, UnplacedReason, report},
    registry::{Item, level},
};

fn address(last: u8) -> ResourceConfig {
    let address = [10, 0, 0, last].into();
    let (per_server, extras) = (BTreeMap::new(), Default::default());
    let floating = FloatingIpConfig { address, prefix: 24, device: None, per_server, extras };
    ResourceConfig::of(ResourceKind::FloatingIp(floating))
}

/// `web` with an address runs on kiki, at the newest feature level.
fn with_address() -> Story {
    let mut story = Story::running(|web| {
        web.servers.push("mimi".into());
        web.resources.insert("ip".into(), address(7));
    });
    let (created, at) = (story.state.revision, WallTime(1));
    story.state.level = Some(Item { value: level::KNOWN, created, modified: created, at });
    story
}

fn push(story: &mut Story, change: impl FnOnce(&mut ClusterConfig)) {
    let mut config = story.state.config().unwrap();
    change(&mut config);
    assert!(matches!(story.submit(Command::SetConfig { config }), Reply::Applied { .. }));
}

fn why_nowhere(story: &Story, group: &str) -> String {
    let input = Input { state: &story.state, fit: &story.fit, since_start: story.since_start };
    match report(&input, &group.into()).unwrap().place {
        UnitLocation::Nowhere { because } => {
            assert!(matches!(because, UnplacedReason::StillHeld { .. }), "{because}");
            because.to_string()
        }
        other => panic!("{other}"),
    }
}

#[test]
fn a_renamed_group_starts_once_the_old_one_has_let_go() {
    let mut story = with_address();
    push(&mut story, |config| {
        let web = config.groups.remove(&"web".into()).unwrap();
        config.groups.insert("www".into(), web);
    });
    assert_eq!(story.decide(), "", "web still stops");
    assert_eq!(why_nowhere(&story, "www"), "it waits for web, which still has 10.0.0.7");
    story.released();
    assert_eq!(story.decide(), "kiki owns www, epoch 1 (the group starts with the cluster)");
    assert!(story.state.held.is_empty());
}

#[test]
fn a_resource_that_went_to_another_group_is_waited_for_as_long_as_its_old_group_runs() {
    let mut story = with_address();
    push(&mut story, |config| {
        let web = config.groups.get_mut(&"web".into()).unwrap();
        let ip = web.resources.remove(&"ip".into()).unwrap();
        let front = GroupConfig { resources: [("ip".into(), ip)].into(), ..web.clone() };
        config.groups.insert("front".into(), front);
    });
    assert_eq!(story.decide(), "");
    assert_eq!(why_nowhere(&story, "front"), "it waits for web, which still has 10.0.0.7");
    // After the change is reverted, no other group claims it.
    push(&mut story, |config| {
        let ip = config.groups.remove(&"front".into()).unwrap().resources.remove(&"ip".into()).unwrap();
        config.groups.get_mut(&"web".into()).unwrap().resources.insert("ip".into(), ip);
    });
    assert_eq!((story.decide(), story.state.held.is_empty()), (String::new(), true));
}

#[test]
fn unrelated_groups_are_not_waited_for() {
    let mut story = with_address();
    push(&mut story, |config| {
        let mut web = config.groups.remove(&"web".into()).unwrap();
        web.resources = [("other-ip".into(), address(8))].into();
        config.groups.insert("www".into(), web);
    });
    assert_eq!(story.decide(), "kiki owns www, epoch 1 (the group starts with the cluster)");
}

fn report_missing(story: &mut Story, server: &str, what: Option<&str>) {
    let (epoch, what) = (story.epoch(), what.map(Into::into));
    let (group, resource, server) = ("web".into(), "ip".into(), server.into());
    let reply = story.submit(Command::Lacks { group, epoch, resource, server, what });
    assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
}

const BETTER: &str = "web (epoch 1) should be released \
                      (what ip needs of the outside is missing on kiki, and not elsewhere)";

#[test]
fn a_blocked_group_moves_to_the_best_capable_server_after_it_has_probed() {
    let mut story = with_address();
    report_missing(&mut story, "kiki", Some("no carrier"));
    assert_eq!(story.decide(), "");
    report_missing(&mut story, "mimi", None);
    assert_eq!(story.decide(), "", "lala would be better, and has not looked yet");
    let mut other = Story { state: story.state.clone(), fit: story.fit.clone(), ..story };
    report_missing(&mut story, "lala", None);
    assert_eq!(story.decide(), BETTER);
    let to = |story: &Story| story.state.groups[&"web".into()].ownership.value.release.clone().unwrap().to;
    assert_eq!(to(&story), Some("lala".into()));
    report_missing(&mut other, "lala", Some("no carrier"));
    assert_eq!((other.decide().as_str(), to(&other)), (BETTER, Some("mimi".into())));
}

#[test]
fn a_prerequisite_missing_everywhere_moves_nothing_and_clears_on_return() {
    let mut story = with_address();
    for server in ["kiki", "lala", "mimi"] {
        report_missing(&mut story, server, Some("no carrier"));
    }
    assert_eq!(story.decide(), "");
    report_missing(&mut story, "kiki", None);
    assert!(story.state.lacking.is_empty());
    let (group, epoch, resource) = ("web".into(), story.epoch(), "ip".into());
    let late = Command::Lacks { group, epoch, resource, server: "lala".into(), what: None };
    assert!(matches!(story.submit(late), Reply::Refused(_)), "nobody asks any more");
    assert_eq!(story.decide(), "");
}

#[test]
fn no_failback_until_the_missing_prerequisite_returns() {
    let mut story = with_address();
    push(&mut story, |config| config.groups.get_mut(&"web".into()).unwrap().failback = Automatic::Auto);
    report_missing(&mut story, "kiki", Some("no carrier"));
    report_missing(&mut story, "lala", Some("no carrier"));
    report_missing(&mut story, "mimi", None);
    assert_eq!(story.decide(), BETTER);
    story.released();
    story.decide();
    story.report(GroupState::Online, None);
    assert_eq!((story.owner().as_deref(), story.decide().as_str()), (Some("mimi"), ""));
    // lala monitors its interface as long as any server lacks it.
    let (group, resource) = ("web".into(), "ip".into());
    let back = Command::Lacks { group, epoch: Epoch(1), resource, server: "lala".into(), what: None };
    assert!(matches!(story.submit(back), Reply::Applied { .. }));
    assert_eq!(story.decide(), "web (epoch 2) should be released (its home server lala is back)");
}

#[test]
fn manual_failover_waits_for_the_link() {
    let mut story = with_address();
    push(&mut story, |config| config.groups.get_mut(&"web".into()).unwrap().failover = Automatic::Manual);
    report_missing(&mut story, "kiki", Some("no carrier"));
    report_missing(&mut story, "lala", None);
    assert_eq!(story.decide(), "");
}
