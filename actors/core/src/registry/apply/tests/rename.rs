//! A renamed group keeps its ownership, and its original name on the servers.

use super::*;
use crate::group::isolation::IsolationPolicy;

fn online() -> Fixture {
    let mut fixture = Fixture::web_on_kiki();
    fixture.raise_to_newest_level();
    fixture.ok(report(1, "kiki", GroupState::Online));
    fixture
}

#[test]
fn r43_a_rename_changes_neither_the_ownership_nor_the_guards_policy() {
    let mut fixture = online();
    let kiki = ServerName::from("kiki");
    let ownership = fixture.state.groups[&web()].ownership.clone();
    let policy = IsolationPolicy::of(&fixture.state, &kiki).unwrap();
    for (old, new) in [("web", "site"), ("site", "shop"), ("shop", "web")] {
        fixture.ok(rename(&fixture.state, old, new));
        assert!(!fixture.state.groups.contains_key(&old.into()));
        assert_eq!(fixture.state.groups[&new.into()].ownership, ownership);
        assert_eq!(IsolationPolicy::of(&fixture.state, &kiki).as_ref(), Some(&policy));
        assert!(policy.lost(&fixture.state, &kiki).is_empty());
    }
    assert!(fixture.state.renamed.is_empty());
}

#[test]
fn only_a_settled_group_is_renamed_and_only_to_a_free_name() {
    let mut fixture = Fixture::web_on_kiki();
    let command = rename(&fixture.state, "web", "site");
    assert!(matches!(fixture.refused(command.clone()), Refusal::NotYet { .. }));
    fixture.raise_to_newest_level();
    assert_eq!(fixture.refused(command.clone()), Refusal::NotSettled(web()));
    fixture.ok(report(1, "kiki", GroupState::Online));
    assert_eq!(fixture.refused(rename(&fixture.state, "web", "mail")), Refusal::GroupExists("mail".into()));
    fixture.ok(Command::BeginMaintenance { group: web(), until: None });
    assert_eq!(fixture.refused(command), Refusal::InMaintenance(web()));
}

#[test]
fn the_original_name_is_reserved_until_the_group_is_gone() {
    let mut fixture = online();
    let before = Command::SetConfig { config: fixture.state.config().unwrap() };
    fixture.ok(rename(&fixture.state, "web", "site"));
    let reserved = Refusal::NameReserved { name: web(), group: "site".into() };
    assert_eq!(fixture.refused(rename(&fixture.state, "mail", "web")), reserved);
    fixture.configure(|config| drop(config.groups.remove(&"site".into())));
    assert_eq!(fixture.refused(before.clone()), reserved);
    fixture.ok(Command::Released { group: "site".into(), epoch: Epoch(1), server: "kiki".into() });
    fixture.ok(before);
}

#[test]
fn r42_a_leftover_under_the_original_name_blocks_the_renamed_group() {
    let mut fixture = online();
    fixture.ok(rename(&fixture.state, "mail", "post"));
    let left = BTreeMap::from([("db".into(), "its stop failed".to_owned())]);
    fixture.ok(Command::Leftovers { server: "lala".into(), leftovers: [("mail".into(), left)].into() });
    assert!(matches!(fixture.refused(assign("post", "lala", 1)), Refusal::Leftover { .. }));
    fixture.assign("post", "kiki", 1);
}
