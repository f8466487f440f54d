//! `tasuki guard` executes a minimal separate binary, because all of the guard is locked in memory.

use std::{fs, path::Path, process::Command};

use nix::unistd::Pid;
use tasuki_tests::{
    hosts::{await_some, await_true, program},
    process::{Server, Trio, succeeded},
};

/// In bytes, for the unoptimised test build.
const AT_MOST: u64 = 8 << 20;
/// Libraries that only the node needs. A library that can panic leaves its path in the binary.
const OF_THE_NODE: [&str; 6] = ["/openraft-", "/sled-", "/tonic-", "/rustls-", "/zbus-", "/clap_builder-"];

/// The loaded size of a binary, from its ELF64 program headers.
fn loaded(program: &Path) -> u64 {
    const LOAD: u64 = 1;
    let file = fs::read(program).unwrap();
    let number = |at: usize, length: usize| {
        file[at..at + length].iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
    };
    let (first, size, count) = (number(0x20, 8), number(0x36, 2), number(0x38, 2));
    let headers = (0..count).map(|header| usize::try_from(first + header * size).unwrap());
    headers.filter(|at| number(*at, 4) == LOAD).map(|at| number(at + 0x28, 8)).sum()
}

fn has(program: &Path, text: &str) -> bool {
    Command::new("grep").args(["-qaF", text]).arg(program).status().unwrap().success()
}

#[test]
fn the_guards_program_is_small_and_has_nothing_of_the_node() {
    let (tasuki, guard) = (program().unwrap(), program().unwrap().with_file_name("tasuki-guard"));
    println!("{} KiB are loaded of {}", loaded(&guard) >> 10, guard.display());
    assert!(loaded(&guard) <= AT_MOST);
    for library in OF_THE_NODE {
        assert!(has(&tasuki, library), "{library} would be noticed");
        assert!(!has(&guard, library), "{library}");
    }
}

/// The file name of a process's executable.
fn runs(process: Pid) -> String {
    let file = fs::read_link(format!("/proc/{process}/exe")).unwrap();
    file.file_name().unwrap().to_string_lossy().into_owned()
}

fn await_up(server: &Server) -> Pid {
    await_true("the server", || Ok(server.tasuki(&["cluster", "status"])?.status.success())).unwrap();
    server.guard().unwrap()
}

#[test]
fn a_guard_turns_into_its_own_program_and_does_without_where_that_is_missing() {
    let mut trio = Trio::new().unwrap();
    let port = trio.subnet.localhost_port().unwrap();
    let config = format!(
        "[cluster]\nname = \"shop\"\nport = {port}\nheartbeat_port = {}\ndetect = \"3s\"\n",
        port + 1
    );
    let file = trio.file("services.toml", &config).unwrap();
    let server = &mut trio.servers[0];
    succeeded(&server.tasuki(&["single", "init", &file, "--server", "kiki"]).unwrap()).unwrap();
    server.start().unwrap();
    let guard = await_up(server);
    assert_eq!(runs(guard), "tasuki-guard", "{}", server.log());
    assert_eq!(runs(server.node().unwrap()), "tasuki");
    // The process list still shows the original command line.
    let cmdline = fs::read_to_string(format!("/proc/{guard}/cmdline")).unwrap();
    let typed =
        format!("{}\0--data\0{}\0guard\0--no-power\0", program().unwrap().display(), server.data().display());
    assert_eq!(cmdline, typed);
    assert_eq!(fs::read_to_string(format!("/proc/{guard}/comm")).unwrap(), "tasuki\n");
    server.stop().unwrap();

    // Only the main binary was copied.
    let program = program().unwrap();
    let alone = tempfile::tempdir_in(program.parent().unwrap()).unwrap();
    let copy = alone.path().join("tasuki");
    fs::hard_link(&program, &copy).unwrap();
    server.start_by(&copy).unwrap();
    let guard = await_up(server);
    assert_eq!(runs(guard), "tasuki");
    let log_line = await_some("a word of it", || {
        Ok(server.log().lines().find(|line| line.contains("there is no tasuki-guard")).map(str::to_owned))
    });
    println!("{}", log_line.unwrap());
}
