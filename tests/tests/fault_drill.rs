//! `tasuki drill` on hosts, beside an independent client outside the cluster.

use std::{
    fs,
    process::Output,
    time::{Duration, Instant},
};

use serde_json::Value;
use tasuki_tests::{
    client::{Client, History, Pace},
    hosts::{Cluster, ClusterOptions, GROUP, LIMIT, await_some},
    network::Lab,
    turn,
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

/// The bounds of the outage that ended the first instance. A client knows an outage only to lie between the span of
/// its failed requests and the pause in its answers, and a busy machine widens that range.
fn outside_bounds(history: &History) -> (u64, u64) {
    let gap = history.gaps().into_iter().find(|gap| gap.before != gap.after).unwrap();
    let failed = history
        .samples()
        .iter()
        .filter(|one| one.outcome.is_err() && (gap.from..gap.to).contains(&one.asked));
    let asked: Vec<Instant> = failed.map(|one| one.asked).collect();
    (asked.first().zip(asked.last()).map_or(0, |(first, last)| millis(*last - *first)), millis(gap.length()))
}

#[test]
fn every_fault_is_measured_as_an_outside_client_sees_it_and_undone() {
    let _turn = turn::beside();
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
        // The drill's own patience, so that both clients give up on a request alike.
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

        let (lower, upper) = outside_bounds(&history);
        let parts = report["outages"].as_array().unwrap();
        let at_least = parts.iter().map(|one| one["at_least_ms"].as_u64().unwrap()).max().unwrap_or(0);
        let figure = report["outage_ms"].as_u64().unwrap();
        println!(
            "{fault}: the drill saw {at_least} to {figure} ms, the outside client {lower} to {upper} ms"
        );
        assert!(at_least <= upper + TOLERANCE_MS && lower <= figure + TOLERANCE_MS, "{fault}: {report}");
        if fault != "service" {
            closest = closest.min(figure.abs_diff(upper));
        }
    }
    // Wide ranges always overlap, so the figures themselves must agree at least once.
    assert!(closest <= TOLERANCE_MS, "{closest} ms");
}
