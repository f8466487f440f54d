//! Golden status output for the important situations.

use proptest::prelude::*;
use tasuki_actors::handle::{NodeStatus, TieBreakReading};
use tasuki_app::{explain::explain, health::health, plan, status, times};
use tasuki_cli::check;
use tasuki_core::{
    config::{
        FloatingIpConfig, GroupConfig, QuorumLoss, ResourceConfig, ResourceKind, Role as MemberRole, Startup,
        TieBreak,
    },
    events::Placement,
    ids::{Epoch, Incarnation, RaftId},
    membership::{
        jitter::JitterWarning,
        tie_break::{Mode, Record},
        view::PathState,
    },
    reason::Reason,
    registry::{
        Author, Command,
        state::{AfterStop, ClusterMode, FailureKind, GroupState, ResourceState, StartEvent},
    },
    time::{Timestamp, WallTime},
    wording::Wording,
};

use crate::support::{AT, Registry, for_people, golden, node_status, view};

const NOW: WallTime = WallTime(AT.0 + 192_000);
const ALL: [&str; 3] = ["kiki", "lala", "mimi"];

fn render_status(registry: &Registry, heard: &[&str], voters: &[&str], confirmed: bool) -> String {
    for_people(|| {
        tasuki_render::cluster(
            &status::cluster(&registry.0, &view(heard), &node_status(voters), confirmed),
            NOW,
            false,
        )
    })
}

fn explained(registry: &Registry) -> String {
    for_people(|| {
        let explanation = explain(&registry.0, &"web".into());
        explanation.map_or_else(|error| error.to_string(), |e| tasuki_render::explanation(&e, NOW, false))
    })
}

#[test]
fn three_servers_and_everything_runs() {
    let mut registry = Registry::running();
    registry.join("mimi");
    registry.start("mimi", 1);
    golden("status/all_up.txt", &render_status(&registry, &["lala", "mimi"], &ALL, true));
    let value = status::cluster(&registry.0, &view(&["lala", "mimi"]), &node_status(&ALL), true);
    golden("status/all_up.json", &(serde_json::to_string_pretty(&value).unwrap_or_default() + "\n"));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// The first line of the status agrees with `plan --matrix`.
    #[test]
    fn tolerance_of_one_more_server_loss_matches_the_matrix(
        members in 1..=3_usize,
        silent in prop::option::weighted(0.3, 1..=2_usize),
        lists in prop::collection::vec((prop::sample::subsequence(vec![0, 1, 2], 1..=3), any::<usize>()), 0..4),
    ) {
        let mut registry = Registry::founded();
        for server in &ALL[1..members] {
            registry.join(server);
            registry.start(server, 1);
        }
        let mut config = registry.0.config().unwrap();
        let web = config.groups.remove(&"web".into()).unwrap();
        for (number, (list, _)) in lists.iter().enumerate() {
            let servers = list.iter().map(|at| ALL[*at].into()).collect();
            config.groups.insert(format!("g{number}").as_str().into(), GroupConfig { servers, ..web.clone() });
        }
        registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
        for (number, (list, owner)) in lists.iter().enumerate() {
            let up: Vec<&str> = list.iter().filter(|at| **at < members).map(|at| ALL[*at]).collect();
            if !up.is_empty() {
                registry.own(&format!("g{number}"), up[owner % up.len()], Reason::ClusterStarted);
            }
        }
        let heard: Vec<&str> = (1..members).filter(|at| Some(*at) != silent).map(|at| ALL[at]).collect();
        let (view, node) = (view(&heard), node_status(&ALL[..members]));
        let status = status::cluster(&registry.0, &view, &node, true);
        let picture = plan::picture(&registry.0, &view, &node);
        let rows = plan::matrix(&picture, &plan::broken(&node.server, &view));
        let servers: Vec<_> = rows.iter().filter(|row| row.kind == "server").collect();
        let all_go_on = servers.iter().all(|row| row.down.is_empty() && !row.no_quorum);
        for row in &rows {
            prop_assert_eq!(row.no_quorum, row.ending.starts_with("no quorum"), "{:?}", row);
        }
        let said = status.survival.sentence(true);
        prop_assert_eq!(said.starts_with("yes"), all_go_on, "{}: {:#?}", said, servers);
    }
}

#[test]
fn an_operators_comment_is_shown_with_the_action() {
    let mut registry = Registry::running().at_newest_level();
    let stop = Command::StopGroup { group: "web".into(), force: false };
    registry.must(Author::Operator("aoi".into()), Reason::said("new disks".to_owned()), stop);
    let group = status::group_in(&registry.0, &"web".into(), &registry.0.groups[&"web".into()]);
    assert_eq!(group.reason.as_deref(), Some("operator aoi stopped it: new disks"));
}

#[test]
fn the_first_problem_is_about_the_users_service() {
    let mut registry = Registry::running();
    let mut config = registry.0.config().unwrap();
    let web = config.groups[&"web".into()].clone();
    config.groups.extend(["WebManager", "db"].map(|name| (name.into(), web.clone())));
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    let because = health(&status::cluster(&registry.0, &view(&["lala"]), &node_status(&ALL), true)).because;
    assert!(because[0].starts_with("db is") && because[1].starts_with("WebManager is"), "{because:?}");
}

/// `web` isolates, and is online on lala.
fn isolating_on_lala(servers: &[&str], failover_delay: Option<std::time::Duration>) -> Registry {
    let mut registry = Registry::founded();
    registry.join("lala");
    registry.start("lala", 1);
    let mut registry = registry.at_newest_level();
    let mut config = registry.0.config().unwrap();
    let web = config.groups.get_mut(&"web".into()).unwrap();
    web.servers = servers.iter().map(|server| (*server).into()).collect();
    (web.on_quorum_loss, web.failover_delay) = (QuorumLoss::Isolate, failover_delay);
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    registry.own("web", "lala", Reason::ClusterStarted);
    registry
}

#[test]
fn a_group_waits_for_its_silent_server() {
    let registry = isolating_on_lala(&["lala", "kiki"], Some(std::time::Duration::from_secs(3)));
    let status = render_status(&registry, &["mimi"], &ALL, true);
    assert!(status.contains("waiting for lala, which is silent (failover delay 3s)"), "{status}");
    assert!(!render_status(&registry, &["lala"], &ALL, true).contains("waiting for"));
    let why = explained(&registry);
    assert!(why.contains("app is frozen") && why.contains("its failover delay is 3s"), "{why}");
}

#[test]
fn an_address_is_removed_at_lease_expiry_and_not_frozen() {
    let mut registry = isolating_on_lala(&["lala", "kiki"], None);
    let mut config = registry.0.config().unwrap();
    let address = ResourceKind::FloatingIp(FloatingIpConfig {
        address: [127, 0, 2, 100].into(),
        prefix: 24,
        device: None,
        per_server: Default::default(),
        extras: Default::default(),
    });
    config.groups.get_mut(&"web".into()).unwrap().resources.insert("ip".into(), ResourceConfig::of(address));
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    let why = explained(&registry);
    assert!(why.contains("at lease expiry, app is frozen; ip is removed"), "{why}");
}

#[test]
fn a_move_for_a_standby_is_in_the_past_tense_except_for_programs() {
    let (mut registry, standby) =
        (Registry::founded().at_newest_level(), Reason::ServerOnStandby { server: "lala".into() });
    registry.own("web", "kiki", standby.clone());
    for text in [render_status(&registry, &[], &["kiki"], true), explained(&registry)] {
        assert!(
            text.contains("moved when lala was put on standby") && !text.contains("is on standby"),
            "{text}"
        );
    }
    for wording in [Wording::Stable, Wording::Check] {
        assert_eq!(standby.in_the_past(Placement::Arrived, wording), "its server lala is on standby");
    }
}

#[test]
fn only_a_group_that_starts_with_the_cluster_says_so() {
    for (startup, enabled, expected) in [
        (Startup::Always, true, "the group starts with the cluster"),
        (Startup::Never, true, "it is configured not to start with the cluster"),
        (Startup::Always, false, "it is disabled"),
    ] {
        let mut registry = Registry::running();
        let mut config = registry.0.config().unwrap();
        let batch = GroupConfig { startup, enabled, ..config.groups[&"web".into()].clone() };
        config.groups.insert("batch".into(), batch);
        registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
        let why = explain(&registry.0, &"batch".into()).unwrap();
        assert_eq!(why.group.reason.as_deref(), Some(expected));
        assert!(!why.because.iter().any(|line| line.contains("given up")), "{:?}", why.because);
        assert!(why.because.iter().filter(|line| *line == expected).count() <= 1, "{:?}", why.because);
    }
}

#[test]
fn a_retained_group_is_freed_by_confirming_that_its_server_is_off() {
    let mut registry = isolating_on_lala(&["lala"], None);
    assert!(explained(&registry).contains("app keeps running"));
    let incarnation = Incarnation(1);
    registry.must(
        Author::Leader("kiki".into()),
        None,
        Command::ServerGone { server: "lala".into(), incarnation },
    );
    let why = explained(&registry);
    assert!(why.contains("`tasuki fence confirm lala --yes` frees it"), "{why}");
    let because = health(&status::cluster(&registry.0, &view(&[]), &node_status(&["kiki"]), true)).because;
    assert!(because.iter().any(|line| line.starts_with("web is Unknown")), "{because:?}");
    assert!(!render_status(&registry, &[], &["kiki"], true).contains("Offline"));
    let off = Command::ServerFenced { server: "lala".into(), incarnation, by: Vec::new() };
    registry.must(Author::Operator("root".into()), None, off);
    assert!(!explained(&registry).contains("may still be running"));
}

#[test]
fn one_server_is_gone_and_no_more_may_be_lost() {
    let mut registry = Registry::running();
    registry.join("mimi");
    registry.start("mimi", 1);
    let gone = Command::ServerGone { server: "lala".into(), incarnation: Incarnation(1) };
    let silent = std::time::Duration::from_millis(1036);
    registry.must(Author::Leader("kiki".into()), Some(Reason::LeaseRanOut { silent }), gone);
    golden("status/one_gone.txt", &render_status(&registry, &["mimi"], &ALL, true));
    golden("explain/one_gone.txt", &explained(&registry));
}

/// One of lala's links is down, and mimi's heartbeats are too late for the current `detect`.
#[test]
fn a_server_with_a_bad_path_is_up_with_caution_and_late_beats_are_warned_of() {
    let mut registry = Registry::running();
    registry.join("mimi");
    registry.start("mimi", 1);
    let mut view = view(&["lala", "mimi"]);
    let ms = std::time::Duration::from_millis;
    let path = view.peers.get_mut(&"lala".into()).unwrap().paths.get_mut(&"public".into()).unwrap();
    (path.state, path.since) = (PathState::Error, Timestamp(1_000_000_000));
    let path = view.peers.get_mut(&"mimi".into()).unwrap().paths.get_mut(&"interconnect".into()).unwrap();
    path.jitter = ms(41);
    path.tight = Some(JitterWarning { worst: ms(210), patience: ms(300), fits: ms(1400) });
    let value = status::cluster(&registry.0, &view, &node_status(&ALL), true);
    let render =
        || tasuki_render::cluster(&status::cluster(&registry.0, &view, &node_status(&ALL), true), NOW, false);
    golden("status/caution.txt", &for_people(render));
    assert!(value.servers.iter().map(|server| server.caution).eq([false, true, false]));
    let server = serde_json::to_value(&value.servers[1]).unwrap();
    assert_eq!(server["paths"][1]["state_for_ms"], 4000);
}

#[test]
fn every_time_and_the_names_of_three_are_shown() {
    let mut settings = Registry::running().0.settings.unwrap().value;
    settings.timing.watchdog = std::time::Duration::from_secs(2);
    settings.timing.clock_margin = settings.timing.least_clock_margin();
    golden("status/times.txt", &tasuki_render::times::times(&times::times(&settings), false));
}

/// kiki and lala, with mimi as their witness.
fn with_witness(role: MemberRole) -> Registry {
    let mut registry = Registry::running();
    registry.join("mimi");
    let mut config = registry.0.config().unwrap();
    config.servers.get_mut(&"mimi".into()).unwrap().role = role;
    config.settings.votes.tie_break = TieBreak::Witness { witness: "mimi".into() };
    for group in config.groups.values_mut() {
        group.servers.retain(|server| server.as_str() != "mimi");
    }
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    registry
}

#[test]
fn a_witness_is_heard_or_not_and_never_down() {
    let registry = with_witness(MemberRole::Voter { port: 29004 });
    golden("status/voting_witness.txt", &render_status(&registry, &["lala", "mimi"], &ALL, true));
    golden("status/voting_witness_not_heard.txt", &render_status(&registry, &["lala"], &ALL, true));

    let mut registry = with_witness(MemberRole::Register { port: 29004 });
    let record = Record {
        lineage: registry.0.lineage.clone().unwrap(),
        number: 3,
        mode: Mode::Pair(RaftId(1), RaftId(2)),
    };
    let noted = Command::NoteTieBreak { record, made: true, place: "witness mimi".into() };
    registry.must(Author::Leader("kiki".into()), None, noted);
    let seen = |problem: Option<&str>| {
        let tie_break = TieBreakReading {
            place: "witness mimi".into(),
            record: problem.is_none().then(|| "number 3: stores 1 and 2 may claim".into()),
            problem: problem.map(ToOwned::to_owned),
        };
        let node = NodeStatus { tie_break: Some(tie_break), ..node_status(&["kiki", "lala"]) };
        tasuki_render::cluster(&status::cluster(&registry.0, &view(&["lala"]), &node, true), NOW, false)
    };
    golden("status/witness_with_a_record.txt", &seen(None));
    let why = "the tie-break record cannot be reached: witness mimi does not answer within 250 ms";
    golden("status/witness_with_a_record_not_heard.txt", &seen(Some(why)));
}

#[test]
fn without_a_quorum_there_is_no_leader() {
    let registry = Registry::running();
    golden("status/no_quorum.txt", &render_status(&registry, &[], &ALL, false));
}

#[test]
fn a_cluster_of_one_survives_nothing() {
    golden("status/founder.txt", &render_status(&Registry::founded(), &[], &["kiki"], true));
}

#[test]
fn a_suspended_cluster_is_shown_as_suspended() {
    let mut registry = Registry::running();
    registry.must(Author::Operator("aoi".into()), None, Command::SetMode { mode: ClusterMode::Suspended });
    golden("status/suspended.txt", &render_status(&registry, &["lala"], &ALL, true));
    golden("explain/suspended.txt", &explained(&registry));
}

#[test]
fn a_group_that_failed_over_shows_where_it_failed() {
    let mut registry = Registry::running();
    let epoch = Epoch(1);
    let author = || Author::Server("kiki".into());
    let retry = Command::CountRetry {
        group: "web".into(),
        epoch,
        resource: "app".into(),
        server: "kiki".into(),
        kind: FailureKind::Ended,
    };
    registry.must(author(), None, retry);
    let reason = Reason::ResourceFailed { resource: "app".into(), server: "kiki".into() };
    let release = Command::Release {
        group: "web".into(),
        epoch,
        to: None,
        event: StartEvent::Failover,
        charge: Some(tasuki_core::registry::command::Charge::Resource("app".into())),
    };
    registry.must(Author::Leader("kiki".into()), Some(reason.clone()), release);
    golden("explain/being_released.txt", &explained(&registry));
    registry.must(author(), None, Command::Released { group: "web".into(), epoch, server: "kiki".into() });
    registry.own("web", "lala", reason);
    golden("explain/failed_over.txt", &explained(&registry));
}

#[test]
fn a_group_in_error_names_its_resource() {
    let mut registry = Registry::running();
    registry.report(
        "web",
        "kiki",
        Epoch(1),
        GroupState::Error,
        ResourceState::OnlineFailure,
        "exit code 1: cannot open /srv/web",
    );
    golden("status/error.txt", &render_status(&registry, &["lala"], &ALL, true));
    golden("explain/error.txt", &explained(&registry));
}

#[test]
fn a_server_that_leaves_takes_no_groups() {
    let mut registry = Registry::running();
    let leave = Command::ServerLeave { server: "lala".into(), after: AfterStop::Reboot };
    registry.must(Author::Operator("aoi".into()), None, leave);
    golden("status/leaving.txt", &render_status(&registry, &["lala"], &ALL, true));
    golden("explain/leaving.txt", &explained(&registry));
}

/// The one-line output for monitoring systems.
#[test]
fn monitoring_output_reports_overall_health() {
    let health_line = |registry: &Registry, heard: &[&str], confirmed: bool| {
        let status = status::cluster(&registry.0, &view(heard), &node_status(&ALL), confirmed);
        check::line(&health(&status), false) + "\n"
    };
    let mut registry = Registry::running();
    registry.join("mimi");
    registry.start("mimi", 1);
    let mut text = health_line(&registry, &["lala", "mimi"], true);
    text += &health_line(&registry, &["mimi"], true);
    text += &health_line(&registry, &[], false);
    let detail = "exit code 1:\ncannot open /srv/web";
    registry.report("web", "kiki", Epoch(1), GroupState::Error, ResourceState::OnlineFailure, detail);
    text += &health_line(&registry, &["lala", "mimi"], true);
    golden("status/check.txt", &text);
}

#[test]
fn standby_is_shown_for_the_server_and_the_group_that_stays() {
    let mut registry = Registry::running().at_newest_level();
    for (server, until) in [("kiki", Some(WallTime(NOW.0 + 7_200_000))), ("lala", None)] {
        let standby = Command::ServerStandby { server: server.into(), until, force: false };
        registry.must(Author::Operator("aoi".into()), None, standby);
    }
    golden("status/standby.txt", &render_status(&registry, &["lala"], &ALL, true));
    golden("explain/standby.txt", &explained(&registry));
}

#[test]
fn an_unknown_group_is_not_found() {
    let error = explain(&Registry::running().0, &"wbe".into()).map(|_| ());
    assert_eq!(error.map_err(|e| e.code().to_owned()), Err("TSK-1603".to_owned()));
}
