//! The upgrade from an earlier release, whose agent is in `ocf/` beside its binary. In 0.1.0 that is a Python program.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use nix::sys::signal::Signal;
use tasuki_tests::hosts::{ClusterOptions, await_some, programs, replicated::ReplicatedDatabase as _};

use super::{
    ALL,
    stage::{Stage, until},
};

fn install(files: &[PathBuf], directory: &Path) {
    assert!(Command::new("install").arg("-t").arg(directory).args(files).status().unwrap().success());
}

#[test]
fn the_earlier_agent_is_replaced_without_a_restart_of_postgresql() {
    let Some(older) = env::var_os("TASUKI_OLDER_PROGRAM").map(PathBuf::from) else {
        return println!("skipped, because TASUKI_OLDER_PROGRAM names no older build");
    };
    let binaries = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    install(&[older.clone(), older.with_file_name("tasuki-guard")], binaries.path());
    // A lease within which a new node starts even on a loaded host.
    let options = ClusterOptions::with_detect(Duration::from_secs(6)).unwrap();
    let Some(stage) = Stage::form_with(ClusterOptions { program: binaries.path().join("tasuki"), ..options })
    else {
        return;
    };
    let agents = older.with_file_name("ocf");
    for server in ALL {
        let mounted = stage.lab().run(server, &["mount", "--bind", agents.to_str().unwrap(), "/usr/lib/ocf"]);
        assert!(mounted.unwrap().status.success(), "{} is missing", agents.display());
    }
    stage.database.configure_as_ocf().unwrap();
    let first = await_some("synchronous standbys", || stage.database.settled_primary()).unwrap();
    stage.sql(first, "CREATE TABLE public.t (n int)");
    stage.write();

    install(&programs().unwrap(), binaries.path());
    let upgrade = |server: usize| {
        let started = || ALL.map(|server| stage.sql(server, "SELECT pg_postmaster_start_time()"));
        let before = started();
        stage.database.cluster().node(server).unwrap().signal(Signal::SIGKILL).unwrap();
        until("the new supervisor", || {
            // The link of a process whose executable was replaced ends in "(deleted)".
            let supervisors = stage.lab().processes(server, &["__postgresql", "supervise"]).unwrap();
            supervisors.iter().any(|supervisor| {
                fs::read_link(format!("/proc/{}/exe", supervisor.pid))
                    .is_ok_and(|exe| exe.ends_with("tasuki"))
            })
        });
        stage.database.cluster().await_whole().unwrap();
        stage.write();
        assert_eq!(started(), before);
    };
    let switch_over = |from: usize, to: usize| {
        until("a switchover", || stage.database.switch_over(from, to).unwrap());
        until("its standbys", || stage.database.settled_primary().unwrap() == Some(to));
        stage.check_rows_on(to);
        stage.write();
    };
    let [second, third] = Stage::others(first);
    upgrade(second);
    switch_over(first, second);
    switch_over(second, third);
    upgrade(third);
    upgrade(first);
    stage.database.cluster().await_newest_level().unwrap();
    stage.check_rows();
}
