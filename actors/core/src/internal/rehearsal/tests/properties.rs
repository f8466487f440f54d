//! What holds for any series of rounds, and for any findings.

use proptest::{collection::vec, prelude::*, sample::select};

use super::*;
use crate::placement::report::{CandidateStatus, report};

/// The findings of a round on a server that may run `app`.
fn findings() -> impl Strategy<Value = Vec<Finding>> {
    let subjects = select(vec![Subject::Server, Subject::Resource("app".into())]);
    let parts = select(vec![Part::Program, Part::Server, Part::Disk, Part::Site, Part::Pending]);
    let finding = (subjects, parts, any::<bool>(), 0..3).prop_map(|(subject, part, has_failed, pid)| {
        let new = if has_failed && part != Part::Pending { Finding::failed } else { Finding::unknown };
        new(subject, part, format!("pid {pid}"))
    });
    vec(finding, 0..3)
}

fn failures(findings: &[Finding]) -> BTreeSet<(Subject, Part)> {
    let failed = findings.iter().filter(|finding| finding.outcome == Outcome::Failed);
    failed.map(|finding| (finding.subject.clone(), finding.part)).collect()
}

fn published(cluster: &Cluster) -> BTreeSet<(Subject, Part)> {
    failures(&Lane::Resources.published(cluster.state(), &"lala".into()).findings)
}

proptest! {
    #[test]
    fn a_failure_is_published_only_when_it_shows_again_and_ends_only_with_a_pass(
        rounds in vec((findings(), any::<bool>()), 1..20),
    ) {
        let (mut cluster, mut schedule) = (Cluster::new(|_| {}), Schedule::new(Lane::Resources));
        let mut ever_failed = BTreeSet::new();
        for (findings, restarts) in rounds {
            if restarts && findings.is_empty() {
                schedule = Schedule::new(Lane::Resources);
            }
            let before = published(&cluster);
            cluster.round(&mut schedule, "lala", found(&findings));
            let after = published(&cluster);
            prop_assert!(after.is_subset(&ever_failed), "{after:?}");
            for (subject, part) in before.difference(&after) {
                let is_about_it = |it: &Finding| it.subject == *subject && [*part, Part::Pending].contains(&it.part);
                prop_assert!(!findings.iter().any(is_about_it), "{subject:?} {part:?} has not passed");
            }
            ever_failed.extend(failures(&findings));
        }
    }

    /// A failback and `check --now` wait for the same round.
    #[test]
    fn a_request_is_answered_within_three_rounds(rounds in vec(findings(), 3..10)) {
        let mut cluster = Cluster::new(|_| {});
        let mut schedule = Schedule::new(Lane::Fencing);
        for three in rounds.as_chunks::<3>().0 {
            cluster.0.operator(request(cluster.state()));
            cluster.publish(Lane::Resources, "lala", &Rehearsal::default());
            for findings in three {
                cluster.round(&mut schedule, "lala", found(findings));
            }
            prop_assert!(has_answered(cluster.state(), &"lala".into(), last_request(cluster.state())));
        }
    }

    #[test]
    fn findings_change_the_order_of_the_candidates_and_nothing_else(of_servers in vec(findings(), 3)) {
        let mut cluster = Cluster::new(|_| {});
        for (server, findings) in SERVERS.iter().zip(&of_servers) {
            cluster.publish(Lane::Resources, server, &found(findings));
        }
        let fit = SERVERS.map(Into::into).into();
        let input = Input { state: cluster.state(), fit: &fit, since_start: Duration::MAX };
        for (server, status) in report(&input, &"web".into()).unwrap().servers {
            prop_assert!(!matches!(status, CandidateStatus::Rejected { .. }), "{server}: {status:?}");
        }
        prop_assert!(cluster.decisions().is_empty());
        let [lala, momo] = [1, 2].map(|standby| failures(&of_servers[standby]).is_empty());
        prop_assert_eq!(cluster.web_after_losing_kiki(), Some(if momo && !lala { "momo" } else { "lala" }.into()));
    }
}
