//! R23, R24: joining, Raft ids and the cluster ID.

use super::*;
use crate::registry::{admission::JoinCredentials, state::Joiner};

#[test]
fn r23_a_rejoining_server_gets_a_new_raft_id() {
    let mut fixture = Fixture::all_up();
    let ids = |fixture: &Fixture| {
        fixture.state.servers.values().map(|s| s.presence.as_ref().unwrap().value.raft_id).collect::<Vec<_>>()
    };
    assert_eq!(ids(&fixture), [RaftId(1), RaftId(2), RaftId(3)]);
    fixture.assign("web", "kiki", 1);
    fixture.issue("again", Some("kiki"), 1000);
    let reply = fixture.submit(join("again", "secret", "kiki"));
    assert!(matches!(reply, Reply::Applied { raft_id: Some(RaftId(4)), .. }), "{reply:?}");
    assert_eq!(ids(&fixture), [RaftId(4), RaftId(2), RaftId(3)]);
    // Groups owned by its old incarnation may still run.
    assert_eq!(fixture.owner(), Some("kiki"));
    assert_eq!(fixture.state.presence(&"kiki".into()).unwrap().incarnation, Incarnation(1));
}

#[test]
fn r23_a_token_works_once_in_time_for_its_server_and_with_its_secret() {
    let mut fixture = Fixture::empty();
    let token = |why| Refusal::Token(why);
    assert_eq!(fixture.refused(join("t", "secret", "lala")), token(TokenRefusal::Unknown));
    fixture.issue("t", Some("lala"), 1000);
    assert_eq!(fixture.refused(join("t", "other", "lala")), token(TokenRefusal::Unknown));
    assert_eq!(fixture.refused(join("t", "secret", "momo")), token(TokenRefusal::OtherServer));
    assert_eq!(fixture.refused(join("t", "secret", "nobody")), Refusal::NoSuchServer("nobody".into()));
    fixture.ok(join("t", "secret", "lala"));
    assert_eq!(fixture.state.tokens["t"].value.used_by, Some("lala".into()));
    assert_eq!(fixture.refused(join("t", "secret", "lala")), token(TokenRefusal::Used));

    fixture.issue("late", None, 99);
    assert_eq!(fixture.refused(join("late", "secret", "momo")), token(TokenRefusal::Expired));
    fixture.issue("just", None, 100);
    fixture.ok(join("just", "secret", "momo"));
}

#[test]
fn a_new_token_removes_those_that_expired_more_than_a_week_ago() {
    const NOW: u64 = 30 * 24 * 3600 * 1000;
    const A_WEEK_AGO: u64 = NOW - 7 * 24 * 3600 * 1000;
    let tokens_left_at = |level: Level| {
        let mut fixture = Fixture::all_up();
        fixture.raise_to(level);
        for (id, expires) in [("old", A_WEEK_AGO - 1), ("recent", A_WEEK_AGO), ("valid", NOW + 1)] {
            fixture.issue(id, None, expires);
        }
        let (id, digest, expires) = ("new".into(), "secret".into(), WallTime(NOW + 1));
        let issue = proposal(&fixture.state, Command::IssueToken { id, digest, server: None, expires });
        apply(&mut fixture.state, &Proposal { at: WallTime(NOW), ..issue });
        fixture.state.tokens.keys().cloned().collect::<Vec<_>>()
    };
    assert_eq!(tokens_left_at(Level::TOKEN_CLEANUP), ["new", "recent", "valid"]);
    assert_eq!(tokens_left_at(Level::MIN_REPLICAS), ["lala", "momo", "new", "old", "recent", "valid"]);
}

fn by_key(token: &str, server: &str, key: &str, began: u64) -> Command {
    let by = Joiner { key: key.into(), began: Some(WallTime(began)) };
    Command::JoinByKey { token: token.into(), digest: "secret".into(), server: server.into(), by }
}

fn assigned_id(reply: &Reply) -> RaftId {
    match reply {
        Reply::Applied { raft_id: Some(id), .. } => *id,
        other => panic!("no place: {other:?}"),
    }
}

#[test]
fn r23_a_repeated_join_gets_the_same_slot_and_a_fresh_one_another() {
    let mut fixture = Fixture::all_up();
    fixture.raise_to_newest_level();
    fixture.ok(gone("lala", 1));
    fixture.issue("t", None, 1000);
    let first = assigned_id(&fixture.submit(by_key("t", "lala", "k", 10)));
    let presence = fixture.state.presence(&"lala".into()).cloned();
    assert_eq!(assigned_id(&fixture.submit(by_key("t", "lala", "k", 10))), first);
    assert_eq!(fixture.state.presence(&"lala".into()).cloned(), presence, "nothing is given twice");
    // Refused: another requester, another server, another key, and a delayed earlier request.
    let used = Refusal::Token(TokenRefusal::Used);
    assert_eq!(fixture.refused(join("t", "secret", "lala")), used);
    assert_eq!(fixture.refused(by_key("t", "momo", "k", 10)), used);
    assert_eq!(fixture.refused(by_key("t", "lala", "other", 11)), used);
    assert_eq!(fixture.refused(by_key("t", "lala", "k", 9)), used);
    // State under the first Raft id may be lost, so the server never votes under that id again.
    let second = assigned_id(&fixture.submit(by_key("t", "lala", "k", 20)));
    assert_ne!(second, first);
    assert_eq!(fixture.refused(by_key("t", "lala", "k", 10)), used);
    // A membership that another token has since taken is not granted again.
    fixture.issue("u", None, 1000);
    fixture.ok(join("u", "secret", "lala"));
    assert_eq!(fixture.refused(by_key("t", "lala", "k", 20)), used);
}

#[test]
fn the_place_of_a_server_that_is_up_is_not_given_away() {
    let mut fixture = Fixture::all_up();
    fixture.issue("t", None, 1000);
    let up = Refusal::StillUp("kiki".into());
    let knock = JoinCredentials { token: "t", digest: "secret", server: &"kiki".into(), by: None };
    assert_eq!(fixture.state.lets_in(&knock, WallTime(100)), Err(up.clone()));
    fixture.raise_to_newest_level();
    assert_eq!(fixture.refused(join("t", "secret", "kiki")), up);
    assert_eq!(fixture.refused(by_key("t", "kiki", "k", 10)), up);
    fixture.ok(gone("kiki", 1));
    fixture.ok(by_key("t", "kiki", "k", 10));
    fixture.start("kiki", 2, "boot-2");
    assert_eq!(fixture.refused(by_key("t", "kiki", "k", 10)), up, "its answer was not lost");
}

/// The registry does not record whether a witness is running.
#[test]
fn the_place_of_a_witness_is_given_away_by_a_token_for_it_alone() {
    let mut fixture = Fixture::all_up();
    fixture.ok(gone("momo", 1));
    fixture.configure(|config| {
        config.groups.values_mut().for_each(|group| group.servers.retain(|one| one.as_str() != "momo"));
        config.servers.get_mut(&"momo".into()).unwrap().role = crate::config::Role::Voter { port: 1 };
    });
    fixture.raise_to_newest_level();
    fixture.issue("open", None, 1000);
    fixture.issue("own", Some("momo"), 1000);
    let open = Refusal::Token(TokenRefusal::OpenForWitness);
    assert_eq!(fixture.refused(join("open", "secret", "momo")), open);
    fixture.ok(join("own", "secret", "momo"));
}

#[test]
fn a_caller_without_a_token_learns_nothing_of_the_servers() {
    let mut fixture = Fixture::all_up();
    fixture.issue("t", None, 1000);
    for (token, digest) in [("t", "guessed"), ("other", "secret")] {
        for server in ["kiki", "nobody"] {
            let knock = JoinCredentials { token, digest, server: &server.into(), by: None };
            let refused = fixture.state.lets_in(&knock, WallTime(100));
            assert_eq!(refused, Err(Refusal::Token(TokenRefusal::Unknown)), "{server}");
        }
    }
}

#[test]
fn r23_a_used_token_cannot_be_reissued() {
    let mut fixture = Fixture::empty();
    fixture.issue("t", None, 1000);
    fixture.ok(join("t", "secret", "lala"));
    let again =
        Command::IssueToken { id: "t".into(), digest: "d".into(), server: None, expires: WallTime(9) };
    assert_eq!(fixture.refused(again), Refusal::Token(TokenRefusal::Used));
    assert_eq!(fixture.state.tokens["t"].value.used_by, Some("lala".into()));
}

#[test]
fn r23_a_token_for_an_unknown_server_is_not_issued() {
    let mut fixture = Fixture::empty();
    let server = Some("nobody".into());
    let issue = Command::IssueToken { id: "t".into(), digest: "d".into(), server, expires: WallTime(9) };
    assert_eq!(fixture.refused(issue), Refusal::NoSuchServer("nobody".into()));
}

#[test]
fn r24_a_command_for_another_history_is_refused() {
    let mut fixture = Fixture::all_up();
    for lineage in [None, Some(Lineage::new("history-2"))] {
        let mut foreign = proposal(&fixture.state, Command::StopGroup { group: web(), force: false });
        foreign.lineage = lineage.clone();
        let before = fixture.state.clone();
        assert_eq!(refusal(&apply(&mut fixture.state, &foreign)), &Refusal::OtherLineage(lineage));
        assert_eq!(fixture.state, before);
    }
}

#[test]
fn r24_a_registry_is_initialised_once() {
    let mut fixture = Fixture::empty();
    let again = || Command::Initialise {
        lineage: Lineage::new("history-2"),
        config: config(),
        founder: "lala".into(),
        text: None,
    };
    assert_eq!(fixture.refused(again()), Refusal::AlreadyInitialised);
    let mut fresh = State::default();
    let early = proposal(&fresh, Command::StopGroup { group: web(), force: false });
    assert!(matches!(refusal(&apply(&mut fresh, &early)), Refusal::NoSuchGroup(_)));
    let unknown_founder = Command::Initialise {
        lineage: Lineage::new("h"),
        config: config(),
        founder: "nobody".into(),
        text: None,
    };
    let unknown_founder = proposal(&fresh, unknown_founder);
    assert_eq!(refusal(&apply(&mut fresh, &unknown_founder)), &Refusal::NoSuchServer("nobody".into()));
    assert_eq!(fresh, State::default());
}

fn remove(fixture: &Fixture, server: &str) -> Command {
    let config = fixture.state.config().unwrap().without_server(&server.into()).unwrap();
    Command::RemoveServer { server: server.into(), config, text: None }
}

#[test]
fn r13_a_server_leaves_for_good_only_when_it_is_down_and_owns_nothing() {
    let mut fixture = Fixture::web_on_kiki();
    let command = remove(&fixture, "kiki");
    assert_eq!(fixture.refused(command.clone()), Refusal::StillUp("kiki".into()));
    fixture.ok(gone("kiki", 1));
    fixture.ok(command);
    assert!(!fixture.state.servers.contains_key(&"kiki".into()));
    let config = fixture.state.config().unwrap();
    assert!(config.groups.values().all(|group| !group.servers.contains(&"kiki".into())));
    assert_eq!(config.servers[&"lala".into()].number, 2, "numbers stay");
    let again = Command::RemoveServer { server: "kiki".into(), config, text: None };
    assert_eq!(fixture.refused(again), Refusal::NoSuchServer("kiki".into()));
}

#[test]
fn a_removal_takes_no_other_member_out() {
    let mut fixture = Fixture::all_up();
    fixture.ok(gone("kiki", 1));
    let mut config = fixture.state.config().unwrap().without_server(&"kiki".into()).unwrap();
    config.servers.remove(&"lala".into());
    let command = Command::RemoveServer { server: "kiki".into(), config, text: None };
    assert_eq!(fixture.refused(command), Refusal::ServerInUse("lala".into()));
    assert!(fixture.state.presence(&"kiki".into()).is_some(), "a refusal leaves nothing behind");
}

#[test]
fn a_server_that_is_needed_stays() {
    use crate::config::removal::RemovalBlocker;
    let fixture = Fixture::all_up();
    let mut config = fixture.state.config().unwrap();
    for group in config.groups.values_mut() {
        group.servers = vec!["kiki".into()];
    }
    let needs = config.without_server(&"kiki".into()).unwrap_err();
    assert!(needs.contains(&RemovalBlocker::Group(web())), "{needs:?}");
    config.servers.retain(|name, _| name.as_str() == "kiki");
    assert!(config.without_server(&"kiki".into()).unwrap_err().contains(&RemovalBlocker::Cluster));
}

#[test]
fn the_profile_gets_a_new_number_when_it_changes_and_only_then() {
    use crate::config::profile::Profile;
    let mut fixture = Fixture::all_up();
    let number = |fixture: &Fixture| Profile::of(&fixture.state).unwrap().sequence;
    let first = number(&fixture);
    fixture.configure_web(|group| group.comment = "other".into());
    fixture.ok(gone("momo", 1));
    assert_eq!(number(&fixture), first);
    let changed = fixture.configure(|config| config.settings.port += 1);
    assert_eq!(number(&fixture), changed);
    let moved =
        fixture.configure(|config| config.servers.get_mut(&"lala".into()).unwrap().comment = "r2".into());
    assert_eq!(number(&fixture), moved);
    let command = remove(&fixture, "momo");
    let removed = fixture.ok(command);
    assert_eq!(number(&fixture), removed, "a server that goes is a change too");
}

#[test]
fn a_profile_brings_a_configuration_up_to_date_and_nothing_else() {
    use crate::config::profile::Profile;
    let mut fixture = Fixture::all_up();
    let mut stale = fixture.state.config().unwrap();
    stale.groups.clear();
    fixture.configure(|config| {
        config.settings.port = 4711;
        config.servers.get_mut(&"lala".into()).unwrap().domain = Some("cellar".into());
    });
    fixture.ok(gone("momo", 1));
    let command = remove(&fixture, "momo");
    fixture.ok(command);
    Profile::of(&fixture.state).unwrap().apply_to(&mut stale);
    let now = fixture.state.config().unwrap();
    assert_eq!((&stale.settings, &stale.servers), (&now.settings, &now.servers));
    assert!(stale.groups.is_empty());
}
