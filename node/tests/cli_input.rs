//! The durations, dates and files that an operator gives to a command.

use std::{fs, path::Path, time::Duration};

use tasuki_app::{Node as _, input};
use tasuki_render::spans::{Since, since, span};

use crate::support::{
    self, FakeNode, Registry, app,
    program::{served, willing},
};

#[test]
fn a_duration_is_one_number_with_one_unit() {
    for (text, ms) in [
        ("1.5h", 5_400_000),
        ("0.001h", 3600),
        ("1.1s", 1100),
        ("007ms", 7),
        ("5min", 300_000),
        ("5 m", 300_000),
        ("2w", 1_209_600_000),
        ("3650d", 315_360_000_000),
    ] {
        assert_eq!(span(text), Ok(Duration::from_millis(ms)), "{text}");
    }
    // An older member could not read these in a stored configuration.
    for text in
        ["1M", "1y", "1Ms", "5min", "1h30m", "1e3s", "1e", ".5s", "1.s", "+1s", "1 2s", "inf", "1.0000001ms"]
    {
        assert_eq!(tasuki_config::duration_of(text), None, "{text}");
    }
}

#[test]
fn a_date_must_exist() {
    for text in [
        "2026-25-01",
        "2026-02-30",
        "2027-02-29",
        "26-11-22",
        "2026-11-22 24:01",
        "2026-11-22 23:61",
        "0000-00-00 00:00:00 +09:00",
    ] {
        assert!(since(text).is_err(), "{text}");
    }
    for (text, utc) in [
        ("2028-02-29", "2028-02-29"),
        ("1900-01-01", "1970-01-01"),
        ("2026-11-22 23:24:00", "2026-11-22T23:24:00"),
        ("2026-11-30 24:00", "2026-12-01T00:00"),
        ("2026-11-22T23:00:01.004Z", "2026-11-22T23:00:01.004Z"),
        ("2027-01-01 05:30:01 +09:00", "2026-12-31T20:30:01"),
    ] {
        assert_eq!(since(text), Ok(Since::At(utc.to_owned())));
    }
}

/// Runs a shell line in the data directory, with a memory limit. Returns whether it succeeded, and its stderr.
async fn shell(data: &Path, line: &str) -> (bool, String) {
    let script = format!("ulimit -v 3000000; tasuki() {{ \"$0\" \"$@\"; }}; {line}");
    let mut command = tokio::process::Command::new("sh");
    command.args(["-c", &script, env!("CARGO_BIN_EXE_tasuki")]).env("TASUKI_DATA", data).current_dir(data);
    let output = command.output().await.unwrap();
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_file_is_refused_and_a_pipe_is_read() {
    let (data, _stop) = served(app(FakeNode::new(Registry::running(), true), willing())).await;
    for command in [
        "config check",
        "config push",
        "resource add cron --type exec --file",
        "compat run crsctl -- add resource cron -type exec -file",
        "plan --state",
        "registry restore",
    ] {
        let (ok, error) = shell(data.path(), &format!("tasuki {command} /dev/zero")).await;
        assert!(!ok && error.contains("more than") && error.contains(" MiB"), "{command}: {error}");
    }
    fs::write(data.path().join("own.toml"), tasuki_config::to_toml(&support::config())).unwrap();
    for line in [
        "cat own.toml | tasuki config check /dev/stdin",
        "echo 'start = \"/bin/true\"' | tasuki resource add cron --type exec --file /dev/stdin",
    ] {
        let (ok, error) = shell(data.path(), line).await;
        assert!(ok, "{line}: {error}");
    }
    let full = data.path().join("full");
    fs::write(&full, vec![0; 1 << 20]).unwrap();
    assert_eq!(input::read(&full, 1).unwrap().len(), 1 << 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn carriage_returns_end_a_line_or_are_named() {
    let node = FakeNode::new(Registry::running(), true);
    let (data, _stop) = served(app(node.clone(), willing())).await;
    fs::write(data.path().join("keys"), "# Ours.\rSTART=/bin/true\r\nLOAD=3\r").unwrap();
    let (ok, error) =
        shell(data.path(), "tasuki compat run crsctl -- add resource cron -type exec -file keys").await;
    assert!(ok, "{error}");
    assert_eq!(node.watch().borrow().config().unwrap().resources[&"cron".into()].load, 3);
    for (text, command) in [
        ("# Ours.\r[cluster]\r", "config check"),
        ("# Ours.\r[[pool]]\rmin = 1\r", "pool add front --file"),
        ("tasuki-registry-backup 00\r\n{}\r\n{}\r\n", "registry restore"),
    ] {
        fs::write(data.path().join("file"), text).unwrap();
        let (ok, error) = shell(data.path(), &format!("tasuki {command} file")).await;
        assert!(
            !ok && ["carriage return", "with CR"].iter().any(|name| error.contains(name)),
            "{command}: {error}"
        );
    }
}
