//! A deterministic simulator: the real actors, core and openraft over a simulated network, clock, disk and
//! resources. A run depends only on its seed, and executes in one thread as fast as the CPU allows.
//!
//! | module | purpose |
//! |---|---|
//! | [`run`] | one run: forms a cluster, injects faults, repairs them, checks recovery |
//! | `configuration` | the cluster of a run, with the product's defaults |
//! | [`driver`] | the order in which machines take their steps |
//! | [`world`] | everything outside the nodes |
//! | [`machine`], [`guard`], [`host`] | a machine, its guard (with the real decider), its node process |
//! | [`cleanup`] | how the guard stops resources, including those that refuse to stop |
//! | [`watchdog`] | guard crashes, and the watchdog that resets the machine |
//! | [`network`], [`out_of_band`], [`disk`], [`votes`] | networks, out-of-band heartbeats, disks, tie-breaks and fencing |
//! | [`faults`], [`members`] | random faults and operator actions |
//! | `operations`, `drill` | maintenance, restarts, renames and drills |
//! | [`scripts`], [`profile`] | combinations of faults that each target a safety rule |
//! | [`client`] | registry clients |
//! | [`mutations`] | mutation tests of the safety rules |
//! | [`fact`], [`trace`] | events for the invariants, and the readable trace |
//! | [`invariants`] | properties checked after every step |
//! | [`independence`] | a property of two runs: unrelated groups do not affect each other |
//! | [`fake`] | a separate in-process cluster on one runtime, for scripted tests |
//!
//! Each node has its own runtime with paused time. The driver advances it in steps of a millisecond, scaled
//! by the machine's clock rate, so a machine can be frozen at any point, or killed by dropping its runtime.
//! The `simulate` program also derives the libraries' randomness (`getrandom`) from the seed, and runs each
//! seed in its own process because libraries keep counters in statics.

pub mod cleanup;
pub mod client;
mod configuration;
pub mod disk;
mod drill;
pub mod driver;
pub mod fact;
pub mod fake;
pub mod faults;
pub mod guard;
pub mod host;
pub mod independence;
pub mod invariants;
pub mod isolation;
pub mod machine;
pub mod members;
pub mod mutations;
pub mod network;
mod operations;
pub mod out_of_band;
pub mod profile;
pub mod rng;
pub mod run;
pub mod scripts;
pub mod trace;
pub mod votes;
pub mod watchdog;
pub mod world;

use std::{fs, path::PathBuf, time::SystemTime};

/// The path of `simulate`, for tests. It is an example so that installing Tasuki yields a single program.
///
/// # Panics
/// If it is not built, or is older than one of its sources.
#[must_use]
pub fn program() -> PathBuf {
    const BUILD: &str = "run `cargo build -p tasuki-sim --examples` first";
    // How far below target/debug a test lies is up to Cargo.
    let exe = std::env::current_exe().unwrap_or_default();
    let program = exe.ancestors().map(|dir| dir.join("examples/simulate")).find(|file| file.is_file());
    let program = program.unwrap_or_else(|| panic!("simulate is not built; {BUILD}"));
    let changed =
        |path: &str| fs::metadata(path).and_then(|file| file.modified()).unwrap_or(SystemTime::now());
    let built = fs::metadata(&program).and_then(|file| file.modified());
    let built = built.unwrap_or_else(|error| panic!("{}: {error}; {BUILD}", program.display()));
    // Cargo's dep-info file lists all its sources: `program: source source …`.
    let sources = fs::read_to_string(program.with_extension("d")).unwrap_or_default();
    // Cargo tracks manifests by content, not by modification time.
    let mut code = sources.split_whitespace().skip(1).filter(|source| source.ends_with(".rs"));
    let newer = code.find(|source| changed(source) > built);
    assert!(newer.is_none(), "{} is newer than {}; {BUILD}", newer.unwrap_or_default(), program.display());
    program
}

// Former names.
#[doc(hidden)]
pub use self::{fake as twin, mutations as bites, out_of_band as aside, rng as dice};
