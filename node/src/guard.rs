//! `tasuki-guard`, which `tasuki guard` executes. The whole binary is locked in memory, so it contains only
//! `tasuki-system`.

use std::process::ExitCode;

fn main() -> ExitCode {
    tasuki_system::guard::program::main()
}
