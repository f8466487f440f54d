//! The database continues from an older state: a backup, or a replica that lacks commits.

use std::path::Path;

use tasuki_tests::tutorial::{Page, Site, THREE_SERVERS};

use super::{
    await_healthy, await_orders, await_success, follow_tutorial, push, run, run_as_postgres, sql,
    three_servers, type_console,
};

const DATA: &str = "/var/lib/postgresql/pg/data";

/// Makes kiki the repository host of pgBackRest. All servers use the same self-signed certificate.
fn install_repository(site: &Site) {
    let request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=10.1.0.85 \
                   -config /dev/null -keyout - 2>/dev/null";
    let (pem, file) = (run(site, "kiki", request), "/var/lib/postgresql/backup.pem");
    for host in THREE_SERVERS {
        let (prefix, role) = match host.name {
            "kiki" => ("tls-server", "tls-server-address=10.1.0.85\ntls-server-auth=10.1.0.85=shop"),
            _ => ("repo1-host", "repo1-host=10.1.0.85\nrepo1-host-type=tls"),
        };
        let files = ["ca", "cert", "key"].map(|part| format!("{prefix}-{part}-file={file}\n")).concat();
        let config = format!("[global]\nlog-level-file=off\n{role}\n{files}[shop]\npg1-path={DATA}\n");
        site.on(host.name).write("/etc/pgbackrest.conf", &config);
        site.on(host.name).write(file, &format!("{pem}\n"));
        run(site, host.name, &format!("chown postgres: {file}; chmod 600 {file}"));
    }
    run(site, "kiki", "install -d -o postgres -g postgres /var/lib/pgbackrest; systemctl start pgbackrest");
}

#[test]
fn a_restore_brings_back_a_dropped_table() {
    const RESTORE: &str = "## Restore to a point in time";
    if !Path::new("/usr/bin/pgbackrest").exists() {
        return println!("skipped, because pgbackrest is not installed");
    }
    let Some(site) = three_servers(&[]) else { return };
    let page = Page::read("services/postgresql-adoption.md");
    install_repository(&site);
    follow_tutorial(&site);
    run_as_postgres(&site, "kiki", "pgbackrest --stanza=shop stanza-create");
    push(&site, &(page.block("## Build standbys from a backup", "toml") + &page.block(RESTORE, "toml")));
    await_success(&site, "tasuki postgresql status pg | grep -c 'pending restart' | grep -x 3");
    run(&site, "kiki", "tasuki postgresql restart pg");
    await_success(&site, "tasuki --idempotent group move db --to kiki");
    await_healthy(&site, "kiki");

    // The newest backup is from after the target, so `restore_backup` must choose the other.
    let backup = "pgbackrest --stanza=shop --start-fast --compress-type=none backup";
    run_as_postgres(&site, "kiki", backup);
    // pgBackRest compares the target with the end of a backup in whole seconds.
    let later = "INSERT INTO orders VALUES (2); SELECT FROM pg_sleep(2); SELECT now()";
    let target = sql(&site, "kiki", later).unwrap();
    sql(&site, "kiki", "INSERT INTO orders VALUES (3); DROP TABLE orders").unwrap();
    run_as_postgres(&site, "kiki", backup);

    let page = page.replace("2027-01-05 14:30:00+09", &target);
    type_console(&site, &page.block(RESTORE, "console"));
    await_orders(&site, "1 2");
    sql(&site, "kiki", "INSERT INTO orders VALUES (4)").unwrap();
    await_orders(&site, "1 2 4");
    await_healthy(&site, "kiki");
    for host in THREE_SERVERS {
        assert!(site.on(host.name).is(&format!("ls {DATA}/../kept/*/PG_VERSION")), "{}", host.name);
    }

    // A backup of the restored database serves for a new standby.
    run_as_postgres(&site, "kiki", backup);
    let log = format!("{DATA}/../log/agent.log");
    run(&site, "lala", &format!(": >{log}; tasuki postgresql rebuild pg --server lala"));
    let is_rebuilt =
        format!("sed -n '/running create_standby/,$p' {log} | grep ' synchronous standby of kiki'");
    site.on("lala").until("a new copy from the backup", || site.on("lala").is(&is_rebuilt));
    assert!(!run(&site, "lala", &format!("cat {log}")).contains("copying the database"));
    await_orders(&site, "1 2 4");
}

#[test]
fn a_forced_promotion_continues_with_the_last_replica() {
    let Some(site) = three_servers(&[]) else { return };
    let page = Page::read("services/postgresql.md");
    follow_tutorial(&site);
    await_orders(&site, "1");
    run(&site, "kiki", "tasuki resource stop pg --on momo");
    await_success(&site, "tasuki status | grep 'synchronous: lala' | grep -v 'lala, momo'");
    sql(&site, "kiki", "INSERT INTO orders VALUES (2)").unwrap();

    // Both recorded servers lose their data.
    run(&site, "kiki", "tasuki group stop db; tasuki resource stop pg");
    for lost in ["kiki", "lala"] {
        run(&site, lost, &format!("rm -r {DATA}"));
    }
    run(&site, "kiki", "tasuki resource start pg");
    await_success(&site, "tasuki postgresql status pg | grep '^momo .*may lack commits'");
    assert!(!site.on("kiki").is("tasuki group start db --on momo --timeout 5s"));
    assert_eq!(sql(&site, "momo", "SELECT pg_is_in_recovery()").unwrap(), "t");

    site.type_block_on("kiki", &page, "## Force a promotion", 0);
    await_success(&site, "tasuki status | grep -E '^db +Online +momo'");
    sql(&site, "momo", "INSERT INTO orders VALUES (3)").unwrap();
    await_orders(&site, "1 3");
    await_healthy(&site, "momo");
}
