//! Types `docs/disks/mirror-snapshots.md`, and the growth of a disk in `docs/disks/mirror-drives.md`, on machines with
//! systemd. `tutorial_snapshots.rs` makes the commands of the backup and the restore fail.

use std::{fs, process::Command};

use tasuki_tests::{
    needs::{missing_program, skips},
    tutorial::{PAIR_AND_WITNESS, Page, Site},
};

const PAIR: [&str; 2] = ["kiki", "lala"];
/// `mkfs.xfs` refuses less than 300 MiB.
const DRIVE_BYTES: u64 = 320 << 20;
/// The backup that the page restores.
const BACKUP: &str = "/backup/2026-03-14-020000";
const GROUP: &str = r#"
[[group]]
name = "database"
servers = ["kiki", "lala"]

[[group.resource]]
name = "database-disk"
type = "mirror_disk"
metadata = "/srv/database.metadata"
mount = "/srv/database"
"#;
const RESIZE_EXT4: &str = "resize2fs /dev/tasuki/database-disk";
const ON_DRIVE: &str = "data = \"/dev/sdb\"\n";
const MARIADB: &str = r#"
[[group.resource]]
name = "database-server"
type = "systemd"
unit = "mariadb.service"
"#;

/// A pair with a witness. Each server has a blank `/dev/sdb`.
struct Pair {
    site: Site,
    /// The configuration without groups.
    base: String,
}

impl Pair {
    /// `None` after reporting a skip.
    fn form(copied: &[&str]) -> Option<Self> {
        let site = Site::boot_with_drives(&PAIR_AND_WITNESS, copied, &["dev/sdb"], DRIVE_BYTES);
        let site = site.inspect_err(|why| println!("skipped, because {why}")).ok()?;
        let sample = site.on("kiki").sh("cat /usr/share/doc/tasuki/examples/proxy.toml").unwrap();
        let base = sample.split_once("# Runs on every server").unwrap().0.to_owned();
        site.on("kiki").write("/etc/tasuki/cluster.toml", &base);
        site.type_section(&Page::read("tutorials/proxy.md").replace("curl --fail", "true"), "## 3. ");
        Some(Self { site, base })
    }

    #[track_caller]
    fn sh(&self, server: &str, script: &str) -> String {
        match self.site.on(server).sh(&format!("set -e; {script}")) {
            Ok(printed) => printed,
            Err(error) => panic!("{server}: {script}\n{error}"),
        }
    }

    fn await_success(&self, server: &str, command: &str) {
        self.site.on(server).until(command, || self.site.on(server).is(command));
    }

    fn push_groups(&self, groups: &str) {
        self.site.on("kiki").write("/etc/tasuki/cluster.toml", &format!("{}{groups}", self.base));
        self.sh("kiki", "tasuki config push --yes /etc/tasuki/cluster.toml");
    }

    /// Pushes the group, with `more` after the keys of its disk, and waits until it can fail over from kiki.
    fn push(&self, more: &str) {
        self.push_groups(&format!("{GROUP}{more}"));
        self.await_service("kiki");
    }

    fn await_service(&self, server: &str) {
        self.await_success(
            server,
            &format!("tasuki group status database | grep -E '^database +Online +{server}'"),
        );
        self.await_success(server, "[ $(tasuki mirror status | grep -cw green) = 2 ]");
    }

    fn move_to(&self, server: &str) {
        self.sh(server, &format!("tasuki group move database --to {server}"));
    }
}

#[test]
fn mariadb_is_backed_up_on_the_secondary_and_restored_on_both_replicas() {
    let Some(pair) = Pair::form(&["/etc/mysql"]) else { return };
    let (site, page) = (&pair.site, Page::read("disks/mirror-snapshots.md"));
    for server in PAIR {
        let settings = "[mariadbd]\ndatadir = /srv/database/mysql\ninnodb_log_file_size = 8M\n";
        site.on(server).write("/etc/mysql/mariadb.conf.d/90-cluster.cnf", settings);
        pair.sh(server, "mkdir /backup");
    }
    pair.push(ON_DRIVE);
    pair.sh(
        "kiki",
        "install -d -o mysql /srv/database/mysql; mariadb-install-db --user=mysql --skip-test-db",
    );
    pair.push(&format!("{ON_DRIVE}{MARIADB}"));
    pair.await_success("kiki", "mariadb-admin ping");
    let sql = |server, statements: &str| pair.sh(server, &format!("mariadb -Ne \"{statements}\""));
    sql("kiki", "CREATE DATABASE shop; CREATE TABLE shop.t (n INT); INSERT INTO shop.t VALUES (1), (2)");
    pair.sh("kiki", "echo old >/srv/database/file; sync /srv/database/file");

    site.type_block_on("lala", &page, "## Back up", 0);
    assert!(pair.sh("lala", "tasuki mirror snapshot list").contains("no snapshots"));
    sql("kiki", "DELETE FROM shop.t WHERE n = 1; INSERT INTO shop.t VALUES (3)");
    pair.sh("kiki", "echo new >/srv/database/file");
    let made = pair.sh("lala", "echo /backup/*");
    let [from, to] = [("lala", made.as_str()), ("kiki", BACKUP)]
        .map(|(server, path)| format!("/proc/{}/root{path}", site.on(server).first()));
    assert!(Command::new("cp").args(["-r", &from, &to]).status().unwrap().success());

    // A machine has a node only for the loop devices that it was given, or that Tasuki has made.
    let nodes = "for n in $(seq 0 255); do [ -e /dev/loop$n ] || { mknod /dev/loop$n b 7 $n; echo /dev/loop$n; }; done";
    pair.sh("kiki", &format!("{nodes} >/run/nodes"));
    site.type_block_on("kiki", &page, "## Read single files", 0);
    assert_eq!(pair.sh("kiki", "cat /mnt/file /srv/database/file; umount /mnt"), "old\nnew");
    pair.sh("kiki", "xargs rm </run/nodes");

    site.type_block_on("kiki", &page, "## Restore", 0);
    pair.await_success("kiki", "mariadb-admin ping");
    pair.await_service("kiki");
    assert_eq!(sql("kiki", "SELECT n FROM shop.t ORDER BY n"), "1\n2");
    pair.move_to("lala");
    assert_eq!(sql("lala", "SELECT n FROM shop.t ORDER BY n"), "1\n2");

    // The page's steps for a file system that is too damaged for the group to start.
    pair.move_to("kiki");
    pair.sh(
        "kiki",
        "tasuki group maintenance database; systemctl stop mariadb; umount /srv/database
         dd if=/dev/zero of=/dev/tasuki/database-disk bs=1M count=200 oflag=direct conv=nocreat,fsync
         tasuki group stop database; tasuki group maintenance database --end",
    );
    assert!(!site.on("kiki").is("tasuki group start database"));
    pair.push_groups(&(GROUP.replace("mount = \"/srv/database\"\n", "") + ON_DRIVE));
    pair.sh("kiki", "tasuki group reset database; tasuki --idempotent group start database");
    pair.sh("kiki", "tasuki --idempotent group move database --to kiki");
    let shortened = page.replace("systemctl stop mariadb &&", "").replace("umount /srv/database &&", "");
    site.type_block_on("kiki", &shortened, "## Restore", 0);
    pair.sh("kiki", "tasuki group stop database");
    pair.push_groups(&format!("{GROUP}{ON_DRIVE}{MARIADB}"));
    pair.sh("kiki", "tasuki group start database");
    assert_eq!(sql("kiki", "SELECT n FROM shop.t ORDER BY n"), "1\n2");
}

#[test]
fn the_target_of_an_interrupted_resync_is_reverted_and_forced() {
    let Some(mut pair) = Pair::form(&[]) else { return };
    let keys = format!("{ON_DRIVE}snapshot_before_resync = true\n");
    pair.push(&keys);
    let fill = |pair: &Pair| {
        pair.sh(
            "kiki",
            "cd /srv/database; head -c 48M /dev/urandom | dd of=file conv=notrunc,fsync bs=1M; cksum file",
        )
    };
    let consistent = fill(&pair);
    pair.push(&format!("{keys}resync = {{ floor = \"256 KiB\", ceiling = \"256 KiB\" }}\n"));

    let checksum_of_drive = "dd if=/dev/sdb iflag=direct bs=4M | cksum";
    pair.sh("lala", "ip link set interconnect down");
    assert_ne!(fill(&pair), consistent);
    let outdated = pair.sh("lala", checksum_of_drive);
    pair.sh("lala", "ip link set interconnect up");
    let lala = pair.site.on("lala");
    lala.until("the resync has overwritten blocks", || pair.sh("lala", checksum_of_drive) != outdated);
    pair.site.power_off("kiki");
    pair.await_success("lala", "tasuki cluster status | grep -E '^kiki +down'");
    pair.sh("lala", "tasuki mirror status | grep 'lala.*Inconsistent'");

    pair.site.type_block_on("lala", &Page::read("disks/mirror-snapshots.md"), "## Before a resync", 0);
    assert_eq!(pair.sh("lala", "cd /srv/database; cksum file"), consistent);
    assert!(pair.sh("lala", "tasuki mirror snapshot list").contains("no snapshots"));
}

/// Why this host cannot test a file system, if it cannot.
fn impossible(file_system: &str) -> Option<String> {
    let is_known = fs::read_to_string("/proc/filesystems").unwrap().contains(&format!("\t{file_system}\n"));
    let loads = || Command::new("modprobe").arg(file_system).output().is_ok_and(|done| done.status.success());
    missing_program(&[&format!("mkfs.{file_system}")])
        .or_else(|| (!is_known && !loads()).then(|| format!("this kernel cannot mount {file_system}")))
}

#[test]
fn the_reflink_script_takes_and_deletes_a_snapshot() {
    if skips(impossible("xfs")) {
        return;
    }
    let Some(pair) = Pair::form(&[]) else { return };
    let script = Page::read("disks/mirror-snapshots.md").block("## LVM, ZFS and reflinks", "sh");
    for server in PAIR {
        pair.site.on(server).write("/usr/local/sbin/reflink", &script);
        pair.sh(server, "chmod +x /usr/local/sbin/reflink; mkfs.xfs -q /dev/sdb; mount /dev/sdb /mnt");
        pair.sh(server, "truncate -s 32M /mnt/data");
    }
    pair.push("data = \"/mnt/data\"\nsnapshot_command = \"/usr/local/sbin/reflink\"\n");

    // Freezing empties the journal, which `debugfs` does not read.
    pair.sh("kiki", "echo old >/srv/database/file; fsfreeze -f /srv/database; fsfreeze -u /srv/database");
    pair.sh("kiki", "tasuki mirror snapshot database --name nightly");
    pair.sh("kiki", "echo new >/srv/database/file; sync --file-system /srv/database");
    assert!(pair.sh("kiki", "tasuki mirror snapshot list").contains("/mnt/data.nightly"));
    assert_eq!(pair.sh("lala", "debugfs -R 'cat file' /mnt/data.nightly"), "old");
    pair.sh("kiki", "tasuki mirror snapshot delete database nightly");
    assert_eq!(pair.sh("lala", "ls /mnt"), "data");
}

/// Doubles a disk of `mebibytes`, and checks that both servers see the new size and an earlier file.
fn grow(file_system: &str, mebibytes: u32, command: &str) {
    if skips(impossible(file_system)) {
        return;
    }
    let Some(pair) = Pair::form(&[]) else { return };
    let set_size =
        |mebibytes: u32| PAIR.map(|server| pair.sh(server, &format!("truncate -s {mebibytes}M /srv/data")));
    set_size(mebibytes);
    pair.push(&format!("data = \"/srv/data\"\nfilesystem = \"{file_system}\"\n"));
    pair.sh("kiki", "echo kept >/srv/database/file");

    // Without CAP_SYS_RESOURCE, which some hosts withhold, ext4 can grow only while it is unmounted.
    let must_unmount =
        file_system == "ext4" && !pair.site.on("kiki").is("setpriv --dump | grep -w sys_resource");
    if must_unmount {
        pair.sh("kiki", "tasuki group maintenance database; umount /srv/database");
        pair.sh("kiki", "e2fsck -fp /dev/tasuki/database-disk");
    }
    set_size(2 * mebibytes);
    let page = Page::read("disks/mirror-drives.md").replace(RESIZE_EXT4, command);
    pair.site.type_block_on("kiki", &page, "## Grow a disk", 0);
    if must_unmount {
        pair.sh("kiki", "tasuki group maintenance database --end");
        pair.await_success("kiki", "mountpoint /srv/database");
    }
    for server in PAIR {
        pair.sh(server, &format!("tasuki --idempotent group move database --to {server}"));
        pair.await_service(server);
        let size = pair.sh(server, "df --block-size=1M --output=size /srv/database | tail -n 1");
        assert!(size.parse::<u32>().unwrap() > mebibytes, "{server} has {size} MiB");
        assert_eq!(pair.sh(server, "cat /srv/database/file"), "kept");
    }
}

#[test]
fn ext4_grows() {
    grow("ext4", 32, RESIZE_EXT4);
}

#[test]
fn xfs_grows_in_use() {
    grow("xfs", 304, "xfs_growfs /srv/database");
}

#[test]
fn btrfs_grows_in_use() {
    grow("btrfs", 256, "btrfs filesystem resize max /srv/database");
}
