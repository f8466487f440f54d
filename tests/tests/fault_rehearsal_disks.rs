//! The rehearsal of a mirrored disk, on its primary and on its secondary.

use std::{fs, io, path::Path, time::Duration};

use tasuki_tests::{
    hosts::{NAMES, await_true, mirrored::MirroredCluster, witness::Witness},
    needs::skips,
};

#[test]
fn a_mirrored_disk_shows_its_usage_and_a_secondary_that_could_not_mount_it() {
    if skips(MirroredCluster::impossible()) {
        return;
    }
    let service = |_: &Path| Ok("sh -c 'exec sleep 9999'".to_owned());
    let stage = MirroredCluster::form(Duration::from_secs(4), 32, service).unwrap();
    let _witness = Witness::join(&stage.cluster).unwrap();
    stage.await_whole().unwrap();
    stage.cluster.await_newest_level().unwrap();
    let primary = stage.active().unwrap();
    let secondary = 1 - primary;
    let rehearse = || stage.said(primary, &["check", "--now"]).unwrap().1;
    let status = || stage.must(primary, &["status"]).unwrap();
    let has_usage = || {
        let check = rehearse();
        assert!(!check.contains("TSK-1990"), "{check}");
        io::Result::Ok(status().contains("Disks: md "))
    };
    await_true("the usage", has_usage).unwrap();

    fs::create_dir_all(&stage.mount).unwrap();
    let mount = stage.mount.display().to_string();
    let on_secondary =
        |command: &[&str]| assert!(stage.cluster.lab().run(secondary, command).unwrap().status.success());
    on_secondary(&["mount", "-t", "tmpfs", "other", &mount]);
    let check = rehearse();
    on_secondary(&["umount", &mount]);
    assert!(check.contains(&format!("TSK-1990: {} is not ready", NAMES[secondary])), "{check}");
    assert!(check.contains(&format!("other is mounted at {mount} already")), "{check}");
    assert!(has_usage().unwrap());
}
