//! Device backends that need their own kernel, tested in virtual machines (`tests/vm`). R34: the device waits
//! for the next process when its server is killed.

#![allow(clippy::unwrap_used)]

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Longer than any of these virtual machines takes, even on a busy host.
const LIMIT: &str = "400";

fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/vm")
}

/// The console output of a machine that ran the scenario. `None` if the test is skipped, with a notice.
fn run(scenario: &str, program: &str, backend: &str, release: &str, module: &str) -> Option<String> {
    let needed = [
        "qemu-system-x86_64",
        "busybox",
        "cpio",
        "depmod",
        "modprobe",
        "dpkg-deb",
        "apt-get",
        "mkfs.ext4",
        "xz",
    ];
    let missing = needed.iter().find(|program| {
        !Command::new("sh").args(["-c", &format!("command -v {program}")]).output().unwrap().status.success()
    });
    if let Some(missing) = missing {
        eprintln!("skipped, because {missing} is missing");
        return None;
    }
    let base =
        std::env::var_os("TASUKI_VM_DIR").map_or_else(|| env!("CARGO_TARGET_TMPDIR").into(), PathBuf::from);
    let kit = base.join(format!("vm-{backend}"));
    if !kit.join("made-2").exists() {
        let built = Command::new("sh")
            .arg(scripts().join("build.sh"))
            .arg(&kit)
            .args([release, module])
            .output()
            .unwrap();
        if !built.status.success() {
            eprintln!(
                "skipped, because the kernel cannot be had: {}",
                String::from_utf8_lossy(&built.stderr)
            );
            return None;
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let inside = dir.path().join("scenario");
    fs::create_dir(&inside).unwrap();
    fs::copy(scripts().join("scenarios").join(scenario), inside.join("scenario.sh")).unwrap();
    fs::write(inside.join("order"), backend).unwrap();
    fs::File::create(inside.join("image")).unwrap().set_len(32 * 1024 * 1024).unwrap();
    good(Command::new("mkfs.ext4").args(["-q", "-F", "-b", "4096"]).arg(inside.join("image")));
    // How far below target/debug a test lies is up to Cargo.
    let test = std::env::current_exe().unwrap();
    let program = test.ancestors().map(|dir| dir.join("examples").join(program)).find(|file| file.is_file());
    let program = program.expect("the example is not built; run `cargo build --workspace --examples` first");
    let first = dir.path().join("initrd");
    good(Command::new("sh").arg(scripts().join("pack.sh")).args([&kit, &inside, &first, &program]));
    let console = machine(&kit.join("vmlinuz"), &first);
    if !console.contains("Kernel panic") {
        return Some(console);
    }
    // CPU emulation occasionally crashes the guest kernel. A second crash fails the test.
    eprintln!("the machine's kernel failed, and is started once more:\n{console}");
    Some(machine(&kit.join("vmlinuz"), &first))
}

/// Runs a machine until it exits, and returns its console output.
fn machine(kernel: &Path, first: &Path) -> String {
    let seen = Command::new("timeout")
        .args([LIMIT, "qemu-system-x86_64", "-no-reboot"])
        // QEMU 7.2 sometimes emulates `cmpxchg16b` wrongly, and newer kernels use it to allocate memory.
        .args(["-accel", "tcg,thread=multi", "-machine", "q35", "-cpu", "max,cx16=off", "-smp", "1"])
        .args(["-m", "768"])
        .args(["-nodefaults", "-display", "none", "-monitor", "none", "-nic", "none", "-serial", "stdio"])
        .arg("-kernel")
        .arg(kernel)
        .arg("-initrd")
        .arg(first)
        .args(["-append", "console=ttyS0 quiet panic=-1 oops=panic mitigations=off cryptomgr.notests"])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    String::from_utf8_lossy(&seen.stdout).into_owned()
}

fn good(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Checks that the device waited for its next server without errors or data loss, and that `cut` removed it.
fn outlived(console: &str, node: &str) {
    let assert_printed = |what: &str| assert!(console.contains(what), "{what} is missing in\n{console}");
    assert_printed(&format!("MARK server said /dev/tasuki/data is {node}"));
    assert_printed("MARK killed");
    assert_printed("MARK nothing failed");
    assert_printed("MARK detached with 0");
    assert_printed("MARK found first and 300 lines");
    assert_printed("TSK-1837");
    assert_printed("mounted at /mnt");
    assert_printed("MARK cut off with 0");
    assert_printed("MARK writing fails");
    assert_printed("MARK end of the scenario");
    assert!(!console.contains("MARK not mounted"), "{console}");
    assert!(!console.contains("the kernel complains"), "{console}");
}

#[test]
fn r34_a_device_of_the_kernels_nbd_client_waits_for_the_next_process() {
    let Some(console) = run("device_outlives.sh", "volume_device", "nbd", "", "nbd") else { return };
    outlived(&console, "/dev/nbd");
}

#[test]
fn r34_a_device_of_the_user_space_block_driver_waits_for_the_next_process() {
    let ublk = run("device_outlives.sh", "volume_device", "ublk", "bookworm-backports", "ublk_drv");
    let Some(console) = ublk else { return };
    outlived(&console, "/dev/ublkb");
}

fn kernel_version(console: &str) -> (u32, u32) {
    let release = console.split_once("MARK kernel ").unwrap().1;
    let mut numbers = release.split(['.', '-']).map(|number| number.parse().unwrap());
    (numbers.next().unwrap(), numbers.next().unwrap())
}

/// Checks that the device grew with its volume, and that the new space is usable.
fn grew(console: &str) {
    let assert_printed = |what: &str| assert!(console.contains(what), "{what} is missing in\n{console}");
    assert_printed("MARK server said grown to 67108864");
    assert_printed("MARK size 33554432 became 67108864");
    assert_printed("MARK written beyond the old end");
    assert_printed("MARK the volume has new");
    assert_printed("MARK detached with 0");
}

#[test]
fn a_device_of_the_kernels_nbd_client_grows_with_its_volume() {
    let Some(console) = run("device_grows.sh", "volume_device", "nbd", "", "nbd") else { return };
    grew(&console);
}

#[test]
fn a_device_of_the_user_space_block_driver_grows_with_its_volume() {
    let ublk = run("device_grows.sh", "volume_device", "ublk", "bookworm-backports", "ublk_drv");
    let Some(console) = ublk else { return };
    if kernel_version(&console) >= (6, 16) {
        return grew(&console);
    }
    assert!(console.contains("gets its new size when its group is moved or restarted"), "{console}");
    assert!(console.contains("MARK size 33554432 became 33554432"), "{console}");
    assert!(console.contains("MARK detached with 0"), "{console}");
    eprintln!("skipped in part, because a ublk device cannot grow before Linux 6.16");
}

/// The same with a mirrored volume: killing its server or the peer causes no I/O error, both replicas end up
/// equal, and self-fencing removes the device.
fn mirrored(console: &str, node: &str) {
    let assert_printed = |what: &str| assert!(console.contains(what), "{what} is missing in\n{console}");
    assert_printed(&format!("MARK server said /dev/tasuki/data is {node}"));
    assert_printed("MARK killed");
    assert_printed("MARK server said resync");
    assert_printed("MARK server said back");
    assert_printed("MARK server said out");
    assert_printed("MARK nothing failed");
    assert_printed("MARK closed with 0");
    assert_printed("MARK the copies are equal");
    assert_printed("MARK found first and 300 lines");
    assert_printed("MARK stood down with 0");
    assert_printed("MARK writing fails");
    assert_printed("MARK end of the scenario");
    assert!(!console.contains("MARK not mounted"), "{console}");
    assert!(!console.contains("the kernel complains"), "{console}");
}

#[test]
#[ignore = "one more machine: just vm-mirror"]
fn r34_a_mirrored_device_of_the_kernels_nbd_client_waits_for_the_next_process() {
    let Some(console) = run("device_mirror.sh", "pair", "nbd", "", "nbd") else { return };
    mirrored(&console, "/dev/nbd");
}

#[test]
fn r34_a_mirrored_device_of_the_user_space_block_driver_waits_for_the_next_process() {
    let ublk = run("device_mirror.sh", "pair", "ublk", "bookworm-backports", "ublk_drv");
    let Some(console) = ublk else { return };
    mirrored(&console, "/dev/ublkb");
}

#[test]
fn r34_a_ublk_device_reads_beside_a_flush_and_fails_a_full_queue_when_its_server_dies() {
    let ublk = run("device_stalled.sh", "pair", "ublk", "bookworm-backports", "ublk_drv");
    let Some(console) = ublk else { return };
    for what in ["without the driver", "FUA is 1", "read beside a flush", "140 writes have failed"] {
        assert!(console.contains(&format!("MARK {what}")), "{what} is missing in\n{console}");
    }
}
