//! Strays: when a server probes, what it concludes, and what its report does in the registry.

use super::*;
use crate::{
    config::{CheckConfig, FenceConfig, FenceKind, OnStray, TypedConfig, Value},
    group::{
        foreign_mounts::awaited_scans,
        strays::{
            PROBE_INTERVAL, ProbeJob, StraySearch, awaits_probes, early_probe_timeout, possible_local_strays,
        },
    },
    placement::plan::{Input, decide},
    registry::drift::{Drift, DriftUpdate},
    time::Timestamp,
};

const SECOND: Duration = Duration::from_secs(1);

fn checked(on_stray: Option<OnStray>) -> ResourceConfig {
    let check = CheckConfig { command: vec!["check".into()], interval: SECOND, timeout: SECOND };
    let exec = ExecConfig { check: Some(check), ..ExecConfig::of(vec!["start".into()]) };
    ResourceConfig { on_stray, ..ResourceConfig::of(ResourceKind::Exec(exec)) }
}

/// The search of momo, the last of three servers that may run `web` with its program `app`.
struct Momo {
    cluster: Fixture,
    search: StraySearch,
    now: Timestamp,
}

impl Momo {
    fn new(on_stray: Option<OnStray>) -> Self {
        let mut cluster = Fixture::all_up();
        cluster.raise_to_newest_level();
        cluster.configure_web(|web| {
            web.servers.push("momo".into());
            web.resources.insert("app".into(), checked(on_stray));
        });
        Self { cluster, search: StraySearch::new("momo".into()), now: Timestamp(0) }
    }

    fn run_on_kiki(&mut self) {
        self.cluster.assign("web", "kiki", 1);
        let Command::Report { group, mut report } = report(1, "kiki", GroupState::Online) else {
            unreachable!()
        };
        let online =
            ResourceReport { state: ResourceState::Online, detail: String::new(), since: WallTime(1) };
        report.resources.insert("app".into(), online);
        self.cluster.ok(Command::Report { group, report });
    }

    /// After `time`, answers the jobs that are due and commits the report. Returns the jobs.
    fn after(&mut self, time: Duration, runs: Option<bool>) -> Vec<ProbeJob> {
        self.now = self.now + time;
        let state = self.cluster.state.clone();
        let jobs = self.search.poll(&state, self.now);
        for job in &jobs {
            let answers = BTreeMap::from([("app".into(), runs)]);
            self.search.on_probed(&job.group, Some(&answers), (&state, &state), self.now);
        }
        if let Some(update) = self.search.update(&state, &BTreeMap::new()) {
            self.cluster.ok(Command::ReportDrift { server: "momo".into(), update });
        }
        jobs
    }

    /// `app` is a shared disk.
    fn with_disk() -> Self {
        let mut momo = Self::new(None);
        momo.cluster.configure_web(|web| {
            let values = [("device", "/dev/sdb"), ("mount", "/srv")]
                .map(|(key, path)| (key.into(), Value::String(path.into())));
            let typed =
                TypedConfig { name: "disk".into(), values: values.into(), per_server: BTreeMap::new() };
            web.resources.insert("app".into(), ResourceConfig::of(ResourceKind::Typed(typed)));
        });
        momo
    }

    /// Answers a scan if one is due, and commits the report.
    fn scans(&mut self, is_mounted: bool) -> bool {
        let is_due = !self.search.poll_disks(&self.cluster.state, self.now).is_empty();
        if is_due {
            self.search.on_scanned(BTreeMap::from([((web(), "app".into()), is_mounted)]));
        }
        assert_eq!(self.after(Duration::ZERO, None), [], "a disk is neither probed nor stopped");
        is_due
    }

    fn owes_scan(&self) -> bool {
        awaited_scans(&self.cluster.state, &web(), &"app".into()).iter().any(|it| it.as_str() == "momo")
    }

    fn probes(&mut self, runs: bool) -> bool {
        !self.after(Duration::ZERO, Some(runs)).is_empty()
    }

    fn found(&self) -> Vec<Drift> {
        self.cluster.state.drift_of(&web()).map(|found| found.drift).collect()
    }

    /// Whether an owner would wait for momo.
    fn is_awaited(&self) -> bool {
        let mut state = self.cluster.state.clone();
        state.servers.remove(&"lala".into());
        awaits_probes(&state, &web(), &"kiki".into(), true)
    }
}

#[test]
fn a_push_a_start_and_the_end_of_a_maintenance_ask_for_a_probe() {
    let mut momo = Momo::new(None);
    let probes_once = |momo: &mut Momo, why: &str| {
        assert!(momo.is_awaited() && momo.probes(false), "{why}");
        assert!(!momo.is_awaited() && !momo.probes(false), "{why}");
    };
    probes_once(&mut momo, "added");
    momo.cluster.configure_web(|web| web.comment = "changed".into());
    probes_once(&mut momo, "changed");
    momo.cluster.start("momo", 2, "boot-1");
    probes_once(&mut momo, "restarted");
    for (begin, end) in [
        (Command::SetMode { mode: ClusterMode::Suspended }, Command::SetMode { mode: ClusterMode::Running }),
        (Command::BeginMaintenance { group: web(), until: None }, Command::EndMaintenance { group: web() }),
    ] {
        momo.cluster.ok(begin);
        assert_eq!(momo.after(PROBE_INTERVAL, Some(true)), []);
        assert!(!momo.is_awaited(), "no probe would come");
        momo.cluster.ok(end);
        probes_once(&mut momo, "after a maintenance");
    }
    let revision = momo.cluster.state.revision;
    assert_eq!(momo.after(PROBE_INTERVAL, Some(false)).len(), 1);
    assert_eq!(momo.after(PROBE_INTERVAL, None).len(), 1);
    assert_eq!(momo.cluster.state.revision, revision, "neither a negative nor an unclear answer is written");
}

#[test]
fn a_stray_blocks_the_start_and_alerts_until_it_is_gone() {
    let mut momo = Momo::new(None);
    momo.cluster.assign("web", "kiki", 1);
    let look = |momo: &Momo| {
        let state = &momo.cluster.state;
        let alerts =
            state.alerts.kept.iter().filter(|alert| alert.code == "TSK-1520").map(|alert| alert.over);
        (state.strays_against(&web(), &"address".into()).len(), alerts.collect::<Vec<_>>())
    };
    assert!(momo.probes(true));
    assert_eq!(look(&momo), (1, vec![false]));
    momo.after(SECOND * 5, Some(true));
    assert_eq!(look(&momo), (1, vec![false]));
    momo.after(SECOND * 5, Some(false));
    assert_eq!(look(&momo), (0, vec![false, true]));
}

#[test]
fn a_new_owner_first_looks_for_strays_and_waits_briefly_for_a_check_that_may_not_be_local() {
    let looks_for = |momo: &Momo, owner: &str| -> Vec<(String, u64)> {
        let (state, owner) = (&momo.cluster.state, &owner.into());
        let seconds = |name| early_probe_timeout(state, &web(), name, owner).as_secs();
        possible_local_strays(state, &web(), owner)
            .iter()
            .map(|name| (name.to_string(), seconds(name)))
            .collect()
    };
    let app = |seconds| vec![("app".to_owned(), seconds)];
    let mut momo = Momo::new(None);
    assert_eq!(looks_for(&momo, "momo"), [], "nothing starts before it");
    let unprobed = ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(vec!["start".into()])));
    momo.cluster.configure_web(|web| drop(web.resources.insert("other".into(), unprobed)));
    momo.run_on_kiki();
    assert!(momo.probes(true));
    assert_eq!(looks_for(&momo, "momo"), app(1), "its check may connect to the group's address");
    let changes = vec![(web(), "app".into(), Some(Drift::Stray))];
    let update = DriftUpdate { probed: momo.cluster.state.revision, unprobed: [].into(), changes };
    momo.cluster.ok(Command::ReportDrift { server: "momo".into(), update });
    assert_eq!((looks_for(&momo, "momo"), looks_for(&momo, "lala")), (app(5), app(1)));

    assert_eq!(looks_for(&Momo::new(Some(OnStray::Report)), "momo"), app(5));
    assert_eq!(looks_for(&Momo::new(Some(OnStray::Ignore)), "momo"), []);
}

#[test]
fn a_stray_is_stopped_before_the_stray_that_it_depends_on() {
    let mut momo = Momo::new(None);
    let user = ResourceConfig { depends_on: Some(vec!["app".into()]), ..checked(None) };
    momo.cluster.configure_web(|web| drop(web.resources.insert("user".into(), user)));
    let strays = possible_local_strays(&momo.cluster.state, &web(), &"momo".into());
    assert_eq!(strays, ["user", "app"].map(ResourceName::from));
}

#[test]
fn an_agent_adopts_its_daemon_unless_the_service_has_run_elsewhere() {
    let mut momo = Momo::new(None);
    let typed = TypedConfig {
        name: "ocf:heartbeat:mysql".into(),
        values: BTreeMap::new(),
        per_server: BTreeMap::new(),
    };
    momo.cluster.configure_web(|web| {
        drop(web.resources.insert("app".into(), ResourceConfig::of(ResourceKind::Typed(typed))))
    });
    let looks = |momo: &Momo| {
        ["kiki", "momo"].map(|owner| possible_local_strays(&momo.cluster.state, &web(), &owner.into()).len())
    };
    assert_eq!(looks(&momo), [0, 0]);
    momo.run_on_kiki();
    assert_eq!(looks(&momo), [0, 1]);
}

#[test]
fn a_check_that_succeeds_everywhere_blocks_no_failover() {
    let mut momo = Momo::new(None);
    momo.run_on_kiki();
    assert!(momo.probes(true));
    assert_eq!(momo.found(), [Drift::PossibleStray]);
    momo.cluster.ok(gone("kiki", 1));
    assert!(momo.probes(true));
    assert_eq!(momo.cluster.state.strays_against(&web(), &"app".into()), []);
}

#[test]
fn a_check_that_has_proved_local_finds_a_stray_whose_server_gets_the_failover() {
    let mut momo = Momo::new(None);
    momo.run_on_kiki();
    assert!(momo.probes(false));
    assert_eq!(
        momo.after(SECOND * 3, Some(false)).len(),
        1,
        "once more, when the owner's instance has settled"
    );
    momo.after(PROBE_INTERVAL, Some(true));
    assert_eq!(momo.found(), [Drift::Stray]);
    momo.cluster.ok(gone("kiki", 1));
    let state = &momo.cluster.state;
    let fit = ["lala".into(), "momo".into()].into();
    let owners: Vec<ServerName> = decide(&Input { state, fit: &fit, since_start: PROBE_INTERVAL })
        .into_iter()
        .filter_map(|decision| match decision.command {
            Command::Assign { group, server, .. } if group == web() => Some(server),
            _ => None,
        })
        .collect();
    assert_eq!(owners, [ServerName::from("momo")]);
    let input = Input { state, fit: &fit, since_start: PROBE_INTERVAL };
    let servers = crate::placement::report::report(&input, &web()).unwrap().servers;
    let (_, lala) = servers.iter().find(|(server, _)| server.as_str() == "lala").unwrap();
    assert_eq!(lala.to_string(), "momo is better: a stray runs there, which blocks a start elsewhere");
}

#[test]
fn a_stray_is_stopped_only_on_request_and_not_in_a_loop() {
    for (on_stray, stops) in [(None, 0), (Some(OnStray::Report), 0), (Some(OnStray::Stop), 1)] {
        let mut momo = Momo::new(on_stray);
        let jobs: Vec<ProbeJob> = (0..30).flat_map(|_| momo.after(SECOND, Some(true))).collect();
        assert_eq!(jobs.iter().flat_map(|job| &job.stop).count(), stops, "{on_stray:?}");
    }
}

#[test]
fn nothing_is_probed_where_it_belongs_or_if_that_is_turned_off() {
    let mut ignored = Momo::new(Some(OnStray::Ignore));
    let mut off = Momo::new(None);
    off.cluster.configure(|config| config.settings.probe_interval = Some(Duration::ZERO));
    let mut owner = Momo::new(None);
    owner.cluster.assign("web", "momo", 1);
    let mut uniform = Momo::new(None);
    uniform.cluster.configure(|config| {
        config.groups.clear();
        let everywhere = ResourceDefinition { resource: checked(None), ..definition(Cardinality::Uniform) };
        config.resources.insert("app".into(), everywhere);
    });
    for momo in [&mut ignored, &mut off, &mut owner, &mut uniform] {
        assert!(!momo.probes(true) && !momo.is_awaited());
    }
}

#[test]
fn another_instance_on_the_same_server_is_no_stray() {
    let mut momo = Momo::new(None);
    momo.cluster.configure(|config| {
        config.groups.clear();
        let resource = checked(Some(OnStray::Stop));
        config
            .resources
            .insert("app".into(), ResourceDefinition { resource, ..definition(Cardinality::Number(2)) });
    });
    let epoch = momo.cluster.state.groups[&"app#1".into()].ownership.value.epoch.next();
    momo.cluster.assign("app#1", "momo", epoch.0);
    assert!(momo.probes(true));
    assert_eq!(momo.cluster.state.drift_of(&"app#2".into()).count(), 0);
}

#[test]
fn nothing_about_strays_is_written_below_its_level() {
    let mut cluster = Fixture::all_up();
    cluster.configure_web(|web| drop(web.resources.insert("app".into(), checked(None))));
    let mut search = StraySearch::new("lala".into());
    assert_eq!(search.poll(&cluster.state, Timestamp(0)), []);
    let owned = BTreeMap::from([((web(), "app".into()), Drift::NoProcess)]);
    assert_eq!(search.update(&cluster.state, &owned), None);
    assert!(!awaits_probes(&cluster.state, &web(), &"kiki".into(), true));
    let mut config = cluster.state.config().unwrap();
    config.groups.get_mut(&web()).unwrap().resources.insert("app".into(), checked(Some(OnStray::Stop)));
    assert!(matches!(cluster.refused(Command::SetConfig { config }), Refusal::NotYet { .. }));
}

#[test]
fn r37_a_new_owner_waits_for_a_scan_that_began_after_its_assignment() {
    let mut momo = Momo::with_disk();
    assert_eq!(momo.search.poll_disks(&momo.cluster.state, momo.now).len(), 1);
    momo.cluster.assign("web", "kiki", 1);
    assert!(!momo.scans(false) && momo.owes_scan(), "the earlier one still runs");
    momo.search.on_scanned(BTreeMap::new());
    momo.after(Duration::ZERO, None);
    assert!(momo.owes_scan() && momo.scans(true) && !momo.owes_scan());
    assert_eq!(momo.found(), [Drift::Stray]);
    momo.after(SECOND * 2, None);
    assert!(momo.scans(false) && momo.found().is_empty());
}

#[test]
fn r37_a_foreign_mount_counts_until_its_server_is_fenced() {
    let mut momo = Momo::with_disk();
    assert!(momo.scans(true));
    let incarnation = Incarnation(1);
    momo.cluster.ok(Command::ServerStopped { server: "momo".into(), incarnation });
    momo.cluster.assign("web", "kiki", 1);
    assert_eq!((momo.found(), momo.owes_scan()), (vec![Drift::Stray], false));
    let dog = FenceConfig {
        comment: String::new(),
        kind: FenceKind::Watchdog,
        ports: BTreeMap::new(),
        timeout: SECOND,
        retries: 0,
        delay: Duration::ZERO,
    };
    momo.cluster.configure(|config| config.settings.fences = [("dog".into(), dog)].into());
    momo.cluster.ok(Command::ServerFenced { server: "momo".into(), incarnation, by: vec!["dog".into()] });
    assert_eq!(momo.found(), [Drift::Stray], "its guard has kept petting");
    momo.cluster.ok(Command::ServerFenced { server: "momo".into(), incarnation, by: Vec::new() });
    assert!(momo.found().is_empty());
}

#[test]
fn no_scan_is_awaited_from_an_older_node_or_from_outside_the_group() {
    let mut momo = Momo::with_disk();
    momo.cluster.assign("web", "kiki", 1);
    let level = momo.cluster.state.level.take();
    assert!(!momo.owes_scan());
    momo.cluster.state.level = level;
    assert!(momo.owes_scan() && momo.scans(true));
    momo.cluster.configure_web(|web| web.servers.retain(|server| server.as_str() != "momo"));
    assert!(!momo.owes_scan() && !momo.scans(true) && momo.found().is_empty());
}

#[test]
fn no_scan_is_awaited_from_a_server_that_is_being_fenced() {
    let mut momo = Momo::with_disk();
    momo.cluster.assign("web", "kiki", 1);
    assert!(momo.owes_scan());
    momo.cluster.ok(Command::RequestFence {
        server: "momo".into(),
        incarnation: Incarnation(1),
        because: "it is silent".into(),
    });
    assert!(!momo.owes_scan());
}

#[test]
fn a_slow_probe_does_not_hold_back_a_scan() {
    let mut momo = Momo::with_disk();
    momo.cluster.configure_web(|web| web.resources.extend([("slow".into(), checked(None))]));
    momo.cluster.assign("web", "kiki", 1);
    assert_eq!(momo.search.poll(&momo.cluster.state, momo.now).len(), 1);
    assert!(momo.scans(false) && !momo.owes_scan());
    assert!(momo.cluster.state.drift[&"momo".into()].unprobed.contains(&web()));
}
