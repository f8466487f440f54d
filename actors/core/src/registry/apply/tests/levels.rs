//! Tests of feature levels: nothing is written that a member cannot read.

use super::*;
#[cfg(not(feature = "level-1"))]
use crate::config::TypedConfig;
use crate::registry::level::{KNOWN, Level, SupportedVersion, needs, next_level};

const NEWER: Level = Level(2);

fn announce(fixture: &mut Fixture, server: &str, level: u32) -> Reply {
    let incarnation = fixture.state.presence(&server.into()).unwrap().incarnation;
    let speaks = SupportedVersion { level: Level(level), version: format!("0.{level}.0") };
    fixture.submit(Command::Announce { server: server.into(), incarnation, speaks })
}

fn announced(levels: [(&str, u32); 3]) -> Fixture {
    let mut fixture = Fixture::all_up();
    for (server, level) in levels {
        assert!(matches!(announce(&mut fixture, server, level), Reply::Applied { .. }));
    }
    fixture
}

/// Raises the level as the leader does, citing everything that it read.
fn raise(fixture: &mut Fixture) -> Option<Reply> {
    let (level, read) = next_level(&fixture.state)?;
    let command = Command::RaiseLevel { level };
    let request = Proposal { read, ..proposal(&fixture.state, command) };
    Some(apply(&mut fixture.state, &request))
}

#[cfg(not(feature = "level-1"))]
fn stop_with_reason() -> Proposal {
    let state = Fixture::web_on_kiki().state;
    let reason = Reason::said("new disks".into());
    Proposal { reason, ..proposal(&state, Command::StopGroup { group: web(), force: false }) }
}

#[test]
fn a_registry_without_a_level_is_at_the_first_level() {
    let fixture = Fixture::all_up();
    assert_eq!(fixture.state.level(), Level::BASE);
    assert_eq!(next_level(&fixture.state), None, "nobody has said what they read");
}

#[test]
fn the_level_rises_once_every_member_reads_more_and_not_before() {
    let mut fixture = announced([("kiki", 2), ("lala", 2), ("momo", 1)]);
    assert_eq!(raise(&mut fixture), None);
    assert_eq!(fixture.state.below(NEWER).into_iter().collect::<Vec<_>>(), ["momo".into()]);
    let refused = fixture.refused(Command::RaiseLevel { level: NEWER });
    assert_eq!(
        refused.to_string(),
        "this needs feature level 2, but the cluster is at level 1: momo must be upgraded first"
    );
    announce(&mut fixture, "momo", 2);
    assert!(matches!(raise(&mut fixture), Some(Reply::Applied { .. })));
    assert_eq!(fixture.state.level(), NEWER);
    assert_eq!(raise(&mut fixture), None);
}

#[test]
fn it_rises_to_what_all_have_in_common() {
    let mut fixture = announced([("kiki", 5), ("lala", 3), ("momo", 4)]);
    raise(&mut fixture);
    assert_eq!(fixture.state.level(), Level(3));
}

/// When it returns, it must read the log with the version that it has.
#[test]
fn a_member_that_is_down_holds_the_level() {
    let mut fixture = announced([("kiki", 2), ("lala", 2), ("momo", 1)]);
    fixture.ok(gone("momo", 1));
    assert_eq!(raise(&mut fixture), None);
}

#[test]
fn one_that_has_joined_and_never_started_holds_the_level() {
    let mut fixture = Fixture::empty();
    fixture.issue("t", None, 1000);
    fixture.ok(join("t", "secret", "lala"));
    fixture.start("kiki", 1, "boot-1");
    announce(&mut fixture, "kiki", 2);
    assert_eq!(raise(&mut fixture), None);
    assert_eq!(fixture.state.below(NEWER).into_iter().collect::<Vec<_>>(), ["lala".into()]);
}

#[test]
fn a_server_that_has_not_joined_does_not_hold_it() {
    let mut fixture = Fixture::empty();
    fixture.start("kiki", 1, "boot-1");
    announce(&mut fixture, "kiki", 2);
    assert!(matches!(raise(&mut fixture), Some(Reply::Applied { .. })));
}

/// The level announced before a restart may have come from another version.
#[test]
fn a_restart_voids_the_announced_level() {
    let mut fixture = announced([("kiki", 2), ("lala", 2), ("momo", 2)]);
    let (level, read) = next_level(&fixture.state).unwrap();
    fixture.start("lala", 2, "boot-1");
    assert_eq!(next_level(&fixture.state), None);
    // R12: the leader decided before it knew.
    let late = Proposal { read, ..proposal(&fixture.state, Command::RaiseLevel { level }) };
    assert!(matches!(refusal(&apply(&mut fixture.state, &late)), Refusal::MovedOn { .. }));
    let speaks = SupportedVersion { level: NEWER, version: "0.2.0".into() };
    let older = Command::Announce { server: "lala".into(), incarnation: Incarnation(1), speaks };
    assert!(matches!(fixture.refused(older), Refusal::OtherIncarnation { .. }));
}

#[test]
fn a_program_that_became_too_old_is_refused_and_the_level_never_falls() {
    let mut fixture = announced([("kiki", 2), ("lala", 2), ("momo", 2)]);
    raise(&mut fixture);
    fixture.start("lala", 2, "boot-1");
    let reply = announce(&mut fixture, "lala", 1);
    assert!(matches!(refusal(&reply), Refusal::TooOld { speaks: Level(1), .. }), "{reply:?}");
    assert_eq!(fixture.state.level(), NEWER);
    let refused = fixture.refused(Command::RaiseLevel { level: Level(1) });
    assert!(matches!(refused, Refusal::NotYet { .. }));
}

#[cfg(not(feature = "level-1"))]
#[test]
fn a_command_is_refused_until_the_registry_has_its_level() {
    let mut fixture = Fixture::web_on_kiki();
    let stop = stop_with_reason();
    let before = fixture.state.clone();
    assert!(matches!(refusal(&apply(&mut fixture.state, &stop)), Refusal::NotYet { needs: NEWER, .. }));
    assert_eq!(fixture.state, before, "a refusal changes nothing");
    for server in ["kiki", "lala", "momo"] {
        announce(&mut fixture, server, 2);
    }
    raise(&mut fixture);
    assert!(matches!(apply(&mut fixture.state, &stop), Reply::Applied { .. }));
    assert_eq!(fixture.state.history.back().unwrap().reason.as_deref(), Some("new disks"));
}

/// A level-1 binary cannot parse an entry with an unknown variant; the feature level exists to prevent that.
#[cfg(not(feature = "level-1"))]
#[test]
fn only_what_needs_the_second_level_has_words_of_it() {
    let stop = stop_with_reason();
    assert_eq!(needs(&stop.command, stop.reason.as_ref()), NEWER);
    assert_eq!(needs(&stop.command, None), Level::BASE);
    assert!(KNOWN > NEWER);
}

/// A configuration with a disk, which programs before the fourth level cannot read.
#[cfg(not(feature = "level-1"))]
fn config_with_a_disk() -> ClusterConfig {
    let typed = TypedConfig { name: "disk".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
    let mut config = config();
    let group = config.groups.get_mut(&web()).unwrap();
    group.resources.insert("data".into(), ResourceConfig::of(ResourceKind::Typed(typed)));
    config
}

#[cfg(not(feature = "level-1"))]
#[test]
fn a_configuration_needs_the_level_of_what_stands_in_it() {
    let config = config_with_a_disk();
    let push = Command::SetConfig { config: config.clone() };
    assert_eq!(needs(&push, None), Level::TYPES);
    assert_eq!(
        needs(&Command::RemoveServer { server: "momo".into(), config, text: None }, None),
        Level::TYPES
    );
    let mut fixture = announced([("kiki", 4), ("lala", 4), ("momo", 3)]);
    raise(&mut fixture);
    let refused = fixture.refused(push.clone());
    assert_eq!(
        refused.to_string(),
        "this needs feature level 4, but the cluster is at level 3: momo must be upgraded first"
    );
    assert!(!fixture.state.is_soon_at(Level::TYPES), "momo has said so");
    announce(&mut fixture, "momo", 4);
    assert!(fixture.state.is_soon_at(Level::TYPES), "nobody has raised it yet");
    raise(&mut fixture);
    assert!(!fixture.state.is_soon_at(Level::TYPES));
    fixture.ok(push);
}

#[test]
fn an_operators_own_text_needs_the_sixth_level() {
    let push = Command::PushConfig { config: config(), text: "# ours".into() };
    let remove = |text| Command::RemoveServer { server: "momo".into(), config: config(), text };
    assert_eq!([needs(&push, None), needs(&remove(Some(String::new())), None)], [Level::ROLES; 2]);
    assert_eq!(needs(&remove(None), None), Level::BASE);
}

#[cfg(not(feature = "level-1"))]
#[test]
fn giving_up_is_recorded_in_a_form_that_all_members_read() {
    let report_with = |kind: FailureKind| {
        let failed = Some(FailedResource { resource: "db".into(), kind, monitor: None });
        let report = GroupReport {
            epoch: Epoch(1),
            server: "kiki".into(),
            state: GroupState::Error,
            resources: BTreeMap::new(),
            failed,
        };
        needs(&Command::Report { group: web(), report }, None)
    };
    let kind = FailureKind::Misconfigured;
    assert_eq!((report_with(kind), report_with(kind.at(Level::ROLES))), (Level::ROLES, Level::ROLES));
    assert_eq!(
        (kind.at(Level::SET_ASIDE), report_with(FailureKind::Start)),
        (FailureKind::Start, Level::BASE)
    );
}

#[cfg(not(feature = "level-1"))]
#[test]
fn a_joining_server_must_support_the_first_configuration() {
    let (lineage, founder) = (Lineage::new("one"), ServerName::from("kiki"));
    let first = |text| {
        let (lineage, founder) = (lineage.clone(), founder.clone());
        let mut state = State::default();
        let command = Command::Initialise { lineage, config: config_with_a_disk(), founder, text };
        let proposal = proposal(&state, command);
        assert!(matches!(apply(&mut state, &proposal), Reply::Applied { .. }));
        state.level()
    };
    assert_eq!(first(None), Level::TYPES);
    assert_eq!(first(Some("# ours".into())), Level::ROLES);
}

#[cfg(feature = "level-1")]
#[test]
fn a_program_of_the_first_level_has_no_words_of_the_second() {
    assert_eq!((KNOWN, Reason::said("new disks".into())), (Level::BASE, None));
    assert_eq!(needs(&Command::SetMode { mode: ClusterMode::Running }, None), Level::BASE);
}

#[test]
#[cfg(not(feature = "level-1"))]
fn parts_are_no_change_and_unassembled_parts_are_refused() {
    let mut fixture = announced([("kiki", KNOWN.0), ("lala", KNOWN.0), ("momo", KNOWN.0)]);
    raise(&mut fixture);
    let (of, before) = (ProposalId(7), fixture.state.clone());
    let part = |number| Command::Part { of, number, text: "{".into() };
    let kept = Reply::Applied { revision: before.revision, raft_id: None };
    assert_eq!(fixture.submit(part(0)), kept);
    assert_eq!(fixture.refused(part(2)), Refusal::NotWhole);
    assert_eq!(fixture.refused(Command::Whole { of }), Refusal::NotWhole);
    assert_eq!(fixture.state.history, before.history);
}
