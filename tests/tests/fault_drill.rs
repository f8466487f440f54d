//! `tasuki drill` on hosts, beside an independent client outside the cluster.

use std::{fs, process::Output, time::Duration};

use serde_json::Value;
use tasuki_tests::{
    client::{Client, History, Pace},
    hosts::{Cluster, ClusterOptions, GROUP, LIMIT, await_some},
    network::Lab,
    numbers::assert_speed,
};

/// How far the drill's figure may be from the outside client's.
const TOLERANCE_MS: u64 = 100;
/// The group runs on the first server and fails over to the second.
const CONDUCTOR: usize = 2;

fn drill(cluster: &Cluster, server: usize, fault: &str) -> Output {
    let (probe, directory) =
        (format!("http://{}/", cluster.target()), cluster.lab().folder().to_str().unwrap());
    let args =
        ["drill", GROUP, "--fault", fault, "--probe", &probe, "--report-dir", directory, "--yes", "--json"];
    cluster.tasuki(server, &args).unwrap()
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap()
}

/// The outage that ended the first instance: at least, as seen, and at most. A busy machine delays requests and
/// answers, which widens the bounds but does not falsify them.
fn outside_outage(history: &History) -> (u64, u64, u64) {
    let gap = history.gaps().into_iter().find(|gap| gap.before != gap.after).unwrap();
    let samples = || history.samples().iter();
    let last_answered = samples().rfind(|one| one.outcome.as_ref() == Ok(&gap.before)).unwrap();
    let failed = || samples().filter(|one| one.outcome.is_err() && (gap.from..gap.to).contains(&one.asked));
    let first = failed().map(|one| if one.refused() { one.ended } else { one.asked }).min();
    let last = failed().map(|one| one.asked).max();
    let at_least =
        first.zip(last).map_or(Duration::ZERO, |(first, last)| last.saturating_duration_since(first));
    (millis(at_least), millis(gap.length()), millis(gap.to.saturating_duration_since(last_answered.asked)))
}

#[test]
fn every_fault_is_measured_as_an_outside_client_sees_it_and_undone() {
    if let Some(why) = Lab::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let cluster = Cluster::start(ClusterOptions::with_detect(Duration::from_secs(3)).unwrap()).unwrap();
    cluster.move_to(0).unwrap();
    await_some("a refusal on the owner", || {
        let refused = drill(&cluster, 0, "kill");
        assert_eq!(refused.status.code(), Some(4), "{refused:?}");
        Ok(String::from_utf8_lossy(&refused.stderr).contains("run the same command on mimi").then_some(()))
    })
    .unwrap();

    let mut closest = u64::MAX;
    for fault in ["service", "move", "kill", "cut"] {
        // Nearly the drill's timeout, so that a slow answer is no failure for either client.
        let pace = Pace { every: Duration::from_millis(10), patience: Duration::from_millis(900) };
        let client = Client::start(cluster.lab().client(), cluster.target(), pace).unwrap();
        client.wait_for(LIMIT, |_| true).unwrap();
        // A refusal changes nothing, and late heartbeats on a busy machine can cause one.
        let done = await_some("a drill that is not refused", || {
            Ok(Some(drill(&cluster, CONDUCTOR, fault)).filter(|done| done.status.code() != Some(4)))
        })
        .unwrap();
        let (stdout, stderr) = (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
        assert!(done.status.success(), "{fault}: {stdout}{stderr}\n{}", cluster.last_words(30));
        assert_eq!(client.wait_for(LIMIT, |_| true).unwrap().outcome.unwrap().server, "kiki");
        let history = client.finish();
        assert!(history.overlaps().is_empty(), "{fault}: {:?}", history.overlaps());
        let on_lala = history.answered().iter().any(|(answer, _)| answer.server == "lala");
        assert_eq!(on_lala, fault != "service", "{fault}: {:?}", history.answered());

        let report: Value = serde_json::from_str(&stdout).unwrap();
        let written = |key: &str| fs::read_to_string(report[key].as_str().unwrap()).unwrap();
        assert_eq!(serde_json::from_str::<Value>(&written("json_file")).unwrap(), report);
        assert!(written("html_file").contains("<svg"));
        assert!(report["placement_restored"] == true && report["fail_counts_restored"] == true, "{report}");
        let status = cluster.tasuki(CONDUCTOR, &["group", "status", GROUP, "--json"]).unwrap();
        let status: Value = serde_json::from_slice(&status.stdout).unwrap();
        assert_eq!(status["failed_at"], Value::Array(Vec::new()), "{fault}");

        let (lower, seen, upper) = outside_outage(&history);
        let parts = report["outages"].as_array().unwrap();
        // A client that is not scheduled can miss a short outage, but not a takeover.
        if parts.is_empty() && ["service", "move"].contains(&fault) {
            continue;
        }
        let each = |key: &'static str| parts.iter().map(move |one| one[key].as_u64().unwrap());
        let (at_least, at_most) = (each("at_least_ms").max().unwrap(), each("at_most_ms").sum::<u64>());
        let figure = report["outage_ms"].as_u64().unwrap();
        println!("{fault}: drill {figure} ms ({at_least}..{at_most}), outside {seen} ms ({lower}..{upper})");
        assert!(at_least <= upper + TOLERANCE_MS && lower <= at_most + TOLERANCE_MS, "{fault}: {report}");
        closest = closest.min(figure.abs_diff(seen));
    }
    // Wide ranges always overlap, so the figures themselves must agree at least once.
    let [closest, tolerance] = [closest, TOLERANCE_MS].map(Duration::from_millis);
    assert_speed("the least difference between the clients", closest, tolerance);
}
