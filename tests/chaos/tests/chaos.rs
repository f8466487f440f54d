//! A short run of each workload, and the saved plans in `scenarios/`. Needs root.
//!
//! `TASUKI_SEED` (default 1) selects the runs. With `TASUKI_OLDER_PROGRAM`, one more upgrades from that program.

#![allow(clippy::unwrap_used)]

use std::{env, fs, path::Path};

use tasuki_chaos::{
    plan::{Choices, Plan},
    run::{Error, run},
    verdict::Verdict,
    workloads,
};

fn passes(plan: &Plan) -> Option<Verdict> {
    let run = match run(plan, None, &|_| ()) {
        Ok(run) => run,
        Err(error @ Error::Impossible(_)) => {
            println!("{error}");
            return None;
        }
        Err(error) => panic!("{error}\n{plan}"),
    };
    let verdict = Verdict::of(&run.history);
    if !verdict.new.is_empty() {
        let directory = verdict.save(&run, &Path::new(env!("CARGO_TARGET_TMPDIR")).join("chaos")).unwrap();
        panic!("{verdict}\n{plan}\nsaved in {}", directory.display());
    }
    println!("{}, seed {}: {verdict}", plan.workload, plan.seed);
    Some(verdict)
}

fn draw(workload: &str, choices: &Choices) -> Plan {
    let seed = env::var("TASUKI_SEED").map_or(1, |text| text.parse().unwrap());
    Plan::draw(workloads::find(workload).unwrap(), seed, choices)
}

fn seeded(workload: &str) {
    passes(&draw(workload, &Choices { rounds: 3, longest_seconds: 9, ..Choices::default() }));
}

fn scenario_plan(name: &str) -> Plan {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("scenarios/{name}.toml"));
    Plan::parse(&fs::read_to_string(file).unwrap()).unwrap()
}

/// A scenario must pass without a known failure too, so that none can hide a regression.
fn scenario(name: &str) {
    if let Some(verdict) = passes(&scenario_plan(name)) {
        assert!(verdict.known.is_empty(), "{verdict}");
    }
}

#[test]
fn proxy() {
    seeded("proxy");
}

#[test]
fn postgres_mirror() {
    seeded("postgres-mirror");
}

#[test]
fn postgres_replication() {
    seeded("postgres-replication");
}

#[test]
fn mariadb() {
    seeded("mariadb");
}

#[test]
fn redis() {
    seeded("redis");
}

#[test]
fn generated() {
    seeded("generated");
}

#[test]
fn a_mirrored_database_survives_each_single_failure() {
    scenario("mirror-failures");
}

#[test]
fn failures_overlap_an_upgrade_from_the_previous_release() {
    if env::var_os("TASUKI_OLDER_PROGRAM").is_none() {
        return println!("skipped, because TASUKI_OLDER_PROGRAM is not set");
    }
    let actions = ["upgrade", "power-loss", "cut-off", "kill", "group-move"].map(str::to_owned).into();
    let mut plan =
        draw("postgres-mirror", &Choices { rounds: 6, actions, longest_seconds: 9, ..Choices::default() });
    // One server is upgraded first, so that the versions are mixed, and all are at the end.
    let upgrades = scenario_plan("upgrade");
    plan.features = upgrades.features;
    plan.rounds.insert(0, upgrades.rounds[0].clone());
    plan.rounds.extend_from_slice(&upgrades.rounds[1..]);
    passes(&plan);
}
