//! Locates the program that writes to volumes in virtual machines and checks them afterwards.

use std::path::PathBuf;

/// The program that `TASUKI_PAIR` names, or else the one that was built with the tests.
pub fn program() -> PathBuf {
    std::env::var_os("TASUKI_PAIR").map_or_else(|| tasuki_tests::process::example("pair"), PathBuf::from)
}
