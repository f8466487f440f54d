//! R35: a new configuration changes desired state, but no runtime state.

use super::*;
use crate::{membership::adaptive_detect::DetectSetting, timing::Timing};

#[test]
fn r35_a_new_configuration_changes_only_desired_state() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.ok(report(1, "kiki", GroupState::Online));
    fixture.ok(Command::CountRetry {
        group: web(),
        epoch: Epoch(1),
        resource: "db".into(),
        server: "kiki".into(),
        kind: FailureKind::Start,
    });
    let before = fixture.state.clone();
    let mut new = config();
    new.settings.comment = "changed".into();
    new.servers.get_mut(&"kiki".into()).unwrap().comment = "changed".into();
    let group = new.groups.get_mut(&web()).unwrap();
    group.comment = "changed".into();
    group.servers = vec!["lala".into()];
    fixture.ok(Command::SetConfig { config: new.clone() });
    assert_eq!(fixture.state.config(), Some(new));
    for (name, server) in &before.servers {
        assert_eq!(fixture.state.servers[name].presence, server.presence, "{name}");
    }
    let (then, now) = (&before.groups[&web()], &fixture.state.groups[&web()]);
    assert_eq!((&now.ownership, &now.report), (&then.ownership, &then.report));
    assert_eq!((&now.failures, &now.target), (&then.failures, &then.target));
    assert_eq!((&fixture.state.tokens, fixture.state.last_raft_id), (&before.tokens, before.last_raft_id));
    assert_eq!((&fixture.state.mode, &fixture.state.lineage), (&before.mode, &before.lineage));
}

#[test]
fn r35_only_what_differs_gets_a_new_revision() {
    let mut fixture = Fixture::all_up();
    let before = fixture.state.clone();
    let mut new = config();
    new.groups.get_mut(&web()).unwrap().comment = "changed".into();
    let revision = fixture.ok(Command::SetConfig { config: new });
    for key in fixture.state.keys() {
        let expected = if key == Key::GroupConfig(web()) { revision } else { before.revision_of(&key) };
        assert_eq!(fixture.revision_of(&key), expected, "{key}");
    }
    assert_eq!(fixture.state.history.back().unwrap().keys, [Key::GroupConfig(web())]);
}

#[test]
fn r35_a_server_that_joined_stays_configured() {
    let mut fixture = Fixture::empty();
    let mut without = config();
    without.servers.remove(&"kiki".into());
    assert_eq!(fixture.refused(Command::SetConfig { config: without }), Refusal::ServerInUse("kiki".into()));
    let mut without = config();
    without.servers.remove(&"momo".into());
    fixture.ok(Command::SetConfig { config: without });
    assert!(!fixture.state.servers.contains_key(&"momo".into()));
    // The settings too: the profile has one server less.
    let keys = &fixture.state.history.back().unwrap().keys;
    assert_eq!(*keys, [Key::Settings, Key::ServerConfig("momo".into())]);
}

#[test]
fn r35_a_group_that_is_taken_out_is_released_first() {
    let mut fixture = Fixture::web_on_kiki();
    let mut without = config();
    without.groups.remove(&web());
    fixture.ok(Command::SetConfig { config: without.clone() });
    let entry = &fixture.state.groups[&web()];
    assert_eq!((entry.config.is_none(), entry.target.value), (true, Target::Offline));
    assert_eq!(fixture.owner(), Some("kiki"));
    assert_eq!(fixture.ownership().release.as_ref().unwrap().reason, Reason::NotConfigured);
    // Pushed again meanwhile: nothing more happens to it.
    let before = fixture.state.groups.clone();
    fixture.ok(Command::SetConfig { config: without });
    assert_eq!(fixture.state.groups, before);
    fixture.ok(released(1, "kiki"));
    assert!(!fixture.state.groups.contains_key(&web()));
}

#[test]
fn r35_the_epochs_of_a_group_do_not_come_again_with_its_name() {
    let mut without = config();
    without.groups.remove(&web());
    let mut fixture = Fixture::web_on_kiki();
    fixture.ok(Command::SetConfig { config: without.clone() });
    fixture.ok(released(1, "kiki"));
    fixture.ok(Command::SetConfig { config: config() });
    assert!(matches!(fixture.refused(assign("web", "lala", 1)), Refusal::OtherEpoch { .. }));
    fixture.assign("web", "lala", 2);
    fixture.ok(released(2, "lala"));
    // Also when it was offline as it was taken out.
    fixture.ok(Command::SetConfig { config: without });
    fixture.ok(Command::SetConfig { config: config() });
    assert!(matches!(fixture.refused(assign("web", "kiki", 1)), Refusal::OtherEpoch { .. }));
    fixture.assign("web", "kiki", 3);
}

#[test]
fn r35_a_group_that_comes_back_while_it_is_released_is_wanted_again() {
    let mut fixture = Fixture::web_on_kiki();
    let mut without = config();
    without.groups.remove(&web());
    fixture.ok(Command::SetConfig { config: without });
    fixture.ok(Command::SetConfig { config: config() });
    assert_eq!(fixture.state.groups[&web()].target.value, Target::Online);
    assert!(fixture.ownership().release.is_some());
    fixture.ok(released(1, "kiki"));
    fixture.assign("web", "kiki", 2);
}

#[test]
fn r9_an_automatic_value_holds_until_an_operator_sets_it() {
    let mut fixture = Fixture::all_up();
    fixture.raise_to_newest_level();
    let automatic =
        |fixture: &mut Fixture, is: bool| fixture.configure(|config| config.settings.timing.automatic = is);
    automatic(&mut fixture, true);
    let began = fixture.state.timing();
    let setting =
        DetectSetting { detect: Duration::from_millis(700), ..DetectSetting::first(Duration::from_secs(1)) };
    let set = fixture.ok(Command::SetKnob { setting });
    assert_eq!(fixture.revision_of(&Key::Knob), set);
    let lower = Timing::automatic(Duration::from_millis(700), Duration::ZERO);
    assert_eq!(fixture.state.timing(), Some(lower.clone()));
    fixture.configure(|config| config.settings.comment = "changed".into());
    assert_eq!(fixture.state.timing(), Some(lower), "another change of the settings is none of the times");
    assert!(fixture.revision_of(&Key::Settings) != set, "nobody's plan for the settings is outdated by it");
    let raised = Duration::from_secs(5);
    fixture.ok(Command::SetKnob { setting: DetectSetting::first(raised) });
    automatic(&mut fixture, false);
    fixture.ok(Command::SetKnob { setting: DetectSetting::first(Duration::from_secs(3)) }); // already in flight
    assert_eq!(fixture.state.timing(), began.clone().map(|timing| Timing { automatic: false, ..timing }));
    let waited_for = crate::membership::timing_transition::before(&fixture.state).map(|timing| timing.detect);
    assert_eq!(waited_for, Some(raised), "by a node that starts now");
    automatic(&mut fixture, true);
    assert_eq!((fixture.revision_of(&Key::Knob), fixture.state.timing()), (Revision(0), began));
}
