//! Drills against the real registry: kiki runs `web` and `mail`, lala runs `dns`, and mimi conducts.

#![allow(clippy::unwrap_used)]

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    conductor::{Conductor, DrillAction, DrillProblem, Observation},
    outage::{Attempt, outages},
    plan::{DrillPlan, DrillRefusal, DrillRequest, may_have_processes, plan},
    probe::DrillProbe,
    progress::{DrillProgress, progress},
    record::{DrillFault, DrillStep},
};
use crate::{
    config::{
        ClusterConfig, ClusterSettings, ExecConfig, FinalAction, FloatingIpConfig, GroupConfig,
        MirrorDiskConfig, MonitorConfig, MonitorKind, MonitorTiming, RecoveryConfig, RecoveryTarget,
        ResourceConfig, ResourceKind, ServerConfig, TieBreak,
    },
    ids::{BootId, Epoch, GroupName, Incarnation, Lineage, Revision},
    placement::forecast::ClusterSnapshot,
    reason::Reason,
    registry::{
        Author, Command, Item, Level, Proposal, Refusal, Reply, State, apply,
        state::{
            FailedResource, FailureKind, GroupReport, GroupState, ResourceReport, ResourceState, StartEvent,
        },
    },
    time::WallTime,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const SERVERS: [&str; 3] = ["kiki", "lala", "mimi"];

struct Cluster(State);

fn item<T>(value: T) -> Item<T> {
    Item { value, created: Revision(1), modified: Revision(1), at: WallTime(1) }
}

impl Cluster {
    fn new() -> Self {
        let server = |number| ServerConfig {
            attributes: Default::default(),
            role: Default::default(),
            domain: None,
            fencing: Vec::new(),
            number,
            comment: String::new(),
            addresses: BTreeMap::new(),
        };
        let group = |name: &str| {
            let program = ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(vec!["/bin/true".into()])));
            let resources = BTreeMap::from([(format!("{name}-app").as_str().into(), program)]);
            (
                GroupName::from(name),
                GroupConfig { servers: SERVERS.map(Into::into).into(), resources, ..GroupConfig::default() },
            )
        };
        let config = ClusterConfig {
            settings: ClusterSettings::new("test"),
            servers: (1..).zip(SERVERS).map(|(number, name)| (name.into(), server(number))).collect(),
            groups: ["web", "mail", "dns"].map(group).into(),
            types: BTreeMap::new(),
            pools: BTreeMap::new(),
            resources: BTreeMap::new(),
            monitors: BTreeMap::new(),
        };
        let mut cluster = Self(State::default());
        cluster.must(Command::Initialise {
            lineage: Lineage::new("l"),
            config,
            founder: "kiki".into(),
            text: None,
        });
        for name in ["lala", "mimi"] {
            cluster.must(Command::IssueToken {
                id: name.into(),
                digest: "d".into(),
                server: None,
                expires: WallTime(999),
            });
            cluster.must(Command::Join { token: name.into(), digest: "d".into(), server: name.into() });
        }
        SERVERS.into_iter().for_each(|name| cluster.start(name, 1));
        cluster.0.level = Some(item(Level::INCIDENTS));
        for (group, server) in [("web", "kiki"), ("mail", "kiki"), ("dns", "lala")] {
            cluster.run(group, server);
        }
        cluster
    }

    fn submit(&mut self, at: u64, command: Command) -> Reply {
        let reason =
            matches!(command, Command::ServerGone { .. }).then_some(Reason::LeaseRanOut { silent: TIMEOUT });
        let (author, lineage) = (Author::Operator("mei".into()), self.0.lineage.clone());
        apply(
            &mut self.0,
            &Proposal { id: None, author, at: WallTime(at), lineage, read: Vec::new(), reason, command },
        )
    }

    #[track_caller]
    fn must(&mut self, command: Command) {
        let reply = self.submit(100, command);
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }

    fn start(&mut self, server: &str, incarnation: u64) {
        self.must(Command::ServerStarted {
            server: server.into(),
            incarnation: Incarnation(incarnation),
            boot: BootId::new("b"),
        });
    }

    fn lose(&mut self, server: &str) {
        self.must(Command::ServerGone { server: server.into(), incarnation: Incarnation(1) });
    }

    fn run(&mut self, group: &str, server: &str) {
        let epoch = self.0.groups[&group.into()].ownership.value.epoch.next();
        self.must(Command::Assign {
            group: group.into(),
            server: server.into(),
            epoch,
            event: StartEvent::Start,
        });
        self.report(group, epoch.0, None);
    }

    fn report(&mut self, group: &str, since: u64, failure: Option<FailureKind>) {
        let ownership = self.0.groups[&group.into()].ownership.value.clone();
        let resource: crate::ids::ResourceName = format!("{group}-app").as_str().into();
        let (state, of_resource) = match failure {
            None => (GroupState::Online, ResourceState::Online),
            Some(_) => (GroupState::Error, ResourceState::OnlineFailure),
        };
        let one = ResourceReport { state: of_resource, detail: String::new(), since: WallTime(since) };
        let report = GroupReport {
            epoch: ownership.epoch,
            server: ownership.owner.unwrap(),
            state,
            resources: BTreeMap::from([(resource.clone(), one)]),
            failed: failure.map(|kind| FailedResource { resource, kind, monitor: None }),
        };
        self.must(Command::Report { group: group.into(), report });
    }

    /// Changes a group's configuration without a new revision.
    fn config(&mut self, group: &str) -> &mut GroupConfig {
        &mut self.0.groups.get_mut(&group.into()).unwrap().config.as_mut().unwrap().value
    }

    fn plan_with(
        &self,
        fault: DrillFault,
        change: impl FnOnce(&mut ClusterSnapshot, &mut DrillRequest),
    ) -> Result<DrillPlan, DrillRefusal> {
        let mut snapshot = ClusterSnapshot { at: WallTime(100), ..ClusterSnapshot::of(self.0.clone()) };
        let mut request =
            DrillRequest { group: "web".into(), fault, client: "mimi".into(), timeout: TIMEOUT };
        change(&mut snapshot, &mut request);
        plan(&snapshot, &BTreeSet::new(), &request)
    }

    fn plan(&self, fault: DrillFault) -> Result<DrillPlan, DrillRefusal> {
        self.plan_with(fault, |_, _| {})
    }

    fn refusal(&self, fault: DrillFault) -> String {
        self.plan(fault).unwrap_err().to_string()
    }

    fn begin(&mut self, fault: DrillFault) -> Revision {
        let command = self.plan(fault).unwrap().command(WallTime(100), TIMEOUT);
        self.must(command);
        self.0.revision
    }

    fn inject(&mut self, fault: DrillFault) -> Revision {
        let id = self.begin(fault);
        let killed = if fault == DrillFault::Service { vec!["web-app".into()] } else { Vec::new() };
        self.must(step(DrillStep::Inject { id, killed }));
        id
    }

    fn progress(&self) -> DrillProgress {
        progress(&self.0, self.0.drill.as_ref().unwrap(), &BTreeSet::new())
    }
}

fn step(step: DrillStep) -> Command {
    Command::Drill { group: "web".into(), step }
}

#[test]
fn a_plan_names_every_affected_group_and_the_fencing() {
    let mut cluster = Cluster::new();
    let names = |plan: DrillPlan| plan.affected.iter().map(|one| one.group.to_string()).collect::<Vec<_>>();
    assert_eq!(names(cluster.plan(DrillFault::Kill).unwrap()), ["web", "mail"]);
    assert_eq!(names(cluster.plan(DrillFault::Move).unwrap()), ["web"]);
    assert_eq!(names(cluster.plan(DrillFault::Service).unwrap()), ["web"]);
    cluster.config("mail").failover_delay = Some(Duration::from_secs(90));
    assert!(cluster.plan(DrillFault::Cut).unwrap().lasts_ms > 90_000, "the fault outlasts every delay");
    cluster.0.servers.get_mut(&"kiki".into()).unwrap().config.value.fencing = vec![vec!["ipmi".into()]];
    assert_eq!(cluster.plan(DrillFault::Kill).unwrap().fencing.len(), 1);
    assert!(cluster.plan(DrillFault::Move).unwrap().fencing.is_empty());
}

#[test]
fn a_fault_that_the_cluster_would_not_survive_is_refused() {
    let mut cluster = Cluster::new();
    let two = |snapshot: &mut ClusterSnapshot, _: &mut DrillRequest| {
        snapshot.voters = ["kiki".into(), "mimi".into()].into()
    };
    assert_eq!(cluster.plan_with(DrillFault::Kill, two), Err(DrillRefusal::NoQuorum("kiki".into())));
    cluster.0.settings.as_mut().unwrap().value.votes.tie_break = TieBreak::VotingFiles;
    assert!(cluster.plan_with(DrillFault::Kill, two).is_ok());
    assert_eq!(cluster.plan_with(DrillFault::Cut, two), Err(DrillRefusal::TieBreak("kiki".into())));

    cluster.config("mail").servers = vec!["kiki".into()];
    assert_eq!(cluster.refusal(DrillFault::Kill), "mail would stay down");
    assert!(cluster.plan(DrillFault::Move).is_ok());
    cluster.config("web").servers = vec!["kiki".into()];
    assert_eq!(
        cluster.plan(DrillFault::Move),
        Err(DrillRefusal::Registry(Refusal::NowhereToGo("web".into())))
    );
    assert!(cluster.plan(DrillFault::Service).is_ok());
    cluster
        .config("web")
        .resources
        .values_mut()
        .for_each(|one| one.on_start_failure.last = FinalAction::Reset);
    assert_eq!(cluster.plan(DrillFault::Service), Err(DrillRefusal::LastFailure("resource web-app".into())));
}

#[test]
fn a_group_of_settings_and_addresses_has_no_process_to_kill() {
    let program = ExecConfig::of(vec!["/bin/true".into()]);
    let has_processes = |programs: &[ExecConfig]| {
        let resources =
            programs.iter().map(|program| ResourceConfig::of(ResourceKind::Exec(program.clone())));
        let resources = ["one", "other"].map(Into::into).into_iter().zip(resources).collect();
        may_have_processes(&GroupConfig { resources, ..GroupConfig::default() })
    };
    let setting = ExecConfig { only_configures: true, ..program.clone() };
    assert!(!has_processes(std::slice::from_ref(&setting)) && has_processes(&[setting, program]));
}

#[test]
fn open_trouble_refuses_every_drill() {
    let mut cluster = Cluster::new();
    let on_owner = cluster.plan_with(DrillFault::Move, |_, request| request.client = "kiki".into());
    assert_eq!(on_owner.unwrap_err().remedy(), "run the same command on mimi");
    let unheard = cluster
        .plan_with(DrillFault::Move, |snapshot, _| snapshot.fit.retain(|name| name.as_str() != "lala"));
    assert_eq!(unheard.unwrap_err().to_string(), "lala does not answer");
    let old = cluster
        .plan_with(DrillFault::Kill, |snapshot, _| snapshot.state.level = Some(item(Level::MAINTENANCE)));
    assert!(matches!(old, Err(DrillRefusal::Registry(Refusal::NotYet { .. }))), "{old:?}");
    cluster.report("dns", 5, Some(FailureKind::Start));
    assert_eq!(cluster.refusal(DrillFault::Move), "dns is not online");
    cluster.lose("lala");
    assert_eq!(cluster.refusal(DrillFault::Move), "lala is down or leaving");
}

#[test]
fn a_mirror_with_an_outdated_replica_refuses_a_drill() {
    let mut cluster = Cluster::new();
    let disk = ResourceConfig::of(ResourceKind::MirrorDisk(MirrorDiskConfig::of(
        "/dev/sdb2".into(),
        "/dev/sdb1".into(),
    )));
    cluster.config("web").resources.insert("disk".into(), disk);
    let volume = |good: &[&str]| crate::registry::mirror::Volume {
        group: "web".into(),
        size: 1 << 20,
        epoch: Epoch(1),
        owner: Some("kiki".into()),
        opened_by: Some("kiki".into()),
        good: good.iter().map(|name| (*name).into()).collect(),
        generation: Default::default(),
        compare: BTreeSet::new(),
        forced: None,
        verified: None,
    };
    cluster.0.volumes.insert("disk".into(), item(volume(&SERVERS)));
    assert!(cluster.plan(DrillFault::Kill).is_ok());
    cluster.0.volumes.insert("disk".into(), item(volume(&["kiki", "lala"])));
    assert_eq!(cluster.refusal(DrillFault::Kill), "a mirrored disk of web is not in sync");
}

#[test]
fn one_drill_runs_at_a_time_and_injects_once() {
    let mut cluster = Cluster::new();
    let second = cluster.plan(DrillFault::Cut).unwrap().command(WallTime(100), TIMEOUT);
    let id = cluster.inject(DrillFault::Kill);
    let begun = cluster.0.history.iter().find(|change| change.revision == id).unwrap();
    assert_eq!(
        format!("{}: {}", begun.author, begun.what),
        "operator mei: drill of web begins with fault kill on kiki"
    );
    assert!(cluster.0.is_drilled(&"kiki".into(), None, WallTime(100)));
    assert_eq!(cluster.refusal(DrillFault::Move), "a drill of web by operator mei is in progress");
    let inject = |id| step(DrillStep::Inject { id, killed: Vec::new() });
    for refused in [second.clone(), inject(id)] {
        assert!(matches!(cluster.submit(100, refused), Reply::Refused(_)));
    }
    // The record of a command that died expires.
    let until = cluster.0.drill.as_ref().unwrap().until;
    assert!(matches!(cluster.submit(until.0, second), Reply::Applied { .. }));
    let id = cluster.0.revision;
    cluster.must(step(DrillStep::Abort { id }));
    assert!(matches!(cluster.submit(100, inject(id)), Reply::Refused(_)));
}

#[test]
fn a_lost_server_is_followed_until_its_groups_are_back() {
    let mut cluster = Cluster::new();
    cluster.inject(DrillFault::Kill);
    assert!(!cluster.progress().recovered, "the registry still shows the groups as online");
    cluster.lose("kiki");
    cluster.run("web", "lala");
    assert!(!cluster.progress().recovered);
    cluster.run("mail", "lala");
    let now = cluster.progress();
    assert!(now.recovered && now.movable.is_empty() && !now.restored && now.trouble.is_none(), "{now:?}");
    cluster.start("kiki", 2);
    for (group, movable) in [("mail", 2), ("web", 1)] {
        assert_eq!(cluster.progress().movable.len(), movable);
        cluster.must(Command::MoveGroup { group: group.into(), to: Some("kiki".into()), force: false });
        assert!(cluster.progress().movable.is_empty(), "one at a time");
        cluster.must(Command::Released { group: group.into(), epoch: Epoch(2), server: "lala".into() });
        cluster.run(group, "kiki");
    }
    let now = cluster.progress();
    assert!(now.restored && now.trouble.is_none(), "{now:?}");
}

#[test]
fn the_end_takes_back_only_the_failures_of_the_drill() {
    let mut cluster = Cluster::new();
    let retry = || Command::CountRetry {
        group: "web".into(),
        epoch: Epoch(1),
        resource: "web-app".into(),
        server: "kiki".into(),
        kind: FailureKind::Ended,
    };
    let failures = |cluster: &Cluster| cluster.0.groups[&"web".into()].failures.value.clone();
    cluster.must(retry());
    let before = failures(&cluster);
    let id = cluster.inject(DrillFault::Service);
    cluster.must(retry());
    assert!(!cluster.progress().recovered);
    cluster.report("web", 50, None);
    assert!(cluster.progress().recovered && failures(&cluster) != before);
    cluster.must(step(DrillStep::End { id, restore: true }));
    assert_eq!((failures(&cluster), cluster.0.drill), (before, None));
}

#[test]
fn anything_else_that_goes_wrong_is_trouble() {
    let trouble = |happen: &dyn Fn(&mut Cluster)| {
        let mut cluster = Cluster::new();
        cluster.inject(DrillFault::Service);
        happen(&mut cluster);
        let now = cluster.progress();
        (now.trouble.unwrap_or_default(), now.hands_off)
    };
    let is = |text: &str, hands_off| (text.to_owned(), hands_off);
    assert_eq!(trouble(&|c| c.report("web", 5, Some(FailureKind::Ended))), is("", false));
    assert_eq!(
        trouble(&|c| c.report("web", 5, Some(FailureKind::Start))),
        is("web-app of web did not start on kiki", false)
    );
    assert_eq!(
        trouble(&|c| c.report("dns", 5, Some(FailureKind::Ended))),
        is("dns was interrupted, which the plan did not foresee", false)
    );
    assert_eq!(trouble(&|c| c.lose("mimi")), is("mimi was lost or has restarted", true));
    assert_eq!(trouble(&|c| c.start("kiki", 2)), is("kiki was lost or has restarted", true));
    assert_eq!(
        trouble(&|c| c.must(Command::StopGroup { group: "web".into(), force: false })),
        is("web was stopped", true)
    );
    let push = |c: &mut Cluster| {
        let mut config = c.0.config().unwrap();
        config.groups.remove(&"dns".into());
        c.must(Command::SetConfig { config });
    };
    assert_eq!(trouble(&push), is("the configuration was changed", true));
}

/// A conductor of a `kill` that lasts 10 s, and a function that shows it a state.
fn conductor() -> (Conductor, impl Fn(&mut Conductor, u64, &DrillProgress, u32) -> DrillAction) {
    let plan = DrillPlan { lasts_ms: 10_000, ..Cluster::new().plan(DrillFault::Kill).unwrap() };
    let see = |conductor: &mut Conductor, now_ms: u64, progress: &DrillProgress, interrupts: u32| {
        conductor.on(Observation { now_ms, progress, answered_ms: now_ms, interrupts })
    };
    (Conductor::new(&plan, TIMEOUT, 0), see)
}

#[test]
fn an_interrupted_drill_waits_for_the_end_of_its_fault_and_moves_back() {
    let (mut it, see) = conductor();
    let unnoticed = DrillProgress { injected: true, restored: true, ..DrillProgress::default() };
    assert_eq!(see(&mut it, 100, &unnoticed, 1), DrillAction::Abort);
    assert_eq!(see(&mut it, 200, &unnoticed, 1), DrillAction::Wait);
    assert_eq!(see(&mut it.clone(), 300, &unnoticed, 2), DrillAction::End { restore: false });
    let back = DrillProgress { restored: false, movable: vec!["web".into()], ..unnoticed.clone() };
    assert_eq!(see(&mut it, 11_000, &back, 1), DrillAction::Wait);
    assert_eq!(see(&mut it, 12_000, &back, 1), DrillAction::MoveBack(back.movable.clone()));
    assert_eq!(see(&mut it, 13_000, &unnoticed, 1), DrillAction::End { restore: true });
    assert_eq!(it.problem, Some(DrillProblem::Interrupted));
}

#[test]
fn trouble_aborts_and_keeps_the_fail_counts() {
    let (mut it, see) = conductor();
    let failed = DrillProgress { injected: true, trouble: Some("x".into()), ..DrillProgress::default() };
    let serious = DrillProgress { hands_off: true, movable: vec!["web".into()], ..failed.clone() };
    assert_eq!(see(&mut it.clone(), 100, &serious, 0), DrillAction::End { restore: false });
    assert_eq!(see(&mut it, 100, &failed, 0), DrillAction::Abort);
    let restored = DrillProgress { trouble: None, restored: true, ..failed };
    assert_eq!(see(&mut it, 20_000, &restored, 0), DrillAction::End { restore: false });
}

#[test]
fn a_group_that_is_online_but_does_not_answer_does_not_pass() {
    let (mut it, _) = conductor();
    let progress = DrillProgress { injected: true, recovered: true, ..DrillProgress::default() };
    let actions = [4000, 69_000, 70_000, 130_000]
        .map(|now_ms| it.on(Observation { now_ms, progress: &progress, answered_ms: 100, interrupts: 0 }));
    assert_eq!(
        actions,
        [DrillAction::Wait, DrillAction::Wait, DrillAction::Abort, DrillAction::End { restore: false }]
    );
    assert_eq!(it.problem, Some(DrillProblem::NoAnswer));
}

#[test]
fn the_probe_is_a_monitor_of_the_group_sent_to_its_floating_address() {
    let mut cluster = Cluster::new();
    let target =
        |cluster: &Cluster, fault| DrillProbe::of(&cluster.0, &"web".into(), fault).map(|probe| probe.target);
    assert_eq!(target(&cluster, DrillFault::Kill), None);
    let (address, per_server) = ([10, 1, 0, 88].into(), BTreeMap::new());
    let floating =
        FloatingIpConfig { address, prefix: 24, device: None, per_server, extras: Default::default() };
    cluster
        .config("web")
        .resources
        .insert("ip".into(), ResourceConfig::of(ResourceKind::FloatingIp(floating)));
    assert_eq!(target(&cluster, DrillFault::Kill).unwrap(), "ping://10.1.0.88");
    assert_eq!(target(&cluster, DrillFault::Service), None);
    for (url, group, expected) in [
        ("http://localhost:8080/health", "web", Some("http://10.1.0.88:8080/health")),
        ("postgresql://10.1.0.88", "web", Some("postgresql://10.1.0.88")),
        ("tcp://[::1]:22", "web", Some("tcp://10.1.0.88:22")),
        ("tcp://127.0.0.1:25", "mail", None),
        ("tcp://10.1.0.1:53", "web", None),
    ] {
        let monitor = MonitorConfig {
            comment: String::new(),
            kind: MonitorKind::Look(url.parse::<DrillProbe>().unwrap().check),
            interval: TIMEOUT,
            timeout: TIMEOUT,
            retries: 0,
            start_delay: Duration::ZERO,
            timing: MonitorTiming::Always,
            target: None,
            nice: 0,
            servers: Vec::new(),
            recovery: RecoveryConfig {
                target: RecoveryTarget::Group(group.into()),
                restarts: 1,
                failovers: 1,
                last: FinalAction::None,
            },
        };
        cluster.0.monitors.insert("m".into(), crate::registry::state::MonitorEntry::new(item(monitor)));
        assert_eq!(target(&cluster, DrillFault::Service).as_deref(), expected, "{url}");
    }
    for wrong in
        ["10.1.0.88", "exec://rm", "tcp://:1", "tcp://h:0", "tcp://h:99999", "ping://name", "tcp://[::1"]
    {
        assert!(wrong.parse::<DrillProbe>().is_err(), "{wrong}");
    }
}

#[test]
fn an_outage_lasts_from_one_answer_to_the_next() {
    let attempt =
        |sent_ms: u64| Attempt { sent_ms, ended_ms: sent_ms + 1, answered: !(50..150).contains(&sent_ms) };
    let figures = |attempts: &[Attempt], now_ms| {
        let found = outages(attempts, now_ms).into_iter();
        found.map(|one| (one.from_ms, one.length_ms, one.at_least_ms, one.ended)).collect::<Vec<_>>()
    };
    let attempts: Vec<Attempt> = (0..200).step_by(20).map(attempt).collect();
    assert_eq!(figures(&attempts, 200), [(41, 120, 79, true)]);
    assert_eq!(figures(&attempts[..6], 110), [(41, 69, 39, false)]);
    // A late reset and an answer that is read late widen the bounds. A timeout counts from its sending.
    for (ended_ms, at_least_ms) in [(700, 100), (1300, 500)] {
        let failed = |sent_ms, ended_ms| Attempt { sent_ms, ended_ms, answered: false };
        let late =
            [Attempt { ended_ms: 200, ..attempt(0) }, failed(300, ended_ms), failed(800, 801), attempt(900)];
        let found = outages(&late, 910)[0];
        assert_eq!((found.at_least_ms, found.length_ms, found.at_most_ms), (at_least_ms, 701, 901));
    }
    // A client that was not scheduled has seen no outage; one whose attempts all had to wait has.
    assert!(figures(&[attempt(0), attempt(900)], 910).is_empty());
    let waiting = (20..400).step_by(20).map(|sent_ms| Attempt { sent_ms, ended_ms: 400, answered: true });
    assert_eq!(figures(&waiting.chain([attempt(0)]).collect::<Vec<_>>(), 400), [(1, 399, 0, true)]);
}
