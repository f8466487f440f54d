//! The shell completion scripts query the cluster for names and offer them.

use std::{
    env, fs,
    io::ErrorKind,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Stdio},
};

use tempfile::TempDir;

/// A directory with a shell's script and a mock binary, which prints two names and records its arguments in
/// `asked`.
fn dir(shell: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let script =
        Command::new(env!("CARGO_BIN_EXE_tasuki")).args(["completion", shell]).output().unwrap().stdout;
    fs::write(dir.path().join("script"), script).unwrap();
    let program = dir.path().join("tasuki");
    let asked = dir.path().join("asked");
    let text = format!("#!/bin/sh\nprintf '[%s]' \"$@\" >{}\necho database\necho data\n", asked.display());
    fs::write(&program, text).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    dir
}

/// A shell's output for this input; `None`, after reporting a skip, if the shell is not installed.
fn shell_output(shell: &str, dir: &Path, script: &str) -> Option<String> {
    let path = format!("{}:{}", dir.display(), env::var("PATH").unwrap_or_default());
    let done = Command::new(shell)
        .args(["-c", script])
        .current_dir(dir)
        .env("PATH", path)
        .env("HOME", dir)
        .stdin(Stdio::null())
        .output();
    match done {
        Ok(done) => {
            assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
            Some(String::from_utf8_lossy(&done.stdout).into_owned())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            println!("skipped, because {shell} is not here");
            None
        }
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn bash_offers_names() {
    let directory = dir("bash");
    let script = "source ./script; COMP_WORDS=(tasuki group move d); COMP_CWORD=3; \
                 _tasuki_with_names tasuki d move; echo \"${COMPREPLY[@]}\"";
    let Some(output) = shell_output("bash", directory.path(), script) else { return };
    assert_eq!(output, "database data\n");
    let asked = fs::read_to_string(directory.path().join("asked")).unwrap();
    assert_eq!(asked, "[__names][--][group][move][d]");
}

#[test]
fn fish_offers_names() {
    let directory = dir("fish");
    for (script, asks) in [
        ("tasuki group move d", "[__names][--][group][move][d]"),
        ("tasuki group move database --to d", "[__names][--][group][move][database][--to][d]"),
    ] {
        let script = format!("source ./script; complete -C '{script}'");
        let Some(output) = shell_output("fish", directory.path(), &script) else { return };
        // A description of the option may follow.
        assert!(output.lines().any(|line| line.split('\t').next() == Some("database")), "{output}");
        assert_eq!(fs::read_to_string(directory.path().join("asked")).unwrap(), asks);
    }
}

#[test]
fn zsh_can_read_its_script() {
    let directory = dir("zsh");
    let Some(output) = shell_output(
        "zsh",
        directory.path(),
        "compdef() { true; }; source ./script; functions _tasuki_names _tasuki",
    ) else {
        return;
    };
    assert!(output.contains("__names") && output.contains("_tasuki_typed="), "{output}");
    assert!(!fs::read_to_string(directory.path().join("script")).unwrap().contains(":_default'"));
}
