//! A push gives another group or name to a resource that may still run (R44).

use super::*;
use crate::{
    placement::{
        forecast::{Change, ClusterSnapshot, forecast},
        report::{CandidateStatus, Rejection, report},
    },
    registry::{
        Item, level,
        state::{ResourceReport, ResourceState, VERSIONS_LIMIT},
    },
};

const RETAINED: &str = "waits: job of old may still be running on mimi; if mimi is powered off, \
                        `tasuki fence confirm mimi --yes` frees it";

fn program(command: &str) -> ResourceKind {
    ResourceKind::Exec(ExecConfig::of(vec![command.into()]))
}

fn typed(name: &str, values: &[(&str, &str)], timeout: u64) -> ResourceKind {
    let values = values.iter().map(|(key, value)| ((*key).to_owned(), Value::String((*value).to_owned())));
    let values = values.chain([("start_timeout".to_owned(), Value::Duration(timeout))]).collect();
    ResourceKind::Typed(TypedConfig { name: name.into(), values, per_server: BTreeMap::new() })
}

fn address(last: u8) -> ResourceKind {
    let (address, per_server, extras) = ([10, 0, 0, last].into(), BTreeMap::new(), Default::default());
    ResourceKind::FloatingIp(FloatingIpConfig { address, prefix: 24, device: None, per_server, extras })
}

fn group(servers: &[&str], resources: &[(&str, ResourceKind)]) -> GroupConfig {
    GroupConfig {
        servers: servers.iter().map(|server| (*server).into()).collect(),
        resources: resources
            .iter()
            .map(|(name, kind)| ((*name).into(), ResourceConfig::of(kind.clone())))
            .collect(),
        on_quorum_loss: QuorumLoss::Isolate,
        ..GroupConfig::default()
    }
}

fn standalone(cardinality: Cardinality, servers: &[&str]) -> ResourceDefinition {
    ResourceDefinition {
        type_name: "exec".into(),
        resource: ResourceConfig::of(program("job")),
        attributes: BTreeMap::new(),
        cardinality,
        placement: PlacementPolicy::Restricted,
        hosting_members: servers.iter().map(|server| (*server).into()).collect(),
        server_pools: Vec::new(),
        rules: Default::default(),
        load: 1,
        auto_start: Startup::Always,
        enabled: true,
        failover: Automatic::Auto,
        failback: Automatic::Manual,
        start: Vec::new(),
        stop: Vec::new(),
    }
}

impl Story {
    /// `web` runs on kiki, at the newest feature level.
    fn newest() -> Self {
        let mut story = Self::running(|_| ());
        let (created, at) = (story.state.revision, WallTime(1));
        story.state.level = Some(Item { value: level::KNOWN, created, modified: created, at });
        story
    }

    /// Also `old`, which may run only on mimi, with the resource `job`.
    fn with_job(job: ResourceKind) -> Self {
        let mut story = Self::newest();
        story.set_groups(&[], &[("old", group(&["mimi"], &[("job", job)]))]);
        story.start("old", &["job"]);
        story
    }

    fn accept(&mut self, command: Command) {
        let reply = self.submit(command);
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }

    fn push(&mut self, change: impl FnOnce(&mut ClusterConfig)) {
        let mut config = self.state.config().unwrap();
        change(&mut config);
        self.accept(Command::SetConfig { config });
    }

    fn set_groups(&mut self, removed: &[&str], groups: &[(&str, GroupConfig)]) {
        self.push(|config| {
            config.groups.retain(|name, _| !removed.contains(&name.as_str()));
            config.groups.extend(groups.iter().map(|(name, group)| ((*name).into(), group.clone())));
        });
    }

    /// The owner of a group after a round of placement.
    fn placed(&mut self, group: &str) -> Option<String> {
        self.decide();
        self.state.groups[&group.into()].ownership.value.owner.as_ref().map(ToString::to_string)
    }

    /// Places a group, and reports exactly these resources, all online.
    fn start(&mut self, group: &str, resources: &[&str]) {
        let server = self.placed(group).unwrap().as_str().into();
        let epoch = self.state.groups[&group.into()].ownership.value.epoch;
        let online =
            ResourceReport { state: ResourceState::Online, detail: String::new(), since: WallTime(1) };
        let resources = resources.iter().map(|name| ((*name).into(), online.clone())).collect();
        let report = GroupReport { epoch, server, state: GroupState::Online, resources, failed: None };
        self.accept(Command::Report { group: group.into(), report });
    }

    fn confirm_off(&mut self, server: &str) {
        let incarnation = self.state.presence(&server.into()).unwrap().incarnation;
        self.accept(Command::ServerFenced { server: server.into(), incarnation, by: Vec::new() });
    }

    fn waits(&self, group: &str) -> String {
        self.state.wait_for_others(&group.into()).unwrap_or_default()
    }

    /// Whether the owner of a group postpones its new configuration.
    fn postpones(&self, group: &str) -> bool {
        let entry = &self.state.groups[&group.into()];
        let (config, owner) = (entry.config.as_ref().unwrap(), entry.ownership.value.owner.as_ref().unwrap());
        self.state.is_elsewhere(&group.into(), &config.value, owner)
    }
}

#[test]
fn r44_a_retained_resource_is_recognised_under_any_name() {
    let unit = |name, timeout| typed("systemd", &[("unit", name)], timeout);
    let agent = |port, timeout| typed("ocf:heartbeat:redis", &[("parameters.port", port)], timeout);
    let address_agent = |ip| typed("ocf:heartbeat:IPaddr2", &[("parameters.ip", ip)], 1);
    let script = |path, user| typed("script", &[("action_script", path), ("user", user)], 1);
    let cases = [
        (program("a"), program("a"), program("b")),
        (address(7), address(7), address(8)),
        (address(7), address_agent("10.0.0.7"), address_agent("10.0.0.8")),
        (unit("a.service", 1), unit("a.service", 2), unit("b.service", 1)),
        (agent("1", 1), agent("1", 2), agent("2", 1)),
        (script("/a", ""), script("/a", "oracle"), script("/b", "")),
        (typed("lsb:a", &[], 1), typed("lsb:a", &[], 2), typed("lsb:b", &[], 1)),
    ];
    for (job, same, other) in cases {
        for (name, kind, waits) in [("task", &same, true), ("job", &other, true), ("task", &other, false)] {
            let mut story = Story::with_job(job.clone());
            story.gone("mimi");
            story.set_groups(&["old"], &[("new", group(&["lala"], &[(name, kind.clone())]))]);
            assert_eq!(story.placed("new").is_none(), waits, "{name}: {kind:?}");
            assert_eq!(story.waits("new"), if waits { RETAINED } else { "" });
            story.confirm_off("mimi");
            assert_eq!((story.placed("new").as_deref(), story.waits("new").as_str()), (Some("lala"), ""));
        }
    }
}

#[test]
fn r44_a_disk_is_recognised_under_another_spelling() {
    let mut story = Story::with_job(typed("disk", &[("device", "/dev/disk/by-label/db")], 1));
    let agent = typed("ocf:heartbeat:Filesystem", &[("parameters.device", "LABEL=db")], 1);
    story.set_groups(&["old"], &[("new", group(&["lala"], &[("fs", agent)]))]);
    assert_eq!(story.placed("new"), None);
}

#[test]
fn r44_a_removed_group_is_waited_for_through_its_failover_delay() {
    let mut story = Story::newest();
    story.set_groups(&[], &[("old", group(&["mimi", "kiki"], &[("job", program("a"))]))]);
    story.start("old", &["job"]);
    story.fit.remove(&"mimi".into());
    story.set_groups(&["old"], &[("new", group(&["lala"], &[("task", program("a"))]))]);
    assert_eq!(story.placed("new"), None);
    assert_eq!(story.waits("new"), "waits: job of old has not stopped on mimi yet");
    story.gone("mimi");
    assert_eq!(story.placed("new").as_deref(), Some("lala"));
}

/// `apply` asks the same before it moves a dependent, so the answer must not depend on a version's incidents.
#[test]
fn r44_a_server_that_waits_for_its_fencing_may_have_started_more_than_it_has_reported() {
    for is_being_fenced in [true, false] {
        let mut story = Story::with_job(program("a"));
        let (job, task) = (("job", program("a")), ("task", program("b")));
        story.set_groups(&[], &[("old", group(&["mimi"], &[job.clone(), task.clone()]))]);
        if is_being_fenced {
            let incarnation = story.state.presence(&"mimi".into()).unwrap().incarnation;
            story.accept(Command::RequestFence {
                server: "mimi".into(),
                incarnation,
                because: "silent".into(),
            });
        }
        story.set_groups(&[], &[("old", group(&["mimi"], &[job])), ("new", group(&["lala"], &[task]))]);
        story.state.incidents = Default::default();
        assert_eq!(story.placed("new").is_none(), is_being_fenced);
    }
}

#[test]
fn r44_a_running_group_takes_a_resource_once_the_returned_server_has_stopped_it() {
    let mut story = Story::with_job(program("a"));
    story.start("web", &["db"]);
    story.gone("mimi");
    story.push(|config| {
        config.groups.insert("old".into(), group(&["mimi"], &[("other", program("b"))]));
        let web = config.groups.get_mut(&"web".into()).unwrap();
        web.resources.insert("task".into(), ResourceConfig::of(program("a")));
    });
    assert_eq!((story.postpones("web"), story.waits("web").as_str()), (true, RETAINED));
    story.up("mimi");
    assert!(story.postpones("web"), "mimi has not reported yet");
    story.start("old", &["job", "other"]);
    assert!(story.postpones("web"));
    story.start("old", &["other"]);
    assert_eq!((story.postpones("web"), story.waits("web").as_str()), (false, ""));
}

#[test]
fn r44_a_resource_that_was_never_reported_may_run_on_a_retained_server() {
    let mut story = Story::newest();
    story.set_groups(&[], &[("old", group(&["mimi"], &[("job", program("a"))]))]);
    story.decide();
    story.gone("mimi");
    let (old, new) =
        (group(&["mimi"], &[("other", program("b"))]), group(&["lala"], &[("task", program("a"))]));
    story.set_groups(&[], &[("old", old), ("new", new)]);
    assert_eq!((story.placed("new"), story.waits("new").as_str()), (None, RETAINED));
}

#[test]
fn r44_a_resource_that_had_stopped_before_the_cut_is_not_waited_for() {
    let mut story = Story::with_job(program("a"));
    story.set_groups(&[], &[("old", group(&["mimi"], &[("other", program("b"))]))]);
    story.start("old", &["other"]);
    story.gone("mimi");
    story.set_groups(&["old"], &[("new", group(&["lala"], &[("job", program("a"))]))]);
    assert_eq!(story.placed("new").as_deref(), Some("lala"));
}

#[test]
fn r44_a_changed_resource_runs_its_earlier_program_until_it_restarts() {
    let mut story = Story::with_job(program("a"));
    story.set_groups(&[], &[("old", group(&["mimi"], &[("job", program("b"))]))]);
    story.set_groups(&[], &[("new", group(&["lala"], &[("task", program("a"))]))]);
    assert_eq!(story.placed("new"), None);
    assert_eq!(
        story.waits("new"),
        "waits: job of old runs on mimi with its earlier settings until it is restarted"
    );
    let mut restarted = Story { state: story.state.clone(), fit: story.fit.clone(), ..story };
    story.gone("mimi");
    assert_eq!((story.placed("new"), story.waits("new").as_str()), (None, RETAINED));
    restarted.start("old", &[]);
    restarted.start("old", &["job"]);
    assert_eq!(restarted.placed("new").as_deref(), Some("lala"));
}

#[test]
fn two_running_groups_may_exchange_their_settings() {
    let mut story = Story::with_job(program("a"));
    let of = |server, name, command| group(&[server], &[(name, program(command))]);
    story.set_groups(&[], &[("new", of("lala", "task", "b"))]);
    story.start("new", &["task"]);
    story.set_groups(&[], &[("old", of("mimi", "job", "b")), ("new", of("lala", "task", "a"))]);
    assert_eq!((story.postpones("old"), story.postpones("new")), (false, false));
    story.gone("mimi");
    assert!(story.postpones("new"));
}

#[test]
fn r44_a_resource_is_waited_for_after_later_pushes_and_by_name_after_any_number() {
    for (pushes, name) in [(VERSIONS_LIMIT - 3, "task"), (VERSIONS_LIMIT + 1, "job")] {
        let mut story = Story::with_job(program("a"));
        story.gone("mimi");
        story.set_groups(&["old"], &[]);
        (0..pushes).for_each(|number| story.push(|config| config.settings.comment = number.to_string()));
        story.set_groups(&[], &[("new", group(&["lala"], &[(name, program("a"))]))]);
        assert_eq!(story.placed("new"), None, "{name}");
    }
}

#[test]
fn r44_a_resource_of_a_renamed_group_is_waited_for() {
    let mut story = Story::with_job(program("a"));
    let mut config = story.state.config().unwrap();
    let old = config.groups.remove(&"old".into()).unwrap();
    config.groups.insert("older".into(), old);
    story.accept(Command::RenameGroup {
        group: "old".into(),
        name: "older".into(),
        config,
        text: String::new(),
    });
    story.gone("mimi");
    story.set_groups(&["older"], &[("new", group(&["lala"], &[("task", program("a"))]))]);
    assert_eq!(story.placed("new"), None);
}

#[test]
fn resources_that_were_configured_side_by_side_do_not_wait_for_each_other() {
    let mut story = Story::with_job(program("a"));
    story.set_groups(&[], &[("twin", group(&["lala", "kiki"], &[("task", program("a"))]))]);
    story.start("twin", &["task"]);
    story.gone("mimi");
    story.set_groups(&["old"], &[]);
    story.gone("lala");
    assert_eq!(story.placed("twin").as_deref(), Some("kiki"));
}

#[test]
fn r44_only_a_single_instance_waits_for_a_retained_one() {
    let cases = [
        ("job", Cardinality::Uniform, "job#2", false),
        ("task", Cardinality::Uniform, "task#2", false),
        ("job", Cardinality::Number(2), "job#1", false),
        ("job", Cardinality::Number(1), "job#1", true),
        ("task", Cardinality::Number(1), "task#1", true),
    ];
    for (name, cardinality, unit, waits) in cases {
        let mut story = Story::newest();
        story.push(|config| {
            config.resources = [("job".into(), standalone(Cardinality::Uniform, &["mimi"]))].into()
        });
        story.start("job#3", &["job"]);
        story.gone("mimi");
        story.push(|config| config.resources = [(name.into(), standalone(cardinality, &["lala"]))].into());
        assert_eq!(story.placed(unit).is_none(), waits, "{unit} of {cardinality:?}");
        assert!(waits || !story.postpones(unit), "{unit} of {cardinality:?}");
    }
}

#[test]
fn r42_a_leftover_keeps_its_successor_off_that_server_alone() {
    let mut story = Story::newest();
    story.set_groups(&[], &[("old", group(&["mimi", "kiki"], &[("job", program("a"))]))]);
    story.start("old", &["job"]);
    story.gone("mimi");
    let leftovers = [("old".into(), [("job".into(), "its stop failed".to_owned())].into())].into();
    story.accept(Command::Leftovers { server: "mimi".into(), leftovers });
    story.up("mimi");
    story.set_groups(&["old"], &[("new", group(&["mimi"], &[("task", program("a"))]))]);
    assert_eq!(story.placed("new"), None);
    assert_eq!(story.waits("new"), "waits: mimi could not stop job of old (TSK-1506)");
    let input = Input { state: &story.state, fit: &story.fit, since_start: story.since_start };
    let on_mimi = report(&input, &"new".into()).unwrap().servers.remove(2).1;
    assert_eq!(on_mimi, CandidateStatus::Rejected { why: Rejection::Leftover });
    story.set_groups(&[], &[("new", group(&["mimi", "lala"], &[("task", program("a"))]))]);
    assert_eq!(story.placed("new").as_deref(), Some("lala"));
}

#[test]
fn a_forecast_starts_a_moved_resource_after_its_running_group_has_stopped_it() {
    let mut story = Story::newest();
    story.set_groups(&[], &[("old", group(&["mimi"], &[("job", program("a")), ("other", program("b"))]))]);
    story.start("old", &["job", "other"]);
    let mut config = story.state.config().unwrap();
    config.groups.insert("old".into(), group(&["mimi"], &[("other", program("b"))]));
    config.groups.insert("new".into(), group(&["lala"], &[("job", program("a"))]));
    let push = Change::Configure { config: Box::new(config) };
    let forecast = forecast(&ClusterSnapshot::of(story.state), &[push], "test").unwrap();
    assert_eq!(forecast.down, []);
}
