//! Tests of the mirrored disk agent, with a loop device instead of the mirror.
#![allow(clippy::unwrap_used)]

use std::{
    fs, io,
    os::unix::process::{CommandExt, ExitStatusExt},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
};

use tasuki_core::config::{AtLeaseEnd, InitialCopy, MirrorAreas};

use super::*;

/// The mirrors of one node: one volume on a loop device over a file.
#[derive(Clone)]
struct Loop(Arc<Inner>);

struct Inner {
    data: PathBuf,
    formed: Mutex<bool>,
    last_opening: Mutex<LastOpening>,
    up: Mutex<Option<(Epoch, PathBuf)>>,
    promoted: Mutex<u32>,
    /// Makes the next promotion fail, after it has registered the volume or before.
    failure: Mutex<Option<Failure>>,
    users: Mutex<Vec<oneshot::Sender<String>>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Failure {
    BeforeRegistration,
    AfterRegistration,
}

impl Loop {
    fn over(data: &Path) -> Self {
        Self(Arc::new(Inner {
            data: data.to_owned(),
            formed: Mutex::new(false),
            last_opening: Mutex::new(LastOpening { epoch: Epoch(3), by: None }),
            up: Mutex::new(None),
            promoted: Mutex::new(0),
            failure: Mutex::default(),
            users: Mutex::default(),
        }))
    }

    fn watcher(&self) -> oneshot::Receiver<String> {
        let (tx, rx) = oneshot::channel();
        self.0.users.lock().unwrap().push(tx);
        rx
    }

    /// Registers the volume if it is new, and records that a server has opened it.
    fn opened_by(&self, server: &str) {
        *self.0.formed.lock().unwrap() = true;
        let mut last = self.0.last_opening.lock().unwrap();
        *last = LastOpening { epoch: last.epoch.next(), by: Some(server.into()) };
    }

    /// Simulates the node's exit: the device disappears even if it is mounted.
    fn die(&self) {
        if let Some((_, device)) = self.0.up.lock().unwrap().take() {
            run("losetup", &["-d", device.to_str().unwrap()]);
        }
    }
}

#[async_trait]
impl Disks for Loop {
    fn is_formed(&self, _: &VolumeName) -> bool {
        *self.0.formed.lock().unwrap()
    }

    fn last_opening(&self, _: &VolumeName) -> Option<LastOpening> {
        Some(self.0.last_opening.lock().unwrap().clone())
    }

    async fn promote(&self, _: &VolumeName, epoch: Epoch) -> Result<Promoted, MirrorError> {
        let failure = self.0.failure.lock().unwrap().take();
        if failure != Some(Failure::BeforeRegistration) {
            self.opened_by("kiki");
        }
        if failure.is_some() {
            return Err(MirrorError::Closed);
        }
        *self.0.promoted.lock().unwrap() += 1;
        let ended = self.watcher();
        let mut up = self.0.up.lock().unwrap();
        if up.is_none() {
            // Use the block size of a mirrored disk.
            let made = Command::new("losetup")
                .args(["-f", "--show", "-b", "4096"])
                .arg(&self.0.data)
                .output()
                .unwrap();
            assert!(made.status.success(), "{made:?}");
            *up = Some((epoch, String::from_utf8(made.stdout).unwrap().trim().into()));
        }
        let device = up.as_ref().map(|(_, device)| device.clone()).unwrap();
        Ok(Promoted { device, ended })
    }

    async fn demote(&self, _: &VolumeName) -> Result<(), MirrorError> {
        self.die();
        Ok(())
    }

    fn device(&self, _: &VolumeName) -> Option<(Epoch, PathBuf)> {
        self.0.up.lock().unwrap().clone()
    }

    fn watch(&self, _: &VolumeName) -> Option<oneshot::Receiver<String>> {
        self.0.up.lock().unwrap().as_ref().map(|_| self.watcher())
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some((_, device)) = self.up.lock().unwrap().take() {
            run("losetup", &["-d", device.to_str().unwrap()]);
        }
    }
}

fn run(program: &str, arguments: &[&str]) {
    let ended = Command::new(program).args(arguments).output().unwrap();
    assert!(ended.status.success(), "{program} {arguments:?}: {ended:?}");
}

/// Starts a shell script, and waits for its first output.
fn spawn(script: &str) -> Child {
    let mut child = Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).spawn().unwrap();
    io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    child
}

struct Bench {
    dir: tempfile::TempDir,
    disks: MirrorDisks,
    mirror: Loop,
    config: MirrorDiskConfig,
}

impl Drop for Bench {
    fn drop(&mut self) {
        let mount = self.dir.path().join("mnt");
        while mounts::at(&mount).unwrap().is_some() {
            nix::mount::umount2(&mount, nix::mount::MntFlags::MNT_DETACH).unwrap();
        }
    }
}

/// Prints a note and returns `None` if devices cannot be created.
fn bench() -> Option<Bench> {
    let root = nix::unistd::getuid().is_root();
    if !root || !Path::new("/dev/loop-control").exists() {
        eprintln!("skipped, because loop devices need root and /dev/loop-control");
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    fs::File::create(&data).unwrap().set_len(32 << 20).unwrap();
    let config = MirrorDiskConfig {
        mount: Some(dir.path().join("mnt")),
        mount_options: vec!["noatime".to_owned()],
        stop_timeout: Duration::from_secs(30), // also on a busy machine
        ..MirrorDiskConfig::of(data.clone(), dir.path().join("meta"))
    };
    let mirror = Loop::over(&data);
    let disks = disks(dir.path(), &mirror);
    Some(Bench { dir, disks, mirror, config })
}

fn disks(dir: &Path, mirror: &Loop) -> MirrorDisks {
    let layout = Layout::open(&dir.join("lib"), &dir.join("run")).unwrap();
    let confinement = Confinement::marked(&layout);
    let disks = MirrorDisks::new(&layout, BootId::new("this"), confinement);
    disks.connect("kiki".into(), mirror.clone());
    disks
}

fn make_request(config: &MirrorDiskConfig) -> ResourceRequest {
    ResourceRequest {
        group: "db".into(),
        resource: "md".into(),
        epoch: Epoch(7),
        kind: tasuki_core::config::ResourceKind::MirrorDisk(config.clone()),
        environment: std::collections::BTreeMap::new(),
        at_lease_end: AtLeaseEnd::Stop,
        after_loss: false,
    }
}

#[tokio::test]
async fn the_first_start_makes_a_file_system_and_later_ones_keep_it() {
    let Some(bench) = bench() else { return };
    let (config, request) = (&bench.config, make_request(&bench.config));
    let mount = config.mount.clone().unwrap();
    let _ended = bench.disks.start(&request, config).await.unwrap();
    fs::write(mount.join("kept"), "data").unwrap();
    assert_eq!(bench.disks.running().unwrap(), [("db".into(), "md".into())]);
    assert!(bench.disks.probe(&request, config).unwrap().is_some(), "it is adopted");
    let _again = bench.disks.start(&request, config).await.unwrap();
    assert_eq!(*bench.mirror.0.promoted.lock().unwrap(), 1, "what is up is left as it is");
    bench.disks.stop(&request, config).await.1.unwrap();
    assert_eq!(mounts::at(&mount).unwrap(), None);
    assert_eq!(bench.mirror.device(&"md".into()), None);
    assert!(bench.disks.running().unwrap().is_empty());
    let _ended = bench.disks.start(&request, config).await.unwrap();
    assert_eq!(fs::read_to_string(mount.join("kept")).unwrap(), "data");
    bench.disks.stop(&request, config).await.1.unwrap();
}

async fn fail_first_start(bench: &Bench, config: &MirrorDiskConfig, failure: Failure) {
    *bench.mirror.0.failure.lock().unwrap() = Some(failure);
    bench.disks.start(&make_request(config), config).await.unwrap_err();
}

/// Puts a file system with the file `kept` into the data area, as another server's start and its resync do.
fn format_elsewhere(bench: &Bench) {
    let files = bench.dir.path().join("files");
    fs::create_dir(&files).and_then(|()| fs::write(files.join("kept"), "data")).unwrap();
    let (files, area) = (files.to_str().unwrap(), bench.config.data.to_str().unwrap());
    run("mkfs.ext4", &["-q", "-F", "-b", "4096", "-d", files, area]);
}

/// Leaves data in the data area, as a file system does whose superblock was destroyed.
fn write_without_signature(bench: &Bench) {
    let area = fs::File::options().write(true).open(&bench.config.data).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&area, b"rows", 20 << 20).unwrap();
}

#[tokio::test]
async fn r58_a_server_whose_first_start_failed_does_not_format_what_another_has_created() {
    for failure in [Failure::BeforeRegistration, Failure::AfterRegistration] {
        for initial in [InitialCopy::Mkfs, InitialCopy::MkfsAnyway] {
            let Some(bench) = bench() else { return };
            let config = MirrorDiskConfig { initial, ..bench.config.clone() };
            fail_first_start(&bench, &config, failure).await;
            bench.mirror.opened_by("lala");
            format_elsewhere(&bench);
            let _ended = bench.disks.start(&make_request(&config), &config).await.unwrap();
            assert!(config.mount.as_ref().unwrap().join("kept").exists(), "{initial:?}");
        }
    }
}

#[tokio::test]
async fn r58_a_failed_first_start_does_not_excuse_a_later_new_disk_from_the_examination() {
    let Some(bench) = bench() else { return };
    fail_first_start(&bench, &bench.config, Failure::AfterRegistration).await;
    *bench.mirror.0.formed.lock().unwrap() = false; // it was removed from the configuration, and added again
    format_elsewhere(&bench);
    let error = bench.disks.start(&make_request(&bench.config), &bench.config).await.unwrap_err();
    assert!(error.to_string().contains("TSK-1811"), "{error}");
}

#[tokio::test]
async fn r58_a_file_system_that_another_server_has_used_is_not_formatted_when_it_has_lost_its_signature() {
    for failure in [Failure::BeforeRegistration, Failure::AfterRegistration] {
        let Some(bench) = bench() else { return };
        fail_first_start(&bench, &bench.config, failure).await;
        bench.mirror.opened_by("lala");
        write_without_signature(&bench);
        // After the first of these starts, this server is again the last one that has opened the volume.
        for _ in 0..2 {
            let error = bench.disks.start(&make_request(&bench.config), &bench.config).await.unwrap_err();
            assert!(error.to_string().contains("TSK-1812"), "{error}");
        }
    }
}

#[tokio::test]
async fn r58_the_empty_marker_of_the_previous_release_permits_no_mkfs() {
    let Some(bench) = bench() else { return };
    let markers = &bench.disks.pending_mkfs.directory;
    fs::create_dir(markers).and_then(|()| fs::write(markers.join("md"), "")).unwrap();
    bench.mirror.opened_by("kiki");
    write_without_signature(&bench);
    let error = bench.disks.start(&make_request(&bench.config), &bench.config).await.unwrap_err();
    assert!(error.to_string().contains("TSK-1812"), "{error}");
}

#[tokio::test]
async fn the_file_system_is_created_when_an_interrupted_first_start_is_repeated() {
    for failure in [Failure::BeforeRegistration, Failure::AfterRegistration] {
        let Some(bench) = bench() else { return };
        for _ in 0..3 {
            fail_first_start(&bench, &bench.config, failure).await;
        }
        let _ended = bench.disks.start(&make_request(&bench.config), &bench.config).await.unwrap();
        assert!(bench.config.mount.as_ref().unwrap().join("lost+found").exists());
    }
}

#[tokio::test]
async fn a_disk_that_another_server_has_opened_but_left_blank_is_formatted() {
    let Some(bench) = bench() else { return };
    fail_first_start(&bench, &bench.config, Failure::AfterRegistration).await;
    bench.mirror.opened_by("lala");
    fail_first_start(&bench, &bench.config, Failure::AfterRegistration).await;
    let _ended = bench.disks.start(&make_request(&bench.config), &bench.config).await.unwrap();
    assert!(bench.config.mount.as_ref().unwrap().join("lost+found").exists());
}

#[tokio::test]
async fn a_missing_mkfs_is_found_before_the_volume_is_registered() {
    let Some(bench) = bench() else { return };
    let config = MirrorDiskConfig { filesystem: "absent".to_owned(), ..bench.config.clone() };
    let error = bench.disks.start(&make_request(&config), &config).await.unwrap_err().to_string();
    assert!(error.contains("TSK-1813") && error.contains("mkfs.absent is not installed"), "{error}");
    assert!(!bench.mirror.is_formed(&"md".into()));
}

#[tokio::test]
async fn r58_an_external_journal_does_not_pass_for_the_file_system_that_is_to_be_kept() {
    let Some(bench) = bench() else { return };
    let config = MirrorDiskConfig { initial: InitialCopy::Copy, ..bench.config.clone() };
    run("mke2fs", &["-q", "-F", "-b", "4096", "-O", "journal_dev", config.data.to_str().unwrap()]);
    let error = bench.disks.start(&make_request(&config), &config).await.unwrap_err().to_string();
    assert!(error.contains("holds data of the type jbd"), "{error}");
    assert_eq!(*bench.mirror.0.promoted.lock().unwrap(), 0, "a promotion begins the first resync");
}

#[tokio::test]
async fn r58_a_repeated_first_start_replaces_a_file_system_only_with_force() {
    for (initial, is_kept) in [(InitialCopy::Mkfs, true), (InitialCopy::MkfsAnyway, false)] {
        let Some(bench) = bench() else { return };
        let config = MirrorDiskConfig { initial, ..bench.config.clone() };
        fail_first_start(&bench, &config, Failure::AfterRegistration).await;
        format_elsewhere(&bench);
        let _ended = bench.disks.start(&make_request(&config), &config).await.unwrap();
        assert_eq!(config.mount.as_ref().unwrap().join("kept").exists(), is_kept, "{initial:?}");
    }
}

#[tokio::test]
async fn a_signature_that_only_blkid_knows_is_not_formatted() {
    let Some(bench) = bench() else { return };
    // The magic number of F2FS, with version 1.0, for which blkid checks nothing else.
    let area = fs::File::options().write(true).open(&bench.config.data).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&area, b"\x10\x20\xf5\xf2\x01\0\0\0", 1024).unwrap();
    let error = bench.disks.start(&make_request(&bench.config), &bench.config).await.unwrap_err().to_string();
    assert!(error.contains("TSK-1811") && error.contains("a file system (f2fs)"), "{error}");
}

#[tokio::test]
async fn an_existing_file_system_is_overwritten_only_with_confirmation() {
    let Some(bench) = bench() else { return };
    run("mkfs.ext4", &["-q", "-F", bench.config.data.to_str().unwrap()]);
    for _ in 0..2 {
        let error =
            bench.disks.start(&make_request(&bench.config), &bench.config).await.unwrap_err().to_string();
        assert!(error.contains("TSK-1811") && error.contains("ext4"), "{error}");
    }
    assert_eq!(*bench.mirror.0.promoted.lock().unwrap(), 0, "nothing is remembered of the attempt");
    let config = MirrorDiskConfig {
        initial: InitialCopy::MkfsAnyway,
        filesystem: "ext2".to_owned(),
        per_server: [(
            ServerName::new("lala"),
            MirrorAreas { data: "/none".into(), metadata: "/none".into() },
        )]
        .into(),
        ..bench.config.clone()
    };
    let _ended = bench.disks.start(&make_request(&config), &config).await.unwrap();
    bench.disks.stop(&make_request(&config), &config).await.1.unwrap();
    let found = filesystem::signature_of(&config.data).unwrap().unwrap();
    assert_eq!(found.description, "a file system (ext2)");
}

/// A shell in the mount that ignores SIGTERM.
fn shell_in(mount: &Path) -> Child {
    let ready = mount.join("ready");
    let _of_the_one_before = fs::remove_file(&ready);
    let script = "trap '' HUP TERM; touch ready; while :; do sleep 1; done";
    let shell = Command::new("sh").args(["-c", script]).current_dir(mount).spawn().unwrap();
    while !ready.exists() {
        std::thread::yield_now();
    }
    shell
}

#[tokio::test]
async fn users_of_a_mount_are_named_and_killed() {
    let Some(bench) = bench() else { return };
    let (config, request) = (&bench.config, make_request(&bench.config));
    let _ended = bench.disks.start(&request, config).await.unwrap();
    let mount = config.mount.clone().unwrap();
    let mut user = shell_in(&mount);
    // A process in another directory with the same prefix must not be affected.
    let beside = PathBuf::from(format!("{}2", mount.display()));
    fs::create_dir(&beside).unwrap();
    let mut other = Command::new("sleep").arg("600").current_dir(&beside).spawn().unwrap();
    let (ended, stopped) = bench.disks.stop(&request, config).await;
    stopped.unwrap();
    assert!(ended.iter().any(|remark| remark.contains(&format!("sh (process {})", user.id()))), "{ended:?}");
    assert_eq!(mounts::at(&mount).unwrap(), None);
    assert!(!user.wait().unwrap().success());
    assert!(other.try_wait().unwrap().is_none(), "it runs on");
    other.kill().unwrap();
    other.wait().unwrap();
}

#[tokio::test]
async fn a_process_that_opens_the_device_briefly_is_not_signalled() {
    let Some(bench) = bench() else { return };
    let (config, request) = (&bench.config, make_request(&bench.config));
    let mount = config.mount.as_ref().unwrap().display();
    for is_mount_busy in [true, false] {
        let _ended = bench.disks.start(&request, config).await.unwrap();
        let device = bench.mirror.device(&"md".into()).unwrap().1;
        let user = is_mount_busy.then(|| spawn(&format!("cd {mount}; echo; exec sleep 600")));
        let mut scanner = spawn(&format!("exec <{}; echo; exec sleep 0.4", device.display()));
        let (remarks, stopped) = bench.disks.stop(&request, config).await;
        stopped.unwrap();
        assert!(scanner.wait().unwrap().success(), "{remarks:?}");
        assert!(user.is_none_or(|mut user| !user.wait().unwrap().success()));
    }
}

#[tokio::test]
async fn a_process_that_keeps_the_device_open_is_terminated_and_then_killed() {
    let Some(bench) = bench() else { return };
    let (config, request) = (&bench.config, make_request(&bench.config));
    let _ended = bench.disks.start(&request, config).await.unwrap();
    let device = bench.mirror.device(&"md".into()).unwrap().1;
    let readers = ["HUP", "HUP TERM"]
        .map(|ignored| spawn(&format!("trap '' {ignored}; exec <{}; echo; exec sleep 60", device.display())));
    let (remarks, stopped) = bench.disks.stop(&request, config).await;
    stopped.unwrap();
    for (mut reader, signal) in readers.into_iter().zip([nix::libc::SIGTERM, nix::libc::SIGKILL]) {
        assert_eq!(reader.wait().unwrap().signal(), Some(signal));
        assert_eq!(remarks.concat().matches(&format!("(process {})", reader.id())).count(), 1, "{remarks:?}");
    }
}

#[tokio::test]
async fn a_disk_whose_users_are_restarted_from_outside_is_cut_off() {
    let Some(bench) = bench() else { return };
    let (config, request) = (&bench.config, make_request(&bench.config));
    let _ended = bench.disks.start(&request, config).await.unwrap();
    let mount = config.mount.clone().unwrap();
    // The loop itself does not use the mount, and replaces each user that is killed.
    let script = "trap '' HUP TERM; while :; do (cd mnt && touch ready && exec sleep 600); done";
    let mut command = Command::new("sh");
    let mut spawner =
        command.args(["-c", script]).current_dir(bench.dir.path()).process_group(0).spawn().unwrap();
    while !mount.join("ready").exists() {
        std::thread::yield_now();
    }
    let (remarks, stopped) = bench.disks.stop(&request, config).await;
    run("sh", &["-c", &format!("kill -s KILL -- -{}", spawner.id())]);
    spawner.wait().unwrap();
    stopped.unwrap();
    assert!(remarks.iter().any(|remark| remark.contains("its device is cut off")), "{remarks:?}");
    assert_eq!(mounts::at(&mount).unwrap(), None);
    assert_eq!(bench.mirror.device(&"md".into()), None);
}

#[tokio::test]
async fn an_awaited_user_keeps_the_disk_and_is_named() {
    let Some(bench) = bench() else { return };
    let config = MirrorDiskConfig {
        mount_users: MountUsers::Wait,
        stop_timeout: Duration::from_secs(1),
        ..bench.config.clone()
    };
    let request = make_request(&config);
    let _ended = bench.disks.start(&request, &config).await.unwrap();
    let mut user = shell_in(config.mount.as_ref().unwrap());
    let error = bench.disks.stop(&request, &config).await.1.unwrap_err().to_string();
    assert!(error.contains("TSK-1814") && error.contains(&format!("sh (process {})", user.id())), "{error}");
    assert!(bench.mirror.device(&"md".into()).is_some(), "it is still open: nobody else may have it");
    user.kill().unwrap();
    user.wait().unwrap();
    bench.disks.stop(&request, &bench.config).await.1.unwrap();
}

#[tokio::test]
async fn r58_an_area_without_a_file_system_does_not_become_the_source_of_data_that_is_to_be_kept() {
    let Some(bench) = bench() else { return };
    let config = MirrorDiskConfig { initial: InitialCopy::Copy, ..bench.config.clone() };
    let area = fs::File::options().write(true).open(&config.data).unwrap();
    for (signature, offset, expected) in [
        (&b""[..], 0, "has no file system"),
        (b"SWAPSPACE2", 4086, "holds swap space"),
        (b"XFSB", 0, "holds a file system (xfs), but the disk's filesystem is ext4"),
    ] {
        std::os::unix::fs::FileExt::write_all_at(&area, signature, offset).unwrap();
        let error = bench.disks.start(&make_request(&config), &config).await.unwrap_err().to_string();
        assert_eq!(*bench.mirror.0.promoted.lock().unwrap(), 0, "a promotion begins the first resync");
        assert!(error.contains("TSK-1812") && error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_file_system_that_is_damaged_or_another_one_is_not_mounted() {
    let Some(bench) = bench() else { return };
    let area = fs::File::options().write(true).open(&bench.config.data).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&area, b"XFSB", 0).unwrap();
    bench.mirror.opened_by("lala");
    let config = MirrorDiskConfig { initial: InitialCopy::Copy, ..bench.config.clone() };
    let error = bench.disks.start(&make_request(&config), &config).await.unwrap_err().to_string();
    assert!(error.contains("TSK-1812"), "it is not ext4: {error}");
    let config = MirrorDiskConfig { check: false, ..config };
    let error = bench.disks.start(&make_request(&config), &config).await.unwrap_err().to_string();
    assert!(error.contains("TSK-1813"), "{error}");
    assert_eq!(bench.mirror.device(&"md".into()), None, "what did not start is closed again");
    assert!(bench.disks.running().unwrap().is_empty());
}

#[tokio::test]
async fn blocks_that_are_smaller_than_those_of_the_disk_are_named_with_what_helps() {
    let Some(bench) = bench() else { return };
    let config = MirrorDiskConfig { initial: InitialCopy::Copy, ..bench.config.clone() };
    run("mkfs.ext4", &["-q", "-F", "-b", "1024", config.data.to_str().unwrap()]);
    let error = bench.disks.start(&make_request(&config), &config).await.unwrap_err().to_string();
    assert!(error.contains("TSK-1813") && error.contains("blocks of 1024 bytes"), "{error}");
    let (_, remedy) = error.split_once("make it with `").unwrap();
    let mut args: Vec<&str> = remedy.split('`').next().unwrap().split(' ').collect();
    args.extend(["-q", "-F", config.data.to_str().unwrap()]);
    run(args[0], &args[1..]);
    let _ended = bench.disks.start(&make_request(&config), &config).await.unwrap();
    bench.disks.stop(&make_request(&config), &config).await.1.unwrap();
}

#[tokio::test]
async fn r34_a_mount_that_outlived_its_device_is_taken_off_by_the_next_node() {
    let Some(bench) = bench() else { return };
    let (config, request) = (&bench.config, make_request(&bench.config));
    let mount = config.mount.clone().unwrap();
    let _ended = bench.disks.start(&request, config).await.unwrap();
    // The loop device stays for as long as it is mounted, but the mirrors know nothing of it.
    bench.mirror.die();
    assert!(mounts::at(&mount).unwrap().is_some());
    let next = disks(bench.dir.path(), &Loop::over(&config.data));
    assert_eq!(next.running().unwrap().len(), 1);
    assert!(next.probe(&request, config).unwrap().is_none());
    assert_eq!(mounts::at(&mount).unwrap(), None);
    assert!(next.running().unwrap().is_empty());
}

#[tokio::test]
async fn before_the_mirrors_are_there_nothing_starts() {
    let dir = tempfile::tempdir().unwrap();
    let layout = Layout::open(&dir.path().join("lib"), &dir.path().join("run")).unwrap();
    let confinement = Confinement::marked(&layout);
    let disks = MirrorDisks::new(&layout, BootId::new("this"), confinement);
    let config = MirrorDiskConfig::of("/dev/none".into(), "/dev/none".into());
    let error = disks.start(&make_request(&config), &config).await.unwrap_err();
    assert!(error.to_string().contains("TSK-1819"), "{error}");
    assert!(disks.probe(&make_request(&config), &config).unwrap().is_none());
}

#[tokio::test]
async fn a_disk_is_unmounted_whatever_holds_it() {
    let Some(bench) = bench() else { return };
    let [mount, link, export] = ["mnt", "link", "export"].map(|name| bench.dir.path().join(name));
    fs::create_dir(&mount).and_then(|()| fs::create_dir(&export)).unwrap();
    std::os::unix::fs::symlink(&mount, &link).unwrap();
    let config = MirrorDiskConfig { mount: Some(link), ..bench.config.clone() };
    let request = make_request(&config);
    let _ended = bench.disks.start(&request, &config).await.unwrap();
    let device = bench.mirror.device(&"md".into()).unwrap().1;
    let (at, export, node) = (mount.display(), export.display(), device.display());
    let holders =
        format!("mkdir {at}/dir {at}/below; mount --bind {at}/dir {export}; mount -t tmpfs none {at}/below");
    run("sh", &["-ec", &holders]);
    let mut container = spawn("exec unshare -m --propagation private sh -c 'echo; exec sleep 600'");
    let mut reader = spawn(&format!("exec <{node}; echo; exec sleep 600"));
    run("fsfreeze", &["-f", &at.to_string()]);

    let (remarks, stopped) = bench.disks.stop(&request, &config).await;
    let mounts = fs::read_to_string(format!("/proc/{}/mountinfo", container.id())).unwrap();
    container.kill().and_then(|()| container.wait()).unwrap();
    stopped.unwrap();
    assert!(!mounts.contains(&format!("{at} ")) && mounts::at(&mount).unwrap().is_none(), "{mounts}");
    assert!(!reader.wait().unwrap().success());
    for named in ["below", "export", "in the mount namespace of", &format!("(process {})", reader.id())] {
        assert!(remarks.iter().any(|remark| remark.contains(named)), "{named}: {remarks:?}");
    }
    let _ended = bench.disks.start(&request, &config).await.unwrap();
    fs::write(mount.join("thawed"), "").unwrap();
    bench.disks.stop(&request, &config).await.1.unwrap();
}

#[tokio::test]
async fn a_file_system_that_is_read_only_or_unmounted_has_failed_and_a_start_repairs_it() {
    let Some(bench) = bench() else { return };
    let (config, request) = (&bench.config, make_request(&bench.config));
    let mount = config.mount.clone().unwrap();
    for (damage, expected) in
        [("mount -o remount,ro", "has become read-only"), ("umount", "is not mounted at")]
    {
        let ended = bench.disks.start(&request, config).await.unwrap();
        fs::write(mount.join("writable"), "").unwrap();
        run("sh", &["-c", &format!("{damage} {}", mount.display())]);
        let why = timeout(Duration::from_secs(30), ended).await.unwrap().unwrap();
        assert!(why.contains(expected), "{why}");
    }
    bench.disks.stop(&request, config).await.1.unwrap();
}

#[tokio::test]
async fn only_the_mount_options_can_turn_off_flushes() {
    for features in ["has_journal", "^has_journal"] {
        let Some(bench) = bench() else { return };
        let data = bench.config.data.to_str().unwrap();
        run("mkfs.ext4", &["-q", "-F", "-b", "4096", "-O", features, data]);
        run("tune2fs", &["-o", "nobarrier", data]);
        *bench.mirror.0.formed.lock().unwrap() = true;
        for (option, expected) in [("noatime", "barrier"), ("nobarrier", "nobarrier")] {
            let config = MirrorDiskConfig { mount_options: vec![option.to_owned()], ..bench.config.clone() };
            let _ended = bench.disks.start(&make_request(&config), &config).await.unwrap();
            let (_, device) = bench.mirror.device(&"md".into()).unwrap();
            let options = Path::new("/proc/fs/ext4").join(device.file_name().unwrap()).join("options");
            let options = fs::read_to_string(options).unwrap();
            assert_eq!(options.lines().find(|option| option.ends_with("barrier")), Some(expected));
            bench.disks.stop(&make_request(&config), &config).await.1.unwrap();
        }
    }
}
