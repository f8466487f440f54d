//! Installs, upgrades, removes and purges the Debian package in a clean container without a network. The
//! steps are in `deploy/debian/test.sh`.

use std::{
    path::{Path, PathBuf},
    process::{Command, Output},
    thread,
};

use crate::deploy_rpm::package;

const BASE: &str = "debian:bookworm-slim";
const IMAGE: &str = "tasuki-debian-test";

fn here() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/debian")
}

fn output_text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

fn docker(args: &[&str]) -> Option<Output> {
    Command::new("docker").args(args).output().ok()
}

/// Why no clean Debian is available, if none is.
fn impossible() -> Option<String> {
    for tool in ["dpkg-deb", "objdump", "strip"] {
        if Command::new(tool).arg("--version").output().is_err() {
            return Some(format!("there is no {tool}"));
        }
    }
    match docker(&["version"]) {
        Some(answer) if answer.status.success() => {}
        _ => return Some("docker does not run here".to_owned()),
    }
    if docker(&["image", "inspect", IMAGE]).is_some_and(|answer| answer.status.success()) {
        return None;
    }
    // The first test to run pulls the image, or builds it with debootstrap.
    let base = Command::new(here().join("../base-image.sh")).args(["--unless-there", BASE]).output().ok()?;
    if !base.status.success() {
        let why = output_text(&base);
        return Some(format!("there is no image {BASE}: {}", why.trim().lines().last().unwrap_or_default()));
    }
    let file = here().join("Containerfile.test");
    let built = Command::new("docker")
        .args(["build", "--network", "host", "--tag", IMAGE, "--file"])
        .args([&file, &here()])
        .output()
        .ok()?;
    (!built.status.success()).then(|| format!("no image could be made: {}", output_text(&built)))
}

#[test]
fn the_package_starts_nothing_unasked_and_a_purge_leaves_data() {
    if let Some(why) = impossible() {
        println!("skipped, because {why}");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (older, newer) = thread::scope(|both| {
        let older = both.spawn(|| package("debian", "0.0.9", dir.path()));
        let newer = package("debian", "0.0.10", dir.path());
        (older.join().unwrap(), newer)
    });
    let name = |package: &Path| format!("/packages/{}", package.file_name().unwrap().to_str().unwrap());
    let tried = Command::new("docker")
        .args(["run", "--rm", "--network", "none", "--volume"])
        .arg(format!("{}:/packages:ro", dir.path().display()))
        .arg("--volume")
        .arg(format!("{}:/test.sh:ro", here().join("test.sh").display()))
        .args([IMAGE, "bash", "/test.sh", &name(&older), &name(&newer)])
        .output()
        .unwrap();
    println!("{}", output_text(&tried));
    assert!(tried.status.success(), "{tried:?}");
}
