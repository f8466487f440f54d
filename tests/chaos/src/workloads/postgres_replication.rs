//! `docs/tutorials/postgres-replication.md`: PostgreSQL with two synchronous standbys, each server's data on a drive of its own.

use tasuki_tests::tutorial::{Page, THREE_SERVERS};

use super::{
    ADDRESS, Features, POSTGRES_STOPS, SECOND_POSTGRES, TRIO, Workload, create_postgres_ledger,
    mount_own_disk, start_cluster,
};
use crate::{
    cluster::Cluster,
    layout::{DiskUse, Layout, Part, Protocol, RunLog, Service},
};

const MOUNT: &str = "/var/lib/postgresql";
const POSTMASTER: &str = "/usr/lib/postgresql/15/bin/postgres -D ";

pub const WORKLOAD: Workload = Workload {
    name: "postgres-replication",
    hosts: &THREE_SERVERS,
    programs: &["/usr/lib/postgresql/15/bin/initdb"],
    copied: &["/etc/postgresql-common"],
    features: &[],
    second_instance: SECOND_POSTGRES,
    describe,
    install,
};

/// The page, without its wait for the database.
pub fn page() -> Page {
    Page::read("tutorials/postgres-replication.md").replace("Once all three have reported", "## Wait\n")
}

fn describe(layout: &mut Layout, _: &Features<'_>) {
    let standby_file = format!("{MOUNT}/pg/data/standby.signal");
    let reload =
        format!("cd /; runuser -u postgres -- /usr/lib/postgresql/15/bin/pg_ctl -D {MOUNT}/pg/data reload");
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
            .with(Part::Instance(POSTMASTER.to_owned()))
            .with(Part::Primary { process: POSTMASTER.to_owned(), standby_file })
            .with(Part::HealthPort(8008))
    });
}

fn install(cluster: &Cluster, features: &Features<'_>) -> Result<(), String> {
    cluster.prepare_servers(&mount_own_disk(MOUNT, "postgres"))?;
    let page = page();
    cluster.type_section(&page, "## 1. ")?;
    cluster.type_section(&page, "## 2. ")?;
    start_cluster(cluster, features, &page)?;
    cluster.type_section(&page, "## Wait")?;
    create_postgres_ledger(cluster)
}
