//! State, commands and configuration keys that the public types have no field or variant for.

use serde::{Deserialize, Serialize};

use super::*;
use crate::{
    config::type_tree::TypeTree,
    internal::{
        added_commands::AddedCommand,
        added_keys::{AddedKeys as _, GroupKeys},
        added_state::Entry,
    },
};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Missing {
    programs: Vec<String>,
}

const MISSING: Entry<Missing> = Entry::new("@missing", Level::QUORUM_SHUTDOWN);
const BELOW: Level = Level(Level::QUORUM_SHUTDOWN.0 - 1);

fn at_level(level: Level) -> Fixture {
    let mut fixture = Fixture::all_up();
    let (revision, at) = (fixture.state.revision, WallTime(0));
    fixture.state.level =
        Some(crate::registry::Item { value: level, created: revision, modified: revision, at });
    fixture
}

fn needed_level(fixture: &mut Fixture, command: Command) -> Level {
    match refusal(&fixture.submit(command)) {
        Refusal::NotYet { needs, .. } => *needs,
        other => panic!("refused for another reason: {other}"),
    }
}

#[allow(clippy::needless_update, reason = "the struct will grow")]
fn with_example(example: u32) -> ClusterConfig {
    let mut config = config();
    GroupKeys { example, ..GroupKeys::default() }.store(&mut config.types, "web");
    config
}

#[test]
fn an_entry_is_written_once_is_no_attribute_and_ends_with_its_servers_boot() {
    let (mut fixture, lala) = (at_level(KNOWN), ServerName::from("lala"));
    let missing = Missing { programs: vec!["/usr/bin/\"a b\"".into()] };
    assert_eq!(MISSING.update(&at_level(BELOW).state, Some(&lala), Some(&missing)), None);

    let revision = fixture.ok(MISSING.update(&fixture.state, Some(&lala), Some(&missing)).unwrap());
    assert_eq!(MISSING.update(&fixture.state, Some(&lala), Some(&missing)), None);
    assert_eq!(MISSING.get(&fixture.state, Some(&lala)), Some(missing));
    assert_eq!(MISSING.get(&fixture.state, Some(&"kiki".into())), None);
    assert_eq!(fixture.state.revision_of(&MISSING.key()), revision);
    assert_eq!(fixture.state.attributes_of(&lala), BTreeMap::new());

    fixture.start("lala", 2, "boot-2");
    assert_eq!(MISSING.get(&fixture.state, Some(&lala)), None);
}

/// A member at level 30 would store it as an attribute.
#[test]
fn the_end_of_the_quorum_is_refused_in_the_envelope() {
    let value = Some(r#"{"set_quorum_ends_with":{"member":"lala"}}"#.to_owned());
    let command = Command::Note { name: "@command".into(), server: None, value, until_reboot: false };
    assert!(needed_level(&mut at_level(KNOWN), command) > KNOWN);
}

#[test]
fn the_end_of_the_quorum_is_sent_as_members_at_level_30_expect_it() {
    let (name, value) = ("tasuki-quorum-ends-with".to_owned(), Some("lala".to_owned()));
    assert_eq!(
        Command::from(AddedCommand::SetQuorumEndsWith { member: Some("lala".into()) }),
        Command::Note { name, server: None, value, until_reboot: false }
    );
}

#[test]
fn a_command_or_a_key_of_a_newer_version_is_refused() {
    let mut fixture = at_level(KNOWN);
    let value = Some(r#"{"of_a_newer_version":{}}"#.to_owned());
    let command = Command::Note { name: "@command".into(), server: None, value, until_reboot: false };
    assert!(needed_level(&mut fixture, command) > KNOWN);

    let mut config = with_example(7);
    config.types.values_mut().for_each(|entry| entry.comment = r#"{"of_a_newer_version":7}"#.into());
    assert!(needed_level(&mut fixture, Command::SetConfig { config }) > KNOWN);
}

#[test]
fn a_key_at_its_default_changes_nothing_that_is_stored() {
    assert_eq!(with_example(0), config());
}

#[test]
fn an_added_key_waits_for_its_level_and_is_no_type() {
    let config = with_example(7);
    assert_eq!(TypeTree::new(&config.types).unwrap().list(), TypeTree::built_in().list());
    assert_eq!(needed_level(&mut at_level(BELOW), Command::SetConfig { config }), Level::QUORUM_SHUTDOWN);
}

#[test]
fn r12_a_changed_key_changes_the_revision_of_its_group_and_of_no_other() {
    let mut fixture = at_level(KNOWN);
    let revision_of =
        |fixture: &Fixture, group: &str| fixture.state.revision_of(&Key::GroupConfig(group.into()));
    let mail = revision_of(&fixture, "mail");
    for example in [7, 8, 0] {
        let revision = fixture.ok(Command::SetConfig { config: with_example(example) });
        assert_eq!((revision_of(&fixture, "web"), revision_of(&fixture, "mail")), (revision, mail));
        assert_eq!(GroupKeys::in_registry(&fixture.state.types, "web").example, example);
        assert_eq!(fixture.state.config(), Some(with_example(example)));
    }
}
