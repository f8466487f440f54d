//! `tasuki guard`: turns the command line into the options of `tasuki_system::guard`.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use tasuki_app::bootstrap::Bootstrap;
use tasuki_core::timing::Timing;
use tasuki_system::{
    guard::{ConfinementChoice, GuardOptions, PowerPolicy, WatchdogOptions, program},
    log,
};

use super::args::{GuardArgs, Options};

const DEFAULT_DATA_DIR: &str = "/var/lib/tasuki";
const DEFAULT_RUN_DIR: &str = "/run/tasuki";

/// The runtime directory. A non-default data directory gets its own, so that several servers on one machine
/// do not collide.
#[must_use]
pub fn runtime_dir(data: &Path, given: Option<&Path>) -> PathBuf {
    match given {
        Some(run) => run.to_owned(),
        None if data == Path::new(DEFAULT_DATA_DIR) => PathBuf::from(DEFAULT_RUN_DIR),
        None => data.join("run"),
    }
}

/// Runs the guard until this server leaves.
pub fn run(options: &Options, arguments: &GuardArgs) -> ExitCode {
    log::without_waiting();
    let data = &options.data;
    let run = runtime_dir(data, arguments.run.as_deref());
    // Initial values: the node sends the cluster's current timing once it runs.
    let timing = match Bootstrap::load(data) {
        Ok(Some(bootstrap)) => bootstrap.config().settings.timing.clone(),
        Ok(None) | Err(_) => Timing::from_detect(Duration::from_secs(1)),
    };
    if arguments.watchdog.is_some() && timing.watchdog.is_zero() {
        // The other servers must know how late the watchdog's reset can come (R9).
        eprintln!(
            "error[TSK-1507]: --watchdog is given, but no watchdog timeout is configured for the cluster\n  \
             remedy: push a configuration with `watchdog = \"2s\"` in [cluster.timing], or start without it"
        );
        return ExitCode::FAILURE;
    }
    let tasuki = match std::env::current_exe() {
        Ok(tasuki) => tasuki,
        Err(error) => {
            eprintln!("tasuki guard: cannot determine its own executable: {error}");
            return ExitCode::FAILURE;
        }
    };
    let node_command: Vec<OsString> = vec![
        tasuki.clone().into(),
        "node".into(),
        "--data".into(),
        data.clone().into(),
        "--run".into(),
        run.clone().into(),
    ];
    let options = GuardOptions {
        data_dir: data.clone(),
        run_dir: run,
        node_command,
        power: if arguments.no_power { PowerPolicy::None } else { PowerPolicy::System },
        watchdog: arguments
            .watchdog
            .clone()
            .map(|device| WatchdogOptions { device, timeout: timing.watchdog }),
        lease: timing.lease,
        guard_budget: timing.guard_budget,
        confinement: if arguments.marked {
            ConfinementChoice::Marked
        } else {
            ConfinementChoice::BestPossible
        },
    };
    program::work(options, &tasuki)
}

// Former names.
#[doc(hidden)]
pub use self::runtime_dir as run_folder;
