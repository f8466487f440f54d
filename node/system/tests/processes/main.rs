//! Tests with real processes: confined programs, and a guard with a minimal node.
//!
//! This binary acts in every role (`/proc/self/exe` is the trampoline), so it has its own test runner. It
//! accepts name filters, `--exact` and `--list`.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod checks;
mod descriptors;
mod guard;
mod leftovers;
mod node;
mod programs;
mod quorum_loss;
mod support;

use std::{ffi::OsString, panic, process::ExitCode};

type Test = (&'static str, fn());

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next().as_deref().and_then(|role| role.to_str()) {
        Some("__run") => tasuki_system::exec::trampoline(arguments),
        Some("__guard") => guard::play(arguments),
        Some("__node") => node::play(arguments),
        _ => run_tests(),
    }
}

fn run_tests() -> ExitCode {
    let tests: Vec<Test> = programs::TESTS
        .iter()
        .chain(checks::TESTS)
        .chain(descriptors::TESTS)
        .chain(guard::TESTS)
        .chain(leftovers::TESTS)
        .chain(quorum_loss::TESTS)
        .copied()
        .collect();
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    let has = |flag: &str| args.iter().any(|arg| arg == flag);
    if has("--list") {
        // Nextest does not run the tests that are listed under `--ignored`.
        if !has("--ignored") {
            tests.iter().for_each(|(name, _)| println!("{name}: test"));
        }
        return ExitCode::SUCCESS;
    }
    let filters: Vec<&str> =
        args.iter().filter_map(|arg| arg.to_str()).filter(|arg| !arg.starts_with('-')).collect();
    let wanted = |name: &str| {
        filters.is_empty()
            || filters
                .iter()
                .any(|filter| if has("--exact") { name == *filter } else { name.contains(filter) })
    };
    let mut failed = Vec::new();
    let chosen: Vec<&Test> = tests.iter().filter(|(name, _)| wanted(name)).collect();
    println!("running {} tests", chosen.len());
    for (name, test) in &chosen {
        match panic::catch_unwind(test) {
            Ok(()) => println!("test {name} ... ok"),
            Err(_) => {
                println!("test {name} ... FAILED");
                failed.push(*name);
            }
        }
    }
    println!("{} passed; {} failed {failed:?}", chosen.len() - failed.len(), failed.len());
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(101) }
}
