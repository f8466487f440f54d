//! Mutation tests of the simulator: disabling a rule must be detected within the number of runs that
//! `tasuki_sim::mutations` states. `docs/decisions/015-simulator.md` lists every rule and the extent of its
//! search. Slow ones run only under `just mutations`, which sets `TASUKI_MUTATIONS`.

#![allow(clippy::unwrap_used)]

use std::{process::Command, sync::Mutex, thread, time::Instant};

use tasuki_sim::mutations::{MUTATIONS, Mutation};

/// The run that detected the mutation and its violation, or why it was missed.
fn search(mutation: &Mutation, within: u64) -> Result<String, String> {
    let mut command = Command::new(tasuki_sim::program());
    command.args(["--mutations", "--rule", mutation.rule, "--runs", &within.to_string()]);
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() { Ok(text.lines().last().unwrap_or_default().into()) } else { Err(text) }
}

#[test]
fn a_rule_that_is_taken_out_is_noticed() {
    let all = std::env::var_os("TASUKI_MUTATIONS").is_some();
    let stated = MUTATIONS.iter().filter_map(|mutation| Some((mutation.within?, mutation)));
    let (mut tried, late): (Vec<_>, Vec<_>) = stated.partition(|(_, mutation)| all || mutation.is_quick());
    for (_, mutation) in late {
        println!("{:<20} is left to just mutations", mutation.rule);
    }
    assert!(!tried.is_empty());
    // Quickest first.
    tried.sort_by_key(|(within, _)| *within);
    let began = Instant::now();
    let (next, missed) = (Mutex::new(tried.iter()), Mutex::new(Vec::new()));
    // One search per CPU: most end with their first run.
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some((within, mutation)) = { next.lock().unwrap().next() } {
                    match search(mutation, *within) {
                        Ok(line) => println!("{line}"),
                        Err(text) => missed.lock().unwrap().push(text),
                    }
                }
            });
        }
    });
    println!("{} rules taken out in turn, in {} s", tried.len(), began.elapsed().as_secs());
    let missed = missed.into_inner().unwrap();
    assert!(missed.is_empty(), "not noticed:\n{}", missed.join("\n"));
}

#[test]
fn without_a_fault_the_first_runs_of_every_search_are_clean() {
    let mut done = std::collections::BTreeSet::new();
    // Several searches share a first run.
    for mutation in MUTATIONS.iter().filter(|it| done.insert((it.from, it.servers, it.tie_break, it.profile)))
    {
        let seed = mutation.from.to_string();
        let servers = mutation.servers.to_string();
        let mut command = Command::new(tasuki_sim::program());
        command.args(["--seed", &seed, "--seconds", "15", "--servers", &servers]);
        command.args(["--tie-break", mutation.tie_break, "--profile", mutation.profile]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}: {}", mutation.rule, String::from_utf8_lossy(&output.stdout));
    }
}
