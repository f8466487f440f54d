//! Rehearsals and what follows from them, against the real registry and placement.

#![allow(clippy::unwrap_used)]

mod properties;
mod rounds;

use std::{collections::BTreeSet, time::Duration};

use super::*;
use crate::{
    config::{Automatic, ClusterConfig, ExecConfig, FenceConfig, FenceKind, ResourceConfig, ResourceKind},
    ids::{BootId, Epoch, GroupName, ServerName},
    leaving::tests::{Story, config},
    membership::view::View,
    placement::{
        forecast::{Change, ClusterSnapshot, forecast, impact::assess},
        matrix,
        plan::{Input, decide},
    },
    registry::{
        Command,
        level::{KNOWN, SupportedVersion},
        state::{GroupReport, GroupState, ResourceReport, ResourceState},
    },
    time::WallTime,
};

const SERVERS: [&str; 3] = ["kiki", "lala", "momo"];
const NONE: [&str; 0] = [];

/// `web` has the resource `app`.
fn with_app(change: impl FnOnce(&mut ClusterConfig)) -> ClusterConfig {
    let mut config = config();
    let app = ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(vec!["/bin/app".to_owned()])));
    config.groups.get_mut(&"web".into()).unwrap().resources.insert("app".into(), app);
    change(&mut config);
    config
}

fn missing_app() -> Finding {
    Finding::failed(Subject::Resource("app".into()), Part::Program, "no /bin/app; install it")
}

fn fence_kiki(config: &mut ClusterConfig) {
    for device in ["bmc", "pdu"] {
        let (comment, ports, timeout, retries, delay) = Default::default();
        let kind = FenceKind::Script { program: "/bin/fence".into() };
        config
            .settings
            .fences
            .insert(device.into(), FenceConfig { comment, kind, ports, timeout, retries, delay });
    }
    config.servers.get_mut(&"kiki".into()).unwrap().fencing = vec![vec!["bmc".into()], vec!["pdu".into()]];
}

fn dead(device: &str) -> Finding {
    Finding::failed(
        Subject::Fence { device: device.into(), target: "kiki".into() },
        Part::Fencing,
        "no answer",
    )
}

fn found(findings: &[Finding]) -> Rehearsal {
    Rehearsal { findings: findings.to_vec(), ..Rehearsal::default() }
}

fn move_web(to: Option<&str>) -> Command {
    Command::MoveGroup { group: "web".into(), to: to.map(Into::into), force: false }
}

/// kiki runs `web`, which may also run on lala and then momo.
struct Cluster(Story);

impl Cluster {
    fn new(change: impl FnOnce(&mut ClusterConfig)) -> Self {
        let mut story = Story::begin();
        for server in SERVERS {
            let incarnation = story.0.presence(&server.into()).unwrap().incarnation;
            let speaks = SupportedVersion::here("1");
            story.server(server, Command::Announce { server: server.into(), incarnation, speaks });
        }
        story.leader(Command::RaiseLevel { level: KNOWN });
        story.operator(Command::SetConfig { config: with_app(change) });
        let mut cluster = Self(story);
        cluster.report("kiki", ResourceState::Online);
        cluster
    }

    fn state(&self) -> &crate::registry::State {
        &self.0.0
    }

    fn report(&mut self, server: &str, state: ResourceState) {
        let epoch = self.state().groups[&"web".into()].ownership.value.epoch;
        let resources = [("app".into(), ResourceReport { state, detail: String::new(), since: WallTime(1) })];
        let state = if state == ResourceState::Online { GroupState::Online } else { GroupState::Error };
        let report =
            GroupReport { epoch, server: server.into(), state, resources: resources.into(), failed: None };
        self.0.server(server, Command::Report { group: "web".into(), report });
    }

    fn hand_over(&mut self, from: &str, to: &str) {
        let epoch: Epoch = self.state().groups[&"web".into()].ownership.value.epoch;
        self.0.operator(move_web(Some(to)));
        self.0.server(from, Command::Released { group: "web".into(), epoch, server: from.into() });
        let event = crate::registry::state::StartEvent::Start;
        self.0.leader(Command::Assign { group: "web".into(), server: to.into(), epoch: epoch.next(), event });
    }

    /// Whether the round has published anything.
    fn round(&mut self, schedule: &mut Schedule, server: &str, rehearsal: Rehearsal) -> bool {
        self.round_at(Duration::ZERO, schedule, server, rehearsal)
    }

    fn round_at(
        &mut self,
        now: Duration,
        schedule: &mut Schedule,
        server: &str,
        rehearsal: Rehearsal,
    ) -> bool {
        let occasion = Occasion::of(self.state(), &server.into(), Lane::Resources).unwrap();
        let command = schedule.on_round(self.state(), &server.into(), &occasion, rehearsal, now);
        command.map(|command| self.0.server(server, command)).is_some()
    }

    fn publish(&mut self, lane: Lane, server: &str, rehearsal: &Rehearsal) {
        let mut schedule = Schedule::new(lane);
        for _ in 0..2 {
            self.round(&mut schedule, server, rehearsal.clone());
        }
    }

    fn lacks_app(&mut self, server: &str) {
        self.publish(Lane::Resources, server, &found(&[missing_app()]));
    }

    fn reboot(&mut self, server: &str) {
        self.start(server, "another");
    }

    fn start(&mut self, server: &str, boot: &str) {
        let incarnation = self.state().presence(&server.into()).unwrap().incarnation.next();
        let boot = BootId::new(boot);
        self.0.server(server, Command::ServerStarted { server: server.into(), incarnation, boot });
    }

    fn stop(&mut self, server: &str) {
        let incarnation = self.state().presence(&server.into()).unwrap().incarnation;
        self.0.server(server, Command::ServerStopped { server: server.into(), incarnation });
    }

    fn snapshot(&self) -> ClusterSnapshot {
        ClusterSnapshot::of(self.state().clone())
    }

    fn web_after_losing_kiki(&self) -> Option<ServerName> {
        let lost = forecast(&self.snapshot(), &[Change::ServerDown { server: "kiki".into() }], "").unwrap();
        lost.interruptions.into_iter().find(|one| one.group.as_str() == "web").unwrap().to
    }

    fn stranded(&self) -> Vec<String> {
        matrix::stranded(&self.snapshot(), &BTreeSet::new()).iter().map(GroupName::to_string).collect()
    }

    fn hazards(&self, command: Command) -> Vec<String> {
        assess(&self.snapshot(), vec![command]).hazards.iter().map(ToString::to_string).collect()
    }

    fn decisions(&self) -> Vec<Command> {
        let fit = SERVERS.map(Into::into).into();
        let decisions = decide(&Input { state: self.state(), fit: &fit, since_start: Duration::MAX });
        decisions.into_iter().map(|decision| decision.command).collect()
    }

    fn sentences(&self) -> Vec<String> {
        Readiness::of(self.state()).all().iter().map(ToString::to_string).collect()
    }
}

#[test]
fn a_failover_prefers_a_ready_server_but_the_last_candidate_still_tries() {
    let mut cluster = Cluster::new(|_| {});
    assert_eq!(cluster.web_after_losing_kiki(), Some("lala".into()));
    cluster.lacks_app("lala");
    assert_eq!(cluster.web_after_losing_kiki(), Some("momo".into()));
    assert_eq!(cluster.stranded(), NONE, "momo could take it");
    cluster.lacks_app("momo");
    assert_eq!(cluster.web_after_losing_kiki(), Some("lala".into()));
    assert_eq!(cluster.stranded(), ["web"], "mail does not need the program");
    assert_eq!(matrix::matrix(&cluster.snapshot(), &BTreeSet::new())[0].down, ["web".into()]);
}

#[test]
fn an_unknown_result_counts_against_no_server() {
    let mut cluster = Cluster::new(|_| {});
    for server in ["lala", "momo"] {
        let unknown = Finding::unknown(Subject::Server, Part::Program, "no answer");
        cluster.publish(Lane::Resources, server, &found(&[unknown]));
    }
    assert_eq!(cluster.sentences()[0], "the rehearsal on lala is inconclusive: no answer");
    assert_eq!(cluster.web_after_losing_kiki(), Some("lala".into()));
    assert_eq!(cluster.stranded(), NONE);
    assert_eq!(cluster.hazards(move_web(Some("lala"))), NONE);
}

#[test]
fn a_rehearsal_moves_no_running_group_and_holds_back_a_failback() {
    let mut cluster =
        Cluster::new(|config| config.groups.get_mut(&"web".into()).unwrap().failback = Automatic::Auto);
    cluster.lacks_app("kiki");
    assert_eq!(cluster.decisions(), []);
    cluster.hand_over("kiki", "lala");
    cluster.report("lala", ResourceState::Online);
    cluster.lacks_app("lala");
    assert_eq!(cluster.decisions(), []);
    cluster.publish(Lane::Resources, "kiki", &Rehearsal::default());
    assert!(matches!(cluster.decisions()[..], [Command::Release { .. }]));
}

#[test]
fn planned_work_towards_an_unready_server_is_a_hazard() {
    let mut cluster = Cluster::new(|_| {});
    let standby = || Command::ServerStandby { server: "kiki".into(), until: None, force: false };
    let restart = || Command::Restart { group: "web".into(), member: None, force: false };
    let hazard =
        |server| [format!("{server} is not ready for web: resource app: no /bin/app; install it (TSK-1990)")];
    cluster.lacks_app("lala");
    assert_eq!(cluster.hazards(move_web(Some("lala"))), hazard("lala"));
    assert_eq!(assess(&cluster.snapshot(), vec![move_web(None)]).commands, [move_web(Some("momo"))]);
    assert_eq!([cluster.hazards(standby()), cluster.hazards(restart())], [NONE, NONE]);
    cluster.lacks_app("momo");
    assert_eq!(cluster.hazards(move_web(None)), hazard("lala"));
    assert_eq!(cluster.hazards(standby()), hazard("lala"));
    cluster.lacks_app("kiki");
    assert_eq!(cluster.hazards(restart()), hazard("kiki"));
    assert_eq!(cluster.hazards(Command::StopGroup { group: "web".into(), force: false }), NONE);
    let repaired = with_app(|config| {
        let app = config.groups.get_mut(&"web".into()).unwrap().resources.get_mut(&"app".into()).unwrap();
        app.kind = ResourceKind::Exec(ExecConfig::of(vec!["/opt/app".to_owned()]));
    });
    assert_eq!(cluster.hazards(Command::SetConfig { config: repaired }), NONE);
}

#[test]
fn a_failed_start_counts_until_one_succeeds_there_or_the_operator_resets_it() {
    let failed_on_lala = || {
        let mut cluster = Cluster::new(|_| {});
        cluster.hand_over("kiki", "lala");
        cluster.report("lala", ResourceState::OnlineFailure);
        cluster.hand_over("lala", "kiki");
        cluster.report("kiki", ResourceState::Online);
        cluster
    };
    let mut cluster = failed_on_lala();
    cluster.reboot("lala");
    let [sentence] = &cluster.sentences()[..] else { panic!("{:?}", cluster.sentences()) };
    assert!(sentence.starts_with("lala is not ready for web: resource app: its last start there failed"));
    cluster.hand_over("kiki", "lala");
    cluster.report("lala", ResourceState::Online);
    assert_eq!(cluster.sentences(), NONE);
    cluster.report("lala", ResourceState::OnlineFailure);
    assert_eq!(cluster.sentences(), NONE, "a crash is no failed start");

    let mut cluster = failed_on_lala();
    cluster.0.operator(Command::ResetFailures { group: "web".into() });
    assert_eq!(cluster.sentences(), NONE);

    let mut cluster = failed_on_lala();
    cluster.0.operator(Command::SetConfig { config: config() });
    cluster.0.operator(Command::SetConfig { config: with_app(|_| {}) });
    assert_eq!(cluster.sentences(), NONE, "that is another resource");
}

#[test]
fn a_new_failure_is_published_when_it_is_confirmed_and_only_a_change_is_committed() {
    let (mut cluster, mut schedule) = (Cluster::new(|_| {}), Schedule::new(Lane::Resources));
    let at = |time: &str| found(&[Finding { text: format!("{time}:\nno answer"), ..missing_app() }]);
    let history = cluster.state().history.len();
    let mut round = |rehearsal| {
        let has_published = cluster.round(&mut schedule, "lala", rehearsal);
        (has_published, schedule.pause(Duration::ZERO).as_secs())
    };
    assert_eq!(round(Rehearsal::default()), (true, 60), "the first round of a boot");
    assert_eq!(round(Rehearsal::default()), (false, 60));
    assert_eq!(round(at("9:58")), (false, 5));
    assert_eq!(round(Rehearsal::default()), (false, 60), "a brief failure is never seen");
    assert_eq!(round(Rehearsal::default()), (false, 60));
    assert_eq!(round(at("9:58")), (false, 5));
    assert_eq!(round(at("9:59")), (true, 20));
    assert_eq!(round(at("10:00")), (false, 20));
    assert_eq!(cluster.sentences(), ["lala is not ready for web: resource app: 9:59: no answer"]);
    let mut after_restart = Schedule::new(Lane::Resources);
    assert!(!cluster.round(&mut after_restart, "lala", at("10:01")), "it is confirmed already");
    assert_eq!(cluster.state().history.len(), history);
    assert!(cluster.state().attributes_of(&"lala".into()).is_empty());
}

#[test]
fn a_failback_waits_for_the_rehearsal_after_a_reboot_and_after_a_maintenance() {
    let mut cluster =
        Cluster::new(|config| config.groups.get_mut(&"web".into()).unwrap().failback = Automatic::Auto);
    cluster.publish(Lane::Resources, "kiki", &Rehearsal::default());
    cluster.hand_over("kiki", "lala");
    cluster.report("lala", ResourceState::Online);
    cluster.reboot("kiki");
    assert_eq!(cluster.decisions(), []);
    assert_eq!(cluster.hazards(move_web(Some("kiki"))), NONE, "an operator need not wait");
    let mut schedule = Schedule::new(Lane::Resources);
    cluster.round(&mut schedule, "kiki", found(&[missing_app()]));
    assert_eq!(cluster.decisions(), [], "a failure awaits its confirmation");

    cluster.0.operator(Command::BeginMaintenance { group: "web".into(), until: None });
    let left_out = Finding::unknown(missing_app().subject, Part::Pending, "left out");
    cluster.round(&mut schedule, "kiki", found(&[left_out]));
    cluster.0.operator(Command::EndMaintenance { group: "web".into() });
    cluster.report("lala", ResourceState::Online);
    assert_eq!(cluster.decisions(), []);
    cluster.round(&mut schedule, "kiki", found(&[missing_app()]));
    assert_eq!(cluster.hazards(move_web(Some("kiki"))).len(), 1, "no confirmation is awaited");
    cluster.round(&mut schedule, "kiki", Rehearsal::default());
    assert!(matches!(cluster.decisions()[..], [Command::Release { .. }]));
}

#[test]
fn of_several_users_only_the_owner_of_the_disk_must_have_the_same_ids() {
    let mut cluster = Cluster::new(|config| {
        let resources = &mut config.groups.get_mut(&"web".into()).unwrap().resources;
        resources.insert("proxy".into(), resources[&"app".into()].clone());
    });
    let mut stranded_with = |db: u32, proxy: u32| {
        let account = |user: &str, uid| Account { user: user.to_owned(), uid, gid: 5 };
        for (server, db, proxy) in [("kiki", 101, 201), ("lala", db, proxy), ("momo", db, proxy)] {
            let accounts =
                [("app".into(), account("db", db)), ("proxy".into(), account("www", proxy))].into();
            let owners = (server == "kiki").then(|| ("app".into(), 101)).into_iter().collect();
            cluster.publish(Lane::Resources, server, &Rehearsal { accounts, owners, ..Rehearsal::default() });
        }
        cluster.stranded()
    };
    assert_eq!(stranded_with(101, 202), NONE);
    assert_eq!(stranded_with(102, 201), ["web"]);
}

#[test]
fn a_request_is_answered_only_by_rounds_that_begin_after_it_and_shows_a_resource_at_once() {
    let mut cluster = Cluster::new(|_| {});
    let mut schedules = Lane::ALL.map(Schedule::new);
    let early = Occasion::of(cluster.state(), &"lala".into(), Lane::Resources).unwrap();
    cluster.0.operator(request(cluster.state()));
    let asked = last_request(cluster.state());
    for schedule in &mut schedules {
        let late =
            schedule.on_round(cluster.state(), &"lala".into(), &early, Rehearsal::default(), Duration::ZERO);
        late.into_iter().for_each(|command| cluster.0.server("lala", command));
    }
    assert!(!has_answered(cluster.state(), &"lala".into(), asked));
    assert!(cluster.round(&mut schedules[0], "lala", found(&[missing_app()])));
    assert_eq!(cluster.sentences().len(), 1);
    assert!(!has_answered(cluster.state(), &"lala".into(), asked));
    let busy = Finding { part: Part::Fencing, subject: Subject::Server, ..missing_app() };
    assert!(
        !cluster.round(&mut schedules[1], "lala", found(&[busy])),
        "a device's failure needs a confirmation"
    );
    assert!(cluster.round(&mut schedules[1], "lala", Rehearsal::default()));
    assert!(has_answered(cluster.state(), &"lala".into(), asked));
}

#[test]
fn a_server_with_too_many_failures_to_list_is_ready_for_nothing() {
    let mut cluster = Cluster::new(|_| {});
    let many = (0..300)
        .map(|n| Finding { subject: Subject::Resource(format!("a{n}").as_str().into()), ..missing_app() });
    cluster.publish(Lane::Resources, "lala", &found(&Vec::from_iter(many.chain([missing_app()]))));
    assert_eq!(cluster.web_after_losing_kiki(), Some("momo".into()));
}

#[test]
fn a_user_must_have_the_ids_that_own_the_data() {
    let mut cluster = Cluster::new(|_| {});
    for (server, user, uid) in [("kiki", "db", 101), ("lala", "db", 102), ("momo", "other", 103)] {
        let accounts = [("app".into(), Account { user: user.to_owned(), uid, gid: 5 })].into();
        cluster.publish(Lane::Resources, server, &Rehearsal { accounts, ..Rehearsal::default() });
    }
    let [sentence] = &cluster.sentences()[..] else { panic!("{:?}", cluster.sentences()) };
    assert!(sentence.starts_with(
        "lala is not ready for web: resource app: user db has the ids 102:5, but 101:5 on kiki"
    ));
}

#[test]
fn a_failover_prefers_the_standby_with_the_ids_of_the_lost_owner() {
    let mut cluster = Cluster::new(|config| {
        let resources = &mut config.groups.get_mut(&"web".into()).unwrap().resources;
        resources.insert("proxy".into(), resources[&"app".into()].clone());
    });
    let account = |user: &str, uid| Account { user: user.to_owned(), uid, gid: 5 };
    let with_uid = |uid| Rehearsal {
        accounts: [("app".into(), account("db", uid)), ("proxy".into(), account("www", 200))].into(),
        ..Rehearsal::default()
    };
    let mounted = Rehearsal { owners: [("app".into(), 101)].into(), ..with_uid(101) };
    for (server, rehearsal) in [("kiki", mounted), ("lala", with_uid(102)), ("momo", with_uid(101))] {
        cluster.publish(Lane::Resources, server, &rehearsal);
    }
    assert_eq!(cluster.web_after_losing_kiki(), Some("momo".into()));

    cluster.publish(Lane::Resources, "kiki", &with_uid(101));
    let no_lookup = Finding::unknown(Subject::Resource("app".into()), Part::Program, "no answer");
    cluster.publish(Lane::Resources, "lala", &found(&[no_lookup]));
    assert_eq!(cluster.web_after_losing_kiki(), Some("momo".into()), "an unmount or a timeout changes no id");

    cluster.stop("lala");
    assert_eq!(cluster.sentences(), NONE, "a server that is down has no findings");
}

#[test]
fn a_failback_waits_for_the_rehearsal_after_a_restart_and_after_a_standby() {
    let mut cluster =
        Cluster::new(|config| config.groups.get_mut(&"web".into()).unwrap().failback = Automatic::Auto);
    cluster.hand_over("kiki", "lala");
    cluster.report("lala", ResourceState::Online);
    let fails_back = |cluster: &Cluster| matches!(cluster.decisions()[..], [Command::Release { .. }]);
    let rehearse = |cluster: &mut Cluster| cluster.publish(Lane::Resources, "kiki", &Rehearsal::default());
    let outstanding =
        |since| [format!("the rehearsal on kiki is inconclusive: it has not finished since {since}")];
    rehearse(&mut cluster);

    let before_restart = Occasion::of(cluster.state(), &"kiki".into(), Lane::Resources).unwrap();
    cluster.stop("kiki");
    cluster.start("kiki", "boot-1");
    let (mut schedule, passed) = (Schedule::new(Lane::Resources), Rehearsal::default());
    assert_eq!(
        schedule.on_round(cluster.state(), &"kiki".into(), &before_restart, passed, Duration::ZERO),
        None
    );
    assert_eq!(cluster.sentences(), outstanding("the restart of Tasuki"));
    assert!(!fails_back(&cluster));
    rehearse(&mut cluster);
    assert!(fails_back(&cluster));

    cluster.0.operator(Command::ServerStandby { server: "kiki".into(), until: None, force: false });
    rehearse(&mut cluster);
    assert_eq!(cluster.sentences(), NONE);
    let resumed = forecast(&cluster.snapshot(), &[Change::Resume { server: "kiki".into() }], "").unwrap();
    let web = resumed.interruptions.into_iter().find(|one| one.group.as_str() == "web");
    assert_eq!(web.and_then(|web| web.to), Some("kiki".into()), "a forecast shows the failback");
    cluster.0.operator(Command::ServerResume { server: "kiki".into() });
    assert_eq!(cluster.sentences(), outstanding("the end of the standby"));
    assert!(!fails_back(&cluster));
    let timeout = Finding::unknown(Subject::Server, Part::Program, "no answer");
    cluster.publish(Lane::Resources, "kiki", &found(&[timeout]));
    assert!(fails_back(&cluster), "a round that times out ends the wait too");
}

#[test]
fn the_groups_of_a_server_are_stranded_when_every_fencing_level_has_a_dead_device() {
    let mut cluster = Cluster::new(fence_kiki);
    let config = cluster.state().config().unwrap();
    let trials = |server: &str| fence_trials(cluster.state(), &config, &server.into()).len();
    assert_eq!([trials("kiki"), trials("lala")], [0, 2]);
    assert_eq!(SERVERS.map(|server| fencing_offset(cluster.state(), &server.into()).as_secs()), [0, 3, 6]);
    cluster.publish(Lane::Fencing, "momo", &found(&[dead("bmc")]));
    assert_eq!(cluster.sentences(), ["momo is not ready to fence kiki: fencing device bmc: no answer"]);
    assert_eq!(cluster.stranded(), NONE, "the second level works");
    cluster.publish(Lane::Fencing, "momo", &found(&[dead("bmc"), dead("pdu")]));
    assert_eq!(cluster.stranded(), ["web"]);
    assert_eq!(cluster.hazards(move_web(Some("momo"))), NONE, "a move needs no fencing");

    assert!(!may_need_fencing(cluster.state(), &View::default(), &"lala".into()));
    let incarnation = cluster.state().presence(&"kiki".into()).unwrap().incarnation;
    cluster.0.leader(Command::RequestFence { server: "kiki".into(), incarnation, because: String::new() });
    assert!(may_need_fencing(cluster.state(), &View::default(), &"lala".into()));
}
