//! Compares the RPM with the Debian package. `deploy_ansible` installs, upgrades and removes it.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use tasuki_tests::hosts::program;

/// Runs a command that must succeed, and returns its output.
pub(crate) fn output_of(command: &mut Command) -> String {
    let done = command.output().unwrap();
    let stdout = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success(), "{command:?}: {stdout}{}", String::from_utf8_lossy(&done.stderr));
    stdout.trim().to_owned()
}

/// The first of these programs that is not installed.
pub(crate) fn missing<'a>(tools: &[&'a str]) -> Option<&'a str> {
    tools.iter().copied().find(|tool| Command::new(tool).arg("--version").output().is_err())
}

/// Packages the program under test, as `debian` or `rpm`.
pub(crate) fn package(format: &str, version: &str, to: &Path) -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(format).join("build.sh");
    let mut build = Command::new(script);
    build.arg("--program").arg(program().unwrap()).args(["--fast", "--version", version, "--to"]).arg(to);
    output_of(&mut build).into()
}

/// The mode and path of each entry in a listing like that of `ls -l`, except for directories.
fn files(listing: &str) -> BTreeSet<String> {
    let entries = listing.lines().filter(|line| !line.starts_with('d')).map(|line| {
        let mut words = line.split_whitespace();
        let mode = words.next().unwrap();
        let path = words.map(|word| word.trim_start_matches('.')).find(|word| word.starts_with('/'));
        format!("{mode} {}", path.unwrap())
    });
    entries.collect()
}

#[test]
fn the_rpm_has_the_files_of_the_debian_package() {
    if let Some(tool) = missing(&["rpmbuild", "dpkg-deb", "objdump"]) {
        println!("skipped, because there is no {tool}");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (deb, rpm) = thread::scope(|both| {
        let deb = both.spawn(|| package("debian", "1.2.0-rc1", dir.path()));
        let rpm = package("rpm", "1.2.0-rc1", dir.path());
        (deb.join().unwrap(), rpm)
    });
    let query = |what: &[&str]| {
        let mut command = Command::new("rpm");
        output_of(command.arg("--dbpath").arg(dir.path().join("db")).arg("-qp").args(what).arg(&rpm))
    };
    assert_eq!(query(&["--queryformat", "%{VERSION}"]), "1.2.0~rc1");

    let listing = query(&["-lv"]);
    let in_rpm = files(&listing);
    let in_deb = files(&output_of(Command::new("dpkg-deb").arg("--contents").arg(&deb)));
    assert_eq!(
        in_rpm.symmetric_difference(&in_deb).collect::<Vec<_>>(),
        [
            "-rw-r--r-- /usr/share/doc/tasuki/changelog.gz",
            "-rw-r--r-- /usr/share/doc/tasuki/copyright",
            "-rw-r--r-- /usr/share/licenses/tasuki/LICENSE",
            "-rw-r--r-- /usr/share/zsh/site-functions/_tasuki",
            "-rw-r--r-- /usr/share/zsh/vendor-completions/_tasuki",
        ]
    );
    for file in [
        "-rwxr-xr-x /usr/lib/tasuki/tasuki-guard",
        "-rwxr-xr-x /usr/lib/ocf/resource.d/tasuki/postgresql",
        "-rw-r--r-- /usr/lib/firewalld/services/tasuki.xml",
    ] {
        assert!(in_rpm.contains(file), "{file}");
    }
    // Owning a directory of the system would conflict with the package that has it in another mode.
    for directory in listing.lines().filter(|line| line.starts_with('d')) {
        assert!(directory.contains("/tasuki"), "{directory}");
    }
    let flags = query(&["--queryformat", "[%{FILEFLAGS:fflags} %{FILENAMES}\n]"]);
    assert!(flags.lines().any(|line| line == "cn /etc/default/tasuki"), "an upgrade would overwrite it");
    let requires = query(&["--requires"]);
    assert!(requires.contains("libc.so.6(GLIBC_") && !requires.contains("python"), "{requires}");
}
