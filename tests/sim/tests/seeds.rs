//! The simulator in CI: regression seeds, determinism, and one fixed seed for each kind of run. With
//! `TASUKI_SIM_SECONDS` set, fresh seeds replace the fixed ones for that many seconds.

#![allow(clippy::unwrap_used)]

use std::{
    process::{Command, Output},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

fn simulate(arguments: &[&str]) -> Output {
    Command::new(tasuki_sim::program()).args(arguments).output().unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A number of runs, which `.ci/tests whole` triples.
fn runs(in_ci: usize) -> usize {
    if std::env::var_os("TASUKI_WHOLE").is_some() { 3 * in_ci } else { in_ci }
}

#[test]
fn the_seeds_that_once_failed_pass() {
    let list = concat!(env!("CARGO_MANIFEST_DIR"), "/seeds.txt");
    let output = simulate(&["--kept", list]);
    assert!(output.status.success(), "{}", text(&output));
}

/// Every run forms a cluster, and fails if a join stops a resource on the first server.
#[test]
fn sixteen_servers_join_and_nothing_is_stopped() {
    let output = simulate(&["--seed", "1", "--servers", "16", "--seconds", "1"]);
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn clusters_that_set_detect_themselves_pass() {
    let output = simulate(&["--auto", "--profile", "any", "--runs", &runs(4).to_string(), "--seconds", "20"]);
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn r43_disturbances_that_are_no_failures_restart_nothing() {
    for shape in [&["--servers", "3"][..], &["--servers", "2", "--tie-break", "witness"]] {
        let output =
            simulate(&[&["--profile", "ride-through", "--runs", &runs(2).to_string()], shape].concat());
        assert!(output.status.success(), "{}", text(&output));
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let mut traces = std::collections::BTreeSet::new();
    for seed in 1..=runs(3) {
        let seed = seed.to_string();
        let run = || text(&simulate(&["--seed", &seed, "--seconds", "8"]));
        let (one, other) = (run(), run());
        assert!(one.contains("trace"), "{one}");
        assert_eq!(one, other, "seed {seed}");
        traces.insert(one);
    }
    assert_eq!(traces.len(), runs(3), "another seed is another run");
}

/// The kinds of run that [`new_seeds_pass_too`] takes in turn.
const SHAPES: [&[&str]; 13] = [
    &["--servers", "5"],
    &["--servers", "2", "--tie-break", "files"],
    &["--servers", "3"],
    &["--servers", "3", "--profile", "detect-changes"],
    &["--servers", "3", "--profile", "watchdogs"],
    &["--servers", "3", "--profile", "quorum-checks"],
    &["--servers", "3", "--profile", "agents", "--stop"],
    &["--servers", "3", "--profile", "any"],
    &["--servers", "3", "--profile", "isolation"],
    &["--servers", "5", "--delays"],
    &["--servers", "2", "--tie-break", "files", "--delays"],
    &["--servers", "3", "--profile", "operations"],
    &["--servers", "3", "--profile", "routine"],
];

#[test]
fn new_seeds_pass_too() {
    let seconds = std::env::var("TASUKI_SIM_SECONDS").ok().map(|text| text.parse().unwrap());
    let limit = Duration::from_secs(seconds.unwrap_or(0));
    let began = Instant::now();
    // Fresh seeds come from the date, and a failure prints its seed.
    let from =
        seconds.map_or(100, |_| SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() * 1000);
    let (mut done, mut millis) = (0, 0);
    while done < SHAPES.len() || began.elapsed() < limit {
        let seed = (from + done as u64).to_string();
        let arguments = [&["--seed", &seed], SHAPES[done % SHAPES.len()]].concat();
        let output = simulate(&arguments);
        let printed = text(&output);
        assert!(output.status.success(), "simulate {}:\n{printed}", arguments.join(" "));
        millis += printed.split_whitespace().nth(2).and_then(|field| field.parse::<u64>().ok()).unwrap_or(0);
        done += 1;
    }
    let minutes = began.elapsed().as_secs_f64() / 60.0;
    println!("{done} seeds, {:.2} simulated hours a minute", millis as f64 / 3_600_000.0 / minutes);
    assert!(millis > 0);
}
