//! Commands that ask for what is already so.

use super::*;

fn start(on: Option<&str>) -> Command {
    Command::StartGroup { group: web(), on: on.map(Into::into) }
}

fn move_to(to: Option<&str>) -> Command {
    Command::MoveGroup { group: web(), to: to.map(Into::into), force: false }
}

#[test]
fn a_group_satisfies_a_start_only_where_it_is_kept_and_has_not_failed() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.raise_to_newest_level();
    fixture.ok(report(1, "kiki", GroupState::Online));
    let asked = [start(None), start(Some("kiki")), move_to(Some("kiki"))];
    assert!(asked.iter().all(|command| fixture.state.satisfies(command)));
    for other in [start(Some("lala")), move_to(Some("lala")), move_to(None)] {
        assert!(!fixture.state.satisfies(&other), "{other}");
    }
    for event in [
        report(1, "kiki", GroupState::Error),
        Command::StopGroup { group: web(), force: false },
        Command::BeginMaintenance { group: web(), until: None },
        move_to(Some("lala")),
        gone("kiki", 1),
    ] {
        let mut after = fixture.clone();
        after.ok(event.clone());
        assert!(!asked.iter().any(|command| after.state.satisfies(command)), "after {event}");
    }
}

#[test]
fn a_move_is_satisfied_at_each_of_its_steps_and_a_stop_only_at_its_end() {
    let mut fixture = Fixture::web_on_kiki();
    for step in [move_to(Some("lala")), released(1, "kiki"), assign("web", "lala", 2)] {
        fixture.ok(step);
        assert!(fixture.state.satisfies(&move_to(Some("lala"))));
    }
    let stop = Command::StopGroup { group: web(), force: false };
    fixture.ok(stop.clone());
    assert!(!fixture.state.satisfies(&stop));
    fixture.ok(released(2, "lala"));
    assert!(fixture.state.satisfies(&stop));
}

#[test]
fn a_setting_satisfies_its_own_command_and_not_the_opposite() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.raise_to_newest_level();
    let server = || ServerName::from("momo");
    let pairs = [
        (Command::SetMode { mode: ClusterMode::Suspended }, Command::SetMode { mode: ClusterMode::Running }),
        (
            Command::ServerStandby { server: server(), until: None, force: false },
            Command::ServerResume { server: server() },
        ),
        (Command::BeginMaintenance { group: web(), until: None }, Command::EndMaintenance { group: web() }),
        (
            Command::ServerFenced { server: server(), incarnation: Incarnation(1), by: Vec::new() },
            Command::FenceLifted { server: server() },
        ),
    ];
    for (on, off) in pairs {
        for (command, opposite) in [(&on, &off), (&off, &on)] {
            assert!(!fixture.state.satisfies(command) && fixture.state.satisfies(opposite), "{command}");
            fixture.ok(command.clone());
        }
    }
}

#[test]
fn a_timed_setting_does_not_satisfy_a_lasting_one() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.raise_to_newest_level();
    let standby = |until| Command::ServerStandby { server: "momo".into(), until, force: false };
    fixture.ok(standby(Some(WallTime(5000))));
    assert!(!fixture.state.satisfies(&standby(None)));
}

#[test]
fn only_a_clean_stop_satisfies_a_shutdown() {
    let mut fixture = Fixture::all_up();
    let leave = |server: &str, after| Command::ServerLeave { server: server.into(), after };
    fixture.ok(stopped("lala", 1));
    let reply = fixture.submit_as_leader(gone("kiki", 1), Reason::ServerGone { server: "kiki".into() });
    assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    assert!(fixture.state.satisfies(&leave("lala", AfterStop::Nothing)));
    assert!(!fixture.state.satisfies(&leave("lala", AfterStop::PowerOff)));
    for server in ["kiki", "momo", "nobody"] {
        assert!(!fixture.state.satisfies(&leave(server, AfterStop::Nothing)), "{server}");
    }
}
