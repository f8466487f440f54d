//! A process that serves a device over a file, for tests which kill it.

use std::{
    env,
    fs::File,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread::sleep,
    time::{Duration, Instant},
};

use bytes::Bytes;
use nix::mount::{MsFlags, mount};
use tasuki_core::config::DeviceBackend;
use tasuki_volume::{
    block::{Request, Size, VolumeHandle},
    device::{Device, DeviceSpec, clean_up_left, isolated::run_isolated, probe::probe},
};
use tempfile::TempDir;
use tokio::sync::mpsc::{self, Receiver};

/// The variable that names the child's directory; set for the child only.
pub const FOLDER: &str = "TASUKI_TEST_KILLED";
const TIMEOUT: Duration = Duration::from_secs(60);

/// The test's directory, with a file system image in it. `None`, with a notice, if devices are unavailable.
pub fn folder() -> Option<TempDir> {
    if !nix::unistd::geteuid().is_root() {
        println!("skipped, because devices need root");
        return None;
    }
    let backends = probe();
    let candidate = backends.iter().find(|candidate| candidate.backend == DeviceBackend::Loop)?;
    if let Some(why) = &candidate.missing {
        println!("skipped, because {why}");
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    File::create_new(&data).unwrap().set_len(64 << 20).unwrap();
    let made = Command::new("mkfs.ext4").args(["-q", "-b", "4096"]).arg(&data).status();
    if !made.is_ok_and(|made| made.success()) {
        println!("skipped, because mkfs.ext4 is not here");
        return None;
    }
    Some(dir)
}

/// Removes the device that the killed process left, as the next node would.
pub fn clean(dir: &TempDir) {
    let _removed = clean_up_left(&dir.path().join("run"), |_| true);
}

/// The test's directory, if this process is the child.
pub fn child() -> Option<PathBuf> {
    env::var_os(FOLDER).map(Into::into)
}

/// A child process, killed on drop.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ended = self.0.kill();
    }
}

pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < end, "waited in vain for {what}");
        sleep(Duration::from_millis(20));
    }
}

/// In the child: serves the directory's file as a device, and returns the device node. Unless `answering` is
/// set, only reads complete, and the flush that precedes an attach.
pub fn attach(dir: &Path, answering: &Arc<AtomicBool>) -> PathBuf {
    let data = File::options().read(true).write(true).open(dir.join("data")).unwrap();
    let (requests, asked) = mpsc::channel(128);
    let handle = VolumeHandle { size: Size::of(data.metadata().unwrap().len()), block: 4096, requests };
    let spec = DeviceSpec {
        name: "killed".to_owned(),
        backend: Some(DeviceBackend::Loop),
        door: handle,
        link: None,
        folder: dir.join("dev"),
        run: dir.join("run"),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.spawn(answer(data, asked, answering.clone(), dir.join("silent")));
    let device = runtime.block_on(Device::attach(spec)).unwrap();
    let node = device.node().to_owned();
    // Both run until the process is killed.
    std::mem::forget((device, runtime));
    node
}

/// In the child: mounts the device, the way the node does.
pub fn mount_apart(device: PathBuf, at: PathBuf) -> nix::Result<()> {
    let nothing: Option<&str> = None;
    run_isolated(&[], move || mount(Some(&device), &at, Some("ext4"), MsFlags::empty(), nothing)).unwrap()
}

async fn answer(data: File, mut asked: Receiver<Request>, answering: Arc<AtomicBool>, silent: PathBuf) {
    let (mut never, mut is_first_flush) = (Vec::new(), true);
    while let Some(request) = asked.recv().await {
        match request {
            Request::Read { offset, length, answer } => {
                let mut bytes = vec![0; length as usize];
                data.read_exact_at(&mut bytes, offset).unwrap();
                let _gone = answer.send(Ok(Bytes::from(bytes)));
            }
            Request::Write { offset, data: bytes, answer, .. } if answering.load(SeqCst) => {
                data.write_all_at(&bytes, offset).unwrap();
                let _gone = answer.send(Ok(()));
            }
            Request::Flush { answer } if std::mem::take(&mut is_first_flush) || answering.load(SeqCst) => {
                let _gone = answer.send(Ok(()));
            }
            other => {
                never.push(other);
                File::create(&silent).unwrap();
            }
        }
    }
}
