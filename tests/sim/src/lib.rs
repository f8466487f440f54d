//! The simulator: the real actors, core and openraft over a simulated network, clock, disk and
//! resources. Everything follows from one seed, in one thread, as fast as the CPU allows.
//!
//! | module | what |
//! |---|---|
//! | [`run`] | one run: forms a cluster, lets faults happen, mends everything, looks |
//! | [`driver`] | the order in which machines take their steps |
//! | [`world`] | everything outside of the nodes |
//! | [`machine`], [`guard`], [`host`] | a machine, its guard (the real one's decider), its node process |
//! | [`cleanup`] | how the guard stops resources, and those that refuse to stop |
//! | [`watchdog`] | guards that crash, and the watchdog that resets their machine |
//! | [`network`], [`aside`], [`disk`], [`votes`] | what nodes reach outside |
//! | [`faults`], [`members`] | what goes wrong, and what operators do, from the seed |
//! | [`scripts`], [`profile`] | what goes wrong together, so that one rule matters |
//! | [`client`] | who uses the registry meanwhile |
//! | [`bites`] | which rules are taken out, and where that is noticed |
//! | [`fact`], [`trace`] | what happened: for the invariants, and for people |
//! | [`invariants`] | what must hold after every step |
//! | [`twin`] | another cluster in one process, in one runtime: for tests that say what happens |
//!
//! Each node has a runtime of its own whose time is paused and moved on by the driver in steps of a
//! millisecond, scaled by its machine's clock rate: so a machine can be frozen in the middle of
//! whatever it does, and killed by dropping its runtime. What the random numbers of libraries are
//! made of (`getrandom`) follows from the seed too; the program `simulate` sees to that, and runs
//! each seed in a process of its own, because libraries count in statics.

pub mod aside;
pub mod bites;
pub mod cleanup;
pub mod client;
pub mod dice;
pub mod disk;
pub mod driver;
pub mod fact;
pub mod faults;
pub mod guard;
pub mod host;
pub mod invariants;
pub mod machine;
pub mod members;
pub mod network;
pub mod profile;
pub mod run;
pub mod scripts;
pub mod trace;
pub mod twin;
pub mod votes;
pub mod watchdog;
pub mod world;

use std::{fs, path::PathBuf, time::SystemTime};

/// The program `simulate`, for tests: an example of this package, so that who installs Tasuki gets one program.
///
/// # Panics
/// When it is not built, or something that it is made of is newer.
#[must_use]
pub fn program() -> PathBuf {
    const BUILD: &str = "run `cargo build -p tasuki-sim --examples` first";
    // target/debug/deps/NAME-HASH
    let exe = std::env::current_exe().unwrap_or_default();
    let program = exe.ancestors().nth(2).map(|folder| folder.join("examples/simulate")).unwrap_or_default();
    let changed =
        |path: &str| fs::metadata(path).and_then(|file| file.modified()).unwrap_or(SystemTime::now());
    let built = fs::metadata(&program).and_then(|file| file.modified());
    let built = built.unwrap_or_else(|error| panic!("{}: {error}; {BUILD}", program.display()));
    // Beside it cargo leaves a line with all its sources: `program: source source …`.
    let sources = fs::read_to_string(program.with_extension("d")).unwrap_or_default();
    // Manifests count by what is in them, not by their age.
    let mut code = sources.split_whitespace().skip(1).filter(|source| source.ends_with(".rs"));
    let newer = code.find(|source| changed(source) > built);
    assert!(newer.is_none(), "{} is newer than {}; {BUILD}", newer.unwrap_or_default(), program.display());
    program
}
