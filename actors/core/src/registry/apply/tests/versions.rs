//! Tests of the configuration history.

use super::*;
use crate::registry::state::VERSIONS_RESOURCES_LIMIT;

#[test]
fn each_configuration_that_differs_is_a_version() {
    let mut fixture = Fixture::empty();
    let first = Revision(1);
    assert_eq!(fixture.state.versions.len(), 1);
    let last = fixture.state.versions.back().unwrap().clone();
    assert_eq!(
        (last.revision, last.at, &last.author),
        (first, WallTime(100), &Author::Operator("test".into()))
    );
    assert_eq!(last.config, config());

    fixture.configure(|_| ());
    assert_eq!(fixture.state.versions.len(), 1, "nothing differs");
    let second = fixture.configure(|config| config.settings.comment = "changed".into());
    let third = fixture.configure(|config| config.settings.comment = String::new());
    let revisions: Vec<_> = fixture.state.versions.iter().map(|version| version.revision).collect();
    assert_eq!(revisions, [first, second, third]);

    let comment = |revision| Some(fixture.state.version(revision)?.config.settings.comment.clone());
    assert_eq!(fixture.state.version(Revision(0)), None);
    assert_eq!(comment(Revision(second.0 - 1)), Some(String::new()));
    assert_eq!(comment(second), Some("changed".into()));
    assert_eq!(comment(third), Some(String::new()));
    assert_eq!(fixture.state.version(fixture.state.revision).unwrap().revision, third);
    assert_eq!(fixture.state.version(fixture.state.revision.next()), None, "nothing of the future");
}

#[test]
fn the_last_versions_are_kept() {
    let mut fixture = Fixture::empty();
    for number in 0..VERSIONS_LIMIT {
        fixture.configure(|config| config.settings.comment = number.to_string());
    }
    assert_eq!(fixture.state.versions.len(), VERSIONS_LIMIT);
    assert_eq!(fixture.state.versions.front().unwrap().config.settings.comment, "0");
    assert_eq!(fixture.state.version(Revision(1)), None);
}

#[test]
fn a_refused_configuration_is_no_version() {
    let mut fixture = Fixture::empty();
    let mut without = config();
    without.servers.remove(&"kiki".into());
    fixture.refused(Command::SetConfig { config: without });
    assert_eq!(fixture.state.versions.len(), 1);
}

#[test]
fn large_configurations_are_kept_less_long() {
    let mut fixture = Fixture::empty();
    let many = VERSIONS_RESOURCES_LIMIT / 2 - 1;
    for number in 0..5 {
        fixture.configure(|config| {
            config.settings.comment = number.to_string();
            let resource = |n: usize| (ResourceName::new(format!("r{n}")), program());
            let group =
                GroupConfig { resources: (0..many).map(resource).collect(), ..GroupConfig::default() };
            config.groups.insert("large".into(), group);
        });
        assert!(fixture.state.versions.len() >= 2, "the one before can always be brought back");
    }
    let kept: Vec<&str> = fixture.state.versions.iter().map(|v| v.config.settings.comment.as_str()).collect();
    assert_eq!(kept, ["3", "4"]);
}

#[test]
fn the_operators_text_is_kept_with_what_it_means() {
    let mut fixture = Fixture { state: State::default() };
    let (lineage, founder) = (Lineage::new("history-1"), "kiki".into());
    fixture.ok(Command::Initialise { lineage, config: config(), founder, text: Some("# first".into()) });
    let text = |fixture: &Fixture| fixture.state.versions.back().unwrap().text.clone();
    assert_eq!((text(&fixture), fixture.state.versions.len()), (Some("# first".into()), 1));
    let push = |text: &str| Command::PushConfig { config: config(), text: text.into() };
    let first = fixture.ok(push("# ours"));
    assert_eq!((text(&fixture), fixture.state.versions.len()), (Some("# ours".into()), 2));
    assert_eq!(fixture.state.revision_of(&Key::Configuration), first, "whoever read the old text is told");

    fixture.ok(push("# ours"));
    fixture.ok(Command::SetConfig { config: config() });
    assert_eq!(
        (text(&fixture), fixture.state.versions.len()),
        (Some("# ours".into()), 2),
        "nothing new was said"
    );
    fixture.ok(push("# all of ours"));
    assert_eq!((text(&fixture), fixture.state.versions.len()), (Some("# all of ours".into()), 3));

    let config = fixture.state.config().unwrap().without_server(&"momo".into()).unwrap();
    fixture.ok(Command::RemoveServer { server: "momo".into(), config, text: Some("# of two".into()) });
    assert_eq!(text(&fixture), Some("# of two".into()));
}
