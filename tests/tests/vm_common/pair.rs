//! Locates the program that writes to volumes in virtual machines and checks them afterwards.

use std::{path::PathBuf, process::Command, sync::OnceLock};

/// The program that `TASUKI_PAIR` names, or else one built next to the tests.
pub fn program() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    if let Some(given) = std::env::var_os("TASUKI_PAIR") {
        return given.into();
    }
    BUILT.get_or_init(build).clone()
}

fn build() -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    // Build the whole workspace: a single package would rebuild its dependencies with fewer features.
    cargo.args(["build", "--quiet", "--offline", "--workspace", "--example", "pair"]);
    // target/debug/deps/NAME-HASH
    let exe = std::env::current_exe().unwrap();
    cargo.arg("--target-dir").arg(exe.ancestors().nth(3).unwrap());
    assert!(cargo.status().unwrap().success(), "the program of this test can be built");
    exe.ancestors().nth(3).unwrap().join("debug/examples/pair")
}
