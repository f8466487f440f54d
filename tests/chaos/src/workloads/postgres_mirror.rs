//! `docs/tutorials/postgres-mirror.md`: PostgreSQL on a mirrored disk, with a voting witness.

use tasuki_tests::tutorial::{PAIR_AND_WITNESS, Page};

use super::{
    ACKNOWLEDGE_FLUSH, ADDRESS, CONFIG, Features, PAIR, POSTGRES_STOPS, SECOND_POSTGRES, Workload,
    create_postgres_ledger, start_cluster,
};
use crate::{
    cluster::Cluster,
    layout::{DiskUse, Layout, Part, Protocol, RunLog, Service},
};

const BIN: &str = "/usr/lib/postgresql/15/bin";

pub const WORKLOAD: Workload = Workload {
    name: "postgres-mirror",
    hosts: &PAIR_AND_WITNESS,
    programs: &["/usr/lib/postgresql/15/bin/initdb"],
    copied: &["/etc/postgresql-common"],
    features: &[ACKNOWLEDGE_FLUSH],
    second_instance: SECOND_POSTGRES,
    describe,
    install,
};

fn describe(layout: &mut Layout, _: &Features<'_>) {
    let pg_ctl = |verb: &str| {
        format!(
            "cd /; runuser -u postgres -- {BIN}/pg_ctl -D /database/data -l /database/data/startup.log {verb}"
        )
    };
    layout.disk = Some(DiskUse::Mirror { name: "db-disk".to_owned(), mount: "/database".to_owned() });
    layout.services.push(Service {
        monitor: Some("db-watch".to_owned()),
        // Three checks of 10 s, 5 s apart, and then the monitor's start delay and interval.
        notices_hang: Some(80_000),
        check_interval: Some(5_000),
        check_retries_itself: true,
        rides_through: true,
        restart_by_hand: Some(pg_ctl("restart")),
        reload_by_hand: Some(pg_ctl("reload")),
        log: RunLog::new(
            "ls -tr /var/log/postgresql/db-*.log | xargs cat",
            "ready to accept connections",
            POSTGRES_STOPS,
        ),
        ..Service::new("db", &PAIR, ADDRESS, Protocol::Postgres)
            .with(Part::Process(format!("{BIN}/postgres -D ")))
            .with(Part::Mount("/database".to_owned()))
    });
}

fn install(cluster: &Cluster, features: &Features<'_>) -> Result<(), String> {
    // What Debian's package leaves behind.
    cluster.prepare_servers("install -d -o postgres -g postgres /var/lib/postgresql /var/log/postgresql")?;
    let page = Page::read("tutorials/postgres-mirror.md");
    cluster.type_section(&page, "## 1. ")?;
    cluster.type_section(&page, "## 2. ")?;
    // The page says to omit the serial line if there is none.
    cluster.prepare_servers(&format!(r#"sed -i '/^\[\[heartbeat\]\]/{{N;/"com"/{{N;d}}}}' {CONFIG}"#))?;
    start_cluster(cluster, features, &page)?;
    create_postgres_ledger(cluster)
}
