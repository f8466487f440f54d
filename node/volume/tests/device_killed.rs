//! A process that is killed while it waits for a device that it serves itself still exits (R34).

use std::{
    env, fs,
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use tasuki_volume::device::isolated;
use tempfile::TempDir;

use crate::served::{FOLDER, Running, attach, child, clean, folder, mount_apart, until};

#[test]
fn r34_killed_while_it_attaches() {
    if let Some(dir) = child() {
        attach(&dir, &Arc::new(AtomicBool::new(false)));
        panic!("a device whose file cannot be written out was attached");
    }
    let Some(dir) = folder() else { return };
    killed(&dir, "r34_killed_while_it_attaches");
}

#[test]
fn r34_killed_while_it_mounts() {
    if let Some(dir) = child() {
        let answering = Arc::new(AtomicBool::new(true));
        let device = attach(&dir, &answering);
        answering.store(false, SeqCst);
        let at = dir.join("mnt");
        fs::create_dir(&at).unwrap();
        let mounted = mount_apart(device, at);
        panic!("it came back: {mounted:?}");
    }
    let Some(dir) = folder() else { return };
    killed(&dir, "r34_killed_while_it_mounts");
}

/// Runs the test again in a child process, and kills it while it waits for its own device.
fn killed(dir: &TempDir, test: &str) {
    let mut running = Running(
        Command::new(env::current_exe().unwrap())
            .args(["--exact", &format!("device_killed::{test}"), "--nocapture"])
            .env(FOLDER, dir.path())
            .stdout(Stdio::null())
            .spawn()
            .unwrap(),
    );
    until("the child to wait for its own device", || {
        assert!(running.0.try_wait().unwrap().is_none(), "it ended by itself");
        dir.path().join("silent").exists() && is_waiting(&running.0)
    });
    running.0.kill().unwrap();
    until("the killed process to end", || running.0.try_wait().unwrap().is_some());
    clean(dir);
}

/// Whether the child has a thread in an isolated call.
fn is_waiting(child: &Child) -> bool {
    let threads = fs::read_dir(format!("/proc/{}/task", child.id())).into_iter().flatten().flatten();
    let mut names = threads.filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok());
    names.any(|name| name.trim() == isolated::NAME)
}
