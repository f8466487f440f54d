//! R35: a restore changes desired state, but no runtime state.

use super::*;
use crate::registry::desired_state::DesiredState;

fn restore(kept: &State) -> Command {
    Command::Restore {
        config: kept.config().unwrap(),
        text: "# of then".into(),
        wishes: kept.desired_state(),
    }
}

fn ready() -> Fixture {
    let mut fixture = Fixture::web_on_kiki();
    fixture.raise_to_newest_level();
    fixture
}

#[test]
fn r35_desired_state_is_restored_and_runtime_state_is_not() {
    let mut fixture = ready();
    fixture.ok(Command::StopGroup { group: "mail".into(), force: false });
    let kept = fixture.state.clone();
    // Since then: a group more, one less, web elsewhere, a retry counted, and mail wanted.
    fixture.configure(|config| {
        config.groups.remove(&"mail".into());
        config.groups.insert("more".into(), group(&["lala"]));
        config.settings.comment = "changed".into();
    });
    fixture.ok(release(1, Some("lala")));
    fixture.ok(released(1, "kiki"));
    fixture.assign("web", "lala", 2);
    fixture.assign("more", "lala", 1);

    fixture.ok(restore(&kept));
    assert_eq!(fixture.state.config(), kept.config());
    assert_eq!(fixture.state.versions.back().unwrap().text.as_deref(), Some("# of then"));
    assert_eq!((fixture.target("web"), fixture.target("mail")), (Target::Online, Target::Offline));
    assert_eq!((fixture.owner(), fixture.ownership().epoch), (Some("lala"), Epoch(2)), "it runs on");
    assert_eq!(fixture.ownership().release, None);
    let more = &fixture.state.groups[&"more".into()];
    assert!(more.config.is_none() && more.ownership.value.release.is_some(), "it stops first");
    let change = fixture.state.history.back().unwrap();
    assert_eq!(change.what, format!("restore what was wanted at revision {}", kept.revision));

    let now = fixture.state.clone();
    fixture.ok(restore(&kept));
    assert_eq!(
        (&fixture.state.groups, &fixture.state.versions),
        (&now.groups, &now.versions),
        "it says nothing new"
    );
}

#[test]
fn a_restore_stops_and_starts_groups_as_in_the_backup() {
    let mut fixture = ready();
    fixture.ok(Command::StopGroup { group: "mail".into(), force: false });
    let kept = fixture.state.clone();
    fixture.ok(Command::StopGroup { group: web(), force: false });
    fixture.ok(released(1, "kiki"));
    fixture.ok(Command::StartGroup { group: "mail".into(), on: None });
    fixture.assign("mail", "lala", 1);

    fixture.ok(restore(&kept));
    assert_eq!((fixture.target("web"), fixture.target("mail")), (Target::Online, Target::Offline));
    let by = Author::Operator("test".into()).to_string();
    assert_eq!(
        fixture.ownership().vacated.as_ref().unwrap().reason,
        Reason::OperatorStarted { by: by.clone() }
    );
    let mail = &fixture.state.groups[&"mail".into()].ownership.value;
    assert_eq!(mail.owner, Some("lala".into()), "R13: until it has released it");
    assert_eq!(mail.release.as_ref().unwrap().reason, Reason::OperatorStopped { by });
}

#[test]
fn r35_no_epoch_comes_again() {
    let mut fixture = ready();
    let mut desired = DesiredState { epoch: Epoch(70), ..fixture.state.desired_state() };
    let mut config = fixture.state.config().unwrap();
    config.groups.insert("old".into(), group(&["lala"]));
    fixture.ok(Command::Restore { config: config.clone(), text: String::new(), wishes: desired.clone() });
    assert_eq!((fixture.owner(), fixture.ownership().epoch), (Some("kiki"), Epoch(1)), "what runs runs on");
    assert!(matches!(fixture.refused(assign("old", "lala", 1)), Refusal::OtherEpoch { .. }));
    fixture.assign("old", "lala", 71);
    fixture.assign("mail", "lala", 71);
    desired.epoch = Epoch(3);
    fixture.ok(Command::Restore { config, text: String::new(), wishes: desired });
    assert!(fixture.state.retired_epoch >= Epoch(70), "nor by an older backup");
}

#[test]
fn members_and_lower_feature_levels_survive_a_restore() {
    let mut fixture = ready();
    let kept = fixture.state.clone();
    let mut without = kept.config().unwrap();
    without.servers.remove(&"momo".into());
    let refused = fixture.refused(Command::Restore {
        config: without,
        text: String::new(),
        wishes: kept.desired_state(),
    });
    assert_eq!(refused, Refusal::ServerInUse("momo".into()));
    let refused = Fixture::web_on_kiki().refused(restore(&kept));
    assert!(matches!(refused, Refusal::NotYet { .. }), "{refused}");
}
