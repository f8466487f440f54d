//! What can hold a shared disk, and what only looks as if it did.

use std::{io::Read as _, os::unix::net::UnixListener, process::Child};

use super::*;

/// A process that has run a script and now sleeps. It is killed on drop.
struct Sleeper(Child);

impl Sleeper {
    fn is_alive(&mut self) -> bool {
        self.0.try_wait().unwrap().is_none()
    }

    fn was_killed(mut self) -> bool {
        !self.0.wait().unwrap().success()
    }
}

impl Drop for Sleeper {
    fn drop(&mut self) {
        let _it_may_have_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl Bench {
    /// The script ends in `exec`, or in a command that executes its arguments.
    fn sleeper(&self, script: &str) -> Sleeper {
        let script = format!("{script} sh -c 'echo; exec sleep 60'");
        let mut child = self.shell(&script).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        Sleeper(child)
    }

    async fn start(&self) -> oneshot::Receiver<String> {
        self.disks.start(&self.request(&[]), &mut Vec::new()).await.unwrap().unwrap()
    }

    async fn assert_stops(&self) {
        self.disks.stop(&self.request(&[]), &mut Vec::new()).await.unwrap();
        assert_eq!(self.disks.running().await.unwrap(), []);
        rustix::fs::open(&self.device, rustix::fs::OFlags::EXCL, rustix::fs::Mode::empty()).unwrap();
    }

    async fn assert_held_by(&self, holder: &str) {
        let request = self.request(&[("stop_timeout", Value::Duration(1000))]);
        let error = self.disks.stop(&request, &mut Vec::new()).await.unwrap_err().to_string();
        assert!(error.contains("TSK-1814") && error.contains(holder), "{error}");
        assert_eq!(disks(self.dir.path()).running().await.unwrap().len(), 1, "also for the next node");
    }
}

#[tokio::test]
async fn r37_a_disk_that_the_kernel_holds_does_not_stop_until_it_is_released() {
    let Some(bench) = bench() else { return };
    bench.start().await;
    let socket = UnixListener::bind(bench.mount().join("socket")).unwrap();
    bench.assert_held_by("the Unix socket").await;
    drop(socket);
    bench.assert_stops().await;

    bench.start().await;
    bench.sh("mkdir mnt/a mnt/b merged; mount -t overlay -o lowerdir=$DIR/mnt/a:$DIR/mnt/b none merged");
    bench.assert_held_by("the overlay at").await;
    bench.sh("umount merged");
    bench.assert_stops().await;

    bench.start().await;
    let mut sandbox = bench.sleeper("exec unshare --map-root-user --mount");
    bench.assert_held_by("in the mount namespace of").await;
    assert!(sandbox.is_alive(), "it has never used the disk");
    drop(sandbox);
    bench.assert_stops().await;
}

#[tokio::test]
async fn r37_a_user_is_ended_after_a_lazy_unmount_but_not_that_of_the_next_mount() {
    let Some(bench) = bench() else { return };
    bench.start().await;
    let user = bench.sleeper("cd mnt; exec");
    bench.sh("fsfreeze --freeze mnt; umount --lazy mnt; mount -t tmpfs $DEVICE mnt");
    let mut other = bench.sleeper("cd mnt; exec");
    bench.assert_stops().await;
    assert!(user.was_killed() && other.is_alive());
    bench.sh("mountpoint mnt");
}

#[tokio::test]
async fn a_mount_at_the_path_of_a_covered_one_stays() {
    let Some(bench) = bench() else { return };
    bench.start().await;
    bench.sh("mkdir -p srv/bound; mount --bind mnt srv/bound; mount -t tmpfs none srv");
    bench.sh("mkdir srv/bound; mount -t tmpfs none srv/bound");
    bench.assert_held_by("srv/bound").await;
    bench.sh("umount srv/bound; umount srv");
    bench.assert_stops().await;
}

#[tokio::test]
async fn what_is_bound_into_a_disk_keeps_its_users_and_its_own_mounts() {
    let Some(bench) = bench() else { return };
    bench.start().await;
    bench.sh("mkdir dev mnt/dev; mount -t tmpfs none dev; mkdir dev/pts; mount -t tmpfs none dev/pts");
    bench.sh("mount --rbind dev mnt/dev");
    // The second mount on `over` propagates onto the disk, and its unmount there would propagate back.
    bench.sh("mkdir over mnt/over; mount --bind over mnt/over; mount -t tmpfs none over");
    let mut users = ["cd dev; exec", "cd mnt/dev; exec", "exec unshare --mount --propagation unchanged"]
        .map(|script| bench.sleeper(script));
    bench.assert_stops().await;
    assert!(users.iter_mut().all(Sleeper::is_alive));
    bench.sh("mountpoint dev/pts; mountpoint over");
}

#[tokio::test]
async fn a_device_that_is_mounted_elsewhere_is_neither_started_nor_unmounted_nor_handed_over() {
    let Some(bench) = bench() else { return };
    bench.sh("mkdir home; mount $DEVICE home");
    let (mut user, request) = (bench.sleeper("cd home; exec"), bench.request(&[]));
    let error = bench.disks.start(&request, &mut Vec::new()).await.unwrap_err();
    assert!(matches!(error, AgentError::Misconfigured(_)), "{error}");
    bench.assert_held_by("home").await;
    assert!(user.is_alive());
    drop(user);
    bench.sh("umount home");
    bench.start().await;
    bench.assert_stops().await;
}

#[tokio::test]
async fn another_disk_with_the_same_device_number_is_left_alone() {
    let Some(bench) = bench() else { return };
    bench.start().await;
    bench.sh("umount mnt; losetup --detach $DEVICE; cp data other");
    bench.sh("for try in $(seq 50); do losetup $DEVICE other && break; sleep 0.1; done; mkdir home; mount $DEVICE home");
    bench.disks.stop(&bench.request(&[]), &mut Vec::new()).await.unwrap();
    bench.sh("mountpoint home");
}

#[tokio::test]
async fn r37_btrfs_is_known_after_its_link_and_its_device_have_gone() {
    let Some(bench) = bench_with("btrfs") else { return };
    bench.sh("ln -s $DEVICE link");
    let link = Value::String(bench.dir.path().join("link").display().to_string());
    let request = bench.request(&[("device", link)]);
    let _ended = bench.disks.start(&request, &mut Vec::new()).await.unwrap();
    // A device that is detached while in use goes with its last user.
    bench.sh("truncate -s 320M new; new=$(losetup -f --show new); btrfs replace start -B 1 $new mnt; losetup -d $new");
    bench.sh("rm link; btrfs subvolume create mnt/sub");
    assert!(matches!(bench.disks.probe(&request).await.unwrap(), RunStatus::Running(_)));
    let user = bench.sleeper("cd mnt/sub; exec");
    bench.sh("mkdir mnt/a mnt/b merged; mount -t overlay -o lowerdir=$DIR/mnt/a:$DIR/mnt/b none merged");
    bench.assert_held_by("in use by").await;
    bench.sh("umount merged");
    bench.assert_stops().await;
    assert!(user.was_killed());
}

#[tokio::test]
async fn a_file_system_that_has_shut_down_fails_and_its_users_are_still_found() {
    for bench in ["xfs", "ext4"].into_iter().map_while(bench_with) {
        let ended = bench.start().await;
        let user = bench.sleeper("cd mnt; exec");
        bench.sh("xfs_io -x -c shutdown mnt");
        let why = tokio::time::timeout(std::time::Duration::from_secs(30), ended).await.unwrap().unwrap();
        assert!(why.contains("has shut down"), "{why}");
        bench.assert_stops().await;
        assert!(user.was_killed());
    }
}

#[tokio::test]
async fn the_record_of_an_older_version_is_adopted() {
    let Some(bench) = bench() else { return };
    bench.sh(
        r#"mkdir mnt; mount $DEVICE mnt; printf '{"group":"db","resource":"data","epoch":7,"boot":"this",
        "content":{"device":"%s","mount":"%s"}}' $DEVICE $DIR/mnt >run/typed/disk/db.data.json"#,
    );
    assert!(matches!(bench.disks.probe(&bench.request(&[])).await.unwrap(), RunStatus::Running(_)));
    bench.assert_stops().await;
}

#[tokio::test]
async fn a_start_sees_the_writes_of_another_server_although_the_device_stayed_open() {
    let Some(bench) = bench() else { return };
    let mut path_checker = bench.sleeper("exec <$DEVICE; dd bs=1M count=64 of=/dev/null 2>/dev/null; exec");
    bench.sh("debugfs -w -R 'mkdir from-elsewhere' data; e2label data elsewhere");
    bench.start().await;
    bench.sh("test -d mnt/from-elsewhere");
    bench.assert_stops().await;
    bench.sh("test \"$(e2label data)\" = elsewhere");
    assert!(path_checker.is_alive());
}
