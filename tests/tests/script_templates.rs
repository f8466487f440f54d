//! Every branch of the shipped script templates prints its message and returns its exit code.

use std::{path::PathBuf, process::Command};

fn run(script: &str, event: &str, disk: &str, server: &str) -> (Vec<String>, i32) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy/scripts/generic").join(script);
    let output = Command::new(&path)
        .env_clear()
        .env("PATH", "/usr/bin:/bin")
        .envs([("CLP_EVENT", event), ("CLP_DISK", disk), ("CLP_SERVER", server)])
        .output()
        .unwrap();
    let lines = String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect();
    (lines, output.status.code().unwrap())
}

#[test]
fn every_branch_of_the_generic_pair_prints_the_expected_messages() {
    let cases: [(&str, &str, &str, &[&str], i32); 7] = [
        ("START", "SUCCESS", "HOME", &["NORMAL1", "NORMAL2", "EXIT"], 0),
        ("START", "SUCCESS", "OTHER", &["NORMAL1", "ON_OTHER1", "EXIT"], 0),
        ("START", "FAILURE", "HOME", &["ERROR_DISK from START"], 1),
        ("FAILOVER", "SUCCESS", "HOME", &["FAILOVER1", "FAILOVER2", "EXIT"], 0),
        ("FAILOVER", "SUCCESS", "OTHER", &["FAILOVER1", "ON_OTHER2", "EXIT"], 0),
        ("FAILOVER", "FAILURE", "OTHER", &["ERROR_DISK from FAILOVER"], 1),
        ("", "SUCCESS", "HOME", &["NO_CLP"], 1),
    ];
    for script in ["start.sh", "stop.sh"] {
        for (event, disk, server, lines, code) in cases {
            let expected = (lines.iter().map(|s| (*s).to_owned()).collect::<Vec<_>>(), code);
            assert_eq!(run(script, event, disk, server), expected, "{script} {event} {disk} {server}");
        }
    }
}

#[test]
fn shipped_scripts_are_executable_and_valid_shell() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy/scripts");
    let mut scripts = 0;
    for dir in std::fs::read_dir(root).unwrap() {
        for script in std::fs::read_dir(dir.unwrap().path()).unwrap() {
            let path = script.unwrap().path();
            let checked = Command::new("sh").arg("-n").arg(&path).status().unwrap();
            assert!(checked.success(), "{}", path.display());
            use std::os::unix::fs::PermissionsExt as _;
            let mode = path.metadata().unwrap().permissions().mode();
            assert_ne!(mode & 0o111, 0, "{}", path.display());
            scripts += 1;
        }
    }
    assert!(scripts >= 5);
}

#[test]
fn postgresql_is_stopped_without_a_checkpoint_only_after_an_io_error() {
    use std::os::unix::fs::PermissionsExt as _;
    let script = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy/scripts/postgres/stop.sh");
    // The second is a file system without direct I/O.
    let cases =
        [("1+0 records in", "fast"), ("Invalid argument", "fast"), ("Input/output error", "immediate")];
    for (dd_says, mode) in cases {
        let bin = tempfile::tempdir().unwrap();
        for (name, line) in
            [("dd", format!("echo 'dd: {dd_says}' >&2")), ("pg_ctl", "echo \"$@\"".to_owned())]
        {
            let path = bin.path().join(name);
            std::fs::write(&path, format!("#!/bin/sh\n{line}\n")).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        let output = Command::new(&script)
            .envs([("CLP_EVENT", "START"), ("CLP_DISK", "SUCCESS"), ("CLP_SERVER", "HOME")])
            .envs([("TASUKI_SERVER", "kiki"), ("PGDATA", "/data")])
            .env("PGBIN", bin.path())
            .env("PATH", format!("{}:/usr/bin:/bin", bin.path().display()))
            .output()
            .unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(printed.contains(&format!("-D /data -m {mode} ")), "{dd_says}: {printed}");
    }
}
