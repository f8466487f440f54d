//! Types the procedures of `docs/disks/mirror.md`, on machines with systemd.

use tasuki_tests::{
    needs::{missing_program, skips},
    systemd_container::SystemdContainer,
    tutorial::{Host, PAIR_AND_WITNESS, Page, Site},
};

const PAIR: [&str; 2] = ["kiki", "lala"];
const MIMI: Host = Host { name: "mimi", public: 87, interconnect: Some(3) };
/// The areas of the page's example.
const DRIVES: [&str; 2] = ["dev/sdb1", "dev/sdb2"];
const DRIVE_BYTES: u64 = 64 << 20;
/// A second disk, whose sparse file a test can keep from growing.
const LOG_DISK: &str = r#"
[[group.resource]]
name = "log-disk"
type = "mirror_disk"
data = "/srv/drive/log"
metadata = "/srv/log.metadata"
"#;
/// The export's key, and a resource that keeps the group from becoming empty.
const EXPORT_AND_ADDRESS: &str = r#"export_port = 10809

[[group.resource]]
name = "database-ip"
type = "floating_ip"
address = "10.1.0.88"
"#;

/// A pair with a witness, and the page.
struct Cluster {
    site: Site,
    page: Page,
    /// The configuration without groups.
    base: String,
}

impl Cluster {
    /// `None` after reporting a skip. The `spare` machines do not join.
    fn form(spare: &[Host]) -> Option<Self> {
        let site = Site::boot_with_drives(&[&PAIR_AND_WITNESS, spare].concat(), &[], &DRIVES, DRIVE_BYTES);
        let site = site.inspect_err(|why| println!("skipped, because {why}")).ok()?;
        let sample = site.on("kiki").sh("cat /usr/share/doc/tasuki/examples/proxy.toml").unwrap();
        let base = sample.split_once("# Runs on every server").unwrap().0.to_owned();
        site.on("kiki").write("/etc/tasuki/cluster.toml", &base);
        site.type_section(&Page::read("tutorials/proxy.md").replace("curl --fail", "true"), "## 3. ");
        Some(Self { site, page: Page::read("disks/mirror.md"), base })
    }

    fn on(&self, server: &str) -> &SystemdContainer {
        self.site.on(server)
    }

    #[track_caller]
    fn sh(&self, server: &str, script: &str) -> String {
        match self.on(server).sh(&format!("set -e; {script}")) {
            Ok(printed) => printed,
            Err(error) => panic!("{server}: {script}\n{error}\n{}", self.status(server)),
        }
    }

    fn status(&self, server: &str) -> String {
        self.on(server).sh("tasuki mirror status").unwrap_or_else(|error| error)
    }

    fn example(&self) -> String {
        self.page.block("## Create a mirrored disk", "toml")
    }

    fn push(&self, server: &str, groups: &str) {
        self.on(server).write("/etc/tasuki/cluster.toml", &format!("{}{groups}", self.base));
        self.sh(server, "tasuki config push --yes /etc/tasuki/cluster.toml");
    }

    fn type_on(&self, server: &str, heading: &str) -> String {
        self.site.type_block_on(server, &self.page, heading, 0)
    }

    /// Waits until the server's own status has a word in the line of its replica.
    fn await_replica(&self, server: &str, disk: &str, word: &str) {
        let shows =
            format!("tasuki mirror status {disk} | grep -E '^{disk} +database +{server} .* {word}( |$)'");
        self.on(server).until(&format!("{disk} is {word}"), || self.on(server).is(&shows));
    }

    fn await_in_sync(&self, servers: [&str; 2], disk: &str) {
        for server in servers {
            self.await_replica(server, disk, "green");
        }
    }

    /// The names of the test's files, once the group runs on the server.
    fn files(&self, server: &str) -> String {
        let runs = format!("tasuki group status database | grep -E '^database +Online +{server}'");
        self.on(server).until("the group runs", || self.on(server).is(&runs));
        self.sh(server, "mountpoint -q /srv/database; cd /srv/database; echo $(cat *.txt /dev/null)")
    }

    fn write(&self, server: &str, name: &str) {
        self.sh(server, &format!("cd /srv/database; echo {name} >{name}.txt; sync --file-system ."));
    }

    fn move_to(&self, server: &str) -> String {
        self.sh(server, &format!("tasuki group move database --to {server}"));
        self.files(server)
    }

    /// Starts the page's group on kiki, with the file `first` on both replicas.
    fn start(&self, more: &str) {
        self.push("kiki", &(self.example() + more));
        self.on("kiki").until("the disk is mounted", || self.on("kiki").is("mountpoint /srv/database"));
        self.write("kiki", "first");
        self.await_in_sync(PAIR, "database-disk");
    }

    /// Cuts a server's power, and boots it with blank drives.
    fn lose_drives(&mut self, server: &str) {
        self.sh(server, "systemctl disable tasuki");
        self.site.power_off(server);
        self.site.power_on(server);
        self.sh(server, "blkdiscard -f /dev/sdb1; blkdiscard -f /dev/sdb2; systemctl enable --now tasuki");
    }
}

#[test]
fn an_outdated_replica_is_forced_and_the_split_brain_is_resolved() {
    let Some(mut cluster) = Cluster::form(&[]) else { return };
    cluster.start("");
    cluster.sh("lala", "ip link set interconnect down");
    cluster.write("kiki", "lost");
    cluster.site.power_off("kiki");
    cluster.sh("lala", "ip link set interconnect up");
    let lala = cluster.on("lala");
    lala.until("kiki is down", || lala.is("tasuki cluster status | grep -E '^kiki +down'"));
    assert!(!lala.is("mountpoint /srv/database"));

    cluster.type_on("lala", "## Force an outdated replica");
    assert_eq!(cluster.files("lala"), "first");
    cluster.write("lala", "second");

    cluster.site.power_on("kiki");
    cluster.await_replica("kiki", "database-disk", "Diverged");
    let differences = cluster.sh("lala", "tasuki mirror differences database-disk");
    assert!(differences.contains("/lost.txt") && differences.contains("/second.txt"), "{differences}");
    cluster.type_on("lala", "## Resolve a split brain");
    cluster.await_in_sync(PAIR, "database-disk");
    assert_eq!(cluster.move_to("kiki"), "first second");
    let saved =
        "cp /var/lib/tasuki/saved/*.img /var/tmp/copy.img; e2fsck -p /var/tmp/copy.img >&2 || [ $? = 1 ]
                 debugfs -R 'cat lost.txt' /var/tmp/copy.img";
    assert_eq!(cluster.sh("kiki", saved), "lost");
}

#[test]
fn failed_and_blank_drives_are_rebuilt_without_a_lost_write() {
    let Some(mut cluster) = Cluster::form(&[]) else { return };
    cluster.sh("kiki", "mkdir /srv/drive; mount -t tmpfs -o size=40M drive /srv/drive");
    for server in PAIR {
        cluster.sh(server, "mkdir -p /srv/drive; truncate -s 32M /srv/drive/log");
    }
    cluster.start(LOG_DISK);
    cluster.await_in_sync(PAIR, "log-disk");
    let fail_kikis_log = |cluster: &Cluster, mebibyte: u8| {
        cluster.sh("kiki", "! cat /dev/zero >/srv/drive/ballast");
        let write = format!("dd of=/dev/tasuki/log-disk bs=1M seek={mebibyte} conv=fsync,nocreat,notrunc");
        cluster.sh("kiki", &format!("printf kept | {write}"));
        cluster.await_replica("kiki", "log-disk", "(Failed|Diskless)");
    };
    let assert_log_has = |cluster: &Cluster, server: &str, mebibyte: u8| {
        let read = format!("dd if=/dev/tasuki/log-disk bs=1M skip={mebibyte} count=1 | head -c 4");
        assert_eq!(cluster.sh(server, &read), "kept");
    };

    fail_kikis_log(&cluster, 8);
    cluster.sh("kiki", "rm /srv/drive/ballast");
    // The page names the group's other disk.
    let replace =
        cluster.page.clone().replace("rebuild database-disk --server kiki", "rebuild log-disk --server kiki");
    cluster.site.type_block_on("kiki", &replace, "## Replace a failed disk", 0);
    cluster.await_in_sync(PAIR, "log-disk");
    assert_eq!(cluster.move_to("kiki"), "first");
    assert_log_has(&cluster, "kiki", 8);

    // Only lala is complete when it loses its drives.
    fail_kikis_log(&cluster, 16);
    cluster.write("kiki", "second");
    cluster.lose_drives("lala");
    cluster.sh("kiki", "rm /srv/drive/ballast");
    cluster.await_replica("lala", "database-disk", "red");
    cluster.type_on("kiki", "## Several disks in one group");
    assert_eq!(cluster.files("lala"), "first second");
    assert_log_has(&cluster, "lala", 16);
    cluster.site.type_block_on("kiki", &replace, "## Replace a failed disk", 0);
    for disk in ["database-disk", "log-disk"] {
        cluster.await_in_sync(PAIR, disk);
    }
    assert_eq!(cluster.move_to("kiki"), "first second");
    assert_log_has(&cluster, "kiki", 16);
}

#[test]
fn a_disk_is_exported_moved_to_a_new_server_removed_and_reused() {
    if skips(missing_program(&["nbdinfo"])) {
        return;
    }
    let Some(mut cluster) = Cluster::form(&[MIMI]) else { return };
    cluster.start(EXPORT_AND_ADDRESS);
    let printed = cluster.type_on("lala", "## Export over NBD");
    for promised in ["with TLS", &format!("export-size: {DRIVE_BYTES}"), "is_read_only: true"] {
        assert!(printed.contains(promised), "{printed}");
    }

    cluster.sh("kiki", "tasuki server add mimi --at public=10.1.0.87 --at interconnect=192.168.0.3");
    let token = cluster.sh("kiki", "tasuki cluster token --server mimi | grep -o 'tasuki cluster join.*'");
    cluster.sh("mimi", &format!("{token}; systemctl enable --now tasuki; mkswap /dev/sdb2"));
    cluster.base += "[[server]]\nname = \"mimi\"\n\
                     addresses = { public = \"10.1.0.87\", interconnect = \"192.168.0.3\" }\n";
    let mimi = cluster.on("mimi");
    mimi.until("mimi is up", || mimi.is("tasuki cluster status | grep -E '^mimi +up'"));
    cluster.push("kiki", &(cluster.example().replace("lala", "mimi") + EXPORT_AND_ADDRESS));
    cluster.await_replica("mimi", "database-disk", "Failed");
    cluster.sh("mimi", "blkid -p /dev/sdb2 | grep swap");
    cluster.type_on("kiki", "## Move a replica to another server");
    cluster.await_in_sync(["kiki", "mimi"], "database-disk");
    assert_eq!(cluster.move_to("mimi"), "first");
    cluster.write("mimi", "second");

    cluster.type_on("mimi", "## Remove a mirrored disk");
    for (server, files) in [("kiki", "first second"), ("lala", "first"), ("mimi", "first second")] {
        let machine = cluster.on(server);
        machine.until("the data area is released", || machine.is("mount -o ro /dev/sdb2 /mnt"));
        assert_eq!(cluster.sh(server, "echo $(cat /mnt/*.txt); umount /mnt"), files, "{server}");
    }

    // lala's old replica is overwritten, because mimi is listed first.
    for server in ["lala", "mimi"] {
        cluster.site.type_block_on(server, &cluster.page, "## Remove a mirrored disk", 1);
    }
    cluster.push("mimi", &(cluster.example().replace("kiki", "mimi") + "initial_mkfs = false\n"));
    assert_eq!(cluster.files("mimi"), "first second");
    cluster.await_in_sync(["mimi", "lala"], "database-disk");
    assert_eq!(cluster.move_to("lala"), "first second");

    cluster.push("lala", "");
    let lala = cluster.on("lala");
    lala.until("the data area is released", || lala.is("mount -o ro /dev/sdb2 /mnt"));
}
