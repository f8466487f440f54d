//! Tests of the shared disk agent on a loop device.
#![allow(clippy::unwrap_used)]

mod holders;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use tasuki_core::{
    config::{AtLeaseEnd, Value},
    ids::{BootId, Epoch, Lineage},
    registry::{self, Author, Proposal, State},
    time::WallTime,
    types,
};
use tasuki_system::layout::Layout;

use super::*;

struct Bench {
    dir: tempfile::TempDir,
    device: PathBuf,
    filesystem: &'static str,
    disks: SharedDisks,
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.sh("mount --make-rprivate $DIR; cd /; umount --lazy $DIR");
        run("losetup", &["-d", self.device.to_str().unwrap()]);
    }
}

fn run(program: &str, arguments: &[&str]) -> String {
    let ended = Command::new(program).args(arguments).output().unwrap();
    assert!(ended.status.success(), "{program} {arguments:?}: {ended:?}");
    String::from_utf8(ended.stdout).unwrap().trim().to_owned()
}

/// Prints a note and returns `None` if devices cannot be created.
fn bench() -> Option<Bench> {
    bench_with("ext4")
}

fn bench_with(filesystem: &'static str) -> Option<Bench> {
    let mkfs = format!("/sbin/mkfs.{filesystem}");
    if !Path::new(&mkfs).exists() {
        eprintln!("skipped, because {mkfs} is not installed");
        return None;
    }
    if !nix::unistd::getuid().is_root() || !Path::new("/dev/loop-control").exists() {
        eprintln!("skipped, because loop devices need root and /dev/loop-control");
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    // Shared, as systemd makes all mounts.
    run("mount", &["--make-shared", "-t", "tmpfs", "none", dir.path().to_str().unwrap()]);
    let data = dir.path().join("data");
    fs::File::create(&data).unwrap().set_len(320 << 20).unwrap();
    run(&mkfs, &["-q", data.to_str().unwrap()]);
    let device = PathBuf::from(run("losetup", &["-f", "--show", data.to_str().unwrap()]));
    let disks = disks(dir.path());
    Some(Bench { dir, device, filesystem, disks })
}

fn disks(dir: &Path) -> SharedDisks {
    let layout = Layout::open(&dir.join("lib"), &dir.join("run")).unwrap();
    SharedDisks::new(Arc::new(Claims::new(&layout, BootId::new("this"))))
}

impl Bench {
    fn mount(&self) -> PathBuf {
        self.dir.path().join("mnt")
    }

    /// A script in the test's directory `$DIR`, which has the mount point `mnt` of `$DEVICE`.
    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command
            .args(["-ec", script])
            .current_dir(&self.dir)
            .env("DIR", self.dir.path())
            .env("DEVICE", &self.device);
        command
    }

    fn sh(&self, script: &str) {
        let ended = self.shell(script).output().unwrap();
        assert!(ended.status.success(), "{script}: {ended:?}");
    }

    fn request(&self, more: &[(&str, Value)]) -> ResourceRequest {
        let rows = types::find("disk").unwrap().attributes.iter();
        let mut values: BTreeMap<String, Value> =
            rows.filter_map(|row| Some((row.name.to_owned(), row.default.value()?))).collect();
        let text = |path: &Path| Value::String(path.display().to_string());
        values.insert("device".into(), text(&self.device));
        values.insert("mount".into(), text(&self.mount()));
        values.insert("filesystem".into(), Value::String(self.filesystem.into()));
        values.insert("mount_options".into(), Value::String("noatime".into()));
        values.extend(more.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));
        ResourceRequest {
            group: "db".into(),
            resource: "data".into(),
            epoch: Epoch(7),
            kind: ResourceKind::Typed(TypedConfig {
                name: "disk".into(),
                values,
                per_server: BTreeMap::new(),
            }),
            environment: BTreeMap::new(),
            at_lease_end: AtLeaseEnd::Stop,
            after_loss: false,
        }
    }
}

#[tokio::test]
async fn a_disk_is_mounted_adopted_by_the_next_node_and_unmounted() {
    let Some(bench) = bench() else { return };
    let request = bench.request(&[]);
    let mut remarks = Vec::new();
    assert!(matches!(bench.disks.probe(&request).await.unwrap(), RunStatus::Stopped));
    let _ended = bench.disks.start(&request, &mut remarks).await.unwrap();
    fs::write(bench.mount().join("kept"), "data").unwrap();
    let next = disks(bench.dir.path());
    assert_eq!(next.running().await.unwrap(), [("db".into(), "data".into())]);
    assert!(matches!(next.probe(&request).await.unwrap(), RunStatus::Running(Some(_))));
    let _ended = next.start(&request, &mut remarks).await.unwrap();
    next.stop(&request, &mut remarks).await.unwrap();
    assert!(!bench.mount().join("kept").exists());
    assert_eq!((next.running().await.unwrap(), remarks), (Vec::new(), Vec::new()));
    next.stop(&request, &mut Vec::new()).await.unwrap();
    let _ended = next.start(&request, &mut Vec::new()).await.unwrap();
    assert_eq!(fs::read_to_string(bench.mount().join("kept")).unwrap(), "data");
    next.clean(&request.group, &request.resource).await.unwrap();
    assert_eq!(mounts::at(&bench.mount()).unwrap(), None);
}

#[tokio::test]
async fn users_of_a_mount_are_killed_or_keep_it_as_configured() {
    let Some(bench) = bench() else { return };
    let mount_users = |mount_users: &str| ("mount_users", Value::String(mount_users.into()));
    let waits = bench.request(&[mount_users("wait"), ("stop_timeout", Value::Duration(1000))]);
    let _ended = bench.disks.start(&waits, &mut Vec::new()).await.unwrap();
    let mut shell =
        Command::new("sleep").arg("60").current_dir(bench.mount()).stdin(Stdio::null()).spawn().unwrap();
    let refused = bench.disks.stop(&waits, &mut Vec::new()).await.unwrap_err().to_string();
    assert!(refused.starts_with("TSK-1814") && refused.contains("sleep"), "{refused}");
    let mut remarks = Vec::new();
    let ends = bench.request(&[mount_users("end"), ("stop_timeout", Value::Duration(10_000))]);
    // Reap it here, because it is a child of this process.
    let gone = tokio::task::spawn_blocking(move || shell.wait());
    bench.disks.stop(&ends, &mut remarks).await.unwrap();
    assert!(!gone.await.unwrap().unwrap().success());
    assert!(matches!(&remarks[..], [one] if one.contains("sleep")), "{remarks:?}");
    assert_eq!(mounts::at(&bench.mount()).unwrap(), None);
}

#[tokio::test]
async fn a_failed_mount_leaves_nothing_and_an_unmount_is_noticed() {
    let Some(bench) = bench() else { return };
    let file =
        bench.request(&[("device", Value::String(bench.dir.path().join("data").display().to_string()))]);
    let refused = bench.disks.start(&file, &mut Vec::new()).await.unwrap_err().to_string();
    assert!(refused.contains("is not a block device"), "{refused}");
    let other = bench.request(&[("filesystem", Value::String("xfs".into()))]);
    let refused = bench.disks.start(&other, &mut Vec::new()).await.unwrap_err().to_string();
    assert!(refused.starts_with("TSK-1813"), "{refused}");
    assert_eq!(bench.disks.running().await.unwrap(), Vec::new());
    let request = bench.request(&[]);
    let ended = bench.disks.start(&request, &mut Vec::new()).await.unwrap().unwrap();
    run("umount", &[bench.mount().to_str().unwrap()]);
    let reason = ended.await.unwrap();
    assert!(reason.contains("is not mounted at"), "{reason}");
}

#[tokio::test]
async fn r37_only_a_mount_by_hand_is_foreign_and_it_outlasts_a_lazy_unmount() {
    for bench in ["ext4", "xfs", "btrfs"].into_iter().map_while(bench_with) {
        let request = bench.request(&[]);
        let is_found = async |was_found: bool| {
            has_foreign_mount(&bench.disks.claims, &request, was_found).await.unwrap()
        };
        let _ended = bench.disks.start(&request, &mut Vec::new()).await.unwrap();
        assert!(!is_found(true).await, "its own mount");
        bench.disks.stop(&request, &mut Vec::new()).await.unwrap();
        assert!(!is_found(true).await);
        bench.sh("mkdir other; mount $DEVICE other");
        bench.disks.stop(&request, &mut Vec::new()).await.unwrap();
        assert!(is_found(false).await);
        let _in_use = fs::File::open(bench.dir.path().join("other")).unwrap();
        bench.sh("umount --lazy other");
        assert!(is_found(true).await);
        assert!(!is_found(false).await, "it could be the mount of another container");
    }
}

/// The registry of kiki alone, whose fence has these keys.
fn fenced_by(keys: &str) -> Arc<State> {
    let text = format!(
        r#"
        cluster = {{ name = "c", timing.watchdog = "2s" }}
        network = [{{ name = "lan", subnet = "10.1.0.0/24", use = "public" }}]
        server = [{{ name = "kiki", addresses.lan = "10.1.0.1", fence = "f" }}]
        heartbeat = [{{ kind = "lan", network = "lan" }}]
        fence = [{{ name = "f", {keys} }}]"#
    );
    let config = tasuki_config::parse(&text, "cluster.toml").unwrap().config;
    let (mut state, author) = (State::default(), Author::Operator("root".into()));
    let command = registry::Command::Initialise {
        lineage: Lineage::new("l"),
        config,
        founder: "kiki".into(),
        text: None,
    };
    let lineage = state.lineage.clone();
    let proposal =
        Proposal { id: None, author, at: WallTime(0), lineage, read: Vec::new(), reason: None, command };
    let reply = registry::apply(&mut state, &proposal);
    assert!(matches!(reply, registry::Reply::Applied { .. }), "{reply:?}");
    Arc::new(state)
}

#[tokio::test]
async fn r37_a_claim_tells_the_guard_whether_the_watchdog_is_its_fence() {
    let Some(bench) = bench() else { return };
    let claims = &bench.disks.claims;
    claims.rewrite_all().unwrap();
    claims.acquire(&bench.request(&[])).await.unwrap();
    assert!(claims.rewrite_all().is_err(), "the fence is unknown before the node has started");

    let script = fenced_by(r#"kind = "script", program = "/bin/true""#);
    let (pushes, registry) = tokio::sync::watch::channel(script.clone());
    // Polled only once: the report of the watchdog must not depend on this task.
    futures::FutureExt::now_or_never(claims.follow_fencing("kiki".into(), registry));
    for (state, expected) in [(fenced_by(r#"kind = "watchdog""#), true), (script, false)] {
        pushes.send(state).unwrap();
        claims.rewrite_all().unwrap();
        assert_eq!(claims.all().unwrap()[0].content.fenced_by_watchdog, expected);
    }
}
