//! Every lasting alert gets a resolution when its cause is gone, and not before.

use super::{
    fencing::{fenced, request, with_device},
    monitors::monitor,
    volumes::outdate,
    *,
};
use crate::{
    config::{ExecConfig, NotifyFilter, ProgramNotice, TieBreak},
    internal::{
        added_keys::{AddedKeys as _, ResourceKeys},
        alerting::{OwnFindings, TieBreakReports},
    },
    membership::roster::TieBreakProblem,
    registry::{
        alerts::AlertCommand,
        state::{ResourceReport, ResourceState},
    },
    time::Timestamp,
};

impl Fixture {
    /// Asserts that the alert is active, and that `change` resolves it.
    #[track_caller]
    fn ends(&mut self, alert: &str, change: impl FnOnce(&mut Self)) {
        let resolution = format!("-{alert}");
        self.configure(|config| config.settings.startup_wait += Duration::from_secs(1));
        let before = self.alerts();
        assert!(before.iter().any(|it| it == alert) && !before.contains(&resolution), "{before:?}");
        change(self);
        assert_eq!(self.alerts().iter().filter(|it| **it == resolution).count(), 1, "{:?}", self.alerts());
    }

    fn remove_momo(&mut self) {
        let mut config = self.state.config().unwrap();
        config.servers.remove(&"momo".into());
        self.ok(Command::RemoveServer { server: "momo".into(), config, text: None });
    }

    fn with_failed_web() -> Self {
        let mut fixture = Self::alert();
        fixture.assign("web", "kiki", 1);
        fixture.ok(report(1, "kiki", GroupState::Error));
        fixture.ok(release(1, None));
        fixture.ok(released(1, "kiki"));
        fixture
    }
}

#[test]
fn the_alerts_of_a_removed_server_are_resolved() {
    let mut fixture = Fixture::alert();
    fixture.configure(|config| drop(config.monitors.insert("watch".into(), monitor())));
    let report = MonitorReport { state: MonitorState::Error, detail: "no answer".into() };
    fixture.ok(Command::MonitorReport { monitor: "watch".into(), server: "momo".into(), report });
    fixture.note("momo", "backup-failed", "registry", "full");
    fixture.lost("momo", 1);
    for alert in ["monitor-error monitor/watch/momo", "backup-failed registry", "server-lost server/momo"] {
        fixture.clone().ends(alert, Fixture::remove_momo);
    }
}

#[test]
fn the_alert_of_a_non_critical_member_outlasts_its_retries_and_ends_when_it_runs_or_is_stopped() {
    let member_is = |state| {
        let Command::Report { group, mut report } = report(1, "kiki", GroupState::Online) else {
            unreachable!()
        };
        report.resources.insert(
            "tool".into(),
            ResourceReport { state, detail: "exit code 1".into(), since: WallTime(0) },
        );
        Command::Report { group, report }
    };
    let mut fixture = Fixture::alert();
    fixture.configure(|config| {
        let tool = ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(vec!["tool".into()])));
        config.groups.get_mut(&web()).unwrap().resources.insert("tool".into(), tool);
        ResourceKeys { non_critical: true, ..ResourceKeys::default() }.store(&mut config.types, "tool");
    });
    fixture.assign("web", "kiki", 1);
    for state in [ResourceState::OnlineFailure, ResourceState::OnlinePending, ResourceState::OnlineFailure] {
        fixture.ok(member_is(state));
    }
    assert_eq!(fixture.alerts(), ["member-down group/web"]);
    let stop = Command::StopGroup { group: web(), force: false };
    for command in [member_is(ResourceState::Online), member_is(ResourceState::Offline), stop] {
        fixture.clone().ends("member-down group/web", |fixture| {
            fixture.ok(command);
        });
    }
}

#[test]
fn the_alert_of_a_failed_group_ends_when_it_is_stopped_removed_or_renamed() {
    let stop = Command::StopGroup { group: web(), force: false };
    let rename = rename(&Fixture::with_failed_web().state, "web", "shop");
    Fixture::with_failed_web().ends("group-failed group/web", |it| {
        it.ok(stop);
    });
    Fixture::with_failed_web().ends("group-failed group/web", |it| {
        it.ok(rename);
    });
    Fixture::with_failed_web().ends("group-failed group/web", |it| {
        it.configure(|config| drop(config.groups.remove(&web())));
    });
}

#[test]
fn the_alert_of_a_replica_ends_with_its_disk() {
    let mut fixture = Fixture::data_on_kiki();
    fixture.raise_to_newest_level();
    fixture.volume(outdate(&["lala"])).unwrap();
    fixture.ends("copy-behind volume/data/lala", |it| {
        it.configure_web(|web| web.resources.clear());
    });
}

#[test]
fn the_alert_of_a_receiver_ends_with_it() {
    let mut fixture = Fixture::alert();
    let wanted = NotifyFilter::default();
    let programs =
        ProgramNotice { run: vec!["/bin/true".into()], recipients: Vec::new(), user: None, wanted };
    fixture.configure(|config| config.settings.notify.programs = Some(programs));
    fixture.note("kiki", "not-told", "notify/programs", "it failed");
    fixture.ends("not-told notify/programs", |it| {
        it.configure(|config| config.settings.notify.programs = None);
    });
}

#[test]
fn a_failed_attempt_to_fence_ends_when_the_server_is_back() {
    let mut fixture = with_device();
    fixture.raise_to_newest_level();
    fixture.ok(request(1));
    fixture.note("lala", "fence-try-failed", "fence/ipmi", "no answer");
    fixture.ok(fenced(1, &[]));
    fixture.ends("fence-try-failed fence/ipmi", |it| it.start("kiki", 2, "boot-2"));
}

#[test]
fn a_restarted_node_resolves_only_its_own_alerts_that_it_has_not_found_again() {
    let mut fixture = Fixture::alert();
    fixture.note("kiki", "backup-failed", "registry", "full");
    fixture.note("kiki", "store-stalled", "server/kiki", "slow");
    fixture.note("lala", "store-stalled", "server/lala", "slow");
    let mut findings = OwnFindings::default();
    findings.on(&fixture.state.alerts.kept[0].lasting().unwrap(), false);
    fixture.ok(stopped("kiki", 1));
    fixture.start("kiki", 2, "boot-2");
    fixture.note("kiki", "backup-failed", "registry", "full");
    for alert in findings.resolutions(&fixture.state, &"kiki".into(), WallTime(200)) {
        fixture.ok(Command::Alerts { command: AlertCommand::Note { alert } });
    }
    assert_eq!(fixture.alerts()[3..], ["-store-stalled server/kiki"]);
}

/// The events that a new leader reports for reads of the record, each at a minute and with its problem.
fn reported(state: &State, reads: &[(u64, Option<TieBreakProblem>)]) -> Vec<(u64, &'static str)> {
    let mut reports = TieBreakReports::default();
    let report = |(minute, problem): &(u64, Option<TieBreakProblem>)| {
        let now = Timestamp(0) + Duration::from_secs(minute * 60);
        let health = reports.on_read(state, problem.as_ref(), now)?;
        Some((*minute, if health.is_ok() { "tie-break-fine" } else { "tie-break-trouble" }))
    };
    reads.iter().filter_map(report).collect()
}

#[test]
fn a_new_leader_resolves_the_tie_break_alert_of_the_old_one() {
    let mut fixture = Fixture::alert();
    let healthy = [(0, None), (1, None)];
    assert_eq!(reported(&fixture.state, &healthy), []);
    fixture.note("kiki", "tie-break-trouble", "cluster", "it is missing");
    assert_eq!(reported(&fixture.state, &healthy), [(0, "tie-break-fine")]);
}

#[test]
fn only_an_unreachable_witness_gets_the_time_of_a_reboot() {
    let mut state = Fixture::alert().state;
    let unreachable = |minute| (minute, Some(TieBreakProblem::Unknown("no answer".into())));
    assert_eq!(reported(&state, &[unreachable(0)]), [(0, "tie-break-trouble")]);
    state.settings.as_mut().unwrap().value.votes.tie_break = TieBreak::Witness { witness: "momo".into() };
    let reads = [unreachable(0), unreachable(4), (4, None), unreachable(6), unreachable(11), (12, None)];
    assert_eq!(reported(&state, &reads), [(11, "tie-break-trouble"), (12, "tie-break-fine")]);
    let lost = (0, Some(TieBreakProblem::Lost("momo".into())));
    assert_eq!(reported(&state, &[lost]), [(0, "tie-break-trouble")]);
}
