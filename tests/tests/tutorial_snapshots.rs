//! Types the backup and the restore of `docs/disks/mirror-snapshots.md` on each file system, into a shell that goes on
//! after a failed command, as an interactive one does.

use std::{fs, io, path::Path, process::Command};

use tasuki_tests::{
    hosts::{
        ClusterOptions, GROUP, await_true,
        mirrored::{DISK, MirroredCluster},
        witness::Witness,
    },
    ledger,
    needs::{missing_program, skips},
    tutorial::Page,
};

/// The backup that the page restores.
const DATE: &str = "2026-03-14-020000";
/// Prints the test's files with their content.
const FILES: &str = "grep -r . files | sort";
const BACKED_UP: &str = "files/changed:old\nfiles/deleted:old\n";
const LIVE: &str = "files/added:new\nfiles/changed:new\n";
/// Printed after a block, unless that has ended the shell.
const PROMPT: &str = "the shell is still there";

/// Unwraps, printing multi-line errors verbatim.
#[track_caller]
fn done<T>(outcome: io::Result<T>) -> T {
    match outcome {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

/// A pair whose service keeps a file on the mirrored disk open.
struct Pair {
    stage: MirroredCluster,
    page: Page,
}

impl Pair {
    fn form(file_system: &str, mebibytes: u32) -> Self {
        let service = |mount: &Path| {
            let (script, ledger) = (mount.with_file_name("service"), ledger::program());
            let start = format!("echo $$ >$0.process; exec {ledger} {}/ledger \"$@\"", mount.display());
            fs::write(&script, start)?;
            Ok(format!("/bin/sh {}", script.display()))
        };
        let (options, keys) = (done(ClusterOptions::new()), format!("filesystem = \"{file_system}\""));
        let prepare =
            |dir: &Path| ["backup", "image"].iter().try_for_each(|name| fs::create_dir(dir.join(name)));
        let stage = done(MirroredCluster::form_from(options, mebibytes, &keys, prepare, service));
        Self { stage, page: Page::read("disks/mirror-snapshots.md") }
    }

    /// Runs a script on a server, in the directory that has the backups and the mount points.
    #[track_caller]
    fn sh(&self, server: usize, script: &str) -> String {
        done(self.stage.on_disk(server, &format!("cd ..; {script}")))
    }

    #[track_caller]
    fn files(&self, server: usize) -> String {
        done(self.stage.on_disk(server, FILES))
    }

    /// A section's block, with this cluster's names and paths.
    fn block(&self, heading: &str) -> String {
        self.block_for_disk(heading, DISK)
    }

    fn block_for_disk(&self, heading: &str, disk: &str) -> String {
        let dir = self.stage.areas.path().display();
        self.page
            .block(heading, "sh")
            .replace("/mnt", &format!("{dir}/image"))
            .replace("/backup", &format!("{dir}/backup"))
            .replace("/var/tmp", &dir.to_string())
            .replace("/srv/database", &self.stage.mount.to_string_lossy())
            .replace("database-disk", disk)
            .replace(" database", &format!(" {GROUP}"))
    }

    /// Replaces the backup with one that the page makes of an empty disk with this name and size.
    #[track_caller]
    fn back_up_empty_disk(&self, server: usize, disk: &str, bytes: u64) {
        let faults =
            format!(r#"rm -rf backup/{DATE}; tasuki() {{ :; }}; cp() {{ truncate -s {bytes} "$3"; }}"#);
        assert!(self.type_block(server, &faults, &self.block_for_disk("## Back up", disk)));
    }

    /// Types a block after `faults`, which may redefine its commands. Returns whether it has succeeded.
    #[track_caller]
    fn type_block(&self, server: usize, faults: &str, block: &str) -> bool {
        let cluster = &self.stage.cluster;
        let script = format!(
            r#"cd {dir} || exit
service=$(cat service.process)
tasuki() {{ {program} --data {data} "$@"; }}
systemctl() {{ kill "$service"; while kill -0 "$service" 2>/dev/null; do sleep 0.1; done; }}
date() {{ echo {DATE}; }}
{faults}
{block}echo "{PROMPT}: $?""#,
            dir = self.stage.areas.path().display(),
            program = cluster.make().program.display(),
            data = cluster.data(server).display(),
        );
        let output = done(cluster.lab().run(server, &["sh", "-c", &script]));
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        println!("--- {} {faults}\n{printed}", block.lines().next().unwrap());
        assert!(printed.contains(PROMPT), "the block has ended the shell");
        printed.contains(&format!("{PROMPT}: 0\n"))
    }
}

/// Why this host cannot test a file system, if it cannot.
fn impossible(file_system: &str) -> Option<String> {
    let is_known =
        || fs::read_to_string("/proc/filesystems").unwrap().contains(&format!("\t{file_system}\n"));
    let loads = || Command::new("modprobe").arg(file_system).output().is_ok_and(|done| done.status.success());
    MirroredCluster::impossible()
        .or_else(|| missing_program(&[&format!("mkfs.{file_system}"), "blockdev", "wipefs"]))
        .or_else(|| (!is_known() && !loads()).then(|| format!("this kernel cannot mount {file_system}")))
}

/// `read_options` are the mount options that the page gives for an image beside the live disk.
fn back_up_and_restore(file_system: &str, mebibytes: u32, read_options: &str) {
    if skips(impossible(file_system)) {
        return;
    }
    let pair = Pair::form(file_system, mebibytes);
    let stage = &pair.stage;
    let _witness = done(Witness::join(&stage.cluster));
    done(stage.await_whole());
    done(stage.cluster.await_newest_level());
    let primary = done(stage.active());
    let secondary = 1 - primary;
    let (backup, restore) = (pair.block("## Back up"), pair.block("## Restore"));

    // Only `fsync` has made these durable, so the image has a journal to replay.
    done(
        stage.on_disk(
            primary,
            "mkdir files; cd files; echo old | tee changed >deleted; sync changed deleted .",
        ),
    );
    assert!(pair.type_block(secondary, "", &backup));
    assert!(done(stage.must(primary, &["mirror", "snapshot", "list"])).contains("no snapshots"));
    let image = pair.sh(primary, "find backup -name '*.img'").trim().to_owned();
    done(stage.on_disk(primary, "cd files; rm deleted; echo new | tee changed >added"));

    let is_harmless = |case: &str, server: usize, faults: &str| {
        let has_succeeded = pair.type_block(server, faults, &restore);
        assert_eq!(pair.files(primary), LIVE, "{case}");
        assert!(!has_succeeded, "{case}");
    };
    pair.sh(primary, &format!("head -c 1M {image} >start; head -c 1M /dev/zero 1<>{image}"));
    is_harmless("the image is corrupt", primary, "");
    pair.sh(primary, &format!("cat start 1<>{image}"));
    is_harmless("the backup is missing", primary, "mv backup away");
    pair.sh(primary, "mv away backup");
    is_harmless("this is the secondary", secondary, "");

    let bytes: u64 = pair.sh(primary, &format!("stat --format=%s {image}")).trim().parse().unwrap();
    pair.sh(primary, &format!("mv backup/{DATE} away"));
    pair.back_up_empty_disk(primary, "other", bytes);
    is_harmless("the backup is of another disk", primary, "");
    let rename = format!(
        "(cd backup/{DATE}; mv other.img {DISK}.img; mv other.info {DISK}.info; sha256sum {DISK}.* >SHA256SUMS)"
    );
    is_harmless("the backup is of another disk, and was renamed", primary, &rename);
    let (checks, _) = restore.split_once("tasuki group maintenance").unwrap();
    let checks_for_grown_disk = format!("{}true\n", checks.replace(" -eq ", " -le "));
    for (case, other_bytes) in
        [("the backup is larger", bytes + 4096), ("the backup is smaller", bytes - 4096)]
    {
        pair.back_up_empty_disk(primary, DISK, other_bytes);
        is_harmless(case, primary, "");
        assert_eq!(pair.type_block(primary, "", &checks_for_grown_disk), other_bytes < bytes, "{case}");
    }
    pair.sh(primary, &format!("rm -r backup/{DATE}; mv away backup/{DATE}"));
    let is_served = || Ok(!stage.cluster.lab().processes(primary, &["ledger"])?.is_empty());
    assert!(done(is_served()), "a restore that was refused has stopped the service");

    is_harmless("the service still runs", primary, "systemctl() { :; }");

    // The restore below proves that this leaves the first backup intact.
    let full = r#"date() { echo later; }; cp() { head -c 1M "$2" >"$3"; return 1; }"#;
    assert!(!pair.type_block(secondary, full, &backup));
    assert!(done(stage.must(primary, &["mirror", "snapshot", "list"])).contains("nightly"));
    done(stage.must(primary, &["mirror", "snapshot", "delete", GROUP, "nightly"]));

    // With older kernels the page asks for another machine, and all of this cluster's share one kernel.
    if file_system != "btrfs" || Path::new("/sys/fs/btrfs/features/temp_fsid").exists() {
        let read = pair.block("## Read single files").replace("-o loop", &format!("-o {read_options}"));
        assert!(pair.type_block(primary, "", &read));
        assert_eq!(pair.sh(primary, &format!("(cd image; {FILES}); umount image; rm copy.img")), BACKED_UP);
        assert_eq!(pair.files(primary), LIVE);
    }

    let mounted_twice = "mount --bind mnt image";
    assert!(!pair.type_block(primary, mounted_twice, &restore));
    assert_eq!(pair.sh(primary, &format!("(cd image; {FILES}); mount --move image mnt")), LIVE);

    // The last attempt has stopped the service.
    assert!(pair.type_block(primary, "systemctl() { :; }", &restore));
    done(stage.told(await_true("the service's restart", is_served)));
    done(stage.await_whole());
    assert_eq!(pair.files(primary), BACKED_UP);
    done(stage.cluster.move_to(secondary));
    assert_eq!(pair.files(secondary), BACKED_UP);
}

#[test]
fn ext4_is_restored_and_a_failed_restore_leaves_it_untouched() {
    back_up_and_restore("ext4", 32, "loop");
}

#[test]
fn xfs_is_restored_and_a_failed_restore_leaves_it_untouched() {
    // `mkfs.xfs` refuses less than 300 MiB.
    back_up_and_restore("xfs", 304, "loop,nouuid");
}

#[test]
fn btrfs_is_restored_and_a_failed_restore_leaves_it_untouched() {
    back_up_and_restore("btrfs", 128, "loop");
}
