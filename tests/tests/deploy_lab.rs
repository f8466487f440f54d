//! The sample configurations pass `tasuki config check`, and the tour of the compose lab succeeds.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use tasuki_tests::hosts::program;

fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy")
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn output_text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Checks a file with its scripts next to it, as the manual describes.
fn check(config: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let config_path = dir.path().join("cluster.toml");
    fs::copy(config, &config_path).unwrap();
    for pair in fs::read_dir(deploy().join("scripts")).unwrap() {
        let pair = pair.unwrap();
        copy_dir(&pair.path(), &dir.path().join("scripts").join(pair.file_name()));
    }
    // Install the binary in a directory of its own, for the search path.
    let program = program().unwrap();
    let installed = dir.path().join("bin");
    fs::create_dir(&installed).unwrap();
    std::os::unix::fs::symlink(program.canonicalize().unwrap(), installed.join("tasuki")).unwrap();
    let path = format!("{}:/usr/bin:/bin", installed.display());
    let checked =
        Command::new(program).args(["config", "check"]).arg(&config_path).env("PATH", path).output().unwrap();
    assert!(checked.status.success(), "{}: {}", config.display(), output_text(&checked));
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// The tutorial's sample as the lab runs it.
fn in_the_lab() -> String {
    let made = Command::new("sed")
        .arg("-f")
        .arg(deploy().join("lab/example.sed"))
        .arg(deploy().join("samples/postgres-mirror.toml"))
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", output_text(&made));
    String::from_utf8(made.stdout).unwrap()
}

#[test]
fn the_sample_and_the_lab_pass_the_check() {
    check(&deploy().join("samples/postgres-mirror.toml"));
    let dir = tempfile::tempdir().unwrap();
    let lab = dir.path().join("lab.toml");
    fs::write(&lab, in_the_lab()).unwrap();
    check(&lab);
}

#[test]
fn the_lab_runs_the_sample_with_other_addresses_and_paths_and_nothing_else() {
    let sample = text(&deploy().join("samples/postgres-mirror.toml"));
    let lab = in_the_lab();
    let only_in = |text: &str, other: &str| -> Vec<String> {
        text.lines().filter(|line| !other.lines().any(|there| there == *line)).map(str::to_owned).collect()
    };
    let all = |lines: &[String], parts: &[&str]| {
        let stray: Vec<_> =
            lines.iter().filter(|line| !parts.iter().any(|part| line.contains(part))).collect();
        assert!(stray.is_empty(), "different for another reason: {stray:#?}");
    };
    // Addresses, the areas of the disk, the serial port, which containers do not have, and metrics.
    let (here, there) = (only_in(&sample, &lab), only_in(&lab, &sample));
    all(&here, &["10.1.0.", "192.168.0.", "\"/dev/sdb", "\"com\"", "\"/dev/ttyS0\""]);
    all(&there, &["172.30.85.", "172.30.86.", "/mirror/db.", "size = ", "[metrics]"]);
    assert_eq!((here.len(), there.len()), (11, 11), "{here:#?} {there:#?}");
    for address in ["10.1.0.", "192.168.0.", "/dev/sdb", "/dev/ttyS"] {
        assert!(!lab.contains(address), "{address} is left in the lab:\n{lab}");
    }
}

#[test]
fn the_tutorial_quotes_the_sample() {
    let document = text(&deploy().join("../docs/tutorials/postgres-mirror.md"));
    let (_, documented) = document.split_once("```toml\n").unwrap();
    let (documented, _) = documented.split_once("```").unwrap();
    let sample = text(&deploy().join("samples/postgres-mirror.toml"));
    // Skip the header that says where the file belongs.
    let (_, sample) = sample.split_once("\n\n").unwrap();
    assert_eq!(documented, sample);
}

/// Runs the tour with an incomplete `docker`; returns its success and output.
fn tour_without(what: &str) -> (bool, String) {
    let dir = tempfile::tempdir().unwrap();
    let docker = dir.path().join("docker");
    let body = format!(
        "#!/bin/sh\nlacks={what}\ncase $1 in\ninfo) [ $lacks != engine ] ;;\ncompose) [ $lacks != compose ] ;;\n\
         ps) [ $lacks != nothing ] || echo 0123abcd ;;\nimage | pull) [ $lacks != image ] ;;\n\
         run) echo 'no such device' >&2; [ $lacks != devices ] ;;\n*) exit 3 ;;\nesac\n"
    );
    fs::write(&docker, body).unwrap();
    fs::set_permissions(&docker, fs::Permissions::from_mode(0o755)).unwrap();
    // Only the tools that the tour calls, and none that could build an image or start a container.
    for tool in ["bash", "dirname", "id", "cat"] {
        let from = ["/usr/bin", "/bin"].map(|dir| Path::new(dir).join(tool));
        std::os::unix::fs::symlink(from.iter().find(|file| file.exists()).unwrap(), dir.path().join(tool))
            .unwrap();
    }
    // Run the shell directly, because `env` is not among them.
    let toured = Command::new(dir.path().join("bash"))
        .arg(deploy().join("tour.sh"))
        .env("PATH", dir.path())
        .output()
        .unwrap();
    (toured.status.success(), output_text(&toured))
}

#[test]
fn the_tour_reports_why_it_is_skipped_and_fails_if_a_lab_is_in_its_way() {
    for (lacking, why) in [
        ("engine", "skipped, because no Docker engine answers"),
        ("compose", "skipped, because neither 'docker compose' nor docker-compose is installed"),
        ("image", "skipped, because there is no image debian:bookworm-slim: debootstrap is missing"),
        ("devices", "skipped, because containers get no /dev/fuse and loop devices here: no such device"),
    ] {
        let (well, output) = tour_without(lacking);
        assert!(well && output.contains(why), "without {lacking}: {output}");
    }
    let (well, output) = tour_without("nothing");
    assert!(
        !well && output.contains("the lab is there already; 'deploy/lab.sh down' takes it away"),
        "{output}"
    );
}

/// Reports a skip if no Docker engine answers, or containers get no FUSE and loop devices.
#[test]
fn the_tour_of_the_lab_finds_what_it_promises() {
    if Command::new("docker").arg("--version").output().is_err() {
        println!("skipped, because docker is not installed");
        return;
    }
    let toured = Command::new("bash")
        .arg(deploy().join("tour.sh"))
        .env("TASUKI_BINARY", program().unwrap())
        // Use a port that no other test uses.
        .env("LAB_PORT", "29901")
        // The tour tests behaviour, not speed, and the host may be busy.
        .env("DETECT", std::env::var("DETECT").unwrap_or_else(|_| "8s".to_owned()))
        .status()
        .unwrap();
    assert!(toured.success());
}
