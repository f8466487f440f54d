//! A device's server is killed together with its mount namespace, as in a container. Every process must exit
//! (R34), although the kernel unmounts a file system whose device is no longer served.

use std::{
    env,
    fs::{self, File},
    io::{self, BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
    sync::{Arc, atomic::AtomicBool},
    thread,
    time::Duration,
};

use tempfile::TempDir;

use crate::served::{FOLDER, Running, attach, child, clean, folder, mount_apart, until};

/// The outcome depends on which thread of a killed process exits last, which varies.
const ROUNDS: u32 = 5;
/// The file that the child creates when it is ready.
const READY: &str = "ready";

#[test]
fn r34_the_last_in_a_mount_name_space_is_who_serves_the_device_there() {
    if let Some(dir) = child() {
        // Still dirty when the process is killed, so the unmount has data to write.
        mounted(&dir, "head -c 8388608 /dev/zero >file", |mut written| {
            assert!(written.wait().unwrap().success());
        });
    }
    killed("r34_the_last_in_a_mount_name_space_is_who_serves_the_device_there", &["--mount"]);
}

#[test]
fn r34_a_container_is_killed_while_it_writes() {
    if let Some(dir) = child() {
        let write =
            "while :; do dd if=/dev/zero of=file bs=1M count=4 conv=notrunc,fsync 2>/dev/null; echo; done";
        mounted(&dir, write, |mut writer| {
            let mut line = String::new();
            let mut stdout = BufReader::new(writer.stdout.take().unwrap());
            stdout.read_line(&mut line).unwrap();
            // The writer keeps running, so its output must be drained.
            thread::spawn(move || io::copy(&mut stdout, &mut io::sink()));
        });
    }
    let container = ["--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
    killed("r34_a_container_is_killed_while_it_writes", &container);
}

/// In the child: mounts the device, runs `write` there, and waits to be killed.
fn mounted(dir: &Path, write: &str, then: impl FnOnce(std::process::Child)) -> ! {
    let device = attach(dir, &Arc::new(AtomicBool::new(true)));
    let at = dir.join("mnt");
    fs::create_dir(&at).unwrap();
    mount_apart(device, at.clone()).unwrap();
    then(Command::new("sh").args(["-c", write]).current_dir(at).stdout(Stdio::piped()).spawn().unwrap());
    File::create(dir.join(READY)).unwrap();
    loop {
        thread::sleep(Duration::from_secs(60));
    }
}

/// Runs the test again in new namespaces, kills its processes, and waits until they have exited.
fn killed(test: &str, spaces: &[&str]) {
    let possible = Command::new("unshare").args(spaces).arg("true").status();
    if !possible.is_ok_and(|done| done.success()) {
        println!("skipped, because there are no name spaces to be had here");
        return;
    }
    for _round in 0..ROUNDS {
        let Some(dir) = folder() else { return };
        once(&dir, test, spaces);
    }
}

fn once(dir: &TempDir, test: &str, spaces: &[&str]) {
    let mut running = Running(
        Command::new("unshare")
            .args(spaces)
            .arg(env::current_exe().unwrap())
            .args(["--exact", &format!("device_name_space::{test}"), "--nocapture"])
            .env(FOLDER, dir.path())
            .stdout(Stdio::null())
            .spawn()
            .unwrap(),
    );
    until("the file system to be in use", || {
        assert!(running.0.try_wait().unwrap().is_none(), "it ended by itself");
        dir.path().join(READY).exists()
    });
    let below = tree(running.0.id());
    running.0.kill().unwrap();
    until("the killed process to end", || running.0.try_wait().unwrap().is_some());
    for process in below {
        until("what was below it to end", || has_ended(process));
    }
    clean(dir);
}

/// The descendants of a process.
fn tree(process: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let children = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    let children: Vec<u32> = children
        .flat_map(|line| line.split_whitespace().map(|pid| pid.parse().unwrap()).collect::<Vec<_>>())
        .collect();
    children.iter().flat_map(|child| [vec![*child], tree(*child)].concat()).collect()
}

/// Whether the process is gone or a zombie. One with a hung thread can look like a zombie too, but has more
/// than one thread.
fn has_ended(process: u32) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{process}/task")) else { return true };
    let states: Vec<String> =
        threads.flatten().filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok()).collect();
    match &states[..] {
        [] => true,
        [only] => only.rsplit(") ").next().is_some_and(|rest| rest.starts_with(['Z', 'X'])),
        _ => false,
    }
}
