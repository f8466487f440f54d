//! A database moves into the cluster from an outside server.

use tasuki_tests::tutorial::{Host, Page, Site, THREE_SERVERS};

use super::{
    CREATE_ORDERS, DEBIAN_DEFAULTS, await_healthy, await_orders, await_success, command_and_output,
    form_empty_cluster, prepare, push, run, run_as_postgres, sql, type_console,
};

/// The second of the page's outside servers. No PostgreSQL answers on the first.
const OUTSIDE: Host = Host { name: "outside", public: 2, interconnect: None };
const SET_UP: &str = "## Set it up";

/// The words of a status, without the WAL positions and the time.
fn stable_words(status: &str) -> Vec<&str> {
    status.split_whitespace().filter(|word| !word.contains('/') && !word.ends_with("Z.")).collect()
}

#[test]
fn it_follows_its_upstream_and_takes_over_from_it() {
    let hosts = [THREE_SERVERS.as_slice(), &[OUTSIDE]].concat();
    let Some(site) = prepare(|| Site::boot(&hosts, &[DEBIAN_DEFAULTS]), &hosts) else { return };
    // Both sites are on one network here.
    let page = Page::read("services/postgresql-standby-cluster.md").replace("10.2.0.0/24", "10.1.0.0/24");
    let create = format!(
        "initdb -k --locale C.UTF-8 data
         echo \"listen_addresses = '*'\" >>data/postgresql.conf
         echo '{}' >>data/pg_hba.conf
         pg_ctl start -D data -l start.log </dev/null",
        page.block(SET_UP, "text")
    );
    run_as_postgres(&site, OUTSIDE.name, &create);
    sql(&site, OUTSIDE.name, &(page.block(SET_UP, "sql") + CREATE_ORDERS)).unwrap();

    form_empty_cluster(&site);
    push(&site, &page.block(SET_UP, "toml"));
    await_orders(&site, "1");
    await_success(&site, "tasuki --idempotent group move db --to kiki");
    sql(&site, OUTSIDE.name, "INSERT INTO orders VALUES (2)").unwrap();
    await_orders(&site, "1 2");
    let status = page.block(SET_UP, "console");
    let (command, output) = command_and_output(&status);
    site.on("kiki").until(output, || stable_words(&run(&site, "kiki", command)) == stable_words(output));
    assert!(sql(&site, "kiki", "INSERT INTO orders VALUES (0)").unwrap_err().contains("read-only"));

    sql(&site, OUTSIDE.name, "INSERT INTO orders VALUES (3)").unwrap();
    run_as_postgres(&site, OUTSIDE.name, "pg_ctl stop -D data");
    type_console(&site, &page.block("## Promote it", "console"));
    push(&site, "");
    sql(&site, "kiki", "INSERT INTO orders VALUES (4)").unwrap();
    await_orders(&site, "1 2 3 4");
    await_healthy(&site, "kiki");
    for host in THREE_SERVERS {
        assert!(!site.on(host.name).is("ls /var/lib/postgresql/pg/kept/*"), "{} took a new copy", host.name);
    }
}
