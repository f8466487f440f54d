//! Programs as health checks.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    time::{Duration, Instant},
};

use tasuki_system::exec::{CheckOutput, CheckProgram, ExecError, read_all, run_check};
use tokio::sync::oneshot;

use crate::{
    Test,
    support::{LONG, ServerDirs, block_on, eventually, self_with_fixed_priority},
};

pub const TESTS: &[Test] = &[
    ("a_check_has_an_exit_code_and_a_first_line", probe_output),
    ("a_check_that_takes_too_long_is_killed_with_what_it_started", probe_timeout),
    ("an_abandoned_probe_ends", probe_abandoned),
    ("a_check_has_its_user_directory_and_nice_value", probe_settings),
    ("an_unprivileged_node_under_nice_runs_checks", check_under_nice),
];

/// A health check that runs this script.
fn check_of<'a>(
    command: &'a [String],
    environment: &'a BTreeMap<String, String>,
    limit: Duration,
) -> CheckProgram<'a> {
    CheckProgram { command, user: None, directory: None, nice: 0, limit, environment }
}

fn command(script: &Path) -> Vec<String> {
    vec![script.display().to_string()]
}

/// A long `sleep`, whose fraction of a second tells it from those of other programs on this host.
fn sleep(seconds: u32) -> String {
    format!("sleep {seconds}.{}", std::process::id())
}

/// Whether a process has this command line.
fn runs(command: &str) -> bool {
    let wanted = format!("{command} ").replace(' ', "\0");
    let lines =
        fs::read_dir("/proc").unwrap().filter_map(|entry| fs::read(entry.ok()?.path().join("cmdline")).ok());
    lines.into_iter().any(|line| line == wanted.as_bytes())
}

fn probe_output() {
    let dirs = ServerDirs::new(false);
    let environment = [("CLP_EVENT".to_owned(), "START".to_owned())].into();
    // A background child keeps the output open, but the check ends when the program exits.
    let text = format!("echo; echo \"  half of $CLP_EVENT\"; echo more; {} & exit 4", sleep(7654));
    let script = command(&dirs.script("check.sh", &text));
    let began = Instant::now();
    let seen = block_on(run_check(check_of(&script, &environment, LONG), dirs.path(), ())).unwrap();
    assert_eq!(seen, CheckOutput { code: 4, first_line: "half of START".into() });
    assert!(began.elapsed() < LONG / 2);
    eventually("what it left is gone", || (!runs(&sleep(7654))).then_some(()));

    let secret = [("OCF_RESKEY_passwd".to_owned(), "hunter2".to_owned())].into();
    let script = command(&dirs.script("agent.sh", "echo a; echo not $OCF_RESKEY_passwd"));
    let (_, all) = block_on(read_all(check_of(&script, &secret, LONG), dirs.path(), 100)).unwrap();
    assert_eq!(all, "a\nnot ***\n");

    // More than a pipe holds.
    let script =
        command(&dirs.script("much.sh", "i=0; while [ $i -lt 20000 ]; do echo line $i; i=$((i+1)); done"));
    let seen = block_on(run_check(check_of(&script, &environment, LONG), dirs.path(), ())).unwrap();
    assert_eq!(seen, CheckOutput { code: 0, first_line: "line 0".into() });

    let script = command(&dirs.script("dies.sh", "echo alas; kill -9 $$"));
    let error =
        block_on(run_check(check_of(&script, &environment, LONG), dirs.path(), ())).unwrap_err().to_string();
    assert!(error.contains("killed by SIGKILL; it printed: alas"), "{error}");
    let nothing = vec!["/nowhere/check.sh".to_owned()];
    let error = block_on(run_check(check_of(&nothing, &environment, LONG), dirs.path(), ())).unwrap_err();
    assert!(matches!(error, ExecError::Missing { .. }), "{error}");
}

fn probe_timeout() {
    let dirs = ServerDirs::new(false);
    let script = command(&dirs.script("check.sh", &format!("echo asking; {0} & {0}", sleep(876))));
    let environment = BTreeMap::new();
    let limit = Duration::from_millis(500);
    let error =
        block_on(run_check(check_of(&script, &environment, limit), dirs.path(), ())).unwrap_err().to_string();
    assert_eq!(error, format!("TSK-1304: {} (it printed: asking) ran longer than 500ms", script[0]));
    eventually("all of it is killed", || (!runs(&sleep(876))).then_some(()));
}

fn probe_abandoned() {
    let dirs = ServerDirs::new(false);
    let begun = dirs.path().join("begun");
    let script = command(&dirs.script("check.sh", &format!("touch {}; {}", begun.display(), sleep(5432))));
    let (end, ended) = oneshot::channel::<()>();
    block_on(async move {
        let task = tokio::spawn(async move {
            let environment = BTreeMap::new();
            run_check(check_of(&script, &environment, LONG), Path::new("/"), end).await.map(drop)
        });
        while !begun.exists() || !runs(&sleep(5432)) {
            tokio::task::yield_now().await;
        }
        task.abort();
        let _ = task.await;
        assert!(ended.await.is_err(), "what was handed over is dropped when it has ended");
    });
    eventually("it is killed", || (!runs(&sleep(5432))).then_some(()));
}

fn probe_settings() {
    if !nix::unistd::geteuid().is_root() {
        println!("skipped, because only root can become another user");
        return;
    }
    let dirs = ServerDirs::new(false);
    let script = command(&dirs.script("who.sh", "echo $(id -un) $(pwd) $(nice)"));
    let environment = BTreeMap::new();
    let directory = Some(Path::new("/usr"));
    let probe =
        CheckProgram { user: Some("nobody"), directory, nice: 7, ..check_of(&script, &environment, LONG) };
    let seen = block_on(run_check(probe, dirs.path(), ())).unwrap();
    assert_eq!(seen.first_line, "nobody /usr 7");
}

fn check_under_nice() {
    let run = self_with_fixed_priority(5).arg("a_check_has_an_exit_code_and_a_first_line").output().unwrap();
    assert!(String::from_utf8_lossy(&run.stdout).contains("1 passed; 0 failed"), "{run:?}");
}
