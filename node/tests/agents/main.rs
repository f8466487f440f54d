//! Runs agents and action scripts, including some of Debian's, in private network and mount namespaces.
//!
//! Programs are started through this binary, so it has its own test runner, which accepts name filters,
//! `--exact` and `--list`.
#![allow(clippy::unwrap_used)]

mod cloud;
mod end_points;
mod environment;
mod lsb;
mod ocf;
mod rehearsal;
mod script;

use std::{
    os::unix::process::CommandExt as _,
    panic,
    process::{Command, ExitCode},
};

use tasuki_app::shim;
use tasuki_system::exec::{TRAMPOLINE_COMMAND, trampoline};

type Test = (&'static str, fn());

fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    // The agents' shims are links to this binary, which must not run its tests again for them.
    let name = std::path::PathBuf::from(arguments.next().unwrap());
    if shim::NAMES.iter().any(|shim| name.ends_with(shim)) {
        panic!("{}", Command::new(env!("CARGO_BIN_EXE_tasuki")).arg0(name).args(arguments).exec());
    }
    if arguments.next().is_some_and(|role| role == TRAMPOLINE_COMMAND) {
        trampoline(arguments);
    }
    let args: Vec<String> = std::env::args().skip(1).collect();
    let all = || {
        [ocf::TESTS, script::TESTS, end_points::TESTS, lsb::TESTS, cloud::TESTS, rehearsal::TESTS]
            .into_iter()
            .flatten()
    };
    let has = |flag: &str| args.iter().any(|arg| arg == flag);
    if has("--list") {
        // Nextest does not run the tests that are listed under `--ignored`.
        if !has("--ignored") {
            all().for_each(|(name, _)| println!("{name}: test"));
        }
        return ExitCode::SUCCESS;
    }
    if let Err(why) = environment::leave_the_machine() {
        println!("skipped, because {why}");
        return ExitCode::SUCCESS;
    }
    let filters: Vec<&String> = args.iter().filter(|arg| !arg.starts_with('-')).collect();
    let matches =
        |name: &str, filter: &str| if has("--exact") { name == filter } else { name.contains(filter) };
    let wanted = |name: &str| filters.is_empty() || filters.iter().any(|filter| matches(name, filter));
    let mut failed: Vec<&str> = Vec::new();
    for (name, test) in all().filter(|(name, _)| wanted(name)) {
        let passed = panic::catch_unwind(test).is_ok();
        println!("test {name} ... {}", if passed { "ok" } else { "FAILED" });
        failed.extend((!passed).then_some(*name));
    }
    println!("failed: {failed:?}");
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(101) }
}
