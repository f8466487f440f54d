//! `tasuki guard` executes a minimal separate binary, because all of the guard is locked in memory.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tasuki_system::{confinement::MARK, layout::Layout};
use tasuki_tests::{
    hosts::{await_some, await_true, program},
    process::{Server, Trio, succeeded},
};

/// In bytes, for the unoptimised test build.
const AT_MOST: u64 = 8 << 20;
/// Libraries that only the node needs. A library that can panic leaves its path in the binary.
const OF_THE_NODE: [&str; 6] = ["/openraft-", "/sled-", "/tonic-", "/rustls-", "/zbus-", "/clap_builder-"];

/// A directory with only these of the built programs. They are large, so they are copied only if the build belongs to
/// another user, who alone may link to them.
fn install(names: &[&str]) -> tempfile::TempDir {
    let program = program().unwrap();
    let directory = tempfile::tempdir_in(program.parent().unwrap()).or_else(|_| tempfile::tempdir()).unwrap();
    for name in names {
        let (built, installed) = (program.with_file_name(name), directory.path().join(name));
        fs::hard_link(&built, &installed).or_else(|_| fs::copy(&built, &installed).map(drop)).unwrap();
    }
    directory
}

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

/// Configures the first server as a single one.
fn single<'a>(trio: &'a mut Trio, groups: &str) -> &'a mut Server {
    let port = trio.subnet.localhost_port().unwrap();
    let config = format!(
        "[cluster]\nname = \"shop\"\nport = {port}\nheartbeat_port = {}\ndetect = \"3s\"\n{groups}",
        port + 1
    );
    let file = trio.file("services.toml", &config).unwrap();
    let server = &mut trio.servers[0];
    succeeded(&server.tasuki(&["single", "init", &file, "--server", "kiki"]).unwrap()).unwrap();
    server
}

#[test]
fn programs_start_through_the_small_executable_only_if_the_guard_runs_that_file() {
    // Both paths lead to the trampoline's executable. Health ports need the first to be `tasuki`.
    let groups = [("own", "self"), ("other", "thread-self"), ("later", "thread-self")].map(|(name, process)| {
        format!(
            "[[group]]\nname = '{name}'\nstartup = 'manual'\n\
             [[group.resource]]\nname = '{name}-version'\ntype = 'exec'\nstart = '/proc/{process}/exe --version'\nstop = 'true'\n"
        )
    });
    let (mut trio, program) = (Trio::new().unwrap(), program().unwrap());
    let server = single(&mut trio, &groups.concat());
    let installed = install(&["tasuki", "tasuki-guard"]);
    let files = ["tasuki", "tasuki-guard"].map(|name| installed.path().join(name));
    server.start_by(&files[0]).unwrap();
    await_up(server);
    let tasuki = |args: &[&str]| succeeded(&server.tasuki(args)?);
    let executable_of = |group: &str| {
        await_true("the start", || Ok(tasuki(&["group", "start", group]).is_ok())).unwrap();
        let printed = || {
            let log = tasuki(&["resource", "log", &format!("{group}-version")])?;
            Ok(log.split_whitespace().find(|word| word.starts_with("tasuki")).map(str::to_owned))
        };
        await_some("its output", printed).unwrap()
    };

    // An upgrade replaces the file, and then restarts only the node.
    fs::remove_file(&files[1]).unwrap();
    assert_eq!(["own", "other"].map(executable_of), ["tasuki", "tasuki-guard"]);
    fs::copy(program.with_file_name("tasuki-guard"), &files[1]).unwrap();
    kill(server.node().unwrap(), Signal::SIGKILL).unwrap();
    assert_eq!(executable_of("later"), "tasuki");
}

#[test]
fn a_program_whose_name_the_kernel_cuts_within_a_character_is_started_and_adopted() {
    let mut trio = Trio::new().unwrap();
    let script =
        trio.file("在庫管理-サービス", "#!/bin/sh\necho started >> \"$0.log\"\nsleep 3600\nexit\n").unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let group = format!(
        "[[group]]\nname = 'app'\n[[group.resource]]\nname = 'stock'\ntype = 'exec'\nwait = false\nstart = ['{script}']\n"
    );
    let server = single(&mut trio, &group);
    server.start().unwrap();
    let await_log = |text| {
        await_true(text, || Ok(server.log().contains(text))).unwrap_or_else(|_| panic!("{}", server.log()));
    };
    await_log("app is online");
    kill(server.node().unwrap(), Signal::SIGKILL).unwrap();
    await_log("found running: stock");
    assert_eq!(fs::read_to_string(script + ".log").unwrap(), "started\n");
}

#[test]
fn a_guard_turns_into_its_own_program_and_does_without_where_that_is_missing() {
    let mut trio = Trio::new().unwrap();
    let server = single(&mut trio, "");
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
    let alone = install(&["tasuki"]);
    let copy = alone.path().join("tasuki");
    server.start_by(&copy).unwrap();
    let guard = await_up(server);
    assert_eq!(runs(guard), "tasuki");
    let log_line = await_some("a word of it", || {
        Ok(server.log().lines().find(|line| line.contains("there is no tasuki-guard")).map(str::to_owned))
    });
    println!("{}", log_line.unwrap());
}

#[test]
fn without_cgroups_a_dropped_server_leaves_only_the_programs_of_others() {
    let mut trio = Trio::new().unwrap();
    let [mut own, mut other] = [0, 1].map(|server| {
        let data = trio.servers[server].data();
        let mark = format!("{}/g/r", Layout::open(data, &data.join("run")).unwrap().instance());
        let child = Command::new("sleep").arg("600").env(MARK, mark).spawn().unwrap();
        let environment = format!("/proc/{}/environ", child.id());
        await_true("its mark", || Ok(has(Path::new(&environment), MARK))).unwrap();
        child
    });
    drop(trio.servers.remove(0));
    await_true("its end", || Ok(own.try_wait()?.is_some())).unwrap();
    assert_eq!(other.try_wait().unwrap(), None);
    drop(trio);
    other.wait().unwrap();
}
