//! `docs/tutorials/postgres-replication.md`: PostgreSQL with two synchronous standbys, each server's data on a drive of its own.

use tasuki_tests::tutorial::{Page, THREE_SERVERS};

use super::{
    ADDRESS, CONFIG, Features, POSTGRES_STOPS, SECOND_POSTGRES, TRIO, Workload, create_postgres_ledger,
    mount_own_disk, start_cluster,
};
use crate::{
    cluster::Cluster,
    layout::{DiskUse, Layout, Part, Protocol, RunLog, Service},
    subscriber::{self, SLOT},
};

const MOUNT: &str = "/var/lib/postgresql";
const BINDIR: &str = "/usr/lib/postgresql/15/bin";

pub const WORKLOAD: Workload = Workload {
    name: "postgres-replication",
    hosts: &THREE_SERVERS,
    programs: &["/usr/lib/postgresql/15/bin/initdb"],
    copied: &["/etc/postgresql-common"],
    features: &[],
    second_instance: SECOND_POSTGRES,
    describe: |layout, _| describe(layout, BINDIR),
    install: |cluster, features| install(cluster, features, ""),
};

/// The same with a newer PostgreSQL, a slot in `logical_slots`, and a subscriber that reads from that slot.
pub const WITH_SUBSCRIBER: Workload = Workload {
    name: "postgres-subscriber",
    describe: |layout, _| {
        describe(layout, &subscriber::bindir().unwrap_or_default());
        layout.publisher = Some("db".to_owned());
    },
    install: install_with_subscriber,
    ..WORKLOAD
};

/// The page, without its wait for the database.
pub fn page() -> Page {
    Page::read("tutorials/postgres-replication.md").replace("Once all three have reported", "## Wait\n")
}

fn describe(layout: &mut Layout, bindir: &str) {
    let postmaster = format!("{bindir}/postgres -D ");
    let standby_file = format!("{MOUNT}/pg/data/standby.signal");
    let reload = format!("cd /; runuser -u postgres -- {bindir}/pg_ctl -D {MOUNT}/pg/data reload");
    let logs = format!("ls -tr {MOUNT}/pg/log/postgresql-*.log | xargs cat");
    layout.disk = Some(DiskUse::Instance { mount: MOUNT.to_owned() });
    layout.secrets.push("a long random password".to_owned());
    layout.services.push(Service {
        instances: Some("pg".to_owned()),
        // The agent connects every 5 s, and gives up after three timeouts of 5 s.
        notices_hang: Some(24_000),
        check_interval: Some(1_000),
        check_retries_itself: true,
        rides_through: true,
        reload_by_hand: Some(reload),
        log: RunLog::new(&logs, "ready to accept read-only connections", POSTGRES_STOPS),
        ..Service::new("db", &TRIO, ADDRESS, Protocol::Postgres)
            .with(Part::Instance(postmaster.clone()))
            .with(Part::Primary { process: postmaster, standby_file })
            .with(Part::HealthPort(8008))
    });
}

/// `edit` is a script that changes the page's configuration.
fn install(cluster: &Cluster, features: &Features<'_>, edit: &str) -> Result<(), String> {
    cluster.prepare_servers(&mount_own_disk(MOUNT, "postgres"))?;
    let page = page();
    cluster.type_section(&page, "## 1. ")?;
    cluster.type_section(&page, "## 2. ")?;
    cluster.prepare_servers(edit)?;
    start_cluster(cluster, features, &page)?;
    cluster.type_section(&page, "## Wait")?;
    create_postgres_ledger(cluster)
}

fn install_with_subscriber(cluster: &Cluster, features: &Features<'_>) -> Result<(), String> {
    let keys = format!(r#"bindir = "{}"\nlogical_slots = "{SLOT}:shop:pgoutput""#, subscriber::bindir()?);
    install(cluster, features, &format!("sed -i 's|^bindir = .*|{keys}|' {CONFIG}"))?;
    let publish = format!("ALTER USER shop REPLICATION; CREATE PUBLICATION {SLOT} FOR TABLE ledger");
    cluster.prepare(cluster.machine("kiki"), &format!("su - postgres -c \"psql -c '{publish}' shop\""))?;
    subscriber::start(cluster, &cluster.layout.services[0])
}
