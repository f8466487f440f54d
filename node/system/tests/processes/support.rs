//! Shared test helpers.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use tasuki_core::config::ExecConfig;
use tasuki_system::{clock, confinement::Confinement, exec::Launcher, layout::Layout};

/// A time limit that a busy host still meets.
pub const LONG: Duration = Duration::from_secs(10);

/// A server's directories. Dropping them also kills the processes that still run there.
pub struct ServerDirs {
    dir: tempfile::TempDir,
    pub layout: Layout,
    pub marked: bool,
}

impl ServerDirs {
    pub fn new(marked: bool) -> Self {
        // In memory, like a real server's runtime directory.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let (data, run) = (dir.path().join("data"), dir.path().join("run"));
        let layout = Layout::open(&data, &run).unwrap();
        Self { dir, layout, marked }
    }

    pub fn confinement(&self) -> Confinement {
        if self.marked { Confinement::marked(&self.layout) } else { Confinement::detect(&self.layout) }
    }

    pub fn launcher(&self) -> Launcher {
        Launcher::new(self.layout.clone(), self.confinement(), clock::boot_id().unwrap())
    }

    pub fn script(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        // Readable by the users that programs run as.
        fs::set_permissions(self.dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }
}

impl Drop for ServerDirs {
    fn drop(&mut self) {
        let confinement = self.confinement();
        for cell in confinement.cells().unwrap_or_default() {
            let _ = cell.kill_and_wait(clock::now() + Duration::from_secs(5));
            let _ = cell.remove();
        }
        confinement.remove();
    }
}

/// Runs the test with each kind of confinement that is available.
pub fn each_confinement(test: impl Fn(bool)) {
    let dirs = ServerDirs::new(false);
    if dirs.confinement().is_marked() {
        println!("control groups: skipped, because none can be made here");
    } else {
        test(false);
    }
    test(true);
}

/// Polls until `poll` returns a value.
pub fn eventually<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(began.elapsed() < Duration::from_secs(15), "never: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

pub fn config(start: &Path, wait: bool) -> ExecConfig {
    ExecConfig {
        start: vec![start.display().to_string()],
        stop: None,
        wait,
        user: None,
        directory: None,
        environment: [("COLOUR".to_owned(), "green".to_owned())].into(),
        environment_file: None,
        start_timeout: Duration::from_secs(10),
        stop_timeout: Duration::from_secs(10),
        watch: !wait,
        check: None,
        read_only: false,
        only_configures: false,
        limits: Default::default(),
        recover: None,
    }
}

/// Runs this program under `nice`, without permission to raise its priority.
pub fn self_with_fixed_priority(nice: i8) -> std::process::Command {
    let mut command = std::process::Command::new("nice");
    command.args(["-n", &nice.to_string(), "prlimit", "--nice=0", "--rtprio=0"]);
    if nix::unistd::geteuid().is_root() {
        command.args(["setpriv", "--inh-caps=-sys_nice", "--bounding-set=-sys_nice"]);
    }
    command.arg(std::env::current_exe().unwrap());
    command
}

/// One shared runtime, so that a launcher's tasks keep running between calls.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: std::sync::LazyLock<tokio::runtime::Runtime> =
        std::sync::LazyLock::new(|| tokio::runtime::Runtime::new().unwrap());
    RUNTIME.block_on(future)
}
