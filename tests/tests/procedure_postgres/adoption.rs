//! A database that systemd or Patroni has run comes under Tasuki.

use tasuki_tests::tutorial::{Page, Site, THREE_SERVERS};

use super::{
    BIN, CONFIG, CREATE_ORDERS, TUTORIAL, await_healthy, await_orders, await_success, form_empty_cluster,
    push, run, run_as_postgres, sql, three_servers,
};

const PAGE: &str = "services/postgresql-adoption.md";
const TAKE_OVER: &str = "## Take over an existing database";
const DATA: &str = "/var/lib/postgresql/15/main";

/// Names kiki as the former primary, after the cluster has found several databases and promoted none.
fn promote_kiki(site: &Site, page: &Page) {
    await_success(site, "tasuki postgresql status pg | grep '^kiki .*there is a database on'");
    for host in THREE_SERVERS {
        assert_ne!(sql(site, host.name, "SELECT pg_is_in_recovery()").as_deref(), Ok("f"), "{}", host.name);
    }
    site.type_block_on("kiki", page, TAKE_OVER, 0);
}

/// The old row is on all servers, and lala can become the primary and accept a new one.
fn check_switchover(site: &Site) {
    await_healthy(site, "kiki");
    await_orders(site, "1");
    run(site, "kiki", "tasuki group move db --to lala");
    sql(site, "lala", "INSERT INTO orders VALUES (2)").unwrap();
    await_orders(site, "1 2");
}

#[test]
fn debians_database_is_taken_over() {
    let Some(site) = three_servers(&[]) else { return };
    let page = Page::read(PAGE);
    for host in THREE_SERVERS {
        // The package does this on every server.
        let create = "pg_createcluster --locale C.UTF-8 15 main
                      systemctl daemon-reload; systemctl enable --now postgresql";
        run(&site, host.name, create);
    }
    await_success(&site, "pg_isready");
    sql(&site, "kiki", CREATE_ORDERS).unwrap();

    form_empty_cluster(&site);
    assert!(!site.on("kiki").is("pg_isready"), "masking the unit stops the database");
    push(&site, &page.block("### Debian's layout", "toml"));
    promote_kiki(&site, &page);
    for standby in ["lala", "momo"] {
        await_success(&site, &format!("tasuki postgresql status pg | grep '^{standby} .*another database'"));
        run(&site, "kiki", &format!("tasuki postgresql rebuild pg --server {standby}"));
    }
    check_switchover(&site);
    assert!(site.on("lala").is("ls /var/lib/postgresql/15/kept/*-data/PG_VERSION"));
    let log = run(&site, "lala", "cat /var/log/postgresql/postgresql-15-main.log");
    assert!(log.contains("selected new timeline"), "{log}");
}

fn patroni_file(name: &str, address: &str) -> String {
    format!(
        "scope: shop
name: {name}
restapi:
  listen: {address}:8008
etcd3:
  hosts: 10.1.0.9:2379
bootstrap:
  dcs:
    synchronous_mode: true
    synchronous_node_count: 2
postgresql:
  listen: 0.0.0.0:5432
  connect_address: {address}:5432
  data_dir: {DATA}
  bin_dir: {BIN}
"
    )
}

/// Leaves a stopped primary on kiki and its two standbys, each with a slot, as Patroni does.
fn run_by_hand(site: &Site) {
    let start = format!("pg_ctl start -D {DATA} -l start.log </dev/null");
    let create = format!(
        "initdb -k --locale C.UTF-8 {DATA}
         echo \"listen_addresses = '*'\" >>{DATA}/postgresql.conf
         echo 'host replication postgres 10.1.0.0/24 trust' >>{DATA}/pg_hba.conf
         {start}"
    );
    run_as_postgres(site, "kiki", &create);
    for standby in ["lala", "momo"] {
        let copy = format!("pg_basebackup -h 10.1.0.85 -c fast -R -C -S {standby} -D {DATA}; {start}");
        run_as_postgres(site, standby, &copy);
    }
    sql(site, "kiki", CREATE_ORDERS).unwrap();
    await_orders(site, "1");
    for host in THREE_SERVERS {
        run_as_postgres(site, host.name, &format!("pg_ctl stop -D {DATA}"));
    }
}

#[test]
fn patronis_database_is_taken_over() {
    let Some(site) = three_servers(&[]) else { return };
    let page = Page::read(PAGE);
    run_by_hand(&site);
    for host in THREE_SERVERS {
        let file = patroni_file(host.name, &format!("10.1.0.{}", host.public));
        site.on("kiki").write(&format!("/root/{}/patroni.yml", host.name), &file);
    }
    site.type_block_on("kiki", &page, "## Move from Patroni", 0);

    site.type_section(&Page::read(TUTORIAL), "## 1. ");
    // The host may be busy.
    let init = format!(
        "sed '/^\\[cluster\\]/a detect = \"3s\"' cluster.toml >{CONFIG}
         tasuki cluster init --config {CONFIG} --server kiki
         systemctl enable --now tasuki"
    );
    run(&site, "kiki", &init);
    await_success(&site, "tasuki cluster status");
    for name in ["lala", "momo"] {
        let token = format!("tasuki cluster token --server {name} | grep -o 'tasuki cluster join .*'");
        run(&site, name, &format!("{}\nsystemctl enable --now tasuki", run(&site, "kiki", &token)));
    }
    promote_kiki(&site, &page);
    await_success(&site, "tasuki status | grep -E '^db +Online +kiki'");
    let dropped =
        "SELECT slot_name, pg_drop_replication_slot(slot_name) FROM pg_replication_slots ORDER BY 1";
    assert_eq!(sql(&site, "kiki", dropped).unwrap(), "lala|\nmomo|");
    check_switchover(&site);
    assert!(site.on("momo").is("ls /var/lib/postgresql/15/kept/*-data/PG_VERSION"));
    for check in ["10.1.0.86:8008/primary", "10.1.0.85:8008/replica"] {
        site.on("kiki").until(check, || site.on_client(&format!("curl --fail http://{check}")).is_ok());
    }
}
