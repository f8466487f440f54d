//! Tests of operators' requests and of failure counters.

use super::*;

#[test]
fn a_move_names_where_and_ends_with_the_next_owner() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.ok(Command::MoveGroup { group: web(), to: None, force: false });
    let release = fixture.ownership().release.clone().unwrap();
    assert_eq!((release.to, release.event), (Some("lala".into()), StartEvent::Start));
    assert_eq!(release.reason, Reason::OperatorMoved { by: "operator test".into() });
    fixture.ok(released(1, "kiki"));
    fixture.assign("web", "lala", 2);
    assert_eq!((fixture.ownership().release.clone(), fixture.ownership().vacated.clone()), (None, None));
    assert_eq!(fixture.state.groups[&web()].target.value, Target::Online);
}

#[test]
fn a_move_that_cannot_be_is_refused() {
    let mut fixture = Fixture::web_on_kiki();
    let to = |server: &str| Command::MoveGroup { group: web(), to: Some(server.into()), force: false };
    let runs = Refusal::AlreadyRuns { group: web(), server: "kiki".into() };
    assert_eq!(fixture.refused(to("kiki")), runs);
    assert_eq!(fixture.refused(to("momo")), Refusal::NotAllowed { group: web(), server: "momo".into() });
    assert_eq!(fixture.refused(to("nobody")), Refusal::NoSuchServer("nobody".into()));
    let mail = Command::MoveGroup { group: "mail".into(), to: None, force: false };
    assert_eq!(fixture.refused(mail), Refusal::NotRunning("mail".into()));
    fixture.ok(gone("lala", 1));
    assert_eq!(fixture.refused(to("lala")), Refusal::ServerDown("lala".into()));
    assert_eq!(
        fixture.refused(Command::MoveGroup { group: web(), to: None, force: false }),
        Refusal::NowhereToGo(web())
    );
}

#[test]
fn a_stop_replaces_a_move_and_a_start_ends_the_stop() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.ok(Command::MoveGroup { group: web(), to: Some("lala".into()), force: false });
    fixture.ok(Command::StopGroup { group: web(), force: false });
    assert_eq!(fixture.ownership().release.as_ref().unwrap().to, None);
    fixture.ok(released(1, "kiki"));
    assert_eq!(fixture.state.groups[&web()].target.value, Target::Offline);
    assert_eq!(
        fixture.refused(Command::StopGroup { group: web(), force: false }),
        Refusal::NotRunning(web())
    );
    fixture.ok(Command::StartGroup { group: web(), on: Some("lala".into()) });
    assert_eq!(fixture.state.groups[&web()].target.value, Target::Online);
    assert_eq!(fixture.ownership().vacated.as_ref().unwrap().to, Some("lala".into()));
    fixture.assign("web", "lala", 2);
    let runs = Refusal::AlreadyRuns { group: web(), server: "lala".into() };
    assert_eq!(fixture.refused(Command::StartGroup { group: web(), on: None }), runs);
}

#[test]
fn a_group_in_error_starts_again_after_its_release() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.ok(Command::Release {
        group: web(),
        epoch: Epoch(1),
        to: None,
        event: StartEvent::Failover,
        charge: Some(Charge::Resource("db".into())),
    });
    assert_eq!(fixture.state.groups[&web()].failures.value.of(&"db".into(), &"kiki".into()).failovers, 1);
    fixture.ok(released(1, "kiki"));
    fixture.assign("web", "kiki", 2);
    fixture.ok(report(2, "kiki", GroupState::Error));
    fixture.ok(Command::StartGroup { group: web(), on: None });
    assert_eq!(fixture.state.groups[&web()].failures.value, Failures::default());
    assert_eq!(fixture.owner(), Some("kiki"));
    fixture.ok(released(2, "kiki"));
    fixture.assign("web", "kiki", 3);
}

#[test]
fn counters_count_and_are_reset() {
    let mut fixture = Fixture::web_on_kiki();
    let (db, kiki) = (ResourceName::from("db"), ServerName::from("kiki"));
    let retry = || Command::CountRetry {
        group: web(),
        epoch: Epoch(1),
        resource: db.clone(),
        server: kiki.clone(),
        kind: FailureKind::Start,
    };
    fixture.ok(retry());
    fixture.ok(retry());
    assert_eq!(fixture.state.groups[&web()].failures.value.of(&db, &kiki).retries, 2);
    fixture.ok(Command::Steady { group: web(), epoch: Epoch(1), resource: db.clone(), monitors: Vec::new() });
    assert_eq!(fixture.state.groups[&web()].failures.value.of(&db, &kiki).retries, 0);
    fixture.ok(retry());
    fixture.ok(Command::ResetFailures { group: web() });
    assert_eq!(fixture.state.groups[&web()].failures.value, Failures::default());
}

#[test]
fn the_last_escalation_step_sends_the_owner_away() {
    for (action, mode) in [
        (FinalAction::None, ServerMode::Active),
        (FinalAction::Stop, ServerMode::Leaving(AfterStop::Nothing)),
        (FinalAction::StopAndReboot, ServerMode::Leaving(AfterStop::Reboot)),
        (FinalAction::StopAndPowerOff, ServerMode::Leaving(AfterStop::PowerOff)),
    ] {
        let mut fixture = Fixture::web_on_kiki();
        fixture.ok(Command::Finally { group: web(), epoch: Epoch(1), resource: "db".into(), action });
        assert_eq!(fixture.state.presence(&"kiki".into()).unwrap().mode, mode);
        assert_eq!(fixture.state.presence(&"lala".into()).unwrap().mode, ServerMode::Active);
        assert_eq!(fixture.owner(), Some("kiki"));
    }
}

#[test]
fn a_report_is_kept_as_its_owner_gave_it() {
    let mut fixture = Fixture::web_on_kiki();
    let failed = Some(FailedResource { resource: "db".into(), kind: FailureKind::Start, monitor: None });
    let Command::Report { group, report } = report(1, "kiki", GroupState::Error) else { panic!() };
    let report = GroupReport { failed, ..report };
    fixture.ok(Command::Report { group, report: report.clone() });
    assert_eq!(fixture.state.groups[&web()].report.as_ref().unwrap().value, report);
}

// --- operator commands issued by the leader ---------------------------------------------------

#[test]
fn the_leader_gives_a_reason_and_clears_no_failures() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.ok(Command::CountRetry {
        group: web(),
        epoch: Epoch(1),
        resource: "db".into(),
        server: "kiki".into(),
        kind: FailureKind::Start,
    });
    let start = || Command::StartGroup { group: web(), on: None };
    let needed = Reason::NeededBy { group: "mail".into() };
    let runs = Refusal::AlreadyRuns { group: web(), server: "kiki".into() };
    assert_eq!(refusal(&fixture.submit_as_leader(start(), needed.clone())), &runs);
    // Not even a group in Error: only operators may clear that.
    fixture.ok(report(1, "kiki", GroupState::Error));
    assert_eq!(refusal(&fixture.submit_as_leader(start(), needed.clone())), &runs);
    fixture.ok(Command::StopGroup { group: web(), force: false });
    fixture.ok(released(1, "kiki"));
    let failures = fixture.state.groups[&web()].failures.clone();
    assert!(matches!(fixture.submit_as_leader(start(), needed.clone()), Reply::Applied { .. }));
    assert_eq!(fixture.target("web"), Target::Online);
    assert_eq!(fixture.ownership().vacated.as_ref().unwrap().reason, needed);
    assert_eq!(fixture.state.groups[&web()].failures, failures);
    // Only an operator's start resets the failure counters.
    fixture.ok(start());
    assert_eq!(fixture.state.groups[&web()].failures.value, Failures::default());
}

// --- exclusive groups -------------------------------------------------------------------------

#[test]
fn exclusive_groups_do_not_share_a_server_when_one_of_them_is_so_completely() {
    use Exclusive::{Complete, No, Normal};
    for (one, other, clash) in [
        (Complete, Complete, true),
        (Complete, Normal, true),
        (Normal, Complete, true),
        (Normal, Normal, false),
        (Complete, No, false),
        (No, Complete, false),
    ] {
        let mut fixture = Fixture::all_up();
        fixture.configure(|config| {
            config.groups.get_mut(&web()).unwrap().exclusive = one;
            config.groups.get_mut(&"mail".into()).unwrap().exclusive = other;
        });
        fixture.assign("mail", "kiki", 1);
        if clash {
            let refused = Refusal::Exclusive { group: web(), server: "kiki".into(), other: "mail".into() };
            assert_eq!(fixture.refused(assign("web", "kiki", 1)), refused);
            assert_eq!(
                fixture.refused(Command::StartGroup { group: web(), on: Some("kiki".into()) }),
                refused
            );
            fixture.assign("web", "lala", 1);
            let to = Command::MoveGroup { group: web(), to: Some("kiki".into()), force: false };
            assert_eq!(fixture.refused(to), refused);
        } else {
            fixture.assign("web", "kiki", 1);
        }
    }
}

// --- stop dependencies ------------------------------------------------------------------------

impl Fixture {
    /// `mail` stops with the program `db` of `web`; both run on kiki. `mail` may run there only, or
    /// on lala too.
    fn dependent(mail_on_lala: bool) -> Self {
        let mut fixture = Self::all_up();
        fixture.configure(|config| {
            let web = config.groups.get_mut(&web()).unwrap();
            web.servers.push("momo".into());
            web.resources.insert("db".into(), program());
            let mail = config.groups.get_mut(&"mail".into()).unwrap();
            mail.servers =
                if mail_on_lala { vec!["kiki".into(), "lala".into()] } else { vec!["kiki".into()] };
            mail.resources.insert("smtp".into(), program());
            mail.stop = vec![StopDependency {
                on: DependencyTarget::Resource("db".into()),
                intermediate: false,
                global: false,
                shutdown: false,
            }];
        });
        for (group, resource) in [("web", "db"), ("mail", "smtp")] {
            fixture.assign(group, "kiki", 1);
            let report =
                ResourceReport { state: ResourceState::Online, detail: String::new(), since: WallTime(100) };
            fixture.ok(Command::Report {
                group: group.into(),
                report: GroupReport {
                    epoch: Epoch(1),
                    server: "kiki".into(),
                    state: GroupState::Online,
                    resources: BTreeMap::from([(resource.into(), report)]),
                    failed: None,
                },
            });
        }
        fixture
    }
}

#[test]
fn a_command_that_would_stop_others_asks_first() {
    let others = Refusal::StopsOthers { group: web(), dependents: vec!["mail".into()] };
    let stop = |force| Command::StopGroup { group: web(), force };
    let to = |to: Option<&str>, force| Command::MoveGroup { group: web(), to: to.map(Into::into), force };

    let mut fixture = Fixture::dependent(false);
    assert_eq!(fixture.refused(stop(false)), others);
    assert_eq!(fixture.refused(to(None, false)), others);
    assert_eq!(fixture.refused(to(Some("lala"), false)), others);
    fixture.clone().ok(to(Some("lala"), true));
    fixture.clone().ok(to(None, true));
    fixture.ok(Command::StopGroup { group: "mail".into(), force: false });
    fixture.ok(stop(true));
    assert_eq!(fixture.ownership().release.as_ref().unwrap().to, None);

    // A group that is not running blocks nothing.
    let mut fixture = Fixture::dependent(false);
    fixture.ok(Command::Released { group: "mail".into(), epoch: Epoch(1), server: "kiki".into() });
    fixture.ok(stop(false));
}

#[test]
fn a_move_asks_only_when_others_cannot_follow() {
    let to = |to: Option<&str>| Command::MoveGroup { group: web(), to: to.map(Into::into), force: false };
    // mail has no start dependency that would bring it along, and stops: with one, it follows.
    let mut fixture = Fixture::dependent(true);
    fixture.configure(|config| {
        let mail = config.groups.get_mut(&"mail".into()).unwrap();
        let kind = crate::config::StartKind::Hard { intermediate: false, global: false };
        mail.start =
            vec![crate::config::StartDependency { on: DependencyTarget::Resource("db".into()), kind }];
        // lala, where both can be, is not the first choice.
        config.groups.get_mut(&web()).unwrap().servers = vec!["kiki".into(), "momo".into(), "lala".into()];
    });
    let others = Refusal::StopsOthers { group: web(), dependents: vec!["mail".into()] };
    assert_eq!(fixture.refused(to(Some("momo"))), others);
    fixture.clone().ok(to(Some("lala")));
    fixture.ok(to(None));
    assert_eq!(fixture.ownership().release.as_ref().unwrap().to, Some("lala".into()));
}
