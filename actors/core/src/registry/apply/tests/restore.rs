//! R35: a restore changes desired state, but no runtime state.

use super::*;
use crate::registry::desired_state::DesiredState;

fn restore(kept: &State) -> Command {
    Command::Restore { config: kept.config().unwrap(), text: "# of then".into(), wishes: kept.wishes() }
}

fn ready() -> Play {
    let mut play = Play::web_on_kiki();
    play.read_all_words();
    play
}

#[test]
fn r35_desired_state_is_restored_and_runtime_state_is_not() {
    let mut play = ready();
    play.ok(Command::StopGroup { group: "mail".into(), force: false });
    let kept = play.state.clone();
    // Since then: a group more, one less, web elsewhere, a retry counted, and mail wanted.
    play.configure(|config| {
        config.groups.remove(&"mail".into());
        config.groups.insert("more".into(), group(&["lala"]));
        config.settings.comment = "changed".into();
    });
    play.ok(release(1, Some("lala")));
    play.ok(released(1, "kiki"));
    play.assign("web", "lala", 2);
    play.assign("more", "lala", 1);

    play.ok(restore(&kept));
    assert_eq!(play.state.config(), kept.config());
    assert_eq!(play.state.versions.back().unwrap().text.as_deref(), Some("# of then"));
    assert_eq!((play.target("web"), play.target("mail")), (Target::Online, Target::Offline));
    assert_eq!((play.owner(), play.ownership().epoch), (Some("lala"), Epoch(2)), "it runs on");
    assert_eq!(play.ownership().release, None);
    let more = &play.state.groups[&"more".into()];
    assert!(more.config.is_none() && more.ownership.value.release.is_some(), "it stops first");
    let change = play.state.history.back().unwrap();
    assert_eq!(change.what, format!("restore what was wanted at revision {}", kept.revision));

    let now = play.state.clone();
    play.ok(restore(&kept));
    assert_eq!(
        (&play.state.groups, &play.state.versions),
        (&now.groups, &now.versions),
        "it says nothing new"
    );
}

#[test]
fn a_restore_stops_and_starts_groups_as_in_the_backup() {
    let mut play = ready();
    play.ok(Command::StopGroup { group: "mail".into(), force: false });
    let kept = play.state.clone();
    play.ok(Command::StopGroup { group: web(), force: false });
    play.ok(released(1, "kiki"));
    play.ok(Command::StartGroup { group: "mail".into(), on: None });
    play.assign("mail", "lala", 1);

    play.ok(restore(&kept));
    assert_eq!((play.target("web"), play.target("mail")), (Target::Online, Target::Offline));
    let by = Author::Operator("test".into()).to_string();
    assert_eq!(play.ownership().vacated.as_ref().unwrap().reason, Reason::OperatorStarted { by: by.clone() });
    let mail = &play.state.groups[&"mail".into()].ownership.value;
    assert_eq!(mail.owner, Some("lala".into()), "R13: until it has released it");
    assert_eq!(mail.release.as_ref().unwrap().reason, Reason::OperatorStopped { by });
}

#[test]
fn r35_no_epoch_comes_again() {
    let mut play = ready();
    let mut wishes = DesiredState { epoch: Epoch(70), ..play.state.wishes() };
    let mut config = play.state.config().unwrap();
    config.groups.insert("old".into(), group(&["lala"]));
    play.ok(Command::Restore { config: config.clone(), text: String::new(), wishes: wishes.clone() });
    assert_eq!((play.owner(), play.ownership().epoch), (Some("kiki"), Epoch(1)), "what runs runs on");
    assert!(matches!(play.refused(assign("old", "lala", 1)), Refusal::OtherEpoch { .. }));
    play.assign("old", "lala", 71);
    play.assign("mail", "lala", 71);
    wishes.epoch = Epoch(3);
    play.ok(Command::Restore { config, text: String::new(), wishes });
    assert!(play.state.retired_epoch >= Epoch(70), "nor by an older backup");
}

#[test]
fn members_and_lower_feature_levels_survive_a_restore() {
    let mut play = ready();
    let kept = play.state.clone();
    let mut without = kept.config().unwrap();
    without.servers.remove(&"momo".into());
    let refused =
        play.refused(Command::Restore { config: without, text: String::new(), wishes: kept.wishes() });
    assert_eq!(refused, Refusal::ServerInUse("momo".into()));
    let refused = Play::web_on_kiki().refused(restore(&kept));
    assert!(matches!(refused, Refusal::NotYet { .. }), "{refused}");
}
