//! The MariaDB recipe of `docs/services/recipes.md`: Debian's systemd unit on a mirrored disk.

use std::net::Ipv4Addr;

use tasuki_tests::tutorial::{PAIR_AND_WITNESS, Page, THREE_SERVERS};

use super::{ACKNOWLEDGE_FLUSH, Features, PAIR, TRIO, Workload, append, form_cluster};
use crate::{
    cluster::Cluster,
    layout::{DiskUse, Layout, Part, Protocol, RunLog, Service},
    outlet,
};

pub const WORKLOAD: Workload = Workload {
    name: "mariadb",
    hosts: &PAIR_AND_WITNESS,
    programs: &["/usr/sbin/mariadbd", "/usr/bin/mariadb"],
    copied: &["/etc/mysql"],
    features: &[SECOND_DISK, MONITORS, ACKNOWLEDGE_FLUSH],
    second_instance: "rm -rf /var/lib/second/*; chown mysql .; register instance
        exec mariadbd --no-defaults --user=mysql --datadir=$PWD --socket=$PWD/socket --skip-networking \
        --skip-grant-tables --skip-innodb --default-storage-engine=MyISAM --key-buffer-size=1M \
        --aria-pagecache-buffer-size=1M",
    describe,
    install,
};

/// With a third server in place of the witness, to which a replica can move.
pub const WITH_SPARE: Workload = Workload { name: "mariadb-spare", hosts: &THREE_SERVERS, ..WORKLOAD };

/// With a replica on each of three servers.
pub const WITH_THREE_REPLICAS: Workload = Workload {
    name: "mariadb-three",
    describe: |layout, features| {
        describe(layout, features);
        layout.services[0].servers = TRIO.map(str::to_owned).into();
    },
    ..WITH_SPARE
};

/// With a shared disk in place of the mirror, and a power switch as its fence.
pub const ON_SHARED_DISK: Workload = Workload {
    name: "mariadb-shared",
    features: &[],
    describe: |layout, features| {
        describe(layout, features);
        (layout.disk, layout.has_outlet) = (None, true);
    },
    ..WORKLOAD
};

/// With three servers, and a power switch as their fence.
pub const FENCED: Workload = Workload {
    name: "mariadb-fenced",
    describe: |layout, features| {
        describe(layout, features);
        layout.has_outlet = true;
    },
    ..WITH_SPARE
};

/// With two servers, whose tie-break is that power switch.
pub const FENCED_PAIR: Workload =
    Workload { name: "mariadb-pair", hosts: THREE_SERVERS.split_at(2).0, ..FENCED };

/// The group has another mirrored disk. It is on files, so the faults of a drive hit only the first.
const SECOND_DISK: &str = "second-disk";
const ARCHIVE_DISK: &str = r#"
[[group.resource]]
name = "archive"
type = "mirror_disk"
data = "/var/tmp/archive.data"
metadata = "/var/tmp/archive.metadata"
size = "16 MiB"
"#;
/// Every server checks the router and the service's port, and the owner also the service. They only raise alerts.
const MONITORS: &str = "monitors";
const ALERTING_MONITORS: &str = r#"
[[monitor]]
name = "router"
type = "ip"
addresses = ["10.1.0.1"]
interval = "5s"
timeout = "2s"
retries = 1
recovery = { target = "shop", failovers = 0 }

[[monitor]]
name = "shop-port"
type = "tcp"
address = "10.1.0.89"
port = 3306
interval = "1s"
timeout = "2s"
recovery = { target = "shop", failovers = 0 }

[[monitor]]
name = "shop-answers"
type = "exec"
command = "mariadb-admin ping"
target = "shop-mariadb"
timing = "while_active"
interval = "1s"
timeout = "5s"
recovery = { target = "shop-mariadb", failovers = 0 }
"#;
const SHARED_DISK: &str = r#"
name = "shop-disk"
type = "disk"
device = "/dev/sdb2"
mount = "/var/lib/mysql"
stop_timeout = "10s"

"#;
const FENCE: &str = r#"
[[fence]]
name = "outlet"
kind = "script"
program = "/etc/tasuki/outlet"
delay = "5s"
"#;

/// The recipe's two settings, and a redo log that fits on the drive.
const SETTINGS: &str = "[mariadbd]\nbind-address = 0.0.0.0\nignore_db_dirs = lost+found\n\
                        skip-name-resolve\ninnodb_log_file_size = 8M";
/// The single-server installation that the recipe begins with.
const DATABASE: &str = "mariadb-install-db --user=mysql --skip-test-db
systemctl start mariadb
mariadb -e \"CREATE DATABASE shop; CREATE TABLE shop.ledger (number BIGINT PRIMARY KEY);
    GRANT ALL ON shop.* TO shop IDENTIFIED BY 'secret'\"
systemctl stop mariadb";

fn describe(layout: &mut Layout, _: &Features<'_>) {
    layout.disk = Some(DiskUse::Mirror { name: "shop-disk".to_owned(), mount: "/var/lib/mysql".to_owned() });
    layout.services.push(Service {
        rides_through: true,
        restart_by_hand: Some("systemctl restart mariadb".to_owned()),
        log: RunLog::new("journalctl --merge --unit mariadb", "ready for connections", "Shutdown complete"),
        ..Service::new("shop", &PAIR, Ipv4Addr::new(10, 1, 0, 89), Protocol::MariaDb)
            .with(Part::Process("/usr/sbin/mariadbd ".to_owned()))
            .with(Part::Mount("/var/lib/mysql".to_owned()))
    });
}

fn install(cluster: &Cluster, features: &Features<'_>) -> Result<(), String> {
    let page = Page::read("services/recipes.md");
    cluster.prepare_servers(&append("/etc/mysql/mariadb.conf.d/90-cluster.cnf", SETTINGS))?;
    cluster.prepare_servers("install -d -o mysql -g mysql /var/lib/mysql")?;
    cluster.prepare(cluster.machine("kiki"), DATABASE)?;
    cluster.prepare(cluster.machine("kiki"), &page.nth_block("## MariaDB", "sh", 1))?;
    // The plans choose the monitors.
    let mut groups = page.block("## MariaDB", "toml");
    groups.truncate(groups.find("[[monitor]]").unwrap_or(groups.len()));
    if cluster.layout.shared_mount().is_some() {
        let resources = groups
            .split("[[group.resource]]")
            .map(|it| if it.contains("mirror_disk") { SHARED_DISK } else { it });
        groups = resources.collect::<Vec<_>>().join("[[group.resource]]");
    }
    if cluster.layout.has_three_replicas() {
        groups = groups.replace(&format!("{PAIR:?}"), &format!("{TRIO:?}"));
    }
    if features.has(SECOND_DISK) {
        groups += ARCHIVE_DISK;
    }
    if features.has(MONITORS) {
        groups += ALERTING_MONITORS;
    }
    if cluster.layout.has_outlet {
        let install =
            format!("cat >/etc/tasuki/outlet <<'END'\n{}\nEND\nchmod 755 /etc/tasuki/outlet", outlet::SCRIPT);
        cluster.prepare_servers(&install)?;
        groups += FENCE;
    }
    form_cluster(cluster, features, &groups)
}
