//! What a series of rounds publishes, and what calls for a round.

use super::*;
use crate::registry::state::ClusterMode;

fn unfinished(subject: Subject, part: Part) -> Finding {
    Finding::unknown(subject, part, "no answer")
}

fn app() -> Subject {
    Subject::Resource("app".into())
}

/// Whether lala is ready for `web` after each round: `F` fails, `P` passes, `U` times out. A small letter is requested.
fn readiness_after(rounds: &str) -> String {
    let (mut cluster, mut schedule) = (Cluster::new(|_| {}), Schedule::new(Lane::Resources));
    let round = |letter: char| {
        if letter.is_lowercase() {
            cluster.0.operator(request(cluster.state()));
        }
        let findings = match letter.to_ascii_uppercase() {
            'F' => vec![missing_app()],
            'U' => vec![unfinished(app(), Part::Program)],
            _ => Vec::new(),
        };
        cluster.round(&mut schedule, "lala", found(&findings));
        if cluster.is_lala_ready() { '+' } else { '-' }
    };
    rounds.chars().map(round).collect()
}

impl Cluster {
    pub(super) fn is_lala_ready(&self) -> bool {
        Readiness::of(self.state()).is_ready(&"web".into(), &"lala".into())
    }
}

#[test]
fn a_failure_stands_until_a_round_disproves_it() {
    assert_eq!(readiness_after("FFUuUP"), "+----+");
    assert_eq!(readiness_after("FUUF"), "+++-");
}

#[test]
fn a_failure_in_every_other_round_is_published_but_a_glitch_is_not() {
    assert_eq!(readiness_after("FPFPFPP"), "++----+");
    assert_eq!(readiness_after("FPPFPPFU"), "++++++++");
    assert_eq!(readiness_after("FPFp"), "++-+", "an operator who asks after a repair does not wait");
}

#[test]
fn only_a_check_that_could_have_found_the_failure_keeps_it_by_not_finishing() {
    let doubtful = Finding { outcome: Outcome::Unknown, ..missing_app() };
    for (instead, stands) in [
        (unfinished(Subject::Server, Part::Program), true),
        (unfinished(Subject::Server, Part::Pending), true),
        (unfinished(Subject::Resource("proxy".into()), Part::Pending), true),
        (unfinished(app(), Part::Server), true),
        (Finding::failed(app(), Part::Server, "not confirmed yet"), true),
        (unfinished(app(), Part::Site), false),
        (unfinished(Subject::Resource("proxy".into()), Part::Program), false),
        (unfinished(Subject::Server, Part::Server), false),
        (doubtful, false),
    ] {
        let mut cluster = Cluster::new(|config| {
            let resources = &mut config.groups.get_mut(&"web".into()).unwrap().resources;
            resources.insert("proxy".into(), resources[&"app".into()].clone());
        });
        cluster.lacks_app("lala");
        let mut after_restart = Schedule::new(Lane::Resources);
        cluster.round(&mut after_restart, "lala", found(std::slice::from_ref(&instead)));
        assert_eq!(cluster.is_lala_ready(), !stands, "{instead:?}");
    }
}

#[test]
fn a_fencing_failure_outlasts_a_suspension_and_its_target_but_not_its_device() {
    let mut cluster = Cluster::new(fence_kiki);
    cluster.publish(Lane::Fencing, "momo", &found(&[dead("bmc")]));
    let (known, skipped) = (cluster.sentences(), found(&[unfinished(Subject::Server, Part::Pending)]));
    cluster.publish(Lane::Fencing, "momo", &skipped);
    assert_eq!((cluster.sentences(), known.len()), (known.clone(), 1));
    cluster.stop("kiki");
    cluster.publish(Lane::Fencing, "momo", &Rehearsal::default());
    cluster.reboot("kiki");
    assert_eq!(cluster.sentences(), known);
    cluster.0.operator(Command::SetConfig { config: with_app(|_| {}) });
    cluster.publish(Lane::Fencing, "momo", &skipped);
    assert_eq!(cluster.sentences(), NONE);
}

#[test]
fn a_check_that_does_not_finish_for_five_minutes_is_overdue() {
    let progress_at = |finding: Finding, minutes: &[(u64, bool)]| {
        let (mut cluster, mut schedule) = (Cluster::new(|_| {}), Schedule::new(Lane::Resources));
        for (minute, is_found) in minutes {
            if *minute == 0 {
                schedule = Schedule::new(Lane::Resources);
            }
            let findings = Vec::from_iter(is_found.then(|| finding.clone()));
            cluster.round_at(Duration::from_secs(60 * minute), &mut schedule, "lala", found(&findings));
        }
        assert!(cluster.is_lala_ready());
        Readiness::of(cluster.state()).all()[0].finding.progress
    };
    let (hung, long) = (|| unfinished(app(), Part::Site), [(1, true), (6, true)]);
    assert_eq!(progress_at(hung(), &[(1, true), (5, true)]), Progress::Incomplete);
    assert_eq!(progress_at(hung(), &long), Progress::Overdue);
    assert_eq!(progress_at(hung(), &[(1, true), (6, true), (0, true)]), Progress::Overdue, "after a restart");
    assert_eq!(progress_at(hung(), &[(1, true), (6, true), (7, false), (8, true)]), Progress::Incomplete);
    assert_eq!(progress_at(unfinished(app(), Part::Pending), &long), Progress::Incomplete, "a maintenance");
    assert_eq!(
        progress_at(Finding { outcome: Outcome::Unknown, ..missing_app() }, &long),
        Progress::Complete
    );
}

#[test]
fn a_changed_number_is_published_when_it_is_repeated_or_requested() {
    let (mut cluster, mut schedule) = (Cluster::new(|_| {}), Schedule::new(Lane::Resources));
    let mut pid = 0;
    let mut shown_after = |cluster: &mut Cluster, line: u32| {
        pid += 1;
        let noisy = Finding::failed(app(), Part::Site, format!("pid {pid}"));
        let typo = Finding::failed(app(), Part::Program, format!("line {line}"));
        cluster.round(&mut schedule, "lala", found(&[typo, noisy]));
        let published = Lane::Resources.published(cluster.state(), &"lala".into());
        published.findings.into_iter().map(|finding| finding.text).collect::<Vec<_>>().join(", ")
    };
    let shown = [7, 7, 12, 12].map(|line| shown_after(&mut cluster, line));
    assert_eq!(shown, ["", "line 7, pid 2", "line 7, pid 2", "line 12, pid 2"]);
    cluster.0.operator(request(cluster.state()));
    assert_eq!(shown_after(&mut cluster, 13), "line 13, pid 5");
}

#[test]
fn only_a_request_or_a_change_of_the_devices_or_servers_asks_the_fencing_devices() {
    let mut cluster = Cluster::new(fence_kiki);
    let first_request = request(cluster.state());
    let mut asks = |command| {
        let occasion = |cluster: &Cluster| Occasion::of(cluster.state(), &"lala".into(), Lane::Fencing);
        let before = occasion(&cluster);
        cluster.0.operator(command);
        occasion(&cluster) != before
    };
    let mut config = with_app(fence_kiki);
    config.settings.comment = "new".into();
    config.groups.get_mut(&"web".into()).unwrap().failback = Automatic::Auto;
    assert!(!asks(Command::SetConfig { config: config.clone() }));
    assert!(!asks(Command::BeginMaintenance { group: "web".into(), until: None }));
    assert!(!asks(Command::EndMaintenance { group: "web".into() }));
    assert!(!asks(Command::SetMode { mode: ClusterMode::Suspended }));
    assert!(!asks(Command::SetMode { mode: ClusterMode::Running }));
    config.settings.fences.get_mut(&"bmc".into()).unwrap().retries = 3;
    assert!(asks(Command::SetConfig { config: config.clone() }));
    config.servers.get_mut(&"momo".into()).unwrap().fencing = vec![vec!["pdu".into()]];
    assert!(asks(Command::SetConfig { config }));
    assert!(asks(first_request));
}
