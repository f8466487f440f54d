//! Major upgrades, to the version in `TASUKI_PG_NEWER_BINDIR`.

use std::{env, fs};

use tasuki_tests::tutorial::{HEALTHY, PAIR_AND_WITNESS, Page, Site, THREE_SERVERS};

use super::{
    BIN, CONFIG, CREATE_ORDERS, DEBIAN_DEFAULTS, await_healthy, await_orders, await_success, follow_tutorial,
    prepare, run, run_as_postgres, sql, three_servers, type_console,
};

const MAJOR_VERSION: &str = "SELECT current_setting('server_version_num')::int / 10000";

/// The installation of a newer PostgreSQL on this host.
struct Newer {
    prefix: String,
}

impl Newer {
    fn find() -> Option<Self> {
        let bindir = env::var_os("TASUKI_PG_NEWER_BINDIR").and_then(|path| fs::canonicalize(path).ok());
        let Some(prefix) = bindir.as_ref().and_then(|bindir| bindir.parent()) else {
            println!("skipped, because TASUKI_PG_NEWER_BINDIR names no newer PostgreSQL");
            return None;
        };
        Some(Self { prefix: prefix.display().to_string() })
    }

    /// Links it where Debian has its version, and where the pages have version 18. Returns its major version.
    fn install(&self, site: &Site, machine: &str) -> String {
        let prefix = &self.prefix;
        let link = format!(
            "version=$({prefix}/bin/postgres --version | grep -oE '[0-9]+' | head -n 1)
             for name in $version 18; do test -e {BIN}/../../$name || ln -s {prefix} {BIN}/../../$name; done
             echo $version"
        );
        run(site, machine, &link)
    }
}

#[test]
fn a_replicated_database_gets_a_new_major_version() {
    let Some(newer) = Newer::find() else { return };
    let Some(site) = three_servers(&[&newer.prefix]) else { return };
    let page = Page::read("services/postgresql-upgrade.md");
    follow_tutorial(&site);
    let [version, ..] = THREE_SERVERS.map(|host| newer.install(&site, host.name));

    let started = || sql(&site, "kiki", "SELECT pg_postmaster_start_time()").unwrap();
    let before = started();
    type_console(&site, &page.nth_block("## Upgrade\n", "console", 0));
    assert_eq!(started(), before, "the check has stopped the database");

    type_console(&site, &page.nth_block("## Upgrade\n", "console", 1));
    run_as_postgres(&site, "kiki", "vacuumdb --all --analyze-in-stages");
    await_healthy(&site, "kiki");
    for host in THREE_SERVERS {
        assert_eq!(sql(&site, host.name, MAJOR_VERSION).unwrap(), version, "{}", host.name);
        assert_eq!(run(&site, host.name, "cat /var/lib/postgresql/pg/kept/*/PG_VERSION"), "15");
    }
    run(&site, "kiki", "tasuki group move db --to lala");
    sql(&site, "lala", "INSERT INTO orders VALUES (2)").unwrap();
    await_orders(&site, "1 2");
}

#[test]
fn a_mirrored_database_gets_a_new_major_version() {
    let Some(newer) = Newer::find() else { return };
    let (copied, drives) = ([DEBIAN_DEFAULTS, &newer.prefix], ["dev/sdb1", "dev/sdb2"]);
    let boot = || Site::boot_with_drives(&PAIR_AND_WITNESS, &copied, &drives, 384 << 20);
    let Some(site) = prepare(boot, &PAIR_AND_WITNESS) else { return };
    let tutorial = Page::read("tutorials/postgres-mirror.md");
    site.type_section(&tutorial, "## 1. ");
    site.type_section(&tutorial, "## 2. ");
    // The page says to omit the serial line if there is none.
    run(&site, "kiki", &format!(r#"sed -i '/^\[\[heartbeat\]\]/{{N;/"com"/{{N;d}}}}' {CONFIG}"#));
    site.type_section(&tutorial, "## 3. ");
    await_success(&site, "tasuki status | grep -E '^db +Online +kiki'");
    sql(
        &site,
        "kiki",
        &format!("CREATE USER shop PASSWORD 'secret'; {CREATE_ORDERS}; GRANT ALL ON orders TO shop"),
    )
    .unwrap();
    // Debian's default, which other builds lack. The upgrade must keep the setting.
    sql(&site, "kiki", "ALTER SYSTEM SET unix_socket_directories = '/var/run/postgresql'").unwrap();
    await_success(&site, HEALTHY);

    let page = Page::read("operate/postgres-mirror.md");
    site.type_block(&page, "## Upgrade PostgreSQL", 0);
    let [version, _] = ["kiki", "lala"].map(|name| newer.install(&site, name));
    site.type_block(&page, "## Upgrade PostgreSQL", 1);
    let query = format!(
        "PGPASSWORD=secret {BIN}/psql -XAt 'host=10.1.0.88 user=shop dbname=postgres connect_timeout=2' \
         -c \"{MAJOR_VERSION}, number FROM orders\""
    );
    let is_served = || site.on_client(&query) == Ok(format!("{version}|1"));
    site.on("lala").until("the new version serves the old row", is_served);
    run_as_postgres(&site, "lala", "vacuumdb --all --analyze-in-stages");
    assert_eq!(run(&site, "lala", "cat /database/data.old/PG_VERSION"), "15");

    await_success(&site, HEALTHY);
    run(&site, "kiki", "tasuki group move db --to kiki");
    assert!(is_served());
}
